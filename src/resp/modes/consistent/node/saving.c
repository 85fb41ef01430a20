#include "resp/modes/consistent/node/saving.h"

static uint64_t read_request(const cake__dataset_t *dataset)
{
    const cake_slice_t value = cake__record_value(dataset, cake__slice_str(CAKE__SNAPSHOT_RECORD));
    return value.len == 8 ? cake__load_le(value.data, 8) : 0;
}

/* The runner keeps the sample, because the leader sends it to the other nodes. */
void cake__saving_tick(cake__consistent_t *consistent)
{
    cake__dataset_status_t *local = &consistent->home.runner->status;
    cake__snapshot_report_t report;
    if (consistent->home.executor.is_busy || !cake__executor_report_snapshots(&consistent->home.executor, &report))
        return;
    local->snapshot_request = read_request(cake__executor_state(&consistent->home.executor));
    local->snapshots = (cake__snapshot_status_t){
        .number = report.number,
        .stored_ms = report.stored_ms != 0 ? report.stored_ms : consistent->context->runtime.started_ms,
        .save_count = report.save_count,
        .last_save_ms = report.last_save_ms,
        .saving_ms = report.saving_ms,
        .is_saving = report.is_saving,
        .has_failed = report.has_failed};
    consistent->status.snapshot_request = local->snapshot_request;
    consistent->status.snapshots = local->snapshots;
    cake__executor_request_snapshot(&consistent->home.executor, local->snapshot_request);
}

void cake__saving_follow(cake__shard_t *shard, const cake__dataset_t *dataset)
{
    const uint64_t request = read_request(dataset);
    cake__snapshot_report_t report;
    if (request != shard->snapshot_request)
        shard->snapshot_number = shard->noted;
    shard->snapshot_request = request;
    if (cake__executor_report_snapshots(&shard->executor, &report)) {
        shard->owes_snapshot = report.number < shard->snapshot_number && !report.has_failed;
        shard->has_failed_snapshot = report.has_failed;
    }
    cake__executor_request_snapshot(&shard->executor, shard->snapshot_number);
}

/* A node without a replica reports what the leader has last sent. */
static const cake__snapshot_status_t *reported_snapshots(const cake__consistent_t *consistent)
{
    const bool has_replica = cake__executor_quorum(&consistent->home.executor) != 0;
    return has_replica ? &consistent->home.runner->status.snapshots : &consistent->status.snapshots;
}

uint64_t cake__saving_last_time(const cake__consistent_t *consistent)
{
    const uint64_t stored_ms = reported_snapshots(consistent)->stored_ms;
    return (stored_ms != 0 ? stored_ms : consistent->context->runtime.started_ms) / 1000;
}

static bool is_any_local_shard(const cake__consistent_t *consistent, bool (*matches)(const cake__shard_t *shard))
{
    if (consistent->dbs == 0)
        return false;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (shard->number != CAKE__HOME && cake__executor_quorum(&shard->executor) != 0 && matches(shard))
            return true;
    }
    return false;
}

static bool lacks_request(const cake__shard_t *shard)
{
    return shard->snapshot_request < shard->consistent->status.snapshot_request;
}

/* A shard without a leader cannot receive the request. Its save counts as failed until then, so that no client waits
 * forever. */
static bool has_shard_failed(const cake__shard_t *shard)
{
    return shard->has_failed_snapshot || (lacks_request(shard) && !cake__shard_is_ready(shard));
}

static bool is_shard_saving(const cake__shard_t *shard)
{
    return (shard->owes_snapshot || lacks_request(shard)) && !has_shard_failed(shard);
}

bool cake__saving_has_failed(const cake__consistent_t *consistent)
{
    return reported_snapshots(consistent)->has_failed != 0 || is_any_local_shard(consistent, has_shard_failed);
}

static bool owes_snapshot(const cake__snapshot_status_t *snapshots, uint64_t request)
{
    return snapshots->number < request && snapshots->has_failed == 0;
}

static void put_duration(cake__buf_t *text, const char *name, bool is_known, uint64_t ms)
{
    cake__put_text(text, "%s:%lld\r\n", name, is_known ? (long long)(ms / 1000) : -1);
}

/* INFO has just fetched the status from the leader, so the request is known even if the local replica lags. The save
 * also waits for the leader's snapshot, because the count of changes is the leader's. */
void cake__saving_put_info(const cake__consistent_t *consistent, cake__buf_t *text)
{
    const cake__dataset_status_t *status = &consistent->status;
    const cake__snapshot_status_t *snapshots = reported_snapshots(consistent);
    const bool is_in_progress = snapshots->is_saving != 0 || owes_snapshot(snapshots, status->snapshot_request) ||
                                owes_snapshot(&status->snapshots, status->snapshot_request) ||
                                is_any_local_shard(consistent, is_shard_saving);
    if (consistent->dbs != 0)
        cake__info_put(text, "rdb_changes_since_last_save", status->changes);
    cake__info_put(text, "rdb_bgsave_in_progress", is_in_progress);
    cake__info_put(text, "rdb_last_save_time", cake__saving_last_time(consistent));
    put_duration(text, "rdb_last_bgsave_time_sec", snapshots->save_count > 0, snapshots->last_save_ms);
    put_duration(text, "rdb_current_bgsave_time_sec", is_in_progress, snapshots->saving_ms);
    cake__info_put(text, "rdb_saves", snapshots->save_count);
}
