/* catalog.h: the descriptions of all supported commands and subcommands, for COMMAND and ACL CAT.
 *
 * The catalog only describes. The command table (table.h) decides how a command runs, and which rights it requires. */
#ifndef CAKE_RESP_COMMANDS_CATALOG_H
#define CAKE_RESP_COMMANDS_CATALOG_H

#include "resp/protocol/reply.h"

/* Each member names the flags that COMMAND GETKEYSANDFLAGS reports. */
typedef enum cake__key_usage {
    CAKE__USAGE_NONE,
    CAKE__USAGE_CHECKS,   /* RO */
    CAKE__USAGE_READS,    /* RO access */
    CAKE__USAGE_CREATES,  /* OW insert */
    CAKE__USAGE_REPLACES, /* OW update */
    CAKE__USAGE_ADDS,     /* RW insert */
    CAKE__USAGE_CHANGES,  /* RW update */
    CAKE__USAGE_REMOVES,  /* RW delete */
    CAKE__USAGE_MERGES,   /* RW access insert */
    CAKE__USAGE_UPDATES,  /* RW access update */
    CAKE__USAGE_POPS,     /* RW access delete */
    CAKE__USAGE_DELETES,  /* RM delete */
} cake__key_usage_t;

/* Most ACL categories of a command are derived from its documentation group, such as "hash", or from its flags in the
 * command table. A catalog entry lists its other categories with these bits. */
typedef enum cake__catalog_trait {
    CAKE__TRAIT_FAST = 1,
    CAKE__TRAIT_BLOCKING = 2,
    CAKE__TRAIT_DANGEROUS = 4,
    CAKE__TRAIT_ADMIN = 8,
    CAKE__TRAIT_KEYSPACE = 16,
    CAKE__TRAIT_CONNECTION = 32,
} cake__catalog_trait_t;

typedef struct cake__catalog_entry {
    const char *name; /* The entry of a subcommand, such as "client|list", comes after that of "client". */
    const char *group;
    unsigned traits;
    cake__key_usage_t usage[2]; /* The second usage applies after the first key, unless it is CAKE__USAGE_NONE. */
    const char *syntax;         /* syntax.c defines the notation. */
    const char *summary;
} cake__catalog_entry_t;

/* This array describes every command, and ends with an entry whose name is NULL. */
extern const cake__catalog_entry_t cake__catalog[];

/* syntax.c */
/* Returns how many arguments are required. */
size_t cake__syntax_required(const char *syntax);
/* Returns whether more than the required arguments are possible. */
bool cake__syntax_is_variable(const char *syntax);
/* Replies with the array of arguments that COMMAND DOCS has. */
void cake__syntax_reply(const cake__reply_t *reply, const char *syntax);

#endif
