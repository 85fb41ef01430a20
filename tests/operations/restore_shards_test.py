"""Tests that a whole restore streams sharded data into nodes that cannot hold all of it."""
# ctest: no-tsan: the commands have one thread, and other tests cover the threads of the shards
import pathlib
import shutil
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, main, refused, run, wait_for
from support.consistent import REDIS
from support.redis_client import Client

FLAGS = (*REDIS, "--redis-db", "0=consistent,sharded", "--redis-db", "1=consistent",
         "--redis-db", "2=consistent,sharded")
LIMIT = 2 << 20
VALUE = bytes(range(256)) * 16
KEYS = [f"key:{number}" for number in range(2 * LIMIT // len(VALUE))]
LIBRARY = "#!lua name=library\nredis.register_function('read', function(keys) return redis.call('GET', keys[1]) end)"


def succeed(result):
    assert result.status == 0 and "warning" not in result.err, result.err
    return result.out.decode()


def start(cluster, *nodes):
    cluster.nodes += nodes
    for node in nodes:
        node.start(wait=False)
    wait_for("the nodes", lambda: all(node.is_ready() for node in cluster.nodes))


def list_shards(node):
    return [shard for shard in node.ask("GET", "/cluster/shards").json()["shards"][1:] if shard["buckets"] > 0]


def fill(node):
    client = Client(node)
    for key in KEYS:
        client.send("SET", key, VALUE)
    client.file.flush()
    assert {client.read() for _ in KEYS} == {b"OK"}
    for command in ("HSET hash a 1 b 2", "HEXPIRE hash 3600 FIELDS 1 a", "RPUSH list a b", "EXPIRE list 3600",
                    "XADD stream 1-1 a 1", "XADD stream 2-1 a 2", "XGROUP CREATE stream group 0",
                    "XREADGROUP GROUP group reader STREAMS stream >", "XDEL stream 1-1", "SELECT 1", "SET unsharded 1",
                    "SELECT 2", "ZADD sorted 1.5 a"):
        assert not isinstance(client(*command.split()), RuntimeError), command
    assert client("FUNCTION", "LOAD", LIBRARY) == b"library"
    succeed(node.run("keyspace", "create", "orders", "--shards", "8", "--replicas", "1"))
    for key in "order", *KEYS[:32]:  # Each node gets some of the keys.
        assert node.put("orders", key, VALUE).status in (200, 204)


def read(node):
    client = Client(node)
    replies = [client(*command.split()) for command in (
        "DBSIZE", "HMGET hash a b", "HPEXPIRETIME hash FIELDS 2 a b", "LRANGE list 0 -1", "PEXPIRETIME list",
        "XINFO STREAM stream FULL", f"FCALL read 1 {KEYS[0]}", "SELECT 1", "GET unsharded", "SELECT 2",
        "ZSCORE sorted a")]
    assert not any(isinstance(reply, RuntimeError) for reply in replies), replies
    return replies, set(Client(node)("MGET", *KEYS)), node.get("orders", "order").body


def check_closed(cluster, node):
    client = Client(node)
    for command in (("GET", KEYS[0]), ("SET", "new", 1), ("DBSIZE",), ("SCAN", 0), ("FLUSHALL",)):
        assert "LOADING database" in str(client(*command)), command
    assert client("SELECT", 1) == b"OK" and client("GET", "unsharded") == b"1"
    answer = node.ask("GET", f"/consistent/redis-0/{KEYS[0]}")
    assert answer.status == 503 and b"not loaded yet" in answer.body, answer.body
    wait_for("the finding", lambda: b"database_loading" in node.run("doctor", "--json").out)
    refused(node.run("backup", cluster.dir / "early"), 5, "not loaded yet")
    result = node.run("verify")
    refused(result, 5, "finish datacake restore --shards")
    assert b"database 2 is not loaded" in result.out and b"keyspace orders is not loaded" in result.out, result.out


def wait_for_log(node, event):
    """A thread of the server writes the log, so a line can appear after the response to its request."""
    wait_for(f"the log line '{event}'", lambda: event in (node.dir / "log").read_text())


def test_a_database_is_twice_as_large_as_the_memory_of_a_node(cluster):
    backup, other = cluster.dir / "backup", cluster.dir / "other"
    start(cluster, Node(cluster, 1, *FLAGS), Node(cluster, 2, *FLAGS))
    first, second = cluster.nodes
    wait_for("the shards", lambda: len(list_shards(first)) == 2)
    succeed(first.run("backup", other))
    fill(first)
    expected = read(first)
    succeed(first.run("replicas", "1"))
    succeed(first.run("shards", "--pause"))
    wait_for_log(first, "has paused the moves of all data")
    succeed(first.run("backup", backup))
    first.kill()
    second.kill()
    shutil.rmtree(first.dir / "data")

    refused(run("restore", "--defer-shards", "--data-dir", first.dir / "data", backup), 2, "requires --new-cluster")
    output = succeed(run("restore", "--new-cluster", "--defer-shards", "--data-dir", first.dir / "data", backup))
    for advice in "keyspaces and databases are not loaded yet", "datacake replicas 1", "datacake shards --pause":
        assert advice in output, output
    assert not any(VALUE[:256] in path.read_bytes() for path in (first.dir / "data").rglob("*") if path.is_file())
    first.flags += ("--redis-maxmemory", str(LIMIT >> 20))
    cluster.nodes = []
    start(cluster, first)
    succeed(first.run("replicas", "1"))
    refused(first.run("restore", "--shards", other), 5, "restored from another backup")
    result = first.run("restore", "--shards", backup)
    assert result.status == 5 and "out of memory" in result.err, result.err
    check_closed(cluster, first)

    succeed(first.run("shards", "--pause"))
    start(cluster, Node(cluster, 3, *first.flags), Node(cluster, 4, *first.flags))
    wait_for("a plan for the new nodes", lambda: first.ask("GET", "/cluster/shards").json()["misplaced_buckets"] > 0)
    refused(first.run("restore", "--shards", backup), 5, "the moves are paused", "shards --resume")
    succeed(first.run("shards", "--resume"))
    output = succeed(cluster.nodes[-1].run("restore", "--shards", backup))
    assert f"loaded 2 sharded databases with {len(KEYS) + 4} keys" in output and "loaded 1 sharded keyspace " in output
    for event in "loading database 2", "loaded database 2", "loaded 1 sharded keyspace":
        wait_for_log(cluster.nodes[-1], event)
    assert read(first) == expected
    assert sorted(shard["replicas"] for shard in list_shards(first)) == [[1], [3], [4]]
    assert "Unrecognized" in str(Client(first)("XCLAIM", "stream", "group", "reader", 0, "1-0", "RESTORING"))
    assert Client(first)("XPENDING", "stream", "group")[:3] == [2, b"1-1", b"2-1"]  # The stream has lost entry 1-1.
    assert Client(first)("SET", KEYS[0], "newer") == b"OK"
    result = first.run("restore", "--shards", backup)
    assert "skipped 1" in succeed(result) and "may have the data of another backup" in result.err, result.err
    assert Client(first)("GET", KEYS[0]) == b"newer"


def test_the_load_of_a_keyspace_names_a_node_that_is_down(cluster):
    first, backup = cluster.add("--drain-s", "0"), cluster.dir / "backup"
    wait_for("the keyspace", lambda: first.run("keyspace", "create", "orders", "--shards=2", "--replicas=1").status == 0)
    succeed(first.run("backup", backup))
    first.kill()
    shutil.rmtree(first.dir / "data")
    succeed(run("restore", "--new-cluster", "--data-dir", first.dir / "data", backup))
    succeed(first.start().run("replicas", "1"))
    second = cluster.add()
    cluster.wait_whole()
    second.kill()
    refused(first.run("restore", "--shards", backup), 4, "node 2 is down", "datacake forget")


if __name__ == "__main__":
    sys.exit(main(globals()))
