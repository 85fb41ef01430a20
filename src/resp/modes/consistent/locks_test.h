/* This header locks a key of a sharded database, as a prepared transaction does. */
#ifndef CAKE_RESP_MODES_CONSISTENT_LOCKS_TEST_H
#define CAKE_RESP_MODES_CONSISTENT_LOCKS_TEST_H

#include "resp/modes/consistent/routes_test.h"

#define LOCK_ID 7u

/* The key stays locked for a minute, or until end_lock. Returns the version of its shard. */
static inline uint64_t lock_key(site_t *site, int id, test_key_t key)
{
    char command[64];
    (void)snprintf(command, sizeof command, "SET %s locked\r\n", key.text);
    const cake__shard_verdict_t verdict =
        call_shard(site, shard_led_by(site, id, 1),
                   (cake__envelope_t){CAKE__VERB_PREPARE, .id = LOCK_ID, .patience_ms = 60000}, command);
    assert_int_equal(verdict.refusal, CAKE__ACCEPTED);
    return verdict.version;
}

static inline uint64_t end_lock(site_t *site, int id, cake__shard_verb_t verb)
{
    return call_shard(site, shard_led_by(site, id, 1), (cake__envelope_t){verb, .id = LOCK_ID}, "").version;
}

#endif
