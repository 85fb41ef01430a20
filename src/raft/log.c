#include "raft/log.h"

static uint64_t bytes_until(const cake__raft_log_t *log, uint64_t index)
{
    return index <= log->base ? log->base_bytes : cake__raft_log_at(log, index)->end_bytes;
}

uint64_t cake__raft_log_bytes(const cake__raft_log_t *log, uint64_t after, uint64_t until)
{
    return until <= after ? 0 : bytes_until(log, until) - bytes_until(log, after);
}

size_t cake__raft_log_fit(const cake__raft_log_t *log, uint64_t after, size_t max_count, uint64_t max_bytes)
{
    size_t count = 0;
    while (count < max_count && after + count < log->last &&
           !cake__raft_is_evicted(cake__raft_log_at(log, after + count + 1)) &&
           (count == 0 || cake__raft_log_bytes(log, after, after + count + 1) <= max_bytes))
        count++;
    return count;
}

/* Terms never decrease along a log, so an entry with a greater term cannot match at or before `index`. */
uint64_t cake__raft_log_find_match(const cake__raft_log_t *log, uint64_t index, uint64_t term)
{
    index = cake__min_u64(index, log->last);
    while (index > 0 && index >= log->base && cake__raft_log_term(log, index) > term)
        index--;
    return index;
}

static void free_entries(cake__raft_log_t *log, uint64_t after, uint64_t until)
{
    for (uint64_t index = after + 1; index <= until; index++)
        cake__free(log->alloc, (void *)(uintptr_t)cake__raft_log_at(log, index)->data.data);
}

/* Most groups are idle and have a few entries, so the array starts small. */
static bool resize_entries(cake__raft_log_t *log)
{
    const size_t capacity = (size_t)(log->last - log->base) * 5 / 4 + 3;
    cake__raft_entry_t *entries = cake__realloc(log->alloc, log->entries, capacity * sizeof *entries);
    if (entries == NULL)
        return false;
    log->entries = entries;
    log->capacity = capacity;
    return true;
}

int cake__raft_log_put(cake__raft_log_t *log, uint64_t index, const cake__raft_entry_t *entry)
{
    CAKE_ASSERT(index > log->base && index <= log->last + 1);
    cake__raft_entry_t copy = *entry;
    if (index - log->base > log->capacity && !resize_entries(log))
        return CAKE_ENOMEM;
    if (!entry->is_given && !cake__raft_is_evicted(entry)) {
        copy.data.data = copy.data.len == 0 ? NULL : cake__memdup(log->alloc, copy.data.data, copy.data.len);
        if (cake__raft_is_evicted(&copy))
            return CAKE_ENOMEM;
    }
    copy.is_given = false;
    copy.end_bytes = bytes_until(log, index - 1) + sizeof copy + copy.data.len;
    free_entries(log, index - 1, log->last);
    log->stable = cake__min_u64(log->stable, index - 1);
    log->written = cake__min_u64(log->written, index - 1);
    log->last = index;
    *cake__raft_log_at(log, index) = copy;
    return 0;
}

void cake__raft_log_evict(cake__raft_log_t *log, uint64_t index)
{
    CAKE_ASSERT(index <= log->stable && cake__raft_log_at(log, index)->kind == CAKE__RAFT_COMMAND);
    free_entries(log, index - 1, index);
    cake__raft_log_at(log, index)->data.data = NULL;
}

bool cake__raft_log_restore(cake__raft_log_t *log, uint64_t index, const cake__raft_entry_t *stored)
{
    cake__raft_entry_t *entry = cake__raft_log_at(log, index);
    CAKE_ASSERT(cake__raft_is_evicted(entry));
    if (stored->term == entry->term && stored->data.len == entry->data.len)
        entry->data.data = cake__memdup(log->alloc, stored->data.data, stored->data.len);
    return entry->data.data != NULL;
}

void cake__raft_log_compact(cake__raft_log_t *log, uint64_t index)
{
    if (index <= log->base)
        return;
    const cake__raft_entry_t *newest = cake__raft_log_at(log, index);
    free_entries(log, log->base, index);
    log->base = index;
    log->base_term = newest->term;
    log->base_bytes = newest->end_bytes;
    memmove(log->entries, newest + 1, (size_t)(log->last - index) * sizeof *newest);
    (void)resize_entries(log); /* After a failure, the old array remains usable. */
}

void cake__raft_log_reset(cake__raft_log_t *log, uint64_t index, uint64_t term)
{
    free_entries(log, log->base, log->last);
    cake__free(log->alloc, log->entries);
    *log = (cake__raft_log_t){
        .alloc = log->alloc, .base = index, .base_term = term, .stable = index, .written = index, .last = index};
}
