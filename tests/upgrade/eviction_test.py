#!/usr/bin/env python3
"""Version 0.3.0 damages a consistent database by its eviction bug, and today's version reports and repairs the damage.

    DATACAKE_RELEASED=RELEASED_BIN_DIR eviction_test.py BIN_DIR [test...]"""
import sys

from upgrade_test import DATACAKE, main, wait_for  # isort: skip
from consistent_test import CONSISTENT, make_leader, start_released, write_until_snapshot
from data_types_test import checked
from support.consistent import wait_for_voters
from support.redis_client import Client
from support.rescue import find

EVICTING = ("--redis-maxmemory", "4mb", "--redis-maxmemory-policy", "allkeys-lru")


def wait_for_log(node, text):
    wait_for(f"{text!r} in the log of node {node.id}", lambda: text in (node.dir / "log").read_text(errors="replace"))


def upgrade(node):
    node.kill()
    node.program = DATACAKE
    node.start()


def pipeline(client, commands):
    for arguments in commands:
        client.send(*arguments)
    client.file.flush()
    return [client.read() for _ in commands]


def evict_without_logging(node):
    """Returns keys that the leader has evicted only from its memory. Version 0.3.0 does that when a command follows a
    large write, and is then slow enough to move to a worker thread."""
    client = Client(node)
    for first in range(0, 40000, 1000):
        checked(client("MSET", *(word for number in range(first, first + 1000) for word in (f"page:{number}", "x"))))
    before = set(checked(client("KEYS", "page:*")))
    assert pipeline(client, [("SET", "report", "r" * 1000000), ("KEYS", "none*")]) == [b"OK", []]
    return sorted(before - set(checked(client("KEYS", "page:*"))))


def test_a_log_that_the_eviction_bug_has_damaged_opens(cluster):
    node, = start_released(cluster, 1, *EVICTING)
    evicted = evict_without_logging(node)
    assert set(pipeline(Client(node), [("RPUSH", key, "job") for key in evicted])) == {1}
    kinds = pipeline(Client(node), [("TYPE", key) for key in evicted])
    lists = [key for key, kind in zip(evicted, kinds) if kind == b"list"]
    node.kill()
    node.start(wait=False)
    wait_for_log(node, "the replica is stopped")

    node.flags = CONSISTENT  # The evicted keys return, and must not cause new evictions.
    upgrade(node)
    wait_for_log(node, "does not fit the state")
    assert lists and pipeline(Client(node), [("LRANGE", key, 0, -1) for key in lists]) == [[b"job"]] * len(lists)
    checked(Client(node)("SET", "key", "after the upgrade"))
    node.kill()
    assert Client(node.start())("GET", "key") == b"after the upgrade"


def test_a_replica_that_differs_is_reported_kept_and_rebuilt(cluster):
    nodes = one, two, three = start_released(cluster, 3, *EVICTING)
    make_leader(one)
    assert evict_without_logging(one)
    # A restart would replay the log, and thereby undo the evictions, unless a snapshot contains them.
    write_until_snapshot(one, "report")
    for node in two, three, one:
        upgrade(node)
    wait_for_log(one, "differs from the majority")
    wait_for_log(one, "agrees with the other replicas again")
    wait_for("the finding", lambda: find(two, "replica_diverged"))
    assert list(one.dir.glob("data/diverged/*/node-1/snapshots/*"))
    wait_for_voters(nodes)
    keys = []
    for node in one, two:
        make_leader(node)
        keys.append(set(checked(Client(node)("KEYS", "*"))))
    assert keys[0] == keys[1]


if __name__ == "__main__":
    sys.exit(main(globals()))
