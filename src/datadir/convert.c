/* convert.c copies the rows of the groups into SQLite, as convert.h describes. */
#include "datadir/convert.h"

#include "datadir/keyspaces.h"
#include "datadir/manifest.h"

#include <stdio.h>
#include <stdlib.h>

#include <datacake/segments.h>
#include <datacake/sqlite.h>

#define BATCH_ROWS  256u
#define BATCH_BYTES (1u << 20)

/* The writes point into `values`. Their keys are in their IDs. */
typedef struct {
    cake_storage_t *to;
    cake_slice_t keyspace;
    size_t count;
    size_t bytes;
    cake_write_t writes[BATCH_ROWS];
    char keys[BATCH_ROWS][CAKE_ID_KEY_MAX];
    char values[BATCH_BYTES];
} conversion_t;

static int flush(conversion_t *conversion)
{
    const cake_batch_t batch = {.writes = conversion->writes, .write_count = conversion->count};
    conversion->count = conversion->bytes = 0;
    return conversion->to->ops->write(conversion->to, &batch);
}

/* A row that does not fit into the batch is written while its value is valid. */
static int add_row(void *arg, const cake_row_t *row)
{
    conversion_t *conversion = arg;
    cake_write_t *write = &conversion->writes[conversion->count];
    *write = (cake_write_t){
        .keyspace = conversion->keyspace, .value = row->value, .id = row->id, .hlc = row->hlc, .dot = row->dot};
    write->key = cake_id_key(&write->id, conversion->keys[conversion->count++]);
    if (conversion->count == BATCH_ROWS || conversion->bytes + row->value.len > BATCH_BYTES)
        return flush(conversion);
    write->value.data = memcpy(conversion->values + conversion->bytes, row->value.data, row->value.len);
    conversion->bytes += row->value.len;
    return 0;
}

static int add_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    cake_storage_t *to = arg;
    return to->ops->write(to, &(cake_batch_t){.metas = &(cake_meta_write_t){name, value}, .meta_count = 1});
}

static int copy_rows(cake_storage_t *from, cake_storage_t *to)
{
    cake__buf_t names;
    cake__buf_init(&names, cake__alloc_or_default(NULL));
    conversion_t *conversion = calloc(1, sizeof *conversion);
    if (conversion == NULL)
        return CAKE_ENOMEM;
    conversion->to = to;
    int err = keyspaces_list(from, &names);
    for (size_t at = 0; at < names.len && err == 0; at += conversion->keyspace.len + 1) {
        conversion->keyspace = cake_slice_str((const char *)names.data + at);
        err = from->ops->scan(from, conversion->keyspace, &(cake_scan_t){.limit = 0}, add_row, conversion);
    }
    if (err == 0)
        err = flush(conversion);
    free(conversion);
    cake__buf_free(&names);
    return err != 0 ? err : from->ops->metas(from, 0, cake_slice_str(""), add_meta, to);
}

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
        err = copy_rows(source, target);
    cake_storage_close(source);
    cake_storage_close(target);
    cake__datadir_remove_tree(copy);
    return err;
}
