/* operator.c reports the state of replicas, and drains, backs up and rescues them. */
#include "group/remote/remote.h"
#include "group/log/stored.h"
#include "group/remote/survey.h"
#include "group/versions.h"
#include "register/serve.h"

#include <stdio.h>

#define BACKUP_PATH_BYTES 1024u
#define WHY_BYTES         CAKE__VERSION_MISMATCH_BYTES
#define RESCUE_UPTIME_NS  (5000 * CAKE_NS_PER_MS) /* A node needs this long to find a leader that still exists. */
#define SALVAGE_POLL_MS   10u
#define RESCUE_SERIALS    (UINT64_C(1) << 24)

typedef struct {
    int err;
    const char *why;
    bool has_cause; /* err comes from a callback or a storage backend, so its text completes the explanation. */
} diagnosis_t;

static diagnosis_t diagnose(const cake__group_replica_t *replica)
{
    const cake_groups_t *groups = replica->group->groups;
    if (replica->raft.config.is_deleted)
        return (diagnosis_t){CAKE_ENOTFOUND, "The group is being deleted, which requires a leader and the registers.",
                             false};
    if (replica->group->is_split)
        return (diagnosis_t){CAKE_ECONFLICT, "The name has been given to two groups, so this group rejects writes.",
                             false};
    if (replica->storage == CAKE__STORAGE_DAMAGED)
        return (diagnosis_t){CAKE_ECORRUPT, CAKE__DAMAGED_SNAPSHOT, false};
    if (!cake__replica_is_active(replica))
        return (diagnosis_t){CAKE_ECORRUPT,
                             "The disk was restored or damaged. The replica waits to be replaced or rescued.", false};
    if (replica->machine.kind == NULL)
        return (diagnosis_t){CAKE_EUNAVAILABLE, "This node does not have the group's kind of state machine.", false};
    if (replica->failure != 0) /* A census takes CAKE_ENOTFOUND for a deletion. */
        return (diagnosis_t){replica->failure == CAKE_ENOTFOUND ? CAKE_ECORRUPT : replica->failure,
                             "The state machine has returned an error", true};
    if (cake__state_checksum_problem(replica) != NULL)
        return (diagnosis_t){CAKE_ECONFLICT, cake__state_checksum_problem(replica), false};
    if (replica->has_diverged)
        return (diagnosis_t){
            CAKE_ECONFLICT,
            "The results differ from those of the replica that answered the client. Either replica may be wrong.",
            false};
    if (groups->wal->failure != 0)
        return (diagnosis_t){groups->wal->failure, "The write-ahead log cannot be written", true};
    if (cake__wal_is_stalled(groups))
        return (diagnosis_t){CAKE_ETIMEDOUT, "A write to the write-ahead log has been running for over 2 seconds.",
                             false};
    if (cake__replica_is_stalled(replica))
        return (diagnosis_t){CAKE_ETIMEDOUT, "The state machine has been busy for over 2 seconds.", false};
    if (cake__replica_is_starved(replica))
        return (diagnosis_t){
            CAKE_EBUSY,
            "The replica has waited over 2 seconds for a worker thread. Other state machines are slow or hang.", false};
    if (replica->snapshot_ns != 0 && cake__replica_is_log_full(replica))
        return (diagnosis_t){replica->save_failure,
                             "The log is full and accepts no entries, because snapshots keep failing", true};
    if (replica->snapshot_ns != 0)
        return (diagnosis_t){replica->save_failure, "The latest attempt to take a snapshot has failed", true};
    if (cake__replica_is_log_full(replica))
        return (diagnosis_t){CAKE_EBUSY, "The log is full and accepts no entries until a slow snapshot is complete.",
                             false};
    return (diagnosis_t){0, "", false};
}

/* A new replica has no leader yet, and a deleted one reports its deletion. Any other error counts immediately. */
static bool is_settling(const cake__group_replica_t *replica, int err)
{
    return replica->group->groups->now_ns < replica->settled_ns && (err == 0 || replica->raft.config.is_deleted);
}

/* The other members may lack an uncommitted configuration, and then still need a quorum of the previous one. */
static bool can_elect_leader(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const cake__raft_set_t reachable = cake__replica_reachable(replica);
    cake__raft_config_t previous = raft->config;
    cake__raft_set_t remaining = 0;
    if (raft->config_index > raft->commit)
        (void)cake__raft_config_at(raft, raft->config_index - 1, &previous);
    for (unsigned i = 0; i < raft->config.count; i++) {
        if (reachable & cake__raft_bit(i))
            remaining |= cake__raft_config_select(&previous, raft->config.members[i].id);
    }
    return cake__raft_config_is_quorum(&raft->config, reachable) && cake__raft_config_is_quorum(&previous, remaining);
}

static cake_group_state_t describe_replica(const cake__group_replica_t *replica, char why[WHY_BYTES])
{
    const cake__raft_t *raft = &replica->raft;
    const cake__raft_set_t reachable = cake__replica_reachable(replica);
    const diagnosis_t diagnosis = diagnose(replica);
    if (diagnosis.has_cause && !cake__versions_explain(replica, why))
        snprintf(why, WHY_BYTES, "%s: %s.", diagnosis.why, cake_strerror(diagnosis.err));
    cake_group_state_t state = {.name = replica->group->name,
                                .kind = replica->group->kind,
                                .leader = cake__raft_node_of(raft->leader),
                                .term = raft->hard.term,
                                .last_index = raft->log.last,
                                .commit_index = raft->commit,
                                .applied_index = replica->applied,
                                .snapshot_index = raft->snapshot.index,
                                .last_term = cake__raft_log_term(&raft->log, raft->log.last),
                                .member_count = raft->config.count,
                                .err = diagnosis.err,
                                .why = diagnosis.has_cause ? why : diagnosis.why,
                                .incarnation = cake__group_describe(replica->group).incarnation,
                                .lacks_voters = cake__replica_lacks_voters(replica),
                                .is_settling = is_settling(replica, diagnosis.err),
                                .leader_changes = replica->leader_changes,
                                .id = replica->group->id,
                                .stored_bytes = replica->file.bytes +
                                                cake__raft_log_bytes(&raft->log, raft->snapshot.index, raft->log.last),
                                .version = replica->version,
                                .is_split = replica->group->is_split,
                                .lacks_majority = raft->leader == 0 && !can_elect_leader(replica)};
    for (unsigned i = 0; i < raft->config.count; i++) {
        const cake__raft_id_t id = raft->config.members[i].id;
        state.members[i] = (cake_group_member_t){.node_id = cake__raft_node_of(id),
                                                 .is_voter = cake__raft_config_is_voter(&raft->config, id),
                                                 .is_reachable = (reachable & cake__raft_bit(i)) != 0};
        if (cake__replica_leads(replica))
            state.members[i].lag =
                raft->log.last - (id == raft->self ? raft->log.stable : raft->leading->progress[i].match);
        else if (id == raft->self)
            state.members[i].lag = cake__salvage_stranded(replica);
    }
    return state;
}

typedef struct {
    cake_groups_t *groups;
    cake_group_state_fn fn;
    void *arg;
} group_inquiry_t;

static int list_replicas(void *arg)
{
    const group_inquiry_t *inquiry = arg;
    CAKE__GROUPS_FOR_EACH(group, inquiry->groups)
    {
        if (group->replica != NULL) {
            char why[WHY_BYTES];
            const cake_group_state_t state = describe_replica(group->replica, why);
            inquiry->fn(&state, inquiry->arg);
        }
    }
    return 0;
}

int cake_groups_list(cake_groups_t *groups, cake_group_state_fn fn, void *arg)
{
    return fn == NULL ? CAKE_EINVAL : cake__groups_run(groups, list_replicas, &(group_inquiry_t){groups, fn, arg});
}

static void report_without_replica(const cake_group_t *group, int err, const char *why, cake_group_state_fn fn,
                                   void *arg)
{
    const cake_group_state_t state = {.name = group->name,
                                      .kind = group->kind,
                                      .err = err,
                                      .why = why,
                                      .incarnation = cake__group_describe(group).incarnation,
                                      .id = group->id,
                                      .is_lost = true};
    fn(&state, arg);
}

void cake__groups_list_lost(const cake_groups_t *groups, cake_group_state_fn fn, void *arg)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (cake__group_is_lost(group))
            report_without_replica(group, CAKE_ECORRUPT, "The group is lost, because no member has a replica of it.",
                                   fn, arg);
    }
}

void cake__groups_list_suspects(const cake_groups_t *groups, cake_group_state_fn fn, void *arg)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (group->id == 0 || group->replica != NULL || cake__group_is_lost(group))
            continue;
        cake__group_doubt(group);
        report_without_replica(group, CAKE_EUNAVAILABLE, "", fn, arg);
    }
}

static int collect_stats(void *arg)
{
    const group_inquiry_t *inquiry = arg;
    cake_groups_stats_t stats = inquiry->groups->stats, *out = inquiry->arg;
    CAKE__GROUPS_FOR_EACH(group, inquiry->groups)
    {
        stats.lost += cake__group_is_lost(group);
        if (group->replica == NULL)
            continue;
        stats.leaders += cake__replica_leads(group->replica);
        const int err = diagnose(group->replica).err;
        if (is_settling(group->replica, err))
            continue;
        stats.leaderless += group->replica->raft.leader == 0;
        stats.unhealthy += err != 0;
    }
    cake__inventory_explain(inquiry->groups, stats.inventory_delay);
    stats.size = out->size;
    memcpy(out, &stats, (size_t)cake__min_u64(out->size, sizeof stats));
    return 0;
}

int cake_groups_stats(cake_groups_t *groups, cake_groups_stats_t *out)
{
    if (out == NULL || out->size < sizeof out->size || out->size > CAKE__OPTIONS_MAX)
        return CAKE_EINVAL;
    return cake__groups_run(groups, collect_stats, &(group_inquiry_t){.groups = groups, .arg = out});
}

static int set_draining(void *arg)
{
    const group_inquiry_t *inquiry = arg;
    inquiry->groups->is_draining = *(const bool *)inquiry->arg;
    cake__group_peer_update(inquiry->groups->peers->self);
    return 0;
}

int cake_groups_drain(cake_groups_t *groups, bool is_draining)
{
    return cake__groups_run(groups, set_draining, &(group_inquiry_t){.groups = groups, .arg = &is_draining});
}

static int back_up_storage(const cake_groups_t *groups, cake_storage_t *storage, const char *dir, const char *name)
{
    char path[BACKUP_PATH_BYTES];
    const int len = snprintf(path, sizeof path, "%s/node-%u/%s", dir, groups->node->id, name);
    return len < 0 || (size_t)len >= sizeof path ? CAKE_EINVAL : storage->ops->backup(storage, path);
}

/* A node may keep its registers in a backend without backups if it is not an acceptor. */
static int back_up_registers(const cake_groups_t *groups, const char *dir)
{
    cake_registers_t *registers = groups->options.registers;
    int err = cake__callers_enter(&registers->callers);
    if (err != 0)
        return err;
    cake_storage_t *storage = registers->serving->disk.storage;
    if (storage->ops->backup != NULL)
        err = back_up_storage(groups, storage, dir, "registers");
    cake__callers_leave(&registers->callers);
    return err;
}

static int skip_if_copied(int err, bool is_resumed)
{
    return err == CAKE_ECONFLICT && is_resumed ? 0 : err;
}

/* The log is copied first. A newer snapshot fits an older log, but a newer log may not fit an older snapshot. The
 * registers are copied last, so that they have the name of every group in the log. */
int cake__groups_back_up(const cake_groups_t *groups, const char *dir, bool is_resumed)
{
    cake_storage_t *wal = groups->options.wal, *snapshots = groups->options.snapshots;
    if (wal->ops->backup == NULL || snapshots->ops->backup == NULL)
        return CAKE_EUNAVAILABLE;
    int err = skip_if_copied(back_up_storage(groups, wal, dir, "wal"), is_resumed);
    if (err == 0)
        err = skip_if_copied(back_up_storage(groups, snapshots, dir, "snapshots"), is_resumed);
    if (err == 0)
        err = skip_if_copied(back_up_registers(groups, dir), is_resumed);
    if (err == 0)
        cake__log(groups->node->log, CAKE_LOG_INFO, "backed up the groups to %s/node-%u", dir, groups->node->id);
    return err;
}

/* The copies of several nodes are from different moments, so a bucket that moves could be missing from all of them. */
static int refuse_shards(void *groups)
{
    return cake__groups_have_shards(groups) ? CAKE_EVERSION : 0;
}

int cake_groups_backup(cake_groups_t *groups, const char *dir)
{
    int err = groups == NULL || dir == NULL || *dir == 0 ? CAKE_EINVAL : cake__callers_enter(&groups->callers);
    if (err != 0)
        return err;
    err = groups->env->ops->on_loop(groups->env) ? CAKE_EDEADLK : cake__groups_run(groups, refuse_shards, groups);
    if (err == 0)
        err = cake__groups_purge(groups);
    if (err == 0)
        err = cake__groups_back_up(groups, dir, false);
    cake__callers_leave(&groups->callers);
    return err;
}

/* Old disks that return can elect a leader among themselves, whose term precedes the latest rescue. */
static bool has_heard_of_leader(const cake_group_t *group)
{
    return group->client.leader != 0 && group->client.leader_term >> 32 >= group->replica->raft.hard.term >> 32;
}

static int check_rescue(void *arg)
{
    const cake_group_t *group = arg;
    const cake__group_replica_t *replica = group->replica;
    if (replica == NULL)
        return CAKE_ENOTFOUND;
    if (replica->storage == CAKE__STORAGE_DAMAGED)
        return CAKE_ECORRUPT;
    if (replica->raft.leader != 0 || has_heard_of_leader(group) || can_elect_leader(replica))
        return CAKE_ECONFLICT;
    const bool is_early = group->groups->now_ns < group->groups->start_ns + RESCUE_UPTIME_NS;
    return is_early || cake__raft_needs_write(&replica->raft) || !group->groups->peers->self->is_up ? CAKE_EBUSY : 0;
}

/* The jump in serial numbers marks all earlier members as removed, including those that this replica never heard of.
 * The log may lack the jump of an earlier rescue, and a node refuses any ID below its latest one. The jump therefore
 * starts at the highest ID that any node has reported. */
static int continue_alone(cake_group_t *group)
{
    cake_groups_t *groups = group->groups;
    cake__group_replica_t *replica = group->replica;
    cake__raft_config_t config = {.old_voters = 1, .new_voters = 1};
    const uint64_t reported = cake__raft_serial_of(cake__max_u64(replica->newest_member, group->member));
    config.last_serial = cake__max_u64(replica->raft.config.last_serial, reported) + RESCUE_SERIALS +
                         cake__draw_u64(groups->env) % RESCUE_SERIALS;
    const cake__raft_id_t member = cake__raft_config_add(&config, groups->node->id, groups->wal->position.storage);
    const int err = cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_RESCUE, .config = &config});
    if (err != 0)
        return err;
    cake__salvage_free(replica);
    replica->storage = groups->wal->position.storage;
    group->member = member;
    group->is_member_dirty = true;
    return 0;
}

static int rescue_group(void *arg)
{
    cake_group_t *group = arg;
    int err = check_rescue(group);
    if (err != 0)
        return err;
    const uint64_t last_index = group->replica->raft.log.last;
    if ((err = continue_alone(group)) == 0)
        cake__log(group->groups->node->log, CAKE_LOG_WARN,
                  "group \"%s\" continues from this node's replica; any commands after log entry %llu are lost",
                  group->name, (unsigned long long)last_index);
    return err;
}

/* A learner that has received nothing would turn a missing group into an empty one. A log with a gap needs a recovery,
 * which lists its loss. */
int cake__groups_found(cake_groups_t *groups)
{
    int err = 0;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        const cake__group_replica_t *replica = group->replica;
        if (err == 0 && replica != NULL && replica->storage != CAKE__STORAGE_DAMAGED && replica->raft.log.last > 0 &&
            cake__salvage_stranded(replica) == 0)
            err = continue_alone(group);
    }
    return err;
}

typedef struct {
    cake_group_t *group;
    uint64_t started_ns; /* This is 0 before the first step. */
    uint64_t last_index;
    bool is_exhausted;
} salvage_wait_t;

/* Returns CAKE_EBUSY if the log has grown, because the caller may have chosen this replica by its last index. */
static int check_salvage(void *arg)
{
    salvage_wait_t *wait = arg;
    cake__group_replica_t *replica = wait->group->replica;
    const int err = check_rescue(wait->group);
    if (err != 0)
        return err;
    if (wait->started_ns == 0) {
        *wait = (salvage_wait_t){wait->group, cake__now_ns(wait->group->groups->env), replica->raft.log.last};
        cake__salvage_start(replica);
    }
    const cake__log_salvage_t *salvage = replica->salvage;
    wait->is_exhausted = salvage != NULL && salvage->exhausted_ns >= wait->started_ns;
    const bool has_failed = salvage == NULL || (!wait->is_exhausted && !salvage->is_due && !salvage->is_fetching);
    if (has_failed && salvage != NULL && salvage->silent != 0)
        cake__log(wait->group->groups->node->log, CAKE_LOG_WARN,
                  "cannot rescue group \"%s\" yet, because node %u has not reported its log entries; repair or stop "
                  "that node",
                  wait->group->name, salvage->silent);
    return has_failed || replica->raft.log.last != wait->last_index ? CAKE_EBUSY : 0;
}

/* A rescue erases the other replicas, so their stranded entries have to arrive first. */
static int await_salvage(cake_group_t *group)
{
    cake_groups_t *groups = group->groups;
    const uint64_t deadline_ns = cake__deadline_ns(groups->env, 3 * CAKE__SALVAGE_TIMEOUT_MS);
    const cake_groups_operation_t uncanceled = {.size = sizeof uncanceled};
    salvage_wait_t wait = {.group = group};
    int err;
    while ((err = cake__groups_run(groups, check_salvage, &wait)) == 0 && !wait.is_exhausted) {
        if (cake__groups_pause_ms(groups->node, &uncanceled, deadline_ns, SALVAGE_POLL_MS) != 0)
            return CAKE_EBUSY;
    }
    return err;
}

/* The disaster that requires a rescue may have hit the registers too, so the rescue does not depend on them. */
static int rescue_unless_deleted(cake_group_t *group)
{
    cake_groups_t *groups = group->groups;
    int err = await_salvage(group);
    if (err != 0)
        return err;
    const int lookup_err = cake__group_check_deletion(group);
    err = lookup_err == CAKE_ENOTFOUND ? lookup_err : cake__groups_run(groups, rescue_group, group);
    if (err == 0 && lookup_err != 0)
        cake__log(groups->node->log, CAKE_LOG_WARN,
                  "cannot check whether the rescued group \"%s\" has been deleted: %s; if it has, the group "
                  "counts as split when the registers return",
                  group->name, cake_strerror(lookup_err));
    return err;
}

int cake_group_rescue(cake_group_t *group)
{
    int err = group == NULL ? CAKE_EINVAL : cake__callers_enter(&group->groups->callers);
    if (err != 0)
        return err;
    cake_groups_t *groups = group->groups;
    err = groups->env->ops->on_loop(groups->env) ? CAKE_EDEADLK : rescue_unless_deleted(group);
    cake__callers_leave(&groups->callers);
    return err;
}
