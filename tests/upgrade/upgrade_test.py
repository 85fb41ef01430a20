#!/usr/bin/env python3
"""A released version and today's version open each other's documents, and run together in one cluster.

    DATACAKE_RELEASED=RELEASED_BIN_DIR upgrade_test.py BIN_DIR [test...]"""
import contextlib
import http.client
import json
import os
import pathlib
import re
import subprocess
import sys
import threading
import urllib.parse
from collections.abc import Callable

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Cluster, Node, main, wait_for

RELEASED = os.path.join(os.path.abspath(os.environ["DATACAKE_RELEASED"]), "datacake")
ORDERS = [(RELEASED, DATACAKE), (DATACAKE, RELEASED)]  # the upgrade, and the way back while nothing new is used


# ---- files ----------------------------------------------------------------------------------------------------------

def command(program: str, *words: str) -> None:
    subprocess.run([program, *words], check=True, capture_output=True, timeout=PATIENCE_S, env=ENVIRONMENT)


def fill(node: Node, mark: str, count: int = 400) -> None:
    """Short and long keys, empty and large values, documents that are replaced and deleted."""
    lines: list[dict[str, str | bool]] = [
        {"key": f"{mark}-{i:0{3 + i % 60}}", "value": "v" * (i * i % 5000)} for i in range(count)
    ]
    lines += [{"key": line["key"], "value": mark} for line in lines[::5]]
    lines += [{"key": line["key"], "delete": True} for line in lines[:count:7]]
    for keyspace in ("docs", "more docs", "ü/%"):
        body = "\n".join(json.dumps(line) for line in lines).encode()
        answer = node.ask("POST", f"/kv/{urllib.parse.quote(keyspace, safe='')}", body)
        assert answer.status == 200 and answer.json()["failed"] == 0, answer.body


def read_all(node: Node) -> dict[str, bytes]:
    """All documents with their timestamps."""
    names = [entry["name"] for entry in node.ask("GET", "/kv").json()["keyspaces"]]
    return {name: node.ask("GET", f"/kv/{urllib.parse.quote(name, safe='')}?values=1").body for name in names}


def remove_lmdb_checksums(node: Node) -> None:
    """Prepares a stopped node for a downgrade as the manual says: today's server runs once with --no-checksums."""
    if "lmdb" not in node.flags:
        return
    program, flags = node.program, node.flags
    node.program, node.flags = DATACAKE, (*flags, "--no-checksums")
    node.start(wait=False)
    wait_for("the removal of the checksums", lambda: node.ask_ready().get("code") != "no_answer")
    node.stop()
    node.program, node.flags = program, flags


def go_on_with_files(cluster: Cluster, storage: str) -> None:
    for turn, (first, second) in enumerate(ORDERS):
        node = Node(cluster, 1, "--storage", storage, "--lanes", "2")
        node.dir = cluster.dir / f"turn-{turn}"
        node.dir.mkdir()
        cluster.nodes = [node]
        node.program = first
        fill(node.start(), "first")
        if storage == "lmdb" and first == DATACAKE:
            node.stop()
            remove_lmdb_checksums(node)
        command(first, "backup", "--data-dir", str(node.dir / "data"), str(node.dir / "copy"))
        before = copied = read_all(node if node.process else node.start())
        for end in (node.stop, node.kill):
            end()
            node.program = second
            if second == RELEASED:
                remove_lmdb_checksums(node)
            assert read_all(node.start()) == before, f"{second} after {end.__name__}"
            fill(node, end.__name__)
            before = read_all(node)
            node.stop()
            node.program = first
            if first == RELEASED:
                remove_lmdb_checksums(node)
            assert read_all(node.start()) == before, f"{first} again after {end.__name__}"
        assert node.ask("POST", "/verify").json()["missing"] == 0
        node.stop()

        restored = Node(cluster, 1, "--storage", storage, "--lanes", "2")
        restored.dir = node.dir / "restored"
        restored.dir.mkdir()
        restored.program = second
        command(second, "restore", "--data-dir", str(restored.dir / "data"), str(node.dir / "copy"))
        cluster.nodes = [restored]
        assert read_all(restored.start()) == copied, f"{second} restores what {first} has copied"
        restored.stop()


def test_files_sqlite(cluster: Cluster) -> None:
    go_on_with_files(cluster, "sqlite")


def test_files_lmdb(cluster: Cluster) -> None:
    go_on_with_files(cluster, "lmdb")


# ---- a cluster ------------------------------------------------------------------------------------------------------

class Writer(threading.Thread):
    """Writes keys of its own through one node at quorum, while that node stays up. Then every write has to succeed."""

    def __init__(self, node: Node) -> None:
        super().__init__(daemon=True)
        self.node = node
        self.expected: dict[str, bytes | None] = {}
        self.failures: list[str] = []
        self.may_write, self.is_over = threading.Lock(), False

    def run(self) -> None:
        turn = 0
        while not self.is_over:
            turn += 1
            with self.may_write:
                key, is_delete = f"{self.node.id}-{turn % 50}", turn % 4 == 0
                try:
                    value = str(turn).encode()
                    answer = self.node.delete("docs", key) if is_delete else self.node.put("docs", key, value)
                    if answer.status != 200:
                        self.failures.append(f"{key}: {answer.status} {answer.body!r}")
                except (OSError, http.client.HTTPException, ValueError) as problem:
                    self.failures.append(f"{key}: {problem!r}")
                self.expected[key] = None if is_delete else str(turn).encode()


def replace(writer: Writer, program: str, end: Callable[[], None]) -> None:
    with writer.may_write:
        end()
        writer.node.program = program
        writer.node.start()


def check_together(writers: list[Writer]) -> None:
    """Nodes of both versions: each tells of the others' writes, and finds that they have what it has. Nobody writes
    meanwhile, since a comparison would wait for a pause."""
    nodes = [writer.node for writer in writers]
    with contextlib.ExitStack() as pause:
        for writer in writers:
            pause.enter_context(writer.may_write)
        check_pairs(nodes)


def compare(node: Node) -> dict[str, int] | None:
    found = node.ask("POST", "/verify").json()
    return found if found["not_compared"] == 0 else None


def check_pairs(nodes: list[Node]) -> None:
    versions = {node.id: node.status()["node"]["version"] for node in nodes}
    today = next(node for node in nodes if node.program == DATACAKE)
    wait_for("the version of each", lambda: versions == {
        member["id"]: member["version"] for member in today.ask("GET", "/members").json()["members"]})
    for node, other in zip(nodes, nodes[1:] + nodes[:1]):
        client = node.client()
        client.request("GET", "/watch/marks?values=1")
        events = client.getresponse()
        mark = f"{node.id}-{other.id}"
        assert other.put("marks", mark, mark.encode(), "all").status == 200
        wait_for("the event", lambda events=events, mark=mark: mark.encode() in events.readline())
        client.close()
        found = wait_for("a comparison with all", lambda node=node: compare(node))
        assert all(found[kind] == 0 for kind in ("missing", "strange", "wrong", "different")), found


def check_deadline_refused(nodes: list[Node]) -> None:
    """A node of 0.1.0 would keep a document with a TTL forever, so the write is rejected while one is a replica."""
    if all(node.status()["node"]["version"] != "0.1.0" for node in nodes):
        return
    today = next(node for node in nodes if node.program == DATACAKE)
    answer = today.ask("PUT", "/kv/marks/ending?ttl=3600&consistency=none", b"v")
    assert answer.status == 501, answer.body
    message = answer.json()["error"]["message"]
    assert any(f"node {node.id} (" in message for node in nodes if node.program == RELEASED), message
    assert today.get("marks", "ending").status == 404


def test_a_cluster_is_replaced_node_by_node(cluster: Cluster) -> None:
    for node_id in (1, 2, 3):
        node = Node(cluster, node_id)
        node.program = RELEASED
        cluster.nodes.append(node)
        node.start()
    cluster.wait_whole()
    writers = [Writer(node) for node in cluster.nodes]
    for writer in writers:
        writer.start()
    for program in (DATACAKE, RELEASED, DATACAKE):
        for turn, writer in enumerate(writers):
            replace(writer, program, writer.node.kill if turn == 1 else writer.node.stop)
            cluster.wait_whole()
            if turn == 1:
                check_together(writers)
                check_deadline_refused(cluster.nodes)
        if program == RELEASED:  # joins nodes of the other version in the next round
            writers.append(Writer(cluster.add()))
            cluster.wait_whole()
            writers[-1].start()
    for writer in writers:
        writer.is_over = True
        writer.join()
    assert [failure for writer in writers for failure in writer.failures] == []
    cluster.wait_equal()  # and no tombstone is left
    for writer in writers:
        for key, value in writer.expected.items():
            answer = cluster.nodes[0].get("docs", key)
            assert (answer.body if answer.status == 200 else None) == value, (key, value, answer.body)


# ---- watches --------------------------------------------------------------------------------------------------------

def test_nodes_of_both_versions_catch_up_with_many_documents(cluster: Cluster) -> None:
    """Each joins by a node of the other version, which has more than one message takes."""
    lines = b"".join(b'{"key": "document-%05d", "value": "%d"}\n' % (i, i) for i in range(5000))
    nodes: list[Node] = []
    for node_id, program in enumerate((DATACAKE, RELEASED, DATACAKE), 1):
        node = Node(cluster, node_id, "--storage", "memory")
        node.program = program
        cluster.nodes.append(node)
        node.start()
        if not nodes:
            assert node.ask("POST", "/kv/docs?consistency=none", lines).json()["put"] == 5000
        nodes.append(node)
        if node_id > 2:
            nodes[0].kill()  # so it comes from the released one
        wait_for("the last document", lambda node=node: node.get("docs", "document-04999").status == 200)
        wait_for("all documents", lambda node=node: len(node.ask("GET", "/kv/docs").body.splitlines()) == 5000)


def watch(node: Node, until: str, after: str = "") -> tuple[list[tuple[str, str]], str]:
    """What is told up to the key `until`, as (kind, key), and the id of its event."""
    client = node.client()
    client.request("GET", f"/watch/docs?after={urllib.parse.quote(after)}")
    events, told = client.getresponse(), []
    assert events.status == 200, events.read()
    event: dict[str, str] = {}
    while True:
        line = events.readline().decode().rstrip("\n")
        if line:
            name, _, value = line.partition(": ")
            event[name] = value
            continue
        if "data" in event and event.get("event") in ("put", "delete", "reset"):
            key = json.loads(event["data"]).get("key", "")
            told.append((event["event"], key))
            if key == until:
                client.close()
                return told, event["id"]
        event = {}


def test_a_watch_goes_on_by_the_id_of_the_released_version(cluster: Cluster) -> None:
    """On any node, while the nodes are replaced and afterwards. None begins anew."""
    for node_id in (1, 2, 3):
        node = Node(cluster, node_id)
        node.program = RELEASED
        cluster.nodes.append(node)
        node.start()
    cluster.wait_whole()
    one, two, three = cluster.nodes
    for key in ("a", "b", "c", "d"):
        assert one.put("docs", key, b"1", "all").status == 200
    _, first = watch(one, "d")
    last = first
    for gone, node in zip("abc", cluster.nodes):
        node.stop()
        node.program = DATACAKE
        node.start()
        cluster.wait_whole()
        assert two.delete("docs", gone, "all").status == 200
        assert three.put("docs", f"not {gone}", b"1", "all").status == 200
        for reader in (three, two, one):
            told, then = watch(reader, f"not {gone}", last)
            assert sorted(told) == [("delete", gone), ("put", f"not {gone}")], (node.id, reader.id, told)
        last = then
    for reader in cluster.nodes:
        told, _ = watch(reader, "not c", first)
        assert sorted(told) == [*(("delete", key) for key in "abc"), *(("put", f"not {key}") for key in "abc")], told


# ---- interfaces -----------------------------------------------------------------------------------------------------

def list_flags(program: str) -> set[tuple[str, str]]:
    """Returns a (command, flag) pair for every flag that the help lists, and (command, "") for every command."""
    def help_text(*words: str) -> str:
        return subprocess.check_output([program, "help", *words], text=True, env=ENVIRONMENT)

    commands = set(re.findall(r"^  ([a-z]+)  ", help_text(), re.MULTILINE)) - {"help"}
    return {(name, flag) for name in commands for flag in ["", *re.findall(r"^  (--[a-z-]+)", help_text(name), re.MULTILINE)]}


def test_every_released_flag_exists(cluster: Cluster) -> None:
    old, new = list_flags(RELEASED), list_flags(DATACAKE)
    assert ("serve", "--node-id") in old and old <= new, old - new


def test_every_released_metric_exists(cluster: Cluster) -> None:
    for node_id, program in enumerate((RELEASED, DATACAKE), 1):
        node = Node(cluster, node_id)
        node.program = program
        cluster.nodes.append(node)
        node.start()
    cluster.wait_whole()
    old, new = (set(re.findall(rb"^# TYPE (.*)$", node.ask("GET", "/metrics").body, re.MULTILINE)) for node in cluster.nodes)
    assert old and old <= new, old - new


if __name__ == "__main__":
    sys.exit(main(globals()))
