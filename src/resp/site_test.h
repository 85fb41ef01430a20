/* site_test.h: a simulated cluster with a Redis client on each node. Its in-memory backends may have a size limit.
 * Database 0 is a cache, and database 2 is in data mode. */
#ifndef CAKE_RESP_SITE_TEST_H
#define CAKE_RESP_SITE_TEST_H

#include "resp/clients_test.h"
#include "storage/storage.h"

#include <stdlib.h>

#define NODES    3
#define LIMIT    400000u
#define PIPELINE 50
#define CACHE    0
#define DATA     2
#define VALUE    "0123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789"

typedef struct {
    cluster_t cluster;
    client_t clients[NODES + 1]; /* The index is the node ID. */
    unsigned next_key;
} site_t;

static inline void open_site(site_t *site, uint64_t limit, int database)
{
    cake_memory_options_t options = CAKE_MEMORY_OPTIONS_INIT;
    char select[16];
    options.max_bytes = limit;
    site->next_key = 0;
    snprintf(select, sizeof select, "SELECT %d", database);
    cluster_make_new(&site->cluster, NODES, 5);
    for (int id = 1; id <= NODES; id++) {
        cake_storage_close(site->cluster.members[id].storage);
        assert_int_equal(cake_memory_open_with(&options, &site->cluster.members[id].storage), 0);
        cluster_start(&site->cluster, id);
    }
    cluster_wait(&site->cluster, cluster_has_joined, 20000);
    cluster_wait(&site->cluster, cluster_takes_levels, 20000);
    for (int id = 1; id <= NODES; id++) {
        cluster_answer(&site->cluster, id);
        client_open(&site->clients[id], &site->cluster, id);
        assert_answer(&site->clients[id], select, "+OK\r\n");
    }
}

static inline void close_site(site_t *site)
{
    for (int id = 1; id <= NODES; id++)
        client_close(&site->clients[id]);
    cluster_close(&site->cluster);
}

static inline void run_for_ms(const site_t *site, uint64_t ms)
{
    cake__world_run_for(site->cluster.world, ms * CAKE_NS_PER_MS);
}

/* Sends `script` through node 1 for each of PIPELINE new keys, and expects `reply` each time. Each @ in the script
 * stands for the key, which has `key_len` bytes. */
static inline void write_new_keys(site_t *site, int key_len, const char *script, const char *reply)
{
    cake__buf_t request, expected;
    cake__buf_init(&request, site->clients[1].in.alloc);
    cake__buf_init(&expected, site->clients[1].in.alloc);
    for (int i = 0; i < PIPELINE; i++, site->next_key++) {
        cake__put_text(&request, "%s", i == 0 ? "" : "\r\n");
        for (const char *at = script; *at != '\0'; at++) {
            if (*at == '@')
                cake__put_text(&request, "k%0*u", key_len - 1, site->next_key);
            else
                cake__put_u8(&request, (uint8_t)*at);
        }
        cake__put_text(&expected, "%s", reply);
    }
    cake__put_u8(&request, 0);
    cake__put_u8(&expected, 0);
    assert_answer(&site->clients[1], (const char *)request.data, (const char *)expected.data);
    cake__buf_free(&request);
    cake__buf_free(&expected);
}

static inline cake_store_stats_t stats_of(const site_t *site, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(site->cluster.members[id].store, &stats), 0);
    return stats;
}

static inline uint64_t live_bytes_of(const site_t *site, int id)
{
    return cake__memory_bytes(site->cluster.members[id].storage);
}

/* Heals the partition, and checks that all nodes end with this many live records and no tombstones. */
static inline void heal_and_expect(site_t *site, uint64_t live)
{
    cluster_cut_off(&site->cluster, 3, false);
    run_for_ms(site, 90000);
    for (int id = 1; id <= NODES; id++) {
        assert_int_equal(stats_of(site, id).live, live);
        assert_int_equal(stats_of(site, id).tombstones, 0);
    }
}

#endif
