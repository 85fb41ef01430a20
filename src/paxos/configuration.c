/* configuration.c: see paxos.h. */
#include "paxos/paxos.h"

bool cake__is_quorum(const cake__configuration_t *configuration, cake__voters_t some)
{
    return cake__is_majority(some, configuration->old) &&
           (configuration->new == 0 || cake__is_majority(some, configuration->new));
}

int cake__voter_find(const cake__configuration_t *configuration, uint16_t node_id, uint64_t storage)
{
    for (unsigned i = 0; i < configuration->count; i++)
        if (configuration->voters[i].node_id == node_id && configuration->voters[i].storage == storage)
            return (int)i;
    return -1;
}

cake__configuration_t cake__configuration_joint(const cake__configuration_t *from, const cake__voter_entry_t *wanted,
                                                unsigned count)
{
    CAKE_ASSERT(from->new == 0 && count > 0 && count <= CAKE__ACCEPTORS_MAX);
    cake__configuration_t joint = *from;
    joint.epoch++;
    for (unsigned i = 0; i < count; i++) {
        int at = cake__voter_find(&joint, wanted[i].node_id, wanted[i].storage);
        if (at < 0) {
            at = (int)joint.count++;
            joint.voters[at] = (cake__voter_entry_t){wanted[i].node_id, wanted[i].storage, joint.epoch};
        }
        joint.new |= 1u << at;
    }
    return joint;
}

cake__configuration_t cake__configuration_final(const cake__configuration_t *joint)
{
    CAKE_ASSERT(joint->new != 0);
    cake__configuration_t final = {.set = joint->set, .formed_ms = joint->formed_ms, .epoch = joint->epoch + 1};
    for (unsigned i = 0; i < joint->count; i++)
        if ((joint->new >> i & 1) != 0)
            final.voters[final.count++] = joint->voters[i];
    final.old = (1u << final.count) - 1;
    return final;
}

cake__configuration_t cake__configuration_reverted(const cake__configuration_t *joint)
{
    CAKE_ASSERT(joint->new != 0);
    cake__configuration_t backward = *joint;
    backward.new = joint->old;
    return cake__configuration_final(&backward);
}

void cake__put_configuration(cake__buf_t *out, const cake__configuration_t *configuration)
{
    cake__put_u64(out, configuration->set);
    if (configuration->set == 0)
        return;
    cake__put_u64(out, configuration->formed_ms);
    cake__put_u64(out, configuration->epoch);
    cake__put_u16(out, (uint16_t)configuration->old);
    cake__put_u16(out, (uint16_t)configuration->new);
    for (unsigned i = 0; i < configuration->count; i++) {
        cake__put_u16(out, configuration->voters[i].node_id);
        cake__put_u64(out, configuration->voters[i].storage);
        cake__put_u64(out, configuration->voters[i].since);
    }
}

void cake__get_configuration(cake__reader_t *reader, cake__configuration_t *out)
{
    *out = (cake__configuration_t){.set = cake__get_u64(reader)};
    if (out->set == 0)
        return;
    out->formed_ms = cake__get_u64(reader);
    out->epoch = cake__get_u64(reader);
    out->old = cake__get_u16(reader);
    out->new = cake__get_u16(reader);
    const cake__voters_t all = cake__all_voters(out);
    bool is_sound = out->epoch != 0 && out->old != 0 && (all & (all + 1)) == 0 &&
                    (unsigned)__builtin_popcount(out->old) <= CAKE__ACCEPTORS_MAX &&
                    (unsigned)__builtin_popcount(out->new) <= CAKE__ACCEPTORS_MAX;
    while (is_sound && all >> out->count != 0) {
        cake__voter_entry_t voter = {.node_id = cake__get_u16(reader)};
        voter.storage = cake__get_u64(reader);
        voter.since = cake__get_u64(reader);
        is_sound = voter.node_id != 0 && voter.since != 0 && cake__voter_find(out, voter.node_id, voter.storage) < 0;
        out->voters[out->count++] = voter;
    }
    if (!is_sound || reader->err != 0) {
        reader->err = CAKE_EPARSE;
        *out = (cake__configuration_t){0};
    }
}
