/* hosted.c runs a command, script or transaction that cannot be divided by its keys (formats/transcript.h).
 *
 *      host: RUN ──▶ report ──▶ owners: probe ───▶ host: RUN ────▶ owners: VALIDATE ──▶ reply
 *                      ▲   └──▶ owners: PREPARE ─▶ host: DECIDE ─▶ owners: COMMIT   ──▶ reply
 *                      └─────────────────────────────┘ The run differs from its transcript.
 *
 * A *probe* returns the results of the calls, and neither locks nor logs anything. The transaction never waits while it
 * holds locks, so it cannot deadlock. Its claims (leader/claims.h) pin its keys between the rounds, and keep it from
 * starving.
 *
 * A round is *poor* if it adds few calls to those that it repeats. A unit with many poor rounds gets an exclusive run
 * (exclusive_run.h), so that its cost stays linear in its calls. */
#include <inttypes.h>

#include "group/group.h"
#include "resp/modes/consistent/routing/exclusive_run.h"
#include "resp/modes/consistent/routing/roaming.h"
#include "resp/modes/consistent/routing/stops.h"
#include "resp/protocol/reply_reader.h"
#include "store/frontend.h"

#define WASTED_PREPARES  2u  /* After so many prepares that did not match, only a matching run is prepared. */
#define OPTIMISTIC_READS 2u  /* After this many conflicts, a read makes writers of its keys wait. */
#define OPTIMISTIC_PART  8u  /* A read also makes them wait after this fraction of its timeout. */
#define LOCKING_READS    4u  /* After so many failed validations, a read locks its keys. */
#define PATIENT_ROUNDS   8u  /* In this round, a script moves to the shard that gets most of its commands. */
#define BUNDLE_ROUNDS    32u /* A bundle gives up after this many rounds. */
#define PAYING_CALLS     4u  /* A round pays if it adds so many calls, and one for each REPEATED_CALLS. */
#define REPEATED_CALLS   100u
#define CALL_NS          100000u /* A call in an exclusive run takes about this long, besides two round trips. */

/* The error for a timeout blames the size of a script if the script has run this many rounds without waiting, or has
 * sent this many bytes of commands. If it had to wait in the second half of its time, the error blames the shard.
 * Half as many rounds suffice for a script that has exceeded its sandbox. */
#define LONG_ROUNDS       16u
#define LONG_REPORT_BYTES (64u << 10)

static void run_host(cake__routing_t *route, cake__shard_verb_t verb);
static void begin_calls(cake__routing_t *route);

static uint64_t now_ns(const cake__routing_t *route)
{
    return cake__now_ns(route->consistent->store->env);
}

/* ---- Pins -------------------------------------------------------------------------------------------------------- */

static uint64_t find_lease_ms(uint64_t round_ns)
{
    return CAKE__CLAIM_MS + 4 * round_ns / CAKE_NS_PER_MS;
}

/* On slow links, the rounds before PATIENT_ROUNDS could use up the whole time of a read whose keys keep changing. */
static bool must_pin_reads(const cake__routing_t *route)
{
    const uint64_t timeout_ns = route->consistent->groups->options.timeout_ms * CAKE_NS_PER_MS;
    return route->hosting.conflicts >= OPTIMISTIC_READS || route->hosting.rounds >= PATIENT_ROUNDS ||
           (route->hosting.rounds > 1 && now_ns(route) - route->start_ns >= timeout_ns / OPTIMISTIC_PART);
}

void cake__hosted_ask_for_pins(cake__route_part_t *part)
{
    part->envelope.flags |= CAKE__RESERVES;
    cake__route_note_claim(part->route, part->shard);
}

/* ---- Obstacles --------------------------------------------------------------------------------------------------- */

/* The transcript may be outdated from now on, so the host uses it only for its guesses. */
static void distrust_transcript(cake__hosting_t *hosting)
{
    if (hosting->transcript.err != 0)
        cake__buf_free(&hosting->transcript);
    if (hosting->transcript.len > 0)
        hosting->transcript.data[sizeof(uint32_t)] = CAKE__TRANSCRIPT_DOUBTED;
}

static void note_obstacle(cake__hosting_t *hosting, const cake__route_part_t *part)
{
    hosting->has_obstacle = true;
    hosting->obstacle = part->shard;
}

static void retry(cake__routing_t *route, const cake__route_part_t *obstacle)
{
    const bool is_locked = obstacle->refusal == CAKE__REFUSED_LOCKED;
    route->hosting.awaited_key = is_locked ? obstacle->verdict.key_hash : 0;
    /* The calls of a run with a spent budget are lost unless they have reached a transcript. */
    route->hosting.exclusivity.has_spent_budget &=
        route->hosting.exclusivity.is_active || route->hosting.transcript.len > 0;
    distrust_transcript(&route->hosting);
    route->hosting.obstructed_rounds = route->hosting.rounds;
    route->hosting.obstructed_ns = now_ns(route);
    note_obstacle(&route->hosting, obstacle);
    route->hosting.has_moved &= is_locked; /* The new host may have lost its buckets or its leader. */
    cake__coordinator_retry(route, obstacle);
}

static void restart(cake__routing_t *route)
{
    cake__coordinator_abort(route);
    distrust_transcript(&route->hosting);
    cake__coordinator_start(route);
}

void cake__hosted_reject(cake__routing_t *route, cake_slice_t error)
{
    cake__coordinator_abort(route);
    cake__item_result_encode(&(cake__item_result_t){.db = route->item.db}, &route->outcome);
    cake__put_string(&route->outcome, error);
    cake__route_answer(route, 0);
}

bool cake__hosted_is_overdue(const cake__routing_t *route)
{
    return now_ns(route) - route->start_ns >= route->consistent->groups->options.timeout_ms * CAKE_NS_PER_MS;
}

/* Returns false if the transaction has failed instead. */
static bool has_time_left(cake__routing_t *route)
{
    const uint64_t timeout_ms = route->consistent->groups->options.timeout_ms;
    const unsigned rounds = route->hosting.rounds;
    if (route->is_bundle && rounds >= BUNDLE_ROUNDS) {
        cake__coordinator_fail(route, route->decider, CAKE_EBUSY);
        return false;
    }
    if (!cake__hosted_is_overdue(route))
        return true;
    const cake__shard_t *obstacle =
        route->hosting.has_obstacle ? cake__shards_find(route->consistent, route->hosting.obstacle) : NULL;
    const bool has_late_obstacle = route->hosting.obstructed_ns > route->start_ns + timeout_ms / 2 * CAKE_NS_PER_MS;
    const unsigned long_rounds = route->hosting.needs_locks ? LONG_ROUNDS / 2 : LONG_ROUNDS;
    if ((obstacle != NULL && !cake__shard_is_ready(obstacle)) || has_late_obstacle ||
        (rounds - route->hosting.obstructed_rounds < long_rounds && route->hosting.bytes.len < LONG_REPORT_BYTES)) {
        cake__coordinator_fail(route, route->decider, CAKE_ENOTENOUGHNODES);
        if (obstacle != NULL) /* The host has just responded, so the error must not name it. */
            route->failed_shard = obstacle->number;
        return false;
    }
    char text[256];
    const int len =
        snprintf(text, sizeof text,
                 "-ERR the command, script or transaction has not finished its work on other shards within %" PRIu64
                 " ms and %u rounds; nothing was written. Divide the work, or give the keys the same hash tag\r\n",
                 timeout_ms, rounds);
    cake__hosted_reject(route, cake__slice(text, (size_t)len));
    return false;
}

/* ---- The owners -------------------------------------------------------------------------------------------------- */

static cake__reader_t read_calls(const cake__hosting_t *hosting)
{
    return cake__reader(hosting->report.calls.data, hosting->report.calls.len);
}

/* Adds the parts, and records the owner of each call in the trail. The calls end before a guess on a whole database,
 * which would lock all shards. */
static void find_owners(cake__routing_t *route)
{
    cake__hosting_t *hosting = &route->hosting;
    cake__host_report_t *report = &hosting->report;
    cake__reader_t calls = read_calls(hosting);
    cake__swaps_t swaps = {0};
    uint32_t covered_dbs = 0;
    size_t len = hosting->certain_count = hosting->call_count = 0;
    for (cake__remote_call_t call; cake__remote_call_read(&calls, &call);
         len = report->calls.len - cake__reader_left(&calls)) {
        const bool is_global = cake__is_for_all_shards(&call);
        const unsigned db = cake__swaps_origin(&swaps, call.db);
        const uint16_t owner = is_global ? CAKE__HOME : cake__route_owner(route, db, call.key);
        if (len >= report->certain_len && is_global) {
            report->calls.len = len;
            report->is_doubtful = true;
            break;
        }
        hosting->call_count++;
        hosting->certain_count += len < report->certain_len;
        cake__put_u16(&route->trail, owner);
        if (is_global)
            covered_dbs |= 1u << call.db | (call.key.len > 0 ? atomic_load(&route->consistent->sharding.dbs) : 0);
        if (!is_global || call.key.len > 0)
            (void)cake__route_part(route, owner);
        if (call.kind == CAKE__REMOTE_SWAP)
            cake__swaps_add(&swaps, call.db, cake__swapped_db(&call));
        if (!is_global && owner == hosting->host) {
            hosting->misplaced = call;
            hosting->misplaced.db = db;
        }
    }
    route->err = route->err != 0 ? route->err : calls.err;
    covered_dbs |= swaps.dbs;
    hosting->locks_shards = covered_dbs != 0;
    hosting->swaps = swaps.dbs != 0;
    cake__buf_clear(&hosting->new_owners);
    cake__swaps_encode_owners(&swaps, cake__route_maps(route), &hosting->new_owners);
    route->err = route->err != 0 ? route->err : hosting->new_owners.err;
    if (covered_dbs != 0)
        cake__route_cover(route, covered_dbs);
}

static void add_call(cake__route_part_t *part, const cake__remote_call_t *call, bool is_guess)
{
    cake__put_string(&part->body, call->bytes);
    part->certain_count += !is_guess;
    part->count++;
}

static void divide_calls(cake__routing_t *route)
{
    const cake__host_report_t *report = &route->hosting.report;
    find_owners(route);
    cake__reader_t calls = read_calls(&route->hosting), owners = cake__reader(route->trail.data, route->trail.len);
    for (cake__remote_call_t call; route->err == 0 && route->trail.err == 0 && cake__remote_call_read(&calls, &call);) {
        const uint16_t owner = cake__get_u16(&owners);
        const bool is_guess = report->calls.len - cake__reader_left(&calls) > report->certain_len;
        if (!cake__is_for_all_shards(&call)) {
            add_call(cake__route_part(route, owner), &call, is_guess);
            continue;
        }
        CAKE__PARTS_FOR_EACH(part, route)
        add_call(part, &call, is_guess);
    }
    cake__buf_free(&route->decider->body);
}

bool cake__hosted_has_newer_keys(const cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part != route->decider && (part->verdict.notes & CAKE__HAS_NEWER_KEYS) != 0)
            return true;
    }
    return false;
}

/* The transcript begins with its length, as in the data of the envelope. */
static void write_transcript(cake__routing_t *route)
{
    cake__buf_t *transcript = &route->hosting.transcript, listings = {.alloc = transcript->alloc};
    cake__reader_t calls = read_calls(&route->hosting), owners = cake__reader(route->trail.data, route->trail.len);
    cake__buf_clear(transcript);
    cake__put_u32(transcript, 0);
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const cake_slice_t reply = cake__part_reply(part);
        part->replies = cake__reader(reply.data, reply.len);
        (void)cake__get_u8(&part->replies);
    }
    cake__put_u8(transcript, cake__hosted_has_newer_keys(route) ? CAKE__TRANSCRIPT_NEWER : CAKE__TRANSCRIPT_CONFIRMED);
    for (cake__remote_call_t call; cake__remote_call_read(&calls, &call);) {
        const uint16_t owner = cake__get_u16(&owners);
        cake__put_string(transcript, call.bytes);
        if (!cake__is_for_all_shards(&call)) {
            cake__put_string(transcript, cake__get_string(&cake__route_part(route, owner)->replies, SIZE_MAX));
            continue;
        }
        CAKE__PARTS_FOR_EACH(part, route)
        {
            const cake_slice_t listing = cake__get_string(&part->replies, SIZE_MAX);
            cake__put_bytes(&listings, listing.data, listing.len);
        }
        cake__put_string(transcript, cake__buf_slice(&listings));
        transcript->err = transcript->err != 0 ? transcript->err : listings.err;
        cake__buf_free(&listings);
    }
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part != route->decider && !cake__reader_done(&part->replies))
            transcript->err = CAKE_EPARSE;
    }
    if (transcript->err == 0)
        cake__store_le(transcript->data, transcript->len - sizeof(uint32_t), sizeof(uint32_t));
}

static void send_transcript(cake__routing_t *route)
{
    const int err = route->hosting.transcript.err;
    if (err == CAKE_ETOOBIG)
        cake__hosted_reject(route, cake__slice_str(CAKE__READS_TOO_MUCH));
    else if (err != 0)
        cake__coordinator_fail(route, route->decider, err);
    else
        run_host(route, route->hosting.is_prepared ? CAKE__VERB_DECIDE : CAKE__VERB_RUN);
}

/* Returns the position of the guess that may have caused the part's failure, or the number of its calls. A key for
 * which the route already waits was needed by a certain call, and each retry turns that call into a guess again. */
static size_t find_failed_guess(const cake__route_part_t *part)
{
    const cake__routing_t *route = part->route;
    const uint64_t key_hash = part->verdict.key_hash;
    const bool is_awaited = part->refusal == CAKE__REFUSED_LOCKED &&
                            (key_hash != 0 ? key_hash == route->hosting.awaited_key : part->certain_count > 0);
    const size_t position = part->failed_call != 0 ? part->failed_call - 1 : part->certain_count;
    return is_awaited || part->refusal == CAKE__REFUSED_MOVED || position < part->certain_count ? part->count
                                                                                                : position;
}

/* A guessed call may never happen, so it must neither fail nor delay the unit. Returns whether the round starts again
 * with the calls before such a guess. */
static bool drops_guess(cake__routing_t *route, const cake__route_part_t *failed)
{
    cake__hosting_t *hosting = &route->hosting;
    cake__reader_t calls = read_calls(hosting), owners = cake__reader(route->trail.data, route->trail.len);
    size_t earlier = find_failed_guess(failed), len = 0;
    if (earlier >= failed->count || cake__hosted_is_overdue(route))
        return false;
    for (cake__remote_call_t call; cake__remote_call_read(&calls, &call);) {
        if ((cake__get_u16(&owners) == failed->shard || cake__is_for_all_shards(&call)) && earlier-- == 0)
            break;
        len = hosting->report.calls.len - cake__reader_left(&calls);
    }
    CAKE_ASSERT(len >= hosting->report.certain_len && len < hosting->report.calls.len);
    hosting->report.calls.len = len;
    hosting->report.is_doubtful = true;
    note_obstacle(hosting, failed);
    cake__coordinator_abort(route);
    begin_calls(route);
    return true;
}

static cake__route_part_t *find_veto(const cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const bool has_run = part->refusal == CAKE__ACCEPTED || part->refusal == CAKE__REFUSED_VETOED;
        if (part != route->decider && part->err == 0 && has_run && cake__reply_is_error(cake__part_reply(part)))
            return part;
    }
    return NULL;
}

/* The part has failed, or is an owner that has replied with an error. */
static void fail_at(cake__routing_t *route, const cake__route_part_t *part)
{
    if (part->err == 0 && cake__part_reply(part).len > 0)
        cake__hosted_reject(route, cake__part_reply(part));
    else
        cake__coordinator_fail(route, part, part->err != 0 ? part->err : CAKE_ENOMEM);
}

static void end_calls(cake__routing_t *route)
{
    const cake__route_part_t *obstacle = cake__coordinator_review(route), *veto = find_veto(route);
    const cake__route_part_t *failed = obstacle != NULL && obstacle->err != 0 ? obstacle : veto;
    if ((failed != NULL || obstacle != NULL) && drops_guess(route, failed != NULL ? failed : obstacle))
        return;
    if (failed != NULL)
        fail_at(route, failed);
    else if (obstacle != NULL)
        retry(route, obstacle);
    else
        cake__route_compute(route, write_transcript, send_transcript);
}

/* A prepare costs a sync, which is wasted if the next run differs. */
static bool is_worth_preparing(const cake__hosting_t *hosting)
{
    const cake__host_report_t *report = &hosting->report;
    if (hosting->needs_locks)
        return true;
    if (report->is_doubtful || (!report->has_writes && hosting->conflicts < LOCKING_READS))
        return false;
    return report->has_matched || hosting->locks_shards || hosting->wasted_prepares < WASTED_PREPARES;
}

void cake__hosted_address_owner(cake__route_part_t *part)
{
    const cake__item_t *item = &part->route->item;
    part->item = (cake__item_t){CAKE__ITEM_CALLS,       .db = item->db,
                                .protocol = 2,          .keeps_idle_times = item->keeps_idle_times,
                                .author = item->author, .user = item->user};
    part->envelope.patience_ms = part->route->hosting.lease_ms;
}

static void send_calls(cake__routing_t *route)
{
    cake__hosting_t *hosting = &route->hosting;
    hosting->is_prepared = is_worth_preparing(hosting);
    if (hosting->is_prepared)
        cake__coordinator_begin_commit(route);
    if (hosting->is_prepared && hosting->swaps)
        cake__route_announce_swap(route);
    route->step = end_calls;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part == route->decider)
            continue;
        cake__hosted_address_owner(part);
        if (hosting->report.has_writes || must_pin_reads(route))
            cake__hosted_ask_for_pins(part);
        if (hosting->is_prepared && hosting->locks_shards)
            part->envelope.flags |= CAKE__LOCKS_ALL;
        uint8_t certain_count[sizeof(uint32_t)];
        cake__store_le(certain_count, part->certain_count, sizeof certain_count);
        part->envelope.data = cake__slice(certain_count, sizeof certain_count);
        if (hosting->is_prepared)
            cake__coordinator_vote(part, CAKE__VERB_PREPARE, part->envelope.data);
        else
            cake__part_send(part);
        part->envelope.data = cake__slice(NULL, 0); /* A validation has no guesses. */
    }
}

static void end_map_request(cake__routing_t *route)
{
    const cake__route_part_t *host = route->decider;
    (void)cake__coordinator_review(route);
    if (host->err != 0)
        cake__coordinator_fail(route, host, host->err);
    else
        retry(route, host);
}

/* The host has given a bucket away, and this node has not heard of that. The refusal has the host's maps. */
static void request_maps(cake__routing_t *route, const cake__remote_call_t *call)
{
    cake__bucket_set_t buckets = {{0}};
    cake__bucket_set_add(&buckets, cake__bucket_of(call->key));
    route->step = end_map_request;
    cake__part_signal(
        route->decider,
        &(cake__envelope_t){CAKE__VERB_RUN, .dbs = 1u << call->db, .sets = cake__slice(&buckets, sizeof buckets)},
        &(cake__item_t){CAKE__ITEM_COMMANDS, .db = route->item.db, .protocol = 2});
}

/* A script may declare no keys, or other keys than those that it uses most. A run without writes may have ended early
 * because of a guess. Returns whether the script starts again on another shard. The script keeps its claims,
 * because it probably needs the same keys there. A late move repeats all rounds, so it must save half of the calls. */
static bool moves_host(cake__routing_t *route)
{
    cake__hosting_t *hosting = &route->hosting;
    const cake__host_report_t *report = &hosting->report;
    const bool is_idle = report->local_uses == 0 && (report->has_writes || hosting->host == CAKE__HOME);
    const cake__route_part_t *busiest = route->decider;
    if (route->needs_home || (hosting->rounds != PATIENT_ROUNDS && (hosting->has_moved || !is_idle)))
        return false;
    CAKE__PARTS_FOR_EACH(part, route)
    busiest = part->count > busiest->count ? part : busiest;
    const size_t least_saving = is_idle && !hosting->has_moved ? 0 : hosting->call_count / 2;
    if (busiest == route->decider || busiest->count <= report->local_uses + least_saving)
        return false;
    hosting->host = busiest->shard;
    hosting->has_moved = true;
    restart(route);
    return true;
}

/* A prepared swap is a stored form, so no replica may be too old for it, even if that replica is down. */
bool cake__hosted_rejects_swap(cake__routing_t *route)
{
    char lacking[CAKE__STORE_LACKING_TEXT], text[CAKE__STORE_LACKING_TEXT + 64];
    if (!route->hosting.swaps || !cake__store_lacks(route->consistent->store, CAKE__FEATURE_CROSS_SHARD, lacking))
        return false;
    (void)snprintf(text, sizeof text, "-NOREPLICAS the command has not run, because %s\r\n", lacking);
    cake__hosted_reject(route, cake__slice_str(text));
    return true;
}

static void start_calls(cake__routing_t *route)
{
    if (route->err != 0 || route->trail.err != 0) {
        cake__coordinator_fail(route, NULL, route->err != 0 ? route->err : route->trail.err);
        return;
    }
    if (cake__hosted_rejects_swap(route))
        return;
    const cake__route_part_t *leaderless = cake__coordinator_find_leaderless(route);
    if (route->hosting.misplaced.bytes.len > 0)
        request_maps(route, &route->hosting.misplaced);
    else if (leaderless == NULL && !moves_host(route))
        send_calls(route);
    else if (leaderless != NULL && !drops_guess(route, leaderless))
        retry(route, leaderless);
}

static void begin_calls(cake__routing_t *route)
{
    route->hosting.misplaced.bytes.len = 0;
    cake__route_clear_parts(route);
    cake__buf_clear(&route->trail);
    route->decider = cake__route_part(route, route->hosting.host);
    cake__route_compute(route, divide_calls, start_calls);
}

/* ---- The host ---------------------------------------------------------------------------------------------------- */

static uint64_t estimate_exclusive_run_ns(const cake__routing_t *route)
{
    uint64_t trip_ns = 0;
    CAKE__SHARDS_FOR_EACH(shard, &route->consistent->sharding)
    trip_ns = cake__max_u64(trip_ns, cake__executor_trip_ns(&shard->executor));
    return route->hosting.call_count * (CALL_NS + 2 * trip_ns);
}

/* Rates the previous round, unless it was one of the two that restore the results after an obstacle. Independent calls
 * also need their round trips in an exclusive run, so the rounds continue until they have taken as long as that run. */
static bool needs_exclusive_run(cake__routing_t *route)
{
    cake__hosting_t *hosting = &route->hosting;
    const size_t paying_count = hosting->earlier_count + PAYING_CALLS + hosting->earlier_count / REPEATED_CALLS;
    hosting->poor_rounds += hosting->rounds > hosting->obstructed_rounds + 3 && hosting->certain_count < paying_count;
    hosting->earlier_count = hosting->certain_count;
    return hosting->poor_rounds >= route->consistent->sharding.poor_rounds_max && !route->is_bundle &&
           now_ns(route) - route->start_ns >= estimate_exclusive_run_ns(route) && route->gets_wakeups &&
           cake__store_may_ask(route->consistent->store, CAKE__FEATURE_EXCLUSIVE_RUNS);
}

static void end_rounds(cake__routing_t *route)
{
    cake__buf_free(&route->hosting.transcript);
    cake__buf_free(&route->hosting.bytes);
    route->hosting.report = (cake__host_report_t){0};
    route->hosting.exclusivity.is_active = true;
    cake__coordinator_start(route);
}

static void take_report(cake__routing_t *route)
{
    cake__hosting_t *hosting = &route->hosting;
    cake__route_part_t *host = route->decider;
    cake__coordinator_abort(route);
    cake__buf_free(&hosting->bytes);
    hosting->bytes = host->bytes;
    host->bytes = (cake__buf_t){.alloc = hosting->bytes.alloc};
    hosting->wasted_prepares += host->envelope.verb == CAKE__VERB_DECIDE;
    hosting->lease_ms = find_lease_ms(now_ns(route) - hosting->round_ns);
    hosting->round_ns = now_ns(route);
    hosting->rounds++;
    if (!cake__host_report_decode(cake__buf_slice(&hosting->bytes), &hosting->report)) {
        cake__coordinator_fail(route, host, CAKE_EPARSE);
        return;
    }
    hosting->needs_locks |= hosting->report.needs_locks;
    if (hosting->report.has_writes)
        cake__route_note_claim(route, host->shard);
    if (!has_time_left(route))
        return;
    if (hosting->report.calls.len == 0) {
        cake__route_drop_claims(route, false);
        restart(route);
        return;
    }
    if (needs_exclusive_run(route)) {
        cake__route_compute(route, cake__stops_name, end_rounds);
        return;
    }
    route->clock_ms = hosting->report.clock_ms;
    route->is_timed = true;
    begin_calls(route);
}

static void end_validation(cake__routing_t *route)
{
    const cake__route_part_t *obstacle = cake__coordinator_review(route);
    route->hosting.conflicts += obstacle != NULL;
    if (obstacle == NULL) {
        cake__coordinator_answer(route);
    } else if (obstacle->err != 0) {
        cake__coordinator_fail(route, obstacle, obstacle->err);
    } else {
        retry(route, obstacle);
    }
}

/* The host has run after all probes. If their keys are still unchanged, the unit has seen the moment of that run. */
static void validate_probes(cake__routing_t *route)
{
    route->step = end_validation;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        cake__envelope_t envelope = part->envelope;
        envelope.verb = CAKE__VERB_VALIDATE;
        envelope.flags &= ~(unsigned)CAKE__RESERVES;
        envelope.version = part->verdict.version;
        if (part != route->decider)
            cake__part_signal(part, &envelope, &part->item);
    }
}

static void note_confined_scripts(cake__routing_t *route)
{
    const cake__buf_t *scripts = &route->hosting.scripts;
    if ((route->decider->verdict.notes & CAKE__HAS_ROAMED) != 0 ||
        cake__reply_is_error(cake__part_reply(route->decider)))
        return;
    for (cake__reader_t ids = cake__reader(scripts->data, scripts->len); cake__reader_left(&ids) > 0;)
        cake__roaming_note(route, cake__get_u64(&ids), false);
}

/* A command that blocks has no reply yet, and runs again if one of its keys has changed since the probe. */
static void accept_run(cake__routing_t *route)
{
    const cake__route_part_t *host = route->decider;
    note_confined_scripts(route);
    if (host->envelope.verb == CAKE__VERB_DECIDE) {
        cake__coordinator_commit(route);
    } else if ((host->verdict.notes & CAKE__HAS_CALLED) != 0 && host->result.wait_ms == 0) {
        validate_probes(route);
    } else {
        cake__coordinator_answer(route);
    }
}

/* The pins keep the keys unchanged, so that none of them is newer than the time of the next attempt. */
static void renew_time(cake__routing_t *route)
{
    cake__hosting_t *hosting = &route->hosting;
    hosting->conflicts = (unsigned)cake__max_u64(hosting->conflicts, OPTIMISTIC_READS);
    cake__route_note_claim(route, hosting->host);
    distrust_transcript(hosting);
    cake__coordinator_retry(route, route->decider);
}

void cake__hosted_conclude(cake__routing_t *route, const cake__route_part_t *obstacle)
{
    const bool is_host = obstacle != NULL && obstacle->shard == route->decider->shard;
    if (obstacle == NULL) {
        accept_run(route);
    } else if (obstacle->err != 0 || (obstacle->refusal == CAKE__REFUSED_VETOED && !is_host)) {
        fail_at(route, obstacle);
    } else if (is_host && obstacle->refusal == CAKE__REFUSED_REMOTE) {
        take_report(route);
    } else if (obstacle->refusal == CAKE__REFUSED_VETOED) {
        cake__coordinator_abort(route);
        cake__coordinator_answer(route);
    } else if (is_host && obstacle->refusal == CAKE__REFUSED_CHANGED &&
               (obstacle->verdict.notes & CAKE__IS_UNTIMELY) != 0) {
        renew_time(route);
    } else {
        retry(route, obstacle);
    }
}

static void end_run(cake__routing_t *route)
{
    const cake__route_part_t *host = cake__coordinator_review(route);
    CAKE_ASSERT(host == NULL || host == route->decider);
    cake__hosted_conclude(route, host);
}

void cake__hosted_address_host(cake__route_part_t *part)
{
    part->item.suits_replica = false;
    part->envelope.flags |= CAKE__HOSTS | CAKE__GRANTS_LOCKS;
    part->envelope.patience_ms = part->route->hosting.lease_ms;
}

static void run_host(cake__routing_t *route, cake__shard_verb_t verb)
{
    cake__hosting_t *hosting = &route->hosting;
    cake__route_part_t *host = route->decider;
    const size_t len = hosting->transcript.len;
    route->step = end_run;
    cake__hosted_address_host(host);
    if (must_pin_reads(route))
        cake__hosted_ask_for_pins(host);
    if (verb == CAKE__VERB_DECIDE)
        cake__coordinator_list_prepared(route, &hosting->transcript);
    host->envelope.data = cake__buf_slice(&hosting->transcript);
    if (hosting->transcript.err != 0)
        cake__coordinator_fail(route, host, hosting->transcript.err);
    else if (verb == CAKE__VERB_DECIDE)
        cake__coordinator_vote(host, verb, host->envelope.data);
    else
        cake__part_send(host);
    hosting->transcript.len = len;
}

/* A script without declared keys starts on the home group, which need not own any of its keys. Returns whether the
 * script starts again on another shard, because the home group has no leader. */
static bool leaves_home(cake__routing_t *route)
{
    if (route->hosting.host != CAKE__HOME || route->needs_home ||
        !cake__consistent_is_sharded(route->consistent, route->item.db) ||
        cake__coordinator_find_leaderless(route) == NULL)
        return false;
    const cake__shard_t *led = cake__units_find_led(route->consistent);
    if (led == NULL || led->number == CAKE__HOME)
        return false;
    route->hosting.host = led->number;
    route->hosting.has_moved = true;
    cake__route_drop_claims(route, false);
    restart(route);
    return true;
}

/* Each attempt takes its time from the host. */
void cake__hosted_start(cake__routing_t *route)
{
    cake__hosting_t *hosting = &route->hosting;
    if (leaves_home(route))
        return;
    if (!cake__route_keeps_time(route))
        route->clock_ms = 0;
    hosting->transcript.max = 2 * CAKE__REMOTE_BYTES_MAX;
    CAKE__SHARDS_FOR_EACH(shard, &route->consistent->sharding)
    hosting->lease_ms = cake__max_u64(hosting->lease_ms, find_lease_ms(shard->latency_ns));
    hosting->round_ns = now_ns(route);
    if (hosting->exclusivity.is_active)
        cake__exclusive_start(route);
    else
        run_host(route, CAKE__VERB_RUN);
}
