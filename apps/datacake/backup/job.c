/* job.c implements job.h. */
#include "backup/job.h"

#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

static void print_error(const char *message, void *arg)
{
    const draft_job_t *job = arg;
    fail(job->args, EXIT_OTHER, "%s", message);
}

void job_init(draft_job_t *job, const args_t *args)
{
    *job = (draft_job_t){.args = args, .draft.reporter = {print_error, job}};
}

void job_allow_interruption(bool is_allowed)
{
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    sigprocmask(is_allowed ? SIG_UNBLOCK : SIG_BLOCK, &signals, NULL);
}

static int run_child(const draft_job_t *job, job_fill_fn fill, cake__backup_info_t *info, pid_t parent)
{
    signal(SIGBUS, SIG_DFL); /* A sanitizer would turn these two signals into an exit status. */
    signal(SIGSEGV, SIG_DFL);
    signal(SIGTERM, SIG_DFL);
    signal(SIGXFSZ, SIG_IGN); /* A file size limit then causes an ordinary write error. */
    if (prctl(PR_SET_PDEATHSIG, job->interruption_text != NULL ? SIGTERM : SIGKILL) != 0 || getppid() != parent)
        return EXIT_OTHER;
    return job_exit_status(fill(job, info));
}

/* Waits until the child has exited. If SIGINT or SIGTERM arrives first, the child is killed, and *interruption receives
 * the signal. */
static int wait_for_child(const draft_job_t *job, pid_t child, const sigset_t *signals, int *interruption)
{
    int state = 0;
    pid_t ended;
    while ((ended = waitpid(child, &state, WNOHANG)) == 0) {
        const int received = sigwaitinfo(signals, NULL);
        if (received == SIGINT || received == SIGTERM) {
            kill(child, job->interruption_text != NULL && *interruption == 0 ? SIGTERM : SIGKILL);
            *interruption = received;
        }
    }
    if (ended < 0 || *interruption != 0)
        return EXIT_OTHER;
    if (!WIFSIGNALED(state))
        return WEXITSTATUS(state);
    if (WTERMSIG(state) == SIGKILL)
        return fail(job->args, EXIT_OTHER, "the process that copied %s was killed; check for low memory, and retry",
                    job->draft.from);
    return fail(job->args, EXIT_OTHER, "%s is damaged: the process that read it was killed by the signal \"%s\"",
                job->draft.from, strsignal(WTERMSIG(state)));
}

static int fill_in_child(const draft_job_t *job, job_fill_fn fill, cake__backup_info_t *info, const sigset_t *signals,
                         int *interruption)
{
    cake__backup_info_t *shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED)
        return fail(job->args, EXIT_OTHER, "out of memory");
    const pid_t parent = getpid(), child = fork();
    if (child == 0)
        _exit(run_child(job, fill, shared, parent));
    const int status = child < 0 ? fail(job->args, EXIT_OTHER, "cannot start a process: %s", strerror(errno))
                                 : wait_for_child(job, child, signals, interruption);
    *info = *shared;
    munmap(shared, sizeof *shared);
    return status;
}

int job_run(draft_job_t *job, job_fill_fn fill, cake__backup_info_t *info)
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

    int interruption = 0;
    if (job->scratch != NULL && cake__draft_begin(&job->scratch->draft) != 0)
        return EXIT_OTHER;
    int status = job_exit_status(cake__draft_begin(&job->draft));
    if (status == 0)
        status = job_exit_status(cake__draft_end(&job->draft, fill_in_child(job, fill, info, &signals, &interruption)));
    if (job->scratch != NULL)
        (void)cake__draft_end(&job->scratch->draft, 0);
    if (interruption != 0) {
        if (job->interruption_text != NULL)
            fail(job->args, status, "interrupted; %s", job->interruption_text);
        else
            fail(job->args, status, "interrupted; the incomplete copy was removed, and nothing is left in %s",
                 job->draft.to);
        signal(interruption, SIG_DFL);
        raise(interruption);
        sigprocmask(SIG_UNBLOCK, &signals, NULL);
    }
    return status;
}
