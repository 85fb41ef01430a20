/* view.c: see view.h. A node publishes its storage and since (u64 each), is_stopped u8, and its configuration. One more
 * byte follows while the storage ID is not on disk. */
#include "register/view.h"

#include "register/calls.h"
#include "register/cleanups.h"
#include "register/identity.h"
#include "register/controller.h"
#include "store/replicas/peers.h"
#include "store/store.h"

#include <inttypes.h>
#include <stdio.h>

#define PUBLISHED CAKE__NODE_KEY_PREFIX CAKE__REGISTERS
#define STOPPED                                                                                                        \
    "the cluster has an older set of voters than the set that this node knows: restart this node with empty "          \
    "register storage"

/* ---- what nodes publish ------------------------------------------------------------------------------------------ */

static void publish(cake_registers_t *registers)
{
    const cake__acceptor_status_t *acceptor_status = &registers->acceptor_status;
    cake__buf_t bytes;
    cake__buf_init(&bytes, registers->alloc);
    cake__put_u64(&bytes, acceptor_status->storage);
    cake__put_u64(&bytes, acceptor_status->since);
    cake__put_u8(&bytes, acceptor_status->is_stopped);
    cake__put_configuration(&bytes, &acceptor_status->configuration);
    if (registers->serving->stored_id != acceptor_status->storage)
        cake__put_u8(&bytes, 1);
    registers->controller->is_published =
        bytes.err == 0 && cake_node_publish(registers->node, CAKE__REGISTERS, bytes.data, bytes.len) == 0;
    cake__buf_free(&bytes);
}

bool cake__acceptor_status_of(const cake_registers_t *registers, uint16_t node_id, cake__acceptor_status_t *out)
{
    cake__gossip_member_t member;
    cake_slice_t bytes;
    const cake_member_t *told = cake__node_told(registers->node, node_id);
    *out = registers->acceptor_status;
    if (node_id == registers->node->id)
        return true;
    if (told == NULL || told->status != CAKE_ALIVE ||
        !cake__gossip_find_member(registers->node->gossip, node_id, &member) ||
        !cake__gossip_get_key(&member, cake__slice_str(PUBLISHED), &bytes))
        return false;
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->storage = cake__get_u64(&reader);
    out->since = cake__get_u64(&reader);
    out->is_stopped = cake__get_u8(&reader) != 0;
    cake__get_configuration(&reader, &out->configuration);
    out->is_unstored = cake__reader_left(&reader) > 0 && cake__get_u8(&reader) != 0;
    return reader.err == 0;
}

static void look_at_voters(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__controller_t *controller = registers->controller;
    controller->alive = controller->dead = controller->lost = 0;
    for (unsigned i = 0; i < configuration->count; i++) {
        const cake__voter_entry_t *voter = &configuration->voters[i];
        const cake_member_t *member = cake__node_told(registers->node, voter->node_id);
        cake__acceptor_status_t acceptor_status;
        if (cake__acceptor_status_of(registers, voter->node_id, &acceptor_status))
            *(acceptor_status.storage == voter->storage ? &controller->alive : &controller->lost) |= 1u << i;
        else if (member != NULL && !cake__member_is_live(member))
            controller->dead |= 1u << i;
    }
}

bool cake__registers_await_uuid(const cake_registers_t *registers)
{
    const cake_node_t *node = registers->node;
    cake__acceptor_status_t status;
    if (!cake__node_understands(node, node->id, CAKE__FEATURE_IDENTITY) || cake__identity(node) != NULL)
        return false;
    for (size_t i = 0; i < node->told_count; i++) {
        const uint16_t id = node->told[i].member.node_id;
        if (cake__node_understands(node, id, CAKE__FEATURE_IDENTITY) &&
            cake__acceptor_status_of(registers, id, &status) && status.configuration.set != 0 && !status.is_stopped)
            return true;
    }
    return false;
}

void cake__view_renew(void *arg)
{
    cake_registers_t *registers = arg;
    cake__acceptor_status_t acceptor_status;
    /* A node that waits for a UUID ignores all sets, because a member of an older version may repeat the same set. */
    const bool may_learn = !cake__identity_is_unknown(registers->node) || !cake__registers_await_uuid(registers);
    for (size_t i = 0; may_learn && i < registers->node->told_count; i++)
        if (cake__acceptor_status_of(registers, registers->node->told[i].member.node_id, &acceptor_status) &&
            !acceptor_status.is_stopped)
            cake__configuration_learn(registers, &acceptor_status.configuration);
    look_at_voters(registers);
    if (!registers->controller->is_published)
        publish(registers);
}

/* ---- the configuration ------------------------------------------------------------------------------------------- */

void cake__acceptor_status_publish_soon(cake_registers_t *registers)
{
    registers->controller->is_published = false;
    registers->env->ops->defer(registers->env, &registers->controller->renew);
}

void cake__acceptor_status_changed(cake_registers_t *registers)
{
    cake__registers_note_set(registers);
    cake__serving_save(registers);
    look_at_voters(registers);
    cake__acceptor_status_publish_soon(registers);
}

static void list_nodes(const cake__configuration_t *configuration, cake__voters_t voters, char *out, size_t size)
{
    out[0] = 0;
    for (unsigned i = 0; i < configuration->count; i++)
        if ((voters >> i & 1) != 0)
            snprintf(out + strlen(out), size - strlen(out), "%s%u", out[0] == 0 ? "" : ", ",
                     configuration->voters[i].node_id);
}

/* A copy keeps its rows while the original is an acceptor: a rescue may need them. */
static uint64_t own_since(const cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const int own = cake__own_voter(registers);
    if (own >= 0)
        return configuration->voters[own].since;
    for (unsigned i = 0; i < configuration->count; i++)
        if (configuration->voters[i].node_id == registers->node->id &&
            configuration->voters[i].since == registers->acceptor_status.since)
            return registers->acceptor_status.since;
    return 0;
}

static void meet_other_set(cake_registers_t *registers, const cake__configuration_t *other)
{
    const cake__configuration_t *own = cake__configuration(registers);
    bool is_earlier = other->formed_ms != own->formed_ms ? other->formed_ms < own->formed_ms : other->set < own->set;
    if (!is_earlier || registers->acceptor_status.is_stopped)
        return;
    cake__log(registers->node->log, CAKE_LOG_ERROR, "registers are disabled on this node: %s", STOPPED);
    registers->acceptor_status.is_stopped = true;
    cake__links_reset(registers);
    cake__acceptor_status_changed(registers);
}

void cake__configuration_learn(cake_registers_t *registers, const cake__configuration_t *told)
{
    cake__acceptor_status_t *acceptor_status = &registers->acceptor_status;
    char old[8 * CAKE__ACCEPTORS_MAX], new[sizeof old];
    if (told->set == 0 || registers->is_stopping || !cake__registers_admit_set(registers, told))
        return;
    if (acceptor_status->configuration.set != 0 && told->set != acceptor_status->configuration.set) {
        meet_other_set(registers, told);
        return;
    }
    if (told->epoch <= acceptor_status->configuration.epoch)
        return;
    if (acceptor_status->configuration.set != 0 &&
        cake__rescue_of(told->epoch) != cake__rescue_of(acceptor_status->configuration.epoch))
        cake__register_calls_on_rescue(registers);
    acceptor_status->configuration = *told;
    acceptor_status->is_stopped = false;
    const uint64_t since = own_since(registers);
    if (since != acceptor_status->since)
        cake__cleanups_reset(registers);
    acceptor_status->since = since;
    list_nodes(told, told->old, old, sizeof old);
    list_nodes(told, told->new, new, sizeof new);
    cake__log(registers->node->log, CAKE_LOG_INFO, "the voters are %s%s%s (epoch %" PRIu64 ")", old,
              told->new != 0 ? ", changing to " : "", new, told->epoch);
    cake__links_reset(registers);
    cake__acceptor_status_changed(registers);
    cake__controller_renew(registers);
}

/* ---- clocks ------------------------------------------------------------------------------------------------------ */

cake_hlc_t cake__plausible_time(const cake_registers_t *registers, cake_hlc_t timestamp, uint64_t tolerance_ms)
{
    if (registers->options.store == NULL || registers->is_stopping)
        return timestamp;
    const uint64_t now_ns = cake__now_ns(registers->env), unix_ms = cake_hlc_unix_ms(timestamp);
    uint64_t latest_ms = 0;
    unsigned clocks = 1, slower = 0;
    CAKE_LIST_FOR_EACH(link, &registers->options.store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!peer->is_replica || peer->told_day_ms == 0)
            continue;
        const uint64_t peer_ms = peer->told_day_ms + (now_ns - peer->told_wall_ns) / CAKE_NS_PER_MS;
        clocks++;
        if (cake__peer_is_there(peer) && peer->pulse_failures == 0 && peer_ms < unix_ms &&
            unix_ms - peer_ms > tolerance_ms) {
            slower++;
            latest_ms = cake__max_u64(latest_ms, peer_ms);
        }
    }
    return 2 * slower > clocks ? cake_hlc_from_parts(latest_ms, 0) : timestamp;
}

/* ---- who is missing ---------------------------------------------------------------------------------------------- */

cake__voters_t cake__voters_alive(const cake_registers_t *registers)
{
    return registers->controller->alive;
}

static bool is_alive(const cake_registers_t *registers, uint16_t node_id)
{
    const cake_member_t *member = cake__node_told(registers->node, node_id);
    return node_id == registers->node->id || (member != NULL && member->status == CAKE_ALIVE);
}

static bool is_forgotten(cake_registers_t *registers, uint16_t node_id)
{
    cake_peer_info_t *peers = NULL;
    size_t count = 0;
    bool is = registers->options.store != NULL && !is_alive(registers, node_id) &&
              cake_store_peers(registers->options.store, &peers, &count) == 0;
    for (size_t i = 0; is && i < count; i++)
        is = peers[i].node_id != node_id;
    cake_peers_free(peers);
    return is;
}

int cake__missing_node(cake_registers_t *registers)
{
    const cake_node_t *node = registers->node;
    cake_peer_info_t *peers = NULL;
    size_t count = 0;
    int missing = 0;
    for (size_t i = 0; missing == 0 && i < node->told_count; i++) {
        const uint16_t id = node->told[i].member.node_id;
        missing = is_alive(registers, id) || is_forgotten(registers, id) ? 0 : id;
    }
    if (missing == 0 && registers->options.store != NULL &&
        cake_store_peers(registers->options.store, &peers, &count) != 0)
        return -1;
    for (size_t i = 0; missing == 0 && i < count; i++)
        missing = peers[i].is_replica && !is_alive(registers, peers[i].node_id) ? peers[i].node_id : 0;
    cake_peers_free(peers);
    return missing;
}

int cake__registers_refusal(const cake_registers_t *registers)
{
    const cake__controller_t *controller = registers->controller;
    if (registers->acceptor_status.is_stopped || cake_node_is_duplicate(registers->node) ||
        cake__identity_is_stopped(registers->node))
        return CAKE_EDUPLICATE;
    bool may_answer = cake__configuration(registers)->set == 0
                          ? !registers->options.is_manual
                          : cake__is_quorum(cake__configuration(registers), ~(controller->dead | controller->lost));
    return may_answer ? 0 : CAKE_ENOTENOUGHNODES;
}

static int trouble_of_forming(cake_registers_t *registers, char why[CAKE_REGISTER_MESSAGE_MAX])
{
    char awaited[CAKE__BOOTSTRAP_TEXT_MAX];
    if (registers->options.is_manual) {
        snprintf(why, CAKE_REGISTER_MESSAGE_MAX,
                 "registers have no voters yet: choose them with datacake acceptors --set");
        return CAKE_ENOTENOUGHNODES;
    }
    const cake__bootstrap_status_t status = cake__forming_status(registers);
    if (status.cause == CAKE__BOOTSTRAP_PERMITTED)
        return 0;
    cake__bootstrap_explain(&status, awaited);
    snprintf(why, CAKE_REGISTER_MESSAGE_MAX, "registers have no voters yet: this node is waiting for %.197s", awaited);
    return CAKE_ENOTENOUGHNODES;
}

int cake__registers_trouble(cake_registers_t *registers, char why[CAKE_REGISTER_MESSAGE_MAX])
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__controller_t *controller = registers->controller;
    char away[8 * CAKE__VOTERS_MAX];
    cake__conflict_t conflict;
    int err = 0;
    if (cake__identity_conflict(registers->node, &conflict) && conflict.is_stopped) {
        snprintf(why, CAKE_REGISTER_MESSAGE_MAX, "%.*s", (int)CAKE_REGISTER_MESSAGE_MAX - 1, conflict.cause);
        err = CAKE_EDUPLICATE;
    } else if (cake__registers_refusal(registers) == CAKE_EDUPLICATE) {
        snprintf(why, CAKE_REGISTER_MESSAGE_MAX, "%s",
                 registers->acceptor_status.is_stopped ? STOPPED : "another process has this node's id");
        err = CAKE_EDUPLICATE;
    } else if (configuration->set == 0) {
        err = trouble_of_forming(registers, why);
    } else if (!cake__is_quorum(configuration, controller->alive)) {
        bool is_for_good = !cake__is_quorum(configuration, ~controller->lost);
        list_nodes(configuration, is_for_good ? controller->lost : ~controller->alive, away, sizeof away);
        snprintf(why, CAKE_REGISTER_MESSAGE_MAX,
                 is_for_good ? "registers have no majority: voters %s have lost their disks or run on restored "
                               "copies. To continue with the remaining data, run: datacake recover"
                             : "registers have no majority: voters %s are down. Start them or, if they are "
                               "permanently lost, run: datacake recover",
                 away);
        err = CAKE_ENOTENOUGHNODES;
    }
    if (err == 0)
        why[0] = 0;
    return err;
}
