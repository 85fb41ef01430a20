/* check.c checks the properties of figure 3, and that no promise precedes its write. */
#include "raft/model/cluster.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

char run_name[100] = "story";
bool is_traced;

void print_node(unsigned name)
{
    static const char *const roles[] = {"follower", "pre-candidate", "candidate", "leader"};
    const cake__raft_t *raft = raft_of(name);
    printf("%" PRIx64 ": %s, term %" PRIu64 ", commit %" PRIu64 ", stable %" PRIu64 ", last %" PRIu64
           " of term %" PRIu64 ", voters %x/%x of",
           raft->self, roles[raft->role], raft->hard.term, raft->commit, raft->log.stable, raft->log.last,
           cake__raft_log_term(&raft->log, raft->log.last), raft->config.old_voters, raft->config.new_voters);
    for (unsigned i = 0; i < raft->config.count; i++)
        printf(" %" PRIx64, raft->config.members[i].id);
    printf("\n");
}

void report_violation(const char *rule)
{
    printf("%s violates the rule: %s\n", run_name, rule);
    FOR_EACH_NODE(name, cluster.up)
    {
        print_node(name);
    }
    (void)fflush(stdout);
    abort();
}

uint64_t hash_bytes(uint64_t hash, const void *data, size_t len)
{
    for (size_t at = 0; at < len; at += sizeof hash) {
        uint64_t word = 0;
        memcpy(&word, (const char *)data + at, len - at < sizeof word ? len - at : sizeof word);
        hash = cake__mix64(hash + len) ^ word;
    }
    return cake__mix64(hash);
}

uint64_t hash_entry(uint64_t hash, const cake__raft_entry_t *entry)
{
    return hash_bytes(hash ^ cake__mix64(entry->term << 2 | entry->kind), entry->data.data, entry->data.len);
}

static bool is_on_disk(cake__raft_id_t id, const cake__raft_log_t *log, uint64_t index)
{
    const raft_disk_t *disk = &node_of(name_of(id))->disk;
    return disk->self == id && (index <= disk->snapshot.index || disk->terms[index] == cake__raft_log_term(log, index));
}

void check_message(const cake__raft_message_t *message)
{
    const raft_node_t *node = node_of(name_of(message->from));
    const cake__raft_hard_state_t hard = node->disk.hard;
    if (message->kind == CAKE__RAFT_REQUEST_VOTE || message->kind == CAKE__RAFT_VOTE_REPLY) {
        const cake__raft_id_t candidate = message->kind == CAKE__RAFT_VOTE_REPLY ? message->to : message->from;
        REQUIRE(hard.term == message->term && hard.voted_for == candidate, "a vote is on disk before it is sent");
    }
    if (message->kind == CAKE__RAFT_APPEND_REPLY && !message->is_rejected)
        REQUIRE(hard.term == message->term && is_on_disk(message->from, &node->raft.log, message->index),
                "an acknowledged entry is on disk");
}

static void check_new_leader(unsigned name)
{
    const uint64_t term = raft_of(name)->hard.term;
    for (uint64_t i = 0; i < cluster.counts.leaders; i++)
        REQUIRE(cluster.led_terms[i] != term, "a term has at most one leader");
    CAKE_ASSERT(cluster.counts.leaders < INDEX_LIMIT);
    cluster.led_terms[cluster.counts.leaders++] = term;
}

static void record_commitments(const cake__raft_t *raft, bool was_leader)
{
    while (cluster.counts.committed < raft->commit) {
        const uint64_t index = ++cluster.counts.committed;
        const cake__raft_entry_t *entry = cake__raft_log_at(&raft->log, index);
        cake__raft_set_t copies = 0;
        for (unsigned i = 0; i < raft->config.count; i++)
            copies |= is_on_disk(raft->config.members[i].id, &raft->log, index) ? cake__raft_bit(i) : 0;
        REQUIRE(cake__raft_config_is_quorum(&raft->config, copies), "a committed entry is on the disks of a quorum");
        cluster.history[index] =
            (raft_commitment_t){entry->term, raft->hard.term, hash_entry(cluster.history[index - 1].state, entry)};
        cluster.counts.configs += entry->kind == CAKE__RAFT_CONFIG;
    }

    /* Delayed replies can show a deposed leader that an entry was already committed in its own term. */
    for (uint64_t index = raft->commit; was_leader && cluster.history[index].commit_term > raft->hard.term; index--)
        cluster.history[index].commit_term = raft->hard.term;
}

/* By induction, equal entries with equal preceding terms imply equal prefixes. */
static void check_log_matching(const cake__raft_log_t *a, const cake__raft_log_t *b)
{
    for (uint64_t index = cake__max_u64(a->base, b->base) + 1; index <= a->last && index <= b->last; index++) {
        const cake__raft_entry_t *x = cake__raft_log_at(a, index), *y = cake__raft_log_at(b, index);
        REQUIRE(x->term != y->term || (x->kind == y->kind && cake__slice_equal(x->data, y->data) &&
                                       cake__raft_log_term(a, index - 1) == cake__raft_log_term(b, index - 1)),
                "logs that share an entry are equal up to that entry");
    }
}

void check_node(unsigned name, bool was_leader)
{
    const cake__raft_t *raft = raft_of(name);
    const cake__raft_log_t *log = &raft->log;
    CAKE_ASSERT(log->last < INDEX_LIMIT);
    CAKE_ASSERT(log->base <= log->stable && log->stable <= log->written && log->written <= log->last);
    CAKE_ASSERT(log->base <= raft->snapshot.index && raft->snapshot.index <= raft->commit && raft->commit <= log->last);
    if (!was_leader && is_leader(name))
        check_new_leader(name);
    record_commitments(raft, was_leader);
    REQUIRE(raft->hard.term >= cluster.history[raft->commit].commit_term,
            "a member follows no leader that is older than its commit index");
    for (uint64_t index = log->base; index <= cluster.counts.committed; index++) {
        if (cake__raft_log_contains(log, index, cluster.history[index].entry_term))
            continue;
        REQUIRE(cake__raft_log_term(log, log->last) <= cluster.history[cluster.counts.committed].entry_term,
                "a log that lacks a committed entry is less up to date than the committed log");
        REQUIRE(index > raft->commit, "a committed entry never changes");
        REQUIRE(!is_leader(name) || raft->hard.term < cluster.history[index].commit_term,
                "a leader has all entries that were committed in earlier terms");
    }
    FOR_EACH_NODE(other, cluster.up & ~name)
    {
        check_log_matching(log, &raft_of(other)->log);
    }
}
