/* convert.h rewrites segment files as an SQLite database. A network backup has only SQLite and LMDB files, because the
 * command `datacake backup` of version 0.3.0 rejects any other file that a node sends. */
#ifndef CAKE_DATADIR_CONVERT_H
#define CAKE_DATADIR_CONVERT_H

#include <datacake/base.h>

/* Works like cake_segments_copy, but creates an SQLite backend in `to`. After an error, the caller removes `to`. */
int cake__convert_to_sqlite(const char *from, const char *to, const cake_log_t *log);

#endif
