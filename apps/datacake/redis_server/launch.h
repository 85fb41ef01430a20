/* launch.h declares the state of `datacake redis`, which translates the settings of a Redis server into flags of
 * `datacake serve` and then runs that server. A flag of `serve` that the user has given always wins.
 *
 *   command.c   reads the arguments, and runs the server     network.c   chooses the addresses
 *   users.c     translates passwords and users               identity.c  chooses the directory and the node ID
 *   settings.c  translates the other settings */
#ifndef DATACAKE_APP_REDIS_LAUNCH_H
#define DATACAKE_APP_REDIS_LAUNCH_H

#include "redis_server/conf.h"
#include "server/front.h"
#include "command.h"

typedef struct launch {
    args_t args; /* These are the flags for `serve`. */
    redis_conf_t conf;
    server_front_t front;
    char *owned[ARGS_VALUES_MAX]; /* launch_keep has returned these strings. */
    size_t owned_count;
    int status;  /* launch_add has failed with this exit status, or the status is 0. */
    bool is_new; /* The data directory has no data yet. */
} launch_t;

/* The next four functions print a failure, and keep it in launch->status. */

/* Returns a string that lives as long as the launch, or NULL after a failure. */
const char *launch_keep(launch_t *launch, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Returns such a string with the path that a setting names, or NULL if the setting is missing. */
const char *launch_path(launch_t *launch, setting_t setting);
/* Adds a flag of `serve`. */
void launch_add(launch_t *launch, const char *name, const char *format, ...) __attribute__((format(printf, 3, 4)));
/* Adds the flag unless the user has given it. */
void launch_default(launch_t *launch, const char *name, const char *format, ...) __attribute__((format(printf, 3, 4)));

/* Returns whether the directive cluster-enabled is yes. */
bool launch_is_cluster_enabled(const launch_t *launch);
/* Returns whether the traffic between nodes is authenticated. */
bool launch_has_cluster_key(const launch_t *launch);

/* These steps run in this order. Each step returns 0, or prints an error and returns the exit status. */
int launch_choose_directory(launch_t *launch);
int launch_translate_settings(launch_t *launch);
int launch_translate_users(launch_t *launch);
int launch_choose_addresses(launch_t *launch);
int launch_choose_id(launch_t *launch);

/* launch_choose_addresses calls this function once it has chosen the seeds and the Redis port. */
int launch_protect_other_ports(launch_t *launch);

/* Discards the data directory of a new node whose ID was already in use, and chooses a random ID. */
int launch_change_id(launch_t *launch);

#endif
