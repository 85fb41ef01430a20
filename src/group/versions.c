/* versions.c implements versions.h. */
#include "group/versions.h"

#include <inttypes.h>
#include <stdio.h>

/* In an announcement, this byte and a decimal version follow the name of a kind. No name has a control character. */
#define VERSION_TAG '\1'

bool cake__versions_complete(cake_machine_t *kind)
{
    kind->version = cake__max_u64(kind->version, 1);
    if (kind->oldest_version == 0)
        kind->oldest_version = kind->version;
    return kind->oldest_version <= kind->version;
}

void cake__versions_announce(const cake_machine_t *kind, cake__buf_t *kinds)
{
    char tag[CAKE__VERSION_TAG_BYTES];
    if (kind->version > 1)
        cake__put_bytes(kinds, tag, (size_t)snprintf(tag, sizeof tag, "%c%" PRIu64, VERSION_TAG, kind->version) + 1);
}

/* Returns 0 if the peer is unknown or has not announced the kind. */
static uint64_t announced_version(const cake__group_peer_t *peer, const char *kind)
{
    const cake_slice_t kinds = peer == NULL ? cake__slice(NULL, 0) : cake__buf_slice(&peer->kinds);
    const char *text = kinds.data;
    for (size_t at = 0, len; at < kinds.len; at += len + 1) {
        len = strnlen(text + at, kinds.len - at);
        if (!cake__slice_equal(cake__slice(text + at, len), cake__slice_str(kind)))
            continue;
        uint64_t version = 0;
        at += len + 1;
        if (at >= kinds.len || text[at] != VERSION_TAG)
            return 1;
        while (++at < kinds.len && text[at] >= '0' && text[at] <= '9')
            version = version * 10 + (uint64_t)(text[at] - '0');
        return version;
    }
    return 0;
}

bool cake__versions_is_ahead(const cake__group_replica_t *replica)
{
    const cake_machine_t *kind = replica->machine.kind;
    if (kind == NULL || kind->oldest_version <= replica->version)
        return false;
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        const cake__group_peer_t *peer = cake__replica_peer(replica, replica->raft.config.members[i].id);
        const uint64_t version = peer != NULL && peer->is_up ? announced_version(peer, kind->kind) : 0;
        if (version != 0 && version < kind->oldest_version)
            return true;
    }
    return false;
}

static bool has_applied_earlier_terms(const cake__group_replica_t *replica)
{
    return cake__raft_log_contains(&replica->raft.log, replica->applied, replica->raft.hard.term);
}

/* A leader that raised the version before it had applied the earlier commands might then stop at one of them. Neither
 * its code nor the previous code could apply the whole log. A member that is down holds the version back only if the
 * leader still implements the group's version. */
uint64_t cake__versions_stamp(const cake__group_replica_t *replica)
{
    const cake_machine_t *kind = replica->machine.kind;
    if (kind->version <= replica->version)
        return replica->version;
    if (cake__versions_is_ahead(replica))
        return 0;
    if (!has_applied_earlier_terms(replica))
        return replica->version >= kind->oldest_version ? replica->version : 0;
    uint64_t lowest = kind->version;
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        const cake__group_peer_t *peer = cake__replica_peer(replica, replica->raft.config.members[i].id);
        lowest = cake__min_u64(lowest, announced_version(peer, kind->kind));
    }
    return cake__max_u64(lowest, cake__max_u64(replica->version, kind->oldest_version));
}

bool cake__versions_explain(const cake__group_replica_t *replica, char out[CAKE__VERSION_MISMATCH_BYTES])
{
    if (replica->failure != CAKE_EVERSION || replica->machine.missing_version == 0)
        return false;
    const uint64_t missing = replica->machine.missing_version, own = replica->machine.kind->version;
    if (missing > own)
        (void)snprintf(out, CAKE__VERSION_MISMATCH_BYTES,
                       "The replica has data of version %" PRIu64 ", but its state machine has version %" PRIu64
                       "; restart this node with version %" PRIu64 " of the state machine.",
                       missing, own, missing);
    else
        (void)snprintf(out, CAKE__VERSION_MISMATCH_BYTES,
                       "The log has commands of version %" PRIu64 ", but the state machine has version %" PRIu64
                       "; restart this node with code that still applies them (oldest_version %" PRIu64
                       "), and take a snapshot.",
                       missing, own, missing);
    return true;
}

/* A log keeps some entries that its snapshot covers. A new member may no longer implement their version. */
void cake__versions_advance(cake__group_replica_t *replica)
{
    cake__raft_t *raft = &replica->raft;
    if (replica->machine.kind == NULL || !cake__replica_leads(replica))
        return;
    const uint64_t wanted = cake__max_u64(replica->version, replica->machine.kind->oldest_version);
    for (uint64_t index = raft->log.base + 1; wanted > 1 && index <= raft->snapshot.index; index++) {
        cake__group_request_t request;
        uint64_t time_ms;
        if (!cake__group_entry_decode(cake__raft_log_at(&raft->log, index), &request, &time_ms))
            continue;
        if (request.version < wanted)
            cake__raft_log_compact(&raft->log, raft->snapshot.index);
        return;
    }
}
