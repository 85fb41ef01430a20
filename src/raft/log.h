/* log.h: the entries that a member holds in memory.
 *
 *      compacted      | on disk           | being written      | only in memory
 *      ---------- base ------------ stable ------------ written ---------------- last
 *
 * Invariant: base <= stable <= written <= last. Indexes start at 1. A snapshot covers all compacted entries.
 *
 * The host may *evict* the data of a stable command, which keeps only its length. The core sends an evicted entry only
 * after the host has restored it. */
#ifndef CAKE_RAFT_LOG_H
#define CAKE_RAFT_LOG_H

#include "base/base.h"

typedef enum cake__raft_entry_kind {
    CAKE__RAFT_NOOP,    /* A leader starts its term with this empty entry. */
    CAKE__RAFT_COMMAND, /* The data is for the state machine. */
    CAKE__RAFT_CONFIG,  /* The data is an encoded configuration. */
} cake__raft_entry_kind_t;

typedef struct cake__raft_entry {
    uint64_t term;
    cake__raft_entry_kind_t kind;
    bool is_given; /* The data is an allocation, which the log takes over instead of copying it. */
    cake_slice_t data;
    uint64_t end_bytes; /* The log sets this member to the total size of all entries up to and including this one. */
    uint64_t row;       /* The host may record here where it has stored the entry. */
} cake__raft_entry_t;

typedef struct cake__raft_log {
    const cake_alloc_t *alloc;
    cake__raft_entry_t *entries; /* entries[0] has the index base + 1. The log owns the data of its entries. */
    size_t capacity;
    uint64_t base;
    uint64_t base_term;
    uint64_t base_bytes;
    uint64_t stable;
    uint64_t written;
    uint64_t last;
} cake__raft_log_t;

static inline cake__raft_entry_t *cake__raft_log_at(const cake__raft_log_t *log, uint64_t index)
{
    CAKE_ASSERT(index > log->base && index <= log->last);
    return &log->entries[index - log->base - 1];
}

static inline bool cake__raft_is_evicted(const cake__raft_entry_t *entry)
{
    return entry->data.data == NULL && entry->data.len > 0;
}

/* The index must be between base and last. */
static inline uint64_t cake__raft_log_term(const cake__raft_log_t *log, uint64_t index)
{
    return index == log->base ? log->base_term : cake__raft_log_at(log, index)->term;
}

static inline bool cake__raft_log_contains(const cake__raft_log_t *log, uint64_t index, uint64_t term)
{
    return index >= log->base && index <= log->last && cake__raft_log_term(log, index) == term;
}

/* Returns the size of the entries in the range (after, until], even if they are evicted. Compacted entries count as
 * 0. */
uint64_t cake__raft_log_bytes(const cake__raft_log_t *log, uint64_t after, uint64_t until);
/* Returns how many entries that follow `after` fit into both limits. The first entry may exceed max_bytes. The count
 * ends before an evicted entry. */
size_t cake__raft_log_fit(const cake__raft_log_t *log, uint64_t after, size_t max_count, uint64_t max_bytes);
/* Returns the greatest index, up to `index`, at which this log could match a log that has `term` at `index`. */
uint64_t cake__raft_log_find_match(const cake__raft_log_t *log, uint64_t index, uint64_t term);

/* Stores a copy of the entry at an index in the range (base, last + 1], and discards the previous entries from that
 * index on. Returns 0, or CAKE_ENOMEM without any change. */
int cake__raft_log_put(cake__raft_log_t *log, uint64_t index, const cake__raft_entry_t *entry);
void cake__raft_log_evict(cake__raft_log_t *log, uint64_t index);
/* Gives an evicted entry a copy of the data of `stored`. Returns false if the entries differ or there is no memory. */
bool cake__raft_log_restore(cake__raft_log_t *log, uint64_t index, const cake__raft_entry_t *stored);
/* Discards the entries up to and including the index. */
void cake__raft_log_compact(cake__raft_log_t *log, uint64_t index);
/* Frees all entries, and lets the log continue after the given position. */
void cake__raft_log_reset(cake__raft_log_t *log, uint64_t index, uint64_t term);

#endif
