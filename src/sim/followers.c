/* Followers: on each node an application that follows one keyspace (cake_store_watch_from), slower than clients write.
 * It keeps its documents and its position together, and both outlive the node. When a node starts, its follower may go
 * on with those of another node's, like an application that has moved. Checker "watch": a follower is told nothing
 * older than what it knows, nothing twice, and in the end it knows just what the disk has.
 *
 * In a sharded keyspace, a third of the followers watch by shard, and another third watch only their own shards. */
#include "sim/sim.h"
#include "sim/workloads/store_shards.h"
#include "sim/waivers.h"

#include <stdio.h>

#define KEYSPACE    0u
#define GRANT_EVERY CAKE__SECOND_NS
#define MOVE_ONE_IN 4
#define SHARDS_MAX  1024u

typedef enum { WATCHES_WHOLE, WATCHES_BY_SHARD, WATCHES_LOCALLY, WATCH_KINDS } watch_kind_t;

struct cake__follower {
    watch_kind_t kind;
    cake_position_t *positions; /* This array has the position of each shard, unless the kind is WATCHES_WHOLE. */
    cake__trial_node_t *node;
    cake_watch_t *watch; /* NULL: none in this run of the node */
    cake_position_t position;
    cake_post_t post;
    bool is_posted; /* on its way to the loop */
    uint64_t owed;  /* changes that it was told and has not granted again */
    struct known {
        uint32_t op; /* that wrote the document; CAKE__OP_NONE: no document */
        cake_hlc_t stamp;
        uint32_t shard;
    } * known; /* per key */
};

static void forget_all(cake__follower_t *follower)
{
    for (uint32_t key = 0; key < follower->node->trial->plan.keys; key++)
        follower->known[key] = (struct known){CAKE__OP_NONE, 0, 0};
}

static void set_position(cake_position_t *position, const void *data, size_t len)
{
    cake__free(&cake__libc_alloc, position->data);
    *position = (cake_position_t){len == 0 ? NULL : cake__sim_alloc(len), len};
    if (len > 0)
        memcpy(position->data, data, len);
}

/* If there is no memory for a new position, the old one stays, and the same changes come again. */
static void keep_position(cake__follower_t *follower)
{
    cake_position_t position;
    if (follower->watch == NULL || cake_watch_position(follower->watch, &position) != 0)
        return;
    set_position(&follower->position, position.data, position.len);
    cake_position_free(&position);
}

static void use_credit(cake__follower_t *follower, uint64_t credit)
{
    follower->owed += credit;
    if (follower->watch != NULL && cake__below(follower->node->trial, CAKE__TRIAL_DRAW_FOLLOWERS, 2) == 0 &&
        cake_watch_grant(follower->watch, follower->owed) == 0)
        follower->owed = 0;
}

static void take_change(cake__follower_t *follower, const cake_change_t *change, uint32_t shard)
{
    cake__trial_t *trial = follower->node->trial;
    uint32_t key = 0, op = CAKE__OP_NONE, item;
    if (change->is_reset) {
        cake__note_of(follower->node, CAKE__MARK_EVENT, "its watch is reset");
        forget_all(follower);
    } else if (!cake__key_parse(trial, change->key, &key) || key >= trial->plan.keys ||
               (!change->is_delete && !cake__value_parse(change->value, &op, &item))) {
        cake__violation(trial, "watch", "the watch on node %u reported a change that was never written",
                        follower->node->id);
        return;
    } else {
        if (change->timestamp < follower->known[key].stamp && !cake__has_lost_disks(trial))
            cake__violation(
                trial, "watch",
                "the watch on node %u had reported timestamp %llx for key %u, and then reported the older %llx",
                follower->node->id, (unsigned long long)follower->known[key].stamp, (unsigned)key,
                (unsigned long long)change->timestamp);
        if (op != CAKE__OP_NONE && follower->known[key].op == op && follower->known[key].stamp == change->timestamp &&
            !cake__waive(trial, "unchecked-repeated-change",
                         cake__world_has_had_fault(trial->world, CAKE__FAULT_ALLOC, 0)))
            cake__violation(trial, "watch", "the watch on node %u reported operation %u twice", follower->node->id,
                            (unsigned)op);
        follower->known[key] = (struct known){op, change->timestamp, shard};
    }
    trial->result->changes_told++;
}

static void on_change(void *arg, const cake_change_t *change)
{
    take_change(arg, change, 0);
    keep_position(arg);
    use_credit(arg, !change->is_reset);
}

static void on_shard_event(void *arg, const cake_shard_event_t *event)
{
    cake__follower_t *follower = arg;
    cake__trial_t *trial = follower->node->trial;
    cake_position_t *position = &follower->positions[event->shard];
    if (follower->kind == WATCHES_LOCALLY && (position->len == 0) != (event->kind == CAKE_WATCH_GAINED))
        cake__violation(trial, "watch", "the local watch on node %u did not report exactly one gain of shard %u",
                        follower->node->id, (unsigned)event->shard);
    if (event->kind == CAKE_WATCH_CHANGE)
        take_change(follower, event->change, event->shard);
    const bool discards = event->kind == CAKE_WATCH_RESET || event->kind == CAKE_WATCH_LOST;
    for (uint32_t key = 0; discards && key < trial->plan.keys; key++) {
        if (follower->known[key].shard == event->shard)
            follower->known[key] = (struct known){CAKE__OP_NONE, 0, 0};
    }
    set_position(position, event->position.data, event->position.len);
    use_credit(follower, 1);
}

static int watch_shards(cake__follower_t *follower, const char *keyspace)
{
    cake_slice_t positions[SHARDS_MAX];
    cake_shard_watch_options_t options = CAKE_SHARD_WATCH_OPTIONS_INIT;
    options.keyspace = keyspace;
    options.positions = positions;
    options.credit = follower->node->trial->plan.follower_credit;
    options.only_local = follower->kind == WATCHES_LOCALLY;
    for (uint32_t i = 0; i < SHARDS_MAX; i++) {
        if (follower->positions[i].len > 0)
            positions[options.position_count++] = cake__slice(follower->positions[i].data, follower->positions[i].len);
    }
    return cake_store_watch_shards(follower->node->store, &options, on_shard_event, follower, &follower->watch);
}

/* Takes over documents and position of another node's follower. */
static void move_in(cake__follower_t *follower)
{
    cake__trial_t *trial = follower->node->trial;
    const cake__follower_t *from =
        trial->nodes[cake__below(trial, CAKE__TRIAL_DRAW_ADDED, trial->node_count)]->follower;
    if (from == NULL || from == follower || (from->positions == NULL) != (follower->positions == NULL) ||
        (from->positions == NULL && from->position.len == 0))
        return;
    set_position(&follower->position, from->position.data, from->position.len);
    for (uint32_t i = 0; from->positions != NULL && i < SHARDS_MAX; i++)
        set_position(&follower->positions[i], from->positions[i].data, from->positions[i].len);
    memcpy(follower->known, from->known, trial->plan.keys * sizeof *from->known);
    cake__note_of(follower->node, CAKE__MARK_EVENT, "its watch resumes from the position of the watch on node %u",
                  from->node->id);
}

/* A new watch begins with its full credit, so nothing is owed from before. */
int cake__follower_start(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    char name[32];
    if (trial->plan.follower_credit == 0)
        return 0;
    if (node->follower == NULL) {
        node->follower = cake__sim_alloc(sizeof *node->follower);
        node->follower->node = node;
        node->follower->known = cake__sim_alloc(trial->plan.keys * sizeof *node->follower->known);
        forget_all(node->follower);
        node->follower->kind = trial->shards == NULL ? WATCHES_WHOLE : (watch_kind_t)(node->id % WATCH_KINDS);
        if (node->follower->kind != WATCHES_WHOLE)
            node->follower->positions = cake__sim_alloc(SHARDS_MAX * sizeof(cake_position_t));
    }
    if (cake__below(trial, CAKE__TRIAL_DRAW_ADDED, MOVE_ONE_IN) == 0)
        move_in(node->follower);
    cake__keyspace_name(KEYSPACE, name);
    options.keyspace = name;
    options.position = cake__slice(node->follower->position.data, node->follower->position.len);
    options.credit = trial->plan.follower_credit;
    node->follower->owed = 0;
    if (node->follower->kind != WATCHES_WHOLE)
        return watch_shards(node->follower, name);
    return cake_store_watch_from(node->store, &options, on_change, node->follower, &node->follower->watch);
}

void cake__follower_stop(cake__trial_node_t *node)
{
    if (node->follower != NULL && node->follower->watch != NULL)
        cake_watch_stop(node->follower->watch);
    cake__follower_gone(node);
}

void cake__follower_gone(cake__trial_node_t *node)
{
    if (node->follower == NULL)
        return;
    node->follower->watch = NULL;
    node->follower->is_posted = false;
}

void cake__follower_free(cake__trial_node_t *node)
{
    if (node->follower == NULL)
        return;
    cake__free(&cake__libc_alloc, node->follower->position.data);
    for (uint32_t i = 0; node->follower->positions != NULL && i < SHARDS_MAX; i++)
        cake__free(&cake__libc_alloc, node->follower->positions[i].data);
    cake__free(&cake__libc_alloc, node->follower->positions);
    cake__free(&cake__libc_alloc, node->follower->known);
    cake__free(&cake__libc_alloc, node->follower);
}

static void grant(void *arg)
{
    cake__follower_t *follower = arg;
    follower->is_posted = false;
    if (follower->watch != NULL && cake_watch_grant(follower->watch, follower->owed + 1) == 0)
        follower->owed = 0;
}

static void on_grant(void *arg)
{
    cake__trial_t *trial = arg;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        cake__follower_t *follower = trial->nodes[i]->follower;
        if (follower == NULL || follower->watch == NULL || follower->is_posted)
            continue;
        follower->is_posted = true;
        follower->post = (cake_post_t){.fn = grant, .arg = follower};
        cake_env_t *env = cake__host_env(trial->nodes[i]->host);
        env->ops->post(env, &follower->post);
    }
    if (!trial->is_over)
        cake__world_at(trial->world, cake__world_now_ns(trial->world) + GRANT_EVERY, on_grant, trial);
}

void cake__followers_begin(cake__trial_t *trial)
{
    if (trial->plan.follower_credit > 0)
        on_grant(trial);
}

bool cake__are_followers_told(cake__trial_t *trial, char *why, size_t size)
{
    for (uint32_t i = 0; i < trial->node_count && trial->plan.follower_credit > 0; i++) {
        cake__trial_node_t *node = trial->nodes[i];
        for (uint32_t key = 0; key < trial->plan.keys; key++) {
            cake__stamp_t row;
            cake__trial_node_t *replica = node;
            for (uint32_t k = 0; k < trial->node_count && !cake__is_replica_of_key(replica, KEYSPACE, key); k++)
                replica = trial->nodes[k];
            bool is_live = replica->state == CAKE__IS_UP && cake__disk_row(&replica->disk, KEYSPACE, key, &row) &&
                           !row.is_tombstone && (replica == node || node->follower->kind != WATCHES_LOCALLY);
            uint32_t known = node->follower->known[key].op;
            if (known == (is_live ? row.op : CAKE__OP_NONE))
                continue;
            snprintf(why, size,
                     "the watch on node %u last reported operation %d for key %u, but the disk has operation %d",
                     node->id, (int)known, (unsigned)key, is_live ? (int)row.op : -1);
            return false;
        }
    }
    return true;
}
