/* convert.c copies the rows of the groups into SQLite, as convert.h describes. */
#include "datadir/convert.h"

#include "datadir/manifest.h"
#include "datadir/row_copy.h"

#include <stdio.h>

#include <datacake/segments.h>
#include <datacake/sqlite.h>

/* The node keeps its own directory locked, so the rows come from a copy. */
int cake__convert_to_sqlite(const char *from, const char *to, const cake_log_t *log)
{
    const cake_segments_options_t segments = {.size = sizeof segments, .log = log};
    const cake_sqlite_options_t sqlite = {.size = sizeof sqlite, .log = log, .cache_mib = 4};
    cake_storage_t *source = NULL, *target = NULL;
    char copy[CAKE__BACKUP_PATH_MAX + 16];
    (void)snprintf(copy, sizeof copy, "%s.segments", to);
    int err = cake_segments_copy(from, copy, log);
    if (err == 0)
        err = cake_segments_open(copy, &segments, &source);
    if (err == 0)
        err = cake_sqlite_open(to, &sqlite, &target);
    if (err == 0)
        err = cake__copy_rows(source, target, NULL);
    cake_storage_close(source);
    cake_storage_close(target);
    cake__datadir_remove_tree(copy);
    return err;
}
