/* setting_table.h lists the settings that the cluster can store, and merges their stored values into the flags.
 *
 * The list is derived from cake__flags. A stored value replaces the flag, and the code that reads the flag then
 * also checks and reads the stored value. The stored values are a JSON object whose members are strings. */
#ifndef DATACAKE_APP_SERVER_OPTIONS_SETTING_TABLE_H
#define DATACAKE_APP_SERVER_OPTIONS_SETTING_TABLE_H

#include "common/text.h"
#include "command.h"

#define SETTING_VALUE_MAX 1024u
#define SETTING_HIDDEN    "(hidden)"
/* This value is stored once a database has left the mode consistent. The group of those databases still exists, so the
 * nodes keep hosting it, with or without such a database. */
#define KEEPS_GROUPS "keeps-groups"

typedef struct cluster_setting {
    char name[32];
    cake__flag_kind_t kind;
    const flag_t *flag; /* The stored value replaces this flag. The pointer is NULL for the last three kinds. */
} cluster_setting_t;

/* Returns the list, which ends with an empty name. */
const cluster_setting_t *cluster_settings(void);
#define CLUSTER_SETTINGS_FOR_EACH(setting)                                                                             \
    for (const cluster_setting_t *setting = cluster_settings(); (setting)->name[0] != '\0'; (setting)++)

/* Returns NULL if no setting has the name. */
const cluster_setting_t *cluster_setting_find(const char *name);

/* Returns the number of the database that a setting of CAKE__FLAG_DATABASE describes. */
unsigned cluster_setting_db(const cluster_setting_t *setting);

/* Returns whether a node with these flags uses a setting that has a flag. The Redis settings need a Redis port. */
bool cluster_setting_applies(const cluster_setting_t *setting, const args_t *args);
/* Appends the value that the flags give such a setting. Returns false if the value is a default. */
bool cluster_setting_read(const cluster_setting_t *setting, const args_t *args, text_t *out);

/* These are the flags of a node, with the stored values in place of its own. */
typedef struct merged_flags {
    args_t args;
    json_t *strings; /* This array owns the values that `args` has gained. */
    bool keeps_groups;
    uint32_t stored_dbs; /* Bit N is set if the cluster stores the mode of database N. */
} merged_flags_t;

/* Reports an error through `fail`, with `message` as args_t.message, and returns the exit status. The result points
 * into the flags. Call merged_flags_free in any case. */
int merged_flags_init(merged_flags_t *merged, const args_t *flags, const json_t *stored, char *message);
void merged_flags_free(merged_flags_t *merged);

#endif
