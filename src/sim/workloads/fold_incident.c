/* fold_incident.c stages a race between the compactions of two nodes after the random faults of the merging workload.
 * A compaction waits for a barrier that needs every replica, so random faults almost never let one node overtake
 * another and also hide the result from a third node.
 *
 *   1. The writer folds its share B into its share A, and every node receives the new A.
 *   2. The link between the writer and the reader is cut, which holds up the writer's next compaction.
 *   3. The deleter compacts the counter and deletes B. The reader is cut off before that delete arrives.
 *   4. The writer receives the delete, reaches the reader again, and compacts.
 *
 * The reader then has B and whatever the writer has made of A, and must still return the sum of all increments. */
#include "sim/workloads/groups.h"
#include "sim/workloads/kinds.h"
#include "store/documents/keyspace.h"
#include "store/replicas/features.h"

#define PLACE         0u    /* The counter is in the keyspace of this place, but has a key of its own. */
#define COMPACTION_MS 5000u /* A healthy cluster compacts a counter within this time. */
#define ACKED_MS      1500u /* By this time after a fold, the writer's barrier has only its last step left. */
#define OVERTAKE_MS   3000u
#define WATCH_MS      1500u

typedef struct incident {
    cake__trial_t *trial;
    cake__trial_node_t *writer, *deleter, *reader;
    int64_t sum; /* Every replica has acknowledged increments with this sum. */
} incident_t;

typedef struct watched {
    const cake__held_t *keyspace;
    uint64_t version;
} watched_t;

static cake_key_t counter_key(void)
{
    return cake_key_str("folded");
}

static uint64_t ns_after(const cake__trial_t *trial, uint64_t delay_ms)
{
    return cake__world_now_ns(trial->world) + delay_ms * CAKE_NS_PER_MS;
}

static bool has_changed(void *arg)
{
    const watched_t *watched = arg;
    return watched->keyspace->changed_version != watched->version;
}

/* Returns whether the counter's keyspace has changed on the node before the given time. */
static bool await_change(const cake__trial_node_t *node, uint64_t until_ns)
{
    const cake__held_t *keyspace = cake__keyspace_get(node->store, cake__slice_str(cake__kind_keyspace(PLACE)));
    if (keyspace == NULL)
        return false;
    watched_t watched = {keyspace, keyspace->changed_version};
    return cake__world_run_until(node->trial->world, has_changed, &watched, until_ns);
}

/* Each increment is a power of two, so a wrong value shows which increment was counted twice. */
static bool add(incident_t *incident, const cake__trial_node_t *node)
{
    const int64_t increment = incident->sum + 1;
    int64_t value;
    incident->sum += increment;
    return cake_counter_add(cake__kind_types(node, PLACE), counter_key(), increment, CAKE_ALL, &value) == 0;
}

static void set_link(const cake__trial_node_t *a, const cake__trial_node_t *b, bool is_cut)
{
    cake__world_cut_both(a->trial->world, cake__host_number(a->host), cake__host_number(b->host), is_cut);
}

/* A node compacts a counter if it adds a share to it after it has closed a handle. */
static bool start_compactions(incident_t *incident)
{
    cake__trial_node_t *writer = incident->writer, *deleter = incident->deleter;
    return cake__kinds_replace_handle(deleter, PLACE) && add(incident, writer) &&
           cake__kinds_replace_handle(writer, PLACE) && add(incident, writer) &&
           cake__kinds_replace_handle(writer, PLACE) && await_change(deleter, ns_after(incident->trial, COMPACTION_MS));
}

static void check_reader(const incident_t *incident)
{
    int64_t value = 0;
    const int err = cake_counter_get(cake__kind_types(incident->reader, PLACE), counter_key(), &value);
    if (err != 0 || value != incident->sum)
        cake__violation(incident->trial, "kinds",
                        "node %u read %lld (%s) from a counter that is being folded, but the increments add up to %lld",
                        incident->reader->id, (long long)value, err == 0 ? "ok" : cake_err_name(err),
                        (long long)incident->sum);
}

static void overtake_writer(const incident_t *incident)
{
    cake__trial_t *trial = incident->trial;
    cake__note(trial, "the link between nodes %u and %u is cut", incident->writer->id, incident->reader->id);
    trial->result->partitions++;
    set_link(incident->writer, incident->reader, true);
    if (!await_change(incident->deleter, ns_after(trial, OVERTAKE_MS)))
        return;
    cake__note(trial, "node %u is cut off, and then reaches only node %u", incident->reader->id, incident->writer->id);
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i] != incident->reader)
            set_link(trial->nodes[i], incident->reader, true);
    }
    (void)await_change(incident->writer, ns_after(trial, 0) + trial->plan.latency_max_ns);
    set_link(incident->writer, incident->reader, false);
    const uint64_t until_ns = ns_after(trial, WATCH_MS);
    while (!cake__has_failed(trial) && await_change(incident->reader, until_ns))
        check_reader(incident);
}

static cake__trial_node_t *node_at(const cake__trial_t *trial, uint64_t index)
{
    return trial->nodes[index % trial->node_count];
}

void cake__run_fold_incident(cake__trial_t *trial)
{
    if (!trial->plan.has_fold_incident || trial->node_count < 3 || cake__has_failed(trial) ||
        !cake__await_recovery(trial) || !cake__replicas_understand(trial->nodes[0]->store, CAKE__FEATURE_FORMAT_2))
        return;
    const uint64_t first = cake__below(trial, CAKE__TRIAL_DRAW_KINDS, trial->node_count);
    incident_t incident = {.trial = trial,
                           .writer = node_at(trial, first),
                           .deleter = node_at(trial, first + 1),
                           .reader = node_at(trial, first + 2)};
    cake__note(trial, "nodes %u and %u compact the same counter", incident.writer->id, incident.deleter->id);
    if (!start_compactions(&incident))
        return;
    const uint64_t acked_ns = ns_after(trial, ACKED_MS);
    if (!add(&incident, incident.deleter))
        return;
    (void)cake__world_run_until(trial->world, NULL, NULL, acked_ns);
    trial->calm_since_ns = cake__world_now_ns(trial->world);
    overtake_writer(&incident);
    cake__note(trial, "the network is healed");
    cake__world_heal(trial->world);
    trial->calm_since_ns = cake__world_now_ns(trial->world);
    if (cake__await_recovery(trial))
        check_reader(&incident);
}
