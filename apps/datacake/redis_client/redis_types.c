#include "redis_client/redis_types.h"

const redis_type_t redis_types[] = {
    [CAKE_RDB_STRING] = {"string", "STRLEN", "GET", NULL},
    [CAKE_RDB_LIST] = {"list", "LLEN", "LRANGE", "RPUSH"},
    [CAKE_RDB_SET] = {"set", "SCARD", "SMEMBERS", "SADD"},
    [CAKE_RDB_ZSET] = {"zset", "ZCARD", "ZRANGE", "ZADD"},
    [CAKE_RDB_HASH] = {"hash", "HLEN", "HGETALL", "HSET"},
    [CAKE_RDB_STREAM] = {"stream", "XLEN", "DUMP", "XADD"},
    {NULL},
};
