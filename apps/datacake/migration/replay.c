#include "migration/replay.h"

#include "common/clock.h"
#include "migration/loader.h"

#include <assert.h>

#define EARLIEST_MS     1u
#define NAMES_MAX       1000u
#define RELATIVE_WORDS  12u /* A command with a relative TTL has fewer words than this. */
#define TTL_SECONDS_MAX (INT64_MAX / 2000)

#define IGNORED_COMMANDS "PING REPLCONF PUBLISH SPUBLISH"
#define USE_RDB          "load the files into Redis, run SAVE, and import dump.rdb"

static cake_slice_t word_at(resp_words_t command, size_t index)
{
    return index < command.count ? command.words[index] : WORD("");
}

static bool read_db(replay_t *replay, cake_slice_t word, unsigned *db)
{
    int64_t number = 0;
    if (!read_integer(word.data, word.len, &number) || number < 0)
        return problem_set(replay->target->problem, PROBLEM_FATAL,
                           "the append-only file %s is damaged, because %s is not a database; copy the file again",
                           replay->path, QUOTED(word));
    *db = number > UINT32_MAX ? UINT32_MAX : (unsigned)number;
    return true;
}

/* ---- The check --------------------------------------------------------------------------------------------------- */

static bool use_db(replay_t *replay, unsigned db)
{
    target_t *target = replay->target;
    if (!loader_check_db(target, db))
        return false;
    assert(db < CAKE_REDIS_DBS_MAX);
    replay->dbs |= 1u << db;
    return target_mode(target, db) == DB_CONSISTENT ||
           problem_set(
               target->problem, PROBLEM_FATAL,
               "an append-only file requires consistent databases, but database %u has the mode %s; " USE_CONSISTENT
               ", or " USE_RDB,
               db, db_mode_name(target_mode(target, db)), db, db);
}

/* SWAPDB, MOVE and COPY name databases in their arguments. */
static bool use_named_dbs(replay_t *replay, resp_words_t command)
{
    const cake_slice_t name = command.words[0];
    for (size_t i = 1; i < command.count && word_is_among(name, "SWAPDB MOVE COPY"); i++) {
        unsigned db = 0;
        const bool is_db = word_is_among(name, "COPY") ? i > 3 && word_is_among(command.words[i - 1], "DB")
                                                       : i == 2 || word_is_among(name, "SWAPDB");
        if (is_db && !(read_db(replay, command.words[i], &db) && use_db(replay, db)))
            return false;
    }
    return true;
}

static bool check_name(replay_t *replay, cake_slice_t name)
{
    target_t *target = replay->target;
    if (json_object_getn(replay->names, name.data, name.len) != NULL)
        return true;
    if (!link_call(&target->link, WORDS(WORD("COMMAND"), WORD("INFO"), name)))
        return false;
    if (reply_at(target->link.reply, 0)->type != REDIS_REPLY_ARRAY)
        return problem_set(target->problem, PROBLEM_FATAL,
                           "the append-only file %s has the command %s, which Datacake does not support; " USE_RDB,
                           replay->path, QUOTED(name));
    if (json_object_size(replay->names) < NAMES_MAX) /* A name that is not remembered is only looked up again. */
        (void)json_object_setn_new_nocheck(replay->names, name.data, name.len, json_true());
    return true;
}

static bool check_command(void *arg, resp_words_t command)
{
    replay_t *replay = arg;
    const cake_slice_t name = command.words[0];
    if (word_is_among(name, "SELECT"))
        return read_db(replay, word_at(command, 1), &replay->db);
    if (word_is_among(name, "FLUSHALL FLUSHDB " IGNORED_COMMANDS))
        return true;
    replay->has_libraries |= word_is_among(name, "FUNCTION");
    if (word_is_among(name, "FUNCTION SCRIPT"))
        return true;
    const cake_rdb_record_t key = {.name = word_at(command, 1), .db = replay->db};
    for (size_t i = 2; i < command.count && !word_is_among(name, "RESTORE"); i++)
        if (!loader_check_size(replay->target, &key, command.words[i].len))
            return false;
    return use_db(replay, replay->db) && use_named_dbs(replay, command) && check_name(replay, name);
}

static bool check_target_is_empty(replay_t *replay)
{
    target_t *target = replay->target;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const bool is_used = (replay->dbs >> db & 1) != 0;
        uint64_t keys = 0;
        if (target_mode(target, db) != DB_CONSISTENT || (is_used && replay->replaces))
            continue;
        if (!target_count_keys(target, db, &keys))
            return false;
        if (keys > 0)
            return problem_set(target->problem, PROBLEM_FATAL,
                               "an append-only file requires that all consistent databases are empty, but database %u "
                               "has %llu keys; %s" USE_RDB,
                               db, (unsigned long long)keys, is_used ? "add --replace to delete them, or " : "");
    }
    return true;
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

static bool flush_dbs(const replay_t *replay, uint32_t dbs)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        if (((replay->dbs & dbs) >> db & 1) != 0 && !target_flush(replay->target, db))
            return false;
    return true;
}

/* Returns the index of the word that is a relative TTL, or 0. Redis before version 7 logs some TTLs in this way. */
static size_t find_relative_ttl(resp_words_t command, int64_t *unit_ms)
{
    const cake_slice_t name = command.words[0];
    *unit_ms = word_is_among(name, "EXPIRE SETEX") ? 1000 : 1;
    if (command.count < 3 || command.count >= RELATIVE_WORDS)
        return 0;
    if (word_is_among(name, "EXPIRE PEXPIRE SETEX PSETEX"))
        return 2;
    for (size_t i = 3; i < command.count; i++) {
        if (word_is_among(command.words[i], "ABSTTL") && word_is_among(name, "RESTORE"))
            return 0;
        if (word_is_among(command.words[i], "EX PX") && word_is_among(name, "SET")) {
            *unit_ms = word_is_among(command.words[i], "EX") ? 1000 : 1;
            return i + 1;
        }
    }
    return word_is_among(name, "RESTORE") && !word_is_among(command.words[2], "0") ? 2 : 0;
}

/* Redis has accepted the command, so another attempt would meet the same difference, such as keys in several
 * slots on a node of version 0.4.0. */
static bool on_replayed(void *arg, target_reply_t *answered)
{
    target_t *target = arg;
    if (answered->reply->type != REDIS_REPLY_ERROR)
        return true;
    if (reply_has_code(answered->reply, "OOM NOPERM"))
        return link_refused(&target->link, answered->reply);
    const redisReply *command = target_reply_command(answered);
    return problem_set(target->problem, PROBLEM_FATAL,
                       "the node %s rejected %s %s in database %u (%.200s); to avoid the command, " USE_RDB,
                       target->link.address->name, reply_text(reply_at(command, 0)),
                       QUOTED(reply_bytes(reply_at(command, 1))), answered->db, answered->reply->str);
}

static bool write_replayed(const replay_t *replay, resp_words_t command)
{
    return target_send(replay->target, replay->db, command, on_replayed, replay->target);
}

/* A relative TTL would count from the import clock, so it is extended by the distance to the real time. */
static bool write_with_real_ttl(const replay_t *replay, resp_words_t command)
{
    cake_slice_t words[RELATIVE_WORDS];
    int64_t unit_ms = 1, ttl = 0;
    const size_t index = find_relative_ttl(command, &unit_ms);
    const cake_slice_t word = word_at(command, index);
    if (index == 0 || !read_integer(word.data, word.len, &ttl) || ttl <= 0 || ttl > TTL_SECONDS_MAX)
        return write_replayed(replay, command);
    memcpy(words, command.words, command.count * sizeof(*words));
    words[index] = NUMBER((uint64_t)ttl + (replay->now_ms - EARLIEST_MS) / (uint64_t)unit_ms);
    return write_replayed(replay, (resp_words_t){words, command.count});
}

/* The target may have the libraries already, for example from an import that has failed. */
static bool write_code(target_t *target, resp_words_t command)
{
    const cake_slice_t action = word_at(command, 1);
    const unsigned db = target_first_db(target, true);
    if (word_is_among(command.words[0], "SCRIPT"))
        return target_write(target, db, command);
    if (word_is_among(action, "LOAD"))
        return loader_add_library(target, command.words[command.count - 1]);
    if (word_is_among(action, "DELETE"))
        return loader_delete_library(target, word_at(command, 2));
    if (word_is_among(action, "RESTORE") && !word_is_among(word_at(command, 3), "FLUSH"))
        return target_write(target, db, WORDS(command.words[0], action, word_at(command, 2), WORD("REPLACE")));
    return target_write(target, db, command);
}

static bool write_command(void *arg, resp_words_t command)
{
    replay_t *replay = arg;
    const cake_slice_t name = command.words[0];
    if (word_is_among(name, "SELECT"))
        return read_db(replay, word_at(command, 1), &replay->db);
    if (word_is_among(name, IGNORED_COMMANDS))
        return true;
    replay->commands++;
    if (word_is_among(name, "FLUSHALL"))
        return flush_dbs(replay, UINT32_MAX);
    if (word_is_among(name, "FLUSHDB"))
        return replay->db >= CAKE_REDIS_DBS_MAX || flush_dbs(replay, 1u << replay->db);
    if (word_is_among(name, "FUNCTION SCRIPT"))
        return write_code(replay->target, command);
    return write_with_real_ttl(replay, command);
}

/* ---- The two passes ---------------------------------------------------------------------------------------------- */

static bool read_files(replay_t *replay, bool writes)
{
    uint64_t done = 0;
    for (size_t i = 0; i < replay->files->count; done += replay->files->files[i++].bytes) {
        const aof_file_t *file = &replay->files->files[i];
        snapshot_t snapshot = {.file = file->file,
                               .name = file->path,
                               .only_db = SNAPSHOT_ALL_DBS,
                               .progress = replay->progress,
                               .on_command = writes ? write_command : check_command,
                               .command_arg = replay,
                               .is_part = replay->files->has_manifest,
                               .end = file->bytes,
                               .earlier_bytes = done,
                               .commands = &replay->commands};
        replay->db = 0;
        replay->path = file->path;
        if (file->bytes > 0 && !(writes ? snapshot_load : snapshot_check)(&snapshot, replay->target))
            return false;
        if (file->bytes == 0 && strstr(file->path, ".base.rdb") != NULL)
            return problem_set(replay->target->problem, PROBLEM_FATAL,
                               "%s is truncated to 0 bytes; copy the append-only directory again", file->path);
        replay->has_libraries |= snapshot.libraries > 0;
        for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
            if ((snapshot.dbs >> db & 1) != 0 && !use_db(replay, db))
                return false;
    }
    return true;
}

static bool hold_clock(replay_t *replay)
{
    target_t *target = replay->target;
    return target_hold_clock(target, EARLIEST_MS) && target_drain(target) &&
           (target->clock_ms != 0 ||
            problem_set(target->problem, PROBLEM_FATAL,
                        "the node %s did not pause expiry, which an append-only file requires; use a consistent "
                        "database and a user with the right admin, or " USE_RDB,
                        target->link.address->name));
}

static bool write_files(replay_t *replay)
{
    target_t *target = replay->target;
    replay->has_written = true;
    replay->now_ms = wall_ms();
    if (!flush_dbs(replay, UINT32_MAX) || !read_files(replay, true))
        return false;
    const bool was_held = target->clock_ms != 0;
    if (!target_hold_clock(target, 0) || !target_drain(target))
        return false;
    if (!was_held || target->has_clock_lapsed)
        return problem_set(target->problem, PROBLEM_FATAL, "the import has stalled, so keys may have expired early");
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        if ((replay->dbs >> db & 1) != 0 && !target_count_keys(target, db, &replay->keys))
            return false;
    return true;
}

bool replay_run(replay_t *replay)
{
    replay->names = json_object();
    const bool is_ok = (replay->names != NULL || problem_no_memory(replay->target->problem)) &&
                       read_files(replay, false) && check_target_is_empty(replay) && hold_clock(replay) &&
                       write_files(replay);
    json_decref(replay->names);
    return is_ok;
}
