/* settings_file.c implements settings_file.h. */
#include "datadir/settings_file.h"

#include "base/bytes.h"
#include "base/number.h"
#include "datadir/json.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define READ_QUERY                                                                                                     \
    "SELECT json_extract(?1, '$.revision'), json_extract(?1, '$.values'), coalesce(json_extract(?1, '$.key'), '')"     \
    " WHERE json_extract(?1, '$.format') = 1 AND json_type(?1, '$.values') = 'object'"                                 \
    " AND NOT EXISTS (SELECT 1 FROM json_each(?1, '$.values') WHERE type != 'text')"

typedef struct {
    char *key;
    cake__settings_copy_fn fn;
    void *arg;
    bool is_valid;
} reading_t;

static int pass_copy(const char *const *columns, void *arg)
{
    reading_t *reading = arg;
    int64_t revision;
    if (columns[0] == NULL || columns[1] == NULL || columns[2] == NULL ||
        !cake__number_of(cake__slice_str(columns[0]), &revision) || revision <= 0 ||
        strlen(columns[2]) >= CAKE__SETTINGS_KEY_TEXT)
        return CAKE_ECORRUPT;
    reading->is_valid = true;
    memcpy(reading->key, columns[2], strlen(columns[2]) + 1);
    return reading->fn((cake__settings_copy_t){(uint64_t)revision, cake__slice_str(columns[1])}, reading->arg);
}

/* A directory that cannot be searched counts as one without the file, because opening it reports that error. */
int cake__settings_file_read(const char *dir, char key[CAKE__SETTINGS_KEY_TEXT], cake__settings_copy_fn fn, void *arg)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    reading_t reading = {key, fn, arg};
    key[0] = '\0';
    (void)snprintf(path, sizeof path, "%s/" CAKE__DATADIR_SETTINGS, dir);
    if (access(path, F_OK) != 0 && (errno == ENOENT || access(dir, X_OK) != 0))
        return CAKE_ENOTFOUND;
    const int err = cake__json_query_file(READ_QUERY, dir, CAKE__DATADIR_SETTINGS, pass_copy, &reading);
    return err == 0 && !reading.is_valid ? CAKE_ECORRUPT : err;
}

/* Two copies with the same revision have the same values. */
static int compare_revision(cake__settings_copy_t copy, void *revision)
{
    return copy.revision == *(uint64_t *)revision ? 0 : CAKE_ECONFLICT;
}

/* A node with a full disk must still start, so an unchanged file is not written again. */
int cake__settings_file_write(const char *dir, cake__settings_copy_t copy, const char *key)
{
    char old_key[CAKE__SETTINGS_KEY_TEXT];
    const bool is_unchanged =
        cake__settings_file_read(dir, old_key, compare_revision, &copy.revision) == 0 && strcmp(old_key, key) == 0;
    explicit_bzero(old_key, sizeof old_key);
    if (is_unchanged)
        return 0;
    char *text;
    const int len = asprintf(&text, "{\"format\":1,\"revision\":%llu,\"values\":%.*s%s%s%s}\n",
                             (unsigned long long)copy.revision, (int)copy.body.len, (const char *)copy.body.data,
                             *key != '\0' ? ",\"key\":\"" : "", key, *key != '\0' ? "\"" : "");
    if (len < 0)
        return CAKE_ENOMEM;
    const int err = cake__datadir_write_file(dir, CAKE__DATADIR_SETTINGS, text);
    explicit_bzero(text, (size_t)len);
    free(text);
    return err;
}
