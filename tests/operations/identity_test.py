"""Tests which use of the consistent databases counts as a write when two clusters meet. src/cluster tests the rules."""
import json
import pathlib
import shutil
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, Node, main, wait_for

CONSISTENT = ("--drain-s", "0", "--redis", "127.0.0.1:0", "--redis-db", "0=consistent")
OTHER_MODES = ("--redis-db", "1=data", "--redis-db", "2=strong")


def send(node: Node, *words: str, db: int = 0) -> bytes:
    return node.ask("POST", f"/redis/{db}", json.dumps({"commands": [words]}).encode()).body


def uuid_of(node: Node) -> str:
    return node.status()["node"]["cluster_uuid"]


def start_first_node_empty(cluster: Cluster) -> list[Node]:
    """The first node has no seeds while the others are down, so it creates a second cluster."""
    nodes = cluster.of(3, *CONSISTENT, *OTHER_MODES)
    assert all(node.run("wait", "--safe-to-stop").status == 0 for node in nodes)
    assert b"OK" in send(nodes[0], "SET", "order", "paid")
    original = uuid_of(nodes[0])
    for node in nodes:
        node.kill()
    shutil.rmtree(nodes[0].dir / "data")
    nodes[0].start(wait=False)
    wait_for("a second cluster", nodes[0].is_ready)
    assert uuid_of(nodes[0]) != original and b"paid" not in send(nodes[0], "GET", "order")
    return nodes


def start_survivors(nodes: list[Node]) -> None:
    for node in nodes[1:]:
        node.start(wait=False)
    wait_for("the survivors", lambda: all(node.is_ready() for node in nodes[1:]))


def test_a_first_node_that_has_only_read_rejoins(cluster: Cluster) -> None:
    nodes = start_first_node_empty(cluster)
    start_survivors(nodes)
    wait_for("the original data", lambda: b"paid" in send(nodes[0], "GET", "order"))
    assert uuid_of(nodes[0]) == uuid_of(nodes[1])


def test_a_first_node_that_has_written_stops(cluster: Cluster) -> None:
    nodes = start_first_node_empty(cluster)
    assert b"OK" in send(nodes[0], "SET", "lock", "first", "NX")
    start_survivors(nodes)
    wait_for("the stop", lambda: "has stopped serving" in nodes[0].ask_ready().get("message", ""))
    assert b"first" not in send(nodes[0], "GET", "lock")
    for db in range(3):
        reply = send(nodes[0], "SET", "key", "value", db=db)
        assert b"MISCONF this node has stopped serving" in reply, (db, reply)
    assert b"paid" in send(nodes[1], "GET", "order")


if __name__ == "__main__":
    sys.exit(main(globals()))
