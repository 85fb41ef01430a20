#!/usr/bin/env python3
"""Changes the settings of a cluster during its upgrade from version 0.4.0.

    DATACAKE_RELEASED=RELEASED_BIN_DIR settings_test.py BIN_DIR [test...]"""
import sys

from upgrade_test import DATACAKE, RELEASED, Cluster, Node, main, wait_for  # isort: skip
from processes import refused
from support.cluster import wait_for_all
from support.consistent import CONSISTENT
from support.redis_client import Client

MAXMEMORY = b"209715200"


def upgrade(node: Node) -> None:
    node.program = DATACAKE
    node.start()
    wait_for_all(node.cluster.nodes, safe_to_stop=True)


def change(node: Node, *words: str) -> None:
    result = node.run("config", *words)
    assert result.status == 0, result.err


def get_values(node: Node) -> dict[str, str]:
    """The function omits the sources, because a leader of version 0.4.0 does not report that maxmemory is stored."""
    return {setting["name"]: setting["value"] for setting in node.ask("GET", "/cluster/settings").json()["settings"]}


def wait_for_maxmemory(nodes: list[Node], value: bytes) -> None:
    wait_for("maxmemory", lambda: all(Client(node)("CONFIG", "GET", "maxmemory")[1] == value for node in nodes))


def test_only_maxmemory_changes_before_the_last_node_is_upgraded(cluster: Cluster) -> None:
    first, second, last = nodes = cluster.nodes = [Node(cluster, n, *CONSISTENT, "--drain-s", "0") for n in (1, 2, 3)]
    for node in nodes:
        node.program = RELEASED
        node.start(wait=False)
    wait_for_all(nodes, safe_to_stop=True)
    for node in first, second:
        node.stop()
        upgrade(node)

    change(second, "set", "maxmemory", "200mb")
    wait_for_maxmemory(nodes, MAXMEMORY)
    before = get_values(first) | {"maxmemory": MAXMEMORY.decode()}
    refused(first.run("config", "unset", "maxmemory"), 2, "until all nodes have been upgraded")
    refused(first.run("config", "set", "replace-after", "400"), 5, "node 3 (0.4.0)", "upgrade that node")
    refused(first.run("config", "set", "db.0", "consistent,sharded"), 5, "node 3 (0.4.0)", "upgrade that node")
    assert last.run("config", "set", "replace-after", "400").status != 0
    last.stop()  # A node that is down counts with its last version.
    refused(second.run("config", "set", "db.1", "consistent,sharded"), 5, "node 3 (0.4.0)", "upgrade that node")
    wait_for("unchanged values", lambda: get_values(first) == get_values(second) == before)
    assert not list(cluster.dir.glob("*/data/settings"))

    upgrade(last)
    wait_for_maxmemory(nodes, MAXMEMORY)
    change(last, "set", "replace-after", "400")
    wait_for("the value", lambda: all(node.run("config", "get", "replace-after").out == b"400\n" for node in nodes))
    change(last, "unset", "maxmemory")
    wait_for_maxmemory(nodes, b"0")


if __name__ == "__main__":
    sys.exit(main(globals()))
