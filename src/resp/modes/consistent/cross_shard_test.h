/* This header runs scripts across three shards. Node 1 has the client, and the shard of node 2 is the host. */
#ifndef CAKE_RESP_MODES_CONSISTENT_CROSS_SHARD_TEST_H
#define CAKE_RESP_MODES_CONSISTENT_CROSS_SHARD_TEST_H

#include "resp/modes/consistent/routes_test.h"
#include "resp/modes/consistent/routing/route_parts.h"
#include "store/frontend.h"

typedef struct {
    site_t site;
    test_key_t own, far, other; /* The first key is on the host, and the others are on the shard of node 3. */
    unsigned rounds;            /* The latest pipeline has needed this many rounds. */
    size_t transcript_len;      /* This is the size of its largest transcript. */
    unsigned wasted_prepares;
} fixture_t;

static inline void open_fixture(fixture_t *fixture)
{
    site_t *site = &fixture->site;
    open_shards(site);
    (void)call_shard(site, &consistent_of(site, 1)->home, (cake__envelope_t){CAKE__VERB_PAUSE, .is_paused = 1}, "");
    fixture->own = key_on(site, 2, 0);
    fixture->far = key_on(site, 3, 1);
    fixture->other = key_on(site, 3, 2);
}

/* The script gets the three keys in ARGV, and declares only the first one. It may call R for redis.call. */
static inline void queue_script(const fixture_t *fixture, test_pipeline_t *pipeline, const char *script)
{
    queue_command(pipeline, "EVAL \"local R,own,far,other=redis.call,unpack(ARGV) %s\" 1 %s %s %s %s", script,
                  fixture->own.text, fixture->own.text, fixture->far.text, fixture->other.text);
}

static inline test_pipeline_t *start_script(const fixture_t *fixture, const char *script)
{
    test_pipeline_t *pipeline = new_pipeline(&fixture->site);
    queue_script(fixture, pipeline, script);
    start_pipeline(pipeline);
    return pipeline;
}

static inline void finish(fixture_t *fixture, test_pipeline_t *pipeline, const char *replies)
{
    fixture->rounds = 0;
    fixture->transcript_len = 0;
    while (!pipeline->is_done) {
        if (pipeline->route != NULL) {
            fixture->rounds = pipeline->route->hosting.rounds;
            fixture->wasted_prepares = pipeline->route->hosting.wasted_prepares;
            fixture->transcript_len = cake__max_u64(fixture->transcript_len, pipeline->route->hosting.transcript.len);
        }
        wait_ms(&fixture->site.test, 1);
    }
    assert_replies(&fixture->site, pipeline, replies);
}

static inline void assert_script(fixture_t *fixture, const char *script, const char *reply)
{
    finish(fixture, start_script(fixture, script), reply);
}

/* Returns when the results of the owners are on their way to the host. */
static inline void await_transcript(fixture_t *fixture, const test_pipeline_t *pipeline)
{
    while (pipeline->route == NULL || pipeline->route->hosting.transcript.len == 0)
        wait_ms(&fixture->site.test, 1);
}

typedef struct {
    char command[64];
    test_envelope_t call;
    cake_post_t post;
} direct_write_t;

/* Starts a write on the leader of a shard, without a network hop, so that the write can run between two
 * rounds of a script. */
static inline void start_direct_write(fixture_t *fixture, direct_write_t *write, int id, const char *name,
                                      test_key_t key)
{
    (void)snprintf(write->command, sizeof write->command, "%s %s\r\n", name, key.text);
    write->call = (test_envelope_t){shard_led_by(&fixture->site, id, id), {CAKE__VERB_RUN}, write->command};
    write->post = (cake_post_t){.fn = post_envelope, .arg = &write->call};
    cake_env_t *env = write->call.shard->consistent->store->env;
    env->ops->post(env, &write->post);
}

static inline cake__shard_state_t *state_on(const fixture_t *fixture, int id)
{
    return &shard_led_by(&fixture->site, id, id)->runner->shard_state;
}

static inline void close_fixture(fixture_t *fixture)
{
    wait_ms(&fixture->site.test, 90);
    for (int id = 1; id <= NODES; id++) {
        assert_true(cake__list_is_empty(&state_on(fixture, id)->prepared));
        assert_true(cake__list_is_empty(&state_on(fixture, id)->claims.list));
    }
    test_close(&fixture->site.test);
}

#endif
