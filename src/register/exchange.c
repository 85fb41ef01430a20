/* exchange.c: calls between the registers of nodes, on both sides. Every head tells the configuration that its sender
 * knows: so whoever is behind learns it from the first call or reply, and needs no message of its own. */
#include "node/identity.h"
#include "register/calls.h"
#include "register/link.h"
#include "register/view.h"

#define STALL_MS 5000u

static const char *const paths[CAKE__WAYS] = {"/" CAKE__REGISTERS "/read", "/" CAKE__REGISTERS "/write",
                                              "/" CAKE__REGISTERS "/mail"};

typedef struct exchange {
    cake__list_t link;
    cake__register_peer_t *peer;
    cake__way_t way;
    bool is_inquiry; /* The caller does not know whether the node has registers. */
    uint64_t generation;
    cake_call_t *call;
    cake__buf_t items; /* while this node serves them itself */
    cake__exchanged_fn done;
    void *arg;
} exchange_t;

static cake__register_head_t head_for(const cake__register_peer_t *peer, uint64_t target, bool is_refusal)
{
    const cake_registers_t *registers = peer->registers;
    return (cake__register_head_t){
        .node_id = registers->node->id,
        .process = cake__node_run(registers->node),
        .own = {registers->acceptor_status.storage, registers->run, registers->serving->serial},
        .first_serial = registers->serving->first_serial,
        .yours = peer->heard,
        .target = target,
        .highest = registers->highest,
        .is_refusal = is_refusal,
        .configuration = *cake__configuration(registers)};
}

/* Whether what follows the head counts. */
static bool hear(cake__register_peer_t *peer, const cake__register_head_t *head)
{
    cake_registers_t *registers = peer->registers;
    bool is_sound = cake__rollback_guard_hear(registers, peer, head);
    registers->highest = cake__max_u64(registers->highest, head->highest);
    if (!cake__identity_is_unknown(registers->node)) /* Otherwise the node learns the set from gossip. */
        cake__configuration_learn(registers, &head->configuration);
    return is_sound && head->configuration.set == cake__configuration(registers)->set;
}

/* ---- the caller -------------------------------------------------------------------------------------------------- */

static void end_exchange(exchange_t *exchange, bool has_come, cake__reader_t *answers)
{
    cake_registers_t *registers = exchange->peer->registers;
    cake__reader_t nothing = cake__reader(NULL, 0);
    has_come = has_come && !registers->is_stopping &&
               (exchange->way == CAKE__WAY_MAIL || exchange->generation == registers->links->generation);
    cake__list_remove(&exchange->link);
    exchange->done(exchange->arg, has_come, has_come ? answers : &nothing);
    cake_call_free(exchange->call);
    cake__buf_free(&exchange->items);
    cake__free(registers->alloc, exchange);
    registers->pending--;
}

static void on_own_answers(void *arg, cake_slice_t answers)
{
    cake__reader_t reader = cake__reader(answers.data, answers.len);
    end_exchange(arg, answers.len > 0, &reader);
}

static void on_reply(cake_reply_t *reply, void *arg)
{
    exchange_t *exchange = arg;
    cake__register_peer_t *peer = exchange->peer;
    const cake_slice_t body = cake_reply_body(reply);
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__register_head_t head;
    cake__get_register_head(&reader, &head);
    bool has_come = cake_reply_err(reply) == 0 && reader.err == 0 && head.node_id == peer->node_id &&
                    !peer->registers->is_stopping && hear(peer, &head) && !head.is_refusal;
    has_come |= exchange->is_inquiry && cake_reply_err(reply) == CAKE_EUNAVAILABLE;
    if (has_come)
        peer->heard_ns = cake__now_ns(peer->registers->env);
    end_exchange(exchange, has_come, &reader);
    cake_reply_free(reply);
}

static int call(exchange_t *exchange, const cake__register_head_t *head)
{
    cake_registers_t *registers = exchange->peer->registers;
    const cake_call_options_t options = {.size = sizeof options,
                                         .stall_ms = cake__max_u64(STALL_MS, registers->options.timeout_ms)};
    cake_channel_t *channel;
    cake__buf_t bytes;
    cake__buf_init(&bytes, registers->alloc);
    cake__put_register_head(&bytes, head);
    const cake_slice_t parts[] = {cake__buf_slice(&bytes), cake__buf_slice(&exchange->items)};
    int err = bytes.err != 0 ? bytes.err : cake_node_channel(registers->node, exchange->peer->node_id, &channel);
    if (err == 0)
        err = cake_channel_call_async(channel, paths[exchange->way], parts, 2, &options, on_reply, exchange,
                                      &exchange->call);
    cake__buf_free(&bytes);
    cake__buf_free(&exchange->items);
    return err;
}

int cake__exchange(cake_registers_t *registers, uint16_t node_id, uint64_t storage, cake__way_t way, cake__buf_t *items,
                   cake__exchanged_fn done, void *arg)
{
    cake__register_peer_t *peer = registers->is_stopping ? NULL : cake__register_peer(registers, node_id);
    exchange_t *exchange = peer == NULL || items->err != 0 ? NULL : cake__malloc(registers->alloc, sizeof *exchange);
    if (exchange == NULL) {
        cake__buf_free(items);
        return CAKE_ENOMEM;
    }
    *exchange = (exchange_t){.peer = peer,
                             .way = way,
                             .is_inquiry = way == CAKE__WAY_WRITE && storage == 0,
                             .generation = registers->links->generation,
                             .items = *items,
                             .done = done,
                             .arg = arg};
    cake__buf_init(items, registers->alloc);
    const cake__register_head_t head = head_for(peer, storage, false);
    int err = node_id == registers->node->id
                  ? cake__serve(registers, way, &head, cake__buf_slice(&exchange->items), on_own_answers, exchange)
                  : call(exchange, &head);
    if (err != 0) {
        cake__buf_free(&exchange->items);
        cake__free(registers->alloc, exchange);
        return err;
    }
    cake__list_init(&exchange->link);
    cake__list_push_back(&registers->links->exchanges, &exchange->link);
    registers->pending++;
    return 0;
}

/* ---- who is called ----------------------------------------------------------------------------------------------- */

typedef struct visit {
    cake_rpc_call_t *call;
    cake__register_peer_t *peer;
} visit_t;

static void reply(const visit_t *visit, bool is_refusal, cake_slice_t answers)
{
    const cake__register_head_t head = head_for(visit->peer, 0, is_refusal);
    cake__buf_t bytes;
    cake__buf_init(&bytes, visit->peer->registers->alloc);
    cake__put_register_head(&bytes, &head);
    const cake_slice_t parts[] = {cake__buf_slice(&bytes), answers};
    (void)(bytes.err != 0 ? cake_rpc_fail(visit->call, bytes.err, NULL) : cake_rpc_replyv(visit->call, parts, 2));
    cake__buf_free(&bytes);
}

static void on_served(void *arg, cake_slice_t answers)
{
    visit_t *visit = arg;
    reply(visit, answers.len == 0, answers);
    cake__free(visit->peer->registers->alloc, visit);
}

static bool is_well_formed(cake__reader_t reader, cake__way_t way)
{
    cake__letter_t letter;
    cake__register_item_t item;
    while (way == CAKE__WAY_MAIL ? cake__get_letter(&reader, &letter) : cake__get_register_item(&reader, &item))
        if (way != CAKE__WAY_MAIL && (item.kind == CAKE__ITEM_ASK) != (way == CAKE__WAY_READ))
            return false;
    return reader.err == 0;
}

/* A second process with the id of another gets no vote: it may run on a copy of that one's disk, and count itself. */
static void handle(cake_rpc_call_t *call, cake_registers_t *registers, cake__way_t way)
{
    const cake_slice_t body = cake_rpc_body(call);
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__register_head_t head;
    cake__get_register_head(&reader, &head);
    int err = !is_well_formed(reader, way) ? CAKE_EPARSE : registers->is_stopping ? CAKE_ECLOSED : 0;
    if (err == 0 &&
        (head.node_id == registers->node->id || !cake__node_is_run(registers->node, head.node_id, head.process)))
        err = CAKE_EDUPLICATE;
    const visit_t visit = {call, err == 0 ? cake__register_peer(registers, head.node_id) : NULL};
    if (visit.peer == NULL) {
        (void)cake_rpc_fail(call, err != 0 ? err : CAKE_ENOMEM, NULL);
        return;
    }
    bool counts = hear(visit.peer, &head);
    if (counts && way == CAKE__WAY_MAIL)
        cake__forward_receive(visit.peer, reader);
    visit_t *kept = counts && way != CAKE__WAY_MAIL ? cake__memdup(registers->alloc, &visit, sizeof visit) : NULL;
    if (kept != NULL &&
        cake__serve(registers, way, &head, cake__slice(reader.at, cake__reader_left(&reader)), on_served, kept) == 0)
        return;
    cake__free(registers->alloc, kept);
    reply(&visit, !counts || way != CAKE__WAY_MAIL, cake__slice(NULL, 0));
}

static void handle_read(cake_rpc_call_t *call, void *registers)
{
    handle(call, registers, CAKE__WAY_READ);
}

static void handle_write(cake_rpc_call_t *call, void *registers)
{
    handle(call, registers, CAKE__WAY_WRITE);
}

static void handle_mail(cake_rpc_call_t *call, void *registers)
{
    handle(call, registers, CAKE__WAY_MAIL);
}

static void on_service_removed(void *registers)
{
    ((cake_registers_t *)registers)->pending--;
}

int cake__exchanges_start(cake_registers_t *registers)
{
    static const cake_rpc_method_t methods[] = {
        {"read", handle_read, 0}, {"write", handle_write, 0}, {"mail", handle_mail, 0}};
    const cake_rpc_service_t service = {CAKE__REGISTERS, methods, CAKE_COUNT_OF(methods), registers,
                                        on_service_removed};
    int err = cake_node_add_service(registers->node, &service);
    registers->pending += err == 0;
    return err;
}

void cake__exchanges_stop(cake_registers_t *registers)
{
    CAKE_LIST_FOR_EACH(link, &registers->links->exchanges)
    {
        cake_call_t *call = CAKE_CONTAINER_OF(link, exchange_t, link)->call;
        if (call != NULL)
            cake_call_cancel(call);
    }
    (void)cake_node_remove_service(registers->node, CAKE__REGISTERS);
}
