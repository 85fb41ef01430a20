/* import_rdb.c implements `datacake import FILE` for RDB files and append-only files. A file that can be read twice is
 * checked before it is loaded. */
#include "migration/rdb_commands.h"

#include "common/clock.h"
#include "migration/replay.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define USAGE "too few arguments; usage: datacake import KEYSPACE FILE|-, or for an RDB file: datacake import FILE|-"

static void print_result(const args_t *args, const snapshot_t *snapshot, uint64_t started_ms)
{
    const double spent_s = (double)(monotonic_ms() - started_ms) / 1000;
    const unsigned long long keys = snapshot->keys, expired = snapshot->expired_keys, libraries = snapshot->libraries;
    if (args_has(args, "json")) {
        printf("{\"put\":%llu,\"expired\":%llu,\"libraries\":%llu,\"seconds\":%.3f,\"complete\":true}\n", keys, expired,
               libraries, spent_s);
        return;
    }
    printf("imported %llu keys", keys);
    if (libraries > 0)
        printf(" and %llu function %s", libraries, libraries == 1 ? "library" : "libraries");
    printf(" in %.1f s (%.0f/s)", spent_s, spent_s > 0 ? (double)keys / spent_s : 0.0);
    if (expired > 0)
        printf("; %llu more had already expired", expired);
    printf("\n");
}

static bool check_selection(const snapshot_t *snapshot, problem_t *problem)
{
    return snapshot->only_db == SNAPSHOT_ALL_DBS || snapshot->keys + snapshot->expired_keys > 0 ||
           problem_set(problem, PROBLEM_FATAL, "%s has no keys in the database that --db selects", snapshot->name);
}

static int import_snapshot(const args_t *args, const node_addresses_t *addresses, snapshot_t *snapshot)
{
    const uint64_t started_ms = monotonic_ms();
    problem_t problem = {0};
    target_t *target = NULL;
    int status = 0;
    if (!target_open(addresses, &problem, &target) ||
        (snapshot->start >= 0 && !(snapshot_check(snapshot, target) && check_selection(snapshot, &problem)))) {
        status = problem_report(args, &problem, "nothing was stored");
    } else if (!snapshot_load(snapshot, target) || !check_selection(snapshot, &problem)) {
        progress_clear(snapshot->progress);
        status = problem_report(args, &problem,
                                snapshot->keys + snapshot->libraries == 0
                                    ? "nothing was stored"
                                    : "some keys may have been stored, and it is safe to run the import again");
    } else {
        progress_end(snapshot->progress, snapshot->keys);
        if (snapshot->libraries > 0)
            fprintf(stderr, "warning: %s\n", LOADER_LIBRARY_WARNING);
        print_result(args, snapshot, started_ms);
    }
    target_close(target);
    return status;
}

static int import_append_only(const args_t *args, const node_addresses_t *addresses, const snapshot_t *snapshot)
{
    const uint64_t started_ms = monotonic_ms();
    problem_t problem = {0};
    aof_files_t files = {.count = 0};
    replay_t replay = {.files = &files, .progress = snapshot->progress, .replaces = args_has(args, "replace")};
    bool is_ok = aof_files_open(snapshot->name, &files, &problem) && target_open(addresses, &problem, &replay.target);
    replay.progress->total = files.bytes;
    is_ok = is_ok && replay_run(&replay);
    progress_clear(replay.progress);
    const int status =
        is_ok ? 0
              : problem_report(args, &problem,
                               replay.has_written ? "the copy is unfinished, and --replace or FLUSHALL deletes it"
                                                  : "nothing was stored");
    const double spent_s = (double)(monotonic_ms() - started_ms) / 1000;
    const unsigned long long keys = replay.keys, count = replay.commands;
    if (is_ok && replay.has_libraries)
        fprintf(stderr, "warning: %s\n", LOADER_LIBRARY_WARNING);
    if (is_ok && args_has(args, "json"))
        printf("{\"put\":%llu,\"commands\":%llu,\"seconds\":%.3f,\"complete\":true}\n", keys, count, spent_s);
    else if (is_ok)
        printf("imported %llu keys in %.1f s, after replaying %llu commands\n", keys, spent_s, count);
    target_abandon_clock(replay.target);
    target_close(replay.target);
    aof_files_close(&files);
    return status;
}

static int import_file(const args_t *args, snapshot_t *snapshot)
{
    static const char *const other_flags[] = {"key-field", "value-field", "tsv-cells", "ttl", "consistency",
                                              "skip",      "encoding",    "workers",   NULL};
    node_addresses_t addresses;
    struct stat info;
    if (fstat(snapshot->file, &info) != 0)
        return fail(args, EXIT_USAGE, "cannot read %s: %s", snapshot->name, strerror(errno));
    snapshot->start = S_ISREG(info.st_mode) ? lseek(snapshot->file, 0, SEEK_CUR) : -1;
    const snapshot_format_t format = snapshot_detect(snapshot);
    const bool is_stdin = snapshot->file == STDIN_FILENO;
    const bool is_aof = !is_stdin && (format == SNAPSHOT_AOF || aof_is_path(snapshot->name));
    if (!is_aof && format == SNAPSHOT_UNKNOWN)
        return fail(args, EXIT_USAGE,
                    "%s is not an RDB file or an append-only file; for another format, name a keyspace: datacake "
                    "import KEYSPACE FILE",
                    snapshot->name);
    const char *where = is_aof ? "to an append-only file" : "to an RDB file";
    if (flags_reject(args, other_flags, where) != 0 ||
        flags_reject(args, (const char *const[]){is_aof ? "db" : "replace", NULL}, where) != 0 ||
        args_number(args, "db", 0, UINT32_MAX, &snapshot->only_db) != 0 || node_addresses_read(args, &addresses) != 0)
        return EXIT_USAGE;
    if (progress_start(snapshot->progress, args_value(args, "progress", NULL), "import",
                       snapshot->start < 0 ? 0 : (uint64_t)info.st_size) != 0)
        return fail(args, EXIT_USAGE, "--progress must be bar, lines or none");
    snapshot->progress->unit = is_aof ? "commands" : "keys";
    return is_aof ? import_append_only(args, &addresses, snapshot) : import_snapshot(args, &addresses, snapshot);
}

int import_rdb_run(const args_t *args, const char *path)
{
    const bool is_stdin = strcmp(path, "-") == 0;
    progress_t progress;
    snapshot_t snapshot = {.file = is_stdin ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC),
                           .name = is_stdin ? "standard input" : path,
                           .only_db = SNAPSHOT_ALL_DBS,
                           .expired_ms = wall_ms(),
                           .progress = &progress};
    if (snapshot.file < 0 && errno == ENOENT && strpbrk(path, "./") == NULL) /* The word is probably a keyspace. */
        return fail(args, EXIT_USAGE, USAGE);
    if (snapshot.file < 0)
        return fail(args, EXIT_USAGE, "cannot read %s: %s", path, strerror(errno));
    const int status = import_file(args, &snapshot);
    if (!is_stdin)
        close(snapshot.file);
    return status;
}
