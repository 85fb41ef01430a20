/* copier.h copies the keys of a database that nobody else changes, and compares each page with its copy. */
#ifndef DATACAKE_APP_CONVERSION_COPIER_H
#define DATACAKE_APP_CONVERSION_COPIER_H

#include "conversion/room.h"

typedef struct copy_job {
    const key_source_t *source;
    port_t *target;
    bool is_to_consistent;
    bool keeps_existing;        /* A key that the target already has is not copied. The target must be consistent. */
    room_t room;                /* The copy fails before it exceeds this memory. */
    _Atomic uint64_t *progress; /* This variable follows `copied`, for other threads. */
    uint64_t copied;            /* copy_keys counts the keys in these two members. */
    uint64_t kept;
} copy_job_t;

/* Deletes the partial collection that an interrupted job with keeps_existing may have left. */
bool delete_draft(port_t *target);

/* Returns true only if the target has every key of the source. */
bool copy_keys(copy_job_t *job);

#endif
