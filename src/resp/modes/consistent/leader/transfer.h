/* transfer.h: the leaders' side of a RENAME, COPY or MOVE whose value travels between two shards in pieces.
 * routing/split_transfer.c drives such a *transfer*.
 *
 *      source    PREPARE is refused ─▶ READ_PIECE ... ───────────────────▶ PREPARE ───────────▶ COMMIT
 *      target                              └─▶ STORE_PIECE ... ───────────────────└─▶ DECIDE
 *
 * The target collects the pieces in a *staged* key of the hidden database, which the decision renames. The checksum of
 * the value (types/dataset/checksum.h) makes the transfer correct: each piece and both votes require the checksum that
 * the value had at the start. Otherwise the transfer starts again.
 *
 * The source *holds* the key meanwhile, so that writes cannot keep the transfer from ending. Unlike a lock, a hold is
 * not stored, ends when the pieces stop, and delays no read, listing, backup or move of buckets. */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_TRANSFER_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_TRANSFER_H

#include "resp/commands/call.h"
#include "types/dataset/staged.h"

#define CAKE__TRANSFERS_MAX 16u /* A shard holds so many keys, and stages so many. Others wait. */

struct cake__runner;

typedef struct cake__transfer_lease {
    uint64_t id;
    uint64_t expires_ns;
} cake__transfer_lease_t;

typedef struct cake__transfers {
    uint64_t held_until_ns;                             /* No hold lasts longer. */
    cake__transfer_lease_t holds[CAKE__TRANSFERS_MAX];  /* The IDs are the results of cake__key_hash. */
    cake__transfer_lease_t staged[CAKE__TRANSFERS_MAX]; /* Maintenance deletes a staged key that has no lease. */
} cake__transfers_t;

/* Returns whether a transfer holds the key. */
bool cake__transfer_holds(const struct cake__runner *runner, unsigned db, cake_slice_t key);
/* Returns whether the current command has to wait for a transfer of a key in the current database. */
bool cake__transfer_delays(const struct cake__runner *runner, cake_slice_t key);
/* Prepares a command of either half of a RENAME, COPY or MOVE. Returns false after a refusal. */
bool cake__transfer_admit(cake__resp_call_t *call);

bool cake__serve_read_piece(struct cake__runner *runner);
bool cake__serve_store_piece(struct cake__runner *runner);
bool cake__serve_end_transfer(struct cake__runner *runner);

/* Returns the name of a staged key whose lease has ended by this time. Its data is NULL if there is no such key. */
cake_slice_t cake__staged_find_expired(const cake__transfers_t *transfers, const cake__dataset_t *dataset,
                                       uint64_t now_ns);
/* Deletes all such keys within the current unit. */
void cake__staged_delete_expired(struct cake__runner *runner, uint64_t now_ns);

#endif
