/* paxos-schedule: random schedules, directed ones, then the small cases. See world.h.
 *
 *   CAKE_PAXOS_SEEDS=N   only schedules, and so many     CAKE_PAXOS_SEED=N   only this one, which is printed
 *   CAKE_PAXOS_CASE=N    only this small case            CAKE_PAXOS_DIRECTED=N   likewise, of directed.c
 *
 * ctest: no-tsan: it has one thread */
#include "paxos/model/world.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define DEFAULT_SEEDS (20000u / CAKE_TEST_PART)

static bool schedules_hold(uint64_t first, uint64_t count)
{
    totals_t totals = {0};
    for (uint64_t seed = first; seed < first + count; seed++) {
        const char *broken = run_schedule(seed, &totals);
        if (broken != NULL) {
            printf("seed %" PRIu64 ": %s\n", seed, broken);
            return false;
        }
    }
    printf("%" PRIu64 " schedules: %" PRIu64 " of %" PRIu64 " operations answered, %" PRIu64
           " changes of the acceptors, %" PRIu64 " of them reverted; %" PRIu64 " collected a row, in %" PRIu64
           " others the history lost marks\n",
           count, totals.answered, totals.ops, totals.changes, totals.reverts, totals.collected, totals.overflowed);
    return count < 1000 || (2 * totals.answered > totals.ops && totals.changes > totals.reverts && totals.reverts > 0 &&
                            totals.collected > 0 && totals.overflowed > 0);
}

static bool directed_holds(unsigned number)
{
    const char *broken = run_directed(number);
    if (broken != NULL)
        printf("directed schedule %u: %s\n", number, broken);
    return broken == NULL;
}

static bool case_holds(unsigned number)
{
    totals_t totals = {0};
    const char *broken = explore(number, &totals);
    printf("case %u, %s: %" PRIu64 " states, %s\n", number, case_name(number), totals.states,
           broken != NULL ? broken : "all is well");
    return broken == NULL;
}

int main(void)
{
    const char *seed = getenv("CAKE_PAXOS_SEED"), *seeds = getenv("CAKE_PAXOS_SEEDS"), *one = getenv("CAKE_PAXOS_CASE");
    const char *directed = getenv("CAKE_PAXOS_DIRECTED");
    is_traced = seed != NULL || directed != NULL;
    if (directed != NULL)
        return !directed_holds((unsigned)strtoul(directed, NULL, 10) % directed_count);
    if (seed != NULL)
        return !schedules_hold(strtoull(seed, NULL, 10), 1);
    if (seeds != NULL)
        return !schedules_hold(1, strtoull(seeds, NULL, 10));
    if (one != NULL) {
        const unsigned number = (unsigned)strtoul(one, NULL, 10);
        return case_name(number) == NULL ? 2 : !case_holds(number);
    }
    bool holds = schedules_hold(1, DEFAULT_SEEDS);
    for (unsigned i = 0; holds && i < directed_count; i++)
        holds = directed_holds(i);
    for (unsigned i = 0; holds && case_name(i) != NULL; i += CAKE_TEST_PART)
        holds = case_holds(i);
    return !holds;
}
