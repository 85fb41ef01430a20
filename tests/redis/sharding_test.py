"""Tests the commands of a sharded database on real processes. The simulator covers the faults."""
import hashlib
import json
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, wait_for
from support.consistent import REDIS, get_info
from support.redis_client import Client

FLAGS = (*REDIS, "--redis-db", "0=consistent,sharded", "--redis-db", "1=consistent", "--redis-events", "Eg")
KEYS = [f"key:{i}" for i in range(3000)]
# With three shards, at least two of these keys are on different shards.
SPREAD = [f"k{i}" for i in range(24)]


def pipeline(client, commands):
    for command in commands:
        client.send(*command)
    client.file.flush()
    return [client.read() for _ in commands]


def list_shards(node):
    return node.ask("GET", "/cluster/shards").json()["shards"]


def wait_for_buckets(nodes, counts):
    """The counts are that of the home group, and then those of the shards in ascending order."""
    def has_counts(node):
        shards = list_shards(node)
        buckets = [shard["buckets"] for shard in shards]
        return buckets[:1] + sorted(buckets[1:]) == counts and all(shard["leader"] for shard in shards)
    wait_for("the moves", lambda: all(map(has_counts, nodes)))


def check_keys_of_all_slots(client):
    assert pipeline(client, [("GET", key) for key in KEYS]) == [key.encode() for key in KEYS]
    assert client("DBSIZE") == len(KEYS)
    wait_for("the deletion of the moved keys", lambda: "keys=3000," in get_info(client, "keyspace")["db0"])
    assert sorted(client("KEYS", "key:*")) == sorted(key.encode() for key in KEYS)
    cursor, scanned = 0, []
    while cursor != b"0":
        cursor, page = client("SCAN", cursor, "COUNT", 100)
        scanned += page
    assert sorted(scanned) == sorted(key.encode() for key in KEYS)
    assert client("RANDOMKEY").decode() in KEYS


def check_commands_across_shards(client, other):
    pairs = [word for key in SPREAD for word in (key, key.upper())]
    assert client("MSETNX", *pairs) == 1 and client("MSETNX", "new", 1, *pairs) == 0 and client("EXISTS", "new") == 0
    assert other("MGET", *SPREAD, "none") == [key.upper().encode() for key in SPREAD] + [None]
    assert other("EXISTS", *SPREAD, "none") == other("DEL", *SPREAD) == len(SPREAD)
    replies = pipeline(client, [("MULTI",), ("MSET", *pairs), ("PING",), ("CLIENT", "SETNAME", "x"), ("SELECT", 1),
                                ("SET", "k0", "one"), ("SELECT", 0), ("MGET", "k0", "k1", "k2"), ("EXEC",)])
    assert replies[-1] == [b"OK", b"PONG", b"OK", b"OK", b"OK", b"OK", [b"K0", b"K1", b"K2"]]
    for changed in SPREAD[:6]:
        assert client("WATCH", *SPREAD) == b"OK" and other("APPEND", changed, "!")
        assert pipeline(client, [("MULTI",), ("DEL", *SPREAD), ("EXEC",)])[-1] is None
    assert client("EXISTS", *SPREAD) == len(SPREAD)


def check_transfers(client, listener):
    assert listener("SUBSCRIBE", "__keyevent@0__:rename_to", "__keyevent@0__:del") and listener.read()
    assert client("RPUSH", "list", "a", "b") == 2 and client("PEXPIREAT", "list", 4 * 10**12) == 1
    for source, target in zip(["list", *SPREAD], SPREAD):
        assert client("RENAME", source, target) == b"OK" and listener.read()[1:] == [
            b"__keyevent@0__:rename_to", target.encode()]
    last = SPREAD[-1]
    assert client("LRANGE", last, 0, -1) == [b"a", b"b"] and client("PEXPIRETIME", last) == 4 * 10**12
    for key in SPREAD[:6]:
        assert "no such key" in str(client("RENAME", key, last)) and client("COPY", key, last, "REPLACE") == 0
        assert [client("COPY", last, key), client("COPY", last, key), client("RENAMENX", last, key)] == [1, 0, 0]
    assert client("MOVE", "k0", 1) == 0 and client("MOVE", "k1", 1) == 1 and client("EXISTS", "k1") == 0
    assert pipeline(client, [("SELECT", 1), ("MOVE", "k1", 0), ("SELECT", 0), ("LLEN", "k1")])[1::2] == [1, 2]


def check_scripts_and_blocking(client, other):
    sha = client("SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])")
    assert client("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function(k) return k[1] end)")
    for key in (f"count:{i}" for i in range(12)):
        assert other("EVALSHA", sha, 1, key) == 1 and other("FCALL", "f", 1, key) == key.encode()
    crossing = "redis.call('SET', KEYS[1], 1) return redis.pcall('SET', ARGV[1], 1)"
    assert client("EVAL", crossing, 1, "{a}1", "{a}2") == b"OK"
    assert client("EVAL", crossing, 1, "{a}3", "{b}") == b"OK" and client("EXISTS", "{a}3", "{b}") == 2
    for key in (f"queue:{i}" for i in range(6)):
        other.send("BLPOP", key, 0)
        other.file.flush()
        assert client("RPUSH", key, "job") == 1 and other.read() == [key.encode(), b"job"]


def check_rights(admin, client):
    assert admin("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-restore", "-eval") == b"OK"
    wait_for("the user", lambda: client("AUTH", "app", "secret") == b"OK")
    assert client("SET", "moved", 1) == b"OK" and client("COPY", "moved", "moved", "DB", 1) == 1
    assert admin("SELECT", 1) and admin("DEL", "moved") and admin("SELECT", 0)
    assert "NOPERM" in str(pipeline(client, [("GET", "moved"), ("EVAL", "return 1", 1, "moved")])[1])
    assert "NOSCRIPT" in str(client("EVALSHA", hashlib.sha1(b"return 1").hexdigest(), 1, "moved"))


def check_rights_lost_after_queueing(admin, client):
    assert admin("MSET", *(word for key in SPREAD for word in (key, "old"))) == b"OK"
    assert admin("ACL", "SETUSER", "demoted", "on", ">secret", "~*", "+@all") == client("AUTH", "demoted", "secret")
    pipeline(client, [("MULTI",), ("MSET", *(word for key in SPREAD for word in (key, "new"))), ("DEL", *SPREAD),
                      ("MGET", *SPREAD[1:])])
    assert admin("ACL", "SETUSER", "demoted", "resetkeys", *(f"~{key}" for key in SPREAD[1:])) == b"OK"
    *denied, values = client("EXEC")
    assert all("NOPERM" in str(reply) for reply in denied) and values == [b"old"] * (len(SPREAD) - 1), values


def check_script_kill(client, other):
    assert client("CONFIG", "SET", "busy-reply-threshold", 60000) == b"OK"
    other.send("EVAL", "while true do end", 1, "k0")
    other.file.flush()
    wait_for("the kill", lambda: client("SCRIPT", "KILL") == b"OK")
    assert "killed" in str(other.read())


def check_http(node):
    names = [f"http:{i:02}" for i in range(24)]

    def transact(conditions, operations):
        return node.ask("POST", "/consistent/redis-0", json.dumps({"if": conditions, "then": operations}))
    written = transact([{"key": name, "exists": False} for name in names],
                       [{"put": name, "value": name} for name in names]).json()["results"]
    read = transact([], [{"get": name} for name in names]).json()["results"]
    assert [(row["value"], row["version"]) for row in read] == [(row["key"], row["version"]) for row in written]
    conditions = [{"key": row["key"], "version": row["version"]} for row in written]
    deletions = [{"delete": name} for name in names]
    for i in range(6):
        conflict = transact([*conditions[:i], {"key": names[i], "exists": False}, *conditions[i + 1:]], deletions)
        assert conflict.status == 412 and conflict.json()["error"]["condition"] == i, conflict.body
    page = node.ask("GET", "/consistent/redis-0?prefix=http:&after=http:03&limit=10").body.splitlines()
    assert [json.loads(line).get("key") for line in page[:10]] == names[4:14]
    assert transact(conditions, deletions).status == 200


def test_a_database_spreads_over_new_nodes_and_serves_all_commands(cluster):
    first = cluster.add(*FLAGS)
    client = Client(first)
    assert pipeline(client, [("SET", key, key) for key in KEYS]) == [b"OK"] * len(KEYS)
    nodes = cluster.of(2, *FLAGS)
    wait_for_buckets(nodes, [0, 341, 341, 342])
    other = Client(nodes[2])
    wait_for("the keys of all shards",
             lambda: f"_consistent_keys {len(KEYS)}\n".encode() in first.ask("GET", "/metrics").body)
    check_keys_of_all_slots(other)
    check_commands_across_shards(client, other)
    check_transfers(client, Client(nodes[1]))
    check_scripts_and_blocking(client, other)
    check_rights(client, Client(first))
    check_rights_lost_after_queueing(client, Client(first))
    check_script_kill(client, other)
    check_http(nodes[1])
    assert client("FLUSHDB") == b"OK" and other("DBSIZE") == 0
    assert client("SET", "large", b"x" * 1_000_000) == b"OK"
    wait_for("three times the fullest shard", lambda: int(get_info(other, "memory")["used_memory"]) > 3_000_000)
    assert pipeline(other, [("SET", "a", 1), ("SELECT", 1), ("DBSIZE",), ("FLUSHALL",), ("DBSIZE",)])[2::2] == [1, 0]
    assert client("DBSIZE") == 0


def test_other_shards_keep_serving_when_a_shard_has_no_majority(cluster):
    nodes = cluster.of(2, *FLAGS, "--redis-replicas", 1)
    wait_for_buckets(nodes, [0, 512, 512])
    client, writer = Client(nodes[0]), Client(nodes[0])
    assert client("MSET", *(word for key in SPREAD for word in (key, "old"))) == b"OK"
    assert client("MGET", *SPREAD) == [b"old"] * len(SPREAD)
    lost = next(shard["number"] for shard in list_shards(nodes[0]) if shard["leader"] == 2)
    nodes[1].kill()
    wait_for("the failure", lambda: not all(shard["leader"] for shard in list_shards(nodes[0])))
    writer.send("MSET", *(word for key in SPREAD for word in (key, "new")))
    writer.file.flush()
    replies = pipeline(client, [("GET", key) for key in SPREAD])
    errors = [str(reply) for reply in replies if reply != b"old"]
    assert 0 < len(errors) < len(SPREAD) and all(f"NOREPLICAS shard {lost} has no" in error for error in errors), replies
    assert f"NOREPLICAS shard {lost}" in str(writer.read())
    nodes[1].start()
    assert wait_for("the shard", lambda: isinstance(client("MGET", *SPREAD), list))
    assert client("MGET", *SPREAD) == [b"old"] * len(SPREAD)


def test_a_key_that_does_not_fit_into_a_shard_stays_where_it_is(cluster):
    first = cluster.add(*REDIS, "--redis-db", "0=consistent")
    client = Client(first)
    assert client("SET", "large", b"x" * 3_000_000) == b"OK" and client("CONFIG", "SET", "maxmemory", "2mb") == b"OK"
    first.stop()
    first.flags = FLAGS
    client = Client(first.start())
    wait_for("the obstacle", lambda: b"maxmemory" in first.run("shards").out)
    assert client("STRLEN", "large") == 3_000_000 and client("CONFIG", "SET", "maxmemory", 0) == b"OK"
    wait_for_buckets([first], [0, 1024])
    assert client("STRLEN", "large") == 3_000_000


if __name__ == "__main__":
    sys.exit(main(globals()))
