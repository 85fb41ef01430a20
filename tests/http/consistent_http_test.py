"""Tests the HTTP routes of consistent Redis databases, and their export and import."""
import base64
import json
import pathlib
import sys
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Answer, Cluster, Node, main, refused, run, wait_for
from support.redis_client import Client

FLAGS = ("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=consistent", "--redis-db", "1=consistent",
         "--redis-db", "2=cache")
ROOT = "/consistent/redis-0"
LATER_MS = 4_000_000_000_000


def start(cluster: Cluster, *flags: str) -> tuple[Node, Client]:
    node = cluster.add(*FLAGS, *flags)
    return node, Client(node)


def transact(node: Node, conditions: list[Any], operations: list[Any], **headers: str) -> Answer:
    answer: Answer = node.ask("POST", ROOT, json.dumps({"if": conditions, "then": operations}), headers)
    return answer


def listed(node: Node, query: str) -> list[Any]:
    return [json.loads(line) for line in node.ask("GET", f"{ROOT}?{query}").body.splitlines()]


def test_conditional_writes_share_keys_with_redis(cluster: Cluster) -> None:
    node, client = start(cluster, "--redis-events", "KA")
    listener = Client(node)
    listener("SUBSCRIBE", "__keyspace@0__:n")
    first = node.ask("PUT", ROOT + "/n?ttl=1000", b"41", {"If-None-Match": "*"}).headers["ETag"]
    assert [listener.read()[2] for _ in range(2)] == [b"set", b"expire"]
    assert node.ask("GET", ROOT + "/n", None, {"If-None-Match": first}).status == 304
    assert client("INCR", "n") == 42
    read = node.ask("GET", ROOT + "/n")
    assert read.body == b"42" and 0 < int(read.headers["X-Datacake-TTL"]) <= 1000
    for method, header, tag in ("PUT", "If-Match", first), ("PUT", "If-None-Match", "*"), ("DELETE", "If-Match", first):
        stale = node.ask(method, ROOT + "/n", None, {header: tag})
        assert (stale.status, f'"{stale.json()["error"]["version"]}"') == (412, read.headers["ETag"])
    assert node.ask("PUT", ROOT + "/n", b"", {"If-Match": "7"}).status == 400
    assert client("WATCH", "n") == b"OK"
    assert node.ask("DELETE", ROOT + "/n", None, {"If-Match": read.headers["ETag"]}).status == 200
    assert [client(*line.split()) for line in ("MULTI", "SET n 1", "EXEC")][-1] is None
    assert [node.ask(method, ROOT + "/n").status for method in ("GET", "DELETE")] == [404, 404]
    assert client("SADD", "s", "a") == 1 and node.ask("GET", ROOT + "/s").code == "wrong_type"
    for method, path in ("PUT", "/kv/redis-0/n"), ("GET", "/kv/redis-1"), ("GET", "/watch/redis-0"):
        assert node.ask(method, path).code == "consistent_keyspace"
    assert node.ask("GET", "/consistent/redis-2/n").code == "not_consistent"
    assert node.put("redis-2", "n", b"1").status == 200


def test_the_key_commands_use_consistent_databases(cluster: Cluster) -> None:
    node, client = start(cluster)
    large = b"x" * (3 << 20)
    version = node.run("put", "redis-0", "a/b", "--consistency=all", "--ttl=1h", stdin=large).out
    assert node.ask("GET", ROOT + "/a%2Fb").headers["ETag"] == f'"{int(version)}"' and client("TTL", "a/b") > 0
    assert node.run("get", "redis-0", "a/b", "--consistency=quorum").out == large
    assert client("SADD", "set", "member") == 1 and client("MSET", "", 1, "z" * 1000, 2) == b"OK"
    assert node.run("ls", "redis-0").out.splitlines() == [b"", b"a/b", b"set", b"z" * 1000]
    assert json.loads(node.run("ls", "redis-0", "--prefix=s", "--values").out)["type"] == "set"
    for words in ("drop", "redis-0"), ("expire", "redis-0", "set", "1"), ("put", "redis-0", "--set=set", "other"):
        refused(node.run(*words), 2, "consistent Redis database 0")
    assert node.run("del", "redis-0", "set").status == 0 and client("EXISTS", "set") == 0
    assert [line.split()[::4] for line in node.run("keyspaces").out.splitlines() if b"consistent" in line] == [
        [b"redis-0", b"0"], [b"redis-1", b"1"]]


def test_a_transaction_is_all_or_nothing(cluster: Cluster) -> None:
    node, client = start(cluster)
    binary = {"base64": "/wA="}
    results = transact(node, [{"key": "a", "exists": False}, {"key": "b", "version": 0}],
                       [{"get": "a"}, {"put": "a", "value": binary, "ttl": 100}, {"get": "a"}, {"delete": "b"}])
    missing, put, read, deleted = results.json()["results"]
    assert (missing, deleted, read) == (None, None, put | {"value": binary}) and client("GET", "a") == b"\xff\0"
    conditions = [{"key": "a", "version": put["version"]}, {"key": "a", "value": binary}]
    failed = transact(node, [*conditions, {"key": "b", "exists": True}], [{"delete": "a"}])
    assert (failed.status, failed.json()["error"]["condition"]) == (412, 2)
    for bad in ({"key": "a"}, {"key": "a", "verison": "1"}, {"key": "a", "version": -1}, {"key": "a", "exists": 1}, 3):
        assert transact(node, [bad], [{"delete": "a"}]).status == 400, bad
    for bad in ({"put": "a"}, {"put": "a", "value": 1}, {"put": "a", "value": "", "ttl": 0}, {"get": "a", "x": 1}, []):
        assert transact(node, [], [{"delete": "a"}, bad]).status == 400, bad
    for body in b"", b"[]", b'{"iff": [], "then": [{"delete": "a"}]}':
        assert node.ask("POST", ROOT, body).status == 400, body
    assert client("CONFIG", "SET", "maxmemory", 1) == b"OK"
    assert transact(node, [], [{"delete": "a"}, {"put": "b", "value": "x" * 9999}]).code == "storage_full"
    assert client("DBSIZE") == 1 and transact(node, conditions, [{"delete": "a"}]).status == 200
    assert client("DBSIZE") == 0


def test_each_key_of_a_transaction_needs_its_rights(cluster: Cluster) -> None:
    users, password = cluster.dir / "users", cluster.dir / "password"
    password.touch(0o600)
    password.write_text("a-password-for-tests")
    for name, rights in ("reader", "read"), ("writer", "write"), ("owner", "read write prefix=own"):
        assert run("user", str(users), name, *rights.split(), "--password", str(password)).status == 0
    node = cluster.add(*FLAGS, "--users", str(users))
    for name, conditions, operation, status in (
            ("reader", [], {"get": "a"}, 200), ("reader", [], {"delete": "a"}, 403),
            ("writer", [], {"delete": "a"}, 200), ("writer", [], {"get": "a"}, 403),
            ("writer", [{"key": "a", "value": ""}], {"delete": "a"}, 403),
            ("owner", [], {"put": "own", "value": ""}, 200), ("owner", [], {"put": "a", "value": ""}, 403),
            ("owner", [{"key": "a", "exists": False}], {"get": "own"}, 403)):
        login = "Basic " + base64.b64encode(f"{name}:a-password-for-tests".encode()).decode()
        assert transact(node, conditions, [operation], Authorization=login).status == status, (name, operation)


def test_export_and_import_keep_all_types_and_ttls(cluster: Cluster) -> None:
    node, client = start(cluster)
    for line in ("HSET hash a 1 b 2", f"HPEXPIREAT hash {LATER_MS} FIELDS 1 a", "SADD set a b", "ZADD zset 2 a -1.5 b",
                 "RPUSH list a b a", "XADD stream 1-1 a b", "XGROUP CREATE stream g 0", "PFADD sketch a b",
                 "XREADGROUP GROUP g me STREAMS stream >", f"SET string a PXAT {LATER_MS}", f"PEXPIREAT set {LATER_MS}"):
        assert not isinstance(client(*line.split()), RuntimeError), line
    assert client("MSET", "", "empty", b"\xff" * 2000, b"\0", *(f"k{n // 2:04}" for n in range(4200))) == b"OK"
    assert client("SADD", "large", *range(40000)) == 40000  # The dump of this key needs a worker.
    keys = sorted(client("KEYS", "*"))
    assert [line["key"] for line in listed(node, "prefix=k1&after=k1997")] == ["k1998", "k1999"]
    assert len(listed(node, "limit=1500")) == 1500 and listed(node, "prefix=str&values=1")[1]["value"] == "a"

    def contents() -> list[Any]:
        return [(client("DUMP", key), client("PEXPIRETIME", key)) for key in keys if not key.startswith(b"k")]

    exported, before = node.run("export", "redis-0"), contents()
    assert exported.status == 0 and len(exported.out.splitlines()) == len(keys), exported.err
    file = cluster.dir / "export.ndjson"
    file.write_bytes(exported.out)
    assert client("SELECT", 1) == b"OK"
    waiter = Client(node)
    assert waiter("SELECT", 1) == b"OK"
    waiter.send("XREAD", "BLOCK", 0, "STREAMS", "stream", 0)
    waiter.file.flush()
    wait_for("the blocked client", lambda: b"blocked_clients:1" in client("INFO", "clients"))
    imported = node.run("import", "redis-1", str(file))
    assert imported.status == 0 and "warning" not in imported.err, imported.err
    assert waiter.read() == [[b"stream", [[b"1-1", [b"a", b"b"]]]]]
    assert contents() == before and node.run("export", "redis-1").out == exported.out
    assert "only into a consistent" in node.run("import", "other", str(file)).err


def test_import_reports_bad_lines(cluster: Cluster) -> None:
    node, client = start(cluster)
    lines = (b'{"key":"a","value":"1"}\n{"set":"s","member":"m"}\n'
             b'{"key":"old","value":"1","expires":"2001-01-01T00:00:00Z"}\n{"key":"b","dump":"AAAA"}\n')
    result = node.run("import", "redis-0", "-", stdin=lines)
    assert result.status != 0 and ":2: a consistent database" in result.err and '"b": the dump is damaged' in result.err
    assert client("KEYS", "*") == [b"a"]
    refused(node.run("count", "redis-0", "a"), 2, "consistent Redis database 0")


sys.exit(main(globals()))
