/* inventory.h lists, counts and deletes all keys of a database of the target, including the strong keys, which SCAN,
 * DBSIZE and FLUSHDB do not cover.
 *
 * A node before version 0.5.0 cannot list strong keys, and neither can a user without the admin right. The functions
 * then omit those keys, and set target->hides_strong_keys. Each function returns false after a problem. */
#ifndef DATACAKE_APP_MIGRATION_INVENTORY_H
#define DATACAKE_APP_MIGRATION_INVENTORY_H

#include "redis_client/keys.h"
#include "redis_client/target.h"

#include <datacake/registers.h>

/* A position whose members are all zero is the start of a database. */
typedef struct inventory_position {
    uint64_t cursor;  /* SCAN continues with this cursor. */
    bool has_scanned; /* SCAN has ended, and the strong keys follow. */
    bool is_at_end;
    size_t after_len;
    char after[CAKE_REGISTER_NAME_MAX]; /* The listing of the strong keys continues after this name. */
} inventory_position_t;

/* Fills the page with the next keys, of which there may be none. A key can appear twice. */
bool inventory_next(target_t *target, unsigned db, inventory_position_t *position, key_page_t *page);

/* Adds the number of keys to *count. */
bool inventory_count(target_t *target, unsigned db, uint64_t *count);

/* Queues the deletion of all keys. */
bool inventory_flush(target_t *target, unsigned db);

#endif
