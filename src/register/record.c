/* record.c: see record.h.
 *
 *   record         replicas u8, database_replicas u8, count u8, decommissions, [is_paused u8, [losses]]; readers ignore
 *                  further bytes
 *   losses         time u64, registers u8, database u8, rescued groups u16, emptied groups u16
 *   decommission   node ID u16, stage u8, may_shrink u8, storage u64
 *   published      set u64, rescue u64, version u64, record */
#include "register/record.h"

#include "register/calls.h"
#include "register/controller.h"
#include "store/replicas/features.h"

#include <stdio.h>

#define PUBLISHED "datacake.record"

_Static_assert(CAKE__RECORD_OBSTACLE_BYTES >= CAKE__LACKING_TEXT, "the reason of the store must fit");

static void put_record(cake__buf_t *out, const cake__record_t *record)
{
    cake__put_u8(out, record->replicas);
    cake__put_u8(out, record->database_replicas);
    cake__put_u8(out, record->count);
    for (unsigned i = 0; i < record->count; i++) {
        cake__put_u16(out, record->decommissions[i].node_id);
        cake__put_u8(out, (uint8_t)record->decommissions[i].stage);
        cake__put_u8(out, record->decommissions[i].may_shrink);
        cake__put_u64(out, record->decommissions[i].storage);
    }
    const cake__recorded_losses_t *losses = &record->losses;
    if (record->is_paused || losses->time_ms != 0)
        cake__put_u8(out, record->is_paused);
    if (losses->time_ms == 0)
        return;
    cake__put_u64(out, losses->time_ms);
    cake__put_u8(out, losses->registers);
    cake__put_u8(out, losses->database);
    cake__put_u16(out, losses->rescued_groups);
    cake__put_u16(out, losses->emptied_groups);
}

static cake__recorded_losses_t get_losses(cake__reader_t reader)
{
    cake__recorded_losses_t losses = {.time_ms = cake__get_u64(&reader)};
    losses.registers = cake__get_u8(&reader);
    losses.database = cake__get_u8(&reader);
    losses.rescued_groups = cake__get_u16(&reader);
    losses.emptied_groups = cake__get_u16(&reader);
    return reader.err == 0 ? losses : (cake__recorded_losses_t){0};
}

static bool get_record(cake__reader_t *reader, cake__record_t *record)
{
    record->replicas = cake__get_u8(reader);
    record->database_replicas = cake__get_u8(reader);
    record->count = cake__get_u8(reader);
    bool is_valid = record->replicas <= CAKE__ACCEPTORS_MAX && record->database_replicas <= CAKE__ACCEPTORS_MAX &&
                    record->count <= CAKE__DECOMMISSIONS_MAX;
    for (unsigned i = 0; is_valid && i < record->count; i++) {
        cake__decommission_t *decommission = &record->decommissions[i];
        decommission->node_id = cake__get_u16(reader);
        const uint8_t stage = cake__get_u8(reader);
        is_valid = stage <= CAKE__IS_FORGOTTEN;
        decommission->stage = is_valid ? (cake__decommission_stage_t)stage : CAKE__IS_FORGOTTEN;
        decommission->may_shrink = cake__get_u8(reader) != 0;
        decommission->storage = cake__get_u64(reader);
    }
    record->is_paused = cake__reader_left(reader) > 0 && cake__get_u8(reader) != 0;
    record->losses = get_losses(*reader);
    return is_valid && reader->err == 0;
}

bool cake__record_decode(cake_slice_t value, cake__record_t *record)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    return get_record(&reader, record);
}

/* ---- Decommissions ----------------------------------------------------------------------------------------------- */

const cake__decommission_t *cake__record_find(const cake__record_t *record, uint16_t node_id)
{
    for (unsigned i = 0; i < record->count; i++) {
        if (record->decommissions[i].node_id == node_id)
            return &record->decommissions[i];
    }
    return NULL;
}

void cake__record_remove(cake__record_t *record, uint16_t node_id)
{
    uint8_t kept = 0;
    for (unsigned i = 0; i < record->count; i++) {
        if (record->decommissions[i].node_id != node_id)
            record->decommissions[kept++] = record->decommissions[i];
    }
    record->count = kept;
}

bool cake__record_put(cake__record_t *record, cake__decommission_t decommission)
{
    cake__record_remove(record, decommission.node_id);
    for (unsigned i = 0; record->count == CAKE__DECOMMISSIONS_MAX && i < record->count; i++) {
        if (record->decommissions[i].stage != CAKE__IS_DRAINING)
            cake__record_remove(record, record->decommissions[i].node_id);
    }
    if (record->count == CAKE__DECOMMISSIONS_MAX)
        return false;
    record->decommissions[record->count++] = decommission;
    return true;
}

/* ---- This node's copy -------------------------------------------------------------------------------------------- */

const cake__record_t *cake__record(const cake_registers_t *registers)
{
    return &registers->controller->copy.record;
}

bool cake__record_is_known(const cake_registers_t *registers)
{
    return registers->controller->copy.is_known;
}

static void publish_copy(cake_registers_t *registers)
{
    cake__record_copy_t *copy = &registers->controller->copy;
    cake__buf_t bytes = {.alloc = registers->alloc};
    cake__put_u64(&bytes, copy->set);
    cake__put_u64(&bytes, copy->rescue);
    cake__put_u64(&bytes, copy->version);
    put_record(&bytes, &copy->record);
    copy->is_unpublished = bytes.err != 0 || cake_node_publish(registers->node, PUBLISHED, bytes.data, bytes.len) != 0;
    cake__buf_free(&bytes);
}

static void adopt_record(cake_registers_t *registers, uint64_t version, const cake__record_t *record)
{
    cake__record_copy_t *copy = &registers->controller->copy;
    copy->is_known = true;
    if (version <= copy->version)
        return;
    copy->version = version;
    copy->record = *record;
    copy->is_unpublished = true;
    registers->env->ops->defer(registers->env, &registers->controller->renew);
}

static void follow_configuration(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    cake__record_copy_t *copy = &registers->controller->copy;
    const uint64_t rescue = cake__rescue_of(configuration->epoch);
    if (copy->set != configuration->set || copy->rescue != rescue)
        *copy = (cake__record_copy_t){.set = configuration->set, .rescue = rescue, .call_count = copy->call_count};
}

/* Returns the version of the member's published copy, and points *rest to that record. The version is 0 if the member
 * has published no copy that is comparable with this node's. */
static uint64_t read_published(const cake_registers_t *registers, uint16_t node_id, cake__reader_t *rest)
{
    const cake__record_copy_t *copy = &registers->controller->copy;
    cake__gossip_member_t member;
    cake_slice_t bytes;
    if (!cake__gossip_find_member(registers->node->gossip, node_id, &member) ||
        !cake__gossip_get_key(&member, cake__slice_str(CAKE__NODE_KEY_PREFIX PUBLISHED), &bytes))
        return 0;
    *rest = cake__reader(bytes.data, bytes.len);
    const uint64_t set = cake__get_u64(rest);
    const uint64_t rescue = cake__get_u64(rest);
    const uint64_t version = cake__get_u64(rest);
    return set == copy->set && rescue == copy->rescue ? version : 0;
}

void cake__record_hear(cake_registers_t *registers)
{
    const cake_node_t *node = registers->node;
    const cake__record_copy_t *copy = &registers->controller->copy;
    follow_configuration(registers);
    for (size_t i = 0; i < node->told_count; i++) {
        cake__reader_t reader;
        cake__record_t record;
        const uint64_t version = read_published(registers, node->told[i].member.node_id, &reader);
        if (version > copy->version && get_record(&reader, &record))
            adopt_record(registers, version, &record);
    }
    if (copy->is_unpublished)
        publish_copy(registers);
}

uint16_t cake__record_find_lagging_node(const cake_registers_t *registers)
{
    cake_node_t *node = registers->node;
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        cake__reader_t reader;
        size_t len = 0;
        if (cake__member_is_live(member) && member->node_id != node->id &&
            cake_node_published(node, member->node_id, CAKE__REGISTERS, NULL, &len) != CAKE_ENOTFOUND &&
            read_published(registers, member->node_id, &reader) < registers->controller->copy.version)
            return member->node_id;
    }
    return 0;
}

/* ---- The register ------------------------------------------------------------------------------------------------ */

typedef struct {
    cake_registers_t *registers;
    uint64_t set, rescue, started_ns;
    bool is_write;
    cake__record_t record;
    cake__record_fn fn;
    void *arg;
} record_call_t;

static int use_result(record_call_t *call, const cake_register_result_t *result)
{
    cake__record_copy_t *copy = &call->registers->controller->copy;
    if (result->err != 0 && (call->is_write || result->err != CAKE_ENOTFOUND))
        return result->err;
    if (call->registers->is_stopping)
        return CAKE_ECLOSED;
    follow_configuration(call->registers);
    if (call->set != copy->set || call->rescue != copy->rescue)
        return CAKE_ECONFLICT;
    if (!call->is_write && result->err == 0) {
        const cake_slice_t value = cake_doc_value(result->doc);
        cake__reader_t reader = cake__reader(value.data, value.len);
        if (!get_record(&reader, &call->record))
            return CAKE_EPARSE;
    }
    copy->read_ns = call->started_ns;
    adopt_record(call->registers, result->err == 0 ? result->version : 0, &call->record);
    return 0;
}

static void on_result(const cake_register_result_t *result, void *arg)
{
    record_call_t *call = arg;
    cake_registers_t *registers = call->registers;
    const int err = use_result(call, result);
    registers->controller->copy.call_count--;
    cake_doc_free(result->doc);
    call->fn(err, call->arg);
    cake__free(registers->alloc, call);
}

static int call_register(cake_registers_t *registers, const cake__record_t *next, cake__record_fn fn, void *arg)
{
    cake__record_copy_t *copy = &registers->controller->copy;
    record_call_t *call = cake__calloc(registers->alloc, 1, sizeof *call);
    if (call == NULL)
        return CAKE_ENOMEM;
    *call = (record_call_t){.registers = registers,
                            .set = copy->set,
                            .rescue = copy->rescue,
                            .started_ns = cake__now_ns(registers->env),
                            .is_write = next != NULL,
                            .fn = fn,
                            .arg = arg};
    cake__buf_t value = {.alloc = registers->alloc};
    cake__paxos_change_t change = {.verb = CAKE__PAXOS_READ};
    if (next != NULL) {
        call->record = *next;
        put_record(&value, next);
        change = (cake__paxos_change_t){.verb = CAKE__PAXOS_PUT,
                                        .condition = CAKE__PAXOS_IF_VERSION,
                                        .expected = copy->version,
                                        .value = cake__buf_slice(&value)};
    }
    const int err = value.err != 0 ? value.err
                                   : cake__register_own(registers, CAKE__CALL_PLAIN,
                                                        cake__slice(CAKE__RECORD_NAME, sizeof CAKE__RECORD_NAME - 1),
                                                        &change, on_result, call);
    cake__buf_free(&value);
    copy->call_count += err == 0;
    if (err != 0)
        cake__free(registers->alloc, call);
    return err;
}

int cake__record_read(cake_registers_t *registers, cake__record_fn fn, void *arg)
{
    follow_configuration(registers);
    return call_register(registers, NULL, fn, arg);
}

int cake__record_write(cake_registers_t *registers, const cake__record_t *next, cake__record_fn fn, void *arg)
{
    return call_register(registers, next, fn, arg);
}

static void on_synced(int err, void *arg)
{
    cake_registers_t *registers = arg;
    if (err == CAKE_ECONFLICT)
        cake__record_sync(registers, NULL);
    else if (err == 0)
        registers->env->ops->defer(registers->env, &registers->controller->renew);
}

void cake__record_sync(cake_registers_t *registers, const cake__record_t *next)
{
    if (registers->controller->copy.call_count > 0 || !cake__has_majority(registers))
        return;
    (void)(next == NULL ? cake__record_read(registers, on_synced, registers)
                        : cake__record_write(registers, next, on_synced, registers));
}

bool cake__record_needs_upgrade(const cake_registers_t *registers, char why[CAKE__RECORD_OBSTACLE_BYTES])
{
    return cake__record_lacks_feature(registers, CAKE__FEATURE_VOTERS, why);
}

/* The store remembers the versions of the replicas that are down. */
bool cake__record_lacks_feature(const cake_registers_t *registers, cake__feature_t feature,
                                char why[CAKE__RECORD_OBSTACLE_BYTES])
{
    const cake_node_t *node = registers->node;
    if (registers->options.store != NULL && cake__replicas_lack(registers->options.store, feature, why))
        return true;
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        if (cake__member_is_live(member) && !cake__node_understands(node, member->node_id, feature)) {
            snprintf(why, CAKE__RECORD_OBSTACLE_BYTES, "node %u does not support %s: upgrade that node",
                     member->node_id, cake__feature_text(feature));
            return true;
        }
    }
    return false;
}
