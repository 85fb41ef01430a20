#include "migration/loader.h"

#include <stdio.h>

#include <datacake/redis.h>

#include "common/clock.h"
#include "redis_client/redis_types.h"

#include <datacake/registers.h>

#define ARGUMENTS_MAX   1000u
#define ARGUMENTS_BYTES (64u << 10)
#define MERGING_KEY_MAX 450u /* A key may have this many bytes in the modes data, cache and strong. */

/* RESTORE is used up to these sizes. Streams have a high limit, because commands cannot recreate all of their state. */
#define DUMP_BYTES        (256u << 10)
#define STREAM_DUMP_BYTES (32u << 20)

void loader_free(loader_t *loader)
{
    text_free(&loader->elements.bytes);
    text_free(&loader->strings.bytes);
    text_free(&loader->group);
    text_free(&loader->staged);
    sorter_free(&loader->members);
    sorter_free(&loader->small_keys);
}

static int as_error(bool has_succeeded)
{
    return has_succeeded ? 0 : CAKE_ECANCELED;
}

/* ---- What the target can hold ------------------------------------------------------------------------------------ */

bool loader_check_db(target_t *target, uint64_t db)
{
    if (db >= CAKE_REDIS_DBS_MAX)
        return problem_set(target->problem, PROBLEM_FATAL,
                           "database %llu is in use, but Datacake has only the databases 0 to %u; move its keys to an "
                           "unused database in Redis, for example with SWAPDB",
                           (unsigned long long)db, CAKE_REDIS_DBS_MAX - 1);
    return target_mode(target, db) != DB_MISSING ||
           problem_set(target->problem, PROBLEM_FATAL,
                       "database %u is in use, but the node does not have it or the user may not access it; start the "
                       "nodes with --redis-db '*=consistent'",
                       (unsigned)db);
}

static bool reject_for_mode(target_t *target, const cake_rdb_record_t *key, const char *reason)
{
    return problem_set(
        target->problem, PROBLEM_FATAL, "key %s in database %u %s, which the mode %s does not support; " USE_CONSISTENT,
        QUOTED(key->name), key->db, reason, db_mode_name(target_mode(target, key->db)), key->db, key->db);
}

static bool key_check(target_t *target, const cake_rdb_record_t *key)
{
    const db_mode_t mode = target_mode(target, key->db);
    if (mode == DB_CONSISTENT)
        return true;
    if (!loader_check_db(target, key->db))
        return false;
    if (key->type == CAKE_RDB_STREAM)
        return reject_for_mode(target, key, "is a stream");
    if (key->type != CAKE_RDB_STRING && mode == DB_STRONG)
        return reject_for_mode(target, key, "is a collection");
    if (key->name.len == 0 && mode == DB_STRONG)
        return reject_for_mode(target, key, "has an empty name");
    return key->name.len <= MERGING_KEY_MAX || reject_for_mode(target, key, "has a name of more than 450 bytes");
}

bool loader_check_size(target_t *target, const cake_rdb_record_t *key, size_t len)
{
    if (len > CAKE_REGISTER_VALUE_MAX && target_mode(target, key->db) == DB_STRONG)
        return reject_for_mode(target, key, "has a value of more than 1 MiB");
    return len <= target->value_max ||
           problem_set(target->problem, PROBLEM_FATAL,
                       "key %s in database %u has a value of %zu bytes, but the node accepts at most %llu; raise "
                       "--max-value-mib with datacake config set max-value-mib N, or leave the key out",
                       QUOTED(key->name), key->db, len, (unsigned long long)target->value_max);
}

static bool element_check(target_t *target, const cake_rdb_record_t *key, const cake_rdb_element_t *element)
{
    if (!loader_check_size(target, key, element->value.len))
        return false;
    return element->expires_ms == 0 || target_mode(target, key->db) == DB_CONSISTENT ||
           reject_for_mode(target, key, "has a field with a TTL");
}

static int on_checked_element(void *arg, const cake_rdb_element_t *element)
{
    const loader_t *loader = arg;
    loader->size->elements++;
    loader->size->bytes += element->kind == CAKE_RDB_ITEM ? element->name.len + element->value.len : 0;
    for (size_t i = 0; i < element->field_count; i++) /* Entries can share the names of their fields. */
        loader->size->bytes += element->fields[2 * i + 1].len;
    return as_error(element_check(loader->target, loader->key, element));
}

int loader_check(target_t *target, cake_rdb_reader_t *reader, const cake_rdb_record_t *key, data_size_t *size)
{
    loader_t loader = {.target = target, .key = key, .size = size};
    size->keys++;
    size->bytes += key->name.len;
    return key_check(target, key) ? cake_rdb_read_value(reader, on_checked_element, &loader) : CAKE_ECANCELED;
}

/* ---- Variadic commands ------------------------------------------------------------------------------------------- */

static void arguments_add(argument_list_t *list, cake_slice_t word)
{
    resp_add_word(&list->bytes, word);
    list->count++;
}

static bool arguments_are_full(const argument_list_t *list)
{
    return list->count >= ARGUMENTS_MAX || list->bytes.len >= ARGUMENTS_BYTES;
}

static bool on_creation_reply(void *arg, target_reply_t *answered)
{
    loader_t *loader = arg;
    const bool exists = answered->reply->type == REDIS_REPLY_NIL || reply_has_code(answered->reply, "BUSYKEY");
    loader->kept += exists;
    loader->is_kept = exists;
    return exists || target_require_success(loader->target, answered);
}

/* A client has probably replaced a key whose first command has succeeded, but only the user can know that. */
static bool on_continuation_reply(void *arg, target_reply_t *answered)
{
    const loader_t *loader = arg;
    if (!loader->is_kept && reply_has_code(answered->reply, "BUSYKEY"))
        return problem_set(loader->target->problem, PROBLEM_FATAL, "key %s was replaced while it was being restored",
                           QUOTED(reply_bytes(reply_at(target_reply_command(answered), 1))));
    return reply_has_code(answered->reply, "BUSYKEY") || target_require_success(loader->target, answered);
}

/* The node refuses all commands for a key that a client has created, and only the first one counts that key. */
static target_reply_fn next_reply_fn(loader_t *loader)
{
    const bool is_first = !loader->has_begun;
    loader->has_begun = true;
    return !loader->is_backdated ? NULL : is_first ? on_creation_reply : on_continuation_reply;
}

/* Queues a command that consists of `head` and the arguments, and empties the list. */
static bool arguments_flush(loader_t *loader, argument_list_t *list, resp_words_t head)
{
    target_t *target = loader->target;
    if (list->count == 0)
        return true;
    text_t *out = target_begin(target, list->db);
    if (out == NULL)
        return false;
    resp_add_header(out, head.count + list->count);
    for (size_t i = 0; i < head.count; i++)
        resp_add_word(out, head.words[i]);
    text_append(out, list->bytes.data, list->bytes.len);
    out->failed |= list->bytes.failed;
    text_clear(&list->bytes);
    list->count = 0;
    return target_end(target, next_reply_fn(loader), loader);
}

static bool elements_flush(loader_t *loader)
{
    const cake_rdb_record_t *key = loader->key;
    loader->elements.db = key->db;
    return arguments_flush(loader, &loader->elements, WORDS(WORD(redis_types[key->type].add_command), key->name));
}

/* ---- Keys that are written with one command ---------------------------------------------------------------------- */

static bool whole_key_send(target_t *target, unsigned db, const sorted_item_t *key)
{
    if (key->is_dump)
        return target_write(
            target, db,
            WORDS(WORD("RESTORE"), key->name, NUMBER(key->expires_ms), key->value, WORD("REPLACE"), WORD("ABSTTL")));
    if (key->expires_ms != 0)
        return target_write(target, db,
                            WORDS(WORD("SET"), key->name, key->value, WORD("PXAT"), NUMBER(key->expires_ms)));
    return target_write(target, db, WORDS(WORD("SET"), key->name, key->value));
}

static bool whole_key_create(loader_t *loader, unsigned db, const sorted_item_t *key)
{
    const cake_slice_t expiry = NUMBER(key->expires_ms);
    const cake_slice_t set[] = {WORD("SET"), key->name, key->value, WORD("NX"), WORD("PXAT"), expiry};
    const cake_slice_t restore[] = {WORD("RESTORE"), key->name, expiry, key->value, WORD("ABSTTL")};
    const resp_words_t command =
        key->is_dump ? (resp_words_t){restore, 5} : (resp_words_t){set, key->expires_ms == 0 ? 4 : 6};
    return target_send(loader->target, db, command, on_creation_reply, loader);
}

static bool strings_flush(loader_t *loader)
{
    return arguments_flush(loader, &loader->strings, WORDS(WORD("MSET")));
}

static bool small_key_send(loader_t *loader, const sorted_item_t *key)
{
    if (key->is_dump || key->expires_ms != 0)
        return whole_key_send(loader->target, loader->strings.db, key);
    arguments_add(&loader->strings, key->name);
    arguments_add(&loader->strings, key->value);
    return !arguments_are_full(&loader->strings) || strings_flush(loader);
}

bool loader_flush(loader_t *loader)
{
    sorter_sort(&loader->small_keys);
    for (size_t i = 0; i < loader->small_keys.count; i++)
        if (!small_key_send(loader, loader->small_keys.items[i]))
            return false;
    sorter_clear(&loader->small_keys);
    return strings_flush(loader);
}

/* Only consistent databases use MSET, because a key in another mode may be a strong key, which must be alone. */
static bool whole_key_write(loader_t *loader, const cake_rdb_record_t *key, cake_slice_t value, bool is_dump)
{
    const sorted_item_t item = {key->name, value, key->expires_ms, is_dump};
    if (loader->keeps_existing && (loader->is_backdated || target_mode(loader->target, key->db) != DB_DATA))
        return whole_key_create(loader, key->db, &item);
    if (target_mode(loader->target, key->db) != DB_CONSISTENT || key->name.len + value.len > SORTER_ITEM_MAX)
        return whole_key_send(loader->target, key->db, &item);
    if ((loader->strings.db != key->db || sorter_is_full(&loader->small_keys)) && !loader_flush(loader))
        return false;
    loader->strings.db = key->db;
    return sorter_add(&loader->small_keys, &item) || problem_no_memory(loader->target->problem);
}

/* ---- Collections ------------------------------------------------------------------------------------------------- */

static bool item_send(loader_t *loader, cake_slice_t name, cake_slice_t value, double score)
{
    const cake_rdb_type_t type = loader->key->type;
    char text[SCORE_TEXT_MAX];
    if (type == CAKE_RDB_ZSET)
        arguments_add(&loader->elements, WORD(score_text(score, text)));
    if (type != CAKE_RDB_LIST)
        arguments_add(&loader->elements, name);
    if (type == CAKE_RDB_LIST || type == CAKE_RDB_HASH)
        arguments_add(&loader->elements, value);
    return !arguments_are_full(&loader->elements) || elements_flush(loader);
}

static bool members_flush(loader_t *loader)
{
    sorter_sort(&loader->members);
    for (size_t i = 0; i < loader->members.count; i++)
        if (!item_send(loader, loader->members.items[i]->name, loader->members.items[i]->value, 0))
            return false;
    sorter_clear(&loader->members);
    return true;
}

/* Lists and sorted sets are in order already. */
static bool item_write(loader_t *loader, const cake_rdb_element_t *item)
{
    const cake_rdb_record_t *key = loader->key;
    if (item->expires_ms != 0)
        return target_write(loader->target, key->db,
                            WORDS(WORD("HSETEX"), key->name, WORD("PXAT"), NUMBER(item->expires_ms), WORD("FIELDS"),
                                  WORD("1"), item->name, item->value));
    if (key->type == CAKE_RDB_LIST || key->type == CAKE_RDB_ZSET || item->name.len + item->value.len > SORTER_ITEM_MAX)
        return item_send(loader, item->name, item->value, item->score);
    if (sorter_is_full(&loader->members) && !members_flush(loader))
        return false;
    return sorter_add(&loader->members, &(sorted_item_t){.name = item->name, .value = item->value}) ||
           problem_no_memory(loader->target->problem);
}

/* ---- Streams ----------------------------------------------------------------------------------------------------- */

#define ID_TEXT_MAX (2 * NUMBER_TEXT_MAX + 2)
#define ID(id)      id_word((char[ID_TEXT_MAX]){0}, (id))

static cake_slice_t id_word(char text[ID_TEXT_MAX], cake_rdb_id_t id)
{
    snprintf(text, ID_TEXT_MAX, "%llu-%llu", (unsigned long long)id.ms, (unsigned long long)id.seq);
    return WORD(text);
}

static bool entry_write(loader_t *loader, const cake_rdb_element_t *entry)
{
    arguments_add(&loader->elements, ID(entry->id));
    for (size_t i = 0; i < 2 * entry->field_count; i++)
        arguments_add(&loader->elements, entry->fields[i]);
    loader->has_entries = true;
    return elements_flush(loader);
}

/* XSETID requires the stream to exist. A temporary group creates a stream without entries. */
static bool stream_state_write(loader_t *loader, const cake_rdb_element_t *state)
{
    const cake_rdb_record_t *key = loader->key;
    target_t *target = loader->target;
    const cake_slice_t group = WORD("import");
    if (!loader->has_entries &&
        (!target_write(target, key->db,
                       WORDS(WORD("XGROUP"), WORD("CREATE"), key->name, group, WORD("0"), WORD("MKSTREAM"))) ||
         !target_write(target, key->db, WORDS(WORD("XGROUP"), WORD("DESTROY"), key->name, group))))
        return false;
    return target_write(target, key->db,
                        WORDS(WORD("XSETID"), key->name, ID(state->id), WORD("ENTRIESADDED"),
                              NUMBER(state->entries_added), WORD("MAXDELETEDID"), ID(state->max_deleted_id)));
}

static bool group_write(loader_t *loader, const cake_rdb_element_t *group)
{
    const cake_slice_t entries_read =
        group->entries_read == CAKE_RDB_UNKNOWN ? WORD("-1") : NUMBER(group->entries_read);
    text_clear(&loader->group);
    text_append(&loader->group, group->name.data, group->name.len);
    if (loader->group.failed)
        return problem_no_memory(loader->target->problem);
    return target_write(loader->target, loader->key->db,
                        WORDS(WORD("XGROUP"), WORD("CREATE"), loader->key->name, group->name, ID(group->id),
                              WORD("ENTRIESREAD"), entries_read));
}

/* XCLAIM claims nothing if the entry has been deleted from the stream. */
static bool on_claim_reply(void *arg, target_reply_t *answered)
{
    target_t *target = arg;
    if (answered->reply->type == REDIS_REPLY_ERROR)
        return link_refused(&target->link, answered->reply);
    if (answered->reply->elements > 0)
        return true;
    const redisReply *command = target_reply_command(answered);
    return problem_set(
        target->problem, PROBLEM_FATAL,
        "the large stream %s in database %u has the deleted entry %s pending in group %s; acknowledge such "
        "entries in Redis with XACK or XAUTOCLAIM",
        QUOTED(reply_bytes(reply_at(command, 1))), answered->db, reply_text(reply_at(command, 5)),
        QUOTED(reply_bytes(reply_at(command, 2))));
}

static bool pending_write(loader_t *loader, cake_slice_t group, const cake_rdb_element_t *pending)
{
    return target_send(loader->target, loader->key->db,
                       WORDS(WORD("XCLAIM"), loader->key->name, group, pending->name, WORD("0"), ID(pending->id),
                             WORD("TIME"), NUMBER(pending->delivered_ms), WORD("RETRYCOUNT"),
                             NUMBER(pending->deliveries), WORD("FORCE"),
                             WORD(loader->is_restoring ? "RESTORING" : "JUSTID")),
                       on_claim_reply, loader->target);
}

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

static bool element_write(loader_t *loader, const cake_rdb_element_t *element)
{
    const cake_rdb_record_t *key = loader->key;
    const cake_slice_t group = {loader->group.data, loader->group.len};
    switch (element->kind) {
    case CAKE_RDB_ITEM:
        return key->type == CAKE_RDB_STRING ? whole_key_write(loader, key, element->value, false)
                                            : item_write(loader, element);
    case CAKE_RDB_ENTRY:
        return entry_write(loader, element);
    case CAKE_RDB_STREAM_STATE:
        return stream_state_write(loader, element);
    case CAKE_RDB_GROUP:
        return group_write(loader, element);
    case CAKE_RDB_CONSUMER:
        return target_write(loader->target, key->db,
                            WORDS(WORD("XGROUP"), WORD("CREATECONSUMER"), key->name, group, element->name));
    case CAKE_RDB_PENDING:
        return pending_write(loader, group, element);
    }
    return true;
}

static int on_element(void *arg, const cake_rdb_element_t *element)
{
    loader_t *loader = arg;
    loader->length += element->kind == CAKE_RDB_ITEM || element->kind == CAKE_RDB_ENTRY;
    loader->expiring_fields += element->kind == CAKE_RDB_ITEM && element->expires_ms != 0;
    return as_error(element_check(loader->target, loader->key, element) && element_write(loader, element));
}

static bool key_begin(loader_t *loader, const cake_rdb_record_t *key)
{
    loader->key = key;
    loader->has_begun = loader->has_entries = false;
    loader->length = loader->expiring_fields = 0;
    return key_check(loader->target, key) && (key->type == CAKE_RDB_STRING || loader->is_backdated ||
                                              target_write(loader->target, key->db, WORDS(WORD("DEL"), key->name)));
}

static bool key_end(loader_t *loader)
{
    const cake_rdb_record_t *key = loader->key;
    if (key->type == CAKE_RDB_STRING)
        return true;
    return members_flush(loader) && elements_flush(loader) &&
           (key->expires_ms == 0 ||
            target_send(loader->target, key->db, WORDS(WORD("PEXPIREAT"), key->name, NUMBER(key->expires_ms)),
                        next_reply_fn(loader), loader));
}

static int elements_read(loader_t *loader, cake_rdb_reader_t *reader, const cake_rdb_record_t *key)
{
    const int err = key_begin(loader, key) ? cake_rdb_read_value(reader, on_element, loader) : CAKE_ECANCELED;
    return err != 0 ? err : as_error(key_end(loader));
}

/* The name is in the slot of the key. A repeated run chooses the same name, and deletes a remnant. */
static void name_staged_key(text_t *staged, cake_slice_t name)
{
    const unsigned slot = cake_redis_slot(name);
    char tag[NUMBER_TEXT_MAX] = "0";
    for (unsigned number = 1; cake_redis_slot(WORD(tag)) != slot; number++)
        snprintf(tag, sizeof tag, "%u", number);
    text_printf(staged, "datacake-restore:{%s}:", tag);
    text_append(staged, name.data, name.len);
}

/* The temporary key is gone if the key has expired meanwhile. */
static bool has_expired(const cake_rdb_record_t *key)
{
    return key->expires_ms != 0 && key->expires_ms <= wall_ms();
}

static bool on_renamed(void *arg, target_reply_t *answered)
{
    loader_t *loader = arg;
    const redisReply *reply = answered->reply;
    loader->kept += reply->type == REDIS_REPLY_INTEGER && reply->integer == 0;
    const bool is_gone = reply_has_code(reply, "ERR") && strstr(reply_text(reply), "no such key") != NULL;
    return (is_gone && has_expired(loader->key)) || target_require_success(loader->target, answered);
}

/* Later elements create the temporary key again after an eviction, and another restore may use the same name. */
static bool on_staged_length(void *arg, target_reply_t *answered)
{
    const loader_t *loader = arg;
    const uint64_t length = (uint64_t)answered->reply->integer;
    if (!target_require_success(loader->target, answered))
        return false;
    return (length <= loader->length && length + loader->expiring_fields >= loader->length) ||
           (length == 0 && has_expired(loader->key)) ||
           problem_set(loader->target->problem, PROBLEM_FATAL,
                       "the temporary key %s has %llu of its %llu elements, because it was evicted or changed; raise "
                       "maxmemory, and run one restore at a time",
                       QUOTED(loader->key->name), (unsigned long long)length, (unsigned long long)loader->length);
}

/* The key keeps its old value unless all elements have been written. */
static int staged_read(loader_t *loader, cake_rdb_reader_t *reader, const cake_rdb_record_t *key)
{
    target_t *target = loader->target;
    cake_rdb_record_t staged = *key;
    name_staged_key(&loader->staged, key->name);
    if (loader->staged.failed)
        return CAKE_ENOMEM;
    staged.name = (cake_slice_t){loader->staged.data, loader->staged.len};
    int err = elements_read(loader, reader, &staged);
    if (err == 0)
        err = as_error(target_send(target, key->db, WORDS(WORD(redis_types[key->type].length_command), staged.name),
                                   on_staged_length, loader) &&
                       target_drain(target) &&
                       target_send(target, key->db,
                                   WORDS(WORD(loader->keeps_existing ? "RENAMENX" : "RENAME"), staged.name, key->name),
                                   on_renamed, loader) &&
                       loader_delete(target, key->db, staged.name) && target_drain(target));
    loader->staged_db = key->db;
    loader->key = NULL;
    if (err == 0)
        text_clear(&loader->staged);
    return err;
}

int loader_delete_staged(target_t *target, const cake_rdb_record_t *key)
{
    text_t staged = TEXT_INIT(0);
    name_staged_key(&staged, key->name);
    const cake_slice_t name = {staged.data, staged.len};
    const int err = staged.failed ? CAKE_ENOMEM : as_error(loader_delete(target, key->db, name));
    text_free(&staged);
    return err;
}

void loader_abandon(loader_t *loader)
{
    const cake_slice_t name = {loader->staged.data, loader->staged.len};
    if (name.len > 0 && !loader->staged.failed)
        (void)(target_reconnect(loader->target) && loader_delete(loader->target, loader->staged_db, name) &&
               target_drain(loader->target));
}

/* Returns the size up to which a value is sent with RESTORE. */
static size_t dump_limit(const loader_t *loader, const cake_rdb_record_t *key)
{
    if (target_mode(loader->target, key->db) != DB_CONSISTENT || key->type == CAKE_RDB_STRING)
        return 0;
    return key->type == CAKE_RDB_STREAM ? STREAM_DUMP_BYTES
           : loader->atomic_bytes != 0  ? loader->atomic_bytes
                                        : DUMP_BYTES;
}

int loader_read(loader_t *loader, cake_rdb_reader_t *reader, const cake_rdb_record_t *key)
{
    const size_t limit = dump_limit(loader, key);
    cake_slice_t dump = {0};
    int err = limit == 0 ? 0 : cake_rdb_read_dump(reader, limit, &dump);
    if (err != 0)
        return err;
    if (dump.len > 0)
        return as_error(whole_key_write(loader, key, dump, true));
    const bool is_staged = limit != 0 && loader->atomic_bytes != 0 && !loader->is_restoring;
    return is_staged ? staged_read(loader, reader, key) : elements_read(loader, reader, key);
}

bool loader_restore(loader_t *loader, const cake_rdb_record_t *key, cake_slice_t dump)
{
    if (dump.len <= dump_limit(loader, key))
        return whole_key_write(loader, key, dump, true);
    const int err = key_begin(loader, key) ? cake_rdb_dump_visit(dump, NULL, on_element, loader) : CAKE_ECANCELED;
    if (err != 0 && err != CAKE_ECANCELED)
        return problem_set(loader->target->problem, PROBLEM_FATAL, "cannot decode key %s in database %u: %s",
                           QUOTED(key->name), key->db, cake_strerror(err));
    return err == 0 && key_end(loader);
}

bool loader_delete(target_t *target, unsigned db, cake_slice_t name)
{
    return (name.len > MERGING_KEY_MAX && target_mode(target, db) != DB_CONSISTENT) ||
           target_write(target, db, WORDS(WORD("DEL"), name));
}

/* ---- Function libraries ------------------------------------------------------------------------------------------ */

static bool libraries_change(target_t *target, resp_words_t command, target_reply_fn on_reply)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        if (target_holds_functions(target, db) && !target_send(target, db, command, on_reply, target))
            return false;
    return true;
}

bool loader_add_library(target_t *target, cake_slice_t code)
{
    return libraries_change(target, WORDS(WORD("FUNCTION"), WORD("LOAD"), WORD("REPLACE"), code), NULL);
}

static bool on_library_deleted(void *arg, target_reply_t *answered)
{
    target_t *target = arg;
    return answered->reply->type != REDIS_REPLY_ERROR || reply_has_code(answered->reply, "ERR") ||
           link_refused(&target->link, answered->reply);
}

bool loader_delete_library(target_t *target, cake_slice_t name)
{
    return libraries_change(target, WORDS(WORD("FUNCTION"), WORD("DELETE"), name), on_library_deleted);
}
