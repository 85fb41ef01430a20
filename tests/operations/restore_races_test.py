"""Tests that a restore of missing keys loses no write of a client."""
import concurrent.futures
import json
import pathlib
import sys
import urllib.parse

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from operations.restore_part_test import FUTURE_MS, create_sharded, encode, select, start, succeed
from processes import main, wait_for

KEYS = [f"key:{number}" for number in range(6000)]


def restore_point(node):
    return node.ask("GET", "/status").json()["node"]["restore_point"]


def is_busy(reply):
    return isinstance(reply, RuntimeError) and "BUSYKEY" in str(reply)


def test_backdated_commands_change_no_key_of_a_client(cluster):
    node = start(cluster, 3, "0=data,level=all", "1=data,level=all")
    create_sharded(node, "redis-1")
    for number in 0, 1:
        client, restore = select(node, number), select(node, number)
        assert restore("CLIENT", "BACKDATE", restore_point(node)) == b"OK"
        assert client("SET", "string", "newer") == b"OK" and client("INCR", "counter") == 1
        assert client("HSET", "hash", "field", "newer") == 1
        for key in "string", "counter", "hash":
            assert is_busy(restore("SET", key, "old", "NX")) and is_busy(restore("HSET", key, "other", "old"))
            assert is_busy(restore("PEXPIREAT", key, FUTURE_MS)) and client("TTL", key) == -1
        assert client("MGET", "string", "counter") == [b"newer", b"1"]
        assert client("HGETALL", "hash") == [b"field", b"newer"]

        # Clients change collections between two commands of their restore.
        assert restore("HSET", "joint", "m", "old") == 1 and restore("RPUSH", "list", "a") == 1
        assert client("HSET", "joint", "a", "newer") == 1 and client("DEL", "list") == 1
        assert not is_busy(restore("HSET", "joint", "a", "old", "z", "old"))
        assert client("HMGET", "joint", "a", "m", "z") == [b"newer", b"old", b"old"]
        assert client("HLEN", "joint") == 3

        assert client("SET", "deleted", "newer") == b"OK" and client("DEL", "deleted") == 1
        assert client("RPUSH", "cleared", *range(5000)) == 5000 and client("DEL", "cleared") == 1
        restore("SET", "deleted", "old", "NX")
        restore("RPUSH", "cleared", "old")
        assert client("EXISTS", "deleted", "cleared") == 0 and client("LLEN", "cleared") == 0
        assert client("DBSIZE") == 4
        assert all("only SET" in str(restore(*words)) for words in (("DEL", "none", "string"), ("MSET", "counter", 5)))
        assert restore("MULTI") == b"OK" and restore("SET", "string", "old") == b"QUEUED"
        assert "only SET" in str(restore("EXEC")) and restore("GET", "string") == b"newer"
        assert restore("CLIENT", "BACKDATE", "1971-01-01T00:00:00.000Z+0000") == b"OK"
        assert isinstance(restore("SET", "ancient", 1), RuntimeError)


def test_a_backdated_write_loses_against_a_write_of_the_same_batch(cluster):
    node = start(cluster, 1, "0=data")
    client, restore = select(node, 0), select(node, 0)
    assert restore("CLIENT", "BACKDATE", restore_point(node)) == b"OK" and restore("HSET", "hash", "first", "old") == 1
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for field in range(200):
            racing = pool.submit(restore, "HSET", "hash", field, "old")
            client("HSET", "hash", field, "newer")
            racing.result()
    assert client("HMGET", "hash", *range(200)) == [b"newer"] * 200


def test_a_collection_is_restored_whole_after_a_purge(cluster):
    node = start(cluster, 1, "0=data")
    client, restore = select(node, 0), select(node, 0)
    assert restore("CLIENT", "BACKDATE", restore_point(node)) == b"OK"
    assert client("SET", "other", 1) == b"OK" and client("DEL", "other") == 1
    wait_for("the purge", lambda: node.ask("GET", "/status").json()["store"]["tombstones"] == 0)
    assert [restore("SADD", "set", "a"), restore("SADD", "set", "b"), restore("PEXPIREAT", "set", FUTURE_MS)] == [1] * 3


def test_backdated_lines_lose_against_later_writes(cluster):
    node = start(cluster, 3)
    create_sharded(node, "sharded")
    for keyspace in "plain", "sharded":
        path = f"/kv/{keyspace}?as_of={urllib.parse.quote(restore_point(node))}"

        def lines(value, number, names):
            return [line for name in names for line in ({"key": name, "value": value}, {"counter": name, "value": number},
                                                        {"map": "map", "field": name, "value": value})]

        succeed(node.run("import", keyspace, "-", stdin=encode(lines("newer", 1, "abcdef"))))
        assert node.ask("POST", path, encode(lines("old", 2, "abcdefg"))).json()["failed"] == 0
        for name in "abcdefg":
            value, number = (b"old", 2) if name == "g" else (b"newer", 1)
            assert node.get(keyspace, name).body == node.ask("GET", f"/maps/{keyspace}/map/{name}").body == value
            assert node.ask("GET", f"/counters/{keyspace}/{name}").json()["value"] == number
        assert node.ask("POST", path, encode([{"key": "a", "delete": True}])).status == 400
    assert node.ask("POST", "/kv/plain?as_of=yesterday", b"").status == 400


def test_a_restore_keeps_the_writes_on_another_node(cluster):
    node = start(cluster, 3, "0=data,level=quorum")
    client, writer = select(node, 0), select(cluster.nodes[1], 0)
    assert client("MSET", *(word for key in KEYS[::2] for word in (key, "old"))) == b"OK"
    for key in KEYS[1:600:2]:
        assert client("SADD", key, "old") == 1
    backup = cluster.dir / "backup"
    succeed(node.run("backup", backup))
    assert client("FLUSHDB") == b"OK"
    written = set()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        restore = pool.submit(node.run, "restore", backup, "--db", "0")
        wait_for("the first restored key", lambda: client("DBSIZE") > 0 or restore.done())
        for key in sorted(KEYS, reverse=True):
            if restore.done():
                break
            assert writer("SET", key, "newer") == b"OK"
            written.add(key)
        succeed(restore.result())
    for reader in client, writer:
        wait_for("all writes", lambda reader=reader: all(reader("GET", key) == b"newer" for key in written))
    assert all(client("EXISTS", key) == 1 for key in KEYS[:600:7])
    restored = [line for line in map(json.loads, node.run("export", "redis-0").out.splitlines()) if "key" in line]
    assert len({line["timestamp"] for line in restored if line["value"] == "old"}) < 100, "each batch has one timestamp"


if __name__ == "__main__":
    sys.exit(main(globals()))
