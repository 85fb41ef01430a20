/* membership.c changes the configuration by joint consensus (section 6). config.h has an example. */
#include "raft/internal.h"

#define RESCUE_TERMS (UINT64_C(1) << 32) /* A rescue skips the terms that the lost members may have used. */

uint64_t cake__raft_config_at(const cake__raft_t *raft, uint64_t index, cake__raft_config_t *out)
{
    for (; index > raft->snapshot.index; index--) {
        const cake__raft_entry_t *entry = cake__raft_log_at(&raft->log, index);
        if (entry->kind == CAKE__RAFT_CONFIG) {
            cake__reader_t reader = cake__reader(entry->data.data, entry->data.len);
            cake__raft_config_decode(&reader, out);
            return index;
        }
    }
    *out = raft->snapshot.config;
    return raft->snapshot.index;
}

void cake__raft_reload_config(cake__raft_t *raft)
{
    const cake__raft_config_t previous = raft->config;
    raft->config_index = cake__raft_config_at(raft, raft->log.last, &raft->config);
    if (raft->leading == NULL)
        return;

    /* The progress of each follower moves to the follower's new position. */
    cake__raft_progress_t before[CAKE__RAFT_MEMBERS_MAX];
    memcpy(before, raft->leading->progress, previous.count * sizeof *before);
    const cake__raft_progress_t unknown = {.next = raft->log.last, .is_due = true};
    for (unsigned i = 0; i < raft->config.count; i++) {
        const int position = cake__raft_config_find(&previous, raft->config.members[i].id);
        raft->leading->progress[i] = position < 0 ? unknown : before[position];
    }
}

/* Section 6: a configuration is in effect as soon as it is in the log, and until a leader overwrites it. */
int cake__raft_put_entry(cake__raft_t *raft, uint64_t index, const cake__raft_entry_t *entry)
{
    const int err = cake__raft_log_put(&raft->log, index, entry);
    if (err == 0 && (entry->kind == CAKE__RAFT_CONFIG || index <= raft->config_index))
        cake__raft_reload_config(raft);
    return err;
}

static int append_config(cake__raft_t *raft, const cake__raft_config_t *config)
{
    cake__buf_t data;
    cake__buf_init(&data, raft->log.alloc);
    cake__raft_config_encode(config, &data);
    const cake__raft_entry_t entry = {
        .term = raft->hard.term, .kind = CAKE__RAFT_CONFIG, .data = cake__buf_slice(&data)};
    const int err = data.err != 0 ? data.err : cake__raft_put_entry(raft, raft->log.last + 1, &entry);
    cake__buf_free(&data);
    return err;
}

/* Committing an entry of the current term rules out any competing configuration that a deposed leader still holds. */
static bool is_config_settled(const cake__raft_t *raft)
{
    return raft->commit >= raft->config_index && raft->commit >= raft->leading->first_index;
}

bool cake__raft_may_reconfigure(const cake__raft_t *raft)
{
    return is_config_settled(raft) && !cake__raft_config_is_joint(&raft->config) && raft->leading->transferee == 0;
}

/* Every quorum of the next configuration must contain a quorum of the current one. */
static bool keeps_voters(const cake__raft_config_t *current, const cake__raft_config_t *next)
{
    for (unsigned i = 0; i < next->count; i++) {
        if ((next->old_voters & cake__raft_bit(i)) && !cake__raft_config_is_voter(current, next->members[i].id))
            return false;
    }
    return __builtin_popcount(next->old_voters) == __builtin_popcount(current->new_voters);
}

/* A removed member may have erased its votes, so its ID must never return. */
static bool reuses_ids(const cake__raft_config_t *current, const cake__raft_config_t *next)
{
    for (unsigned i = 0; i < next->count; i++) {
        if (cake__raft_config_has_removed(current, next->members[i].id))
            return true;
    }
    return next->last_serial < current->last_serial;
}

int cake__raft_reconfigure(cake__raft_t *raft, const cake__raft_config_t *config)
{
    if (!cake__raft_may_reconfigure(raft))
        return CAKE_EBUSY;
    if (!cake__raft_config_is_valid(config) || !keeps_voters(&raft->config, config) ||
        reuses_ids(&raft->config, config))
        return CAKE_EINVAL;
    if (config->count > raft->config.count) {
        void *leading = cake__realloc(raft->log.alloc, raft->leading, cake__raft_leading_bytes(config->count));
        if (leading == NULL)
            return CAKE_ENOMEM;
        raft->leading = leading;
    }
    return append_config(raft, config);
}

/* The voter with the longest log starts an election immediately, so that the group does not wait for a timeout. */
static void leave_group(cake__raft_t *raft)
{
    cake__raft_id_t successor = 0;
    uint64_t longest = 0;
    for (unsigned i = 0; i < raft->config.count; i++) {
        if ((raft->config.new_voters & cake__raft_bit(i)) && raft->leading->progress[i].match >= longest) {
            successor = raft->config.members[i].id;
            longest = raft->leading->progress[i].match;
        }
    }
    cake__raft_send(raft, successor, (cake__raft_message_t){.kind = CAKE__RAFT_TIMEOUT_NOW});
    cake__raft_become_follower(raft, raft->hard.term, 0);
}

/* Section 6: the new configuration follows once the joint configuration is committed. A leader that is not part of the
 * new configuration steps down once that configuration is committed too. The log must not grow during a transfer. */
void cake__raft_continue_reconfiguration(cake__raft_t *raft)
{
    if (!is_config_settled(raft) || raft->leading->transferee != 0)
        return;
    if (cake__raft_config_is_joint(&raft->config)) {
        cake__raft_config_t next = raft->config;
        cake__raft_config_remove(&next, next.old_voters & (cake__raft_set_t)~next.new_voters);
        next.old_voters = next.new_voters;
        (void)append_config(raft, &next); /* After a failed allocation, the next FLUSH tries again. */
    } else if (!cake__raft_config_is_voter(&raft->config, raft->self)) {
        leave_group(raft);
    }
}

int cake__raft_rescue(cake__raft_t *raft, const cake__raft_config_t *config)
{
    if (config->count != 1 || !cake__raft_config_is_valid(config))
        return CAKE_EINVAL;
    if (raft->is_storing_chunk) /* The arriving snapshot would replace the log, and with it the new configuration. */
        return CAKE_EBUSY;
    cake__raft_become_follower(raft, raft->hard.term + RESCUE_TERMS, 0);
    cake__raft_config_t alone = *config;
    alone.replicas = raft->config.replicas;
    const int err = append_config(raft, &alone);
    if (err != 0)
        return err;
    raft->self = config->members[0].id;
    cake__raft_start_election(raft);
    return 0;
}
