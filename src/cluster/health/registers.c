/* registers.c checks the voters of the registers, and this node's vote among them. */
#include "cluster/health/health.h"
#include "node/identity.h"
#include "register/controller.h"
#include "register/view.h"
#include "register/voters.h"

#define LISTENING_MS 2000u /* A survivor finds an empty node within this time (node/bootstrap.h). */

static cake__node_set_t nodes_of(const cake__configuration_t *configuration, cake__voters_t voters)
{
    cake__node_set_t nodes = {0};
    for (unsigned i = 0; i < configuration->count; i++) {
        if ((voters >> i & 1) != 0)
            cake__node_set_add(&nodes, configuration->voters[i].node_id);
    }
    return nodes;
}

static cake_quorum_t quorum_among(cake__voters_t voters, cake__voters_t alive)
{
    return cake__quorum_of((unsigned)__builtin_popcount(voters), (unsigned)__builtin_popcount(voters & alive));
}

/* During a change, registers need a majority of both the old and the new voters, so the weaker set counts. */
static cake_quorum_t weakest_quorum(const cake__configuration_t *configuration, cake__voters_t alive)
{
    const cake_quorum_t old = quorum_among(configuration->old, alive), new = quorum_among(configuration->new, alive);
    const bool is_new_weaker = new.failure_tolerance < old.failure_tolerance || 2 * new.up <= new.voters;
    return configuration->new != 0 && is_new_weaker ? new : old;
}

static void check_voters(cake__assessment_t *assessment)
{
    const cake_registers_t *registers = assessment->parts.registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__voters_t alive = cake__voters_alive(registers), lost = registers->controller->lost;
    const cake_quorum_t quorum = assessment->result->registers = weakest_quorum(configuration, alive);
    const cake__node_set_t down = nodes_of(configuration, (cake__voters_t)~alive);
    const cake__node_set_t erased = nodes_of(configuration, lost);
    const unsigned members = cake__count_live_members(assessment->node);
    if (!cake__is_quorum(configuration, (cake__voters_t)~lost))
        cake__assessment_report(
            assessment, (cake__problem_t){"registers_unavailable", CAKE_SEVERITY_CRITICAL, .nodes = &erased},
            "Registers and locks are unavailable, because their data on %s is lost or restored from a "
            "backup.\n"
            "To continue with the remaining data, run: datacake recover",
            cake__phrase_nodes(&erased).text);
    else if (!cake__is_quorum(configuration, alive))
        cake__assessment_report(assessment,
                                (cake__problem_t){"registers_unavailable", CAKE_SEVERITY_CRITICAL, .nodes = &down},
                                "Registers and locks are unavailable, because only %u of %u voters are up.\n"
                                "%s. If the majority is permanently lost, run: datacake recover",
                                quorum.up, quorum.voters, cake__phrase_revival(assessment->node, &down).text);
    else if (quorum.up < quorum.voters)
        cake__assessment_report(assessment,
                                (cake__problem_t){"registers_redundancy", CAKE_SEVERITY_WARNING, .nodes = &down},
                                "Only %u of %u voters are up, so registers and locks %s.\n"
                                "%s. If a node is permanently lost, replace it, or run: datacake forget ID",
                                quorum.up, quorum.voters, cake__phrase_tolerance(quorum).text,
                                cake__phrase_revival(assessment->node, &down).text);
    else if (quorum.voters < CAKE__REDUNDANT_VOTERS && members >= CAKE__REDUNDANT_VOTERS)
        cake__assessment_report(assessment,
                                (cake__problem_t){"registers_redundancy", CAKE_SEVERITY_ADVICE, .nodes = &down},
                                "Registers and locks have only %u voter%s among %u nodes, so one failure can make them "
                                "unavailable.\n"
                                "Run: datacake replicas 3",
                                quorum.voters, quorum.voters == 1 ? "" : "s", members);
}

/* Registers without a majority replace no voter, so waiting would only take the store out of service. A node stays in
 * service if it runs on a copy of its rows, or if no client has ever written to the registers. */
static void check_own_vote(cake__assessment_t *assessment)
{
    cake_registers_t *registers = assessment->parts.registers;
    const cake__identity_t *identity = cake__identity(assessment->node);
    const bool is_lost = !cake__is_quorum(cake__configuration(registers), (cake__voters_t)~registers->controller->lost);
    const bool lacks_nothing = registers->acceptor_status.since != 0 || (identity != NULL && !identity->has_writes);
    if (is_lost && lacks_nothing && assessment->parts.store != NULL)
        return;
    const cake__voter_facts_t facts = cake__voter_facts(registers);
    const cake__problem_t behind = {"node_catching_up", CAKE_SEVERITY_WARNING, CAKE__UNREADY, CAKE_ENOTJOINED};
    const char *remedy = is_lost ? "The majority is lost, so run: datacake recover"
                         : registers->options.is_manual
                             ? "The voters are chosen manually, so run: datacake acceptors --set auto"
                             : CAKE__WAIT_REMEDY;
    if (facts.has_previous_disk) /* The node may have been ready on its own before it met its cluster. */
        assessment->health->has_documents = assessment->health->has_register_votes =
            assessment->health->has_group_votes = false;
    if (facts.has_previous_disk)
        cake__assessment_report(assessment, behind,
                                "The registers still count the previous disk of node %u as a voter.\n%s",
                                assessment->node->id, remedy);
    else if (!assessment->health->has_register_votes && facts.awaits_vote)
        cake__assessment_report(assessment, behind, "Node %u is about to become a voter of the registers.\n%s",
                                assessment->node->id, remedy);
}

static void check_survival(cake__assessment_t *assessment)
{
    const cake_registers_t *registers = assessment->parts.registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    if (cake__own_voter(registers) < 0)
        return;
    cake__voters_t others = 0, confirmed = 0;
    for (unsigned i = 0; i < configuration->count; i++) {
        const cake__voter_entry_t *voter = &configuration->voters[i];
        const cake__probe_peer_t *asked = cake__health_probe_find(assessment->probe, voter->node_id);
        if (voter->node_id != assessment->node->id)
            others |= 1u << i;
        if (asked != NULL && asked->has_voted && asked->vote_storage == voter->storage)
            confirmed |= 1u << i;
    }
    const cake__voters_t expected = others & cake__voters_alive(registers);
    const bool is_expected = cake__is_quorum(configuration, expected);
    CAKE_ASSERT((confirmed & ~others) == 0); /* The probe never counts this node, whose stop is in question. */
    const cake__voters_t absent = is_expected ? expected & ~confirmed : others & ~expected;
    cake__assessment_judge_survival(
        assessment,
        &(cake__survival_t){.subject = "the registers",
                            .remedy = cake__voter_facts(assessment->parts.registers).wanted < CAKE__REDUNDANT_VOTERS
                                          ? "To add voters, run: datacake replicas 3"
                                          : NULL,
                            .voters = assessment->result->registers.voters,
                            .is_expected = is_expected,
                            .is_confirmed = cake__is_quorum(configuration, expected & confirmed),
                            .absent = nodes_of(configuration, absent)});
}

/* A store needs no voters, so only a short wait delays its readiness. Meanwhile, a survivor may find a node that has
 * lost its disk. */
static void check_forming(cake__assessment_t *assessment)
{
    cake_registers_t *registers = assessment->parts.registers;
    if (registers->options.is_manual || assessment->health->has_register_votes)
        return;
    const cake__bootstrap_status_t status = cake__forming_status(registers);
    const bool is_listening =
        cake__now_ns(registers->env) - assessment->health->started_ns < LISTENING_MS * CAKE_NS_PER_MS ||
        (status.cause == CAKE__BOOTSTRAP_LISTENING && status.left_ms <= LISTENING_MS);
    if (assessment->parts.store == NULL && status.cause < CAKE__BOOTSTRAP_LISTENING) {
        char awaited[CAKE__BOOTSTRAP_TEXT_MAX];
        cake__bootstrap_explain(&status, awaited);
        cake__assessment_deny(assessment, CAKE__UNREADY, CAKE_ENOTJOINED, "this node is waiting for %s", awaited);
    }
    if (is_listening || (status.cause == CAKE__BOOTSTRAP_PERMITTED && cake__forming_is_due(registers)))
        cake__assessment_deny(assessment, CAKE__UNREADY, CAKE_ENOTJOINED,
                              "this node is looking for its cluster, and creates a new one if there is none");
}

/* The identity shows that the cluster has used registers, so the node has lost its copy of the voters. */
static void check_missing_voters(cake__assessment_t *assessment)
{
    const cake__identity_t *identity = cake__identity(assessment->node);
    char why[CAKE_REGISTER_MESSAGE_MAX] = "";
    if (identity == NULL || !identity->has_writes || assessment->parts.registers->options.is_manual)
        return;
    (void)cake__registers_trouble(assessment->parts.registers, why);
    cake__assessment_report(
        assessment, (cake__problem_t){"registers_unavailable", CAKE_SEVERITY_CRITICAL, CAKE__UNREADY, CAKE_ENOTJOINED},
        "Node %u belongs to a cluster that has used registers, but knows no voters.%s%s\n"
        "Start the other nodes. If all voters are permanently lost, run: datacake recover",
        assessment->node->id, why[0] != 0 ? " It reports: " : "", why);
}

static void report_loss(cake__assessment_t *assessment, const char *code, const char *loss)
{
    cake__assessment_report(
        assessment, (cake__problem_t){code, CAKE_SEVERITY_WARNING, .nodes = &(cake__node_set_t){.count = 0}},
        "%s in a recovery within the last 24 hours.\n"
        "Write the missing data again, or restore it from a backup. This finding ends a day after the recovery.",
        loss);
}

static void check_recorded_losses(cake__assessment_t *assessment)
{
    const cake__recorded_losses_t *losses = &cake__record(assessment->parts.registers)->losses;
    char groups[128];
    if (!cake__health_shows_loss(assessment->node, losses->time_ms))
        return;
    if (losses->database != CAKE__LOST_NOTHING)
        report_loss(assessment, "database_loss_confirmed",
                    losses->database == CAKE__LOST_ALL
                        ? "The unsharded consistent databases have lost all their keys"
                        : "The unsharded consistent databases may have lost their latest writes");
    if (losses->registers != CAKE__LOST_NOTHING)
        report_loss(assessment, "registers_data_lost",
                    losses->registers == CAKE__LOST_ALL ? "All registers and locks were lost"
                                                        : "The registers and locks may have lost their latest changes");
    if (losses->emptied_groups > 0) {
        (void)snprintf(groups, sizeof groups, "%u group%s lost all data", losses->emptied_groups,
                       losses->emptied_groups == 1 ? " has" : "s have");
        report_loss(assessment, "group_data_lost", groups);
    }
    if (losses->rescued_groups > 0) {
        (void)snprintf(groups, sizeof groups, "%u %s may have lost the latest writes", losses->rescued_groups,
                       losses->rescued_groups == 1 ? "group or shard" : "groups or shards");
        report_loss(assessment, "group_data_lost", groups);
    }
}

void cake__health_check_registers(cake__assessment_t *assessment)
{
    cake_registers_t *registers = assessment->parts.registers;
    char why[CAKE_REGISTER_MESSAGE_MAX];
    if (registers == NULL)
        return;
    check_recorded_losses(assessment);
    if (cake__configuration(registers)->set == 0) {
        check_missing_voters(assessment);
        check_forming(assessment);
    } else if (registers->acceptor_status.is_stopped) {
        (void)cake__registers_trouble(registers, why);
        cake__assessment_report(assessment, (cake__problem_t){"registers_unavailable", CAKE_SEVERITY_CRITICAL},
                                "Registers and locks are unavailable on node %u.\nThe node reports: %s",
                                assessment->node->id, why);
    } else {
        check_voters(assessment);
        check_own_vote(assessment);
        check_survival(assessment);
    }
}
