#include "resp/modes/consistent/leader/recent_versions.h"

#include "base/base.h"

#define AGE_SHARE 4u

void cake__recent_versions_reset(cake__recent_versions_t *recent, uint64_t now_ms)
{
    recent->periods[0].version = 0;
    recent->periods[0].last_ms = now_ms;
    recent->count = 1;
}

/* Afterward, the age grows by at least a quarter over any two periods, so that 64 bits allow fewer than 400 periods. */
static void merge_periods(cake__recent_versions_t *recent, uint64_t now_ms)
{
    size_t kept = 2;
    for (size_t i = kept; i < recent->count; i++) {
        const uint64_t last_ms = recent->periods[i].last_ms;
        if (last_ms - recent->periods[kept - 2].last_ms <= (now_ms - last_ms) / AGE_SHARE)
            recent->periods[kept - 1].last_ms = last_ms;
        else
            recent->periods[kept++] = recent->periods[i];
    }
    recent->count = kept;
    CAKE_ASSERT(recent->count < CAKE__RECENT_PERIODS);
}

void cake__recent_versions_note(cake__recent_versions_t *recent, uint64_t now_ms, uint64_t version)
{
    if (now_ms <= recent->periods[recent->count - 1].last_ms)
        return;
    if (recent->count == CAKE__RECENT_PERIODS)
        merge_periods(recent, now_ms);
    if (recent->periods[recent->count - 1].version != version)
        recent->periods[recent->count++].version = version;
    recent->periods[recent->count - 1].last_ms = now_ms;
}

uint64_t cake__recent_versions_find(const cake__recent_versions_t *recent, uint64_t time_ms)
{
    size_t at = recent->count;
    while (at > 0 && recent->periods[at - 1].last_ms > time_ms)
        at--;
    return at == recent->count ? UINT64_MAX : recent->periods[at].version;
}
