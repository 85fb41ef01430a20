/* Resolves concurrent writes that have left a Redis key with two types or two TTLs.
 *
 * The type that was written last wins, and the other types are deleted, so they can never reappear. For example, node 1
 * runs SET k v at time 10, and node 2 runs HSET k f 1 at time 20. Both nodes end up with the hash. With the times
 * swapped, both end up with the string. A SET or DEL also deletes all older elements of the winning type.
 *
 * Only a process that has written one of the conflicting records acts. Programs may keep a document and a collection
 * under the same key in a keyspace that is not a Redis database, and serving that keyspace must not delete either. */
#include "types/engine/counter.h"
#include "types/engine/elements.h"
#include "types/engine/reclaimer.h"

#define EXAMINED_MAX 8192u /* The newest record of a larger collection is estimated from this many records. */

/* This struct describes the live records of one type of the key. */
typedef struct {
    cake__parts_t parts;
    const cake__conflict_t *conflict;
    cake_hlc_t oldest, newest; /* Both are 0 if the key has no value of this type. */
    bool is_ours;
    bool follows_document; /* The writer of the document, or of its delete, has put an element afterward. */
} contender_t;

static void count_record(contender_t *contender, cake_hlc_t written, cake_dot_t dot)
{
    contender->oldest = contender->newest == 0 ? written : cake__min_u64(contender->oldest, written);
    contender->newest = cake__max_u64(contender->newest, written);
    contender->is_ours |= dot.actor == contender->conflict->actor;
}

static bool on_element_record(void *arg, const cake__found_t *found)
{
    contender_t *contender = arg;
    const cake__conflict_t *conflict = contender->conflict;
    if (found->hlc < contender->parts.current.written || found->hlc == CAKE__PENDING)
        return true;
    count_record(contender, found->hlc, found->dot);
    contender->follows_document |= found->dot.actor == conflict->document_actor &&
                                   found->hlc > conflict->document_version && !cake__is_element_share(found->key);
    return true;
}

static void examine_collection(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, contender_t *contender)
{
    cake__parts_t *parts = &contender->parts;
    if (!cake__parts_find(txn, kind, key, parts) || !cake__elements_exist(parts))
        return;
    const cake__range_t range = {.prefix = cake__record_bytes(&parts->prefix), .most = EXAMINED_MAX, .keys_only = true};
    cake__txn_scan(txn, &range, NULL, on_element_record, contender);
}

/* The lease of a string's shares must repeat the TTL of its document, which may have expired before it arrived here.
 *
 * Suppose that node 1 runs SET k 5 EX 10, DEL k and INCR k, and that node 2 receives the DEL last. Node 2 must not give
 * the new key the old TTL. Only a writer of the shares knows that no DEL is missing, so it alone adds a lease
 * immediately. The other nodes leave that to a compaction, which waits until the shares are causally stable. */
static void align_lease(const cake__string_t *string, contender_t *shares, cake__conflict_t *conflict)
{
    cake__parts_t *parts = &shares->parts;
    const uint64_t expired_ms = shares->conflict->document_expires_ms;
    if (string->has_document && string->document.expires_ms == 0) {
        /* A newer lease stays, because it may follow a delete of the document that has not arrived here yet. */
        if (parts->expires_ms != 0 && parts->lease_record.hlc < string->document.version)
            cake__parts_forget_expiry(parts);
    } else if (string->has_document) {
        /* A node that is catching up can have a lease without the TTL change of the document that came with it. */
        bool may_be_ahead = cake__parts_have_lease(parts) && parts->lease_record.hlc > string->document.version &&
                            parts->lease_record.dot.actor != shares->conflict->actor;
        if (shares->newest != 0 && parts->expires_ms == 0 && !shares->is_ours && parts->txn->writes_format_2)
            conflict->to_compact |= CAKE__HAS_PARTS(CAKE__KEY_STRING);
        else if ((shares->newest != 0 || parts->expires_ms != 0) && !may_be_ahead)
            cake__parts_copy_expiry(parts, string->document.expires_ms);
    } else if (expired_ms == CAKE__GONE_MS) {
        /* Another type has replaced the document, on a node that had not seen the later increments. They replace that
         * type in turn, and form a new key. An expired document can look the same, so only the copy's writer acts. */
        if (parts->expires_ms != 0 && parts->lease.is_copy && parts->lease_record.dot.actor == shares->conflict->actor)
            cake__parts_forget_expiry(parts);
    } else if (expired_ms > CAKE__GONE_MS && cake__txn_is_over(parts->txn, expired_ms) && !parts->is_expired) {
        const cake_hlc_t expired = cake_hlc_from_parts(expired_ms, 0);
        bool is_lease_older = parts->expires_ms == 0 || parts->lease_record.hlc < expired;
        if (shares->newest != 0 && shares->oldest < expired && is_lease_older && parts->txn->writes_format_2)
            cake__parts_set_past_expiry(parts, expired_ms);
    }
}

static void examine_counter(const cake__counter_t *counter, contender_t *contender)
{
    for (size_t i = 0; counter->has_value && i < counter->shares.count; i++) {
        const cake__share_t *share = counter->shares.items[i];
        bool counts = cake__share_has_remainder(share) || cake__share_has_setting(share);
        if (counts && !cake__share_is_dropped(share, &counter->parts->current) && share->written != CAKE__PENDING)
            count_record(contender, share->written, share->dot);
    }
}

static void delete_string(const cake__string_t *string, cake__counter_t *counter)
{
    if (string->has_document)
        cake__txn_delete_version(counter->parts->txn, string->document.key, string->document.version);
    cake__counter_reset(counter);
    cake__parts_forget_expiry(counter->parts);
}

/* The resets keep the deleted increments from counting again if their writer continues its share. */
static void clear_older(cake__parts_t *parts, cake_hlc_t as_of)
{
    cake__txn_t *txn = parts->txn;
    cake__buf_t resets;
    cake__buf_init(&resets, txn->alloc);
    const bool has_resets = txn->writes_format_2 && cake__counters_prepare_resets(parts, as_of, &resets);
    cake__txn_wipe(txn, cake__record_bytes(&parts->prefix), as_of,
                   txn->writes_format_2 ? CAKE__WIPE_SEEN_SHARES : CAKE__WIPE_WHOLE_SHARES);
    if (has_resets)
        cake__counters_put_resets(txn, cake__buf_slice(&resets));
    cake__buf_free(&resets);
}

/* Applies a DEL to the older elements that its node had not seen. The TTL stays, as after any delete, unless that node
 * has created the key again without having known the TTL. */
static void finish_delete(contender_t *collection, cake_hlc_t as_of)
{
    cake__parts_t *parts = &collection->parts;
    const bool loses_ttl = collection->follows_document && parts->expires_ms != 0 && parts->lease_record.hlc < as_of &&
                           !cake__lease_is_emptied(&parts->lease);
    if (!collection->conflict->has_seen_all && cake__elements_are_deleted_singly(parts)) {
        cake__elements_delete_older(parts, as_of);
        if (loses_ttl)
            cake__parts_forget_expiry(parts);
    } else {
        clear_older(parts, as_of);
        if (!loses_ttl)
            cake__parts_restore_expiry(parts, as_of);
    }
}

/* Deletes the collections that lose, and returns the type that wins. */
static cake__key_kind_t resolve_types(cake__txn_t *txn, cake__conflict_t *conflict, bool has_document, contender_t *all)
{
    cake__key_kind_t winner = CAKE__KEY_STRING;
    bool is_ours = conflict->is_document_ours;
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
        winner = all[kind].newest > all[winner].newest ? kind : winner;
        is_ours |= all[kind].is_ours;
    }
    for (cake__key_kind_t kind = CAKE__KEY_HASH; is_ours && kind <= CAKE__KEY_LIST; kind++) {
        const cake_hlc_t as_of = cake__max_u64(conflict->document_version, kind == winner ? 0 : all[winner].newest);
        if (all[kind].newest == 0 || all[kind].oldest >= as_of)
            continue;
        conflict->to_compact |= CAKE__HAS_PARTS(kind);
        if (kind == winner && !has_document)
            finish_delete(&all[kind], as_of);
        else
            clear_older(&all[kind].parts, as_of);
    }
    return is_ours ? winner : CAKE__KEY_STRING;
}

void cake__conflict_resolve(cake__txn_t *txn, cake_slice_t key, cake__conflict_t *conflict)
{
    contender_t all[CAKE__KEY_LIST + 1], *shares = &all[CAKE__KEY_STRING];
    cake__string_t string;
    cake__counter_t counter;
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
        all[kind].conflict = conflict;
        all[kind].oldest = all[kind].newest = 0;
        all[kind].is_ours = all[kind].follows_document = false;
        if (kind != CAKE__KEY_STRING)
            examine_collection(txn, kind, key, &all[kind]);
    }
    cake__string_get_document(txn, key, &string);
    if (!cake__string_find_shares(txn, key, &string, &shares->parts))
        return;
    cake__counter_open(&counter, &shares->parts, NULL);
    examine_counter(&counter, shares);
    contender_t increments = *shares;
    if (string.has_document)
        count_record(shares, string.document.hlc, string.document.dot);
    if (resolve_types(txn, conflict, string.has_document, all) == CAKE__KEY_STRING)
        align_lease(&string, &increments, conflict);
    else if (shares->newest != 0 && txn->writes_format_2)
        delete_string(&string, &counter);
    cake__counter_free(&counter);
}
