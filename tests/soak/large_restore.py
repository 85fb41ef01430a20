#!/usr/bin/env python3
"""Restores sharded data that is twice as large as the memory and the disk of each node. It is too slow for CI.

Usage: large_restore.py BIN_DIR [NAME...]

Each node has a tmpfs in the script's own mount namespace as its disk, and the kernel limits its VmData. The restore
commands have the same memory limit."""
import contextlib
import hashlib
import os
import pathlib
import resource
import subprocess
import sys
from collections.abc import Callable, Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))
from processes import Cluster, Node, Result, figure, main, run
from support.cluster import wait_for_all
from support.consistent import REDIS
from support.disks import small_disk
from support.redis_client import Client
from support.servers import memory_bytes

MIB = 1 << 20
NODES, LIMIT_MIB = 12, 128
VALUE_BYTES = 16 << 10
KEYS = [f"key:{number}" for number in range(2 * LIMIT_MIB * MIB // VALUE_BYTES)]


def value_of(key: str) -> bytes:
    """The values cannot be compressed."""
    return hashlib.shake_128(key.encode()).digest(VALUE_BYTES)


def limit_memory() -> None:
    """VmData counts the whole stack of each thread."""
    resource.setrlimit(resource.RLIMIT_STACK, (MIB, MIB))
    resource.setrlimit(resource.RLIMIT_DATA, (LIMIT_MIB * MIB, LIMIT_MIB * MIB))


def succeed(result: Result) -> None:
    assert result.status == 0, result.err


def used_mib(node: Node) -> float:
    space = os.statvfs(node.dir / "data")
    return (space.f_blocks - space.f_bfree) * space.f_frsize / MIB


@contextlib.contextmanager
def restored(cluster: Cluster, fill: Callable[[Node], None], *flags: str) -> Iterator[Node]:
    """Backs up one node without limits, restores the backup into nodes with limits, and yields the last of them."""
    source, backup = cluster.add(*flags), cluster.dir / "backup"
    wait_for_all([source])
    fill(source)
    succeed(source.run("backup", backup))
    source.kill()
    source.dir.rename(cluster.dir / "source")
    nodes = cluster.nodes = [Node(cluster, number + 1, *flags) for number in range(NODES)]
    with contextlib.ExitStack() as disks:
        for node in nodes:
            disks.enter_context(small_disk(node, LIMIT_MIB))
        succeed(run("restore", "--new-cluster", "--defer-shards", "--data-dir", nodes[0].dir / "data", backup,
                    limit=limit_memory))
        succeed(nodes[0].start(limit=limit_memory).run("replicas", "1"))
        for node in nodes[1:]:
            node.start(wait=False, limit=limit_memory)
        cluster.wait_whole()
        wait_for_all(nodes)
        succeed(run("restore", "--shards", "--http", f"127.0.0.1:{nodes[0].http}", backup, limit=limit_memory))
        yield nodes[-1]
        figure(f"{fill.__name__}: values", len(KEYS) * VALUE_BYTES / MIB, "MiB")
        figure(f"the fullest of {NODES} disks of {LIMIT_MIB} MiB", max(map(used_mib, nodes)), "MiB")
        for field in "VmData", "VmHWM":
            figure(f"the largest {field}", max(memory_bytes(node.process.pid, field) for node in nodes) / MIB, "MiB")
        cluster.end()


def fill_database(node: Node) -> None:
    client = Client(node)
    for first in range(0, len(KEYS), 64):
        assert client("MSET", *(word for key in KEYS[first:first + 64] for word in (key, value_of(key)))) == b"OK"


def fill_keyspace(node: Node) -> None:
    succeed(node.run("keyspace", "create", "redis-0", "--shards", "96", "--replicas", "1"))
    client = Client(node)
    for key in KEYS:
        assert client("SET", key, value_of(key)) == b"OK"


def check_values(node: Node) -> None:
    client = Client(node)
    for first in range(0, len(KEYS), 64):
        keys = KEYS[first:first + 64]
        assert client("MGET", *keys) == [value_of(key) for key in keys], keys[0]
    assert client("DBSIZE") == len(KEYS)


def test_database(cluster: Cluster) -> None:
    with restored(cluster, fill_database, *REDIS, "--redis-db", "0=consistent,sharded") as node:
        check_values(node)


def test_keyspace(cluster: Cluster) -> None:
    with restored(cluster, fill_keyspace, *REDIS, "--redis-db", "0=data") as node:
        check_values(node)


if __name__ == "__main__":
    if "LARGE_RESTORE_ISOLATED" not in os.environ:
        user = [] if os.geteuid() == 0 else ["--map-root-user"]
        sys.exit(subprocess.call(["unshare", *user, "--mount", sys.executable, *sys.argv],
                                 env={**os.environ, "LARGE_RESTORE_ISOLATED": "1"}))
    sys.exit(main(globals()))
