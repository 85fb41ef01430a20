#!/usr/bin/env python3
"""Upgrade tests for clusters in which the registers of 0.3.0 have lost the name of the consistent databases.

    DATACAKE_RELEASED=RELEASED_BIN_DIR splits_test.py BIN_DIR [test...]"""
import shutil
import sys

from upgrade_test import DATACAKE, RELEASED, Node, main, wait_for  # isort: skip
from support.consistent import CONSISTENT, GROUP, wait_for_voters
from support.redis_client import Client
from support.rescue import (
    find,
    get_acceptors,
    lose_registers,
    start_listening,
    start_replica_and_acceptor,
    succeed,
)


def upgrade(node):
    node.stop()
    node.program = DATACAKE
    start_listening(node)


def split_with_released(cluster):
    """Returns a node with the original database, and a node with a second database."""
    holder, acceptor = start_replica_and_acceptor(cluster, RELEASED)
    lose_registers(acceptor)
    holder.stop()
    succeed(acceptor, "acceptors", "--rescue")
    wait_for("the second database", lambda: Client(acceptor)("SET", "order", "new") == b"OK")
    holder.start()
    assert Client(holder)("SET", "padding", "x" * 100000) == b"OK"
    return holder, acceptor


def wait_for_sides(node, count=2):
    """Returns the IDs of the sides, with the smallest side first. A node may not reach a restarted node yet."""
    def get_sides():
        groups = node.ask("GET", "/groups").json()["groups"]
        groups.sort(key=lambda group: group["replicas"][0].get("stored_bytes", 0))
        sides = [group["id"] for group in groups if group["split"] and "id" in group]
        return sides if len(sides) == count else None

    return wait_for("the sides", get_sides)


def assert_refused(node, text, *words):
    result = node.run("groups", GROUP, *words, "--confirm")
    assert result.status != 0 and text in str(result.err), result.err


def assert_original_is_kept(cluster, side):
    wait_for_sides(cluster.nodes[1])
    result = cluster.nodes[1].run("groups", GROUP, "--keep", side, "--confirm")
    assert result.status == 0, result.err
    for node in cluster.nodes:
        wait_for("a write", lambda node=node: Client(node)("SET", "after", node.id) == b"OK")
        assert Client(node)("GET", "order") == b"paid"
    wait_for("the end of the finding", lambda: find(cluster.nodes[0], "group_split") is None)


def test_a_split_is_reported_and_loses_no_copy(cluster):
    holder, acceptor = split_with_released(cluster)
    upgrade(holder)
    assert wait_for("the finding", lambda: find(holder, "group_split"))["severity"] == "critical"
    assert_refused(holder, "is split", "--delete")
    assert_refused(holder, "upgrade it first", "--keep", wait_for_sides(holder, 1)[0])
    upgrade(acceptor)
    wait_for("both sides", lambda: (find(holder, "group_split") or {}).get("nodes") == [1, 2])
    for node, value in (holder, b"paid"), (acceptor, b"new"):
        wait_for("the database", node.is_ready)
        assert str(Client(node)("SET", "order", "changed")).startswith("MISCONF")
        assert Client(node)("GET", "order") == value
        wait_for("the log", lambda node=node: b"is split" in (node.dir / "log").read_bytes())
        assert_refused(node, "is split", "--delete")
    _, larger = wait_for_sides(holder)
    assert larger.encode() in holder.run("groups").out
    assert_original_is_kept(cluster, larger)


def test_the_upgrade_keeps_a_database_whose_rival_was_deleted(cluster):
    holder, acceptor = split_with_released(cluster)
    holder.stop()
    succeed(acceptor, "groups", GROUP, "--delete", "--confirm")
    wait_for("the third database", lambda: Client(acceptor)("SET", "order", "newer") == b"OK")
    holder.program = DATACAKE
    holder.start()
    upgrade(acceptor)
    wait_for("both sides", lambda: (find(holder, "group_split") or {}).get("nodes") == [1, 2])
    assert_original_is_kept(cluster, wait_for_sides(holder)[1])


def test_a_node_with_replicas_of_both_sides_serves_the_kept_side(cluster):
    """Node 2 loses its replica and the name. Its second database and the original both spread to all nodes."""
    nodes = cluster.nodes = [Node(cluster, node_id, *CONSISTENT, "--acceptors", "manual") for node_id in (1, 2, 3)]
    for node in nodes:
        node.program = RELEASED
        start_listening(node)
    succeed(nodes[0], "acceptors", "--set", "2")
    wait_for_voters(nodes)
    wait_for("the acceptor", lambda: all(get_acceptors(node) for node in nodes))
    assert Client(nodes[0])("MSET", "order", "paid", "padding", "x" * 100000) == b"OK"
    wait_for_voters(nodes)
    for node in nodes[::2]:
        node.stop()
    result = nodes[1].run("register", "del", "datacake.groups", GROUP)
    assert result.status == 0, result.err
    nodes[1].kill()
    for name in ("wal", "snapshots"):
        shutil.rmtree(nodes[1].dir / "data" / name)
    start_listening(nodes[1])
    wait_for("the second database", lambda: Client(nodes[1])("SET", "order", "new") == b"OK")
    for node in nodes[::2]:
        start_listening(node)
    wait_for("both groups", lambda: len(nodes[0].ask("GET", "/groups").json()["groups"][0]["replicas"]) == 6)
    for node in nodes:
        upgrade(node)
    # A node that the command does not reach would bring the other side back.
    wait_for("all replicas of both sides",
             lambda: sum(len(side["replicas"]) for side in nodes[1].ask("GET", "/groups").json()["groups"]) == 6)
    assert_original_is_kept(cluster, wait_for_sides(nodes[1])[1])
    wait_for_voters(nodes)


def test_a_new_node_waits_for_the_upgrade_of_the_only_replica(cluster):
    holder, acceptor = start_replica_and_acceptor(cluster, RELEASED)
    acceptor.program = DATACAKE
    lose_registers(acceptor)
    succeed(acceptor, "acceptors", "--rescue")
    error = str(Client(acceptor)("SET", "order", "lost"))
    assert error.startswith("NOREPLICAS") and "node 1 has a replica" in error, error
    upgrade(holder)
    wait_for("the database", acceptor.is_ready)
    assert Client(acceptor)("GET", "order") == b"paid"


if __name__ == "__main__":
    sys.exit(main(globals()))
