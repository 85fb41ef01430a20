/* bootstrap.c applies the rule that bootstrap.h describes. */
#include "node/bootstrap.h"

#include <inttypes.h>
#include <stdio.h>

#include "node/node.h"

#define PAUSE_NS (CAKE_NS_PER_MS * 3 * CAKE__BOOTSTRAP_POLL_MS) /* A longer gap between two polls is a pause. */

void cake__bootstrap_restart(cake_node_t *node)
{
    node->bootstrap.quiet_ns = 0;
    node->bootstrap.polled_ns = cake__now_ns(node->env);
}

bool cake__bootstrap_is_isolated(const cake_node_t *node)
{
    if (!node->bootstrap.is_address_new || cake__node_has_other_seeds(node))
        return false;
    for (size_t i = 0; i < node->told_count; i++) {
        if (node->told[i].member.node_id != node->id)
            return false;
    }
    return true;
}

static uint64_t advance_quiet_ms(cake_node_t *node)
{
    cake__bootstrap_t *bootstrap = &node->bootstrap;
    const uint64_t now_ns = cake__now_ns(node->env);
    if (now_ns - bootstrap->polled_ns <= PAUSE_NS)
        bootstrap->quiet_ns += now_ns - bootstrap->polled_ns;
    bootstrap->polled_ns = now_ns;
    return bootstrap->quiet_ns / CAKE_NS_PER_MS;
}

cake__bootstrap_status_t cake__bootstrap_poll(cake_node_t *node, const cake__bootstrap_view_t *view)
{
    const uint64_t quiet_ms = advance_quiet_ms(node);
    cake__bootstrap_status_t status = {.cause = CAKE__BOOTSTRAP_PERMITTED,
                                       .seed = cake__node_missing_seed(node),
                                       .down_id = view->down_id,
                                       .empty_count = view->empty_count,
                                       .expected_count = view->is_restored ? 0 : node->bootstrap.expect,
                                       .left_ms = view->quiet_ms - cake__min_u64(view->quiet_ms, quiet_ms)};
    if (status.expected_count == CAKE_BOOTSTRAP_NEVER)
        status.cause = CAKE__BOOTSTRAP_FORBIDDEN;
    else if (status.seed != NULL)
        status.cause = CAKE__BOOTSTRAP_SEED_MISSING;
    else if (status.down_id != 0)
        status.cause = CAKE__BOOTSTRAP_NODE_DOWN;
    else if (status.empty_count < status.expected_count)
        status.cause = CAKE__BOOTSTRAP_TOO_FEW;
    else if (status.left_ms > 0)
        status.cause = CAKE__BOOTSTRAP_LISTENING;
    return status;
}

uint64_t cake__bootstrap_poll_ms(const cake__bootstrap_status_t *status)
{
    return status->left_ms > 0 ? cake__min_u64(status->left_ms, CAKE__BOOTSTRAP_POLL_MS) : CAKE__BOOTSTRAP_POLL_MS;
}

void cake__bootstrap_explain(const cake__bootstrap_status_t *status, char out[CAKE__BOOTSTRAP_TEXT_MAX])
{
    const size_t size = CAKE__BOOTSTRAP_TEXT_MAX;
    if (status->cause == CAKE__BOOTSTRAP_FORBIDDEN)
        (void)snprintf(out, size,
                       "a node of an existing cluster, because --bootstrap-expect is 0 (which --join implies): "
                       "start such a node, or change that option to create a new cluster");
    else if (status->cause == CAKE__BOOTSTRAP_SEED_MISSING)
        (void)snprintf(out, size,
                       "seed %.80s, which is not a member: start it, or remove it from the seeds of all nodes if it "
                       "will never join",
                       status->seed);
    else if (status->cause == CAKE__BOOTSTRAP_NODE_DOWN)
        (void)snprintf(out, size,
                       "node %u, a replica that is down: start it, or remove it (datacake forget) if it will never "
                       "come back",
                       (unsigned)status->down_id);
    else if (status->cause == CAKE__BOOTSTRAP_TOO_FEW)
        (void)snprintf(out, size,
                       "more nodes: --bootstrap-expect requires %" PRIu64 " empty nodes, and this node sees %" PRIu64,
                       status->expected_count, status->empty_count);
    else
        (void)snprintf(out, size,
                       "a node of an existing cluster, and creates a new cluster if none appears within %" PRIu64 " s",
                       cake__max_u64(1, (status->left_ms + 999) / 1000));
}

uint64_t cake__bootstrap_min_founders(const cake_node_t *node)
{
    return cake__max_u64(node->bootstrap.expect, 1 + cake__node_count_seed_nodes(node));
}
