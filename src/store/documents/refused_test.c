/* A disk that is full now and then, while a replica is away, so that no actor can be retired. What it refuses must not
 * make the context grow: after 65,600 refused batches a store could not be opened any more. */
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/store.h"

#define REFUSED 3000

static uint32_t count_actors(const cluster_t *cluster)
{
    const cake__held_t *keyspace =
        cake__map_get(&cluster->members[1].store->documents->keyspaces, cake__slice_str("ks"));
    return cake__keyspace_context(keyspace)->count;
}

/* Member 1 runs alone. Every second write is refused. */
static void refuse_every_second(uint32_t hidden_flags, uint32_t actors_max)
{
    cluster_t cluster = {0};
    refusing_t own = {0};
    cluster_open(&cluster, 2, 302, NULL);
    assert_int_equal(put_text(&cluster, 1, "a", "0", CAKE_ALL), 0);
    cluster_crash(&cluster, 2);
    cluster_crash(&cluster, 1);
    refuse_documents(cluster.members[1].storage, &own, 0);
    own.ops.flags &= ~hidden_flags;
    cluster_start(&cluster, 1);
    for (int i = 0; i < REFUSED; i++) {
        own.err = CAKE_ENOSPC;
        assert_int_equal(put_text(&cluster, 1, "a", "1", CAKE_NONE), CAKE_ENOSPC);
        own.err = 0;
        assert_int_equal(put_text(&cluster, 1, "a", "2", CAKE_NONE), 0);
    }
    assert_in_range(count_actors(&cluster), 1, actors_max);
    cluster_start(&cluster, 2);
    cluster_wait(&cluster, cluster_has_joined, 20000);
    cluster_wait(&cluster, cluster_is_equal, 20000);
    assert_text(&cluster, 2, "a", "2");
    cluster_close(&cluster);
}

static void refused_batches_leave_nothing_in_the_context(void **state)
{
    (void)state;
    refuse_every_second(0, 3);
}

/* A batch that may have been sent while the disk was busy with it costs an actor. With many of them, none is sent. */
static void those_that_were_sent_ahead_leave_few_actors(void **state)
{
    (void)state;
    refuse_every_second(CAKE_STORAGE_INLINE, CAKE__CROWDED_ACTORS + 4);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(refused_batches_leave_nothing_in_the_context),
        cmocka_unit_test(those_that_were_sent_ahead_leave_few_actors),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
