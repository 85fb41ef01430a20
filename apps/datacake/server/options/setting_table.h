/* setting_table.h lists the settings that the cluster can store, and merges their stored values into the flags.
 *
 * Most settings are flags of `datacake serve`. A stored value replaces the flag, and the code that reads the flag then
 * also checks and reads the stored value. The stored values are a JSON object whose members are strings. */
#ifndef DATACAKE_APP_SERVER_OPTIONS_SETTING_TABLE_H
#define DATACAKE_APP_SERVER_OPTIONS_SETTING_TABLE_H

#include "command.h"
#include "common/text.h"

#define SETTING_VALUE_MAX 1024u
#define SETTING_HIDDEN    "(hidden)"
#define PASSWORD_SETTING  "requirepass"

typedef enum setting_kind {
    KIND_LIVE,             /* The flag changes while the node runs. */
    KIND_BACKUP,           /* The flag belongs to the backup schedule, which also changes while the node runs. */
    KIND_AT_START,         /* The flag changes at the next start of each node. */
    KIND_DATABASE,         /* The setting is one --redis-db. Only its option "sharded" changes while the node runs. */
    KIND_DATASET,          /* The consistent databases store the value, as they do for CONFIG SET. */
    KIND_PASSWORD,         /* The stored value is the sealed ring of passwords.h. */
    KIND_PREVIOUS_PASSWORD /* The setting is the other password of that ring, and exists only during a rotation. */
} setting_kind_t;

typedef struct cluster_setting {
    const char *name;
    setting_kind_t kind;
    const char *flag;     /* This pointer is NULL for the last three kinds. */
    const char *fallback; /* This value applies without the flag. */
} cluster_setting_t;

/* The last row has no name. */
extern const cluster_setting_t cluster_settings[];

/* Returns NULL if no setting has the name. */
const cluster_setting_t *cluster_setting_find(const char *name);

/* Returns whether a node with these flags uses a setting that has a flag. The Redis settings need a Redis port. */
bool cluster_setting_applies(const cluster_setting_t *setting, const args_t *args);
/* Appends the value that the flags give such a setting. Returns false if the value is a default. */
bool cluster_setting_read(const cluster_setting_t *setting, const args_t *args, text_t *out);

/* These are the flags of a node, with the stored values in place of its own. */
typedef struct merged_flags {
    args_t args;
    json_t *strings; /* This array owns the values that `args` has gained. */
} merged_flags_t;

/* Reports an error through `fail`, with `message` as args_t.message, and returns the exit status. The result points
 * into the flags. Call merged_flags_free in any case. */
int merged_flags_init(merged_flags_t *merged, const args_t *flags, const json_t *stored, char *message);
void merged_flags_free(merged_flags_t *merged);

#endif
