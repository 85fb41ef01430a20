/* losses.c reports lost buckets to the operator, and opens them when a recovery has been confirmed. */
#include "cluster/health.h"
#include "group/inventory.h"
#include "node/features.h"
#include "resp/modes/consistent/owners.h"
#include "resp/modes/consistent/runner.h"
#include "store/frontend.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#define SURVEY_MS      3000u /* A recovery waits this long for the responses of the shards. */
#define RECORDING_MS   5000u /* A recovery waits this long for a planner of version 0.4.0, which records no loss. */
#define SETTLING_MS    5000u /* A settlement that takes longer is a finding. */
#define REMEMBERED_MS  86400000u
#define DETAILED_BYTES 1300u /* Once a message has this size, further shards appear only with their numbers. */
#define LISTED_KEYS    3u

typedef struct {
    char text[144];
} list_t;

/* A full list ends with "...". */
__attribute__((format(printf, 2, 3))) static void append(list_t *list, const char *format, ...)
{
    char item[64];
    const size_t len = strlen(list->text);
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(item, sizeof item, format, arguments);
    va_end(arguments);
    if (len >= 3 && strcmp(list->text + len - 3, "...") == 0)
        return;
    const bool fits = len + strlen(item) + sizeof ", , ..." <= sizeof list->text;
    (void)snprintf(list->text + len, sizeof list->text - len, "%s%s", len == 0 ? "" : ", ", fits ? item : "...");
}

static bool has_passed(const cake__consistent_t *consistent, uint64_t since_ns, uint64_t delay_ms)
{
    return cake__now_ns(consistent->store->env) >= since_ns + delay_ms * CAKE_NS_PER_MS;
}

static uint64_t count_published(const cake__consistent_t *consistent, uint16_t number)
{
    const cake__planned_shard_t *planned = cake__plan_find(&consistent->sharding.plan, number);
    return planned == NULL ? 0 : planned->report.lost_buckets;
}

bool cake__owners_have_lost(const cake__consistent_t *consistent, uint16_t number)
{
    const cake__shard_t *shard = cake__shards_find(consistent, number);
    return count_published(consistent, number) > 0 ||
           (number != CAKE__HOME && shard != NULL && shard->executor.group != NULL &&
            cake__group_is_lost(shard->executor.group));
}

/* ---- Surveys ----------------------------------------------------------------------------------------------------- */

static bool has_leader(const cake__shard_t *shard)
{
    return shard->holdings.leader_ns >= shard->consistent->sharding.owners->roll.started_ns;
}

static bool has_responded(const cake__shard_t *shard)
{
    return shard->holdings.claimed_ns >= shard->consistent->sharding.owners->roll.started_ns;
}

static void on_transactions(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__shard_t *shard = arg;
    shard->consistent->sharding.owners->listing_count--;
    if (err == 0 && verdict->refusal == CAKE__ACCEPTED)
        cake__put_bytes(&shard->holdings.transactions, verdict->data.data, verdict->data.len);
}

static void list_transactions(cake__shard_t *shard)
{
    const cake__envelope_t envelope = {CAKE__VERB_LIST_TRANSACTIONS};
    cake__buf_free(&shard->holdings.transactions);
    if (has_leader(shard) && cake__node_understands(shard->consistent->store->node,
                                                    cake__executor_leader(&shard->executor), CAKE__FEATURE_OWNERS))
        shard->consistent->sharding.owners->listing_count +=
            cake__shard_call(shard, &envelope, on_transactions, shard) == 0;
}

static bool survey(void *arg, uint64_t since_ns)
{
    cake__consistent_t *consistent = arg;
    cake__owners_t *owners = consistent->sharding.owners;
    const cake__owners_roll_t *roll = &owners->roll;
    if (roll->started_ns < since_ns || !roll->is_for_recovery)
        cake__owners_call_roll(consistent, true);
    if (roll->fanout != NULL || roll->started_ns < since_ns || !roll->is_for_recovery)
        return false;
    const bool is_first = owners->surveyed_ns != roll->started_ns;
    bool is_complete = true;
    owners->surveyed_ns = roll->started_ns;
    cake__shards_open_known(consistent);
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (is_first)
            list_transactions(shard);
        if (!has_leader(shard) ||
            (has_responded(shard) && shard->holdings.claimed_ns > consistent->sharding.learned_ns))
            continue;
        is_complete &= has_responded(shard);
        cake__shard_survey(shard, NULL);
    }
    return (is_complete && owners->listing_count == 0) || has_passed(consistent, roll->ended_ns, SURVEY_MS);
}

static bool is_lost(const cake__shard_t *shard, unsigned db, unsigned bucket)
{
    const cake__sharding_t *sharding = &shard->consistent->sharding;
    if ((sharding->scattered_dbs >> db & 1) == 0)
        return false;
    if (!cake__shard_has_replica(shard))
        return cake__bucket_owner(&sharding->maps, db, bucket) == shard->number;
    return has_responded(shard) && shard->holdings.lost_buckets > 0 && cake__shard_lacks(shard, db, bucket);
}

static bool is_disputed(const cake__shard_t *shard, unsigned db, unsigned bucket)
{
    return has_responded(shard) && cake__bucket_is_disputed(shard, &shard->holdings.claims, db, bucket);
}

/* Lists the hash slots of the matching buckets. The list is empty if there are none. */
static list_t list_slots(const cake__shard_t *shard, bool (*matches)(const cake__shard_t *, unsigned, unsigned))
{
    list_t list = {""};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if ((shard->consistent->sharding.scattered_dbs >> db & 1) == 0 && shard->holdings.claims.dbs[db] == NULL)
            continue;
        char prefix[sizeof "database 15, slots "];
        (void)snprintf(prefix, sizeof prefix, "database %u, slots ", db);
        for (unsigned first = 0, end; first < CAKE__BUCKETS; first = end + 1) {
            for (end = first; end < CAKE__BUCKETS && matches(shard, db, end);)
                end++;
            if (end == first)
                continue;
            append(&list, "%s%u-%u", prefix, first * CAKE__SLOTS_PER_BUCKET, end * CAKE__SLOTS_PER_BUCKET - 1);
            prefix[0] = 0;
        }
    }
    return list;
}

static cake__shard_damage_t assess(void *arg)
{
    const cake__consistent_t *consistent = arg;
    cake__shard_damage_t damage = {.silent = consistent->sharding.owners->roll.silent};
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        const bool has_losses = list_slots(shard, is_lost).text[0] != 0;
        if (!cake__shard_has_replica(shard))
            damage.without_replica += has_losses;
        else
            damage.to_repair += has_losses || list_slots(shard, is_disputed).text[0] != 0;
    }
    return damage;
}

/* ---- The listing ------------------------------------------------------------------------------------------------- */

static bool has_room(const cake__operation_t *operation)
{
    return strlen(operation->outcome.message) < DETAILED_BYTES;
}

static void append_key(list_t *list, unsigned db, cake_slice_t key)
{
    char text[48] = "";
    const uint8_t *bytes = key.data;
    for (size_t i = 0; i < key.len && i + 1 < sizeof text; i++)
        text[i] = (char)(bytes[i] >= ' ' && bytes[i] <= '~' ? bytes[i] : '?');
    append(list, "\"%s\" in db%u", text, db);
}

/* Only a shard with a leader knows its transactions. A prepared one is aborted if its decider has lost the decision. */
static void describe_transactions(const cake__consistent_t *consistent, cake__operation_t *operation)
{
    list_t leaderless = {""}, keys = {""};
    size_t count = 0;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        const cake__buf_t *listing = &shard->holdings.transactions;
        if (!has_leader(shard) && cake__shards_own_buckets(consistent, shard->number))
            append(&leaderless, "%u", shard->number);
        for (cake__reader_t reader = cake__reader(listing->data, listing->len); cake__reader_left(&reader) > 0;) {
            const cake__shard_t *decider = cake__shards_find(consistent, cake__get_u16(&reader));
            const unsigned db = cake__get_u8(&reader);
            const cake_slice_t key = cake__get_string(&reader, SIZE_MAX);
            if (reader.err == 0 && decider != NULL && !has_leader(decider) &&
                count++ < (has_room(operation) ? LISTED_KEYS : 1))
                append_key(&keys, db, key);
        }
    }
    if (leaderless.text[0] != 0)
        cake__operation_say(operation, 0,
                            "Recent transactions with keys in these shards could remain half applied: %s.",
                            leaderless.text);
    if (count > 0)
        cake__operation_say(operation, 0,
                            "Transactions that wait for those shards, and could be undone elsewhere: %zu. They lock "
                            "keys such as %s.",
                            count, keys.text);
}

static void describe_shard(const cake__shard_t *shard, cake__operation_t *operation, list_t *further)
{
    const list_t lost = list_slots(shard, is_lost), disputed = list_slots(shard, is_disputed);
    if (lost.text[0] == 0 && disputed.text[0] == 0)
        return;
    if (!has_room(operation)) {
        append(further, "%u", cake__shard_own_number(shard));
        return;
    }
    if (lost.text[0] != 0)
        cake__operation_say(operation, 0,
                            "Shard %u is lost (last known size: %" PRIu64 " keys, %" PRIu64
                            " bytes). These keys would be gone: %s.",
                            shard->number, shard->holdings.keys, shard->holdings.bytes, lost.text);
    if (disputed.text[0] != 0)
        cake__operation_say(operation, 0, "Shard %u has a second copy of %s.", cake__shard_own_number(shard),
                            disputed.text);
}

static void describe(void *arg, cake__operation_t *operation)
{
    const cake__consistent_t *consistent = arg;
    list_t further = {""};
    bool has_disputes = false;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        describe_shard(shard, operation, &further);
        has_disputes |= list_slots(shard, is_disputed).text[0] != 0;
    }
    if (further.text[0] != 0)
        cake__operation_say(operation, 0, "Further shards with lost keys or second copies: %s.", further.text);
    if (has_disputes)
        cake__operation_say(operation, 0,
                            "Keys that only a second copy has would return, even if a client has deleted them since. "
                            "All other keys would keep their current values, and the second copies would be deleted.");
    if (consistent->sharding.scattered_dbs != 0)
        describe_transactions(consistent, operation);
}

/* ---- Repairs ----------------------------------------------------------------------------------------------------- */

/* A rescue can undo a move on the target, while the source still has the keys. Such a bucket returns to its source with
 * a higher epoch. Returns whether the shard has such buckets. */
static bool revive_buckets(cake__shard_t *source)
{
    cake__consistent_t *consistent = source->consistent;
    cake__bucket_maps_t *known = &consistent->sharding.maps;
    bool has_revived = false;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        cake__bucket_map_t *map = known->dbs[db];
        for (unsigned bucket = 0; map != NULL && bucket < CAKE__BUCKETS; bucket++) {
            const cake__shard_t *owner = cake__shards_find(consistent, map->owners[bucket]);
            if (owner == NULL || !cake__shard_claims(source, db, bucket) || !is_lost(owner, db, bucket) ||
                map->epochs[bucket] == UINT32_MAX)
                continue;
            CAKE_ASSERT(owner != source);
            map->owners[bucket] = source->number;
            map->epochs[bucket]++;
            has_revived = true;
        }
    }
    if (has_revived)
        cake__shards_learn_maps(consistent, cake__slice(NULL, 0));
    return has_revived;
}

/* Returns whether the shard and this node disagree on a bucket that one of them gives to the shard. */
static bool is_outdated(const cake__shard_t *shard)
{
    const cake__bucket_maps_t *known = &shard->consistent->sharding.maps;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; known->dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
            if (known->dbs[db]->epochs[bucket] > cake__bucket_epoch(&shard->holdings.claims, db, bucket) &&
                (known->dbs[db]->owners[bucket] == shard->number || cake__shard_claims(shard, db, bucket)))
                return true;
        }
    }
    return false;
}

/* Returns whether the shard is in order, and all nodes can know of its loss. */
static bool open_shard(cake__shard_t *shard, cake__operation_t *operation)
{
    cake__consistent_t *consistent = shard->consistent;
    const list_t lost = list_slots(shard, is_lost);
    const bool is_listed = shard->holdings.listed_ns >= operation->started_ns;
    if (lost.text[0] != 0 && !is_listed)
        cake__operation_say(operation, 0, "Shard %u has lost these keys: %s.", shard->number, lost.text);
    if (lost.text[0] != 0)
        shard->holdings.listed_ns = cake__now_ns(consistent->store->env);
    if (is_outdated(shard)) {
        cake__shard_reconcile(shard, lost.text[0] != 0 ? 0 : CAKE__KEEPS_LOSSES);
        return false;
    }
    const cake__shard_loss_t loss = {.number = shard->number, .time_ms = shard->report.loss_ms};
    return count_published(consistent, shard->number) == 0 &&
           (!is_listed || cake__plan_has_loss(&consistent->sharding.plan, loss) ||
            has_passed(consistent, shard->holdings.listed_ns, RECORDING_MS));
}

static bool takes_part(const cake__shard_t *shard)
{
    return !cake__shard_is_outside(shard) &&
           (cake__shard_has_replica(shard) || cake__shards_own_buckets(shard->consistent, shard->number));
}

/* A source may still give a bucket away until its sealed move has ended, so it revives no bucket before that. */
static bool await_shards(cake__consistent_t *consistent, cake__operation_t *operation)
{
    if (!cake__owners_are_current(consistent)) {
        cake__operation_wait(operation, "waiting for the home group to learn the shards from all live nodes");
        return false;
    }
    const bool has_losses = assess(consistent).to_repair > 0;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (takes_part(shard) && (!cake__shard_has_replica(shard) || !has_responded(shard) ||
                                  shard->report.is_unsettled || (has_losses && shard->report.is_sealed))) {
            cake__operation_wait(operation, "waiting for shard %u", shard->number);
            return false;
        }
    }
    return true;
}

static bool repair(void *arg, cake__operation_t *operation)
{
    cake__consistent_t *consistent = arg;
    bool is_done = true;
    if (consistent->sharding.by_number.count == 0)
        return true;
    if (!await_shards(consistent, operation))
        return false;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (takes_part(shard) && revive_buckets(shard))
            cake__operation_say(operation, 0, "Shard %u continues with keys that it had begun to give away.",
                                shard->number);
    }
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    is_done &= !takes_part(shard) || open_shard(shard, operation);
    if (!is_done)
        cake__operation_wait(operation, "giving each bucket its owner");
    return is_done && cake__disputes_resolve(consistent, operation);
}

/* ---- Health ------------------------------------------------------------------------------------------------------ */

static void check_losses(const cake__consistent_t *consistent, cake__checkup_t *checkup)
{
    const cake__shard_plan_t *plan = &consistent->sharding.plan;
    const uint64_t now_ms = cake__wall_ms(consistent->store->env);
    for (const cake__shard_loss_t *loss = plan->losses; loss < plan->losses + plan->loss_count; loss++) {
        const uint64_t age_ms = now_ms - cake__min_u64(now_ms, loss->time_ms);
        if (age_ms < REMEMBERED_MS)
            cake__checkup_report(
                checkup, (cake__problem_t){"database_loss_confirmed", CAKE_SEVERITY_WARNING},
                "Shard %u of the Redis databases has lost the keys of %" PRIu64
                " hash slots in a recovery within the last 24 hours.\n"
                "Write the keys again, or restore a backup. This finding ends a day after the recovery.",
                loss->number, (uint64_t)loss->buckets * CAKE__SLOTS_PER_BUCKET);
    }
}

/* Only the leader of a shard knows that the shard is unsettled. */
static void check_settlement(const cake__shard_t *shard, cake__checkup_t *checkup)
{
    const uint16_t silent = shard->consistent->sharding.owners->roll.silent;
    char cause[48] = "another shard";
    if (shard->holdings.unsettled_ms == 0 || !has_passed(shard->consistent, shard->holdings.noticed_ns, SETTLING_MS))
        return;
    if (silent != 0)
        (void)snprintf(cause, sizeof cause, "node %u", silent);
    cake__checkup_report(checkup, (cake__problem_t){"database_shard_unsettled", CAKE_SEVERITY_CRITICAL},
                         "Shard %u of the Redis databases is new or recovered, and serves no keys until %s has "
                         "reported its buckets.\n"
                         "Check the nodes and their network. If nodes are permanently lost, run: datacake recover",
                         cake__shard_own_number(shard), cause);
}

static void check(void *arg, cake__checkup_t *checkup)
{
    const cake__consistent_t *consistent = arg;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        const cake__ledger_t *ledger = cake__owners_are_current(consistent) ? cake__shard_ledger(shard) : NULL;
        const unsigned disputed = ledger == NULL ? 0 : cake__count_disputed(shard, &ledger->maps);
        if (cake__owners_have_lost(consistent, shard->number) && cake__shards_own_buckets(consistent, shard->number))
            cake__checkup_report(checkup, (cake__problem_t){"database_shard_lost", CAKE_SEVERITY_CRITICAL},
                                 "Shard %u of the Redis databases is lost, so commands on its keys fail.\n"
                                 "Restore a backup, or list the lost hash slots with: datacake recover",
                                 shard->number);
        check_settlement(shard, checkup);
        if (disputed > 0)
            cake__checkup_report(
                checkup, (cake__problem_t){"database_shard_disputed", CAKE_SEVERITY_CRITICAL},
                "Shard %u of the Redis databases has keys of %u hash slots that an earlier recovery has "
                "given to other shards, so clients cannot see those keys.\n"
                "To bring the keys back, run: datacake recover",
                cake__shard_own_number(shard), disputed * CAKE__SLOTS_PER_BUCKET);
    }
    check_losses(consistent, checkup);
}

const cake__shard_port_ops_t cake__shard_port_ops = {survey, assess, describe, repair, check};
