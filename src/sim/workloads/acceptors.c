/* The acceptors of a trial, and an operator who looks after them: has them chosen, names others while the faults go on,
 * and rescues them in the end if too many disks are lost.
 *
 * Checker "acceptors": there is one set, and one configuration for each epoch. Once all is mended all nodes know the
 * same one, all its acceptors vote, and what is deleted or has ended leaves their disks. */
#include "paxos/row.h"
#include "register/serve.h"
#include "register/view.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/registers.h"
#include "sim/signals.h"
#include "sim/waivers.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define GOSSIP_NS (20 * CAKE__SECOND_NS)

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__register_below(trial, bound);
}

/* ---- watching -----------------------------------------------------------------------------------------------------*/

static bool are_equal(const cake__configuration_t *a, const cake__configuration_t *b)
{
    bool are = a->set == b->set && a->epoch == b->epoch && a->old == b->old && a->new == b->new;
    for (unsigned i = 0; are && i < a->count; i++)
        are = a->voters[i].node_id == b->voters[i].node_id && a->voters[i].storage == b->voters[i].storage &&
              a->voters[i].since == b->voters[i].since;
    return are;
}

static bool has_lost_registers(const cake__trial_t *trial)
{
    return trial->groups != NULL && trial->groups->has_lost_registers;
}

/* Empty nodes look like a new cluster only if their seeds are empty too. Before the first acceptors exist, nodes that
 * have removed the other nodes can also choose their own. Runs with groups have neither case. */
static bool may_bootstrap_twice(const cake__trial_t *trial)
{
    const bool have_few_seeds = trial->first_count == 1 || (trial->scenes != NULL && trial->scenes->seeds > 0);
    const bool may_remove = cake__may_have_removed_node(trial) || trial->was_taken_over;
    return trial->groups == NULL &&
           ((have_few_seeds && cake__has_lost_disks(trial)) || (may_remove && trial->registers->is_first_use_forming));
}

void cake__acceptors_see(const cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    cake__acceptors_t *acceptors = &trial->registers->acceptors;
    const cake__configuration_t *known = node->registers == NULL ? NULL : cake__configuration(node->registers);
    if (known == NULL || known->set == 0 || node->is_out_of_service)
        return;
    for (size_t i = acceptors->count; i > 0; i--) {
        const cake__configuration_t *seen = &acceptors->seen[i - 1];
        if (seen->set != known->set || seen->epoch != known->epoch)
            continue;
        if (!are_equal(seen, known))
            cake__violation(trial, "acceptors", "node %u disagrees about the acceptors of epoch %" PRIu64, node->id,
                            known->epoch);
        return;
    }
    acceptors->seen =
        cake__grow(&cake__libc_alloc, acceptors->seen, acceptors->count, &acceptors->capacity, sizeof *known);
    CAKE_ASSERT(acceptors->seen != NULL);
    acceptors->changed_ns = cake__world_now_ns(trial->world);
    if (acceptors->count == 0)
        acceptors->formed_ns = acceptors->changed_ns;
    acceptors->seen[acceptors->count++] = *known;
    acceptors->has_two_sets |= known->set != acceptors->seen[0].set;
    if (known->set != acceptors->seen[0].set && !may_bootstrap_twice(trial) && !has_lost_registers(trial))
        cake__violation(trial, "acceptors", "node %u knows a second, independent set of acceptors", node->id);
    trial->result->acceptor_changes += known->new != 0;
    char ids[8 * CAKE__VOTERS_MAX] = "";
    for (unsigned i = 0; i < known->count; i++) {
        const char *way = (known->old >> i & 1) == 0 ? "+" : known->new != 0 && (known->new >> i & 1) == 0 ? "-" : "";
        snprintf(ids + strlen(ids), sizeof ids - strlen(ids), " %s%u", way, known->voters[i].node_id);
    }
    cake__note(trial, "the acceptors of epoch %" PRIu64 " are%s", known->epoch, ids);
}

void cake__acceptors_forget(cake__trial_t *trial)
{
    trial->registers->acceptors.count = 0;
}

uint64_t cake__register_voters(const cake__trial_node_t *node)
{
    return cake__some_register_voters(node, UINT32_MAX);
}

/* After a catastrophe, the checker may see the configurations of the restarted nodes in any order. */
static const cake__configuration_t *find_latest(const cake__acceptors_t *acceptors)
{
    const cake__configuration_t *latest = NULL;
    for (size_t i = 0; i < acceptors->count; i++) {
        const cake__configuration_t *seen = &acceptors->seen[i];
        if (latest == NULL || seen->set != latest->set || seen->epoch > latest->epoch)
            latest = seen;
    }
    return latest;
}

bool cake__is_previous_disk_acceptor(const cake__trial_node_t *node)
{
    const cake__acceptors_t *acceptors = &node->trial->registers->acceptors;
    CAKE__MEMBERS_FOR_EACH(member, node->trial)
    {
        if (member->state == CAKE__IS_UP) /* A node that is stopping may have freed its registers. */
            cake__acceptors_see(member);
    }
    const cake__configuration_t *latest = find_latest(acceptors);
    for (unsigned i = 0; latest != NULL && i < latest->count; i++) {
        if (latest->voters[i].node_id == node->id &&
            latest->voters[i].storage != node->registers->acceptor_status.storage)
            return true;
    }
    return false;
}

/* ---- orders -------------------------------------------------------------------------------------------------------*/

/* Nobody waits for it, so that its node can die meanwhile. Fewer than three would often be lost with one disk. */
static void give_order(void *arg)
{
    cake__trial_node_t *node = arg;
    cake__trial_t *trial = node->trial;
    cake__votes_t *votes = node->disk.votes;
    uint16_t ids[CAKE_ACCEPTORS_MAX];
    size_t count = 0, least = (trial->plan.kinds & (CAKE_SIM_DISK_LOSS | CAKE_SIM_DUPLICATE_STORE)) != 0 ? 3 : 1;
    size_t wanted = least + below(trial, below(trial, 4) == 0 ? 5 : 3);
    votes->is_ordering = false;
    if (node->state != CAKE__IS_UP || node->registers->controller->order != NULL)
        return;
    for (uint32_t i = 0; trial->is_chaotic && i < trial->node_count; i++) {
        if (below(trial, trial->node_count - i) < wanted - count)
            ids[count++] = trial->nodes[i]->id;
    }
    int err = cake__order_give(node->registers, ids, count, &votes->order);
    cake__note_of(node, CAKE__MARK_EVENT, "is asked to change the acceptors: %s", err == 0 ? "ok" : cake_err_name(err));
}

static void order_at(cake__trial_node_t *node)
{
    cake__votes_t *votes = node->disk.votes;
    cake_env_t *env = cake__host_env(node->host);
    if (votes->is_ordering)
        return;
    votes->is_ordering = true;
    votes->order_post = (cake_post_t){.fn = give_order, .arg = node};
    env->ops->post(env, &votes->order_post);
}

/* Where none are known, an order would say that there are none. */
static void on_operator(void *arg)
{
    cake__trial_t *trial = arg;
    cake__trial_node_t *node =
        cake__next_client(trial, CAKE__TRIAL_DRAW_REGISTERS, trial->registers->order_ms, on_operator);
    if (node != NULL && !cake__do_registers_rest(trial) && cake__configuration(node->registers)->set != 0)
        order_at(node);
}

/* Whether the first node knows each node's storage. */
static bool sees_all(void *arg)
{
    const cake__trial_t *trial = arg;
    bool does = true;
    for (uint32_t i = 0; does && i < trial->node_count; i++) {
        cake__acceptor_status_t told;
        const cake__trial_node_t *node = trial->nodes[i];
        does = node->state == CAKE__IS_UP && cake__acceptor_status_of(trial->nodes[0]->registers, node->id, &told) &&
               told.storage == node->registers->acceptor_status.storage;
    }
    return does;
}

void cake__acceptors_start(cake__trial_t *trial)
{
    char message[CAKE_REGISTER_MESSAGE_MAX] = "the nodes did not discover each other's registers";
    if (!trial->registers->is_first_use_forming) {
        if (!cake__world_run_until(trial->world, sees_all, trial, cake__world_now_ns(trial->world) + GOSSIP_NS) ||
            cake_registers_change(trial->nodes[0]->registers, NULL, 0, message) != 0)
            cake__violation(trial, "acceptors", "no acceptors were chosen: %s", message);
    }
    if (trial->registers->order_ms > 0)
        cake__world_at(trial->world, cake__world_now_ns(trial->world) + CAKE__SECOND_NS, on_operator, trial);
}

/* ---- once all is mended -------------------------------------------------------------------------------------------*/

/* A seed that has moved is missing for good, and takes an order. */
static void have_them_chosen(cake__trial_t *trial)
{
    cake__trial_node_t *node = trial->nodes[0];
    if (trial->scenes != NULL || cake__has_lost_disks(trial) || has_lost_registers(trial))
        order_at(node);
    else if (!node->registers->controller->is_wanted)
        cake__registers_ask_any(node);
}

/* As its message says. */
static void begin_empty(cake__trial_node_t *node)
{
    cake__note_of(node, CAKE__MARK_EVENT, "has the newer of two acceptor sets, and gets empty register storage");
    if (node->trial->groups != NULL) { /* The groups use the registers, so the whole node has to restart. */
        cake__node_crash(node, CAKE__CRASH_RESET);
        cake__votes_lose(node->disk.votes);
        return;
    }
    cake_registers_t *registers = node->registers;
    node->registers = NULL;
    int err = cake_registers_close(registers);
    cake__votes_lose(node->disk.votes);
    if (err != 0 || (err = cake__registers_open(node)) != 0)
        cake__violation(node->trial, "acceptors", "node %u cannot reopen its registers: %s", node->id,
                        cake_err_name(err));
}

static void rescue(cake__trial_t *trial)
{
    char message[CAKE_REGISTER_MESSAGE_MAX];
    bool is_explained = cake__has_lost_disks(trial) || has_lost_registers(trial) || trial->was_taken_over ||
                        trial->registers->acceptors.has_two_sets;
    cake__histories_end(trial);
    int err = cake_registers_rescue(trial->nodes[0]->registers, message);
    cake__note(trial, "rescue: %s", message);
    trial->result->rescues++;
    if (err != 0 || !is_explained)
        cake__violation(trial, "acceptors", "the acceptors needed a rescue, %s",
                        err != 0 ? "which failed" : "although no disk was lost");
}

static cake__voters_t voters_left(const cake__trial_t *trial, const cake__configuration_t *configuration)
{
    cake__voters_t left = 0;
    for (unsigned i = 0; i < configuration->count; i++) {
        const cake__voter_entry_t *voter = &configuration->voters[i];
        left |= (cake__voters_t)(trial->nodes[voter->node_id - 1]->registers->acceptor_status.storage == voter->storage)
                << i;
    }
    return left;
}

/* And no order is left that would change it. */
static bool do_all_agree(cake__trial_t *trial)
{
    bool all = true;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake_registers_t *registers = trial->nodes[i]->registers;
        const cake__configuration_t *known = cake__configuration(registers);
        if (registers->acceptor_status.is_stopped) {
            begin_empty(trial->nodes[i]);
            return false;
        }
        all = all && are_equal(known, cake__configuration(trial->nodes[0]->registers)) &&
              registers->controller->alive == voters_left(trial, known) && registers->controller->order == NULL;
    }
    return all;
}

bool cake__have_acceptors_quorum(cake__trial_t *trial, char *why, size_t size)
{
    snprintf(why, size, "the nodes disagree about the acceptors, or about which of them are up");
    if (trial->nodes[0]->state != CAKE__IS_UP || !sees_all(trial) || !do_all_agree(trial))
        return false;
    const cake__configuration_t *configuration = cake__configuration(trial->nodes[0]->registers);
    const cake__voters_t left = voters_left(trial, configuration);
    snprintf(why, size, "the set of acceptors of epoch %" PRIu64 " is incomplete", configuration->epoch);
    if (configuration->set == 0) {
        have_them_chosen(trial);
        return false;
    }
    if (!cake__is_quorum(configuration, left)) {
        if (!cake__is_majority(left, configuration->old)) /* Otherwise the old voters must end the joint epoch. */
            rescue(trial);
        return false;
    }
    return true;
}

bool cake__are_acceptors_whole(cake__trial_t *trial, char *why, size_t size)
{
    if (!cake__have_registers_answered(trial, why, size) || !cake__have_acceptors_quorum(trial, why, size))
        return false;
    const cake__configuration_t *configuration = cake__configuration(trial->nodes[0]->registers);
    if (trial->registers->acceptors.has_two_sets)
        cake__histories_end(trial);
    return configuration->new == 0 && voters_left(trial, configuration) == configuration->old;
}

/* ---- what has to go -----------------------------------------------------------------------------------------------*/

typedef struct {
    const cake__trial_node_t *node;
    bool is_old;      /* the keyspace: of an acceptor that the node is no more */
    unsigned *leases; /* per key: disks on which it has a time to live */
    const char *left; /* NULL: nothing */
} looking_t;

static int look_at_row(void *arg, const cake_row_t *found)
{
    looking_t *looking = arg;
    cake__paxos_row_t row;
    char key[16];
    if (looking->is_old || !cake__paxos_row_read(found->value, &row) || row.is_deleted) {
        looking->left = looking->is_old ? "registers although it is no longer an acceptor" : "a deleted register";
        return 0;
    }
    const char *name = found->key.data;
    const size_t at = strlen(name) + 1;
    snprintf(key, sizeof key, "%.*s", (int)(found->key.len - at), name + at);
    if (row.lease.id != 0 &&
        2 * ++looking->leases[strtoul(key, NULL, 10)] > cake__configuration(looking->node->registers)->count)
        looking->left = "an expired register, as does a majority of the acceptors";
    return 0;
}

static int look_at_keyspace(void *arg, const char *name)
{
    looking_t *looking = arg;
    cake_storage_t *kept = looking->node->disk.votes->kept;
    looking->is_old = strcmp(name, looking->node->registers->serving->disk.rows) != 0;
    return kept->ops->scan(kept, cake__slice_str(name), &(cake_scan_t){0}, look_at_row, looking);
}

bool cake__are_registers_gone(cake__trial_t *trial, char *why, size_t size)
{
    looking_t looking = {.leases = cake__sim_alloc((trial->registers->count + 1) * sizeof *looking.leases)};
    for (uint32_t i = 0; i < trial->node_count && looking.left == NULL; i++) {
        looking.node = trial->nodes[i];
        cake_storage_t *kept = looking.node->disk.votes->kept;
        int err = kept->ops->keyspaces(kept, look_at_keyspace, &looking);
        CAKE_ASSERT(err == 0);
        if (looking.left != NULL)
            snprintf(why, size, "node %u still stores %s", looking.node->id, looking.left);
    }
    cake__free(&cake__libc_alloc, looking.leases);
    return looking.left == NULL;
}
