/* discard.c empties the local copy of a keyspace in memory. The struct of the keyspace stays, because the queues of
 * expiries and leases may still point to it. Their entries find no record afterward, and are dropped. */
#include <stdio.h>

#include "store/documents/clearing.h"
#include "store/documents/gaps.h"
#include "store/documents/hooks.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/lease.h"
#include "store/documents/settled.h"
#include "hlc/classes.h"

void cake__keyspace_erasing_metas(const cake__held_t *keyspace, cake__keyspace_metas_t *out)
{
    static const char *const prefixes[CAKE_COUNT_OF(out->writes)] = {
        CAKE__ERASING_META, CAKE__KEYSPACE_META, CAKE__LATER_META, CAKE__RETIRED_ACTORS_META, CAKE__SUMS_META};
    for (size_t i = 0; i < CAKE_COUNT_OF(prefixes); i++) {
        (void)snprintf(out->names[i], sizeof out->names[i], "%s%s", prefixes[i], keyspace->name);
        out->writes[i] = (cake_meta_write_t){.name = cake__slice_str(out->names[i])};
    }
    out->writes[0].value = cake__slice_str("1");
}

bool cake__keyspace_is_idle(const cake__held_t *keyspace)
{
    bool is_idle = keyspace->change == NULL && keyspace->blocked == NULL && keyspace->pull == NULL &&
                   keyspace->serving_count == 0 && keyspace->sweeps_ended == keyspace->sweeps_begun &&
                   cake__list_is_empty(&keyspace->writes) && cake__list_is_empty(&keyspace->key_reads);
    CAKE_LIST_FOR_EACH(link, &keyspace->lane->tasks)
    {
        is_idle &= CAKE_CONTAINER_OF(link, cake__task_t, link)->keyspace != keyspace;
    }
    return is_idle;
}

/* The new set has a new actor, because the other replicas know the dots of the old one. */
int cake__keyspace_discard(cake__held_t *keyspace)
{
    cake_store_t *store = keyspace->store;
    const uint64_t actor = cake__actor_of(cake__draw_u64(store->env), cake_node_id(store->node));
    cake_orswot_t *empty;
    const int err = cake__keyspace_make_set(keyspace, actor, false, &empty);
    if (err != 0)
        return err;
    keyspace->store->hooks->on_discarded(keyspace);
    cake__settled_free(keyspace);
    cake__gaps_free(keyspace);
    cake__leases_forget_copies(keyspace);
    cake__keyspace_forget_all_acked(keyspace);
    cake_orswot_free(keyspace->set);
    keyspace->set = empty;
    keyspace->actor = actor;
    keyspace->settled = NULL;
    keyspace->is_erasing = true;
    keyspace->losses++;
    cake__list_remove(&keyspace->clearing_link);
    __atomic_store_n(&keyspace->cleared_below, 0, __ATOMIC_RELEASE);
    cake__keyspace_committed(keyspace);
    return 0;
}
