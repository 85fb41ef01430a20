/* merge.c: takes in what another member says about a member.
 *
 *   generation  the higher one replaces the lower one at once; the same one with another nonce is a duplicate id
 *   liveness    ordered by (refutation, ALIVE < SUSPECT < DEAD), and LEFT is final. Only the member itself raises its
 *               refutation
 *   keys        continue those that are known, or start anew if tombstones that were not seen here have been dropped */
#include "gossip/state.h"

#define RAISE_INTERVAL_MS 100u

/* ---- about this node --------------------------------------------------------------------------------------------- */

/* As often as it takes: if a limit were used up, the record of a process that was refused could win over ours. */
void cake__gossip_raise_generation(cake__gossip_t *gossip, uint64_t above)
{
    cake__gossip_peer_t *self = gossip->self;
    if (above < self->who.generation || above >= GOSSIP_GENERATION_MAX)
        return;
    self->who.generation = above + 1;
    self->refutation = 0;
    cake__log(gossip->log, CAKE_LOG_INFO,
              "gossip: generation raised to %llu because the cluster remembers an earlier run of this node",
              (unsigned long long)self->who.generation);
    cake__gossip_peer_touch(gossip, self);
    cake__gossip_rumour(gossip, self);
    gossip->next_join_ns = gossip->now_ns; /* JOIN at once: the seeds may have refused the old generation */
}

static void refute(cake__gossip_t *gossip, uint32_t refutation)
{
    cake__gossip_peer_t *self = gossip->self;
    if (refutation < self->refutation || refutation + 1 >= GOSSIP_REFUTATION_MAX)
        return;
    self->refutation = refutation + 1;
    gossip->counters.refutations_made++;
    cake__gossip_peer_touch(gossip, self);
    cake__gossip_rumour(gossip, self);
}

/* Another run has ended, and the cluster remembers it by a generation that is not below ours. Two processes that hear
 * of each other's end might raise theirs in turn, so there is some time between. State gossip brings the record again.
 */
static void outlive(cake__gossip_t *gossip, uint64_t generation)
{
    if (gossip->now_ns < gossip->next_raise_ns)
        return;
    gossip->next_raise_ns = gossip->now_ns + cake__gossip_ms(RAISE_INTERVAL_MS);
    cake__gossip_raise_generation(gossip, generation);
}

static void merge_self(cake__gossip_t *gossip, const cake__gossip_record_t *record)
{
    cake__gossip_peer_t *self = gossip->self;
    if (gossip->is_leaving || record->who.generation < self->who.generation)
        return;
    bool is_other = record->has_identity && !cake__gossip_same_process(&record->who, &self->who);
    if (is_other && (record->status == CAKE__GOSSIP_DEAD || record->status == CAKE__GOSSIP_LEFT)) {
        outlive(gossip, record->who.generation);
    } else if (is_other) {
        cake__gossip_claim_start(gossip, &record->who, &record->addr, false);
    } else if (record->who.generation > self->who.generation) {
        return; /* a record without identity does not say which process it is about */
    } else if (record->status == CAKE__GOSSIP_LEFT) {
        outlive(gossip, record->who.generation); /* LEFT is final for this generation */
    } else if (record->status != CAKE__GOSSIP_ALIVE || record->refutation > self->refutation) {
        refute(gossip, record->refutation);
    }
}

/* ---- keys -------------------------------------------------------------------------------------------------------- */

/* Prepares keys for the record's entries: collects tombstones, or resets. False: the entries do not continue them. */
static bool align_keys(cake__gossip_t *gossip, cake__gossip_keys_t *keys, const cake__gossip_record_t *record)
{
    if (record->gc_version > keys->gc_version) {
        if (keys->max_version >= record->gc_version)
            cake__gossip_keys_collect(keys, gossip->alloc, record->gc_version);
        else if (record->from_version == 0)
            cake__gossip_keys_reset(keys, gossip->alloc, record->gc_version);
        else
            return false;
    } else if (record->gc_version < keys->gc_version && keys->max_version < keys->gc_version) {
        return false; /* in the middle of a reset: the sender may still have what was deleted */
    }
    return record->from_version <= keys->max_version;
}

static void merge_keys(cake__gossip_t *gossip, cake__gossip_peer_t *peer, const cake__gossip_record_t *record)
{
    cake__gossip_keys_t *keys = &peer->keys;
    uint64_t max_before = keys->max_version, gc_before = keys->gc_version;
    bool is_aligned = align_keys(gossip, keys, record);
    cake__reader_t entries = record->entries;
    int err = 0;
    for (uint64_t i = 0; is_aligned && err == 0 && i < record->entry_count; i++) {
        cake__gossip_wire_entry_t entry;
        cake__gossip_get_entry(&entries, &entry);
        if (entry.version <= keys->max_version)
            continue;
        err = cake__gossip_keys_put(keys, gossip->alloc, entry.key, entry.value, entry.is_deleted, entry.version,
                                    gossip->now_ns);
    }
    if (err == CAKE_ENOMEM)
        gossip->err = err;
    if (is_aligned && err == 0 && record->to_version > keys->max_version)
        keys->max_version = record->to_version;
    if (keys->max_version == max_before && keys->gc_version == gc_before)
        return;
    peer->is_updated = true;
    cake__gossip_peer_changed(gossip, peer);
    cake__gossip_peer_touch(gossip, peer);
    cake__gossip_sync_soon(gossip);
}

/* ---- about another ----------------------------------------------------------------------------------------------- */

static bool is_ended(const cake__gossip_record_t *record)
{
    return record->status == CAKE__GOSSIP_DEAD || record->status == CAKE__GOSSIP_LEFT;
}

/* The others are about to forget this record. Whoever took it up now would pass it on, and it would never disappear. */
static bool is_stale(const cake__gossip_t *gossip, const cake__gossip_record_t *record)
{
    uint64_t retention_ms =
        record->status == CAKE__GOSSIP_LEFT ? gossip->params.left_retention_ms : gossip->params.dead_retention_ms;
    return is_ended(record) && record->age_ms >= retention_ms / 10 * 9;
}

static void set_age(cake__gossip_t *gossip, cake__gossip_peer_t *peer, const cake__gossip_record_t *record)
{
    peer->ended_ns = (int64_t)gossip->now_ns - (int64_t)cake__gossip_ms(record->age_ms);
    cake__gossip_peer_touch(gossip, peer);
}

/* Takes up a run that was not known. A SUSPECT one begins as ALIVE, and is then accused like a known member. */
static void meet(cake__gossip_t *gossip, cake__gossip_peer_t *old, const cake__gossip_record_t *record,
                 cake__gossip_source_t source)
{
    if (!record->has_identity || is_stale(gossip, record))
        return;
    cake__gossip_status_t status = record->status == CAKE__GOSSIP_SUSPECT ? CAKE__GOSSIP_ALIVE : record->status;
    cake__gossip_peer_t *peer =
        old == NULL ? cake__gossip_peer_add(gossip, &record->who, &record->addr, record->data_center, status)
                    : cake__gossip_peer_replace(gossip, old, &record->who, &record->addr, record->data_center, status);
    if (peer == NULL)
        return;
    peer->refutation = record->refutation;
    cake__gossip_peer_touch(gossip, peer);
    cake__gossip_notices_again(gossip);
    if (is_ended(record))
        set_age(gossip, peer, record);
    if (record->status == CAKE__GOSSIP_SUSPECT)
        cake__gossip_hear_suspect(gossip, peer, record, source);
    else if (source != GOSSIP_FROM_SYNC)
        cake__gossip_rumour(gossip, peer);
    if (record->has_keys)
        merge_keys(gossip, peer, record);
}

/* Two processes have one id and one generation. Each is told of the other; join.c decides which one gives way. */
static void show_each_other(cake__gossip_t *gossip, const cake__gossip_peer_t *peer,
                            const cake__gossip_record_t *record)
{
    cake__gossip_peer_t other = {.who = record->who, .addr = record->addr, .refutation = record->refutation};
    char name[CAKE__GOSSIP_NAME_MAX + 1] = {0};
    memcpy(name, record->data_center.data, record->data_center.len);
    other.data_center = name;
    cake__gossip_send_held(gossip, cake__gossip_dest(peer), &other);
    cake__gossip_dest_t to_other = cake__gossip_dest(&other);
    to_other.node_id = 0;
    cake__gossip_send_held(gossip, to_other, peer);
}

static void merge_status(cake__gossip_t *gossip, cake__gossip_peer_t *peer, const cake__gossip_record_t *record,
                         cake__gossip_source_t source)
{
    if (peer->status == CAKE__GOSSIP_LEFT)
        return;
    switch (record->status) {
    case CAKE__GOSSIP_ALIVE:
        if (record->refutation <= peer->refutation)
            return;
        peer->refutation = record->refutation;
        cake__gossip_note_refutation(gossip, peer);
        cake__gossip_clear_suspicion(peer);
        cake__gossip_peer_set_status(gossip, peer, CAKE__GOSSIP_ALIVE);
        cake__gossip_peer_touch(gossip, peer);
        cake__gossip_edge_alive(gossip, peer);
        cake__gossip_rumour(gossip, peer);
        return;
    case CAKE__GOSSIP_SUSPECT:
        cake__gossip_hear_suspect(gossip, peer, record, source);
        return;
    case CAKE__GOSSIP_DEAD:
        cake__gossip_hear_dead(gossip, peer, record, source);
        return;
    case CAKE__GOSSIP_LEFT:
        if (is_stale(gossip, record))
            return;
        cake__gossip_peer_set_status(gossip, peer, CAKE__GOSSIP_LEFT);
        set_age(gossip, peer, record);
        cake__gossip_rumour(gossip, peer);
        return;
    }
}

/* The same process has raised its generation: it keeps its keys. */
static void follow_raise(cake__gossip_t *gossip, cake__gossip_peer_t *peer, const cake__gossip_record_t *record)
{
    peer->who.generation = record->who.generation;
    peer->refutation = 0;
    peer->is_updated = true;
    cake__gossip_peer_set_status(gossip, peer, CAKE__GOSSIP_ALIVE);
    cake__gossip_clear_suspicion(peer);
    cake__gossip_peer_changed(gossip, peer);
    cake__gossip_peer_touch(gossip, peer);
    cake__gossip_rumour(gossip, peer);
}

void cake__gossip_merge(cake__gossip_t *gossip, const cake__gossip_record_t *record, cake__gossip_source_t source)
{
    if (record->is_notice) {
        cake__gossip_notice_heard(gossip, record->who.node_id, &record->addr, &record->refused, false);
        return;
    }
    if (record->who.node_id == gossip->self->who.node_id) {
        merge_self(gossip, record);
        return;
    }
    cake__gossip_peer_t *peer = cake__gossip_peer_find(gossip, record->who.node_id);
    bool is_same_process = peer != NULL && record->has_identity && cake__gossip_same_process(&peer->who, &record->who);
    if (peer == NULL || (record->who.generation > peer->who.generation && !is_same_process)) {
        meet(gossip, peer, record, source);
        return;
    }
    if (record->who.generation < peer->who.generation)
        return;
    if (record->has_identity && !is_same_process) {
        show_each_other(gossip, peer, record);
        return;
    }
    if (record->who.generation > peer->who.generation)
        follow_raise(gossip, peer, record);
    merge_status(gossip, peer, record, source);
    if (record->has_keys)
        merge_keys(gossip, peer, record);
}

void cake__gossip_merge_all(cake__gossip_t *gossip, cake__reader_t body, cake__gossip_source_t source)
{
    cake__gossip_record_t record;
    while (!gossip->is_over && cake__reader_left(&body) > 0) {
        int err = cake__gossip_get_record(gossip, &body, &record);
        CAKE_ASSERT(err == 0); /* the body was checked before */
        cake__gossip_merge(gossip, &record, source);
    }
}
