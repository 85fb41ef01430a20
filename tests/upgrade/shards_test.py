#!/usr/bin/env python3
"""Upgrade tests for the features that 0.4.0 added: shards of both kinds, their backups, and replicated users.

    DATACAKE_RELEASED=RELEASED_BIN_DIR shards_test.py BIN_DIR [test...]"""
import json
import shutil
import sys

from upgrade_test import DATACAKE, RELEASED, Node, command, main, wait_for  # isort: skip
from support.cluster import wait_for_all
from support.consistent import REDIS
from support.keyspaces import create_sharded
from support.redis_client import Client
from support.rescue import succeed
from support.shard_load import ACCOUNTS, KEYSPACE, DocumentWriter, Teller, is_balanced, wait_for_progress, writing

FLAGS = (*REDIS, "--redis-db", "0=consistent,sharded", "--redis-db", "1=consistent")
STRINGS = {f"string:{number}": b"%d " % number * 500 for number in range(1000)}
DOCUMENTS = {f"document-{number}": str(number) for number in range(600)}
DELETED = list(DOCUMENTS)[::3]
EXPIRY_S = 4_000_000_000


def get_layout(node):
    return node.ask("GET", "/cluster/shards").json()


def start_node(cluster, program):
    node = Node(cluster, len(cluster.nodes) + 1, *FLAGS)
    node.program = program
    cluster.nodes.append(node)
    return node.start(wait=False)


def wait_for_moves(nodes):
    ids = [node.id for node in nodes]
    wait_for("the end of the moves", lambda: all(is_balanced(get_layout(node), ids) for node in nodes))


def start_released(cluster):
    """Returns three nodes that have the data of write_data."""
    nodes = [start_node(cluster, RELEASED) for _ in range(3)]
    wait_for_all(nodes)
    cluster.wait_whole()
    write_data(nodes[0], 3)
    wait_for_moves(nodes)
    return nodes


def write_data(node, replicas):
    """Writes strings, documents, a function and a user."""
    create_sharded(node.run, KEYSPACE, 8, replicas)
    client = Client(node)
    assert client("MSET", *(word for pair in STRINGS.items() for word in pair)) == b"OK"
    assert client("SET", "expiring", 1, "EXAT", EXPIRY_S) == b"OK"
    assert client("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function(k) return k[1] end)")
    assert client("ACL", "SETUSER", "reader", "on", ">secret", "%R~string:*", "+get") == b"OK"
    assert client("SELECT", 1) == client("SET", "unsharded", 1) == b"OK"
    lines = [{"key": key, "value": value} for key, value in DOCUMENTS.items()]
    for batch in lines, [{"key": key, "delete": True} for key in DELETED]:
        answer = node.ask("POST", f"/kv/{KEYSPACE}?consistency=quorum", "\n".join(map(json.dumps, batch)).encode())
        assert answer.status == 200 and answer.json()["failed"] == 0, answer.body


def new_writers(cluster):
    return [DocumentWriter("written", lambda: cluster.nodes),
            *(Teller(f"journal:{number}", lambda: cluster.nodes) for number in range(6))]


def check_data(node):
    client = Client(node)
    assert client("MGET", *STRINGS) == list(STRINGS.values())
    assert client("EXPIRETIME", "expiring") == EXPIRY_S and client("FCALL", "f", 1, "any") == b"any"
    assert client("SELECT", 1) == b"OK" and client("GET", "unsharded") == b"1"
    for key, value in list(DOCUMENTS.items())[::7]:
        answer = node.get(KEYSPACE, key, "?consistency=quorum")
        assert answer.status == 404 if key in DELETED else answer.body == value.encode(), (key, answer.body)
    reader = Client(node)
    wait_for("the user", lambda: reader("AUTH", "reader", "secret") == b"OK")
    assert reader("GET", "string:1") == STRINGS["string:1"]
    assert "NOPERM" in str(reader("GET", "expiring")) and "NOPERM" in str(reader("SET", "string:1", 1))


def check_writes(node, writers):
    """Every transaction is applied completely and once, or not at all, and no key stays locked."""
    documents, *tellers = writers
    client = Client(node)
    assert sum(int(balance or 0) for balance in client("MGET", *ACCOUNTS)) == 0
    assert isinstance(client("DEL", *ACCOUNTS), int)
    for teller in tellers:
        journal = [int(number) for number in client("LRANGE", teller.label, 0, -1)]
        assert len(set(journal)) == len(journal) and set(journal) >= set(teller.acknowledged), teller.label
    for number in documents.acknowledged:
        assert node.get(KEYSPACE, documents.key(number), "?consistency=quorum").body == b"%d" % number


def check_cluster(nodes, writers):
    wait_for_moves(nodes)
    for node in nodes:
        check_data(node)
    check_writes(nodes[-1], writers)
    wait_for("a healthy cluster", lambda: nodes[0].run("doctor").status == 0)


def upgrade_after_a_power_failure(cluster, has_begun_to_move):
    """All released nodes are killed while a new node receives its share, and while clients run transactions."""
    first, *_ = start_released(cluster)
    writers = new_writers(cluster)
    with writing(writers):
        wait_for_progress(writers)
        start_node(cluster, RELEASED)
        wait_for("a move", lambda: has_begun_to_move(get_layout(first)))
        cluster.abandon()
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.program = DATACAKE
            node.start(wait=False)
        wait_for_all(cluster.nodes)
        wait_for_progress(writers)
    check_cluster(cluster.nodes, writers)


def test_stored_moves_of_buckets_and_transactions_continue(cluster):
    upgrade_after_a_power_failure(cluster, lambda layout: any(
        shard.get("move") or (shard["number"] == 4 and shard["buckets"]) for shard in layout["shards"]))


def test_stored_moves_of_a_keyspace_continue(cluster):
    upgrade_after_a_power_failure(cluster, lambda layout: layout["store"]["moves_pending"] or any(
        node["id"] == 4 and node["shards"] for node in layout["store"]["nodes"]))


def test_rolling_upgrade_while_a_node_joins(cluster):
    """Shards move between the two versions, and each version is the planner for a while."""
    released = start_released(cluster)
    writers = new_writers(cluster)
    with writing(writers):
        start_node(cluster, DATACAKE)
        wait_for_all(cluster.nodes)
        wait_for_moves(cluster.nodes)
        for node in released:
            succeed(node, "wait", "--safe-to-stop")
            node.stop()
            node.program = DATACAKE
            succeed(node.start(), "wait")
            wait_for_progress(writers)
    check_cluster(cluster.nodes, writers)


def test_a_released_backup_restores_all_shards(cluster):
    first, *others = start_released(cluster)
    backups = released, todays = cluster.dir / "released", cluster.dir / "todays"
    for program, backup in (RELEASED, released), (DATACAKE, todays):
        command(program, "backup", f"--http=127.0.0.1:{first.http}", str(backup))
    for backup in backups:
        command(DATACAKE, "backup", "--verify", str(backup))
    for node in cluster.nodes:
        node.kill()
        node.program = DATACAKE
        shutil.rmtree(node.dir / "data")
    command(DATACAKE, "restore", "--new-cluster", "--data-dir", str(first.dir / "data"), str(released))
    wait_for_all([first.start(wait=False)])
    wait_for_all([node.start(wait=False) for node in others])
    cluster.wait_whole()
    succeed(first, "restore", "--shards", str(released))
    check_cluster(cluster.nodes, new_writers(cluster))


if __name__ == "__main__":
    sys.exit(main(globals()))
