"""Tests the routes that the web UI needs: Redis commands over HTTP, the session, and the listing of registers.
Usage: redis_http_test.py BIN_DIR [NAME...]"""
import base64
import json
import pathlib
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import free_port, main, quote, run, wait_for


def redis_flags():
    return ["--storage", "memory", "--redis", f"127.0.0.1:{free_port()}", "--redis-db=0=consistent",
            "--redis-db=1=data,level=quorum", "--redis-db=2=cache", "--redis-db=3=strong"]


def post(node, db, *commands, **headers):
    return node.ask("POST", f"/redis/{db}", json.dumps({"commands": commands}), headers)


def replies(node, db, *commands, **headers):
    response = post(node, db, *commands, **headers)
    assert response.status == 200, response.body
    return response.json()["replies"]


def start_with_acceptors(cluster, count):
    nodes = [cluster.add(*redis_flags()) for _ in range(count)]
    cluster.wait_whole()
    ids = json.dumps({"ids": [node.id for node in nodes]})
    wait_for("acceptors", lambda: nodes[0].ask("PUT", "/acceptors", ids).status == 200)
    wait_for("all nodes", lambda: all(node.is_ready() and node.status()["registers"]["ready"] for node in nodes))
    return nodes


def test_commands_run_in_every_mode_and_registers_are_listed(cluster):
    one, two, three = start_with_acceptors(cluster, 3)
    binary = {"base64": "/wA="}
    for node in cluster.nodes:
        for db in range(4):
            key = f"k{node.id}"
            assert replies(node, db, ["SET", key, binary], ["GET", key]) == ["OK", binary]
            assert replies(node, db, ["MULTI"], ["STRLEN", key], ["DEL", key], ["EXEC"], ["GET", key]) == [
                "OK", "QUEUED", "QUEUED", [2, 1], None]
    assert replies(two, 0) == []
    assert replies(two, 0, ["EVAL", "return {{}, {1, false}, {err='E x'}}", "0"]) == [[[], [1, None], {"error": "E x"}]]

    # Every node logs the time that its client's command ran on the leader. The loop takes milliseconds on any machine.
    for node in cluster.nodes:
        _, _, log = replies(node, 0, ["CONFIG", "SET", "slowlog-log-slower-than", "1000"],
                            ["EVAL", "for i = 1, 3e6 do end", "0"], ["SLOWLOG", "GET"])
        assert "for i = 1, 3e6 do end" in str(log), log

    def listed(query):
        response = two.ask("GET", f"/registers/redis-3?{query}")
        assert response.status == 200, response.body
        return [json.loads(line)["key"] for line in response.body.splitlines()]

    # The values are so large that an acceptor needs several pages for them.
    names = ["a", "a\0", "b", "b1", "b2", "b3", "c"]
    for name in names:
        assert one.ask("PUT", f"/registers/redis-3/{quote(name)}", b"x" * 600_000).status == 200
    assert one.ask("PUT", "/registers/redis-30/a", b"x").status == 200
    three.kill()
    assert listed("") == names
    assert listed("prefix=b") == names[2:6] and listed("prefix=a%00") == ["a\0"]
    assert listed("prefix=b&after=b&limit=2") == ["b1", "b2"] and listed("after=c") == []
    assert two.ask("GET", "/registers/redis-3?limit=0").status == 400
    one.kill()
    assert two.ask("GET", "/registers/redis-3").status == 503


def test_bad_requests_change_nothing(cluster):
    node = cluster.add(*redis_flags())
    write = ["SET", "k", "v"]
    for command in ([], "GET", ["GET", 1], ["GET", {"base64": "?"}], ["BLPOP", "l", "0"], ["subscribe", "c"],
                    ["XREAD", "BLOCK", "0", "STREAMS", "s", "$"], ["HELLO", "3"],
                    ["CLIENT", "REPLY", "OFF"], ["MONITOR"], ["RESET"]):
        response = post(node, 1, write, command)
        assert response.status == 400 and b"commands[1]" in response.body, response.body
    for body in ("", "[]", "{}", '{"commands": [], "atomic": true}'):
        assert node.ask("POST", "/redis/1", body).status == 400
    assert [post(node, db, write).status for db in (4, 16, "x")] == [404] * 3
    for headers in ({"Origin": "http://other.example"}, {"Origin": "null"}, {"Sec-Fetch-Site": "same-site"},
                    {"Origin": "http://rebound.example", "Host": "rebound.example"}):
        assert post(node, 1, write, **headers).status == 403
    assert replies(node, 1, ["MULTI"], write) == ["OK", "QUEUED"]
    assert replies(node, 1, ["EXISTS", "k"]) == [0]
    assert replies(node, 0, ["XREAD", "STREAMS", "block", "0"]) == [None]
    megabyte = ["SETRANGE", "big", str((1 << 20) - 1), "x"]
    assert post(node, 2, megabyte, *[["GET", "big"]] * 65).status == 413


def test_a_node_stops_while_commands_wait(cluster):
    node = cluster.add(*redis_flags())
    assert replies(node, 2, ["CLIENT", "PAUSE", "600000", "WRITE"]) == ["OK"]
    connection = node.client()
    connection.request("POST", "/redis/2", json.dumps({"commands": [["SET", "k", "v"]]}))
    wait_for("the paused command", lambda: "cmd=set" in replies(node, 2, ["CLIENT", "LIST"])[0])
    node.stop()
    assert connection.getresponse().status == 504


def test_the_rights_of_the_user_apply(cluster):
    users, token = cluster.dir / "users", cluster.dir / "token"
    token.write_text("s3cret\n")

    def add_user(name, *rights):
        password = run("user", str(users), name, *rights).out.strip()
        return {"Authorization": "Basic " + base64.b64encode(name.encode() + b":" + password).decode()}

    shop, viewer = add_user("shop", "read", "write", "keyspace=redis-0", "prefix=cart:"), add_user("viewer", "read")
    node = cluster.add("--users", str(users), "--http-token", str(token), *redis_flags())
    assert post(node, 0, ["PING"]).status == 401 and post(node, 1, ["PING"], **shop).status == 403
    assert replies(node, 0, ["SET", "k", "v"], ["SLOWLOG", "RESET"], Authorization="Bearer s3cret") == ["OK", "OK"]
    assert replies(node, 0, ["SET", "cart:1", "v"], ["ACL", "WHOAMI"], **shop) == ["OK", "shop"]
    denied = replies(node, 0, ["GET", "k"], ["SELECT", "1"], ["SLOWLOG", "GET"],
                     ["EVAL", "return redis.call('GET', 'k')", "0"], **shop)
    denied += [replies(node, db, ["SET", "k", "w"], **viewer)[0] for db in range(4)]
    assert all("no permissions" in reply["error"] for reply in denied), denied
    assert node.ask("GET", "/registers/redis-0", headers=shop).status == 403
    assert node.ask("GET", "/session", headers=shop).json() == {
        "user": "shop", "write": True, "admin": False, "keyspaces": ["redis-0"], "prefixes": ["cart:"],
        "databases": [{"number": 0, "keyspace": "redis-0", "mode": "consistent"}], "strong_prefixes": []}


def test_an_http_write_replaces_a_redis_number_in_one_write(cluster):
    node = cluster.add("--storage", "lmdb", "--redis", f"127.0.0.1:{free_port()}", "--redis-db=0=data")
    wait_for("the node", node.is_ready)
    lines = '{"key": "k", "value": "100"}\n{"key": "other", "value": "1"}\n'
    for method, path, body, expected in (("PUT", "/kv/redis-0/k", "100", "100"), ("POST", "/kv/redis-0", lines, "100"),
                                         ("DELETE", "/kv/redis-0/k", None, None),
                                         ("POST", "/kv/redis-0", '{"key": "k", "delete": true}\n', None)):
        assert replies(node, 0, ["SET", "k", "5"], ["INCRBY", "k", "7"]) == ["OK", 12]
        assert node.ask("PUT", "/kv/redis-0/k", "1", {"If-None-Match": "*"}).status == 409
        assert node.ask("GET", "/kv/redis-0/k").body == b"12"
        seen, is_written = set(), threading.Event()

        def read(seen=seen, is_written=is_written):
            while not is_written.is_set():
                seen.add(replies(node, 0, ["GET", "k"])[0])

        with ThreadPoolExecutor(1) as pool:
            reader = pool.submit(read)
            response = node.ask(method, path, body)
            is_written.set()
            reader.result()
        assert response.status == 200, response.body
        assert seen <= {"12", expected}, seen
        assert replies(node, 0, ["GET", "k"]) == [expected]


def test_a_read_with_a_level_does_not_return_a_deleted_redis_string(cluster):
    one, two = cluster.add(), cluster.add()
    cluster.wait_whole()
    keys = [f"k{i}" for i in range(5)]
    for key in keys:
        wait_for("a write to both nodes", lambda key=key: one.put("redis-0", key, b"old", "all").status == 200)
    two.stop()
    assert all(one.delete("redis-0", key, "none").status == 200 for key in keys)
    two.start()
    for key in keys:
        statuses = []

        def is_answered(key=key, statuses=statuses):
            statuses.append(two.get("redis-0", key, "?consistency=all").status)
            return statuses[-1] < 500

        wait_for("a read of both nodes", is_answered)
        assert statuses[-1] == 404


sys.exit(main(globals()))
