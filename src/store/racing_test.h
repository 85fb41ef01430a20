/* racing_test.h: for tests: something happens in the middle of a blocking call, as if the calling thread lost its
 * processor on one of its ways to the loop. */
#ifndef CAKE_STORE_RACING_TEST_H
#define CAKE_STORE_RACING_TEST_H

#include "store/cluster_test.h"

typedef struct racing {
    cake_env_ops_t ops; /* first: env->ops leads back to the struct */
    const cake_env_ops_t *inner;
    cake_env_t *env;
    cluster_t *cluster;
    void (*happen)(cluster_t *cluster);
    int turns; /* until then */
} racing_t;

static inline bool racing_on_loop(cake_env_t *env)
{
    racing_t *racing = (racing_t *)(uintptr_t)env->ops;
    if (!racing->inner->on_loop(env) && --racing->turns == 0)
        racing->happen(racing->cluster);
    return racing->inner->on_loop(env);
}

/* For a call on node 1. Turns count from 1. */
static inline void racing_begin(racing_t *racing, cluster_t *cluster, int turn, void (*happen)(cluster_t *cluster))
{
    cake_env_t *env = cake__host_env(cluster->members[1].host);
    *racing = (racing_t){*env->ops, env->ops, env, cluster, happen, turn};
    racing->ops.on_loop = racing_on_loop;
    env->ops = &racing->ops;
}

/* False: the call had fewer turns, and nothing has happened. */
static inline bool racing_end(racing_t *racing)
{
    racing->env->ops = racing->inner;
    return racing->turns <= 0;
}

#endif
