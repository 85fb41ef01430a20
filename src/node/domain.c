/* domain.c implements domain.h. */
#include "node/domain.h"

#include <inttypes.h>
#include <stdio.h>

#define MACHINE_NAME "datacake.machine" /* A node publishes the 8 bytes of its machine's hash under this name. */
#define GROUPS_NAME  "datacake.groups"
#define MACHINE_TAG  '\2' /* The hash follows this byte as 16 hexadecimal digits and a zero byte. */

/* A node that has just started may not have named its machine yet, and must not attract replicas for that reason. */
static unsigned worst_overlap(cake__domain_t spare, cake__domain_t member)
{
    spare.machine = spare.machine != 0 ? spare.machine : member.machine;
    return cake__domain_overlap(spare, member);
}

int cake__domain_find_replaced(const cake__domain_t *members, size_t count, cake__domain_t spare)
{
    int replaced = -1, best_gain = 1;
    CAKE_ASSERT(count < CAKE__SAME_MACHINE);
    for (size_t i = 0; i < count; i++) {
        int gain = 0;
        for (size_t k = 0; k < count; k++) {
            if (k != i)
                gain += (int)cake__domain_overlap(members[i], members[k]) - (int)worst_overlap(spare, members[k]);
        }
        if (gain >= best_gain) {
            best_gain = gain;
            replaced = (int)i;
        }
    }
    return replaced;
}

/* ---- Gossip ------------------------------------------------------------------------------------------------------ */

uint64_t cake__machine_hash(const char *name)
{
    return name == NULL ? 0 : cake__hash_bytes(name, strlen(name));
}

int cake__node_name_machine(cake_node_t *node, const char *name)
{
    uint8_t value[8];
    cake__store_le(value, cake__machine_hash(name), sizeof value);
    const int err = name == NULL ? 0 : cake_node_publish(node, MACHINE_NAME, value, sizeof value);
    return err == CAKE_ENOSPC ? 0 : err; /* A program may have used all names, as earlier versions allowed. */
}

void cake__machine_put_tag(const char *name, cake__buf_t *announcement)
{
    char tag[CAKE__MACHINE_TAG_BYTES];
    if (name == NULL)
        return;
    (void)snprintf(tag, sizeof tag, "%c%016" PRIx64, MACHINE_TAG, cake__machine_hash(name));
    cake__put_bytes(announcement, tag, sizeof tag);
}

uint64_t cake__machine_read_tag(cake_slice_t announcement)
{
    uint64_t machine = 0;
    if (announcement.len <= CAKE__MACHINE_TAG_BYTES)
        return 0;
    const uint8_t *tag = (const uint8_t *)announcement.data + announcement.len - 1 - CAKE__MACHINE_TAG_BYTES;
    for (size_t i = 1; i < CAKE__MACHINE_TAG_BYTES - 1; i++)
        machine = machine << 4 | ((tag[i] + (tag[i] > '9' ? 9u : 0u)) & 15u);
    return *tag == MACHINE_TAG ? machine : 0;
}

cake__domain_t cake__node_domain(const cake_node_t *node, uint16_t node_id)
{
    cake__gossip_member_t member;
    cake_slice_t value;
    if (!cake__gossip_find_member(node->gossip, node_id, &member))
        return (cake__domain_t){0};
    cake__domain_t domain = {.data_center = cake__hash_bytes(member.data_center, strlen(member.data_center))};
    if (cake__gossip_get_key(&member, cake__slice_str(CAKE__NODE_KEY_PREFIX MACHINE_NAME), &value) && value.len == 8)
        domain.machine = cake__load_le(value.data, value.len);
    else if (cake__gossip_get_key(&member, cake__slice_str(CAKE__NODE_KEY_PREFIX GROUPS_NAME), &value))
        domain.machine = cake__machine_read_tag(value);
    return domain;
}
