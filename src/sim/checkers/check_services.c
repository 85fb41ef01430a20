/* check_services.c has the checkers of the workload in services.h.
 *
 * "answers": a call answers or names each shard once, and an answer has the writes that a scan at its level would show.
 * "states": after the faults, each replica's state equals its copy, and no other state exists. services.c checks that
 * the callbacks of a shard never overlap. */
#include <inttypes.h>
#include <stdio.h>

#include "base/slot.h"
#include "sim/waivers.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/services.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/services/services.h"

#define EXPIRIES_MS 30000u /* This time covers the TTLs of the clients and the skew of the clocks. */

/* ---- Answers ----------------------------------------------------------------------------------------------------- */

static unsigned shard_of(const cake__trial_t *trial, uint32_t space, cake_slice_t key)
{
    return cake__record_slot(key) * cake__served_shards(trial, space) / CAKE__SLOTS;
}

/* Returns 0 if the answer lacks the key. */
static cake_hlc_t find_timestamp(cake_slice_t answer, cake_slice_t key)
{
    cake__listed_key_t listed;
    for (size_t at = 0; at + sizeof listed <= answer.len; at += sizeof listed) {
        memcpy(&listed, (const char *)answer.data + at, sizeof listed);
        if (cake__slice_equal(cake__slice(listed.bytes, listed.len), key))
            return listed.timestamp;
    }
    return 0;
}

/* The store itself promises nothing after these losses, so they are no exception of the services. */
static bool does_level_hold(const cake__service_call_t *call, uint32_t key)
{
    const cake__trial_t *trial = call->node->trial;
    cake__op_t read;
    cake__call_as_read(call, key, &read);
    if (call->space == trial->services->plain_space)
        return !cake__has_lost_disks(trial) && !cake__may_have_removed_node(trial);
    return call->space == trial->services->hot_space ? cake__do_quorums_hold(trial, call->space)
                                                     : cake__does_level_hold(trial, &read);
}

static bool may_be_removed(const cake__service_call_t *call, uint32_t key)
{
    const cake__trial_t *trial = call->node->trial;
    if (call->space < trial->services->hot_space)
        return trial->deleted[(size_t)call->space * trial->plan.keys + key] >= call->floors[key];
    const cake__hot_key_t *known = &trial->services->keys[call->space - trial->services->hot_space][key];
    return known->removing > 0 || known->removed >= call->floors[key];
}

static void check_answer(const cake__service_call_t *call, const cake_shard_answer_t *answer)
{
    cake__trial_t *trial = call->node->trial;
    for (uint32_t key = 0; key < cake__served_key_count(trial, call->space); key++) {
        char text[64];
        const cake_slice_t name = cake__served_key(trial, call->space, key, text);
        const cake_hlc_t found = find_timestamp(answer->body, name);
        const bool is_in_shard = shard_of(trial, call->space, name) == answer->shard;
        if (found != 0 && !is_in_shard)
            cake__violation(trial, "answers", "node %u has key %s of %s in shard %u", answer->node_id, text,
                            call->spec.keyspace, answer->shard);
        if (is_in_shard && found < call->floors[key] && (found != 0 || !may_be_removed(call, key)) &&
            does_level_hold(call, key))
            cake__violation(trial, "answers",
                            "node %u has answered a call at %s with timestamp %" PRIx64
                            " for key %s of %s, but %" PRIx64 " had been acknowledged",
                            answer->node_id, cake_consistency_name(call->spec.level), found, text, call->spec.keyspace,
                            call->floors[key]);
    }
}

void cake__check_shard_answers(const cake__service_call_t *call, int err, const char *message,
                               const cake_shard_answer_t *const *answers, size_t count)
{
    cake__trial_t *trial = call->node->trial;
    char text[64];
    const size_t expected = call->key < 0 ? cake__served_shards(trial, call->space) : 1;
    const unsigned first =
        call->key < 0 ? 0
                      : shard_of(trial, call->space, cake__served_key(trial, call->space, (uint32_t)call->key, text));
    bool is_whole = count == expected, has_missing = false;
    for (size_t i = 0; i < count; i++) {
        is_whole &= answers[i]->shard == first + i && (answers[i]->err == 0) == (answers[i]->node_id != 0) &&
                    (answers[i]->err == 0 || strlen(answers[i]->body.data) > 0);
        has_missing |= answers[i]->err != 0;
        if (answers[i]->err == 0)
            check_answer(call, answers[i]);
    }
    if (err == CAKE_EUNAVAILABLE && count == 0 && !call->node->store->is_joined && !call->must_succeed)
        return;
    if (err == 0                   ? !is_whole || has_missing
        : err == CAKE_EUNAVAILABLE ? !is_whole || !has_missing
                                   : err != CAKE_ECLOSED && err != CAKE_ENOMEM)
        cake__violation(trial, "answers", "a call of %s has ended with %s and %zu of %zu results: %.200s",
                        call->spec.keyspace, cake_err_name(err), count, expected, message);
    if (err != 0 && call->must_succeed && call->node->state == CAKE__IS_UP && !call->node->is_drained)
        cake__violation(trial, "availability", "a call on node %u has failed: %.300s", call->node->id, message);
}

/* ---- States ------------------------------------------------------------------------------------------------------ */

/* A repair writes a document again with another timestamp, and tells no watch of it. */
static const char *compare_with_copy(const cake__trial_t *trial, const cake__key_list_t *list, const cake__held_t *held)
{
    cake_orswot_cursor_t cursor = {{0}};
    cake_record_t record;
    size_t live = 0;
    while (cake_orswot_next(held->set, &cursor, &record, 1) == 1)
        live += !record.is_tombstone;
    for (const cake__listed_key_t *key = list->keys; key != NULL && key < list->keys + list->count; key++) {
        cake_id_t id;
        if (cake__key_id(cake__slice(key->bytes, key->len), &id) != 0 || !cake_orswot_get(held->set, &id, &record) ||
            record.is_tombstone)
            return "has a deleted key";
        if (key->timestamp != cake__version_hlc(&record) && !cake__may_lose_writes(trial))
            return "has another version of a key";
    }
    return live != list->count ? "lacks a key" : NULL;
}

static const char *find_defect(const cake__trial_node_t *node, uint32_t space, unsigned index)
{
    const cake_slice_t name = cake__slice_str(cake__served_keyspace(node->trial, space));
    const cake__shard_service_t *service = cake__service_named(node->store, name, cake__slice_str(CAKE__SERVICE_NAME));
    const cake__sharded_t *sharded = cake__sharded_find(node->store, name);
    const cake__listing_t *listing = &node->service_host->spaces[space].shards[index];
    if (index >= cake__served_shards(node->trial, space) ||
        (sharded != NULL && !cake__shard_is_local(&sharded->shards[index])))
        return listing->exists ? "should have been dropped" : NULL;
    if (service == NULL || !cake__service_state_is_current(service->states[index]))
        return "is not current";
    return compare_with_copy(node->trial, &listing->latest,
                             sharded != NULL ? sharded->shards[index].held : cake__keyspace_get(node->store, name));
}

static bool have_calls_ended(cake__trial_t *trial, char *why, size_t size)
{
    CAKE_LIST_FOR_EACH(link, &trial->services->calls)
    {
        const cake__service_call_t *call = CAKE_CONTAINER_OF(link, cake__service_call_t, link);
        snprintf(why, size, "a call on node %u does not end", call->node->id);
        if (call->is_running && call->node->state == CAKE__IS_UP && call->node->starts == call->starts)
            return false;
    }
    return true;
}

/* The fingerprints of the nodes differ while only some of their clocks have reached an expiry. */
static bool has_coming_expiry(const cake_store_t *store)
{
    const uint64_t end_ms = cake__expiry_now_ms(store) + EXPIRIES_MS;
    for (size_t i = 0; i < store->expiry->count; i++) {
        const cake__deadline_t *deadline = &store->expiry->deadlines[i];
        if (deadline->at / 2 < end_ms && strcmp(deadline->keyspace->name, CAKE__PLAIN_KEYSPACE) == 0)
            return true;
    }
    return false;
}

bool cake__are_states_equal(cake__trial_t *trial, char *why, size_t size)
{
    if (trial->services == NULL)
        return true;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        snprintf(why, size, "node %u is not up", node->id);
        if (node->state != CAKE__IS_UP)
            return false;
        snprintf(why, size, "documents are still expiring on node %u", node->id);
        if (has_coming_expiry(node->store))
            return false;
        for (uint32_t i = 0; i < (trial->services->plain_space + 1) * CAKE__SPACE_SHARDS_MAX; i++) {
            const char *defect = find_defect(node, i / CAKE__SPACE_SHARDS_MAX, i % CAKE__SPACE_SHARDS_MAX);
            if (defect == NULL)
                continue;
            snprintf(why, size, "the state of shard %u of %.32s on node %u %s", (unsigned)i % CAKE__SPACE_SHARDS_MAX,
                     cake__served_keyspace(trial, i / CAKE__SPACE_SHARDS_MAX), node->id, defect);
            return false;
        }
    }
    return have_calls_ended(trial, why, size);
}
