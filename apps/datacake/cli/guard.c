/* guard.c: see guard.h. The guard is a subreaper: whatever the program leaves behind becomes its child, so nothing gets
 * away by a process group or a session of its own. */
#include "cli/guard.h"

#include "client/nodes.h"

#include <dirent.h>
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <unistd.h>

#define EXIT_CANNOT_RUN 126 /* as a shell has them */
#define EXIT_NO_PROGRAM 127
#define GUARD_NAME      "lease-guard"

/* One message from the caller. */
typedef struct order {
    int64_t signal; /* to pass on; 0: the lease has a new end */
    uint64_t ends_ms;
} order_t;

/* What the guard knows. */
typedef struct watch {
    const args_t *args;
    pid_t program;
    int socket; /* -1: the caller has gone */
    int children, timer;
    uint64_t ends_ms, notice_ms;
    bool has_given_notice;
} watch_t;

static const int passed_signals[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
static volatile sig_atomic_t socket_of_signals = -1;

/* Until one of two files can be read, a signal comes, or it is until_ms. The time of poll stands still in sleep. */
static bool can_read(int file, int other, int timer, uint64_t until_ms)
{
    struct itimerspec when = {.it_value = {(time_t)(until_ms / 1000), (long)(until_ms % 1000 * 1000000) + 1}};
    struct pollfd files[] = {{file, POLLIN, 0}, {other, POLLIN, 0}, {timer, POLLIN, 0}};
    timerfd_settime(timer, TFD_TIMER_ABSTIME, &when, NULL);
    return poll(files, 3, -1) > 0 && files[0].revents != 0;
}

/* ---- ending all -------------------------------------------------------------------------------------------------- */

static pid_t parent_of(pid_t pid)
{
    char text[256];
    snprintf(text, sizeof(text), "/proc/%d/stat", (int)pid);
    FILE *file = fopen(text, "re");
    if (file == NULL)
        return 0;
    text[fread(text, 1, sizeof(text) - 1, file)] = 0;
    fclose(file);
    const char *rest = strrchr(text, ')'); /* "7 (name) S 1 ..." */
    return rest == NULL || strlen(rest) < 5 ? 0 : (pid_t)strtol(rest + 4, NULL, 10);
}

/* Returns how many. The id of a child stays its own until it is waited for, so no stranger is hit. */
static unsigned kill_children(void)
{
    unsigned count = 0;
    DIR *processes = opendir("/proc");
    if (processes == NULL)
        return 0;
    for (const struct dirent *entry; (entry = readdir(processes)) != NULL;) {
        pid_t pid = (pid_t)strtol(entry->d_name, NULL, 10);
        count += pid > 0 && parent_of(pid) == getpid() && kill(pid, SIGKILL) == 0;
    }
    closedir(processes);
    return count;
}

static bool has_children(void)
{
    siginfo_t child;
    return waitid(P_ALL, 0, &child, WEXITED | WNOHANG | WNOWAIT) == 0;
}

/* One generation after the other, as each becomes ours. */
static void end_descendants(void)
{
    for (unsigned killed; has_children() && (killed = kill_children()) > 0;)
        while (killed-- > 0)
            wait(NULL);
}

/* ---- the guard's process ----------------------------------------------------------------------------------------- */

static _Noreturn void become_program(const args_t *args, char *const *program, pid_t guard, const sigset_t *mask)
{
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != guard)
        _exit(EXIT_OTHER);
    signal(SIGPIPE, SIG_DFL);
    sigprocmask(SIG_SETMASK, mask, NULL);
    execvp(program[0], program);
    int status = errno == ENOENT ? EXIT_NO_PROGRAM : EXIT_CANNOT_RUN;
    _exit(fail(args, status, "cannot run %s: %s", program[0], strerror(errno)));
}

static void end_by(watch_t *watch, uint64_t ends_ms)
{
    if (ends_ms < watch->ends_ms)
        watch->ends_ms = ends_ms;
}

static void take_orders(watch_t *watch)
{
    order_t order;
    ssize_t len;
    if (watch->socket < 0)
        return;
    while ((len = recv(watch->socket, &order, sizeof(order), MSG_DONTWAIT)) == sizeof(order)) {
        if (order.signal != 0)
            kill(watch->program, (int)order.signal);
        else if (watch->has_given_notice)
            end_by(watch, order.ends_ms);
        else
            watch->ends_ms = order.ends_ms;
    }
    if (len < 0 && errno == EAGAIN)
        return;
    watch->socket = -1;
    end_by(watch, boot_ms() + watch->notice_ms);
}

static bool has_program_ended(const watch_t *watch, int *status)
{
    struct signalfd_siginfo unused;
    while (read(watch->children, &unused, sizeof(unused)) > 0)
        continue;
    for (pid_t ended; (ended = waitpid(-1, status, WNOHANG)) > 0;)
        if (ended == watch->program)
            return true;
    return false;
}

static guard_outcome_t keep_watch(watch_t *watch)
{
    for (;;) {
        int status = 0;
        take_orders(watch);
        bool has_ended = has_program_ended(watch, &status);
        uint64_t now = boot_ms(); /* after that: one that was stopped with us may have ended too late */
        bool is_late = now >= watch->ends_ms;
        if (has_ended)
            return (guard_outcome_t){is_late || watch->has_given_notice ? GUARD_LEASE_ENDED : GUARD_PROGRAM_ENDED,
                                     status};
        if (is_late) {
            kill(watch->program, SIGKILL);
            return (guard_outcome_t){GUARD_LEASE_ENDED, 0};
        }
        if (!watch->has_given_notice && now + watch->notice_ms >= watch->ends_ms) {
            watch->has_given_notice = true;
            kill(watch->program, SIGTERM);
        }
        uint64_t until_ms = watch->ends_ms - (watch->has_given_notice ? 0 : watch->notice_ms);
        can_read(watch->socket, watch->children, watch->timer, until_ms);
    }
}

/* Gives the guard its own process name and command line, so that killing the caller by name does not kill the guard.
 * The command line is the memory of the strings of argv, which include the words of the program. Returns a copy of
 * those words, or NULL if there is no memory. */
static char **rename_guard(char *const *program)
{
    char *const line = program_invocation_name;
    size_t count = 0, size = strlen(line) + 1;
    for (; program[count] != NULL; count++) {
        const size_t end = (size_t)(program[count] - line) + strlen(program[count]) + 1;
        size = end > size ? end : size;
    }
    char **words = calloc(1, (count + 1) * sizeof(*words) + size);
    if (words == NULL)
        return NULL;
    char *copy = memcpy(&words[count + 1], line, size);
    for (size_t i = 0; i < count; i++)
        words[i] = copy + (program[i] - line);
    memset(line, 0, size);
    if (size >= sizeof(GUARD_NAME))
        memcpy(line, GUARD_NAME, sizeof(GUARD_NAME));
    prctl(PR_SET_NAME, GUARD_NAME);
    return words;
}

/* All signals are blocked here for good: what is sent to the whole group must not end the guard before the program. */
static _Noreturn void become_guard(watch_t *watch, char *const *program, const sigset_t *mask)
{
    guard_outcome_t outcome = {GUARD_LEASE_ENDED, 0};
    pid_t self = getpid();
    sigset_t children;
    char **words = rename_guard(program);
    program = words != NULL ? words : program;
    sigemptyset(&children);
    sigaddset(&children, SIGCHLD);
    watch->children = signalfd(-1, &children, SFD_CLOEXEC | SFD_NONBLOCK);
    watch->timer = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC);
    if (boot_ms() + watch->notice_ms < watch->ends_ms) {
        bool is_ready = watch->children >= 0 && watch->timer >= 0 && prctl(PR_SET_CHILD_SUBREAPER, 1) == 0;
        watch->program = is_ready ? fork() : -1;
        if (watch->program == 0)
            become_program(watch->args, program, self, mask);
        if (watch->program > 0) {
            outcome = keep_watch(watch);
        } else {
            fail(watch->args, 0, "cannot start %s: %s", program[0], strerror(errno));
            outcome = (guard_outcome_t){GUARD_PROGRAM_ENDED, W_EXITCODE(EXIT_CANNOT_RUN, 0)};
        }
    }
    end_descendants();
    if (watch->socket < 0)
        fail(watch->args, 0, "the process that renews the lock has exited, so %s was terminated", program[0]);
    else
        send(watch->socket, &outcome, sizeof(outcome), MSG_NOSIGNAL);
    free(words);
    _exit(0);
}

/* ---- the caller's side ------------------------------------------------------------------------------------------- */

static void pass_signal(int number, siginfo_t *info, void *context)
{
    (void)context;
    int before = errno;
    order_t order = {.signal = number};
    bool is_typed = info->si_code == SI_KERNEL && number != SIGHUP; /* the terminal tells the program, too */
    if (!is_typed)
        send(socket_of_signals, &order, sizeof(order), MSG_NOSIGNAL | MSG_DONTWAIT);
    errno = before;
}

static void pass_signals(int socket)
{
    struct sigaction passing = {.sa_sigaction = pass_signal, .sa_flags = SA_SIGINFO | SA_RESTART};
    socket_of_signals = socket;
    for (size_t i = 0; i < sizeof(passed_signals) / sizeof(passed_signals[0]); i++)
        sigaction(passed_signals[i], &passing, NULL);
}

int guard_start(guard_t *guard, const args_t *args, char *const *program, uint64_t ends_ms, uint64_t notice_ms)
{
    int ends[2] = {-1, -1};
    sigset_t all, mask;
    signal(SIGCHLD, SIG_DFL); /* where it is ignored, children have no status */
    *guard = (guard_t){.pid = -1, .timer = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC)};
    guard->owns_children = !has_children() && prctl(PR_SET_CHILD_SUBREAPER, 1) == 0;
    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, &mask);
    if (guard->timer >= 0 && socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) == 0)
        guard->pid = fork();
    if (guard->pid == 0) {
        close(ends[0]);
        become_guard(&(watch_t){.args = args, .socket = ends[1], .ends_ms = ends_ms, .notice_ms = notice_ms}, program,
                     &mask);
    }
    int status = guard->pid > 0 ? 0 : fail(args, EXIT_CANNOT_RUN, "cannot start %s: %s", program[0], strerror(errno));
    close(ends[1]);
    guard->socket = ends[0];
    if (status == 0) {
        pass_signals(guard->socket);
    } else {
        close(guard->socket);
        close(guard->timer);
    }
    sigprocmask(SIG_SETMASK, &mask, NULL);
    return status;
}

void guard_set_end(const guard_t *guard, uint64_t ends_ms)
{
    order_t order = {.ends_ms = ends_ms};
    send(guard->socket, &order, sizeof(order), MSG_NOSIGNAL | MSG_DONTWAIT);
}

bool guard_wait(const guard_t *guard, uint64_t until_ms)
{
    do {
        if (can_read(guard->socket, -1, guard->timer, until_ms))
            return true;
    } while (boot_ms() < until_ms);
    return false;
}

guard_outcome_t guard_finish(guard_t *guard)
{
    guard_outcome_t outcome;
    waitpid(guard->pid, NULL, 0);
    socket_of_signals = -1;
    ssize_t len = recv(guard->socket, &outcome, sizeof(outcome), MSG_DONTWAIT);
    if (len < 0 && errno == ECONNRESET) /* an order came too late to be read; that is told first */
        len = recv(guard->socket, &outcome, sizeof(outcome), MSG_DONTWAIT);
    if (len != sizeof(outcome))
        outcome = (guard_outcome_t){GUARD_KILLED, 0};
    if (guard->owns_children)
        end_descendants();
    close(guard->socket);
    close(guard->timer);
    return outcome;
}
