"""Tests that a backup, a restore and a drain keep every key of a sharded database."""
import concurrent.futures
import itertools
import pathlib
import shutil
import sys
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, main, refused, run, wait_for
from support.consistent import REDIS
from support.redis_client import Client
from support.servers import free_port

SHARDED = (*REDIS, "--redis-db", "0=consistent,sharded", "--redis-db", "*=consistent")
KEYS = [f"key:{number}" for number in range(200)]


def is_spread(port):
    """Returns whether three nodes lead the slots, and thus at least two shards have keys."""
    return len({served[2][1] for served in Client(port)("CLUSTER", "SLOTS")}) == 3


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


def test_a_sharded_database_survives_a_drain_and_a_restore(cluster):
    cluster.nodes = first, second, third = [Node(cluster, node_id, *SHARDED) for node_id in (1, 2, 3)]
    ports = [free_port() for _ in cluster.nodes]
    for node, port in zip(cluster.nodes, ports):
        node.flags += ("--redis-cluster", port)
        node.start(wait=False)
    wait_for("the nodes", lambda: all(node.is_ready() for node in cluster.nodes))
    assert Client(first)("MSET", *(word for key in KEYS for word in (key, 0))) == b"OK"
    wait_for("shards with keys", lambda: is_spread(ports[0]))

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
    replica = Client(first)
    assert replica("REPLCONF", "capa", "eof", "rdb-only", 1) == b"OK" and "is sharded" in str(replica("SYNC"))

    latest = read_rounds(first)
    succeed(first.run("forget", "3", "--drain", "--confirm"))
    third.kill()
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
