/* stall_test.h: stops node 1 of a scene in the middle of a write or a script. */
#ifndef CAKE_RESP_STALL_TEST_H
#define CAKE_RESP_STALL_TEST_H

#include "resp/server/scene_test.h"
#include "store/documents/lane.h"

#define LONG_LOOP "for i = 1, 3e7 do end "

static inline bool is_writing(void *server)
{
    return ((cake__resp_server_t *)server)->context.phase.is_writing;
}

static inline bool is_on_script_thread(void *server)
{
    return ((cake__resp_server_t *)server)->context.phase.is_on_script_thread;
}

static inline void run_until(scene_t *scene, bool (*done)(void *server))
{
    cake__world_t *world = scene->cluster.world;
    assert_true(cake__world_run_until(world, done, scene->redis[1], cake__world_now_ns(world) + 10 * SECOND_NS));
}

static inline int release_lane(void *arg)
{
    cake_store_t *store = arg;
    store->lanes->all[0].is_busy = false;
    cake__list_push_back(&store->lanes->ready, &store->lanes->all[0].ready_link);
    store->env->ops->defer(store->env, &store->lanes->drain);
    return 0;
}

static inline void resume_write(scene_t *scene)
{
    cake_store_t *store = scene->cluster.members[1].store;
    assert_int_equal(cake__run_on_loop(store->env, release_lane, store), 0);
}

/* The store starts no batch while its lane is busy, which is how a slow fsync looks to the Redis port. */
static inline void stall_write(scene_t *scene, client_t *writer, const char *commands)
{
    scene_pass(scene, 100);
    scene->cluster.members[1].store->lanes->all[0].is_busy = true;
    say(writer, commands);
    run_until(scene, is_writing);
}

static inline bool is_script_running(void *server)
{
    return is_on_script_thread(server) && ((cake__resp_server_t *)server)->context.phase.is_reading;
}

#endif
