/* follower.c receives the leader's entries and acknowledges them (section 5.3). */
#include "raft/internal.h"

/* The hint lets the leader skip a whole term of conflicting entries with each round trip. */
static void reject_entries(cake__raft_t *raft, const cake__raft_message_t *request)
{
    const cake__raft_log_t *log = &raft->log;
    const uint64_t hint = cake__max_u64(cake__raft_log_find_match(log, request->index, request->log_term), log->base);
    const cake__raft_message_t reply = {.kind = CAKE__RAFT_APPEND_REPLY,
                                        .is_rejected = true,
                                        .index = request->index,
                                        .hint = hint,
                                        .log_term = cake__raft_log_term(log, hint)};
    cake__raft_send(raft, request->from, reply);
}

/* A compacted entry is committed, so it matches the log of every later leader (section 5.4.3). */
static bool has_entry(const cake__raft_t *raft, uint64_t index, uint64_t term)
{
    return index < raft->log.base || cake__raft_log_contains(&raft->log, index, term);
}

/* Figure 2, steps 3 and 4: only a conflict truncates the log, because a delayed message must not remove entries that
 * this follower has already acknowledged. */
static int accept_entry(cake__raft_t *raft, uint64_t index, const cake__raft_entry_t *entry)
{
    if (has_entry(raft, index, entry->term))
        return 0;
    if (index <= raft->commit || index <= raft->following.match)
        return CAKE_ECORRUPT;
    return cake__raft_put_entry(raft, index, entry);
}

int cake__raft_on_append_entries(cake__raft_t *raft, const cake__raft_message_t *request)
{
    cake__raft_following_t *following = &raft->following;

    /* Figure 2, step 2: if the preceding entry matches, all earlier entries match too. */
    if (!has_entry(raft, request->index, request->log_term)) {
        reject_entries(raft, request);
        return 0;
    }
    for (size_t i = 0; i < request->entry_count; i++) {
        const int err = accept_entry(raft, request->index + i + 1, &request->entries[i]);
        if (err != 0)
            return err;
    }
    const uint64_t match = request->index + request->entry_count;
    following->match = cake__max_u64(following->match, match);
    following->commit = cake__max_u64(following->commit, request->commit);

    /* New entries are acknowledged when they reach the disk, but a read does not have to wait for that. */
    following->is_reply_due |= match <= raft->log.stable || request->round > following->round;
    following->round = cake__max_u64(following->round, request->round);
    return 0;
}

void cake__raft_flush_follower(cake__raft_t *raft)
{
    cake__raft_following_t *following = &raft->following;

    /* Figure 2, step 5: entries after the match may still be those of a deposed leader. The commit index advances only
     * here, where the term is on disk. Otherwise a snapshot could survive a crash that loses the term, and this member
     * would follow an older leader whose log contradicts the snapshot. */
    raft->commit = cake__max_u64(raft->commit, cake__min_u64(following->commit, following->match));

    const uint64_t match = cake__max_u64(following->match, raft->commit);
    const cake__raft_message_t reply = {.kind = CAKE__RAFT_APPEND_REPLY,
                                        .index = cake__min_u64(match, raft->log.stable),
                                        .commit = raft->commit,
                                        .round = following->round};
    if (!following->is_reply_due && reply.index <= following->acknowledged)
        return;
    following->is_reply_due = false;
    following->acknowledged = reply.index;
    cake__raft_send(raft, raft->leader, reply);
}
