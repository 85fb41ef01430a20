#include "redis_client/target.h"

#include "common/clock.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define BATCH_BYTES (256u << 10)

/* Only a large command makes a batch exceed this size. The ring never holds more than one such batch. */
#define LARGE_BATCH_BYTES (1u << 20)

#define FENCE_KEY    "datacake-migrate:fence"
#define ATTEMPTS_MAX 100u /* A transaction can fail needlessly, because deleted keys share their versions. */

/* The node ends the lease of the import clock after 30 seconds. */
#define CLOCK_RENEWAL_MS 5000u
#define CLOCK_LAPSE_MS   20000u

/* The node reports a timeout after 30 seconds, which is earlier than the last attempt. */
#define CATCH_UP_ATTEMPTS 3000u
#define CATCH_UP_PAUSE_NS 20000000

const char *db_mode_name(db_mode_t mode)
{
    static const char *const names[] = {[DB_MISSING] = "missing",
                                        [DB_CONSISTENT] = "consistent",
                                        [DB_DATA] = "data",
                                        [DB_CACHE] = "cache",
                                        [DB_STRONG] = "strong"};
    return names[mode];
}

db_mode_t target_mode(const target_t *target, uint64_t db)
{
    return db < CAKE_REDIS_DBS_MAX ? target->modes[db] : DB_MISSING;
}

bool target_can_list(const target_t *target, unsigned db)
{
    return target_mode(target, db) != DB_MISSING && target_mode(target, db) != DB_STRONG;
}

unsigned target_first_db(const target_t *target, bool is_consistent)
{
    unsigned db = 0;
    while (db < CAKE_REDIS_DBS_MAX &&
           (target->modes[db] == DB_MISSING || (target->modes[db] == DB_CONSISTENT) != is_consistent))
        db++;
    return db;
}

bool target_holds_functions(const target_t *target, unsigned db)
{
    return db == target_first_db(target, target_mode(target, db) == DB_CONSISTENT);
}

/* ---- Connecting -------------------------------------------------------------------------------------------------- */

static const char *db_field(const redisReply *info, unsigned db)
{
    char name[32];
    snprintf(name, sizeof(name), "datacake_db%u", db);
    return info_field(info, name);
}

static bool reports_shards(const char *field)
{
    return memmem(field, strcspn(field, "\r\n"), ",counted_shards=", strlen(",counted_shards=")) != NULL;
}

static db_mode_t read_db_mode(const char *field)
{
    char name[32];
    for (db_mode_t mode = DB_CONSISTENT; mode <= DB_STRONG; mode++)
        if (strncmp(field, name, (size_t)snprintf(name, sizeof(name), "kind=%s,", db_mode_name(mode))) == 0)
            return mode;
    return DB_MISSING;
}

static bool target_connect(target_t *target)
{
    redis_link_t *link = &target->link;
    const redis_address_t *address = &target->addresses->nodes[target->node];
    if (!link_open(link, address, target->problem) || !link_call(link, WORDS(WORD("INFO"))))
        return false;
    if (*info_field(link->reply, "datacake_version") == 0)
        return problem_set(target->problem, PROBLEM_FATAL,
                           "%s is not a Datacake node; set --redis to the Redis port of a node", address->name);
    if (*info_field(link->reply, "cluster_enabled") == '1')
        return problem_set(target->problem, PROBLEM_FATAL,
                           "%s is a Cluster port, which serves only a part of the keys; start the node with --redis "
                           "IP:PORT too, and use that address",
                           address->name);
    if (*info_field(link->reply, "loading") == '1')
        return problem_set(target->problem, PROBLEM_NODE_DOWN, "the node %s is still starting; wait until it is ready",
                           address->name);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        target->modes[db] = read_db_mode(db_field(link->reply, db));
        target->has_sharded_keyspace[db] = reports_shards(db_field(link->reply, db));
    }
    target->has_strong_prefixes = *info_field(link->reply, "datacake_has_strong_prefixes") == '1';
    target->evicted_keys = strtoull(info_field(link->reply, "evicted_keys"), NULL, 10);
    /* A node of version 0.5.0 rejects this command, and always has that order. */
    link_queue(link, WORDS(WORD("CLIENT"), WORD("PIPELINE-ORDER"), WORD("SLOT")));
    if (!link_next(link))
        return false;
    link_queue(link, WORDS(WORD("CONFIG"), WORD("GET"), WORD("proto-max-bulk-len")));
    if (!link_next(link))
        return false;
    const char *limit = reply_at(link->reply, 1)->str;
    target->value_max = limit == NULL ? UINT64_MAX : strtoull(limit, NULL, 10);
    target->db = CAKE_REDIS_DBS_MAX;
    return true;
}

/* The stalled node watches the fence key in one of the consistent databases. No other client ever sees the key. */
static bool target_fence(target_t *target)
{
    redis_link_t *link = &target->link;
    size_t replies = 3;
    link_queue(link, WORDS(WORD("SELECT"), NUMBER(target_first_db(target, true))));
    link_queue(link, WORDS(WORD("MULTI")));
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if (target->modes[db] != DB_CONSISTENT)
            continue;
        link_queue(link, WORDS(WORD("SELECT"), NUMBER(db)));
        link_queue(link, WORDS(WORD("SET"), WORD(FENCE_KEY), WORD("")));
        link_queue(link, WORDS(WORD("DEL"), WORD(FENCE_KEY)));
        replies += 3;
    }
    link_queue(link, WORDS(WORD("EXEC")));
    for (; replies > 0; replies--)
        if (!link_expect(link))
            return false;
    for (size_t i = 0; i < link->reply->elements; i++)
        if (reply_at(link->reply, i)->type == REDIS_REPLY_ERROR)
            return link_refused(link, reply_at(link->reply, i));
    target->needs_fence = false;
    return true;
}

bool target_reconnect(target_t *target)
{
    for (size_t i = 0; i < TARGET_BATCHES; i++) {
        text_free(&target->batches[i].bytes);
        target->batches[i].count = 0;
        target->batches[i].has_writes = target->batches[i].is_fenced = false;
    }
    for (size_t i = 0; i < target->addresses->count; i++) {
        target->node = (target->node + 1) % target->addresses->count;
        if (target_connect(target) && (!target->needs_fence || target_fence(target)))
            return true;
        if (target->problem->kind != PROBLEM_NODE_DOWN)
            break;
    }
    return false;
}

bool target_has_stalled(const target_t *target)
{
    bool has_commands = false;
    for (size_t i = 0; i < TARGET_BATCHES; i++)
        has_commands |= target->batches[i].has_writes && !target->batches[i].is_fenced;
    return has_commands && target->link.has_timed_out;
}

bool target_open(const node_addresses_t *addresses, problem_t *problem, target_t **out)
{
    target_t *target = *out = calloc(1, sizeof(*target));
    if (target == NULL)
        return problem_no_memory(problem);
    target->addresses = addresses;
    target->node = addresses->count - 1;
    target->problem = problem;
    return target_reconnect(target);
}

void target_close(target_t *target)
{
    if (target == NULL)
        return;
    link_close(&target->link);
    for (size_t i = 0; i < TARGET_BATCHES; i++)
        text_free(&target->batches[i].bytes);
    free(target);
}

/* ---- The pipeline ------------------------------------------------------------------------------------------------ */

const redisReply *target_reply_command(target_reply_t *answered)
{
    if (answered->command == NULL)
        answered->command = resp_decode(answered->encoded_command);
    answered->is_out_of_memory = answered->command == NULL;
    return answered->is_out_of_memory ? reply_at(answered->reply, SIZE_MAX) : answered->command;
}

bool target_require_success(target_t *target, target_reply_t *answered)
{
    if (answered->reply->type != REDIS_REPLY_ERROR)
        return true;
    if (reply_has_code(answered->reply, "OOM"))
        return link_refused(&target->link, answered->reply);
    const redisReply *command = target_reply_command(answered);
    return problem_set(target->problem, PROBLEM_FATAL, "the node %s rejected %s %s in database %u: %s",
                       target->link.address->name, reply_text(reply_at(command, 0)),
                       QUOTED(reply_bytes(reply_at(command, 1))), answered->db, answered->reply->str);
}

static cake_slice_t batch_command(const command_batch_t *batch, size_t index)
{
    const size_t start = index == 0 ? 0 : batch->commands[index - 1].end;
    return (cake_slice_t){batch->bytes.data + start, batch->commands[index].end - start};
}

static bool batch_take_reply(target_t *target, const command_batch_t *batch, size_t index, const redisReply *reply)
{
    const sent_command_t *sent = &batch->commands[index];
    target_reply_t answered = {.reply = reply, .db = sent->db, .encoded_command = batch_command(batch, index)};
    const bool is_accepted =
        sent->on_reply == NULL ? target_require_success(target, &answered) : sent->on_reply(sent->arg, &answered);
    freeReplyObject(answered.command);
    return answered.is_out_of_memory ? problem_no_memory(target->problem) : is_accepted;
}

/* A WATCH that a stalled node runs only when it resumes would miss the fence, so its reply must arrive first. */
static bool transaction_send(target_t *target, const command_batch_t *batch)
{
    redis_link_t *link = &target->link;
    if (!link_call(link, WORDS(WORD("WATCH"), WORD(FENCE_KEY))))
        return false;
    target->needs_fence = true;
    link_queue(link, WORDS(WORD("MULTI")));
    for (size_t i = 0; i < batch->count; i++)
        if (!batch->commands[i].is_rejected)
            text_append(&link->commands, batch_command(batch, i).data, batch_command(batch, i).len);
    link_queue(link, WORDS(WORD("EXEC")));
    return link_flush(link);
}

/* Leaves the reply to EXEC in the link. A command that the node does not queue aborts the whole transaction. */
static bool transaction_wait(target_t *target, command_batch_t *batch, bool *has_rejection)
{
    redis_link_t *link = &target->link;
    if (!link_expect(link))
        return false;
    for (size_t i = 0; i < batch->count; i++) {
        if (batch->commands[i].is_rejected)
            continue;
        if (!link_next(link))
            return false;
        if (link->reply->type != REDIS_REPLY_ERROR)
            continue;
        *has_rejection = batch->commands[i].is_rejected = true;
        if (!batch_take_reply(target, batch, i, link->reply))
            return false;
    }
    if (!link_next(link))
        return false;
    target->needs_fence = false;
    return *has_rejection || link->reply->type != REDIS_REPLY_ERROR || link_refused(link, link->reply);
}

/* An aborted transaction has had no effect, so it is sent again without the rejected commands. */
static bool transaction_read_replies(target_t *target, command_batch_t *batch)
{
    for (unsigned attempt = 1;; attempt++) {
        bool has_rejection = false;
        if (!transaction_wait(target, batch, &has_rejection))
            return false;
        if (target->link.reply->type == REDIS_REPLY_ARRAY)
            break;
        if (attempt == ATTEMPTS_MAX)
            return link_lost(&target->link, "other clients keep aborting the transactions of the migration");
        if (!transaction_send(target, batch))
            return false;
    }
    for (size_t i = 0, next = 0; i < batch->count; i++)
        if (!batch->commands[i].is_rejected &&
            !batch_take_reply(target, batch, i, reply_at(target->link.reply, next++)))
            return false;
    return true;
}

static bool batch_read_replies(target_t *target, command_batch_t *batch)
{
    if (batch->is_fenced && !transaction_read_replies(target, batch))
        return false;
    for (size_t i = 0; i < batch->count && !batch->is_fenced; i++)
        if (!link_next(&target->link) || !batch_take_reply(target, batch, i, target->link.reply))
            return false;
    batch->count = 0;
    batch->has_writes = batch->is_fenced = false;
    if (batch->bytes.size > LARGE_BATCH_BYTES)
        text_free(&batch->bytes);
    text_clear(&batch->bytes);
    return true;
}

/* Sends the batch that is being filled, and frees the place of the oldest batch. With fences, only one batch is in
 * flight, while the caller fills the next. */
static bool target_advance(target_t *target)
{
    const command_batch_t *full = &target->batches[target->filling];
    command_batch_t *previous = &target->batches[(target->filling + TARGET_BATCHES - 1) % TARGET_BATCHES];
    target->filling = (target->filling + 1) % TARGET_BATCHES;
    return (!target->fences || batch_read_replies(target, previous)) &&
           (full->is_fenced ? transaction_send(target, full)
                            : link_send(&target->link, full->bytes.data, full->bytes.len)) &&
           batch_read_replies(target, &target->batches[target->filling]);
}

/* Begins a new batch unless the current one can hold a command that is, or is not, part of a transaction. */
static bool target_require_batch(target_t *target, bool is_fenced)
{
    const command_batch_t *batch = &target->batches[target->filling];
    return batch->count == 0 || batch->is_fenced == is_fenced || target_advance(target);
}

bool target_end(target_t *target, target_reply_fn on_reply, void *arg)
{
    command_batch_t *batch = &target->batches[target->filling];
    if (batch->bytes.failed)
        return problem_no_memory(target->problem);
    batch->commands[batch->count++] = (sent_command_t){batch->bytes.len, target->db, on_reply, arg, false};
    if (batch->bytes.len > LARGE_BATCH_BYTES)
        return target_drain(target);
    return (batch->count < TARGET_BATCH_COMMANDS && batch->bytes.len < BATCH_BYTES) || target_advance(target);
}

static bool target_queue(target_t *target, resp_words_t command, target_reply_fn on_reply)
{
    resp_add_command(&target->batches[target->filling].bytes, command);
    return target_end(target, on_reply, target);
}

static bool target_queue_select(target_t *target, unsigned db)
{
    if (target->db == db)
        return true;
    if (target_mode(target, db) != DB_CONSISTENT && !target_require_batch(target, false))
        return false;
    target->db = db;
    return target_queue(target, WORDS(WORD("SELECT"), NUMBER(db)), NULL);
}

static bool on_clock_reply(void *arg, target_reply_t *answered)
{
    target_t *target = arg;
    if (answered->reply->type == REDIS_REPLY_ERROR)
        target->clock_ms = 0;
    return true;
}

bool target_hold_clock(target_t *target, uint64_t clock_ms)
{
    const unsigned db = target_first_db(target, true);
    const uint64_t now_ms = monotonic_ms();
    if (db == CAKE_REDIS_DBS_MAX)
        return true;
    target->has_clock_lapsed |= target->clock_ms != 0 && now_ms - target->clock_sent_ms > CLOCK_LAPSE_MS;
    target->clock_ms = clock_ms;
    target->clock_sent_ms = now_ms;
    return target_require_batch(target, false) && target_queue_select(target, db) &&
           target_queue(target, WORDS(WORD("CONFIG"), WORD("SET"), WORD("import-clock-ms"), NUMBER(clock_ms)),
                        on_clock_reply);
}

void target_abandon_clock(target_t *target)
{
    if (target != NULL && target->clock_ms != 0 && target->problem->kind != PROBLEM_NODE_DOWN)
        (void)(target_reconnect(target) && target_hold_clock(target, 0) && target_drain(target));
}

static bool target_prepare(target_t *target, unsigned db)
{
    const bool renews = target->clock_ms != 0 && target->batches[target->filling].count == 0 &&
                        monotonic_ms() - target->clock_sent_ms > CLOCK_RENEWAL_MS;
    return (!renews || target_hold_clock(target, target->clock_ms)) && target_queue_select(target, db);
}

static text_t *target_begin_write(target_t *target, unsigned db, bool is_fenced)
{
    if (!target_prepare(target, db) || !target_require_batch(target, is_fenced))
        return NULL;
    command_batch_t *batch = &target->batches[target->filling];
    batch->has_writes = true;
    batch->is_fenced = is_fenced;
    return &batch->bytes;
}

text_t *target_begin(target_t *target, unsigned db)
{
    return target_begin_write(target, db, target->fences && target_mode(target, db) == DB_CONSISTENT);
}

bool target_flush(target_t *target, unsigned db)
{
    return target_begin_write(target, db, false) != NULL && target_queue(target, WORDS(WORD("FLUSHDB")), NULL);
}

bool target_send(target_t *target, unsigned db, resp_words_t command, target_reply_fn on_reply, void *arg)
{
    text_t *out = target_begin(target, db);
    if (out == NULL)
        return false;
    resp_add_command(out, command);
    return target_end(target, on_reply, arg);
}

bool target_write(target_t *target, unsigned db, resp_words_t command)
{
    return target_send(target, db, command, NULL, NULL);
}

bool target_drain(target_t *target)
{
    for (size_t i = 0; i < TARGET_BATCHES; i++)
        if (!target_advance(target))
            return false;
    return true;
}

bool target_select(target_t *target, unsigned db)
{
    return target_prepare(target, db) && target_drain(target);
}

bool target_catch_up(target_t *target, unsigned db, bool *is_old_node)
{
    redis_link_t *link = &target->link;
    if (target_mode(target, db) == DB_CONSISTENT)
        return true;
    if (!target_select(target, db))
        return false;
    for (unsigned attempt = 0; attempt < CATCH_UP_ATTEMPTS; attempt++) {
        link_queue(link, WORDS(WORD("CLIENT"), WORD("CATCH-UP")));
        if (!link_next(link))
            return false;
        const bool is_error = link->reply->type == REDIS_REPLY_ERROR;
        *is_old_node = is_error && strstr(link->reply->str, "unknown subcommand") != NULL;
        if (is_error && !*is_old_node)
            return link_refused(link, link->reply);
        if (is_error || link->reply->integer != 0)
            return true;
        nanosleep(&(struct timespec){.tv_nsec = CATCH_UP_PAUSE_NS}, NULL);
    }
    return problem_set(target->problem, PROBLEM_FATAL, "the node has not caught up with a quorum in time");
}

bool target_count_keys(target_t *target, unsigned db, uint64_t *count)
{
    if (!target_select(target, db) || !link_call(&target->link, WORDS(WORD("DBSIZE"))))
        return false;
    *count += (uint64_t)target->link.reply->integer;
    return true;
}

bool target_check_evictions(target_t *target)
{
    if (!target_drain(target) || !link_call(&target->link, WORDS(WORD("INFO"), WORD("stats"))))
        return false;
    const uint64_t before = target->evicted_keys;
    target->evicted_keys = strtoull(info_field(target->link.reply, "evicted_keys"), NULL, 10);
    return target->evicted_keys <= before ||
           problem_set(target->problem, PROBLEM_FATAL,
                       "the node %s has evicted %llu keys for lack of memory; " RAISE_MEMORY_LIMIT,
                       target->link.address->name, (unsigned long long)(target->evicted_keys - before));
}
