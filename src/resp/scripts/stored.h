/* stored.h: the scripts of the consistent databases, as records of the dataset. They survive a change of the leader,
 * and the Lua state is only a cache of their compiled form.
 *
 *      script/loaded/SHA   SCRIPT LOAD has stored this script, which stays until SCRIPT FLUSH.
 *      script/cached/SHA   EVAL has stored this script. The least recently used of these scripts are evicted.
 *
 * Workers need their scripts to empty a full database. Each of the two kinds may therefore use a few megabytes even
 * above maxmemory. Every `sha` is a digest in lowercase hexadecimal digits. */
#ifndef CAKE_RESP_SCRIPTS_STORED_H
#define CAKE_RESP_SCRIPTS_STORED_H

#include "types/engine/direct.h"

/* Counts as a use of the script. */
bool cake__stored_script_find(cake__txn_t *txn, const char *sha, cake_slice_t *text);
/* A script that exceeds the whole cache is not stored. */
void cake__stored_script_cache(cake__txn_t *txn, const char *sha, cake_slice_t text);
/* Returns false if the database is too full for the script. */
bool cake__stored_script_load(cake__txn_t *txn, const char *sha, cake_slice_t text);
void cake__stored_scripts_flush(cake__txn_t *txn);
size_t cake__stored_scripts_count(const cake__dataset_t *dataset);

#endif
