/* probes.c asks the voters for the numbers that WAIT and INFO report (routing.h). */
#include "resp/modes/merging/merging.h"

#define WRITES_MAX (4u * CAKE__PLAN_SHARDS_MAX)

typedef struct {
    cake__list_t link;
    cake__store_shard_t *shard;
    cake_dot_t dot;
    uint16_t voter;
} write_t;

static cake__scatter_part_t *part_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__scatter_part_t, link);
}

/* ---- WAIT -------------------------------------------------------------------------------------------------------- */

static uint64_t key_of(const cake__store_shard_t *shard, cake_dot_t dot)
{
    return cake__mix64(dot.actor) + shard->keyspace->serial * CAKE__KEYSPACE_SHARDS_MAX + shard->index;
}

static void forget_write(cake__session_t *session, write_t *write)
{
    (void)cake__map_remove_u64(&session->merging->routing.writes, key_of(write->shard, write->dot));
    cake__list_remove(&write->link);
    cake__free(session->context->alloc, write);
}

static write_t *oldest_write(const cake__session_t *session)
{
    return CAKE_CONTAINER_OF(session->merging->routing.by_age.next, write_t, link);
}

/* Only writes through processes that have ended long ago can exceed the limit. */
void cake__probes_note_write(cake__session_t *session, cake__store_shard_t *shard, cake_dot_t dot, uint16_t voter)
{
    cake__routing_session_t *routing = &session->merging->routing;
    write_t *write = cake__map_get_u64(&routing->writes, key_of(shard, dot));
    routing->replicas = 0;
    if (write == NULL) {
        write = cake__malloc(session->context->alloc, sizeof *write);
        if (write == NULL || cake__map_put_u64(&routing->writes, key_of(shard, dot), write) != 0) {
            cake__free(session->context->alloc, write);
            routing->has_lost_write = true;
            return;
        }
        cake__list_init(&write->link);
    }
    write->shard = shard;
    write->dot = dot;
    write->voter = voter;
    cake__list_remove(&write->link);
    cake__list_push_back(&routing->by_age, &write->link);
    if (routing->writes.count > WRITES_MAX)
        forget_write(session, oldest_write(session));
}

void cake__probes_note_flush(cake__session_t *session, cake__sharded_t *keyspace)
{
    for (unsigned i = 0; i < keyspace->definition.shard_count; i++)
        cake__probes_note_write(session, &keyspace->shards[i], (cake_dot_t){0}, 0);
}

int64_t cake__probes_replicas(const cake__session_t *session)
{
    const cake__routing_session_t *routing = &session->merging->routing;
    const cake__sharded_t *selected = cake__sharded_db(session->context, session->state.db);
    const int64_t most = selected == NULL ? INT64_MAX : (int64_t)selected->definition.replicas - 1;
    return routing->has_lost_write ? 0 : routing->replicas < most ? routing->replicas : most;
}

void cake__probes_free(cake__session_t *session)
{
    while (session->merging->routing.writes.count > 0)
        forget_write(session, oldest_write(session));
    cake__map_free(&session->merging->routing.writes);
}

static void ask_for_holders(cake__scatter_t *scatter)
{
    CAKE_LIST_FOR_EACH(link, &scatter->session->merging->routing.by_age)
    {
        const write_t *write = CAKE_CONTAINER_OF(link, write_t, link);
        cake__scatter_part_t *part = cake__scatter_add_part(scatter, write->shard);
        if (part == NULL)
            return;
        part->task = CAKE__TASK_HOLDERS;
        part->dot = write->dot;
        part->voter = write->voter;
    }
}

/* A write that all voters have is forgotten, unless its shard has the fewest replicas. That write stays, so that the
 * next WAIT still finds the limit. */
static void take_holders(cake__scatter_t *scatter)
{
    cake__routing_session_t *routing = &scatter->session->merging->routing;
    const cake__scatter_part_t *least = NULL;
    uint64_t fewest = UINT64_MAX;
    CAKE_LIST_FOR_EACH(link, &scatter->parts)
    {
        const uint64_t holders = part_at(link)->err == 0 ? part_at(link)->result.holders : 0;
        least = holders < fewest ? part_at(link) : least;
        fewest = cake__min_u64(fewest, holders);
    }
    CAKE_LIST_FOR_EACH(link, &scatter->parts)
    {
        const cake__scatter_part_t *part = part_at(link);
        write_t *write = cake__map_get_u64(&routing->writes, key_of(part->shard, part->dot));
        if (write != NULL && part != least && part->err == 0 && part->result.holders >= part->result.voters)
            forget_write(scatter->session, write);
    }
    routing->replicas = (int64_t)cake__max_u64(fewest, 1) - 1;
}

/* ---- INFO -------------------------------------------------------------------------------------------------------- */

static void ask_for_counts(cake__scatter_t *scatter)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        cake__sharded_t *keyspace = cake__sharded_db(scatter->context, db);
        for (unsigned i = 0; keyspace != NULL && i < keyspace->definition.shard_count && scatter->err == 0; i++) {
            cake__scatter_part_t *part = cake__scatter_add_part(scatter, &keyspace->shards[i]);
            if (part != NULL)
                part->task = CAKE__TASK_COUNT;
        }
    }
}

static void take_counts(cake__scatter_t *scatter)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        cake__merging_db_t *state = scatter->context->dbs[db].merging;
        if (state->sharded == NULL)
            continue;
        state->total = (cake__sharded_count_t){0};
        CAKE_LIST_FOR_EACH(link, &scatter->parts)
        {
            const cake__scatter_part_t *part = part_at(link);
            if (part->shard->keyspace != state->sharded || part->err != 0)
                continue;
            state->total.shards++;
            state->total.records += part->result.records;
            state->total.count.keys += part->result.keys;
            state->total.count.expiring += part->result.expiring;
            state->total.count.ttl_sum_ms += (double)part->result.ttl_sum_ms;
        }
    }
}

/* ---- Before the command ------------------------------------------------------------------------------------------ */

/* INFO may have to wait for other modes afterward, and keeps its finished scatter until it ends. Without memory, the
 * command reports the previous numbers. */
bool cake__probes_prepare(const cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake__routing_session_t *routing = &session->merging->routing;
    const bool is_wait = call->command->role == ROLE_WAIT;
    if (is_wait ? routing->writes.count == 0
                : call->command->role != ROLE_INFO || !cake__info_includes(call, "keyspace"))
        return true;
    cake__scatter_t *scatter = routing->scatter;
    if (scatter == NULL) {
        if ((scatter = cake__scatter_begin(session)) == NULL)
            return true;
        scatter->is_probe = true;
        (is_wait ? ask_for_holders : ask_for_counts)(scatter);
        if (cake__scatter_send(scatter) != 0) {
            cake__scatter_end(session);
            return true;
        }
    }
    if (scatter->in_flight > 0)
        return false;
    (is_wait ? take_holders : take_counts)(scatter);
    if (is_wait)
        cake__scatter_end(session);
    return true;
}
