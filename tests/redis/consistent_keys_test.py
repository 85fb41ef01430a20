"""Tests whole-key commands, dumps, lists, HyperLogLogs and field TTLs in consistent Redis databases."""
import os
import pathlib
import random
import sys
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main, run, wait_for
from support.redis_client import Client

FLAGS = ("--redis", "127.0.0.1:0", "--redis-db", "0=consistent", "--redis-db", "1=consistent", "--redis-db", "2=cache")
LATER_MS = 4_000_000_000_000
# Each key has the commands that write it, and a command that reads all of it.
VALUES = {
    "string": (["SET {} text"], "GET {}"),
    "hash": (["HSET {} a 1 b 2", f"HPEXPIREAT {{}} {LATER_MS} FIELDS 1 a"], "HPEXPIRETIME {} FIELDS 3 a b c"),
    "set": (["SADD {} a b"], "SMEMBERS {}"),
    "zset": (["ZADD {} 2 a -1.5 b"], "ZRANGE {} 0 -1 WITHSCORES"),
    "list": (["RPUSH {} a c", "LINSERT {} AFTER a b"], "LRANGE {} 0 -1"),
    "stream": (["XADD {} 1-1 f v", "XGROUP CREATE {} g 0", "XREADGROUP GROUP g c STREAMS {} >"], "XINFO STREAM {} FULL"),
}


def connect(cluster: Cluster, *flags: str) -> Client:
    return Client(cluster.add("--storage", "memory", *FLAGS, *flags))


def ask(client: Client, line: str, key: str = "") -> Any:
    return client(*line.format(key).split())


def test_every_type_survives_transfers_and_a_restart(cluster: Cluster) -> None:
    node = cluster.add(*FLAGS)
    client, expected = Client(node), {}
    for key, (writes, read) in VALUES.items():
        for line in writes:
            assert not isinstance(ask(client, line, "first"), RuntimeError), line
        expected[key] = ask(client, read, "first")
        assert client("PEXPIREAT", "first", LATER_MS + 1) == 1
        assert (client("COPY", "first", "copy", "REPLACE"), client("COPY", "first", "copy")) == (1, 0)
        assert client("RENAME", "first", key) == b"OK" and client("MOVE", key, 1) == 1
        assert client("RESTORE", "restored", LATER_MS + 1, client("DUMP", "copy"), "ABSTTL", "REPLACE") == b"OK"
        assert client("COPY", "restored", "restored-" + key, "DB", 1) == 1
    assert client("DBSIZE") == 2 and client("SWAPDB", 0, 1) == b"OK"
    for line in ("MOVE set 2", "COPY set set DB 2", "SWAPDB 0 2"):
        assert "database 2 is not in mode consistent" in str(ask(client, line))
    node.stop()
    client = Client(node.start())
    assert client("DBSIZE") == 2 * len(VALUES)
    assert len({client("RANDOMKEY") for _ in range(400)}) == 2 * len(VALUES)
    for key, (_, read) in VALUES.items():
        for name in (key, "restored-" + key):
            assert (ask(client, read, name), client("PEXPIRETIME", name)) == (expected[key], LATER_MS + 1), name


def test_a_transfer_wakes_and_aborts_other_clients(cluster: Cluster) -> None:
    client = connect(cluster)
    other = Client(cluster.nodes[0])
    for line in ("RENAME source queue", "COPY source queue", "MOVE queue 0", "SWAPDB 0 1"):
        is_across = line.startswith(("MOVE", "SWAPDB"))
        other.send("BLPOP", "queue", 0)
        other.file.flush()
        wait_for("the blocked client", lambda: b"blocked_clients:1" in client("INFO", "clients"))
        assert client("SELECT", int(is_across)) == b"OK"
        client("RPUSH", "queue" if is_across else "source", "job")
        assert ask(client, line) in (1, b"OK") and other.read() == [b"queue", b"job"], line
    client("SELECT", 0)
    assert client("SADD", "watched", "a") == 1 and other("WATCH", "watched") == b"OK"
    assert client("RENAME", "watched", "elsewhere") == b"OK"
    assert (other("MULTI"), other("PING"), other("EXEC")) == (b"OK", b"QUEUED", None)


def test_a_user_needs_rights_in_both_databases(cluster: Cluster) -> None:
    users = str(cluster.dir / "users")
    limits = {"all": [], "one-db": ["keyspace=redis-0"], "prefix": ["prefix=k"]}
    passwords = {name: run("user", users, name, "read", "write", *more).out.strip() for name, more in limits.items()}
    client = connect(cluster, "--users", users)
    for name, denied in (("all", []), ("one-db", ["MOVE", "COPY", "SWAPDB"]), ("prefix", ["SWAPDB"])):
        assert client("AUTH", name, passwords[name]) == b"OK"
        for words in (["MOVE", "k", "1"], ["COPY", "k", "k", "DB", "1"], ["SWAPDB", "0", "1"]):
            for reply in (client(*words), client("EVAL", "return redis.pcall(unpack(ARGV))", 0, *words)):
                assert ("NOPERM" in str(reply)) == (words[0] in denied), (name, words, reply)
        assert str(client("SCRIPT", "KILL")).startswith("NOPERM"), name


def test_only_reading_or_writing_a_value_counts_as_use(cluster: Cluster) -> None:
    client = connect(cluster)
    client("SET", "key", "x" * 1000)
    dump = client("DUMP", "key")
    assert "BUSYKEY" in str(client("RESTORE", "key", 0, dump))
    assert "checksum" in str(client("RESTORE", "key", 0, dump[:-1], "REPLACE"))
    assert client("RESTORE", "key", 0, dump, "REPLACE", "IDLETIME", 100_000) == b"OK"
    for line in ("OBJECT ENCODING key", "TTL key", "TYPE key", "EXISTS key", "SCAN 0", "RANDOMKEY"):
        ask(client, line)
    assert 1000 < client("MEMORY", "USAGE", "key") < 1300
    assert client("OBJECT", "IDLETIME", "key") >= 100_000
    assert client("TOUCH", "key") == 1 and client("OBJECT", "IDLETIME", "key") < 100_000


def test_sort_by_a_constant_stores_a_small_set_by_name(cluster: Cluster) -> None:
    client = connect(cluster)
    assert ask(client, "SADD set b 10 c 9 a") == 5 == ask(client, "SORT set BY nosort STORE list")
    assert ask(client, "LRANGE list 0 -1") == [b"10", b"9", b"a", b"b", b"c"]


def test_long_keys_and_large_collections_work(cluster: Cluster) -> None:
    # Under a sanitizer, a command on 70,000 members can exceed its timeout, so the checks set a lower count.
    client, count = connect(cluster), int(os.environ.get("CAKE_TEST_ROWS", "70000"))
    first, second = "k" * 70_000 + "1", "k" * 70_000 + "2"
    assert client("SADD", "set", *range(count)) == count == client("SUNIONSTORE", "union", "set", "missing")
    assert client("RENAME", "set", first) == b"OK" and client("COPY", "union", second) == 1
    assert client("SINTERCARD", 2, first, second, "LIMIT", 5) == 5
    assert client("SORT", "union", "STORE", "list") == count and client("LINDEX", "list", -1) == b"%d" % (count - 1)
    assert client("LTRIM", "list", 0, 0) == b"OK" and len(client("SRANDMEMBER", "union", -2 * count)) == 2 * count
    cursor, keys = b"", set()
    while cursor != b"0":
        cursor, page = client("SCAN", cursor or 0, "COUNT", 1)
        keys.update(page)
    assert keys == {first.encode(), second.encode(), b"list", b"union"}
    # The two keys can have the same address in consecutive requests.
    few = 2000  # Under ThreadSanitizer, changing all members of such a long key exceeds the timeout of a command.
    assert client("SREM", first, *range(1, few + 1)) == few
    assert (client("SCARD", first), client("SCARD", second)) == (count - few, count)
    assert client("SMOVE", first, second, 0) == 1 and client("SADD", first, *range(few)) == few


def test_repeated_insertions_keep_the_order_and_stay_small(cluster: Cluster) -> None:
    client, rng = connect(cluster), random.Random(1)
    for pattern in ("BEFORE", "AFTER", "middle", "random"):
        items = [b"first", b"pivot", b"last"]
        client("RPUSH", pattern, *items)
        for number in range(1000):
            side = pattern if pattern.isupper() else rng.choice(["BEFORE", "AFTER"])
            pivot = {"middle": items[len(items) // 2], "random": rng.choice(items)}.get(pattern, b"pivot")
            items.insert(items.index(pivot) + (side == "AFTER"), b"%d" % number)
            client.send("LINSERT", pattern, side, pivot, number)
        client.file.flush()
        assert [client.read() for _ in range(1000)] == list(range(4, 1004))
        assert client("LRANGE", pattern, 0, -1) == items
        client("RPUSH", "pushed" + pattern, *items)
        growth = client("MEMORY", "USAGE", pattern) - client("MEMORY", "USAGE", "pushed" + pattern)
        assert growth < 10 * len(items) or pattern == "middle", (pattern, growth)


def test_a_hyperloglog_is_a_string_in_the_format_of_redis(cluster: Cluster) -> None:
    client = connect(cluster)
    assert (client("PFADD", "small", "a", "b", "c"), client("PFADD", "small", "a")) == (1, 0)
    assert client("GET", "small") == b"HYLL\1" + bytes(10) + b"\x80`\xf3\x80P\xb1\x84K\xfb\x80BZ"
    client("PFADD", "large", *range(20_000))
    assert [client("PFADD", "halves", *range(i, i + 10_000)) for i in (0, 10_000, 0)] == [1, 1, 0]
    assert client("GET", "halves") == client("GET", "large")
    assert client("SET", "copy", client("GET", "large"), "PXAT", LATER_MS) == b"OK"
    assert client("PFMERGE", "copy", "small") == b"OK" and client("PEXPIRETIME", "copy") == LATER_MS
    assert 19_500 < client("PFCOUNT", "copy") == client("PFCOUNT", "large", "small", "missing") < 20_500
    client("APPEND", "small", "x")
    assert str(client("PFCOUNT", "small")).startswith("INVALIDOBJ")


def test_fields_expire_separately(cluster: Cluster) -> None:
    client = connect(cluster)
    for line, expected in (
        ("HEXPIRE h 100 FIELDS 1 a", [-2]),
        ("HSET h a 1 b 2 c 3 d 4", 4),
        (f"HPEXPIREAT h {LATER_MS} FIELDS 3 a b x", [1, 1, -2]),
        (f"HPEXPIREAT h {LATER_MS} NX FIELDS 2 a c", [0, 1]),
        (f"HPEXPIREAT h {LATER_MS + 1} GT FIELDS 2 a d", [1, 0]),
        (f"HPEXPIREAT h {LATER_MS} LT FIELDS 3 a b d", [1, 0, 1]),
        ("HINCRBY h a 1", 2),
        ("HINCRBYFLOAT h a 0.5", b"2.5"),
        ("HSET h b 5", 0),
        ("HPERSIST h FIELDS 3 b c x", [-1, 1, -2]),
        ("HEXPIRE h 0 XX FIELDS 2 c d", [0, 2]),
        ("HEXPIRETIME h FIELDS 4 a b c d", [LATER_MS // 1000, -1, -1, -2]),
        ("HSETEX h FNX FIELDS 2 e 1 a 1", 0),
        ("HSETEX h FXX KEEPTTL FIELDS 1 a 7", 1),
        (f"HGETEX h PXAT {LATER_MS + 2} FIELDS 2 b x", [b"5", None]),
        ("HPEXPIRETIME h FIELDS 2 a b", [LATER_MS, LATER_MS + 2]),
        ("HGETEX h PERSIST FIELDS 1 a", [b"7"]),
        ("HTTL h FIELDS 1 a", [-1]),
        ("HGETDEL h FIELDS 3 a a b", [b"7", None, b"5"]),
        ("HSETEX h PX 1 FIELDS 1 e 1", 1),
    ):
        assert ask(client, line) == expected, line
    for line in ("HEXPIRE h -1 FIELDS 1 a", "HEXPIRE h 1 FIELDS 2 a", "HEXPIRE h 1 NX XX FIELDS 1 a",
                 "HEXPIRE h 9223372036854775807 FIELDS 1 a", "HGETEX h EX 1 PERSIST FIELDS 1 a", "HSETEX h FIELDS 2 a 1"):
        assert str(ask(client, line)).startswith("ERR"), line
    wait_for("the expiry of a field", lambda: client("HKEYS", "h") == [b"c"])
    assert ask(client, "HPEXPIRE h 1 FIELDS 1 c") == [1]
    wait_for("the expiry of the last field", lambda: client("DBSIZE") == 0)


def test_scripts_and_stream_consumers_can_empty_a_full_database(cluster: Cluster) -> None:
    client = connect(cluster)
    for line in ("SET lock owner", "XADD s 1-1 a b", "XGROUP CREATE s g 0", "CONFIG SET maxmemory 1"):
        assert not isinstance(ask(client, line), RuntimeError), line
    wait_for("the memory limit", lambda: "OOM" in str(client("RPUSH", "list", "a")))
    assert "OOM" in str(client("EVAL", "return redis.call('SET', 'new', 1)", 0))
    assert client("EVAL", "return redis.call('DEL', 'lock')", 0) == 1
    assert client("EVALSHA", client("SCRIPT", "LOAD", "return 7"), 0) == 7
    assert ask(client, "XREADGROUP GROUP g first STREAMS s >") == [[b"s", [[b"1-1", [b"a", b"b"]]]]]
    assert ask(client, "XCLAIM s g second 0 1-1 JUSTID") == [b"1-1"]
    assert ask(client, "XAUTOCLAIM s g third 0 0 JUSTID")[1] == [b"1-1"]


def test_a_pipeline_does_not_take_the_element_of_a_blocked_client(cluster: Cluster) -> None:
    client = connect(cluster)
    blocked = Client(cluster.nodes[0])
    blocked.send("BLPOP", "queue", 0)
    blocked.file.flush()
    wait_for("the blocked client", lambda: b"blocked_clients:1" in client("INFO", "clients"))
    client.send("RPUSH", "queue", "first", "second")
    assert (client("LPOP", "queue"), client.read(), blocked.read()) == (2, b"second", [b"queue", b"first"])


def test_georadius_stores_only_where_a_write_is_allowed(cluster: Cluster) -> None:
    client = connect(cluster)
    assert ask(client, "GEOADD map 10 50 here 10 51 there") == 2
    assert ask(client, "GEORADIUS map 10 50 1 km STOREDIST unused COUNT 5 STORE near") == 1
    assert ask(client, "ZSCORE near here") == ask(client, "ZSCORE map here") and client("EXISTS", "unused") == 0
    assert ask(client, "GEORADIUSBYMEMBER map here 200 km STOREDIST store") == 2
    assert round(float(ask(client, "ZSCORE store there"))) == 111
    script = "return redis.call('GEORADIUS', 'map', 10, 50, 1, 'km', unpack(ARGV))"
    assert client("EVAL_RO", script, 0) == [b"here"]
    assert "read-only scripts" in str(client("EVAL_RO", script, 0, "STORE", "near"))
    for line in ("GEORADIUS_RO map 10 50 1 km STORE x", "GEORADIUSBYMEMBER map here 1 km FROMMEMBER store ASC"):
        assert "syntax error" in str(ask(client, line)), line
    assert ask(client, "CONFIG SET maxmemory 1") == b"OK" and "OOM" in str(client("EVAL", script, 0, "STORE", "x"))
    assert client("SELECT", 2) == b"OK" and "not supported" in str(ask(client, "GEORADIUS map 10 50 1 km STORE x"))


def test_no_touch_keeps_the_idle_time(cluster: Cluster) -> None:
    client = connect(cluster)
    assert client("SET", "key", 1) == client("CLIENT", "NO-TOUCH", "ON") == b"OK"
    assert client("RESTORE", "key", 0, client("DUMP", "key"), "REPLACE", "IDLETIME", 5000) == b"OK"
    assert client("GET", "key") == b"1" and client("OBJECT", "IDLETIME", "key") >= 5000
    assert client("TOUCH", "key") == 1 and client("OBJECT", "IDLETIME", "key") < 5000


sys.exit(main(globals()))
