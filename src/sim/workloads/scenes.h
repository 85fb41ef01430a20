/* scenes: rare orders of large events, on a net that works otherwise. In place of the chaos of other runs, a few things
 * happen to the whole cluster, one after the other: the power fails and only some come back, the net splits for longer
 * than gossip remembers, nodes are forgotten and return, disks are lost between an answer and its count, all clocks are
 * wrong together. Meanwhile clients write and read at quorum.
 *
 *   scenes.c   what a seed draws, the clients, what has to work        events.c   what happens
 *
 * The order is drawn, but lawful: what quorums promise has to hold throughout.
 *   - A node is `weak` once its disk is lost, or it was forgotten or is new, until it has taken a quorum write among
 *     strong ones. No more than a minority of the first nodes is weak at a time, or has a full disk.
 *   - Nodes are forgotten while all others are there and see each other.
 *
 * Checker "counting": a weak node does not count before it has all that quorums had acknowledged when it started.
 * Checker "returns": a majority of strong nodes that run and see each other takes quorum writes, at each of them, 10 s
 * later at the latest. */
#ifndef CAKE_SIM_WORKLOADS_SCENES_H
#define CAKE_SIM_WORKLOADS_SCENES_H

#include "sim/sim.h"

typedef struct cake__scene {
    uint64_t side;                 /* of the net: nodes on the same one see each other */
    uint64_t lost_ns;              /* when the disk was lost; 0: never */
    bool is_away;                  /* it has had its disk since it is weak, and may not know yet that it was away */
    bool is_weak;                  /* see above */
    bool was_weak;                 /* at any time */
    bool is_behind;                /* its time of day */
    bool is_forgotten;             /* it counts for nothing before it has returned */
    bool has_started, has_counted; /* since it became weak */
    cake_hlc_t *known; /* of a weak node that has started: what quorums had acknowledged by then, per place; or NULL */
} cake__scene_t;

struct cake__scenes {
    uint32_t seeds;    /* nodes 1 to this are the seeds of all; 0: everybody is */
    bool is_long_over; /* there was a long cut: one is enough, since it is slow */
    uint64_t whole_ns; /* when all nodes were there last, and saw each other */
    bool is_time_wrong;
    bool is_line_slow; /* registers rest meanwhile: the time that a new node gets is for documents */
    cake__scene_t nodes[CAKE__TRIAL_NODES_MAX];
};

/* ---- scenes.c ----------------------------------------------------------------------------------------------------*/

void cake__scenes_draw(cake__trial_t *trial); /* trial->scenes stays NULL in most runs */
void cake__scenes_run(cake__trial_t *trial);
void cake__scenes_free(cake__trial_t *trial);
void cake__scenes_check_acked(cake__trial_t *trial, const cake__op_t *op);
void cake__scenes_check_missing(cake__trial_t *trial, const cake__op_t *op); /* a local read that finds nothing */

static inline uint64_t cake__scene_below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_SCENES, bound);
}

static inline cake__scene_t *cake__scene_of(const cake__trial_node_t *node)
{
    return &node->trial->scenes->nodes[node->id - 1];
}

cake__op_t *cake__scene_ask(cake__trial_node_t *node, cake__op_kind_t kind, cake_consistency_t level);
void cake__scene_pass(cake__trial_t *trial, uint64_t duration_ms); /* with clients */
void cake__scene_weaken(cake__trial_node_t *node);                 /* while it is down */
void cake__scene_note_known(cake__trial_node_t *node);             /* as it starts, or comes back */
/* The last one of a data centre leaves it: who comes there later knows nothing of what was acknowledged there. */
void cake__scene_leave_center(const cake__trial_node_t *node);
/* If it is down, and would not take itself for a new cluster. */
void cake__scene_start(cake__trial_node_t *node);
bool cake__scene_does_count(const cake__trial_node_t *node);
bool cake__scene_is_strong(const cake__trial_node_t *node);
uint32_t cake__scene_room(const cake__trial_t *trial); /* how many more may become weak */
/* Waits until the node takes a quorum write; one that is asked for at until_ns has to succeed. */
bool cake__scene_await_write(cake__trial_node_t *node, uint64_t until_ns, const char *after);
void cake__scene_await(cake__trial_t *trial, const char *after); /* checker "returns"; then none there is weak */

/* ---- events.c ----------------------------------------------------------------------------------------------------*/

void cake__scene_happen(cake__trial_t *trial); /* one event; or nothing */

#endif
