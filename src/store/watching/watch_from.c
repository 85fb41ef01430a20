/* Watches that go on from the position of an earlier one, and wait for their reader.
 *
 *      behind   rounds (round.h): gather ─> fetch values ─> report as far as the credit goes ─> next round, or
 *      live     nothing is unseen: each commit is reported as it happens, if the credit covers all of it; otherwise the
 *               watch is behind again
 *
 * Nothing is queued for a slow reader: it later receives the last change of each document. That leaves one gap: a
 * tombstone may be dropped before it was reported. So purges wait for a watch that is behind, up to a limit. If a
 * tombstone was dropped all the same, the reader receives a reset (is_reset), and then all documents.
 *
 * Whether a reader has missed a delete is found out in two ways:
 *   - A watch that is open sees each record that a commit erases (is_lost).
 *   - One that begins from a position looks at G once, as soon as all that the position knows is here. G has more than
 *     what was dropped, since that of retired actors is not exact. So a position also has a tag for the run of the
 *     store and its losses: if these are still the same, nothing was dropped.
 *
 * When a document expires, its dot has already been reported. The expiry is therefore queued for a watch that is
 * behind, and is reported between rounds. A reader that returns to a keyspace with TTLs is reset, unless nothing was
 * lost or its fingerprint shows that all its documents still exist.
 *
 * A position is {seen, target, told} (position.h). Dots mean the same on every replica, and so do positions. */
#include "store/watching/watch_from.h"

#include "storage/storage.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/task.h"
#include "store/documents/wipe.h"
#include "store/reading/read.h"
#include "store/store.h"
#include "store/watching/feed.h"
#include "store/watching/from_watch.h"
#include "store/watching/position.h"
#include "store/watching/watch.h"

#define FETCH_BYTES     (4u << 20)
#define HOLD_MS         60000u   /* A watch waits this long for its node, and has stalled after this time. */
#define HOLD_TOMBSTONES 1000000u /* Purges stop waiting when a keyspace has this many tombstones on this node. */
#define RETRY_MS        1000u
#define UNREAD_MS       5000u /* after that a position is given up that this node can't understand */
#define REST_MS         1000u /* without credit for so long, a watch keeps no documents at hand */
#define EXPIRED_BYTES   (4u << 20)
#define EMPTY_ROUNDS    2u     /* The round of a resumed position can be empty, and so can the round after it. */
#define RESET_LOG_MS    10000u /* A store logs at most one reset in this time. */

void cake__from_watch_wake(cake__from_watch_t *watch)
{
    watch->keyspace->store->env->ops->defer(watch->keyspace->store->env, &watch->pump);
}

void cake__from_watch_free(cake__from_watch_t *watch)
{
    cake_store_t *store = watch->keyspace->store;
    store->env->ops->defer_cancel(store->env, &watch->pump);
    store->env->ops->timer_cancel(store->env, &watch->timer);
    if (watch->feed != NULL)
        cake__feeds_stop(store, watch);
    cake__list_remove(&watch->link);
    cake__free(store->alloc, watch->rows);
    cake__round_free(&watch->round, store->alloc);
    cake__buf_free(&watch->bytes);
    cake__buf_free(&watch->given);
    cake__buf_free(&watch->expired);
    cake__free(store->alloc, watch);
}

/* ---- rounds -------------------------------------------------------------------------------------------------------*/

static void end_round(cake__from_watch_t *watch)
{
    cake__round_end(&watch->round, watch->keyspace->store->alloc);
    watch->dropped_hash = 0;
    watch->fetch_count = 0;
}

static void tell(cake__from_watch_t *watch, const cake_change_t *change)
{
    watch->moved_ns = cake__now_ns(watch->keyspace->store->env);
    watch->last = watch->round.told.dot.actor != 0 ? watch->round.told.dot.actor : watch->last;
    watch->is_telling = true;
    watch->fn(watch->arg, change);
    watch->is_telling = false;
}

/* What was fetched is fetched again when it is wanted. */
static void drop_fetched(cake__from_watch_t *watch)
{
    watch->fetch_count = 0;
    cake__buf_free(&watch->bytes);
    cake__free(watch->keyspace->store->alloc, watch->rows);
    watch->rows = NULL;
}

static void log_reset(const cake__from_watch_t *watch)
{
    const cake__held_t *keyspace = watch->keyspace;
    cake_store_t *store = keyspace->store;
    if (watch->owner.never_replays || watch->owner.finds_deletes ||
        cake__now_ns(store->env) < store->watching->reset_log_ns)
        return;
    store->watching->reset_log_ns = cake__deadline_ns(store->env, RESET_LOG_MS);
    char text[CAKE__SHARD_TEXT_MAX];
    const char *event = "a watch starts over, because it may have missed deletes or expiries";
    if (keyspace->shard != NULL)
        cake__log(store->log, CAKE_LOG_INFO, "%s", cake__shard_say(keyspace->shard, text, "%s", event));
    else
        cake__log(store->log, CAKE_LOG_INFO, "keyspace %s: %s", keyspace->name, event);
}

/* If the watch continues where it was, the reader keeps its documents. */
static void reset(cake__from_watch_t *watch, bool continues)
{
    log_reset(watch);
    const cake_change_t change = {.keyspace = watch->keyspace->name, .is_reset = true};
    if (!continues || cake__round_knows_nothing(&watch->round)) {
        cake__context_free(&watch->round.seen);
        cake__context_init(&watch->round.seen, watch->keyspace->store->alloc);
        end_round(watch);
        watch->round.told.hlc = watch->owner.never_replays ? watch->owner.since : 0;
    }
    cake__buf_free(&watch->given);
    cake__buf_free(&watch->expired);
    watch->expired_at = 0;
    watch->is_lost = false;
    watch->state = CAKE__WATCH_BEHIND;
    watch->complete_round = watch->mark.round = 0;
    tell(watch, &change);
}

/* ---- values -------------------------------------------------------------------------------------------------------*/

static int on_row(void *arg, const cake_row_t *row)
{
    cake__from_watch_t *watch = arg;
    cake__fetched_t *fetched = &watch->rows[watch->row_count];
    if (watch->row_count > 0 && watch->bytes.len > (watch->owner.step != NULL ? watch->owner.bytes : FETCH_BYTES)) {
        watch->is_fetch_cut = true;
        return CAKE_EBUSY;
    }
    size_t index = watch->row_count == 0 ? 0 : watch->rows[watch->row_count - 1].index + 1 - watch->fetch_from;
    while (index < watch->fetch_count && memcmp(watch->ids[index].bytes, row->id.bytes, sizeof row->id.bytes) != 0)
        index++;
    if (index == watch->fetch_count)
        return CAKE_ECORRUPT; /* not in the order of ids */
    *fetched = (cake__fetched_t){.index = watch->fetch_from + index, .record = cake__row_record(row)};
    fetched->expires = cake__row_value(row).expires;
    fetched->key_at = watch->bytes.len;
    fetched->key_len = row->key.len;
    fetched->value_at = watch->bytes.len + row->key.len;
    fetched->value_len = row->value.len;
    cake__put_bytes(&watch->bytes, row->key.data, row->key.len);
    cake__put_bytes(&watch->bytes, row->value.data, row->value.len);
    watch->row_count++;
    return watch->bytes.err;
}

static void run_fetch(void *arg)
{
    cake__from_watch_t *watch = arg;
    cake_storage_t *storage = watch->keyspace->store->storage;
    watch->result = storage->ops->fetch(storage, cake__slice_str(watch->keyspace->name), watch->ids, watch->fetch_count,
                                        on_row, watch);
    if (watch->is_fetch_cut)
        watch->result = 0;
}

/* After an error of the disk, or without memory. Perhaps nothing else will happen here that would make this watch go
 * on. */
static void try_again_later(cake__from_watch_t *watch)
{
    watch->fetch_count = 0;
    cake__timer_arm_ms(watch->keyspace->store->env, &watch->timer, RETRY_MS);
}

static void on_fetched(void *arg)
{
    cake__from_watch_t *watch = arg;
    cake_store_t *store = watch->keyspace->store;
    watch->is_fetching = false;
    store->lanes->reads_running--;
    if (watch->is_stopped)
        cake__from_watch_free(watch);
    else if (watch->result == 0)
        cake__from_watch_pump(watch);
    else
        try_again_later(watch);
    cake__store_check_stopped(store);
}

static void fetch(cake__from_watch_t *watch)
{
    cake_store_t *store = watch->keyspace->store;
    if (watch->rows == NULL)
        watch->rows = cake__malloc(store->alloc, CAKE__FETCH_RECORDS * (sizeof *watch->rows + sizeof *watch->ids));
    if (watch->rows == NULL) {
        try_again_later(watch);
        return;
    }
    watch->ids = (cake_id_t *)(watch->rows + CAKE__FETCH_RECORDS);
    watch->fetch_from = watch->round.at;
    watch->fetch_count = cake__min_u64(watch->round.count - watch->round.at, CAKE__FETCH_RECORDS);
    watch->row_count = watch->row_at = 0;
    watch->is_fetch_cut = false;
    cake__buf_clear(&watch->bytes);
    for (size_t i = 0; i < watch->fetch_count; i++)
        watch->ids[i] = watch->round.records[watch->round.at + i].id;
    watch->is_fetching = true;
    store->lanes->reads_running++;
    watch->work = (cake_work_t){.run = run_fetch, .done = on_fetched, .arg = watch};
    if (store->is_inline) {
        run_fetch(watch);
        watch->is_fetching = false;
        store->lanes->reads_running--;
        if (watch->result == 0)
            cake__timer_arm_ms(store->env, &watch->timer, 0); /* not at the end of this turn: others have to get one */
        else
            try_again_later(watch);
        return;
    }
    cake_lane_t *lane = store->reads_anywhere ? store->lanes->reader : watch->keyspace->lane->worker;
    store->env->ops->lane_submit(lane, &watch->work);
}

/* Counts the later change of a row as seen, so that it can stand in for the change of the round. */
static bool take_later_change(cake__from_watch_t *watch, const cake__fetched_t *row)
{
    const bool may_take = cake__from_watch_must_close_gaps(watch) && !cake__id_clears(&row->record.id) &&
                          cake__context_contains(cake__keyspace_context(watch->keyspace), row->record.dot) &&
                          cake__version_hlc(&row->record) >= cake__orswot_cleared_below(watch->keyspace->set);
    cake_record_t now; /* The end of a document that was not seen is left to a later round, and is not queued. */
    const bool has_ended =
        !row->record.is_tombstone && (!cake_orswot_get(watch->keyspace->set, &row->record.id, &now) ||
                                      (now.is_tombstone && cake__dot_equal(now.dot, row->record.dot)));
    if (!may_take || has_ended || cake__context_add(&watch->round.seen, row->record.dot) != 0)
        return false;
    watch->round.has_later_dots = true;
    return true;
}

/* A row that is newer than its record belongs to a later round, or to the commit that is under way: it is passed over.
 * A row that has gone was either dropped, which g shows at the end of the round, or erased by a repair (is_lost). If a
 * wipe has taken its value since, the deletion is reported between rounds. */
static void tell_rows(cake__from_watch_t *watch)
{
    while (watch->row_at < watch->row_count && watch->credit > 0 && !watch->is_stopped) {
        const cake__fetched_t *row = &watch->rows[watch->row_at++];
        const cake_record_t *record = &watch->round.records[row->index];
        watch->round.at = row->index + 1;
        watch->round.told = *record;
        const cake__value_t value = {.key = cake__slice(watch->bytes.data + row->key_at, row->key_len),
                                     .value = cake__slice(watch->bytes.data + row->value_at, row->value_len),
                                     .expires = row->expires};
        if (!cake__dot_equal(row->record.dot, record->dot) && take_later_change(watch, row))
            record = &row->record;
        bool is_wiped =
            !record->is_tombstone && (row->record.is_tombstone || cake__value_expires_ms(&value) == CAKE__GONE_MS);
        const bool is_omitted = !cake__dot_equal(row->record.dot, record->dot) || is_wiped;
        watch->round.has_gaps |= is_omitted;
        watch->awaits_commit |= is_omitted && watch->owner.step != NULL && watch->keyspace->change != NULL;
        if (is_omitted || cake__id_clears(&record->id))
            continue;
        cake_change_t change = cake__change_of(watch->keyspace, record, &value);
        change.is_local = false;
        /* its row stays as it was (expiry.h, clearing.h) */
        change.is_expired = record->is_tombstone && !row->record.is_tombstone &&
                            cake__version_hlc(record) >= cake__orswot_cleared_below(watch->keyspace->set);
        watch->credit--;
        tell(watch, &change);
    }
    if (watch->row_at < watch->row_count || watch->is_stopped)
        return;
    if (!watch->is_fetch_cut) { /* ids behind the last row have none */
        watch->round.at = watch->fetch_from + watch->fetch_count;
        watch->round.told = watch->round.records[watch->round.at - 1];
    }
    watch->fetch_count = 0;
}

/* Expiries are reported between rounds, because a round may have reported the same documents. */
static void tell_expired(cake__from_watch_t *watch)
{
    while (watch->expired_at < watch->expired.len && watch->credit > 0 && !watch->is_stopped) {
        cake__reader_t reader =
            cake__reader(watch->expired.data + watch->expired_at, watch->expired.len - watch->expired_at);
        cake_change_t change = {.keyspace = watch->keyspace->name, .is_delete = true};
        change.is_expired = cake__get_u8(&reader) != 0;
        change.timestamp = cake__get_u64(&reader);
        change.key = cake__get_string(&reader, CAKE_KEY_MAX);
        watch->expired_at = watch->expired.len - cake__reader_left(&reader);
        watch->credit--;
        tell(watch, &change);
    }
    /* A reader that always lags a little never empties the queue, so the reported keys are also removed earlier. */
    const size_t left = watch->expired.len - watch->expired_at;
    if (left > watch->expired_at)
        return;
    if (left > 0)
        memmove(watch->expired.data, watch->expired.data + watch->expired_at, left);
    else
        cake__buf_free(&watch->expired);
    watch->expired.len = left;
    watch->expired_at = 0;
}

/* ---- behind and live ----------------------------------------------------------------------------------------------*/

/* A position from another replica may include changes that have not arrived here yet. The watch reports nothing until
 * they have arrived, because a local change could be older than what the reader knows. */
static bool is_ahead(const cake__from_watch_t *watch)
{
    const cake__context_t *now = cake__keyspace_context(watch->keyspace);
    return watch->state <= CAKE__WATCH_RESUMED &&
           (!cake__context_covers(now, &watch->round.seen) ||
            (watch->round.has_target && !cake__context_covers(now, &watch->round.target.context)));
}

/* True: the position has been ahead for HOLD_MS. What it knows of was lost with a disk, and will never come. Or it is
 * not understood, and will hardly ever be. */
static bool is_ahead_for_good(cake__from_watch_t *watch)
{
    cake_env_t *env = watch->keyspace->store->env;
    bool catches_up = watch->keyspace->wants != NULL || watch->keyspace->pull != NULL;
    const bool has_had_loss = watch->keyspace->shard != NULL && watch->keyspace->shard->layout.loss_ms != 0;
    const bool is_hopeless = (watch->state == CAKE__WATCH_UNREAD || has_had_loss) && !catches_up;
    uint64_t hold_ms = is_hopeless || watch->owner.never_replays ? UNREAD_MS : HOLD_MS;
    uint64_t until_ns = watch->behind_since_ns + hold_ms * CAKE_NS_PER_MS;
    if (watch->state != CAKE__WATCH_UNREAD && !is_ahead(watch))
        return false;
    if (cake__now_ns(env) >= until_ns)
        return true;
    if (watch->state == CAKE__WATCH_UNREAD || has_had_loss) /* No event signals that this node has caught up. */
        until_ns = cake__min_u64(until_ns, cake__now_ns(env) + RETRY_MS * CAKE_NS_PER_MS);
    env->ops->timer_arm(env, &watch->timer, until_ns);
    return false;
}

static void take_over(cake__from_watch_t *watch, cake__read_position_t *position)
{
    cake__context_swap(&watch->round.seen, &position->seen);
    cake__summary_free(&watch->round.target);
    watch->round.target = position->target;
    watch->round.has_target = watch->round.has_overwrites = position->has_target;
    watch->round.told = position->told;
    watch->tag = position->tag;
    watch->has_deadlines = position->has_deadlines;
    watch->dropped_hash = position->dropped_hash;
    watch->is_lost = position->is_anew;
    cake__context_free(&position->seen);
}

/* Reads the position that the watch was given. */
int cake__from_watch_read_given(cake__from_watch_t *watch)
{
    cake__read_position_t position;
    cake__position_init(&position, watch->keyspace->store->alloc);
    int err = cake__position_take(watch->keyspace, cake__buf_slice(&watch->given), &position);
    watch->state = err == 0 ? CAKE__WATCH_RESUMED : CAKE__WATCH_UNREAD;
    if (err == 0)
        take_over(watch, &position);
    return err == CAKE_EBUSY ? 0 : err;
}

/* What the position knows is here, and no delete was missed: from now on the watch is like any other. */
static int end_resuming(cake__from_watch_t *watch)
{
    const cake__summary_t *now = cake__orswot_summary(watch->keyspace->set);
    int err = watch->dropped_hash == 0 ? 0 : cake__summary_copy_dropped(&watch->round.target, now);
    if (err != 0)
        return err;
    cake__buf_free(&watch->given);
    watch->round.has_old_tombstones = watch->round.has_target && cake__orswot_has_old_tombstones(watch->keyspace->set);
    watch->dropped_hash = watch->dropped_hash == 0 ? 0 : cake__dropped_hash(now);
    watch->state = CAKE__WATCH_BEHIND;
    return 0;
}

/* Resets the watch if it has missed a delete, and ends its resumption if possible. Returns 0 or CAKE_ENOMEM. */
static int check_position(cake__from_watch_t *watch)
{
    int err = watch->state == CAKE__WATCH_UNREAD ? cake__from_watch_read_given(watch) : 0;
    if (err == CAKE_ENOMEM)
        return err;
    watch->is_lost |= err != 0;
    const bool is_usable = watch->state != CAKE__WATCH_UNREAD && !is_ahead(watch);
    if (watch->is_lost || is_ahead_for_good(watch) ||
        (watch->state == CAKE__WATCH_RESUMED && is_usable && cake__from_watch_has_missed(watch)))
        reset(watch, watch->owner.never_replays || (watch->owner.finds_deletes && is_usable));
    return watch->is_stopped || watch->state != CAKE__WATCH_RESUMED || is_ahead(watch) ? 0 : end_resuming(watch);
}

/* Begins the next round, once the last one has been reported. After CAKE_ENOMEM, the caller retries later.
 *
 * The backend shows a row before its commit has changed the set, and a round omits such a row. The next round must
 * wait for that commit. Otherwise, it would find nothing new, and the watch would count as current without the row. */
static int begin_round(cake__from_watch_t *watch)
{
    const cake__context_t *now = cake__keyspace_context(watch->keyspace);
    watch->awaits_commit &= watch->keyspace->change != NULL;
    if (watch->awaits_commit) { /* The commit wakes the watch, but a failed batch does not. */
        cake__timer_arm_ms(watch->keyspace->store->env, &watch->timer, RETRY_MS);
        return 0;
    }
    int err = check_position(watch);
    if (err != 0 || watch->is_stopped || watch->state <= CAKE__WATCH_RESUMED)
        return err;
    if (watch->round.is_gathered && !watch->round.is_cut) {
        err = cake__context_join(&watch->round.seen, &watch->round.target.context);
        if (err != 0)
            return err;
        watch->complete_round = watch->round.has_gaps ? watch->complete_round : watch->round_count;
        end_round(watch);
    }
    watch->round_count += !watch->round.has_target;
    if (watch->round.has_target || !cake__context_covers(&watch->round.seen, now))
        return cake__round_gather(&watch->round, watch->keyspace->set, watch->keyspace->store->alloc);
    watch->state = CAKE__WATCH_LIVE;
    watch->complete_round = watch->round_count;
    cake__context_free(&watch->round.seen);
    cake__round_rest(&watch->round, watch->keyspace->store->alloc);
    drop_fetched(watch);
    return 0;
}

/* No fetch follows an empty round, and nothing else might wake the watch, so the next round has to begin here. After
 * an error, the caller retries later. */
static int begin_rounds(cake__from_watch_t *watch)
{
    for (unsigned turn = 0; !watch->is_stopped && watch->fetch_count == 0 && watch->round.at == watch->round.count;
         turn++) {
        if (turn > EMPTY_ROUNDS)
            return CAKE_EBUSY;
        if (!watch->is_lost)
            tell_expired(watch);
        if (watch->credit == 0 || watch->is_stopped)
            break;
        const int err = begin_round(watch);
        if (err != 0 || watch->state != CAKE__WATCH_BEHIND || watch->awaits_commit)
            return err;
    }
    return 0;
}

static void rest(cake__from_watch_t *watch)
{
    cake_env_t *env = watch->keyspace->store->env;
    uint64_t rests_ns = watch->moved_ns + REST_MS * CAKE_NS_PER_MS;
    if (watch->bytes.capacity == 0)
        return;
    if (cake__now_ns(env) < rests_ns) {
        env->ops->timer_arm(env, &watch->timer, rests_ns);
        return;
    }
    drop_fetched(watch);
    if (watch->owner.step != NULL && watch->round.at < watch->round.count) { /* All shards may be lagging together. */
        watch->round.is_gathered = false;
        watch->round.count = watch->round.at = 0;
        cake__round_rest(&watch->round, watch->keyspace->store->alloc);
    }
}

/* A purge that started before the watch may have erased rows of the fetch. Its commit notes such a loss only if the
 * round has not passed those records. */
static bool awaits_purge(const cake__from_watch_t *watch)
{
    size_t erases = 0;
    if (watch->row_count < watch->fetch_count && watch->keyspace->change != NULL)
        (void)cake__change_erases(watch->keyspace->change, &erases);
    return erases > 0;
}

static void take_credit(cake__from_watch_t *watch)
{
    if (watch->owner.credit != NULL && !watch->is_stopped)
        watch->credit = watch->owner.credit(watch->arg);
}

/* The watch follows the sharded keyspace of that name. After a deletion, it waits until the name is in use again. */
static void pump_hidden(cake__from_watch_t *watch)
{
    if (cake__from_watch_follow_shards(watch) != 0)
        try_again_later(watch);
    else if (watch->feed == NULL && cake__from_watch_has_reported(watch))
        reset(watch, false);
}

void cake__from_watch_pump(void *arg)
{
    cake__from_watch_t *watch = arg;
    cake_store_t *store = watch->keyspace->store;
    if (watch->is_fetching || watch->is_telling)
        return;
    if (watch->is_stopped) {
        cake__from_watch_free(watch);
        return;
    }
    if (store->state != CAKE__STORE_RUNNING)
        return;
    if (watch->owner.step == NULL && cake__keyspace_is_hidden(watch->keyspace)) {
        pump_hidden(watch);
        return;
    }
    if (watch->state == CAKE__WATCH_LIVE || watch->feed != NULL)
        return;
    if (awaits_purge(watch)) { /* The commit wakes the watch, but a failed batch does not. */
        cake__timer_arm_ms(store->env, &watch->timer, RETRY_MS);
        return;
    }
    if (watch->owner.step != NULL)
        store->env->ops->defer(store->env, watch->owner.step);
    take_credit(watch);
    /* A shard that waits for its turn must queue the expiries meanwhile, which only a resumed watch can do. */
    if (watch->owner.step != NULL && watch->credit == 0 && watch->state <= CAKE__WATCH_RESUMED &&
        check_position(watch) != 0)
        try_again_later(watch);
    if (watch->fetch_count > 0)
        tell_rows(watch);
    if (begin_rounds(watch) != 0)
        try_again_later(watch);
    if (watch->is_stopped)
        cake__from_watch_free(watch);
    else if (watch->state != CAKE__WATCH_LIVE && watch->fetch_count == 0 && watch->credit > 0 &&
             watch->round.at < watch->round.count)
        fetch(watch);
    else if (watch->credit == 0)
        rest(watch);
}

/* This function runs before the commit that the watch skips, so the watch has seen the current context of the set. */
static void fall_behind(cake__from_watch_t *watch)
{
    cake_store_t *store = watch->keyspace->store;
    watch->state = CAKE__WATCH_BEHIND;
    if (watch->owner.step != NULL)
        watch->credit = 0;
    watch->behind_since_ns = watch->moved_ns = cake__now_ns(store->env);
    cake__context_init(&watch->round.seen, store->alloc);
    if (cake__context_copy(&watch->round.seen, cake__keyspace_context(watch->keyspace)) != 0)
        watch->is_lost = true;
    end_round(watch);
    cake__from_watch_wake(watch);
}

static int staged_by_stamp(const void *a, const void *b)
{
    const cake__staged_t *const *left = a, *const *right = b;
    return cake__by_stamp(&(*left)->record, &(*right)->record);
}

/* In the order of stamps, so that a position in the middle has a meaning. */
static void tell_commit(cake__from_watch_t *watch, const cake__staged_t *const *puts, size_t count)
{
    const cake__summary_t *summary = cake__change_summary(watch->keyspace->change);
    watch->round.count = count;
    watch->tells_commit = true;
    for (size_t i = 0; i < count; i++)
        watch->round.has_old_tombstones |= cake__counts_as_dropped(summary, &puts[i]->record);
    for (size_t i = 0; i < count && !watch->is_stopped; i++) {
        const cake_record_t *record = &puts[i]->record;
        const cake_change_t change = cake__change_of_staged(watch->keyspace, puts[i]);
        watch->round.told = *record;
        watch->round.at = i + 1;
        watch->credit--;
        tell(watch, &change);
    }
    watch->tells_commit = false;
    end_round(watch);
}

/* Notes which watches lose a delete by this commit, as it drops tombstones. True: it removes documents without one. */
static bool note_losses(cake__held_t *keyspace)
{
    size_t count;
    cake_record_t record;
    bool is_killing = false;
    const cake_id_t *erases = cake__change_erases(keyspace->change, &count);
    if (count > 0 || cake__learns_of_drops(cake__orswot_summary(keyspace->set), cake__change_summary(keyspace->change)))
        keyspace->losses++;
    for (size_t i = 0; i < count && !cake__list_is_empty(&keyspace->watches); i++) {
        if (!cake_orswot_get(keyspace->set, &erases[i], &record))
            continue;
        is_killing |= !record.is_tombstone;
        CAKE_LIST_FOR_EACH(link, &keyspace->watches)
        {
            cake__from_watch_t *watch = CAKE_CONTAINER_OF(link, cake__from_watch_t, link);
            watch->is_lost |=
                watch->state != CAKE__WATCH_LIVE && record.is_tombstone && cake__round_needs(&watch->round, &record);
        }
    }
    return is_killing;
}

static bool takes_commit(const cake__from_watch_t *watch, const cake__staged_t *const *puts, size_t count)
{
    size_t bytes = 0;
    for (size_t i = 0; watch->owner.step != NULL && watch->owner.credit == NULL && i < count; i++) {
        const cake__value_t *value = puts[i]->tag;
        bytes += value->key.len + value->value.len;
    }
    return count <= watch->credit && bytes <= watch->owner.bytes;
}

/* A round that is gathered again no longer finds the replaced records in the set, and would always have gaps. */
static void note_overwrites(cake__from_watch_t *watch, const cake__staged_t *puts, size_t count)
{
    const bool keeps_records = cake__from_watch_must_close_gaps(watch);
    for (size_t i = 0; i < count && watch->round.has_target && !watch->round.has_overwrites; i++) {
        cake_record_t record;
        if (!keeps_records)
            watch->round.has_overwrites = !puts[i].is_new;
        else if (cake_orswot_get(watch->keyspace->set, &puts[i].record.id, &record))
            cake__round_keep(&watch->round, &record, watch->keyspace->store->alloc);
    }
}

void cake__watches_commit(cake__held_t *keyspace)
{
    const cake_alloc_t *alloc = keyspace->store->alloc;
    size_t put_count, count = 0;
    bool is_killing = note_losses(keyspace);
    if (cake__list_is_empty(&keyspace->watches))
        return;
    const cake__staged_t *puts = cake__change_puts(keyspace->change, &put_count);
    const cake__staged_t **told = cake__malloc(alloc, put_count * sizeof(const cake__staged_t *));
    for (size_t i = 0; i < put_count; i++) {
        if (told != NULL && cake__is_to_tell(&puts[i]))
            told[count++] = &puts[i];
    }
    if (told != NULL && count > 1)
        cake__sort(told, count, sizeof(const cake__staged_t *), staged_by_stamp);
    CAKE_LIST_FOR_EACH_SAFE(link, &keyspace->watches)
    {
        cake__from_watch_t *watch = CAKE_CONTAINER_OF(link, cake__from_watch_t, link);
        take_credit(watch);
        watch->awaits_commit = false;
        if (watch->state == CAKE__WATCH_LIVE && (told == NULL || !takes_commit(watch, told, count) || is_killing))
            fall_behind(watch);
        else if (watch->state == CAKE__WATCH_LIVE)
            tell_commit(watch, told, count);
        else
            cake__from_watch_wake(watch);
        watch->is_lost |= is_killing;
        note_overwrites(watch, puts, put_count);
        if (watch->is_stopped && !watch->is_fetching)
            cake__from_watch_free(watch);
    }
    cake__free(alloc, told);
}

/* Returns whether a later round reports the tombstone, because the document itself has not been reported. */
static bool is_told_later(const cake__from_watch_t *watch, const cake_change_t *change)
{
    cake_id_t id;
    cake_record_t record;
    bool is_there = cake__key_id(change->key, &id) == 0 && cake_orswot_get(watch->keyspace->set, &id, &record);
    return is_there && !cake__context_contains(&watch->round.seen, record.dot) &&
           !(watch->round.has_target && cake__context_contains(&watch->round.target.context, record.dot));
}

/* A resumed watch finds out by its tag. */
static void keep_expired(cake__from_watch_t *watch, const cake_change_t *change)
{
    if (watch->is_lost || watch->state <= CAKE__WATCH_RESUMED || is_told_later(watch, change))
        return;
    cake__put_u8(&watch->expired, change->is_expired);
    cake__put_u64(&watch->expired, change->timestamp);
    cake__put_string(&watch->expired, change->key);
    watch->is_lost = watch->expired.err != 0 || watch->expired.len - watch->expired_at > EXPIRED_BYTES;
}

void cake__watches_expire(cake__held_t *keyspace, const cake_change_t *change)
{
    keyspace->losses++; /* a position from before this call does not know of it */
    CAKE_LIST_FOR_EACH(link, &keyspace->watches)
    CAKE_CONTAINER_OF(link, cake__from_watch_t, link)->is_next = true;
    CAKE_LIST_FOR_EACH_SAFE(link, &keyspace->watches)
    {
        cake__from_watch_t *watch = CAKE_CONTAINER_OF(link, cake__from_watch_t, link);
        watch->is_next = false;
        take_credit(watch);
        if (watch->state == CAKE__WATCH_LIVE && watch->credit > 0 && !watch->is_stopped) {
            watch->credit--;
            tell(watch, change);
        } else if (!watch->is_stopped) {
            if (watch->state == CAKE__WATCH_LIVE)
                fall_behind(watch);
            keep_expired(watch, change);
            cake__from_watch_wake(watch);
        }
        if (watch->is_stopped && !watch->is_fetching)
            cake__from_watch_free(watch);
    }
}

void cake__watches_lose(cake__held_t *keyspace)
{
    keyspace->losses++;
    CAKE_LIST_FOR_EACH(link, &keyspace->watches)
    {
        cake__from_watch_t *watch = CAKE_CONTAINER_OF(link, cake__from_watch_t, link);
        if (watch->state == CAKE__WATCH_LIVE)
            fall_behind(watch);
        watch->is_lost = true;
        cake__from_watch_wake(watch);
    }
}

void cake__watches_wake(cake__held_t *keyspace)
{
    CAKE_LIST_FOR_EACH(link, &keyspace->watches)
    cake__from_watch_wake(CAKE_CONTAINER_OF(link, cake__from_watch_t, link));
}

/* Returns whether the keyspace, with all its shards on this node, has fewer tombstones than the limit. */
static bool has_fewer_tombstones(const cake__held_t *keyspace, uint64_t limit)
{
    const cake__sharded_t *sharded = keyspace->shard == NULL ? NULL : keyspace->shard->keyspace;
    uint64_t count = cake_orswot_tombstones(keyspace->set);
    if (sharded == NULL || count < limit / sharded->definition.shard_count)
        return count < limit;
    count = 0;
    for (unsigned i = 0; i < sharded->definition.shard_count; i++)
        count += cake_orswot_tombstones(sharded->shards[i].held->set);
    return count < limit;
}

/* A watch that has stalled must not cause the shortage for which the store removes a replica that is down. */
bool cake__watches_hold(const cake__held_t *keyspace)
{
    const cake_store_t *store = keyspace->store;
    uint64_t now_ns = cake__now_ns(store->env);
    bool has_stalled = false;
    CAKE_LIST_FOR_EACH(link, &keyspace->watches)
    {
        const cake__from_watch_t *watch = CAKE_CONTAINER_OF(link, cake__from_watch_t, link);
        if (watch->feed != NULL || (watch->state == CAKE__WATCH_LIVE && !watch->owner.holds_purges))
            continue;
        if (now_ns - watch->moved_ns < HOLD_MS * CAKE_NS_PER_MS)
            return has_fewer_tombstones(keyspace, HOLD_TOMBSTONES);
        has_stalled |= !watch->is_lost;
    }
    return has_stalled && !cake__memory_has_tombstones(store->storage, CAKE__MANY_TOMBSTONES_PERCENT) &&
           has_fewer_tombstones(keyspace, cake__min_u64(HOLD_TOMBSTONES, store->options.max_tombstones / 2));
}

void cake__keyspace_watches_free(cake__held_t *keyspace)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &keyspace->watches)
    cake__from_watch_free(CAKE_CONTAINER_OF(link, cake__from_watch_t, link));
}
