"""Generates random Redis commands, and reads the command tables of the manual.

In the syntax of a command, `[a]` is optional, `(a|b)` is a choice, and a lowercase word names a list in ARGUMENTS."""
import pathlib
import random
import re

MANUAL = pathlib.Path(__file__).resolve().parents[2] / "docs/reference/redis-commands.md"
KEYS = ["s1", "s2", "h1", "h2", "l1", "l2", "t1", "t2", "z1", "z2"]
BAD_INTEGERS = ["", "x", "1.5", "+1", "01", " 1", "9223372036854775808"]
BAD_IDS = ["", "x", "1-", "-1", "1-2-3", str(2**64)]
EXTREMES = ["9223372036854775807", "-9223372036854775807", "4294967296"]

# Each argument has usual values and edge cases. No key expires during a test, and all fractions are exact in binary.
ARGUMENTS = {
    "key": (KEYS, ["missing"]),
    "string": (["s1", "s2"], KEYS),
    "hash": (["h1", "h2"], KEYS),
    "list": (["l1", "l2"], KEYS),
    "set": (["t1", "t2"], KEYS),
    "zset": (["z1", "z2"], KEYS),
    "value": (["a", "b", "c", "1", "2", "-3", "10"], ["", "a\r\nb", "\xff\x01", "1.5", "y" * 70]),
    "integer": (["0", "1", "-1", "7", "-300"], BAD_INTEGERS + EXTREMES),
    "index": (["0", "1", "2", "-1", "-2", "100", "-100"], BAD_INTEGERS + EXTREMES),
    "count": (["1", "2", "3", "100"], BAD_INTEGERS + ["0", "-1"]),
    "all": (["1000"], BAD_INTEGERS + ["0"]),
    "offset": (["0", "1", "7", "8", "30"], BAD_INTEGERS + ["-1"]),
    "digest": (["e6c632b61e964e1f", "0000000000000000"], ["E6C632B61E964E1F"]),  # The first is the digest of "a".
    "policy": (["KEEPREF", "DELREF", "ACKED", "ACKED"], ["x"]),
    "bit": (["0", "1"], ["2", "-1", "x"]),
    "width": (["u1", "u8", "i5", "i64", "u63"], ["u64", "i0", "x"]),
    "float": (["0", "1", "2", "-1", "1.5", "-0.25"], ["inf", "-inf", "nan", "1e2", "", "x", " 1"]),
    "score": (["-inf", "+inf", "0", "1", "(1", "2", "(2.5"], ["x", "nan", "[1", "(inf"]),
    "lex": (["-", "+", "[a", "(a", "[c", "(2"], ["a", "", "[", "(", "+a"]),
    "seconds": (["1000000", "2000000"], BAD_INTEGERS + ["0", "-1", EXTREMES[0]]),
    "millis": (["1000000000", "2000000000"], BAD_INTEGERS + ["0", "-1"]),
    "time": (["4000000000", "4100000000"], BAD_INTEGERS + ["0", "-1", EXTREMES[0]]),
    "mstime": (["4000000000000", "4100000000000"], BAD_INTEGERS + ["0", "-1"]),
    "timeout": (["0", "0.5"], ["-1", "x"]),
    "pattern": (["*", "?1", "[a-h]*", "[^a]", "a"], ["\\a", "[", "*?*"]),
    "longitude": (["13.36", "15.08", "-70.1"], ["181", "x"]),
    "latitude": (["38.11", "37.5", "-33.4"], ["86", "x"]),
    "radius": (["100", "300", "5000"], ["-1", "x"]),
    "unit": (["km", "m", "MI", "ft"], ["x"]),
    "stream": (["x1", "x1", "x2"], ["s1", "missing"]),
    "group": (["g", "g", "gg"], ["", "missing"]),
    "consumer": (["alice", "bob"], ["", "y" * 70]),
    "id": (["0", "1-1", "2", "3-0", "3-1", "255", "256-256"], [*BAD_IDS, "-", "1-*", f"{2**64 - 1}-{2**64 - 2}"]),
    "newid": (["3-*", "255", "256-*", "256-256", "257-*", "257-*"], [*BAD_IDS, "0-0", "0-*", f"257-{2**64 - 1}"]),
    "start": (["-", "-", "2", "(2", "3-1", "(3-0"], [*BAD_IDS, "+", "(-", "(", f"({2**64 - 1}-{2**64 - 1}"]),
    "end": (["+", "+", "3", "(3", "256", "(256-0"], [*BAD_IDS, "-", "(+", "(0-0"]),
    "idle": (["0", "0", "1000000"], ["-1", "x"]),
}

# Lexical ranges are defined only for equal scores, so they use the key LEX. Geospatial commands use the key GEO.
SYNTAX = """
GET,GETDEL,STRLEN,INCR,DECR string
APPEND,GETSET,SETNX,DELIFEQ string value
SET string value [NX|XX|IFEQ value|IFNE value|(IFDEQ|IFDNE) digest] [GET] [EX seconds|PX millis|EXAT time|PXAT mstime|KEEPTTL]
SETEX string seconds value
PSETEX string millis value
GETEX string [EX seconds|PX millis|EXAT time|PXAT mstime|PERSIST]
INCRBY,DECRBY string integer
INCRBYFLOAT string float
GETRANGE,SUBSTR string index index
SETRANGE string offset value
MSET,MSETNX string value [string value]
LCS string string [LEN|IDX] [MINMATCHLEN count] [WITHMATCHLEN]
BITCOUNT string [index index [BYTE|BIT]]
BITPOS string bit [index [index [BYTE|BIT]]]
BITOP (AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE) string string [string [string]]
GETBIT string offset
SETBIT string offset bit
BITFIELD string [OVERFLOW (WRAP|SAT|FAIL)] [(SET|INCRBY) width (offset|#1) integer] [GET width offset]
BITFIELD_RO string GET width offset
DEL,UNLINK,EXISTS,TOUCH,MGET key [key]
TYPE,PERSIST,TTL,PTTL,EXPIRETIME,PEXPIRETIME key
EXPIRE key seconds [NX|XX]
PEXPIRE key millis [NX|XX]
EXPIREAT key time [NX|XX] [GT|LT]
PEXPIREAT key mstime [NX|XX] [GT|LT]
RENAME,RENAMENX key key
COPY key key [REPLACE]
KEYS pattern
DBSIZE
SCAN 0 COUNT all [MATCH pattern] [TYPE (STRING|HASH|LIST|SET|ZSET)]
SORT (list|set|zset) [LIMIT index index] [GET #] [GET s*|GET h*->a] [ASC|DESC] [ALPHA] [STORE list]
SORT_RO list [BY NOSORT|BY h*->a|ALPHA] [LIMIT offset count] [DESC]
HSET,HMSET hash value value [value value]
HSETNX hash value value
HGET,HEXISTS,HSTRLEN hash value
HDEL,HMGET hash value [value]
HGETALL,HKEYS,HVALS,HLEN hash
HINCRBY hash value integer
HINCRBYFLOAT hash value float
HRANDFIELD hash all [WITHVALUES]
HSCAN hash 0 COUNT all [MATCH pattern] [NOVALUES]
LPUSH,RPUSH,LPUSHX,RPUSHX list value [value]
LPOP,RPOP list [count]
LLEN list
LINDEX list index
LINSERT list (BEFORE|AFTER) value value
LRANGE,LTRIM list index index
LREM,LSET list index value
LPOS list value [RANK index] [COUNT count] [MAXLEN count]
LMOVE list list (LEFT|RIGHT) (LEFT|RIGHT)
BLMOVE list list (LEFT|RIGHT) (LEFT|RIGHT) timeout
RPOPLPUSH list list
BRPOPLPUSH,BLPOP,BRPOP list list timeout
LMPOP (1 list|2 list list) (LEFT|RIGHT) [COUNT count]
BLMPOP timeout (1 list|2 list list) (LEFT|RIGHT) [COUNT count]
SADD,SREM,SMISMEMBER set value [value]
SCARD,SMEMBERS set
SISMEMBER set value
SDIFF,SINTER,SUNION set [set]
SDIFFSTORE,SINTERSTORE,SUNIONSTORE set set [set]
SINTERCARD (1 set|2 set set) [LIMIT count]
SMOVE set set value
SPOP,SRANDMEMBER set all
SSCAN set 0 COUNT all [MATCH pattern]
ZADD zset [NX|XX] [GT|LT] [CH] [INCR] float value [float value]
ZINCRBY zset float value
ZCARD zset
ZSCORE zset value
ZREM,ZMSCORE zset value [value]
ZRANK,ZREVRANK zset value [WITHSCORE]
ZCOUNT,ZREMRANGEBYSCORE zset score score
ZLEXCOUNT,ZREMRANGEBYLEX LEX lex lex
ZREMRANGEBYRANK zset index index
ZRANGE (zset index index|zset score score BYSCORE|LEX lex lex BYLEX) [REV] [LIMIT offset count] [WITHSCORES]
ZRANGESTORE zset (zset index index|zset score score BYSCORE|LEX lex lex BYLEX) [REV] [LIMIT offset count]
ZREVRANGE zset index index [WITHSCORES]
ZRANGEBYSCORE,ZREVRANGEBYSCORE zset score score [WITHSCORES] [LIMIT offset count]
ZRANGEBYLEX,ZREVRANGEBYLEX LEX lex lex [LIMIT offset count]
ZPOPMIN,ZPOPMAX zset [count]
BZPOPMIN,BZPOPMAX zset [zset] timeout
ZMPOP (1 zset|2 zset zset) (MIN|MAX) [COUNT count]
BZMPOP timeout (1 zset|2 zset zset) (MIN|MAX) [COUNT count]
ZDIFF 2 zset (zset|set) [WITHSCORES]
ZDIFFSTORE zset 2 zset (zset|set)
ZINTER,ZUNION 2 zset (zset|set) [WEIGHTS float float] [AGGREGATE (SUM|MIN|MAX)] [WITHSCORES]
ZINTERSTORE,ZUNIONSTORE zset 2 zset (zset|set) [WEIGHTS float float] [AGGREGATE (SUM|MIN|MAX)]
ZINTERCARD 2 zset (zset|set) [LIMIT count]
ZRANDMEMBER zset all [WITHSCORES]
ZSCAN zset 0 COUNT all [MATCH pattern]
GEOADD GEO [NX|XX] [CH] longitude latitude c
GEODIST GEO value value [unit]
GEOHASH,GEOPOS GEO value [value]
GEORADIUS,GEORADIUS_RO GEO longitude latitude radius unit [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count] (ASC|DESC)
GEORADIUSBYMEMBER,GEORADIUSBYMEMBER_RO GEO (a|b) radius unit [WITHDIST] [COUNT count] (ASC|DESC)
GEOSEARCH GEO (FROMMEMBER a|FROMLONLAT longitude latitude) (BYRADIUS radius|BYBOX radius radius) unit ASC [WITHDIST]
GEOSEARCHSTORE FOUND GEO FROMMEMBER (a|b) BYRADIUS radius unit [COUNT count [ANY]] [STOREDIST]
"""
COMMANDS = {name: line.partition(" ")[2] for line in SYNTAX.strip().splitlines() for name in line.split()[0].split(",")}

# Streams require a consistent database. An underscore joins a command and its subcommand.
STREAM_SYNTAX = """
XADD stream [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [MAXLEN [=] offset|MINID id] newid value value [value value]
XTRIM stream (MAXLEN [=] offset|MINID id) [LIMIT count] [KEEPREF|DELREF|ACKED]
XDEL stream id [id]
XDELEX stream [policy] IDS (1 id|2 id id)
XACKDEL stream group [policy] IDS (1 id|2 id id)
XSETID stream id [ENTRIESADDED offset] [MAXDELETEDID id]
XLEN,XINFO_GROUPS stream
XRANGE stream start end [COUNT count]
XREVRANGE stream end start [COUNT count]
XREAD [COUNT count] STREAMS (stream id|stream stream id $)
XREADGROUP GROUP group consumer [COUNT count] [NOACK] STREAMS (stream >|stream id|stream stream > >)
XACK stream group id [id]
XPENDING stream group [[IDLE idle] start end count [consumer]]
XCLAIM stream group consumer idle id [id] [RETRYCOUNT offset] [FORCE] [JUSTID] [LASTID id]
XAUTOCLAIM stream group consumer idle start [COUNT count] [JUSTID]
XGROUP_CREATE stream group (id|$) [MKSTREAM] [ENTRIESREAD offset]
XGROUP_SETID stream group (id|$) [ENTRIESREAD offset]
XGROUP_CREATECONSUMER,XGROUP_DELCONSUMER stream group consumer
XGROUP_DESTROY,XINFO_CONSUMERS stream group
XINFO_STREAM stream [FULL [COUNT count]]
"""
STREAM_KEYS = ["x1", "x2"]
STREAM_COMMANDS = {name.replace("_", " "): line.partition(" ")[2] for line in STREAM_SYNTAX.strip().splitlines()
                   for name in line.split()[0].split(",")}
INNERMOST_GROUP = re.compile(r"([(\[])([^()\[\]]*)[)\]]")


def generate(rng: random.Random, name: str, edge_rate: float) -> list[str]:
    """Returns a command in which at most one argument is an edge case."""
    def choose(group: re.Match[str]) -> str:
        return "" if group[1] == "[" and rng.random() < 0.5 else rng.choice(group[2].split("|"))

    syntax = (COMMANDS if name in COMMANDS else STREAM_COMMANDS)[name]
    while INNERMOST_GROUP.search(syntax):
        syntax = INNERMOST_GROUP.sub(choose, syntax)
    words = [*name.split(), *syntax.split()]
    variables = [i for i, word in enumerate(words) if word in ARGUMENTS]
    edge = rng.choice(variables) if variables and rng.random() < edge_rate else None
    return [rng.choice(ARGUMENTS[word][i == edge]) if i in variables else word for i, word in enumerate(words)]


def documented_commands() -> dict[str, tuple[str, str]]:
    """Returns the section and the required right of each supported command in the manual."""
    return {name: (section.splitlines()[0], right) for section in MANUAL.read_text().split("\n## ")
            for name, right in re.findall(r"^\| `([^`]+)` \|.*\| (.+) \|$", section, re.MULTILINE)}
