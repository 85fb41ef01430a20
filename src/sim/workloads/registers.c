/* Clients of registers. They come in bursts, so that calls for one key meet. A key is left for a new one when its
 * history is long, or has many changes of unknown outcome: each of these doubles the checker's work. */
#include "sim/workloads/registers.h"

#include "register/cleanups.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/store_shards.h"
#include "sim/waivers.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define KEYSPACE     "registers"
#define WISHES_MAX   (CAKE__HISTORY_CALLS - 8u) /* the last rounds read each key */
#define UNKNOWN_MAX  7u
#define LAST_CALL_MS 10000u
#define RETRY_MS     10000u /* The manual promises that a register remembers an idempotency key for this long. */

/* A forwarded change needs six one-way trips. Two more are a margin. */
#define CALL_FLIGHTS 8u

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__register_below(trial, bound);
}

/* ---- answers ------------------------------------------------------------------------------------------------------*/

static bool is_answer(const cake__wish_t *wish, int err)
{
    return err == 0 || err == CAKE_ECONFLICT || err == CAKE_ENOTFOUND ||
           (err == CAKE_ETIMEDOUT && wish->request.verb == CAKE_REGISTER_WAIT);
}

static bool is_late_retry(const cake__wish_t *wish)
{
    return wish->try_count > 1 &&
           cake__world_now_ns(wish->history->trial->world) - wish->began_ns >= RETRY_MS * CAKE_NS_PER_MS;
}

/* An idempotency key has the time of the clock that has made it, and a register measures its age by the fastest one. */
static bool has_old_key(const cake__wish_t *wish)
{
    const cake__trial_t *trial = wish->history->trial;
    for (uint32_t i = 0; wish->request.id != NULL && i < trial->node_count; i++) {
        if (cake__wall_ms(cake__host_env(trial->nodes[i]->host)) >= cake__load_be(wish->id, 6) + RETRY_MS)
            return true;
    }
    return false;
}

/* A wait can report an unchanged version only after a majority has responded to its first read, which may follow the
 * earlier calls of its node. */
static bool is_wait_too_short(const cake__wish_t *wish)
{
    const cake__trial_t *trial = wish->history->trial;
    return wish->request.verb == CAKE_REGISTER_WAIT &&
           wish->request.timeout_ms * CAKE_NS_PER_MS < CALL_FLIGHTS * trial->plan.crowd * trial->plan.latency_max_ns;
}

static bool is_explained(const cake__wish_t *wish, const cake__trial_node_t *node, int err)
{
    const cake__trial_t *trial = wish->history->trial;
    const cake__needs_t needs = cake__needs_of_registers(node, wish->began_ns);
    switch (err) {
    case CAKE_EUNCERTAIN:
        return !cake__is_reading(wish) &&
               (cake__waive(trial, "error-on-late-retry", is_late_retry(wish)) || cake__excuse_unavailable(&needs) ||
                (wish->try_count > 1 && cake__excuse_error(&needs, CAKE__BY_CLOCK)) || /* The ID may seem old. */
                cake__waive(trial, "error-on-late-retry", has_old_key(wish)));
    case CAKE_ENOTENOUGHNODES:
        return cake__waive(trial, "error-on-short-wait", is_wait_too_short(wish)) || cake__excuse_unavailable(&needs);
    case CAKE_ECLOSED:
        return cake__excuse_unavailable(&needs);
    case CAKE_ENOMEM:
        return cake__excuse_error(&needs, CAKE__BY_ALLOC);
    case CAKE_EDRIFT:
        return cake__excuse_error(&needs, CAKE__BY_CLOCK);
    case CAKE_EDUPLICATE:
        return cake__excuse_error(&needs, CAKE__BY_DUPLICATE) ||
               cake__waive(trial, "error-on-removed-node", node->is_out_of_service || node->is_drained) ||
               cake__waive(trial, "error-with-two-acceptor-sets", trial->registers->acceptors.has_two_sets);
    default:
        return false;
    }
}

static cake__shown_t shown_by(const cake__wish_t *wish, const cake_register_result_t *result)
{
    cake__shown_t shown = {.version = result->version};
    if (result->err == CAKE_ETIMEDOUT)
        shown = (cake__shown_t){wish->expected, wish->request.expected};
    else if (result->doc != NULL)
        shown.value = (int64_t)strtoull(cake_doc_value(result->doc).data, NULL, 10);
    else if (result->err == 0 && wish->request.verb == CAKE_REGISTER_TOUCH)
        shown.value = wish->request.condition == CAKE_REGISTER_IF_VERSION ? wish->expected : 0;
    else if (result->err == 0 && !cake__is_reading(wish))
        shown.value = wish->request.verb == CAKE_REGISTER_ADD ? result->number : wish->request.number;
    return shown;
}

static void take_answer(cake__wish_t *wish, int err, cake__shown_t shown)
{
    cake__history_t *history = wish->history;
    cake__trial_t *trial = history->trial;
    bool is_other = err != wish->err || shown.value != wish->shown.value || shown.version != wish->shown.version;
    if (wish->ended_ns != 0 && is_other && !trial->registers->acceptors.has_two_sets)
        cake__violation(trial, "registers", "call %u was retried with the same ID, but had a different result",
                        (unsigned)wish->number);
    if (wish->ended_ns != 0)
        return;
    if (wish->request.verb == CAKE_REGISTER_WAIT && err == 0 && shown.version == wish->request.expected)
        cake__violation(trial, "registers", "call %u waited for a new version, but got the same version",
                        (unsigned)wish->number);
    wish->ended_ns = cake__world_now_ns(trial->world);
    wish->err = err;
    wish->shown = shown;
    if (cake__is_reading(wish) || (err == 0 && (shown.value != 0 || wish->request.verb == CAKE_REGISTER_DEL)))
        history->last = shown.value != 0 ? shown : (cake__shown_t){0};
}

static void on_result(const cake_register_result_t *result, void *arg)
{
    cake__try_t *try = arg;
    cake__wish_t *wish = try->wish;
    const cake__shown_t shown = shown_by(wish, result);
    CAKE_ASSERT(try->node != NULL && "a call of a register has ended twice");
    cake__note_of(try->node, CAKE__MARK_NONE, "call %u of register %u: %s, %" PRId64 ", version %" PRIx64,
                  (unsigned)wish->number, (unsigned)wish->history->key,
                  result->err == 0 ? "ok" : cake_err_name(result->err), shown.value, shown.version);
    cake_doc_free(result->doc);
    const cake__trial_node_t *node = try->node;
    try->node = NULL;
    wish->under_way--;
    wish->may_happen |= result->err == CAKE_EUNCERTAIN;
    node->trial->successes += is_answer(wish, result->err);
    if (is_answer(wish, result->err))
        take_answer(wish, result->err, shown);
    else if (!is_explained(wish, node, result->err))
        cake__violation(wish->history->trial, "answers", "register call %u failed unexpectedly with %s",
                        (unsigned)wish->number, cake_err_name(result->err));
    else if (wish->ended_ns == 0)
        wish->err = result->err;
}

/* ---- asking -------------------------------------------------------------------------------------------------------*/

void cake__wish_try(cake__wish_t *wish, cake__trial_node_t *node)
{
    static const char *const verbs[] = {"get", "put", "delete", "add", "expire", "wait", "touch"};
    static const char *const conditions[] = {"", ", if as expected", ", if it exists"};
    cake_register_request_t request = wish->request;
    char key[16], value[24];
    snprintf(key, sizeof key, "%u", (unsigned)wish->history->key);
    request.key = cake_key_str(key);
    request.value = cake__slice(value, (size_t)snprintf(value, sizeof value, "%" PRId64, request.number));
    cake__try_t *try = &wish->tries[wish->try_count++];
    *try = (cake__try_t){wish, node};
    wish->node_id = node->id;
    wish->under_way++;
    node->trial->result->register_calls++;
    node->trial->requests++;
    cake__note_of(node, CAKE__MARK_NONE, "call %u of register %s: %s %s%s, expects %" PRId64 ", for %u ms%s%s",
                  (unsigned)wish->number, key, verbs[request.verb], value, conditions[request.condition],
                  wish->expected, (unsigned)request.ttl_ms, request.keeps_ttl ? " if new" : "",
                  request.id != NULL ? ", with an id" : "");
    int err = cake_register_async(node->registers, &request, on_result, try);
    if (err != 0)
        on_result(&(cake_register_result_t){.err = err}, try);
}

cake__wish_t *cake__wish_new(cake__history_t *history, cake_register_verb_t verb)
{
    cake__trial_t *trial = history->trial;
    CAKE_ASSERT(history->count < CAKE__HISTORY_CALLS);
    cake__wish_t *wish = &history->wishes[history->count++];
    history->has_touches |= verb == CAKE_REGISTER_TOUCH;
    bool has_number = verb == CAKE_REGISTER_PUT || verb == CAKE_REGISTER_ADD;
    *wish = (cake__wish_t){.history = history,
                           .number = trial->registers->wish_count++,
                           .request = {.size = sizeof wish->request,
                                       .verb = verb,
                                       .expected = history->last.version,
                                       .keyspace = KEYSPACE,
                                       .number = has_number ? 1 + (int64_t)below(trial, UINT64_C(1) << 48) : 0,
                                       .timeout_ms = trial->is_chaotic ? 0 : LAST_CALL_MS},
                           .expected = history->last.value,
                           .began_ns = cake__world_now_ns(trial->world)};
    return wish;
}

static bool is_full(const cake__history_t *history)
{
    unsigned unknown = 0;
    for (const cake__wish_t *wish = history->wishes; wish < history->wishes + history->count; wish++)
        unknown += !cake__is_reading(wish) && wish->ended_ns == 0 && (wish->may_happen || wish->under_way > 0);
    return history->count >= WISHES_MAX || unknown >= UNKNOWN_MAX || history->is_void;
}

cake__history_t *cake__history_with_room(cake__trial_t *trial, cake__history_t *history)
{
    struct cake__trial_registers *all = trial->registers;
    if (history != NULL && !is_full(history))
        return history;
    all->histories = cake__grow(&cake__libc_alloc, all->histories, all->count, &all->capacity, sizeof(void *));
    CAKE_ASSERT(all->histories != NULL);
    history = cake__sim_alloc(sizeof *history);
    history->trial = trial;
    history->key = (uint32_t)all->count;
    return all->histories[all->count++] = history;
}

static cake__history_t *history_at(cake__trial_t *trial, uint64_t place)
{
    cake__history_t **in_use = &trial->registers->in_use[place];
    return *in_use = cake__history_with_room(trial, *in_use);
}

static cake_register_verb_t draw_verb(cake__trial_t *trial)
{
    const struct cake__trial_registers *all = trial->registers;
    if (below(trial, 5) < 2)
        return below(trial, 8) == 0 ? CAKE_REGISTER_WAIT : CAKE_REGISTER_GET;
    if (below(trial, 100) < all->delete_share)
        return CAKE_REGISTER_DEL;
    if (below(trial, 300) < all->ttl_share)
        return CAKE_REGISTER_EXPIRE;
    if (below(trial, 100) < all->touch_share)
        return CAKE_REGISTER_TOUCH;
    return below(trial, 2) == 0 ? CAKE_REGISTER_ADD : CAKE_REGISTER_PUT;
}

static void ask_anew(cake__trial_node_t *node, cake__history_t *history)
{
    static const cake_register_condition_t conditions[] = {CAKE_REGISTER_ALWAYS, CAKE_REGISTER_ALWAYS,
                                                           CAKE_REGISTER_IF_VERSION, CAKE_REGISTER_IF_VERSION,
                                                           CAKE_REGISTER_IF_EXISTS};
    cake__trial_t *trial = node->trial;
    cake__wish_t *wish = cake__wish_new(history, draw_verb(trial));
    cake_register_request_t *request = &wish->request;
    if (request->verb == CAKE_REGISTER_WAIT)
        request->timeout_ms = 1 + below(trial, 800);
    if (!cake__is_reading(wish)) {
        request->condition = conditions[below(trial, CAKE_COUNT_OF(conditions))];
        request->keeps_ttl = request->number != 0 && below(trial, 3) == 0;
        if (request->verb != CAKE_REGISTER_DEL && below(trial, 100) < trial->registers->ttl_share)
            request->ttl_ms = 1 + below(trial, 4000);
        if (below(trial, 100) < trial->registers->id_share) {
            cake_register_id(node->registers, wish->id);
            request->id = wish->id;
        }
    }
    cake__wish_try(wish, node);
}

/* Mostly one that has failed. But a client may also lose its patience, or the answer. */
static cake__wish_t *to_try_again(cake__history_t *history)
{
    for (unsigned i = history->count; i > 0 && i + 12 > history->count; i--) {
        cake__wish_t *wish = &history->wishes[i - 1];
        bool has_failed = wish->ended_ns == 0 && wish->under_way == 0;
        if (wish->request.id != NULL && wish->try_count < CAKE__TRIES_MAX &&
            below(history->trial, has_failed            ? 2
                                  : wish->ended_ns == 0 ? 4
                                                        : 24) == 0)
            return wish;
    }
    return NULL;
}

void cake__ask_registers(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    const struct cake__trial_registers *all = trial->registers;
    cake__history_t *history = history_at(trial, below(trial, 1 + below(trial, all->keys))); /* some rest for long */
    cake__wish_t *wish = to_try_again(history);
    if (wish != NULL)
        cake__wish_try(wish, node);
    else
        ask_anew(node, history);
}

static void on_client(void *arg)
{
    cake__trial_t *trial = arg;
    struct cake__trial_registers *all = trial->registers;
    if (all->wishes_left == 0)
        return;
    const uint32_t burst_ms = 1 + (uint32_t)(trial->plan.latency_max_ns / CAKE_NS_PER_MS);
    const uint32_t mean_ms = below(trial, 4) == 0 ? 4 * all->mean_ms : burst_ms;
    cake__trial_node_t *node = cake__next_client(trial, CAKE__TRIAL_DRAW_REGISTERS, mean_ms, on_client);
    if (node == NULL || cake__do_registers_rest(trial))
        return;
    if (trial->replaced != NULL && trial->replaced->id == node->id && trial->replaced->state == CAKE__IS_UP &&
        below(trial, 2) == 0)
        node = trial->replaced;
    all->wishes_left--;
    cake__ask_registers(node);
}

static bool has_wish_ended(void *wish)
{
    return ((const cake__wish_t *)wish)->under_way == 0;
}

int cake__write_register(cake__trial_node_t *node)
{
    cake__wish_t *wish = cake__wish_new(history_at(node->trial, 0), CAKE_REGISTER_ADD);
    cake__wish_try(wish, node);
    (void)cake__world_run_until(node->trial->world, has_wish_ended, wish, CAKE_NEVER);
    return wish->err;
}

void cake__registers_ask_any(cake__trial_node_t *node)
{
    cake__wish_try(cake__wish_new(history_at(node->trial, 0), CAKE_REGISTER_GET), node);
}

/* ---- the last round -----------------------------------------------------------------------------------------------*/

bool cake__have_registers_answered(cake__trial_t *trial, char *why, size_t size)
{
    const struct cake__trial_registers *all = trial->registers;
    for (size_t i = 0; all != NULL && i < all->count; i++) {
        for (unsigned j = 0; j < all->histories[i]->count; j++) {
            const cake__wish_t *wish = &all->histories[i]->wishes[j];
            if (wish->under_way == 0)
                continue;
            snprintf(why, size, "register call %u has not completed", (unsigned)wish->number);
            return false;
        }
    }
    return true;
}

/* Each key is read, and each node changes one. */
void cake__registers_last_round(cake__trial_t *trial)
{
    struct cake__trial_registers *all = trial->registers;
    all->round_from = all->wish_count;
    for (size_t i = 0; i < all->count; i++) {
        if (!all->histories[i]->is_void && all->histories[i]->count < CAKE__HISTORY_CALLS)
            cake__wish_try(cake__wish_new(all->histories[i], CAKE_REGISTER_GET),
                           cake__draw_member(trial, CAKE__TRIAL_DRAW_REGISTERS));
    }
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        cake__wish_try(cake__wish_new(history_at(trial, (node->id - 1u) % all->keys), CAKE_REGISTER_ADD), node);
    }
}

static unsigned count_answers(const cake__history_t *history)
{
    unsigned count = 0;
    for (unsigned i = 0; i < history->count; i++)
        count += history->wishes[i].ended_ns != 0;
    return count;
}

void cake__check_registers(cake__trial_t *trial)
{
    const struct cake__trial_registers *all = trial->registers;
    for (size_t i = 0; i < all->count; i++) {
        const cake__history_t *history = all->histories[i];
        if (history->is_void) {
            (void)cake__waive(trial, "unchecked-register-history", count_answers(history) > history->checked_answers);
            continue;
        }
        cake__check_history(history);
        for (const cake__wish_t *wish = history->wishes; wish < history->wishes + history->count; wish++) {
            const bool may_be_stale = wish->err == CAKE_EUNCERTAIN &&
                                      wish->began_ns < trial->calm_since_ns + CAKE__STALE_NS &&
                                      cake__has_had_any_fault(trial);
            if (wish->number >= all->round_from && wish->ended_ns == 0 &&
                !cake__waive(trial, "error-on-stale-connection", may_be_stale))
                cake__violation(trial, "registers", "call %u failed with %s although there was no fault",
                                (unsigned)wish->number, cake_err_name(wish->err));
        }
    }
}

/* Two sets of acceptors may have answered the calls of one history. The operator's second set is no such case, because
 * it forms after the first set has lost its registers, and the histories have ended with that loss. */
void cake__histories_end(cake__trial_t *trial)
{
    const struct cake__trial_registers *all = trial->registers;
    const bool may_be_split = all->acceptors.has_two_sets && !cake__has_operator_workload(trial);
    for (size_t i = 0; i < all->count; i++) {
        cake__history_t *history = all->histories[i];
        if (!history->is_void && !may_be_split) {
            cake__check_history(history);
            history->checked_answers = count_answers(history);
        }
        history->is_void = true;
    }
}

/* ---- life ---------------------------------------------------------------------------------------------------------*/

/* Each sixtieth of the patience is an event of each node: so it is seldom short. */
void cake__registers_new(cake__trial_t *trial)
{
    static const uint8_t shares[] = {0, 10, 30, 60};
    if (trial->groups == NULL && trial->shards == NULL &&
        (trial->options.workload != NULL || trial->options.no_registers))
        return;
    struct cake__trial_registers *all = trial->registers = cake__sim_alloc(sizeof *all);
    all->is_first_use_forming = below(trial, 6) == 0 && trial->groups == NULL && trial->shards == NULL;
    bool does_it_matter =
        all->is_first_use_forming || (trial->plan.kinds & (CAKE_SIM_DISK_LOSS | CAKE_SIM_FORGET)) != 0;
    all->patience_ms = !does_it_matter ? 60000 : trial->scenes != NULL ? 30000 : 9000;
    if (trial->scenes == NULL && !all->is_first_use_forming && below(trial, 64) == 0)
        all->patience_ms = 1200; /* less than gossip may take: forming would miss nodes */
    all->timeout_ms = 300 + below(trial, 4000);
    /* The timeout must leave a call enough time for its round trips. */
    all->timeout_ms = cake__max_u64(all->timeout_ms, CALL_FLIGHTS * trial->plan.latency_max_ns / CAKE_NS_PER_MS);
    all->keys = 1 + (uint32_t)below(trial, CAKE__KEYS_IN_USE);
    all->mean_ms = below(trial, 24) == 0 ? 100 : 1600;
    all->wishes_left = trial->options.seconds * 1000 / all->mean_ms;
    all->order_ms = below(trial, 2) == 0 || trial->groups != NULL ? 0 : 2000 + 6 * all->mean_ms;
    all->id_share = shares[below(trial, CAKE_COUNT_OF(shares))];
    all->ttl_share = shares[below(trial, CAKE_COUNT_OF(shares))];
    all->delete_share = shares[1 + below(trial, CAKE_COUNT_OF(shares) - 1)];
    all->touch_share = below(trial, 3) == 0 ? 30 : 0;
    all->cleanups_max = below(trial, 3) == 0 ? 1 + below(trial, 3) : CAKE__CLEANUPS_MAX;
    cake__map_init(&all->leases, &cake__libc_alloc);
    all->round_from = UINT32_MAX;
    if (cake__has_operator_workload(trial)) /* The timers keep their defaults, and no TTL hides a lost register. */
        all->patience_ms = all->ttl_share = 0;
    if (trial->shards != NULL) /* The coordinator chooses the acceptors. */
        all->patience_ms = all->order_ms = 0;
    if (trial->scenes != NULL) {
        all->mean_ms *= 2;
        all->order_ms *= 4;
    }
}

void cake__registers_start(cake__trial_t *trial)
{
    if (trial->registers == NULL)
        return;
    cake__acceptors_start(trial);
    if (trial->groups != NULL || trial->shards != NULL) /* The groups or the planner are the only clients. */
        return;
    cake__locks_start(trial);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + 1, on_client, trial);
}

int cake__registers_open(cake__trial_node_t *node)
{
    const struct cake__trial_registers *all = node->trial->registers;
    if (all == NULL)
        return 0;
    const cake_registers_options_t options = {
        .size = sizeof options,
        .store = node->store,
        .timeout_ms = all->timeout_ms,
        .patience_ms = all->patience_ms,
        .replace_after_ms = cake__has_operator_workload(node->trial) ? node->trial->groups->options.replace_after_ms
                            : node->trial->shards != NULL            ? node->trial->shards->replace_after_ms
                                                                     : 0};
    cake__votes_open(node->disk.votes);
    int err = cake_registers_open(node->node, &node->disk.votes->base, &options, &node->registers);
    node->disk.votes->is_open = err == 0;
    if (err == 0)
        node->registers->cleanups->most = all->cleanups_max;
    return err;
}

void cake__registers_gone(cake__trial_node_t *node)
{
    const struct cake__trial_registers *all = node->trial->registers;
    if (all == NULL)
        return;
    if (node->is_stopped && node->disk.votes->is_open)
        cake__violation(node->trial, "resources", "node %u stopped without closing its register storage", node->id);
    node->registers = NULL;
    node->disk.votes->is_open = node->disk.votes->is_ordering = false;
    for (size_t i = 0; i < all->count; i++) {
        for (unsigned j = 0; j < all->histories[i]->count * CAKE__TRIES_MAX; j++) {
            cake__try_t *try = &all->histories[i]->wishes[j / CAKE__TRIES_MAX].tries[j % CAKE__TRIES_MAX];
            if (try->node != node)
                continue;
            if (node->is_stopped)
                cake__violation(node->trial, "answers", "node %u stopped, but register call %u never completed",
                                node->id, (unsigned)try->wish->number);
            try->node = NULL;
            try->wish->under_way--;
            try->wish->may_happen = true;
        }
    }
}

void cake__registers_free(cake__trial_t *trial)
{
    struct cake__trial_registers *all = trial->registers;
    if (all == NULL)
        return;
    for (size_t i = 0; i < all->count; i++)
        cake__free(&cake__libc_alloc, all->histories[i]);
    cake__free(&cake__libc_alloc, all->histories);
    void *end;
    for (size_t cursor = 0; (end = cake__map_next(&all->leases, &cursor)) != NULL;)
        cake__free(&cake__libc_alloc, end);
    cake__map_free(&all->leases);
    cake__free(&cake__libc_alloc, all->acceptors.seen);
    cake__free(&cake__libc_alloc, all);
}
