/* disk.c: see disk.h. */
#include "register/disk.h"

#include "node/identity.h"
#include "base/sort.h"
#include "storage/storage.h"
#include "store/found.h"

#include <stdio.h>

#define FORMAT           1u
#define META             "acceptor"
#define JOINED_UNCHECKED "\1"
#define JOINED_CHECKED   "\4"
#define JOINED_REPLICAS  "\5" /* The set was checked, and the groups of the node have replicas. */
#define PAGE_ROWS        1024u
#define PAGE_BYTES       (1u << 20)
#define ERASED_AT_ONCE   256u

typedef struct entry {
    cake__key_state_t key_state;
    size_t write;             /* 1 + the place of its row in this batch; 0: it is in the storage */
    uint64_t lease, since_ms; /* of its row */
    size_t row_len;           /* This is the size of its row, or 0 if there is none. */
    bool has_value;           /* The row exists and is not a tombstone. */
    size_t name_len;
    char name[];
} entry_t;

/* ---- promises ---------------------------------------------------------------------------------------------------- */

static void forget_all(cake__acceptor_disk_t *disk)
{
    entry_t *entry;
    for (size_t cursor = 0; (entry = cake__map_next(&disk->key_states, &cursor)) != NULL;)
        cake__free(disk->alloc, entry);
    cake__map_free(&disk->key_states);
    cake__map_init(&disk->key_states, disk->alloc);
    cake__acceptor_forget(&disk->acceptor);
}

static int compare_promises(const void *a, const void *b)
{
    return cake__ballot_compare((*(entry_t *const *)a)->key_state.promised, (*(entry_t *const *)b)->key_state.promised);
}

/* The floor rises to the median of the promises: not to a time, since clocks differ. */
static void make_room(cake__acceptor_disk_t *disk)
{
    size_t count = disk->key_states.count;
    entry_t **entries = cake__calloc(disk->alloc, count, sizeof(entry_t *));
    if (entries == NULL) {
        forget_all(disk);
        return;
    }
    for (size_t cursor = 0, i = 0; i < count; i++)
        entries[i] = cake__map_next(&disk->key_states, &cursor);
    cake__sort(entries, count, sizeof(entry_t *), compare_promises);
    cake__acceptor_raise(&disk->acceptor, entries[count / 2]->key_state.promised.number, 0);
    for (size_t i = 0; i <= count / 2; i++)
        cake__free(disk->alloc,
                   cake__map_remove(&disk->key_states, cake__slice(entries[i]->name, entries[i]->name_len)));
    cake__free(disk->alloc, entries);
}

/* *doc is NULL where there is no row. */
static int read_row(cake_storage_t *storage, const char *rows, cake_slice_t name, cake_doc_t **doc,
                    cake__paxos_row_t *row)
{
    *doc = NULL;
    int err = storage->ops->get(storage, cake__slice_str(rows), name, doc);
    if (err != 0 && err != CAKE_ENOTFOUND)
        return err;
    return cake__paxos_row_read(cake_doc_value(*doc), row) ? 0 : CAKE_ECORRUPT;
}

static uint64_t since_ms_of(const cake__acceptor_disk_t *disk, cake_hlc_t timestamp, cake_dot_t dot)
{
    return dot.actor == disk->run ? timestamp : disk->began_ms;
}

static entry_t *add_entry(cake__acceptor_disk_t *disk, cake_slice_t name, const cake__paxos_row_t *row,
                          const cake_doc_t *doc)
{
    entry_t *entry = cake__calloc(disk->alloc, 1, sizeof *entry + name.len);
    if (entry == NULL)
        return NULL;
    entry->key_state.accepted = row->ballot;
    entry->lease = row->lease.id;
    entry->since_ms = since_ms_of(disk, cake_doc_timestamp(doc), cake_doc_dot(doc));
    entry->row_len = cake_doc_value(doc).len;
    entry->has_value = !row->is_deleted;
    entry->name_len = name.len;
    memcpy(entry->name, name.data, name.len);
    if (cake__map_put(&disk->key_states, cake__slice(entry->name, name.len), entry) == 0)
        return entry;
    cake__free(disk->alloc, entry);
    return NULL;
}

/* ---- items ------------------------------------------------------------------------------------------------------- */

/* The place of the next write, which write_count does not have yet; NULL: no memory. */
static cake_write_t *next_write(cake__acceptor_disk_t *disk, const char *rows, cake_slice_t name)
{
    cake_write_t *writes =
        cake__grow(disk->alloc, disk->writes, disk->write_count, &disk->write_capacity, sizeof *writes);
    if (writes == NULL)
        return NULL;
    disk->writes = writes;
    cake_write_t *write = &writes[disk->write_count];
    *write = (cake_write_t){
        .kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str(rows), .key = name, .hlc = 1, .dot = {1, 1}};
    return cake__key_hasher_id(&disk->hasher, name, &write->id) == 0 ? write : NULL;
}

static uint64_t row_growth(const entry_t *entry, cake_slice_t bytes)
{
    return bytes.len <= entry->row_len ? 0 : bytes.len - entry->row_len + (entry->row_len == 0 ? entry->name_len : 0);
}

/* The acceptor enforces a memory limit for each row. The backend could only reject a whole batch, including the
 * deletes that would free memory, because a tombstone has a longer history than the row that it replaces.
 *
 * Deletes always fit. New registers must stay within the limit. All other rows may exceed the limit by an eighth, so
 * that renewals, garbage collection and changes of the acceptors continue. */
static bool row_fits(const cake__acceptor_disk_t *disk, const entry_t *entry, cake_slice_t bytes)
{
    const uint64_t limit = disk->memory_limit, growth = row_growth(entry, bytes);
    cake__paxos_row_t row;
    if (limit == 0 || growth == 0 || disk->memory_bytes + growth <= limit)
        return true;
    (void)cake__paxos_row_read(bytes, &row);
    if (row.is_deleted && entry->has_value)
        return true;
    const bool is_configuration = entry->name[0] == '\1'; /* See cake__successor_name. */
    return (entry->has_value || row.is_deleted || is_configuration) && disk->memory_bytes + growth <= limit + limit / 8;
}

/* A change that keeps the lease does not count it anew. */
static void set_row(cake__acceptor_disk_t *disk, const cake__register_batch_t *batch, entry_t *entry,
                    cake_slice_t bytes, cake_write_t *write)
{
    cake__paxos_row_t row;
    (void)cake__paxos_row_read(bytes, &row);
    if (row.lease.id == 0 || row.lease.id != entry->lease)
        entry->since_ms = batch->now_ms;
    entry->lease = row.lease.id;
    disk->memory_bytes += row_growth(entry, bytes);
    entry->row_len = bytes.len;
    entry->has_value = !row.is_deleted;
    write->kind = bytes.len > 0 ? CAKE_WRITE_PUT : CAKE_WRITE_ERASE;
    write->value = bytes;
    if (cake__row_waits(&row)) {
        write->hlc = entry->since_ms;
        write->dot.actor = disk->run;
    }
}

static cake__vote_t vote(cake__acceptor_disk_t *disk, const cake__register_batch_t *batch,
                         const cake__register_item_t *item, cake__key_state_t *key_state, const cake__paxos_row_t *row)
{
    cake__reader_t reader = cake__reader(item->row.data, item->row.len);
    switch (item->kind) {
    case CAKE__ITEM_PREPARE:
        return cake__acceptor_prepare(&disk->acceptor, key_state, item->ballot);
    case CAKE__ITEM_ACCEPT:
        return cake__acceptor_accept(&disk->acceptor, key_state, cake__get_ballot(&reader), item->ballot);
    case CAKE__ITEM_COPY:
        return batch->is_joint ? cake__acceptor_copy(key_state, cake__get_ballot(&reader)) : CAKE__VOTE_NO;
    default:
        return batch->is_joint ? CAKE__VOTE_NO : cake__acceptor_collect(&disk->acceptor, key_state, row, item->ballot);
    }
}

/* An accept for a key that is known reads nothing. */
static void take_item(cake__acceptor_disk_t *disk, cake__register_batch_t *batch, const cake__register_item_t *item,
                      cake__buf_t *answers)
{
    entry_t *entry = cake__map_get(&disk->key_states, item->name);
    cake_doc_t *doc = NULL;
    cake__paxos_row_t row = {.is_deleted = true};
    cake_slice_t bytes = {NULL, 0};
    int err = 0;
    if (entry != NULL && entry->write != 0) {
        bytes = disk->writes[entry->write - 1].value;
        (void)cake__paxos_row_read(bytes, &row);
    } else if (entry == NULL || item->row.len == 0) {
        err = read_row(disk->storage, disk->rows, item->name, &doc, &row);
        bytes = cake_doc_value(doc);
    }
    if (err == 0 && entry == NULL)
        entry = add_entry(disk, item->name, &row, doc);
    if (entry != NULL && !row_fits(disk, entry, item->row)) {
        err = CAKE_ENOSPC;
        batch->has_rejected = true;
    }
    bool may_write = item->kind != CAKE__ITEM_PREPARE;
    cake_write_t *write = may_write ? next_write(disk, disk->rows, item->name) : NULL;
    cake__register_answer_t answer = {.verdict = CAKE__SAYS_NOT_NOW};
    if (err == 0 && entry != NULL && may_write == (write != NULL)) {
        cake__vote_t voted = vote(disk, batch, item, &entry->key_state, &row);
        if (voted == CAKE__VOTE_WRITE && write != NULL) {
            set_row(disk, batch, entry, item->row, write);
            entry->write = ++disk->write_count;
        }
        disk->highest = cake__max_u64(disk->highest, entry->key_state.promised.number);
        answer.verdict = voted == CAKE__VOTE_NO ? CAKE__SAYS_NO : CAKE__SAYS_YES;
        answer.floor = cake__acceptor_obstacle(&disk->acceptor, &entry->key_state);
        answer.gone = disk->acceptor.gone;
        answer.row = voted == CAKE__VOTE_YES && !may_write ? bytes : cake__slice(NULL, 0);
    }
    cake__put_register_answer(answers, &answer);
    cake_doc_free(doc);
}

typedef struct page {
    cake__buf_t rows;
    size_t count;
} page_t;

static int list_row(void *arg, const cake_row_t *row)
{
    page_t *page = arg;
    cake__put_string(&page->rows, row->key);
    cake__put_string(&page->rows, row->value);
    return ++page->count == PAGE_ROWS || page->rows.len >= PAGE_BYTES;
}

static void list(cake__acceptor_disk_t *disk, cake_slice_t after, cake__buf_t *answers)
{
    page_t page = {.count = 0};
    cake__buf_init(&page.rows, disk->alloc);
    const cake_scan_t range = {.after = after};
    int err = disk->storage->ops->scan(disk->storage, cake__slice_str(disk->rows), &range, list_row, &page);
    cake__register_answer_t answer = {.verdict = CAKE__SAYS_NOT_NOW};
    if (err >= 0 && page.rows.err == 0)
        answer = (cake__register_answer_t){err > 0 ? CAKE__SAYS_MORE : CAKE__SAYS_YES,
                                           cake__max_u64(disk->acceptor.floor, disk->highest), disk->acceptor.gone,
                                           cake__buf_slice(&page.rows)};
    cake__put_register_answer(answers, &answer);
    cake__buf_free(&page.rows);
}

static void take_request(cake__acceptor_disk_t *disk, cake__register_batch_t *batch, cake__register_request_t *request)
{
    cake__reader_t reader = cake__reader(request->items.data, request->items.len);
    for (cake__register_item_t item;
         request->answers.len < CAKE__ANSWERS_BYTES && cake__get_register_item(&reader, &item);) {
        if (item.kind == CAKE__ITEM_LIST) {
            list(disk, item.name, &request->answers);
        } else if (item.kind == CAKE__ITEM_RAISE) {
            cake__acceptor_raise(&disk->acceptor, item.ballot.number, item.ballot.run);
            disk->is_dirty = true;
            cake__put_register_answer(&request->answers, &(cake__register_answer_t){.verdict = CAKE__SAYS_YES});
        } else {
            take_item(disk, batch, &item, &request->answers);
        }
    }
}

/* ---- rows that wait ---------------------------------------------------------------------------------------------- */

typedef struct search {
    const cake__acceptor_disk_t *disk;
    cake__buf_t *rows;
    size_t count, bytes, last_len;
    char last[CAKE__NAME_MAX];
} search_t;

static int note_if_waiting(void *arg, const cake_row_t *found)
{
    search_t *search = arg;
    cake__paxos_row_t row;
    if (found->key.len > sizeof search->last)
        return CAKE_ECORRUPT;
    memcpy(search->last, found->key.data, search->last_len = found->key.len);
    if (cake__paxos_row_read(found->value, &row) && cake__row_waits(&row)) {
        cake__put_string(search->rows, found->key);
        cake__put_u64(search->rows, since_ms_of(search->disk, found->hlc, found->dot));
        cake__put_string(search->rows, cake__slice(found->value.data, found->value.len - row.value.len));
    }
    search->bytes += found->value.len;
    return ++search->count == PAGE_ROWS || search->bytes >= PAGE_BYTES;
}

static int find_waiting(const cake__acceptor_disk_t *disk, cake__waiting_rows_t *page)
{
    search_t search = {.disk = disk, .rows = &page->rows};
    const cake_scan_t range = {.after = {page->after, page->after_len}};
    const int err =
        disk->storage->ops->scan(disk->storage, cake__slice_str(disk->rows), &range, note_if_waiting, &search);
    if (err < 0 || page->rows.err != 0)
        return err < 0 ? err : page->rows.err;
    page->has_more = err > 0;
    memcpy(page->after, search.last, page->after_len = search.last_len);
    return 0;
}

/* ---- rows of a voter that this node is no more --------------------------------------------------------------------*/

typedef struct erasing {
    cake__acceptor_disk_t *disk;
    char rows[CAKE__ROWS_NAME_BYTES], after[CAKE__ROWS_NAME_BYTES];
    cake_id_t ids[ERASED_AT_ONCE];
    size_t count;
} erasing_t;

static int note_next_keyspace(void *arg, const char *name)
{
    erasing_t *erasing = arg;
    if (strcmp(name, erasing->disk->rows) != 0 && strlen(name) < sizeof erasing->rows &&
        strcmp(name, erasing->after) > 0 && (erasing->rows[0] == 0 || strcmp(name, erasing->rows) < 0))
        snprintf(erasing->rows, sizeof erasing->rows, "%s", name);
    return 0;
}

static int note_old_row(void *arg, const cake_row_t *row)
{
    erasing_t *erasing = arg;
    return cake__key_hasher_id(&erasing->disk->hasher, row->key, &erasing->ids[erasing->count++]);
}

/* Only once the acceptor status is on disk: a restart must not find the voter of before, without its rows. */
static int erase_old_rows(cake__acceptor_disk_t *disk)
{
    cake_storage_t *storage = disk->storage;
    const cake_scan_t range = {.limit = ERASED_AT_ONCE, .keys_only = true};
    erasing_t erasing = {.disk = disk};
    int err;
    do {
        memcpy(erasing.after, erasing.rows, sizeof erasing.rows);
        erasing.rows[0] = 0;
        err = storage->ops->keyspaces(storage, note_next_keyspace, &erasing);
        if (err == 0 && erasing.rows[0] != 0)
            err = storage->ops->scan(storage, cake__slice_str(erasing.rows), &range, note_old_row, &erasing);
    } while (err == 0 && erasing.rows[0] != 0 && erasing.count == 0);
    disk->has_old_rows = err != 0 || erasing.count > 0;
    cake_write_t *writes =
        err == 0 && erasing.count > 0 ? cake__calloc(disk->alloc, erasing.count, sizeof *writes) : NULL;
    if (writes == NULL)
        return err == 0 && erasing.count > 0 ? CAKE_ENOMEM : err;
    for (size_t i = 0; i < erasing.count; i++)
        writes[i] =
            (cake_write_t){.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str(erasing.rows), .id = erasing.ids[i]};
    err = storage->ops->write(storage, &(cake_batch_t){.writes = writes, .write_count = erasing.count});
    cake__free(disk->alloc, writes);
    return err;
}

/* ---- batches ----------------------------------------------------------------------------------------------------- */

static int save(cake__acceptor_disk_t *disk, const cake__register_batch_t *source)
{
    const cake_slice_t acceptor_status = cake__buf_slice(&source->acceptor_status),
                       identity = cake__buf_slice(&source->identity);
    const char *joined = !source->is_set_checked ? JOINED_UNCHECKED
                         : source->has_replicas  ? JOINED_REPLICAS
                                                 : JOINED_CHECKED;
    cake__buf_t value;
    cake__buf_init(&value, disk->alloc);
    cake__acceptor_look_ahead(&disk->acceptor, disk->highest);
    cake__put_u8(&value, FORMAT);
    cake__put_u64(&value, disk->serial + 1);
    cake__put_u64(&value, disk->acceptor.bound);
    cake__put_u64(&value, disk->acceptor.gone);
    cake__put_bytes(&value, acceptor_status.data, acceptor_status.len);
    const cake_meta_write_t metas[] = {{cake__slice_str(META), cake__buf_slice(&value)},
                                       {cake__slice_str(CAKE_JOINED_META), cake__slice_str(joined)},
                                       {cake__slice_str(CAKE__CLUSTER_META), identity}};
    const size_t meta_count = !disk->is_dirty ? 1 : identity.len == 0 ? 2 : 3;
    const cake_batch_t batch = {
        .writes = disk->writes, .write_count = disk->write_count, .metas = metas, .meta_count = meta_count};
    int err = value.err != 0 ? value.err : disk->storage->ops->write(disk->storage, &batch);
    cake__buf_free(&value);
    return err;
}

static void write_batch(cake__acceptor_disk_t *disk, cake__register_batch_t *batch)
{
    if (strcmp(disk->rows, batch->rows) != 0) {
        forget_all(disk);
        memcpy(disk->rows, batch->rows, sizeof disk->rows);
        disk->has_old_rows = true;
    }
    if (disk->key_states.count >= CAKE__KEY_STATES_MAX)
        make_room(disk);
    disk->write_count = 0;
    disk->memory_limit = cake__memory_limit(disk->storage);
    disk->memory_bytes = cake__memory_bytes(disk->storage);
    cake__memory_allow_overdraft(disk->storage, true); /* row_fits enforces the limit. */
    batch->has_rejected = false;
    disk->is_dirty |= batch->has_news;
    CAKE_LIST_FOR_EACH(link, &batch->requests)
    take_request(disk, batch, CAKE_CONTAINER_OF(link, cake__register_request_t, link));
    for (size_t i = 0; i < disk->write_count; i++)
        ((entry_t *)cake__map_get(&disk->key_states, disk->writes[i].key))->write = 0;

    batch->has_written = disk->is_dirty || disk->write_count > 0 || disk->acceptor.bound != disk->saved.bound;
    batch->err = 0;
    if (batch->has_written)
        batch->err = batch->acceptor_status.err != 0 ? batch->acceptor_status.err : batch->identity.err;
    if (batch->has_written && batch->err == 0)
        batch->err = save(disk, batch);
    /* Rule 4. The storage may bring a failed batch back after a restart, unless a later one has succeeded. */
    disk->is_dirty = batch->err != 0;
    if (batch->err != 0) {
        forget_all(disk);
        return;
    }
    disk->saved = disk->acceptor;
    disk->serial += batch->has_written;
    if (disk->has_old_rows && cake__list_is_empty(&batch->requests))
        disk->is_dirty = erase_old_rows(disk) != 0;
}

void cake__acceptor_disk_write(cake__acceptor_disk_t *disk, cake__register_batch_t *batch)
{
    write_batch(disk, batch);
    if (batch->waiting.is_wanted)
        batch->waiting.err = find_waiting(disk, &batch->waiting);
    cake__key_hasher_free(&disk->hasher); /* it is not of the environment's heap, which a simulated crash frees */
}

/* Rule 3. */
void cake__acceptor_disk_read(cake_storage_t *storage, cake__register_batch_t *batch)
{
    CAKE_LIST_FOR_EACH(link, &batch->requests)
    {
        cake__register_request_t *request = CAKE_CONTAINER_OF(link, cake__register_request_t, link);
        cake__reader_t reader = cake__reader(request->items.data, request->items.len);
        for (cake__register_item_t item;
             request->answers.len < CAKE__ANSWERS_BYTES && cake__get_register_item(&reader, &item);) {
            cake_doc_t *doc;
            cake__paxos_row_t row;
            int err = read_row(storage, batch->rows, item.name, &doc, &row);
            const cake__register_answer_t answer = {err == 0 ? CAKE__SAYS_YES : CAKE__SAYS_NOT_NOW,
                                                    batch->acceptor.floor, batch->acceptor.gone, cake_doc_value(doc)};
            cake__put_register_answer(&request->answers, &answer);
            cake_doc_free(doc);
        }
    }
}

/* ---- start and end ----------------------------------------------------------------------------------------------- */

typedef struct loading {
    cake__acceptor_disk_t *disk;
    cake__buf_t *acceptor_status;
    bool *is_backup;
} loading_t;

static int load_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    const loading_t *loading = arg;
    cake__acceptor_disk_t *disk = loading->disk;
    if (cake__slice_equal(name, cake__slice_str(CAKE_JOINED_META))) {
        disk->is_founder = cake__slice_equal(value, cake__slice_str(CAKE__JOINED_FOUNDER));
        disk->had_replicas = cake__slice_equal(value, cake__slice_str(JOINED_REPLICAS));
        disk->is_set_unchecked = !disk->had_replicas && !cake__slice_equal(value, cake__slice_str(JOINED_CHECKED));
        *loading->is_backup = disk->is_founder || cake__slice_equal(value, cake__slice_str(CAKE_JOINED_IN_COPY));
        return 0;
    }
    if (!cake__slice_equal(name, cake__slice_str(META)))
        return cake__slice_equal(name, cake__slice_str(CAKE__CLUSTER_META)) ? 0 : CAKE_ECONFLICT; /* a store's */
    cake__reader_t reader = cake__reader(value.data, value.len);
    uint8_t format = cake__get_u8(&reader);
    disk->serial = cake__get_u64(&reader);
    disk->acceptor.bound = cake__get_u64(&reader);
    disk->acceptor.gone = cake__get_u64(&reader);
    if (format > FORMAT)
        return CAKE_EVERSION;
    if (format != FORMAT || cake__reader_left(&reader) == 0)
        return CAKE_ECORRUPT;
    cake__put_bytes(loading->acceptor_status, reader.at, cake__reader_left(&reader));
    return loading->acceptor_status->err;
}

int cake__acceptor_disk_load(cake__acceptor_disk_t *disk, cake__buf_t *acceptor_status, bool *is_backup)
{
    loading_t loading = {disk, acceptor_status, is_backup};
    *is_backup = false;
    cake__map_init(&disk->key_states, disk->alloc);
    int err = disk->storage->ops->metas(disk->storage, 0, cake__slice("", 0), load_meta, &loading);
    cake__acceptor_forget(&disk->acceptor);
    disk->saved = disk->acceptor;
    return err;
}

void cake__acceptor_disk_free(cake__acceptor_disk_t *disk)
{
    forget_all(disk);
    cake__free(disk->alloc, disk->writes);
}
