/* history_test.h: the steps that scripted histories of counters and collections are made of. */
#ifndef CAKE_RESP_HISTORY_TEST_H
#define CAKE_RESP_HISTORY_TEST_H

#include "resp/site_test.h"

#include <datacake/types.h>

static inline void converge(site_t *site)
{
    cluster_wait(&site->cluster, cluster_is_equal, 60000);
}

static inline void assert_everywhere(site_t *site, const char *line, const char *reply)
{
    converge(site);
    for (int id = 1; id <= NODES; id++)
        assert_answer(&site->clients[id], line, reply);
}

/* Sends a command, and gives the nodes that can be reached directly the time to receive its write. */
static inline void send_and_replicate(site_t *site, int id, const char *line, const char *reply)
{
    assert_answer(&site->clients[id], line, reply);
    run_for_ms(site, 150);
}

/* Starts the Redis port of a node that has been started again, and connects its client. */
static inline void connect_again(site_t *site, int id)
{
    cluster_answer(&site->cluster, id);
    client_open(&site->clients[id], &site->cluster, id);
    assert_answer(&site->clients[id], "SELECT 2", "+OK\r\n");
}

static inline void restart(site_t *site, int id)
{
    converge(site);
    client_close(&site->clients[id]);
    cluster_crash(&site->cluster, id);
    cluster_start(&site->cluster, id);
    cluster_wait(&site->cluster, cluster_has_joined, 60000);
    connect_again(site, id);
}

static inline void increment_everywhere(site_t *site, const char *line, int from)
{
    char reply[16];
    for (int id = 1; id <= NODES; id++) {
        snprintf(reply, sizeof reply, ":%d\r\n", from + id);
        assert_answer(&site->clients[id], line, reply);
        converge(site);
    }
}

static inline cake_types_t *open_types(const site_t *site, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(site->cluster.members[id].store, "data", NULL, &types), 0);
    return types;
}

#endif
