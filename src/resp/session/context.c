#include "resp/session/context.h"

#include "resp/commands/registry.h"
#include "resp/scripts/script.h"
#include "resp/session/tracking.h"

static void wake_waiter(cake__waiter_t *waiter)
{
    cake__session_wake(CAKE_CONTAINER_OF(waiter, cake__session_t, waiter));
}

int cake__resp_context_init(cake__resp_context_t *context, cake_store_t *store,
                            const cake__command_t *const *command_lists)
{
    cake__list_t *const lists[] = {&context->sessions, &context->ready, &context->woken, &context->paused,
                                   &context->gone};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
    context->store = store;
    context->alloc = store->alloc;
    context->command_lists = command_lists;
    context->access.open_user = &cake__acl_initial_default;
    context->cached_max = CAKE__CACHED_MAX;
    context->runtime.started_ms = cake__wall_ms(store->env);
    cake__command_table_init(&context->runtime.table);
    cake__command_table_add(&context->runtime.table, cake__data_commands);
    cake__command_table_add(&context->runtime.table, command_lists);
    cake__cursors_init(&context->runtime.cursors, store->alloc);
    cake__map_init(&context->by_id, store->alloc);
    cake__buf_init(&context->messages, store->alloc);
    cake__buf_init(&context->changes.modified, store->alloc);
    cake__interests_init(&context->interests, store->alloc);
    cake__waiters_init(&context->waiters, store->alloc, wake_waiter);
    cake__statistics_init(&context->statistics);
    cake__txn_init(&context->txn, store);
    context->current_txn = &context->txn;
    cake__random_init(&context->runtime.list_tags, context->txn.run);
    cake__txn_init_reader(&context->overtaking_txn, store);
    context->run_id = cake__draw_u64(store->env);
    context->c_locale = newlocale(LC_ALL_MASK, "C", (locale_t)0);
    return context->c_locale == (locale_t)0 ? CAKE_ENOMEM : 0;
}

void cake__resp_context_free(cake__resp_context_t *context)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(context->dbs); i++) {
        if (context->dbs[i].exists)
            cake__db_free(&context->dbs[i].keys);
    }
    cake_users_release(context->users);
    cake__acl_set_release(context->access.set);
    cake__acl_log_clear(&context->access.log, context->alloc);
    cake__slowlog_trim(context, 0);
    cake__cursors_free(&context->runtime.cursors);
    cake__txn_free(&context->txn);
    cake__txn_free(&context->overtaking_txn);
    if (context->c_locale != (locale_t)0)
        freelocale(context->c_locale);
    cake__interests_free(&context->interests);
    cake__waiters_free(&context->waiters);
    cake__map_free(&context->by_id);
    cake__buf_free(&context->changes.modified);
    cake__buf_free(&context->messages);
    cake__scripts_free(context->scripts);
    cake__free(context->alloc, context->shard_check);
}

cake__resp_db_t *cake__resp_context_add_db(cake__resp_context_t *context, const cake_redis_db_t *from)
{
    cake__resp_db_t *db = &context->dbs[from->number];
    cake__db_init(&db->keys, context->store, from->keyspace, context->txn.run);
    db->context = context;
    db->exists = true;
    db->number = from->number;
    db->level = from->level;
    return db;
}
