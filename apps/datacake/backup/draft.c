/* draft.c creates, fills and publishes a draft, as draft.h describes. */
#include "backup/draft.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

/* ---- The directory ----------------------------------------------------------------------------------------------- */

static void join_marker_path(const char *dir, char path[BACKUP_PATH_MAX])
{
    snprintf(path, BACKUP_PATH_MAX, "%s/" DATADIR_UNFINISHED, dir);
}

bool draft_is_unfinished(const char *dir)
{
    char path[BACKUP_PATH_MAX];
    struct stat status;
    join_marker_path(dir, path);
    return lstat(path, &status) == 0;
}

static void remove_unpacked(const draft_t *draft)
{
    char path[BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/" DRAFT_UNPACKED, draft->path);
    datadir_remove_tree(path);
}

/* The marker is removed last, so that it still marks the draft if the process dies here. */
static void discard_draft(const draft_t *draft)
{
    char marker[BACKUP_PATH_MAX];
    join_marker_path(draft->path, marker);
    manifest_remove_files(draft->path);
    if (draft->parts != NULL) /* The node that has fetched the parts may have died. */
        datadir_remove_tree(draft->parts);
    (void)unlink(marker);
    if (draft->kind != DRAFT_IN_PLACE)
        (void)rmdir(draft->path);
}

/* The previous holder of the lock may have finished meanwhile. The path then names another file, or no file. */
static bool lock_marker(int marker, const char *path)
{
    struct stat locked, named;
    if (flock(marker, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        return false;
    return fstat(marker, &locked) == 0 && stat(path, &named) == 0 && locked.st_ino == named.st_ino &&
           locked.st_dev == named.st_dev;
}

/* Creates the draft, or empties the draft of an interrupted attempt. *marker receives the locked file. */
static int begin_draft(const draft_t *draft, int *marker)
{
    char path[BACKUP_PATH_MAX];
    if (draft->kind == DRAFT_NEW && !draft_is_unfinished(draft->path)) {
        (void)rmdir(draft->path); /* An attempt may have died before it created the marker. */
        if (mkdir(draft->path, 0700) != 0)
            return fail(draft->args, EXIT_OTHER, "cannot create %s: %s%s", draft->path, strerror(errno),
                        errno == EEXIST   ? "; remove it, or use a different directory"
                        : errno == ENOENT ? "; create the parent directory first"
                                          : "");
    }
    join_marker_path(draft->path, path);
    *marker = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (*marker < 0)
        return fail(draft->args, EXIT_OTHER, "cannot create %s: %s", path, strerror(errno));
    if (!lock_marker(*marker, path))
        return fail(draft->args, EXIT_OTHER, "another backup or restore is writing to %s", draft->path);
    manifest_remove_files(draft->path);
    remove_unpacked(draft);
    if (datadir_sync(draft->path) != 0)
        return fail(draft->args, EXIT_OTHER, "cannot write %s: %s", draft->path, strerror(errno));
    return 0;
}

/* The marker is removed after the rename, so an interrupted copy is marked under either name. */
static int publish_draft(const draft_t *draft)
{
    char path[BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/..", draft->to);
    bool is_named = datadir_sync(draft->path) == 0;
    if (is_named && draft->kind == DRAFT_NEW)
        is_named = rename(draft->path, draft->to) == 0 && datadir_sync(path) == 0;
    if (!is_named)
        return fail(draft->args, EXIT_OTHER, "cannot create %s: %s", draft->to, strerror(errno));
    join_marker_path(draft->to, path);
    if (unlink(path) != 0 || datadir_sync(draft->to) != 0)
        return fail(draft->args, EXIT_OTHER, "cannot finish %s: %s", draft->to, strerror(errno));
    return 0;
}

/* ---- The child process ------------------------------------------------------------------------------------------- */

static int run_child(const draft_t *draft, draft_fill_fn fill, backup_info_t *info, pid_t parent)
{
    signal(SIGBUS, SIG_DFL); /* A sanitizer would turn these two signals into an exit status. */
    signal(SIGSEGV, SIG_DFL);
    signal(SIGXFSZ, SIG_IGN); /* A file size limit then causes an ordinary write error. */
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent)
        return EXIT_OTHER;
    return fill(draft, info);
}

/* Waits until the child has exited. If SIGINT or SIGTERM arrives first, the child is killed, and *interruption receives
 * the signal. */
static int wait_for_child(const draft_t *draft, pid_t child, const sigset_t *signals, int *interruption)
{
    int state = 0;
    pid_t ended;
    while ((ended = waitpid(child, &state, WNOHANG)) == 0) {
        const int received = sigwaitinfo(signals, NULL);
        if (received == SIGINT || received == SIGTERM) {
            *interruption = received;
            kill(child, SIGKILL);
        }
    }
    if (ended < 0 || *interruption != 0)
        return EXIT_OTHER;
    if (!WIFSIGNALED(state))
        return WEXITSTATUS(state);
    if (WTERMSIG(state) == SIGKILL)
        return fail(draft->args, EXIT_OTHER, "the process that copied %s was killed; check for low memory, and retry",
                    draft->from);
    return fail(draft->args, EXIT_OTHER, "%s is damaged: the process that read it was killed by the signal \"%s\"",
                draft->from, strsignal(WTERMSIG(state)));
}

static int fill_in_child(const draft_t *draft, draft_fill_fn fill, backup_info_t *info, const sigset_t *signals,
                         int *interruption)
{
    backup_info_t *shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED)
        return fail(draft->args, EXIT_OTHER, "out of memory");
    const pid_t parent = getpid(), child = fork();
    if (child == 0)
        _exit(run_child(draft, fill, shared, parent));
    const int status = child < 0 ? fail(draft->args, EXIT_OTHER, "cannot start a process: %s", strerror(errno))
                                 : wait_for_child(draft, child, signals, interruption);
    *info = *shared;
    munmap(shared, sizeof *shared);
    return status;
}

int draft_run(draft_t *draft, draft_fill_fn fill, backup_info_t *info)
{
    /* The signals stay blocked until the process exits. A signal that arrives after the child has finished is thus
     * ignored, and the complete copy is published. */
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    sigaddset(&signals, SIGCHLD);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    signal(SIGCHLD, SIG_DFL); /* An inherited SIG_IGN would discard the exit status of the child. */

    int marker = -1, interruption = 0;
    snprintf(draft->path, sizeof draft->path, "%s%s", draft->to, draft->kind == DRAFT_NEW ? DATADIR_DRAFT_SUFFIX : "");
    int status = begin_draft(draft, &marker);
    if (status == 0) {
        status = fill_in_child(draft, fill, info, &signals, &interruption);
        remove_unpacked(draft);
        if (status == 0 && draft->kind != DRAFT_SCRATCH)
            status = publish_draft(draft);
        if (status != 0 || draft->kind == DRAFT_SCRATCH)
            discard_draft(draft);
    }
    if (marker >= 0)
        close(marker);
    if (interruption != 0) {
        fail(draft->args, status, "interrupted; the incomplete copy was removed, and nothing is left in %s", draft->to);
        signal(interruption, SIG_DFL);
        raise(interruption);
        sigprocmask(SIG_UNBLOCK, &signals, NULL);
    }
    return status;
}
