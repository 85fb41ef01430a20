#!/usr/bin/env python3
"""A node of 0.2.0, which has registers but no groups, runs in one cluster with nodes that host groups.

    DATACAKE_RELEASED=RELEASED_BIN_DIR groups_test.py BIN_DIR [test...]"""
import sys

from upgrade_test import RELEASED, Node, main, wait_for  # isort: skip
from support.group_nodes import GroupNode, wait_for_voters


def check_released_node(node, value):
    wait_for("the readiness of the released node", node.is_ready)
    wait_for("all members", lambda: node.status()["cluster"]["alive"] == len(node.cluster.nodes))
    assert node.put("docs", "key", value).status == 200
    assert node.get("docs", "key").body == value
    wait_for("a write to a register", lambda: node.ask("PUT", "/registers/probe/key", value).status == 200)


def test_a_released_node_is_an_acceptor_but_holds_no_replica(cluster):
    released = Node(cluster, 1)
    released.program = RELEASED
    cluster.nodes.append(released)
    released.start()
    two, three = GroupNode(cluster).start(), GroupNode(cluster).start()
    wait_for("the acceptors", lambda: released.ask("PUT", "/acceptors", '{"ids":[1,2,3]}').status == 200)

    # The group wants three replicas, and the released node is the only candidate for the third.
    two.write(0, b"first")
    assert three.read(0) == b"first"
    check_released_node(released, b"two hosts")
    wait_for_voters([two, three], 1)
    four = GroupNode(cluster).start()
    wait_for_voters([two, three, four], 1)
    for _ in range(2):  # The first write commits the joint configuration, and the second one commits its end.
        two.write(0, b"first")

    # Without node 3, a new group can be created only with the vote of the released acceptor.
    three.kill()
    four.write(1, b"second")
    released.stop()
    two.write(0, b"third")  # Existing groups do not need the registers.
    released.start()
    three.start()
    wait_for_voters([two, three, four], 2)
    assert [three.read(0), three.read(1)] == [b"third", b"second"]
    check_released_node(released, b"three hosts")


if __name__ == "__main__":
    sys.exit(main(globals()))
