/* differences.c reports and repairs the documents in which this node differs from a replica.
 *
 * The newest copy that any replica has is kept, also if it is a delete: it is written again, with a stamp right behind
 * its own. So it wins over what the others have, but not over a write that they take meanwhile. Where one side has
 * nothing at all, nobody can tell which of both is right, and the document stays, unless a drop or wipe takes it. */

#include "crdt/clearing.h"
#include "hlc/classes.h"
#include "store/catching_up/reissues.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/task.h"
#include "store/documents/wipe.h"
#include "store/replicas/peers.h"
#include "store/sending/distributor.h"
#include "store/store.h"
#include "store/verifying/verify.h"

#define HEAL_TRIES_MAX 5u     /* Each removal of tombstones from the keyspace fails the repairs that are under way. */
#define ON_ITS_WAY_MS  10000u /* a replica that was heard so long after a write is taken to have it */

typedef struct {
    const cake__verifying_t *verifying;
    const cake_id_t *id;
    cake_record_t record;
    bool has_record;
    uint64_t epoch; /* of the set */
} look_t;

static int look(void *arg)
{
    look_t *look = arg;
    const cake_orswot_t *set = look->verifying->keyspace->set;
    look->has_record = cake_orswot_get(set, look->id, &look->record);
    look->epoch = cake__orswot_epoch(set);
    return 0;
}

/* A wipe leaves the write its dot. Of two rows of one write, the one that is gone is the later. */
static bool was_taken(const cake__compared_row_t *row, const cake__compared_row_t *other)
{
    return cake__dot_equal(row->record.dot, other->record.dot) &&
           cake__compare_is_gone(&other->record, &other->value) && !cake__compare_is_gone(&row->record, &row->value);
}

/* The newest row that this node and the replicas have now, live or deleted. An error also if one of them does not
 * answer: it may have a newer one. *row then is the newest of the others, without a stamp if there is none. */
static int find_newest(cake__verifying_t *verifying, look_t *ours, cake__compare_answer_t *answer,
                       cake__compared_row_t *row)
{
    int err = cake__run_on_loop(verifying->store->env, look, ours);
    if (err != 0)
        return err;
    err = ours->has_record ? cake__verify_read(verifying, &ours->record, row) : 0;
    bool has_row = ours->has_record && err == 0;
    if (has_row && row->value.expires)
        row->record.is_tombstone = false; /* as it is stored: an absent replica may have changed the deadline */
    cake__buf_t request;
    cake__buf_init(&request, verifying->store->alloc);
    cake__compare_put_head(&request, verifying->keyspace->name, CAKE__COMPARE_ROW, 0);
    cake__put_bytes(&request, ours->id->bytes, sizeof ours->id->bytes);
    for (size_t i = 0; i < verifying->peer_count; i++) {
        cake__compare_answer_t other;
        cake__compared_row_t theirs;
        int failed = cake__compare_ask(verifying->store, verifying->peers[i], &request, &other);
        bool has_theirs = failed == 0 && cake__compare_get_row(&other, &theirs);
        if (has_row && has_theirs && was_taken(row, &theirs))
            row->record.is_tombstone = true;
        bool is_taken = has_row && has_theirs && was_taken(&theirs, row); /* then theirs tells the deadline */
        if (is_taken)
            theirs.record.is_tombstone = true;
        if (failed != 0) {
            err = failed == CAKE_ENOTFOUND ? err : failed; /* it has nothing of this keyspace yet */
        } else if (has_theirs && (!has_row || is_taken || cake__beats(&theirs.record, &row->record))) {
            cake__compare_end(answer);
            *answer = other;
            *row = theirs;
            has_row = true;
        } else {
            cake__compare_end(&other);
        }
    }
    cake__buf_free(&request);
    if (!has_row)
        *row = (cake__compared_row_t){0};
    return err;
}

typedef struct {
    cake__task_t task;
    cake__verifying_t *verifying;
    const look_t *look;
    const cake__compared_row_t *newest;
    cake__value_t value;
    cake__buf_t headed; /* the value, if it has got a new head */
    cake_record_t record;
    cake_gate_t gate;
    int err;
} renewal_t;

/* The next stamp above the copy. After a later copy that takes another actor. Above H the others take it at once, but
 * there it may win over a write that only an absent node has. Then it stays below, and a session brings it. Any node
 * may change the deadline meanwhile, and knows by a reissuer's actor that it has to do so again (reissues.h). */
static cake_record_t renew(cake__verifying_t *verifying, const cake_record_t *newest, const cake__set_change_t *change)
{
    cake_store_t *store = verifying->store;
    uint16_t node_id = cake_node_id(store->node);
    (void)cake__verify_note_absent(verifying);
    bool is_one_absent = !verifying->has_all || verifying->has_forgotten;
    cake_hlc_t horizon = is_one_absent ? 0 : cake__change_summary(change)->horizon;
    cake_hlc_t above = cake__max_u64(cake__version_hlc(newest), horizon);
    if (verifying->renewed.actor == 0 || above < verifying->renewed_above) {
        verifying->renewed = (cake_dot_t){.actor = cake__actor_of(cake__draw_u64(store->env), node_id)};
        verifying->renewed.actor |= CAKE__REISSUER_BITS;
        verifying->renewed_hlc = 0;
        cake__actor_is_born(store, verifying->renewed.actor);
    }
    verifying->renewed_above = above;
    cake_hlc_t least = cake__max_u64(above, verifying->renewed_hlc) + 1;
    return (cake_record_t){.id = newest->id,
                           .hlc = least + (node_id - least) % CAKE__STAMP_CLASSES,
                           .dot = {verifying->renewed.actor, verifying->renewed.seq + 1},
                           .is_tombstone = newest->is_tombstone};
}

/* A replica may lack this write, and have deleted what it comes from. A copy is newer than its stamp. */
static bool may_be_unseen(cake__held_t *keyspace, const cake_record_t *record)
{
    CAKE_LIST_FOR_EACH(link, &keyspace->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const cake__acked_t *acked = cake__keyspace_acked(keyspace, peer->node_id, false);
        bool has_told = acked != NULL && cake__context_contains(&acked->context, record->dot);
        has_told |= peer->equal_version != 0 && keyspace->changed_version <= peer->equal_version;
        if ((cake__peer_has_vote(peer) || cake__peer_is_forgotten(peer)) && !has_told &&
            peer->heard_wall_ms <= cake_hlc_unix_ms(record->hlc) + ON_ITS_WAY_MS)
            return true;
    }
    return cake__is_reissuer(record->dot.actor);
}

/* The copy is a new version, which would win over a deadline that is changed elsewhere, and outlive a delete whose
 * tombstone an absent replica has dropped. So it names its original, as that of a repair does. */
static int name_original(renewal_t *renewal)
{
    cake__held_t *keyspace = renewal->task.keyspace;
    const cake_record_t *record = &renewal->newest->record;
    cake__value_t *value = &renewal->value;
    const cake_slice_t plain = cake__value_plain(value);
    uint64_t now_ms = may_be_unseen(keyspace, record) ? cake__wall_ms(keyspace->store->env) : UINT64_MAX;
    const cake__lineage_t lineage = cake__copy_lineage(record, value, now_ms);
    size_t len = cake__head_len(cake__lineage_follows(&lineage));
    bool takes_head = cake__copy_takes_head(keyspace->store, keyspace->has_deadlines, value);
    if (record->is_tombstone || !takes_head || plain.len > CAKE__UNIT_BYTES_MAX - len)
        return 0;
    uint8_t head[CAKE__DEADLINE_BYTES + CAKE__BOTH_BYTES];
    cake__deadline_put(head, cake__value_expires_ms(value), 0);
    cake__deadline_add(head, &lineage);
    cake__put_bytes(&renewal->headed, head, len);
    cake__put_bytes(&renewal->headed, plain.data, plain.len);
    value->value = cake__buf_slice(&renewal->headed);
    value->expires = true;
    return renewal->headed.err;
}

/* Not if something has become of the document here since it was looked at: also a delete, or one whose tombstone was
 * dropped. Nor while a repair may be about to remove it, since it would not remove what is written anew. */
static int stage_renewal(cake__task_t *task, cake__set_change_t *change)
{
    renewal_t *renewal = CAKE_CONTAINER_OF(task, renewal_t, task);
    cake__verifying_t *verifying = renewal->verifying;
    const look_t *look = renewal->look;
    const cake_orswot_t *set = task->keyspace->set;
    cake_record_t record;
    cake_verdict_t verdict;
    bool has_record = cake__change_find(change, look->id, &record, NULL);
    bool is_as_seen = has_record == look->has_record && cake__orswot_epoch(set) == look->epoch &&
                      (!has_record || cake__dot_equal(record.dot, look->record.dot));
    bool is_in_repair = cake__version_hlc(&renewal->newest->record) <= cake__orswot_floor(set);
    renewal->err = !cake__orswot_is_joined(set) ? CAKE_ENOTJOINED
                   : !is_as_seen                ? CAKE_ECONFLICT
                   : is_in_repair               ? CAKE_EBUSY
                                                : name_original(renewal);
    if (renewal->err != 0)
        return 0;
    renewal->record = renew(verifying, &renewal->newest->record, change);
    int err = cake__change_receive(change, &renewal->record, CAKE_SOURCE_SYNC, &renewal->value, &verdict);
    if (err != 0)
        return err;
    if (cake__context_contains(cake__change_context(change), renewal->record.dot)) {
        verifying->renewed = renewal->record.dot;
        verifying->renewed_hlc = renewal->record.hlc;
    } else {
        renewal->err = CAKE_EDRIFT; /* the copy is further ahead than this node takes */
    }
    return 0;
}

/* Without memory for a unit the others get it by a session. */
static void finish_renewal(cake__task_t *task, int err)
{
    renewal_t *renewal = CAKE_CONTAINER_OF(task, renewal_t, task);
    cake__held_t *keyspace = task->keyspace;
    cake_store_t *store = keyspace->store;
    renewal->err = err != 0 ? err : renewal->err;
    if (err != 0)
        renewal->verifying->renewed.actor = 0; /* its dot may be on disk all the same */
    cake__unit_t *unit = renewal->err != 0
                             ? NULL
                             : cake__unit_of(store, cake__slice_str(keyspace->name), &renewal->record, &renewal->value);
    if (unit != NULL) {
        unit->keyspace = keyspace;
        unit->last = renewal->record.dot;
        cake__distribute(store, unit);
        cake__unit_release(store, unit);
    }
    store->env->ops->gate_open(store->env, &renewal->gate);
}

static int begin_renewal(void *arg)
{
    renewal_t *renewal = arg;
    cake__held_t *keyspace = renewal->task.keyspace;
    if (cake__store_is_stopping(keyspace->store))
        return CAKE_ECLOSED;
    cake__lane_submit(keyspace->lane, &renewal->task);
    return 0;
}

/* The newest one is written again here. */
static bool heal(cake__verifying_t *verifying, const look_t *ours, const cake__compared_row_t *row)
{
    renewal_t renewal = {.verifying = verifying, .look = ours, .newest = row, .value = row->value};
    renewal.task = (cake__task_t){.keyspace = verifying->keyspace,
                                  .bytes = row->value.value.len,
                                  .stage = stage_renewal,
                                  .finish = finish_renewal,
                                  .is_apart = true}; /* its dot is not among those that are sent ahead */
    cake__buf_init(&renewal.headed, verifying->store->alloc);
    int err = cake__run_and_wait(verifying->store->env, begin_renewal, &renewal, &renewal.gate);
    cake__buf_free(&renewal.headed);
    return err == 0 && renewal.err == 0;
}

/* The newest wipe that any replica has for this key; without a stamp if there is none. Errors as find_newest. */
static int find_wipe(cake__verifying_t *verifying, cake_slice_t key, cake_record_t *wipe)
{
    cake__wipe_key_t wipe_key;
    cake_id_t id;
    *wipe = (cake_record_t){0};
    if (!cake__wipe_key(key, &wipe_key) || cake__key_id(cake__slice(wipe_key.data, wipe_key.len), &id) != 0)
        return 0;
    cake__compared_row_t row = {0};
    cake__compare_answer_t answer = {0};
    look_t ours = {.verifying = verifying, .id = &id};
    const cake__buf_t borrowed = verifying->own; /* by the row of the document */
    cake__buf_init(&verifying->own, verifying->store->alloc);
    int err = find_newest(verifying, &ours, &answer, &row);
    if (cake__is_wipe(&row.value))
        *wipe = row.record;
    cake__compare_end(&answer);
    cake__buf_free(&verifying->own);
    verifying->own = borrowed;
    return err;
}

/* Each node takes a document away by itself, at its deadline. That does not explain an older write on one side. */
static bool is_ending(const cake__verifying_t *verifying, const cake__difference_t *difference,
                      const cake__compared_row_t *row)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(difference->live); i++) {
        if (difference->live[i].actor != 0 && !cake__dot_equal(difference->live[i], row->record.dot))
            return false;
    }
    uint64_t expires_ms = cake__value_expires_ms(&row->value);
    uint64_t earliest_ms = cake__max_u64(expires_ms, CAKE_CLOCK_MAX_DRIFT_MS + 1) - CAKE_CLOCK_MAX_DRIFT_MS;
    return expires_ms != 0 && cake__is_over(verifying->store, earliest_ms);
}

/* What was written since they were compared is no damage. False: nobody who has the document has answered, so that it
 * may only be about to end. If *tries_left is not 0 afterward, a repair has failed, and nothing was reported. */
static bool tell_difference(const cake__differences_t *compared, uint16_t node_id, const cake__difference_t *difference,
                            unsigned *tries_left)
{
    cake__verifying_t *verifying = compared->verifying;
    const cake_id_t *id = &difference->id;
    cake__compared_row_t row = {0};
    cake__compare_answer_t answer = {0};
    look_t ours = {.verifying = verifying, .id = id};
    const unsigned later_tries = *tries_left - 1;
    *tries_left = 0;
    int err = find_newest(verifying, &ours, &answer, &row);
    if (row.record.hlc == 0)
        return err == 0; /* it has gone everywhere since */
    /* Sums are compared only once both have swept: who has seen the wipe, and still has the document, keeps it. */
    cake_record_t wipe;
    bool has_answers = find_wipe(verifying, row.value.key, &wipe) == 0 && err == 0;
    bool is_taken = cake__version_hlc(&row.record) < cake__version_hlc(&wipe);
    row.record.is_tombstone |= is_taken || cake__version_hlc(&row.record) < compared->cleared_below;
    bool is_damage =
        is_taken ? cake__context_contains(&compared->seen, wipe.dot) : !is_ending(verifying, difference, &row);
    if (is_damage && cake__context_contains(&compared->seen, row.record.dot)) {
        bool is_healed = has_answers && compared->may_heal && heal(verifying, &ours, &row);
        *tries_left = is_healed || !compared->may_heal || (err != 0 && err != CAKE_EBUSY) ? 0 : later_tries;
        if (*tries_left == 0)
            cake__verify_tell(verifying, CAKE_DAMAGE_DIFFERENT, node_id, id, row.value.key, is_healed);
    }
    cake__compare_end(&answer);
    return true;
}

/* Of the newest row of this id; 0: there is none. Errors as find_newest. */
static int find_version(cake__verifying_t *verifying, const cake_id_t *id, cake_hlc_t *version)
{
    cake__compared_row_t row = {0};
    cake__compare_answer_t answer = {0};
    look_t ours = {.verifying = verifying, .id = id};
    int err = find_newest(verifying, &ours, &answer, &row);
    *version = cake__version_hlc(&row.record);
    cake__compare_end(&answer);
    return err;
}

static int by_version(const void *a, const void *b)
{
    const cake__difference_t *left = a, *right = b;
    return left->version < right->version ? -1 : left->version > right->version;
}

/* The oldest are healed first, so that one actor does for all. Lists do not tell versions, and the rows are too much to
 * keep: so the replicas are asked for each of them now, and again when it is healed. */
static void prepare_healing(cake__differences_t *ours)
{
    const cake_id_t clearing = cake__clearing_id();
    cake_hlc_t dropped;
    ours->may_heal = find_version(ours->verifying, &clearing, &dropped) == 0;
    ours->cleared_below = dropped == 0 ? 0 : dropped + 1;
    for (size_t i = 0; i < ours->count; i++)
        (void)find_version(ours->verifying, &ours->items[i].id, &ours->items[i].version);
    cake__sort(ours->items, ours->count, sizeof *ours->items, by_version);
}

int cake__differences_add(cake__differences_t *differences, const cake__difference_t *difference)
{
    if (differences->count == CAKE__DIFFERENCES_MAX)
        return 0;
    cake__difference_t *more = cake__grow(differences->verifying->store->alloc, differences->items, differences->count,
                                          &differences->capacity, sizeof *more);
    if (more == NULL)
        return CAKE_ENOMEM;
    differences->items = more;
    differences->items[differences->count++] = *difference;
    return 0;
}

int cake__differences_report(cake__differences_t *differences, uint16_t node_id)
{
    if (differences->count > 0 && !differences->verifying->options.only_report)
        prepare_healing(differences);
    bool are_known = true;
    for (size_t i = 0; i < differences->count; i++) {
        for (unsigned tries_left = HEAL_TRIES_MAX; tries_left > 0;)
            are_known &= tell_difference(differences, node_id, &differences->items[i], &tries_left);
    }
    return are_known ? 0 : CAKE_EUNAVAILABLE;
}
