/* operator_settings.c changes the settings of the cluster during the procedures of the operator (operator.h), and
 * implements the checker "settings".
 *
 * Each node also plays the server: it stores a new copy after a delay, confirms that copy, and starts from it after a
 * crash. A change appends its own number to the body on which it is based, so a body lists all its changes:
 *
 *      history         0 2 3 6     Change 1 was refused, and changes 4 and 5 have lost against change 6.
 *      copy of node 1  0 2 3 6
 *      copy of node 2  0 2
 *
 * Every copy must be a prefix of one history. A lost change, or two successful changes of one revision, would fork that
 * history.
 *
 * A recovery may lose any change that was sent before the majority was lost, and a restore may lose the changes after
 * its backup. Such a change is *losable*. The first later change decides which of the losable changes stay, and no
 * member may fork the history from then on. A member that lags may still adopt a copy that ends with a lost change. */
#include "sim/workloads/catastrophe.h"
#include "sim/waivers.h"

#include "cluster/settings.h"
#include "store/replicas/peers.h"

#include <stdio.h>

#define CHANGES_MAX        255u /* The number of a change is one byte of a body. */
#define RANDOM_CHANGES_MAX 120u /* The remaining numbers suffice for the attempts of two last changes. */
#define STORE_MS           50u  /* A node stores a new copy within this time, unless its disk is full. */
#define REPEAT_MS          1000u

typedef struct {
    uint64_t revision;
    size_t len;
    uint8_t numbers[CHANGES_MAX];
} copy_t;

typedef struct {
    cake__trial_node_t *node;
    cake__cluster_settings_t *replica; /* The pointer is NULL unless the node follows the settings. */
    cake_timer_t timer;
    uint64_t opened_ns;
    copy_t newest; /* The process has this copy in memory. */
    copy_t stored;
} server_t;

typedef struct {
    cake__settings_write_t write;
    cake_post_t post;
    server_t *server;
    copy_t proposal; /* Its revision is the one on which the change is based. */
    uint64_t sent_ns;
    uint64_t old_replicas; /* The node knew these replicas of the older version when the change began. */
    cake__op_state_t state;
    int err;
    bool has_appeared; /* Some node has had a copy that includes the change. */
} change_t;

typedef struct cake__trial_settings {
    cake__operator_run_t *run;
    server_t servers[CAKE__TRIAL_NODES_MAX];
    change_t *changes[CHANGES_MAX];
    uint32_t change_count;
    uint32_t interval_ms; /* This is the mean time between two changes. */
    uint64_t old_nodes;   /* The first process of each of these nodes has a version without settings. */
    copy_t history;
    size_t firm_len;           /* This prefix of the history must survive. The rest consists of losable changes. */
    uint32_t losable_end;      /* The changes with lower numbers were sent before the latest loss. */
    size_t kept_len;           /* This prefix of the history has survived the latest loss. */
    bool is_restoring;         /* A backup has begun, and the cluster will be restored from it. */
    size_t backup_len;         /* That backup has this prefix of the history. */
    bool are_operators_paused; /* The last change has no competitor. */
} settings_t;

static uint32_t draw_below(cake__trial_t *trial, uint64_t bound)
{
    return (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_SETTINGS, bound);
}

static server_t *server_of(const cake__trial_node_t *node)
{
    return &node->trial->settings->servers[node->id - 1];
}

static cake__settings_copy_t view_of(const copy_t *copy)
{
    return (cake__settings_copy_t){copy->revision, cake__slice(copy->numbers, copy->len)};
}

static unsigned last_number(const copy_t *copy)
{
    return copy->numbers[copy->len - 1];
}

/* ---- Checking the copies ----------------------------------------------------------------------------------------- */

static bool ends_before_loss(const settings_t *settings, const copy_t *copy)
{
    return copy->len > 0 && last_number(copy) < settings->losable_end;
}

static void check_history(const cake__trial_node_t *node, const copy_t *copy)
{
    settings_t *settings = node->trial->settings;
    const bool is_old = ends_before_loss(settings, copy);
    const size_t shorter_len = cake__min_u64(copy->len, settings->history.len);
    size_t common = 0;
    while (common < shorter_len && copy->numbers[common] == settings->history.numbers[common])
        common++;
    const bool forks = common < shorter_len;
    if (forks && common < (is_old ? settings->kept_len : settings->firm_len)) {
        cake__violation(node->trial, "settings", "node %u has change %u, which has replaced change %u", node->id,
                        copy->numbers[common], settings->history.numbers[common]);
        return;
    }
    if (cake__waive(node->trial, "unchecked-settings-history", forks && is_old))
        return;
    if (common < copy->len)
        settings->history = *copy;
    if (!is_old)
        settings->firm_len = cake__max_u64(settings->firm_len, copy->len);
}

static int check_copy(cake__settings_copy_t copy, void *arg)
{
    server_t *server = arg;
    const cake__trial_node_t *node = server->node;
    const settings_t *settings = node->trial->settings;
    const unsigned number = copy.body.len == 0 ? CHANGES_MAX : ((const uint8_t *)copy.body.data)[copy.body.len - 1];
    change_t *change = number < settings->change_count ? settings->changes[number] : NULL;
    if (change == NULL || !cake__slice_equal(copy.body, view_of(&change->proposal).body)) {
        cake__violation(node->trial, "settings", "node %u has settings that no operator has written", node->id);
        return 0;
    }
    if (change->state == CAKE__OP_REFUSED)
        cake__violation(node->trial, "settings", "node %u has change %u, which was refused with %s", node->id, number,
                        cake_err_name(change->err));
    const bool may_shrink = ends_before_loss(settings, &server->newest) && change->proposal.len >= settings->kept_len;
    if (copy.revision <= server->newest.revision || (!may_shrink && change->proposal.len <= server->newest.len))
        cake__violation(node->trial, "settings", "node %u has gone back from change %u to change %u", node->id,
                        last_number(&server->newest), number);
    change->has_appeared = true;
    server->newest = change->proposal;
    server->newest.revision = copy.revision;
    if (!node->is_out_of_service)
        check_history(node, &server->newest);
    return 0;
}

/* ---- The servers ------------------------------------------------------------------------------------------------- */

static void store_later(server_t *server)
{
    cake__timer_arm_ms(cake__host_env(server->node->host), &server->timer,
                       1 + draw_below(server->node->trial, STORE_MS));
}

static void store_copy(void *arg)
{
    server_t *server = arg;
    if (server->node->disk.is_full) {
        store_later(server);
        return;
    }
    server->stored = server->newest;
    (void)cake__cluster_settings_confirm(server->replica, server->stored.revision);
}

static void on_changed(void *arg)
{
    server_t *server = arg;
    (void)cake__cluster_settings_read(server->replica, check_copy, server);
    store_later(server);
}

bool cake__lacks_settings(const cake__trial_node_t *node)
{
    const settings_t *settings = node->trial->settings;
    return settings != NULL && (settings->old_nodes & cake__node_bit(node->id)) != 0 && node->starts <= 1;
}

int cake__settings_open(cake__trial_node_t *node)
{
    if (node->trial->settings == NULL || cake__lacks_settings(node))
        return 0;
    server_t *server = server_of(node);
    server->node = node;
    server->timer = CAKE_TIMER_INIT(store_copy, server);
    const int err =
        cake__cluster_settings_open(node->store, view_of(&server->stored), on_changed, server, &server->replica);
    server->opened_ns = cake__world_now_ns(node->trial->world);
    return err != 0 ? err : cake__cluster_settings_confirm(server->replica, server->stored.revision);
}

void cake__settings_close(cake__trial_node_t *node)
{
    server_t *server = node->trial->settings != NULL ? server_of(node) : NULL;
    if (server == NULL || server->replica == NULL)
        return;
    cake_env_t *env = cake__host_env(node->host);
    env->ops->timer_cancel(env, &server->timer);
    cake__cluster_settings_stop(server->replica);
    cake__cluster_settings_free(server->replica);
    server->replica = NULL;
}

void cake__settings_gone(cake__trial_node_t *node)
{
    const settings_t *settings = node->trial->settings;
    if (settings == NULL)
        return;
    server_t *server = server_of(node);
    server->replica = NULL;
    server->newest = server->stored;
    for (uint32_t i = 0; i < settings->change_count; i++) {
        if (settings->changes[i]->server == server && settings->changes[i]->state == CAKE__OP_PENDING)
            settings->changes[i]->state = CAKE__OP_UNKNOWN;
    }
}

static void begin_loss(settings_t *settings, size_t kept_len)
{
    settings->losable_end = settings->change_count;
    settings->firm_len = settings->kept_len = kept_len;
    settings->is_restoring = false;
}

/* The cluster loses nothing between a backup and the moment when the restored node gets its empty disk. */
void cake__settings_lose_copy(cake__trial_node_t *node)
{
    settings_t *settings = node->trial->settings;
    if (settings == NULL)
        return;
    *server_of(node) = (server_t){0};
    if (settings->is_restoring)
        begin_loss(settings, settings->backup_len);
}

/* ---- Checking the results ---------------------------------------------------------------------------------------- */

static uint64_t find_old_replicas(const cake__trial_node_t *node)
{
    uint64_t found = 0;
    CAKE__MEMBERS_FOR_EACH(other, node->trial)
    {
        const cake__peer_t *peer = cake__peer_find(node->store, other->id);
        if (cake__lacks_settings(other) && peer != NULL && peer->is_replica)
            found |= cake__node_bit(other->id);
    }
    return found;
}

/* A node that has started during the change need not have confirmed it. */
static void check_stored(const change_t *change, const cake__trial_node_t *node)
{
    const server_t *server = server_of(node);
    if (server->replica != NULL && server->opened_ns < change->sent_ns &&
        server->stored.revision < change->write.config.revision)
        cake__violation(node->trial, "settings", "change %u is acknowledged, but the live node %u has not stored it",
                        last_number(&change->proposal), node->id);
}

static void check_acknowledged(const change_t *change)
{
    const cake__trial_node_t *node = change->server->node;
    cake__trial_t *trial = node->trial;
    if ((change->old_replicas & find_old_replicas(node)) != 0)
        cake__violation(trial, "settings", "change %u has succeeded, although an older node would ignore it",
                        last_number(&change->proposal));
    check_stored(change, node);
    for (cake__peer_view_t view = {0}; cake__store_next_peer(node->store, &view);) {
        if (view.is_up && !trial->nodes[view.node_id - 1]->is_out_of_service)
            check_stored(change, trial->nodes[view.node_id - 1]);
    }
    check_history(node, &change->proposal);
}

static void on_result(cake__settings_write_t *write, int err)
{
    change_t *change = CAKE_CONTAINER_OF(write, change_t, write);
    cake__trial_node_t *node = change->server->node;
    const unsigned number = last_number(&change->proposal);
    cake__note_of(node, CAKE__MARK_EVENT, "change %u of the settings ends with %s", number,
                  err == 0 ? "ok" : cake_err_name(err));
    change->err = err;
    change->state = err == 0 ? CAKE__OP_ACKED : err == CAKE_EUNCERTAIN ? CAKE__OP_UNKNOWN : CAKE__OP_REFUSED;
    if (err == 0)
        check_acknowledged(change);
    if (change->state == CAKE__OP_REFUSED && change->has_appeared)
        cake__violation(node->trial, "settings", "change %u is refused with %s, although it has taken effect", number,
                        cake_err_name(err));
    if (err == CAKE_ECONFLICT && change->server->newest.revision == change->proposal.revision)
        cake__violation(node->trial, "settings", "change %u has a conflict, but node %u has no newer copy", number,
                        node->id);
}

/* ---- Changing ---------------------------------------------------------------------------------------------------- */

static void start_write(void *arg)
{
    change_t *change = arg;
    const server_t *server = change->server;
    change->write = (cake__settings_write_t){server->replica, view_of(&change->proposal), on_result};
    change->old_replicas = server->replica != NULL ? find_old_replicas(server->node) : 0;
    if (server->replica == NULL || cake__cluster_settings_start_write(&change->write) != 0)
        on_result(&change->write, CAKE_ECLOSED);
}

/* Returns NULL if the node cannot run the change. */
static const change_t *send_change(cake__trial_t *trial, cake__trial_node_t *node)
{
    settings_t *settings = trial->settings;
    server_t *server = server_of(node);
    if (node->is_out_of_service || node->state != CAKE__IS_UP || server->replica == NULL)
        return NULL;
    CAKE_ASSERT(settings->change_count < CHANGES_MAX);
    change_t *change = settings->changes[settings->change_count] = cake__sim_alloc(sizeof *change);
    change->server = server;
    change->proposal = server->newest;
    change->proposal.numbers[change->proposal.len++] = (uint8_t)settings->change_count++;
    change->sent_ns = cake__world_now_ns(trial->world);
    change->post = (cake_post_t){.fn = start_write, .arg = change};
    cake__note_of(node, CAKE__MARK_EVENT, "runs change %u of the settings", last_number(&change->proposal));
    cake_env_t *env = cake__host_env(node->host);
    env->ops->post(env, &change->post);
    return change;
}

/* A catastrophe has clients of its own, so the other clients are paused during it. */
static void on_operators(void *arg)
{
    cake__trial_t *trial = arg;
    const settings_t *settings = trial->settings;
    if (cake__has_failed(trial) || settings->change_count >= RANDOM_CHANGES_MAX)
        return;
    const uint64_t delay_ms = 1 + draw_below(trial, 2 * settings->interval_ms);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + delay_ms * CAKE_NS_PER_MS, on_operators, trial);
    if (settings->are_operators_paused || (settings->run->are_clients_paused && trial->catastrophe == NULL))
        return;
    for (uint32_t count = 1 + draw_below(trial, CAKE__OPERATORS); count > 0; count--)
        (void)send_change(trial, trial->nodes[draw_below(trial, trial->node_count)]);
}

/* ---- Phases ------------------------------------------------------------------------------------------------------ */

void cake__settings_begin(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    if (cake__has_sharded_workload(trial) || trial->shards != NULL || draw_below(trial, 2) == 0)
        return;
    settings_t *settings = trial->settings = cake__sim_alloc(sizeof *settings);
    settings->run = run;
    settings->interval_ms = 250u << draw_below(trial, 4);
    if (draw_below(trial, 4) == 0)
        settings->old_nodes = draw_below(trial, UINT64_C(1) << cake__min_u64(trial->node_count, 31));
    on_operators(trial);
}

void cake__settings_permit_loss(cake__trial_t *trial, bool keeps_acknowledged)
{
    settings_t *settings = trial->settings;
    if (settings == NULL)
        return;
    settings->is_restoring = keeps_acknowledged;
    settings->backup_len = settings->firm_len;
    if (!settings->is_restoring)
        begin_loss(settings, 0);
}

bool cake__have_changes_ended(const cake__trial_t *trial)
{
    for (uint32_t i = 0; trial->settings != NULL && i < trial->settings->change_count; i++) {
        if (trial->settings->changes[i]->state == CAKE__OP_PENDING)
            return false;
    }
    return true;
}

static bool have_copies_converged(cake__trial_t *trial, char *why, size_t size)
{
    const cake__trial_node_t *first = cake__first_member(trial);
    snprintf(why, size, "a change of the settings has not completed");
    if (!cake__have_changes_ended(trial))
        return false;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        const copy_t *stored = &server_of(node)->stored;
        snprintf(why, size, "node %u has not stored the newest settings", node->id);
        if (stored->len < trial->settings->firm_len)
            return false;
        snprintf(why, size, "nodes %u and %u have different settings", first->id, node->id);
        if (stored->revision != server_of(first)->stored.revision)
            return false;
    }
    return true;
}

static void require_change(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    const uint64_t until_ns = cake__world_now_ns(trial->world) + CAKE__OPERATOR_NS;
    const change_t *change = NULL;
    while (!cake__has_failed(trial) && (change == NULL || change->state != CAKE__OP_ACKED)) {
        if (cake__world_now_ns(trial->world) >= until_ns)
            cake__violation(trial, "progress", "no change of the settings succeeds within a minute without faults");
        if (change == NULL || change->state != CAKE__OP_PENDING)
            change = send_change(trial, cake__draw_member(trial, CAKE__TRIAL_DRAW_SETTINGS));
        cake__operator_pass(run, REPEAT_MS);
    }
}

void cake__check_settings(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    if (trial->settings == NULL || cake__has_failed(trial))
        return;
    trial->settings->are_operators_paused = true;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (!cake__lacks_settings(node))
            continue;
        cake__note_of(node, CAKE__MARK_EVENT, "is upgraded");
        cake__operator_kill(node);
        cake__operator_start(node);
    }
    if (cake__await(trial, "settings", have_copies_converged, CAKE__OPERATOR_NS))
        require_change(run);
    (void)cake__await(trial, "settings", have_copies_converged, CAKE__OPERATOR_NS);
    trial->settings->are_operators_paused = false;
}

void cake__settings_free(cake__trial_t *trial)
{
    for (uint32_t i = 0; trial->settings != NULL && i < trial->settings->change_count; i++)
        cake__free(&cake__libc_alloc, trial->settings->changes[i]);
    cake__free(&cake__libc_alloc, trial->settings);
}
