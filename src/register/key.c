/* key.c: the rounds of a key. All calls that wait for it when a quorum has promised, up to 64, make one row.
 *
 * A key is due (a round begins at the end of this turn), running, or neither. Then it is freed, unless calls wait for a
 * change of it, or it has a promise for its next round, or was handed over: these it keeps for IDLE_MS. */
#include "register/calls.h"

#define IDLE_MS         5000u
#define IDLE_KEYS_MAX   16384u
#define IDLE_ROW_BYTES  (16u << 10)
#define LONE_CALLS      8u /* to hand a key over costs two prepares, and to take it back a refusal */
#define BACK_OFF_STEPS  7u /* up to 2, 4 ... 128 ms */
#define BACK_OFF_MAX_NS (2000 * CAKE_NS_PER_MS)

static cake__register_call_t *call_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__register_call_t, link);
}

static void leave_lists(cake__register_key_t *key)
{
    key->registers->calls->idle_count -= key->idle_since_ns != 0;
    key->idle_since_ns = 0;
    cake__list_remove(&key->link);
}

static void make_due(cake__register_key_t *key)
{
    cake_registers_t *registers = key->registers;
    leave_lists(key);
    cake__list_push_back(&registers->calls->due, &key->link);
    registers->env->ops->defer(registers->env, &registers->calls->start);
}

static void stop_round(cake__register_key_t *key)
{
    cake__question_close(key->registers, &key->question);
    key->registers->env->ops->timer_cancel(key->registers->env, &key->again);
    key->is_running = false;
}

/* No call is queued. */
static void drop(cake__register_key_t *key)
{
    leave_lists(key);
    key->is_handed_over = false;
    cake__proposer_give_up(&key->proposer);
    cake__buf_free(&key->proposer.row);
    if (!cake__list_is_empty(&key->waits))
        return;
    cake__map_remove(&key->registers->calls->keys, key->name);
    cake__free(key->registers->alloc, key);
}

static void rest(cake__register_key_t *key)
{
    cake__register_calls_t *calls = key->registers->calls;
    if ((key->proposer.phase != CAKE__READY && !key->is_handed_over) || key->proposer.row.capacity > IDLE_ROW_BYTES) {
        drop(key);
        return;
    }
    key->idle_since_ns = cake__now_ns(key->registers->env) | 1;
    cake__list_push_back(&calls->idle, &key->link);
    if (++calls->idle_count > IDLE_KEYS_MAX)
        drop(CAKE_CONTAINER_OF(calls->idle.next, cake__register_key_t, link));
}

/* ---- a round ----------------------------------------------------------------------------------------------------- */

/* Returns the configuration whose quorum decides the key's rounds. The result may point to `copy`. */
static const cake__configuration_t *find_deciders(const cake__register_key_t *key, cake__configuration_t *copy)
{
    if (!key->is_reverting)
        return cake__configuration(key->registers);
    *copy = *cake__configuration(key->registers);
    copy->new = 0;
    return copy;
}

/* A quorum may still come meanwhile. The first refusal is mostly for a promise that was out of date, not of a rival. */
static void back_off(cake__register_key_t *key, bool is_refused)
{
    cake_env_t *env = key->registers->env;
    cake__configuration_t copy;
    const bool is_lost = cake__poll_is_lost(&key->proposer.poll, find_deciders(key, &copy));
    if (!is_lost && (!is_refused || key->again.is_armed))
        return;
    const uint64_t most_ns = 2 * CAKE_NS_PER_MS
                             << (key->attempts < BACK_OFF_STEPS ? key->attempts : BACK_OFF_STEPS - 1);
    /* Rivals that are far apart need room for a whole round of one of them. */
    const uint64_t rounds_ns =
        is_refused ? (cake__now_ns(env) - key->asked_ns) * 2 * cake__min_u64(key->attempts, 4) : 0;
    uint64_t delay_ns = is_lost && is_refused && key->attempts == 0
                            ? 0
                            : cake__draw_u64(env) % (most_ns + cake__min_u64(rounds_ns, BACK_OFF_MAX_NS));
    if (!is_lost)
        delay_ns += 10 * most_ns; /* the others may be waiting for their disks */
    env->ops->timer_arm(env, &key->again, cake__now_ns(env) + delay_ns);
}

static void ask(cake__register_key_t *key, cake__register_item_t item)
{
    item.name = key->name;
    key->asked_ns = cake__now_ns(key->registers->env);
    key->registers->env->ops->timer_cancel(key->registers->env, &key->again);
    key->proposer.poll.missed = cake__question_ask(key->registers, &key->question, &item);
    back_off(key, false);
}

static void prepare(cake__register_key_t *key)
{
    cake__proposer_prepare(&key->proposer, cake__configuration(key->registers), cake__next_ballot(key->registers));
    ask(key, (cake__register_item_t){.kind = CAKE__ITEM_PREPARE, .ballot = key->proposer.ballot});
}

static void on_again(void *arg)
{
    cake__register_key_t *key = arg;
    key->attempts++;
    key->is_handed_over = false;
    key->lone_calls = 0;
    key->registers->counts.rounds_again++;
    cake__list_splice(&key->taken, &key->queued);
    cake__list_splice(&key->queued, &key->taken);
    prepare(key);
}

static void end_round(cake__register_key_t *key)
{
    cake__paxos_row_t row;
    (void)cake__paxos_row_read(cake__buf_slice(&key->proposer.row), &row);
    const cake__found_t found = cake__found_in(&row);
    stop_round(key);
    make_due(key);
    key->attempts = 0;
    while (!cake__list_is_empty(&key->taken)) {
        cake__register_call_t *call = call_at(key->taken.next);
        cake__register_end(call, call->change.verb == CAKE__PAXOS_READ ? &found : NULL);
    }
}

static void take_step(cake__register_key_t *key, cake__round_step_t step)
{
    cake_registers_t *registers = key->registers;
    if (step == CAKE__ROUND_DECIDES) {
        cake__paxos_change_t *changes[CAKE__ROUND_CHANGES_MAX];
        size_t count = 0;
        for (cake__list_t *link;
             count < CAKE__ROUND_CHANGES_MAX && (link = cake__list_pop_front(&key->queued)) != NULL;) {
            cake__list_push_back(&key->taken, link);
            changes[count++] = &call_at(link)->change;
        }
        registers->counts.rounds++;
        step = cake__proposer_decide(&key->proposer, changes, count, cake__next_ballot(registers),
                                     cake__wall_ms(registers->env), &registers->calls->spare);
    }
    if (step == CAKE__ROUND_ACCEPTS) {
        ask(key, (cake__register_item_t){.kind = CAKE__ITEM_ACCEPT,
                                         .ballot = key->proposer.next,
                                         .row = cake__buf_slice(&key->proposer.row)});
    } else if (step == CAKE__ROUND_ANSWERS) {
        end_round(key);
    } else if (step == CAKE__ROUND_FAILS) {
        cake__question_close(registers, &key->question);
        cake__timer_arm_ms(registers->env, &key->again, 1u << BACK_OFF_STEPS);
    }
}

static void on_answer(cake__question_t *question, unsigned voter, const cake__register_answer_t *answer,
                      const cake__paxos_row_t *row)
{
    cake__register_key_t *key = CAKE_CONTAINER_OF(question, cake__register_key_t, question);
    cake__proposer_t *proposer = &key->proposer;
    cake__configuration_t copy;
    const cake__configuration_t *configuration = find_deciders(key, &copy);
    if (answer->verdict != CAKE__SAYS_YES) {
        proposer->poll.missed |= 1u << voter;
        back_off(key, answer->verdict == CAKE__SAYS_NO);
    } else if (proposer->phase == CAKE__PREPARING) {
        take_step(key, cake__proposer_promised(proposer, configuration, voter, answer->row, answer->gone));
    } else {
        take_step(key, cake__proposer_accepted(proposer, configuration, voter));
    }
}

/* ---- keys -------------------------------------------------------------------------------------------------------- */

void cake__keys_start(void *arg)
{
    cake_registers_t *registers = arg;
    for (cake__list_t *link; (link = cake__list_pop_front(&registers->calls->due)) != NULL;) {
        cake__register_key_t *key = CAKE_CONTAINER_OF(link, cake__register_key_t, link);
        key->is_running = !cake__list_is_empty(&key->queued);
        if (!key->is_running)
            rest(key);
        else if (cake__proposer_is_ready(&key->proposer, cake__configuration(registers)))
            take_step(key, CAKE__ROUND_DECIDES);
        else
            prepare(key);
    }
}

cake__register_key_t *cake__key_get(cake_registers_t *registers, cake_slice_t name)
{
    cake__register_key_t *key = cake__map_get(&registers->calls->keys, name);
    if (key != NULL || (key = cake__malloc(registers->alloc, sizeof *key + name.len)) == NULL)
        return key;
    *key = (cake__register_key_t){.registers = registers,
                                  .question = {.answered = on_answer, .again = &key->again},
                                  .again = CAKE_TIMER_INIT(on_again, key),
                                  .name = {key->bytes, name.len}};
    memcpy(key->bytes, name.data, name.len);
    cake__list_t *lists[] = {&key->link, &key->queued, &key->taken, &key->waits};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
    cake__buf_init(&key->proposer.row, registers->alloc);
    if (cake__map_put(&registers->calls->keys, key->name, key) == 0)
        return key;
    cake__free(registers->alloc, key);
    return NULL;
}

void cake__key_queue(cake__register_key_t *key, cake__register_call_t *call)
{
    const uint16_t caller = call->sender != NULL ? call->sender->node_id : 0;
    const bool is_lone = caller == key->caller && cake__list_is_empty(&key->queued) && !key->is_running;
    key->lone_calls = is_lone ? key->lone_calls + 1 : 0;
    key->caller = caller;
    key->is_reverting = call->kind == CAKE__CALL_REVERT;
    call->is_alone = key->lone_calls >= LONE_CALLS;
    call->key = key;
    cake__list_push_back(&key->queued, &call->link);
    cake__proposer_join(&key->proposer);
    if (!key->is_running)
        make_due(key);
}

/* A round that nobody waits for any more is not finished. */
void cake__key_let_go(cake__register_key_t *key)
{
    if (!cake__list_is_empty(&key->queued) || !cake__list_is_empty(&key->taken) || key->idle_since_ns != 0)
        return;
    if (key->is_running) {
        stop_round(key);
        cake__proposer_give_up(&key->proposer);
    }
    make_due(key);
}

void cake__key_hand_over(cake_registers_t *registers, cake_slice_t name)
{
    cake__register_key_t *key = cake__key_get(registers, name);
    if (key == NULL)
        return;
    if (key->proposer.phase == CAKE__READY && cake__list_is_empty(&key->taken))
        cake__proposer_give_up(&key->proposer); /* The other proposer has outdated this row and its promise. */
    key->is_handed_over = true;
    cake__key_let_go(key);
}

bool cake__key_is_handed_over(const cake_registers_t *registers, cake_slice_t name)
{
    const cake__register_key_t *key = cake__map_get(&registers->calls->keys, name);
    return key != NULL && key->is_handed_over;
}

void cake__keys_tick(cake_registers_t *registers)
{
    const cake__list_t *idle = &registers->calls->idle;
    const uint64_t now_ns = cake__now_ns(registers->env);
    while (!cake__list_is_empty(idle)) {
        cake__register_key_t *key = CAKE_CONTAINER_OF(idle->next, cake__register_key_t, link);
        if (!registers->is_stopping && now_ns < key->idle_since_ns + IDLE_MS * CAKE_NS_PER_MS)
            break;
        drop(key);
    }
}
