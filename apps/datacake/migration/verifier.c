#include "migration/verifier.h"

#include "common/clock.h"
#include "migration/fingerprint.h"
#include "migration/loader.h"

#include <stdio.h>
#include <stdlib.h>

#define HORIZON_MS        3000u
#define HYLL_PREFIX_BYTES 12u
#define DIRTY_PAGE        2000u
#define LARGE_KEY_BYTES   (UINT64_C(64) << 20) /* A DUMP of a larger key would block the source for too long. */

/* This struct holds one key during a comparison. */
typedef struct compared_key {
    value_form_t source_form;
    bool needs_copy;
} compared_key_t;

/* These keys of one database are read at the same checkpoint. */
typedef struct key_batch {
    unsigned db;
    const probed_key_t *keys;
    size_t count;
    compared_key_t *states;
    probed_key_t *target_keys; /* These are the keys that are not dirty, with their types in the target. */
    redisReply *source_replies;
} key_batch_t;

void verifier_free(verifier_t *verifier)
{
    page_free(&verifier->page);
    json_decref(verifier->libraries);
}

static problem_t *verifier_problem(const verifier_t *verifier)
{
    return verifier->follower->target->problem;
}

/* ---- One batch --------------------------------------------------------------------------------------------------- */

static bool batch_read_source(verifier_t *verifier, key_batch_t *batch)
{
    follower_t *follower = verifier->follower;
    link_queue(follower->source, WORDS(WORD("MULTI")));
    for (size_t i = 0; i < batch->count; i++) {
        const probed_key_t *key = &batch->keys[i];
        const bool is_large = key->bytes > LARGE_KEY_BYTES && !follower_is_dirty(follower, batch->db, key->name);
        batch->states[i].source_form = is_large ? VALUE_LENGTH : VALUE_DUMP;
        key_queue_read(follower->source, key, verifier->is_source_old ? "PTTL" : "PEXPIRETIME",
                       batch->states[i].source_form);
    }
    return follower_checkpoint(follower, 2 * batch->count, &batch->source_replies);
}

static uint64_t source_expiry(const verifier_t *verifier, const key_batch_t *batch, size_t index)
{
    const long long number = reply_at(batch->source_replies, 2 * index)->integer;
    return number < 0 ? 0 : (uint64_t)number + (verifier->is_source_old ? verifier->follower->source_ms : 0);
}

static value_form_t target_form(const verifier_t *verifier, const key_batch_t *batch, size_t index)
{
    if (batch->states[index].source_form == VALUE_LENGTH)
        return VALUE_LENGTH;
    return target_mode(verifier->follower->target, batch->db) == DB_CONSISTENT ? VALUE_DUMP : VALUE_ELEMENTS;
}

/* Queues the reads of the keys that are not dirty. The migration is the only writer, so they need no transaction. */
static bool batch_ask_target(verifier_t *verifier, key_batch_t *batch)
{
    target_t *target = verifier->follower->target;
    memcpy(batch->target_keys, batch->keys, batch->count * sizeof(*batch->keys));
    if (!target_select(target, batch->db) || (target_mode(target, batch->db) != DB_CONSISTENT &&
                                              !keys_probe(&target->link, batch->target_keys, batch->count, false)))
        return false;
    for (size_t i = 0; i < batch->count; i++) {
        const value_form_t form = target_form(verifier, batch, i);
        batch->states[i].needs_copy = follower_is_dirty(verifier->follower, batch->db, batch->keys[i].name);
        if (!batch->states[i].needs_copy)
            key_queue_read(&target->link, form == VALUE_LENGTH ? &batch->keys[i] : &batch->target_keys[i],
                           "PEXPIRETIME", form);
    }
    return true;
}

static bool key_undecodable(const verifier_t *verifier, const key_batch_t *batch, size_t index, int err)
{
    return problem_set(verifier_problem(verifier), PROBLEM_FATAL,
                       "cannot decode the dump of key %s in database %u: %s; check that the key is not of a module's "
                       "type, and that all nodes run the version of this command",
                       QUOTED(batch->keys[index].name), batch->db, cake_strerror(err));
}

/* Consumers change a stream, and PFCOUNT changes the cached count of a HyperLogLog, without a keyspace event. The mark
 * of a HyperLogLog is near the start of its dump, even if the dump is compressed. */
static bool key_changes_silently(const verifier_t *verifier, const key_batch_t *batch, size_t index)
{
    const cake_slice_t dump = reply_bytes(reply_at(batch->source_replies, 2 * index + 1));
    const cake_rdb_type_t type = batch->keys[index].type;
    return verifier->follower->uses_events &&
           (type == CAKE_RDB_STREAM ||
            (type == CAKE_RDB_STRING &&
             memmem(dump.data, dump.len < HYLL_PREFIX_BYTES ? dump.len : HYLL_PREFIX_BYTES, "HYLL", 4) != NULL));
}

static bool key_compare(verifier_t *verifier, key_batch_t *batch, size_t index)
{
    redis_link_t *link = &verifier->follower->target->link;
    compared_key_t *state = &batch->states[index];
    fingerprint_t ours, theirs;
    if (!link_next(link))
        return false;
    const long long expires_ms = link->reply->integer;
    if (!link_next(link))
        return false;
    if (reply_has_code(link->reply, "NOPERM"))
        return link_refused(link, link->reply);
    const uint64_t now_ms = wall_ms(), source_ms = verifier->follower->source_ms;
    const uint64_t horizon_ms = (now_ms > source_ms ? now_ms : source_ms) + HORIZON_MS;
    int err = fingerprint_value(link->reply, target_form(verifier, batch, index), batch->target_keys[index].type,
                                horizon_ms, &ours);
    if (err == 0)
        err = fingerprint_value(reply_at(batch->source_replies, 2 * index + 1), state->source_form,
                                batch->keys[index].type, horizon_ms, &theirs);
    if (err != 0)
        return key_undecodable(verifier, batch, index, err);
    ours.expires_ms = expires_ms > 0 ? (uint64_t)expires_ms : 0;
    theirs.expires_ms = source_expiry(verifier, batch, index);
    verifier->large += state->source_form == VALUE_LENGTH;
    state->needs_copy = !fingerprints_match(&ours, &theirs, horizon_ms);
    if (state->needs_copy && !key_changes_silently(verifier, batch, index)) {
        verifier->differences++;
        snprintf(verifier->difference, sizeof(verifier->difference), "key %s in database %u",
                 QUOTED(batch->keys[index].name), batch->db);
    }
    return true;
}

/* A key of which only the length has been read becomes dirty, so a later batch reads its dump. */
static bool key_copy(verifier_t *verifier, const key_batch_t *batch, size_t index, loader_t *loader)
{
    const redisReply *dump = reply_at(batch->source_replies, 2 * index + 1);
    cake_rdb_record_t key = {.kind = CAKE_RDB_KEY,
                             .name = batch->keys[index].name,
                             .db = batch->db,
                             .expires_ms = source_expiry(verifier, batch, index)};
    if (batch->states[index].source_form == VALUE_LENGTH) {
        follower_mark_dirty(verifier->follower, key.db, key.name);
        return true;
    }
    follower_mark_clean(verifier->follower, key.db, key.name);
    if (dump->type == REDIS_REPLY_NIL)
        return loader_delete(loader->target, key.db, key.name);
    const int err = cake_rdb_dump_type(reply_bytes(dump), &key.type);
    if (err == 0 && key.type == CAKE_RDB_STREAM && verifier->follower->uses_events)
        follower_note_stream(verifier->follower, key.db, key.name);
    return err != 0 ? key_undecodable(verifier, batch, index, err) : loader_restore(loader, &key, reply_bytes(dump));
}

static bool batch_reconcile(verifier_t *verifier, key_batch_t *batch)
{
    loader_t loader = {.target = verifier->follower->target};
    bool is_ok = batch_read_source(verifier, batch) && batch_ask_target(verifier, batch);
    for (size_t i = 0; i < batch->count && is_ok; i++)
        is_ok = batch->states[i].needs_copy || key_compare(verifier, batch, i);
    for (size_t i = 0; i < batch->count && is_ok; i++)
        is_ok = !batch->states[i].needs_copy || key_copy(verifier, batch, i, &loader);
    is_ok = is_ok && loader_flush(&loader);
    loader_free(&loader);
    return is_ok && target_drain(loader.target);
}

/* Reconciles the next batch of a page. The source must have selected the database. */
static bool page_reconcile_batch(verifier_t *verifier, unsigned db, key_page_t *page)
{
    key_batch_t batch = {.db = db, .keys = page->keys + page->next, .count = page_batch_size(page)};
    batch.states = calloc(batch.count + 1, sizeof(*batch.states));
    batch.target_keys = calloc(batch.count + 1, sizeof(*batch.target_keys));
    const bool is_ok = batch.states != NULL && batch.target_keys != NULL
                           ? batch_reconcile(verifier, &batch)
                           : problem_no_memory(verifier_problem(verifier));
    page->next += batch.count;
    freeReplyObject(batch.source_replies);
    free(batch.target_keys);
    free(batch.states);
    return is_ok;
}

static bool source_select(const verifier_t *verifier, unsigned db)
{
    return link_call(verifier->follower->source, WORDS(WORD("SELECT"), NUMBER(db)));
}

/* ---- Dirty keys, function libraries and consumer groups ---------------------------------------------------------- */

/* The names point into the set of dirty keys, so a name is invalid as soon as its key is clean. The page therefore gets
 * its own copy of the names. */
static bool page_from_dirty(key_page_t *page, json_t *dirty, problem_t *problem)
{
    const size_t count = json_object_size(dirty) < DIRTY_PAGE ? json_object_size(dirty) : DIRTY_PAGE;
    text_t names = TEXT_INIT(0);
    void *entry = json_object_iter(dirty);
    resp_add_header(&names, count);
    for (size_t i = 0; i < count; i++, entry = json_object_iter_next(dirty, entry))
        resp_add_word(&names, (cake_slice_t){json_object_iter_key(entry), json_object_iter_key_len(entry)});
    redisReply *array = names.failed ? NULL : resp_decode((cake_slice_t){names.data, names.len});
    text_free(&names);
    return array == NULL ? problem_no_memory(problem) : page_fill(page, array, array, problem);
}

static bool copy_dirty_keys(verifier_t *verifier)
{
    follower_t *follower = verifier->follower;
    key_page_t page = {0};
    unsigned db = verifier->next_dirty_db;
    while (json_object_size(follower->dirty[db]) == 0)
        db = (db + 1) % CAKE_REDIS_DBS_MAX;
    verifier->next_dirty_db = (db + 1) % CAKE_REDIS_DBS_MAX;
    bool is_ok = page_from_dirty(&page, follower->dirty[db], verifier_problem(verifier)) &&
                 source_select(verifier, db) && keys_probe(follower->source, page.keys, page.count, true);
    while (is_ok && page.next < page.count)
        is_ok = page_reconcile_batch(verifier, db, &page);
    page_free(&page);
    return is_ok;
}

/* Deletes the libraries that an earlier call has copied, and then loads the current libraries of the source. */
static bool copy_libraries(verifier_t *verifier)
{
    follower_t *follower = verifier->follower;
    redis_link_t *source = follower->source;
    if (verifier->libraries == NULL && (verifier->libraries = json_object()) == NULL)
        return problem_no_memory(verifier_problem(verifier));
    link_queue(source, WORDS(WORD("FUNCTION"), WORD("LIST"), WORD("WITHCODE")));
    if (!(follower->uses_events ? link_next : link_expect)(source))
        return false;
    if (source->reply->type == REDIS_REPLY_ERROR)
        follower->warn(follower->arg, "the source forbids FUNCTION LIST, so function libraries are not copied");
    if (source->reply->elements > 0 && json_object_size(verifier->libraries) == 0)
        follower->warn(follower->arg, LOADER_LIBRARY_WARNING);
    for (void *entry; (entry = json_object_iter(verifier->libraries)) != NULL;) {
        if (!loader_delete_library(follower->target, WORD(json_object_iter_key(entry))) ||
            !target_drain(follower->target))
            return false;
        json_object_del(verifier->libraries, json_object_iter_key(entry));
    }
    for (size_t i = 0; i < source->reply->elements; i++) {
        const redisReply *library = reply_at(source->reply, i);
        const char *name = reply_text(reply_field(library, "library_name"));
        if (json_object_set_new_nocheck(verifier->libraries, name, json_true()) != 0)
            return problem_no_memory(verifier_problem(verifier));
        if (!loader_add_library(follower->target, reply_bytes(reply_field(library, "library_code"))))
            return false;
    }
    return target_drain(follower->target);
}

/* A stream that has been deleted since gives an error, which has no elements. */
static bool copy_group_counters(verifier_t *verifier, unsigned db, cake_slice_t key)
{
    redis_link_t *source = verifier->follower->source;
    link_queue(source, WORDS(WORD("XINFO"), WORD("GROUPS"), key));
    bool is_ok = link_next(source);
    for (size_t i = 0; is_ok && i < source->reply->elements; i++) {
        const redisReply *group = reply_at(source->reply, i), *entries_read = reply_field(group, "entries-read");
        if (entries_read->type == REDIS_REPLY_INTEGER && entries_read->integer >= 0)
            is_ok = target_write(verifier->follower->target, db,
                                 WORDS(WORD("XGROUP"), WORD("SETID"), key, reply_bytes(reply_field(group, "name")),
                                       reply_bytes(reply_field(group, "last-delivered-id")), WORD("ENTRIESREAD"),
                                       NUMBER((uint64_t)entries_read->integer)));
    }
    return is_ok;
}

bool verifier_copy_group_counters(verifier_t *verifier)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        json_t *streams = verifier->follower->consumed[db];
        if (streams != NULL && !source_select(verifier, db))
            return false;
        for (void *entry = json_object_iter(streams); entry != NULL; entry = json_object_iter_next(streams, entry))
            if (!copy_group_counters(verifier, db,
                                     (cake_slice_t){json_object_iter_key(entry), json_object_iter_key_len(entry)}))
                return false;
    }
    return true;
}

/* ---- The pass ---------------------------------------------------------------------------------------------------- */

/* Begins to scan the first used database whose number is at least `db`. */
static void pass_begin_db(verifier_t *verifier, unsigned db)
{
    while (db < CAKE_REDIS_DBS_MAX && (verifier->follower->used_dbs >> db & 1) == 0)
        db++;
    verifier->stage = db < CAKE_REDIS_DBS_MAX ? PASS_SOURCE_KEYS : PASS_DONE;
    verifier->db = db;
    verifier->cursor = 0;
    verifier->is_scan_over = false;
    page_free(&verifier->page);
}

void verifier_begin_pass(verifier_t *verifier)
{
    verifier->checked = verifier->searched = verifier->large = verifier->differences = 0;
    pass_begin_db(verifier, 0);
}

/* The scan of the source has covered the keys that the source has, so only the other keys stay in the page. */
static bool page_keep_unknown(redis_link_t *source, key_page_t *page)
{
    size_t kept = 0;
    for (size_t i = 0; i < page->count; i++)
        link_queue(source, WORDS(WORD("EXISTS"), page->keys[i].name));
    for (size_t i = 0; i < page->count; i++) {
        if (!link_expect(source))
            return false;
        if (source->reply->integer == 0)
            page->keys[kept++] = page->keys[i];
    }
    page->count = kept;
    return true;
}

static bool pass_read_page(verifier_t *verifier)
{
    follower_t *follower = verifier->follower;
    key_page_t *page = &verifier->page;
    bool is_ok = false;
    if (verifier->stage == PASS_SOURCE_KEYS) {
        is_ok = keys_scan(follower->source, &verifier->cursor, WORD("*"), page) &&
                keys_probe(follower->source, page->keys, page->count, true);
        verifier->checked += page->count;
    } else {
        is_ok = target_select(follower->target, verifier->db) &&
                keys_scan(&follower->target->link, &verifier->cursor, WORD("*"), page);
        verifier->searched += page->count;
        is_ok = is_ok && page_keep_unknown(follower->source, page);
    }
    verifier->is_scan_over = verifier->cursor == 0;
    return is_ok;
}

static bool pass_continue(verifier_t *verifier)
{
    key_page_t *page = &verifier->page;
    if (!source_select(verifier, verifier->db) || (page->next == page->count && !pass_read_page(verifier)) ||
        !page_reconcile_batch(verifier, verifier->db, page))
        return false;
    if (page->next < page->count || !verifier->is_scan_over)
        return true;
    if (verifier->stage == PASS_SOURCE_KEYS)
        verifier->stage = PASS_TARGET_KEYS;
    else
        pass_begin_db(verifier, verifier->db + 1);
    return true;
}

bool verifier_step(verifier_t *verifier)
{
    follower_t *follower = verifier->follower;
    redisReply *replies = NULL;
    if (follower->needs_libraries && !verifier->is_source_old && !copy_libraries(verifier))
        return false;
    follower->needs_libraries = false;
    if (follower->dirty_bytes > 0 && !copy_dirty_keys(verifier))
        return false;
    if (verifier->stage != PASS_DONE)
        return pass_continue(verifier);
    link_queue(follower->source, WORDS(WORD("MULTI")));
    const bool is_ok = follower_checkpoint(follower, 0, &replies);
    freeReplyObject(replies);
    return is_ok;
}
