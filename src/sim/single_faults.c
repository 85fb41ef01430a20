/* single_faults.c injects one fault at a time, with a healthy stretch before each fault.
 *
 *      HEALTHY --the stretch has passed--> DUE --a fault is injected--> FAULTY --all faults have ended--> HEALTHY
 *
 * Overlapping faults excuse most errors, and leave the clients few successes to check. In a healthy stretch, every
 * request must succeed. A fault that has a rate, such as a failed allocation, hits one node for a short time. */
#include "sim/chaos.h"
#include "sim/env/faults.h"

#define KINDS_MAX      24u
#define TICK_NS        (50 * CAKE_NS_PER_MS)
#define STRETCH_MIN_MS 2500u
#define STRETCH_MAX_MS 5500u
#define FIRST_MAX_MS   2000u /* The cluster has been healthy before the faults start, so the first one comes sooner. */
#define AIM_MAX_MS     1500u /* A workload has up to this much time to aim a fault that is due. */
#define BURST_MAX_MS   2000u
#define BURST_MEAN_MS  10000u /* This number is only the weight of a burst among the kinds. */

typedef enum phase { HEALTHY, DUE, FAULTY } phase_t;

typedef struct cake__single_faults {
    cake__trial_t *trial;
    cake__fault_kind_t kinds[KINDS_MAX];
    size_t kind_count;
    phase_t phase;
    uint64_t until_ns; /* The phase does not end before this time. */
    bool has_burst;    /* The fault is a burst, which ends at until_ns. */
    bool is_ticking;
} single_faults_t;

static uint64_t draw_below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_CHAOS, bound);
}

static void enter(single_faults_t *faults, phase_t phase, uint64_t duration_ms)
{
    faults->phase = phase;
    faults->until_ns = cake__world_now_ns(faults->trial->world) + duration_ms * CAKE_NS_PER_MS;
}

/* ---- Bursts of the faults that have a rate ----------------------------------------------------------------------- */

/* A healthy network also splits reads and duplicates datagrams. */
static cake__faults_t harmless_faults(const cake__plan_t *plan)
{
    return (cake__faults_t){.segment_rate = plan->net.segment_rate, .duplicate_rate = plan->net.duplicate_rate};
}

static bool has_network_faults(const cake__faults_t *net)
{
    const double streams = net->stall_rate + net->reset_rate + net->half_open_rate + net->black_hole_rate;
    return streams + net->connect_refuse_rate + net->loss_rate + net->reorder_rate > 0;
}

/* Returns the victim, or NULL if no node is suitable. */
static cake__trial_node_t *begin_burst(cake__trial_t *trial, cake__faults_t rates, const char *description)
{
    cake__trial_node_t *node = cake__any_node(trial, CAKE__IS_UP);
    if (node == NULL)
        return NULL;
    cake__note_of(node, CAKE__MARK_EVENT, "%s", description);
    rates.victim = cake__host_number(node->host);
    cake__world_set_faults(trial->world, &rates);
    trial->single_faults->has_burst = true;
    enter(trial->single_faults, FAULTY, 200 + draw_below(trial, BURST_MAX_MS));
    return node;
}

static void end_burst(single_faults_t *faults)
{
    cake__trial_t *trial = faults->trial;
    const cake__faults_t rates = harmless_faults(&trial->plan);
    faults->has_burst = false;
    cake__world_set_faults(trial->world, &rates);
    cake__world_heal(trial->world);
    for (uint32_t i = 0; i < trial->node_count; i++)
        trial->nodes[i]->disk.may_fail = false;
}

static void disturb_network(cake__trial_t *trial)
{
    cake__faults_t rates = trial->plan.net;
    rates.lane_stall_rate = rates.alloc_fail_rate = 0;
    (void)begin_burst(trial, rates, "its network is unreliable");
}

static void delay_links(cake__trial_t *trial)
{
    const cake__trial_node_t *node = begin_burst(trial, harmless_faults(&trial->plan), "its links are slow");
    const uint64_t delay_ns = (5 + draw_below(trial, 200)) * CAKE_NS_PER_MS;
    for (uint32_t i = 0; node != NULL && i < trial->node_count; i++) {
        const uint32_t own = cake__host_number(node->host), other = cake__host_number(trial->nodes[i]->host);
        cake__world_slow_link(trial->world, own, other, own != other ? delay_ns : 0);
        cake__world_slow_link(trial->world, other, own, own != other ? delay_ns : 0);
    }
}

static void stall_threads(cake__trial_t *trial)
{
    cake__faults_t rates = harmless_faults(&trial->plan);
    rates.lane_stall_rate = trial->plan.net.lane_stall_rate;
    rates.lane_stall_max_ns = trial->plan.net.lane_stall_max_ns;
    (void)begin_burst(trial, rates, "its threads stall");
}

static void fail_allocations(cake__trial_t *trial)
{
    cake__faults_t rates = harmless_faults(&trial->plan);
    rates.alloc_fail_rate = trial->plan.net.alloc_fail_rate;
    (void)begin_burst(trial, rates, "its allocations fail");
}

static void fail_disk(cake__trial_t *trial)
{
    cake__trial_node_t *node = begin_burst(trial, harmless_faults(&trial->plan), "its disk is unreliable");
    if (node != NULL)
        node->disk.may_fail = true;
}

/* ---- The schedule ------------------------------------------------------------------------------------------------ */

static uint64_t weight_of(const cake__fault_kind_t *kind)
{
    return 1 + 100000 / kind->mean_ms;
}

static void inject_any(single_faults_t *faults)
{
    uint64_t total = 0;
    for (size_t i = 0; i < faults->kind_count; i++)
        total += weight_of(&faults->kinds[i]);
    const cake__fault_kind_t *kind = faults->kinds;
    for (uint64_t rest = draw_below(faults->trial, total); rest >= weight_of(kind); kind++)
        rest -= weight_of(kind);
    kind->inject(faults->trial);
}

/* A wrong clock does not count, because it stays wrong beside the later faults. */
static bool has_fault(const cake__trial_t *trial)
{
    const uint64_t now_ns = cake__world_now_ns(trial->world), since_ns = now_ns - cake__min_u64(now_ns, TICK_NS);
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (node->state != CAKE__IS_UP || node->disk.is_full)
            return true;
    }
    return trial->impostor != NULL || cake__world_has_had_fault(trial->world, CAKE__FAULT_HOST, since_ns) ||
           cake__world_has_had_fault(trial->world, CAKE__FAULT_DISK, since_ns) ||
           cake__world_has_had_fault(trial->world, CAKE__FAULT_NETWORK, since_ns);
}

/* An injection may block while a node starts, so the next tick is scheduled first. */
static void on_tick(void *arg)
{
    single_faults_t *faults = arg;
    cake__trial_t *trial = faults->trial;
    const uint64_t now_ns = cake__world_now_ns(trial->world);
    faults->is_ticking = trial->is_chaotic && !cake__has_failed(trial);
    if (!faults->is_ticking)
        return;
    cake__world_at(trial->world, now_ns + TICK_NS, on_tick, faults);
    const bool has_passed = now_ns >= faults->until_ns;
    if (faults->phase == FAULTY && has_passed && faults->has_burst)
        end_burst(faults);
    else if (faults->phase == FAULTY && has_passed && !has_fault(trial))
        enter(faults, HEALTHY, STRETCH_MIN_MS + draw_below(trial, STRETCH_MAX_MS - STRETCH_MIN_MS));
    else if (faults->phase == HEALTHY && has_passed)
        enter(faults, DUE, draw_below(trial, AIM_MAX_MS));
    else if (faults->phase == DUE && has_passed && faults->kind_count > 0 && cake__claim_fault(trial))
        inject_any(faults);
}

static void add_kind(single_faults_t *faults, cake__fault_kind_t kind)
{
    CAKE_ASSERT(faults->kind_count < KINDS_MAX);
    if (kind.mean_ms != 0)
        faults->kinds[faults->kind_count++] = kind;
}

void cake__single_faults_start(cake__trial_t *trial, const cake__fault_kind_t *kinds, size_t count)
{
    const cake__plan_t *plan = &trial->plan;
    if (trial->single_faults == NULL)
        trial->single_faults = cake__sim_alloc(sizeof *trial->single_faults);
    single_faults_t *faults = trial->single_faults;
    *faults = (single_faults_t){.trial = trial, .is_ticking = faults->is_ticking};
    for (size_t i = 0; i < count; i++)
        add_kind(faults, kinds[i]);
    const bool has_delays = (plan->kinds & CAKE_SIM_DELAY) != 0;
    add_kind(faults, (cake__fault_kind_t){has_network_faults(&plan->net) ? BURST_MEAN_MS : 0, disturb_network});
    add_kind(faults, (cake__fault_kind_t){has_delays ? BURST_MEAN_MS : 0, delay_links});
    add_kind(faults, (cake__fault_kind_t){plan->net.lane_stall_rate > 0 ? BURST_MEAN_MS : 0, stall_threads});
    add_kind(faults, (cake__fault_kind_t){plan->net.alloc_fail_rate > 0 ? BURST_MEAN_MS : 0, fail_allocations});
    add_kind(faults, (cake__fault_kind_t){plan->write_error_rate > 0 ? BURST_MEAN_MS : 0, fail_disk});
    end_burst(faults);
    enter(faults, HEALTHY, draw_below(trial, FIRST_MAX_MS));
    if (!faults->is_ticking)
        on_tick(faults);
}

bool cake__is_fault_due(const cake__trial_t *trial)
{
    return trial->is_chaotic && (trial->single_faults == NULL || trial->single_faults->phase == DUE);
}

bool cake__claim_fault(cake__trial_t *trial)
{
    if (!cake__is_fault_due(trial))
        return false;
    if (trial->single_faults != NULL)
        enter(trial->single_faults, FAULTY, 0);
    return true;
}
