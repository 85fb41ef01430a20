#include "migration/follower.h"

#include "common/clock.h"
#include "redis_client/keys.h"
#include "migration/inventory.h"
#include "migration/loader.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define READ_BYTES           (16u << 10)
#define DIRTY_BYTES_MAX      (64u << 20) /* Beyond this size of the dirty keys, all keys are checked instead. */
#define DIRTY_OVERHEAD       80u
#define CONSUMED_STREAMS_MAX 100000u
#define CLOCK_STEP_MS        100u
#define STALL_MS             60000u
#define CLOCK_SKEW_MS        1000u /* A larger offset between the clocks of the servers causes a warning. */
#define EVENT_PREFIX         "__keyevent@"
#define MARK_COMMANDS        4u /* queue_counters_and_mark queues this many commands. */

/* The target has no clients yet, so it needs neither transactions nor messages nor the script cache. */
#define IGNORED_COMMANDS "PING MULTI EXEC REPLCONF PUBLISH SPUBLISH SCRIPT"

/* The source also sends these commands when keys or fields expire. */
#define EXPIRY_COMMANDS "DEL UNLINK HDEL"

/* A primary of a cluster sends these commands only when it receives or gives up the keys of a slot. */
#define SLOT_COMMANDS "RESTORE-ASKING CLUSTER TRIMSLOTS SFLUSH"

/* These commands extend or remove a TTL. */
#define TTL_COMMANDS "PEXPIREAT PERSIST EXPIRE PEXPIRE EXPIREAT"

/* The bytes of a HyperLogLog depend on the implementation, so its key is copied instead. */
#define HYPERLOGLOG_COMMANDS "PFADD PFCOUNT PFMERGE"

/* The results of these commands can differ between two correct servers: in the order of ties, in the members that ANY
 * picks, in the rounding of sums and distances, or in anything that a script computes. The results are copied. */
#define INEXACT_COMMANDS "SORT GEOSEARCHSTORE GEORADIUS GEORADIUSBYMEMBER ZUNIONSTORE ZINTERSTORE EVAL EVALSHA"

/* These commands compute one key from another. */
#define COMBINING_COMMANDS                                                                                             \
    "RENAME RENAMENX COPY MOVE SWAPDB LMOVE RPOPLPUSH SMOVE BITOP SUNIONSTORE SINTERSTORE SDIFFSTORE ZDIFFSTORE "      \
    "ZRANGESTORE " INEXACT_COMMANDS

/* A sharded database with a node of version 0.4.0 accepts these commands on several slots, but not in the transactions
 * that fences require. */
#define TOP_LEVEL_COMMANDS "RENAME RENAMENX COPY MOVE MSETNX"

/* These commands have a key after their first argument. */
#define MULTI_KEY_COMMANDS "MSET MSETEX MSETNX DEL UNLINK XGROUP " COMBINING_COMMANDS

void follower_reset(follower_t *follower)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        json_decref(follower->dirty[db]);
        json_decref(follower->consumed[db]);
        follower->dirty[db] = follower->consumed[db] = NULL;
    }
    json_decref(follower->warned);
    follower->warned = NULL;
    follower->dirty_bytes = 0;
}

bool follower_use_db(follower_t *follower, uint64_t db)
{
    target_t *target = follower->target;
    if (!loader_check_db(target, db))
        return false;
    if (target_mode(target, db) == DB_STRONG && target->hides_strong_keys)
        return problem_set(target->problem, PROBLEM_FATAL,
                           "database %u has the mode strong, but the node does not list its keys; use a node of "
                           "version 0.5.0 or later, and a user with the right admin",
                           (unsigned)db);
    if ((follower->allowed_dbs >> db & 1) == 0)
        return problem_set(target->problem, PROBLEM_FATAL,
                           "the source uses database %u, which is not empty in Datacake; %s", (unsigned)db,
                           follower->sources->all[0].replica == NULL
                               ? "add --replace to delete the keys in Datacake first"
                               : "run FLUSHDB there, because --replace keeps databases that are empty in the source");
    follower->used_dbs |= 1u << db;
    return true;
}

/* ---- Dirty keys -------------------------------------------------------------------------------------------------- */

bool follower_is_dirty(const follower_t *follower, unsigned db, cake_slice_t key)
{
    return json_object_getn(follower->dirty[db], key.data, key.len) != NULL;
}

void follower_mark_dirty(follower_t *follower, unsigned db, cake_slice_t key)
{
    if (follower_is_dirty(follower, db, key))
        return;
    if (follower->dirty[db] == NULL)
        follower->dirty[db] = json_object();
    if (follower->dirty_bytes < DIRTY_BYTES_MAX &&
        json_object_setn_new_nocheck(follower->dirty[db], key.data, key.len, json_true()) == 0)
        follower->dirty_bytes += key.len + DIRTY_OVERHEAD;
    else
        follower->needs_full_check = true;
}

void follower_mark_clean(follower_t *follower, unsigned db, cake_slice_t key)
{
    if (json_object_deln(follower->dirty[db], key.data, key.len) == 0)
        follower->dirty_bytes -= key.len + DIRTY_OVERHEAD;
}

/* Returns the argument that names the second database of MOVE, SWAPDB or COPY, or NULL. */
static const redisReply *command_other_db(const redisReply *command)
{
    if (reply_is_among(reply_at(command, 0), "MOVE SWAPDB"))
        return reply_at(command, 2);
    for (size_t i = 3; i < command->elements && reply_is_among(reply_at(command, 0), "COPY"); i++)
        if (reply_is_among(reply_at(command, i), "DB"))
            return reply_at(command, i + 1);
    return NULL;
}

/* An argument that is not a key does no harm: its copy finds no key, or a key that is already equal. */
static void mark_command_dirty(follower_t *follower, unsigned db, const redisReply *command, bool has_more_keys)
{
    const redisReply *other_db = command_other_db(command);
    follower->needs_full_check |= reply_is_among(reply_at(command, 0), "SWAPDB");
    for (size_t i = 1; i < command->elements && (i == 1 || has_more_keys); i++) {
        follower_mark_dirty(follower, db, reply_bytes(reply_at(command, i)));
        if (other_db != NULL)
            follower_mark_dirty(follower, (unsigned)reply_number(other_db), reply_bytes(reply_at(command, i)));
    }
}

/* Marks the keys that one of the INEXACT_COMMANDS writes. Its other keys may be large, and need no copy. */
static void mark_results_dirty(follower_t *follower, unsigned db, const redisReply *command)
{
    const redisReply *name = reply_at(command, 0);
    if (!reply_is_among(name, "SORT GEORADIUS GEORADIUSBYMEMBER")) {
        mark_command_dirty(follower, db, command, reply_is_among(name, "EVAL EVALSHA"));
        return;
    }
    for (size_t i = 2; i + 1 < command->elements; i++)
        if (reply_is_among(reply_at(command, i), "STORE STOREDIST"))
            follower_mark_dirty(follower, db, reply_bytes(reply_at(command, i + 1)));
}

static bool command_uses_dirty_key(const follower_t *follower, unsigned db, const redisReply *command)
{
    bool uses_dirty_key = follower->dirty_bytes > 0 && reply_is_among(reply_at(command, 0), "SWAPDB");
    for (size_t i = 1; i < command->elements; i++)
        uses_dirty_key |= follower_is_dirty(follower, db, reply_bytes(reply_at(command, i)));
    return uses_dirty_key;
}

/* ---- Replies of the target --------------------------------------------------------------------------------------- */

/* The application would get the same error after the switch, so the user has to know. */
static void warn_of_rejection(follower_t *follower, unsigned db, const char *name, const redisReply *error)
{
    char message[600];
    if (follower->warned == NULL)
        follower->warned = json_object();
    if (json_object_get(follower->warned, name) != NULL)
        return;
    (void)json_object_set_new_nocheck(follower->warned, name, json_true());
    snprintf(message, sizeof(message),
             "Datacake rejected the source's %.40s in database %u (%.300s); the affected keys are copied again, but "
             "check that your application works without this command",
             name, db, error->str);
    follower->warn(follower->arg, message);
}

static bool on_command_reply(void *arg, target_reply_t *answered)
{
    follower_t *follower = arg;
    const redisReply *reply = answered->reply;
    if (reply->type != REDIS_REPLY_ERROR)
        return true;
    if (reply_has_code(reply, "OOM NOPERM MISCONF READONLY"))
        return link_refused(&follower->target->link, reply);
    const redisReply *command = target_reply_command(answered), *name = reply_at(command, 0);
    const bool is_due_to_fence =
        follower->target->fences && reply_has_code(reply, "CROSSSLOT") && reply_is_among(name, TOP_LEVEL_COMMANDS);
    if (!is_due_to_fence && !follower->has_lost_writes && !command_uses_dirty_key(follower, answered->db, command))
        warn_of_rejection(follower, answered->db, reply_text(name), reply);
    mark_command_dirty(follower, answered->db, command,
                       reply_is_among(name, MULTI_KEY_COMMANDS) || strstr(reply->str, "unknown command") != NULL);
    return true;
}

/* After lost writes, any key may be wrong, and this command could move the error to a key that a pass has checked. */
static bool on_combining_reply(void *arg, target_reply_t *answered)
{
    follower_t *follower = arg;
    if (answered->reply->type == REDIS_REPLY_ERROR)
        return on_command_reply(arg, answered);
    if (follower->has_lost_writes ||
        (follower->dirty_bytes > 0 && command_uses_dirty_key(follower, answered->db, target_reply_command(answered))))
        mark_command_dirty(follower, answered->db, target_reply_command(answered), true);
    return true;
}

static bool on_inexact_reply(void *arg, target_reply_t *answered)
{
    if (answered->reply->type == REDIS_REPLY_ERROR && !on_command_reply(arg, answered))
        return false;
    mark_results_dirty(arg, answered->db, target_reply_command(answered));
    return true;
}

/* This function receives the reply to PTTL, and marks the key unless the key has a TTL. */
static bool on_ttl_reply(void *arg, target_reply_t *answered)
{
    if (answered->reply->integer <= 0)
        mark_command_dirty(arg, answered->db, target_reply_command(answered), false);
    return true;
}

/* ---- Commands of the source -------------------------------------------------------------------------------------- */

/* Without the import clock, a key can expire in the target just before the command that extends its TTL arrives. Such a
 * key is missing, or an earlier command has recreated it without a TTL. */
static bool check_ttl_before_change(follower_t *follower, unsigned db, const redisReply *command)
{
    target_t *target = follower->target;
    if ((target_mode(target, db) == DB_CONSISTENT && target->clock_ms != 0) ||
        !reply_is_among(reply_at(command, 0), TTL_COMMANDS))
        return true;
    return target_send(target, db, WORDS(WORD("PTTL"), reply_bytes(reply_at(command, 1))), on_ttl_reply, follower);
}

static bool forward_command(follower_t *follower, unsigned db, const redisReply *command)
{
    const bool combines = reply_is_among(reply_at(command, 0), COMBINING_COMMANDS);
    const redisReply *other_db = combines ? command_other_db(command) : NULL;
    if ((other_db != NULL && !follower_use_db(follower, reply_number(other_db))) ||
        !check_ttl_before_change(follower, db, command))
        return false;
    text_t *out = target_begin(follower->target, db);
    if (out == NULL)
        return false;
    resp_add_header(out, command->elements);
    for (size_t i = 0; i < command->elements; i++)
        resp_add_word(out, reply_bytes(reply_at(command, i)));
    if (combines && reply_is_among(reply_at(command, 0), INEXACT_COMMANDS))
        return target_end(follower->target, on_inexact_reply, follower);
    return target_end(follower->target, combines ? on_combining_reply : on_command_reply, follower);
}

bool follower_flush_dbs(follower_t *follower)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        if ((follower->used_dbs >> db & 1) != 0 && !inventory_flush(follower->target, db))
            return false;
    return true;
}

/* Counts the keys of a database of the target that belong to the slots of a source, and optionally deletes them. */
static bool scan_slots(follower_t *follower, const source_t *source, unsigned db, bool deletes, uint64_t *count)
{
    target_t *target = follower->target;
    key_page_t page = {0};
    inventory_position_t position = {0};
    bool is_ok = true;
    do {
        is_ok = follower->poll(follower->arg) && inventory_next(target, db, &position, &page);
        for (size_t i = 0; i < page.count && is_ok; i++) {
            if (sources_owner(follower->sources, page.keys[i].name) != source)
                continue;
            ++*count;
            is_ok = !deletes || loader_delete(target, db, page.keys[i].name);
        }
    } while (is_ok && !position.is_at_end);
    page_free(&page);
    return is_ok;
}

bool follower_count_keys(follower_t *follower, const source_t *source, uint64_t *count)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        if ((follower->used_dbs >> db & 1) != 0 &&
            !(follower->sources->count == 1 ? inventory_count(follower->target, db, count)
                                            : scan_slots(follower, source, db, false, count)))
            return false;
    return true;
}

static bool flush_db(follower_t *follower, const source_t *source, unsigned db)
{
    if (follower->sources->count == 1)
        return inventory_flush(follower->target, db);
    return scan_slots(follower, source, db, true, &(uint64_t){0});
}

/* In a cluster, FLUSHALL and FLUSHDB delete only the keys of the primary that runs them. */
static bool apply_flush(follower_t *follower, const source_t *source, bool covers_all_dbs)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        if ((follower->used_dbs >> db & 1) != 0 && (covers_all_dbs || db == source->db) &&
            !flush_db(follower, source, db))
            return false;
    return true;
}

/* Beyond the limit or without memory, a replicated stream only keeps an outdated lag in XINFO GROUPS. */
void follower_note_stream(follower_t *follower, unsigned db, cake_slice_t key)
{
    if (follower->consumed[db] == NULL)
        follower->consumed[db] = json_object();
    follower->may_miss_writes |=
        json_object_size(follower->consumed[db]) >= CONSUMED_STREAMS_MAX ||
        json_object_setn_new_nocheck(follower->consumed[db], key.data, key.len, json_true()) != 0;
}

void follower_mark_streams_dirty(follower_t *follower)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        json_t *streams = follower->consumed[db];
        for (void *entry = json_object_iter(streams); entry != NULL; entry = json_object_iter_next(streams, entry))
            follower_mark_dirty(follower, db,
                                (cake_slice_t){json_object_iter_key(entry), json_object_iter_key_len(entry)});
    }
}

static bool apply_command(follower_t *follower, source_t *source, const redisReply *command)
{
    const redisReply *name = reply_at(command, 0);
    if (name->type != REDIS_REPLY_STRING)
        return problem_set(follower->target->problem, PROBLEM_FATAL, "the replication stream has an invalid command");
    if (reply_is_among(name, "SELECT"))
        source->db = reply_number(reply_at(command, 1));
    if (reply_is_among(name, "SELECT " IGNORED_COMMANDS))
        return true;
    if (follower->sources->layout != NULL && reply_is_among(name, SLOT_COMMANDS))
        return problem_set(follower->target->problem, PROBLEM_NEW_HISTORY,
                           "the source %s exchanges slots with another primary", source->address.name);
    follower->writes++;
    follower->has_new_write |= !reply_is_among(name, EXPIRY_COMMANDS);
    if (reply_is_among(name, "FUNCTION")) {
        follower->needs_libraries = true;
        return true;
    }
    if (reply_is_among(name, "FLUSHALL FLUSHDB"))
        return apply_flush(follower, source, reply_is_among(name, "FLUSHALL"));
    const uint64_t db = reply_is_among(name, "SWAPDB") ? reply_number(reply_at(command, 1)) : source->db;
    if (!follower_use_db(follower, db))
        return false;
    if (reply_is_among(name, "XCLAIM"))
        follower_note_stream(follower, (unsigned)db, reply_bytes(reply_at(command, 1)));
    if (!reply_is_among(name, HYPERLOGLOG_COMMANDS))
        return forward_command(follower, (unsigned)db, command);
    mark_command_dirty(follower, (unsigned)db, command, false);
    return true;
}

/* ---- Keyspace events --------------------------------------------------------------------------------------------- */

/* An event has the form: pmessage PATTERN __keyevent@DB__:EVENT KEY. Valkey also reports expiry when a command sets a
 * TTL in the past, as EXPIRE KEY 0 does, so such a key is copied. In an idle source, data can only have reached an
 * expiry time that the target has too, and copies of those keys could delay the finish forever. */
static bool apply_message(follower_t *follower, const redisReply *message)
{
    const char *channel = reply_text(reply_at(message, 2)), *event = strchr(channel, ':');
    if (!reply_is_among(reply_at(message, 0), "pmessage") || event == NULL)
        return true;
    if (strcmp(channel, follower->channel) == 0) {
        follower->received_mark = reply_number(reply_at(message, 3));
        return true;
    }
    const bool is_expiry = word_is_among(WORD(event + 1), "expired hexpired");
    if (strncmp(channel, EVENT_PREFIX, strlen(EVENT_PREFIX)) != 0 || word_is_among(WORD(event + 1), "keymiss") ||
        (is_expiry && follower->is_source_idle))
        return true;
    const uint64_t db = strtoull(channel + strlen(EVENT_PREFIX), NULL, 10);
    if (!follower_use_db(follower, db))
        return false;
    follower->writes += !is_expiry;
    follower->has_new_write |= !is_expiry && !word_is_among(WORD(event + 1), "del evicted");
    follower_mark_dirty(follower, (unsigned)db, reply_bytes(reply_at(message, 3)));
    return true;
}

/* SWAPDB can move keys into a database without an event. */
static bool use_listed_dbs(follower_t *follower, const redisReply *keyspace)
{
    for (const char *line = reply_text(keyspace); (line = strstr(line, "\ndb")) != NULL; line++)
        if (line[3] >= '0' && line[3] <= '9' && !follower_use_db(follower, strtoull(line + 3, NULL, 10)))
            return false;
    return true;
}

static void queue_counters_and_mark(follower_t *follower, redis_link_t *link)
{
    link_queue(link, WORDS(WORD("INFO"), WORD("commandstats")));
    link_queue(link, WORDS(WORD("INFO"), WORD("persistence")));
    link_queue(link, WORDS(WORD("INFO"), WORD("keyspace")));
    follower->sent_mark++;
    link_queue(link, WORDS(WORD("PUBLISH"), WORD(follower->channel), NUMBER(follower->sent_mark)));
}

/* The replies to queue_counters_and_mark begin at index `first`. */
static bool compare_counters(follower_t *follower, const redisReply *replies, size_t first)
{
    const source_counters_t now = source_counters_read(reply_at(replies, first), reply_at(replies, first + 1));
    follower->needs_full_check |= now.flushes != follower->counters.flushes;
    follower->needs_libraries |= now.library_changes != follower->counters.library_changes;
    follower->has_new_write |= now.changes != follower->counters.changes;
    follower->may_miss_writes |= !now.are_known;
    follower->counters = now;
    return use_listed_dbs(follower, reply_at(replies, first + 2));
}

/* A source that is a replica can load a new snapshot without any event. */
bool follower_subscribe(follower_t *follower, source_t *source)
{
    redis_link_t *link = &source->link;
    snprintf(follower->channel, sizeof(follower->channel), "datacake-migrate:%llx-%x", (unsigned long long)wall_ms(),
             (unsigned)getpid());
    const char *run_id = info_field(link->reply, "run_id");
    follower->may_miss_writes = *info_field(link->reply, "role") == 's';
    if (!replica_subscribe(link->address, follower->channel, *run_id != 0 ? run_id : follower->channel, link->problem,
                           &source->replica))
        return false;
    link_queue(link, WORDS(WORD("MULTI")));
    queue_counters_and_mark(follower, link);
    return keys_execute(link, MARK_COMMANDS) && compare_counters(follower, link->reply, 0);
}

/* ---- The stream -------------------------------------------------------------------------------------------------- */

/* The events after a mark are newer than the reads of its checkpoint, so they must stay for the next checkpoint. */
static bool is_at_mark(const follower_t *follower)
{
    return follower->uses_events && follower->received_mark == follower->sent_mark;
}

static bool apply_decoded(follower_t *follower, source_t *source)
{
    while (!is_at_mark(follower)) {
        void *command = NULL;
        if (redisReaderGetReply(source->decoder, &command) != REDIS_OK)
            return problem_set(follower->target->problem, PROBLEM_FATAL, "cannot decode the replication stream: %s",
                               source->decoder->errstr);
        if (command == NULL)
            return true;
        const bool is_applied =
            follower->uses_events ? apply_message(follower, command) : apply_command(follower, source, command);
        freeReplyObject(command);
        if (!is_applied)
            return false;
    }
    return true;
}

/* The stream must have arrived up to `offset`. */
static bool apply_until(follower_t *follower, source_t *source, uint64_t offset)
{
    problem_t *problem = follower->target->problem;
    if (source->decoder == NULL && (source->decoder = resp_decoder_new()) == NULL)
        return problem_no_memory(problem);
    while (apply_decoded(follower, source) && follower->poll(follower->arg)) {
        char block[READ_BYTES];
        const uint64_t position = replica_position(source->replica);
        if (position >= offset || is_at_mark(follower))
            return true;
        const size_t len = offset - position < sizeof(block) ? (size_t)(offset - position) : sizeof(block);
        if (!replica_read(source->replica, block, len, problem))
            return false;
        if (redisReaderFeed(source->decoder, block, len) != REDIS_OK)
            return problem_no_memory(problem);
    }
    return false;
}

bool follower_apply_received(follower_t *follower)
{
    for (size_t i = 0; i < follower->sources->count; i++) {
        source_t *source = &follower->sources->all[i];
        replica_status_t status;
        replica_wait(source->replica, 0, &status);
        if (!apply_until(follower, source, status.received))
            return false;
    }
    return target_drain(follower->target);
}

/* The offset of a checkpoint is meaningful only if the replica follows the history that the checkpoint belongs to. */
static bool apply_until_goal(follower_t *follower, source_t *source, const char *replication_id)
{
    uint64_t deadline_ms = monotonic_ms() + STALL_MS, silent_ms = 0;
    for (;;) {
        replica_status_t status;
        replica_wait(source->replica, source->goal, &status);
        if (status.problem.kind != PROBLEM_NONE) {
            *follower->target->problem = status.problem;
            return false;
        }
        const uint64_t position = replica_position(source->replica);
        if (strncmp(status.id, replication_id, REPLICATION_ID_BYTES) != 0 || source->goal < position)
            return link_lost(&source->link, "the server has another replication history");
        if (!apply_until(follower, source, status.received < source->goal ? status.received : source->goal))
            return false;
        if (status.received >= source->goal)
            return target_drain(follower->target);
        silent_ms = status.received > position ? 0 : silent_ms + LINK_WAIT_MS;
        if (!link_may_wait(&source->link, silent_ms))
            return false;
        if (status.received > position)
            deadline_ms = monotonic_ms() + STALL_MS;
        if (monotonic_ms() > deadline_ms)
            return link_lost(&source->link, "the replication stream has stalled");
    }
}

static bool apply_until_mark(follower_t *follower, source_t *source)
{
    for (uint64_t deadline_ms = monotonic_ms() + STALL_MS, silent_ms = 0; !is_at_mark(follower);) {
        replica_status_t status;
        const uint64_t position = replica_position(source->replica);
        if (!apply_until(follower, source, position))
            return false;
        replica_wait(source->replica, is_at_mark(follower) ? 0 : position + 1, &status);
        if (status.problem.kind != PROBLEM_NONE) {
            *follower->target->problem = status.problem;
            return false;
        }
        if (monotonic_ms() > deadline_ms)
            return problem_set(follower->target->problem, PROBLEM_NEW_HISTORY,
                               "the keyspace events of the source have stalled");
        silent_ms = status.received > position ? 0 : silent_ms + LINK_WAIT_MS;
        if (!link_may_wait(&source->link, silent_ms))
            return false;
        const uint64_t started_ms = monotonic_ms();
        if (!apply_until(follower, source, status.received))
            return false;
        deadline_ms += monotonic_ms() - started_ms; /* A long backlog is not a stall. */
    }
    return true;
}

/* The replies to queue_counters_and_mark begin at index `first`. */
static bool apply_events(follower_t *follower, source_t *source, const redisReply *replies, size_t first)
{
    const source_counters_t now = source_counters_read(reply_at(replies, first), reply_at(replies, first + 1));
    follower->is_source_idle = now.changes == follower->counters.changes && now.saved_s == follower->counters.saved_s;
    const bool is_applied = apply_until_mark(follower, source);
    follower->is_source_idle = false;
    return is_applied && compare_counters(follower, replies, first);
}

uint64_t reply_time_ms(const redisReply *time)
{
    return reply_number(reply_at(time, 0)) * 1000 + reply_number(reply_at(time, 1)) / 1000;
}

void follower_queue_checkpoint(follower_t *follower, source_t *source, size_t reads, checkpoint_t *out)
{
    *out = (checkpoint_t){.reads = reads, .asked_ms = monotonic_ms()};
    link_queue(&source->link, WORDS(WORD("TIME")));
    link_queue(&source->link, WORDS(WORD("INFO"), WORD("replication")));
    if (follower->uses_events)
        queue_counters_and_mark(follower, &source->link);
    link_queue(&source->link, WORDS(WORD("EXEC")));
}

bool follower_receive_checkpoint(const follower_t *follower, source_t *source, checkpoint_t *checkpoint)
{
    if (!keys_receive(&source->link, checkpoint->reads + 2 + (follower->uses_events ? MARK_COMMANDS : 0)))
        return false;
    checkpoint->replies = link_take_reply(&source->link);
    const redisReply *info = reply_at(checkpoint->replies, checkpoint->reads + 1);
    checkpoint->time_ms = reply_time_ms(reply_at(checkpoint->replies, checkpoint->reads));
    checkpoint->offset = follower->uses_events ? 0 : strtoull(info_field(info, "master_repl_offset"), NULL, 10);
    return *info_field(info, "master_link_status") != 'd' ||
           problem_set(follower->target->problem, PROBLEM_SOURCE_DOWN,
                       "the source %s is a replica that has lost its primary, so it may lack writes; repair its "
                       "replication, or migrate from the primary",
                       source->address.name);
}

bool follower_reach_checkpoint(follower_t *follower, source_t *source, const checkpoint_t *checkpoint)
{
    target_t *target = follower->target;
    const redisReply *info = reply_at(checkpoint->replies, checkpoint->reads + 1);
    source->goal = checkpoint->offset;
    if (follower->uses_events ? !apply_events(follower, source, checkpoint->replies, checkpoint->reads + 2)
                              : !apply_until_goal(follower, source, info_field(info, "master_replid")))
        return false;
    source->time_ms = checkpoint->time_ms;
    source->synced_ms = checkpoint->asked_ms;
    if (follower->has_new_write)
        follower->last_write_ms = checkpoint->asked_ms;
    follower->has_new_write = false;

    /* Redis keeps a key during the millisecond of its expiry time, and Datacake does not. */
    return target->clock_ms == 0 || monotonic_ms() - target->clock_sent_ms < CLOCK_STEP_MS ||
           (target_hold_clock(target, sources_time_ms(follower->sources) - 1) && target_drain(target));
}

bool follower_catch_up(follower_t *follower, source_t *source)
{
    checkpoint_t checkpoint;
    link_queue(&source->link, WORDS(WORD("MULTI")));
    follower_queue_checkpoint(follower, source, 0, &checkpoint);
    const bool is_ok = follower_receive_checkpoint(follower, source, &checkpoint) &&
                       follower_reach_checkpoint(follower, source, &checkpoint);
    freeReplyObject(checkpoint.replies);
    return is_ok;
}

/* ---- Reports ----------------------------------------------------------------------------------------------------- */

/* Expiry times are absolute, so a clock offset shortens or extends every TTL. */
bool follower_check_clock(follower_t *follower, redis_link_t *source)
{
    redis_link_t *node = &follower->target->link;
    char text[500];
    const uint64_t started_ms = monotonic_ms();
    if (!link_call(source, WORDS(WORD("TIME"))))
        return false;
    link_queue(node, WORDS(WORD("TIME")));
    if (!link_next(node))
        return false;
    const int64_t ahead_ms = (int64_t)(reply_time_ms(node->reply) - reply_time_ms(source->reply));
    const uint64_t offset_ms = (uint64_t)llabs(ahead_ms);
    snprintf(
        text, sizeof(text),
        "the clock of Datacake is %.1f s %s the source %s, so keys will expire that much %s; synchronize the clocks",
        (double)offset_ms / 1000, ahead_ms > 0 ? "ahead of" : "behind", source->address->name,
        ahead_ms > 0 ? "earlier" : "later");
    if (node->reply->type == REDIS_REPLY_ARRAY && offset_ms > CLOCK_SKEW_MS + monotonic_ms() - started_ms)
        follower->warn(follower->arg, text);
    return true;
}

/* No replica can keep the source from counting it for this setting. */
void follower_check_min_replicas(follower_t *follower, const source_t *source)
{
    char text[500];
    snprintf(
        text, sizeof(text),
        "the source %s counts the migration for min-replicas-to-write, and so accepts writes with one real replica "
        "fewer; to avoid that, migrate from a replica",
        source->address.name);
    if (*info_field(source->link.reply, "min_slaves_good_slaves") != 0 && !follower->uses_events)
        follower->warn(follower->arg, text);
}

void follower_describe_lag(const follower_t *follower, uint64_t rate, char *out, size_t size)
{
    if (follower->uses_events) {
        size_t dirty = 0;
        for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
            dirty += json_object_size(follower->dirty[db]);
        snprintf(out, size, "%zu changed keys to copy, %llu writes/s", dirty, (unsigned long long)rate);
        return;
    }
    uint64_t bytes = 0;
    for (size_t i = 0; i < follower->sources->count; i++) {
        const source_t *source = &follower->sources->all[i];
        replica_status_t status;
        replica_wait(source->replica, 0, &status);
        bytes += (status.received > source->goal ? status.received : source->goal) - replica_position(source->replica);
    }
    snprintf(out, size, "lag %.1f s (%llu bytes), %llu writes/s",
             (double)(monotonic_ms() - sources_synced_ms(follower->sources)) / 1000, (unsigned long long)bytes,
             (unsigned long long)rate);
}
