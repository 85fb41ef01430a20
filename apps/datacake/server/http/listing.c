/* http/listing.c: what a keyspace or a collection holds, a line each, in pages that are made as the client reads.
 *
 *   /kv/{}                                documents, without the records of types, which stand behind them
 *   /maps/{}/{}, /sets/{}/{}, /lists/{}/{}
 *                                         fields, members and items, as documents
 *   /maps/{}, /sets/{}, /sorted/{}, /lists/{}, /counters/{}
 *                                         which of them there are; with values=1 all that they hold
 *   /unlisted/{}                          of how many keys these leave something out */
#include "server/http/request.h"

#include "command.h"
#include "common/lines.h"
#include "store/for_server.h"

#include <datacake/shards.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define PAGE_BYTES (256u << 10)
#define PAGE_LINES 512u
/* Each page of a sharded keyspace asks all shards, so it grows with their number. */
#define SHARD_BYTES (4u << 10)
#define SHARD_LINES 32u
#define WAITS       REQUEST_WAITS

typedef struct name {
    unsigned char bytes[CAKE_KEY_MAX];
    size_t len;
    const text_t *longer; /* has the bytes, if there is no room here */
} name_t;

/* Up to where a listing has come. */
typedef struct place {
    name_t key;       /* the last map, set or counter */
    name_t name;      /* the last document, field or member */
    uint64_t ends_ms; /* the map or set at key */
    uint64_t left;    /* how many may still be listed: documents, or maps and so on */
    bool is_within;   /* the map or set at key has more */
    bool is_last;
} place_t;

typedef struct listing {
    request_t *request;                        /* there for as long as the client reads */
    int (*make_page)(struct listing *listing); /* WAITS: the request is suspended; to be called again */
    line_kind_t kind;
    text_t prefix, page;
    text_t long_names[2], *long_name; /* one for the place before this page, one for those in it */
    text_t coming;                    /* These collections follow at.key. Each is a cake_listed_t and then its key. */
    size_t coming_at;
    size_t page_at;                  /* sent so far */
    uint64_t room;                   /* lines that the page may still have */
    uint64_t unlisted;               /* keys, so far */
    uint64_t page_lines, page_bytes; /* A page ends at one of these limits. */
    place_t at, before;              /* The page begins at `before`. */
    bool has_values, has_paused;
    bool is_waiting;      /* make_page has not finished. */
    bool is_prepared;     /* The first page may be made. */
    http_t *scanning;     /* The server is set while the listing has a quorum scan. */
    bool omits_lists;     /* The client does not read lists, so they count as unlisted. */
    bool has_met_records; /* of types */
    bool scans_records;   /* Keys of the application may be among those records. */
    bool has_own_keys;    /* A sample has found such a key. */
    bool is_export;       /* The listings of the types follow, so no element may appear here too. */
    uint32_t *shards;     /* If this array is set, all pages read the local copies of these shards. */
    size_t shard_count;
    uint64_t serial;                  /* The listing has begun in this sharded keyspace, unless the number is 0. */
    char why[CAKE_STORE_MESSAGE_MAX]; /* This text names the shard that has failed, or is empty. */
} listing_t;

static const struct {
    cake_kind_t kind;
    int (*scan)(cake_types_t *, cake_key_t, const cake_scan_t *, cake_doc_fn, void *);
} types_of[LINE_KINDS] = {
    [LINE_FIELD] = {CAKE_MAP, cake_map_scan},        [LINE_MEMBER] = {CAKE_SET, cake_set_scan},
    [LINE_SCORED] = {CAKE_SORTED, cake_sorted_scan}, [LINE_COUNTER] = {CAKE_COUNTER, NULL},
    [LINE_ITEM] = {CAKE_LIST, cake_list_scan},
};

static void listing_free(void *arg)
{
    listing_t *listing = arg;
    if (listing->scanning != NULL && http_enter(listing->scanning)) {
        cake_store_quorum_scan_end(listing->scanning->options.store);
        http_leave(listing->scanning);
    }
    free(listing->shards);
    text_free(&listing->prefix);
    text_free(&listing->page);
    text_free(&listing->coming);
    text_free(&listing->long_names[0]);
    text_free(&listing->long_names[1]);
    free(listing);
}

static cake_slice_t slice_of(const name_t *name)
{
    return (cake_slice_t){name->len > sizeof(name->bytes) ? (const void *)name->longer->data : name->bytes, name->len};
}

static void set_name(name_t *name, cake_slice_t bytes)
{
    memcpy(name->bytes, bytes.len == 0 ? "" : bytes.data, bytes.len);
    name->len = bytes.len;
}

/* 1: the page is full. */
static int end_line(listing_t *listing)
{
    listing->room--;
    return listing->room == 0 || listing->page.len >= listing->page_bytes ? 1 : 0;
}

/* The same for the line of a document, field or member, behind which the listing goes on. */
static int end_line_of(listing_t *listing, cake_slice_t name)
{
    name_t *last = &listing->at.name;
    if (name.len <= sizeof(last->bytes)) {
        set_name(last, name);
        return end_line(listing);
    }
    text_clear(listing->long_name);
    text_append(listing->long_name, name.data, name.len);
    last->longer = listing->long_name;
    last->len = name.len;
    return listing->long_name->failed ? CAKE_ENOMEM : end_line(listing);
}

static int scan_keyspace(listing_t *listing, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    const request_t *request = listing->request;
    if (listing->shards != NULL)
        return cake_store_scan_local(request->http->options.store, request->keyspace, listing->shards,
                                     listing->shard_count, range, fn, arg);
    return cake_store_scan_at(request->http->options.store, request->keyspace, range, request->read_level, fn, arg,
                              listing->why, sizeof(listing->why));
}

/* The store keeps only its last message, so the thread of the failed call copies that message. Returns err. */
static int note_failure(listing_t *listing, int err)
{
    const char *why = listing->why[0] != 0 ? NULL : request_explain_shard(listing->request, err);
    if (why != NULL)
        snprintf(listing->why, sizeof(listing->why), "%s", why);
    return err;
}

static const char *explain_failure(const listing_t *listing, const char *otherwise)
{
    return listing->why[0] != 0 ? listing->why : otherwise;
}

/* ---- documents --------------------------------------------------------------------------------------------------- */

/* An application that writes keys with the first byte FF may have written what looks like an element. */
static bool is_listed(const listing_t *listing, const cake_doc_t *doc)
{
    const cake_doc_role_t role = listing->scans_records ? cake_types_role(doc) : CAKE_DOC_PLAIN;
    if (role == CAKE_DOC_ELEMENT)
        return !listing->is_export;
    return role == CAKE_DOC_PLAIN || (role == CAKE_DOC_REDIS_ONLY && listing->has_own_keys);
}

static int list_document(void *arg, const cake_doc_t *doc)
{
    listing_t *listing = arg;
    cake_slice_t key = cake_doc_key(doc), value = cake_doc_value(doc);
    bool is_of_keyspace = listing->request->route->collection == COLLECTION_NONE;
    listing->has_met_records = is_of_keyspace && !listing->scans_records && *(const unsigned char *)key.data == 0xff;
    if (listing->has_met_records)
        return 1;
    if (!is_listed(listing, doc))
        return end_line_of(listing, key);
    line_write(&listing->page, key, listing->has_values ? &value : NULL, cake_doc_timestamp(doc),
               cake_doc_expires(doc));
    listing->at.left--;
    const int err = end_line_of(listing, key);
    return err == 0 && listing->at.left == 0 ? 1 : err;
}

static int look_for_own_keys(listing_t *listing)
{
    const int err = cake_types_allowed(listing->request->http->options.store, listing->request->keyspace);
    listing->has_own_keys = err == CAKE_ECONFLICT;
    return listing->has_own_keys ? 0 : err;
}

static int list_more_documents(listing_t *listing)
{
    request_t *request = listing->request;
    place_t *at = &listing->at;
    const name_t after = at->name; /* it changes meanwhile */
    const cake_scan_t range = {.prefix = {listing->prefix.data, listing->prefix.len},
                               .after = slice_of(&after),
                               .limit = at->left < listing->room && !listing->scans_records ? at->left : listing->room,
                               .keys_only = !listing->has_values && !listing->scans_records};
    int err = request->route->collection != COLLECTION_NONE ? collection_scan(request, &range, list_document, listing)
                                                            : scan_keyspace(listing, &range, list_document, listing);
    at->is_last = err == 0 || at->left == 0;
    if (err > 0 && listing->has_met_records) {
        err = look_for_own_keys(listing);
        listing->scans_records = listing->has_own_keys || listing->is_export; /* An export must not rely on a sample. */
        at->is_last = !listing->scans_records;
    }
    return err;
}

/* ---- counters, maps and sets ------------------------------------------------------------------------------------- */

static int list_element(void *arg, const cake_doc_t *doc)
{
    listing_t *listing = arg;
    line_t line = {.kind = listing->kind,
                   .key = slice_of(&listing->at.key),
                   .name = cake_doc_key(doc),
                   .value = cake_doc_value(doc),
                   .expires_ms = cake_doc_expires(doc)};
    if (line.kind == LINE_SCORED && line.value.len == sizeof(line.score))
        memcpy(&line.score, line.value.data, sizeof(line.score));
    line_write_element(&listing->page, &line, cake_doc_timestamp(doc));
    return end_line_of(listing, line.name);
}

/* Behind all that it holds: what is written afterwards changes nothing about it. */
static void list_end(listing_t *listing)
{
    const line_t line = {
        .kind = listing->kind, .key = slice_of(&listing->at.key), .expires_ms = listing->at.ends_ms, .is_end = true};
    if (line.expires_ms != 0)
        line_write_element(&listing->page, &line, 0);
}

static int list_key(void *arg, const cake_listed_t *listed)
{
    listing_t *listing = arg;
    const line_t line = {.kind = listing->kind, .key = listed->key, .number = listed->value};
    listing->at.ends_ms = listed->ends_ms;
    set_name(&listing->at.key, listed->key);
    listing->at.name.len = 0;
    listing->at.left--;
    listing->at.is_within = listing->has_values && line.kind != LINE_COUNTER;
    if (listing->at.is_within) /* its elements follow */
        return 1;
    if (listing->has_values)
        line_write_element(&listing->page, &line, 0);
    else
        line_write(&listing->page, line.key, NULL, 0, listed->ends_ms);
    if (listing->has_values)
        list_end(listing);
    return end_line(listing);
}

static int add_coming(void *arg, const cake_listed_t *listed)
{
    text_t *coming = arg;
    text_append(coming, listed, sizeof(*listed));
    text_append(coming, listed->key.data, listed->key.len);
    return coming->failed ? CAKE_ENOMEM : 0;
}

/* Enters the next collection, and returns 0 if there is none. A listing of a sharded keyspace asks all shards, so it
 * fetches many keys at a time. */
static int enter_next_collection(listing_t *listing, cake_types_t *types, cake_scan_t *range)
{
    const request_t *request = listing->request;
    cake_listed_t listed;
    if (listing->coming_at == listing->coming.len) {
        const uint64_t most =
            cake_store_shard_count(request->http->options.store, request->keyspace) > 0 ? PAGE_LINES : 1;
        text_clear(&listing->coming);
        listing->coming_at = 0;
        range->limit = listing->at.left < most ? listing->at.left : most;
        const int err = cake_types_list(types, types_of[listing->kind].kind, range, add_coming, &listing->coming);
        if (err != 0 || listing->coming.len == 0)
            return err;
    }
    memcpy(&listed, listing->coming.data + listing->coming_at, sizeof(listed));
    listed.key.data = listing->coming.data + listing->coming_at + sizeof(listed);
    listing->coming_at += sizeof(listed) + listed.key.len;
    return list_key(listing, &listed);
}

static int note_record(void *arg, const cake_doc_t *doc)
{
    (void)doc;
    *(bool *)arg = true;
    return 0;
}

/* Types are opened only where there are any. */
static int look_for_records(listing_t *listing)
{
    static const cake_scan_t first = {.prefix = {"\xff", 1}, .limit = 1, .keys_only = true};
    int err = listing->has_met_records ? 0 : scan_keyspace(listing, &first, note_record, &listing->has_met_records);
    listing->at.is_last = err == 0 && !listing->has_met_records;
    return err;
}

static int list_more_elements(listing_t *listing)
{
    place_t *at = &listing->at;
    const name_t after = at->is_within ? at->name : at->key; /* it changes meanwhile */
    cake_scan_t range = {.after = slice_of(&after), .keys_only = !listing->has_values};
    cake_types_t *types;
    int err = look_for_records(listing);
    if (err != 0 || at->is_last)
        return err;
    err = counters_hold(listing->request, &types);
    if (err != 0)
        return err;
    if (at->is_within) {
        err = types_of[listing->kind].scan(types, cake_key_bytes(at->key.bytes, at->key.len), &range, list_element,
                                           listing);
        at->is_within = err > 0;
        if (err == 0)
            list_end(listing);
        at->is_last = err == 0 && at->left == 0;
        return err;
    }
    range.prefix = (cake_slice_t){listing->prefix.data, listing->prefix.len};
    range.limit = at->left < listing->room ? at->left : listing->room;
    err = listing->has_values && listing->kind != LINE_COUNTER
              ? enter_next_collection(listing, types, &range)
              : cake_types_list(types, types_of[listing->kind].kind, &range, list_key, listing);
    at->is_last = err == 0 || (at->left == 0 && !at->is_within);
    return err;
}

/* ---- pages ------------------------------------------------------------------------------------------------------- */

static bool is_of_one_collection(const listing_t *listing)
{
    return listing->kind == LINE_DOCUMENT && listing->request->route->collection != COLLECTION_NONE;
}

static int fill_page(request_t *request)
{
    listing_t *listing = request->own;
    int err = 0;
    listing->before = listing->at;
    text_clear(&listing->page);
    listing->page_at = 0;
    listing->room = listing->page_lines;
    listing->long_name = &listing->long_names[listing->at.name.longer == listing->long_names];
    while (err >= 0 && !listing->at.is_last && listing->room > 0 && listing->page.len < listing->page_bytes)
        err = listing->kind == LINE_DOCUMENT ? list_more_documents(listing) : list_more_elements(listing);
    if (err >= 0 && listing->serial != 0 &&
        listing->serial != cake__store_sharded_serial(request->http->options.store, request->keyspace)) {
        snprintf(listing->why, sizeof(listing->why), "keyspace %s was deleted during the listing", request->keyspace);
        return CAKE_EUNAVAILABLE; /* The empty keyspace that has the name now would end the listing normally. */
    }
    if (listing->is_export && listing->page.len == 0 && !listing->at.is_last)
        text_add(&listing->page, "\n"); /* The empty line keeps the client waiting while records are skipped. */
    return err < 0 ? note_failure(listing, err) : listing->page.failed ? CAKE_ENOMEM : 0;
}

/* WAITS: for room or for the shards; to be called again. */
static int make_page(listing_t *listing)
{
    request_t *request = listing->request;
    if (!request_take_room(request, 0))
        return request->refusal == 0 ? WAITS : CAKE_EBUSY;
    const int err = request_call(request, is_of_one_collection(listing) ? BLOCKING_READ : BLOCKING_SCAN, fill_page);
    if (err != 0)
        return err;
    if (request_take_room(request, listing->page.size))
        return 0;
    text_free(&listing->page); /* it is made again when there is room for it */
    listing->page_at = 0;
    listing->at = listing->before;
    listing->coming_at = listing->coming.len;
    return request->refusal == 0 ? WAITS : CAKE_EBUSY;
}

static ssize_t read_listing(void *arg, char *out, size_t max)
{
    listing_t *listing = arg;
    http_t *http = listing->request->http;
    while (listing->is_waiting || listing->page_at == listing->page.len) {
        if (!listing->is_waiting && listing->at.is_last)
            return HTTPD_STREAM_ENDS;
        if (!http_enter(http))
            return HTTPD_STREAM_BREAKS;
        int err = listing->make_page(listing);
        listing->is_waiting = err == WAITS;
        if (err < 0) /* The status has been sent, so only the log can give the reason. */
            log_line(http->options.log, CAKE_LOG_WARN, "a listing of keyspace %s was cut off: %s",
                     listing->request->keyspace, explain_failure(listing, cake_strerror(err)));
        http_leave(http);
        if (err != 0)
            return err == WAITS ? 0 : HTTPD_STREAM_BREAKS;
    }
    size_t len = listing->page.len - listing->page_at;
    len = len < max ? len : max;
    memcpy(out, listing->page.data + listing->page_at, len);
    listing->page_at += len;
    atomic_fetch_add(&http->sent_bytes, len);
    return (ssize_t)len;
}

static void take_range(request_t *request, listing_t *listing)
{
    const char *limit = request_query(request, "limit");
    text_t after = TEXT_INIT(0);
    if (request_query_bytes(request, "prefix", &listing->prefix) == 0 &&
        request_query_bytes(request, "after", &after) == 0)
        set_name(listing->kind == LINE_DOCUMENT ? &listing->at.name : &listing->at.key,
                 (cake_slice_t){after.data, after.len});
    text_free(&after);
    if (limit != NULL && parse_number(limit, 1, UINT64_MAX / 2, &listing->at.left) != 0)
        request_refuse(request, 400, "invalid_argument", "limit must be a positive integer");
    listing->is_export = request_query_flag(request, "export");
    listing->has_values = request_query_flag(request, "values") ||
                          (listing->kind == LINE_DOCUMENT && request->route->collection == COLLECTION_LIST);
}

/* A page that reads one collection after another stays small, because each collection takes a round trip. */
static void size_pages(listing_t *listing)
{
    const request_t *request = listing->request;
    const bool reads_collections =
        is_of_one_collection(listing) || (listing->has_values && request->route->collection != COLLECTION_NONE);
    const uint64_t shards =
        reads_collections ? 0 : cake_store_shard_count(request->http->options.store, request->keyspace);
    listing->page_lines = shards * SHARD_LINES > PAGE_LINES ? shards * SHARD_LINES : PAGE_LINES;
    listing->page_bytes = shards * SHARD_BYTES > PAGE_BYTES ? shards * SHARD_BYTES : PAGE_BYTES;
}

/* The request owns the listing until the stream begins. Returns NULL if there is no memory. */
static listing_t *listing_new(request_t *request, int (*make)(listing_t *listing))
{
    listing_t *listing = request->own = calloc(1, sizeof(*listing));
    if (listing == NULL)
        return NULL;
    listing->request = request;
    listing->make_page = make;
    listing->serial = cake__store_sharded_serial(request->http->options.store, request->keyspace);
    request->free_own = listing_free;
    return listing;
}

/* The wait for a quorum occupies a thread that the reads of sharded keyspaces need too. */
static bool is_canceled(void *arg)
{
    const request_t *request = arg;
    return atomic_load(&request->http->is_stopping) || request_is_abandoned(arg);
}

static int begin_quorum_scan(request_t *request)
{
    listing_t *listing = request->own;
    http_t *http = request->http;
    const int err =
        cake_store_quorum_scan_begin(http->options.store, request->keyspace, is_canceled, request, listing->why);
    listing->scanning = err == 0 ? http : NULL;
    return err == CAKE_ECANCELED ? CAKE_ECLOSED : err;
}

static int choose_local_shards(listing_t *listing)
{
    cake_shard_map_t *map;
    const int err = cake_store_shard_map(listing->request->http->options.store, listing->request->keyspace, &map);
    if (err != 0)
        return err;
    listing->shards = calloc(map->shard_count, sizeof(*listing->shards));
    for (uint32_t i = 0; listing->shards != NULL && i < map->shard_count; i++) {
        if (map->shards[i]->is_local)
            listing->shards[listing->shard_count++] = i;
    }
    cake_shard_map_free(map);
    return listing->shards != NULL ? 0 : CAKE_ENOMEM;
}

/* Returns 0 when the first page may be made, WAITS or an error. A quorum scan catches up once for all pages and shards,
 * and also works with older nodes. At the other levels, every read passes its own barrier. */
static int prepare(listing_t *listing)
{
    request_t *request = listing->request;
    const bool is_local = request_query_flag(request, "local");
    const bool is_sharded = cake_store_shard_count(request->http->options.store, request->keyspace) > 0;
    if (is_local && is_sharded && request->has_level && request->level != CAKE_NONE)
        request_refuse(request, 400, "invalid_argument", "local=1 reads only this node's shards; omit consistency");
    if (request->refusal != 0)
        return CAKE_EINVAL;
    if (is_local && is_sharded)
        return listing->shards != NULL ? 0 : choose_local_shards(listing);
    if (listing->is_prepared || !request->has_level || request->level != CAKE_QUORUM || is_of_one_collection(listing))
        return 0;
    request->read_level = CAKE_NONE;
    const int err = request_call_apart(request, BLOCKING_READ, begin_quorum_scan);
    listing->is_prepared = err == 0;
    return err;
}

/* err is the result of the first page. */
static httpd_next_t begin_stream(listing_t *listing, int err, const char *type)
{
    request_t *request = listing->request;
    if (err != 0)
        return err == WAITS ? HTTPD_GO_ON : request_error(request, err, explain_failure(listing, NULL));
    request->free_own = NULL;
    return request_stream(request, type, read_listing, listing, listing_free);
}

static httpd_next_t list(request_t *request, line_kind_t kind)
{
    listing_t *listing = request->own;
    if (listing == NULL) {
        if ((listing = listing_new(request, make_page)) == NULL)
            return request_error(request, CAKE_ENOMEM, NULL);
        listing->kind = kind;
        listing->at.left = UINT64_MAX / 2;
        take_range(request, listing);
        size_pages(listing);
    }
    int err = prepare(listing);
    err = err != 0 ? err : make_page(listing);
    if (err == CAKE_EINVAL && kind != LINE_DOCUMENT)
        request_refuse(request, 400, "invalid_argument",
                       "prefix or after is too long; the key of a counter or collection has at most about 490 bytes");
    return begin_stream(listing, err, "application/x-ndjson");
}

httpd_next_t list_documents(request_t *request)
{
    return list(request, LINE_DOCUMENT);
}

httpd_next_t list_elements(request_t *request)
{
    static const line_kind_t kinds[] = {LINE_COUNTER, LINE_FIELD, LINE_MEMBER, LINE_SCORED, LINE_ITEM};
    return list(request, kinds[request->route->collection]);
}

/* ---- what only Redis shows --------------------------------------------------------------------------------------- */

static int count_key(void *arg, const cake_listed_t *listed)
{
    (void)listed;
    ((listing_t *)arg)->unlisted++;
    return 0;
}

/* The page is a space, which shows that the answer is being made, or the answer. */
static int count_more(request_t *request)
{
    listing_t *listing = request->own;
    const cake_slice_t prefix = {listing->prefix.data, listing->prefix.len};
    name_t *place = &listing->at.key;
    cake_types_t *types;
    int err = look_for_records(listing);
    if (err == 0 && listing->has_met_records && place->len == 0)
        err = look_for_own_keys(listing); /* The listing of the documents then omits nothing of this kind. */
    if (err == 0 && listing->has_met_records && !listing->has_own_keys &&
        (err = counters_hold(listing->request, &types)) == 0)
        err = (listing->omits_lists ? cake_types_unlisted : cake_types_redis_only)(types, prefix, place->bytes,
                                                                                   &place->len, count_key, listing);
    if (err != 0)
        return note_failure(listing, err);
    listing->at.is_last = place->len == 0;
    text_clear(&listing->page);
    listing->page_at = 0;
    if (listing->at.is_last)
        text_printf(&listing->page, "{\"count\":%llu}\n", (unsigned long long)listing->unlisted);
    else
        text_add(&listing->page, " ");
    return listing->page.failed ? CAKE_ENOMEM : 0;
}

/* After each page the other connections of this worker have their turn. */
static int make_count_page(listing_t *listing)
{
    if (listing->has_paused) {
        const int err = request_call(listing->request, BLOCKING_SCAN, count_more);
        listing->has_paused = err == WAITS;
        return err;
    }
    listing->has_paused = true;
    request_pause(listing->request);
    request_resume(listing->request);
    return WAITS;
}

httpd_next_t list_unlisted(request_t *request)
{
    listing_t *listing = request->own;
    int err = 0;
    if (listing == NULL) {
        if ((listing = listing_new(request, make_count_page)) == NULL)
            return request_error(request, CAKE_ENOMEM, NULL);
        listing->omits_lists = !request_query_flag(request, "without_lists");
        err = request->refusal != 0 ? CAKE_EINVAL : request_query_bytes(request, "prefix", &listing->prefix);
    }
    err = err != 0 ? err : prepare(listing);
    return begin_stream(listing, err != 0 ? err : request_call(request, BLOCKING_SCAN, count_more), "application/json");
}
