/* import_clock.c lets a migration stop the clock of the consistent databases, with CONFIG SET import-clock-ms.
 *
 * A migration replays the commands of another server after a delay. Suppose that a key expires at 12:00:00, that the
 * other server extends its TTL at 11:59:59, and that this command arrives at 12:00:05. By the wall clock, the key would
 * be gone. The migration therefore keeps the clock at a time up to which it has replayed all commands.
 *
 * The setting has a lease, so that keys expire again if the migration is killed. Its record holds the time of the
 * clock and the end of the lease, in 8 bytes each. */
#include "resp/modes/consistent/leader/runner.h"

#define CLOCK_RECORD "import-clock"
#define CLOCK_BYTES  16u
#define LEASE_MS     30000u

void cake__import_clock_store(cake__runner_t *runner, uint64_t clock_ms)
{
    uint8_t value[CLOCK_BYTES];
    cake__store_le(value, clock_ms, 8);
    cake__store_le(value + 8, clock_ms == 0 ? 0 : runner->wall_ms + LEASE_MS, 8);
    cake__raw_put(&runner->context.txn, cake__slice_str(CLOCK_RECORD), cake__slice(value, sizeof value));
}

uint64_t cake__import_clock_now(const cake__dataset_t *dataset, uint64_t wall_ms)
{
    const cake__object_t *record = cake__dataset_find(dataset, CAKE__DATASET_META, cake__slice_str(CLOCK_RECORD));
    const cake_slice_t value = record == NULL ? cake__slice(NULL, 0) : cake__object_string(record);
    if (value.len != CLOCK_BYTES || cake__load_le((const uint8_t *)value.data + 8, 8) <= wall_ms)
        return wall_ms;
    return cake__min_u64(cake__load_le(value.data, 8), wall_ms);
}
