/* health.c runs an assessment, and provides the verdicts and the phrases that the checks share. */
#include "cluster/health/health.h"

#include "cluster/health/for_server.h"
#include "cluster/shard_port.h"
#include "group/group.h"
#include "node/identity.h"
#include "register/voters.h"

#include <stdarg.h>
#include <stdio.h>

#define EXTENSION        "datacake.health"
#define FINDING_BYTES    1024u
#define NAMED_NODES_MAX  8u
#define FIRST_CONTACT_NS (5000 * CAKE_NS_PER_MS) /* A node may need this long after its start to find a leader. */
#define STRANGER_REMEDY                                                                                                \
    "The missing nodes may be running with another cluster key or cluster ID, so compare those settings first."

/* ---- Quorums and phrases ----------------------------------------------------------------------------------------- */

cake_quorum_t cake__quorum_of(unsigned voters, unsigned up)
{
    CAKE_ASSERT(up <= voters);
    const unsigned majority = voters / 2 + 1;
    return (cake_quorum_t){voters, up, up > majority ? up - majority : 0};
}

void cake__node_set_add(cake__node_set_t *set, uint16_t id)
{
    const size_t listed = cake__min_u64(set->count, CAKE__NODE_SET_MAX);
    size_t at = 0;
    while (at < listed && set->ids[at] < id)
        at++;
    if (at < listed && set->ids[at] == id)
        return;
    if (set->count++ >= CAKE__NODE_SET_MAX)
        return;
    memmove(set->ids + at + 1, set->ids + at, (listed - at) * sizeof id);
    set->ids[at] = id;
}

cake__phrase_t cake__phrase_nodes(const cake__node_set_t *set)
{
    cake__phrase_t phrase = {"other nodes"};
    const size_t named = cake__min_u64(set->count, NAMED_NODES_MAX);
    size_t len = 0;
    for (size_t i = 0; i < named; i++) {
        const char *first = set->count == 1 ? "node " : "nodes ", *later = i + 1 == set->count ? " and " : ", ";
        len +=
            (size_t)snprintf(phrase.text + len, sizeof phrase.text - len, "%s%u", i == 0 ? first : later, set->ids[i]);
    }
    if (named < set->count)
        snprintf(phrase.text + len, sizeof phrase.text - len, " and %zu more", set->count - named);
    return phrase;
}

cake__phrase_t cake__phrase_tolerance(cake_quorum_t quorum)
{
    cake__phrase_t phrase = {"cannot survive another failure"};
    if (quorum.failure_tolerance > 0)
        snprintf(phrase.text, sizeof phrase.text, "can survive %u more failure%s", quorum.failure_tolerance,
                 quorum.failure_tolerance == 1 ? "" : "s");
    return phrase;
}

cake__phrase_t cake__phrase_revival(const cake_node_t *node, const cake__node_set_t *missing)
{
    cake__node_set_t stopped = {0};
    for (size_t i = 0; i < missing->count && i < CAKE__NODE_SET_MAX; i++) {
        const cake_member_t *member = cake__node_told(node, missing->ids[i]);
        if (member == NULL || member->status != CAKE_ALIVE)
            cake__node_set_add(&stopped, missing->ids[i]);
    }
    cake__phrase_t phrase;
    snprintf(phrase.text, sizeof phrase.text, "%s %.100s", stopped.count > 0 ? "Start" : "Check",
             cake__phrase_nodes(stopped.count > 0 ? &stopped : missing).text);
    return phrase;
}

unsigned cake__count_live_members(const cake_node_t *node)
{
    unsigned count = 0;
    for (size_t i = 0; i < node->told_count; i++)
        count += cake__member_is_live(&node->told[i].member);
    return count;
}

/* A node that has restarted knows the voters, but not the members that are down. */
bool cake__is_any_node_missing(const cake__assessment_t *assessment)
{
    const cake_node_t *node = assessment->node;
    const cake_registers_t *registers = assessment->parts.registers;
    const cake__configuration_t *configuration = registers == NULL ? NULL : cake__configuration(registers);
    for (unsigned i = 0; configuration != NULL && i < configuration->count; i++) {
        if (cake__node_told(node, configuration->voters[i].node_id) == NULL)
            return true;
    }
    return cake__count_live_members(node) < node->told_count;
}

bool cake__has_had_first_contact(const cake__assessment_t *assessment)
{
    return cake__now_ns(assessment->node->env) - assessment->parts.groups->start_ns >= FIRST_CONTACT_NS;
}

/* A recovery can lose data, so a start or an election must not suggest one. */
const char *cake__advise_on_majority(const cake__assessment_t *assessment)
{
    if (!cake__has_had_first_contact(assessment))
        return "The node has just started, and is still contacting the other nodes.";
    if (assessment->hears_strangers)
        return STRANGER_REMEDY;
    if (!cake__is_any_node_missing(assessment))
        return "An election takes a few seconds. If the state persists, read the logs of the voters.";
    return "Start the missing nodes, or repair the network. If the majority is permanently lost, run: datacake recover";
}

/* ---- Verdicts and findings --------------------------------------------------------------------------------------- */

/* A voter that is known to be down is a better explanation than a voter that has not responded yet. */
static bool replaces(const cake_signal_state_t *verdict, int err)
{
    return verdict->err == 0 || (verdict->err == CAKE_EUNCERTAIN && err != CAKE_EUNCERTAIN);
}

void cake__assessment_deny(cake__assessment_t *assessment, unsigned signals, int err, const char *format, ...)
{
    CAKE_ASSERT(signals == 0 || err != 0); /* A verdict without an error grants the signal. */
    CAKE_ASSERT((signals & 1u << CAKE_SIGNAL_SERVING) == 0 || (signals & CAKE__UNREADY) != 0);
    for (unsigned signal = 0; signal < CAKE_SIGNAL_COUNT; signal++) {
        cake_signal_state_t *verdict = &assessment->result->signals[signal];
        if ((signals >> signal & 1) == 0 || !replaces(verdict, err))
            continue;
        va_list arguments;
        va_start(arguments, format);
        vsnprintf(verdict->why, sizeof verdict->why, format, arguments);
        va_end(arguments);
        verdict->err = err;
    }
}

void cake__assessment_report(cake__assessment_t *assessment, cake__problem_t problem, const char *format, ...)
{
    if (problem.denied == 0 && assessment->on_finding == NULL)
        return;
    char cause[FINDING_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(cause, sizeof cause, format, arguments);
    va_end(arguments);
    char *line_break = strrchr(cause, '\n');
    const char *remedy = line_break == NULL ? "" : line_break + 1;
    if (line_break != NULL)
        *line_break = 0;
    /* A recovery would split the cluster if the missing nodes are running. */
    if (assessment->hears_strangers && strstr(remedy, "datacake recover") != NULL)
        remedy = STRANGER_REMEDY;
    cake__assessment_deny(assessment, problem.denied, problem.err, "%s %s", cause, remedy);
    const bool is_local = problem.nodes == NULL;
    const cake_finding_t finding = {.code = problem.code,
                                    .severity = problem.severity,
                                    .cause = cause,
                                    .remedy = remedy,
                                    .group = problem.group,
                                    .nodes = is_local ? &assessment->node->id : problem.nodes->ids,
                                    .node_count =
                                        is_local ? 1 : cake__min_u64(problem.nodes->count, CAKE__NODE_SET_MAX),
                                    .is_local = is_local};
    /* The other findings of a stopped node concern its old cluster, and would advise reviving that cluster. */
    const bool is_obsolete =
        cake__identity_is_stopped(assessment->node) && strcmp(problem.code, "cluster_conflict") != 0;
    if (assessment->on_finding != NULL && !is_obsolete)
        assessment->on_finding(&finding, assessment->arg);
}

void cake__assessment_judge_survival(cake__assessment_t *assessment, const cake__survival_t *survival)
{
    const unsigned id = assessment->node->id;
    CAKE_ASSERT(survival->is_expected || !survival->is_confirmed); /* Only an expected voter can be confirmed. */
    if (survival->is_confirmed)
        return;
    if (survival->is_expected && assessment->probe == NULL)
        cake__assessment_deny(assessment, CAKE__UNSAFE, CAKE_EUNCERTAIN,
                              "The other voters have not been asked yet. Run: datacake wait --safe-to-stop");
    else if (survival->is_expected)
        cake__assessment_deny(assessment, CAKE__UNSAFE, CAKE_EUNCERTAIN,
                              "Without node %u, %s would depend on %s, which may be down, lagging or cut off. If the "
                              "state persists, run: datacake doctor",
                              id, survival->subject, cake__phrase_nodes(&survival->absent).text);
    else if (survival->voters < CAKE__REDUNDANT_VOTERS)
        cake__assessment_deny(assessment, CAKE__UNSAFE,
                              survival->remedy != NULL ? CAKE_ECONFLICT : CAKE_ENOTENOUGHNODES,
                              "Without node %u, %s would have no majority, because there %s. %s", id, survival->subject,
                              survival->voters == 1 ? "is no other voter" : "is only one other voter",
                              survival->remedy != NULL ? survival->remedy : "Wait until more nodes vote.");
    else
        cake__assessment_deny(
            assessment, CAKE__UNSAFE, CAKE_ENOTENOUGHNODES,
            "Without node %u, %s would have no majority, because the vote of %s is unavailable. %s, and wait for "
            "readiness.",
            id, survival->subject, cake__phrase_nodes(&survival->absent).text,
            cake__phrase_revival(assessment->node, &survival->absent).text);
}

/* ---- The extension ----------------------------------------------------------------------------------------------- */

static int start_extension(cake_node_t *node, void *arg)
{
    return 0;
}

static void stop_extension(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    cake__health_t *health = arg;
    cake__expectations_reset(&health->expectations);
    cake__map_free(&health->targets);
    cake__free(node->alloc, health);
    stopped(stopped_arg);
}

static int find_health(cake_node_t *node, cake__health_t **out)
{
    static const cake_extension_t extension = {EXTENSION, start_extension, stop_extension};
    if (cake__node_is_stopping(node))
        return CAKE_ECLOSED;
    if ((*out = cake__node_extension_arg(node, EXTENSION)) != NULL)
        return 0;
    cake__health_t *health = *out = cake__malloc(node->alloc, sizeof *health);
    if (health == NULL)
        return CAKE_ENOMEM;
    *health = (cake__health_t){.node = node, .started_ns = cake__now_ns(node->env)};
    cake__map_init(&health->targets, node->alloc);
    const int err = cake_node_add_extension(node, &extension, health);
    if (err != 0)
        cake__free(node->alloc, health);
    return err;
}

int cake__health_attach_port(cake_node_t *node, cake__port_facts_fn fn, void *port)
{
    cake__health_t *health;
    const int err = find_health(node, &health);
    if (err == 0) {
        health->port_facts = fn;
        health->port = port;
    }
    return err;
}

static int stay_ready(void *node)
{
    cake__health_t *health;
    const int err = find_health(node, &health);
    if (err == 0)
        health->has_group_votes = health->stays_ready = true;
    return err;
}

int cake__cluster_stay_ready(cake_node_t *node)
{
    return cake__node_call(node, stay_ready, node);
}

cake__port_facts_t cake__health_port_facts(cake_node_t *node)
{
    const cake__health_t *health = cake__node_extension_arg(node, EXTENSION);
    return health == NULL || health->port_facts == NULL ? (cake__port_facts_t){0} : health->port_facts(health->port);
}

void cake__health_detach_port(cake_node_t *node)
{
    cake__health_t *health = cake__node_extension_arg(node, EXTENSION);
    if (health != NULL)
        health->port_facts = NULL;
}

/* ---- Assessments ------------------------------------------------------------------------------------------------- */

static int deny_all(cake_health_t *result, int err)
{
    cake__assessment_deny(&(cake__assessment_t){.result = result}, CAKE__NOT_SERVING | CAKE__UNSAFE, err, "%s",
                          err == CAKE_ECLOSED ? "this node is stopping" : cake_strerror(err));
    return err;
}

static int begin_assessment(cake__assessment_t *assessment)
{
    *assessment->result = (cake_health_t)CAKE_HEALTH_INIT;
    const int err = find_health(assessment->node, &assessment->health);
    if (err != 0)
        return deny_all(assessment->result, err);
    assessment->parts = cake__cluster_parts(assessment->node);
    cake__health_check_node(assessment);
    return 0;
}

cake_signal_state_t cake__health_serving(cake_node_t *node)
{
    cake_health_t result;
    cake__assessment_t assessment = {.node = node, .result = &result};
    if (begin_assessment(&assessment) == 0) {
        cake__health_check_store_reads(&assessment);
        cake__health_check_port(&assessment);
    }
    return result.signals[CAKE_SIGNAL_SERVING];
}

/* The Redis port reports the findings about lost, disputed and unsettled buckets. */
static void check_shard_port(cake__assessment_t *assessment)
{
    const cake__shard_port_t port = cake__shard_port(assessment->node);
    if (port.ops != NULL)
        port.ops->check(port.arg, assessment);
}

static int assess(cake__assessment_t assessment)
{
    const int err = begin_assessment(&assessment);
    if (err != 0)
        return err;
    cake__health_check_fitness(&assessment);
    cake__health_check_store_reads(&assessment);
    cake__health_check_store(&assessment);
    cake__health_check_shards(&assessment);
    cake__health_check_services(&assessment);
    cake__health_check_groups(&assessment);
    check_shard_port(&assessment);
    cake__health_check_port(&assessment);
    cake__health_check_registers(&assessment);
    cake__health_check_seeds(&assessment);
    cake__health_check_group_votes(&assessment);
    if (!assessment.is_for_readiness) {
        cake__health_check_shard_survival(&assessment);
        cake__health_check_service_survival(&assessment);
    }
    cake__health_check_bootstrap_risk(&assessment);
    if (!assessment.is_for_readiness)
        cake__health_check_domains(&assessment);
    /* No quorum depends on a drained node, and no voter would confirm that to a node that has left. */
    if (assessment.parts.registers != NULL && cake__voter_facts(assessment.parts.registers).is_removed)
        assessment.result->signals[CAKE_SIGNAL_SAFE_TO_STOP] = (cake_signal_state_t){0};
    cake__health_t *health = assessment.health;
    const bool is_ready = cake__assessment_is_ready(&assessment);
    health->has_documents = assessment.parts.store != NULL && (health->has_documents || is_ready);
    health->has_register_votes = assessment.parts.registers != NULL && (health->has_register_votes || is_ready);
    return 0;
}

int cake__assessment_run(cake_node_t *node, const cake__health_probe_t *probe, cake_health_t *result,
                         cake_finding_fn fn, void *arg)
{
    return assess((cake__assessment_t){.node = node, .probe = probe, .result = result, .on_finding = fn, .arg = arg});
}

typedef struct {
    cake_node_t *node;
    cake_finding_fn fn;
    void *arg;
    cake_health_t result;
} health_request_t;

static int run_request(void *arg)
{
    health_request_t *request = arg;
    return cake__assessment_run(request->node, NULL, &request->result, request->fn, request->arg);
}

static int run_readiness_request(void *arg)
{
    health_request_t *request = arg;
    return assess((cake__assessment_t){.node = request->node, .is_for_readiness = true, .result = &request->result});
}

cake_signal_state_t cake__cluster_readiness(cake_node_t *node)
{
    health_request_t request = {.node = node};
    const int err = cake__node_call(node, run_readiness_request, &request);
    if (err != 0)
        deny_all(&request.result, err);
    return request.result.signals[CAKE_SIGNAL_READY];
}

int cake_cluster_health(cake_node_t *node, cake_health_t *out, cake_finding_fn fn, void *arg)
{
    if (node == NULL || out == NULL || out->size < sizeof *out)
        return CAKE_EINVAL;
    health_request_t request = {.node = node, .fn = fn, .arg = arg};
    const int err = cake__node_call(node, run_request, &request);
    if (err != 0)
        deny_all(&request.result, err);
    request.result.size = out->size;
    *out = request.result;
    return err;
}
