/* This program gives interfaces_test.py access to <datacake/types.h>. Usage: interfaces-driver CLUSTER_ID SEED_ADDRESS
 *
 * The program joins a cluster as node 2, and serves the keyspace redis-0 as Redis database 0, so that each key has one
 * type. It reads one command per line from stdin, and stops its node at the end of the input. A command has five words:
 *
 *   ACTION KIND KEY ELEMENT VALUE        for example: put map user city Oslo
 *
 * Each command prints one line. The line has the results of the call, followed by "ok" or the name of the error. All
 * writes use the consistency level ALL. */
#include <datacake/datacake.h>
#include <datacake/redis.h>
#include <datacake/types.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define KEYSPACE    "redis-0"
#define PATIENCE_MS 120000

typedef struct command {
    char action[16], kind_name[16], key_text[64], element_text[1024], value[64];
    cake_kind_t kind;
    cake_key_t key, element;
} command_t;

static bool has_action(const command_t *command, const char *action)
{
    return strcmp(command->action, action) == 0;
}

static void print_slice(cake_slice_t slice)
{
    printf("%.*s ", (int)slice.len, slice.len > 0 ? (const char *)slice.data : "");
}

/* Prints the name, the value and the expiry time of an element. arg points to the kind of the collection. */
static int print_element(void *arg, const cake_doc_t *doc)
{
    double score;
    print_slice(cake_doc_key(doc));
    if (*(const cake_kind_t *)arg == CAKE_SORTED) {
        memcpy(&score, cake_doc_value(doc).data, sizeof score);
        printf("%.17g ", score);
    } else {
        print_slice(cake_doc_value(doc));
    }
    printf("%" PRIu64 " ", cake_doc_expires(doc));
    return 0;
}

static int print_scored(void *arg, const cake_scored_t *scored)
{
    print_slice(scored->member);
    printf("%.17g ", scored->score);
    return 0;
}

static int print_listed(void *arg, const cake_listed_t *listed)
{
    print_slice(listed->key);
    return 0;
}

/* Prints the number that a Redis client reads for a key, and its expiry time. */
static int print_sum(cake_store_t *store, cake_types_t *types, cake_key_t key)
{
    cake_doc_t *doc = NULL;
    int err = cake_store_get(store, KEYSPACE, key, &doc);
    if (err == 0 || err == CAKE_ENOTFOUND)
        err = cake_counter_sum(types, key, &doc);
    if (err == 0 && doc == NULL)
        err = CAKE_ENOTFOUND;
    if (err == 0) {
        print_slice(cake_doc_value(doc));
        printf("%" PRIu64 " ", cake_doc_expires(doc));
    }
    cake_doc_free(doc);
    return err;
}

static int run_on_counter(cake_types_t *types, const command_t *command)
{
    int64_t value = strtoll(command->value, NULL, 10);
    if (has_action(command, "put"))
        return cake_counter_set(types, command->key, value, CAKE_ALL);
    if (has_action(command, "clear"))
        return cake_counter_del(types, command->key, CAKE_ALL);
    int err = has_action(command, "add") ? cake_counter_add(types, command->key, value, CAKE_ALL, &value)
                                         : cake_counter_get(types, command->key, &value);
    printf("%" PRId64 " ", value);
    return err;
}

static int put_element(cake_types_t *types, const command_t *command)
{
    if (command->kind == CAKE_MAP)
        return cake_map_put(types, command->key, command->element, command->value, strlen(command->value), CAKE_ALL);
    if (command->kind == CAKE_SET)
        return cake_set_add(types, command->key, command->element, CAKE_ALL);
    return cake_sorted_put(types, command->key, command->element, strtod(command->value, NULL), CAKE_ALL);
}

static int print_value(cake_types_t *types, const command_t *command)
{
    cake_doc_t *doc = NULL;
    double score = 0;
    int err = command->kind == CAKE_MAP   ? cake_map_get(types, command->key, command->element, &doc)
              : command->kind == CAKE_SET ? cake_set_get(types, command->key, command->element, &doc)
                                          : cake_sorted_get(types, command->key, command->element, &score);
    if (doc != NULL)
        print_slice(cake_doc_value(doc));
    else
        printf("%.17g ", score);
    cake_doc_free(doc);
    return err;
}

/* These functions have the same signature for maps, sets and sorted sets. */
static const struct collection {
    int (*remove)(cake_types_t *, cake_key_t, cake_key_t, cake_consistency_t);
    int (*clear)(cake_types_t *, cake_key_t, cake_consistency_t);
    int (*expire)(cake_types_t *, cake_key_t, cake_key_t, uint64_t, const cake_write_options_t *, cake_result_t *);
    int (*scan)(cake_types_t *, cake_key_t, const cake_scan_t *, cake_doc_fn, void *);
    int (*size)(cake_types_t *, cake_key_t, uint64_t *);
} COLLECTIONS[] = {
    [CAKE_MAP] = {cake_map_del, cake_map_clear, cake_map_expire, cake_map_scan, cake_map_size},
    [CAKE_SET] = {cake_set_del, cake_set_clear, cake_set_expire, cake_set_scan, cake_set_size},
    [CAKE_SORTED] = {cake_sorted_del, cake_sorted_clear, cake_sorted_expire, cake_sorted_scan, cake_sorted_size},
};

static int run_on_collection(cake_types_t *types, command_t *command)
{
    const struct collection *collection = &COLLECTIONS[command->kind];
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_ALL};
    uint64_t size = 0;
    if (has_action(command, "put"))
        return put_element(types, command);
    if (has_action(command, "get"))
        return print_value(types, command);
    if (has_action(command, "remove"))
        return collection->remove(types, command->key, command->element, CAKE_ALL);
    if (has_action(command, "clear"))
        return collection->clear(types, command->key, CAKE_ALL);
    if (has_action(command, "expire_element"))
        return collection->expire(types, command->key, command->element, strtoull(command->value, NULL, 10), &options,
                                  NULL);
    if (has_action(command, "scan"))
        return collection->scan(types, command->key, NULL, print_element, &command->kind);
    if (has_action(command, "range"))
        return cake_sorted_range(types, command->key, NULL, print_scored, NULL);
    int err = has_action(command, "size") ? collection->size(types, command->key, &size) : CAKE_EPARSE;
    printf("%" PRIu64 " ", size);
    return err;
}

static bool parse(const char *line, command_t *command)
{
    static const char *const kinds[] = {
        [CAKE_COUNTER] = "counter", [CAKE_MAP] = "map", [CAKE_SET] = "set", [CAKE_SORTED] = "sorted"};
    if (sscanf(line, "%15s %15s %63s %1023s %63s", command->action, command->kind_name, command->key_text,
               command->element_text, command->value) != 5)
        return false;
    command->key = cake_key_str(command->key_text);
    command->element = cake_key_str(command->element_text);
    for (command->kind = CAKE_COUNTER; command->kind <= CAKE_SORTED; command->kind++) {
        if (strcmp(command->kind_name, kinds[command->kind]) == 0)
            return true;
    }
    return false;
}

static int run(cake_store_t *store, cake_types_t *types, const char *line)
{
    command_t command;
    uint64_t expires_ms = 0;
    if (!parse(line, &command))
        return CAKE_EPARSE;
    if (has_action(&command, "expire"))
        return cake_types_expire(types, command.kind, command.key, strtoull(command.value, NULL, 10), CAKE_ALL);
    if (has_action(&command, "expires")) {
        int err = cake_types_ends(types, command.kind, command.key, &expires_ms);
        printf("%" PRIu64 " ", expires_ms);
        return err;
    }
    if (has_action(&command, "list"))
        return cake_types_list(types, command.kind, NULL, print_listed, NULL);
    if (has_action(&command, "sum"))
        return print_sum(store, types, command.key);
    return command.kind == CAKE_COUNTER ? run_on_counter(types, &command) : run_on_collection(types, &command);
}

static int open_store(cake_node_t *node, cake_store_t **store)
{
    const cake_store_options_t options = {.size = sizeof options, .timeout_ms = PATIENCE_MS};
    const uint16_t ids[] = {1, 2};
    cake_storage_t *storage = NULL;
    int err = cake_memory_open(&storage);
    if (err == 0 && (err = cake_store_open(node, storage, &options, store)) != 0)
        cake_storage_close(storage);
    return err != 0 ? err : cake_store_wait_for(*store, ids, 2, PATIENCE_MS);
}

/* Logs the address in the words of `datacake serve`, which redis_client.py looks for. */
static int open_redis(cake_store_t *store)
{
    const cake_redis_db_t db = {.keyspace = KEYSPACE, .level = CAKE_ALL};
    const cake_redis_options_t options = {
        .size = sizeof options, .listen_addr = "127.0.0.1:0", .dbs = &db, .db_count = 1};
    cake_redis_t *redis;
    cake_addr_t addr;
    int err = cake_redis_open(store, &options, &redis);
    if (err == 0) {
        cake_redis_addr(redis, &addr);
        fprintf(stderr, "clients of Redis are served at 127.0.0.1:%u\n", (unsigned)addr.port);
    }
    return err;
}

int main(int argc, char **argv)
{
    if (argc != 3) {
        fprintf(stderr, "usage: interfaces-driver CLUSTER_ID SEED_ADDRESS\n");
        return 2;
    }
    const char *seed = argv[2];
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = 2;
    config.listen_addr = "127.0.0.1:0";
    config.cluster_id = argv[1];
    config.seeds = &seed;
    config.seed_count = 1;
    cake_node_t *node = NULL;
    cake_store_t *store = NULL;
    cake_types_t *types = NULL;
    char line[2048];
    int err = cake_node_start(&config, &node);
    if (err == 0)
        err = open_store(node, &store);
    if (err == 0)
        err = open_redis(store);
    if (err == 0)
        err = cake_types_open(store, KEYSPACE, NULL, &types);
    if (err != 0)
        fprintf(stderr, "interfaces-driver: cannot start: %s\n", cake_strerror(err));
    while (err == 0 && fgets(line, sizeof line, stdin) != NULL) {
        int result = run(store, types, line);
        puts(result == 0 ? "ok" : cake_err_name(result));
        fflush(stdout);
    }
    cake_node_stop(node);
    return err != 0;
}
