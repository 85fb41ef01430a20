/* prefetch.c loads the state of several groups into the CPU cache concurrently. With many busy groups, most of the time
 * of a message is otherwise spent on cache misses that occur one after another. Each loop below follows the pointers
 * that the previous loop has loaded. */
#include "group/replica.h"

#define LINE_BYTES 64u

static void prefetch_bytes(const void *data, size_t len)
{
    for (size_t at = 0; data != NULL && at < len; at += LINE_BYTES)
        __builtin_prefetch((const char *)data + at);
}

static void prefetch_parts(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const uint64_t first = cake__max_u64(raft->log.base + 1, replica->applied);
    if (first <= raft->log.last)
        prefetch_bytes(cake__raft_log_at(&raft->log, first), 4 * sizeof(cake__raft_entry_t));
    prefetch_bytes(raft->leading, sizeof(cake__raft_leading_t) + raft->config.count * sizeof(cake__raft_progress_t));
    if (replica->phase == CAKE__MACHINE_IDLE) {
        __builtin_prefetch(replica->machine.sessions);
        __builtin_prefetch(replica->machine.state);
    }
}

void cake__groups_prefetch(cake_group_t *const *groups, size_t count)
{
    for (size_t i = 0; i < count; i++)
        prefetch_bytes(groups[i], offsetof(cake_group_t, link));
    for (size_t i = 0; i < count; i++) {
        prefetch_bytes(groups[i]->replica, sizeof(cake__group_replica_t));
        prefetch_bytes(groups[i]->client.calls, 2 * sizeof(cake__group_queue_t));
    }
    for (size_t i = 0; i < count; i++) {
        if (groups[i]->replica != NULL)
            prefetch_parts(groups[i]->replica);
    }
    for (size_t i = 0; i < count; i++) {
        const cake__group_replica_t *replica = groups[i]->replica;
        if (replica != NULL && replica->applied >= replica->raft.log.base && replica->applied < replica->raft.log.last)
            __builtin_prefetch(cake__raft_log_at(&replica->raft.log, replica->applied + 1)->data.data);
    }
}

size_t cake__groups_prefetch_list(cake__list_t *list, size_t link_offset)
{
    cake_group_t *groups[CAKE__GROUP_PREFETCH];
    size_t count = 0;
    for (cake__list_t *link = list->next; link != list && count < CAKE__GROUP_PREFETCH; link = link->next)
        groups[count++] = (void *)((char *)link - link_offset);
    if (count > 1)
        cake__groups_prefetch(groups, count);
    return count;
}
