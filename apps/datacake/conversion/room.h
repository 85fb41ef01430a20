/* room.h limits a copy into a consistent database, which keeps all of its keys in the memory of each replica. */
#ifndef DATACAKE_APP_CONVERSION_ROOM_H
#define DATACAKE_APP_CONVERSION_ROOM_H

#include "conversion/conversion.h"
#include "conversion/reader.h"

typedef struct room {
    uint64_t bytes;      /* The keys may take this much memory. The value is UINT64_MAX if maxmemory is their limit. */
    uint64_t used_bytes; /* This is an estimate for the keys that have been copied. */
    unsigned node_id;    /* This node has the least free memory. */
} room_t;

/* Each function returns false after a problem. */

/* Reads the maxmemory of the port's database, which is 0 if there is no limit. */
bool read_max_memory(port_t *port, uint64_t *max_bytes);

/* Finds the free memory of the nodes, unless the operator has set a maxmemory for the port's database. */
bool room_measure(const conversion_host_t *host, port_t *port, room_t *out);

/* Counts a key whose size has been read, and fails if the key does not fit. */
bool room_add_key(room_t *room, const stored_key_t *key, problem_t *problem);

#endif
