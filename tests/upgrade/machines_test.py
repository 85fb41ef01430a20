#!/usr/bin/env python3
"""A C program with its own state machines upgrades its groups node by node, and keeps their logs and snapshots.

    DATACAKE_RELEASED=RELEASED_BIN_DIR machines_test.py BIN_DIR [test...]"""
import pathlib
import sys

from upgrade_test import RELEASED, main, wait_for  # isort: skip
from support.group_nodes import GROUPS, GroupNode, wait_for_voters

RELEASED_NODE = str(pathlib.Path(RELEASED).with_name("soak-group-node"))
WRITES_PER_SNAPSHOT = 60  # A replica of soak-group-node takes a snapshot after 4 KiB of log.


def write_through(nodes, mark, count=2):
    for number in range(count):
        for key in range(GROUPS):
            nodes[number % len(nodes)].write(key, b"%b-%d" % (mark, number))
    return [b"%b-%d" % (mark, count - 1)] * GROUPS


def read_through(node):
    return [node.read(key) for key in range(GROUPS)]


def lead_all(node):
    def leads():
        others = [state["group"] for state in node.replicas() if state["leader"] != node.id]
        for group in others:
            node.try_request("PUT", f"/transfer/{group}/{node.id}")
        return not others
    wait_for(f"the leadership of node {node.id}", leads)


def check_applied_commands(nodes):
    """Each line has a group, the index of a command, and hashes of the state. All replicas must agree on them."""
    lines = {tuple(line.split()) for node in nodes for line in (node.dir / "data.applied").read_text().splitlines()}
    assert len(lines) == len({line[:2] for line in lines}) > GROUPS * WRITES_PER_SNAPSHOT


def test_rolling_upgrade_of_groups(cluster):
    nodes = [GroupNode(cluster) for _ in range(3)]
    today = nodes[0].program
    for node in nodes:
        node.program = RELEASED_NODE
        node.start()
    wait_for("the acceptors", lambda: nodes[0].ask("PUT", "/acceptors").status == 200)
    write_through(nodes, b"created", 1)
    wait_for_voters(nodes, GROUPS)
    write_through(nodes, b"released", WRITES_PER_SNAPSHOT)
    for node in nodes:
        node.kill() if node.id == 2 else node.stop()
        expected = write_through([other for other in nodes if other is not node], b"without%d" % node.id)
        node.program = today
        node.start()
        wait_for_voters(nodes, GROUPS)
        for leader in node, nodes[-1]:  # The last node runs the released version until the last round.
            lead_all(leader)
            assert read_through(leader) == expected
            expected = write_through(nodes, b"leader%d" % leader.id, 3)
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()
    assert [read_through(node) for node in nodes] == [expected] * 3
    wait_for_voters(nodes, GROUPS)
    check_applied_commands(nodes)


if __name__ == "__main__":
    sys.exit(main(globals()))
