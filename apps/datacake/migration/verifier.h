/* verifier.h compares the target with the source at checkpoints, and copies the keys that differ or are dirty.
 *
 * A *pass* scans each database twice. The scan of the source finds keys that are missing or different in the target,
 * and the scan of the target finds keys that the source does not have. A wrong key can spread to a key that the pass
 * has already checked, as in a RENAME, so the target is verified only after a pass without any difference.
 *
 * A cluster rejects a transaction on several slots, so each of its keys is read at a checkpoint of its own. Consecutive
 * checkpoints usually have the same offset, and their keys are then compared together. */
#ifndef DATACAKE_APP_VERIFIER_H
#define DATACAKE_APP_VERIFIER_H

#include "migration/follower.h"
#include "migration/inventory.h"
#include "redis_client/keys.h"

typedef enum pass_stage { PASS_DONE, PASS_SOURCE_KEYS, PASS_TARGET_KEYS } pass_stage_t;

/* The creator sets the first member, and leaves the others zero. */
typedef struct verifier {
    follower_t *follower;

    pass_stage_t stage;
    unsigned db;
    size_t source;                 /* The stage PASS_SOURCE_KEYS scans the source with this index. */
    inventory_position_t position; /* The pass has reached this position in the target. */
    uint64_t cursor;
    key_page_t page;

    uint64_t checked;       /* The pass has checked this many keys of the source. */
    uint64_t searched;      /* The pass has looked up this many keys of the target in the source. */
    uint64_t large;         /* This many keys were too large to compare, except for their type, length and TTL. */
    uint64_t differences;   /* The pass has found this many differences. */
    char difference[140];   /* This text names the last key that differed. */
    unsigned next_dirty_db; /* The databases take turns in having their dirty keys copied. */
    json_t *libraries;      /* This object maps the names of the copied function libraries to their code. */
} verifier_t;

void verifier_free(verifier_t *verifier);

/* Begins a pass, and abandons the current pass. */
void verifier_begin_pass(verifier_t *verifier);

/* Applies the new writes of the sources, copies some dirty keys, and continues the pass if there is one. */
bool verifier_step(verifier_t *verifier);

/* Redis 7.0 does not replicate how many entries a consumer group has read, from which XINFO GROUPS computes the lag.
 * This function copies those counters. Call it when the source has no more writes. */
bool verifier_copy_group_counters(verifier_t *verifier);

#endif
