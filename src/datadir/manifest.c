/* manifest.c lists the files of a backup, and writes and checks their checksums. */
#include "datadir/manifest.h"

#include "base/bytes.h"
#include "base/number.h"
#include "datadir/chunks.h"
#include "datadir/digest.h"
#include "datadir/json.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define PYTHON_FORMAT 1

static const char *const plain_files[] = {CAKE__MANIFEST_CHECKSUMS, CAKE__MANIFEST_INFO, CAKE__DATADIR_CONSISTENT,
                                          "node"};
static const char *const databases[] = {CAKE__DATADIR_WAL, CAKE__DATADIR_SNAPSHOTS, "registers", "store"};

/* ---- The files --------------------------------------------------------------------------------------------------- */

/* A backup has no write-ahead log of SQLite. The suffix is listed so that a log that appears later is noticed, because
 * such a log would change the contents of its database. */
static bool is_lane_file(const char *name)
{
    const size_t prefix_len = strlen("lane-"), digits = 3, segment_digits = 10;
    if (strspn(name, "0123456789") == segment_digits)
        return strcmp(name + segment_digits, ".segment") == 0;
    if (strcmp(name, "last.position") == 0)
        return true;
    if (strncmp(name, "lane-", prefix_len) != 0 || strspn(name + prefix_len, "0123456789") != digits)
        return false;
    const char *suffix = name + prefix_len + digits;
    return strcmp(suffix, ".sqlite") == 0 || strcmp(suffix, ".sqlite-wal") == 0 || strcmp(suffix, ".mdb") == 0;
}

bool cake__manifest_is_valid_name(const char *name)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(plain_files); i++)
        if (strcmp(name, plain_files[i]) == 0)
            return true;
    for (size_t i = 0; i < CAKE_COUNT_OF(databases); i++) {
        const size_t len = strlen(databases[i]);
        if (strncmp(name, databases[i], len) == 0 && name[len] == '/')
            return is_lane_file(name + len + 1);
    }
    return false;
}

static bool has_stem(const char *name, const char *stem)
{
    const size_t len = strlen(stem);
    return strncmp(name, stem, len) == 0 && (name[len] == 0 || name[len] == '.');
}

bool cake__manifest_is_entry(const char *name)
{
    bool is_entry = has_stem(name, CAKE__CHUNKS_DIR) || has_stem(name, CAKE__MANIFEST_PYTHON);
    for (size_t i = 0; i < CAKE_COUNT_OF(plain_files); i++)
        is_entry |= has_stem(name, plain_files[i]);
    for (size_t i = 0; i < CAKE_COUNT_OF(databases); i++)
        is_entry |= has_stem(name, databases[i]);
    return is_entry;
}

/* Adds a file unless it is missing or empty. Returns false if the list is full or the file cannot be examined. */
static bool add_file(const char *dir, const char *name, cake__backup_files_t *files)
{
    char path[CAKE__BACKUP_PATH_MAX];
    struct stat status;
    snprintf(path, sizeof path, "%s/%s", dir, name);
    if (stat(path, &status) != 0)
        return errno == ENOENT;
    if (status.st_size == 0)
        return true;
    if (files->count == CAKE__BACKUP_FILES_MAX) {
        errno = E2BIG;
        return false;
    }
    snprintf(files->names[files->count++], CAKE__BACKUP_NAME_MAX, "%s", name);
    return true;
}

static int compare_names(const void *left, const void *right)
{
    return strcmp(left, right);
}

static bool add_lanes(const char *dir, const char *database, cake__backup_files_t *files)
{
    char path[CAKE__BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, database);
    DIR *listing = opendir(path);
    if (listing == NULL)
        return errno == ENOENT;
    const size_t first = files->count;
    bool is_listed = true;
    for (const struct dirent *entry; is_listed && (entry = readdir(listing)) != NULL;) {
        char name[CAKE__BACKUP_NAME_MAX];
        snprintf(name, sizeof name, "%.16s/%.24s", database, entry->d_name);
        is_listed = !is_lane_file(entry->d_name) || add_file(dir, name, files);
    }
    closedir(listing);
    qsort(files->names + first, files->count - first, CAKE__BACKUP_NAME_MAX, compare_names);
    return is_listed;
}

bool cake__manifest_list_files(const char *dir, cake__backup_files_t *files)
{
    const size_t last = CAKE_COUNT_OF(plain_files) - 1;
    files->count = 0;
    for (size_t i = 0; i < last; i++)
        if (!add_file(dir, plain_files[i], files))
            return false;
    for (size_t i = 0; i < CAKE_COUNT_OF(databases); i++)
        if (!add_lanes(dir, databases[i], files))
            return false;
    return add_file(dir, plain_files[last], files);
}

static void remove_with_draft(const char *dir, const char *name, const char *draft_suffix)
{
    char path[CAKE__BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    cake__datadir_remove_tree(path);
    snprintf(path, sizeof path, "%s/%s%s", dir, name, draft_suffix);
    cake__datadir_remove_tree(path);
}

void cake__manifest_remove_files(const char *dir)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(plain_files); i++)
        remove_with_draft(dir, plain_files[i], ".new");
    for (size_t i = 0; i < CAKE_COUNT_OF(databases); i++)
        remove_with_draft(dir, databases[i], ".unfinished");
    remove_with_draft(dir, CAKE__CHUNKS_DIR, ".new");
    remove_with_draft(dir, CAKE__MANIFEST_PYTHON, ".new");
}

bool cake__manifest_exists(const char *dir)
{
    return cake__datadir_has(dir, CAKE__MANIFEST_CHECKSUMS) || cake__datadir_has(dir, CAKE__MANIFEST_INFO) ||
           cake__datadir_has(dir, CAKE__MANIFEST_PYTHON);
}

static bool parse_count(const char *text, uint64_t max, uint64_t *out)
{
    int64_t number = -1;
    const bool is_valid = text != NULL && cake__number_of(cake__slice_str(text), &number) && number >= 0;
    *out = (uint64_t)number;
    return is_valid && *out <= max;
}

static bool copy_text(const char *text, char *out, size_t size)
{
    return text != NULL && (size_t)snprintf(out, size, "%s", text) < size;
}

static int take_python_owner(const char *const *columns, void *arg)
{
    cake__datadir_owner_t *owner = arg;
    uint64_t format, node_id;
    if (!parse_count(columns[0], UINT64_MAX, &format))
        return CAKE_ECORRUPT;
    if (format > PYTHON_FORMAT)
        return CAKE_EVERSION;
    const bool is_valid = parse_count(columns[1], UINT16_MAX, &node_id) &&
                          copy_text(columns[2], owner->cluster, sizeof owner->cluster) &&
                          copy_text(columns[3], owner->storage, sizeof owner->storage);
    owner->node_id = (unsigned)node_id;
    return is_valid ? 0 : CAKE_ECORRUPT;
}

int cake__manifest_read_owner(const char *dir, cake__datadir_owner_t *owner)
{
    static const char query[] = "SELECT json_extract(?1, '$.format'), json_extract(?1, '$.node.id'), "
                                "json_extract(?1, '$.node.cluster'), json_extract(?1, '$.node.storage')";
    if (!cake__datadir_has(dir, CAKE__MANIFEST_PYTHON))
        return cake__datadir_read_owner(dir, owner);
    return cake__json_query_file(query, dir, CAKE__MANIFEST_PYTHON, take_python_owner, owner);
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

/* Computes the SHA-256 digest of a file, in hexadecimal. Returns 0 or an errno value, which may be ECANCELED. */
static int hash_file(const cake__reporter_t *reporter, const char *dir, const char *name,
                     char hex[CAKE__DIGEST_LEN + 1])
{
    char path[CAKE__BACKUP_PATH_MAX];
    unsigned char buffer[64 << 10];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    hex[0] = 0;
    const int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return errno;
    cake__digest_t digest = cake__digest_begin();
    int error = 0;
    for (ssize_t len; error == 0 && (len = read(file, buffer, sizeof buffer)) != 0;) {
        if (len < 0)
            error = errno;
        else if (cake__check_canceled(reporter) != 0)
            error = ECANCELED;
        else
            cake__digest_add(&digest, buffer, (size_t)len);
    }
    close(file);
    return cake__digest_end(&digest, hex) || error != 0 ? error : ENOMEM;
}

static int report_unreadable(const cake__reporter_t *reporter, const char *dir, const char *name, int error)
{
    if (error == ECANCELED)
        return CAKE_ECANCELED;
    return cake__report(reporter, CAKE_EIO, "cannot read %s/%s: %s", dir, name, strerror(error));
}

static void put_text(cake__buf_t *out, const char *text)
{
    cake__put_bytes(out, text, strlen(text));
}

/* Writes a file, and frees the text. */
static int write_text(const cake__reporter_t *reporter, const char *dir, const char *name, cake__buf_t *text)
{
    cake__put_u8(text, 0);
    errno = ENOMEM;
    int err = text->err != 0 ? text->err : cake__datadir_write_file(dir, name, (const char *)text->data);
    if (err != 0)
        err = cake__report(reporter, err, "cannot write %s/%s: %s", dir, name, strerror(errno));
    cake__buf_free(text);
    return err;
}

static int put_column(const char *const *columns, void *out)
{
    if (columns[0] == NULL)
        return CAKE_ENOMEM;
    put_text(out, columns[0]);
    return 0;
}

void cake__manifest_set_time(cake__backup_info_t *info)
{
    const time_t now = time(NULL);
    struct tm parts;
    if (gmtime_r(&now, &parts) != NULL)
        strftime(info->created, sizeof info->created, "%Y-%m-%dT%H:%M:%SZ", &parts);
}

static int write_info(const cake__reporter_t *reporter, const char *dir, const cake__backup_info_t *info)
{
    char head[256];
    cake__buf_t json;
    cake__buf_init(&json, cake__alloc_or_default(NULL));
    snprintf(head, sizeof head,
             "{\n  \"version\": \"%s\",\n  \"node_id\": %u,\n  \"created\": \"%s\",\n  \"keyspaces\": %llu,\n"
             "  \"documents\": %llu,\n",
             cake_version(), info->node_id, info->created, (unsigned long long)info->keyspaces,
             (unsigned long long)info->documents);
    put_text(&json, head);
    snprintf(head, sizeof head, "  \"program_groups\": %llu,\n  \"has_consistent_databases\": %s,\n",
             (unsigned long long)info->program_groups, info->has_only_programs ? "false" : "true");
    put_text(&json, info->program_groups > 0 ? head : "");
    put_text(&json, "  \"warnings\": [");
    for (const char *line = info->warnings, *end; (end = strchr(line, '\n')) != NULL; line = end + 1) {
        put_text(&json, line == info->warnings ? "" : ", ");
        if (cake__json_query("SELECT json_quote(?1)", cake__slice(line, (size_t)(end - line)), put_column, &json) != 0)
            json.err = CAKE_ENOMEM;
    }
    put_text(&json, "]\n}\n");
    return write_text(reporter, dir, CAKE__MANIFEST_INFO, &json);
}

int cake__manifest_write(const cake__reporter_t *reporter, const char *dir, const cake__backup_info_t *info)
{
    cake__backup_files_t files;
    const int err = write_info(reporter, dir, info);
    if (err != 0)
        return err;
    if (!cake__manifest_list_files(dir, &files))
        return cake__report(reporter, CAKE_EIO, "cannot list the files of %s: %s", dir, strerror(errno));
    cake__buf_t lines;
    cake__buf_init(&lines, cake__alloc_or_default(NULL));
    for (size_t i = 0; i < files.count; i++) {
        char digest[CAKE__DIGEST_LEN + 1], line[CAKE__DIGEST_LEN + CAKE__BACKUP_NAME_MAX + 8];
        const int error = hash_file(reporter, dir, files.names[i], digest);
        if (error != 0) {
            cake__buf_free(&lines);
            return report_unreadable(reporter, dir, files.names[i], error);
        }
        snprintf(line, sizeof line, "%s  %s\n", digest, files.names[i]);
        put_text(&lines, line);
    }
    return write_text(reporter, dir, CAKE__MANIFEST_CHECKSUMS, &lines);
}

/* ---- Checking ---------------------------------------------------------------------------------------------------- */

typedef struct manifest_checker {
    const cake__reporter_t *reporter;
    const char *dir;
    const char *advice;
    /* These are the files in dir. The name of a file is erased when the file has matched its checksum. */
    cake__backup_files_t unchecked;
    bool has_chunks; /* The manifest of Python lists a database of chunks. */
    int err;         /* A callback of a query has reported this error. */
} manifest_checker_t;

static int report_file(const manifest_checker_t *checker, const char *name, const char *problem)
{
    return cake__report(checker->reporter, CAKE_ECORRUPT, "%s/%s %s; %s", checker->dir, name, problem, checker->advice);
}

static int report_missing(const manifest_checker_t *checker, const char *name, int error)
{
    if (error == ENOENT)
        return report_file(checker, name, "is missing");
    return report_unreadable(checker->reporter, checker->dir, name, error);
}

/* Reports a missing or malformed JSON file as a damaged backup. Other errors, such as a failed read, keep their
 * codes. */
static int report_json(const manifest_checker_t *checker, const char *name, int err)
{
    if (err == CAKE_ECORRUPT)
        return report_file(checker, name, "is missing or invalid");
    return cake__report(checker->reporter, err, "cannot read %s/%s: %s", checker->dir, name, cake_strerror(err));
}

static int check_file(manifest_checker_t *checker, const char *name, const char *expected)
{
    char digest[CAKE__DIGEST_LEN + 1];
    const int error = hash_file(checker->reporter, checker->dir, name, digest);
    if (error != 0)
        return report_missing(checker, name, error);
    if (strncmp(expected, digest, CAKE__DIGEST_LEN) != 0)
        return report_file(checker, name, "does not match its checksum");
    for (size_t i = 0; i < checker->unchecked.count; i++)
        if (strcmp(checker->unchecked.names[i], name) == 0)
            checker->unchecked.names[i][0] = 0;
    return 0;
}

static int check_line(manifest_checker_t *checker, char *line)
{
    line[strcspn(line, "\n")] = 0;
    if (strspn(line, "0123456789abcdef") != CAKE__DIGEST_LEN || strncmp(line + CAKE__DIGEST_LEN, "  ", 2) != 0 ||
        !cake__manifest_is_valid_name(line + CAKE__DIGEST_LEN + 2))
        return report_file(checker, CAKE__MANIFEST_CHECKSUMS, "is damaged, or was written by a newer version");
    return check_file(checker, line + CAKE__DIGEST_LEN + 2, line);
}

static int check_all_listed(const manifest_checker_t *checker, const char *list)
{
    char problem[64];
    snprintf(problem, sizeof problem, "is not listed in %s", list);
    for (size_t i = 0; i < checker->unchecked.count; i++) {
        const char *name = checker->unchecked.names[i];
        if (*name != 0 && strcmp(name, list) != 0)
            return report_file(checker, name, problem);
    }
    return 0;
}

static int check_files(manifest_checker_t *checker)
{
    char path[CAKE__BACKUP_PATH_MAX], line[CAKE__DIGEST_LEN + CAKE__BACKUP_NAME_MAX + 8];
    snprintf(path, sizeof path, "%s/" CAKE__MANIFEST_CHECKSUMS, checker->dir);
    FILE *checksums = fopen(path, "re");
    if (checksums == NULL)
        return report_missing(checker, CAKE__MANIFEST_CHECKSUMS, errno);
    int err = 0;
    while (err == 0 && fgets(line, sizeof line, checksums) != NULL)
        err = check_line(checker, line);
    fclose(checksums);
    return err != 0 ? err : check_all_listed(checker, CAKE__MANIFEST_CHECKSUMS);
}

/* That manifest also lists the database of the chunks, and lock files, which have no data. */
static int check_python_entry(const char *const *columns, void *arg)
{
    manifest_checker_t *checker = arg;
    if (columns[0] == NULL || columns[1] == NULL)
        return CAKE_ECORRUPT;
    const char *name = columns[0];
    const size_t len = strlen(CAKE__CHUNKS_DIR "/");
    const bool has_chunks = strncmp(name, CAKE__CHUNKS_DIR "/", len) == 0 && is_lane_file(name + len);
    checker->has_chunks |= has_chunks;
    if (has_chunks || cake__manifest_is_valid_name(name))
        checker->err = check_file(checker, name, columns[1]);
    return checker->err;
}

static int check_python_files(manifest_checker_t *checker)
{
    const int err = cake__json_query_file("SELECT key, value FROM json_each(?1, '$.sha256')", checker->dir,
                                          CAKE__MANIFEST_PYTHON, check_python_entry, checker);
    if (err == 0)
        return check_all_listed(checker, CAKE__MANIFEST_PYTHON);
    return checker->err != 0 ? err : report_json(checker, CAKE__MANIFEST_PYTHON, err);
}

static int take_info(const char *const *columns, void *arg)
{
    cake__backup_info_t *info = arg;
    uint64_t node_id;
    const bool is_valid = parse_count(columns[0], UINT16_MAX, &node_id) &&
                          copy_text(columns[1], info->created, sizeof info->created) &&
                          parse_count(columns[2], UINT64_MAX, &info->keyspaces) &&
                          parse_count(columns[3], UINT64_MAX, &info->documents) &&
                          parse_count(columns[4], UINT64_MAX, &info->program_groups);
    info->has_only_programs = columns[5] != NULL && strcmp(columns[5], "0") == 0;
    info->node_id = (unsigned)node_id;
    return is_valid ? 0 : CAKE_ECORRUPT;
}

static int take_warning(const char *const *columns, void *arg)
{
    cake__backup_info_t *info = arg;
    const size_t len = strlen(info->warnings);
    if (columns[0] != NULL)
        snprintf(info->warnings + len, sizeof info->warnings - len, "%s\n", columns[0]);
    if (strlen(info->warnings) == sizeof info->warnings - 1) /* A line without its end would never be shown. */
        info->warnings[sizeof info->warnings - 2] = '\n';
    return 0;
}

static int read_info(const manifest_checker_t *checker, cake__backup_info_t *info)
{
    static const char query[] = "SELECT json_extract(?1, '$.node_id'), json_extract(?1, '$.created'), "
                                "json_extract(?1, '$.keyspaces'), json_extract(?1, '$.documents'), "
                                "ifnull(json_extract(?1, '$.program_groups'), 0), "
                                "json_extract(?1, '$.has_consistent_databases')";
    int err = cake__json_query_file(query, checker->dir, CAKE__MANIFEST_INFO, take_info, info);
    if (err == 0)
        err = cake__json_query_file("SELECT value FROM json_each(?1, '$.warnings')", checker->dir, CAKE__MANIFEST_INFO,
                                    take_warning, info);
    return err == 0 ? 0 : report_json(checker, CAKE__MANIFEST_INFO, err);
}

int cake__manifest_check(const cake__reporter_t *reporter, const char *dir, const char *advice,
                         cake__backup_info_t *info)
{
    manifest_checker_t checker = {.reporter = reporter, .dir = dir, .advice = advice};
    *info = (cake__backup_info_t){.has_consistent_dbs = cake__datadir_has(dir, CAKE__DATADIR_WAL)};
    if (!cake__manifest_list_files(dir, &checker.unchecked))
        return cake__report(reporter, CAKE_EIO, "cannot list the files of %s: %s", dir, strerror(errno));
    const bool is_of_python = cake__datadir_has(dir, CAKE__MANIFEST_PYTHON);
    const int err = is_of_python ? check_python_files(&checker) : check_files(&checker);
    info->has_python_chunks = checker.has_chunks;
    return err != 0 || is_of_python ? err : read_info(&checker, info);
}
