"""Tests that an export is complete, or fails."""
import base64
import json
import pathlib
import signal
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, refused, wait_for
from support.diagnosis import MEMORY
from support.redis_client import Client
from support.rescue import start_listening, succeed


def exported(node, *words):
    result = node.run("export", *words)
    assert result.status == 0, result.err
    lines = [json.loads(line) for line in result.out.splitlines()]
    return [{name: value for name, value in line.items() if name != "timestamp"} for line in lines]


def test_an_export_reads_a_quorum_unless_told_otherwise(cluster):
    first, second, third = cluster.of(3, *MEMORY)
    succeed(first, "keyspace", "create", "sharded", "--shards", "2")
    expected = [{"key": "a", "value": "1"}]
    for keyspace in "plain", "sharded":
        assert first.put(keyspace, "a", b"1", "all").status == 200
        assert exported(third, keyspace, "--prefix", "a") == expected
    assert first.ask("GET", "/kv/plain?consistency=most").status == 400

    second.stop()
    third.stop()
    wait_for("the failures", lambda: first.ask("GET", "/maps/plain?consistency=quorum").status == 503)
    for keyspace, cause in ("plain", "a majority of the replicas is down"), ("sharded", "requires 2 replicas"):
        result = first.run("export", keyspace)
        assert result.status != 0 and cause in result.err and result.out == b"", result.err
        assert exported(first, keyspace, "--consistency", "none") == expected


def test_an_rdb_export_reads_a_quorum_unless_told_otherwise(cluster):
    """The two other nodes are paused, so the returning node cannot get the writes that it has missed."""
    databases = (f"--redis-db={db}=data,level=quorum" for db in (0, 1))
    first, second, third = cluster.of(3, "--redis", "127.0.0.1:0", *databases)
    succeed(first, "keyspace", "create", "redis-1", "--shards", "2")
    clients = Client(first), Client(first)
    assert clients[1]("SELECT", 1) == b"OK"
    third.stop()
    for client in clients:
        assert [client("SET", f"key-{i}", i) for i in range(20)] == [b"OK"] * 20

    def export(db, *words):
        return third.run("export", "--format=rdb", f"--db={db}", *words)
    first.pause()
    second.pause()
    start_listening(third)
    wait_for("the Redis port", lambda: export(0, "--consistency=none").err == "exported 0 keys\n")
    for db in 0, 1:
        refused(export(db), 3, "a majority of the replicas is down", "--consistency none")
    for node in first, second:
        node.process.send_signal(signal.SIGCONT)
    for db in 0, 1:
        result = wait_for("the export", lambda db=db: (result := export(db)).status == 0 and result)
        assert result.err == "exported 20 keys\n", result.err


def test_binary_keys_hide_nothing_after_a_restart(cluster):
    node = cluster.add()
    succeed(node, "keyspace", "create", "sharded", "--shards", "2", "--replicas", "1")
    fields = "".join(json.dumps({"map": "user", "field": f"f{i:04}", "value": "v"}) + "\n" for i in range(1200))
    lookalikes = [b"\xff%ca\0\0%s" % (kind, rest) for kind in b"iklmosw" for rest in (b"b", b"12345678")]
    lookalikes += [b"\xfffa\0\0", b"\xffkka\0\0"]  # Only Redis clients could have written such records.
    lookalikes += [b"\xffwfuser\0\0"]  # A collection tombstone of the map would have this key.
    # The last keyspace has only a key that sorts behind records of the same kind, where a sample does not find it.
    keys = {"plain": [b"\xff\x01\x9a", *lookalikes], "sharded": [b"\xff\x01\x9a", *lookalikes], "late": [b"\xfffz"]}
    for keyspace, own in keys.items():
        assert node.ask("POST", f"/counters/{keyspace}/visits?add=5").status == 200
        assert node.run("import", keyspace, "-", stdin=fields.encode()).status == 0
        assert all(node.put(keyspace, key, b"mine").status == 200 for key in own)
    node.stop()
    node.start()
    for keyspace, own in keys.items():
        assert node.ask("GET", f"/counters/{keyspace}/visits").json()["value"] == 5
        lines = exported(node, keyspace)
        documents = [base64.b64decode(line["key"]["base64"]) for line in lines if "key" in line]
        assert documents == sorted(own) and len(lines) == len(documents) + 1201
        assert node.run("import", f"{keyspace}-copy", "-", stdin=node.run("export", keyspace).out).status == 0
        assert exported(node, f"{keyspace}-copy") == lines
    assert len(node.ask("GET", "/kv/plain?limit=1202").body.splitlines()) == 1202
    succeed(node, "keyspace", "copy", "plain", "loaded", "--shards", "2", "--replicas", "1")
    assert exported(node, "loaded") == exported(node, "plain")


if __name__ == "__main__":
    sys.exit(main(globals()))
