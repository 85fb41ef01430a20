/* group_deletion.c keeps deleting and creating one group, and reports violations to the checker "history".
 *
 * The state of a replica is the number of its first command, called its *token*, and the count of its commands. Each
 * incarnation therefore has its own token. A token is *dead* once a deletion or a different token has followed it in
 * real time. A request must never return a token that was dead when the request began. */
#include "sim/workloads/groups.h"
#include "sim/waivers.h"

#include <inttypes.h>

#define GROUP_NAME   "Z"
#define REQUESTS_MAX 4096u

typedef struct token_state {
    uint64_t token; /* This is 0 before the first command. */
    uint64_t count;
} token_state_t;

typedef struct token_request {
    cake__deletion_run_t *run;
    uint64_t number;
    token_state_t floor; /* This was the latest returned state at the time of the call. */
    uint64_t dead_from;  /* As a token, this request is dead for the requests from this number on, unless it is 0. */
    bool is_deletion;
} token_request_t;

struct cake__deletion_run {
    cake__trial_t *trial;
    cake_group_options_t options;
    token_state_t latest;
    uint64_t next_number;
    uint64_t deletions; /* This many deletions may have taken effect. */
    uint64_t dead_tokens;
    token_request_t requests[REQUESTS_MAX];
};

/* ---- The state machine ------------------------------------------------------------------------------------------- */

static int token_create(void *arg, const char *group, void **state)
{
    *state = cake__sim_alloc(sizeof(token_state_t));
    return 0;
}

static void token_destroy(void *state)
{
    cake__free(&cake__libc_alloc, state);
}

static int token_save(void *state, cake_output_t *output)
{
    return cake_output_write(output, state, sizeof(token_state_t));
}

static int token_load(void *state, cake_input_t *input)
{
    return cake_input_read(input, state, sizeof(token_state_t));
}

static int token_query(void *state, cake_slice_t query, cake_output_t *result)
{
    return token_save(state, result);
}

static int token_apply(void *arg, const cake_entry_t *entry, cake_output_t *result)
{
    token_state_t *state = arg;
    if (state->count++ == 0)
        memcpy(&state->token, entry->command.data, sizeof state->token);
    return token_save(state, result);
}

const cake_machine_t cake__deletion_machine = {.size = sizeof(cake_machine_t),
                                               .kind = "token",
                                               .create = token_create,
                                               .destroy = token_destroy,
                                               .apply = token_apply,
                                               .query = token_query,
                                               .save = token_save,
                                               .load = token_load};

/* ---- Clients ----------------------------------------------------------------------------------------------------- */

static void require_of(const token_request_t *request, bool holds, const char *problem)
{
    cake__trial_t *trial = request->run->trial;
    if (!holds && !cake__waive_second_group(trial))
        cake__violation(trial, "history", "request %" PRIu64 " of group " GROUP_NAME " %s", request->number, problem);
}

static void check_state(const token_request_t *request, token_state_t state)
{
    cake__deletion_run_t *run = request->run;
    const uint64_t dead_from = run->requests[state.token].dead_from;
    token_request_t *earlier = &run->requests[request->floor.token];
    require_of(request, dead_from == 0 || request->number < dead_from, "returned the state of a deleted group");
    require_of(request, state.token != request->floor.token || state.count >= request->floor.count,
               "returned a stale state");
    if (request->floor.token != 0 && state.token != request->floor.token && earlier->dead_from == 0) {
        earlier->dead_from = run->next_number;
        require_of(request, ++run->dead_tokens <= run->deletions, "found a group missing that was not deleted");
    }
    if (state.token != 0 && dead_from == 0 && (state.token != run->latest.token || state.count > run->latest.count))
        run->latest = state;
}

static void on_result(int err, cake_slice_t result, void *arg)
{
    const token_request_t *request = arg;
    token_state_t state = {0};
    if (result.len == sizeof state)
        memcpy(&state, result.data, sizeof state);
    cake__note(request->run->trial, "request %" PRIu64 " to group " GROUP_NAME ": %s, token %" PRIu64, request->number,
               err == 0 ? "ok" : cake_err_name(err), state.token);
    if (request->is_deletion && err != 0 && err != CAKE_EUNCERTAIN)
        request->run->deletions--;
    if (err == 0 || err == CAKE_ENOTFOUND)
        check_state(request, state);
}

void cake__deletion_run_step(cake__deletion_run_t *run, cake__trial_node_t *node)
{
    const uint64_t choice = cake__below(run->trial, CAKE__TRIAL_DRAW_WORKLOAD, 8);
    cake_group_t *group;
    if (cake_group_open(node->group_host->groups, GROUP_NAME, choice == 1 ? NULL : cake__deletion_machine.kind,
                        &run->options, &group) != 0)
        return;
    if (run->next_number < REQUESTS_MAX && node->state == CAKE__IS_UP) {
        token_request_t *request = &run->requests[run->next_number];
        *request = (token_request_t){run, run->next_number++, run->latest, .is_deletion = choice == 0};
        run->deletions += request->is_deletion;
        cake__note_of(node, CAKE__MARK_NONE, "request %" PRIu64 " to group " GROUP_NAME " is a %s", request->number,
                      choice == 0  ? "deletion"
                      : choice < 4 ? "query"
                                   : "command");
        const int err = request->is_deletion ? cake_group_delete_async(group, on_result, request)
                                             : (choice < 4 ? cake_group_query_async : cake_group_submit_async)(
                                                   group, &request->number, sizeof request->number, on_result, request);
        if (err != 0)
            on_result(err, cake__slice(NULL, 0), request);
    }
    cake_group_close(group);
}

cake__deletion_run_t *cake__deletion_run_begin(cake__trial_t *trial)
{
    cake__deletion_run_t *run = cake__sim_alloc(sizeof *run);
    run->trial = trial;
    run->next_number = 1;
    run->options.size = sizeof run->options;
    run->options.min_replicas = 1;
    run->options.replicas = cake__observed_group(trial, GROUP_NAME)->replicas = 3;
    return run;
}

void cake__deletion_run_end(cake__deletion_run_t *run)
{
    cake__free(&cake__libc_alloc, run);
}
