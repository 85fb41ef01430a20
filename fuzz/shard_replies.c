/* This target lets node 2 of shard_cluster.h make a call, and damages one reply of a shard on its way back.
 *
 *     input   call u8, damage (simulation.h)
 *
 * The linker redirects the two functions through which a store replies (CMakeLists.txt). */
#include <datacake/backup.h>

#include "shard_cluster.h"
#include "store/sharding/survey.h"

#define WATCH_NS (UINT64_C(2) * CAKE_NS_PER_MS)
#define POLL_NS  (UINT64_C(1500) * CAKE_NS_PER_MS)
#define KEY      "b" /* The key belongs to shard 0. */

void __real_cake__forwarded_reply(cake__forwarded_t *request, const cake__buf_t *reply);
void __real_cake__end_request(cake_rpc_call_t *call, int err, cake__buf_t *out);

static enum { NO_REPLY, FORWARDED_REPLY, RPC_REPLY } wanted;
static damage_t damage;

void __wrap_cake__forwarded_reply(cake__forwarded_t *request, const cake__buf_t *reply)
{
    cake__buf_t copy = {.alloc = &cake__libc_alloc, .err = reply->err};
    cake__put_bytes(&copy, reply->data, reply->len);
    if (wanted == FORWARDED_REPLY)
        apply_damage(&damage, &copy);
    __real_cake__forwarded_reply(request, &copy);
    cake__buf_free(&copy);
}

void __wrap_cake__end_request(cake_rpc_call_t *call, int err, cake__buf_t *out)
{
    if (wanted == RPC_REPLY && err == 0)
        apply_damage(&damage, out);
    __real_cake__end_request(call, err, out);
}

/* ---- The calls --------------------------------------------------------------------------------------------------- */

/* The sanitizer checks the bytes only if they are read. */
static int read_bytes(cake_slice_t bytes)
{
    (void)cake__hash_bytes(bytes.data, bytes.len);
    return 0;
}

static int on_doc(void *arg, const cake_doc_t *doc)
{
    return doc == NULL ? 0 : read_bytes(cake_doc_key(doc)) + read_bytes(cake_doc_value(doc));
}

static int on_scored(void *arg, const cake_scored_t *scored)
{
    return read_bytes(scored->member);
}

static int on_listed(void *arg, const cake_listed_t *listed)
{
    return read_bytes(listed->key);
}

static void on_change(void *arg, const cake_change_t *change)
{
    (void)read_bytes(change->key);
    (void)read_bytes(change->value);
}

static void use_documents(cluster_t *cluster)
{
    cake_doc_t *doc = NULL;
    (void)cake_store_put(cluster->stores[1], KEYSPACE, cake_key_str(KEY), "1", 1, CAKE_NONE);
    (void)cake_store_get(cluster->stores[1], KEYSPACE, cake_key_str(KEY), &doc);
    (void)on_doc(NULL, doc);
    cake_doc_free(doc);
    (void)cake_store_scan(cluster->stores[1], KEYSPACE, NULL, on_doc, NULL);
}

static void use_map(cluster_t *cluster)
{
    const cake_key_t key = cake_key_str("{" KEY "}map");
    cake_doc_t *doc = NULL;
    (void)cake_map_put(cluster->types, key, cake_key_str("field"), "value", strlen("value"), CAKE_NONE);
    (void)cake_map_get(cluster->types, key, cake_key_str("field"), &doc);
    (void)on_doc(NULL, doc);
    cake_doc_free(doc);
    (void)cake_map_scan(cluster->types, key, NULL, on_doc, NULL);
    (void)cake_types_list(cluster->types, CAKE_MAP, NULL, on_listed, NULL);
}

static void use_other_types(cluster_t *cluster)
{
    const cake_key_t key = cake_key_str("{" KEY "}sorted");
    uint8_t cursor[CAKE_KEY_MAX];
    cake_doc_t *sum = NULL;
    (void)cake_sorted_put(cluster->types, key, cake_key_str("member"), 1, CAKE_NONE);
    (void)cake_sorted_range(cluster->types, key, NULL, on_scored, NULL);
    (void)cake_counter_sum(cluster->types, cake_key_str(KEY), &sum);
    cake_doc_free(sum);
    (void)cake_types_unlisted(cluster->types, cake__slice(NULL, 0), cursor, &(size_t){0}, on_listed, NULL);
}

static bool is_damaged(void *arg)
{
    return !damage.is_pending;
}

static bool never(void *arg)
{
    return false;
}

static void let_replies_arrive(cluster_t *cluster)
{
    (void)cake__world_run_until(cluster->world, never, NULL, cake__world_now_ns(cluster->world) + WATCH_NS);
}

static void watch(cluster_t *cluster)
{
    const cake_watch_options_t options = {.size = sizeof options, .keyspace = KEYSPACE};
    cake_watch_t *handle = NULL;
    if (cake_store_watch_from(cluster->stores[1], &options, on_change, NULL, &handle) != 0)
        return;
    let_replies_arrive(cluster);
    cake_watch_stop(handle);
}

static void export_shards(cluster_t *cluster)
{
    cake_shard_export_t *exporter = NULL;
    cake_slice_t chunk;
    if (cake_shard_export_open(cluster->nodes[1], NULL, NULL, &exporter, NULL) == 0 && exporter != NULL)
        (void)cake_shard_export_next(exporter, &chunk, NULL);
    cake_shard_export_close(exporter);
}

static void on_surveyed(const cake__store_survey_t *survey, void *arg)
{
    ((cluster_t *)arg)->has_reply = true;
}

static int start_survey(void *cluster)
{
    return cake__store_survey(((cluster_t *)cluster)->stores[1], on_surveyed, cluster);
}

static void survey(cluster_t *cluster)
{
    wanted = RPC_REPLY;
    send_and_wait(cluster, start_survey);
}

/* The nodes send polls, digests and pulses on their own. */
static void wait_for_polls(cluster_t *cluster)
{
    wanted = NO_REPLY;
    (void)cake_store_put(cluster->stores[0], KEYSPACE, cake_key_str("a"), "1", 1, CAKE_NONE);
    wanted = RPC_REPLY;
    (void)cake__world_run_until(cluster->world, is_damaged, NULL, cake__world_now_ns(cluster->world) + POLL_NS);
    let_replies_arrive(cluster);
}

static void run(cluster_t *cluster)
{
    static void (*const calls[])(cluster_t *) = {use_documents, use_map, use_other_types, watch,
                                                 export_shards, survey,  wait_for_polls};
    static const char *const commands[] = {
        "GET b\nINCR b\n", "MGET a b c\n", "MSET a 1 b 1\n", "EXISTS a b c\n",       "KEYS ?\n",
        "SCAN 0\n",        "RANDOMKEY\n",  "DBSIZE\n",       "MULTI\nGET b\nEXEC\n", "INFO keyspace\n"};
    const size_t choice = cluster->selector % (CAKE_COUNT_OF(calls) + CAKE_COUNT_OF(commands));
    damage = read_damage(cluster->bytes);
    wanted = FORWARDED_REPLY;
    if (choice < CAKE_COUNT_OF(calls))
        calls[choice](cluster);
    else
        run_commands(cluster, 0, cake__slice_str(commands[choice - CAKE_COUNT_OF(calls)]));
    wanted = NO_REPLY;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    return run_in_cluster(data, size, run);
}
