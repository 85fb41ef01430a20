/* command.h: the row that describes a command.
 *
 * The row is the only description of a command. The dispatcher, the access checks, COMMAND, ACL CAT and the reference
 * manual all read it. Each file of commands ends with an array of rows, whose last row has no name:
 *
 *      {"hset", run_hset, -4, CMD_WRITE | CMD_BLIND | CMD_FAST, GROUP_HASH, {KEY(1, KEY_RW | KEY_UPDATE)},
 *       "key (field value)...", "Writes fields."},
 *
 * The constants in this header have short prefixes, so that a row fits into two lines. */
#ifndef CAKE_RESP_COMMANDS_COMMAND_H
#define CAKE_RESP_COMMANDS_COMMAND_H

#include "base/bytes.h"
#include "types/encoding/owner.h"

typedef struct cake__resp_call cake__resp_call_t;

typedef enum cake__command_flag {
    /* What the command does with data. Every command has exactly one of the flags WRITE, READONLY, WATCH, INDIRECT,
     * NO_DATA and ON_LOOP. */
    CMD_WRITE = 1 << 0,     /* The command may change keys. */
    CMD_READONLY = 1 << 1,  /* The command reads keys, and changes none. */
    CMD_MAY_WRITE = 1 << 2, /* Whether the command writes or publishes is known only when it runs. */
    CMD_ALLOW_OOM = 1 << 3, /* The write cannot add data, so it is allowed above maxmemory. */
    CMD_FLUSH = 1 << 4,     /* The write empties whole databases, and shares its transaction with no other write. */
    CMD_WATCH = 1 << 5,     /* The command notes the versions of its keys for a later EXEC. */
    CMD_INDIRECT = 1 << 6,  /* The command touches keys only through other commands, as EXEC and EVAL do. */
    CMD_ANY_KEY = 1 << 7,   /* The command may read keys that are not among its arguments. */
    CMD_NO_DATA = 1 << 8,   /* The command needs no database, and a rollback can undo all that it changes. */
    CMD_ON_LOOP = 1 << 9,   /* The command needs no database, and must run on the event loop between transactions. */
    CMD_PRIVATE = 1 << 10,  /* The command uses nothing but its own connection. */
    CMD_BLOCKING = 1 << 11, /* The command may block its client. */
    CMD_FAST = 1 << 12,     /* The command takes constant or logarithmic time for each argument. */
    CMD_PUSHES = 1 << 13,   /* The replies are push messages, which CLIENT REPLY OFF does not suppress. */

    /* Where the command is allowed */
    CMD_NO_SCRIPT = 1 << 14,        /* Scripts may not call the command. */
    CMD_NO_MULTI = 1 << 15,         /* The command aborts a transaction of a consistent database. */
    CMD_NO_QUEUE = 1 << 16,         /* The command runs immediately, even after MULTI. */
    CMD_NO_BATCH = 1 << 17,         /* The command needs a real connection, so cake_redis_run_async rejects it. */
    CMD_ALLOW_SUBSCRIBED = 1 << 18, /* The command is allowed on a RESP2 connection that has subscriptions. */
    CMD_ALLOW_BUSY = 1 << 19,       /* The command is allowed while a long script causes BUSY errors. */
    CMD_OWN_DISPATCH = 1 << 20,     /* The container reports a bad subcommand itself, and only when it runs. */

    /* Access control */
    CMD_NO_AUTH = 1 << 21,   /* The command is allowed before AUTH. */
    CMD_ADMIN = 1 << 22,     /* The command requires the admin right of the users file. */
    CMD_BLIND = 1 << 23,     /* The write reveals at most a count, so it does not require the read right. */
    CMD_SENSITIVE = 1 << 24, /* The arguments may include a password, which MONITOR and SLOWLOG must not show. */

    /* Database modes */
    CMD_ATOMIC = 1 << 25,        /* Two nodes must not both succeed, so mode data rejects the command. */
    CMD_DATASET = 1 << 26,       /* The function of the command rejects every mode but consistent. */
    CMD_VALIDATED = 1 << 27,     /* In the store, the command is repeated if its keys change while it runs. */
    CMD_STRONG = 1 << 28,        /* The command works on a strong key, which is a register. */
    CMD_IGNORES_VALUE = 1 << 29, /* The effect and the reply depend only on whether the key exists. */
} cake__command_flag_t;

/* A role marks one of the few commands for which the code around the commands has a path of its own. */
typedef enum cake__command_role {
    ROLE_NONE,
    ROLE_EXEC,      /* The command stands for all queued commands. */
    ROLE_SELECT,    /* The command changes the database of the commands after it. */
    ROLE_FLUSHALL,  /* The command writes to every database. */
    ROLE_INCREMENT, /* The command adds an integer and replies with the sum, which a register supports natively. */
    ROLE_FUNCTION,  /* The command works on the libraries of functions, which have their own database. */
    ROLE_KILL,      /* The subcommand aborts the running script. */
    ROLE_CLIENT,    /* CLIENT CACHING applies to the next command that does not have this role. */
    ROLE_TRACKING,  /* The subcommand changes which reads are tracked. */
    ROLE_CONFIG,    /* The command reads or changes settings, some of which the leader stores. */
    ROLE_INFO,      /* The command may need a count of the keys, and numbers from the leader. */
    ROLE_PUBSUB,    /* The command needs the subscriptions of all nodes. */
    ROLE_PUBLISH,   /* The first argument is a channel to which the command writes. */
    ROLE_SUBSCRIBE, /* All arguments are channels or patterns to which the command subscribes. */
    ROLE_WAIT,      /* The command waits for replicas. */
    ROLE_WAITAOF,   /* The command waits for disks. */
    ROLE_PING,      /* The command lets a caching client catch up with its invalidations. */
    ROLE_TIME,      /* The command needs the cluster time. */
} cake__command_role_t;

/* A spread says how a sharded database runs a command on several slots (slots.h). The order of the values matters. */
typedef enum cake__spread {
    SPREAD_NONE, /* All keys must be in one slot. */

    /* Each shard runs the command on its own keys. The first three kinds are also allowed in MULTI. */
    SPREAD_VALUES,    /* The reply has one value for each key. */
    SPREAD_SUM,       /* The reply is the sum of the shards' replies. */
    SPREAD_OK,        /* The reply is OK. */
    SPREAD_IF_ABSENT, /* Nothing is written if a shard replies 0. */

    /* The shard of the first key passes a dump to the shard of the second key. */
    SPREAD_RENAME,
    SPREAD_RENAME_IF_ABSENT,
    SPREAD_COPY,
    SPREAD_MOVE,

    /* The command has no keys, and covers the whole database. */
    SPREAD_FLUSH,
    SPREAD_COUNT,
    SPREAD_KEYS,
    SPREAD_SCAN,
    SPREAD_RANDOM,
    SPREAD_SWAP, /* The arguments name two databases, and the command always has a host. */
} cake__spread_t;

/* COMMAND DOCS and the manual list the commands in these groups. registry.c describes each group. */
typedef enum cake__command_group {
    GROUP_CONNECTION,
    GROUP_CLUSTER,
    GROUP_SENTINEL,
    GROUP_SERVER,
    GROUP_TRANSACTIONS,
    GROUP_SCRIPTING,
    GROUP_PUBSUB,
    GROUP_GENERIC,
    GROUP_STRING,
    GROUP_BITMAP,
    GROUP_HYPERLOGLOG,
    GROUP_HASH,
    GROUP_LIST,
    GROUP_SET,
    GROUP_SORTED_SET,
    GROUP_GEO,
    GROUP_STREAM,
    GROUP_UNSUPPORTED, /* The command only explains why it is missing, and COMMAND omits it. */
} cake__command_group_t;

/* The ACL categories are those of Redis 7. They describe a command, and the flags above decide how it runs. */
typedef enum cake__acl_category {
    ACL_READ = 1 << 0,
    ACL_WRITE = 1 << 1,
    ACL_ADMIN = 1 << 2,
    ACL_KEYSPACE = 1 << 3,
    ACL_STRING = 1 << 4,
    ACL_BITMAP = 1 << 5,
    ACL_HYPERLOGLOG = 1 << 6,
    ACL_HASH = 1 << 7,
    ACL_LIST = 1 << 8,
    ACL_SET = 1 << 9,
    ACL_SORTED_SET = 1 << 10,
    ACL_GEO = 1 << 11,
    ACL_STREAM = 1 << 12,
    ACL_PUBSUB = 1 << 13,
    ACL_CONNECTION = 1 << 14,
    ACL_TRANSACTION = 1 << 15,
    ACL_SCRIPTING = 1 << 16,
    ACL_FAST = 1 << 17,
    ACL_SLOW = 1 << 18,
    ACL_BLOCKING = 1 << 19,
    ACL_DANGEROUS = 1 << 20,
} cake__acl_category_t;

/* ---- Key specifications ------------------------------------------------------------------------------------------ */

/* A key has one of the first four flags, as in Redis 7. An ACL must grant reading for KEY_ACCESS, and writing for
 * KEY_INSERT, KEY_UPDATE and KEY_DELETE. Either permission is enough for a key without any of those. */
typedef enum cake__key_flag {
    KEY_RO = 1 << 0,       /* The command only reads the key. */
    KEY_RW = 1 << 1,       /* The command changes the key. */
    KEY_OW = 1 << 2,       /* The command overwrites the key. */
    KEY_RM = 1 << 3,       /* The command deletes the key. */
    KEY_ACCESS = 1 << 4,   /* The command returns or copies data of the value. */
    KEY_INSERT = 1 << 5,   /* The command adds data, and changes no existing data. */
    KEY_UPDATE = 1 << 6,   /* The command changes existing data. */
    KEY_DELETE = 1 << 7,   /* The command deletes data. */
    KEY_VARIABLE = 1 << 8, /* If the arguments leave CMD_IGNORES_VALUE set, the key is overwritten or deleted. */
} cake__key_flag_t;

typedef enum cake__key_search { CAKE__KEYS_BY_RANGE, CAKE__KEYS_BY_COUNT, CAKE__KEYS_BY_KEYWORD } cake__key_search_t;

/* A specification finds some of the keys among the arguments. Position 0 is the name of the command. */
typedef struct cake__key_spec {
    cake__key_search_t search;
    int8_t first; /* The search starts at this position. The value 0 marks an unused specification. */
    int8_t last;  /* A negative position counts from the end. */
    int8_t step;
    unsigned flags;
    const char *keyword;
} cake__key_spec_t;

#define CAKE__KEY_SPECS_MAX 3

/* clang-format off */
#define NO_KEYS                             {{0}}
#define KEY(position, flags)                {CAKE__KEYS_BY_RANGE, position, position, 1, flags}
#define KEY_RANGE(first, last, step, flags) {CAKE__KEYS_BY_RANGE, first, last, step, flags}
/* The argument at this position is the number of the keys that follow it. */
#define KEY_COUNT(position, flags)          {CAKE__KEYS_BY_COUNT, position, position, 1, flags}
/* The argument at this position is the number of the pairs of a key and a value that follow it. */
#define KEY_PAIRS(position, flags)          {CAKE__KEYS_BY_COUNT, position, position, 2, flags}
/* One key follows the keyword, or else the first half of all remaining arguments. The row needs find_key. */
#define KEY_AFTER(keyword, from, flags)     {CAKE__KEYS_BY_KEYWORD, from, from, 1, flags, keyword}
#define KEYS_AFTER(keyword, from, flags)    {CAKE__KEYS_BY_KEYWORD, from, -1, 1, flags, keyword}
/* clang-format on */

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* This struct describes the elements for which a blocked command waits. Its slices point into the arguments. */
typedef struct cake__wait {
    cake__key_kind_t kind;
    const cake_slice_t *keys;
    size_t key_count;
    cake_slice_t group; /* The command is a consumer of this group. */
    uint64_t most;      /* The command takes at most this many elements from a key. It only reads if the number is 0. */
} cake__wait_t;

/* A command on several shards works with copies of the keys of other shards. An *excerpt* says how much of a value the
 * command needs, so that its cost does not depend on the size of the value. */
typedef struct cake__excerpt {
    bool has_string;   /* Otherwise, the copy of a string is empty. */
    uint64_t ends;     /* The copy of a collection has this many members from each end. UINT64_MAX means all. */
    cake__buf_t names; /* The copy also has the members with the names in these strings. */
    /* Unless there are none, the command needs only the members that the smallest of these keys also has. */
    const cake_slice_t *filters;
    size_t filter_count;
} cake__excerpt_t;

typedef struct cake__command {
    const char *name; /* The name is in lowercase. */
    void (*run)(cake__resp_call_t *call);
    int arity; /* The count includes the names of the command and the subcommand. -N means at least N. */
    unsigned flags;
    cake__command_group_t group;
    cake__key_spec_t keys[CAKE__KEY_SPECS_MAX]; /* The specifications are in the order of their keys. */
    const char *syntax;                         /* syntax.c defines the notation. */
    const char *summary;

    /* The remaining members are optional. */

    /* If several commands share a function, this number selects its behavior. */
    unsigned variant;
    cake__command_role_t role;
    cake__spread_t spread;
    /* The ACL categories here replace the category of the group. cake__command_categories adds those of the flags. */
    unsigned categories;
    /* A *container* has these rows, whose last one has no name. The container's flags and key positions decide how
     * all of its subcommands run. A subcommand's own flags and keys decide who may run it. */
    const struct cake__command *subcommands;
    /* The flags describe the shortest form of the command. If options change them, this function returns the flags. */
    unsigned (*refine_flags)(const struct cake__command *command, const cake_slice_t *argv, size_t argc);
    /* Works like cake__command_next_key for keys after a keyword, which only the command's parser finds reliably. */
    size_t (*find_key)(const struct cake__command *command, const cake_slice_t *argv, size_t argc, size_t after);
    /* Returns the position of the pattern that all keys in the reply match, or 0. */
    size_t (*find_pattern)(const cake_slice_t *argv, size_t argc);
    /* A command that blocks on keys needs this function. Invalid arguments may be reported as keys. */
    cake__wait_t (*describe_wait)(const cake__resp_call_t *call);
    /* Narrows the excerpt of one of the keys, which initially covers the whole value. The arguments may be invalid. */
    void (*narrow_excerpt)(const cake__resp_call_t *call, cake_slice_t key, cake__excerpt_t *excerpt);
    /* The manual shows these texts if the flags do not say what works in mode data, or which right is required. */
    const char *doc_in_data;
    const char *doc_right;
} cake__command_t;

static inline bool cake__arity_fits(const cake__command_t *command, size_t argc)
{
    return command->arity > 0 ? argc == (size_t)command->arity : argc >= (size_t)-command->arity;
}

/* Returns the flags of the command with these arguments. */
static inline unsigned cake__command_flags(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    const bool has_options = command->refine_flags != NULL && argc != (size_t)-command->arity;
    return has_options ? command->refine_flags(command, argv, argc) : command->flags;
}

static inline bool cake__has_keys(const cake__command_t *command)
{
    return command->keys[0].first != 0;
}

static inline bool cake__needs_data(const cake__command_t *command)
{
    return (command->flags & (CMD_ON_LOOP | CMD_NO_DATA)) == 0;
}

static inline bool cake__only_reads(const cake__command_t *command)
{
    return (command->flags & CMD_READONLY) != 0;
}

static inline bool cake__may_write(const cake__command_t *command)
{
    return (command->flags & (CMD_WRITE | CMD_MAY_WRITE)) != 0;
}

static inline bool cake__flags_allow_growth(unsigned flags)
{
    return (flags & (CMD_WRITE | CMD_ALLOW_OOM)) == CMD_WRITE;
}

static inline bool cake__may_grow(const cake__command_t *command)
{
    return cake__flags_allow_growth(command->flags);
}

/* Returns whether running the command changes nothing beyond its own connection, whatever its arguments are. Scripts
 * never qualify, because even a read-only script can publish messages. */
static inline bool cake__has_no_effects(const cake__command_t *command)
{
    return (command->flags & (CMD_READONLY | CMD_WATCH | CMD_PRIVATE)) != 0 && !cake__may_write(command);
}

static inline bool cake__runs_scripts(const cake__command_t *command)
{
    return command->group == GROUP_SCRIPTING;
}

/* Returns whether the command is a script, a function or SORT, which may use keys that are not among its arguments. */
static inline bool cake__has_undeclared_keys(const cake__command_t *command)
{
    return (cake__runs_scripts(command) && cake__has_keys(command)) || (command->flags & CMD_ANY_KEY) != 0;
}

/* Returns the position of the first key after position `after`, or 0 if there is none. Start with 0. */
size_t cake__command_next_key(const cake__command_t *command, const cake_slice_t *argv, size_t argc, size_t after);
/* Returns the KEY_ flags of the key at this position. For a container, they come from the subcommand. */
unsigned cake__command_key_flags(const cake__command_t *command, const cake_slice_t *argv, size_t argc,
                                 size_t position);
/* Returns all ACL categories of a command or subcommand. */
unsigned cake__command_categories(const cake__command_t *command);

/* Searches an array of rows for a name in any case. Returns NULL if no row has the name. */
const cake__command_t *cake__command_search(const cake__command_t *rows, cake_slice_t name);
/* Returns the row of the subcommand that the arguments name, or else the command itself. */
const cake__command_t *cake__command_resolve(const cake__command_t *command, const cake_slice_t *argv, size_t argc);

#endif
