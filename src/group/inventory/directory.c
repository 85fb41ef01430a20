/* directory.c maps names to groups. A register under the group's name holds its descriptor. The register changes only
 * by compare-and-set, so nodes that create a group concurrently agree on its ID and first members.
 *
 * A deletion has three steps, and survives a crash between any two of them:
 *
 *   1. The group commits a configuration that is marked as deleted. No leader serves a request after that entry.
 *   2. The leader replaces the descriptor with a tombstone, which has the next incarnation. The name is now free.
 *   3. A node that reads a later incarnation discards the group, and notifies its peers.
 *
 * The registers may have lost data, so a missing register proves neither a deletion nor a free name (inventory.h). */
#include "group/inventory/directory.h"

#include "group/inventory/inventory.h"
#include "group/placement/placement.h"
#include "group/replica.h"
#include "register/registers.h"

#define WARNING_MS   5000u
#define OPENING_MS   3000u /* A member that is opening its groups can host a replica within this time. */
#define RECHECKS_MAX 64u   /* A recheck does not start while this many calls to the registers are running. */

/* A write that outlasted a rescue of the registers could give the name a second descriptor. */
static void call_register(cake_group_t *group, cake_register_request_t request, cake_register_fn fn)
{
    cake_groups_t *groups = group->groups;
    const cake__register_extras_t extras = {.ends_with_rescue = request.verb == CAKE_REGISTER_PUT};
    request.size = sizeof request;
    request.keyspace = CAKE__GROUPS;
    request.key = cake_key_str(group->name);
    if (groups->phase != CAKE__GROUPS_RUNNING ||
        cake__register_start(groups->options.registers, &request, extras, fn, group) != 0)
        return;
    group->lookup = CAKE__LOOKUP_RUNNING;
    groups->lookup_count++;
    groups->pending++;
}

/* Returns whether the result of the call is still useful. */
static bool finish_register_call(cake_group_t *group)
{
    cake_groups_t *groups = group->groups;
    const bool is_current = group->lookup == CAKE__LOOKUP_RUNNING && groups->phase < CAKE__GROUPS_CLOSING;
    group->lookup = CAKE__LOOKUP_IDLE;
    groups->now_ns = cake__now_ns(groups->env);
    groups->lookup_count--;
    groups->pending--;
    cake__group_touch(group);
    return is_current;
}

/* A caller sees only CAKE_ENOTENOUGHNODES, so the log gives the cause. Delays just after the start are normal. */
static void explain_delay(const cake_group_t *group, const char *cause)
{
    cake_groups_t *groups = group->groups;
    if (groups->now_ns < cake__max_u64(groups->warning_ns, groups->start_ns + WARNING_MS * CAKE_NS_PER_MS))
        return;
    groups->warning_ns = cake__groups_after_ms(groups, WARNING_MS);
    cake__log(groups->node->log, CAKE_LOG_WARN, "cannot find or create group \"%s\" yet: %s", group->name, cause);
}

static void on_written(const cake_register_result_t *result, void *arg)
{
    cake_group_t *group = arg;
    if (finish_register_call(group) && (result->err == 0 || result->err == CAKE_ECONFLICT)) {
        if (result->err == 0 && group->id == 0) {
            group->client.generation = 1; /* A new group has no session that this run would have to ask about. */
            group->has_no_rival = true;
        }
        cake__group_look_up(group);
    }
    if (group->lookup == CAKE__LOOKUP_IDLE)
        cake__inventory_on_lookup(group, false);
}

static void write_descriptor(cake_group_t *group, const cake__group_descriptor_t *descriptor, uint64_t version)
{
    cake__buf_t value = {.alloc = group->groups->alloc};
    cake__group_descriptor_encode(descriptor, &value);
    const cake_register_request_t request = {.verb = CAKE_REGISTER_PUT,
                                             .condition = CAKE_REGISTER_IF_VERSION,
                                             .expected = version,
                                             .value = cake__buf_slice(&value)};
    if (value.err == 0)
        call_register(group, request, on_written);
    cake__buf_free(&value);
}

/* The database may start on one node, because a cluster may have no other. It must not acknowledge writes on fewer
 * disks than its replica count merely because further members have not connected yet. */
static bool awaits_further_voters(cake_group_t *group, unsigned placed)
{
    const cake_node_t *node = group->groups->node;
    bool awaits = false;
    if (!cake__group_is_database(group) || placed >= group->replicas)
        return false;
    if (group->voters_ns == 0)
        group->voters_ns = cake__groups_after_ms(group->groups, OPENING_MS);
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        const cake__group_peer_t *peer = cake__group_peer_find(group->groups, member->node_id);
        if (!cake__member_is_live(member) || (peer != NULL && cake__group_peer_can_host(peer, group)))
            continue;
        const bool is_announced = peer != NULL && peer->is_announced;
        if (is_announced && !cake__group_peer_has_kind(peer, group->kind))
            continue;
        awaits |= group->groups->now_ns < group->voters_ns || (is_announced && !cake__group_peer_is_prompt(peer));
    }
    return awaits;
}

static void create_group(cake_group_t *group, uint64_t incarnation, uint64_t version)
{
    char why[CAKE__GROUP_OBSTACLE_BYTES];
    if (!cake__inventory_permits(group, incarnation)) {
        if (cake__group_obstacle(group, why))
            explain_delay(group, why);
        return;
    }
    cake__group_descriptor_t descriptor = {.incarnation = incarnation,
                                           .id = cake__draw_u64(group->groups->env) | 1,
                                           .name = cake__slice_str(group->name),
                                           .kind = cake__slice_str(group->kind),
                                           .replicas = group->opened_replicas};
    group->replicas = group->opened_replicas;
    if (!cake__group_place(group, descriptor.id, &descriptor.config))
        explain_delay(group, "fewer than min_replicas nodes are up and have its kind of state machine");
    else if (awaits_further_voters(group, descriptor.config.count))
        explain_delay(group, "a live node that could be one of its voters has not connected yet");
    else
        write_descriptor(group, &descriptor, version);
}

/* Only a replica with the deletion in its log notifies the peers, because the tombstone may be that of another group
 * with the same name. The byte in the notice distinguishes it from those of 0.3.0, which any node sends. */
static void finish_deletion(cake_group_t *group)
{
    const uint64_t id = group->id;
    const bool is_witness = group->replica != NULL && group->replica->raft.config.is_deleted;
    if (cake__group_discard(group) != 0 || !is_witness)
        return;
    CAKE__GROUP_PEERS_FOR_EACH(peer, group->groups)
    {
        cake__buf_t *body = cake__group_record_begin(peer, CAKE__GROUP_DELETED, id);
        if (body == NULL)
            continue;
        cake__put_u8(body, 1);
        cake__group_record_end(peer);
    }
}

void cake__group_on_deleted(cake_group_t *group, cake_slice_t body)
{
    if (body.len == 0 && cake__group_may_be_alive(group))
        cake__group_look_up(group);
    else
        (void)cake__group_discard(group);
}

static void confirm_group(cake_group_t *group)
{
    cake__group_set_naming(group, CAKE__NAMING_OWN);
    group->confirmed_ns = group->lookup_ns;
    if (cake__group_active(group) == NULL) /* The group may be waiting to invite this node again. */
        cake__group_announce(group);
    if (group->replica == NULL && group->client.calls != NULL && group->client.leader == 0)
        cake__group_doubt(group);
}

/* Compares a known group with its register, and returns false if the register needs a write. If the registers have
 * lost data, the name can belong to another group, whose descriptor only a census can declare obsolete. */
static bool check_group(cake_group_t *group, const cake__group_descriptor_t *stored, uint64_t version)
{
    const cake__group_descriptor_t own = cake__group_describe(group);
    const bool is_deleting = group->replica != NULL && cake__replica_is_deleted(group->replica);
    if (stored->incarnation > own.incarnation && cake__group_may_be_alive(group)) {
        cake__group_set_naming(group, CAKE__NAMING_LATER);
    } else if (stored->incarnation > own.incarnation || (is_deleting && stored->id != 0 && stored->id != own.id)) {
        finish_deletion(group);
    } else if (is_deleting) {
        write_descriptor(group, &(cake__group_descriptor_t){.incarnation = own.incarnation + 1}, version);
        return false;
    } else if (stored->id == own.id) {
        confirm_group(group);
    } else if (stored->id == 0 || group->naming == CAKE__NAMING_RECLAIMED) {
        write_descriptor(group, &own, version);
        return false;
    } else {
        cake__group_set_naming(group,
                               stored->incarnation < own.incarnation ? CAKE__NAMING_EARLIER : CAKE__NAMING_RIVAL);
    }
    return true;
}

/* Returns false if the register needs a write. */
static bool use_register(cake_group_t *group, cake_slice_t value, uint64_t version)
{
    cake__group_descriptor_t stored = {.id = 0};
    cake_group_t *learned;
    if (version != 0 && !cake__group_descriptor_decode(value, &stored)) {
        if (group->id == 0)
            cake__group_client_fail(group, CAKE_ECONFLICT);
    } else if (group->id != 0) {
        return check_group(group, &stored, version);
    } else if (stored.id == 0) {
        if (cake__group_client_miss(group))
            create_group(group, stored.incarnation, version);
    } else if (cake__group_learn(group->groups, value, &learned) == 0) {
        learned->confirmed_ns = group->lookup_ns;
        group->voters_ns = 0;
    }
    return true;
}

static void on_read(const cake_register_result_t *result, void *arg)
{
    cake_group_t *group = arg;
    const bool is_current = finish_register_call(group);
    bool is_checked = false;
    if (is_current && (result->err == 0 || result->err == CAKE_ENOTFOUND))
        is_checked = use_register(group, cake_doc_value(result->doc), result->err == 0 ? result->version : 0);
    else if (is_current && group->id == 0)
        explain_delay(group, result->message);
    if (group->lookup == CAKE__LOOKUP_IDLE)
        cake__inventory_on_lookup(group, is_checked);
    cake_doc_free(result->doc);
}

void cake__group_look_up(cake_group_t *group)
{
    if (group->lookup != CAKE__LOOKUP_IDLE)
        return;
    group->lookup_ns = cake__now_ns(group->groups->env);
    call_register(group, (cake_register_request_t){.verb = CAKE_REGISTER_GET}, on_read);
}

void cake__group_recheck(cake_group_t *group)
{
    if (!cake__group_is_due(group, group->lookup_ns + CAKE__GROUP_RETRY_MS * CAKE_NS_PER_MS))
        return;
    if (group->groups->lookup_count < RECHECKS_MAX)
        cake__group_look_up(group);
    (void)cake__group_wake_after(group, CAKE__GROUP_RETRY_MS);
}

cake_slice_t cake__group_descriptor(const cake_group_t *group)
{
    return group == NULL || group->id == 0 ? cake__slice(NULL, 0)
                                           : cake__slice(group->descriptor, group->descriptor_len);
}

/* The descriptor may be outdated, but only as much as that of a process that has been paused for the same time. The
 * check against the register is repeated until it succeeds, and discards a group that has been deleted meanwhile. */
int cake__group_remember(cake_group_t *group, cake_slice_t descriptor)
{
    cake__group_descriptor_t decoded;
    cake_group_t *learned;
    if (group == NULL || group->id != 0 || !cake__group_descriptor_decode(descriptor, &decoded) || decoded.id == 0 ||
        !cake__slice_equal(decoded.name, cake__slice_str(group->name)))
        return 0;
    const int err = cake__group_learn(group->groups, descriptor, &learned);
    if (err == 0) {
        cake__inventory_check(learned);
        cake__group_touch(learned);
    }
    return err == CAKE_ENOMEM ? err : 0;
}

typedef struct {
    cake_group_t *group;
    cake__group_descriptor_t stored;
} deletion_check_t;

static int discard_if_deleted(void *arg)
{
    const deletion_check_t *check = arg;
    if (check->group->is_split ||
        (check->group->id != 0 && check->stored.incarnation <= cake__group_describe(check->group).incarnation))
        return 0;
    if (check->group->id != 0)
        finish_deletion(check->group);
    return CAKE_ENOTFOUND;
}

int cake__group_check_deletion(cake_group_t *group)
{
    deletion_check_t check = {.group = group};
    cake_doc_t *doc = NULL;
    int err = cake_register_get(group->groups->options.registers, CAKE__GROUPS, cake_key_str(group->name), &doc);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? 0 : err;
    if (cake__group_descriptor_decode(cake_doc_value(doc), &check.stored))
        err = cake__groups_run(group->groups, discard_if_deleted, &check);
    cake_doc_free(doc);
    return err;
}
