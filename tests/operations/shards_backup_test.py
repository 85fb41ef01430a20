"""Tests that a backup, a restore and a drain keep every key of a sharded database."""
import concurrent.futures
import contextlib
import hashlib
import itertools
import pathlib
import re
import shutil
import sqlite3
import sys
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, main, refused, run, wait_for
from support.consistent import REDIS
from support.redis_client import Client

SHARDED = (*REDIS, "--redis-db", "0=consistent,sharded", "--redis-db", "*=consistent")
KEYS = [f"key:{number}" for number in range(200)]


def is_spread(node):
    """Returns whether all four shards own buckets."""
    return sum(shard["buckets"] > 0 for shard in node.ask("GET", "/cluster/shards").json()["shards"][1:]) == 4


def write_rounds(node, is_done):
    """Each round stores its number in all keys, one key after another."""
    client = Client(node)
    for number in itertools.count(1):
        for key in KEYS:
            assert client("SET", key, number) == b"OK"
            if is_done.is_set():
                return


def read_rounds(node):
    return [int(value) for value in Client(node)("MGET", *KEYS)]


def succeed(result):
    assert result.status == 0 and "warning" not in result.err, result.err


def delete_snapshot(backup, group):
    """The backup keeps valid checksums, as if the node had left the group out."""
    path, sums = backup / "snapshots" / "lane-000.sqlite", backup / "SHA256SUMS"
    old_sum = hashlib.sha256(path.read_bytes()).hexdigest()
    with contextlib.closing(sqlite3.connect(path)) as database, database:
        rows = database.execute("SELECT documents.rowid, value FROM documents JOIN keyspaces ON keyspace = number "
                                "WHERE name = 'manifests'").fetchall()
        (row,) = (row for row, manifest in rows if re.search(group, manifest))
        database.execute("DELETE FROM documents WHERE rowid = ?", (row,))
    sums.write_text(sums.read_text().replace(old_sum, hashlib.sha256(path.read_bytes()).hexdigest()))


def check_missing_shards(cluster, backup):
    copy, target = shutil.copytree(backup, cluster.dir / "incomplete"), cluster.dir / "target"
    for group, error in (rb"shard\.\w{16}\.2", "lacks shard 2, which owns"), (rb"datacake\.redis", "lacks shard 0"):
        delete_snapshot(copy, group)
        refused(run("backup", "--verify", copy), 5, error)
        refused(run("restore", "--new-cluster", "--data-dir", target, copy), 5, error)
        assert not target.exists()


def check_schedule(cluster, node):
    location, target = cluster.dir / "scheduled", cluster.dir / "small"
    location.mkdir()
    node.stop()
    node.flags += ("--backup-to", location, "--backup-every", "366d")
    node.start()
    wait_for("the scheduled backup", lambda: "stored and verified" in (node.dir / "log").read_text())
    succeed(run("backup", "--verify", location))
    refused(run("restore", "--memory-mib", "63", "--data-dir", target, location), 5, "needs about 64 MiB")
    assert not target.exists()


def check_drains(first, third, fourth):
    """During the pause, the shards of the drained nodes keep their buckets and their outdated plans."""
    succeed(first.run("shards", "--pause"))
    succeed(first.run("forget", "4", "--drain"))
    fourth.kill()
    listing = first.run("shards").out.decode()
    assert re.findall(r"(?m)^ +(\d) +\d +(\d) +\S+ MiB$", listing) == [("1", "5"), ("2", "5"), ("3", "5")], listing
    refused(first.run("forget", "3", "--drain"), 2, "fewer voters")
    succeed(first.run("forget", "3", "--drain", "--confirm"))
    third.kill()
    succeed(first.run("replicas", "1"))


def test_a_sharded_database_survives_a_drain_and_a_restore(cluster):
    cluster.nodes = first, second, third, fourth = [Node(cluster, node_id, *SHARDED) for node_id in (1, 2, 3, 4)]
    for node in cluster.nodes:
        node.start(wait=False)
    wait_for("the nodes", lambda: all(node.is_ready() for node in cluster.nodes))
    assert Client(first)("MSET", *(word for key in KEYS for word in (key, 0))) == b"OK"
    wait_for("shards with keys", lambda: is_spread(first))

    backup, is_done = cluster.dir / "backup", threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(write_rounds, second, is_done)
        try:
            succeed(first.run("backup", backup))
        finally:
            is_done.set()
        writer.result()
    refused(run("backup", "--data-dir", first.dir / "data", cluster.dir / "local"), 5, "has sharded databases")
    refused(first.run("groups", "--backup", cluster.dir / "copies", "--node", "1"), 5, "use datacake backup")
    refused(first.run("convert", "0", "--to", "data"), 5, "database 0 is sharded")

    latest = read_rounds(first)
    check_missing_shards(cluster, backup)
    check_schedule(cluster, fourth)
    check_drains(first, third, fourth)
    assert read_rounds(second) == latest

    first.kill()
    second.kill()
    refused(run("restore", "--new-cluster", "--data-dir", cluster.dir / "copy", first.dir / "data"), 5, "all shards")
    shutil.rmtree(first.dir / "data")
    succeed(run("restore", "--new-cluster", "--data-dir", first.dir / "data", backup))
    first.start(wait=False)
    wait_for("the restored node", first.is_ready)
    rounds = read_rounds(first)
    assert rounds == sorted(rounds, reverse=True) and rounds[0] - rounds[-1] <= 1, rounds
    assert Client(first)("MSET", KEYS[0], 0, KEYS[1], 0) == b"OK"


if __name__ == "__main__":
    sys.exit(main(globals()))
