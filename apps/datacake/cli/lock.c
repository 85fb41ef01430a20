/* lock.c: `datacake lock`: runs a program while it holds a lock.
 *
 *      sent          renewal                notice   end
 *       |---------------|----------------------|------|---|
 *       0              1/3                    5/6     1   1.1 leases: no earlier do the acceptors give it to another
 *
 * A lease counts from before the request that got or renewed it was sent. */
#include "cli/guard.h"
#include "client/nodes.h"
#include "common/clock.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include <datacake/registers.h>

#define LEASE_MS     10000u
#define LEASE_MIN_MS 100u
#define TIME_MAX_MS  (UINT64_C(24) * 3600 * 1000)
#define NAME_MAX_LEN (CAKE_REGISTER_NAME_MAX - (sizeof(CAKE_LOCKS) - 1))
#define AGAIN        (-1) /* in place of an exit status */

static const flag_t lock_flags[] = {
    {"lease", "TIME",
     "Sets the lease, in seconds or with a unit (500ms, 5m). If this machine fails, other clients must wait for the "
     "lease to expire. Default: 10."},
    {"wait", "TIME",
     "Gives up if the lock is still held by another client after this time; 0 gives up immediately. Default: no "
     "limit."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

typedef struct lock {
    nodes_t nodes;
    const char *name;
    text_t path;
    text_t holder; /* no other call has the same */
    uint64_t lease_ms;
    uint64_t token;    /* 0: none yet */
    uint64_t began_ms; /* the present lease */
} lock_t;

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* POST takes it, PATCH renews, DELETE releases. Returns the status of the answer. */
static int ask(lock_t *lock, const char *method, uint64_t try_ms, uint64_t patience_ms)
{
    bool is_take = strcmp(method, "POST") == 0, has_lease = strcmp(method, "DELETE") != 0;
    text_t path = TEXT_INIT(0);
    text_printf(&path, "%s?", lock->path.data);
    if (!is_take)
        text_printf(&path, "token=%llu%s", (unsigned long long)lock->token, has_lease ? "&" : "");
    if (has_lease) {
        text_add(&path, "lease=");
        add_seconds(&path, lock->lease_ms);
    }
    question_t question = {method, &path, NULL, is_take ? &lock->holder : NULL, try_ms, patience_ms};
    int answer = nodes_ask(&lock->nodes, &question);
    if (answer == 200)
        lock->began_ms = lock->nodes.sent_ms;
    text_free(&path);
    return answer;
}

/* ---- taking ------------------------------------------------------------------------------------------------------ */

/* For a lock that is ours, but of whose lease too little is known or left. */
static int confirm(lock_t *lock)
{
    int answer = ask(lock, "PATCH", NODES_TRY_MS, NODES_PATIENCE_MS);
    return answer == 200 ? 0 : answer == 409 ? AGAIN : nodes_fail(&lock->nodes);
}

/* Waits until nobody else has it. It may be ours, by a request that got no answer. */
static int wait_for_holder(lock_t *lock, uint64_t until_ms)
{
    nodes_t *nodes = &lock->nodes;
    json_t *state = NULL;
    int status = AGAIN;
    int answer = nodes_ask(nodes, &(question_t){"GET", &lock->path, NULL, NULL, NODES_TRY_MS, NODES_PATIENCE_MS});
    while (status == AGAIN && answer != 404) {
        if (answer == 200) {
            json_decref(state);
            state = json_loadb(nodes->response.body.data, nodes->response.body.len, JSON_ALLOW_NUL, NULL);
            lock->token = nodes_number(nodes, "token");
        }
        const char *holder = json_string_value(json_object_get(state, "holder"));
        uint64_t now = boot_ms();
        if ((answer != 200 && answer != 304) || lock->token == 0) {
            status = nodes_fail(nodes);
        } else if (holder != NULL && strcmp(holder, lock->holder.data) == 0) {
            status = confirm(lock);
            break;
        } else if (now >= until_ms) {
            bool is_shown = holder != NULL && *holder != 0 && is_utf8_name(holder, strlen(holder));
            status = fail(nodes->args, EXIT_CONFLICT, "lock %s is held by %s", lock->name,
                          is_shown ? holder : "another client");
        } else {
            answer = nodes_wait(nodes, &lock->path, lock->token, least(until_ms - now, NODES_WAIT_MS));
        }
    }
    json_decref(state);
    return status;
}

/* The waiting is done by reads, so that nothing is taken for a command that has been ended meanwhile. */
static int take(lock_t *lock, uint64_t until_ms)
{
    int status = AGAIN;
    while (status == AGAIN) {
        int answer = ask(lock, "POST", NODES_TRY_MS, NODES_PATIENCE_MS);
        lock->token = answer == 200 ? nodes_number(&lock->nodes, "token") : 0;
        if (lock->token != 0)
            status = boot_ms() < lock->began_ms + lock->lease_ms / 3 ? 0 : confirm(lock);
        else
            status = answer == 409 ? wait_for_holder(lock, until_ms) : nodes_fail(&lock->nodes);
    }
    return status;
}

/* ---- holding ----------------------------------------------------------------------------------------------------- */

/* Until the guard has done. why: what has kept the last renewal from succeeding, if anything. */
static void renew(lock_t *lock, const guard_t *guard, char *why, size_t size)
{
    /* Half a lease lies between renewal and notice: a node that hangs has to leave some of it to the next. */
    uint64_t try_ms = least(lock->lease_ms / 2 / least(lock->nodes.count, 3), NODES_TRY_MS);
    uint64_t next_ms = lock->began_ms + lock->lease_ms / 3;
    while (!guard_wait(guard, next_ms)) {
        int answer = ask(lock, "PATCH", try_ms, 0);
        if (answer == 200) {
            guard_set_end(guard, lock->began_ms + lock->lease_ms);
            next_ms = lock->began_ms + lock->lease_ms / 3;
            *why = 0;
            continue;
        }
        nodes_explain(&lock->nodes, why, size);
        if (answer == 409) {
            guard_set_end(guard, 0);
            return;
        }
        next_ms = boot_ms() + least(lock->lease_ms / 30, 1000);
    }
}

/* False: somebody has taken it away while the lease lasted. */
static bool release(lock_t *lock, bool is_lost)
{
    char why[512];
    uint64_t ends_ms = lock->began_ms + lock->lease_ms;
    int answer = ask(lock, "DELETE", least(lock->lease_ms, NODES_TRY_MS), 0);
    if (answer != 200 && answer != 409 && !is_lost) {
        nodes_explain(&lock->nodes, why, sizeof(why));
        fail(lock->nodes.args, 0, "cannot release lock %s, which may stay held until its lease expires: %s", lock->name,
             why);
    }
    return answer != 409 || lock->nodes.was_unclear || boot_ms() >= ends_ms;
}

/* As a shell tells it. One that waits for us goes on with its script unless we end by the same SIGINT. */
static int status_of(int status)
{
    if (WIFSIGNALED(status) && WTERMSIG(status) == SIGINT) {
        signal(SIGINT, SIG_DFL);
        raise(SIGINT);
    }
    return WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
}

static int hold(lock_t *lock, char *const *program)
{
    const args_t *args = lock->nodes.args;
    char token[24], why[512] = "";
    guard_t guard;
    snprintf(token, sizeof(token), "%llu", (unsigned long long)lock->token);
    int status = setenv("DATACAKE_LOCK_TOKEN", token, 1) == 0
                     ? guard_start(&guard, args, program, lock->began_ms + lock->lease_ms, lock->lease_ms / 6)
                     : fail(args, EXIT_OTHER, "out of memory");
    if (status != 0) {
        release(lock, false);
        return status;
    }
    renew(lock, &guard, why, sizeof(why));
    guard_outcome_t outcome = guard_finish(&guard);
    if (outcome.end == GUARD_KILLED) /* no release: what the program has started may still run */
        return fail(args, EXIT_LOCK_LOST, "the supervisor process of lock %s was killed, so %s was also killed",
                    lock->name, *program);
    if (outcome.end == GUARD_LEASE_ENDED) {
        fail(args, 0, "lock %s was lost, so %s was terminated: %s", lock->name, *program,
             *why != 0 ? why : "the lease was not renewed in time");
        release(lock, true);
        return EXIT_LOCK_LOST;
    }
    if (!release(lock, false))
        return fail(args, EXIT_LOCK_LOST, "lock %s was lost: another client released it while %s was running",
                    lock->name, *program);
    return status_of(outcome.status);
}

static int run_lock(const args_t *args)
{
    lock_t lock = {.name = args->operands[0], .lease_ms = LEASE_MS};
    uint64_t wait_ms = UINT64_MAX / 2;
    char host[256] = "";
    gethostname(host, sizeof(host) - 1);
    text_printf(&lock.holder, "%s, process %d (%llx)", host, (int)getpid(), (unsigned long long)monotonic_us());
    text_add(&lock.path, "/locks/");
    percent_encode(&lock.path, lock.name, strlen(lock.name));
    int status = nodes_open(args, &lock.nodes);
    if (status == 0 && (lock.path.failed || lock.holder.failed))
        status = fail(args, EXIT_OTHER, "out of memory");
    if (status == 0 && (*lock.name == 0 || strlen(lock.name) > NAME_MAX_LEN))
        status = fail(args, EXIT_USAGE, "a lock name must be 1 to %zu bytes long", NAME_MAX_LEN);
    if (status == 0)
        status = args_time(args, "lease", LEASE_MIN_MS, TIME_MAX_MS, &lock.lease_ms);
    if (status == 0)
        status = args_time(args, "wait", 0, 365 * TIME_MAX_MS, &wait_ms);
    if (status == 0)
        status = take(&lock, boot_ms() + wait_ms);
    if (status == 0)
        status = hold(&lock, args->operands + 1);
    nodes_close(&lock.nodes);
    text_free(&lock.path);
    text_free(&lock.holder);
    return status;
}

const command_t lock_command = {
    .name = "lock",
    .operands = "NAME -- PROGRAM...",
    .least = 2,
    .most = UINT32_MAX,
    .summary = "run a program while holding a cluster-wide lock",
    .details = "Waits for the lock, runs PROGRAM, renews the lease while the program runs, and then releases the\n"
               "lock. Any processes that the program leaves running are killed before the lock is released. If the\n"
               "lease cannot be renewed, the program receives SIGTERM after 5/6 of the lease and SIGKILL when the\n"
               "lease expires.\n\n"
               "The program receives a fencing token in the environment variable DATACAKE_LOCK_TOKEN. The token is\n"
               "greater than that of every previous holder. A machine can pause for longer than a lease, so the\n"
               "resource that the lock protects should reject any token lower than the highest one it has "
               "seen.\n\n" NODES_DETAILS "\n\n"
               "The exit status is that of the program, 6 if another client holds the lock, or 8 if the lock was\n"
               "lost.",
    .flags = lock_flags,
    .run = run_lock,
    .tries_several_nodes = true,
};
