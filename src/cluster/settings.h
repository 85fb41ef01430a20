/* settings.h has the form of cake__cluster_settings_write (for_server.h) that does not block. The simulator needs that
 * form, because it cannot crash a node on which a thread is waiting. */
#ifndef CAKE_CLUSTER_SETTINGS_H
#define CAKE_CLUSTER_SETTINGS_H

#include "cluster/config_replica.h"
#include "cluster/for_server.h"
#include "store/frontend.h"

typedef struct cake__settings_write cake__settings_write_t;

/* The caller sets the first three members and zeroes the others. The struct and the body must last until `done`. */
struct cake__settings_write {
    cake__cluster_settings_t *settings;
    cake__settings_copy_t next;
    void (*done)(cake__settings_write_t *write, int err);
    cake__config_change_t config;
    char lacking[CAKE__STORE_LACKING_TEXT]; /* After CAKE_EVERSION, this text names the node that is too old. */
};

/* Starts a write on the event loop thread. Returns CAKE_ECLOSED, or else 0 and later passes the result of
 * cake__cluster_settings_write to `done`. */
int cake__cluster_settings_start_write(cake__settings_write_t *write);

#endif
