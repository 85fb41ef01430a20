#!/usr/bin/env python3
"""Upgrade tests for the formats that 0.5.0 added: plans of formats 2 and 3, lineages and losses of shards, cluster
settings, shrunk files, and the data directory of an instance.

    DATACAKE_RELEASED=RELEASED_BIN_DIR formats_test.py BIN_DIR [test...]"""
import contextlib
import json
import pathlib
import shutil
import sqlite3
import subprocess
import sys

from upgrade_test import (  # isort: skip
    DATACAKE, ENVIRONMENT, PATIENCE_S, RELEASED, Node, main, remove_lmdb_checksums, wait_for)
from data_types_test import checked, database, request
from support.cluster import wait_for_all
from support.consistent import REDIS
from support.diagnosis import diagnose
from support.keyspaces import create_sharded, is_settled
from support.redis_client import Client
from support.rescue import start_listening, succeed

DOCUMENTS = {f"key-{number}": f"value-{number}" for number in range(60)}
MANUAL_VOTERS = ("--acceptors", "manual")


def add_node(cluster, program, *flags):
    node = Node(cluster, len(cluster.nodes) + 1, "--drain-s", "0", *flags)
    node.program = program
    cluster.nodes.append(node)
    start_listening(node)
    return node


def restart(node, program):
    node.stop()
    node.program = program
    start_listening(node)


def run(node, *words):
    result = node.run(*words)
    assert result.status == 0, (words, result.err)
    return result.out


def write_documents(node, keyspace, documents):
    body = "\n".join(json.dumps({"key": key, "value": value}) for key, value in documents.items()).encode()
    assert request(node, "POST", f"/kv/{keyspace}?consistency=all", body).json()["failed"] == 0


def read_documents(node, keyspace):
    lines = request(node, "GET", f"/kv/{keyspace}?values=1").body.splitlines()
    return {line["key"]: line["value"] for line in map(json.loads, lines)}


def get_checks(node):
    return {finding["check"] for finding in diagnose(node)["findings"]}


def wait_for_findings(nodes, *checks):
    wait_for(f"the findings {checks}", lambda: all(get_checks(node) >= set(checks) for node in nodes))


# ---- sharded keyspaces ----------------------------------------------------------------------------------------------

def get_plan_format(node):
    path = node.dir / "data/store/lane-000.sqlite"
    with contextlib.closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as file:
        return file.execute("SELECT value FROM metas WHERE name = CAST('plan' AS BLOB)").fetchone()[0][0]


def wait_for_moves(nodes):
    ids = [node.id for node in nodes]
    wait_for("the end of the moves", lambda: all(
        is_settled(node.ask("GET", "/cluster/shards").json(), ids) for node in nodes))


def write_keyspaces(node, plan_format, replicas):
    """Returns the keyspaces that have DOCUMENTS. A copy starts a lineage, which needs format 2. A deletion and the
    counts of a data center need format 3. No node has all shards of the keyspace `fragile`."""
    fewer = max(1, replicas - 1)
    write_documents(node, "source", DOCUMENTS)
    run(node, "keyspace", "copy", "source", "copied", "--shards=4", f"--replicas={replicas}")
    if plan_format == 3:
        create_sharded(node.run, "deleted", 2, replicas)
        write_documents(node, "deleted", DOCUMENTS)
        create_sharded(node.run, "placed", 4, f"east={fewer}")
        write_documents(node, "placed", DOCUMENTS)
        run(node, "keyspace", "delete", "deleted")
    create_sharded(node.run, "fragile", 6, fewer)
    write_documents(node, "fragile", DOCUMENTS)
    return ["copied", "placed"] if plan_format == 3 else ["copied"]


def return_with_an_outdated_disk(survivor, other, returning):
    """Two nodes lose their disks. After the confirmation of the loss, one of them returns with its old copies."""
    nodes = [survivor, other, returning]
    for node in other, returning:
        node.stop()
        (node.dir / "data").rename(node.dir / "old")
    for node in other, returning:
        start_listening(node)
    wait_for_findings([survivor], "shard_lost")
    succeed(survivor, "recover", "--confirm")
    wait_for_all(nodes)
    wait_for_moves(nodes)
    returning.stop()
    shutil.rmtree(returning.dir / "data")
    (returning.dir / "old").rename(returning.dir / "data")
    start_listening(returning)


def upgrade_plan(cluster, plan_format):
    """Node 1 is the only voter, and therefore the planner. Each version changes the plan while the cluster is mixed."""
    one = add_node(cluster, RELEASED, *MANUAL_VOTERS, "--data-center", "east")
    succeed(one, "acceptors", "--set", "1")
    two, three = (add_node(cluster, RELEASED, *MANUAL_VOTERS, "--data-center", name) for name in ("east", "west"))
    wait_for_all(cluster.nodes)
    cluster.wait_whole()
    expected = dict.fromkeys(write_keyspaces(one, plan_format, 3), DOCUMENTS) | {"deleted": {}}
    return_with_an_outdated_disk(one, two, three)

    def check():
        wait_for_all(cluster.nodes)
        cluster.wait_whole()
        wait_for_findings(cluster.nodes, "shard_data_lost", "shard_copy_set_aside")
        for node in cluster.nodes:
            wait_for(f"the documents on node {node.id}", lambda node=node: all(
                node.ask("GET", f"/kv/{name}").status == 200 for name in [*expected, "fragile"]))
            assert {name: read_documents(node, name) for name in expected} == expected
            assert get_plan_format(node) == plan_format

    check()
    expected["fragile"] = read_documents(one, "fragile")
    assert {}.items() < expected["fragile"].items() < DOCUMENTS.items()
    for node in three, one:
        restart(node, DATACAKE)
        check()
        name = f"mixed-{node.id}"
        run(node, "keyspace", "copy", "copied", name, "--shards=2", "--replicas=3")
        expected[name] = DOCUMENTS
    restart(two, DATACAKE)
    check()
    run(one, "keyspace", "copy", "fragile", "fragile")
    assert read_documents(two, "fragile") == DOCUMENTS


def test_a_plan_with_lineages_and_losses(cluster):
    upgrade_plan(cluster, 2)


def test_a_plan_with_a_deletion_and_data_centers(cluster):
    upgrade_plan(cluster, 3)


# ---- sharded databases ----------------------------------------------------------------------------------------------

FRAGILE_DATABASE = (*REDIS, "--redis-db", "0=consistent,sharded", "--redis-replicas", "1", *MANUAL_VOTERS)


def read_strings(node):
    """Returns the value of each key of DOCUMENTS, or the code of its error. A command on a lost shard fails only after
    a timeout, so each key has its own connection."""
    clients = {key: Client(node) for key in DOCUMENTS}
    for key, client in clients.items():
        client.send("GET", key)
        client.file.flush()
    replies = {key: client.read() for key, client in clients.items()}
    return {key: str(reply).split()[0] if isinstance(reply, RuntimeError) else reply for key, reply in replies.items()}


def lose_a_database_shard(first, second):
    """The second node loses its disk. Returns the replies of read_strings while its shard is lost."""
    def has_own_shard():
        layout = first.ask("GET", "/cluster/shards").json()
        shards = layout.get("shards", [])[1:]
        return ([shard["leader"] for shard in shards] == [first.id, second.id] and not layout["misplaced_buckets"]
                and all(shard["buckets"] == 512 and not shard.get("move") for shard in shards))
    wait_for_all([first, second])
    wait_for("a shard on each node", has_own_shard)
    checked(Client(first)("MSET", *(word for pair in DOCUMENTS.items() for word in pair)))
    second.kill()
    shutil.rmtree(second.dir / "data")
    start_listening(second)
    wait_for_findings([first], "database_shard_lost")
    replies = read_strings(first)
    lost = [key for key, value in DOCUMENTS.items() if replies[key] != value.encode()]
    assert 0 < len(lost) < len(DOCUMENTS) and all(replies[key] == "NOREPLICAS" for key in lost), replies
    return replies


def test_a_lost_shard_of_a_database_stays_closed_until_its_recovery(cluster):
    one = add_node(cluster, RELEASED, *FRAGILE_DATABASE)
    succeed(one, "acceptors", "--set", "1")
    wait_for_all([one])
    two = add_node(cluster, RELEASED, *FRAGILE_DATABASE)
    closed = lose_a_database_shard(one, two)
    opened = {key: None if reply == "NOREPLICAS" else reply for key, reply in closed.items()}
    restart(one, DATACAKE)
    wait_for_all(cluster.nodes)
    wait_for_findings(cluster.nodes, "database_shard_lost")
    assert read_strings(one) == closed
    restart(one, RELEASED)
    wait_for_findings(cluster.nodes, "database_shard_lost")
    succeed(one, "recover", "--confirm")
    for node in one, two:
        restart(node, DATACAKE)
        wait_for_all(cluster.nodes)
        wait_for_findings(cluster.nodes, "database_loss_confirmed")
        assert read_strings(one) == read_strings(two) == opened


# ---- cluster settings -----------------------------------------------------------------------------------------------

SETTINGS = {"replace-after": "400", "max-value-mib": "20", "backup-keep": "3", "redis-strong": "lock: id:",
            "db.1": "consistent", "maxmemory": "209715200"}
SETTINGS_FLAGS = (*REDIS, "--redis-db", "0=data", "--redis-db", "1=data", "--redis-db", "2=consistent")


def write_settings(node):
    """The change of db.1 moves a key into a consistent database."""
    checked(database(node, 1)("SET", "converted", "value"))
    for name, value in SETTINGS.items():
        run(node, "config", "set", name, value)


def read_settings(node):
    settings = request(node, "GET", "/cluster/settings").json()["settings"]
    return {setting["name"]: setting["value"] for setting in settings if setting["source"] == "cluster"}


def test_both_versions_follow_and_change_the_settings(cluster):
    one, two = (add_node(cluster, RELEASED, *SETTINGS_FLAGS) for _ in range(2))
    wait_for_all(cluster.nodes)
    cluster.wait_whole()
    write_settings(one)
    expected = dict(SETTINGS)

    def check():
        wait_for_all(cluster.nodes)
        cluster.wait_whole()
        for node in cluster.nodes:
            wait_for(f"the settings of node {node.id}", lambda node=node: read_settings(node) == expected)
            assert database(node, 1)("GETDEL", "absent") is None and database(node, 1)("GET", "converted") == b"value"

    add_node(cluster, DATACAKE, *SETTINGS_FLAGS)  # The empty node gets the settings from the released nodes.
    check()
    for upgraded, changer in (one, two), (two, one):
        expected["replace-after"] = str(500 + changer.id)
        run(changer, "config", "set", "replace-after", expected["replace-after"])
        check()
        restart(upgraded, DATACAKE)
        check()


# ---- shrunk files ---------------------------------------------------------------------------------------------------

KEPT = {f"kept-{number}": f"{number} " * (number * 40) for number in range(40)}


def shrink_files(nodes):
    """The kept documents are written last, so that the backend must move their pages before it can cut the file."""
    def get_bytes(node):
        return sum(path.stat().st_size for path in (node.dir / "data/store").glob("lane-*")
                   if path.suffix in (".sqlite", ".mdb"))
    for batch in range(20):
        write_documents(nodes[0], "bulk", {f"{batch}-{number}": "x" * 100_000 for number in range(10)})
    write_documents(nodes[0], "kept", KEPT)
    wait_for("large files", lambda: all(get_bytes(node) > 10 << 20 for node in nodes))
    run(nodes[0], "drop", "bulk")
    wait_for("small files", lambda: all(get_bytes(node) < 5 << 20 for node in nodes))


def test_shrunk_files(cluster):
    """The peer is down whenever a node opens its file with the other version, so that it cannot repair the file."""
    nodes = [add_node(cluster, RELEASED, "--storage", storage) for storage in ("sqlite", "lmdb")]
    wait_for_all(nodes)
    cluster.wait_whole()
    shrink_files(nodes)
    expected = dict(KEPT)
    for node, peer in nodes, nodes[::-1]:
        peer.stop()
        restart(node, DATACAKE)
        wait_for("the store", lambda node=node: node.ask("GET", "/kv/kept").status == 200)
        assert read_documents(node, "kept") == expected and read_documents(node, "bulk") == {}
        start_listening(peer)
        wait_for_all(nodes)
        cluster.wait_whole()
        expected[f"through-{node.id}"] = "y" * 100_000
        write_documents(node, "kept", expected)
        assert read_documents(peer, "kept") == expected


# ---- the directory of an instance -----------------------------------------------------------------------------------

def run_instance(node, program, marks, seed=None):
    """Runs instance_node.c in the place of node 1, on the libraries of `program`. The instance writes the last mark."""
    libraries = pathlib.Path(program).parents[1]
    node.dir.mkdir(exist_ok=True)
    subprocess.run([pathlib.Path(RELEASED).with_name("instance-node"), node.dir / "data",
                    node.flags[node.flags.index("--storage") + 1], node.cluster.id, f"127.0.0.1:{node.listen}",
                    f"127.0.0.1:{seed.listen}" if seed else "", marks[-1], *marks[:-1]],
                   env=ENVIRONMENT | {"LD_LIBRARY_PATH": str(libraries)}, check=True, timeout=PATIENCE_S)


def read_marks(node):
    documents = read_documents(node, "marks")
    return documents, {mark: request(node, "GET", f"/registers/marks/{mark}").body.decode() for mark in documents}


def open_directory_of_instance(cluster, storage):
    """Today's server and today's library open the directory, both alone and beside a released server."""
    one = Node(cluster, 1, "--storage", storage, "--drain-s", "0")
    cluster.nodes.append(one)
    marks = ["401", "402", "403", "404"]
    run_instance(one, RELEASED, marks[:1])
    run_instance(one, DATACAKE, marks[:2])
    one.start()
    two = add_node(cluster, RELEASED, "--storage", storage)
    wait_for_all(cluster.nodes)
    cluster.wait_whole()
    one.stop()
    remove_lmdb_checksums(one)
    run_instance(one, RELEASED, marks[:3], two)
    run_instance(one, DATACAKE, marks, two)
    one.start()
    wait_for_all(cluster.nodes)
    for node in cluster.nodes:
        assert read_marks(node) == ({mark: mark for mark in marks},) * 2
        assert read_settings(node) == {"replace-after": marks[-1]}


def test_the_directory_of_an_instance_sqlite(cluster):
    open_directory_of_instance(cluster, "sqlite")


def test_the_directory_of_an_instance_lmdb(cluster):
    open_directory_of_instance(cluster, "lmdb")


if __name__ == "__main__":
    sys.exit(main(globals()))
