"""The values and the commands of bench-growth.

Every case starts with the key k, which has the case's value, and with the key few, which has ten elements of that
type. In a command, {n} is the size of the value, {half} is half of that size, {i} counts the runs from 0, and {e} is
the name of an element in the middle, which differs in each run. DUMP stands for the serialized value of k.

A command that starts with "!" changes much of its value, so the value is built again before each run. Commands before
the last semicolon prepare a run, and are not measured."""
from typing import NamedTuple


class Shape(NamedTuple):
    add: str  # The Lua statement adds the element i, whose name is e, to the key k.
    cases: list[str]
    finish: str = ""  # The Lua statement runs after the last element was added.


def each(names: str, arguments: str) -> list[str]:
    return [f"{name} {arguments}" for name in names.split()]


FAR_S, FAR_MS = 4_000_000_000, 4_000_000_000_000
# These commands accept every type, and their cost depends on the type.
WHOLE_KEY = [*each("!DEL !UNLINK", "k"), "COPY k to REPLACE", "DUMP k", "RESTORE to 0 DUMP REPLACE", "!RENAME k to",
             "!RENAMENX k to", "!MOVE k 1", "EXPIRE k 9999", "MEMORY USAGE k", "OBJECT ENCODING k", "!SET k v"]

SHAPES = {
    "string": Shape("if i == ARGV[2] + 0 then redis.call('SETRANGE', k, 100 * i - 1, 'v') end", [
        *each("GET STRLEN BITCOUNT !GETDEL", "k"), "GETEX k EX 9999", "MGET k few", "APPEND k tail", "!GETSET k v",
        *each("GETRANGE SUBSTR", "k {half} {half}"), "SETRANGE k {half} x{i}", "SETNX k v", "MSETNX k v", "!MSET k v",
        *each("!SETEX !PSETEX", "k 999999 v"), "DELIFEQ k other", "SET few ab; LCS k few LEN", "GETBIT k {n}",
        "SETBIT k {n}{i} 1", "BITFIELD k INCRBY u8 {n} 1", "BITFIELD_RO k GET u8 {n}", "BITPOS k 1",
        "BITOP XOR to k few", "!MSETEX 1 k v EX 999999", *WHOLE_KEY]),
    "HyperLogLog": Shape("redis.call('PFADD', k, e)", ["PFADD k new{i}", "PFCOUNT k few", "PFMERGE to k few"]),
    "hash": Shape("redis.call('HSET', k, e, i)", [
        *each("HGET HMGET HEXISTS HSTRLEN HDEL", "k {e}"), *each("HSET HMSET HINCRBY HINCRBYFLOAT", "k {e} 7"),
        "HSETNX k new{i} v", *each("HLEN HGETALL HKEYS HVALS", "k"), "HRANDFIELD k 10 WITHVALUES", "HSCAN k 0",
        *WHOLE_KEY]),
    "hash with TTLs": Shape("redis.call('HSETEX', k, 'EX', 9999 + i, 'FIELDS', 1, e, i)", [
        *each("HEXPIRE HPEXPIRE", "k 999999 FIELDS 1 {e}"), f"HEXPIREAT k {FAR_S} FIELDS 1 {{e}}",
        f"HPEXPIREAT k {FAR_MS} FIELDS 1 {{e}}", "HGETEX k EX 9999 FIELDS 1 {e}", "HSETEX k EX 9999 FIELDS 1 {e} v",
        *each("HTTL HPTTL HEXPIRETIME HPEXPIRETIME HPERSIST HGETDEL", "k FIELDS 1 {e}"), "HLEN k", "!RENAME k to"]),
    "list": Shape("redis.call('RPUSH', k, e)", [
        *each("LPUSH LPUSHX RPUSH RPUSHX", "k new"), *each("LLEN LPOP RPOP", "k"), *each("BLPOP BRPOP", "k 1"),
        "LMPOP 1 k LEFT", "BLMPOP 1 1 k LEFT", "LMOVE k few LEFT RIGHT", "BLMOVE k few LEFT RIGHT 1", "RPOPLPUSH k few",
        "BRPOPLPUSH k few 1", "LINDEX k {half}", "LSET k {half} v", "LRANGE k -10 -1", "LRANGE k 0 -1", "LPOS k none",
        "LINSERT k BEFORE {e} new", "LREM k 0 {e}", "LTRIM k 1 -1", "!LTRIM k {half} -1", "!LPOP k {half}",
        "SORT k ALPHA STORE to", "SORT_RO k ALPHA LIMIT 0 10", *WHOLE_KEY]),
    "set": Shape("redis.call('SADD', k, e)", [
        "SADD k new{i}", *each("SISMEMBER SMISMEMBER SREM", "k {e}"), *each("SCARD SMEMBERS SPOP", "k"), "SSCAN k 0",
        "SRANDMEMBER k 10", "SMOVE k few {e}", *each("SINTER SUNION SDIFF", "k few"), "SDIFF few k",
        *each("SINTERSTORE SUNIONSTORE SDIFFSTORE", "to k few"), "SINTERCARD 1 k LIMIT 10", "!SPOP k {half}",
        *WHOLE_KEY]),
    "sorted set": Shape("redis.call('ZADD', k, i, e)", [
        "ZADD k {half} new{i}", "ZINCRBY k 99 {e}", *each("ZSCORE ZMSCORE ZRANK ZREVRANK ZREM", "k {e}"), "ZSCAN k 0",
        *each("ZCARD ZPOPMIN ZPOPMAX", "k"), *each("BZPOPMIN BZPOPMAX", "k 1"), "ZMPOP 1 k MIN", "BZMPOP 1 1 k MIN",
        "ZCOUNT k 0 inf", *each("ZRANGE ZREVRANGE", "k {half} {half}"), "ZRANGE k 0 -1", "ZRANDMEMBER k 10",
        "ZRANGEBYSCORE k {half} inf LIMIT 0 10", "ZREVRANGEBYSCORE k {half} 0 LIMIT 0 10", "ZRANGESTORE to k 0 {half}",
        *each("ZINTER ZUNION ZDIFF ZINTERCARD", "2 k few"), *each("ZINTERSTORE ZUNIONSTORE ZDIFFSTORE", "to 2 k few"),
        "ZREMRANGEBYRANK k 0 0", *each("!ZREMRANGEBYRANK !ZREMRANGEBYSCORE", "k 0 {half}"), *WHOLE_KEY]),
    "sorted set by name": Shape("redis.call('ZADD', k, 0, e)", [
        "ZLEXCOUNT k - [{e}", "ZRANGEBYLEX k [{e} + LIMIT 0 10", "ZREVRANGEBYLEX k [{e} - LIMIT 0 10",
        "!ZREMRANGEBYLEX k - [{e}"]),
    "geospatial index": Shape("redis.call('GEOADD', k, i % 1000 / 10, math.floor(i / 1000) % 800 / 10, e)", [
        "GEOADD k 13 52 new{i}", *each("GEOPOS GEOHASH", "k {e}"), "GEODIST k {e} {e}",
        *each("GEORADIUS GEORADIUS_RO", "k 5 0 20 km"), *each("GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO", "k {e} 20 km"),
        "GEOSEARCH k FROMMEMBER {e} BYRADIUS 20 km", "GEOSEARCHSTORE to k FROMMEMBER {e} BYBOX 30 30 km"]),
    "stream": Shape("redis.call('XADD', k, i .. '-0', 'field', e)", [
        "XADD k * field v", "XLEN k", "XRANGE k {half} + COUNT 10", "XREVRANGE k {half} - COUNT 10", "XRANGE k - +",
        "XREAD COUNT 10 STREAMS k {half}", "XDEL k 1{i}-0", f"XSETID k {FAR_MS}-{{i}}", "XINFO STREAM k",
        "XGROUP CREATE k new{i} {half}", "!XTRIM k MAXLEN {half}", "!XTRIM k MINID {half}",
        "!XADD k MAXLEN {half} * field v", *WHOLE_KEY]),
    "stream with pending entries": Shape("redis.call('XADD', k, i .. '-0', 'field', e)", [
        "XADD k * field v; XREADGROUP GROUP g c COUNT 10 STREAMS k >", "XREADGROUP GROUP g c COUNT 10 STREAMS k {half}",
        "XACK k g 1{i}-0", "XPENDING k g", "XPENDING k g {half} + 10", "XCLAIM k g other 0 2{i}-0",
        "XAUTOCLAIM k g other 0 {half} COUNT 10", "XINFO GROUPS k", "XINFO CONSUMERS k g", "XGROUP SETID k g {n}",
        "XGROUP CREATECONSUMER k g new{i}", "!XGROUP DELCONSUMER k g c", "!XGROUP DESTROY k g"],
        finish="redis.call('XGROUP', 'CREATE', k, 'g', 0); "
               "redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', k, '>')"),
    "database": Shape("redis.call('SET', e, i, 'EX', 9999 + i)", [
        *each("INCR DECR EXISTS TYPE TOUCH TTL PTTL EXPIRETIME PEXPIRETIME PERSIST GET", "{e}"), "SET new{i} v",
        *each("INCRBY DECRBY INCRBYFLOAT", "{e} 7"), *each("EXPIRE PEXPIRE", "{e} 999999"), f"EXPIREAT {{e}} {FAR_S}",
        f"PEXPIREAT {{e}} {FAR_MS}", "OBJECT IDLETIME {e}", "OBJECT REFCOUNT {e}", "DBSIZE", "RANDOMKEY",
        "SCAN 0", "KEYS none*", "KEYS *", "!SWAPDB 0 1", "!FLUSHDB", "!FLUSHALL"]),
}

# The table has the reason for each command that reads or writes data and has no case.
WITHOUT_CASE = {
    **{f"cluster|{name}": "Only the Cluster port has it, and it walks the keys as KEYS does."
       for name in ("countkeysinslot", "getkeysinslot", "slot-stats")},
    "object|freq": "It requires an LFU policy, under which OBJECT IDLETIME fails. Both read one field of a key.",
    **dict.fromkeys(("delex", "digest"), "Valkey lacks it. It reads a string at most once, as GET does."),
    **dict.fromkeys(("xackdel", "xdelex"), "Valkey lacks it. For each ID, it works like XDEL and one XACK per group."),
    "lolwut": "It reads no key.",
    **{f"function|{name}": "It changes libraries of functions, which are not keys."
       for name in ("delete", "flush", "load", "restore")},
}
