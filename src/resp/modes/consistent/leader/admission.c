/* admission.c is the mode of the runner's databases, which checks and counts each command before it runs. */
#include "resp/modes/consistent/leader/runner.h"

/* Counts the keys of a read command as hits or misses, before the command runs. */
static void count_lookups(const cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    cake__statistics_t *statistics = &runner->context.statistics;
    const cake__direct_t *direct = call->txn->direct;
    const cake__key_table_t *table = &direct->dataset->dbs[direct->db]->objects;
    if (call->command->keys[0].last == -1 && call->argc > 2 && cake__key_table_is_large(table))
        cake__key_table_prefetch(table, call->argv + 1, (size_t)cake__min_u64(call->argc - 1, CAKE__PREFETCHED_KEYS));
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;) {
        const cake__object_t *object = cake__dataset_find(direct->dataset, direct->db, call->argv[at]);
        const bool is_hit = object != NULL && !cake__has_expired(cake__object_expiry(object), call->txn->now_ms);
        if (runner->is_on_replica)
            cake__usage_report_note(runner, call->argv[at], is_hit ? object : NULL);
        else
            cake__stat_add(is_hit ? &statistics->keyspace_hits : &statistics->keyspace_misses, 1);
        if (is_hit && at == 1 && call->command->group == GROUP_STRING && !runner->shard_state.host.is_active)
            cake__reply_values_note(runner, call, object);
    }
}

/* The log needs no reference to a value that an increment or a blind write replaces. */
static void note_replaced_value(const cake__resp_call_t *call)
{
    const cake__command_t *command = call->command;
    if (command->group != GROUP_STRING || (command->keys[0].flags & KEY_ACCESS) == 0 ||
        command->role == ROLE_INCREMENT || (cake__call_flags(call) & CMD_IGNORES_VALUE) != 0)
        return;
    const cake__object_t *object = cake__dataset_find(call->txn->direct->dataset, call->txn->direct->db, call->argv[1]);
    if (object != NULL)
        cake__reply_values_note(cake__runner_of(call), call, object);
}

/* As in Redis, a script that has begun to write may finish even if memory is full. A full disk undoes the whole
 * script or transaction instead. */
static bool admit_to_dataset(cake__resp_call_t *call)
{
    cake__direct_t *direct = call->txn->direct;
    if (cake__runner_of(call)->is_on_replica)
        cake__usage_report_end_command(cake__runner_of(call));
    cake__direct_begin_command(direct);
    if (direct->full_disk != NULL && cake__call_may_grow(call)) {
        cake__direct_reject_growth(call->txn, direct->full_disk);
        return cake__reject(call, "MISCONF the disk is full");
    }
    if (direct->is_full && cake__call_may_grow(call))
        return cake__reject(call, CAKE__OVER_MAXMEMORY);
    direct->is_full &= !cake__has_flag(call, CMD_WRITE);
    direct->db = cake__session_of(call)->state.db;
    if (direct->guard != NULL && !cake__guard_admit_command(call))
        return false;
    if (call->substitute != NULL)
        return true;
    if (cake__only_reads(call->command))
        count_lookups(call);
    else
        note_replaced_value(call);
    return true;
}

static bool admit(cake__resp_call_t *call, const cake__resp_db_t *db)
{
    const bool needs_check =
        (db->context->fenced_dbs | db->context->held_dbs) != 0 || cake__session_of(call)->conversion != 0;
    return !needs_check || cake__fence_admit(call, cake__db_number(db));
}

static cake__db_settings_t report_settings(const cake__resp_db_t *db)
{
    return cake__dataset_settings(CAKE_CONTAINER_OF(db->context, cake__runner_t, context)->status.settings);
}

static uint64_t put_memory(const cake__resp_db_t *db, uint64_t resident_bytes, cake__buf_t *text)
{
    cake__dataset_put_memory(report_settings(db).max_memory, cake__dataset_bytes(db->context->txn.direct->dataset), 0,
                             text);
    return 0;
}

static uint64_t read_time(const cake__resp_call_t *call)
{
    cake__runner_of(call)->shard_state.invocation.has_read_time = true;
    return call->txn->now_ms;
}

/* No dispatcher runs here, so the table has only the functions that commands and scripts need. */
const cake__mode_t cake__runner_mode = {
    .admit = admit,
    .admit_nested = admit_to_dataset,
    .record_nested = cake__nested_record,
    .count_subscribers = cake__subscriptions_count,
    .read_time = read_time,
    .settings = report_settings,
    .put_memory = put_memory,
};
