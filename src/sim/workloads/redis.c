/* What the clients of Redis ask (redis.h), and when. */
#include "sim/workloads/redis.h"
#include "store/documents/keyspace.h"

#include <datacake/redis.h>

#include <stdio.h>

#define MEAN_MS    260u
#define BUSY_FOR   40u /* acts */
#define TALK_MAX   32u /* acts */
#define FINAL_ACTS (3 * CAKE__TRIAL_NODES_MAX * CAKE__REDIS_KEYS)
#define LONG_MS    7200000u /* longer than any run, unless a day passes at once */
#define FINAL_NS   (60 * CAKE__SECOND_NS)
#define DEADLINES  (1u << (CAKE__VERB_FLUSH + 1)) /* among the allowed verbs: SET may have one */

/* The first five have the type of their place. The last is a string, and begins as records do. */
const char *const cake__redis_keys[CAKE__REDIS_KEYS] = {"k", "kk", "s", "z", "l", "\xffh"};
const char *const cake__redis_names[CAKE__MODEL_NAMES] = {"a", "b", "ab"};

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_REDIS, bound);
}

bool cake__is_of_redis(cake_slice_t keyspace)
{
    return cake__slice_equal(keyspace, cake__slice_str(CAKE__REDIS_KEYSPACE));
}

/* ---- acts as commands ---------------------------------------------------------------------------------------------*/

static void add_look(cake__talk_t *talk, const char *key)
{
    static const char *const parts[CAKE__LOOK_PARTS][2] = {
        {"TYPE", ""},     {"PEXPIRETIME", ""}, {"GET", ""},         {"HGETALL", ""},
        {"SMEMBERS", ""}, {"ZSCAN", " 0"},     {"LRANGE", " 0 -1"}, {"HLEN", ""},
        {"SCARD", ""},    {"ZCARD", ""},       {"LLEN", ""},        {"ZRANGE", " 0 -1 WITHSCORES"},
        {"KEYS", "*"},    {"DBSIZE", ""}};
    for (size_t i = 0; i < CAKE__LOOK_PARTS; i++) {
        if (i >= CAKE__LOOK_KEYS && talk->span.is_forwarded) /* A transaction cannot list the keys of all shards. */
            cake__talk_add(talk, "EXISTS %s", key);
        else
            cake__talk_add(talk, "%s %s%s", parts[i][0], i < CAKE__LOOK_KEYS ? key : "", parts[i][1]);
    }
}

static void write_change(const cake__act_t *act, char *out, size_t size)
{
    static const char *const commands[][CAKE__MODEL_NONE] = {
        {"SET", "HSET", "SADD", "ZADD", "RPUSH"}, {"INCRBY", "HINCRBY", "", "ZINCRBY"}, {"", "HDEL", "SREM", "ZREM"}};
    const char *command = commands[act->verb][act->type], *key = cake__redis_keys[act->key];
    const char *name = cake__redis_names[act->name];
    const long long value = act->value;
    if (act->verb == CAKE__VERB_REMOVE || act->type == CAKE__MODEL_SET)
        snprintf(out, size, "%s %s %s", command, key, name);
    else if (act->type == CAKE__MODEL_HASH)
        snprintf(out, size, "%s %s %s %lld", command, key, name, value);
    else if (act->type == CAKE__MODEL_SORTED)
        snprintf(out, size, "%s %s %lld %s", command, key, value, name);
    else if (act->ends_ms != 0)
        snprintf(out, size, "%s %s %lld PXAT %llu", command, key, value, (unsigned long long)act->ends_ms);
    else
        snprintf(out, size, "%s %s %lld", command, key, value);
}

static void add_commands(cake__talk_t *talk, const cake__act_t *act)
{
    const char *key = cake__redis_keys[act->key];
    char line[96] = "FLUSHDB";
    if (act->verb <= CAKE__VERB_REMOVE)
        write_change(act, line, sizeof line);
    else if (act->verb == CAKE__VERB_PAGE)
        snprintf(line, sizeof line, "SCAN %s COUNT %u", talk->node->trial->redis->scan.cursor, 1u + act->name);
    else if (act->ends_ms != 0)
        snprintf(line, sizeof line, "PEXPIREAT %s %llu", key, (unsigned long long)act->ends_ms);
    else if (act->verb != CAKE__VERB_FLUSH)
        snprintf(line, sizeof line, "%s %s",
                 act->verb == CAKE__VERB_DEL      ? "DEL"
                 : act->verb == CAKE__VERB_EXPIRE ? "PERSIST"
                                                  : "looks at",
                 key);
    if (act->verb == CAKE__VERB_LOOK)
        add_look(talk, key);
    else
        cake__talk_add(talk, "%s", line);
    for (char *mark; (mark = strchr(line, '\xff')) != NULL;)
        *mark = '~';
    cake__note_of(talk->node, CAKE__MARK_NONE, "redis %u%s: %s", (unsigned)act->number,
                  act->is_queued ? " in MULTI" : "", line);
}

static void send(cake__talk_t *talk)
{
    cake__act_t *const *acts = &talk->node->trial->redis->acts[talk->first];
    for (uint32_t i = 0, left = 0; i < talk->count; i++) {
        if (acts[i]->together > 0)
            cake__talk_add(talk, "MULTI");
        left += acts[i]->together;
        acts[i]->is_queued = left > 0;
        add_commands(talk, acts[i]);
        if (left > 0 && --left == 0)
            cake__talk_add(talk, "EXEC");
    }
    cake__talk_begin(talk);
}

/* ---- drawing ------------------------------------------------------------------------------------------------------*/

static cake__act_t *add_act(cake__talk_t *talk, const cake__act_t *from)
{
    struct cake__redis *redis = talk->node->trial->redis;
    cake__act_t *act = cake__sim_alloc(sizeof *act);
    CAKE_ASSERT(redis->count < CAKE__ACTS_MAX);
    *act = *from;
    act->span = &talk->span;
    act->number = redis->count++;
    redis->acts[act->number] = act;
    talk->count++;
    if (act->verb == CAKE__VERB_PUT)
        act->value = act->number;
    for (uint32_t key = 0; key < CAKE__REDIS_KEYS && act->verb < CAKE__VERB_LOOK; key++) {
        if (key == act->key || act->verb == CAKE__VERB_FLUSH)
            redis->keys[key].acts[redis->keys[key].count++] = act;
    }
    return act;
}

static uint64_t draw_end(const cake__trial_node_t *node)
{
    static const uint32_t spans_ms[] = {700, 8000, LONG_MS};
    cake__trial_t *trial = node->trial;
    uint64_t which = below(trial, CAKE_COUNT_OF(spans_ms) + 1);
    if (which == CAKE_COUNT_OF(spans_ms))
        return 0;
    uint64_t now_ms = cake__max_u64(cake__wall_ms(cake__host_env(node->host)), cake__world_wall_ms(trial->world));
    return now_ms + spans_ms[which] / 3 + below(trial, spans_ms[which]);
}

static cake__verb_t draw_verb(cake__trial_t *trial, cake__model_type_t type)
{
    static const uint8_t verbs[] = {CAKE__VERB_PUT,    CAKE__VERB_PUT,    CAKE__VERB_ADD,
                                    CAKE__VERB_ADD,    CAKE__VERB_ADD,    CAKE__VERB_DEL,
                                    CAKE__VERB_REMOVE, CAKE__VERB_EXPIRE, CAKE__VERB_LOOK};
    cake__verb_t verb = (cake__verb_t)verbs[below(trial, sizeof verbs)];
    bool has_numbers = type != CAKE__MODEL_SET && type != CAKE__MODEL_LIST;
    if (verb == CAKE__VERB_ADD && !has_numbers)
        return CAKE__VERB_PUT;
    if (verb == CAKE__VERB_REMOVE && (type == CAKE__MODEL_STRING || type == CAKE__MODEL_LIST))
        verb = CAKE__VERB_DEL;
    return (trial->redis->allowed >> verb & 1) != 0 ? verb : CAKE__VERB_LOOK;
}

/* Returns false if the place has no bit left for another increment or list item. */
static bool assign_bit(struct cake__redis *redis, cake__act_t *act)
{
    uint8_t *additions = &redis->additions[act->key][act->type][act->name];
    if (*additions == CAKE__REDIS_ADDITIONS)
        return false;
    act->value = (int64_t)CAKE__ACTS_MAX << (*additions)++;
    return true;
}

/* `first` is the first act of the transaction, or NULL. In a sharded keyspace, a transaction has only one key. */
static void draw_act(cake__talk_t *talk, const cake__act_t *first)
{
    cake__trial_t *trial = talk->node->trial;
    struct cake__redis *redis = trial->redis;
    if (below(trial, BUSY_FOR) == 0)
        redis->busy = (uint32_t)below(trial, CAKE__REDIS_KEYS);
    cake__act_t act = {.key = (uint8_t)(below(trial, 3) != 0 ? redis->busy : below(trial, CAKE__REDIS_KEYS))};
    act.key = first != NULL && talk->span.is_forwarded ? first->key : act.key;
    bool is_other = redis->is_mixed && below(trial, 3) == 0;
    act.type = (cake__model_type_t)(is_other ? below(trial, CAKE__MODEL_NONE) : act.key % CAKE__MODEL_NONE);
    act.verb = draw_verb(trial, act.type);
    if (act.type != CAKE__MODEL_STRING && act.type != CAKE__MODEL_LIST)
        act.name = (uint8_t)below(trial, CAKE__MODEL_NAMES);
    bool is_counted = act.verb == CAKE__VERB_ADD || (act.verb == CAKE__VERB_PUT && act.type == CAKE__MODEL_LIST);
    if (is_counted && !assign_bit(redis, &act))
        act.verb = CAKE__VERB_LOOK;
    bool is_set = act.verb == CAKE__VERB_PUT && act.type == CAKE__MODEL_STRING;
    if (act.verb == CAKE__VERB_EXPIRE || (is_set && (redis->allowed & DEADLINES) != 0))
        act.ends_ms = draw_end(talk->node);
    if (act.verb > CAKE__VERB_REMOVE)
        act.type = CAKE__MODEL_NONE;
    if (act.verb == CAKE__VERB_EXPIRE)
        (void)add_act(talk, &(cake__act_t){.verb = CAKE__VERB_LOOK, .key = act.key});
    (void)add_act(talk, &act);
}

/* One command, or a transaction. */
static void draw_group(cake__talk_t *talk)
{
    cake__trial_t *trial = talk->node->trial;
    struct cake__redis *redis = trial->redis;
    if ((redis->allowed >> CAKE__VERB_FLUSH & 1) != 0 && below(trial, 60) == 0) {
        (void)add_act(talk, &(cake__act_t){.verb = CAKE__VERB_FLUSH, .type = CAKE__MODEL_NONE});
        return;
    }
    uint32_t first = redis->count;
    for (uint64_t left = below(trial, 4) == 0 ? 2 + below(trial, 3) : 1; left > 0; left--)
        draw_act(talk, redis->count > first ? redis->acts[first] : NULL);
    if (redis->count - first > 1 || redis->acts[first]->verb == CAKE__VERB_LOOK)
        redis->acts[first]->together = (uint8_t)(redis->count - first);
}

/* One scan at a time, on one node; others change its keys between the pages. */
static void draw_page(cake__talk_t *talk)
{
    cake__trial_t *trial = talk->node->trial;
    struct cake__redis *redis = trial->redis;
    const cake__act_t *page = add_act(talk, &(cake__act_t){.verb = CAKE__VERB_PAGE, .name = (uint8_t)below(trial, 4)});
    redis->scan.is_asking = true;
    if (redis->scan.began != NULL)
        return;
    redis->scan.began = page;
    redis->scan.told = 0;
    memcpy(redis->scan.cursor, "0", 2);
}

static bool is_full(const struct cake__redis *redis)
{
    return redis->count + TALK_MAX + FINAL_ACTS > CAKE__ACTS_MAX;
}

static void on_client(void *arg)
{
    cake__trial_t *trial = arg;
    struct cake__redis *redis = trial->redis;
    cake__trial_node_t *node = cake__next_client(trial, CAKE__TRIAL_DRAW_REDIS, MEAN_MS, on_client);
    if (node == NULL || is_full(redis))
        return;
    bool scans = !redis->scan.is_asking && below(trial, 2) == 0;
    if (scans && redis->scan.began != NULL && cake__talk_of(redis->scan.began)->node->state == CAKE__IS_UP)
        node = cake__talk_of(redis->scan.began)->node;
    else if (scans)
        redis->scan.began = NULL;
    cake__talk_t *talk = cake__talk_new(node);
    for (uint64_t left = 1 + below(trial, 3); left > 0; left--)
        draw_group(talk);
    if (scans)
        draw_page(talk);
    send(talk);
}

/* ---- races with deletes -------------------------------------------------------------------------------------------*/

/* Sends one transaction on the key of the race. The list of verbs ends with PAGE. */
static void send_race_step(cake__trial_node_t *node, uint8_t name, const cake__verb_t *verbs)
{
    struct cake__redis *redis = node->trial->redis;
    cake__talk_t *talk = cake__talk_new(node);
    for (; *verbs != CAKE__VERB_PAGE; verbs++) {
        cake__act_t act = {.verb = *verbs, .key = redis->race.key, .name = name};
        act.type = act.verb <= CAKE__VERB_REMOVE ? (cake__model_type_t)act.key : CAKE__MODEL_NONE;
        if (act.verb == CAKE__VERB_PUT && act.type != CAKE__MODEL_SET && below(node->trial, 2) == 0 &&
            assign_bit(redis, &act))
            act.verb = CAKE__VERB_ADD;
        if (act.verb == CAKE__VERB_EXPIRE)
            act.ends_ms = draw_end(node);
        (void)add_act(talk, &act);
    }
    redis->acts[talk->first]->together = (uint8_t)talk->count;
    send(talk);
}

/* Random clients soon create a deleted key again, which hides what the delete has done to the TTL. This client uses a
 * quiet collection instead. One node creates it with a TTL, and a second node reads it. The first node then writes
 * while the second one deletes, and the client reads the result. */
static void on_race(void *arg)
{
    static const cake__verb_t create[] = {CAKE__VERB_DEL, CAKE__VERB_PUT, CAKE__VERB_LOOK, CAKE__VERB_EXPIRE,
                                          CAKE__VERB_PAGE};
    static const cake__verb_t look[] = {CAKE__VERB_LOOK, CAKE__VERB_PAGE};
    static const cake__verb_t write[] = {CAKE__VERB_PUT, CAKE__VERB_LOOK, CAKE__VERB_PAGE};
    static const cake__verb_t deletes[][2] = {{CAKE__VERB_DEL, CAKE__VERB_PAGE}, {CAKE__VERB_REMOVE, CAKE__VERB_PAGE}};
    cake__trial_t *trial = arg;
    struct cake__redis *redis = trial->redis;
    cake__trial_node_t *node = cake__next_client(trial, CAKE__TRIAL_DRAW_REDIS, MEAN_MS, on_race);
    cake__trial_node_t **writer = &redis->race.writer, **deleter = &redis->race.deleter;
    if (node == NULL || is_full(redis))
        return;
    if (*writer == NULL || (*writer)->state != CAKE__IS_UP || (*deleter != NULL && (*deleter)->state != CAKE__IS_UP)) {
        redis->race = (cake__race_t){.key = (uint8_t)(CAKE__MODEL_HASH + below(trial, 3))};
        *writer = redis->race.key != redis->busy ? node : NULL;
        if (*writer != NULL)
            send_race_step(node, 0, create);
    } else if (*deleter == NULL) {
        *deleter = node;
        send_race_step(node, 0, look);
    } else if (!redis->race.has_run) {
        redis->race.has_run = true;
        send_race_step(*writer, 1, write);
        send_race_step(*deleter, 0, deletes[below(trial, CAKE_COUNT_OF(deletes))]);
    } else {
        send_race_step(*writer, 0, look);
        *writer = NULL;
    }
}

/* ---- the run ------------------------------------------------------------------------------------------------------*/

void cake__redis_new(cake__trial_t *trial)
{
    if (!trial->plan.has_redis)
        return;
    struct cake__redis *redis = trial->redis = cake__sim_alloc(sizeof *trial->redis);
    cake__list_init(&redis->talks);
    redis->count = 1;
    redis->level = below(trial, 4) == 0 ? CAKE_QUORUM : CAKE_NONE;
    redis->is_mixed = below(trial, 2) == 0;
    redis->allowed = 1u << CAKE__VERB_PUT | 1u << CAKE__VERB_ADD | (uint32_t)below(trial, 2 * DEADLINES);
}

int cake__redis_open(cake__trial_node_t *node)
{
    cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
    char address[CAKE_ADDR_TEXT_MAX];
    cake_addr_t addr;
    cake_redis_t *server;
    if (node->trial->redis == NULL)
        return 0;
    cake__host_addr(node->host, CAKE__REDIS_PORT, &addr);
    cake_addr_format(&addr, address);
    options.listen_addr = address;
    options.trusts_network = true;
    options.dbs = &(cake_redis_db_t){.keyspace = CAKE__REDIS_KEYSPACE, .level = node->trial->redis->level};
    options.db_count = 1;
    return cake_redis_open(node->store, &options, &server);
}

void cake__redis_start(cake__trial_t *trial)
{
    if (trial->redis == NULL)
        return;
    trial->redis->host = cake__world_add_host(trial->world);
    on_client(trial);
    if (below(trial, 2) == 0)
        on_race(trial);
}

void cake__redis_changed(const cake__trial_node_t *node, const cake_change_t *change)
{
    if (node->trial->redis != NULL && !change->is_local && cake__is_of_redis(cake__slice_str(change->keyspace)))
        node->trial->redis->changes[node->id]++;
}

uint64_t cake__redis_live(const cake__trial_node_t *node)
{
    cake__held_t *keyspace;
    int err = cake__keyspace_find(node->store, cake__slice_str(CAKE__REDIS_KEYSPACE), false, &keyspace);
    return err == 0 && node->trial->redis != NULL ? cake_orswot_live(keyspace->set) : 0;
}

static bool has_ended(void *arg)
{
    const cake__trial_t *trial = arg;
    return trial->redis == NULL || trial->redis->open == 0;
}

bool cake__are_talks_over(cake__trial_t *trial, char *why, size_t size)
{
    snprintf(why, size, "some Redis clients received no reply");
    return has_ended(trial);
}

void cake__check_redis(cake__trial_t *trial)
{
    cake__talk_t *talks[CAKE__TRIAL_NODES_MAX];
    const uint32_t count = trial->node_count;
    if (trial->redis == NULL || cake__has_failed(trial))
        return;
    for (uint32_t i = 0; i < count; i++) {
        talks[i] = cake__talk_new(trial->nodes[i]);
        talks[i]->span.is_final = true;
        for (uint8_t key = 0; key < CAKE__REDIS_KEYS; key++)
            (void)add_act(talks[i], &(cake__act_t){.verb = CAKE__VERB_LOOK, .key = key, .together = 1});
        send(talks[i]);
    }
    if (!cake__world_run_until(trial->world, has_ended, trial, cake__world_now_ns(trial->world) + FINAL_NS))
        cake__violation(trial, "redis", "the final Redis clients received no reply");
    for (uint32_t i = 1; i < count; i++) {
        if (talks[i]->hash != talks[0]->hash)
            cake__violation(trial, "redis", "nodes 1 and %u give different replies", trial->nodes[i]->id);
    }
}

void cake__redis_free(cake__trial_t *trial)
{
    struct cake__redis *redis = trial->redis;
    while (redis != NULL && !cake__list_is_empty(&redis->talks)) {
        cake__talk_t *talk = CAKE_CONTAINER_OF(cake__list_pop_front(&redis->talks), cake__talk_t, link);
        cake__buf_free(&talk->in);
        cake__buf_free(&talk->out);
        cake__free(&cake__libc_alloc, talk);
    }
    for (uint32_t i = 1; redis != NULL && i < redis->count; i++)
        cake__free(&cake__libc_alloc, redis->acts[i]);
    cake__free(&cake__libc_alloc, redis);
}
