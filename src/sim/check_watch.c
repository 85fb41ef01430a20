/* Checker "watch": a watch that begins with its store hears of every change once, in the order in which changes were
 * applied. So the stamps of each key grow, and the last one told is the last one written. In a
 * sharded keyspace, such a watch may miss or repeat changes, so only followers.c checks the order there. */
#include "sim/workloads/store_shards.h"

void cake__check_change(cake__trial_node_t *node, const cake_change_t *change)
{
    cake__trial_t *trial = node->trial;
    uint32_t keyspace, key, number, item;
    trial->result->changes_told++;
    const cake_slice_t name = cake__slice_str(change->keyspace);
    if (trial->shards != NULL ? cake__is_of_kinds(name) || cake__is_of_redis(name) : cake__is_foreign(trial, name))
        return;
    if (strcmp(change->keyspace, CAKE__COPY_KEYSPACE) == 0)
        return;
    if (!cake__keyspace_parse(trial, name, &keyspace) || !cake__key_parse(trial, change->key, &key) ||
        key >= trial->plan.keys) {
        cake__violation(trial, "watch", "the watch on node %u reported a key that was never written", node->id);
        return;
    }
    cake_hlc_t *told = &node->told[(size_t)keyspace * trial->plan.keys + key];
    if (change->timestamp < *told && trial->shards == NULL)
        cake__violation(trial, "watch", "the watch on node %u reported timestamp %llx after %llx", node->id,
                        (unsigned long long)change->timestamp, (unsigned long long)*told);
    if (!change->is_delete && !cake__value_parse(change->value, &number, &item))
        cake__violation(trial, "watch", "the watch on node %u reported a value that was never written", node->id);
    *told = change->timestamp;
}

void cake__check_told(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->node_count && trial->shards == NULL; i++) {
        const cake__trial_node_t *node = trial->nodes[i];
        for (size_t at = 0; at < (size_t)trial->plan.keyspaces * trial->plan.keys; at++) {
            if (node->told[at] < node->written[at])
                cake__violation(trial, "watch",
                                "node %u wrote timestamp %llx for key %zu, but its watch last reported %llx", node->id,
                                (unsigned long long)node->written[at], at, (unsigned long long)node->told[at]);
        }
    }
}
