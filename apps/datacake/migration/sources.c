#include "migration/sources.h"

#include "common/clock.h"

#include <datacake/redis.h>
#include <stdio.h>
#include <stdlib.h>

#define STABLE_MS         2000u
#define PROBE_MS          1000u /* A node that is silent for this long is skipped while other nodes can be asked. */
#define SHUTDOWN_POLL_MS  500u
#define FINISH_RESHARDING "wait until resharding has finished, or run \"redis-cli --cluster fix\""

static bool reject_sentinel(const redis_link_t *link)
{
    const char *primary = strstr(info_field(link->reply, "master0"), "address=");
    primary = primary == NULL ? "HOST:PORT" : primary + strlen("address=");
    return problem_set(link->problem, PROBLEM_FATAL,
                       "the source %s is a Sentinel, which has no keys; name the primary instead, as in redis://%.*s",
                       link->address->name, (int)strcspn(primary, ",\r"), primary);
}

/* Leaves the server's reply to INFO in the link. */
static bool server_connect(sources_t *sources, redis_link_t *link, const redis_address_t *address)
{
    if (!link_open(link, address, sources->problem) || !link_call(link, WORDS(WORD("INFO"))))
        return false;
    const unsigned long major = strtoul(info_field(link->reply, "redis_version"), NULL, 10);
    sources->is_old |= major < 7;
    if (*info_field(link->reply, "datacake_version") != 0)
        return problem_set(sources->problem, PROBLEM_FATAL,
                           "the source %s is a Datacake node; name the Redis server first, and the node with --redis",
                           address->name);
    if (*info_field(link->reply, "sentinel_masters") != 0)
        return reject_sentinel(link);
    return major >= 5 ||
           problem_set(sources->problem, PROBLEM_FATAL,
                       "the source %s is not Redis 5 or later; upgrade it, or use \"datacake import\"", address->name);
}

bool sources_connect(sources_t *sources, source_t *source)
{
    return server_connect(sources, &source->link, &source->address);
}

static bool connect_all(sources_t *sources)
{
    for (size_t i = 0; i < sources->count; i++)
        if (!sources_connect(sources, &sources->all[i]))
            return false;
    return true;
}

static void close_all(sources_t *sources)
{
    for (size_t i = 0; i < sources->count; i++) {
        replica_close(sources->all[i].replica);
        link_close(&sources->all[i].link);
        if (sources->all[i].decoder != NULL)
            redisReaderFree(sources->all[i].decoder);
    }
    free(sources->all);
    sources->all = NULL;
    sources->count = 0;
}

void sources_free(sources_t *sources)
{
    close_all(sources);
    free(sources->layout);
    free(sources->view);
}

/* ---- The layout of a cluster ------------------------------------------------------------------------------------- */

/* All nodes use the credentials and the TLS settings of the node that the user has named. */
static redis_address_t node_address(const sources_t *sources, const layout_node_t *node)
{
    redis_address_t address = sources->address;
    redis_address_set(&address, cake_slice_str(node->host), node->port);
    return address;
}

/* The atomic slot migration of Valkey opens no slot in CLUSTER NODES. Other servers reject this command. */
static bool view_add_atomic_moves(layout_t *view, redis_link_t *link)
{
    link_queue(link, WORDS(WORD("CLUSTER"), WORD("GETSLOTMIGRATIONS")));
    if (!link_next(link))
        return false;
    for (size_t i = 0; i < link->reply->elements; i++)
        view->has_open_slot |=
            !reply_is_among(reply_field(reply_at(link->reply, i), "state"), "success failed cancelled");
    return true;
}

/* Sets sources->view, and keeps link->reply. */
static bool view_read(sources_t *sources, redis_link_t *link, bool lists_atomic_moves)
{
    if (sources->view == NULL && (sources->view = malloc(sizeof(*sources->view))) == NULL)
        return problem_no_memory(sources->problem);
    redisReply *kept = link_take_reply(link);
    const bool is_read = link_call(link, WORDS(WORD("CLUSTER"), WORD("NODES"))) &&
                         layout_parse(reply_text(link->reply), link->address, sources->view, sources->problem) &&
                         (!lists_atomic_moves || view_add_atomic_moves(sources->view, link));
    freeReplyObject(link->reply);
    link->reply = kept;
    return is_read;
}

/* Connects to the server that the user has named, or else to any known node. The link refers to `address`. */
static bool connect_any(sources_t *sources, redis_link_t *link, redis_address_t *address, uint64_t silence_ms)
{
    const size_t known = sources->layout == NULL ? 0 : sources->layout->node_count;
    bool is_connected = false;
    for (size_t i = 0; !is_connected && i <= known; i++) {
        *address = i == 0 ? sources->address : node_address(sources, &sources->layout->nodes[i - 1]);
        address->silence_ms = silence_ms;
        is_connected = server_connect(sources, link, address);
    }
    address->silence_ms = sources->address.silence_ms;
    return is_connected;
}

/* Prefers a node that replies promptly. Sets *is_cluster if the server has sent a view. */
static bool view_find(sources_t *sources, bool *is_cluster)
{
    redis_address_t address;
    redis_link_t link = {0};
    bool is_found = (sources->layout != NULL && connect_any(sources, &link, &address, PROBE_MS)) ||
                    connect_any(sources, &link, &address, sources->address.silence_ms);
    *is_cluster = is_found && (sources->layout != NULL || *info_field(link.reply, "cluster_enabled") == '1');
    is_found = is_found && (!*is_cluster || view_read(sources, &link, false));
    link_close(&link);
    return is_found;
}

/* Returns NULL if the view equals the layout, and otherwise describes the difference. */
static const char *view_difference(const sources_t *sources)
{
    if (sources->view->has_open_slot)
        return "a slot of the source cluster is moving to another primary";
    return sources->view->digest == sources->layout->digest
               ? NULL
               : "the source cluster has moved slots, or a primary has failed over";
}

static bool view_check(const sources_t *sources)
{
    const char *difference = view_difference(sources);
    return difference == NULL || problem_set(sources->problem, PROBLEM_NEW_HISTORY, "%s", difference);
}

/* Every primary is asked, because only the two primaries of a move know of an open slot, and because a primary that is
 * cut off does not know that it has been replaced. */
bool sources_check_layout(sources_t *sources)
{
    for (size_t i = 0; i < sources->count && sources->layout != NULL; i++)
        if (!view_read(sources, &sources->all[i].link, false) || !view_check(sources))
            return false;
    return true;
}

/* The probe has its own view and problem, because the caller may be in the middle of view_read. */
bool sources_have_new_layout(sources_t *sources, const redis_address_t *silent)
{
    if (sources->layout == NULL || sources->layout->node_count == 0 || monotonic_ms() - sources->probed_ms < PROBE_MS)
        return false;
    redis_address_t address =
        node_address(sources, &sources->layout->nodes[sources->probes++ % sources->layout->node_count]);
    if (strcmp(address.name, silent->name) == 0)
        return false;
    problem_t ignored = {0};
    sources_t probe = {.problem = &ignored};
    redis_link_t link = {0};
    address.silence_ms = PROBE_MS;
    const bool is_new = link_open(&link, &address, &ignored) && view_read(&probe, &link, false) &&
                        probe.view->digest != sources->layout->digest;
    link_close(&link);
    free(probe.view);
    sources->probed_ms = monotonic_ms();
    return is_new;
}

static bool layout_adopt_view(sources_t *sources)
{
    layout_t *previous = sources->layout;
    if (previous != NULL && view_difference(sources) != NULL)
        sources->unstable_until_ms = monotonic_ms() + STABLE_MS;
    sources->layout = sources->view;
    sources->view = previous;
    return sources->layout->owned_slots == LAYOUT_SLOTS ||
           problem_set(sources->problem, PROBLEM_SOURCE_DOWN,
                       "only %u of the %u slots of the source cluster have an owner; " FINISH_RESHARDING,
                       sources->layout->owned_slots, LAYOUT_SLOTS);
}

/* A layout that has changed must then stay the same for STABLE_MS. Otherwise, each pause between two slots of a
 * resharding would make every primary fork for a snapshot. */
static bool layout_require_stable(sources_t *sources)
{
    for (size_t i = 0; i < sources->count; i++) {
        if (!view_read(sources, &sources->all[i].link, true))
            return false;
        if (view_difference(sources) != NULL)
            sources->unstable_until_ms = monotonic_ms() + STABLE_MS;
    }
    return monotonic_ms() >= sources->unstable_until_ms ||
           problem_set(sources->problem, PROBLEM_SOURCE_DOWN,
                       "the slots of the source cluster are moving or have just moved; " FINISH_RESHARDING);
}

/* ---- All servers ------------------------------------------------------------------------------------------------- */

bool sources_open(sources_t *sources)
{
    bool is_cluster = false;
    close_all(sources);
    sources->is_old = false;
    if (!view_find(sources, &is_cluster) || (is_cluster && !layout_adopt_view(sources)))
        return false;
    sources->all = calloc(is_cluster ? sources->layout->primary_count : 1, sizeof(*sources->all));
    if (sources->all == NULL)
        return problem_no_memory(sources->problem);
    if (!is_cluster)
        sources->all[sources->count++].address = sources->address;
    for (size_t i = 0; is_cluster && i < sources->layout->node_count; i++)
        if (sources->layout->nodes[i].has_slots)
            sources->all[sources->count++].address = node_address(sources, &sources->layout->nodes[i]);
    return connect_all(sources) && (!is_cluster || layout_require_stable(sources));
}

/* The stream stays open until the last write, so that it can resume after a restart. An operator can also abort the
 * shutdown. */
bool sources_check_shutdown(sources_t *sources)
{
    if (monotonic_ms() - sources->asked_ms < SHUTDOWN_POLL_MS)
        return true;
    for (source_t *source = sources->all; source < sources->all + sources->count; source++) {
        if (!link_call(&source->link, WORDS(WORD("INFO"))))
            return false;
        const redisReply *info = source->link.reply;
        const bool is_stopping = *info_field(info, "shutdown_in_milliseconds") != 0;
        const char *offset = info_field(info, "master_repl_offset");
        replica_leave_at(source->replica, is_stopping && *offset != 0 ? strtoull(offset, NULL, 10) : REPLICA_STAYS);
    }
    sources->asked_ms = monotonic_ms();
    return true;
}

/* A primary that has failed may never return, so another node has to report the failover. */
bool sources_reconnect(sources_t *sources)
{
    bool is_cluster = false;
    return (sources->layout == NULL || (view_find(sources, &is_cluster) && view_check(sources))) &&
           connect_all(sources);
}

bool sources_have_begun(const sources_t *sources)
{
    replica_status_t status = {0};
    if (sources->count > 0 && sources->all[0].replica != NULL)
        replica_wait(sources->all[0].replica, 0, &status);
    return *status.id != 0;
}

source_t *sources_owner(const sources_t *sources, cake_slice_t key)
{
    return &sources->all[sources->layout == NULL ? 0 : sources->layout->owners[cake_redis_slot(key)]];
}

uint64_t sources_time_ms(const sources_t *sources)
{
    uint64_t earliest_ms = UINT64_MAX;
    for (size_t i = 0; i < sources->count; i++)
        earliest_ms = sources->all[i].time_ms < earliest_ms ? sources->all[i].time_ms : earliest_ms;
    return earliest_ms;
}

uint64_t sources_synced_ms(const sources_t *sources)
{
    uint64_t earliest_ms = UINT64_MAX;
    for (size_t i = 0; i < sources->count; i++)
        earliest_ms = sources->all[i].synced_ms < earliest_ms ? sources->all[i].synced_ms : earliest_ms;
    return earliest_ms;
}
