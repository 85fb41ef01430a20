#include "types/shown.h"

#include "storage/storage.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/reading/read.h"
#include "types/element.h"
#include "types/life.h"
#include "types/order.h"

#define NAME_MAX_BYTES (64u << 20)
#define STOP           CAKE_EBUSY /* a scan of the store; who returns it notes why */
#define NO_STAMP       1u         /* no document has it */

typedef struct collection {
    cake_types_t *types;
    uint8_t kind;
    size_t prefix_len;
    cake_hlc_t below, gone; /* as in share.h */
} collection_t;

static cake_slice_t bytes_of(const cake__record_key_t *record)
{
    return cake__slice(record->data, record->len);
}

static cake_slice_t behind(cake_slice_t key, size_t len)
{
    return cake__slice((const uint8_t *)key.data + len, key.len - len);
}

static void set_record(cake__record_key_t *record, cake_slice_t key)
{
    memcpy(record->data, key.data, key.len);
    record->len = key.len;
}

int cake__record_of_name(cake__record_key_t *prefix, cake_slice_t name)
{
    return name.len == 0 || name.len > NAME_MAX_BYTES || name.data == NULL ? CAKE_EINVAL
                                                                           : cake__element_record(prefix, name);
}

static int open_collection(cake_types_t *types, const cake__record_key_t *prefix, collection_t *out)
{
    cake__life_t life;
    int err = cake__life_read(types, prefix, false, &life);
    cake_hlc_t dropped = cake__cleared_below(types->store, cake__slice_str(types->keyspace));
    *out = (collection_t){types, prefix->data[1], prefix->len, cake__max_u64(dropped, life.below),
                          cake__max_u64(dropped, life.wiped)};
    return err;
}

/* With the deadline of `like`, which may be NULL. */
static cake_doc_t *new_doc(const cake_alloc_t *alloc, cake_slice_t key, cake_slice_t value, cake_hlc_t hlc,
                           const cake_doc_t *like)
{
    cake_dot_t dot = cake_doc_dot(like);
    uint8_t head[CAKE__DEADLINE_BYTES];
    cake__buf_t stored;
    if (cake_doc_expires(like) == 0)
        return cake_doc_new(NULL, key, value, hlc, dot);
    cake__deadline_put(head, cake_doc_expires(like), 0);
    cake__buf_init(&stored, alloc);
    cake__put_bytes(&stored, head, sizeof head);
    cake__put_bytes(&stored, value.data, value.len);
    dot.seq = cake__row_seq(dot.seq, true);
    cake_doc_t *doc = stored.err != 0 ? NULL : cake_doc_new(NULL, key, cake__buf_slice(&stored), hlc, dot);
    cake__buf_free(&stored);
    return doc;
}

static cake_doc_t *copy_doc(const collection_t *of, const cake_doc_t *doc)
{
    return new_doc(of->types->alloc, cake_doc_key(doc), cake_doc_value(doc), cake_doc_timestamp(doc), doc);
}

/* ---- one element, with its shares ---------------------------------------------------------------------------------*/

typedef struct element {
    const collection_t *of;
    cake_slice_t key;   /* of its record */
    cake_doc_t *record; /* NULL: it has none */
    cake__shares_t shares;
    bool has_sum, is_read;
    int64_t sum;
    cake_hlc_t changed;        /* when the last of them was written; 0: it is not there */
    const cake__share_t *last; /* that one; NULL: the record */
} element_t;

static int take_share(element_t *element, const cake_doc_t *doc)
{
    const cake_alloc_t *alloc = element->of->types->alloc;
    const cake_slice_t key = cake_doc_key(doc), run = behind(key, key.len - sizeof(uint64_t));
    cake__share_t *share;
    int err = cake__share_parse(alloc, cake__load_be(run.data, run.len), cake_doc_value(doc), &share);
    if (err != 0)
        return err;
    err = cake__shares_put(alloc, &element->shares, share);
    if (err != 0) {
        cake__free(alloc, share);
    } else if (!cake__share_is_dropped(share, element->of->below) && cake_doc_timestamp(doc) > element->changed) {
        element->changed = cake_doc_timestamp(doc);
        element->last = share;
    }
    return err;
}

/* Between a record and its shares may stand others, whose names go on with a zero byte. */
static int on_part(void *arg, const cake_doc_t *doc)
{
    element_t *element = arg;
    const cake_slice_t more = behind(cake_doc_key(doc), element->key.len);
    cake_slice_t of;
    if (more.len > 0) {
        element->is_read = *(const uint8_t *)more.data != 0;
        return element->is_read                                   ? STOP
               : cake__element_is_share(more, &of) && of.len == 0 ? take_share(element, doc)
                                                                  : 0;
    }
    if (cake__doc_written(doc) < element->of->below)
        return 0;
    element->changed = cake_doc_timestamp(doc);
    element->record = copy_doc(element->of, doc);
    return element->record == NULL ? CAKE_ENOMEM : 0;
}

/* By one scan, so that all are of one instant. To be freed, also after an error. */
static int read_element(const collection_t *of, cake_slice_t key, element_t *out)
{
    *out = (element_t){.of = of, .key = key};
    int err = cake_store_scan(of->types->store, of->types->keyspace, &(cake_scan_t){.prefix = key}, on_part, out);
    out->has_sum = cake__shares_value(&out->shares, of->below, &out->sum) == 0;
    if (out->record == NULL && !out->has_sum)
        out->changed = 0;
    return out->is_read ? 0 : err;
}

static void free_element(element_t *element)
{
    cake_doc_free(element->record);
    cake__shares_free(element->of->types->alloc, &element->shares);
}

/* CAKE_ENOTFOUND, CAKE_ENOMEM */
static int show(const element_t *element, cake_doc_t **out)
{
    const collection_t *of = element->of;
    cake_slice_t name = behind(element->key, of->prefix_len), value = cake_doc_value(element->record);
    const cake_slice_t *base = element->record == NULL ? NULL : &value;
    char room[CAKE__SUM_TEXT];
    if (element->changed == 0 || (cake__element_is_long(name) && !cake__element_split(value, &value, &name)) ||
        name.len == 0)
        return CAKE_ENOTFOUND;
    if (element->has_sum && of->kind == CAKE__RECORD_SCORED)
        value = cake__score_plus(value.len == sizeof(uint64_t) ? base : NULL, element->sum, room);
    else if (element->has_sum)
        (void)cake__number_plus(base, element->sum, room, &value);
    *out = new_doc(of->types->alloc, name, value, element->changed, element->record);
    return *out == NULL ? CAKE_ENOMEM : 0;
}

/* ---- a document with its counter ----------------------------------------------------------------------------------*/

static int on_counter_share(void *arg, const cake_doc_t *doc)
{
    element_t *counter = arg;
    return cake_doc_key(doc).len == counter->key.len + sizeof(uint64_t) ? take_share(counter, doc) : 0;
}

static int add_counter(cake_types_t *types, const cake__record_key_t *prefix, cake_slice_t key, cake_doc_t **doc)
{
    const cake_slice_t base = cake_doc_value(*doc);
    char room[CAKE__SUM_TEXT];
    cake_slice_t value;
    collection_t of;
    element_t counter = {.of = &of, .key = bytes_of(prefix), .changed = cake_doc_timestamp(*doc)};
    int err = open_collection(types, prefix, &of);
    if (err == 0)
        err = cake_store_scan(types->store, types->keyspace, &(cake_scan_t){.prefix = counter.key}, on_counter_share,
                              &counter);
    if (err == 0 && cake__shares_value(&counter.shares, of.below, &counter.sum) == 0 &&
        cake__number_plus(*doc == NULL ? NULL : &base, counter.sum, room, &value)) {
        cake_doc_t *sum = new_doc(types->alloc, key, value, counter.changed, *doc);
        err = sum == NULL ? CAKE_ENOMEM : 0;
        if (sum != NULL) {
            cake_doc_free(*doc);
            *doc = sum;
        }
    }
    free_element(&counter);
    return err;
}

int cake_counter_sum(cake_types_t *types, cake_key_t key, cake_doc_t **doc)
{
    cake__record_key_t prefix;
    if (types == NULL || doc == NULL)
        return CAKE_EINVAL;
    if (cake__record_prefix(CAKE__RECORD_SHARE, cake_key_slice(&key), sizeof(uint64_t), &prefix) != 0)
        return 0; /* no counter has such a key */
    int err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    err = cake__types_are_fit(types);
    if (err == 0)
        err = add_counter(types, &prefix, cake_key_slice(&key), doc);
    cake__callers_leave(&types->callers);
    return err;
}

/* ---- getting ------------------------------------------------------------------------------------------------------*/

static int get_plain(cake_types_t *types, const cake__record_key_t *prefix, cake_slice_t record, cake_doc_t **out)
{
    cake__wipe_key_t rooms[2];
    cake_key_t keys[3] = {cake_key_bytes(record.data, record.len)};
    cake_doc_t *docs[3];
    int err = cake__life_keys(prefix, rooms, keys + 1)
                  ? cake__store_get_with_wipes(types->store, types->keyspace, keys, 3, docs)
                  : CAKE_EINVAL;
    if (err != 0)
        return err;
    bool is_there =
        docs[0] != NULL && cake__doc_written(docs[0]) >= cake__life_of(types->store, docs[1], docs[2]).below;
    cake_doc_free(docs[1]);
    cake_doc_free(docs[2]);
    if (!is_there) {
        cake_doc_free(docs[0]);
        return CAKE_ENOTFOUND;
    }
    cake__doc_cut_key(docs[0], prefix->len);
    *out = docs[0];
    return 0;
}

static int get_any(cake_types_t *types, const cake__record_key_t *prefix, cake_slice_t record, cake_doc_t **out)
{
    collection_t collection;
    element_t element;
    int err = open_collection(types, prefix, &collection);
    if (err != 0)
        return err;
    err = read_element(&collection, record, &element);
    if (err == 0)
        err = show(&element, out);
    free_element(&element);
    return err;
}

int cake__collection_get(cake_types_t *types, uint8_t kind, cake_key_t key, cake_key_t name, cake_doc_t **out)
{
    cake__record_key_t prefix, record;
    cake_doc_t *doc = NULL;
    if (types == NULL || cake__record_prefix(kind, cake_key_slice(&key), 1, &prefix) != 0)
        return CAKE_EINVAL;
    set_record(&record, bytes_of(&prefix));
    int err = cake__record_of_name(&record, cake_key_slice(&name));
    if (err == 0)
        err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    if (cake__may_have_sums(types, kind) || cake__element_takes_digest(prefix.len, cake_key_slice(&name)))
        err = get_any(types, &prefix, bytes_of(&record), &doc);
    else
        err = get_plain(types, &prefix, bytes_of(&record), &doc);
    cake__callers_leave(&types->callers);
    if (out != NULL)
        *out = doc;
    else
        cake_doc_free(doc);
    return err;
}

/* ---- scanning -------------------------------------------------------------------------------------------------------
 * The scan of the store stops at each element that is more than one plain record, since that has to be read by itself.
 * An element stands where its record does; if it has none, where its shares do. */

typedef struct scan {
    collection_t of;
    const cake_scan_t *names;
    size_t left;
    bool is_full, has_stopped, has_sums, skips_long;
    cake_doc_t *held;      /* a record, until the next one tells that it has no shares */
    cake__record_key_t at; /* where it has stopped, or goes on behind */
    cake_doc_fn fn;
    void *arg;
} scan_t;

/* The document was made for this call, and gets its score as a double. */
static int tell(scan_t *scan, const cake_doc_t *doc)
{
    const cake_slice_t value = cake_doc_value(doc);
    if (scan->of.kind == CAKE__RECORD_SCORED && value.len == sizeof(double)) {
        double score = cake__score_of(cake__load_be(value.data, sizeof score));
        memcpy((void *)(uintptr_t)value.data, &score, sizeof score);
    }
    int err = scan->fn(scan->arg, doc);
    scan->is_full = err == 0 && --scan->left == 0;
    return scan->is_full ? STOP : err;
}

static int tell_plain(scan_t *scan, const cake_doc_t *doc)
{
    cake__doc_cut_key((cake_doc_t *)(uintptr_t)doc, scan->of.prefix_len);
    return tell(scan, doc);
}

static int stop_at(scan_t *scan, cake_slice_t key)
{
    set_record(&scan->at, key);
    scan->has_stopped = true;
    return STOP;
}

/* next: the key that follows it; empty: none does. */
static int let_go(scan_t *scan, cake_slice_t next)
{
    cake_doc_t *held = scan->held;
    const cake_slice_t key = cake_doc_key(held);
    scan->held = NULL;
    int err = cake__slice_has_prefix(next, key) && ((const uint8_t *)next.data)[key.len] == 0 ? stop_at(scan, key)
                                                                                              : tell_plain(scan, held);
    cake_doc_free(held);
    return err;
}

static int on_record(void *arg, const cake_doc_t *doc)
{
    scan_t *scan = arg;
    const cake_slice_t key = cake_doc_key(doc), rest = behind(key, scan->of.prefix_len);
    int err = scan->held == NULL ? 0 : let_go(scan, key);
    if (err != 0 || cake__doc_written(doc) < scan->of.below || (scan->skips_long && cake__element_is_long(rest)))
        return err;
    if (cake__element_takes_digest(0, rest)) /* it is no name */
        return stop_at(scan, key);
    if (!cake__slice_has_prefix(rest, scan->names->prefix))
        return 0;
    if (!scan->has_sums)
        return tell_plain(scan, doc);
    scan->held = copy_doc(&scan->of, doc);
    return scan->held == NULL ? CAKE_ENOMEM : 0;
}

static void go_behind_shares(scan_t *scan)
{
    memset(scan->at.data + scan->at.len - sizeof(uint64_t), 0xff, sizeof(uint64_t));
}

/* The element at which the scan has stopped. */
static int tell_any(scan_t *scan)
{
    cake_slice_t rest = behind(bytes_of(&scan->at), scan->of.prefix_len);
    bool is_share = cake__element_is_share(rest, &rest);
    element_t element;
    cake_doc_t *doc = NULL;
    int err = read_element(&scan->of, cake__slice(scan->at.data, scan->of.prefix_len + rest.len), &element);
    if (err == 0 && is_share == (element.record == NULL) && show(&element, &doc) == CAKE_ENOMEM)
        err = CAKE_ENOMEM;
    if (doc != NULL && cake__slice_has_prefix(cake_doc_key(doc), scan->names->prefix))
        err = tell(scan, doc);
    cake_doc_free(doc);
    free_element(&element);
    if (is_share)
        go_behind_shares(scan);
    return err;
}

/* The records behind scan->at whose rest begins so. */
static int scan_records(scan_t *scan, cake__record_key_t prefix, cake_slice_t begin)
{
    const cake_types_t *types = scan->of.types;
    cake__record_key_t after;
    int err = 0;
    if (begin.len > sizeof prefix.data - prefix.len)
        return 0;
    if (begin.len > 0)
        memcpy(prefix.data + prefix.len, begin.data, begin.len);
    prefix.len += begin.len;
    do {
        set_record(&after, bytes_of(&scan->at));
        const cake_scan_t range = {
            .prefix = bytes_of(&prefix), .after = bytes_of(&after), .keys_only = scan->names->keys_only};
        scan->has_stopped = false;
        err = cake_store_scan(types->store, types->keyspace, &range, on_record, scan);
        if (err == 0 && scan->held != NULL)
            err = let_go(scan, cake__slice("", 0));
        if (scan->has_stopped)
            err = tell_any(scan);
    } while (err == 0 && scan->has_stopped);
    cake_doc_free(scan->held);
    scan->held = NULL;
    return err;
}

/* From the record of the last name to where that stands. */
static int find_place(scan_t *scan)
{
    element_t element;
    int err = read_element(&scan->of, bytes_of(&scan->at), &element);
    if (element.record == NULL && element.has_sum && cake__element_shares(&scan->at, scan->of.prefix_len)) {
        scan->at.len += sizeof(uint64_t);
        go_behind_shares(scan);
    }
    free_element(&element);
    return err;
}

/* The keys of long names do not tell what these begin with. */
static int scan_names(scan_t *scan, const cake__record_key_t *prefix)
{
    const cake_scan_t *names = scan->names;
    int err = scan->has_sums && names->after.len > 0 ? find_place(scan) : 0;
    scan->skips_long = false;
    if (err == 0 && names->prefix.len > 0 &&
        (scan->at.len == prefix->len || cake__element_is_long(behind(bytes_of(&scan->at), prefix->len)))) {
        err = scan_records(scan, *prefix, cake__slice(CAKE__ELEMENT_LONG, CAKE__ELEMENT_MARK_BYTES));
        scan->at.len = prefix->len;
    }
    scan->skips_long = names->prefix.len > 0;
    return err != 0 ? err : scan_records(scan, *prefix, names->prefix);
}

int cake__collection_scan(cake_types_t *types, uint8_t kind, cake_key_t key, const cake_scan_t *names, cake_doc_fn fn,
                          void *arg)
{
    static const cake_scan_t everything = {0};
    const cake_scan_t *given = names == NULL ? &everything : names;
    cake__record_key_t prefix;
    scan_t scan = {.names = given, .left = given->limit, .fn = fn, .arg = arg};
    if (types == NULL || fn == NULL || cake__record_prefix(kind, cake_key_slice(&key), 1, &prefix) != 0 ||
        given->prefix.len > NAME_MAX_BYTES || (given->prefix.len > 0 && given->prefix.data == NULL))
        return CAKE_EINVAL;
    set_record(&scan.at, bytes_of(&prefix));
    int err = given->after.len == 0 ? 0 : cake__record_of_name(&scan.at, given->after);
    if (err == 0)
        err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    scan.has_sums = cake__may_have_sums(types, kind);
    err = open_collection(types, &prefix, &scan.of);
    if (err == 0)
        err = scan_names(&scan, &prefix);
    cake__callers_leave(&types->callers);
    return scan.is_full ? 0 : err;
}

/* ---- before writing -----------------------------------------------------------------------------------------------*/

/* Returns its length. */
static size_t put_share_key(const element_t *element, uint64_t run, cake__buf_t *bytes)
{
    uint8_t end[sizeof run];
    cake__store_be(end, run, sizeof end);
    cake__put_bytes(bytes, element->key.data, element->key.len);
    cake__put_bytes(bytes, CAKE__ELEMENT_SHARE, CAKE__ELEMENT_MARK_BYTES);
    cake__put_bytes(bytes, end, sizeof end);
    return element->key.len + CAKE__ELEMENT_MARK_BYTES + sizeof end;
}

/* A share of ours that has seen all others, and adds nothing. Its bytes may still move, so the edit has
 * lengths only. */
static int add_taking(const element_t *element, cake__buf_t *bytes, cake_edit_t *edit)
{
    const collection_t *of = element->of;
    const cake_types_t *types = of->types;
    const cake__setting_t setting = {
        .at = cake__max_u64(cake_node_now(types->store->node), of->below), .is_deleted = true, .number = 1};
    cake__share_t *share;
    int err = cake__share_set(types->alloc, types->run, &element->shares, of->gone, &setting, &share);
    if (err != 0)
        return err;
    *edit = (cake_edit_t){.key.len = put_share_key(element, types->run, bytes)};
    size_t at = bytes->len;
    cake__share_write(share, bytes);
    cake__free(types->alloc, share);
    edit->len = bytes->len - at;
    return bytes->err;
}

/* False: the condition does not hold. Then the edit becomes one that the store refuses, with the timestamp
 * that shows. */
static bool turn_condition(const element_t *element, cake_edit_t *edit, cake__buf_t *bytes)
{
    if (!edit->has_condition || element->changed == 0 || element->last == NULL)
        return true;
    if (edit->expected == element->changed) {
        edit->expected = cake_doc_timestamp(element->record);
        return true;
    }
    cake__buf_clear(bytes);
    size_t len = put_share_key(element, element->last->part.run, bytes);
    *edit = (cake_edit_t){
        .key = cake_key_bytes(bytes->data, len), .is_delete = true, .has_condition = true, .expected = NO_STAMP};
    return false;
}

int cake__sums_take(cake_types_t *types, const cake__record_key_t *prefix, cake_edit_t *edits, size_t *count,
                    cake__buf_t *bytes)
{
    const size_t given = *count;
    collection_t collection;
    int err = open_collection(types, prefix, &collection);
    for (size_t i = 0; i < given && err == 0; i++) {
        element_t element;
        int64_t sum;
        err = read_element(&collection, cake_key_slice(&edits[i].key), &element);
        if (err == 0 && !turn_condition(&element, &edits[i], bytes)) {
            free_element(&element);
            *count = given;
            return bytes->err;
        }
        /* What has only ended may come back. */
        if (err == 0 && cake__shares_value(&element.shares, collection.gone, &sum) == 0)
            err = add_taking(&element, bytes, &edits[(*count)++]);
        free_element(&element);
    }
    const uint8_t *at = bytes->data;
    for (size_t i = given; i < *count && err == 0; i++) {
        edits[i].key.data = at;
        edits[i].value = at + edits[i].key.len;
        at += edits[i].key.len + edits[i].len;
    }
    return err;
}
