/* transfer.h: renaming, copying and moving a key in a dataset. RENAME and MOVE log a single effect, so a value may have
 * any size. */
#ifndef CAKE_RESP_COMMANDS_TRANSFERS_H
#define CAKE_RESP_COMMANDS_TRANSFERS_H

#include "resp/commands/command.h"

/* The destination of a transfer must differ from its source. */
typedef struct cake__transfer {
    unsigned db;
    cake_slice_t key;
    bool replaces;          /* An existing destination is overwritten. */
    const char *from_event; /* If the event is NULL, the source is copied. Otherwise the source is removed. */
    const char *to_event;
} cake__transfer_t;

bool cake__word_target_db(cake__resp_call_t *call, cake_slice_t arg, cake_slice_t key, unsigned *db);
/* Transfers the key in argument 1, with its TTL. Returns false if the source is missing, or if the destination exists
 * and may not be replaced. */
bool cake__transfer_key(cake__resp_call_t *call, const cake__transfer_t *transfer);

#endif
