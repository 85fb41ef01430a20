/* Strings. A string that has been incremented consists of a document and a counter, and its value is their sum. */
#include "base/quick_hash.h"
#include "store/reading/read.h"
#include "types/encoding/element.h"
#include "types/engine/counter.h"
#include "types/engine/engine.h"
#include "types/engine/evictor.h"
#include "types/engine/reclaimer.h"

#define LARGE_STRING (64u << 10)

/* Every Redis command first reads its key as a string, whatever the type of the key is. */
static void note_use(const cake__txn_t *txn, cake_slice_t key)
{
    if (!txn->db->is_off_loop && txn->db->evictor != NULL && !txn->is_only_looking)
        cake__evictor_used(txn->db, key);
}

/* Returns the directory entry of the key if it learns of every document before a read could find that document. A disk
 * has a write before the directory learns of it, and the evictor may read while another transaction is uncommitted. */
static cake__directory_entry_t *entry_for_document(const cake__txn_t *txn, cake_slice_t key)
{
    const bool is_exact = txn->has_directory && txn->db->has_one_type_per_key && cake__db_reads_on_loop(txn->db) &&
                          !txn->ignores_ranks && txn->copy == NULL;
    return is_exact ? cake__directory_find(&txn->db->directory, key) : NULL;
}

/* Collections and most counters have no document, so their entries remember that the search has failed. */
static bool find_document(cake__txn_t *txn, cake_slice_t key, cake__found_t *out)
{
    cake__directory_entry_t *entry = entry_for_document(txn, key);
    cake__record_key_t room;
    cake_slice_t document;
    if ((entry != NULL && entry->lacks_document) || !cake__document_of(key, &room, &document))
        return false;
    const bool is_found = cake__txn_get(txn, document, out);
    if (entry != NULL && !is_found)
        entry->lacks_document = txn->err == 0 && !cake__txn_deletes(txn, document);
    return is_found;
}

void cake__string_get_document(cake__txn_t *txn, cake_slice_t key, cake__string_t *out)
{
    note_use(txn, key);
    out->has_document = find_document(txn, key, &out->document);
    out->exists = out->has_document;
    out->text = out->exists ? out->document.value : cake__slice("", 0);
    out->expires_ms = out->exists ? out->document.expires_ms : 0;
    out->counted = 0;
}

void cake__string_get_for_counter(cake__txn_t *txn, cake_slice_t key, cake__string_t *out)
{
    out->has_document = false;
    if (cake__reclaimer_has_one_type_per_key(txn->db->reclaimer))
        cake__string_get_document(txn, key, out);
}

/* A string with a document has the document's TTL, and the lease of its shares only repeats that TTL. After a race the
 * two can differ until conflicts.c has corrected the lease. A lease that the document has outlived is ignored. */
static void prefer_document_ttl(cake__parts_t *shares, const cake__string_t *string)
{
    if (!shares->is_expired || !string->has_document || string->document.hlc >= shares->lease.until)
        return;
    shares->current = shares->final;
    shares->expires_ms = shares->lease.ends_ms;
    shares->is_expired = false;
}

bool cake__string_find_shares(cake__txn_t *txn, cake_slice_t key, const cake__string_t *string, cake__parts_t *out)
{
    if (!cake__parts_are_left(txn, CAKE__KEY_STRING, key, out))
        return false;
    prefer_document_ttl(out, string);
    return true;
}

/* Increments are invisible if the document is not a number. */
static void include_counter(cake__string_t *string, const cake__counter_t *counter)
{
    const cake_slice_t *base = string->has_document ? &string->document.value : NULL;
    if (!counter->has_value || !cake__number_plus(base, counter->sum, string->number, &string->text))
        return;
    string->expires_ms = string->has_document ? string->expires_ms : counter->parts->expires_ms;
    string->counted = cake__counter_written(counter);
    string->exists = true;
}

/* Returns false if the string certainly has no shares. */
static bool add_counter(cake__txn_t *txn, cake_slice_t key, cake__string_t *string)
{
    cake__parts_t shares;
    cake__counter_t counter;
    if (!cake__string_find_shares(txn, key, string, &shares))
        return false;
    cake__counter_open(&counter, &shares, NULL);
    include_counter(string, &counter);
    cake__counter_free(&counter);
    return true;
}

void cake__string_add_counter(cake__txn_t *txn, cake_slice_t key, cake__string_t *string)
{
    (void)add_counter(txn, key, string);
}

/* One write can replace both the document and the shares. If that write commits between the two reads, they give the
 * old document without its increments, which is a value that nobody wrote. The caller then has to read both again. */
static bool has_document_changed(cake__txn_t *txn, cake_slice_t key, const cake__string_t *string)
{
    const size_t held = txn->read_count;
    cake__found_t again;
    if (!cake__txn_sees_commits(txn))
        return false;
    const cake_hlc_t version = find_document(txn, key, &again) ? again.version : 0;
    cake__txn_release_to(txn, held);
    return txn->err == 0 && version != (string->has_document ? string->document.version : 0);
}

void cake__merging_string_get(cake__txn_t *txn, cake_slice_t key, cake__string_t *out)
{
    do
        cake__string_get_document(txn, key, out);
    while (add_counter(txn, key, out) && has_document_changed(txn, key, out));
}

/* A visit has to hash a long key, which costs more than copying a small value. */
static bool may_visit_stored(const cake__txn_t *txn, cake_slice_t key, cake__record_key_t *room, cake_slice_t *document)
{
    cake__directory_entry_t *entry;
    return txn->has_directory && !txn->borrows_rows && txn->db->directory.has_large_strings && txn->err == 0 &&
           cake__db_lookup(txn, key, &entry) == 0 && cake__document_of(key, room, document) &&
           cake__map_get(&txn->by_key, *document) == NULL;
}

bool cake__string_visit(cake__txn_t *txn, cake_slice_t key, cake__text_fn fn, void *arg)
{
    cake__record_key_t room;
    cake_slice_t document;
    const cake__directory_entry_t *entry = entry_for_document(txn, key);
    if (entry != NULL && entry->lacks_document && (entry->has & CAKE__HAS_PARTS(CAKE__KEY_STRING)) == 0) {
        note_use(txn, key);
        return false;
    }
    if (may_visit_stored(txn, key, &room, &document)) {
        note_use(txn, key);
        const int err = cake__store_visit(txn->store, txn->db->name, document, txn->now_ms, fn, arg);
        cake__txn_fail(txn, err == CAKE_ENOTFOUND ? 0 : err);
        return err == 0;
    }
    const size_t held = txn->read_count;
    cake__string_t string;
    cake__string_get(txn, key, &string);
    if (string.exists)
        fn(arg, string.text, string.expires_ms);
    if (txn->has_directory && string.text.len >= LARGE_STRING)
        txn->db->directory.has_large_strings = true;
    cake__txn_release_to(txn, held);
    return string.exists;
}

void cake__merging_string_set(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    cake__record_key_t room;
    cake_slice_t document;
    if (!cake__document_of(key, &room, &document))
        cake__refuse_key(txn);
    cake__txn_put_value(txn, document, value, expires_ms);
    cake__key_replace_parts(txn, key, expires_ms);
}

void cake__string_flush_counter(const cake__string_t *string, cake__counter_t *counter)
{
    if (counter->changed == NULL)
        return;
    if (string->has_document && string->document.expires_ms != 0)
        cake__parts_copy_expiry(counter->parts, string->document.expires_ms);
    else if (string->has_document || (counter->is_new && !cake__parts_are_in_transit(counter->parts)))
        cake__parts_forget_expiry(counter->parts);
    cake__counter_flush(counter);
}

void cake__string_remove_counter(cake__txn_t *txn, cake_slice_t key, bool is_replaced, uint64_t expires_ms)
{
    cake__parts_t parts;
    cake__counter_t counter;
    if (!cake__parts_are_left(txn, CAKE__KEY_STRING, key, &parts))
        return;
    cake__counter_open(&counter, &parts, NULL);
    if (is_replaced || !cake__counter_delete_with_ttl(&counter)) {
        cake__counter_reset(&counter);
        if (counter.has_value || parts.expires_ms != 0)
            cake__parts_set_expiry(&parts, expires_ms);
    }
    cake__counter_free(&counter);
}

cake__added_t cake__string_add_in_place(cake__txn_t *txn, cake_slice_t key, cake__string_t *string, int64_t by,
                                        int64_t *sum)
{
    cake__added_t added = cake__number_add(string->exists ? &string->text : NULL, by, sum);
    if (added == CAKE__ADDED && cake__number_plus(NULL, *sum, string->number, &string->text))
        cake__string_set(txn, key, string->text, string->expires_ms);
    return added;
}

/* Reads a string for an increment. Returns false if the transaction has failed. Otherwise the caller frees the
 * counter. */
static bool open_number(cake__txn_t *txn, cake_slice_t key, cake__string_t *string, cake__parts_t *shares,
                        cake__counter_t *counter)
{
    for (;;) {
        cake__string_get_document(txn, key, string);
        if (!cake__parts_open(txn, CAKE__KEY_STRING, key, shares))
            return false;
        prefer_document_ttl(shares, string);
        if (txn->count > 0) /* A pipeline of increments scans the stored shares once, unless a SET arrives meanwhile. */
            shares->snapshot_id =
                (cake__quick_hash(key) ^ cake__mix64(string->has_document ? string->document.version : 0)) | 1;
        cake__counter_open(counter, shares, NULL);
        if (!cake__parts_have_shares(shares) || !has_document_changed(txn, key, string))
            return true;
        cake__counter_free(counter);
    }
}

cake__added_t cake__merging_string_add(cake__txn_t *txn, cake_slice_t key, int64_t by, int64_t *sum)
{
    cake__string_t string;
    cake__parts_t shares;
    cake__counter_t counter;
    *sum = 0;
    if (txn->copy != NULL) {
        cake__string_get_document(txn, key, &string);
        return cake__string_add_in_place(txn, key, &string, by, sum);
    }
    if (!open_number(txn, key, &string, &shares, &counter))
        return CAKE__ADDED;
    include_counter(&string, &counter);
    cake__added_t added = cake__number_add(string.exists ? &string.text : NULL, by, sum);
    if (added == CAKE__ADDED && !cake__counter_add(&counter, by))
        added = cake__string_add_in_place(txn, key, &string, by, sum);
    cake__string_flush_counter(&string, &counter);
    cake__counter_free(&counter);
    return added;
}
