/* recent_versions.h remembers which version a shard's dataset has had at each recent time. An older time is resolved
 * more coarsely, by up to a quarter of its age, and then gives an earlier version. */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_RECENT_VERSIONS_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_RECENT_VERSIONS_H

#include <stddef.h>
#include <stdint.h>

#define CAKE__RECENT_PERIODS 512u

typedef struct cake__recent_versions {
    struct {
        uint64_t version; /* The dataset had this version when the period began. */
        uint64_t last_ms;
    } periods[CAKE__RECENT_PERIODS];
    size_t count;
} cake__recent_versions_t;

/* Notes that any key may have changed until this time. */
void cake__recent_versions_reset(cake__recent_versions_t *recent, uint64_t now_ms);
/* Notes that the changes after this version happen at this time. */
void cake__recent_versions_note(cake__recent_versions_t *recent, uint64_t now_ms, uint64_t version);
/* Returns a version below those of all changes after this time, or UINT64_MAX if that time is not over yet. */
uint64_t cake__recent_versions_find(const cake__recent_versions_t *recent, uint64_t time_ms);

#endif
