#!/usr/bin/env python3
"""Damaged files on one node of three do not lose a write that was acknowledged at quorum.

The tests build the worst case. Only nodes 1 and 2 have the writes, the files of node 2 are damaged, and node 1 is down
when nodes 2 and 3 restart. Usage: damage_test.py BIN_DIR [NAME...]"""
# ctest: no-tsan no-asan: sqlite-damage runs the same code under the sanitizers
import concurrent.futures
import pathlib
import sys
from collections.abc import Callable

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, Node, main, run, wait_for
from registers_test import formed
from support.redis_client import Client

PATHS = ("/kv/books/a?consistency=quorum", "/registers/names/a")
OLD, NEW = b"the old value" * 4000, b"the new value"
FRAME_MAGIC = b"\xca\x4b\xe5\xf1"
Damage = Callable[[bytes], bytes]


def flip_bit(data: bytes, offset: int) -> bytes:
    return data[:offset] + bytes([data[offset] ^ 1]) + data[offset + 1:]


def write_paths(node: Node, value: bytes) -> None:
    for path in PATHS:
        wait_for(path, lambda path=path: node.ask("PUT", path, value).status == 200)


def expect_no_stale_read(*nodes: Node) -> None:
    wait_for("contact between the nodes", lambda: all(
        node.ask_ready().get("code") != "no_answer" and node.status()["cluster"]["alive"] >= 2 for node in nodes))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        reads = [(node.id, path, pool.submit(node.ask, "GET", path)) for node in nodes for path in PATHS]
    stale = [(node_id, path) for node_id, path, read in reads
             if read.result().status < 500 and read.result().body != NEW]
    assert not stale, f"stale reads: {stale}"


def expect_refusal(node: Node, peer: Node, file: pathlib.Path) -> None:
    log = node.dir / "log"
    log.write_text("")
    node.start(wait=False)
    wait_for("a start or an exit", lambda: node.process.poll() is not None or is_serving(node))
    if node.process.poll() is None:
        expect_no_stale_read(node, peer)
        raise AssertionError(f"the node has started although {file} is damaged")
    assert node.process.returncode > 0, file
    assert str(file.parent) in log.read_text() and "move the damaged directory away" in log.read_text(), file
    node.process = None


def is_serving(node: Node) -> bool:
    try:
        return node.ask("GET", "/healthz").status == 200
    except OSError:
        return False


def survive(cluster: Cluster, storage: str, damages: list[tuple[str, Damage]]) -> None:
    one, two, three = formed(cluster, 3, "--storage", storage, "--timeout-ms", "1000")
    three.kill()
    write_paths(one, OLD)
    two.stop()  # A clean stop moves the old values from SQLite's log into its database file.
    two.start()
    write_paths(one, NEW)
    two.kill()
    one.kill()
    three.start(wait=False)

    data = two.dir / "data"
    for directory in (data / "store", data / "registers"):
        intact = {file: file.read_bytes() for file in directory.glob("lane-*")}
        for name, damage in damages:
            (directory / name).write_bytes(damage(intact[directory / name]))
            expect_refusal(two, three, directory / name)
            for file, content in intact.items():
                file.write_bytes(content)

    for name in ("store", "registers"):  # The error message gives this advice.
        (data / name).rename(two.dir / name)
    two.start(wait=False)
    expect_no_stale_read(two, three)
    one.start()
    for node in cluster.nodes:
        for path in PATHS:
            wait_for(f"{path} on node {node.id}", lambda node=node, path=path: node.ask("GET", path).body == NEW)
    for node in cluster.nodes:
        node.kill()


def test_damaged_sqlite_files(cluster: Cluster) -> None:
    survive(cluster, "sqlite", [
        ("lane-000.sqlite-wal", lambda data: flip_bit(data, data.index(NEW))),
        ("lane-000.sqlite-wal", lambda data: data[:data.index(NEW)]),
        ("lane-000.sqlite", lambda data: data[:len(data.rstrip(b"\0")) // 2]),
        ("lane-000.sqlite", lambda data: b""),
    ])


def test_damaged_lmdb_files(cluster: Cluster) -> None:
    survive(cluster, "lmdb", [
        ("lane-000.mdb", lambda data: data[:data.index(NEW)]),
        ("lane-000.mdb", lambda data: data[:8192]),
        ("lane-000.mdb", lambda data: b""),
    ])


def test_damaged_logs_of_a_database_repair_each_other(cluster: Cluster) -> None:
    nodes = formed(cluster, 3, "--redis", "127.0.0.1:0", "--redis-db", "0=consistent")
    for node in nodes:
        assert node.run("wait", "--safe-to-stop").status == 0
    client = Client(nodes[0])
    values = [b"value number %03d" % number for number in range(100)]
    for number, value in enumerate(values):
        client("SET", number, value)

    def find_log(node: Node, value: bytes) -> pathlib.Path | None:
        return next((path for path in (node.dir / "data/wal").iterdir() if value in path.read_bytes()), None)

    wait_for("complete logs", lambda: all(find_log(node, values[-1]) for node in nodes))
    for node in nodes:
        node.kill()
    for node in nodes:
        for value, is_in_frame in (values[10 * node.id], False), (values[70 - 10 * node.id], True):
            path = find_log(node, value)
            data = path.read_bytes()
            offset = data.index(value)
            path.write_bytes(flip_bit(data, data.rindex(FRAME_MAGIC, 0, offset) + 4 if is_in_frame else offset))
        if node.id == 3:  # The last valid frame then has a damaged meta.
            path = find_log(node, values[95])
            data = path.read_bytes()
            path.write_bytes(data[:data.index(values[95])].ljust(len(data), b"\0"))
        node.start(wait=False)
    for node in nodes:
        wait_for("the start", lambda node=node: is_serving(node) and node.status()["cluster"]["alive"] == 3)
    wait_for("the recovery", lambda: b"continues from log entry" in nodes[0].run("recover", "--confirm").out)
    assert nodes[0].run("wait", "--serving").status == 0
    assert Client(nodes[0])("MGET", *range(100)) == values
    for node in nodes:
        words = "backup", "--data-dir", node.dir / "data", cluster.dir / f"backup-{node.id}"
        wait_for("a log without damaged rows", lambda words=words: run(*words).status == 0)


if __name__ == "__main__":
    sys.exit(main(globals()))
