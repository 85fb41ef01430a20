/* follower.h lets an instance follow the cluster settings. The follower is an extension of the node. It writes each new
 * copy to the data directory on a worker lane, applies the options (cake__flag_is_option), and then confirms
 * the copy. The other values only concern servers. */
#ifndef CAKE_DATADIR_FOLLOWER_H
#define CAKE_DATADIR_FOLLOWER_H

#include "base/bytes.h"
#include "datadir/settings_file.h"

/* This struct owns one revision of the stored values. The body is a JSON object, even for the revision 0. */
typedef struct cake__owned_settings {
    uint64_t revision;
    cake__buf_t body;
} cake__owned_settings_t;

/* Only the event loop thread changes a follower. The instance owns its memory. */
typedef struct cake__follower {
    cake__port_limits_t port_limits; /* The Redis port reads this member, which must be first. */
    cake_node_t *node;
    cake_store_t *store;
    const cake_log_t *log;
    const char *dir;                    /* The pointer is NULL without a data directory. */
    char key[CAKE__SETTINGS_KEY_TEXT];  /* A server has left this key in the file. */
    cake__cluster_options_t configured; /* The program has opened the parts with these options. */
    cake__cluster_settings_t *replica;
    cake_lane_t *lane; /* The lane opens with the first change. */
    cake_timer_t timer;

    /* While is_working is set, the lane owns the next three members. */
    cake__owned_settings_t next;
    cake__cluster_options_t options;
    int err;
    cake_work_t work;
    bool is_working;
    bool is_due;     /* The replica has a copy that is newer than `next`. */
    bool has_failed; /* The log has reported the failure of the previous attempt. */

    cake_event_fn stopped; /* This callback is set while the extension stops. */
    void *stopped_arg;
} cake__settings_follower_t;

/* This is a cake__settings_copy_fn that replaces a cake__owned_settings_t. Returns 0 or CAKE_ENOMEM. */
int cake__owned_settings_set(cake__settings_copy_t copy, void *owned);

/* Applies the copy in the data directory, and starts to follow the cluster. The caller has set node, store, log and
 * dir, and has zeroed the other members. Returns 0, or an error of the file or of the node. */
int cake__settings_follower_start(cake__settings_follower_t *follower);

#endif
