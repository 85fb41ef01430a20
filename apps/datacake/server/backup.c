/* backup.c: `datacake backup` and `datacake restore`: copies of a node's data directory, also while the node runs.
 *
 *   TO/node        as in the data directory: whose data it is
 *   TO/store/      the storage, copied in one snapshot per lane
 *   TO/registers/  that of the registers, if the node has them. It knows that it is a copy, and does not vote
 *   TO/wal/, TO/snapshots/, TO/consistent
 *                  the consistent Redis databases, if the node has any. A restored replica does not vote either
 *
 * A copy is made in TO.new and gets its name when it is whole and has been checked. Where there is an empty directory
 * already it is filled instead: a disk may be mounted there, or the one above not be ours to write. Until the copy is
 * whole there is a file "unfinished" in it (DATADIR_UNFINISHED), which is locked as long as somebody makes the copy. So
 * one that was cut short says so: no node starts there, and the next attempt begins anew.
 *
 * A restored directory has no generation: the node's next one is drawn from the clock. Nor is a run's actor kept
 * anywhere, so a copy that is started beside its original names its writes differently. */
#include "command.h"
#include "server/datadir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <datacake/lmdb.h>
#include <datacake/sqlite.h>

#define PATH_BYTES (DATADIR_PATH_MAX + 32u)

typedef struct copy {
    const args_t *args;
    char from[DATADIR_PATH_MAX], to[DATADIR_PATH_MAX], draft[DATADIR_PATH_MAX + 8];
    bool is_there; /* TO is a directory, empty or with half a copy: draft is the same */
    int mark;      /* DRAFT/unfinished, locked */
    datadir_owner_t owner;
    uint32_t consistent_dbs; /* This is the content of the file "consistent". */
    const char *backend;     /* The part that is being copied uses this storage backend. */
    unsigned keyspaces;
    unsigned long long documents;
} copy_t;

static void print_log(void *ctx, cake_log_level_t level, const char *message)
{
    (void)ctx;
    (void)level;
    fprintf(stderr, "%s\n", message);
}

static int take_path(const args_t *args, const char *text, char out[DATADIR_PATH_MAX])
{
    size_t len = strlen(text);
    while (len > 1 && text[len - 1] == '/')
        len--;
    if (len == 0 || len + 32 >= DATADIR_PATH_MAX)
        return fail(args, EXIT_USAGE, "a directory path is empty or too long");
    memcpy(out, text, len);
    out[len] = 0;
    return 0;
}

static int read_node(copy_t *copy)
{
    int err = datadir_read_owner(copy->from, &copy->owner);
    if (err == CAKE_ECORRUPT)
        return fail(copy->args, EXIT_OTHER, "%s/node is damaged", copy->from);
    if (err != 0)
        return fail(copy->args, EXIT_OTHER, "%s is not a Datacake data directory: cannot read its file \"node\" (%s)",
                    copy->from, strerror(errno));
    if ((err = datadir_read_consistent(copy->from, &copy->consistent_dbs)) != 0)
        return fail(copy->args, EXIT_OTHER, "cannot read %s/" DATADIR_CONSISTENT ": %s", copy->from,
                    cake_strerror(err));
    return 0;
}

static int write_node(const copy_t *copy)
{
    if (copy->consistent_dbs != 0 && datadir_write_consistent(copy->draft, copy->consistent_dbs) != 0)
        return fail(copy->args, EXIT_OTHER, "cannot write %s/" DATADIR_CONSISTENT ": %s", copy->draft, strerror(errno));
    int err = datadir_write_owner(copy->draft, &copy->owner);
    return err == 0 ? 0 : fail(copy->args, EXIT_OTHER, "cannot write %s/node: %s", copy->draft, strerror(errno));
}

/* ---- the storage ------------------------------------------------------------------------------------------------- */

static int copy_storage(const copy_t *copy, const char *from, const char *to)
{
    cake_log_t log = {print_log, NULL, CAKE_LOG_ERROR};
    int err = CAKE_EINVAL;
    if (strcmp(copy->backend, "sqlite") == 0)
        err = cake_sqlite_copy(from, to, &log);
    if (strcmp(copy->backend, "lmdb") == 0)
        err = cake_lmdb_copy(from, to, &log);
    return err;
}

static int fail_to_copy(const copy_t *copy, const char *from, int err)
{
    if (err == CAKE_ENOTFOUND)
        return fail(copy->args, EXIT_OTHER, "%s contains no database files", from);
    if (err == CAKE_EINVAL)
        return fail(copy->args, EXIT_OTHER,
                    "cannot copy data of the storage backend \"%s\"; only sqlite and lmdb can be copied",
                    copy->owner.storage);
    return fail(copy->args, EXIT_OTHER, "cannot copy %s: %s", from, cake_strerror(err));
}

static int open_store(const copy_t *copy, const char *dir, cake_storage_t **storage)
{
    cake_log_t log = {print_log, NULL, CAKE_LOG_ERROR};
    cake_sqlite_options_t sqlite = CAKE_SQLITE_OPTIONS_INIT;
    sqlite.log = &log;
    if (strcmp(copy->backend, "sqlite") == 0)
        return cake_sqlite_open(dir, &sqlite, storage);
    cake_lmdb_options_t lmdb = CAKE_LMDB_OPTIONS_INIT;
    lmdb.log = &log;
    return cake_lmdb_open(dir, &lmdb, storage);
}

typedef struct count {
    copy_t *copy;
    cake_storage_t *storage;
} count_t;

static int count_document(void *arg, const cake_row_t *row)
{
    copy_t *copy = arg;
    copy->documents += !row->is_tombstone;
    return 0;
}

static int count_keyspace(void *arg, const char *name)
{
    count_t *count = arg;
    cake_slice_t keyspace = {name, strlen(name)};
    count->copy->keyspaces++;
    return count->storage->ops->metadata(count->storage, keyspace, count_document, count->copy);
}

/* Names are gathered first: a callback must not call the storage. */
typedef struct names {
    char *text;
    size_t len, capacity;
} names_t;

static int gather_name(void *arg, const char *name)
{
    names_t *names = arg;
    size_t len = strlen(name) + 1;
    if (names->len + len > names->capacity) {
        size_t capacity = names->capacity * 2 + 4096; /* a name has at most CAKE_KEYSPACE_NAME_MAX */
        char *text = realloc(names->text, capacity);
        if (text == NULL)
            return CAKE_ENOMEM;
        names->text = text;
        names->capacity = capacity;
    }
    memcpy(names->text + names->len, name, len);
    names->len += len;
    return 0;
}

/* What opening the copy left beside its data. */
static void remove_traces(const char *dir, unsigned lanes)
{
    static const char *const of_lanes[] = {"reserve-%03u", "lane-%03u.mdb-lock"};
    char path[PATH_BYTES];
    snprintf(path, sizeof(path), "%s/lock", dir);
    (void)unlink(path);
    for (unsigned i = 0; i < 2 * lanes; i++) {
        int len = snprintf(path, sizeof(path), "%s/", dir);
        snprintf(path + len, sizeof(path) - (size_t)len, of_lanes[i % 2], i / 2);
        (void)unlink(path);
    }
}

static int check_store(copy_t *copy, const char *dir)
{
    char report[256] = "";
    names_t names = {0};
    cake_storage_t *storage = NULL;
    int err = open_store(copy, dir, &storage);
    if (err == 0)
        err = storage->ops->check(storage, report, sizeof(report));
    if (err == 0)
        err = storage->ops->keyspaces(storage, gather_name, &names);
    count_t count = {copy, storage};
    for (size_t at = 0; at < names.len && err == 0; at += strlen(names.text + at) + 1)
        err = count_keyspace(&count, names.text + at);
    unsigned lanes = err == 0 ? storage->ops->lanes(storage) : 0;
    free(names.text);
    cake_storage_close(storage);
    if (err != 0)
        return fail(copy->args, EXIT_OTHER, "the copy failed its integrity check: %s",
                    *report ? report : cake_strerror(err));
    remove_traces(dir, lanes);
    return 0;
}

/* ---- directories ------------------------------------------------------------------------------------------------- */

static int remove_entry(const char *path, const struct stat *info, int kind, struct FTW *place)
{
    return remove(path);
}

static void remove_tree(const char *path)
{
    (void)nftw(path, remove_entry, 8, FTW_DEPTH | FTW_PHYS);
}

/* What an attempt has left; a directory that was there before it stays. */
static void discard_draft(const copy_t *copy)
{
    static const char *const made[] = {"store",
                                       "store.unfinished",
                                       "registers",
                                       "registers.unfinished",
                                       "node",
                                       "node.new",
                                       DATADIR_WAL,
                                       DATADIR_WAL ".unfinished",
                                       DATADIR_SNAPSHOTS,
                                       DATADIR_SNAPSHOTS ".unfinished",
                                       DATADIR_CONSISTENT,
                                       DATADIR_CONSISTENT ".new",
                                       DATADIR_UNFINISHED};
    char path[PATH_BYTES];
    for (size_t i = 0; i < sizeof(made) / sizeof(made[0]); i++) {
        snprintf(path, sizeof(path), "%s/%s", copy->draft, made[i]);
        remove_tree(path);
    }
    if (!copy->is_there)
        (void)rmdir(copy->draft);
}

static bool is_unfinished(const char *dir)
{
    char path[PATH_BYTES];
    struct stat info;
    snprintf(path, sizeof(path), "%s/%s", dir, DATADIR_UNFINISHED);
    return lstat(path, &info) == 0;
}

/* Whoever had the file before may have finished meanwhile: then it is another one, or none, that has the name. */
static bool has_name(int file, const char *path)
{
    struct stat mine, named;
    return fstat(file, &mine) == 0 && stat(path, &named) == 0 && mine.st_ino == named.st_ino &&
           mine.st_dev == named.st_dev;
}

/* Makes the draft, or takes one that was cut short and empties it. */
static int begin_draft(copy_t *copy)
{
    char path[PATH_BYTES];
    bool was_cut = is_unfinished(copy->draft);
    if (!copy->is_there)
        (void)rmdir(copy->draft); /* empty: of an attempt that was cut short at once */
    if (!copy->is_there && !was_cut && mkdir(copy->draft, 0700) != 0)
        return fail(copy->args, EXIT_OTHER, "cannot create %s: %s%s", copy->draft, strerror(errno),
                    errno == EEXIST ? "; remove it, or use a different directory" : "");
    snprintf(path, sizeof(path), "%s/%s", copy->draft, DATADIR_UNFINISHED);
    copy->mark = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (copy->mark < 0)
        return fail(copy->args, EXIT_OTHER, "cannot create %s: %s", path, strerror(errno));
    bool is_locked = flock(copy->mark, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK;
    if (!is_locked || !has_name(copy->mark, path))
        return fail(copy->args, EXIT_OTHER, "another backup or restore is writing to %s", copy->draft);
    if (was_cut) {
        discard_draft(copy);
        close(copy->mark);
        return begin_draft(copy);
    }
    return datadir_sync(copy->draft) == 0
               ? 0
               : fail(copy->args, EXIT_OTHER, "cannot write %s: %s", copy->draft, strerror(errno));
}

/* The mark goes last: whenever this is cut short, the copy says so, under either name. */
static int publish(const copy_t *copy)
{
    char parent[DATADIR_PATH_MAX], mark[PATH_BYTES];
    memcpy(parent, copy->to, sizeof(parent));
    char *slash = strrchr(parent, '/');
    if (slash != NULL)
        slash[slash == parent] = 0;
    bool is_named = datadir_sync(copy->draft) == 0;
    /* rename() takes the place of an empty directory, and of nothing else */
    if (is_named && !copy->is_there)
        is_named = rename(copy->draft, copy->to) == 0 && datadir_sync(slash == NULL ? "." : parent) == 0;
    if (!is_named)
        return fail(copy->args, EXIT_OTHER, "cannot create %s: %s", copy->to, strerror(errno));
    snprintf(mark, sizeof(mark), "%s/%s", copy->to, DATADIR_UNFINISHED);
    if (unlink(mark) != 0 || datadir_sync(copy->to) != 0)
        return fail(copy->args, EXIT_OTHER, "cannot finish %s: %s", copy->to, strerror(errno));
    return 0;
}

static int copy_part(copy_t *copy, const char *name, bool is_needed)
{
    char from[PATH_BYTES], to[PATH_BYTES];
    snprintf(from, sizeof(from), "%s/%s", copy->from, name);
    snprintf(to, sizeof(to), "%s/%s", copy->draft, name);
    int err = copy_storage(copy, from, to);
    if (err == CAKE_ENOTFOUND && !is_needed)
        return 0;
    return err == 0 ? check_store(copy, to) : fail_to_copy(copy, from, err);
}

/* The log is copied first. A newer snapshot fits an older log, but a newer log may not fit an older snapshot. Both use
 * SQLite with every --storage. They precede the registers, which then have the name of the group in the log. */
static int copy_consistent_dbs(copy_t *copy)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof(path), "%s/" DATADIR_WAL, copy->from);
    if (access(path, F_OK) != 0 && errno == ENOENT)
        return 0;
    copy->backend = "sqlite";
    int status = copy_part(copy, DATADIR_WAL, true);
    return status == 0 ? copy_part(copy, DATADIR_SNAPSHOTS, true) : status;
}

/* Registers come before the store: the documents that they name are then in the copy. Version 0.1.0 has none. */
static int copy_and_check(copy_t *copy)
{
    int status = copy_consistent_dbs(copy);
    copy->backend = copy->owner.storage;
    if (status == 0)
        status = copy_part(copy, "registers", false);
    copy->keyspaces = 0; /* these are counts of documents */
    copy->documents = 0;
    return status == 0 ? copy_part(copy, "store", true) : status;
}

static bool pass_on(int pipe_end, const copy_t *copy)
{
    const unsigned long long counts[] = {copy->keyspaces, copy->documents};
    return write(pipe_end, counts, sizeof(counts)) == (ssize_t)sizeof(counts);
}

/* A signal ends the process that copies. This one then removes what there is, says so, and ends by the same signal. */
static volatile sig_atomic_t copying, interrupted; /* its id; the signal */

static void interrupt(int number)
{
    interrupted = number;
    if (copying != 0)
        kill((pid_t)copying, SIGKILL);
}

/* how: SIG_BLOCK, until there is a process to end, or SIG_UNBLOCK. */
static void hold_signals(int how)
{
    sigset_t ends;
    sigemptyset(&ends);
    sigaddset(&ends, SIGINT);
    sigaddset(&ends, SIGTERM);
    sigprocmask(how, &ends, NULL);
}

static void listen_for_signals(pid_t child)
{
    struct sigaction action = {.sa_handler = interrupt, .sa_flags = (int)SA_RESETHAND};
    copying = child;
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    hold_signals(SIG_UNBLOCK);
}

/* Storages that map their files are ended by a signal where a file is shorter than its own pages say, or damaged in
 * other ways. So another process reads them, and this one tells. It ends with this one, however that ends. */
static int copy_apart(copy_t *copy)
{
    int ends[2], state = 0;
    unsigned long long counts[2] = {0};
    pid_t parent = getpid();
    pid_t child = pipe(ends) == 0 ? fork() : -1;
    if (child < 0)
        return fail(copy->args, EXIT_OTHER, "cannot start a process: %s", strerror(errno));
    if (child == 0) {
        hold_signals(SIG_UNBLOCK);
        signal(SIGBUS, SIG_DFL); /* whatever this program was built with */
        signal(SIGSEGV, SIG_DFL);
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent)
            _exit(EXIT_OTHER);
        int status = copy_and_check(copy);
        _exit(status == 0 && !pass_on(ends[1], copy) ? EXIT_OTHER : status);
    }
    listen_for_signals(child);
    close(ends[1]);
    bool is_told = read(ends[0], counts, sizeof(counts)) == (ssize_t)sizeof(counts);
    close(ends[0]);
    while (waitpid(child, &state, 0) < 0 && errno == EINTR)
        ;
    copying = 0;
    if (interrupted != 0)
        return EXIT_OTHER;
    if (WIFSIGNALED(state))
        return fail(copy->args, EXIT_OTHER, "%s is damaged: the process that read it was killed by the signal \"%s\"",
                    copy->from, strsignal(WTERMSIG(state)));
    copy->keyspaces = (unsigned)counts[0];
    copy->documents = counts[1];
    return WEXITSTATUS(state) == 0 && !is_told ? EXIT_OTHER : WEXITSTATUS(state);
}

static int make_copy(copy_t *copy)
{
    snprintf(copy->draft, sizeof(copy->draft), copy->is_there ? "%s" : "%s.new", copy->to);
    hold_signals(SIG_BLOCK);
    int status = begin_draft(copy);
    if (status != 0)
        return status;
    status = copy_apart(copy);
    signal(SIGINT, SIG_IGN); /* the rest takes a moment */
    signal(SIGTERM, SIG_IGN);
    if (status == 0)
        status = write_node(copy);
    if (status == 0)
        status = publish(copy);
    if (status != 0)
        discard_draft(copy);
    if (interrupted == 0)
        return status;
    fail(copy->args, status, "interrupted; the incomplete copy was removed, and nothing is left in %s", copy->to);
    signal(interrupted, SIG_DFL);
    raise(interrupted);
    return status;
}

/* ---- the commands ------------------------------------------------------------------------------------------------ */

static int take_paths(copy_t *copy, const char *from, const char *to)
{
    const char *dir = args_value(copy->args, "data-dir", NULL);
    if (dir == NULL)
        return fail(copy->args, EXIT_USAGE, "--data-dir is required");
    int status = take_path(copy->args, from == NULL ? dir : from, copy->from);
    if (status == 0)
        status = take_path(copy->args, to == NULL ? dir : to, copy->to);
    return status != 0 ? status : read_node(copy);
}

static const char *describe_consistent_dbs(const copy_t *copy)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof(path), "%s/" DATADIR_WAL, copy->to);
    return access(path, F_OK) == 0 ? ", the consistent Redis databases" : "";
}

static int run_backup(const args_t *args)
{
    copy_t copy = {.args = args};
    struct stat info;
    int status = take_paths(&copy, NULL, args->operands[0]);
    if (status != 0)
        return status;
    copy.is_there = is_unfinished(copy.to);
    if (!copy.is_there && lstat(copy.to, &info) == 0)
        return fail(args, EXIT_USAGE, "%s already exists; back up into a new directory", copy.to);
    status = make_copy(&copy);
    if (status != 0 && copy.is_there)
        (void)rmdir(copy.to);
    if (status == 0)
        printf("backed up %s of node %u to %s: %u keyspaces, %llu documents%s, checked\n", copy.from,
               copy.owner.node_id, copy.to, copy.keyspaces, copy.documents, describe_consistent_dbs(&copy));
    return status;
}

/* The root of a file system may have a lost+found. */
static bool has_entries(DIR *directory)
{
    const struct dirent *entry;
    while ((entry = readdir(directory)) != NULL)
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0 &&
            strcmp(entry->d_name, "lost+found") != 0)
            return true;
    return false;
}

static int find_place(copy_t *copy)
{
    DIR *directory = opendir(copy->to);
    if (directory == NULL && errno == ENOENT)
        return 0;
    if (directory == NULL)
        return fail(copy->args, EXIT_USAGE, "cannot restore into %s: %s", copy->to, strerror(errno));
    bool is_empty = !has_entries(directory) || is_unfinished(copy->to);
    closedir(directory);
    copy->is_there = true;
    return is_empty ? 0 : fail(copy->args, EXIT_USAGE, "%s is not empty; restore into a new directory", copy->to);
}

static int run_restore(const args_t *args)
{
    copy_t copy = {.args = args};
    int status = take_paths(&copy, args->operands[0], NULL);
    if (status != 0)
        return status;
    if (datadir_is_in_use(copy.to))
        return fail(args, EXIT_USAGE, "a node is running in %s; restore into a new directory", copy.to);
    status = find_place(&copy);
    if (status == 0)
        status = make_copy(&copy);
    if (status == 0)
        printf("restored node %u from %s into %s: %u keyspaces, %llu documents%s, checked\n", copy.owner.node_id,
               copy.from, copy.to, copy.keyspaces, copy.documents, describe_consistent_dbs(&copy));
    return status;
}

static const flag_t backup_flags[] = {
    {"data-dir", "DIR", "The data directory to back up. The node may be running. Required."},
    {NULL, NULL, NULL},
};

static const flag_t restore_flags[] = {
    {"data-dir", "DIR", "The data directory to restore into. It must be empty or not exist. Required."},
    {NULL, NULL, NULL},
};

const command_t backup_command = {
    .name = "backup",
    .operands = "TO",
    .least = 1,
    .most = 1,
    .summary = "back up a node's data directory",
    .details = "Copies the data into the new directory TO and checks the copy. The node may be running. The backup\n"
               "is a compacted snapshot of each worker lane, and has the layout of a data directory. It includes the\n"
               "registers if the node is an acceptor, and the consistent Redis databases if the node has a replica.",
    .flags = backup_flags,
    .run = run_backup,
};

const command_t restore_command = {
    .name = "restore",
    .operands = "FROM",
    .least = 1,
    .most = 1,
    .summary = "restore a data directory from a backup",
    .details = "Creates a data directory from the backup in the directory FROM. When the restored node starts, it\n"
               "fetches the writes that it missed from the other nodes, and then counts for quorums again. The other\n"
               "nodes receive any data that only the backup has.\n\n"
               "A restored acceptor does not vote on registers, and the other acceptors replace it. If a majority of\n"
               "the acceptors were restored or are empty, start all nodes and then run datacake acceptors --rescue.\n\n"
               "The same applies to the replicas of the consistent Redis databases. If a majority of them were\n"
               "restored or are empty, first run datacake groups datacake.redis --rescue --confirm.",
    .flags = restore_flags,
    .run = run_restore,
};
