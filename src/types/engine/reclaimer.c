/* Schedules the jobs of reclaimer.h. One batch of jobs at a time reads in a transaction and then writes. */
#include "types/engine/reclaimer.h"

#include "hlc/classes.h"
#include "store/documents/agent.h"
#include "store/documents/clearing.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/settled.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/sharding/shards.h"
#include "types/encoding/element.h"
#include "types/engine/counter.h"

#define BATCH_JOBS      128u
#define JOBS_MAX        100000u /* This limit applies to compactions and to the other jobs separately. */
#define SCAN_RECORDS    1024u
#define POLL_MS         250u
#define RETRY_MS        1000u
#define SCAN_EVERY_MS   (6u * 3600u * 1000u)
#define BARRIER_GAP_MS  50u
#define SCAN_PARTIAL_MS 600000u /* A scan that could not fold shares is repeated after this time. */
#define SCAN_RETRY_MS   10000u  /* The next scan starts this soon if a compaction could not be queued. */

typedef enum job_type { JOB_CONFLICT, JOB_EXPIRY, JOB_COMPACTION } job_type_t;

typedef struct job {
    cake__list_t link;
    bool is_running;   /* The job is in the current batch. */
    bool is_due_again; /* The job was requested again while it was running. */
    bool has_more;     /* A compaction has to run again after the next barrier. */
    bool is_emptied;   /* For the compaction of a collection, its lease has the mark of a delete. */
    bool is_local;     /* For a conflict, these three members describe the last change of the key's document. */
    uint64_t expires_ms;
    cake_hlc_t stamp; /* For an expiry, this is `until` of the lease. */
    cake__conflict_t conflict;
    cake_hlc_t running_stamp; /* The reading thread uses this copy of `stamp`. */
    size_t len;
    uint8_t name[]; /* This is the job_type_t, followed by a key or by the prefix of a counter's shares. */
} job_t;

struct cake__reclaimer {
    cake__agent_t agent; /* This must be the first member. */
    cake__db_t db;
    cake__txn_t txn;
    bool has_one_type_per_key; /* Access to this member is atomic. */
    cake__list_t attached;     /* These databases write to the keyspace. */
    bool has_ended_writers;    /* A database has been detached. */
    cake_hlc_t added_since;    /* A local share that began later is the first of its counter. Access is atomic. */
    cake_timer_t timer;
    cake__store_shard_t *pinned; /* A batch or a step of the scan holds this pin, if the keyspace is a shard. */
    bool has_moved;              /* The replicas of the shard have changed since the last step. */

    cake__map_t jobs; /* This maps names to jobs. Each job is also in one of the following lists. */
    size_t compactions;
    cake__list_t urgent;   /* These are the conflicts and expiries. */
    cake__list_t unstable; /* These compactions wait for the next barrier. */
    cake__list_t settling; /* These compactions wait for the current barrier. */
    cake__list_t stable;   /* These compactions can run. */
    cake__list_t batch;

    cake__barrier_t barrier;
    cake__context_t stable_writes; /* This is the context of the last barrier that has passed. */
    uint64_t barrier_ns;           /* The next barrier does not start before this time. */
    bool is_settling;              /* The barrier has started and has not passed yet. */
    bool is_busy;                  /* A batch or a step of the scan is running. */
    cake__compaction_t compaction;
    cake_work_t work;

    uint64_t scan_ns;       /* The next scan starts at this time. */
    const char *scan_kinds; /* The scan still has to read these kinds of records. It is NULL between scans. */
    cake__cursor_t scan_cursor;
    cake__buf_t scanned; /* The current step of the scan has found these prefixes. */
};

static job_t *job_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, job_t, link);
}

static cake_slice_t subject_of(const job_t *job)
{
    return cake__slice(job->name + 1, job->len - 1);
}

static void wake_after(cake__reclaimer_t *reclaimer, uint64_t delay_ms)
{
    cake_store_t *store = reclaimer->db.store;
    uint64_t due_ns = cake__deadline_ns(store->env, delay_ms);
    if (reclaimer->is_busy || store->state != CAKE__STORE_RUNNING ||
        (reclaimer->timer.is_armed && reclaimer->timer.deadline_ns <= due_ns))
        return;
    store->env->ops->timer_arm(store->env, &reclaimer->timer, due_ns);
}

static bool is_due(const cake__agent_t *agent, uint64_t before_ns)
{
    const cake__reclaimer_t *reclaimer = (const cake__reclaimer_t *)agent;
    const bool may_compact = cake__replicas_understand(reclaimer->db.store, CAKE__FEATURE_FORMAT_2);
    const bool has_work =
        reclaimer->jobs.count > (may_compact ? 0 : reclaimer->compactions) || !cake__list_is_empty(&reclaimer->stable);
    return reclaimer->is_busy || (has_work && reclaimer->timer.is_armed && reclaimer->timer.deadline_ns < before_ns);
}

static size_t backlog_of(const cake__agent_t *agent)
{
    return ((const cake__reclaimer_t *)agent)->compactions;
}

/* ---- queuing jobs -------------------------------------------------------------------------------------------------*/

static job_t *new_job(cake__reclaimer_t *reclaimer, cake_slice_t name)
{
    const bool is_compaction = *(const uint8_t *)name.data == JOB_COMPACTION;
    if ((is_compaction ? reclaimer->compactions : reclaimer->jobs.count - reclaimer->compactions) >= JOBS_MAX)
        return NULL;
    job_t *job = cake__calloc(reclaimer->txn.alloc, 1, sizeof *job + name.len);
    if (job == NULL)
        return NULL;
    job->len = name.len;
    memcpy(job->name, name.data, name.len);
    cake__list_init(&job->link);
    if (cake__map_put(&reclaimer->jobs, cake__slice(job->name, job->len), job) != 0) {
        cake__free(reclaimer->txn.alloc, job);
        return NULL;
    }
    reclaimer->compactions += is_compaction;
    return job;
}

static void free_job(cake__reclaimer_t *reclaimer, job_t *job)
{
    reclaimer->compactions -= job->name[0] == JOB_COMPACTION;
    cake__list_remove(&job->link);
    (void)cake__map_remove(&reclaimer->jobs, cake__slice(job->name, job->len));
    cake__free(reclaimer->txn.alloc, job);
}

static cake_slice_t name_job(job_type_t type, cake_slice_t subject, uint8_t room[1 + CAKE_KEY_MAX])
{
    room[0] = (uint8_t)type;
    memcpy(room + 1, subject.data, subject.len);
    return cake__slice(room, 1 + subject.len);
}

/* Returns NULL if the queue is full. A scan makes up for a lost compaction, and the store repeats an expiry. A conflict
 * is also resolved by the other node that is involved. */
static job_t *queue_job(cake__reclaimer_t *reclaimer, job_type_t type, cake_slice_t subject, cake__list_t *list)
{
    uint8_t room[1 + CAKE_KEY_MAX];
    const cake_slice_t name = name_job(type, subject, room);
    job_t *job = cake__map_get(&reclaimer->jobs, name);
    if (job != NULL) {
        job->is_due_again = job->is_running;
        return job;
    }
    job = new_job(reclaimer, name);
    if (job != NULL)
        cake__list_push_back(list, &job->link);
    else if (type == JOB_COMPACTION)
        reclaimer->scan_ns =
            cake__min_u64(reclaimer->scan_ns, cake__deadline_ns(reclaimer->db.store->env, SCAN_RETRY_MS));
    wake_after(reclaimer, type == JOB_COMPACTION ? POLL_MS : 0);
    return job;
}

/* Finds the record of a key's document, which may be a tombstone. The batch that is being committed counts. */
static bool find_document(const cake__held_t *keyspace, cake_slice_t key, cake_record_t *out)
{
    cake__record_key_t room;
    cake_slice_t document;
    cake_id_t id;
    return keyspace != NULL && cake__document_of(key, &room, &document) && cake__key_id(document, &id) == 0 &&
           (keyspace->change != NULL ? cake__change_find(keyspace->change, &id, out, NULL)
                                     : cake_orswot_get(keyspace->set, &id, out));
}

static bool may_conflict(const cake__reclaimer_t *reclaimer, const cake__owner_t *owner,
                         const cake__key_change_t *change, unsigned has)
{
    const bool is_string = owner->kind == CAKE__KEY_STRING;
    cake_record_t document;
    if (owner->role == CAKE__ROLE_DOCUMENT && change->expires_ms == CAKE__GONE_MS &&
        (has & CAKE__HAS_LIFE(CAKE__KEY_STRING)) != 0)
        return true; /* The type that has replaced the document may arrive later, or never. */
    if (owner->role == CAKE__ROLE_DOCUMENT)
        return (has & (change->is_delete ? CAKE__HAS_COLLECTION : CAKE__HAS_ANY_PARTS | CAKE__HAS_ANY_LIFE)) != 0;
    if (change->is_local || owner->role == CAKE__ROLE_WIPE || (owner->role == CAKE__ROLE_PART && change->is_delete))
        return false;
    if (owner->role == CAKE__ROLE_PART &&
        (has & CAKE__HAS_ANY_PARTS & ~CAKE__HAS_OTHERS & ~CAKE__HAS_PARTS(owner->kind)) != 0)
        return true;
    if (owner->role == CAKE__ROLE_LEASE ? !is_string : is_string && (has & CAKE__HAS_OTHERS) != 0)
        return false;
    return find_document(cake__keyspace_get(reclaimer->db.store, reclaimer->db.name), owner->key, &document) &&
           (!document.is_tombstone || (!is_string && cake__version_hlc(&document) > change->timestamp));
}

void cake__reclaimer_check_lease(cake__reclaimer_t *reclaimer, cake__key_kind_t kind, cake_slice_t key)
{
    cake__record_key_t prefix;
    if (cake__prefix_of(kind, key, &prefix))
        (void)queue_job(reclaimer, JOB_COMPACTION, cake__record_bytes(&prefix), &reclaimer->unstable);
}

static job_t *find_lease_job(const cake__reclaimer_t *reclaimer, const cake__owner_t *owner)
{
    uint8_t room[1 + CAKE_KEY_MAX];
    cake__record_key_t prefix;
    return reclaimer->compactions > 0 && cake__prefix_of(owner->kind, owner->key, &prefix)
               ? cake__map_get(&reclaimer->jobs, name_job(JOB_COMPACTION, cake__record_bytes(&prefix), room))
               : NULL;
}

void cake__reclaimer_note_lease(cake__reclaimer_t *reclaimer, const cake__owner_t *owner, const cake_change_t *change)
{
    cake__lease_t lease;
    const bool is_emptied = cake__lease_decode(change->key, change->value, &lease) && cake__lease_is_emptied(&lease);
    if (is_emptied)
        cake__reclaimer_check_lease(reclaimer, owner->kind, owner->key);
    job_t *job = find_lease_job(reclaimer, owner);
    if (job != NULL)
        job->is_emptied = is_emptied;
}

bool cake__reclaimer_is_emptied(const cake__reclaimer_t *reclaimer, const cake__owner_t *owner)
{
    const job_t *job = reclaimer == NULL ? NULL : find_lease_job(reclaimer, owner);
    return job != NULL && job->is_emptied;
}

void cake__reclaimer_check_conflicts(cake__reclaimer_t *reclaimer, const cake__owner_t *owner,
                                     const cake__key_change_t *change, unsigned has)
{
    job_t *job = may_conflict(reclaimer, owner, change, has)
                     ? queue_job(reclaimer, JOB_CONFLICT, owner->key, &reclaimer->urgent)
                     : NULL;
    if (job != NULL && owner->role == CAKE__ROLE_DOCUMENT) {
        job->is_local = change->is_local;
        job->stamp = change->timestamp;
        job->expires_ms = change->expires_ms;
    }
}

static bool is_share(const cake__owner_t *owner)
{
    cake_slice_t element;
    return owner->role == CAKE__ROLE_PART &&
           (owner->kind == CAKE__KEY_STRING ? owner->rest.len == sizeof(uint64_t)
                                            : cake__element_is_share(owner->rest, &element));
}

static cake_slice_t prefix_of_share(cake_slice_t record)
{
    return cake__slice(record.data, record.len - sizeof(uint64_t));
}

/* The writer of a reset removes it again. A new share may be next to one that a closed handle has left behind.
 * Any node may be the first to notice a share that a drop has deleted. */
void cake__reclaimer_note_added_share(cake__reclaimer_t *reclaimer, cake_hlc_t since)
{
    cake_hlc_t known = __atomic_load_n(&reclaimer->added_since, __ATOMIC_RELAXED);
    while (known < since && !__atomic_compare_exchange_n(&reclaimer->added_since, &known, since, true, __ATOMIC_RELAXED,
                                                         __ATOMIC_RELAXED))
        continue;
}

void cake__reclaimer_check_share(cake__reclaimer_t *reclaimer, const cake__owner_t *owner, const cake_change_t *change)
{
    cake__share_head_t head;
    if (!is_share(owner) || !cake__share_peek(change->value, &head))
        return;
    const bool is_new = head.since + cake_hlc_from_parts(POLL_MS, 0) > change->timestamp &&
                        head.since <= __atomic_load_n(&reclaimer->added_since, __ATOMIC_RELAXED);
    if ((change->is_local && (head.is_deleted || (is_new && reclaimer->has_ended_writers))) ||
        head.since < cake__cleared_below(reclaimer->db.store, reclaimer->db.name))
        (void)queue_job(reclaimer, JOB_COMPACTION, prefix_of_share(change->key), &reclaimer->unstable);
}

static void on_expired(cake__agent_t *agent, cake_slice_t wipe, cake_hlc_t until)
{
    cake__reclaimer_t *reclaimer = (cake__reclaimer_t *)agent;
    cake__owner_t owner;
    job_t *job = cake__owner_of(wipe, &owner) ? queue_job(reclaimer, JOB_EXPIRY, owner.key, &reclaimer->urgent) : NULL;
    if (job != NULL)
        job->stamp = until;
}

/* ---- running a batch ----------------------------------------------------------------------------------------------*/

static void finish_expiry(cake__reclaimer_t *reclaimer, cake_slice_t key, cake_hlc_t until)
{
    cake__string_t string = {0};
    cake__parts_t parts;
    cake__string_get_for_counter(&reclaimer->txn, key, &string);
    if (!cake__string_find_shares(&reclaimer->txn, key, &string, &parts) || !cake__parts_have_lease(&parts) ||
        parts.lease.until != until)
        return;
    if (parts.is_expired)
        cake__parts_finish_expiry(&parts);
    else if (string.has_document)
        cake__parts_copy_expiry(&parts, string.expires_ms);
}

static void run_job(cake__reclaimer_t *reclaimer, job_t *job)
{
    if (job->name[0] == JOB_CONFLICT)
        cake__conflict_resolve(&reclaimer->txn, subject_of(job), &job->conflict);
    else if (job->name[0] == JOB_EXPIRY)
        finish_expiry(reclaimer, subject_of(job), job->running_stamp);
    else
        job->has_more = cake__compact(&reclaimer->txn, subject_of(job), &reclaimer->compaction);
}

static bool is_permanent(int err)
{
    return err == CAKE_EPARSE || err == CAKE_EVERSION || err == CAKE_ETOOBIG || err == CAKE_EINVAL;
}

/* A job that can never succeed is taken out of the batch, and the transaction starts again without it. */
static void read_batch(void *arg)
{
    cake__reclaimer_t *reclaimer = arg;
    cake__txn_t *txn = &reclaimer->txn;
    cake__list_t failed, *link = reclaimer->batch.next;
    cake__list_init(&failed);
    cake__db_open_unindexed(&reclaimer->db, txn);
    while (link != &reclaimer->batch && txn->err == 0) {
        job_t *job = job_of(link);
        run_job(reclaimer, job);
        cake__txn_release(txn);
        link = link->next;
        if (!is_permanent(txn->err))
            continue;
        job->has_more = false;
        cake__list_remove(&job->link);
        cake__list_push_back(&failed, &job->link);
        cake__txn_clear(txn);
        cake__db_open_unindexed(&reclaimer->db, txn);
        link = reclaimer->batch.next;
    }
    cake__list_splice(&reclaimer->batch, &failed);
}

static void end_step(cake__reclaimer_t *reclaimer, uint64_t pause_ms)
{
    if (reclaimer->pinned != NULL)
        cake__shard_unpin(reclaimer->pinned);
    reclaimer->is_busy = false;
    wake_after(reclaimer, pause_ms);
}

static void end_batch(cake__reclaimer_t *reclaimer, int err)
{
    cake__txn_end(&reclaimer->txn, err == 0);
    CAKE_LIST_FOR_EACH_SAFE(link, &reclaimer->batch)
    {
        job_t *job = job_of(link);
        bool is_needed = job->is_due_again || job->has_more || (err != 0 && !is_permanent(err));
        job->is_running = job->is_due_again = job->has_more = false;
        for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
            if ((job->conflict.to_compact & CAKE__HAS_PARTS(kind)) != 0)
                cake__reclaimer_check_lease(reclaimer, kind, subject_of(job));
        }
        cake__list_remove(link);
        if (is_needed)
            cake__list_push_back(job->name[0] == JOB_COMPACTION ? &reclaimer->unstable : &reclaimer->urgent, link);
        else
            free_job(reclaimer, job);
    }
    if (reclaimer->jobs.count == 0)
        cake__map_clear(&reclaimer->jobs);
    end_step(reclaimer, err == 0 || err == CAKE_ECONFLICT ? 1 : RETRY_MS);
}

static void on_batch_written(const cake_result_t *result, void *arg)
{
    end_batch(arg, result->err);
}

static void on_batch_read(void *arg)
{
    cake__reclaimer_t *reclaimer = arg;
    cake_store_t *store = reclaimer->db.store;
    int err = reclaimer->txn.err;
    bool writes = err == 0 && reclaimer->txn.count > 0;
    if (writes)
        err = cake__txn_write(&reclaimer->txn, CAKE_NONE, on_batch_written, reclaimer);
    if (!writes || err != 0)
        end_batch(reclaimer, err);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

static void start_reading(cake__reclaimer_t *reclaimer, cake_event_fn read, cake_event_fn done)
{
    reclaimer->is_busy = true;
    reclaimer->pinned = cake__shard_named(reclaimer->db.store, reclaimer->db.name);
    if (reclaimer->pinned != NULL)
        cake__shard_retain(reclaimer->pinned);
    reclaimer->db.store->lanes->reads_running++;
    reclaimer->work = (cake_work_t){.run = read, .done = done, .arg = reclaimer};
    cake__txn_begin(&reclaimer->txn);
    cake__store_read(reclaimer->db.store, reclaimer->db.name, &reclaimer->work);
}

/* The copy that a repair makes of a document has a new timestamp, which says nothing about the order of the writes. */
static void describe_conflict(const cake__held_t *keyspace, job_t *job)
{
    cake_record_t document;
    job->conflict = (cake__conflict_t){.actor = keyspace->actor};
    if (!find_document(keyspace, subject_of(job), &document) || cake__is_reissuer(document.dot.actor))
        return;
    job->conflict.document_version = cake__version_hlc(&document);
    job->conflict.document_expires_ms = job->stamp == cake__version_hlc(&document) ? job->expires_ms : 0;
    job->conflict.has_seen_all = job->stamp == cake__version_hlc(&document) && job->is_local;
    job->conflict.document_actor = document.dot.actor;
    job->conflict.is_document_ours = document.dot.actor == keyspace->actor;
}

static void start_batch(cake__reclaimer_t *reclaimer, const cake__held_t *keyspace)
{
    cake__list_t *link;
    for (unsigned i = 0; i < BATCH_JOBS; i++) {
        cake__list_t *first = i % 2 == 0 ? &reclaimer->urgent : &reclaimer->stable;
        cake__list_t *second = i % 2 == 0 ? &reclaimer->stable : &reclaimer->urgent;
        if ((link = cake__list_pop_front(first)) == NULL && (link = cake__list_pop_front(second)) == NULL)
            break;
        job_t *job = job_of(link);
        job->is_running = true;
        job->running_stamp = job->stamp;
        if (job->name[0] == JOB_CONFLICT)
            describe_conflict(keyspace, job);
        cake__list_push_back(&reclaimer->batch, link);
    }
    cake__buf_clear(&reclaimer->compaction.writers);
    CAKE_LIST_FOR_EACH(at, &reclaimer->attached)
    {
        const cake__db_t *db = CAKE_CONTAINER_OF(at, cake__db_t, attached_link);
        cake__put_u32(&reclaimer->compaction.writers, cake__writer_of_run(db->directory.run));
    }
    reclaimer->compaction.may_fold &= reclaimer->compaction.writers.err == 0;
    start_reading(reclaimer, read_batch, on_batch_read);
}

/* ---- scanning for garbage -----------------------------------------------------------------------------------------*/

static bool on_scanned(void *arg, const cake__found_t *found)
{
    cake__reclaimer_t *reclaimer = arg;
    cake__owner_t owner;
    cake__record_key_t prefix;
    if (!cake__owner_of(found->key, &owner))
        return true;
    if (is_share(&owner))
        cake__put_string(&reclaimer->scanned, prefix_of_share(found->key));
    else if (owner.role == CAKE__ROLE_LEASE && owner.kind != CAKE__KEY_STRING &&
             cake__prefix_of(owner.kind, owner.key, &prefix))
        cake__put_string(&reclaimer->scanned, cake__record_bytes(&prefix));
    return true;
}

static void read_scan_step(void *arg)
{
    cake__reclaimer_t *reclaimer = arg;
    const uint8_t prefix[] = {CAKE__RECORD_MARK, (uint8_t)*reclaimer->scan_kinds};
    const cake__range_t range = {.prefix = cake__slice(prefix, sizeof prefix), .most = SCAN_RECORDS, .keys_only = true};
    cake__db_open_unindexed(&reclaimer->db, &reclaimer->txn);
    cake__txn_scan(&reclaimer->txn, &range, &reclaimer->scan_cursor, on_scanned, reclaimer);
}

static void on_scan_step_read(void *arg)
{
    cake__reclaimer_t *reclaimer = arg;
    cake_store_t *store = reclaimer->db.store;
    cake__reader_t prefixes = cake__reader(reclaimer->scanned.data, reclaimer->scanned.len);
    const int err = reclaimer->txn.err != 0 ? reclaimer->txn.err : reclaimer->scanned.err;
    while (err == 0 && cake__reader_left(&prefixes) > 0)
        (void)queue_job(reclaimer, JOB_COMPACTION, cake__get_string(&prefixes, CAKE_KEY_MAX), &reclaimer->stable);
    cake__buf_free(&reclaimer->scanned);
    cake__txn_end(&reclaimer->txn, false);
    if (err != 0 || reclaimer->scan_cursor.is_over) {
        reclaimer->scan_cursor = (cake__cursor_t){0};
        reclaimer->scan_kinds += err == 0;
    }
    if (*reclaimer->scan_kinds == '\0')
        reclaimer->scan_kinds = NULL;
    end_step(reclaimer, err == 0 ? 1 : RETRY_MS);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

/* ---- the barrier --------------------------------------------------------------------------------------------------*/

static bool is_actor_class_unique(const cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->node_id % CAKE__STAMP_CLASSES == cake_node_id(store->node) % CAKE__STAMP_CLASSES)
            return false;
    }
    return true;
}

/* A writer of an older version does not absorb resets, so nothing is compacted until all replicas are upgraded. */
static void advance_barrier(cake__reclaimer_t *reclaimer, cake__held_t *keyspace, bool is_scan_due)
{
    static const char without_sums[] = {CAKE__RECORD_SHARE, CAKE__LEASE_KIND, 0};
    static const char all_kinds[] = {CAKE__RECORD_SHARE, CAKE__LEASE_KIND, CAKE__RECORD_FIELD, CAKE__RECORD_SCORED, 0};
    cake_store_t *store = keyspace->store;
    if (!cake__replicas_understand(store, CAKE__FEATURE_FORMAT_2))
        return;
    if (!reclaimer->is_settling && cake__barrier_start(&reclaimer->barrier, keyspace) == 0) {
        reclaimer->is_settling = true;
        cake__list_splice(&reclaimer->settling, &reclaimer->unstable);
    }
    if (!reclaimer->is_settling || !cake__barrier_poll(&reclaimer->barrier, keyspace))
        return;
    cake__context_swap(&reclaimer->stable_writes, &reclaimer->barrier.context);
    reclaimer->is_settling = false;
    reclaimer->compaction.may_fold = reclaimer->barrier.is_complete && is_actor_class_unique(store);
    reclaimer->barrier_ns = cake__deadline_ns(store->env, BARRIER_GAP_MS);
    cake__list_splice(&reclaimer->stable, &reclaimer->settling);
    if (is_scan_due) {
        reclaimer->scan_kinds = keyspace->has_sums ? all_kinds : without_sums;
        reclaimer->scan_ns =
            cake__deadline_ns(store->env, reclaimer->barrier.is_complete ? SCAN_EVERY_MS : SCAN_PARTIAL_MS);
    }
}

/* A barrier says nothing about the replicas of another layout. The scan finds the jobs of a replica that has left. */
static void start_over(cake__reclaimer_t *reclaimer)
{
    cake__list_splice(&reclaimer->unstable, &reclaimer->settling);
    cake__list_splice(&reclaimer->unstable, &reclaimer->stable);
    reclaimer->is_settling = reclaimer->has_moved = false;
    reclaimer->scan_kinds = NULL;
    reclaimer->scan_cursor = (cake__cursor_t){0};
    reclaimer->scan_ns = 0;
}

/* Only the voters of a shard may write to it, and a sharded keyspace has no records under its own name. */
static bool may_work(const cake__reclaimer_t *reclaimer)
{
    const cake__store_shard_t *shard = cake__shard_named(reclaimer->db.store, reclaimer->db.name);
    return shard != NULL ? cake__shard_is_local(shard)
                         : cake__sharded_find(reclaimer->db.store, reclaimer->db.name) == NULL;
}

static void drop_jobs(cake__reclaimer_t *reclaimer)
{
    start_over(reclaimer);
    cake__list_splice(&reclaimer->unstable, &reclaimer->urgent);
    CAKE_LIST_FOR_EACH_SAFE(link, &reclaimer->unstable)
    free_job(reclaimer, job_of(link));
    cake__map_clear(&reclaimer->jobs);
}

void cake__reclaimer_note_move(cake_store_t *store, const char *shard)
{
    cake__reclaimer_t *reclaimer = (cake__reclaimer_t *)cake__agent_find(store, shard);
    if (reclaimer == NULL)
        return;
    reclaimer->has_moved = true;
    wake_after(reclaimer, 0);
}

static void run_next(void *arg)
{
    cake__reclaimer_t *reclaimer = arg;
    if (!may_work(reclaimer)) {
        drop_jobs(reclaimer);
        return;
    }
    if (reclaimer->has_moved)
        start_over(reclaimer);
    cake_store_t *store = reclaimer->db.store;
    cake__held_t *keyspace = cake__keyspace_get(store, reclaimer->db.name);
    const uint64_t now_ns = cake__now_ns(store->env);
    if (keyspace == NULL && store->is_joined && !store->is_alone)
        reclaimer->scan_ns = cake__deadline_ns(store->env, SCAN_EVERY_MS);
    const bool is_scan_due = reclaimer->scan_kinds == NULL && now_ns >= reclaimer->scan_ns;
    const bool needs_barrier = is_scan_due || reclaimer->is_settling || !cake__list_is_empty(&reclaimer->unstable);
    if (keyspace != NULL && needs_barrier && now_ns >= reclaimer->barrier_ns)
        advance_barrier(reclaimer, keyspace, is_scan_due);
    if (keyspace != NULL && !(cake__list_is_empty(&reclaimer->urgent) && cake__list_is_empty(&reclaimer->stable)))
        start_batch(reclaimer, keyspace);
    else if (reclaimer->scan_kinds != NULL)
        start_reading(reclaimer, read_scan_step, on_scan_step_read);
    else if (needs_barrier)
        wake_after(reclaimer, now_ns < reclaimer->barrier_ns ? BARRIER_GAP_MS : POLL_MS);
    else
        wake_after(reclaimer, (reclaimer->scan_ns - now_ns) / CAKE_NS_PER_MS + 1);
}

/* ---- starting and stopping ----------------------------------------------------------------------------------------*/

static void stop_reclaimer(cake__agent_t *agent)
{
    cake__reclaimer_t *reclaimer = (cake__reclaimer_t *)agent;
    cake_env_t *env = reclaimer->db.store->env;
    env->ops->timer_cancel(env, &reclaimer->timer);
}

static void free_reclaimer(cake__agent_t *agent)
{
    cake__reclaimer_t *reclaimer = (cake__reclaimer_t *)agent;
    const cake_alloc_t *alloc = reclaimer->txn.alloc;
    job_t *job;
    for (size_t cursor = 0; (job = cake__map_next(&reclaimer->jobs, &cursor)) != NULL;)
        cake__free(alloc, job);
    cake__map_free(&reclaimer->jobs);
    cake__context_free(&reclaimer->barrier.context);
    cake__context_free(&reclaimer->stable_writes);
    cake__buf_free(&reclaimer->compaction.writers);
    cake__txn_free(&reclaimer->txn);
    reclaimer->db.reclaimer = NULL; /* This database was never attached. */
    cake__db_free(&reclaimer->db);
    cake__free(alloc, reclaimer);
}

static void init_reclaimer(cake__reclaimer_t *reclaimer, cake_store_t *store, const char *keyspace)
{
    cake__list_t *lists[] = {&reclaimer->urgent, &reclaimer->unstable, &reclaimer->settling,
                             &reclaimer->stable, &reclaimer->batch,    &reclaimer->attached};
    reclaimer->agent = (cake__agent_t){on_expired, is_due, backlog_of, stop_reclaimer, free_reclaimer};
    cake__txn_init(&reclaimer->txn, store);
    cake__db_init(&reclaimer->db, store, keyspace, reclaimer->txn.run);
    reclaimer->db.reclaimer = reclaimer;
    reclaimer->db.assumed = CAKE__HAS_ANY_PARTS | CAKE__HAS_ANY_LIFE | CAKE__HAS_SUMS;
    reclaimer->timer = CAKE_TIMER_INIT(run_next, reclaimer);
    reclaimer->compaction.stable = &reclaimer->stable_writes;
    cake__map_init(&reclaimer->jobs, store->alloc);
    cake__map_seed(&reclaimer->jobs, store->documents->seed);
    cake__context_init(&reclaimer->barrier.context, store->alloc);
    cake__context_init(&reclaimer->stable_writes, store->alloc);
    cake__buf_init(&reclaimer->scanned, store->alloc);
    cake__buf_init(&reclaimer->compaction.writers, store->alloc);
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
}

static int find_reclaimer(cake_store_t *store, const char *keyspace, cake__reclaimer_t **out)
{
    *out = (cake__reclaimer_t *)cake__agent_find(store, keyspace);
    if (*out != NULL || cake__store_is_stopping(store))
        return *out != NULL ? 0 : CAKE_ECLOSED;
    cake__reclaimer_t *reclaimer = cake__calloc(store->alloc, 1, sizeof *reclaimer);
    if (reclaimer == NULL)
        return CAKE_ENOMEM;
    init_reclaimer(reclaimer, store, keyspace);
    if (cake__map_put(&store->agents, reclaimer->db.name, reclaimer) != 0) {
        free_reclaimer(&reclaimer->agent);
        return CAKE_ENOMEM;
    }
    wake_after(reclaimer, 0);
    *out = reclaimer;
    return 0;
}

int cake__reclaimer_attach(cake__db_t *db, bool has_one_type_per_key)
{
    db->has_one_type_per_key = has_one_type_per_key;
    int err = find_reclaimer(db->store, db->keyspace, &db->reclaimer);
    if (err != 0)
        return err;
    cake__list_init(&db->attached_link);
    cake__list_push_back(&db->reclaimer->attached, &db->attached_link);
    if (db->has_one_type_per_key)
        __atomic_store_n(&db->reclaimer->has_one_type_per_key, true, __ATOMIC_RELAXED);
    return 0;
}

void cake__reclaimer_detach(cake__db_t *db)
{
    cake__list_remove(&db->attached_link);
    db->reclaimer->has_ended_writers = true;
    if (db->has_one_type_per_key)
        __atomic_store_n(&db->reclaimer->has_one_type_per_key, false, __ATOMIC_RELAXED);
    db->reclaimer = NULL;
}

bool cake__reclaimer_has_one_type_per_key(const cake__reclaimer_t *reclaimer)
{
    return reclaimer != NULL && __atomic_load_n(&reclaimer->has_one_type_per_key, __ATOMIC_RELAXED);
}
