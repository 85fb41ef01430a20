#include "store/replicas/ready.h"

#include "node/identity.h"
#include "store/documents/lane.h"
#include "store/documents/stamps.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"
#include "store/store.h"

#define MOST_NAMED 8u /* nodes in one message */

typedef bool (*is_meant_fn)(const cake__peer_t *peer);

static bool is_away(const cake__peer_t *peer)
{
    return cake__peer_has_vote(peer) && !cake__peer_is_there(peer);
}

static bool is_behind(const cake__peer_t *peer)
{
    bool counts = peer->actor != 0 && cake__settle_standing(peer->store, peer->registry) >= CAKE__IS_APART &&
                  !cake__peer_is_outside(peer);
    return cake__peer_has_vote(peer) && cake__peer_is_there(peer) && !counts;
}

/* It is there, and could count, but would refuse what this node writes now. */
static bool is_refusing(const cake__peer_t *peer)
{
    return cake__peer_has_vote(peer) && cake__peer_is_there(peer) && !is_behind(peer) && cake__stamps_are_refused(peer);
}

/* Its answer to a write counts, once this node is settled. */
static bool counts(const cake__peer_t *peer)
{
    return cake__peer_has_vote(peer) && cake__peer_is_there(peer) && !is_behind(peer) && !is_refusing(peer);
}

/* This node still gets something from it, or asks it for what it has. */
static bool is_source(const cake__peer_t *peer)
{
    return cake__peer_has_vote(peer) && cake__peer_is_there(peer) && !peer->settling.is_caught_up;
}

static uint32_t count_peers(const cake_store_t *store, is_meant_fn is_meant)
{
    uint32_t count = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    count += is_meant(CAKE_CONTAINER_OF(link, cake__peer_t, link));
    return count;
}

typedef struct {
    char text[MOST_NAMED * 8 + 24];
} names_t;

/* "node 3", "nodes 3, 4 and 5 more" */
static names_t name_peers(const cake_store_t *store, is_meant_fn is_meant)
{
    names_t names;
    uint32_t count = count_peers(store, is_meant), named = 0;
    size_t len = (size_t)snprintf(names.text, sizeof names.text, "%s", count == 1 ? "node" : "nodes");
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (is_meant(peer) && named < MOST_NAMED)
            len += (size_t)snprintf(names.text + len, sizeof names.text - len, "%s %u", named++ == 0 ? "" : ",",
                                    (unsigned)peer->node_id);
    }
    if (count > named)
        (void)snprintf(names.text + len, sizeof names.text - len, " and %u more", (unsigned)(count - named));
    return names;
}

static void say(cake_readiness_t *out, int err, const char *format, ...) __attribute__((format(printf, 3, 4)));
static void say(cake_readiness_t *out, int err, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(out->why, sizeof out->why, format, args);
    va_end(args);
    out->err = err;
}

/* ---- the reasons --------------------------------------------------------------------------------------------------*/

static void say_joining(const cake_store_t *store, cake_readiness_t *out)
{
    char what[CAKE__MISSING_TEXT_MAX];
    if (store->joining->step != CAKE__JOIN_LOOKS)
        say(out, CAKE_ENOTJOINED, "this node is copying the documents of node %u and will accept writes afterward",
            (unsigned)store->joining->peer);
    else if (cake__join_missing(store, what))
        say(out, CAKE_ENOTJOINED, "this node is waiting for %s", what);
    else
        say(out, CAKE_ENOTJOINED, "this node is looking for a replica to copy documents from");
}

static void say_alone(const cake_store_t *store, cake_readiness_t *out)
{
    char what[CAKE__MISSING_TEXT_MAX];
    if (cake__join_missing(store, what))
        say(out, CAKE_ENOTENOUGHNODES, "writes above consistency level none are waiting for %s", what);
    else
        say(out, CAKE_ENOTENOUGHNODES,
            "writes above consistency level none are waiting until this node reaches a majority of the replicas");
}

/* A majority of those that have a vote has to be there, and to count by the same replicas as this node (settle.h). */
static void count_replicas(const cake_store_t *store, cake_readiness_t *out)
{
    uint32_t away = count_peers(store, is_away), behind = count_peers(store, is_behind);
    uint32_t refusing = count_peers(store, is_refusing), counting = 1 + count_peers(store, counts);
    uint32_t replicas = counting + refusing + away + behind;
    uint32_t required = replicas / 2 + 1;
    out->replicas = replicas;
    out->replicas_away = away;
    if (replicas - away < required)
        say(out, CAKE_ENOTENOUGHNODES,
            "only %u of %u replicas are up, but a quorum requires %u: start %s, or remove nodes that will never come "
            "back (datacake forget)",
            (unsigned)(replicas - away), (unsigned)replicas, (unsigned)required, name_peers(store, is_away).text);
    else if (!store->settling->is_settled[CAKE__EVERYWHERE])
        say(out, CAKE_ENOTJOINED, "this node is catching up with %s",
            count_peers(store, is_source) > 0 ? name_peers(store, is_source).text : "the other nodes");
    else if (counting < required && refusing > 0)
        say(out, CAKE_EDRIFT, "this machine's clock is too far ahead of the clock of %s: synchronize the clocks (NTP)",
            name_peers(store, is_refusing).text);
    else if (counting < required)
        say(out, CAKE_ENOTENOUGHNODES, "waiting for %s to catch up: until then, too few replicas count toward a quorum",
            name_peers(store, is_behind).text);
}

/* A lane whose storage takes no documents; NULL: there is none. */
static const cake__commit_lane_t *find_stuck(const cake_store_t *store)
{
    for (unsigned i = 0; i < store->lanes->count; i++) {
        if (store->lanes->all[i].room.err != 0 || cake__lane_busy_ms(&store->lanes->all[i]) >= CAKE__LANE_HANGS_MS)
            return &store->lanes->all[i];
    }
    return NULL;
}

static void say_stuck(const cake__commit_lane_t *lane, cake_readiness_t *out)
{
    int err = lane->room.err;
    if (err == CAKE_ENOSPC)
        say(out, err, "this node's storage is full: free disk space, or delete documents");
    else if (err != 0)
        say(out, err, "this node's storage backend rejects writes (%s): check the disk and the log",
            cake_strerror(err));
    else
        say(out, CAKE_ETIMEDOUT, "this node's storage backend has not responded for %llu s: check the disk",
            (unsigned long long)cake__lane_busy_ms(lane) / 1000);
}

void cake__store_readiness(const cake_store_t *store, cake_readiness_t *out)
{
    const cake__commit_lane_t *stuck = find_stuck(store);
    cake__conflict_t conflict;
    *out = (cake_readiness_t)CAKE_READINESS_INIT;
    count_replicas(store, out);
    if (cake__store_is_stopping(store))
        say(out, CAKE_ECLOSED, "this node is stopping");
    else if (cake_node_is_duplicate(store->node))
        say(out, CAKE_EDUPLICATE, "another process has this node's id: stop one of the two processes");
    else if (cake__identity_conflict(store->node, &conflict) && conflict.is_stopped)
        say(out, CAKE_EUNAVAILABLE, "%s", conflict.cause);
    else if (stuck != NULL)
        say_stuck(stuck, out);
    else if (!cake__stamps_are_right(store)) /* nor does it get what the others have */
        say(out, CAKE_EDRIFT,
            "this machine's clock is behind the clocks of the other nodes: synchronize the clocks (NTP)");
    else if (!store->is_joined)
        say_joining(store, out);
    else if (store->is_alone)
        say_alone(store, out);
}

/* ---- the call -----------------------------------------------------------------------------------------------------*/

typedef struct {
    const cake_store_t *store;
    cake_readiness_t found;
} question_t;

static int answer(void *arg)
{
    question_t *question = arg;
    cake__store_readiness(question->store, &question->found);
    return 0;
}

int cake_store_readiness(cake_store_t *store, cake_readiness_t *out)
{
    question_t question = {.store = store};
    if (out == NULL || out->size < sizeof out->size)
        return CAKE_EINVAL;
    int err = cake__store_run(store, answer, &question);
    if (err != 0)
        return err;
    size_t size = out->size;
    memcpy(out, &question.found, size < sizeof question.found ? size : sizeof question.found);
    out->size = size;
    return 0;
}
