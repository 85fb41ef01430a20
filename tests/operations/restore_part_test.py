"""Tests the restore of a part into a running cluster."""
import json
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, main, refused, wait_for
from support.cluster import Cluster, run_program, wait_for_all
from support.consistent import REDIS
from support.redis_client import Client

FUTURE_MS = 4_000_000_000_000


def succeed(result):
    assert result.status == 0, result.err
    return result.out.decode()


def start(cluster, count, *databases):
    flags = [*REDIS, *(f"--redis-db={database}" for database in databases)]
    cluster.nodes = [Node(cluster, node_id + 1, *flags) for node_id in range(count)]
    for node in cluster.nodes:
        node.start(wait=False)
    wait_for_all(cluster.nodes)
    return cluster.nodes[0]


def create_sharded(node, name):
    wait_for("the keyspace", lambda: node.run("keyspace", "create", name, "--shards=3", "--replicas=1").status == 0)


def encode(lines):
    return "".join(json.dumps(line) + "\n" for line in lines).encode()


def export(node, *words):
    """A write shifts an expiry time by its own duration, so only the year counts."""
    lines = [json.loads(line) for line in node.run("export", *words).out.splitlines()]
    return sorted(json.dumps({**line, "timestamp": 0, "expires": line.get("expires", "")[:4]}) for line in lines)


def fill_database(client):
    """The large hash spans several blocks of a snapshot, and several pages of a sharded keyspace."""
    for command in (("SET", "text", b"\xff\0"), ("SET", b"\xffkey", 1), ("SET", "number", 5), ("INCRBY", "number", 2),
                    ("INCR", "counter"), ("RPUSH", "list", "b", "a", "b"), ("SADD", "set", "", "x" * 600),
                    ("ZADD", "sorted", 1, "a", "-inf", "b"), ("ZINCRBY", "sorted", 2, "a"),
                    ("HSET", "hash", "old", 1), ("DEL", "hash"), ("HSET", "hash", "a", 1), ("HINCRBY", "hash", "a", 2),
                    ("HINCRBY", "hash", "b", 4), ("SET", "deleted", 1), ("INCR", "deleted"), ("DEL", "deleted"),
                    ("HSET", "large", *(word for field in range(30) for word in (field, "v" * 50_000))),
                    *(("PEXPIREAT", key, FUTURE_MS) for key in ("text", "number", "counter", "list"))):
        assert not isinstance(client(*command), RuntimeError), command[:2]


def read_database(client):
    reads = {b"string": ("GET",), b"list": ("LRANGE", 0, -1), b"set": ("SMEMBERS",), b"hash": ("HGETALL",),
             b"zset": ("ZRANGE", 0, -1, "WITHSCORES")}
    contents = {}
    for key in client("KEYS", "*"):
        kind = client("TYPE", key)
        value = client("DUMP", key) if kind == b"stream" else client(reads[kind][0], key, *reads[kind][1:])
        if kind == b"hash":
            value = dict(zip(value[::2], value[1::2], strict=True))
        contents[key] = kind, sorted(value) if kind == b"set" else value, client("PEXPIRETIME", key)
    return contents


def select(node, number):
    client = Client(node)
    assert client("SELECT", number) == b"OK"
    return client


def check_databases(node, archive, saved):
    for number, contents in saved.items():
        client = select(node, number)
        assert client("FLUSHDB") == b"OK"
        assert f"restored {len(contents)} keys\n" in succeed(node.run("restore", archive, "--db", str(number))), number
        assert read_database(client) == contents, number
        assert client("HSET", "hash", "newer", 1) == 1 and client("INCR", "number") == 8
        assert "restored 0 keys" in succeed(node.run("restore", archive, "--db", str(number))), number
        assert client("HEXISTS", "hash", "newer") == 1
        succeed(node.run("restore", archive, "--db", str(number), "--replace", "--match", "[hn]*"))
        assert read_database(client) == contents, number
    strong = select(node, 3)
    assert strong("DEL", "lock") == 1
    succeed(node.run("restore", archive, "--db", "3"))
    assert strong("GET", "lock") == b"holder" and strong("TTL", "lock") > 0


def check_keyspace(node, archive, saved):
    """The keys of the batch lie between many other keys, so the probe needs several listings."""
    others = [{"key": f"a{number}", "value": ""} for number in range(4100)]
    succeed(node.run("import", "copy", "-", stdin=encode([*others, {"key": "b", "value": "newer"}])))
    assert "and kept 1 " in succeed(node.run("restore", archive, "--keyspace", "site", "--as", "copy"))
    assert node.get("copy", "b").body == b"newer"
    succeed(node.run("drop", "copy"))
    succeed(node.run("import", "copy", "-", stdin=encode([{"map": "a", "field": "newer", "value": ""}])))
    succeed(node.run("restore", archive, "--keyspace", "site", "--as", "copy", "--replace"))
    assert export(node, "copy") == saved


def check_refusals(cluster, node, backup):
    for words, status, text in ((("--db", "1", "--match", "deleted"), 1, "no unexpired key in database 1"),
                                (("--db", "9"), 2, "does not serve database 9"),
                                (("--keyspace", "redis-1"), 2, "--db 1"),
                                (("--keyspace", "dropped"), 1, "no unexpired key"),
                                (("--registers", "datacake.locks"), 2, "cannot be copied"),
                                (("--db", "0", "--new-cluster"), 2, "--new-cluster does not apply"),
                                (("--db", "0", "--lost", "9-8"), 2, "ranges of hash slots"),
                                (("--match", "*"), 2, "without --db")):
        refused(node.run("restore", backup, *words), status, text)
    with Cluster(cluster.program) as other:
        stranger = start(other, 1, "0=data", "1=consistent")
        refused(stranger.run("restore", backup, "--db", "1"), 2, "the backup is of cluster", "--confirm")
        result = stranger.run("restore", backup, "--db", "0", "--confirm")
        assert result.status == 5 and "is a stream" in result.err and "nothing was changed" in result.err, result.err
        assert Client(stranger)("DBSIZE") == 0
        succeed(stranger.run("restore", backup, "--db", "1", "--confirm"))
        assert read_database(select(stranger, 1)) == read_database(select(node, 1))
        local = other.dir / "local"
        succeed(run_program(cluster.program, "backup", "--data-dir", stranger.dir / "data", local))
        refused(stranger.run("restore", local, "--db", "1"), 5, "the files of one node")


def test_a_deleted_sharded_keyspace_is_not_restored_without_its_shards(cluster):
    node = start(cluster, 1)
    create_sharded(node, "orders")
    assert node.put("orders", "1", b"paid").status == 200
    succeed(node.run("backup", cluster.dir / "backup"))
    succeed(node.run("keyspace", "delete", "orders"))
    restore = ["restore", cluster.dir / "backup", "--keyspace", "orders"]
    wait_for("the end of the deletion", lambda: not node.ask("GET", "/cluster/shards").json()["store"]["keyspaces"])
    refused(node.run(*restore), 2, "datacake keyspace create orders")
    assert "every node will store all of keyspace old" in node.run(*restore, "--as", "old").err
    refused(node.run(*restore, "--match", "1", "--match", "2"), 2, "--match is given with different values")
    create_sharded(node, "orders")
    succeed(node.run(*restore))
    assert node.get("orders", "1").body == b"paid"


def test_a_restore_keeps_types_and_ttls(cluster):
    node = start(cluster, 1, "0=consistent", "1=data", "2=data", "3=strong")
    create_sharded(node, "redis-2")
    for number in 0, 1, 2:
        fill_database(select(node, number))
    assert Client(node)("XADD", "stream", "1-1", "a", "b") and Client(node)("XGROUP", "CREATE", "stream", "g", 0)
    assert select(node, 3)("SET", "lock", "holder", "EX", 100_000) == b"OK"
    expires = {"expires": "2096-06-01T00:00:00.000Z"}
    site = [{"key": "a", "value": "1", **expires}, {"key": "b", "value": ""}, {"counter": "a", "value": -5},
            {"counter": "a", **expires}, {"map": "a", "field": "f", "value": "v", **expires},
            {"set": "a", "member": "m"}, {"set": "a", **expires}, {"sorted": "a", "member": "m", "score": 1.5},
            {"list": "a", "position": {"base64": "gBofvTgwAACe3Qt5kSxaJw=="}, "value": "first"}]
    for name in "site", "dropped":
        succeed(node.run("import", name, "-", stdin=encode(site)))
    succeed(node.run("drop", "dropped"))
    backup, archive = cluster.dir / "backup", cluster.dir / "backup.tar"
    succeed(node.run("backup", backup))
    archive.write_bytes(node.ask("GET", "/backup").body)
    check_databases(node, archive, {number: read_database(select(node, number)) for number in (0, 1, 2)})
    check_keyspace(node, archive, export(node, "site"))
    check_refusals(cluster, node, backup)


if __name__ == "__main__":
    sys.exit(main(globals()))
