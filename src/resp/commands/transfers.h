/* transfers.h: renaming, copying and moving a key in a consistent database. */
#ifndef CAKE_RESP_COMMANDS_TRANSFERS_H
#define CAKE_RESP_COMMANDS_TRANSFERS_H

#include "resp/commands/command.h"

/* This struct describes the destination of a transfer, which must differ from the source. */
typedef struct cake__transfer {
    unsigned db;
    cake_slice_t key;
    bool replaces;          /* An existing destination is overwritten. */
    const char *from_event; /* If this is NULL, the source is copied. Otherwise the source is removed. */
    const char *to_event;
} cake__transfer_t;

/* Reads the number of a consistent database in which the user may change this key, or all keys if the key is empty.
 * Returns false after an error reply. */
bool cake__word_target_db(cake__resp_call_t *call, cake_slice_t word, cake_slice_t key, unsigned *db);
/* Transfers the key that word 1 names, with its TTL. Returns false if the source is missing, or if the destination
 * exists and may not be replaced. */
bool cake__transfer_key(cake__resp_call_t *call, const cake__transfer_t *transfer);

#endif
