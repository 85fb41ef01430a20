/* scanner.h copies the keys of a source that does not allow replication into an RDB file, with SCAN and DUMP.
 *
 * The file is not a point-in-time view, and can have a key twice. Each key is read atomically, and the keyspace events
 * since the start of the scan name the keys that have to be copied again. */
#ifndef DATACAKE_APP_SCANNER_H
#define DATACAKE_APP_SCANNER_H

#include "migration/follower.h"

/* Writes the snapshot of source->replica, and keeps the size of the file in *bytes. */
bool scanner_run(follower_t *follower, source_t *source, uint64_t *bytes);

#endif
