/* watches.c decides whether the keys of WATCH have changed. A watch is a version of the dataset that had the key. */
#include "resp/modes/consistent/leader/runner.h"

/* A version outside the current history belongs to commands that a rescue or a deletion of the group has lost. */
cake__change_verdict_t cake__watch_check(cake__runner_t *runner, const cake__key_read_t *watch)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__dataset_t *dataset = runner->direct.dataset;
    runner->direct.db = watch->db;
    if (shard_state->host.is_active && !cake__shard_state_owns(shard_state, watch->db, cake__bucket_of(watch->key)))
        return cake__host_check_watch(runner, watch);
    /* The lookup deletes an expired key, and the journal gets that deletion only at the end of the unit. */
    const cake__object_t *stored = cake__dataset_find(dataset, watch->db, watch->key);
    const bool was_created = !watch->exists && stored != NULL && stored->version > watch->version;
    const bool exists = cake__direct_peek(&runner->context.txn, watch->key) != NULL;
    if (exists != watch->exists)
        return CAKE__KEY_CHANGED;
    if (watch->version < runner->first_version || watch->version > dataset->version)
        return CAKE__KEY_MAY_HAVE_CHANGED;
    if (was_created)
        return CAKE__KEY_CHANGED;
    const cake__change_verdict_t change =
        cake__dataset_change_since(dataset, watch->db, watch->key, watch->version, exists);
    const bool lacks_deletions = !exists && watch->version < shard_state->stored.horizons[watch->db];
    return lacks_deletions ? CAKE__KEY_MAY_HAVE_CHANGED : change;
}

cake__change_verdict_t cake__watches_check(cake__runner_t *runner, cake_slice_t watches)
{
    cake__reader_t reader = cake__reader(watches.data, watches.len);
    cake__change_verdict_t result = CAKE__KEY_UNCHANGED;
    for (cake__key_read_t watch; cake__key_read_decode(&reader, &watch);) {
        const cake__change_verdict_t change = cake__watch_check(runner, &watch);
        result = change > result ? change : result;
    }
    runner->direct.db = runner->session.state.db;
    return result;
}
