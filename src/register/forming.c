/* forming.c: the first configuration is prepared and accepted at *all* nodes that have registers. So two nodes that
 * form at once get one set if they have any node in common, and the next one finishes what a crash has left. A node
 * that knows a set answers with that instead.
 *
 * Gossip may not have delivered a member's acceptor status yet, so a missing acceptor status does not prove that the
 * member has no registers. Every such member must confirm that directly during the prepare phase. */
#include "node/identity.h"
#include "register/controller.h"
#include "register/serve.h"
#include "register/view.h"
#include "store/replicas/join.h"

/* The other nodes leave the round to the lowest ID for this long, because rivals stop each other. */
#define TURN_MS 500u

/* ---- When to form ------------------------------------------------------------------------------------------------ */

typedef struct founders {
    uint64_t count; /* The live nodes that have published their registers, including this node. */
    bool is_first;  /* This node has the lowest ID among them. */
    bool has_all;   /* Every live member has published its registers. Other members may still be opening them. */
} founders_t;

static founders_t find_founders(const cake_registers_t *registers)
{
    const cake_node_t *node = registers->node;
    founders_t founders = {.count = 1, .is_first = true, .has_all = true};
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        cake__acceptor_status_t acceptor_status;
        if (member->node_id == node->id || member->status != CAKE_ALIVE)
            continue;
        const bool has_registers = cake__acceptor_status_of(registers, member->node_id, &acceptor_status);
        founders.count += has_registers;
        founders.is_first &= !has_registers || member->node_id > node->id;
        founders.has_all &= has_registers;
    }
    return founders;
}

/* A node that has belonged to a cluster may have lost only its registers, and may still be opening its groups. A node
 * that has crashed while forming may have a UUID too, but its accepted configuration shows that it has lost nothing. */
static bool is_empty(const cake_registers_t *registers)
{
    const cake_store_t *store = registers->options.store;
    return registers->was_forming ||
           (cake__identity(registers->node) == NULL && (store == NULL || !store->joining->was_replica));
}

/* An isolated node waits until a client needs the registers. Nodes that a program starts one after the other therefore
 * still begin with several voters. */
static bool may_skip_quiet_period(const cake_registers_t *registers)
{
    const bool is_in_memory = (registers->serving->disk.storage->ops->flags & CAKE_STORAGE_INLINE) != 0;
    return is_in_memory && registers->controller->has_client && cake__bootstrap_is_isolated(registers->node);
}

/* Only a cluster that is clearly new gets the short period. Otherwise, and if the program has set patience_ms, the
 * periods are those that registers.h documents for that option. */
static uint64_t quiet_ms(const cake_registers_t *registers, bool has_all)
{
    const uint64_t patience_ms = registers->options.patience_ms;
    if (has_all && is_empty(registers) && !registers->has_patience)
        return may_skip_quiet_period(registers) ? 0 : CAKE__BOOTSTRAP_QUIET_MS;
    if (has_all && registers->options.store != NULL && cake__addr_is_loopback(&registers->node->listen_addr))
        return cake__min_u64(patience_ms / 2, cake__max_u64(patience_ms / 30, CAKE__BOOTSTRAP_QUIET_MS));
    return patience_ms / 2;
}

static cake__bootstrap_status_t poll_bootstrap(cake_registers_t *registers, founders_t founders)
{
    const int missing = cake__missing_node(registers);
    const cake__bootstrap_view_t view = {.down_id = missing > 0 ? (uint16_t)missing : 0,
                                         .empty_count = founders.count,
                                         .quiet_ms =
                                             quiet_ms(registers, founders.has_all) + (founders.is_first ? 0 : TURN_MS)};
    cake__bootstrap_status_t status = cake__bootstrap_poll(registers->node, &view);
    if (missing < 0 && status.cause == CAKE__BOOTSTRAP_PERMITTED)
        status.cause = CAKE__BOOTSTRAP_LISTENING;
    return status;
}

cake__bootstrap_status_t cake__forming_status(cake_registers_t *registers)
{
    return poll_bootstrap(registers, find_founders(registers));
}

/* While a member lacks registers, the round also waits for a call, because an upgrade may still add voters. */
bool cake__forming_is_due(cake_registers_t *registers)
{
    if (registers->options.is_manual)
        return false;
    const founders_t founders = find_founders(registers);
    const cake__bootstrap_status_t status = poll_bootstrap(registers, founders);
    if (status.cause == CAKE__BOOTSTRAP_PERMITTED)
        return founders.has_all || registers->controller->is_wanted;
    cake__timer_arm_ms(registers->env, &registers->controller->step, cake__bootstrap_poll_ms(&status));
    return false;
}

/* ---- The round --------------------------------------------------------------------------------------------------- */

static void ask_all(cake_registers_t *registers, cake__register_item_t item);

static void end(cake_registers_t *registers)
{
    cake__forming_t *forming = &registers->controller->forming;
    cake__free(registers->alloc, forming->nodes);
    forming->nodes = NULL;
    registers->controller->rivals_met += forming->is_refused;
    if (!forming->has_failed)
        cake__configuration_learn(registers, &forming->configuration);
    cake__controller_go_on(registers, !forming->has_failed);
}

static void accept(cake_registers_t *registers)
{
    cake__forming_t *forming = &registers->controller->forming;
    cake__buf_t value, row;
    cake__buf_init(&value, registers->alloc);
    cake__buf_init(&row, registers->alloc);
    cake__put_configuration(&value, &forming->configuration);
    cake__paxos_change_t put = {.verb = CAKE__PAXOS_PUT, .value = cake__buf_slice(&value)}, *changes = &put;
    cake__paxos_row_make(&(cake__paxos_making_t){.base.is_deleted = true, .ballot = forming->ballot}, &changes, 1,
                         &row);
    forming->is_accepting = true;
    forming->has_failed = value.err != 0 || row.err != 0;
    ask_all(registers, (cake__register_item_t){.kind = CAKE__ITEM_ACCEPT, .row = cake__buf_slice(&row)});
    cake__buf_free(&value);
    cake__buf_free(&row);
}

static void exchange_ended(cake_registers_t *registers)
{
    cake__forming_t *forming = &registers->controller->forming;
    if (--forming->under_way > 0)
        return;
    if (forming->has_failed || forming->is_accepting)
        end(registers);
    else
        accept(registers);
}

static void on_inquiry_reply(void *arg, bool has_no_registers, cake__reader_t *answers)
{
    cake_registers_t *registers = arg;
    registers->controller->forming.has_failed |= !has_no_registers;
    exchange_ended(registers);
}

static void inquiry_send(cake_registers_t *registers, uint16_t node_id)
{
    cake__forming_t *forming = &registers->controller->forming;
    cake__buf_t items;
    cake__buf_init(&items, registers->alloc);
    const int err = cake__exchange(registers, node_id, 0, CAKE__WAY_WRITE, &items, on_inquiry_reply, registers);
    forming->has_failed |= err != 0;
    forming->under_way += err == 0;
}

static void on_answer(void *arg, bool has_come, cake__reader_t *answers)
{
    cake_registers_t *registers = arg;
    cake__forming_t *forming = &registers->controller->forming;
    const cake__register_answer_t answer = cake__get_register_answer(answers);
    cake__paxos_row_t row;
    forming->is_refused |= answer.verdict == CAKE__SAYS_NO;
    registers->highest = cake__max_u64(registers->highest, answer.floor);
    if (answer.verdict != CAKE__SAYS_YES || !cake__paxos_row_read(answer.row, &row)) {
        forming->has_failed = true;
    } else if (cake__ballot_compare(row.ballot, forming->newest) > 0) {
        cake__reader_t value = cake__reader(row.value.data, row.value.len);
        cake__get_configuration(&value, &forming->configuration);
        forming->newest = row.ballot;
        forming->has_failed |= forming->configuration.set == 0;
    }
    exchange_ended(registers);
}

static void ask_all(cake_registers_t *registers, cake__register_item_t item)
{
    cake__forming_t *forming = &registers->controller->forming;
    char name[CAKE__SUCCESSOR_NAME_LEN];
    cake__buf_t items;
    cake__buf_init(&items, registers->alloc);
    item.name = cake__successor_name(0, name);
    for (size_t i = 0; !forming->has_failed && i < forming->count; i++) {
        cake__put_register_item(&items, &item);
        forming->has_failed = cake__exchange(registers, forming->nodes[i].node_id, forming->nodes[i].storage,
                                             CAKE__WAY_WRITE, &items, on_answer, registers) != 0;
        forming->under_way += !forming->has_failed;
    }
    if (forming->under_way == 0)
        end(registers);
}

static bool asks(const cake__forming_t *forming, const cake__voter_entry_t *voter)
{
    for (size_t i = 0; i < forming->count; i++)
        if (forming->nodes[i].node_id == voter->node_id)
            return forming->nodes[i].storage == voter->storage;
    return false;
}

void cake__forming_begin(cake_registers_t *registers, const cake__wanted_t *wanted)
{
    const cake_node_t *node = registers->node;
    cake__forming_t *forming = &registers->controller->forming;
    CAKE_ASSERT(forming->nodes == NULL && cake__configuration(registers)->set == 0);
    const cake__configuration_t none = {.set = cake__draw_u64(registers->env) | 1,
                                        .formed_ms = cake__wall_ms(registers->env)};
    *forming = (cake__forming_t){.nodes = cake__calloc(registers->alloc, node->told_count + 1, sizeof *forming->nodes),
                                 .ballot = cake__next_ballot(registers),
                                 .configuration = cake__configuration_joint(&none, wanted->voters, wanted->count)};
    forming->configuration.old = forming->configuration.new;
    forming->configuration.new = 0;
    forming->has_failed = forming->nodes == NULL;
    for (size_t i = 0; forming->nodes != NULL && i <= node->told_count; i++) {
        const uint16_t id = i < node->told_count ? node->told[i].member.node_id : node->id;
        cake__acceptor_status_t acceptor_status;
        if ((id != node->id || i == node->told_count) && cake__acceptor_status_of(registers, id, &acceptor_status))
            forming->nodes[forming->count++] = (cake__voter_entry_t){.node_id = id, .storage = acceptor_status.storage};
        else if (id != node->id && node->told[i].member.status == CAKE_ALIVE)
            inquiry_send(registers, id);
    }
    for (unsigned i = 0; i < wanted->count; i++) /* one that has gone since the order may form a set elsewhere */
        forming->has_failed |= !asks(forming, &wanted->voters[i]);
    ask_all(registers, (cake__register_item_t){.kind = CAKE__ITEM_PREPARE, .ballot = forming->ballot});
}
