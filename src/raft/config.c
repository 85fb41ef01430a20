#include "raft/config.h"

#define NODE_BITS  16
#define SERIAL_MAX (UINT64_MAX >> (NODE_BITS + 1))

uint64_t cake__raft_serial_of(cake__raft_id_t id)
{
    return id >> NODE_BITS;
}

int cake__raft_config_find(const cake__raft_config_t *config, cake__raft_id_t id)
{
    for (int i = 0; i < config->count; i++) {
        if (config->members[i].id == id)
            return i;
    }
    return -1;
}

cake__raft_set_t cake__raft_config_select(const cake__raft_config_t *config, cake__raft_id_t id)
{
    const int position = cake__raft_config_find(config, id);
    return position < 0 ? 0 : cake__raft_bit((unsigned)position);
}

bool cake__raft_config_is_voter(const cake__raft_config_t *config, cake__raft_id_t id)
{
    return (cake__raft_config_select(config, id) & cake__raft_config_voters(config)) != 0;
}

bool cake__raft_config_has_removed(const cake__raft_config_t *config, cake__raft_id_t id)
{
    return cake__raft_serial_of(id) <= config->last_serial && cake__raft_config_find(config, id) < 0;
}

cake__raft_id_t cake__raft_config_add(cake__raft_config_t *config, uint16_t node_id, uint64_t storage)
{
    CAKE_ASSERT(config->count < CAKE__RAFT_MEMBERS_MAX);
    const cake__raft_id_t id = ++config->last_serial << NODE_BITS | node_id;
    config->members[config->count++] = (cake__raft_member_t){id, storage};
    return id;
}

void cake__raft_config_remove(cake__raft_config_t *config, cake__raft_set_t removed)
{
    cake__raft_config_t rest = {.last_serial = config->last_serial,
                                .preferred_node = config->preferred_node,
                                .is_deleted = config->is_deleted,
                                .replicas = config->replicas};
    for (unsigned i = 0; i < config->count; i++) {
        if (removed & cake__raft_bit(i))
            continue;
        if (config->old_voters & cake__raft_bit(i))
            rest.old_voters |= cake__raft_bit(rest.count);
        if (config->new_voters & cake__raft_bit(i))
            rest.new_voters |= cake__raft_bit(rest.count);
        rest.members[rest.count++] = config->members[i];
    }
    *config = rest;
}

static bool is_majority(cake__raft_set_t set, cake__raft_set_t voters)
{
    return 2 * __builtin_popcount(set & voters) > __builtin_popcount(voters);
}

bool cake__raft_config_is_quorum(const cake__raft_config_t *config, cake__raft_set_t set)
{
    return is_majority(set, config->old_voters) && is_majority(set, config->new_voters);
}

uint64_t cake__raft_config_quorum_value(const cake__raft_config_t *config, const uint64_t *values)
{
    uint64_t best = 0;
    for (unsigned i = 0; i < config->count; i++) {
        if (values[i] <= best)
            continue;
        cake__raft_set_t reached = 0;
        for (unsigned k = 0; k < config->count; k++)
            reached |= values[k] >= values[i] ? cake__raft_bit(k) : 0;
        if (cake__raft_config_is_quorum(config, reached))
            best = values[i];
    }
    return best;
}

bool cake__raft_config_is_valid(const cake__raft_config_t *config)
{
    if (config->count > CAKE__RAFT_MEMBERS_MAX || config->old_voters == 0 || config->new_voters == 0 ||
        cake__raft_config_voters(config) >> config->count != 0 || config->last_serial > SERIAL_MAX)
        return false;
    cake__raft_id_t previous = 0;
    for (unsigned i = 0; i < config->count; i++) {
        if (config->members[i].id <= previous)
            return false;
        previous = config->members[i].id;
    }
    return cake__raft_serial_of(previous) <= config->last_serial;
}

void cake__raft_config_encode(const cake__raft_config_t *config, cake__buf_t *out)
{
    cake__put_varint(out, config->last_serial);
    cake__put_u16(out, config->preferred_node);
    cake__put_u8(out, (uint8_t)(config->replicas << 1 | config->is_deleted)); /* Version 0.3.0 accepts only 0 and 1. */
    cake__put_u8(out, config->old_voters);
    cake__put_u8(out, config->new_voters);
    cake__put_u8(out, config->count);
    for (unsigned i = 0; i < config->count; i++) {
        cake__put_varint(out, config->members[i].id);
        cake__put_u64(out, config->members[i].storage);
    }
}

void cake__raft_config_decode(cake__reader_t *reader, cake__raft_config_t *out)
{
    *out = (cake__raft_config_t){.last_serial = cake__get_varint(reader)};
    out->preferred_node = cake__get_u16(reader);
    const uint8_t intents = cake__get_u8(reader);
    out->is_deleted = (intents & 1) != 0;
    out->replicas = intents >> 1;
    out->old_voters = cake__get_u8(reader);
    out->new_voters = cake__get_u8(reader);
    const unsigned count = cake__get_u8(reader);
    for (; out->count < count && out->count < CAKE__RAFT_MEMBERS_MAX; out->count++) {
        out->members[out->count].id = cake__get_varint(reader);
        out->members[out->count].storage = cake__get_u64(reader);
    }
    if (out->count != count || out->replicas >= CAKE__RAFT_MEMBERS_MAX || !cake__raft_config_is_valid(out))
        reader->err = CAKE_EPARSE;
}
