/* cleanups.c: see cleanups.h. */
#include "register/cleanups.h"

#include "register/calls.h"
#include "register/view.h"

#define COLLECT_MS     10000u /* so the floor stays behind the changes that are under way */
#define LEASE_RANK_MS  100u   /* between the acceptors that would end a lease */
#define LEASE_AGAIN_MS 250u
#define RUNNING_MAX    256u
#define SCAN_AHEAD_NS  (3000 * CAKE_NS_PER_MS)

typedef struct cleanup {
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
} cleanup_t;

static void run_due(cake_registers_t *registers);

static cake__agenda_t *agenda_for(cake__cleanups_t *cleanups, uint64_t lease)
{
    return lease != 0 ? &cleanups->leases : &cleanups->deleted;
}

static bool is_due_later(const cake__heap_node_t *a, const cake__heap_node_t *b)
{
    return ((const cleanup_t *)a)->due_ns > ((const cleanup_t *)b)->due_ns;
}

static cleanup_t *last_of(const cake__agenda_t *agenda)
{
    return CAKE_CONTAINER_OF(cake__heap_least(&agenda->by_due), cleanup_t, place);
}

static void let_go(cleanup_t *cleanup)
{
    cake_env_t *env = cleanup->registers->env;
    env->ops->timer_cancel(env, &cleanup->timer);
    cake__list_remove(&cleanup->link);
    cleanup->is_gone = true;
    if (!cleanup->is_running)
        cake__free(cleanup->registers->alloc, cleanup);
}

static void remove_cleanup(cleanup_t *cleanup)
{
    cake__agenda_t *agenda = agenda_for(cleanup->registers->cleanups, cleanup->lease);
    cake__heap_remove(&agenda->by_due, &cleanup->place);
    agenda->count--;
    cake__map_remove(&cleanup->registers->cleanups->all, cleanup->name);
    let_go(cleanup);
}

static void try_again(cleanup_t *cleanup)
{
    cake__timer_arm_ms(cleanup->registers->env, &cleanup->timer, cleanup->lease != 0 ? LEASE_AGAIN_MS : COLLECT_MS);
}

/* A deleted row keeps its cleanup until this acceptor has removed the row. */
static void on_done(const cake_register_result_t *result, void *arg)
{
    cleanup_t *cleanup = arg;
    cake_registers_t *registers = cleanup->registers;
    cake_doc_free(result->doc);
    registers->cleanups->running--;
    cleanup->is_running = false;
    if (cleanup->is_gone)
        let_go(cleanup);
    else if (cleanup->lease != 0 && (result->err == 0 || result->err == CAKE_ECONFLICT))
        remove_cleanup(cleanup);
    else
        try_again(cleanup);
    run_due(registers);
}

/* A client whose clock is ahead leaves marks in the near future. Collecting such a row would raise `gone` above the IDs
 * of all other clients, so the row stays until its mark is in the past. That takes at most the maximum clock drift. */
static bool has_recent_mark(const cleanup_t *cleanup)
{
    const uint64_t wall_ms = cake__wall_ms(cleanup->registers->env);
    return cake_hlc_unix_ms(cleanup->top) + COLLECT_MS / 2 > wall_ms &&
           !cake_clock_is_too_far_ahead(&cleanup->registers->node->clock, wall_ms, cleanup->top);
}

static int run(cleanup_t *cleanup)
{
    cake_registers_t *registers = cleanup->registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__paxos_change_t end = {.verb = CAKE__PAXOS_END, .expected = cleanup->lease, .since = cleanup->top};
    const cake__paxos_change_t collect = {.expected = cleanup->ballot.number, .number = (int64_t)cleanup->ballot.run};
    if (cleanup->lease != 0)
        return cake__register_own(registers, CAKE__CALL_PLAIN, cleanup->name, &end, on_done, cleanup);
    if (configuration->new != 0 || cake__voters_alive(registers) != configuration->old || has_recent_mark(cleanup))
        return CAKE_EBUSY;
    return cake__register_own(registers, CAKE__CALL_COLLECT, cleanup->name, &collect, on_done, cleanup);
}

static void run_due(cake_registers_t *registers)
{
    cake__cleanups_t *cleanups = registers->cleanups;
    for (cake__list_t *link;
         cleanups->running < RUNNING_MAX && (link = cake__list_pop_front(&cleanups->due)) != NULL;) {
        cleanup_t *cleanup = CAKE_CONTAINER_OF(link, cleanup_t, link);
        cleanup->is_running = run(cleanup) == 0;
        cleanups->running += cleanup->is_running;
        if (!cleanup->is_running)
            try_again(cleanup);
    }
}

static void on_due(void *arg)
{
    cleanup_t *cleanup = arg;
    cake__list_t *due = &cleanup->registers->cleanups->due;
    (cleanup->lease != 0 ? cake__list_push_front : cake__list_push_back)(due, &cleanup->link);
    run_due(cleanup->registers);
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

static bool make_room(const cake__cleanups_t *cleanups, cake__agenda_t *agenda, uint64_t due_ns)
{
    if (agenda->count < cleanups->most)
        return true;
    cleanup_t *last = last_of(agenda);
    if (last->due_ns <= due_ns)
        return false;
    leave_out(agenda, last->due_ns);
    remove_cleanup(last);
    return true;
}

static void add_cleanup(cake_registers_t *registers, cake_slice_t name, const cake__paxos_row_t *row, uint64_t due_ns)
{
    cake__agenda_t *agenda = agenda_for(registers->cleanups, row->lease.id);
    const int own = cake__own_voter(registers);
    const bool has_room = own >= 0 && make_room(registers->cleanups, agenda, due_ns);
    cleanup_t *cleanup = has_room ? cake__malloc(registers->alloc, sizeof *cleanup + name.len) : NULL;
    if (cleanup != NULL) {
        *cleanup = (cleanup_t){.registers = registers,
                               .due_ns = due_ns,
                               .timer = CAKE_TIMER_INIT(on_due, cleanup),
                               .ballot = row->ballot,
                               .top = row->top,
                               .lease = row->lease.id,
                               .name = {cleanup->bytes, name.len}};
        memcpy(cleanup->bytes, name.data, name.len);
        cake__list_init(&cleanup->link);
    }
    if (cleanup == NULL || cake__map_put(&registers->cleanups->all, cleanup->name, cleanup) != 0) {
        cake__free(registers->alloc, cleanup);
        leave_out(agenda, due_ns);
        return;
    }
    cake__heap_insert(&agenda->by_due, &cleanup->place);
    agenda->count++;
    /* Those that are overdue keep their order among the acceptors, too. */
    const uint64_t rank = cake__proposer_rank(cake__configuration(registers), name, (unsigned)own);
    const uint64_t later_ms = rank * (row->is_deleted ? COLLECT_MS / 2 : LEASE_RANK_MS);
    const uint64_t left_ns = due_ns - cake__min_u64(due_ns, cake__uptime_ns(registers));
    registers->env->ops->timer_arm(registers->env, &cleanup->timer,
                                   cake__now_ns(registers->env) + left_ns + later_ms * CAKE_NS_PER_MS);
}

void cake__cleanups_note(cake_registers_t *registers, cake_slice_t name, cake_slice_t bytes, uint64_t since_ms)
{
    cake__paxos_row_t row;
    if (!cake__paxos_row_read(bytes, &row))
        return;
    cleanup_t *cleanup = registers->cleanups->all.count == 0 ? NULL : cake__map_get(&registers->cleanups->all, name);
    if (cleanup != NULL && cleanup->lease != 0 && cleanup->lease == row.lease.id)
        return;
    if (cleanup != NULL)
        remove_cleanup(cleanup);
    if (cake__row_waits(&row))
        add_cleanup(registers, name, &row, due_ns_of(name, &row, since_ms));
}

/* ---- the others -------------------------------------------------------------------------------------------------- */

static void want_page(cake_registers_t *registers)
{
    registers->cleanups->scan = CAKE__SCAN_WANTS_PAGE;
    registers->env->ops->defer(registers->env, &registers->serving->writer.start);
}

void cake__cleanups_ask_page(cake_registers_t *registers, cake__waiting_rows_t *page)
{
    cake__cleanups_t *cleanups = registers->cleanups;
    page->is_wanted = cleanups->scan == CAKE__SCAN_WANTS_PAGE;
    if (!page->is_wanted)
        return;
    if (cleanups->is_first_page)
        page->after_len = 0;
    cleanups->is_first_page = false;
    cleanups->scan = CAKE__SCAN_READS_PAGE;
}

void cake__cleanups_take_page(cake_registers_t *registers, const cake__waiting_rows_t *page)
{
    cake__cleanups_t *cleanups = registers->cleanups;
    if (cleanups->scan != CAKE__SCAN_READS_PAGE)
        return;
    cleanups->scan = page->err != 0 ? CAKE__SCAN_FAILED : CAKE__SCAN_NONE;
    if (page->err != 0)
        return;
    for (cake__reader_t rows = cake__reader(page->rows.data, page->rows.len); cake__reader_left(&rows) > 0;) {
        cake__paxos_row_t row;
        const cake_slice_t name = cake__get_string(&rows, CAKE__NAME_MAX);
        const uint64_t since_ms = cake__get_u64(&rows);
        const bool is_read = cake__paxos_row_read(cake__get_string(&rows, SIZE_MAX), &row);
        CAKE_ASSERT(is_read && rows.err == 0);
        const uint64_t due_ns = due_ns_of(name, &row, since_ms);
        if (due_ns >= agenda_for(cleanups, row.lease.id)->from_ns && cake__map_get(&cleanups->all, name) == NULL)
            add_cleanup(registers, name, &row, due_ns);
    }
    if (page->has_more)
        want_page(registers);
}

/* Whether one that is left out is due soon, and would get a place. */
static bool needs_scan(const cake_registers_t *registers, const cake__agenda_t *agenda)
{
    return agenda->left_ns <= cake__uptime_ns(registers) + SCAN_AHEAD_NS &&
           (agenda->count <= registers->cleanups->most / 2 || last_of(agenda)->due_ns > agenda->left_ns);
}

void cake__cleanups_tick(cake_registers_t *registers)
{
    cake__cleanups_t *cleanups = registers->cleanups;
    cake__agenda_t *agendas[] = {&cleanups->leases, &cleanups->deleted};
    if (cake__own_voter(registers) < 0)
        return;
    if (cleanups->leases.count > 0)
        cake__uptime_checkpoint(registers);
    if (cleanups->scan == CAKE__SCAN_FAILED)
        want_page(registers);
    if (cleanups->scan != CAKE__SCAN_NONE || !(needs_scan(registers, agendas[0]) || needs_scan(registers, agendas[1])))
        return;
    for (size_t i = 0; i < CAKE_COUNT_OF(agendas); i++) {
        agendas[i]->from_ns = agendas[i]->left_ns;
        agendas[i]->left_ns = CAKE_NEVER;
    }
    cleanups->is_first_page = true;
    want_page(registers);
}

/* All that the disk has is left out. */
static void begin_empty(cake_registers_t *registers)
{
    cake__cleanups_t *cleanups = registers->cleanups;
    cake__map_init(&cleanups->all, registers->alloc);
    cake__list_init(&cleanups->due);
    cleanups->leases = (cake__agenda_t){.left_ns = 0};
    cake__heap_init(&cleanups->leases.by_due, is_due_later);
    cleanups->deleted = cleanups->leases;
    cleanups->scan = CAKE__SCAN_NONE;
}

void cake__cleanups_init(cake_registers_t *registers)
{
    registers->cleanups->most = CAKE__CLEANUPS_MAX;
    begin_empty(registers);
}

void cake__cleanups_reset(cake_registers_t *registers)
{
    cleanup_t *cleanup;
    for (size_t cursor = 0; (cleanup = cake__map_next(&registers->cleanups->all, &cursor)) != NULL;)
        let_go(cleanup);
    cake__map_free(&registers->cleanups->all);
    begin_empty(registers);
}
