/* services.c checks the states of the node's shard services. */
#include "store/services/services.h"

#include <stdio.h>

#include "cluster/health/health.h"
#include "cluster/shard_status.h"

/* These states of one service have the same problem. */
typedef struct {
    cake__shard_tally_t tally;
    const cake__service_state_t *first;
} affected_t;

static void add_state(affected_t *affected, const cake__service_state_t *state)
{
    cake__shard_tally_t *tally = &affected->tally;
    if (tally->count++ == 0) {
        affected->first = state;
        snprintf(tally->keyspace, sizeof tally->keyspace, "%s", state->service->keyspace);
    }
    if (tally->named < CAKE__NAMED_SHARDS_MAX)
        tally->indexes[tally->named++] = (uint16_t)state->index;
}

static void report_failure(cake__assessment_t *assessment, const affected_t *failed, unsigned denied)
{
    const cake__service_state_t *state = failed->first;
    const char *remedy =
        state->failures == 0 ? "The finding ends with the next answer, or after a minute without a failure"
        : state->names_key
            ? "If that document is the cause, replace or delete it. The node tries again at least every 30 seconds"
            : "The node tries again at least every 30 seconds";
    cake__assessment_report(assessment, (cake__problem_t){"service_failed", CAKE_SEVERITY_WARNING, denied, CAKE_EIO},
                            "On node %u, service %s has no working state for %s, because %s.\n"
                            "Fix the cause, because calls fail if no other replica can answer. %s.",
                            assessment->node->id, state->service->name, cake__phrase_shards(&failed->tally).text,
                            state->failure, remedy);
}

/* Only a node that is starting becomes unready, because one bad document would otherwise affect all its replicas. The
 * states must include the writes that the node has missed, so they are asked only if nothing else denies readiness. */
static void check_service(cake__assessment_t *assessment, cake__shard_service_t *service)
{
    const bool is_starting = !assessment->health->has_documents,
               waits = is_starting && cake__assessment_is_ready(assessment);
    const bool knows_states = !waits || cake__service_review(service);
    const unsigned id = assessment->node->id, denied = is_starting ? CAKE__UNREADY : 0;
    affected_t stuck = {0}, failed = {0}, building = {0};
    for (unsigned i = 0; i <= CAKE__KEYSPACE_SHARDS_MAX; i++) {
        cake__service_state_t *state = i < CAKE__KEYSPACE_SHARDS_MAX ? service->states[i] : service->leftovers;
        if (state == NULL)
            continue;
        const bool is_needed =
            state->copy.held != NULL && (state->copy.shard == NULL || cake__shard_is_local(state->copy.shard));
        if (state->is_stuck || cake__service_state_is_failing(state))
            add_state(state->is_stuck ? &stuck : &failed, state);
        if (waits && is_needed && !cake__updates_have_caught_up(state))
            add_state(&building, state);
    }
    if (failed.first != NULL)
        report_failure(assessment, &failed, building.first != NULL ? denied : 0);
    if (stuck.first != NULL)
        cake__assessment_report(
            assessment,
            (cake__problem_t){"service_stuck", CAKE_SEVERITY_WARNING, building.first != NULL ? denied : 0,
                              CAKE_ETIMEDOUT},
            "On node %u, service %s refuses calls for %s, because the callback %s has not returned for %u seconds.\n"
            "Check the disk of the states, and what the callback waits for. If it never returns, kill and restart the "
            "program.",
            id, service->name, cake__phrase_shards(&stuck.tally).text, cake__service_state_callback(stuck.first),
            CAKE__SERVICE_STUCK_MS / 1000);
    if (failed.first == NULL && stuck.first == NULL && cake__now_ns(assessment->node->env) < service->decline_ns)
        cake__assessment_report(assessment, (cake__problem_t){"service_failed", CAKE_SEVERITY_WARNING},
                                "Node %u has declined a shard of keyspace %s, because in service %s, %s.\n"
                                "Fix the cause. The node accepts shards again after a minute.",
                                id, service->keyspace, service->name, service->decline_cause);
    if (building.first != NULL && failed.first == NULL && stuck.first == NULL)
        cake__assessment_report(assessment, cake__catching_up(NULL),
                                "Node %u is building the state of service %s for %s.\n" CAKE__WAIT_REMEDY, id,
                                service->name, cake__phrase_shards(&building.tally).text);
    if (!knows_states)
        cake__assessment_deny(assessment, CAKE__UNREADY, CAKE_ENOTJOINED, "service %s does not know its shards yet",
                              service->name);
}

void cake__health_check_services(cake__assessment_t *assessment)
{
    cake_store_t *store = assessment->parts.store;
    if (store == NULL)
        return;
    CAKE__SERVICES_FOR_EACH(service, store)
    {
        if (!service->is_closing)
            check_service(assessment, service);
    }
    const cake__services_t *services = store->services;
    const char *name = services->missing.name, *keyspace = services->missing.keyspace;
    if (services->missing.time_ns != 0 &&
        cake__now_ns(store->env) - services->missing.time_ns < CAKE__SERVICE_SHOWN_MS * CAKE_NS_PER_MS &&
        cake__service_named(store, cake__slice_str(keyspace), cake__slice_str(name)) == NULL)
        cake__assessment_report(assessment, (cake__problem_t){"service_missing", CAKE_SEVERITY_WARNING},
                                "Node %u is a replica of keyspace %s, but refuses the calls of service %s, which it "
                                "does not run.\nRun the service on that node, or correct the name in the calls.",
                                assessment->node->id, keyspace, name);
}

static bool has_serving_state(cake_store_t *store)
{
    CAKE__SERVICES_FOR_EACH(service, store)
    {
        for (unsigned i = 0; i < CAKE__KEYSPACE_SHARDS_MAX; i++) {
            if (cake__service_state_is_serving(service->states[i]))
                return true;
        }
    }
    return false;
}

void cake__health_check_service_survival(cake__assessment_t *assessment)
{
    const cake__health_probe_t *probe = assessment->probe;
    if (assessment->parts.store == NULL || (probe != NULL && probe->unconfirmed_services == 0) ||
        !has_serving_state(assessment->parts.store))
        return;
    if (probe != NULL && probe->service_cause[0] != '\0')
        cake__assessment_deny(assessment, CAKE__UNSAFE, CAKE_EUNCERTAIN,
                              "Without node %u, %s. If the state persists, run: datacake doctor", assessment->node->id,
                              probe->service_cause);
    else
        cake__assessment_deny(
            assessment, CAKE__UNSAFE, CAKE_EUNCERTAIN,
            "The other replicas have not confirmed the shard services yet. Run: datacake wait --safe-to-stop");
}
