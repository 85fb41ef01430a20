#include "resp/modes/merging/isolation.h"

#include "base/quick_hash.h"
#include "resp/modes/merging/merging.h"

#define KEYS_MAX  (1u << 18) /* Beyond so many used or changed keys, a read set tracks whole databases. */
#define USES_KEPT 4096u
#define ANY_KEY   0u /* The hash stands for all keys of a database. */

typedef struct cake__key_use {
    cake__session_t *session;
    uint64_t hash;
    unsigned db;
} key_use_t;

void cake__isolation_init(cake__isolation_t *isolation, const cake_alloc_t *alloc)
{
    cake__map_init_unordered(&isolation->of_step.changed, alloc);
    cake__map_init_unordered(&isolation->of_overtakers.changed, alloc);
    cake__list_init(&isolation->waiting);
}

void cake__isolation_free(cake__isolation_t *isolation, const cake_alloc_t *alloc)
{
    cake__map_free(&isolation->of_step.changed);
    cake__map_free(&isolation->of_overtakers.changed);
    cake__free(alloc, isolation->of_step.uses);
    cake__free(alloc, isolation->of_overtakers.uses);
}

static cake__read_set_t *current_set(cake__merging_t *merging)
{
    return merging->context->phase.is_writing ? &merging->isolation.of_overtakers : &merging->isolation.of_step;
}

/* Overtaking reads cannot rely on the locks of the step, which are released as soon as its write is staged. */
static uint32_t current_locks(const cake__session_t *session)
{
    const cake__merging_t *merging = session->context->merging;
    if (cake__is_proxy(session) && merging->isolation.locked_shards[session->state.db] != session->merging->proxy.db)
        return 0;
    return merging->context->phase.is_writing ? 0 : merging->isolation.locked_dbs;
}

static uint64_t hash_key(unsigned db, cake_slice_t key)
{
    return cake__quick_hash(key) + db;
}

/* ---- Used keys --------------------------------------------------------------------------------------------------- */

/* MGET with one key is a plain GET. */
bool cake__needs_validation(const cake__resp_call_t *call)
{
    return (cake__call_flags(call) & CMD_VALIDATED) != 0 && (call->argc > 2 || !cake__only_reads(call->command));
}

static void add_use(const cake__resp_call_t *call, unsigned db, uint64_t hash)
{
    cake__merging_t *merging = cake__session_of(call)->context->merging;
    cake__read_set_t *set = current_set(merging);
    if (merging->dbs[db].sharded != NULL && !cake__is_proxy(cake__session_of(call)))
        return;
    if (call->txn->copy != NULL || (current_locks(cake__session_of(call)) >> db & 1) != 0)
        return;
    const key_use_t use = {cake__session_of(call), set->count < KEYS_MAX ? hash : ANY_KEY, db};
    const key_use_t *last = set->count == 0 ? NULL : &set->uses[set->count - 1];
    if (last != NULL && last->session == use.session && last->hash == use.hash && last->db == db)
        return;
    key_use_t *uses = cake__grow(merging->alloc, set->uses, set->count, &set->capacity, sizeof *uses);
    if (uses == NULL) {
        cake__txn_fail(call->txn, CAKE_ENOMEM);
        return;
    }
    set->uses = uses;
    set->uses[set->count++] = use;
    set->used_dbs |= 1u << db;
}

void cake__read_set_add_key(const cake__resp_call_t *call, unsigned db, cake_slice_t key)
{
    add_use(call, db, hash_key(db, key));
}

void cake__read_set_add_command(const cake__resp_call_t *call)
{
    if (!cake__needs_data(call->command) || cake__has_flag(call, CMD_INDIRECT))
        return;
    if (cake__may_use_any_key(call->command))
        add_use(call, cake__session_of(call)->state.db, ANY_KEY);
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;)
        cake__read_set_add_key(call, cake__session_of(call)->state.db, call->argv[at]);
}

/* ---- Changed keys ------------------------------------------------------------------------------------------------ */

typedef struct {
    cake__read_set_t *set;
    unsigned db;
} change_target_t;

/* An empty record key stands for a drop of the database. */
static void add_change(void *arg, cake_slice_t record)
{
    const change_target_t *target = arg;
    cake__read_set_t *set = target->set;
    cake__owner_t owner;
    if (!set->is_open || (record.len > 0 && !cake__owner_of(record, &owner)))
        return;
    set->changed_dbs |= 1u << target->db;
    if (record.len == 0 || set->changed.count >= KEYS_MAX ||
        cake__map_put_u64(&set->changed, hash_key(target->db, owner.key), set) != 0)
        set->wholly_changed_dbs |= 1u << target->db;
}

void cake__isolation_note_change(cake__merging_t *merging, unsigned db, cake_slice_t record)
{
    add_change(&(change_target_t){&merging->isolation.of_step, db}, record);
    add_change(&(change_target_t){&merging->isolation.of_overtakers, db}, record);
}

static void add_unreported_of(cake__read_set_t *set, const cake__resp_db_t *db, cake_hlc_t cleared_below)
{
    change_target_t target = {set, db->number};
    cake__store_list_staged(db->context->store, db->keys.name, add_change, &target);
    if (cake__cleared_below(db->context->store, db->keys.name) != cleared_below)
        add_change(&target, cake__slice(NULL, 0));
}

/* If `part` is NULL, the use may belong to any part. */
static bool belongs_to(const key_use_t *use, const cake__step_part_t *part)
{
    return part == NULL || use->session->merging->part == part;
}

/* Watches report a record only after its commit, and do not report a drop. */
static void add_unreported_changes(cake__merging_t *merging, cake__read_set_t *set, const cake__step_part_t *part)
{
    const cake__resp_db_t *last = NULL;
    for (size_t i = 0; i < set->count && (set->used_dbs & merging->shard_dbs.sharded_dbs) != 0; i++) {
        const cake__proxy_state_t *proxy = &set->uses[i].session->merging->proxy;
        if (proxy->db != NULL && proxy->db != last && belongs_to(&set->uses[i], part))
            add_unreported_of(set, proxy->db, proxy->cleared_below);
        last = proxy->db;
    }
    for (unsigned db = 0; set->used_dbs >> db != 0; db++) {
        if ((set->used_dbs >> db & 1) != 0)
            add_unreported_of(set, &merging->context->dbs[db], set->cleared_below[db]);
    }
}

/* ---- Validation -------------------------------------------------------------------------------------------------- */

static bool has_key_changed(const cake__read_set_t *set, const key_use_t *use)
{
    if ((set->changed_dbs >> use->db & 1) == 0)
        return false;
    return use->hash == ANY_KEY || (set->wholly_changed_dbs >> use->db & 1) != 0 ||
           cake__map_get_u64(&set->changed, use->hash) != NULL;
}

/* A transaction that watches keys in several databases can need a further lock on each attempt. */
static void note_conflict(cake__session_t *session, unsigned db)
{
    if (session->merging->checkpoint.state.commands >= session->merging->locked_until)
        session->merging->needed_locks = 0;
    session->merging->needed_locks |= 1u << db;
    session->merging->locked_until = cake__max_u64(session->merging->locked_until, session->state.commands);
    session->merging->has_conflict = true;
}

/* A part whose reads have failed is repeated or refused anyway. */
static void validate_set(cake__merging_t *merging, cake__read_set_t *set, const cake__step_part_t *only)
{
    add_unreported_changes(merging, set, only);
    for (size_t i = 0; i < set->count && set->changed_dbs != 0; i++) {
        const key_use_t *use = &set->uses[i];
        cake__step_part_t *part = set == &merging->isolation.of_step ? use->session->merging->part : NULL;
        if (!belongs_to(use, only) || (part != NULL && part->txn->err != 0) || !has_key_changed(set, use))
            continue;
        note_conflict(use->session, use->db);
        if (part != NULL)
            part->is_stale = true;
    }
}

static void close_set(const cake__merging_t *merging, cake__read_set_t *set)
{
    if (set->capacity > USES_KEPT) {
        cake__free(merging->alloc, set->uses);
        set->uses = NULL;
        set->capacity = 0;
    }
    cake__map_clear(&set->changed);
    set->count = 0;
    set->used_dbs = set->changed_dbs = set->wholly_changed_dbs = 0;
    set->is_open = false;
}

void cake__isolation_begin_reading(cake__merging_t *merging)
{
    cake__read_set_t *set = current_set(merging);
    set->is_open = true;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if (merging->context->dbs[db].exists)
            set->cleared_below[db] = cake__cleared_below(merging->store, merging->context->dbs[db].keys.name);
    }
    if (merging->shard_dbs.sharded_dbs == 0)
        return;
    CAKE_LIST_FOR_EACH(link, &merging->step.sessions)
    {
        cake__proxy_state_t *proxy = &CAKE_CONTAINER_OF(link, cake__session_t, queue_link)->merging->proxy;
        if (proxy->db != NULL)
            proxy->cleared_below = cake__cleared_below(merging->store, proxy->db->keys.name);
    }
}

void cake__isolation_end_reading(cake__merging_t *merging)
{
    cake__read_set_t *set = current_set(merging);
    validate_set(merging, set, NULL);
    if (merging->context->phase.is_writing)
        close_set(merging, set);
}

/* FLUSHALL consists of several writes, so it cannot be rolled back once it has started. */
void cake__isolation_begin_writing(cake__merging_t *merging)
{
    cake__read_set_t *set = &merging->isolation.of_step;
    size_t kept = 0;
    for (size_t i = 0; i < set->count; i++) {
        if (set->uses[i].session->status == CAKE__SESSION_RUNNING)
            set->uses[kept++] = set->uses[i];
    }
    set->count = kept;
    merging->isolation.unstaged = merging->step.writes;
    if (kept == 0 || merging->context->phase.drops != CAKE__DROPS_NONE)
        close_set(merging, set);
}

bool cake__isolation_may_stage(cake__step_part_t *part)
{
    cake__isolation_t *isolation = &part->merging->isolation;
    validate_set(part->merging, &isolation->of_step, part);
    if (isolation->unstaged > 0 && --isolation->unstaged == 0)
        cake__isolation_end_step(part->merging);
    return !part->is_stale;
}

/* ---- Locks ------------------------------------------------------------------------------------------------------- */

bool cake__isolation_lacks_lock(const cake__session_t *session)
{
    return session->state.commands < session->merging->locked_until &&
           (session->merging->needed_locks & ~current_locks(session)) != 0;
}

static void on_granted(void *arg)
{
    cake__merging_t *merging = arg;
    CAKE_ASSERT(merging->isolation.pending_locks > 0);
    merging->isolation.pending_locks--;
    cake__step_request(merging);
}

/* If there is no memory for a lock, its clients find it missing and request it again. */
static void request_locks(cake__merging_t *merging)
{
    cake__isolation_t *isolation = &merging->isolation;
    for (unsigned db = 0; isolation->wanted_dbs >> db != 0; db++) {
        if ((isolation->wanted_dbs >> db & 1) == 0 || isolation->locks[db] != NULL)
            continue;
        const cake__resp_db_t *shard = isolation->locked_shards[db] = isolation->wanted_shards[db];
        const cake__resp_db_t *target = shard != NULL ? shard : &merging->context->dbs[db];
        isolation->locks[db] = cake__keyspace_lock(merging->store, target->keys.name, on_granted, merging);
        if (isolation->locks[db] != NULL) {
            isolation->wanted_shards[db] = NULL;
            isolation->pending_locks++;
        }
    }
}

void cake__isolation_await_lock(cake__session_t *session)
{
    cake__isolation_t *isolation = &session->context->merging->isolation;
    cake__session_move(session, CAKE__SESSION_LOCKING, &isolation->waiting);
    isolation->wanted_dbs |= session->merging->needed_locks;
    if (cake__is_proxy(session) && isolation->wanted_shards[session->state.db] == NULL)
        isolation->wanted_shards[session->state.db] = session->merging->proxy.db;
    request_locks(session->context->merging);
}

bool cake__isolation_has_granted_locks(const cake__isolation_t *isolation)
{
    return isolation->wanted_dbs != 0 && isolation->pending_locks == 0;
}

void cake__isolation_claim_locks(cake__isolation_t *isolation)
{
    CAKE_ASSERT(isolation->pending_locks == 0 && isolation->locked_dbs == 0);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        isolation->locked_dbs |= isolation->locks[db] != NULL ? 1u << db : 0;
        isolation->wanted_shards[db] = NULL;
    }
    isolation->wanted_dbs = 0;
}

/* A lock that is wanted again is released first, so that the delayed writes cannot starve. */
void cake__isolation_end_step(cake__merging_t *merging)
{
    cake__isolation_t *isolation = &merging->isolation;
    close_set(merging, &isolation->of_step);
    for (unsigned db = 0; isolation->locked_dbs >> db != 0; db++) {
        if ((isolation->locked_dbs >> db & 1) != 0) {
            CAKE_ASSERT(isolation->locks[db] != NULL);
            cake__keyspace_unlock(isolation->locks[db]);
            isolation->locks[db] = NULL;
        }
    }
    isolation->locked_dbs = 0;
    request_locks(merging);
}
