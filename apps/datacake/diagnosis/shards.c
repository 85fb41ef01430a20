/* shards.c checks the local node's description of the shards (server/admin/shards.h). The checks of the
 * groups report a shard without a leader. */
#include "diagnosis/checks.h"

#define OLD_LOCK_MS        10000
#define RECENT_STOP_MS     3600000
#define IMBALANCE_FACTOR   2
#define IMBALANCE_MIN_SIZE (64 << 20) /* The sizes of smaller shards differ by chance, and do no harm. */

static node_set_t replicas_of(const json_t *shard)
{
    const json_t *replicas = json_object_get(shard, "replicas");
    node_set_t nodes = {0};
    for (size_t i = 0; i < json_array_size(replicas); i++)
        node_set_add(&nodes, (uint16_t)json_integer_value(json_array_get(replicas, i)));
    return nodes;
}

static void check_shard(const json_t *shard, findings_t *findings)
{
    const json_t *move = json_object_get(shard, "move");
    const long long number = number_of(shard, "number");
    const node_set_t nodes = replicas_of(shard);
    if (json_object_get(move, "blocked_by") != NULL)
        findings_add(findings, "shard_move_blocked", SEVERITY_WARNING, nodes,
                     "Shard %lld cannot move buckets to shard %lld, because %s.\n"
                     "The move continues when the cause is gone. To see the target's nodes, run: datacake shards",
                     number, number_of(move, "target"), text_of(move, "blocked_by"));
    if (number_of(shard, "oldest_lock_ms") > OLD_LOCK_MS)
        findings_add(findings, "shard_lock_old", SEVERITY_WARNING, nodes,
                     "A transaction has locked keys of shard %lld for %s, and commands on those keys wait.\n"
                     "The lock ends when the shard that decides the transaction responds. To find a shard without a "
                     "leader, run: datacake shards",
                     number, phrase_count(number_of(shard, "oldest_lock_ms") / 1000, "second").text);
}

/* The home group is left out, because it has the unsharded databases. */
static void check_sizes(const json_t *shards, findings_t *findings)
{
    const json_t *largest = NULL, *shard;
    long long total = 0, count = 0;
    size_t i;
    json_array_foreach(shards, i, shard)
    {
        if (number_of(shard, "number") == 0 || number_of(shard, "leader") == 0)
            continue;
        largest = number_of(shard, "bytes") > number_of(largest, "bytes") ? shard : largest;
        total += number_of(shard, "bytes");
        count++;
    }
    const long long bytes = number_of(largest, "bytes");
    if (count > 0 && bytes > IMBALANCE_MIN_SIZE && bytes > IMBALANCE_FACTOR * (total / count))
        findings_add(
            findings, "shards_imbalanced", SEVERITY_WARNING, replicas_of(largest),
            "Shard %lld has %s, but the shards have %s on average.\n"
            "Look for a large key, or for many keys with the same hash tag, and split that data over more keys "
            "or tags.",
            number_of(largest, "number"), phrase_bytes(bytes).text, phrase_bytes(total / count).text);
}

static void check_stops(const survey_node_t *node, findings_t *findings)
{
    const json_t *stops = json_object_get(survey_section(node, "redis"), "exclusive_runs"), *stop;
    node_set_t nodes = {0};
    size_t i;
    node_set_add(&nodes, node->member.node_id);
    json_array_foreach(stops, i, stop)
    {
        if (number_of(stop, "age_ms") < RECENT_STOP_MS)
            findings_add(findings, "script_stops_shards", SEVERITY_ADVICE, nodes,
                         "The script %s has had %s through node %u, which stopped all shards for %lld ms in total.\n"
                         "Such a script needs many replies of other shards one after another. Divide its work, or "
                         "give its keys the same hash tag.",
                         text_of(stop, "script"), phrase_count(number_of(stop, "runs"), "exclusive run").text,
                         node->member.node_id, number_of(stop, "duration_ms"));
    }
}

void check_shards(const survey_t *survey, findings_t *findings)
{
    const json_t *layout = survey_section(survey->local, "shards"), *shards = json_object_get(layout, "shards");
    const long long misplaced = number_of(layout, "misplaced_buckets");
    for (size_t i = 0; i < json_array_size(shards); i++)
        check_shard(json_array_get(shards, i), findings);
    SURVEY_FOR_EACH(node, survey)
    check_stops(node, findings);
    if (misplaced == 0)
        check_sizes(shards, findings);
    if (is_so(layout, "paused") && misplaced == 0)
        findings_add(findings, "shard_moves_paused", SEVERITY_ADVICE, (node_set_t){0},
                     "The moves of shards are paused.\n"
                     "To let the data follow the nodes again, run: datacake shards --resume");
    else if (is_so(layout, "paused"))
        findings_add(findings, "shard_moves_paused", SEVERITY_WARNING, (node_set_t){0},
                     "The moves between shards are paused, with %s waiting to move.\n"
                     "To let the buckets follow the nodes again, run: datacake shards --resume",
                     phrase_count(misplaced, "bucket").text);
}
