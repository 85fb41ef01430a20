/* Verifying this node's storage against its set. Both are written to meanwhile. So a first pass over all rows only
 * finds suspects. These are then looked at again in the lane, where no batch comes between the storage and
 * the set. */
#include "store/verifying/verify.h"

#include <stdio.h>

#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/task.h"
#include "store/documents/wipe.h"
#include "store/replicas/peers.h"
#include "store/syncing/wait.h"
#include "store/sharding/shards.h"
#include "store/store.h"
#include "store/verifying/repairs.h"
#include "store/verifying/values.h"

#define SUSPECTS_MAX    65536u /* of one keyspace, after screening; more are found by the next call */
#define SENT_TIMEOUT_MS 5000u
#define LOOKS_AT_ONCE   256u  /* One visit of the lane screens this many suspects. */
#define ROWS_AT_ONCE    1024u /* compared with the set in one turn of the loop */

const char *cake_damage_name(cake_damage_kind_t kind)
{
    static const char *const names[] = {"missing", "strange", "wrong", "different", "storage"};
    return (size_t)kind < CAKE_COUNT_OF(names) ? names[kind] : NULL;
}

void cake__verify_tell(cake__verifying_t *verifying, cake_damage_kind_t kind, uint16_t node_id, const cake_id_t *id,
                       cake_slice_t key, bool is_healed)
{
    cake_verify_report_t *report = verifying->report;
    uint64_t *const counts[] = {&report->missing, &report->strange, &report->wrong, &report->different};
    char room[CAKE_ID_KEY_MAX];
    if (key.len == 0)
        key = cake_id_key(id, room);
    *counts[kind] += 1;
    report->healed += is_healed;
    const cake__store_shard_t *shard = verifying->shard;
    const char *name = shard != NULL ? shard->keyspace->definition.name : verifying->keyspace->name;
    const cake_damage_t damage = {
        kind, name, key, *id, node_id, is_healed, NULL, shard != NULL, shard != NULL ? shard->index : 0};
    char place[32] = "";
    if (shard != NULL)
        (void)snprintf(place, sizeof place, "shard %u of ", shard->index);
    cake__log(verifying->store->log, CAKE_LOG_WARN, "verify: found a damaged document in %skeyspace %s (%s)%s", place,
              name, cake_damage_name(kind), is_healed ? " and repaired it" : "");
    if (verifying->options.found != NULL)
        verifying->options.found(verifying->options.arg, &damage);
}

int cake__verify_note_absent(void *arg)
{
    cake__verifying_t *verifying = arg;
    const cake__store_shard_t *shard = verifying->shard;
    verifying->has_all &= shard == NULL || shard->layout.epoch == verifying->epoch;
    CAKE_LIST_FOR_EACH(link, &verifying->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool is_asked = false;
        for (size_t i = 0; i < verifying->peer_count; i++)
            is_asked |= verifying->peers[i] == peer->node_id;
        const bool has_copy =
            shard != NULL ? cake__layout_find(&shard->layout, peer->node_id) != 0 : cake__peer_has_vote(peer);
        verifying->has_all &= is_asked || !has_copy;
        verifying->has_forgotten |= cake__peer_is_forgotten(peer);
    }
    return 0;
}

/* ---- in the lane ----------------------------------------------------------------------------------------------------
 * `run` is called on the lane's thread between two batches, then `done` on the loop. Batches and these calls end on the
 * loop in the order in which they ran. So the set that `done` sees has the same writes as the storage that `run`
 * saw. */

typedef struct {
    cake__held_t *keyspace;
    void (*run)(void *arg);
    void (*done)(void *arg);
    void *arg;
    cake_work_t work;
    cake_gate_t gate;
} visit_t;

static void run_visit(void *arg)
{
    visit_t *visit = arg;
    visit->run(visit->arg);
}

static void end_visit(void *arg)
{
    visit_t *visit = arg;
    cake_env_t *env = visit->keyspace->store->env;
    visit->done(visit->arg);
    env->ops->gate_open(env, &visit->gate);
}

static int begin_visit(void *arg)
{
    visit_t *visit = arg;
    cake_store_t *store = visit->keyspace->store;
    if (cake__store_is_stopping(store))
        return CAKE_ECLOSED;
    visit->work = (cake_work_t){.run = run_visit, .done = end_visit, .arg = visit};
    if (!store->is_inline) {
        store->env->ops->lane_submit(visit->keyspace->lane->worker, &visit->work);
        return 0;
    }
    run_visit(visit);
    end_visit(visit);
    return 0;
}

static int in_lane(cake__held_t *keyspace, void (*run)(void *arg), void (*done)(void *arg), void *arg)
{
    visit_t visit = {.keyspace = keyspace, .run = run, .done = done, .arg = arg};
    return cake__run_and_wait(keyspace->store->env, begin_visit, &visit, &visit.gate);
}

static void nothing_more(void *arg)
{
    (void)arg;
}

int cake__verify_run_in_lane(cake__held_t *keyspace, void (*read)(void *arg), void *arg)
{
    return in_lane(keyspace, read, nothing_more, arg);
}

int cake__verify_run_read(cake__held_t *keyspace, void (*read)(void *arg), void *arg)
{
    if (!keyspace->store->reads_anywhere || keyspace->store->is_inline)
        return cake__verify_run_in_lane(keyspace, read, arg);
    read(arg);
    return 0;
}

/* ---- all rows of the storage --------------------------------------------------------------------------------------*/

typedef struct {
    const cake_alloc_t *alloc;
    cake__held_t *keyspace;
    cake_record_t *rows; /* by id */
    size_t count, capacity;
    size_t at; /* of the pass over them */
    cake_id_t *suspects;
    size_t suspect_count, suspect_capacity;
    size_t screened;      /* So many of the first suspects have remained suspects after a look in the lane. */
    cake__sender_t *walk; /* through the set */
    cake_record_t *records;
    size_t record_count;
    int err;
} sweep_t;

static int on_row(void *arg, const cake_row_t *row)
{
    sweep_t *sweep = arg;
    cake_record_t *rows = cake__grow(sweep->alloc, sweep->rows, sweep->count, &sweep->capacity, sizeof *rows);
    if (rows == NULL)
        return sweep->err = CAKE_ENOMEM;
    sweep->rows = rows;
    sweep->rows[sweep->count++] = cake__row_record(row);
    return 0;
}

static void read_rows(void *arg)
{
    sweep_t *sweep = arg;
    cake_storage_t *storage = sweep->keyspace->store->storage;
    int err = storage->ops->metadata(storage, cake__slice_str(sweep->keyspace->name), on_row, sweep);
    sweep->err = sweep->err != 0 ? sweep->err : err;
}

static int suspect(sweep_t *sweep, const cake_id_t *id)
{
    if (sweep->screened >= SUSPECTS_MAX)
        return 0;
    cake_id_t *suspects =
        cake__grow(sweep->alloc, sweep->suspects, sweep->suspect_count, &sweep->suspect_capacity, sizeof *suspects);
    if (suspects == NULL)
        return CAKE_ENOMEM;
    sweep->suspects = suspects;
    sweep->suspects[sweep->suspect_count++] = *id;
    return 0;
}

static int screen_suspects(sweep_t *sweep, size_t least);

/* Suspects rows whose record in the set is missing or another one. */
static int hold_rows_against_set(void *arg)
{
    sweep_t *sweep = arg;
    int err = 0;
    for (size_t i = 0; i < ROWS_AT_ONCE && sweep->at < sweep->count && err == 0; i++) {
        cake_record_t *row = &sweep->rows[sweep->at++];
        cake_record_t record;
        bool has_record = cake_orswot_get(sweep->keyspace->set, &row->id, &record);
        if (has_record)
            cake__follow_record(sweep->keyspace, false, &record, row);
        if (!has_record || !cake__is_same_record(row, &record))
            err = suspect(sweep, &row->id);
    }
    return err;
}

static bool has_row(const sweep_t *sweep, const cake_id_t *id)
{
    size_t low = 0, high = sweep->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        int order = memcmp(&sweep->rows[middle].id, id, sizeof *id);
        if (order == 0)
            return true;
        low = order < 0 ? middle + 1 : low;
        high = order < 0 ? high : middle;
    }
    return false;
}

/* Walks through the set as a session would for a replica that has nothing: that gives all records, live and dead. */
static int begin_walk(void *arg)
{
    sweep_t *sweep = arg;
    cake_store_t *store = sweep->keyspace->store;
    cake__hello_t nothing = {.node_id = cake_node_id(store->node)};
    cake__summary_init(&nothing.summary, store->alloc);
    int err = cake__sender_new(sweep->keyspace->set, cake_node_id(store->node), &nothing, 0, &sweep->walk);
    cake__summary_free(&nothing.summary);
    return err;
}

/* 1: there are more; 0: these were the last. */
static int step_walk(void *arg)
{
    sweep_t *sweep = arg;
    cake__fin_t fin;
    uint32_t index;
    bool has_fin;
    int err =
        cake__sender_next(sweep->walk, ROWS_AT_ONCE, sweep->records, &sweep->record_count, &index, &has_fin, &fin);
    if (err == 0 && has_fin)
        cake__fin_free(&fin);
    return err != 0 ? err : !has_fin;
}

static int end_walk(void *arg)
{
    sweep_t *sweep = arg;
    cake__sender_free(sweep->walk);
    return 0;
}

/* Suspects documents and tombstones that have no row in the storage. */
static int hold_set_against_rows(sweep_t *sweep, cake_verify_report_t *report)
{
    cake_env_t *env = sweep->keyspace->store->env;
    int err = cake__run_on_loop(env, begin_walk, sweep);
    for (int more = 1; err == 0 && more > 0;) {
        more = cake__run_on_loop(env, step_walk, sweep);
        err = more < 0 ? more : 0;
        for (size_t i = 0; err == 0 && i < sweep->record_count; i++) {
            if (!has_row(sweep, &sweep->records[i].id))
                err = suspect(sweep, &sweep->records[i].id);
            report->documents += !sweep->records[i].is_tombstone;
        }
        err = err != 0 ? err : screen_suspects(sweep, more > 0 ? LOOKS_AT_ONCE : 1);
    }
    (void)cake__run_on_loop(env, end_walk, sweep);
    return err;
}

static int find_suspects(sweep_t *sweep, cake_verify_report_t *report)
{
    cake_store_t *store = sweep->keyspace->store;
    int err = cake__verify_run_read(sweep->keyspace, read_rows, sweep);
    err = err != 0 ? err : sweep->err;
    if (err == 0 && sweep->count > 1)
        cake__sort(sweep->rows, sweep->count, sizeof *sweep->rows, cake__by_id);
    while (err == 0 && sweep->at < sweep->count) {
        err = cake__run_on_loop(store->env, hold_rows_against_set, sweep);
        err = err != 0 ? err : screen_suspects(sweep, LOOKS_AT_ONCE);
    }
    return err != 0 ? err : hold_set_against_rows(sweep, report);
}

/* ---- one document -------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__held_t *keyspace;
    cake_id_t id;
    cake_record_t row, record;
    bool has_row, has_record;
    bool is_damaged;   /* If the row exists but cannot be read, this member is true, and has_row is false. */
    bool has_deadline; /* the row */
    bool is_gone;      /* the row, whatever the time is */
    bool has_wipes;    /* the keyspace */
    uint64_t epoch;    /* of the set */
    uint8_t key[CAKE_KEY_MAX];
    size_t key_len;
    int err;
} look_t;

static int on_looked(void *arg, const cake_row_t *row)
{
    look_t *look = arg;
    look->has_row = true;
    const cake__value_t value = cake__row_value(row);
    look->has_deadline = value.expires;
    look->row = cake__row_record(row);
    look->is_gone = cake__compare_is_gone(&look->row, &value);
    look->key_len = row->key.len <= sizeof look->key ? row->key.len : 0;
    if (look->key_len > 0)
        memcpy(look->key, row->key.data, look->key_len);
    return 0;
}

static void look_at_row(void *arg)
{
    look_t *look = arg;
    cake_storage_t *storage = look->keyspace->store->storage;
    look->err = storage->ops->fetch(storage, cake__slice_str(look->keyspace->name), &look->id, 1, on_looked, look);
    look->is_damaged = look->err == CAKE_ECORRUPT;
    look->err = look->is_damaged ? 0 : look->err;
    if (look->is_damaged)
        look->key_len = cake__repairs_find_key(look->keyspace->store, look->keyspace->name, &look->id, look->key);
}

/* Unlike a deadline, a sweep leaves no row as it is. */
static bool has_outlived_sweep(const look_t *look)
{
    return look->has_row && !look->is_gone && !cake__wipes_are_taking(look->keyspace, UINT64_MAX) &&
           cake__wipe_takes(look->keyspace, NULL, cake__slice(look->key, look->key_len), &look->row);
}

static void look_at_record(void *arg)
{
    look_t *look = arg;
    look->has_wipes = look->keyspace->has_wipes;
    look->epoch = cake__orswot_epoch(look->keyspace->set);
    look->has_record = cake_orswot_get(look->keyspace->set, &look->id, &look->record);
    if (look->has_record)
        cake__follow_record(look->keyspace, look->has_deadline && !has_outlived_sweep(look), &look->record, &look->row);
}

/* Writes or erases one row, unless its record in the set has changed since it was looked at. */
typedef struct {
    cake__task_t task;
    cake_write_t write;
    const look_t *look;
    cake__value_t value;
    bool gives_up; /* the record, instead */
    cake_gate_t gate;
    int err;
} mend_t;

static int stage_mend(cake__task_t *task, cake__set_change_t *change)
{
    mend_t *mend = CAKE_CONTAINER_OF(task, mend_t, task);
    cake_record_t record;
    bool has_record = cake__change_find(change, &mend->look->id, &record, NULL);
    bool is_as_seen =
        has_record == mend->look->has_record && (!has_record || cake__is_same_record(&record, &mend->look->record));
    if (mend->gives_up) {
        mend->err = is_as_seen ? 0 : CAKE_EBUSY;
        return is_as_seen ? cake__change_give_up(change, &mend->look->id) : 0;
    }
    if (is_as_seen && has_record && !record.is_tombstone &&
        cake__wipe_may_have_passed(task->keyspace, mend->write.key, mend->look->epoch)) {
        mend->err = CAKE_EBUSY;
        return 0;
    }
    task->row_count = is_as_seen;
    if (!is_as_seen || mend->write.kind != CAKE_WRITE_PUT || !cake__may_be_collected(mend->write.key) ||
        (cake__since(&record) != 0 && !mend->value.expires)) /* a damaged row, which has no room for its end */
        return 0;
    /* A sweep goes by rows, and may have passed while this one was lost. */
    const cake__staged_t staged = {.record = record, .tag = &mend->value, .is_new = true};
    return cake__wipe_row(task->keyspace->lane, task->keyspace, &staged, &mend->write);
}

static void finish_mend(cake__task_t *task, int err)
{
    mend_t *mend = CAKE_CONTAINER_OF(task, mend_t, task);
    cake_env_t *env = task->keyspace->store->env;
    mend->err = err != 0 ? err : mend->err;
    env->ops->gate_open(env, &mend->gate);
}

static int begin_mend(void *arg)
{
    mend_t *mend = arg;
    cake__held_t *keyspace = mend->task.keyspace;
    if (cake__store_is_stopping(keyspace->store))
        return CAKE_ECLOSED;
    cake__lane_submit(keyspace->lane, &mend->task);
    return 0;
}

static int run_mend(mend_t *mend)
{
    mend->task.keyspace = mend->look->keyspace;
    mend->task.stage = stage_mend;
    mend->task.finish = finish_mend;
    int err = cake__run_and_wait(mend->look->keyspace->store->env, begin_mend, mend, &mend->gate);
    return err != 0 ? err : mend->err;
}

/* What has ended keeps its row, which says what version it was, and whether it is a wipe. */
static int mend_row(const look_t *look, const cake__value_t *value)
{
    cake_write_kind_t kind = !look->has_record                              ? CAKE_WRITE_ERASE
                             : look->record.is_tombstone && !value->expires ? CAKE_WRITE_TOMBSTONE
                                                                            : CAKE_WRITE_PUT;
    mend_t mend = {.look = look, .value = *value};
    mend.write = (cake_write_t){.kind = kind,
                                .keyspace = cake__slice_str(look->keyspace->name),
                                .key = value->key,
                                .value = kind == CAKE_WRITE_PUT ? value->value : cake__slice(NULL, 0),
                                .id = look->id,
                                .hlc = look->has_record ? look->record.hlc : 0,
                                .dot = look->has_record ? look->record.dot : (cake_dot_t){0}};
    mend.write.dot.seq = cake__row_seq(mend.write.dot.seq, kind == CAKE_WRITE_PUT && value->expires);
    mend.task.rows = &mend.write;
    return run_mend(&mend);
}

/* Makes the row of a tombstone from its record. A plain one would not say which version an extension was of, and win
 * over later ones; nor would it be a wipe. */
static int mend_tombstone(const look_t *look, cake_slice_t key)
{
    uint8_t value[CAKE__DEADLINE_BYTES + sizeof CAKE__WIPE_VALUE];
    uint64_t since = cake__since(&look->record);
    bool is_wipe = look->has_wipes && cake__names_collection(key, CAKE__WIPE_KIND);
    cake__deadline_put(value, CAKE__GONE_MS, since);
    memcpy(value + CAKE__DEADLINE_BYTES, CAKE__WIPE_VALUE, sizeof CAKE__WIPE_VALUE);
    return mend_row(look,
                    &(cake__value_t){.key = key,
                                     .value = cake__slice(value, is_wipe ? sizeof value - 1 : CAKE__DEADLINE_BYTES),
                                     .expires = is_wipe || since != 0});
}

/* A wipe has taken the document here, and not yet at the replica that has this row: it would be live after a start. */
static bool is_unswept(const look_t *look, const cake__value_t *value)
{
    return look->record.is_tombstone && cake__may_be_collected(value->key) && !cake__is_wipe(value) && value->expires &&
           !cake__is_over(look->keyspace->store, cake__value_expires_ms(value));
}

static bool heal(cake__verifying_t *verifying, const look_t *look, bool may_give_up)
{
    cake__compare_answer_t answer;
    cake__compared_row_t row;
    const cake__value_t none = {0};
    if (verifying->options.only_report)
        return false;
    if (!look->has_record)
        return may_give_up && mend_row(look, &none) == 0;
    if (cake__verify_fetch(verifying, &look->record, &answer, &row) == 0) {
        int err = is_unswept(look, &row.value) ? mend_tombstone(look, row.value.key) : mend_row(look, &row.value);
        cake__compare_end(&answer);
        return err == 0;
    }
    char room[CAKE_ID_KEY_MAX];
    cake_slice_t key = cake_id_key(&look->id, room);
    if (look->record.is_tombstone && key.len > 0)
        return mend_tombstone(look, key) == 0;
    /* The others would ask for it for ever. What they have of the document before that write is found next. */
    mend_t giving_up = {.look = look, .gives_up = true};
    if (!may_give_up || look->has_row || !cake__verify_is_nowhere(verifying, &look->record) ||
        run_mend(&giving_up) != 0)
        return false;
    cake__log(verifying->store->log, CAKE_LOG_ERROR,
              "verify: removed a document of keyspace %s, because no replica has an intact copy", look->keyspace->name);
    (void)cake__run_on_loop(verifying->store->env, cake__repairs_note_loss, verifying->store);
    return false;
}

static bool is_sound(const look_t *look)
{
    return !look->is_damaged && look->has_row == look->has_record &&
           (!look->has_row || cake__is_same_record(&look->row, &look->record));
}

int cake__verify_document(cake__verifying_t *verifying, const cake_id_t *id)
{
    look_t look = {.keyspace = verifying->keyspace, .id = *id};
    int err = in_lane(verifying->keyspace, look_at_row, look_at_record, &look);
    err = err != 0 ? err : look.err;
    if (err != 0 || is_sound(&look))
        return err;
    cake_damage_kind_t kind = !look.has_row && !look.is_damaged ? CAKE_DAMAGE_MISSING
                              : !look.has_record                ? CAKE_DAMAGE_STRANGE
                                                                : CAKE_DAMAGE_WRONG;
    const bool is_healed = heal(verifying, &look, true);
    verifying->has_damaged_rows |= look.is_damaged && !is_healed;
    cake__verify_tell(verifying, kind, 0, id, cake__slice(look.key, look.key_len), is_healed);
    return 0;
}

typedef struct {
    size_t count;
    look_t looks[];
} screening_t;

static void look_at_rows(void *arg)
{
    screening_t *screening = arg;
    for (size_t i = 0; i < screening->count; i++)
        look_at_row(&screening->looks[i]);
}

static void look_at_records(void *arg)
{
    screening_t *screening = arg;
    for (size_t i = 0; i < screening->count; i++)
        look_at_record(&screening->looks[i]);
}

/* Every key that was written or has expired is a suspect, and each visit of a busy lane waits for a batch. This
 * function therefore clears many suspects per visit, until fewer than `least` new ones remain. */
static int screen_suspects(sweep_t *sweep, size_t least)
{
    int err = 0;
    while (err == 0 && sweep->suspect_count - sweep->screened >= least) {
        const size_t count = cake__min_u64(sweep->suspect_count - sweep->screened, LOOKS_AT_ONCE);
        screening_t *screening = cake__malloc(sweep->alloc, sizeof *screening + count * sizeof(look_t));
        if (screening == NULL)
            return CAKE_ENOMEM;
        cake_id_t *ids = &sweep->suspects[sweep->screened];
        screening->count = count;
        for (size_t i = 0; i < count; i++)
            screening->looks[i] = (look_t){.keyspace = sweep->keyspace, .id = ids[i]};
        err = in_lane(sweep->keyspace, look_at_rows, look_at_records, screening);
        const size_t rest = sweep->suspect_count - sweep->screened - count;
        for (size_t i = 0; i < count; i++) {
            if (screening->looks[i].err != 0 || !is_sound(&screening->looks[i]))
                sweep->suspects[sweep->screened++] = ids[i];
        }
        memmove(&sweep->suspects[sweep->screened], ids + count, rest * sizeof *ids);
        sweep->suspect_count = sweep->screened + rest;
        cake__free(sweep->alloc, screening);
    }
    return err;
}

static int verify_storage(cake__verifying_t *verifying)
{
    sweep_t sweep = {.alloc = verifying->store->alloc, .keyspace = verifying->keyspace};
    sweep.records = cake__malloc(sweep.alloc, ROWS_AT_ONCE * sizeof *sweep.records);
    int err = sweep.records == NULL ? CAKE_ENOMEM : find_suspects(&sweep, verifying->report);
    cake__free(sweep.alloc, sweep.records);
    for (size_t i = 0; err == 0 && i < sweep.suspect_count; i++)
        err = cake__verify_document(verifying, &sweep.suspects[i]);
    if (err == 0)
        err = cake__verify_values(verifying, sweep.rows, sweep.count);
    cake__free(sweep.alloc, sweep.rows);
    verifying->report->not_compared += sweep.screened >= SUSPECTS_MAX;
    if (sweep.screened >= SUSPECTS_MAX)
        cake__log(verifying->store->log, CAKE_LOG_WARN,
                  "verify: a keyspace has %u or more suspect rows, and the next run examines the remaining ones",
                  SUSPECTS_MAX);
    cake__free(sweep.alloc, sweep.suspects);
    return err;
}

/* ---- the files of the storage -------------------------------------------------------------------------------------*/

/* This reads all files, and so runs on the caller's thread. A storage that allows reads in its lanes only is not
 * checked. Neither is one with damaged rows, which have been reported, and which the check would find again. */
static int check_files(const cake__verifying_t *verifying)
{
    cake_store_t *store = verifying->store;
    cake_storage_t *storage = store->storage;
    char why[256] = "";
    if (storage->ops->check == NULL || !store->reads_anywhere || store->is_inline || verifying->has_damaged_rows)
        return 0;
    int err = storage->ops->check(storage, why, sizeof why);
    if (err != CAKE_ECORRUPT)
        return err;
    verifying->report->damaged = 1;
    cake__log(store->log, CAKE_LOG_ERROR, "verify: the storage is damaged: %s", why);
    const cake_damage_t damage = {.kind = CAKE_DAMAGE_STORAGE, .keyspace = "", .why = why};
    if (verifying->options.found != NULL)
        verifying->options.found(verifying->options.arg, &damage);
    return 0;
}

/* ---- the call -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__verifying_t *verifying;
    cake__held_t **keyspaces;
    size_t count;
} beginning_t;

static int choose_peers(cake__verifying_t *verifying)
{
    const cake__store_shard_t *shard = verifying->shard;
    verifying->peer_count = 0;
    verifying->has_all = true;
    CAKE_LIST_FOR_EACH(link, &verifying->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const bool is_replica =
            shard != NULL
                ? (cake__layout_voters(&shard->layout) & cake__layout_find(&shard->layout, peer->node_id)) != 0
                : peer->is_replica;
        bool is_asked = is_replica && peer->has_store && cake__peer_is_there(peer) &&
                        verifying->peer_count < CAKE__VERIFY_PEERS_MAX;
        if (is_asked)
            verifying->peers[verifying->peer_count++] = peer->node_id;
    }
    return cake__verify_note_absent(verifying);
}

static int begin(void *arg)
{
    beginning_t *beginning = arg;
    cake__verifying_t *verifying = beginning->verifying;
    cake_store_t *store = verifying->store;
    cake__held_t *keyspace;
    if (store->state != CAKE__STORE_RUNNING)
        return CAKE_ECLOSED;
    beginning->keyspaces = cake__malloc(store->alloc, store->documents->keyspaces.count * sizeof(cake__held_t *));
    if (beginning->keyspaces == NULL)
        return CAKE_ENOMEM;
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;) {
        if (!keyspace->is_unlisted)
            beginning->keyspaces[beginning->count++] = keyspace;
    }
    return choose_peers(verifying);
}

static int verify_keyspace(cake__verifying_t *verifying)
{
    const int err = verify_storage(verifying);
    if (err == CAKE_ECORRUPT) { /* The other keyspaces may be intact, and a repair of this one may be running. */
        cake__log(verifying->store->log, CAKE_LOG_WARN, "verify: cannot list the rows of keyspace %s: %s",
                  verifying->keyspace->name, cake_strerror(err));
        verifying->report->not_compared++;
        return 0;
    }
    return err != 0 ? err : cake__verify_peers(verifying);
}

static int begin_shard(void *arg)
{
    cake__verifying_t *verifying = arg;
    verifying->keyspace = verifying->shard->held;
    verifying->epoch = verifying->shard->layout.epoch;
    return choose_peers(verifying);
}

/* Only a voter can pin its copy, so a copy that is incomplete or obsolete is skipped. */
static int verify_sharded(cake__verifying_t *verifying, cake__sharded_t *keyspace)
{
    int err = 0;
    for (unsigned i = 0; err == 0 && i < keyspace->definition.shard_count; i++) {
        verifying->shard = &keyspace->shards[i];
        if (!cake__shard_pin(verifying->shard))
            continue;
        err = cake__run_on_loop(verifying->store->env, begin_shard, verifying);
        err = err != 0 ? err : verify_keyspace(verifying);
        cake__shard_unpin(verifying->shard);
    }
    return err;
}

typedef struct {
    cake__verifying_t verifying;
    const char *keyspace;
} repair_t;

/* CAKE_ENOTFOUND: the copy is gone. CAKE_EBUSY: it is that of a shard, and not a voter's. */
static int begin_repair(void *arg)
{
    repair_t *repair = arg;
    cake__verifying_t *verifying = &repair->verifying;
    cake__held_t *keyspace = cake__keyspace_get(verifying->store, cake__slice_str(repair->keyspace));
    if (cake__store_is_stopping(verifying->store) || keyspace == NULL)
        return keyspace == NULL ? CAKE_ENOTFOUND : CAKE_ECLOSED;
    verifying->keyspace = keyspace;
    if (!keyspace->is_unlisted)
        return choose_peers(verifying);
    if (keyspace->shard == NULL || !cake__shard_pin(keyspace->shard))
        return keyspace->shard != NULL && cake__shard_receives(keyspace->shard) ? CAKE_EBUSY : CAKE_ENOTFOUND;
    verifying->shard = keyspace->shard;
    return begin_shard(verifying);
}

int cake__verify_repair(cake_store_t *store, const char *keyspace, const cake_id_t *id)
{
    repair_t repair = {{.store = store}, keyspace};
    int err = cake__run_on_loop(store->env, begin_repair, &repair);
    if (err != 0)
        return err;
    look_t look = {.keyspace = repair.verifying.keyspace, .id = *id};
    err = in_lane(look.keyspace, look_at_row, look_at_record, &look);
    if (err == 0 && (err = look.err) == 0)
        err = !look.is_damaged ? CAKE_ENOTFOUND : heal(&repair.verifying, &look, false) ? 0 : CAKE_ECORRUPT;
    if (repair.verifying.shard != NULL)
        cake__shard_unpin(repair.verifying.shard);
    return err;
}

static int verify(cake_store_t *store, const cake_verify_options_t *options, cake_verify_report_t *report)
{
    cake__verifying_t verifying = {.store = store, .report = report};
    beginning_t beginning = {.verifying = &verifying};
    cake__buf_init(&verifying.own, store->alloc);
    if (report == NULL ||
        (options != NULL && cake__options_copy(&verifying.options, sizeof verifying.options, options) != 0))
        return CAKE_EINVAL;
    *report = (cake_verify_report_t){0};
    if (verifying.options.began != NULL)
        verifying.options.began(verifying.options.arg);
    int err = cake__sync_once(store);
    if (err == 0)
        err = cake__run_on_loop(store->env, begin, &beginning);
    if (err != 0)
        return err;
    report->replicas = verifying.peer_count;
    for (size_t i = 0; err == 0 && i < beginning.count; i++) {
        verifying.keyspace = beginning.keyspaces[i];
        report->keyspaces++;
        err = verify_keyspace(&verifying);
    }
    for (cake__sharded_t *keyspace = cake__sharded_first(store); err == 0 && keyspace != NULL;
         keyspace = keyspace->next) {
        report->keyspaces++;
        err = verify_sharded(&verifying, keyspace);
    }
    if (err == 0)
        err = check_files(&verifying);
    if (err == 0 && report->healed > 0)
        err = cake__wait_sent(store, SENT_TIMEOUT_MS) == CAKE_ECLOSED ? CAKE_ECLOSED : 0; /* the others see it, too */
    cake__free(store->alloc, beginning.keyspaces);
    cake__buf_free(&verifying.own);
    return err;
}

int cake_store_verify(cake_store_t *store, const cake_verify_options_t *options, cake_verify_report_t *report)
{
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    err = verify(store, options, report);
    cake__store_leave(store);
    return err;
}
