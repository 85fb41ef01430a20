/* archive.c copies the registers into a backup, and continues them after a restore (archive.h). */
#include "register/archive.h"

#include "register/shard_planner.h"
#include "register/identity.h"
#include "register/controller.h"
#include "register/record.h"
#include "register/acceptor_status.h"
#include "register/view.h"
#include "store/found.h"

#include <stdio.h>

#define ATTEMPTS_MAX 3u /* A change of the voters ends an attempt. */

/* ---- Backups ----------------------------------------------------------------------------------------------------- */

typedef struct {
    cake_registers_t *registers;
    cake_gate_t gate;
    bool (*is_canceled)(void *arg);
    void *arg;
    cake__configuration_t voters; /* The current attempt reads from these voters. */
    unsigned voter;
    cake__buf_t after; /* The next page of that voter starts after this name. */
    cake__register_answer_t page;
    cake__buf_t rows; /* These are the rows of the page. */
    cake__acceptor_disk_t disk;
    cake__register_batch_t batch;
} register_export_t;

static void on_page(void *arg, bool has_come, cake__reader_t *answers)
{
    register_export_t *export = arg;
    export->page = cake__get_register_answer(answers);
    cake__buf_clear(&export->rows);
    cake__put_bytes(&export->rows, export->page.row.data, export->page.row.len);
    export->registers->env->ops->gate_open(export->registers->env, &export->gate);
}

static int ask_for_page(void *arg)
{
    register_export_t *export = arg;
    cake_registers_t *registers = export->registers;
    const cake__voter_entry_t *voter = &export->voters.voters[export->voter];
    if (registers->is_stopping)
        return CAKE_ECLOSED;
    if (export->is_canceled != NULL && export->is_canceled(export->arg))
        return CAKE_ECANCELED;
    if (cake__configuration(registers)->epoch != export->voters.epoch ||
        (cake__voters_alive(registers) >> export->voter & 1) == 0)
        return CAKE_ENOTENOUGHNODES;
    cake__buf_t items = {.alloc = registers->alloc};
    cake__put_register_item(&items,
                            &(cake__register_item_t){.kind = CAKE__ITEM_LIST, .name = cake__buf_slice(&export->after)});
    const int err = cake__exchange(registers, voter->node_id, voter->storage, CAKE__WAY_WRITE, &items, on_page, export);
    return err == 0 || err == CAKE_ENOMEM ? err : CAKE_ENOTENOUGHNODES;
}

/* Turns the page into the items that copy its rows, and moves export->after to its end. */
static int encode_copies(register_export_t *export, cake__buf_t *items, size_t *count)
{
    cake__reader_t reader = cake__reader(export->rows.data, export->rows.len);
    cake__register_item_t item = {.kind = CAKE__ITEM_COPY, .name = cake__buf_slice(&export->after)};
    cake__paxos_row_t row;
    for (*count = 0; cake__reader_left(&reader) > 0; ++*count) {
        const cake_slice_t previous = item.name;
        item.name = cake__get_string(&reader, CAKE__NAME_MAX);
        item.row = cake__get_string(&reader, SIZE_MAX);
        if (reader.err != 0 || item.row.len == 0 || !cake__paxos_row_read(item.row, &row) ||
            cake__slice_compare(previous, item.name) >= 0)
            return CAKE_ENOTENOUGHNODES;
        cake__put_register_item(items, &item);
    }
    if (*count > 0) {
        cake__buf_clear(&export->after);
        cake__put_bytes(&export->after, item.name.data, item.name.len);
    }
    cake__put_register_item(
        items, &(cake__register_item_t){.kind = CAKE__ITEM_RAISE, .ballot = {export->page.floor, export->page.gone}});
    if (items->err != 0 || export->after.err != 0 || export->rows.err != 0)
        return CAKE_ENOMEM;
    return (*count)++ == 0 && export->page.verdict == CAKE__SAYS_MORE ? CAKE_ENOTENOUGHNODES : 0;
}

/* The backup receives the rows as a new voter does, which keeps the greater ballot. */
static int store_page(register_export_t *export)
{
    const cake_alloc_t *alloc = export->registers->alloc;
    cake__buf_t items = {.alloc = alloc};
    cake__register_request_t request = {.answers.alloc = alloc};
    size_t count;
    int err = encode_copies(export, &items, &count);
    if (err == 0) {
        request.items = cake__buf_slice(&items);
        cake__list_init(&export->batch.requests);
        cake__list_init(&request.link);
        cake__list_push_back(&export->batch.requests, &request.link);
        cake__acceptor_disk_write(&export->disk, &export->batch);
        err = export->batch.err != 0 ? export->batch.err : request.answers.err;
    }
    cake__reader_t answers = cake__reader(request.answers.data, request.answers.len);
    for (size_t i = 0; err == 0 && i < count; i++)
        err = cake__get_register_answer(&answers).verdict == CAKE__SAYS_YES ? 0 : CAKE_EIO;
    cake__buf_free(&request.answers);
    cake__buf_free(&items);
    return err;
}

static int copy_voter(register_export_t *export)
{
    int err;
    cake__buf_clear(&export->after);
    do {
        err = cake__run_and_wait(export->registers->env, ask_for_page, export, &export->gate);
        if (err == 0)
            err = export->page.verdict >= CAKE__SAYS_YES ? store_page(export) : CAKE_ENOTENOUGHNODES;
    } while (err == 0 && export->page.verdict == CAKE__SAYS_MORE);
    return err;
}

/* The copy has a new storage ID, so it never votes in place of this node. */
static void describe_copy(register_export_t *export)
{
    cake_registers_t *registers = export->registers;
    cake__acceptor_status_t acceptor_status = {
        .storage = cake__draw_u64(registers->env) | 1, .since = export->voters.epoch, .configuration = export->voters};
    for (unsigned i = 0; i < export->voters.count; i++) {
        if (export->voters.voters[i].node_id == registers->node->id)
            acceptor_status.since = export->voters.voters[i].since;
    }
    cake__name_rows(&acceptor_status, export->batch.rows);
    cake__acceptor_status_encode(registers->node, 0, &acceptor_status, &export->batch.acceptor_status);
    cake__rollback_guard_save(registers, &(cake__progress_t){0}, &export->batch.acceptor_status);
    cake__registers_put_identity(registers, &export->batch);
    export->batch.has_news = true;
}

static int begin_attempt(void *arg)
{
    register_export_t *export = arg;
    cake__view_renew(export->registers);
    export->voters = *cake__configuration(export->registers);
    if (export->voters.set == 0 || export->registers->acceptor_status.is_stopped)
        return CAKE_ENOTENOUGHNODES;
    if (export->batch.acceptor_status.len == 0)
        describe_copy(export);
    return export->batch.acceptor_status.err;
}

static int copy_quorum(register_export_t *export)
{
    cake__voters_t copied = 0;
    int err = cake__registers_run(export->registers, begin_attempt, export);
    for (export->voter = 0; err == 0 && !cake__is_quorum(&export->voters, copied); export->voter++) {
        if (export->voter == export->voters.count)
            return CAKE_ENOTENOUGHNODES;
        err = copy_voter(export);
        copied |= (cake__voters_t)(err == 0) << export->voter;
        err = err == CAKE_ENOTENOUGHNODES ? 0 : err;
    }
    return err;
}

int cake__registers_export(cake_registers_t *registers, cake_storage_t *storage, bool (*is_canceled)(void *arg),
                           void *arg)
{
    register_export_t export = {.registers = registers,
                                .is_canceled = is_canceled,
                                .arg = arg,
                                .after.alloc = registers->alloc,
                                .rows.alloc = registers->alloc,
                                .disk = {.storage = storage, .alloc = registers->alloc, .run = 1},
                                .batch = {.is_joint = true,
                                          .acceptor_status.alloc = registers->alloc,
                                          .identity.alloc = registers->alloc,
                                          .now_ms = 1}};
    bool is_backup;
    int err = cake__acceptor_disk_load(&export.disk, &export.rows, &is_backup);
    if (err == 0)
        err = export.rows.len > 0 ? CAKE_ECONFLICT : CAKE_ENOTENOUGHNODES;
    for (unsigned attempt = 0; err == CAKE_ENOTENOUGHNODES && attempt < ATTEMPTS_MAX; attempt++)
        err = copy_quorum(&export);
    cake__acceptor_disk_free(&export.disk);
    cake__buf_free(&export.batch.acceptor_status);
    cake__buf_free(&export.batch.identity);
    cake__buf_free(&export.after);
    cake__buf_free(&export.rows);
    return err;
}

/* ---- Restores ---------------------------------------------------------------------------------------------------- */

static int read_acceptor_status(cake_storage_t *storage, cake__acceptor_status_t *out)
{
    cake__acceptor_disk_t disk = {.storage = storage, .alloc = &cake__libc_alloc};
    cake__buf_t saved = {.alloc = disk.alloc};
    cake__saved_acceptor_status_t stored = {.node_id = 0};
    bool is_backup;
    const int err = cake__acceptor_disk_load(&disk, &saved, &is_backup);
    cake__reader_t reader = cake__reader(saved.data, saved.len);
    if (err == 0 && saved.len > 0)
        cake__acceptor_status_decode(&reader, &stored);
    cake__acceptor_disk_free(&disk);
    cake__buf_free(&saved);
    *out = stored.acceptor_status;
    return err == 0 && reader.err != 0 ? CAKE_ECORRUPT : err;
}

/* Returns 0, CAKE_ENOTFOUND if there were no voters yet, CAKE_EUNAVAILABLE if the node was no voter, or an error. */
static int find_stored_rows(cake_storage_t *storage, char rows[CAKE__ROWS_NAME_BYTES])
{
    cake__acceptor_status_t acceptor_status;
    const int err = read_acceptor_status(storage, &acceptor_status);
    if (err != 0)
        return err;
    if (acceptor_status.since == 0)
        return acceptor_status.configuration.set == 0 ? CAKE_ENOTFOUND : CAKE_EUNAVAILABLE;
    cake__name_rows(&acceptor_status, rows);
    return 0;
}

int cake__registers_read_stored_identity(cake_storage_t *storage, cake__identity_t *out)
{
    cake__acceptor_status_t acceptor_status;
    const int err = read_acceptor_status(storage, &acceptor_status);
    return err != 0 ? err : cake__registers_read_identity(storage, &acceptor_status, out);
}

int cake__registers_read_stored(cake_storage_t *storage, const char *keyspace, const char *key, cake_doc_t **doc,
                                cake_slice_t *value)
{
    char name[CAKE__NAME_MAX], rows[CAKE__ROWS_NAME_BYTES];
    cake__paxos_row_t row;
    const int len = snprintf(name, sizeof name, "%s%c%s", keyspace, 0, key);
    CAKE_ASSERT(len > 0 && (size_t)len < sizeof name);
    *doc = NULL;
    int err = find_stored_rows(storage, rows);
    if (err == 0)
        err = storage->ops->get(storage, cake__slice_str(rows), cake__slice(name, (size_t)len), doc);
    if (err != 0)
        return err;
    if (!cake__paxos_row_read(cake_doc_value(*doc), &row))
        return CAKE_ECORRUPT;
    *value = row.value;
    return row.is_deleted ? CAKE_ENOTFOUND : 0;
}

typedef struct {
    void (*fn)(cake_slice_t value, void *arg);
    void *arg;
} stored_listing_t;

static int pass_stored_value(void *arg, const cake_row_t *stored)
{
    const stored_listing_t *listing = arg;
    cake__paxos_row_t row;
    if (!cake__paxos_row_read(stored->value, &row))
        return CAKE_ECORRUPT;
    if (!row.is_deleted)
        listing->fn(row.value, listing->arg);
    return 0;
}

/* The name of a register begins with its keyspace and a zero byte. */
int cake__registers_scan_stored(cake_storage_t *storage, const char *keyspace, cake_row_fn fn, void *arg)
{
    char rows[CAKE__ROWS_NAME_BYTES];
    const cake_scan_t range = {.prefix = {keyspace, strlen(keyspace) + 1}};
    const int err = find_stored_rows(storage, rows);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? 0 : err;
    return storage->ops->scan(storage, cake__slice_str(rows), &range, fn, arg);
}

int cake__registers_list_stored(cake_storage_t *storage, const char *keyspace,
                                void (*fn)(cake_slice_t value, void *arg), void *arg)
{
    return cake__registers_scan_stored(storage, keyspace, pass_stored_value, &(stored_listing_t){fn, arg});
}

/* The cluster record and the plan name nodes of the original cluster, so the new cluster starts without them. */
int cake__registers_mark_founder(cake_storage_t *storage)
{
    const cake_meta_write_t mark = {cake__slice_str(CAKE_JOINED_META), cake__slice_str(CAKE__JOINED_FOUNDER)};
    char rows[CAKE__ROWS_NAME_BYTES] = "";
    const int err = find_stored_rows(storage, rows);
    const cake_write_t erase = {.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str(rows)};
    cake_write_t erases[] = {erase, erase};
    if (err != 0 && err != CAKE_ENOTFOUND && err != CAKE_EUNAVAILABLE)
        return err;
    (void)cake_id_of_key(cake__slice(CAKE__RECORD_NAME, sizeof CAKE__RECORD_NAME - 1), &erases[0].id);
    (void)cake_id_of_key(cake__slice(CAKE__PLAN_REGISTER, sizeof CAKE__PLAN_REGISTER - 1), &erases[1].id);
    return storage->ops->write(storage, &(cake_batch_t){.writes = erases,
                                                        .write_count = err == 0 ? CAKE_COUNT_OF(erases) : 0,
                                                        .metas = &mark,
                                                        .meta_count = 1});
}

/* The set and `since` name the rows, so both stay. The new epoch makes the groups take an inventory. */
void cake__registers_found(cake_registers_t *registers)
{
    cake__acceptor_status_t *acceptor_status = &registers->acceptor_status;
    cake__configuration_t *voters = &acceptor_status->configuration;
    if (voters->set == 0) {
        voters->set = cake__draw_u64(registers->env) | 1;
        voters->formed_ms = cake__wall_ms(registers->env);
    }
    *voters = (cake__configuration_t){.set = voters->set,
                                      .formed_ms = voters->formed_ms,
                                      .epoch = cake__rescue_epoch(voters->epoch, registers->node->id),
                                      .count = 1,
                                      .old = 1};
    acceptor_status->since = acceptor_status->since != 0 ? acceptor_status->since : voters->epoch;
    acceptor_status->is_stopped = false;
    voters->voters[0] = (cake__voter_entry_t){registers->node->id, acceptor_status->storage, acceptor_status->since};
}
