#!/usr/bin/env python3
"""A released node prevents the creation of a sharded keyspace, and is reported if it joins later.

    DATACAKE_RELEASED=RELEASED_BIN_DIR sharded_keyspaces_test.py BIN_DIR [test...]"""
import sys

from upgrade_test import DATACAKE, RELEASED, Node, main, wait_for  # isort: skip
from support.diagnosis import wait_finding


def add_released_node(cluster):
    node = Node(cluster, len(cluster.nodes) + 1)
    node.program = RELEASED
    cluster.nodes.append(node)
    node.start()
    cluster.wait_whole()
    return node


def upgrade(node):
    node.stop()
    node.program = DATACAKE
    node.start()


def test_an_older_node_is_named(cluster):
    first = cluster.add()
    second = add_released_node(cluster)
    result = first.run("keyspace", "create", "orders", "--replicas", "2")
    assert result.status == 5 and "node 2 (0.3.0) does not support" in result.err, result.err
    upgrade(second)
    result = first.run("keyspace", "create", "orders", "--shards", "4", "--replicas", "2")
    assert result.status == 0, result.err

    third = add_released_node(cluster)
    wait_finding(first, "shard_node_too_old", "critical", [3], "Upgrade node 3")
    assert first.put("orders", "sharded", b"1").status == 200
    assert third.put("orders", "hidden", b"2", "none").status == 200
    upgrade(third)
    wait_for("the plan", lambda: third.get("orders", "sharded").body == b"1")
    wait_for("the finding", lambda: b"datacake keyspace copy orders orders" in first.run("doctor").out)
    result = first.run("keyspace", "copy", "orders", "orders")
    assert result.status == 0 and first.get("orders", "hidden").body == b"2", result.err
    result = third.run("keyspace", "copy", "orders", "orders")
    assert result.status == 0, result.err
    assert first.get("orders", "hidden", "?consistency=quorum").body == b"2"


if __name__ == "__main__":
    sys.exit(main(globals()))
