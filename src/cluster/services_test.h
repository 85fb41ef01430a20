/* A simulated cluster whose nodes run a shard service on the keyspace "ks". A key is a number in text, and its value is
 * a version from 1 to 255. */
#ifndef CAKE_CLUSTER_SERVICES_TEST_H
#define CAKE_CLUSTER_SERVICES_TEST_H

#include <datacake/health.h>
#include <stdlib.h>

#include "cluster/sharded_test.h"
#include "store/services/services.h"

#define KEYS   400
#define SHARDS 4
#define POISON 66 /* A document with this version makes `apply` fail. */

/* This state outlives its node, like a file. */
typedef struct {
    struct machine *machine;
    uint32_t shard;
    uint8_t versions[KEYS];
    uint8_t position[512];
    size_t position_len;
    bool exists;
    cake_gate_t gate;
    bool is_waiting;
} table_t;

typedef struct machine {
    cake_env_t *env;
    table_t tables[SHARDS];
    uint32_t version;
    unsigned holds; /* `apply` waits for release() in the shards with these bits. */
    int open_err, query_err;
    bool lacks_keys;
    bool is_in_memory; /* A state has no position. */
    int puts, deletes, drops, queries;
} machine_t;

typedef struct {
    voting_t voting;
    machine_t machines[CLUSTER_MAX + 1];
} scene_t;

static inline int open_table(void *arg, uint32_t shard, void **state, cake_shard_output_t *out)
{
    machine_t *machine = arg;
    table_t *table = *state = &machine->tables[shard];
    if (machine->open_err != 0)
        return cake_shard_fail(out, machine->open_err, "the disk is gone");
    table->machine = machine;
    table->shard = shard;
    table->exists = true;
    return cake_shard_write(out, table->position, machine->is_in_memory ? 0 : table->position_len);
}

static inline int apply_to_table(void *state, const cake_change_t *const *changes, size_t count, cake_slice_t position,
                                 cake_shard_output_t *out)
{
    table_t *table = state;
    machine_t *machine = table->machine;
    if ((machine->holds >> table->shard & 1) != 0) {
        machine->env->ops->gate_init(machine->env, &table->gate);
        table->is_waiting = true;
        machine->env->ops->gate_wait(machine->env, &table->gate);
        machine->env->ops->gate_destroy(machine->env, &table->gate);
    }
    for (size_t i = 0; i < count; i++) {
        if (!changes[i]->is_delete && *(const uint8_t *)changes[i]->value.data == POISON)
            return cake_shard_fail(out, CAKE_EPARSE, "the document is poisoned");
    }
    for (size_t i = 0; i < count; i++) {
        const uint8_t version = changes[i]->is_delete ? 0 : *(const uint8_t *)changes[i]->value.data;
        table->versions[strtol(changes[i]->key.data, NULL, 10)] = version;
        ++*(version == 0 ? &machine->deletes : &machine->puts);
    }
    assert_in_range(position.len, 1, sizeof table->position);
    memcpy(table->position, position.data, table->position_len = position.len);
    return 0;
}

static inline int query_table(void *state, cake_slice_t request, cake_shard_output_t *out)
{
    table_t *table = state;
    table->machine->queries++;
    if (strcmp(request.data, "invalid") == 0)
        return cake_shard_fail(out, CAKE_EINVAL, "the request has a syntax error");
    while (strcmp(request.data, "endless") == 0 && cake_shard_write(out, table->versions, KEYS) == 0)
        continue;
    (void)cake_shard_write(out, table->versions, KEYS);
    return table->machine->query_err;
}

static inline int list_table(void *state, cake_slice_t after, cake_shard_output_t *out)
{
    const table_t *table = state;
    char text[16];
    for (int key = after.len == 0 ? 0 : (int)strtol(after.data, NULL, 10) + 1, left = 30; key < KEYS && left > 0;
         key++) {
        if (table->versions[key] != 0 && left-- > 0)
            (void)cake_shard_write(out, text, (size_t)snprintf(text, sizeof text, "%d", key));
    }
    return 0;
}

static inline int drop_table(void *arg, uint32_t shard)
{
    machine_t *machine = arg;
    if (shard < SHARDS) {
        machine->drops += machine->tables[shard].position_len > 0;
        machine->tables[shard] = (table_t){0};
    }
    return 0;
}

static inline void serve(scene_t *scene, int id)
{
    machine_t *machine = &scene->machines[id];
    const cake_shard_service_t service = {sizeof service,
                                          "table",
                                          "ks",
                                          machine->version,
                                          .threads = 1,
                                          .open = open_table,
                                          .apply = apply_to_table,
                                          .query = query_table,
                                          .keys = machine->lacks_keys ? NULL : list_table,
                                          .drop = drop_table,
                                          .arg = machine};
    machine->env = store_at(&scene->voting, id)->env;
    machine->puts = machine->deletes = machine->drops = 0;
    assert_int_equal(cake_shard_service_add(store_at(&scene->voting, id), &service), 0);
}

static inline void release(scene_t *scene, int id)
{
    machine_t *machine = &scene->machines[id];
    machine->holds = 0;
    for (table_t *table = machine->tables; table < machine->tables + SHARDS; table++) {
        if (table->is_waiting)
            machine->env->ops->gate_open(machine->env, &table->gate);
        table->is_waiting = false;
    }
}

static inline void scene_open(scene_t *scene, int nodes, unsigned replicas)
{
    sharded_open(&scene->voting, nodes, SHARDS, replicas, NULL);
    for (int id = 1; id <= nodes; id++)
        serve(scene, id);
    await_placement(&scene->voting);
}

static inline void restart_serving(scene_t *scene, int id)
{
    cluster_start(&scene->voting.cluster, id);
    open_registers(&scene->voting, id);
    serve(scene, id);
}

/* Version 0 deletes the keys. */
static inline void write_keys(scene_t *scene, int id, int first, int count, uint8_t version, uint64_t ttl_ms)
{
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_QUORUM, .may_split = true};
    cake_edit_t edits[KEYS];
    char texts[KEYS][8];
    for (int i = 0; i < count; i++) {
        snprintf(texts[i], sizeof texts[i], "%d", first + i);
        edits[i] = (cake_edit_t){cake_key_str(texts[i]), &version, 1, version == 0, .ttl_ms = ttl_ms};
    }
    assert_int_equal(cake_store_write(store_at(&scene->voting, id), "ks", edits, (size_t)count, &options, NULL), 0);
}

typedef struct {
    int err;
    char message[1000];
    int count, missing, keys;
    int with_version[256]; /* This many keys have each version. */
} found_t;

static inline void collect(int err, const char *message, const cake_shard_answer_t *const *answers, size_t count,
                           void *arg)
{
    found_t *found = arg;
    *found = (found_t){.err = err, .count = (int)count};
    snprintf(found->message, sizeof found->message, "%s", message);
    for (size_t i = 0; i < count; i++) {
        found->missing += answers[i]->err != 0;
        for (int key = 0; answers[i]->err == 0 && key < KEYS; key++) {
            const uint8_t version = ((const uint8_t *)answers[i]->body.data)[key];
            found->keys += version != 0;
            found->with_version[version]++;
        }
    }
}

static inline found_t call_with(scene_t *scene, int id, cake_shard_call_t call)
{
    found_t found = {0};
    call.size = sizeof call;
    call.service = call.service != NULL ? call.service : "table";
    call.keyspace = "ks";
    const int err = cake_shard_call(store_at(&scene->voting, id), &call, collect, &found);
    assert_int_equal(err, found.err);
    return found;
}

static inline found_t call_all(scene_t *scene, int id)
{
    return call_with(scene, id, (cake_shard_call_t){.level = CAKE_QUORUM});
}

static inline void assert_keys(scene_t *scene, int id, int count)
{
    const found_t found = call_all(scene, id);
    assert_string_equal(found.message, "");
    assert_int_equal(found.keys, count);
}

#define assert_contains(text, part)                                                                                    \
    do {                                                                                                               \
        if (strstr(text, part) == NULL)                                                                                \
            fail_msg("\"%s\" lacks \"%s\"", text, part);                                                               \
    } while (0)

typedef struct {
    const char *code;
    char text[1024];
} cause_t;

static inline void note_cause(const cake_finding_t *finding, void *arg)
{
    cause_t *cause = arg;
    if (strcmp(finding->code, cause->code) == 0)
        snprintf(cause->text, sizeof cause->text, "%s", finding->cause);
}

/* The text is empty if the node has no such finding. */
static inline cause_t finding_of(scene_t *scene, int id, const char *code)
{
    cake_health_t health = CAKE_HEALTH_INIT;
    cause_t cause = {code};
    assert_int_equal(cake_cluster_health(scene->voting.cluster.members[id].node, &health, note_cause, &cause), 0);
    return cause;
}

/* Returns 0 if the node gives the signal within 8 seconds. */
static inline int await_signal(scene_t *scene, int id, cake_signal_t signal, cake_cluster_outcome_t *outcome)
{
    const cake_cluster_operation_t wait = {sizeof wait, .action = CAKE_CLUSTER_WAIT, .signal = signal,
                                           .timeout_ms = 8000};
    return cake_cluster_operate(scene->voting.cluster.members[id].node, &wait, outcome);
}

static inline int count_local_shards(scene_t *scene, int id)
{
    const cake__sharded_t *sharded = sharded_at(&scene->voting, id);
    int count = 0;
    for (int i = 0; sharded != NULL && i < SHARDS; i++)
        count += cake__shard_is_local(&sharded->shards[i]);
    return count;
}

static inline int count_tables(const scene_t *scene, int id)
{
    int count = 0;
    for (int i = 0; i < SHARDS; i++)
        count += scene->machines[id].tables[i].exists;
    return count;
}

#endif
