/* database.c has the parts of mode.h that are the same for all databases that are keyspaces of the store. */
#include "resp/scripts/script.h"
#include "resp/session/context.h"
#include "storage/storage.h"
#include "store/frontend.h"

bool cake__keyspace_admit(cake__resp_call_t *call, const cake__resp_db_t *db)
{
    if (db->context->phase.is_joined || !cake__needs_data(call->command))
        return true;
    cake__reply_failure(&call->reply, CAKE_ENOTJOINED, NULL);
    return false;
}

cake__db_settings_t cake__keyspace_settings(const cake__resp_db_t *db)
{
    return (cake__db_settings_t){.events = db->context->events,
                                 .max_memory = cake__memory_limit(db->context->store->storage),
                                 .eviction_policy = "noeviction",
                                 .stream_batch = CAKE__STREAM_BATCH};
}

uint64_t cake__keyspace_put_memory(const cake__resp_db_t *db, uint64_t resident_bytes, cake__buf_t *text)
{
    const cake__resp_context_t *context = db->context;
    cake__info_put_size(text, "maxmemory", cake__memory_limit(context->store->storage));
    if (cake__memory_bytes(context->store->storage) != 0)
        cake__info_put(text, "used_memory_dataset", cake__memory_bytes(context->store->storage));
    if (resident_bytes != 0)
        cake__info_put_size(text, "used_memory", resident_bytes);
    return context->scripts == NULL ? 0 : context->scripts->count + context->scripts->pinned;
}

void cake__keyspace_put_summary(const cake__resp_db_t *db, const char *kind, cake__buf_t *text)
{
    cake__put_text(text, "datacake_db%u:kind=%s,keyspace=%s,level=%s,records=%zu\r\n", cake__db_number(db), kind,
                   db->keys.keyspace, cake_consistency_name(db->level),
                   cake__store_live_records(db->context->store, db->keys.name));
}
