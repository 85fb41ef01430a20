/* for_server.h declares the table of settings. The server derives its flags, its help, its reading of a redis.conf, the
 * cluster settings, and their part of CONFIG from the table. Programs that embed the library use the same rows. */
#ifndef CAKE_DATADIR_SETTINGS_FOR_SERVER_H
#define CAKE_DATADIR_SETTINGS_FOR_SERVER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define CAKE__KEY_VARIABLE   "DATACAKE_CLUSTER_KEY"
#define CAKE__FLAG_RULE_TEXT 64u

/* This enum says whether the cluster can store a value in place of a flag, and how that value applies. */
typedef enum cake__flag_kind {
    CAKE__FLAG_NODE,             /* The flag belongs to one node, or to another command. */
    CAKE__FLAG_OPTION,           /* The flag is an option of the store, the registers or the groups. */
    CAKE__FLAG_PORT,             /* The flag is a limit of the Redis port. */
    CAKE__FLAG_BACKUP,           /* The flag belongs to the backup schedule. */
    CAKE__FLAG_PREFIXES,         /* The flag repeats. Its setting separates the prefixes with spaces. */
    CAKE__FLAG_DATABASE,         /* Each database has a setting. */
    CAKE__FLAG_DATASET,          /* The consistent databases store the value, as they do for CONFIG SET. */
    CAKE__FLAG_PASSWORD,         /* The setting has no flag. Its stored value has the encrypted passwords. */
    CAKE__FLAG_PREVIOUS_PASSWORD /* The setting is the older one of those passwords, during a rotation. */
} cake__flag_kind_t;

/* This enum says how a redis.conf spells the value of a flag. */
typedef enum cake__directive_form {
    CAKE__DIRECTIVE_OF_PORT, /* The Redis port reads the value, as for CONFIG SET. */
    CAKE__DIRECTIVE_WORD,
    CAKE__DIRECTIVE_NUMBER,
    CAKE__DIRECTIVE_BYTES, /* The directive counts bytes, and the flag counts MiB. */
    CAKE__DIRECTIVE_WORDS  /* The directive may be repeated, and its values are then concatenated. */
} cake__directive_form_t;

/* A flag: `--name value`, or `--name` alone if value is NULL. Tables of flags end with a NULL name.
 * Shells complete a value FILE or DIR. They also complete a list of choices such as "text or json", if the list is at
 * the start of the help text or follows its first colon. A configuration file may repeat a flag only if the help
 * text contains "Repeatable." */
typedef struct cake__flag {
    const char *name;
    const char *value;
    const char *help;
    /* The remaining members are optional, and the help shows them. */
    const char *fallback; /* This value applies if the flag is not given. */
    uint64_t least, most; /* The value is a number in this range, unless `most` is 0. */
    cake__flag_kind_t kind;
    const char *redis_names[2]; /* These directives of redis.conf, or names of CONFIG, configure the same thing. */
    cake__directive_form_t redis_form;
} cake__flag_t;

/* This table lists every flag of `datacake serve`. */
extern const cake__flag_t cake__flags[];

/* Both functions return NULL if no flag has the name. The second one searches the names that Redis uses. */
const cake__flag_t *cake__flag_find(const char *name);
const cake__flag_t *cake__flag_of_directive(const char *name);

/* Reads a number, which may have a unit that suits the name of its flag, as in 2G or 30m. Returns 0 or -1. */
int cake__flag_read_number(const char *name, const char *text, uint64_t least, uint64_t most, uint64_t *out);

struct cake__cluster_options;

/* Returns whether the flag, which may be NULL, is in cake__cluster_options_t. Instances follow such flags. */
static inline bool cake__flag_is_option(const cake__flag_t *flag)
{
    return flag != NULL && (flag->kind == CAKE__FLAG_OPTION || flag->kind == CAKE__FLAG_PORT);
}

/* Gives the options the value of a flag that cake__flag_is_option accepts. If the text is invalid, the function returns
 * false, and `rule` completes the sentence "The value must be". */
bool cake__flag_read_option(const cake__flag_t *flag, const char *text, struct cake__cluster_options *options,
                            char rule[CAKE__FLAG_RULE_TEXT]);
/* Writes the value that the options have for such a flag. */
void cake__flag_format_option(const cake__flag_t *flag, const struct cake__cluster_options *options,
                              char out[CAKE__FLAG_RULE_TEXT]);

#endif
