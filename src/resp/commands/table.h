/* table.h: all commands by name. Each file that has some ends with their rows, the last of which has no name. */
#ifndef CAKE_RESP_COMMANDS_TABLE_H
#define CAKE_RESP_COMMANDS_TABLE_H

#include "resp/commands/command.h"

#define CAKE__COMMAND_PLACES 1024u /* a power of two, and more than twice as many as there are commands */

/* More flags of rows, beside those of cake__command_flag_t. */
enum cake__server_flag {
    CAKE__COMMAND_SHRINKS = 1 << 11,     /* The command writes, but is allowed above maxmemory. */
    CAKE__COMMAND_VALIDATED = 1 << 13,   /* The command is repeated if its keys change meanwhile (isolation.h). */
    CAKE__COMMAND_UNSUPPORTED = 1 << 14, /* The command only explains why it is missing. */
    CAKE__COMMAND_CONTAINER = 1 << 15,   /* The command runs cake__run_subcommand. */
    CAKE__COMMAND_PRIVATE = 1 << 16,     /* The command uses nothing but its own connection. */
    CAKE__COMMAND_STRONG = 1 << 17,      /* also for a key that is a register */
    CAKE__COMMAND_PLAIN = 1 << 18,       /* but for some options, it needs to know only whether its key is there */
    CAKE__COMMAND_ADDS = 1 << 19,        /* a whole number, and answers with the sum */
    CAKE__COMMAND_NO_DATA = 1 << 20,     /* it runs on the loop or in a step, and changes only what is taken back */
    CAKE__COMMAND_NO_KEYS = 1 << 21,     /* of its own, nor does it see all: it runs other commands, or is about them */
    CAKE__COMMAND_AT_ONCE = 1 << 22,     /* also after MULTI */
    CAKE__COMMAND_PUSHES = 1 << 23,      /* its answers: also after CLIENT REPLY OFF */
    CAKE__COMMAND_WATCHES = 1 << 24,     /* WATCH */
    CAKE__COMMAND_KEEPS_OPTION = 1 << 25, /* of CLIENT CACHING, for the next command */
    CAKE__COMMAND_ADMIN = 1 << 26,        /* the right that it takes */
    CAKE__COMMAND_SECRET = 1 << 27,       /* its words may be a password */
    CAKE__COMMAND_BLIND = 1 << 28,        /* it writes, and tells nothing of what was there but how much */
    CAKE__COMMAND_MAY_WRITE = 1 << 29,    /* by the commands that it runs */
    CAKE__COMMAND_ANY_KEY = 1 << 30       /* its options name further keys */
};

extern const cake__command_t cake__about_commands[], cake__channel_commands[], cake__info_commands[],
    cake__level_commands[], cake__multi_commands[], cake__other_commands[], cake__rights_commands[],
    cake__script_commands[], cake__session_commands[], cake__settings_commands[], cake__statistics_commands[];

typedef struct cake__listed {
    const cake__command_t *command; /* NULL: the place is free */
    unsigned flags;                 /* of its row, and what table.c adds */
    unsigned name_len;
    uint64_t tag; /* Unless it is 0, this number identifies the name (table.c). */
    uint64_t calls, ns, rejected, failed;
} cake__listed_t;

/* By the hash of the name; where that place is taken, at the next free one. */
typedef struct cake__commands {
    cake__listed_t places[CAKE__COMMAND_PLACES];
    size_t count;
} cake__commands_t;

void cake__commands_init(cake__commands_t *commands);
cake__listed_t *cake__listed_find(cake__commands_t *commands, cake_slice_t name); /* in any case; NULL */
const cake__command_t *cake__command_find(cake__commands_t *commands, cake_slice_t name);

static inline bool cake__needs_data(const cake__listed_t *listed)
{
    return (listed->flags & (CAKE__COMMAND_STATE | CAKE__COMMAND_NO_DATA)) == 0;
}

static inline bool cake__may_write(const cake__listed_t *listed)
{
    return (listed->flags & (CAKE__COMMAND_WRITES | CAKE__COMMAND_MAY_WRITE)) != 0;
}

static inline bool cake__may_grow(const cake__listed_t *listed)
{
    return (listed->flags & (CAKE__COMMAND_WRITES | CAKE__COMMAND_SHRINKS)) == CAKE__COMMAND_WRITES;
}

static inline bool cake__only_reads(const cake__listed_t *listed)
{
    return cake__needs_data(listed) &&
           (listed->flags & (CAKE__COMMAND_WRITES | CAKE__COMMAND_NO_KEYS | CAKE__COMMAND_WATCHES)) == 0;
}

/* Returns whether running the command changes nothing beyond its own connection, whatever its arguments are. Scripts
 * never qualify, because even a read-only script can publish messages. */
static inline bool cake__has_no_effects(const cake__listed_t *listed)
{
    return (cake__only_reads(listed) || (listed->flags & (CAKE__COMMAND_WATCHES | CAKE__COMMAND_PRIVATE)) != 0) &&
           !cake__may_write(listed);
}

static inline bool cake__runs_scripts(const cake__listed_t *listed)
{
    return (listed->flags & (CAKE__COMMAND_NO_KEYS | CAKE__COMMAND_AT_ONCE)) == CAKE__COMMAND_NO_KEYS;
}

static inline bool cake__words_fit(int words, size_t count) /* words: as in a row */
{
    return words > 0 ? count == (size_t)words : count >= (size_t)-words;
}

/* ---- commands whose second word says what they do -----------------------------------------------------------------*/

typedef struct cake__subcommand {
    const char *name; /* NULL: the last row */
    void (*run)(cake__resp_call_t *call);
    int words; /* with both names */
    bool is_admins;
} cake__subcommand_t;

void cake__run_subcommand(cake__resp_call_t *call, const char *name, const cake__subcommand_t *rows); /* also HELP */
/* Returns false, and replies with the error, if the subcommand would be rejected. The subcommand does not run. */
bool cake__subcommand_check(const cake__resp_call_t *call, const cake__listed_t *listed);

#endif
