/* consistent_large_values.c stages the incident in which one client works on values that are large for the budget of
 * the event loop (consistent.h).
 *
 * The client has a database of its own, so it knows every reply in advance. The checker "stalls" watches the event
 * loops meanwhile, and the checker "datasets" compares the replicas after each batch of commands. */
#include "sim/workloads/consistent.h"

#include "resp/modes/consistent/leader/runner.h"
#include "storage/storage.h"

#include <stdarg.h>
#include <stdio.h>

#define LOOP_BUDGET    16u
#define KEYS_PER_UNIT  8u
#define LARGE_MIN      400u /* Deleting so many elements in one step is a stall. */
#define COMPACT_MAX    128u /* A larger hash or set changes its representation. */
#define STRING_MAX     4096u
#define LINE_BYTES     512u
#define TTL_MS         300u
#define LASTING_KEYS   40u
#define SCAN_COUNT     20u
#define SCAN_CALLS_MAX 150u
#define QUOTED_MAX     60u

typedef struct scene {
    cake__consistent_run_t *run;
    cake__trial_node_t *node;
    cake__batch_t batch;
    cake__buf_t expected; /* The buffer has the replies in RESP. An error stands for any error. */
    bool is_over;         /* A batch has failed, so the contents of the database are unknown. */
} scene_t;

static uint32_t draw_below(const scene_t *scene, uint64_t bound)
{
    return cake__consistent_below(scene->run, bound);
}

/* ---- Batches ----------------------------------------------------------------------------------------------------- */

static void add(scene_t *scene, const char *reply, const char *format, ...) CAKE_PRINTF(3, 4);

/* Adds a command with its reply. Spaces separate the lines of the reply and the words of the command, so scripts use
 * tabs. */
static void add(scene_t *scene, const char *reply, const char *format, ...)
{
    char line[LINE_BYTES];
    va_list list;
    va_start(list, format);
    const int len = vsnprintf(line, sizeof line, format, list);
    va_end(list);
    CAKE_ASSERT(len > 0 && (size_t)len < sizeof line);
    cake__put_redis_command(&scene->batch.commands, line);
    cake__note_of(scene->node, CAKE__MARK_NONE, "batch: %.200s", line);
    scene->batch.count++;
    for (const char *at = reply; *at != '\0'; at += strspn(at, " ")) {
        cake__put_text(&scene->expected, "%.*s\r\n", (int)strcspn(at, " "), at);
        at += strcspn(at, " ");
    }
}

/* Adds a command whose reply is this number. */
static void add_counted(scene_t *scene, uint32_t number, const char *line)
{
    add(scene, "", "%s", line);
    cake__put_text(&scene->expected, ":%u\r\n", (unsigned)number);
}

static void expect_text(scene_t *scene, const char *text, size_t len)
{
    cake__put_text(&scene->expected, "$%zu\r\n", len);
    cake__put_bytes(&scene->expected, text, len);
    cake__put_bytes(&scene->expected, "\r\n", 2);
}

/* Adds a script that calls a command with the Lua arguments for each i from `first` to `last`. */
static void add_loop(scene_t *scene, uint32_t first, uint32_t last, const char *arguments)
{
    add(scene, "$-1", "EVAL for\ti=%u,%u\tdo\tredis.call(%s)\tend 0", (unsigned)first, (unsigned)last, arguments);
}

static bool is_outage(cake__answer_t answer)
{
    static const char *const codes[] = {"UNCERTAIN ", "NOREPLICAS ", "MISCONF "};
    for (size_t i = 0; i < CAKE_COUNT_OF(codes); i++) {
        if (answer.kind == '-' && cake__slice_has_prefix(answer.text, cake__slice_str(codes[i])))
            return true;
    }
    return false;
}

/* Returns the replies that follow the expected ones. */
static cake_slice_t compare_replies(scene_t *scene, bool may_fail)
{
    cake_slice_t replies = cake__buf_slice(&scene->batch.replies), expected = cake__buf_slice(&scene->expected);
    cake__answer_t want;
    for (unsigned line = 1; !scene->is_over && cake__answer_next(&expected, &want); line++) {
        cake__answer_t got = {.kind = '?', .text = cake__slice_str("no reply")};
        const bool has_failed = !cake__answer_next(&replies, &got) || is_outage(got);
        scene->is_over =
            has_failed || got.kind != want.kind || (got.kind != '-' && !cake__slice_equal(got.text, want.text));
        if (scene->is_over && !(has_failed && may_fail))
            cake__violation(scene->run->trial, "consistent", "value %u of the replies to a batch is %c%.*s, not %c%.*s",
                            line, got.kind, (int)cake__min_u64(got.text.len, QUOTED_MAX), (const char *)got.text.data,
                            want.kind, (int)cake__min_u64(want.text.len, QUOTED_MAX), (const char *)want.text.data);
    }
    return replies;
}

static void begin_batch(scene_t *scene)
{
    cake__buf_clear(&scene->batch.commands);
    cake__buf_clear(&scene->expected);
    scene->batch.count = 0;
    add(scene, "+OK", "SELECT %u", scene->run->scratch_db);
}

/* Runs the commands that were added. Returns the replies for which nothing was expected, until the next call. */
static cake_slice_t run_batch(scene_t *scene)
{
    cake__consistent_run_t *run = scene->run;
    const bool may_fail = !cake__has_recovered(run);
    cake_slice_t rest = cake__slice("", 0);
    scene->is_over |= cake__has_failed(run->trial);
    if (!scene->is_over) {
        cake__run_batch(run, scene->node, &scene->batch);
        cake__check_stalls(run);
        rest = compare_replies(scene, may_fail);
        cake__check_datasets(run);
    }
    begin_batch(scene);
    return rest;
}

/* ---- Scenes. Each one starts with an empty database. ------------------------------------------------------------- */

/* The largest size deposes a leader that handles all elements in one step. */
static uint32_t draw_large(const scene_t *scene)
{
    return LARGE_MIN + draw_below(scene, draw_below(scene, 8) == 0 ? 7 * LARGE_MIN : LARGE_MIN / 2);
}

/* The clock stands still during a script, so all items expire together. The client either reads them right after that,
 * or leaves them to the leader's maintenance. */
static void expire_together(scene_t *scene)
{
    const unsigned count = draw_large(scene);
    const bool are_fields = draw_below(scene, 3) != 0;
    add(scene, ":1", "HSET hash lasting 1");
    if (are_fields)
        add(scene, "$-1",
            "EVAL for\ti=1,%u\tdo\tredis.call('HSET','hash',i,i);redis.call('HPEXPIRE','hash',%u,'FIELDS',1,i)\tend 0",
            count, TTL_MS);
    else
        add(scene, "$-1", "EVAL for\ti=1,%u\tdo\tredis.call('SET',i,i,'PX',%u)\tend 0", count, TTL_MS);
    (void)run_batch(scene);
    cake__world_run_for(scene->run->trial->world, (TTL_MS + 10 + draw_below(scene, 2) * 1500) * CAKE_NS_PER_MS);
    add(scene, "*2 $7 lasting $1 1", "HGETALL hash");
    add(scene, "*1 $4 hash", "KEYS *");
    add(scene, ":1", "DBSIZE");
}

/* Each collection keeps its elements from `first` on. */
static void trim_collection(scene_t *scene)
{
    const unsigned count = draw_large(scene), kept = 1 + draw_below(scene, 50), first = count - kept + 1;
    const uint32_t kind = draw_below(scene, 3);
    char reply[64];
    snprintf(reply, sizeof reply, ":%u", count - kept);
    if (kind == 0) {
        add_loop(scene, 1, count, "'RPUSH','large',i");
        add(scene, "+OK", "LTRIM large -%u -1", kept);
        add_counted(scene, kept, "LLEN large");
        add(scene, ":0", "LPOS large %u", first);
    } else if (kind == 1) {
        add_loop(scene, 1, count, "'ZADD','large',i,i");
        add(scene, reply, "ZREMRANGEBYRANK large 0 -%u", kept + 1);
        add_counted(scene, kept, "ZCARD large");
        add(scene, ":0", "ZRANK large %u", first);
    } else {
        add_loop(scene, 1, count, "'XADD','large',i..'-0','field',i");
        add(scene, reply, "XTRIM large MAXLEN %u", kept);
        add_counted(scene, kept, "XLEN large");
        add(scene, "*0", "XRANGE large - %u", first - 1);
        add(scene, ":1", "XDEL large %u-0", first);
    }
}

typedef struct string_model {
    char bytes[STRING_MAX];
    uint32_t len;
} string_model_t;

/* Changes the model, and appends the same change to a script. SETBIT switches a letter to upper case. */
static void draw_patch(const scene_t *scene, string_model_t *model, cake__buf_t *script)
{
    const uint32_t kind = draw_below(scene, 3), len = 1 + draw_below(scene, 100);
    const uint32_t at = kind == 0 ? model->len : draw_below(scene, model->len);
    const char letter = (char)('a' + draw_below(scene, 26));
    if (kind == 2) {
        cake__put_text(script, "redis.call('SETBIT','string',%u,0);", (unsigned)(8 * at + 2));
        model->bytes[at] &= ~0x20;
        return;
    }
    if (kind == 0)
        cake__put_text(script, "redis.call('APPEND','string',");
    else
        cake__put_text(script, "redis.call('SETRANGE','string',%u,", (unsigned)at);
    cake__put_text(script, "('%c'):rep(%u));", letter, (unsigned)len);
    memset(model->bytes + at, letter, len);
    model->len = (uint32_t)cake__max_u64(model->len, at + len);
}

/* A script commits, or fails after its writes, or is undone and repeated on a worker. A snapshot may be running. */
static void patch_string(scene_t *scene)
{
    static const char *const endings[] = {"", CAKE__FAILING_LUA, CAKE__SHORT_LUA};
    string_model_t model = {.len = 1025 + draw_below(scene, 500)};
    cake__buf_t script = {.alloc = &cake__libc_alloc};
    memset(model.bytes, 'x', model.len);
    add(scene, "$-1", "EVAL redis.call('SET','string',('x'):rep(%u)) 0", (unsigned)model.len);
    for (unsigned round = 0; round < 6; round++) {
        const uint32_t ending = draw_below(scene, CAKE_COUNT_OF(endings));
        string_model_t changed = model;
        cake__buf_clear(&script);
        for (uint32_t left = 1 + draw_below(scene, 4); left > 0; left--)
            draw_patch(scene, &changed, &script);
        add(scene, ending == 1 ? "-any" : "$-1", "EVAL %.*s%s 0", (int)script.len, (const char *)script.data,
            endings[ending]);
        model = ending == 1 ? model : changed;
        add(scene, "", "GET string");
        expect_text(scene, model.bytes, model.len);
    }
    cake__buf_free(&script);
}

/* The failing script crosses the limit of the compact representation first, so its rollback has to cross it too. */
static void grow_and_shrink(scene_t *scene)
{
    const unsigned small = COMPACT_MAX - draw_below(scene, 8), large = COMPACT_MAX + 1 + draw_below(scene, 40);
    const unsigned kept = 1 + draw_below(scene, small);
    const bool is_hash = draw_below(scene, 2) == 0;
    const char *put = is_hash ? "'HSET','grown',i,i" : "'SADD','grown',i";
    const char *length = is_hash ? "HLEN grown" : "SCARD grown", *has = is_hash ? "HEXISTS" : "SISMEMBER";
    add_loop(scene, 1, small, put);
    add(scene, "-any", "EVAL for\ti=1,%u\tdo\tredis.call(%s)\tend;" CAKE__FAILING_LUA " 0", large, put);
    add_counted(scene, small, length);
    add_loop(scene, small, large, put);
    add_counted(scene, large, length);
    add(scene, ":1", "%s grown %u", has, 1 + (unsigned)draw_below(scene, large));
    (void)run_batch(scene);
    add_loop(scene, kept + 1, large, is_hash ? "'HDEL','grown',i" : "'SREM','grown',i");
    add_counted(scene, kept, length);
    add(scene, ":1", "%s grown %u", has, kept);
    add(scene, ":0", "%s grown %u", has, kept + 1);
}

/* The replicas start their snapshots at different moments of the batch. */
static void rename_while_saving(scene_t *scene)
{
    add_loop(scene, 1, 30, "'SET','key'..i,i");
    add_loop(scene, 1, 2 * COMPACT_MAX, "'HSET','name0',i,i");
    (void)run_batch(scene);
    for (unsigned round = 0; round < 3; round++) {
        add(scene, "+OK", "RENAME name%u name%u", round, round + 1);
        add(scene, ":1", "COPY name%u copy REPLACE", round + 1);
        add(scene, ":1", "HDEL name%u %u", round + 1, round + 1);
        add(scene, ":2", "HDEL copy %u %u", round + 1, round + 2);
        add(scene, "+OK", "RENAME key%u key%u", round + 1, round + 10);
        add(scene, "", "BGSAVE");
        cake__put_text(&scene->expected, "+Background saving started\r\n");
        (void)run_batch(scene);
    }
    add_counted(scene, 2 * COMPACT_MAX - 3, "HLEN name3");
    add_counted(scene, 2 * COMPACT_MAX - 4, "HLEN copy");
    add(scene, "$1 3", "GET key12");
    if (draw_below(scene, 2) == 0) {
        add(scene, "+OK", "FLUSHDB");
        add(scene, ":1", "HSET name3 after flush");
        add(scene, ":1", "DBSIZE");
    }
}

/* Marks the lasting keys of a reply to SCAN, and copies its cursor. Returns false if the reply is an error. */
static bool read_page(cake_slice_t reply, char cursor[32], uint64_t *found)
{
    cake__answer_t answer, keys;
    if (!cake__answer_next(&reply, &answer) || answer.kind != '*' || !cake__answer_next(&reply, &answer) ||
        !cake__answer_next(&reply, &keys))
        return false;
    snprintf(cursor, 32, "%.*s", (int)answer.text.len, (const char *)answer.text.data);
    for (int64_t i = 0; i < keys.number && cake__answer_next(&reply, &answer); i++) {
        if (answer.number > 0 && answer.number <= LASTING_KEYS)
            *found |= UINT64_C(1) << (answer.number - 1);
    }
    return true;
}

/* Between two calls, the client adds more keys than a call returns, with names that sort after all earlier names. The
 * database grows at first, and then keeps its size. */
static void scan_under_writes(scene_t *scene)
{
    const uint32_t added = SCAN_COUNT + 4;
    char cursor[32] = "0";
    uint64_t found = 0;
    add_loop(scene, 1, LASTING_KEYS, "'SET',i,i");
    for (uint32_t call = 0; call < SCAN_CALLS_MAX; call++) {
        add_loop(scene, call * added, (call + 1) * added - 1, "'SET','new'..(100000+i),i");
        if (call >= 4)
            add_loop(scene, (call - 4) * added, (call - 3) * added - 1, "'DEL','new'..(100000+i)");
        add(scene, "", "SCAN %s COUNT %u", cursor, SCAN_COUNT);
        const bool may_fail = !cake__has_recovered(scene->run);
        const cake_slice_t reply = run_batch(scene);
        if (!scene->is_over && !read_page(reply, cursor, &found)) {
            scene->is_over = true;
            if (!may_fail)
                cake__violation(scene->run->trial, "consistent", "SCAN has failed long after the faults");
        }
        if (scene->is_over)
            return;
        if (strcmp(cursor, "0") != 0)
            continue;
        if (found != (UINT64_C(1) << LASTING_KEYS) - 1)
            cake__violation(scene->run->trial, "consistent", "SCAN has missed a key that existed all the time");
        return;
    }
    cake__violation(scene->run->trial, "consistent", "SCAN has not ended after %u calls", SCAN_CALLS_MAX);
}

/* ---- The incident ------------------------------------------------------------------------------------------------ */

/* BGSAVE requires a disk, and the simulated storage does not report itself as one. */
static void prepare_runners(cake__consistent_run_t *run)
{
    run->loop_budget = LOOP_BUDGET;
    run->keys_per_unit = KEYS_PER_UNIT;
    for (uint32_t i = 0; i < run->trial->node_count; i++) {
        if (run->ports[i] == NULL)
            continue;
        cake__lower_budget(run, run->ports[i]->consistent.home.runner);
        run->ports[i]->consistent.home.runner->is_durable = true;
    }
}

void cake__use_large_values(cake__consistent_run_t *run)
{
    static void (*const scenes[])(scene_t *) = {expire_together, trim_collection,     patch_string,
                                                grow_and_shrink, rename_while_saving, scan_under_writes};
    const cake_alloc_t *alloc = &cake__libc_alloc;
    scene_t scene = {.run = run, .batch = {.commands.alloc = alloc, .replies.alloc = alloc}, .expected.alloc = alloc};
    scene.node = cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD);
    cake__note(run->trial, "a client of node %u works on large values", scene.node->id);
    prepare_runners(run);
    begin_batch(&scene);
    const uint32_t first = draw_below(&scene, CAKE_COUNT_OF(scenes));
    for (uint32_t i = first; i < first + 3 && !scene.is_over; i++) {
        add(&scene, "+OK", "FLUSHDB");
        scenes[i % CAKE_COUNT_OF(scenes)](&scene);
        (void)run_batch(&scene);
    }
    cake__buf_free(&scene.batch.commands);
    cake__buf_free(&scene.batch.replies);
    cake__buf_free(&scene.expected);
}
