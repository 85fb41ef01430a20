#include "conversion/room.h"

#include "common/json_fields.h"
#include "diagnosis/findings.h"

#include <stdlib.h>

#define KEY_OVERHEAD_BYTES 64u
#define RESERVED_PART      8u /* An eighth of the free memory stays for the log, the snapshots and the clients. */

bool read_max_memory(port_t *port, uint64_t *max_bytes)
{
    port_queue(port, WORDS(WORD("INFO"), WORD("memory")));
    redisReply *replies = port_run(port);
    if (replies == NULL)
        return false;
    *max_bytes = strtoull(info_field(reply_at(replies, 0), "maxmemory"), NULL, 10);
    freeReplyObject(replies);
    return true;
}

/* Any node can receive a replica during the copy, so every node counts. */
static bool note_node(room_t *room, const survey_node_t *node, problem_t *problem)
{
    const json_t *resources = survey_section(node, "resources");
    const uint64_t limit = (uint64_t)number_of(resources, "memory_limit_bytes");
    const uint64_t used = (uint64_t)number_of(resources, "memory_bytes");
    if (limit == 0)
        return problem_set(problem, PROBLEM_FATAL,
                           "node %u does not report its memory; repeat the command, or limit the keys with: datacake "
                           "config set maxmemory SIZE",
                           node->member.node_id);
    const uint64_t free_bytes = limit > used ? limit - used : 0, bytes = free_bytes - free_bytes / RESERVED_PART;
    if (bytes < room->bytes)
        *room = (room_t){.bytes = bytes, .node_id = node->member.node_id};
    return true;
}

bool room_measure(const conversion_host_t *host, port_t *port, room_t *out)
{
    uint64_t max_bytes = 0;
    survey_t survey;
    *out = (room_t){.bytes = UINT64_MAX};
    if (!read_max_memory(port, &max_bytes))
        return false;
    if (max_bytes != 0)
        return true;
    const int err = host->take_survey(host->arg, &survey);
    bool is_known =
        err == 0 || problem_set(port->problem, PROBLEM_FATAL, "cannot query the nodes: %s", cake_strerror(err));
    for (size_t i = 0; is_known && i < survey.count; i++)
        is_known = note_node(out, &survey.nodes[i], port->problem);
    survey_free(&survey);
    return is_known;
}

bool room_add_key(room_t *room, const stored_key_t *key, problem_t *problem)
{
    room->used_bytes += KEY_OVERHEAD_BYTES + key->name.len + key->bytes;
    return room->used_bytes <= room->bytes ||
           problem_set(problem, PROBLEM_FATAL,
                       "a consistent database keeps its keys in memory, and the keys need more than the %s that node "
                       "%u has left; add memory, or choose the limit with: datacake config set maxmemory SIZE",
                       phrase_bytes((long long)room->bytes).text, room->node_id);
}
