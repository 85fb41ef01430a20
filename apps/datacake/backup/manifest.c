/* manifest.c lists the files of a backup, and writes and checks their checksums. */
#include "backup/manifest.h"

#include "backup/chunks.h"
#include "backup/digest.h"
#include "common/text.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))

static const char *const plain_files[] = {MANIFEST_CHECKSUMS, MANIFEST_INFO, DATADIR_CONSISTENT, "node"};
static const char *const databases[] = {DATADIR_WAL, DATADIR_SNAPSHOTS, "registers", "store"};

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

bool manifest_is_valid_name(const char *name)
{
    for (size_t i = 0; i < COUNT(plain_files); i++)
        if (strcmp(name, plain_files[i]) == 0)
            return true;
    for (size_t i = 0; i < COUNT(databases); i++) {
        const size_t len = strlen(databases[i]);
        if (strncmp(name, databases[i], len) == 0 && name[len] == '/')
            return is_lane_file(name + len + 1);
    }
    return false;
}

/* Adds a file unless it is missing or empty. Returns false if the list is full or the file cannot be examined. */
static bool add_file(const char *dir, const char *name, backup_files_t *files)
{
    char path[BACKUP_PATH_MAX];
    struct stat status;
    snprintf(path, sizeof path, "%s/%s", dir, name);
    if (stat(path, &status) != 0)
        return errno == ENOENT;
    if (status.st_size == 0)
        return true;
    if (files->count == BACKUP_FILES_MAX) {
        errno = E2BIG;
        return false;
    }
    snprintf(files->names[files->count++], BACKUP_NAME_MAX, "%s", name);
    return true;
}

static int compare_names(const void *left, const void *right)
{
    return strcmp(left, right);
}

static bool add_lanes(const char *dir, const char *database, backup_files_t *files)
{
    char path[BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, database);
    DIR *listing = opendir(path);
    if (listing == NULL)
        return errno == ENOENT;
    const size_t first = files->count;
    bool is_listed = true;
    for (const struct dirent *entry; is_listed && (entry = readdir(listing)) != NULL;) {
        char name[BACKUP_NAME_MAX];
        snprintf(name, sizeof name, "%.16s/%.24s", database, entry->d_name);
        is_listed = !is_lane_file(entry->d_name) || add_file(dir, name, files);
    }
    closedir(listing);
    qsort(files->names + first, files->count - first, BACKUP_NAME_MAX, compare_names);
    return is_listed;
}

bool manifest_list_files(const char *dir, backup_files_t *files)
{
    const size_t last = COUNT(plain_files) - 1;
    files->count = 0;
    for (size_t i = 0; i < last; i++)
        if (!add_file(dir, plain_files[i], files))
            return false;
    for (size_t i = 0; i < COUNT(databases); i++)
        if (!add_lanes(dir, databases[i], files))
            return false;
    return add_file(dir, plain_files[last], files);
}

static void remove_with_draft(const char *dir, const char *name, const char *draft_suffix)
{
    char path[BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    datadir_remove_tree(path);
    snprintf(path, sizeof path, "%s/%s%s", dir, name, draft_suffix);
    datadir_remove_tree(path);
}

void manifest_remove_files(const char *dir)
{
    for (size_t i = 0; i < COUNT(plain_files); i++)
        remove_with_draft(dir, plain_files[i], ".new");
    for (size_t i = 0; i < COUNT(databases); i++)
        remove_with_draft(dir, databases[i], ".unfinished");
    remove_with_draft(dir, CHUNKS_DIR, ".new");
}

static bool has_file(const char *dir, const char *name)
{
    char path[BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    return access(path, F_OK) == 0;
}

bool manifest_exists(const char *dir)
{
    return has_file(dir, MANIFEST_CHECKSUMS) || has_file(dir, MANIFEST_INFO);
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

/* Computes the SHA-256 digest of a file, in hexadecimal. Returns 0 or an errno value. */
static int hash_file(const char *dir, const char *name, char hex[DIGEST_LEN + 1])
{
    char path[BACKUP_PATH_MAX];
    unsigned char buffer[64 << 10];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    hex[0] = 0;
    const int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return errno;
    digest_t digest = digest_begin();
    ssize_t len = 0;
    while ((len = read(file, buffer, sizeof buffer)) > 0)
        digest_add(&digest, buffer, (size_t)len);
    const int read_error = len < 0 ? errno : 0;
    close(file);
    return digest_end(&digest, hex) ? read_error : ENOMEM;
}

/* Writes a file, and frees the text. */
static int write_text(const args_t *args, const char *dir, const char *name, text_t *text)
{
    errno = ENOMEM;
    const bool is_written = !text->failed && text->data != NULL && datadir_write_file(dir, name, text->data) == 0;
    const int status = is_written ? 0 : fail(args, EXIT_OTHER, "cannot write %s/%s: %s", dir, name, strerror(errno));
    text_free(text);
    return status;
}

static int write_info(const args_t *args, const char *dir, const backup_info_t *info)
{
    text_t json = TEXT_INIT(0);
    text_printf(&json,
                "{\n  \"version\": \"%s\",\n  \"node_id\": %u,\n  \"created\": \"%s\",\n  \"keyspaces\": %llu,\n"
                "  \"documents\": %llu,\n  \"warnings\": [",
                cake_version(), info->node_id, info->created, (unsigned long long)info->keyspaces,
                (unsigned long long)info->documents);
    for (const char *line = info->warnings, *end; (end = strchr(line, '\n')) != NULL; line = end + 1) {
        text_add(&json, line == info->warnings ? "" : ", ");
        text_json_bytes(&json, (cake_slice_t){line, (size_t)(end - line)});
    }
    text_add(&json, "]\n}\n");
    return write_text(args, dir, MANIFEST_INFO, &json);
}

int manifest_write(const args_t *args, const char *dir, const backup_info_t *info)
{
    backup_files_t files;
    const int status = write_info(args, dir, info);
    if (status != 0)
        return status;
    if (!manifest_list_files(dir, &files))
        return fail(args, EXIT_OTHER, "cannot list the files of %s: %s", dir, strerror(errno));
    text_t lines = TEXT_INIT(0);
    for (size_t i = 0; i < files.count; i++) {
        char digest[DIGEST_LEN + 1];
        const int error = hash_file(dir, files.names[i], digest);
        if (error != 0) {
            text_free(&lines);
            return fail(args, EXIT_OTHER, "cannot read %s/%s: %s", dir, files.names[i], strerror(error));
        }
        text_printf(&lines, "%s  %s\n", digest, files.names[i]);
    }
    return write_text(args, dir, MANIFEST_CHECKSUMS, &lines);
}

/* ---- Checking ---------------------------------------------------------------------------------------------------- */

typedef struct manifest_checker {
    const args_t *args;
    const char *dir;
    const char *advice;
    /* These are the files in dir. The name of a file is erased when the file has matched its checksum. */
    backup_files_t unchecked;
} manifest_checker_t;

static int report_file(const manifest_checker_t *checker, const char *name, const char *problem)
{
    return fail(checker->args, EXIT_OTHER, "%s/%s %s; %s", checker->dir, name, problem, checker->advice);
}

static int report_unreadable(const manifest_checker_t *checker, const char *name, int error)
{
    if (error == ENOENT)
        return report_file(checker, name, "is missing");
    return fail(checker->args, EXIT_OTHER, "cannot read %s/%s: %s", checker->dir, name, strerror(error));
}

static int check_line(manifest_checker_t *checker, char *line)
{
    char digest[DIGEST_LEN + 1];
    line[strcspn(line, "\n")] = 0;
    if (strspn(line, "0123456789abcdef") != DIGEST_LEN || strncmp(line + DIGEST_LEN, "  ", 2) != 0 ||
        !manifest_is_valid_name(line + DIGEST_LEN + 2))
        return report_file(checker, MANIFEST_CHECKSUMS, "is damaged, or was written by a newer version");
    const char *name = line + DIGEST_LEN + 2;
    const int error = hash_file(checker->dir, name, digest);
    if (error != 0)
        return report_unreadable(checker, name, error);
    if (strncmp(line, digest, DIGEST_LEN) != 0)
        return report_file(checker, name, "does not match its checksum");
    for (size_t i = 0; i < checker->unchecked.count; i++)
        if (strcmp(checker->unchecked.names[i], name) == 0)
            checker->unchecked.names[i][0] = 0;
    return 0;
}

static int check_files(manifest_checker_t *checker)
{
    char path[BACKUP_PATH_MAX], line[DIGEST_LEN + BACKUP_NAME_MAX + 8];
    snprintf(path, sizeof path, "%s/" MANIFEST_CHECKSUMS, checker->dir);
    FILE *checksums = fopen(path, "re");
    if (checksums == NULL)
        return report_unreadable(checker, MANIFEST_CHECKSUMS, errno);
    int status = 0;
    while (status == 0 && fgets(line, sizeof line, checksums) != NULL)
        status = check_line(checker, line);
    fclose(checksums);
    for (size_t i = 0; i < checker->unchecked.count && status == 0; i++) {
        const char *name = checker->unchecked.names[i];
        if (*name != 0 && strcmp(name, MANIFEST_CHECKSUMS) != 0)
            status = report_file(checker, name, "is not listed in " MANIFEST_CHECKSUMS);
    }
    return status;
}

static int read_info(const manifest_checker_t *checker, backup_info_t *info)
{
    char path[BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/" MANIFEST_INFO, checker->dir);
    json_t *root = json_load_file(path, 0, NULL), *warnings = NULL;
    json_int_t node_id = 0, keyspaces = 0, documents = 0;
    const char *created = "";
    const bool is_valid = json_unpack(root, "{s:I,s:s,s:I,s:I,s:o}", "node_id", &node_id, "created", &created,
                                      "keyspaces", &keyspaces, "documents", &documents, "warnings", &warnings) == 0;
    *info = (backup_info_t){.node_id = (unsigned)node_id,
                            .keyspaces = (uint64_t)keyspaces,
                            .documents = (uint64_t)documents,
                            .has_consistent_dbs = has_file(checker->dir, DATADIR_WAL)};
    snprintf(info->created, sizeof info->created, "%s", created);
    for (size_t i = 0; i < json_array_size(warnings); i++) {
        const char *warning = json_string_value(json_array_get(warnings, i));
        const size_t len = strlen(info->warnings);
        if (warning != NULL)
            snprintf(info->warnings + len, sizeof info->warnings - len, "%s\n", warning);
    }
    json_decref(root);
    return is_valid ? 0 : report_file(checker, MANIFEST_INFO, "is missing or invalid");
}

int manifest_check(const args_t *args, const char *dir, const char *advice, backup_info_t *info)
{
    manifest_checker_t checker = {.args = args, .dir = dir, .advice = advice};
    if (!manifest_list_files(dir, &checker.unchecked))
        return fail(args, EXIT_OTHER, "cannot list the files of %s: %s", dir, strerror(errno));
    const int status = check_files(&checker);
    return status != 0 ? status : read_info(&checker, info);
}
