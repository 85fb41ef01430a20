"""Tests that a rescue of the registers never leads to a second, empty consistent database."""
import shutil
import sys

from consistent_server_test import CONSISTENT, GROUP
from processes import Node, main, refused, run, wait_for
from redis_client import Client

# Node 1 has the only replica and node 2 is the only acceptor, so each can lose its part independently.
FLAGS = (*CONSISTENT, "--redis-replicas", "1", "--acceptors", "manual")


def succeed(node, *words):
    wait_for(" ".join(words), lambda: node.run(*words).status == 0)


def start_listening(node):
    node.start(wait=False)
    wait_for(f"the HTTP port of node {node.id}", lambda: node.ask_ready().get("code") != "no_answer")


def get_acceptors(node):
    return node.ask("GET", "/acceptors").json()["acceptors"]


def start_replica_and_acceptor(cluster, program=None):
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


def lose_registers(acceptor):
    """Replaces the only acceptor by an empty node, which still has to be rescued."""
    acceptor.kill()
    shutil.rmtree(acceptor.dir / "data")
    start_listening(acceptor)
    wait_for("the lost acceptor", lambda: any(row["lost"] for row in get_acceptors(acceptor)))
    wait_for("the store", lambda: acceptor.put("docs", "key", b"value", level="all").status == 200)


def find(node, check):
    findings = node.ask("GET", "/diagnosis").json()["findings"]
    return next((finding for finding in findings if finding["check"] == check), None)


def test_a_restore_without_the_registers_keeps_one_database(cluster):
    for order in (slice(None), slice(None, None, -1)):
        holder, _ = start_replica_and_acceptor(cluster)
        backup = cluster.dir / "backup"
        assert holder.run("backup", backup).status == 0
        for node in cluster.nodes:
            node.kill()
            shutil.rmtree(node.dir / "data")
        assert run("restore", "--data-dir", holder.dir / "data", backup).status == 0
        for node in cluster.nodes:
            start_listening(node)
        for words in [("acceptors", "--rescue"), ("groups", GROUP, "--rescue", "--confirm")][order]:
            succeed(holder, *words)
        wait_for("both nodes", lambda: all(node.is_ready() for node in cluster.nodes))
        assert [Client(node)("GET", "order") for node in cluster.nodes] == [b"paid", b"paid"]
        assert [Client(node)("SET", "lock", 1, "NX") for node in cluster.nodes] == [b"OK", None]
        for node in cluster.nodes:
            node.kill()
            shutil.rmtree(node.dir / "data")
        shutil.rmtree(backup)


def test_a_member_that_is_down_is_named_until_it_returns(cluster):
    holder, acceptor = start_replica_and_acceptor(cluster)
    lose_registers(acceptor)
    holder.stop()
    succeed(acceptor, "acceptors", "--rescue")
    wait_for("the finding", lambda: "node 1 is down" in (find(acceptor, "group_no_leader") or {}).get("action", ""))
    error = str(Client(acceptor)("SET", "order", "lost"))
    assert error.startswith("NOREPLICAS") and "node 1 is down" in error, error
    holder.start()
    wait_for("the database", acceptor.is_ready)
    assert Client(acceptor)("GET", "order") == b"paid"


def test_a_lost_database_is_created_again_only_on_request(cluster):
    holder, acceptor = start_replica_and_acceptor(cluster)
    holder.kill()
    shutil.rmtree(holder.dir / "data")
    start_listening(holder)
    assert "datacake recover" in wait_for("the finding", lambda: find(acceptor, "group_lost"))["action"]
    assert b"The group is lost" in acceptor.run("groups").out
    refused(acceptor.run("groups", GROUP, "--keep", "7", "--confirm"), 2, "16 hexadecimal digits")
    assert acceptor.run("groups", GROUP, "--delete", "--confirm").status == 0
    wait_for("the new database", lambda: all(Client(node)("GET", "order") is None for node in cluster.nodes))
    wait_for("the end of the finding", lambda: find(acceptor, "group_lost") is None)


if __name__ == "__main__":
    sys.exit(main(globals()))
