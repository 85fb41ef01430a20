#include "migration/verifier.h"

#include "common/clock.h"
#include "redis_client/fingerprint.h"
#include "migration/loader.h"

#include <stdio.h>
#include <stdlib.h>

#define HORIZON_MS        3000u
#define HYLL_PREFIX_BYTES 12u
#define DIRTY_PAGE        2000u
#define PASS_LAG_MS       100u /* During a pass, a source gets an extra checkpoint after this long without one. */
#define LARGE_KEY_BYTES   (UINT64_C(64) << 20) /* A DUMP of a larger key would block the source for too long. */

/* This struct holds one key during a comparison. */
typedef struct compared_key {
    value_form_t source_form;
    bool needs_copy;
    const checkpoint_t *checkpoint;
    size_t first_reply; /* The expiry time and the value begin at this index in the replies of the checkpoint. */
} compared_key_t;

/* These keys of one database and one source are read together. */
typedef struct key_batch {
    source_t *source;
    unsigned db;
    const probed_key_t *keys;
    size_t count;
    compared_key_t *states;
    probed_key_t *target_keys; /* These are the keys that are not dirty, with their types in the target. */
    checkpoint_t *checkpoints;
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
    redis_link_t *link = &batch->source->link;
    const size_t keys_per_checkpoint = follower->sources->layout != NULL ? 1 : batch->count;
    for (size_t i = 0; i < batch->count; i++) {
        const probed_key_t *key = &batch->keys[i];
        const bool is_large = key->bytes > LARGE_KEY_BYTES && !follower_is_dirty(follower, batch->db, key->name);
        checkpoint_t *checkpoint = &batch->checkpoints[i / keys_per_checkpoint];
        batch->states[i] = (compared_key_t){.source_form = is_large ? VALUE_LENGTH : VALUE_DUMP,
                                            .checkpoint = checkpoint,
                                            .first_reply = 2 * (i % keys_per_checkpoint)};
        if (i % keys_per_checkpoint == 0)
            link_queue(link, WORDS(WORD("MULTI")));
        key_queue_read(link, key, follower->sources->is_old ? "PTTL" : "PEXPIRETIME", batch->states[i].source_form);
        if ((i + 1) % keys_per_checkpoint == 0)
            follower_queue_checkpoint(follower, batch->source, 2 * keys_per_checkpoint, checkpoint);
    }
    for (size_t i = 0; i * keys_per_checkpoint < batch->count; i++)
        if (!follower_receive_checkpoint(follower, batch->source, &batch->checkpoints[i]))
            return false;
    return true;
}

static uint64_t source_expiry(const verifier_t *verifier, const key_batch_t *batch, size_t index)
{
    const compared_key_t *state = &batch->states[index];
    const long long number = reply_at(state->checkpoint->replies, state->first_reply)->integer;
    return number < 0 ? 0 : (uint64_t)number + (verifier->follower->sources->is_old ? state->checkpoint->time_ms : 0);
}

static const redisReply *source_value(const key_batch_t *batch, size_t index)
{
    return reply_at(batch->states[index].checkpoint->replies, batch->states[index].first_reply + 1);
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
    const cake_slice_t dump = reply_bytes(source_value(batch, index));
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
    const uint64_t now_ms = wall_ms(), source_ms = state->checkpoint->time_ms;
    const uint64_t horizon_ms = (now_ms > source_ms ? now_ms : source_ms) + HORIZON_MS;
    int err = fingerprint_value(link->reply, target_form(verifier, batch, index), batch->target_keys[index].type,
                                horizon_ms, &ours);
    if (err == 0)
        err = fingerprint_value(source_value(batch, index), state->source_form, batch->keys[index].type, horizon_ms,
                                &theirs);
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
    const redisReply *dump = source_value(batch, index);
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

/* All keys of the batch must have been read at the same offset. */
static bool batch_reconcile(verifier_t *verifier, key_batch_t *batch)
{
    loader_t loader = {.target = verifier->follower->target};
    bool is_ok =
        follower_reach_checkpoint(verifier->follower, batch->source, batch->states[batch->count - 1].checkpoint) &&
        batch_ask_target(verifier, batch);
    for (size_t i = 0; i < batch->count && is_ok; i++)
        is_ok = batch->states[i].needs_copy || key_compare(verifier, batch, i);
    for (size_t i = 0; i < batch->count && is_ok; i++)
        is_ok = !batch->states[i].needs_copy || key_copy(verifier, batch, i, &loader);
    is_ok = is_ok && loader_flush(&loader);
    loader_free(&loader);
    return is_ok && target_drain(loader.target);
}

static bool batch_reconcile_by_offset(verifier_t *verifier, const key_batch_t *batch)
{
    for (size_t first = 0, end = 0; first < batch->count; first = end) {
        while (end < batch->count && batch->states[end].checkpoint->offset == batch->states[first].checkpoint->offset)
            end++;
        key_batch_t part = *batch;
        part.keys += first;
        part.states += first;
        part.count = end - first;
        if (!batch_reconcile(verifier, &part))
            return false;
    }
    return true;
}

/* Reconciles the next batch of a page. The source must own the keys, and must have selected the database. */
static bool page_reconcile_batch(verifier_t *verifier, source_t *source, unsigned db, key_page_t *page)
{
    key_batch_t batch = {.source = source, .db = db, .keys = page->keys + page->next, .count = page_batch_size(page)};
    batch.states = calloc(batch.count + 1, sizeof(*batch.states));
    batch.target_keys = calloc(batch.count + 1, sizeof(*batch.target_keys));
    batch.checkpoints = calloc(batch.count + 1, sizeof(*batch.checkpoints));
    const bool is_ok = batch.states != NULL && batch.target_keys != NULL && batch.checkpoints != NULL
                           ? batch_read_source(verifier, &batch) && batch_reconcile_by_offset(verifier, &batch)
                           : problem_no_memory(verifier_problem(verifier));
    page->next += batch.count;
    for (size_t i = 0; batch.checkpoints != NULL && i < batch.count; i++)
        freeReplyObject(batch.checkpoints[i].replies);
    free(batch.checkpoints);
    free(batch.target_keys);
    free(batch.states);
    return is_ok;
}

static bool source_select(source_t *source, unsigned db)
{
    return link_call(&source->link, WORDS(WORD("SELECT"), NUMBER(db)));
}

/* Prepares keys of one source for page_reconcile_batch, and may remove keys from the page. */
typedef bool (*page_prepare_fn)(redis_link_t *source, key_page_t *page);

/* Reconciles all keys of a page, each with the source that owns the key. */
static bool page_reconcile(verifier_t *verifier, unsigned db, const key_page_t *page, page_prepare_fn prepare)
{
    const sources_t *sources = verifier->follower->sources;
    key_page_t part = {.keys = calloc(page->count + 1, sizeof(*part.keys))};
    bool is_ok = part.keys != NULL || problem_no_memory(verifier_problem(verifier));
    for (source_t *source = sources->all; part.keys != NULL && is_ok && source < sources->all + sources->count;
         source++) {
        part.count = part.next = 0;
        for (size_t i = 0; i < page->count; i++)
            if (sources_owner(sources, page->keys[i].name) == source)
                part.keys[part.count++] = page->keys[i];
        is_ok = part.count == 0 || (source_select(source, db) && prepare(&source->link, &part));
        while (is_ok && part.next < part.count)
            is_ok = page_reconcile_batch(verifier, source, db, &part);
    }
    page_free(&part);
    return is_ok;
}

static bool page_probe(redis_link_t *source, key_page_t *page)
{
    return keys_probe(source, page->keys, page->count, true);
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
    const bool is_ok = page_from_dirty(&page, follower->dirty[db], verifier_problem(verifier)) &&
                       page_reconcile(verifier, db, &page, page_probe);
    page_free(&page);
    return is_ok;
}

/* Each primary of a cluster has its own libraries, so several primaries may have the same name. */
static bool copy_library(verifier_t *verifier, const redisReply *library)
{
    follower_t *follower = verifier->follower;
    const char *name = reply_text(reply_field(library, "library_name"));
    const redisReply *code = reply_field(library, "library_code");
    const char *copied = json_string_value(json_object_get(verifier->libraries, name));
    if (copied == NULL)
        return json_object_set_new_nocheck(verifier->libraries, name, json_string_nocheck(reply_text(code))) == 0
                   ? loader_add_library(follower->target, reply_bytes(code))
                   : problem_no_memory(verifier_problem(verifier));
    char message[300];
    snprintf(message, sizeof(message),
             "the primaries have different code for the function library %s, and only one version is copied; load the "
             "same version on all primaries",
             QUOTED(WORD(name)));
    if (strcmp(copied, reply_text(code)) != 0)
        follower->warn(follower->arg, message);
    return true;
}

/* Deletes the libraries that an earlier call has copied, and then loads the current libraries of the sources. */
static bool copy_libraries(verifier_t *verifier)
{
    follower_t *follower = verifier->follower;
    if (verifier->libraries == NULL && (verifier->libraries = json_object()) == NULL)
        return problem_no_memory(verifier_problem(verifier));
    const bool had_libraries = json_object_size(verifier->libraries) > 0;
    for (size_t i = 0; i < follower->sources->count; i++) {
        redis_link_t *source = &follower->sources->all[i].link;
        link_queue(source, WORDS(WORD("FUNCTION"), WORD("LIST"), WORD("WITHCODE")));
        if (!(follower->uses_events ? link_next : link_expect)(source))
            return false;
        if (source->reply->type == REDIS_REPLY_ERROR)
            follower->warn(follower->arg, "the source forbids FUNCTION LIST, so function libraries are not copied");
    }
    for (void *entry; (entry = json_object_iter(verifier->libraries)) != NULL;) {
        if (!loader_delete_library(follower->target, WORD(json_object_iter_key(entry))) ||
            !target_drain(follower->target))
            return false;
        json_object_del(verifier->libraries, json_object_iter_key(entry));
    }
    for (size_t i = 0; i < follower->sources->count; i++) {
        const redisReply *libraries = follower->sources->all[i].link.reply;
        for (size_t k = 0; k < libraries->elements; k++)
            if (!copy_library(verifier, reply_at(libraries, k)))
                return false;
    }
    if (!had_libraries && json_object_size(verifier->libraries) > 0)
        follower->warn(follower->arg, LOADER_LIBRARY_WARNING);
    return target_drain(follower->target);
}

/* A stream that has been deleted since gives an error, which has no elements. */
static bool copy_group_counters(verifier_t *verifier, unsigned db, cake_slice_t key)
{
    redis_link_t *source = &sources_owner(verifier->follower->sources, key)->link;
    link_queue(source, WORDS(WORD("SELECT"), NUMBER(db)));
    link_queue(source, WORDS(WORD("XINFO"), WORD("GROUPS"), key));
    bool is_ok = link_expect(source) && link_next(source);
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
    verifier->source = 0;
    verifier->cursor = 0;
    verifier->position = (inventory_position_t){0};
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
    return page_filter(source, page, false);
}

static bool pass_continue_in_source(verifier_t *verifier)
{
    const sources_t *sources = verifier->follower->sources;
    source_t *source = &sources->all[verifier->source];
    key_page_t *page = &verifier->page;
    if (!source_select(source, verifier->db))
        return false;
    if (page->next == page->count) {
        if (!keys_scan(&source->link, &verifier->cursor, WORD("*"), page) || !page_probe(&source->link, page))
            return false;
        verifier->checked += page->count;
    }
    if (!page_reconcile_batch(verifier, source, verifier->db, page))
        return false;
    if (page->next == page->count && verifier->cursor == 0 && ++verifier->source == sources->count)
        verifier->stage = PASS_TARGET_KEYS;
    return true;
}

static bool pass_continue_in_target(verifier_t *verifier)
{
    target_t *target = verifier->follower->target;
    if (!inventory_next(target, verifier->db, &verifier->position, &verifier->page) ||
        !page_reconcile(verifier, verifier->db, &verifier->page, page_keep_unknown))
        return false;
    verifier->searched += verifier->page.count;
    if (verifier->position.is_at_end)
        pass_begin_db(verifier, verifier->db + 1);
    return true;
}

bool verifier_step(verifier_t *verifier)
{
    follower_t *follower = verifier->follower;
    const sources_t *sources = follower->sources;
    if (follower->needs_libraries && !sources->is_old && !copy_libraries(verifier))
        return false;
    follower->needs_libraries = false;
    if (follower->dirty_bytes > 0 && !copy_dirty_keys(verifier))
        return false;
    if (verifier->stage != PASS_DONE &&
        !(verifier->stage == PASS_SOURCE_KEYS ? pass_continue_in_source : pass_continue_in_target)(verifier))
        return false;
    for (source_t *source = sources->all; source < sources->all + sources->count; source++)
        if ((verifier->stage == PASS_DONE || monotonic_ms() - source->synced_ms >= PASS_LAG_MS) &&
            !follower_catch_up(follower, source))
            return false;
    return verifier->stage != PASS_DONE || sources_check_layout(follower->sources);
}
