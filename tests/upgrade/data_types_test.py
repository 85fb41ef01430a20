#!/usr/bin/env python3
"""Upgrade tests for the features that 0.2.0 added: TTLs, counters, collections, registers, users and the Redis port.

    DATACAKE_RELEASED=RELEASED_BIN_DIR data_types_test.py BIN_DIR [test...]"""
import base64
import contextlib
import itertools
import subprocess
import sys
import threading

from upgrade_test import (  # isort: skip
    DATACAKE, RELEASED, Node, command, main, remove_lmdb_checksums, replace, wait_for)
from support.redis_client import Client

REDIS = ("--redis", "127.0.0.1:0", "--redis-db", "0=data,level=quorum", "--redis-db", "1=cache", "--redis-db", "2=strong")
DAY_S = 86400


def start(cluster, program, *flags):
    node = Node(cluster, len(cluster.nodes) + 1, *REDIS, *flags)
    node.program = program
    cluster.nodes.append(node)
    return node.start()


def choose_acceptors(cluster):
    ids = [node.id for node in cluster.nodes]
    wait_for("acceptors", lambda: cluster.nodes[0].ask("PUT", "/acceptors", f'{{"ids":{ids}}}').status == 200)
    for node in cluster.nodes:
        wait_for_registers(node)


def wait_for_registers(node):
    wait_for("registers", lambda: node.ask("GET", "/registers/probe/absent").status == 404)


def checked(reply):
    assert not isinstance(reply, RuntimeError), reply
    return reply


def request(node, method, path, body=None):
    response = node.ask(method, path, body)
    assert response.status == 200, (method, path, response.status, response.body)
    return response


def database(node, number):
    client = Client(node)
    checked(client("SELECT", number))
    return client


# ---- stored data ----------------------------------------------------------------------------------------------------

def write_redis(node, mark):
    """Writes every kind of record. Each call adds to the same `shared` keys, so those have shares of several starts."""
    long_name = "n" * 600  # A name that does not fit into a record's key is stored under its digest.
    client = database(node, 1)
    for name in (mark, "shared"):
        for arguments in [
            ("SET", f"string:{name}", b"\xff\0binary"),
            ("SET", f"expiring:{name}", mark, "EX", DAY_S),
            ("SET", f"extended:{name}", mark, "EX", 600), ("EXPIRE", f"extended:{name}", DAY_S),
            ("SET", f"persisted:{name}", mark, "EX", 600), ("PERSIST", f"persisted:{name}"),
            ("INCRBY", f"counter:{name}", 5), ("EXPIRE", f"counter:{name}", DAY_S),
            ("SET", f"set-counter:{name}", 100), ("DECR", f"set-counter:{name}"),
            ("INCR", f"deleted-counter:{name}"), ("DEL", f"deleted-counter:{name}"),
            ("HSET", f"hash:{name}", mark, "value", long_name, mark, "gone", "x"), ("HDEL", f"hash:{name}", "gone"),
            ("HINCRBY", f"hash:{name}", "sum", 3), ("EXPIRE", f"hash:{name}", DAY_S),
            ("SADD", f"set:{name}", mark, long_name, b"\0\0", "gone"), ("SREM", f"set:{name}", "gone"),
            ("ZADD", f"zset:{name}", -1.5, mark, "inf", long_name), ("ZINCRBY", f"zset:{name}", 2, "sum"),
            ("RPUSH", f"list:{name}", "popped", mark, "last"), ("LPOP", f"list:{name}"),
            ("LINSERT", f"list:{name}", "BEFORE", "last", "inserted"), ("LPUSH", f"list:{name}", "first"),
            ("HSET", f"recreated:{name}", "old", 1), ("DEL", f"recreated:{name}"), ("HSET", f"recreated:{name}", mark, 2),
            ("SADD", f"expired:{name}", "member"), ("PEXPIRE", f"expired:{name}", 1),
        ]:
            checked(client(*arguments))
        wait_for("the expiry", lambda name=name: client("EXISTS", f"expired:{name}") == 0)
    library = f"#!lua name={mark}\nredis.register_function('{mark}', function() return '{mark}' end)"
    checked(client("FUNCTION", "LOAD", library))


def write_http(node, mark):
    request(node, "PUT", f"/kv/site/{mark}?ttl={DAY_S}", b"value")
    request(node, "POST", "/counters/site/visits?add=7")
    request(node, "PUT", f"/maps/site/profile/{mark}", b"field")
    request(node, "PATCH", f"/maps/site/profile?ttl={DAY_S}")
    request(node, "PUT", f"/sets/site/tags/{mark}")
    request(node, "PUT", f"/sorted/site/scores/{mark}", b"2.5")
    request(node, "PUT", "/kv/dropped/before", b"value")
    request(node, "DELETE", "/kv/dropped")
    request(node, "PUT", f"/kv/dropped/{mark}", b"value")


def write_registers(node, mark):
    request(node, "PUT", "/registers/site/value", mark.encode() * 1000)
    request(node, "PUT", f"/registers/site/expiring?ttl={DAY_S}", mark.encode())
    request(node, "POST", "/registers/site/sequence")
    request(node, "PUT", "/registers/site/deleted", b"value")
    request(node, "DELETE", "/registers/site/deleted")
    request(node, "POST", f"/locks/{mark}?lease=3600", b"holder")


def read_key(client, key):
    """Returns the value and the expiry time of a key."""
    readers = {b"string": ("GET",), b"hash": ("HGETALL",), b"set": ("SMEMBERS",), b"list": ("LRANGE", 0, -1),
               b"zset": ("ZRANGE", 0, -1, "WITHSCORES")}
    kind = client("TYPE", key)
    name, *arguments = readers[kind]
    value = checked(client(name, key, *arguments))
    if kind == b"hash":
        value = dict(zip(value[::2], value[1::2]))
    return set(value) if kind == b"set" else value, checked(client("EXPIRETIME", key))


def read_redis(node, marks):
    client = database(node, 1)
    content = {f"function {mark}": checked(client("FCALL", mark, 0)) for mark in marks}
    return content | {key: read_key(client, key) for key in checked(client("KEYS", "*"))}


def read_http(node):
    return {(kind, keyspace): request(node, "GET", f"/{kind}/{keyspace}?values=1").body
            for kind in ("kv", "counters", "maps", "sets", "sorted") for keyspace in ("site", "dropped")}


def read_registers(node, marks):
    wait_for_registers(node)
    paths = [f"/registers/site/{key}" for key in ("value", "expiring", "sequence")] + [f"/locks/{mark}" for mark in marks]
    responses = {path: request(node, "GET", path) for path in paths}
    assert node.ask("GET", "/registers/site/deleted").status == 404
    return {path: (response.body, response.headers.get("ETag"), "X-Datacake-TTL" in response.headers)
            for path, response in responses.items()}


def write_everything(node, mark):
    for write in (write_redis, write_http, write_registers):
        write(node, mark)


def read_everything(node, marks):
    return {**read_redis(node, marks), **read_http(node), **read_registers(node, marks)}


def assert_same(found, expected, what):
    differences = {key: (expected.get(key), found.get(key)) for key in {*found, *expected}
                   if found.get(key) != expected.get(key)}
    assert not differences, f"{what}: (expected, found) {differences}"


def open_stored_data(cluster, storage):
    """The versions take turns on one data directory, until today's version writes a TTL that 0.2.0 cannot read."""
    node = start(cluster, RELEASED, "--storage", storage)
    released_version = node.status()["node"]["version"]
    choose_acceptors(cluster)
    marks = ["first"]
    write_everything(node, "first")
    expected = backed_up = read_everything(node, marks)
    assert expected[b"counter:shared"][0] == b"5" and expected[b"list:first"][0] == [b"first", b"first", b"inserted", b"last"]
    command(RELEASED, "backup", "--data-dir", str(node.dir / "data"), str(cluster.dir / "backup"))
    node.stop()
    node.program = DATACAKE
    assert_same(read_everything(node.start(), marks), expected, "after the upgrade")
    for turn, (end, program) in enumerate([(node.stop, RELEASED), (node.kill, DATACAKE), (node.stop, DATACAKE)]):
        end()
        if program == RELEASED:
            remove_lmdb_checksums(node)
        node.program = program
        assert_same(read_everything(node.start(), marks), expected, f"{program} after {end.__name__}")
        marks.append(f"turn{turn}")
        write_everything(node, marks[-1])
        expected = read_everything(node, marks)
    assert expected[b"counter:shared"][0] == b"20" and expected[b"hash:shared"][0][b"sum"] == b"12"
    assert expected["/registers/site/sequence"][0] == b"4"
    node.stop()
    remove_lmdb_checksums(node)
    node.program = RELEASED
    if released_version == "0.2.0":
        node.start(wait=False)
        assert node.process.wait(timeout=60) != 0 and "data of format 2" in (node.dir / "log").read_text()
    else:
        assert_same(read_everything(node.start(), marks), expected, "after the downgrade")
        node.stop()
    node.program = DATACAKE

    node.dir = cluster.dir / "restored"
    node.dir.mkdir()
    command(DATACAKE, "restore", "--data-dir", str(node.dir / "data"), str(cluster.dir / "backup"))
    node.start()
    wait_for("the rescue", lambda: node.ask("POST", "/acceptors/rescue").status == 200)  # A copy never votes otherwise.
    assert_same(read_everything(node, ["first"]), backed_up, "the restored backup")


def test_stored_data_sqlite(cluster):
    open_stored_data(cluster, "sqlite")


def test_stored_data_lmdb(cluster):
    open_stored_data(cluster, "lmdb")


def test_users_file(cluster):
    """Today's version keeps the released version's passwords and limits, also after it has edited the file."""
    users = str(cluster.dir / "users")
    password = subprocess.check_output([RELEASED, "user", users, "shop", "read", "write", "keyspace=redis-0", "prefix=a%20"])
    password = password.strip()
    command(DATACAKE, "user", users, "other", "admin")
    node = start(cluster, DATACAKE, "--users", users, "--storage", "memory")
    client = Client(node)
    assert "WRONGPASS" in str(client("AUTH", "shop", "guess")) and client("AUTH", "shop", password) == b"OK"
    assert client("SET", "a key", "value") == b"OK" and "NOPERM" in str(client("SET", "another", "value"))
    login = {"Authorization": "Basic " + base64.b64encode(b"shop:" + password).decode()}
    assert node.ask("GET", "/kv/redis-0/a%20key", None, login).body == b"value"
    assert node.ask("GET", "/kv/site/a%20key", None, login).status == 403


# ---- a rolling upgrade ----------------------------------------------------------------------------------------------

class RedisWriter(threading.Thread):
    """Writes to shared keys through one node, and pauses only while that node restarts. Every command must succeed."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.may_write, self.is_over = node, threading.Lock(), False
        self.members, self.ids, self.failure = [], [], None

    def run(self):
        process = None
        try:
            while not self.is_over:
                with self.may_write:
                    if process is not self.node.process:
                        process = self.node.process
                        wait_for_registers(self.node)
                        data, strong = database(self.node, 0), database(self.node, 2)
                    self.write(data, strong)
        except (AssertionError, OSError, ValueError) as failure:
            self.failure = failure

    def write(self, data, strong):
        member = b"%d-%d" % (self.node.id, len(self.members))
        for arguments in [("INCR", "counter"), ("HINCRBY", "hash", "sum", 1), ("ZINCRBY", "zset", 1, "sum"),
                          ("SADD", "set", member), ("RPUSH", "list", member), ("SET", member, "x", "EX", DAY_S)]:
            checked(data(*arguments))
        self.ids.append(checked(strong("INCR", "id")))
        self.members.append(member)


def wait_for_progress(writers):
    before = [len(writer.members) for writer in writers]
    wait_for("writes through every node", lambda: any(writer.failure for writer in writers) or all(
        len(writer.members) >= count + 20 for writer, count in zip(writers, before)))
    assert not any(writer.failure for writer in writers), [writer.failure for writer in writers]


def check_pubsub(nodes):
    """Delivery is at most once, and a restart can lose a message, so each publisher repeats its message."""
    for publisher, subscriber in itertools.permutations(nodes, 2):
        sender, receiver, channel = Client(publisher), Client(subscriber), b"from-%d" % publisher.id
        checked(receiver("SUBSCRIBE", channel))

        def is_delivered(sender=sender, receiver=receiver, channel=channel):
            checked(sender("PUBLISH", channel, "hello"))
            return receiver("PING") == [b"message", channel, b"hello"]  # A message that has arrived precedes the pong.

        wait_for(f"a message from node {publisher.id} to node {subscriber.id}", is_delivered)


def check_totals(node, members):
    client, total = Client(node), b"%d" % len(members)
    reads = [("GET", "counter"), ("HGET", "hash", "sum"), ("ZSCORE", "zset", "sum")]
    wait_for(f"{len(members)} increments", lambda: [client(*read) for read in reads] == [total] * len(reads))
    wait_for("every key", lambda: client("DBSIZE") == len(members) + 5)
    wait_for("every member", lambda: sorted(client("SMEMBERS", "set")) == sorted(client("LRANGE", "list", 0, -1)) == members)
    assert all(0 < client("TTL", member) <= DAY_S + 60 for member in members)


def test_rolling_upgrade_under_redis_load(cluster):
    nodes = [start(cluster, RELEASED) for _ in range(3)]
    cluster.wait_whole()
    choose_acceptors(cluster)
    token = request(nodes[0], "POST", "/locks/report?lease=3600", b"holder").json()["token"]
    writers = [RedisWriter(node) for node in nodes]
    for writer in writers:
        writer.start()
    try:
        for turn, writer in enumerate(writers):
            wait_for_progress(writers)
            replace(writer, DATACAKE, writer.node.kill if turn == 1 else writer.node.stop)
            cluster.wait_whole()
            wait_for_progress(writers)
            with contextlib.ExitStack() as pause:
                for paused in writers:
                    pause.enter_context(paused.may_write)
                check_pubsub(nodes)
            assert all(node.ask("POST", "/locks/report?lease=1", b"rival").status == 409 for node in nodes)
    finally:
        for writer in writers:
            writer.is_over = True
            writer.join()
    assert not any(writer.failure for writer in writers), [writer.failure for writer in writers]
    members = sorted(member for writer in writers for member in writer.members)
    assert sorted(number for writer in writers for number in writer.ids) == list(range(1, len(members) + 1))
    for node in nodes:
        check_totals(node, members)
    request(nodes[1], "DELETE", f"/locks/report?token={token}")
    assert int(request(nodes[2], "POST", "/locks/report?lease=1", b"next").json()["token"]) > int(token)


def test_every_released_redis_command_exists(cluster):
    """COMMAND LIST omits the commands that only explain why they are unsupported."""
    clients = [Client(start(cluster, program, "--storage", "memory")) for program in (RELEASED, DATACAKE)]
    old, new = (set(checked(client("COMMAND", "LIST"))) for client in clients)
    assert b"hincrby" in old
    for name in old - new:
        replies = [client(name, "key") for client in clients]
        assert all(isinstance(reply, RuntimeError) and "support" in str(reply) for reply in replies), replies


if __name__ == "__main__":
    sys.exit(main(globals()))
