/* json.h reads and writes the JSON of the manifests with the JSON functions of SQLite, which this layer links
 * anyway. */
#ifndef CAKE_DATADIR_JSON_H
#define CAKE_DATADIR_JSON_H

#include "datadir/datadir.h"

/* This function receives the columns of a row as text. A missing value is NULL. */
typedef int (*cake__json_row_fn)(const char *const *columns, void *arg);

/* Runs an SQL query in which ?1 is `text`, and calls fn for each row. Returns 0, the first nonzero result of fn,
 * CAKE_ENOMEM, or CAKE_ECORRUPT if the query has met malformed JSON. */
int cake__json_query(const char *query, cake_slice_t text, cake__json_row_fn fn, void *arg);

/* Works like cake__json_query on the contents of a file. A missing file causes CAKE_ECORRUPT too, and an
 * unreadable file causes CAKE_EIO. */
int cake__json_query_file(const char *query, const char *dir, const char *name, cake__json_row_fn fn, void *arg);

#endif
