/* databases.h gives the databases of a Redis port their modes, when the port opens and while it runs.
 *
 * A running port replaces a database whose options have changed. The clients of the other databases continue.
 *
 *      draining    The database rejects commands. Its clients get their pending replies, and are disconnected.
 *      replacing   Between two steps, the database is removed, and added again with its new options.
 *      settling    The database still rejects commands, until no live node publishes the old mode (mode_check.h).
 *
 * A mode that has once been in use stays open without databases, because any session may have state in that mode. */
#ifndef CAKE_RESP_SERVER_DATABASES_H
#define CAKE_RESP_SERVER_DATABASES_H

#include <stdatomic.h>

#include <datacake/redis.h>

struct cake__resp_server;

typedef struct cake__databases {
    /* Bit N of these masks belongs to database N. Any thread may read them. */
    _Atomic uint32_t served;
    _Atomic uint32_t consistent;
    _Atomic uint32_t changing;

    uint32_t incomplete;              /* The replacement of these databases has failed, and has to be repeated. */
    struct cake__mode_change *change; /* The pointer is NULL between two changes. */
} cake__databases_t;

/* Adds the databases to a port that has not started. Returns 0, CAKE_EINVAL or CAKE_ENOMEM. */
int cake__databases_init(struct cake__resp_server *server, const cake_redis_options_t *options);
/* Continues a change. Call this function when a step begins. */
void cake__databases_continue(struct cake__resp_server *server);
bool cake__databases_need_step(const struct cake__resp_server *server);
/* Ends a change with CAKE_ECLOSED. */
void cake__databases_stop(struct cake__resp_server *server);

static inline bool cake__is_db_in(const _Atomic uint32_t *dbs, unsigned db)
{
    return db < CAKE_REDIS_DBS_MAX && (atomic_load(dbs) >> db & 1) != 0;
}

#endif
