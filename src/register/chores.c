/* chores.c: see chores.h. */
#include "register/chores.h"

#include "register/calls.h"
#include "register/view.h"

#define COLLECT_MS     10000u /* so the floor stays behind the changes that are under way */
#define LEASE_RANK_MS  100u   /* between the acceptors that would end a lease */
#define LEASE_AGAIN_MS 250u
#define RUNNING_MAX    256u
#define SCAN_AHEAD_NS  (3000 * CAKE_NS_PER_MS)

typedef struct chore {
    cake__heap_node_t place; /* first */
    cake_registers_t *registers;
    cake__list_t link;
    uint64_t due_ns; /* for the first of the acceptors */
    cake_timer_t timer;
    cake__ballot_t ballot;
    uint64_t top;
    uint64_t lease;  /* 0: it is deleted */
    bool is_running; /* its call has it, and frees it if it has left the map */
    bool is_gone;
    cake_slice_t name;
    char bytes[];
} chore_t;

static void run_due(cake_registers_t *registers);

static cake__agenda_t *agenda_for(cake__chores_t *chores, uint64_t lease)
{
    return lease != 0 ? &chores->leases : &chores->deleted;
}

static bool is_due_later(const cake__heap_node_t *a, const cake__heap_node_t *b)
{
    return ((const chore_t *)a)->due_ns > ((const chore_t *)b)->due_ns;
}

static chore_t *last_of(const cake__agenda_t *agenda)
{
    return CAKE_CONTAINER_OF(cake__heap_least(&agenda->by_due), chore_t, place);
}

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
    cake__agenda_t *agenda = agenda_for(chore->registers->chores, chore->lease);
    cake__heap_remove(&agenda->by_due, &chore->place);
    agenda->count--;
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

/* A client whose clock is ahead leaves marks in the near future. Collecting such a row would raise `gone` above the IDs
 * of all other clients, so the row stays until its mark is in the past. That takes at most the maximum clock drift. */
static bool has_recent_mark(const chore_t *chore)
{
    const uint64_t wall_ms = cake__wall_ms(chore->registers->env);
    return cake_hlc_unix_ms(chore->top) + COLLECT_MS / 2 > wall_ms &&
           !cake_clock_is_too_far_ahead(&chore->registers->node->clock, wall_ms, chore->top);
}

static int run(chore_t *chore)
{
    cake_registers_t *registers = chore->registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__paxos_change_t end = {.verb = CAKE__PAXOS_END, .expected = chore->lease, .since = chore->top};
    const cake__paxos_change_t collect = {.expected = chore->ballot.number, .number = (int64_t)chore->ballot.run};
    if (chore->lease != 0)
        return cake__register_own(registers, CAKE__CALL_PLAIN, chore->name, &end, on_done, chore);
    if (configuration->new != 0 || cake__voters_alive(registers) != configuration->old || has_recent_mark(chore))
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

/* ---- which are in memory ----------------------------------------------------------------------------------------- */

/* The name tells apart those of one millisecond, as all are after a restart: else no scan might get past them. */
static uint64_t due_ns_of(cake_slice_t name, const cake__paxos_row_t *row, uint64_t since_ms)
{
    const uint64_t wait_ms = row->is_deleted ? COLLECT_MS : cake__min_u64(row->lease.ttl_ms, CAKE__TIME_MAX_MS);
    return (since_ms + wait_ms) * CAKE_NS_PER_MS + cake__hash_bytes(name.data, name.len) % CAKE_NS_PER_MS;
}

static void leave_out(cake__agenda_t *agenda, uint64_t due_ns)
{
    agenda->left_ns = cake__min_u64(agenda->left_ns, due_ns);
}

static bool make_room(const cake__chores_t *chores, cake__agenda_t *agenda, uint64_t due_ns)
{
    if (agenda->count < chores->most)
        return true;
    chore_t *last = last_of(agenda);
    if (last->due_ns <= due_ns)
        return false;
    leave_out(agenda, last->due_ns);
    remove_chore(last);
    return true;
}

static void add_chore(cake_registers_t *registers, cake_slice_t name, const cake__paxos_row_t *row, uint64_t due_ns)
{
    cake__agenda_t *agenda = agenda_for(registers->chores, row->lease.id);
    const int own = cake__own_voter(registers);
    const bool has_room = own >= 0 && make_room(registers->chores, agenda, due_ns);
    chore_t *chore = has_room ? cake__malloc(registers->alloc, sizeof *chore + name.len) : NULL;
    if (chore != NULL) {
        *chore = (chore_t){.registers = registers,
                           .due_ns = due_ns,
                           .timer = CAKE_TIMER_INIT(on_due, chore),
                           .ballot = row->ballot,
                           .top = row->top,
                           .lease = row->lease.id,
                           .name = {chore->bytes, name.len}};
        memcpy(chore->bytes, name.data, name.len);
        cake__list_init(&chore->link);
    }
    if (chore == NULL || cake__map_put(&registers->chores->all, chore->name, chore) != 0) {
        cake__free(registers->alloc, chore);
        leave_out(agenda, due_ns);
        return;
    }
    cake__heap_insert(&agenda->by_due, &chore->place);
    agenda->count++;
    /* Those that are overdue keep their order among the acceptors, too. */
    const uint64_t rank = cake__proposer_rank(cake__configuration(registers), name, (unsigned)own);
    const uint64_t later_ms = rank * (row->is_deleted ? COLLECT_MS / 2 : LEASE_RANK_MS);
    const uint64_t left_ns = due_ns - cake__min_u64(due_ns, cake__uptime_ns(registers));
    registers->env->ops->timer_arm(registers->env, &chore->timer,
                                   cake__now_ns(registers->env) + left_ns + later_ms * CAKE_NS_PER_MS);
}

void cake__chores_note(cake_registers_t *registers, cake_slice_t name, cake_slice_t bytes, uint64_t since_ms)
{
    cake__paxos_row_t row;
    if (!cake__paxos_row_read(bytes, &row))
        return;
    chore_t *chore = registers->chores->all.count == 0 ? NULL : cake__map_get(&registers->chores->all, name);
    if (chore != NULL && chore->lease != 0 && chore->lease == row.lease.id)
        return;
    if (chore != NULL)
        remove_chore(chore);
    if (cake__row_waits(&row))
        add_chore(registers, name, &row, due_ns_of(name, &row, since_ms));
}

/* ---- the others -------------------------------------------------------------------------------------------------- */

static void want_page(cake_registers_t *registers)
{
    registers->chores->scan = CAKE__SCAN_WANTS_PAGE;
    registers->env->ops->defer(registers->env, &registers->serving->writer.start);
}

void cake__chores_ask_page(cake_registers_t *registers, cake__waiting_rows_t *page)
{
    cake__chores_t *chores = registers->chores;
    page->is_wanted = chores->scan == CAKE__SCAN_WANTS_PAGE;
    if (!page->is_wanted)
        return;
    if (chores->is_first_page)
        page->after_len = 0;
    chores->is_first_page = false;
    chores->scan = CAKE__SCAN_READS_PAGE;
}

void cake__chores_take_page(cake_registers_t *registers, const cake__waiting_rows_t *page)
{
    cake__chores_t *chores = registers->chores;
    if (chores->scan != CAKE__SCAN_READS_PAGE)
        return;
    chores->scan = page->err != 0 ? CAKE__SCAN_FAILED : CAKE__SCAN_NONE;
    if (page->err != 0)
        return;
    for (cake__reader_t rows = cake__reader(page->rows.data, page->rows.len); cake__reader_left(&rows) > 0;) {
        cake__paxos_row_t row;
        const cake_slice_t name = cake__get_string(&rows, CAKE__NAME_MAX);
        const uint64_t since_ms = cake__get_u64(&rows);
        const bool is_read = cake__paxos_row_read(cake__get_string(&rows, SIZE_MAX), &row);
        CAKE_ASSERT(is_read && rows.err == 0);
        const uint64_t due_ns = due_ns_of(name, &row, since_ms);
        if (due_ns >= agenda_for(chores, row.lease.id)->from_ns && cake__map_get(&chores->all, name) == NULL)
            add_chore(registers, name, &row, due_ns);
    }
    if (page->has_more)
        want_page(registers);
}

/* Whether one that is left out is due soon, and would get a place. */
static bool needs_scan(const cake_registers_t *registers, const cake__agenda_t *agenda)
{
    return agenda->left_ns <= cake__uptime_ns(registers) + SCAN_AHEAD_NS &&
           (agenda->count <= registers->chores->most / 2 || last_of(agenda)->due_ns > agenda->left_ns);
}

void cake__chores_tick(cake_registers_t *registers)
{
    cake__chores_t *chores = registers->chores;
    cake__agenda_t *agendas[] = {&chores->leases, &chores->deleted};
    if (cake__own_voter(registers) < 0)
        return;
    if (chores->leases.count > 0)
        cake__uptime_checkpoint(registers);
    if (chores->scan == CAKE__SCAN_FAILED)
        want_page(registers);
    if (chores->scan != CAKE__SCAN_NONE || !(needs_scan(registers, agendas[0]) || needs_scan(registers, agendas[1])))
        return;
    for (size_t i = 0; i < CAKE_COUNT_OF(agendas); i++) {
        agendas[i]->from_ns = agendas[i]->left_ns;
        agendas[i]->left_ns = CAKE_NEVER;
    }
    chores->is_first_page = true;
    want_page(registers);
}

/* All that the disk has is left out. */
static void begin_empty(cake_registers_t *registers)
{
    cake__chores_t *chores = registers->chores;
    cake__map_init(&chores->all, registers->alloc);
    cake__list_init(&chores->due);
    chores->leases = (cake__agenda_t){.left_ns = 0};
    cake__heap_init(&chores->leases.by_due, is_due_later);
    chores->deleted = chores->leases;
    chores->scan = CAKE__SCAN_NONE;
}

void cake__chores_init(cake_registers_t *registers)
{
    registers->chores->most = CAKE__CHORES_MAX;
    begin_empty(registers);
}

void cake__chores_reset(cake_registers_t *registers)
{
    chore_t *chore;
    for (size_t cursor = 0; (chore = cake__map_next(&registers->chores->all, &cursor)) != NULL;)
        let_go(chore);
    cake__map_free(&registers->chores->all);
    begin_empty(registers);
}
