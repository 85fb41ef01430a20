/* scene_test.h: nodes that answer clients, with their storages on the loop or, as on a disk, on another thread. */
#ifndef CAKE_RESP_SCENE_TEST_H
#define CAKE_RESP_SCENE_TEST_H

#include <stdlib.h>

#include "resp/clients_test.h"

#define OK     "+OK\r\n"
#define QUEUED "+QUEUED\r\n"
#define NIL    "$-1\r\n"

typedef struct scene {
    bool is_on_disk;
    cluster_t cluster;
    refusing_t storages[CLUSTER_MAX + 1];
    cake_redis_options_t options;
    cake_redis_t *redis[CLUSTER_MAX + 1];
    client_t clients[16];
    size_t client_count;
} scene_t;

static inline int make_scene(void **state)
{
    scene_t *scene = calloc(1, sizeof *scene);
    scene->is_on_disk = *state != NULL;
    scene->options.size = sizeof scene->options;
    *state = scene;
    return 0;
}

static inline void scene_prepare(scene_t *scene, int count)
{
    cluster_make_new(&scene->cluster, count, 1);
    for (int id = 1; id <= count; id++) {
        refuse_documents(scene->cluster.members[id].storage, &scene->storages[id], 0);
        if (scene->is_on_disk)
            scene->storages[id].ops.flags &= ~(unsigned)CAKE_STORAGE_INLINE;
    }
    scene->cluster.members[1].has_no_seeds = count == 1;
}

static inline void scene_start(scene_t *scene, int id)
{
    cluster_start(&scene->cluster, id);
    scene->redis[id] = cluster_answer_with(&scene->cluster, id, scene->options);
}

static inline scene_t *scene_open(void **state, int count)
{
    scene_t *scene = *state;
    scene_prepare(scene, count);
    for (int id = 1; id <= count; id++)
        scene_start(scene, id);
    cluster_wait(&scene->cluster, cluster_has_joined, 60000);
    cluster_wait(&scene->cluster, cluster_takes_levels, 60000);
    return scene;
}

static inline client_t *scene_client(scene_t *scene, int id)
{
    assert_true(scene->client_count < CAKE_COUNT_OF(scene->clients));
    client_open(&scene->clients[scene->client_count], &scene->cluster, id);
    return &scene->clients[scene->client_count++];
}

static inline cake__resp_server_t *scene_server(scene_t *scene, int id)
{
    return (cake__resp_server_t *)scene->redis[id];
}

static inline void scene_pass(scene_t *scene, uint64_t ms)
{
    cake__world_run_for(scene->cluster.world, ms * CAKE_NS_PER_MS);
}

/* The nodes stop while their clients are there. */
static inline int end_scene(void **state)
{
    scene_t *scene = *state;
    for (int id = 1; id <= scene->cluster.count; id++)
        if (scene->cluster.members[id].node != NULL)
            cluster_stop(&scene->cluster, id);
    for (size_t i = 0; i < scene->client_count; i++)
        client_close(&scene->clients[i]);
    cluster_close(&scene->cluster);
    free(scene);
    return 0;
}

static inline void say(client_t *client, const char *lines)
{
    client_send(client, cake__slice_str(lines));
}

static inline void say_often(client_t *client, const char *lines, size_t count)
{
    cake__buf_t text;
    cake__buf_init(&text, &cake__libc_alloc);
    for (size_t i = 0; i < count; i++)
        cake__put_bytes(&text, lines, strlen(lines));
    client_send(client, cake__buf_slice(&text));
    cake__buf_free(&text);
}

/* What comes next, and what has come since the last answer, is this. */
static inline void assert_heard(client_t *client, const char *text)
{
    client->awaits = strlen(text);
    (void)client_wait(client, client_is_answered);
    cake__put_u8(&client->in, 0);
    assert_string_equal(client->in.data, text);
    cake__buf_clear(&client->in);
}

static inline bool has_line(void *arg)
{
    const client_t *client = arg;
    return client->is_closed || (client->in.len > 0 && client->in.data[client->in.len - 1] == '\n');
}

static inline void assert_contains(client_t *client, const char *line, const char *part)
{
    say(client, line);
    say(client, "\r\n");
    assert_true(client_wait(client, has_line));
    cake__world_run_for(client->cluster->world, 10 * CAKE_NS_PER_MS);
    cake__put_u8(&client->in, 0);
    if (strstr((const char *)client->in.data, part) == NULL)
        fail_msg("%s gets %s, without %s", line, client->in.data, part);
    cake__buf_clear(&client->in);
}

#define IN_MEMORY(test) cmocka_unit_test_setup_teardown(test, make_scene, end_scene)
#define ON_DISK(test)   ((struct CMUnitTest){#test " on disk", test, make_scene, end_scene, (void *)1})
#define ON_BOTH(test)   IN_MEMORY(test), ON_DISK(test)

#endif
