/* link.c: see link.h. */
#include "register/link.h"

#include "register/calls.h"
#include "register/repair.h"

/* An outbox that has left. */
typedef struct parcel {
    cake_registers_t *registers;
    uint64_t generation;
    unsigned voter;
    cake__way_t way;
    cake__buf_t tickets;
} parcel_t;

cake__register_peer_t *cake__register_peer(cake_registers_t *registers, uint16_t node_id)
{
    cake__register_peer_t *peer = cake__map_get_u64(&registers->links->peers, node_id);
    if (peer != NULL || (peer = cake__calloc(registers->alloc, 1, sizeof *peer)) == NULL)
        return peer;
    peer->registers = registers;
    peer->node_id = node_id;
    cake__forward_init(peer);
    if (cake__map_put_u64(&registers->links->peers, node_id, peer) == 0)
        return peer;
    cake__free(registers->alloc, peer);
    return NULL;
}

/* ---- answers ----------------------------------------------------------------------------------------------------- */

static void deliver(cake_registers_t *registers, const parcel_t *parcel, cake__reader_t *answers)
{
    for (size_t at = 0; at < parcel->tickets.len; at += 8) {
        cake__register_answer_t answer = cake__get_register_answer(answers);
        cake__question_t *question =
            cake__map_get_u64(&registers->links->questions, cake__load_le(parcel->tickets.data + at, 8));
        cake__paxos_row_t row;
        if (answer.verdict == CAKE__SAYS_NO)
            registers->highest = cake__max_u64(registers->highest, answer.floor);
        if (answer.verdict == CAKE__SAYS_NOT_NOW && parcel->way == CAKE__WAY_WRITE)
            cake__repair_suspect(registers, 1u << parcel->voter);
        if (question == NULL)
            continue;
        if (!cake__paxos_row_read(answer.row, &row))
            answer.verdict = CAKE__SAYS_NOT_NOW;
        question->answered(question, parcel->voter, &answer, &row);
    }
}

static void on_answers(void *arg, bool has_come, cake__reader_t *answers)
{
    parcel_t *parcel = arg;
    cake_registers_t *registers = parcel->registers;
    cake__links_t *links = registers->links;
    if (parcel->generation == links->generation) {
        cake__outbox_t *outbox = &links->outboxes[parcel->voter][parcel->way];
        outbox->under_way--;
        if (outbox->tickets.len > 0)
            registers->env->ops->defer(registers->env, &links->flush);
        deliver(registers, parcel, answers);
    }
    cake__buf_free(&parcel->tickets);
    cake__free(registers->alloc, parcel);
}

static void send_outbox(cake_registers_t *registers, unsigned voter, cake__way_t way)
{
    cake__links_t *links = registers->links;
    cake__outbox_t *outbox = &links->outboxes[voter][way];
    const cake__voter_entry_t *to = &cake__configuration(registers)->voters[voter];
    parcel_t lost = {registers, links->generation, voter, way, outbox->tickets};
    parcel_t *parcel = cake__memdup(registers->alloc, &lost, sizeof lost);
    cake__buf_init(&outbox->tickets, registers->alloc);
    if (parcel != NULL &&
        cake__exchange(registers, to->node_id, to->storage, way, &outbox->items, on_answers, parcel) == 0) {
        outbox->under_way++;
        return;
    }
    cake__reader_t nothing = cake__reader(NULL, 0);
    cake__buf_free(&outbox->items);
    deliver(registers, &lost, &nothing);
    cake__buf_free(&lost.tickets);
    cake__free(registers->alloc, parcel);
}

static void flush(void *arg)
{
    cake_registers_t *registers = arg;
    for (unsigned voter = 0; voter < cake__configuration(registers)->count; voter++) {
        for (cake__way_t way = 0; way < CAKE__WAY_MAIL; way++) {
            const cake__outbox_t *outbox = &registers->links->outboxes[voter][way];
            if (outbox->tickets.len > 0 && outbox->under_way < CAKE__OUTBOX_CALLS)
                send_outbox(registers, voter, way);
        }
    }
}

/* ---- questions --------------------------------------------------------------------------------------------------- */

static bool add(cake__outbox_t *outbox, uint64_t ticket, const cake__register_item_t *item)
{
    const size_t items_len = outbox->items.len, tickets_len = outbox->tickets.len;
    if (items_len > CAKE__OUTBOX_BYTES)
        return false;
    cake__put_register_item(&outbox->items, item);
    cake__put_u64(&outbox->tickets, ticket);
    if (outbox->items.err == 0 && outbox->tickets.err == 0)
        return true;
    outbox->items.err = outbox->tickets.err = 0;
    outbox->items.len = items_len;
    outbox->tickets.len = tickets_len;
    return false;
}

cake__voters_t cake__question_ask(cake_registers_t *registers, cake__question_t *question,
                                  const cake__register_item_t *item)
{
    cake__links_t *links = registers->links;
    const cake__way_t way = item->kind == CAKE__ITEM_ASK ? CAKE__WAY_READ : CAKE__WAY_WRITE;
    const uint64_t ticket = ++links->last_ticket;
    cake__voters_t missed = cake__all_voters(cake__configuration(registers));
    if (question != NULL) {
        cake__question_close(registers, question);
        if (cake__map_put_u64(&links->questions, ticket, question) != 0)
            return missed;
        question->ticket = ticket;
        cake__list_init(&question->link);
        cake__list_push_back(&links->open, &question->link);
    }
    for (unsigned voter = 0; voter < cake__configuration(registers)->count; voter++)
        if (add(&links->outboxes[voter][way], ticket, item))
            missed &= ~(1u << voter);
    if (way == CAKE__WAY_WRITE)
        cake__repair_suspect(registers, missed);
    registers->env->ops->defer(registers->env, &links->flush);
    return missed;
}

void cake__question_close(cake_registers_t *registers, cake__question_t *question)
{
    if (question->ticket == 0)
        return;
    cake__map_remove_u64(&registers->links->questions, question->ticket);
    cake__list_remove(&question->link);
    question->ticket = 0;
}

/* Answers count only for the configuration that they were asked in. */
void cake__links_reset(cake_registers_t *registers)
{
    cake__links_t *links = registers->links;
    links->generation++;
    registers->env->ops->defer_cancel(registers->env, &links->flush);
    for (unsigned voter = 0; voter < CAKE__VOTERS_MAX; voter++) {
        for (cake__way_t way = 0; way < CAKE__WAY_MAIL; way++) {
            cake__buf_free(&links->outboxes[voter][way].items);
            cake__buf_free(&links->outboxes[voter][way].tickets);
            links->outboxes[voter][way].under_way = 0;
        }
    }
    while (!cake__list_is_empty(&links->open)) {
        cake__question_t *question = CAKE_CONTAINER_OF(links->open.next, cake__question_t, link);
        cake__question_close(registers, question);
        cake__timer_arm_ms(registers->env, question->again, 0);
    }
}

void cake__links_init(cake_registers_t *registers)
{
    cake__links_t *links = registers->links;
    cake__map_init(&links->peers, registers->alloc);
    cake__map_init(&links->questions, registers->alloc);
    cake__list_init(&links->open);
    cake__list_init(&links->exchanges);
    links->flush = CAKE_DEFERRED_INIT(flush, registers);
    links->last_ticket = registers->run >> 1; /* a result for an earlier run of this node is for nobody */
    for (unsigned voter = 0; voter < CAKE__VOTERS_MAX; voter++) {
        for (cake__way_t way = 0; way < CAKE__WAY_MAIL; way++) {
            cake__buf_init(&links->outboxes[voter][way].items, registers->alloc);
            cake__buf_init(&links->outboxes[voter][way].tickets, registers->alloc);
        }
    }
}

void cake__links_free(cake_registers_t *registers)
{
    cake__links_t *links = registers->links;
    cake__register_peer_t *peer;
    for (size_t cursor = 0; (peer = cake__map_next(&links->peers, &cursor)) != NULL;) {
        cake__buf_free(&peer->mail.items);
        cake__free(registers->alloc, peer);
    }
    cake__map_free(&links->peers);
    cake__map_free(&links->questions);
}
