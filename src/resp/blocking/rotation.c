#include "resp/blocking/rotation.h"

#include "resp/blocking/waiters.h"

#define SETS       128u
#define WAYS       4u
#define NODES_MAX  16u
#define KEYS_MAX   32u /* The further keys of a command have no rotation. */
#define SILENCE_MS (5 * CAKE__DEFERRAL_MS)
#define FOREVER    UINT64_MAX

typedef struct contender {
    uint16_t node_id;
    uint64_t waits_until_ms; /* The node counts as waiting before this time. */
} contender_t;

/* A contest holds the nodes of one queue. The node that has last taken an element is the last one. */
typedef struct cake__contest {
    uint64_t hash;
    uint64_t used_ns;
    size_t count;
    contender_t nodes[NODES_MAX];
} contest_t;

static uint64_t hash_queue(const cake__attempt_t *attempt, cake_slice_t key)
{
    const cake__wait_t *wait = &attempt->wait;
    const uint64_t parts[] = {cake__hash_bytes(key.data, key.len), cake__hash_bytes(wait->group.data, wait->group.len),
                              attempt->db, wait->kind};
    return cake__hash_bytes(parts, sizeof parts);
}

/* Only an attempt that blocks starts a contest. */
static contest_t *find_contest(const cake__rotation_t *rotation, const cake__attempt_t *attempt, cake_slice_t key)
{
    const uint64_t hash = hash_queue(attempt, key);
    contest_t *set = rotation->contests + hash % SETS * WAYS, *oldest = set;
    for (contest_t *contest = set; contest < set + WAYS; contest++) {
        if (contest->hash == hash)
            return contest;
        oldest = contest->used_ns < oldest->used_ns ? contest : oldest;
    }
    if (!attempt->has_blocked)
        return NULL;
    *oldest = (contest_t){.hash = hash};
    return oldest;
}

/* Returns the position of the node. A new node has never taken an element, and so comes first. */
static size_t enter_contest(contest_t *contest, uint16_t node_id)
{
    for (size_t at = 0; at < contest->count; at++) {
        if (contest->nodes[at].node_id == node_id)
            return at;
    }
    contest->count += contest->count < NODES_MAX;
    memmove(contest->nodes + 1, contest->nodes, (contest->count - 1) * sizeof *contest->nodes);
    contest->nodes[0] = (contender_t){.node_id = node_id};
    return 0;
}

/* Returns the new position of the winner. */
static size_t record_win(contest_t *contest, size_t at, uint64_t now_ms)
{
    const size_t last = contest->count - 1;
    const contender_t winner = {.node_id = contest->nodes[at].node_id};
    memmove(contest->nodes + at, contest->nodes + at + 1, (last - at) * sizeof *contest->nodes);
    contest->nodes[last] = winner;
    for (size_t i = 0; i < last; i++)
        contest->nodes[i].waits_until_ms = cake__min_u64(contest->nodes[i].waits_until_ms, now_ms + SILENCE_MS);
    return last;
}

static uint8_t record_for_key(const cake__rotation_t *rotation, const cake__attempt_t *attempt, cake_slice_t key)
{
    const uint64_t now_ms = attempt->now_ns / 1000000;
    contest_t *contest = find_contest(rotation, attempt, key);
    uint8_t rank = 0;
    if (contest == NULL)
        return 0;
    contest->used_ns = attempt->now_ns;
    size_t at = enter_contest(contest, attempt->node_id);
    if (attempt->has_blocked)
        contest->nodes[at].waits_until_ms = FOREVER;
    else if (cake__reply_has_elements(attempt->reply, attempt->wait.kind, attempt->wait.key_count, key))
        at = record_win(contest, at, now_ms);
    while (at-- > 0)
        rank += now_ms < contest->nodes[at].waits_until_ms;
    return rank;
}

void cake__rotation_record(cake__rotation_t *rotation, const cake__attempt_t *attempt, cake__buf_t *ranks)
{
    if (attempt->wait.most == 0)
        return;
    if (rotation->contests == NULL && attempt->has_blocked)
        rotation->contests = cake__calloc(rotation->alloc, (size_t)SETS * WAYS, sizeof *rotation->contests);
    for (size_t i = 0; rotation->contests != NULL && i < attempt->wait.key_count && i < KEYS_MAX; i++) {
        const uint8_t rank = record_for_key(rotation, attempt, attempt->wait.keys[i]);
        if (ranks != NULL)
            cake__put_u8(ranks, rank);
    }
}

void cake__rotation_free(cake__rotation_t *rotation)
{
    cake__free(rotation->alloc, rotation->contests);
    rotation->contests = NULL;
}
