/* command.h: what every subcommand of `datacake` shares: its flags, its exit status, how it reports an error. */
#ifndef DATACAKE_APP_COMMAND_H
#define DATACAKE_APP_COMMAND_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/number.h"
#include "datadir/settings/for_server.h"

enum exit_status {
    EXIT_DONE = 0,
    EXIT_NOT_FOUND = 1,
    EXIT_USAGE = 2,
    EXIT_UNREACHABLE = 3,
    EXIT_CONSISTENCY = 4,
    EXIT_OTHER = 5,
    EXIT_CONFLICT = 6,  /* a condition does not hold, or another has the lock */
    EXIT_UNCERTAIN = 7, /* a register may have changed, or may still */
    EXIT_LOCK_LOST = 8,
    EXIT_WARNING = 9,  /* datacake doctor has found a warning. */
    EXIT_CRITICAL = 10 /* datacake doctor has found a critical problem. */
};

#define PASSWORD_SETTING "requirepass"

typedef cake__flag_t flag_t;

struct args;

typedef struct command {
    const char *name;
    const char *operands; /* "KEYSPACE KEY [VALUE]", for the help */
    unsigned least, most; /* operands */
    const char *summary;
    const char *details; /* more lines for the help; may be NULL */
    const flag_t *flags;
    bool is_patient; /* the node may work for long before it answers */
    int (*run)(const struct args *args);
    bool parses_arguments;    /* The command receives all of its arguments as operands. */
    bool tries_several_nodes; /* The flag --http is repeatable. */
    /* A later value of a flag replaces an earlier one, with a warning, so that a node still starts after an upgrade. */
    bool allows_overrides;
} command_t;

#define ARGS_FLAGS_MAX  64u  /* flags that a command knows */
#define ARGS_VALUES_MAX 256u /* flags given in one call, repeats included */

#define ARGS_MESSAGE_MAX 600u

typedef struct args {
    const command_t *command;
    struct {
        const flag_t *flag;
        const char *value;
        unsigned line; /* This is the line in the configuration file, or 0 for the command line. */
    } given[ARGS_VALUES_MAX];
    size_t given_count;
    char *const *operands; /* the end of argv */
    size_t operand_count;
    char *file;    /* text of --config, which values point into */
    char *message; /* If this buffer of ARGS_MESSAGE_MAX bytes is set, `fail` writes to it instead of printing. */
} args_t;

/* Reads argv[1...] by the command's table. Returns 0, or prints what is wrong and returns EXIT_USAGE. Call args_free in
 * any case. */
int args_parse(args_t *args, const command_t *command, int argc, char **argv);
/* Adds the `name = value` lines of a file; the command line's own flags win over them. */
int args_read_file(args_t *args, const char *path);
void args_free(args_t *args);
/* A command that parses its own arguments adds each flag, with line 0, and then checks the values that are paths. Both
 * functions return 0, or print an error and return EXIT_USAGE. */
int args_add(args_t *args, const flag_t *flag, const char *value, unsigned line);
int args_check_paths(const args_t *args);
/* Replaces all values of the flag with this name. The caller keeps the strings. Returns the same as args_add. */
int args_replace(args_t *args, const char *name, const char *const *values, size_t count);

/* Returns the next flag at or after *position whose value a later one on the command line replaces, or NULL. */
const flag_t *args_find_repeated(const args_t *args, size_t *position);

bool args_has(const args_t *args, const char *name);
const char *args_value(const args_t *args, const char *name, const char *otherwise); /* the last one given */
size_t args_values(const args_t *args, const char *name, const char **out, size_t max);
/* Returns 0, or prints what is wrong and returns EXIT_USAGE. If the flag was not given, *out keeps its value. */
int args_number(const args_t *args, const char *name, uint64_t least, uint64_t most, uint64_t *out);
/* The same for a time: seconds, or 500ms, 30m, 12h. A default in the table of flags applies. */
int args_time(const args_t *args, const char *name, uint64_t least_ms, uint64_t most_ms, uint64_t *ms);
/* These two functions use the default and the range from the table of flags. The first one may return NULL. */
const char *args_setting(const args_t *args, const char *name);
int args_setting_number(const args_t *args, const char *name, uint64_t *out);

/* One line on standard error: "datacake NAME: ...". Returns status. */
int fail(const args_t *args, int status, const char *format, ...) __attribute__((format(printf, 3, 4)));

/* To be called after a write to standard output has failed. If it is a pipe whose reader has gone (| head), this ends
 * the process by SIGPIPE, as other programs end there. Otherwise it returns. */
void end_without_reader(void);

#define FLAG_HELP_MAX 800u
/* Writes the whole description of a flag, which includes its default, its range and its other names. */
void flag_describe(const flag_t *flag, char out[FLAG_HELP_MAX]);
void command_help(const command_t *command);

extern const flag_t no_flags[];

extern const command_t serve_command, put_command, expire_command, drop_command, get_command, del_command, ls_command,
    keyspaces_command, import_command, export_command, members_command, status_command, watch_command, verify_command,
    forget_command, demo_command, bench_command, sim_command, keygen_command, backup_command, restore_command,
    count_command, user_command, register_command, lock_command, acceptors_command, groups_command, manual_command,
    migrate_command, doctor_command, wait_command, replicas_command, recover_command;

extern const command_t redis_command;
extern const command_t convert_command, shards_command, keyspace_command, config_command;

extern const command_t *const commands[]; /* ends with NULL */
extern const char exit_status_help[];

#endif
