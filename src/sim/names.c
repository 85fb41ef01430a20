/* Keys that nodes publish through gossip. Checker "published": a reader is shown what the node has published under that
 * name, and nothing older than what it was shown before. In the end all are shown the last value, or none if it was
 * taken back or its node has started again. */
#include "sim/sim.h"
#include "sim/waivers.h"

#include <stdio.h>

#define MEAN_MS     400u
#define VALUE_HEAD  4u
#define VALUE_BYTES 3000u

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_NAMES, bound);
}

static void name_text(uint32_t name, char out[16])
{
    snprintf(out, 16, "name-%u", (unsigned)name);
}

/* Publishes a value that is greater than all before, or takes one back. */
static void publish(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    uint8_t value[VALUE_BYTES] = {0};
    char text[16];
    uint32_t name = (uint32_t)below(trial, CAKE__NAMES);
    bool is_taken_back = below(trial, 4) == 0;
    size_t len = VALUE_HEAD + below(trial, below(trial, 8) == 0 ? VALUE_BYTES - VALUE_HEAD : 20);
    uint32_t number = is_taken_back ? 0 : ++trial->last_published;
    cake__store_le(value, number, VALUE_HEAD);
    name_text(name, text);
    int err = cake_node_publish(node->node, text, is_taken_back ? NULL : value, is_taken_back ? 0 : len);
    if (err == 0)
        node->published[name] = number;
    else if (err == CAKE_ENOTFOUND && is_taken_back && node->published[name] == 0)
        return;
    else if (err != CAKE_ECLOSED && !cake__excuse_no_memory(node, cake__world_now_ns(trial->world), err))
        cake__violation(trial, "published", "node %u cannot publish: %s", node->id, cake_err_name(err));
}

/* Returns 0 if there is none. */
static uint32_t read_name(cake__trial_node_t *node, const cake__trial_node_t *of, uint32_t name)
{
    uint8_t value[VALUE_BYTES];
    size_t len = sizeof value;
    char text[16];
    name_text(name, text);
    int err = cake_node_published(node->node, of->id, text, value, &len);
    if (err != 0 && err != CAKE_ENOTFOUND && err != CAKE_ECLOSED)
        cake__violation(node->trial, "published", "node %u cannot read %s of node %u: %s", node->id, text, of->id,
                        cake_err_name(err));
    return err == 0 && len >= VALUE_HEAD ? (uint32_t)cake__load_le(value, VALUE_HEAD) : 0;
}

static void look(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    const cake__trial_node_t *of = trial->nodes[below(trial, trial->node_count)];
    uint32_t name = (uint32_t)below(trial, CAKE__NAMES), found = read_name(node, of, name);
    uint32_t *shown = &node->shown[(of->id - 1u) * CAKE__NAMES + name];
    if (found != 0 && found < *shown && !trial->was_taken_over)
        cake__violation(trial, "published", "node %u saw value %u published by node %u after the newer value %u",
                        node->id, (unsigned)found, of->id, (unsigned)*shown);
    *shown = found > *shown ? found : *shown;
}

/* On the loop of the node. */
static void take_turn(void *arg)
{
    cake__trial_node_t *node = arg;
    node->is_publishing = false;
    if (node->state != CAKE__IS_UP)
        return;
    if (below(node->trial, 2) == 0)
        publish(node);
    look(node);
}

static void on_client(void *arg)
{
    cake__trial_t *trial = arg;
    cake__trial_node_t *node = cake__next_client(trial, CAKE__TRIAL_DRAW_NAMES, MEAN_MS, on_client);
    if (node == NULL || node->is_publishing)
        return;
    node->is_publishing = true;
    node->publish_post = (cake_post_t){.fn = take_turn, .arg = node};
    cake_env_t *env = cake__host_env(node->host);
    env->ops->post(env, &node->publish_post);
}

void cake__names_start(cake__trial_t *trial)
{
    if (trial->plan.has_names)
        on_client(trial);
}

void cake__names_gone(cake__trial_node_t *node)
{
    node->is_publishing = false;
    memset(node->published, 0, sizeof node->published);
    memset(node->shown, 0, sizeof node->shown);
}

bool cake__are_names_known(cake__trial_t *trial, char *why, size_t size)
{
    for (uint32_t i = 0; trial->plan.has_names && i < trial->node_count * trial->node_count * CAKE__NAMES; i++) {
        cake__trial_node_t *node = trial->nodes[i / CAKE__NAMES / trial->node_count];
        const cake__trial_node_t *of = trial->nodes[i / CAKE__NAMES % trial->node_count];
        uint32_t name = i % CAKE__NAMES, found = node->state == CAKE__IS_UP ? read_name(node, of, name) : 0;
        if (found == of->published[name])
            continue;
        snprintf(why, size, "node %u sees value %u for name %u of node %u, but that node published %u", node->id,
                 (unsigned)found, (unsigned)name, of->id, (unsigned)of->published[name]);
        return false;
    }
    return true;
}
