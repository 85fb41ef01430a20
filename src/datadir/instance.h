/* instance.h has the private members of an instance. */
#ifndef CAKE_DATADIR_INSTANCE_H
#define CAKE_DATADIR_INSTANCE_H

#include <datacake/instance.h>

#include "cluster/outcome.h"
#include "datadir/datadir.h"
#include "datadir/follower.h"

/* The data directory records this name of a backend if the program opens the backend of the store. */
#define CAKE__CUSTOM_BACKEND "custom"

typedef struct cake__instance {
    cake_instance_t parts; /* This member is first, so that the program's pointer leads to the struct. */
    bool has_directory;
    cake__datadir_t directory;
    cake_log_t log; /* The backends use this copy of the node's hook. */
    cake__settings_follower_t follower;
} cake__instance_t;

#endif
