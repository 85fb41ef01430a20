/* json.c implements json.h. */
#include "datadir/json.h"

#include "base/base.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <sqlite3.h>

#define COLUMNS_MAX    6
#define FILE_BYTES_MAX (1u << 20)

static int error_of(int code)
{
    return code == SQLITE_NOMEM ? CAKE_ENOMEM : CAKE_ECORRUPT;
}

static int pass_rows(sqlite3_stmt *statement, cake__json_row_fn fn, void *arg)
{
    const int count = sqlite3_column_count(statement);
    int code = SQLITE_DONE, err = 0;
    CAKE_ASSERT(count <= COLUMNS_MAX);
    while (err == 0 && (code = sqlite3_step(statement)) == SQLITE_ROW) {
        const char *columns[COLUMNS_MAX] = {NULL};
        for (int i = 0; i < count; i++)
            columns[i] = (const char *)sqlite3_column_text(statement, i);
        err = fn(columns, arg);
    }
    return err != 0 || code == SQLITE_DONE ? err : error_of(code);
}

int cake__json_query(const char *query, cake_slice_t text, cake__json_row_fn fn, void *arg)
{
    sqlite3 *database = NULL;
    sqlite3_stmt *statement = NULL;
    int code = sqlite3_open(":memory:", &database);
    if (code == SQLITE_OK)
        code = sqlite3_prepare_v2(database, query, -1, &statement, NULL);
    if (code == SQLITE_OK)
        code = sqlite3_bind_text(statement, 1, text.data, (int)text.len, SQLITE_STATIC);
    const int err = code == SQLITE_OK ? pass_rows(statement, fn, arg) : error_of(code);
    sqlite3_finalize(statement);
    sqlite3_close(database);
    return err;
}

int cake__json_query_file(const char *query, const char *dir, const char *name, cake__json_row_fn fn, void *arg)
{
    char path[CAKE__DATADIR_PATH_MAX + 64];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    FILE *file = fopen(path, "re");
    if (file == NULL)
        return errno == ENOENT ? CAKE_ECORRUPT : cake__err_of_errno(errno);
    char *text = malloc(FILE_BYTES_MAX);
    const size_t len = text != NULL ? fread(text, 1, FILE_BYTES_MAX, file) : 0;
    int err = text == NULL ? CAKE_ENOMEM : ferror(file) ? CAKE_EIO : 0;
    fclose(file);
    if (err == 0)
        err = cake__json_query(query, cake__slice(text, len), fn, arg);
    free(text);
    return err;
}
