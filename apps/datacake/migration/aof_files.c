#include "migration/aof_files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define MANIFEST_BYTES   (256u << 10)
#define INCREMENT_SUFFIX ".incr.aof"

static bool has_suffix(const char *text, const char *suffix)
{
    return strlen(text) >= strlen(suffix) && strcmp(text + strlen(text) - strlen(suffix), suffix) == 0;
}

static bool is_directory(const char *path)
{
    struct stat info;
    return stat(path, &info) == 0 && S_ISDIR(info.st_mode);
}

bool aof_is_path(const char *path)
{
    return is_directory(path) || has_suffix(path, ".manifest") || has_suffix(path, ".aof");
}

static bool cannot_read(const char *path, problem_t *problem)
{
    return problem_set(problem, PROBLEM_FATAL, "cannot read %s: %s", path, strerror(errno));
}

static bool path_join(char out[PATH_MAX], const char *directory, const char *name, problem_t *problem)
{
    errno = ENAMETOOLONG;
    return snprintf(out, PATH_MAX, "%s%s%s", directory, has_suffix(directory, "/") ? "" : "/", name) < PATH_MAX ||
           cannot_read(directory, problem);
}

static bool files_add(aof_files_t *files, const char *path, problem_t *problem)
{
    struct stat info;
    aof_file_t *added = &files->files[files->count++];
    *added = (aof_file_t){.path = strdup(path)};
    added->file = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (added->file < 0 && errno == ENOENT && files->has_manifest)
        return problem_set(problem, PROBLEM_FATAL,
                           "the manifest lists the file %s, which is missing; stop Redis, and copy the whole "
                           "append-only directory again",
                           path);
    if (added->file < 0 || fstat(added->file, &info) != 0)
        return cannot_read(path, problem);
    if (!S_ISREG(info.st_mode))
        return problem_set(problem, PROBLEM_FATAL, "%s cannot be read twice; save it as a regular file first", path);
    added->bytes = (uint64_t)info.st_size;
    files->bytes += added->bytes;
    return added->path != NULL || problem_no_memory(problem);
}

/* Redis writes a new manifest under a temporary name. The names with a dot are the metadata files of macOS. */
static bool is_own_file(const char *name, const char *suffix)
{
    return has_suffix(name, suffix) && strncmp(name, "temp-", strlen("temp-")) != 0 && *name != '.';
}

static bool find_manifest(const char *directory, char path[PATH_MAX], problem_t *problem)
{
    size_t count = 0;
    bool is_ok = true;
    DIR *listing = opendir(directory);
    if (listing == NULL)
        return cannot_read(directory, problem);
    for (const struct dirent *entry; is_ok && (entry = readdir(listing)) != NULL;)
        if (is_own_file(entry->d_name, ".manifest") && count++ == 0)
            is_ok = path_join(path, directory, entry->d_name, problem);
    closedir(listing);
    return is_ok &&
           (count == 1 || problem_set(problem, PROBLEM_FATAL, "the directory %s has %s", directory,
                                      count == 0 ? "no manifest; name the append-only directory of Redis, or an RDB or "
                                                   "append-only file"
                                                 : "several manifests; name the manifest that you want to import"));
}

static bool read_manifest(const char *path, aof_manifest_t *manifest, problem_t *problem)
{
    char *text = malloc(MANIFEST_BYTES);
    if (text == NULL)
        return problem_no_memory(problem);
    const int file = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    const ssize_t len = file < 0 ? -1 : read(file, text, MANIFEST_BYTES);
    if (len == MANIFEST_BYTES)
        errno = EFBIG;
    const bool is_ok = len < 0 || len == MANIFEST_BYTES
                           ? cannot_read(path, problem)
                           : aof_manifest_parse((cake_slice_t){text, (size_t)len}, path, manifest, problem);
    if (file >= 0)
        close(file);
    free(text);
    return is_ok;
}

/* A manifest that has lost its last lines is still valid, so only the directory can show that writes are missing. The
 * manifest NAME.manifest has the files NAME.SEQUENCE.incr.aof. */
static bool check_newer_files(const char *directory, const char *name, uint64_t last_sequence, problem_t *problem)
{
    const size_t stem_len = strlen(name) - strlen("manifest");
    bool is_ok = true;
    DIR *listing = opendir(directory);
    if (listing == NULL)
        return cannot_read(directory, problem);
    for (const struct dirent *entry; is_ok && (entry = readdir(listing)) != NULL;) {
        struct stat info;
        if (is_own_file(entry->d_name, INCREMENT_SUFFIX) && strncmp(entry->d_name, name, stem_len) == 0 &&
            strtoull(entry->d_name + stem_len, NULL, 10) > last_sequence &&
            fstatat(dirfd(listing), entry->d_name, &info, 0) == 0 && info.st_size > 0)
            is_ok = problem_set(problem, PROBLEM_FATAL,
                                "the manifest in %s does not list the newer file %s, so it is truncated or outdated; "
                                "stop Redis, and copy the whole append-only directory again",
                                directory, entry->d_name);
    }
    closedir(listing);
    return is_ok;
}

static bool files_add_manifest(aof_files_t *files, const char *path, problem_t *problem)
{
    char directory[PATH_MAX] = ".", part[PATH_MAX];
    const char *slash = strrchr(path, '/');
    aof_manifest_t manifest = {.count = 0};
    if (slash != NULL)
        snprintf(directory, sizeof(directory), "%.*s", (int)(slash - path + 1), path);
    files->has_manifest = true;
    bool is_ok = read_manifest(path, &manifest, problem) &&
                 check_newer_files(directory, slash == NULL ? path : slash + 1, manifest.last_sequence, problem);
    for (size_t i = 0; is_ok && i < manifest.count; i++)
        is_ok = path_join(part, directory, manifest.names[i], problem) && files_add(files, part, problem);
    return is_ok;
}

bool aof_files_open(const char *path, aof_files_t *out, problem_t *problem)
{
    char inner[PATH_MAX], manifest[PATH_MAX] = "";
    if (is_directory(path))
        return path_join(inner, path, "appendonlydir", problem) &&
               find_manifest(is_directory(inner) ? inner : path, manifest, problem) &&
               files_add_manifest(out, manifest, problem);
    if (has_suffix(path, ".manifest"))
        return files_add_manifest(out, path, problem);
    if (has_suffix(path, INCREMENT_SUFFIX) || has_suffix(path, ".base.aof") || has_suffix(path, ".base.rdb"))
        return problem_set(problem, PROBLEM_FATAL,
                           "%s is only one part of an append-only directory, and lacks the writes in the other parts; "
                           "import the directory that contains the file",
                           path);
    return files_add(out, path, problem);
}

void aof_files_close(aof_files_t *files)
{
    for (size_t i = 0; i < files->count; i++) {
        if (files->files[i].file >= 0)
            close(files->files[i].file);
        free(files->files[i].path);
    }
    files->count = 0;
}
