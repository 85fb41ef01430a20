/* sharded_programs.h compares random commands, scripts and transactions across shards with an unsharded database.
 *
 *   sharded_programs.c  draws the text of a program
 *   sharded_episodes.c  sends the programs, and checks that no script starves
 *   check_programs.c    searches for a serial order that explains the replies
 *
 * A *program* is one command, script or MULTI. An *episode* is a dozen programs on keys of their own, which clients on
 * all nodes send at about the same time. A last program reads those keys after the faults. An episode is small enough
 * for a search, so the programs need no common key that records their order. Such a key would hide missing locks.
 *
 * A watched transaction takes three programs of one connection: WATCH, a read of the watched key, and the transaction.
 * If EXEC succeeds, the read must have the same reply at the moment of the transaction. */
#ifndef CAKE_SIM_WORKLOADS_SHARDED_PROGRAMS_H
#define CAKE_SIM_WORKLOADS_SHARDED_PROGRAMS_H

#include "sim/workloads/sharded.h"

#define CAKE__EPISODE_PROGRAMS 12u

typedef enum cake__program_role {
    CAKE__FILLS_KEYS,
    CAKE__USES_KEYS,
    CAKE__READS_KEYS,
    CAKE__WATCHES_KEY,
    CAKE__READS_WATCHED_KEY,
    CAKE__COMMITS_IF_UNCHANGED,
} cake__program_role_t;

typedef struct cake__program {
    cake__program_role_t role;
    uint32_t number;   /* This request has sent the program. */
    uint32_t pipeline; /* This request is the first one of the same connection. */
    uint32_t keys;     /* The mask has a bit for each key that the program names, or all bits if it hides a key. */
    uint32_t count;    /* The buffer has this many commands, without MULTI and EXEC. */
    bool is_transaction;
    bool writes;
    bool calls_function;
    bool counts_leases; /* The reply is the number of keys that expire together, so it must be none or all of them. */
    cake__buf_t commands;
    cake__buf_t reply;
} cake__program_t;

/* Returns whether the connection of the program has asked for the order per slot. */
static inline bool cake__program_has_slot_order(const cake__program_t *program)
{
    return program->pipeline % 3 == 0;
}

typedef struct cake__episode {
    struct cake__episode *next;
    cake__consistent_run_t *run;
    uint32_t number;
    char prefix[16];      /* All keys start with this text. */
    char types[2];        /* The programs use keys of these types, and strings. */
    bool compares_clocks; /* A reply may show whether several shards have used the same time. */
    uint32_t count;
    cake__program_t programs[CAKE__EPISODE_PROGRAMS];
} cake__episode_t;

/* sharded_programs.c */
void cake__draw_key_types(cake__episode_t *episode);
/* The program must have its role and its number, and no commands. */
void cake__draw_program(cake__episode_t *episode, cake__program_t *program);
bool cake__has_library(const cake__consistent_run_t *run);

/* check_programs.c */
/* Appends the command that loads the functions of the programs. */
void cake__put_library(cake__buf_t *commands);
/* Replays the episodes on an unsharded database. The node only lends its table of commands and its clock. */
void cake__check_episodes(cake__consistent_run_t *run, const cake__trial_node_t *node);

#endif
