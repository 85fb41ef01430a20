/* http/move_events.c implements move_events.h. One event sums up the moves of a keyspace over several seconds, because
 * an event for each shard would displace the joins and failures of nodes from the list. */
#include "server/http/move_events.h"

#include <datacake/shards.h>

#include "cluster/operations/for_server.h"

#define PAUSE_MS 10000u

static void add_event(void *arg, const char *keyspace, unsigned started, unsigned ended, unsigned running)
{
    http_t *http = arg;
    http_add_event(http, "move", "moves of shards of keyspace %s: %u started, %u ended, %u running", keyspace, started,
                   ended, running);
    http->moves_next_ms = monotonic_ms() + PAUSE_MS;
}

void move_events_tick(http_t *http)
{
    if (monotonic_ms() < http->moves_next_ms || !http_enter(http))
        return;
    if (cake_store_shard_count(http->options.store, NULL) > 0)
        (void)cake__cluster_take_moves(http->options.node, add_event, http);
    http_leave(http);
}
