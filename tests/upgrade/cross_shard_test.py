#!/usr/bin/env python3
"""Version 0.4.0 lacks the commands across shards and the log entry of COPY, which limits its upgrade and the way back.

    DATACAKE_RELEASED=RELEASED_BIN_DIR cross_shard_test.py BIN_DIR [test...]"""
import sys

from upgrade_test import DATACAKE, RELEASED, main, wait_for  # isort: skip
from shards_test import STRINGS, start_node, start_released
from support.cluster import wait_for_all
from support.redis_client import Client


def test_commands_across_slots_wait_for_the_last_upgrade(cluster):
    nodes = first, second = [start_node(cluster, program) for program in (DATACAKE, RELEASED)]
    wait_for_all(nodes)
    cluster.wait_whole()
    client, unsharded = Client(first), Client(first)
    assert client("SADD", "a", 1) == client("SADD", "b", 1) == 1 and unsharded("SELECT", 1) == b"OK"

    def predict_rejections():
        assert first.ask("POST", "/cluster/shards/check?db=1").status == 200 and unsharded("SUNION", "a", "b") == []
        return [row["command"] for row in first.ask("GET", "/cluster/shards/check").json()["rejections"]]
    for node in nodes:
        wait_for("the rejection", lambda node=node: "CROSSSLOT" in str(Client(node)("SUNION", "a", "b")))

    def is_rejected_when_queued():
        assert client("MULTI") == b"OK"
        reply = client("SUNION", "a", "b")
        assert isinstance(executed := client("EXEC"), RuntimeError) or "CROSSSLOT" in str(executed)
        return "version 0.4.0" in str(reply)
    wait_for("the first node to learn the version of the second", is_rejected_when_queued)
    assert predict_rejections() == ["sunion"]
    second.stop()
    second.program = DATACAKE
    second.start()
    for node in nodes:
        wait_for("the union", lambda node=node: Client(node)("SUNION", "a", "b") == [b"1"])
    assert predict_rejections() == []


def restart_all(nodes, program):
    for node in nodes:
        node.kill()
    for node in nodes:
        node.program = program
        node.start(wait=False)
    wait_for_all(nodes)


def test_downgrade_after_a_copy_and_a_snapshot(cluster):
    """The released version cannot apply the log entry of a large COPY, so the manual requires BGSAVE."""
    nodes = start_released(cluster)
    restart_all(nodes, DATACAKE)
    client, value = Client(nodes[0]), STRINGS["string:999"] * 50
    for db in 0, 1:
        assert client("SELECT", db) == client("SET", "{tag}a", value) == b"OK"
        assert client("COPY", "{tag}a", "{tag}b") == 1
    assert client("BGSAVE") == b"Background saving started"
    for node in nodes:
        wait_for("the snapshots", lambda node=node: b"rdb_bgsave_in_progress:0" in Client(node)("INFO", "persistence"))
    restart_all(nodes, RELEASED)
    client = Client(nodes[1])
    for db in 0, 1:
        assert client("SELECT", db) == b"OK" and client("GET", "{tag}b") == value


if __name__ == "__main__":
    sys.exit(main(globals()))
