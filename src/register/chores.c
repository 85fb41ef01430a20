/* chores.c: see chores.h. */
#include "register/chores.h"

#include "register/calls.h"
#include "register/view.h"

#define COLLECT_MS     10000u /* so the floor stays behind the changes that are under way */
#define LEASE_RANK_MS  100u   /* between the acceptors that would end a lease */
#define LEASE_AGAIN_MS 250u
#define RUNNING_MAX    256u

typedef struct chore {
    cake_registers_t *registers;
    cake__list_t link;
    cake_timer_t timer;
    cake__ballot_t ballot;
    uint64_t lease;  /* 0: it is deleted */
    bool is_running; /* its call has it, and frees it if it has left the map */
    bool is_gone;
    cake_slice_t name;
    char bytes[];
} chore_t;

static void run_due(cake_registers_t *registers);

static void let_go(chore_t *chore)
{
    cake_env_t *env = chore->registers->env;
    env->ops->timer_cancel(env, &chore->timer);
    cake__list_remove(&chore->link);
    chore->is_gone = true;
    if (!chore->is_running)
        cake__free(chore->registers->alloc, chore);
}

static void remove_chore(chore_t *chore)
{
    cake__map_remove(&chore->registers->chores->all, chore->name);
    let_go(chore);
}

static void try_again(chore_t *chore)
{
    cake__timer_arm_ms(chore->registers->env, &chore->timer, chore->lease != 0 ? LEASE_AGAIN_MS : COLLECT_MS);
}

/* A deleted row stays a chore until it is removed here. */
static void on_done(const cake_register_result_t *result, void *arg)
{
    chore_t *chore = arg;
    cake_registers_t *registers = chore->registers;
    cake_doc_free(result->doc);
    registers->chores->running--;
    chore->is_running = false;
    if (chore->is_gone)
        let_go(chore);
    else if (chore->lease != 0 && (result->err == 0 || result->err == CAKE_ECONFLICT))
        remove_chore(chore);
    else
        try_again(chore);
    run_due(registers);
}

static int run(chore_t *chore)
{
    cake_registers_t *registers = chore->registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__paxos_change_t end = {.verb = CAKE__PAXOS_END, .expected = chore->lease};
    const cake__paxos_change_t collect = {.expected = chore->ballot.number, .number = (int64_t)chore->ballot.run};
    if (chore->lease != 0)
        return cake__register_own(registers, CAKE__CALL_PLAIN, chore->name, &end, on_done, chore);
    if (configuration->new != 0 || cake__voters_alive(registers) != configuration->old)
        return CAKE_EBUSY;
    return cake__register_own(registers, CAKE__CALL_COLLECT, chore->name, &collect, on_done, chore);
}

static void run_due(cake_registers_t *registers)
{
    cake__chores_t *chores = registers->chores;
    for (cake__list_t *link; chores->running < RUNNING_MAX && (link = cake__list_pop_front(&chores->due)) != NULL;) {
        chore_t *chore = CAKE_CONTAINER_OF(link, chore_t, link);
        chore->is_running = run(chore) == 0;
        chores->running += chore->is_running;
        if (!chore->is_running)
            try_again(chore);
    }
}

static void on_due(void *arg)
{
    chore_t *chore = arg;
    cake__list_t *due = &chore->registers->chores->due;
    (chore->lease != 0 ? cake__list_push_front : cake__list_push_back)(due, &chore->link);
    run_due(chore->registers);
}

static void add_chore(cake_registers_t *registers, cake_slice_t name, const cake__paxos_row_t *row)
{
    const int own = cake__own_voter(registers);
    chore_t *chore = own < 0 ? NULL : cake__malloc(registers->alloc, sizeof *chore + name.len);
    if (chore != NULL) {
        *chore = (chore_t){.registers = registers,
                           .timer = CAKE_TIMER_INIT(on_due, chore),
                           .ballot = row->ballot,
                           .lease = row->lease.id,
                           .name = {chore->bytes, name.len}};
        memcpy(chore->bytes, name.data, name.len);
        cake__list_init(&chore->link);
    }
    if (chore == NULL || cake__map_put(&registers->chores->all, chore->name, chore) != 0) {
        cake__free(registers->alloc, chore);
        registers->chores->wants_scan = true;
        return;
    }
    const uint64_t rank = cake__proposer_rank(cake__configuration(registers), name, (unsigned)own);
    cake__timer_arm_ms(registers->env, &chore->timer,
                       row->is_deleted ? COLLECT_MS + rank * COLLECT_MS / 2 : row->lease.ttl_ms + rank * LEASE_RANK_MS);
}

void cake__chores_note(cake_registers_t *registers, cake_slice_t name, cake_slice_t bytes)
{
    cake__paxos_row_t row;
    if (!cake__paxos_row_read(bytes, &row))
        return;
    chore_t *chore = registers->chores->all.count == 0 ? NULL : cake__map_get(&registers->chores->all, name);
    if (chore != NULL && bytes.len > 0 && cake__ballot_compare(row.ballot, chore->ballot) <= 0)
        return; /* of a scan */
    if (chore != NULL && chore->lease != 0 && chore->lease == row.lease.id) {
        chore->ballot = row.ballot;
        return;
    }
    if (chore != NULL)
        remove_chore(chore);
    if (bytes.len > 0 && (row.is_deleted || row.lease.id != 0))
        add_chore(registers, name, &row);
}

/* ---- the rows that were there before ----------------------------------------------------------------------------- */

static void scan(cake_registers_t *registers);

static void on_page(void *arg, bool has_come, cake__reader_t *answers)
{
    cake_registers_t *registers = arg;
    cake__chores_t *chores = registers->chores;
    const cake__register_answer_t answer = cake__get_register_answer(answers);
    cake__reader_t rows = cake__reader(answer.row.data, answer.row.len);
    chores->is_scanning = false;
    chores->wants_scan |= answer.verdict < CAKE__SAYS_YES;
    while (cake__reader_left(&rows) > 0) {
        const cake_slice_t name = cake__get_string(&rows, CAKE__NAME_MAX), row = cake__get_string(&rows, SIZE_MAX);
        CAKE_ASSERT(rows.err == 0);
        cake__chores_note(registers, name, row);
        memcpy(chores->after, name.data, chores->after_len = name.len);
    }
    if (answer.verdict == CAKE__SAYS_MORE)
        scan(registers);
}

static void scan(cake_registers_t *registers)
{
    cake__chores_t *chores = registers->chores;
    cake__buf_t items;
    cake__buf_init(&items, registers->alloc);
    cake__put_register_item(
        &items, &(cake__register_item_t){.kind = CAKE__ITEM_LIST, .name = {chores->after, chores->after_len}});
    chores->is_scanning = cake__exchange(registers, registers->node->id, registers->stance.storage, CAKE__WAY_WRITE,
                                         &items, on_page, registers) == 0;
    chores->wants_scan |= !chores->is_scanning;
}

void cake__chores_tick(cake_registers_t *registers)
{
    cake__chores_t *chores = registers->chores;
    if (!chores->wants_scan || chores->is_scanning || cake__own_voter(registers) < 0)
        return;
    chores->wants_scan = false;
    chores->after_len = 0;
    scan(registers);
}

void cake__chores_init(cake_registers_t *registers)
{
    cake__map_init(&registers->chores->all, registers->alloc);
    cake__list_init(&registers->chores->due);
    registers->chores->wants_scan = true;
}

void cake__chores_reset(cake_registers_t *registers)
{
    chore_t *chore;
    for (size_t cursor = 0; (chore = cake__map_next(&registers->chores->all, &cursor)) != NULL;)
        let_go(chore);
    cake__map_free(&registers->chores->all);
    cake__chores_init(registers);
}
