/* moving.c: while the set changes, all rows get to the new acceptors, a page at a time.
 *
 *   1. A majority of the old lists the page. Each does so in the joint epoch, and so has ended the one before.
 *   2. A row that a majority of the old has is chosen: it is copied as it is, to those of the new that lack it.
 *      A row that a majority of the old lacks is skipped, as if only that majority had responded.
 *   3. Any other is read, which writes it anew if acceptors differ. Copying the newest would not do: two new acceptors
 *      would make it look chosen, beside a later one that an old acceptor has which was not asked.
 *      If only a minority has listed a row, an acceptor that was not asked may have removed the key's tombstone. The
 *      read then writes a row even if it finds none, so that the key's marks continue above that acceptor's `gone`.
 *   4. The new get a floor above all that the old had promised: a row that was not listed must not beat later ones.
 *      They also get the greatest listed `gone`. The mark of a listed row must not raise `gone`, because that row may
 *      be new, and the recent IDs of all other missing keys would then have an unknown outcome.
 *
 * Outside a joint epoch, the same paging serves a repair pass (repair.h), which only rewrites the rows that differ. */
#include "paxos/proposer.h"
#include "register/calls.h"
#include "register/controller.h"
#include "register/view.h"

/* A voter's list, and the row that is next in it; name empty: none. */
typedef struct listed {
    cake__reader_t rest;
    cake_slice_t name, row;
    cake__ballot_t ballot;
    bool is_deleted;
} listed_t;

static void end_step(cake_registers_t *registers);

static bool take_next(listed_t *listed)
{
    cake__paxos_row_t row = {0};
    const cake_slice_t before = listed->name;
    listed->name.len = 0;
    if (cake__reader_left(&listed->rest) == 0)
        return true;
    listed->name = cake__get_string(&listed->rest, CAKE__NAME_MAX);
    listed->row = cake__get_string(&listed->rest, SIZE_MAX);
    bool is_sound = listed->rest.err == 0 && listed->row.len > 0 && cake__paxos_row_read(listed->row, &row) &&
                    cake__slice_compare(before, listed->name) < 0;
    listed->ballot = row.ballot;
    listed->is_deleted = row.is_deleted;
    return is_sound;
}

static unsigned voter_of(const cake__load_t *load)
{
    return (unsigned)(load - load->registers->controller->moving.loads);
}

static void send_load(cake_registers_t *registers, unsigned voter, cake__buf_t *items, cake__exchanged_fn done)
{
    cake__moving_t *moving = &registers->controller->moving;
    const cake__voter_entry_t *to = &cake__configuration(registers)->voters[voter];
    moving->loads[voter].registers = registers;
    if ((cake__voters_alive(registers) >> voter & 1) != 0)
        moving->under_way += cake__exchange(registers, to->node_id, to->storage, CAKE__WAY_WRITE, items, done,
                                            &moving->loads[voter]) == 0;
    cake__buf_free(items);
}

/* ---- to the new -------------------------------------------------------------------------------------------------- */

static void on_read(const cake_register_result_t *result, void *arg)
{
    cake_registers_t *registers = arg;
    cake_doc_free(result->doc);
    registers->controller->moving.has_failed |= result->err != 0 && result->err != CAKE_ENOTFOUND;
    end_step(registers);
}

static void read_row(cake_registers_t *registers, cake__call_kind_t kind, cake_slice_t name)
{
    cake__moving_t *moving = &registers->controller->moving;
    /* A forwarded read would lose `needs_row`, which is not part of the message. */
    const cake__paxos_change_t read = {.verb = CAKE__PAXOS_READ, .needs_row = kind == CAKE__CALL_HERE};
    const int err = cake__register_own(registers, kind, name, &read, on_read, registers);
    moving->under_way += err == 0;
    moving->has_failed |= err != 0;
}

static void on_copied(void *arg, bool has_come, cake__reader_t *answers)
{
    cake__load_t *load = arg;
    bool has_all = true;
    for (size_t i = 0; has_all && i < load->count; i++)
        has_all = cake__get_register_answer(answers).verdict == CAKE__SAYS_YES;
    load->registers->controller->moving.answered |= (cake__voters_t)has_all << voter_of(load);
    end_step(load->registers);
}

static void move_row(cake_registers_t *registers, listed_t *lists, cake_slice_t name, cake__buf_t *copies)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__moving_t *moving = &registers->controller->moving;
    cake__register_item_t copy = {.kind = CAKE__ITEM_COPY, .name = name};
    cake__ballot_t newest = CAKE__BALLOT_NONE;
    bool has_value = false;
    cake__poll_t poll;
    cake__poll_begin(&poll);
    for (unsigned i = 0; i < configuration->count; i++) {
        if (!cake__slice_equal(lists[i].name, name))
            continue;
        cake__poll_add(&poll, i, lists[i].ballot);
        has_value |= !lists[i].is_deleted;
        if (cake__ballot_compare(lists[i].ballot, newest) > 0) {
            newest = lists[i].ballot;
            copy.row = lists[i].row;
        }
        (void)take_next(&lists[i]);
    }
    const cake__voters_t holders = cake__poll_holders(&poll, newest);
    if (configuration->new == 0) {
        if (has_value && holders != moving->listed) { /* The garbage collector deals with tombstones (rule 10). */
            registers->controller->repair.current.rewritten++;
            read_row(registers, CAKE__CALL_REWRITE, name);
        }
        return;
    }
    if (cake__is_majority(moving->listed & ~poll.yes, configuration->old))
        return; /* The row is not chosen, and a full acceptor could refuse to store it forever. */
    if (!cake__is_majority(holders, configuration->old)) {
        read_row(registers, cake__is_majority(poll.yes, configuration->old) ? CAKE__CALL_PLAIN : CAKE__CALL_HERE, name);
        return;
    }
    for (unsigned i = 0; i < configuration->count; i++) {
        if (((configuration->new & ~holders) >> i & 1) != 0) {
            cake__put_register_item(&copies[i], &copy);
            moving->loads[i].count++;
        }
    }
}

/* Empty: there is none within the page. */
static cake_slice_t first_name(const cake__moving_t *moving, const listed_t *lists, unsigned count)
{
    cake_slice_t first = {NULL, 0};
    for (unsigned i = 0; i < count; i++)
        if (lists[i].name.len > 0 && (first.len == 0 || cake__slice_compare(lists[i].name, first) < 0))
            first = lists[i].name;
    bool is_behind =
        moving->until_len > 0 && cake__slice_compare(first, cake__slice(moving->until, moving->until_len)) > 0;
    return is_behind ? cake__slice(NULL, 0) : first;
}

static void copy_page(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__moving_t *moving = &registers->controller->moving;
    listed_t lists[CAKE__VOTERS_MAX];
    cake__buf_t copies[CAKE__VOTERS_MAX];
    moving->is_copying = true;
    moving->listed = moving->answered;
    moving->answered = 0;
    moving->under_way = 1;
    for (unsigned i = 0; i < CAKE__VOTERS_MAX; i++) {
        lists[i] = (listed_t){.rest = cake__reader(moving->loads[i].bytes.data, moving->loads[i].bytes.len)};
        (void)take_next(&lists[i]);
        cake__buf_init(&copies[i], registers->alloc);
        moving->loads[i].count = 1;
    }
    for (cake_slice_t name; (name = first_name(moving, lists, configuration->count)).len > 0;)
        move_row(registers, lists, name, copies);
    const cake__register_item_t raise = {.kind = CAKE__ITEM_RAISE, .ballot = {moving->floor, moving->gone}};
    for (unsigned i = 0; i < configuration->count; i++) {
        if ((configuration->new >> i & 1) != 0) {
            cake__put_register_item(&copies[i], &raise);
            send_load(registers, i, &copies[i], on_copied);
        }
    }
    end_step(registers);
}

/* ---- from the old ------------------------------------------------------------------------------------------------ */

static void on_listed(void *arg, bool has_come, cake__reader_t *answers)
{
    cake__load_t *load = arg;
    cake__moving_t *moving = &load->registers->controller->moving;
    const cake__register_answer_t answer = cake__get_register_answer(answers);
    listed_t listed = {.rest = cake__reader(answer.row.data, answer.row.len),
                       .name = {moving->after, moving->after_len}};
    cake_slice_t last = {NULL, 0};
    bool is_sound = answer.verdict >= CAKE__SAYS_YES;
    while (is_sound && (is_sound = take_next(&listed)) && listed.name.len > 0)
        last = listed.name;
    cake__buf_init(&load->bytes, load->registers->alloc);
    if (is_sound && (answer.verdict != CAKE__SAYS_MORE || last.len > 0)) {
        cake__put_bytes(&load->bytes, answer.row.data, answer.row.len);
        moving->has_failed |= load->bytes.err != 0;
        moving->answered |= 1u << voter_of(load);
        if (moving->after_len == 0) /* later promises are of the joint epoch, and the new have given them, too */
            moving->floor = cake__max_u64(moving->floor, answer.floor);
        moving->gone = cake__max_u64(moving->gone, answer.gone);
        if (answer.verdict == CAKE__SAYS_MORE &&
            (moving->until_len == 0 || cake__slice_compare(last, cake__slice(moving->until, moving->until_len)) < 0))
            memcpy(moving->until, last.data, moving->until_len = last.len);
    }
    end_step(load->registers);
}

static void end_step(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__moving_t *moving = &registers->controller->moving;
    if (--moving->under_way > 0)
        return;
    const cake__voters_t asked = moving->is_copying ? configuration->new : configuration->old;
    bool has_moved = !moving->has_failed && moving->epoch == configuration->epoch && !registers->is_stopping &&
                     (asked == 0 || cake__is_majority(moving->answered, asked));
    if (has_moved && !moving->is_copying) {
        copy_page(registers);
        return;
    }
    for (unsigned i = 0; i < CAKE__VOTERS_MAX; i++)
        cake__buf_free(&moving->loads[i].bytes);
    if (has_moved) {
        memcpy(moving->after, moving->until, moving->after_len = moving->until_len);
        moving->is_done = moving->until_len == 0;
    }
    cake__repair_page_ended(registers, has_moved);
    cake__controller_go_on(registers, has_moved);
}

void cake__moving_page(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__moving_t *moving = &registers->controller->moving;
    CAKE_ASSERT(moving->under_way == 0);
    if (moving->epoch != configuration->epoch)
        *moving = (cake__moving_t){.epoch = configuration->epoch};
    moving->is_copying = moving->has_failed = false;
    moving->answered = 0;
    moving->until_len = 0;
    moving->under_way = 1;
    for (unsigned i = 0; i < configuration->count; i++) {
        cake__buf_t items;
        cake__buf_init(&items, registers->alloc);
        if ((configuration->old >> i & 1) == 0)
            continue;
        cake__put_register_item(
            &items, &(cake__register_item_t){.kind = CAKE__ITEM_LIST, .name = {moving->after, moving->after_len}});
        send_load(registers, i, &items, on_listed);
    }
    end_step(registers);
}
