/* The simulator has found these bugs of merging data. A seed stops showing its bug when the code changes, so each bug
 * is written as a scripted history. */
#include "resp/site_test.h"

#include <datacake/types.h>

/* Runs the commands, and then waits long enough for direct replication but not for a sync session. */
static void run_on(site_t *site, int id, const char *line, const char *reply)
{
    assert_answer(&site->clients[id], line, reply);
    run_for_ms(site, 150);
}

static void heal_and_read(site_t *site, const char *line, const char *reply)
{
    cake__world_heal(site->cluster.world);
    cluster_wait(&site->cluster, cluster_is_equal, 60000);
    for (int id = NODES; id > 0; id--)
        run_on(site, id, line, reply);
}

/* ---- counters ---------------------------------------------------------------------------------------------------- */

/* The share of node 2 is older than the flush. Its reset must outlive the flush, because it hides the 10 of node 1. */
static void an_overwritten_increment_stays_gone_after_a_concurrent_flush(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    run_on(&site, 2, "INCR k", ":1\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    run_on(&site, 3, "FLUSHDB", "+OK\r\n");
    run_on(&site, 1, "INCRBY k 10", ":11\r\n");
    cluster_cut_off(&site.cluster, 1, true);
    run_on(&site, 2, "SET k 100", "+OK\r\n");
    run_on(&site, 1, "INCR k", ":12\r\n");
    heal_and_read(&site, "GET k", "$3\r\n101\r\n");
    close_site(&site);
}

/* Node 3 has a slow clock, and is due to fold its shares after node 1 has started a new counter under the same key. */
static void a_fold_does_not_extend_an_expiry_to_later_increments(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cake__host_jump_clock(site.cluster.members[3].host, -20000);
    run_for_ms(&site, 15000);
    for (int i = 0; i < 2; i++) {
        cake_types_t *types;
        assert_int_equal(cake_types_open(site.cluster.members[3].store, "data", NULL, &types), 0);
        assert_int_equal(cake_counter_add(types, cake_key_str("k"), 10, CAKE_ALL, NULL), 0);
        assert_int_equal(cake_types_close(types), 0);
    }
    run_on(&site, 1, "PEXPIRE k 100", ":1\r\n");
    run_on(&site, 1, "INCR k", ":1\r\n");
    run_for_ms(&site, 60000);
    heal_and_read(&site, "GET k", "$1\r\n1\r\n");
    close_site(&site);
}

/* Node 3 misses both expiries and continues its share. Only the reset of the first expiry still hides its 10. */
static void a_second_expiry_does_not_bring_back_increments_from_before_the_first(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    run_on(&site, 3, "INCRBY k 10", ":10\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    run_on(&site, 1, "PEXPIRE k 100", ":1\r\n");
    run_on(&site, 1, "INCR k\r\nEXPIRE k 60", ":1\r\n:1\r\n"); /* The new TTL makes the first expiry final. */
    run_for_ms(&site, 2000);
    run_on(&site, 1, "PEXPIRE k 100", ":1\r\n");
    run_on(&site, 3, "INCR k", ":11\r\n");
    cluster_cut_off(&site.cluster, 2, true); /* The second expiry cannot become final without node 2. */
    cake__world_cut_both(site.cluster.world, 1, 3, false);
    run_for_ms(&site, 20000);
    run_on(&site, 1, "GET k", "$1\r\n1\r\n");
    heal_and_read(&site, "GET k", "$1\r\n1\r\n");
    close_site(&site);
}

/* ---- nodes that lack a change of the document -------------------------------------------------------------------- */

static void a_node_with_a_deleted_document_leaves_the_ttl_of_the_next_counter(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    run_on(&site, 1, "SET k 5", "+OK\r\n");
    cake__world_cut_both(site.cluster.world, 1, 3, true);
    run_on(&site, 1, "DEL k", ":1\r\n");
    run_on(&site, 2, "INCR k\r\nEXPIRE k 30", ":1\r\n:1\r\n");
    run_on(&site, 3, "GET k", "$1\r\n6\r\n");
    run_for_ms(&site, 31000);
    heal_and_read(&site, "EXISTS k", ":0\r\n");
    close_site(&site);
}

static void a_node_with_the_old_ttl_of_a_document_does_not_give_it_to_the_increments(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    run_on(&site, 1, "SET k 5 EX 30", "+OK\r\n");
    cake__world_cut_both(site.cluster.world, 1, 3, true);
    run_on(&site, 1, "EXPIRE k 3600", ":1\r\n");
    run_on(&site, 2, "INCR k", ":6\r\n");
    run_on(&site, 3, "GET k\r\nTTL k", "$1\r\n6\r\n:30\r\n");
    assert_int_equal(stats_of(&site, 3).writes, 0);
    run_for_ms(&site, 31000);
    heal_and_read(&site, "GET k", "$1\r\n6\r\n");
    close_site(&site);
}

/* ---- SCAN -------------------------------------------------------------------------------------------------------- */

static bool has_pong(void *arg)
{
    const cake__buf_t *in = &((client_t *)arg)->in;
    return in->len >= 7 && memcmp(in->data + in->len - 7, "+PONG\r\n", 7) == 0;
}

/* Reads one page on node 1, and advances the cursor. Returns whether the page has the key "a". */
static bool read_page(site_t *site, unsigned long long *cursor)
{
    client_t *client = &site->clients[1];
    char line[64];
    snprintf(line, sizeof line, "SCAN %llu COUNT 1\r\nPING\r\n", *cursor);
    cake__buf_clear(&client->in);
    client_send(client, cake__slice_str(line));
    assert_true(client_wait(client, has_pong));
    cake__put_u8(&client->in, 0);
    const char *reply = (const char *)client->in.data;
    *cursor = strtoull(strchr(strchr(reply, '$'), '\n') + 1, NULL, 10);
    return strstr(reply, "\r\na\r\n") != NULL;
}

/* Documents are scanned before counter shares, so SET moves the key to a position that the scan has passed. */
static void scan_while_set_replaces_a_counter(int writer)
{
    site_t site;
    unsigned long long cursor = 0;
    open_site(&site, 0, DATA);
    run_on(&site, 1, "INCR a\r\nMSET b 1 c 1 d 1 e 1", ":1\r\n+OK\r\n");
    assert_false(read_page(&site, &cursor));
    assert_int_not_equal(cursor, 0);
    run_on(&site, writer, "SET a 5", "+OK\r\n");
    bool is_found = false;
    while (cursor != 0)
        is_found |= read_page(&site, &cursor);
    assert_true(is_found);
    close_site(&site);
}

static void scan_finds_a_counter_that_becomes_a_document(void **state)
{
    scan_while_set_replaces_a_counter(1);
    scan_while_set_replaces_a_counter(2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_overwritten_increment_stays_gone_after_a_concurrent_flush),
        cmocka_unit_test(a_fold_does_not_extend_an_expiry_to_later_increments),
        cmocka_unit_test(a_second_expiry_does_not_bring_back_increments_from_before_the_first),
        cmocka_unit_test(a_node_with_a_deleted_document_leaves_the_ttl_of_the_next_counter),
        cmocka_unit_test(a_node_with_the_old_ttl_of_a_document_does_not_give_it_to_the_increments),
        cmocka_unit_test(scan_finds_a_counter_that_becomes_a_document),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
