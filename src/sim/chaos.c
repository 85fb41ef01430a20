/* Faults of hosts and links, at their times. (Faults that have a rate, such as lost datagrams, happen inside sim/env.)
 * Each kind is a chain of events: one fault, then after a drawn time the next one. */
#include "sim/chaos.h"

#include "register/view.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/registers.h"
#include "sim/workloads/store_shards.h"
#include "store/replicas/peers.h"
#include "store/replicas/removal.h"

#include <datacake/redis.h>

typedef enum cake__shape {
    SHAPE_SPLIT,   /* two groups that do not hear each other */
    SHAPE_ONE_WAY, /* one group hears the other, not the other way round */
    SHAPE_PARTIAL, /* some pairs only */
    SHAPE_ALONE    /* one node */
} cake__shape_t;

/* The argument of an event: the next fault of a chain, or the end of a fault that lasts. Lives until the event has run
 * or the trial ends. */
typedef struct {
    cake__list_t link; /* in trial->happenings */
    cake__trial_t *trial;
    cake__trial_node_t *node;
    uint32_t mean_ms, starts;
    void (*fn)(cake__trial_t *trial);
} happening_t;

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_CHAOS, bound);
}

static void later(cake__trial_t *trial, uint64_t delay_ms, cake_event_fn fn, happening_t happening)
{
    happening_t *kept = cake__sim_alloc(sizeof *kept);
    *kept = happening;
    cake__list_init(&kept->link);
    cake__list_push_back(&trial->happenings, &kept->link);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + delay_ms * CAKE_NS_PER_MS, fn, kept);
}

/* Frees the argument of an event, and returns what it was. */
static happening_t take(void *arg)
{
    happening_t *kept = arg, happening = *kept;
    cake__list_remove(&kept->link);
    cake__free(&cake__libc_alloc, kept);
    return happening;
}

static void on_chain(void *arg)
{
    happening_t happening = take(arg);
    cake__trial_t *trial = happening.trial;
    if (!trial->is_chaotic || happening.starts != trial->chaos_starts || cake__has_failed(trial))
        return;
    happening.fn(trial);
    later(trial, 1 + below(trial, (uint64_t)happening.mean_ms * 2), on_chain, happening);
}

static void start_chain(cake__trial_t *trial, cake__fault_kind_t kind)
{
    if (kind.mean_ms > 0)
        later(trial, 1 + below(trial, (uint64_t)kind.mean_ms * 2), on_chain,
              (happening_t){.trial = trial, .mean_ms = kind.mean_ms, .starts = trial->chaos_starts, .fn = kind.inject});
}

cake__trial_node_t *cake__any_node(cake__trial_t *trial, cake__process_state_t state)
{
    uint32_t first = (uint32_t)below(trial, trial->node_count);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        cake__trial_node_t *node = trial->nodes[(first + i) % trial->node_count];
        if (node->state == state && !cake__node_has_waiter(node))
            return node;
    }
    return NULL;
}

/* ---- links --------------------------------------------------------------------------------------------------------*/

static void on_mended(void *arg)
{
    happening_t happening = take(arg);
    if (!happening.trial->is_chaotic)
        return;
    cake__note(happening.trial, "the network is healed");
    cake__picture_look(happening.trial, 0, CAKE__LOOKS_UP);
    cake__world_heal(happening.trial->world);
}

static void cut(cake__trial_t *trial, cake__shape_t shape, uint64_t side, uint64_t pairs)
{
    cake__picture_look(trial, 0, CAKE__LOOKS_CUT);
    trial->result->partitions++;
    for (uint32_t a = 1; a <= trial->node_count; a++) {
        uint32_t from = cake__host_number(trial->nodes[a - 1]->host);
        for (uint32_t b = 1; b <= trial->node_count; b++) {
            uint32_t to = cake__host_number(trial->nodes[b - 1]->host);
            bool crosses = (side >> a & 1) != 0 && (side >> b & 1) == 0;
            bool is_chosen = shape == SHAPE_PARTIAL ? a < b && (pairs >> ((a * 7 + b) % 64) & 1) != 0 : crosses;
            if (a == b || !is_chosen)
                continue;
            cake__world_cut(trial->world, from, to, true);
            if (shape != SHAPE_ONE_WAY)
                cake__world_cut(trial->world, to, from, true);
        }
    }
}

/* There is no shape for a flapping net: chains of short partitions do that. */
static void partition(cake__trial_t *trial)
{
    static const char *const names[] = {"splits", "splits one way", "loses some links", "isolates a node"};
    cake__shape_t shape = (cake__shape_t)below(trial, 4);
    while ((trial->plan.partition_shapes >> shape & 1) == 0)
        shape = (cake__shape_t)below(trial, 4);
    uint64_t side = cake__random_u64(&trial->draws[CAKE__TRIAL_DRAW_CHAOS]);
    uint64_t pairs = cake__random_u64(&trial->draws[CAKE__TRIAL_DRAW_CHAOS]);
    if (shape == SHAPE_ALONE)
        side = UINT64_C(1) << (1 + below(trial, trial->node_count));
    cake__note(trial, "the network %s (%llx)", names[shape],
               (unsigned long long)(side & ((UINT64_C(2) << trial->node_count) - 2)));
    cut(trial, shape, side, pairs);
    later(trial, 100 + below(trial, trial->plan.partition_len_ms), on_mended, (happening_t){.trial = trial});
}

/* ---- hosts --------------------------------------------------------------------------------------------------------*/

static void on_resumed(void *arg)
{
    happening_t happening = take(arg);
    cake__trial_node_t *node = happening.node;
    if (node->starts != happening.starts || !node->is_paused)
        return;
    cake__note_of(node, CAKE__MARK_EVENT, "resumes");
    node->is_paused = false;
    cake__picture_look(node->trial, node->id, CAKE__LOOKS_UP);
    cake__host_resume(node->host);
}

static void stand_still(cake__trial_node_t *node)
{
    cake__note_of(node, CAKE__MARK_EVENT, "is paused");
    node->trial->result->pauses++;
    node->pauses++;
    node->is_paused = true;
    cake__picture_look(node->trial, node->id, CAKE__LOOKS_PAUSED);
    cake__host_pause(node->host);
}

static void pause_one(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL || node->is_paused)
        return;
    stand_still(node);
    later(trial, 10 + below(trial, trial->plan.pause_len_ms), on_resumed,
          (happening_t){.trial = trial, .node = node, .starts = node->starts});
}

static void set_slowness(cake__trial_node_t *node, uint64_t cost_us)
{
    cake__trial_t *trial = node->trial;
    cake__note_of(node, CAKE__MARK_EVENT, "each event takes %llu us", (unsigned long long)cost_us);
    node->is_slow = cost_us != 0;
    node->pauses++;
    cake__picture_look(trial, node->id, node->is_slow ? CAKE__LOOKS_SLOW : CAKE__LOOKS_UP);
    cake__host_slow(node->host, cost_us * 1000);
}

static void on_fast(void *arg)
{
    const happening_t happening = take(arg);
    if (happening.trial->is_chaotic)
        set_slowness(happening.node, 0);
}

/* Among overlapping faults, a node stays slow until it is drawn again. */
static void slow_one(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL)
        return;
    set_slowness(node, node->is_slow ? 0 : 50 + below(trial, 3000));
    if (trial->plan.has_single_faults)
        later(trial, 100 + below(trial, trial->plan.gray_len_ms), on_fast, (happening_t){.trial = trial, .node = node});
}

static void on_back(void *arg)
{
    happening_t happening = take(arg);
    cake__trial_node_t *node = happening.node;
    if (!node->trial->is_chaotic || node->is_out_of_service || node->state == CAKE__IS_UP ||
        node->state == CAKE__IS_STARTING)
        return;
    if (node->state == CAKE__IS_DOWN)
        cake__node_up_and_wait(node);
    else
        later(node->trial, 500, on_back, happening); /* it is still leaving */
}

static void come_back(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    later(trial, below(trial, trial->plan.down_len_ms), on_back, (happening_t){.trial = trial, .node = node});
}

static void crash_one(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, below(trial, 8) == 0 ? CAKE__IS_LEAVING : CAKE__IS_UP);
    if (node == NULL)
        return;
    trial->result->crashes++;
    cake__node_crash(node, CAKE__CRASH_DRAWN);
    come_back(node);
}

static void stop_one(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL)
        return;
    trial->result->stops++;
    cake__node_leave(node);
    come_back(node);
}

static void replace_disk(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    cake__note_of(node, CAKE__MARK_DEATH, "its disk is lost");
    if (below(trial, 2) == 0) {
        cake__node_move(node);
        trial->result->ids_reused++;
        cake__note_of(node, CAKE__MARK_EVENT, "its id is used by another machine, %s", node->address);
    }
    cake__disk_lose(&node->disk);
    node->has_lost_disk = true;
    node->write_floor = 0;
    come_back(node);
}

static void on_left(void *arg)
{
    happening_t happening = take(arg);
    cake__trial_node_t *node = happening.node;
    if (!node->trial->is_chaotic || node->starts != happening.starts)
        return;
    if (node->state == CAKE__IS_DOWN)
        replace_disk(node);
    else
        later(node->trial, 200, on_left, happening);
}

/* A disk is lost in a crash, or after a graceful stop. Only one in a run: levels promise to survive the loss of less
 * than half of the replicas. */
static void lose_disk(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL || trial->result->disk_losses > 0)
        return;
    trial->result->disk_losses++;
    if (below(trial, 3) != 0) {
        cake__node_crash(node, CAKE__CRASH_DRAWN);
        replace_disk(node);
        return;
    }
    cake__node_leave(node);
    later(trial, 200, on_left, (happening_t){.trial = trial, .node = node, .starts = node->starts});
}

/* ---- damage to the files of groups --------------------------------------------------------------------------------*/

/* The damage counts as the one lost disk of the run. */
static void lose_log_tail(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL || trial->result->disk_losses > 0)
        return;
    trial->result->disk_losses++;
    cake__trial_groups_lose_tail(node);
    node->has_lost_disk = true;
    come_back(node);
}

/* happening.starts is the number of configurations that had been seen when the registers were lost. Node 1 is left out,
 * because it may have to rescue the registers after the faults, and two rescues by one node would share their epoch.
 * The node must have noticed the loss of every acceptor. Otherwise it would keep a lost one, and need a new rescue. */
static void on_registers_missed(void *arg)
{
    const happening_t happening = take(arg);
    cake__trial_t *trial = happening.trial;
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    const cake__configuration_t lost = trial->registers->acceptors.seen[happening.starts - 1];
    char message[CAKE_REGISTER_MESSAGE_MAX];
    if (!trial->is_chaotic)
        return;
    if (node == NULL || node->id == 1 || node->is_paused || cake__configuration(node->registers)->set != lost.set ||
        cake__configuration(node->registers)->epoch != lost.epoch || cake__voters_alive(node->registers) != 0) {
        later(trial, 500, on_registers_missed, happening);
        return;
    }
    node->waiting++;
    const int err = cake_registers_rescue(node->registers, message);
    node->waiting--;
    trial->result->rescues += err == 0;
    cake__note_of(node, CAKE__MARK_EVENT, "rescues the registers: %s", message);
    if (err != 0)
        later(trial, 500, on_registers_missed, happening);
}

static bool is_acceptor(const cake__configuration_t *configuration, const cake__trial_node_t *node)
{
    bool is_found = false;
    for (unsigned i = 0; i < configuration->count; i++)
        is_found |= configuration->voters[i].node_id == node->id;
    return is_found;
}

/* All acceptors, and some other nodes, lose their registers but keep their replicas. An operator later rescues the
 * registers, unless no node remembers them and a new set of acceptors forms. */
static void lose_registers(cake__trial_t *trial)
{
    const cake__acceptors_t *acceptors = &trial->registers->acceptors;
    if (trial->groups->has_lost_registers || cake__observed_group(trial, CAKE_REDIS_GROUP)->commit_index == 0)
        return;
    if (trial->plan.has_versions && (trial->plan.kinds & CAKE_SIM_CLOCK) != 0)
        return; /* An earlier version could form a set that seems older than the UUID, which the node then refuses. */
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (cake__node_has_waiter(trial->nodes[i]) || trial->nodes[i]->state == CAKE__IS_STARTING)
            return;
        if (trial->plan.has_versions && trial->nodes[i]->disk.backup != NULL)
            return; /* If no node has stored the UUID, the backup would belong to another cluster afterward. */
    }
    trial->groups->has_lost_registers = true;
    trial->registers->acceptors.lost_count = acceptors->count;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        cake__trial_node_t *node = trial->nodes[i];
        if (!is_acceptor(&acceptors->seen[acceptors->count - 1], node) && below(trial, 4) != 0)
            continue;
        if (node->state != CAKE__IS_DOWN) {
            trial->result->crashes++;
            cake__node_crash(node, CAKE__CRASH_DRAWN);
            later(trial, below(trial, 1000), on_back, (happening_t){.trial = trial, .node = node});
        }
        cake__note_of(node, CAKE__MARK_DEATH, "its registers are lost");
        cake__votes_lose(node->disk.votes);
    }
    later(trial, below(trial, 4000), on_registers_missed,
          (happening_t){.trial = trial, .starts = (uint32_t)acceptors->count});
}

/* ---- a backup: made while the node goes on, restored some time later ----------------------------------------------*/

static uint64_t below_added(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_FAILURES, bound);
}

/* Splits the net in two: this node and every second one of the others, and the rest. */
static void split_around(const cake__trial_node_t *node, uint32_t turn)
{
    cake__trial_t *trial = node->trial;
    uint64_t side = UINT64_C(1) << node->id;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i] != node)
            side |= (uint64_t)(turn++ & 1) << trial->nodes[i]->id;
    }
    cake__note(trial, "the network splits around node %u (%llx)", node->id, (unsigned long long)side);
    cake__world_heal(trial->world);
    cut(trial, SHAPE_SPLIT, side, 0);
}

/* happening.mean_ms: whether the net was split around the node. Then it is now split the other way round: what one
 * majority with this node has acknowledged, the next majority with it has to know. */
static void on_restored(void *arg)
{
    happening_t happening = take(arg);
    cake__trial_t *trial = happening.trial;
    cake__trial_node_t *node = happening.node;
    bool is_busy = cake__node_has_waiter(node) || node->state == CAKE__IS_STARTING || node->state == CAKE__IS_LEAVING;
    if (!trial->is_chaotic)
        return;
    if (is_busy) {
        later(trial, 200, on_restored, happening);
        return;
    }
    if (node->state == CAKE__IS_UP)
        cake__node_crash(node, CAKE__CRASH_DRAWN);
    cake__note_of(node, CAKE__MARK_DEATH, "its disk is lost and restored from the backup");
    cake__backup_restore(&node->disk);
    node->has_lost_disk = true;
    node->write_floor = 0;
    if (happening.mean_ms == 0) {
        come_back(node);
        return;
    }
    split_around(node, 0);
    later(trial, 0, on_back, (happening_t){.trial = trial, .node = node});
    later(trial, 2000 + below_added(trial, 10000), on_mended, (happening_t){.trial = trial});
}

static void on_needed(void *arg)
{
    happening_t happening = take(arg);
    cake__trial_t *trial = happening.trial;
    bool splits = trial->plan.partition_ms > 0 && below_added(trial, 2) == 0;
    if (!trial->is_chaotic)
        return;
    if (splits)
        split_around(happening.node, 1);
    happening.mean_ms = splits;
    later(trial, splits ? 500 + below_added(trial, 3000) : 0, on_restored, happening);
}

/* happening.mean_ms: the next lane to copy. */
static void on_copied(void *arg)
{
    happening_t happening = take(arg);
    cake__disk_t *disk = &happening.node->disk;
    if (!happening.trial->is_chaotic)
        return;
    cake__backup_lane(disk, happening.mean_ms++);
    if (happening.mean_ms < disk->lane_count)
        later(happening.trial, below_added(happening.trial, 300), on_copied, happening);
    else
        later(happening.trial, 1 + below_added(happening.trial, 20000), on_needed, happening);
}

static void back_up(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL || trial->result->disk_losses > 0)
        return;
    trial->result->disk_losses++;
    cake__note_of(node, CAKE__MARK_EVENT, "is backed up");
    later(trial, 0, on_copied, (happening_t){.trial = trial, .node = node});
}

/* ---- a process that stands still until all others take it for dead, is replaced, and goes on ----------------------*/

static bool is_dead_for_all(const cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    bool is_dead = false;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__trial_node_t *other = trial->nodes[i];
        if (other == node || other->state != CAKE__IS_UP)
            continue;
        const cake__peer_t *peer = cake__peer_find(other->store, node->id);
        is_dead = peer != NULL && peer->status == CAKE_DEAD;
        if (!is_dead)
            return false;
    }
    return is_dead;
}

static void on_still(void *arg)
{
    happening_t happening = take(arg);
    cake__trial_t *trial = happening.trial;
    cake__trial_node_t *node = happening.node;
    bool is_dead = is_dead_for_all(node);
    if (trial->is_chaotic && !is_dead) {
        later(trial, 200, on_still, happening);
        return;
    }
    node->waiting--;
    if (!trial->is_chaotic)
        return;
    later(trial, cake__below(trial, CAKE__TRIAL_DRAW_REPLACED, 10000), on_resumed, happening);
    cake__node_replace(node);
}

/* node->waiting keeps the node from being crashed, stopped or replaced again meanwhile. */
static void replace_one(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL || node->is_paused || trial->result->disk_losses > 0)
        return;
    trial->result->disk_losses++;
    node->waiting++;
    stand_still(node);
    later(trial, 0, on_still, (happening_t){.trial = trial, .node = node, .starts = node->starts});
}

static void on_impostor_gone(void *arg)
{
    happening_t happening = take(arg);
    cake__impostor_end(happening.trial);
}

static void double_one(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL || trial->impostor != NULL)
        return;
    later(trial, 3000 + below(trial, 15000), on_impostor_gone, (happening_t){.trial = trial});
    cake__node_impersonate(node);
}

/* ---- absence: so long that the others drop tombstones without the node --------------------------------------------*/

static void forget(void *arg)
{
    cake__trial_node_t *node = arg;
    cake__trial_t *trial = node->trial;
    /* Counted before the call: writes that wait for that node are acknowledged before it returns. */
    trial->result->forgotten++;
    int err = node->state == CAKE__IS_UP ? cake__store_remove(node->store, node->forget_id) : CAKE_ECLOSED;
    node->is_forgetting = false;
    trial->result->forgotten -= err != 0;
    cake__note_of(node, CAKE__MARK_EVENT, "removes node %u: %s", node->forget_id, err == 0 ? "ok" : cake_err_name(err));
    if (err != 0 && err != CAKE_ENOTFOUND && err != CAKE_EBUSY && err != CAKE_ECLOSED)
        cake__violation(trial, "answers", "removing a node failed with %s", cake_err_name(err));
}

static void on_given_up(void *arg)
{
    happening_t happening = take(arg);
    cake__trial_t *trial = happening.trial;
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (!trial->is_chaotic || happening.node->state != CAKE__IS_DOWN || node == NULL || node->is_forgetting)
        return;
    node->is_forgetting = happening.node->lacks_data = true;
    node->forget_id = happening.node->id;
    node->forget_post = (cake_post_t){.fn = forget, .arg = node};
    cake_env_t *env = cake__host_env(node->host);
    env->ops->post(env, &node->forget_post);
}

static void be_absent(cake__trial_t *trial)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL)
        return;
    trial->result->crashes++;
    cake__node_crash(node, CAKE__CRASH_DRAWN);
    happening_t happening = {.trial = trial, .node = node};
    if (trial->plan.forget_after_ms == 0)
        later(trial, 5000 + below(trial, 8000), on_given_up, happening);
    later(trial, 8000 + below(trial, 20000), on_back, happening);
}

static bool has_room(const cake__trial_t *trial)
{
    const uint32_t most = trial->shards != NULL ? CAKE__SHARDED_NODES_MAX : CAKE__TRIAL_NODES_MAX;
    return trial->node_count < trial->first_count + 3 && trial->node_count < most;
}

/* A new node has joined, and begins to count. This is the worst moment for another one to die, so it does. */
static void on_joining(void *arg)
{
    happening_t happening = take(arg);
    cake__trial_t *trial = happening.trial;
    cake__trial_node_t *node = happening.node, *other = cake__any_node(trial, CAKE__IS_UP);
    if (!trial->is_chaotic || node->starts != happening.starts || node->state == CAKE__IS_DOWN)
        return;
    if (node->state != CAKE__IS_UP || !node->store->is_joined) {
        later(trial, 1 + below(trial, 20), on_joining, happening);
    } else if (other != NULL && other != node) {
        cake__note_of(node, CAKE__MARK_EVENT, "has joined, and node %u crashes", other->id);
        trial->result->crashes++;
        cake__node_crash(other, CAKE__CRASH_DRAWN);
        come_back(other);
    }
}

static void join_one(cake__trial_t *trial, uint64_t *side)
{
    cake__trial_node_t *node = cake__cluster_add(trial);
    trial->result->joins++;
    *side |= UINT64_C(1) << trial->node_count;
    cake__note(trial, "node %u is new", node->id);
}

/* Several new nodes at once could outvote the old ones; so could new nodes that come to a minority that is cut off. */
static void join(cake__trial_t *trial)
{
    bool is_split = trial->plan.partition_ms > 0 && below(trial, 2) == 0;
    uint32_t first = trial->node_count;
    uint64_t more = below(trial, 3) == 0 ? 3 : 1, few = 1 + below(trial, first / 2), from = below(trial, first),
             side = 0;
    for (uint64_t i = 0; i < few; i++)
        side |= UINT64_C(2) << (from + i) % first;
    for (; more > 0 && has_room(trial); more--)
        join_one(trial, &side);
    if (is_split && trial->node_count > first) {
        cake__note(trial, "the network splits, with the new nodes on one side (%llx)", (unsigned long long)side);
        cut(trial, SHAPE_SPLIT, side, 0);
        later(trial, 2000 + below(trial, trial->plan.partition_len_ms), on_mended, (happening_t){.trial = trial});
    }
    bool is_worst = trial->plan.crash_ms > 0 && below(trial, 2) == 0;
    for (uint32_t i = first; i < trial->node_count; i++) {
        cake__trial_node_t *node = trial->nodes[i];
        cake__node_up(node, true);
        if (is_worst)
            later(trial, 1, on_joining, (happening_t){.trial = trial, .node = node, .starts = node->starts});
    }
}

/* ---- faults that a workload aims ----------------------------------------------------------------------------------*/

void cake__chaos_isolate(cake__trial_node_t *node, uint64_t duration_ms)
{
    cake__trial_t *trial = node->trial;
    if (trial->plan.partition_ms == 0 || !cake__claim_fault(trial))
        return;
    cake__note(trial, "the network isolates node %u", node->id);
    cake__world_heal(trial->world);
    cut(trial, SHAPE_ALONE, UINT64_C(1) << node->id, 0);
    later(trial, duration_ms, on_mended, (happening_t){.trial = trial});
}

void cake__chaos_crash(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    if (trial->plan.crash_ms == 0 || node->state != CAKE__IS_UP || cake__node_has_waiter(node) ||
        !cake__claim_fault(trial))
        return;
    trial->result->crashes++;
    cake__node_crash(node, CAKE__CRASH_DRAWN);
    come_back(node);
}

void cake__chaos_pause(cake__trial_node_t *node, uint64_t duration_ms)
{
    cake__trial_t *trial = node->trial;
    if (trial->plan.pause_ms == 0 || node->state != CAKE__IS_UP || node->is_paused || cake__node_has_waiter(node) ||
        !cake__claim_fault(trial))
        return;
    stand_still(node);
    later(trial, duration_ms, on_resumed, (happening_t){.trial = trial, .node = node, .starts = node->starts});
}

void cake__chaos_restart(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    if (!trial->is_chaotic || cake__node_has_waiter(node))
        return;
    trial->result->stops++;
    cake__node_leave(node);
    later(trial, below(trial, 300), on_back, (happening_t){.trial = trial, .node = node});
}

static void on_power_cut(void *arg)
{
    const happening_t happening = take(arg);
    cake__trial_t *trial = happening.trial;
    for (cake__trial_node_t *node; trial->is_chaotic && (node = cake__any_node(trial, CAKE__IS_UP)) != NULL;) {
        trial->result->crashes++;
        cake__node_crash(node, CAKE__CRASH_DRAWN);
        later(trial, below(trial, node == happening.node ? 4000 : 300), on_back,
              (happening_t){.trial = trial, .node = node});
    }
}

void cake__chaos_cut_power(cake__trial_node_t *node, uint64_t delay_ms)
{
    cake__trial_t *trial = node->trial;
    if (trial->plan.crash_ms == 0 || !cake__claim_fault(trial))
        return;
    later(trial, delay_ms, on_power_cut, (happening_t){.trial = trial, .node = node});
    for (uint32_t i = 0; i < trial->node_count && (trial->plan.kinds & CAKE_SIM_DISK_ERROR) != 0; i++) {
        if (trial->nodes[i] != node)
            cake__fill_disk_for(trial->nodes[i], delay_ms);
    }
}

/* ---- beginning and end --------------------------------------------------------------------------------------------*/

void cake__chaos_start(cake__trial_t *trial)
{
    const cake__plan_t *plan = &trial->plan;
    const cake__fault_kind_t kinds[] = {
        {plan->partition_ms, partition},
        {plan->pause_ms, pause_one},
        {plan->slow_ms, slow_one},
        {plan->crash_ms, crash_one},
        {plan->stop_ms, stop_one},
        {plan->disk_loss_ms, lose_disk},
        {plan->backup_ms, back_up},
        {plan->replace_ms, replace_one},
        {plan->jump_ms, cake__jump_clock},
        {plan->join_ms, join},
        {plan->absence_ms, be_absent},
        {plan->double_ms, double_one},
        {plan->full_ms, cake__fill_disk},
        {plan->hang_ms, cake__hang_disk},
        {plan->hang_ms, cake__slow_disk},
        {trial->groups != NULL ? trial->groups->tail_loss_ms : 0, lose_log_tail},
        {trial->groups != NULL ? trial->groups->register_loss_ms : 0, lose_registers},
    };
    trial->is_chaotic = true;
    trial->chaos_starts++;
    cake__store_shards_start(trial);
    if (plan->has_single_faults) {
        cake__single_faults_start(trial, kinds, CAKE_COUNT_OF(kinds));
        return;
    }
    cake__world_set_faults(trial->world, &plan->net);
    for (uint32_t i = 0; i < trial->node_count; i++)
        trial->nodes[i]->disk.may_fail = true;
    for (size_t i = 0; i < CAKE_COUNT_OF(kinds); i++)
        start_chain(trial, kinds[i]);
}

void cake__chaos_free(cake__trial_t *trial)
{
    while (!cake__list_is_empty(&trial->happenings))
        (void)take(CAKE_CONTAINER_OF(trial->happenings.next, happening_t, link));
    cake__free(&cake__libc_alloc, trial->single_faults);
}

static void mend(cake__trial_node_t *node)
{
    node->disk.may_fail = false;
    cake__heal_disk(node);
    if (node->is_paused)
        cake__host_resume(node->host);
    cake__host_slow(node->host, 0); /* A host stays slow when its process ends, but is_slow does not. */
    if (node->is_paused || node->is_slow)
        cake__picture_look(node->trial, node->id, CAKE__LOOKS_UP);
    node->is_paused = node->is_slow = false;
}

void cake__chaos_end(cake__trial_t *trial)
{
    cake__note(trial, "all faults are healed");
    trial->is_chaotic = false;
    trial->calm_since_ns = cake__world_now_ns(trial->world);
    cake__world_set_faults(trial->world, NULL);
    cake__world_heal(trial->world);
    if (trial->was_tomorrow) /* stamps of tomorrow are refused until tomorrow, so let that come */
        cake__world_jump_clock(trial->world, CAKE__DAY_MS + trial->plan.clock_offset_ms);
    for (uint32_t i = 0; i < trial->node_count; i++)
        cake__host_mend_clock(trial->nodes[i]->host);
    cake__impostor_end(trial);
    for (uint32_t i = 0; i < trial->node_count; i++)
        mend(trial->nodes[i]);
    if (trial->replaced != NULL) {
        cake__host_mend_clock(trial->replaced->host);
        mend(trial->replaced);
    }
    cake__store_shards_heal(trial);
    cake__picture_look(trial, 0, CAKE__LOOKS_UP);
    cake__keep_up(trial);
}
