#!/usr/bin/env python3
"""Upgrade tests for the consistent Redis databases that 0.3.0 added: their log, their snapshots and their backups.
Version 0.3.0 stores the log and the snapshots in SQLite or LMDB, and later versions in segment files.

    DATACAKE_RELEASED=RELEASED_BIN_DIR consistent_test.py BIN_DIR [test...]"""
import hashlib
import itertools
import json
import shutil
import sys
import threading

from upgrade_test import (  # isort: skip
    DATACAKE, RELEASED, Node, command, main, remove_lmdb_checksums, replace, wait_for)
from data_types_test import DAY_S, assert_same, checked, database, read_key
from processes import PATIENCE_S
from support.consistent import GROUP, REDIS, wait_for_voters

CONSISTENT = (*REDIS, "--redis-db", "*=consistent")
DATABASES = (0, 1, 2)


def start_released(cluster, count, *flags):
    cluster.nodes = [Node(cluster, node_id, *CONSISTENT, *flags) for node_id in range(1, count + 1)]
    for node in cluster.nodes:
        node.program = RELEASED
        node.start(wait=False)
    wait_for_voters(cluster.nodes)
    return cluster.nodes


def get_replica(node):
    """Returns the row of the node's own replica in GET /groups."""
    return wait_for(f"the replica of node {node.id}", lambda: next((
        replica for group in node.ask("GET", "/groups").json()["groups"] for replica in group["replicas"]
        if replica["id"] == node.id), None))


def make_leader(node):
    def leads():
        node.run("groups", GROUP, "--transfer", str(node.id))
        return [group["leader"] for group in node.ask("GET", "/groups").json()["groups"]] == [node.id]
    wait_for(f"the leadership of node {node.id}", leads)


def write_until_snapshot(node, key="filler"):
    """Fills the log until the node's snapshot contains all earlier writes."""
    client, last_index, fillers = database(node, 0), get_replica(node)["last_index"], itertools.count()

    def has_snapshot():
        checked(client("SET", key, bytes([next(fillers) % 256]) * 1000000))
        return get_replica(node)["snapshot_index"] > last_index
    wait_for("a snapshot", has_snapshot)
    checked(client("DEL", key))


def script_of(mark):
    return f"return '{mark}'"


def write_everything(node, mark):
    """Writes every type, and causes every kind of effect. Each call also changes the same `shared` keys."""
    client = database(node, 0)
    for name in (mark, "shared"):
        stream = f"stream:{name}"
        client("XGROUP", "CREATE", stream, "workers", 0, "MKSTREAM")  # The shared stream may already have the group.
        entries = [checked(client("XADD", stream, "*", "mark", mark, "number", number)) for number in range(5)]
        for arguments in [
            ("SET", f"string:{name}", b"\xff\0binary"), ("SET", f"empty:{name}", ""),
            ("APPEND", f"patched:{name}", mark * 1000), ("SETRANGE", f"patched:{name}", 100, "patch"),
            ("SET", f"expiring:{name}", mark, "EX", DAY_S),
            ("SET", f"persisted:{name}", mark, "EX", 600), ("PERSIST", f"persisted:{name}"),
            ("INCRBY", f"counter:{name}", 5), ("EXPIRE", f"counter:{name}", DAY_S),
            ("SETBIT", f"bits:{name}", 999, 1), ("PFADD", f"visitors:{name}", mark, "other"),
            ("HSET", f"hash:{name}", mark, "value", "n" * 600, mark, "gone", "x"), ("HDEL", f"hash:{name}", "gone"),
            ("HINCRBY", f"hash:{name}", "sum", 3), ("HEXPIRE", f"hash:{name}", DAY_S, "FIELDS", 1, mark),
            ("SADD", f"set:{name}", mark, b"\0\0", "gone", *range(300)), ("SREM", f"set:{name}", "gone"),
            ("SPOP", f"set:{name}"), ("EXPIRE", f"set:{name}", DAY_S),
            ("ZADD", f"zset:{name}", -1.5, mark, "inf", "last"), ("ZINCRBY", f"zset:{name}", 2, "sum"),
            ("GEOADD", f"cities:{name}", 13.4, 52.5, mark),
            ("RPUSH", f"list:{name}", "popped", mark, "last"), ("LPOP", f"list:{name}"),
            ("LINSERT", f"list:{name}", "BEFORE", "last", "inserted"), ("LPUSH", f"list:{name}", "first"),
            ("XREADGROUP", "GROUP", "workers", mark, "COUNT", 3, "STREAMS", stream, ">"),
            ("XACK", stream, "workers", entries[0]), ("XDEL", stream, entries[4]),
            ("HSET", "source", mark, 1), ("RENAME", "source", f"renamed:{name}"),
            ("SET", f"deleted:{name}", 1), ("DEL", f"deleted:{name}"),
            ("EVAL", "return redis.call('RPUSH', KEYS[1], redis.call('TIME')[2])", 1, f"script:{name}"),
            ("SET", f"expired:{name}", 1, "PX", 1), ("PUBLISH", "channel", mark),
        ]:
            checked(client(*arguments))
        wait_for("the expiry", lambda name=name: client("EXISTS", f"expired:{name}") == 0)
    library = f"#!lua name={mark}\nredis.register_function('{mark}', function() return '{mark}' end)"
    for arguments in [("FUNCTION", "LOAD", library), ("SCRIPT", "LOAD", script_of(mark)),
                      ("SET", f"moved:{mark}", mark), ("MOVE", f"moved:{mark}", 1), ("SWAPDB", 1, 2),
                      ("SELECT", 3), ("SET", "flushed", 1), ("FLUSHDB",)]:
        checked(client(*arguments))


def read_everything(node, marks):
    client = database(node, 3)
    assert client("DBSIZE") == 0
    content = {}
    for mark in marks:
        assert client("FCALL", mark, 0) == mark.encode()
        assert client("EVALSHA", hashlib.sha1(script_of(mark).encode()).hexdigest(), 0) == mark.encode()
    for number in DATABASES:
        checked(client("SELECT", number))
        for key in checked(client("KEYS", "*")):
            if client("TYPE", key) == b"stream":
                pending = checked(client("XPENDING", key, "workers", "-", "+", 100))
                content[number, key] = (checked(client("XRANGE", key, "-", "+")),
                                        checked(client("XINFO", "GROUPS", key)),
                                        [(entry, consumer, count) for entry, consumer, _, count in pending])
            else:
                content[number, key] = read_key(client, key)
            if key.startswith(b"hash:"):
                content[number, key, "fields"] = checked(client("HEXPIRETIME", key, "FIELDS", len(marks), *marks))
    return content


def write_snapshot_and_log(node):
    """Leaves every kind of data in the node's snapshot, and again in the log after it. Returns the marks."""
    write_everything(node, "snapshot")
    write_until_snapshot(node)
    write_everything(node, "log")
    return ["snapshot", "log"]


# ---- stored data ----------------------------------------------------------------------------------------------------

def open_stored_data(cluster, storage):
    node, = start_released(cluster, 1, "--storage", storage)
    has_segment_files = node.status()["node"]["version"] != "0.3.0"
    marks = write_snapshot_and_log(node)
    expected = read_everything(node, marks)
    assert expected[0, b"counter:shared"][0] == b"10" and min(expected[0, b"hash:shared", "fields"]) > 0
    node.kill()
    node.program = DATACAKE
    assert_same(read_everything(node.start(), marks), expected, "after the upgrade")

    # The first restart reads a log with entries of both versions, and the second reads a new snapshot.
    marks.append("upgraded")
    write_everything(node, "upgraded")
    expected = read_everything(node, marks)
    node.kill()
    assert_same(read_everything(node.start(), marks), expected, "after a crash")
    write_until_snapshot(node)
    node.stop()
    assert_same(read_everything(node.start(), marks), expected, "after a new snapshot")
    wait_for_voters([node])

    node.stop()
    assert [path.name for path in (node.dir / "data/wal").glob("lane-*")] == ["lane-000.sqlite"]
    remove_lmdb_checksums(node)
    node.program = RELEASED
    if has_segment_files:
        assert_same(read_everything(node.start(), marks), expected, "after the downgrade")
        node.stop()
    else:
        assert node.start(wait=False).process.wait(PATIENCE_S) != 0, "the released version opened the migrated files"
    node.program = DATACAKE
    assert_same(read_everything(node.start(), marks), expected, "after an attempt to downgrade")


def test_log_and_snapshot_sqlite(cluster):
    open_stored_data(cluster, "sqlite")


def test_log_and_snapshot_lmdb(cluster):
    open_stored_data(cluster, "lmdb")


def test_backups(cluster):
    """The command of each version backs up a node of the other, and today's version restores a released backup."""
    node, = start_released(cluster, 1)
    marks = write_snapshot_and_log(node)
    assert node.put("docs", "key", b"document").status == 200
    assert node.ask("PUT", "/registers/ids/next", b"42").status == 200
    expected = read_everything(node, marks)
    address = f"--http=127.0.0.1:{node.http}"
    local, remote, upgraded = (cluster.dir / name for name in ("local", "remote", "upgraded"))
    command(RELEASED, "backup", "--data-dir", str(node.dir / "data"), str(local))
    command(DATACAKE, "backup", address, str(remote))
    node.stop()
    node.program = DATACAKE
    node.start()
    command(RELEASED, "backup", address, str(upgraded))
    for backup in local, remote, upgraded:
        command(DATACAKE, "backup", "--verify", str(backup))
    old, new = (json.loads((backup / "backup.json").read_text()) for backup in (local, upgraded))
    assert old.keys() <= new.keys(), (old, new)

    for backup, flags in (local, []), (upgraded, []), (local, ["--new-cluster"]), (remote, ["--new-cluster"]):
        node.kill()
        node.dir = cluster.dir / f"restored-{backup.name}-{len(flags)}"
        node.dir.mkdir()
        command(DATACAKE, "restore", *flags, "--data-dir", str(node.dir / "data"), str(backup))
        node.start(wait=False)
        for words in [] if flags else [["groups", GROUP, "--rescue", "--confirm"], ["acceptors", "--rescue"]]:
            wait_for(" ".join(words), lambda words=words: node.run(*words).status == 0)
        wait_for_voters([node])
        assert_same(read_everything(node, marks), expected, "the restored backup")
        assert node.get("docs", "key").body == b"document"
        wait_for("the register", lambda: node.ask("GET", "/registers/ids/next").body == b"42")


# ---- mixed clusters -------------------------------------------------------------------------------------------------

class Producer(threading.Thread):
    """Adds numbered jobs through one node, and pauses only while that node restarts. A job whose command has failed
    during an election may or may not exist."""

    SCRIPT = "redis.call('XADD', 'events', '*', 'job', ARGV[1]) return redis.call('RPUSH', 'jobs', ARGV[1])"

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.may_write, self.is_over = node, threading.Lock(), threading.Event()
        self.positions = {}  # The position in the list that each acknowledged job was given.

    def run(self):
        client = process = None
        for number in itertools.takewhile(lambda _: not self.is_over.wait(0.01), itertools.count()):
            with self.may_write:
                if process is not self.node.process:
                    client, process = database(self.node, 4), self.node.process
                job = b"%d-%d" % (self.node.id, number)
                try:
                    reply = client("EVAL", self.SCRIPT, 0, job)
                except (OSError, ValueError):
                    process = None
                    continue
                if isinstance(reply, int):
                    self.positions[job] = reply - 1


def wait_for_progress(producers):
    before = [len(producer.positions) for producer in producers]
    wait_for("writes through every node", lambda: all(
        len(producer.positions) >= count + 10 for producer, count in zip(producers, before)))


def check_jobs(node, producers):
    client = database(node, 4)
    jobs = checked(client("LRANGE", "jobs", 0, -1))
    assert len(set(jobs)) == len(jobs), "a job was added twice"
    assert [fields[1] for _, fields in checked(client("XRANGE", "events", "-", "+"))] == jobs
    for producer in producers:
        assert [jobs[position] for position in producer.positions.values()] == list(producer.positions)


def test_rolling_upgrade_under_writes(cluster):
    """Nodes of both versions lead in turn, and one node is rolled back while the cluster is still mixed."""
    nodes = one, two, three = start_released(cluster, 3)
    marks = ["before"]
    write_everything(one, "before")
    producers = [Producer(node) for node in nodes]
    for producer in producers:
        producer.start()

    def stop_for_downgrade():
        two.stop()
        for name in ("wal", "snapshots"):
            shutil.rmtree(two.dir / "data" / name)

    try:
        for turn, (node, end, program, leaders) in enumerate([
                (one, one.stop, DATACAKE, [one, two]), (two, two.kill, DATACAKE, [three, two]),
                (two, stop_for_downgrade, RELEASED, [two]), (two, two.stop, DATACAKE, []),
                (three, three.stop, DATACAKE, [three])]):
            replace(producers[node.id - 1], program, end)
            wait_for_voters(nodes)
            assert one.run("wait", "--safe-to-stop").status == 0
            for leader in leaders:
                make_leader(leader)
                wait_for_progress(producers)
                marks.append(f"turn{turn}leader{leader.id}")
                write_everything(nodes[leader.id % 3], marks[-1])
    finally:
        for producer in producers:
            producer.is_over.set()
            producer.join()
    wait_for_voters(nodes)
    expected = read_everything(one, marks)
    assert expected[0, b"counter:shared"][0] == b"%d" % (5 * len(marks))
    for node in nodes:
        make_leader(node)
        check_jobs(node, producers)
        assert_same(read_everything(node, marks), expected, f"the replica of node {node.id}")


def test_downgrade_after_effects_of_the_new_version(cluster):
    """The log of the peers has effects that the released version cannot apply."""
    nodes = one, two, _ = start_released(cluster, 3)
    for node in nodes:
        node.stop()
        node.program = DATACAKE
        node.start()
        wait_for_voters(nodes)
    make_leader(one)
    client = database(one, 0)
    checked(client("RPUSH", "list", "a", "b", "c", "d"))
    checked(client("LTRIM", "list", 1, 2))
    two.stop()
    for name in ("wal", "snapshots"):
        shutil.rmtree(two.dir / "data" / name)
    two.program = RELEASED
    two.start()
    wait_for_voters(nodes)
    make_leader(two)
    assert checked(database(two, 0)("LRANGE", "list", 0, -1)) == [b"b", b"c"]


def test_each_version_receives_the_snapshot_of_the_other(cluster):
    nodes = one, _, three = start_released(cluster, 3)
    marks = []
    for sender, receiver, program in (one, three, DATACAKE), (three, one, RELEASED):
        make_leader(sender)
        receiver.stop()
        marks.append(f"from{sender.id}")
        write_everything(sender, marks[-1])
        write_until_snapshot(sender)
        write_until_snapshot(sender)  # A leader keeps some entries that its latest snapshot contains.
        expected = read_everything(sender, marks)
        receiver.program = program
        receiver.start()
        wait_for_voters(nodes)
        assert b"\ndatacake_groups_snapshots_received_total 0\n" not in receiver.ask("GET", "/metrics").body
        make_leader(receiver)
        assert_same(read_everything(receiver, marks), expected, f"the replica of node {receiver.id}")


if __name__ == "__main__":
    sys.exit(main(globals()))
