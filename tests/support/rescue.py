"""Builds clusters that lose their registers or their consistent database, for the tests of a rescue."""
import shutil
from typing import Any

from support.cluster import Cluster, Node
from support.consistent import CONSISTENT
from support.redis_client import Client
from support.servers import wait_for

# Node 1 has the only replica and node 2 is the only acceptor, so each can lose its part independently.
FLAGS = (*CONSISTENT, "--redis-replicas", "1", "--acceptors", "manual")


def succeed(node: Node, *words: str) -> None:
    wait_for(" ".join(words), lambda: node.run(*words).status == 0)


def start_listening(node: Node) -> None:
    node.start(wait=False)
    wait_for(f"the HTTP port of node {node.id}", lambda: node.ask_ready().get("code") != "no_answer")


def get_acceptors(node: Node) -> Any:
    return node.ask("GET", "/acceptors").json()["acceptors"]


def start_replica_and_acceptor(cluster: Cluster, program: str | None = None) -> tuple[Node, Node]:
    holder, acceptor = cluster.nodes = [Node(cluster, node_id, *FLAGS) for node_id in (1, 2)]
    for node in cluster.nodes:
        node.program = program or node.program
    start_listening(holder)
    succeed(holder, "acceptors", "--set", "1")
    wait_for("the database", holder.is_ready)
    assert Client(holder)("SET", "order", "paid") == b"OK"
    acceptor.start()
    succeed(holder, "acceptors", "--set", "2")
    wait_for("the new acceptor", lambda: [row["id"] for row in get_acceptors(acceptor)] == [2])
    return holder, acceptor


def lose_registers(acceptor: Node) -> None:
    """Replaces the only acceptor by an empty node, which still has to be rescued."""
    acceptor.kill()
    shutil.rmtree(acceptor.dir / "data")
    start_listening(acceptor)
    wait_for("the lost acceptor", lambda: any(row["lost"] for row in get_acceptors(acceptor)))
    wait_for("the store", lambda: acceptor.put("docs", "key", b"value", level="all").status == 200)


def find(node: Node, check: str) -> Any:
    findings = node.ask("GET", "/diagnosis").json()["findings"]
    return next((finding for finding in findings if finding["check"] == check), None)
