/* usage_report.c tells the leader which keys a follower has read, because the leader evicts keys, and reports their
 * idle times and the hit rate. The body of a CAKE__ITEM_USAGE is:
 *
 *      u64 hits | u64 misses | for each key: u8 database | string key
 *
 * Idle times have whole seconds, so a follower lists a key once per second, unless the eviction policy counts uses. */
#include "resp/modes/consistent/leader/runner.h"

void cake__usage_report_note(cake__runner_t *runner, cake_slice_t key, const cake__object_t *object)
{
    cake__buf_t *report = &runner->usage_report;
    if (report->len == 0) {
        cake__put_u64(report, 0);
        cake__put_u64(report, 0);
    }
    if (report->err != 0) {
        cake__buf_free(report);
        return;
    }
    uint8_t *counter = report->data + (object != NULL ? 0 : sizeof(uint64_t));
    cake__store_le(counter, cake__load_le(counter, sizeof(uint64_t)) + 1, sizeof(uint64_t));
    if (object == NULL || report->len >= CAKE__USAGE_REPORT_MAX ||
        (!runner->direct.counts_uses && cake__usage_idle_seconds(object, runner->context.txn.now_ms) == 0))
        return;
    const size_t len = report->len;
    cake__put_u8(report, (uint8_t)runner->direct.db);
    cake__put_string(report, key);
    if (cake__buf_keep(report, len) && runner->unused_keys_at == 0)
        runner->unused_keys_at = len;
}

/* A command such as EXISTS looks at its keys without using them. */
void cake__usage_report_end_command(cake__runner_t *runner)
{
    if (runner->unused_keys_at != 0 && runner->direct.used_key == NULL)
        runner->usage_report.len = cake__min_u64(runner->usage_report.len, runner->unused_keys_at);
    runner->unused_keys_at = 0;
}

void cake__usage_report_apply(cake__runner_t *runner, cake_slice_t body)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__stat_add(&runner->context.statistics.keyspace_hits, cake__get_u64(&reader));
    cake__stat_add(&runner->context.statistics.keyspace_misses, cake__get_u64(&reader));
    while (reader.err == 0 && cake__reader_left(&reader) > 0) {
        const unsigned db = cake__get_u8(&reader) % CAKE_REDIS_DBS_MAX;
        cake__object_t *object = cake__dataset_find(runner->direct.dataset, db, cake__get_string(&reader, SIZE_MAX));
        if (object != NULL)
            cake__direct_touch(&runner->context.txn, object);
        runner->work++;
    }
}
