"""Sends input just past the limits of docs/reference/limits.md to a node whose memory is capped.

Each row of a table has a name, the MiB by which the node may grow, a part of the expected response, and the input.
"""
# ctest: no-asan no-tsan: the sanitizers need more memory than the cap allows
import contextlib
import pathlib
import re
import resource
import socket
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import PATIENCE_S, main, run, wait_for
from support.redis_client import Client

MIB = 1 << 20
VALUE = b"v" * MIB
REPLY = b"reply would exceed 512 MiB"
WRITE = b"at most 65536 elements and 48 MiB"
SCRIPT = b"limit of 64 MiB"
SIZE = b"exceeds maximum allowed size"


def start(cluster, *flags):
    return cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=cache", *flags)


def memory_of(node, field):
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return int(re.findall(field + r":\s*(\d+)", status)[0]) << 10


@contextlib.contextmanager
def memory_cap(node, name, mib):
    """The kernel's limit is higher than the asserted one, because it also counts the unused capacity of buffers."""
    pid = node.process.pid
    old = resource.prlimit(pid, resource.RLIMIT_DATA)
    resource.prlimit(pid, resource.RLIMIT_DATA, (memory_of(node, "VmData") + (3 * mib + 64) * MIB, old[1]))
    pathlib.Path(f"/proc/{pid}/clear_refs").write_text("5")  # This resets VmHWM.
    before = memory_of(node, "VmRSS")
    yield
    used = (memory_of(node, "VmHWM") - before) // MIB
    assert used <= mib, f"{name}: the node has used {used} MiB instead of at most {mib} MiB"
    resource.prlimit(pid, resource.RLIMIT_DATA, old)


def exchange(port, request):
    """Returns the last MiB that the node has sent before it closed the connection."""
    response = b""
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S) as connection:
        with contextlib.suppress(ConnectionError):
            connection.sendall(request)
        with contextlib.suppress(ConnectionError):
            while received := connection.recv(MIB):
                response = (response + received)[-MIB:]
    return response


def check_rows(node, port, rows, ending=b"QUIT\r\n"):
    for name, mib, expected, request in rows:
        with memory_cap(node, name, mib):
            response = exchange(port, request + ending)
            assert expected in response, (name, response[-200:])


def command(text, *more):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in (*text.split(), *more)]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def multi(commands):
    return command("MULTI") + commands + command("EXEC")


def script(text):
    return command("EVAL", text, 0)


def test_oversized_replies(cluster):
    node = start(cluster)
    client = Client(node)
    assert [client("SET", "s1", VALUE), client("HSET", "h", "f", VALUE), client("RPUSH", "l", 1)] == [b"OK", 1, 1]
    check_rows(node, client.port, [
        ("MGET", 600, REPLY, command("MGET" + " s1" * 512)),
        ("MGET in a pipeline", 600, REPLY, command("LLEN l") + command("MGET" + " s1" * 513)),
        ("HRANDFIELD", 600, REPLY, command("HRANDFIELD h -512 WITHVALUES")),
        ("SORT", 600, REPLY, command("SORT l" + " GET s*" * 512)),
        ("GETRANGE in MULTI", 600, REPLY, multi(command("DEL l") + command("GETRANGE s1 0 -1") * 512)),
        ("HRANDFIELD in MULTI", 600, REPLY, multi(command("GET s1") * 256 + command("HRANDFIELD h -256 WITHVALUES"))),
        ("scripts in MULTI", 600, REPLY, multi(command("GET s1") * 511 + script("return redis.call('GET', 's1')"))),
        ("HRANDFIELD without values", 16, b"*600\r\n", command("HRANDFIELD h -600")),
    ])
    assert client("LLEN", "l") == 1


def test_oversized_writes(cluster):
    node = start(cluster)
    client = Client(node)
    for _ in range(100):
        client("RPUSH", "large", VALUE)
    for first in 0, 32768, 65536:
        client("RPUSH", "long", *[b"v" * 500] * min(32768, 65537 - first))
    assert client("SADD", "set", *range(32001)) == 32001
    check_rows(node, client.port, [
        ("elements of LPOP", 16, WRITE, command("LPOP long 65537")),
        ("elements of SORT", 16, WRITE, command("SORT long ALPHA STORE to")),
        ("SORT of a range", 16, b"*10\r\n", command("SORT long BY nosort LIMIT 5 10")),
        ("elements of LTRIM", 16, WRITE, command("LTRIM long 1 0")),
        ("elements of RENAME", 16, b"more than 32000", command("RENAME set to")),
        ("elements of MULTI", 40, WRITE, multi(command("SADD to", *range(65535)) + command("SADD to a b"))),
        ("MEMORY USAGE", 16, b":104", command("MEMORY USAGE large SAMPLES 0")),
        ("bytes of COPY", 140, WRITE, command("COPY large to")),
        ("bytes of MSET", 240, WRITE, command("MSET", *[word for key in range(48) for word in (key, VALUE)])),
        ("bytes of a script", 240, WRITE, script("for i = 1, 48 do redis.call('SETRANGE', i, 2^20, 'v') end")),
        ("LTRIM of large items", 16, b"+OK\r\n:1\r\n", command("LTRIM large 0 0") + command("LLEN large")),
    ])
    assert client("DBSIZE") == 3 and client("LLEN", "long") == 65537


def test_oversized_commands(cluster):
    node = start(cluster, "--redis-db", "1=strong")
    client = Client(node)
    too_long = VALUE * 16 + b"v"
    get = "local s = redis.call('GET', 's') "
    assert client("SET", "s", VALUE) == b"OK"
    check_rows(node, client.port, [
        ("databases", 16, b"out of range", command("SELECT 16")),
        ("key", 16, b"1 to 450 bytes", command("SET", "k" * 512, "v")),
        ("key of a collection", 16, b"1 to 450 bytes", command("SADD", "k" * 512, "v")),
        ("value", 80, SIZE, command("SET k", too_long)),
        ("field", 96, SIZE, command("HSET k", too_long, "v")),
        ("SETRANGE", 16, SIZE, command("SETRANGE k", 16 * MIB, "v")),
        ("SETBIT", 16, SIZE, command("SETBIT k", 128 * MIB, 1)),
        ("arguments", 16, b"too many arguments", command("MGET" + " k" * 65537)),
        ("announced arguments", 16, b"invalid multibulk length", b"*2097153\r\n"),
        ("announced bytes", 16, b"command is too long", b"*1\r\n$%d\r\n" % (64 * MIB)),
        ("arguments of MULTI", 16, b"262144 arguments", multi(command("MGET" + " k" * 65535) * 4 + command("PING"))),
        ("bytes of MULTI", 160, b"48 MiB of commands", multi(command("SET k", VALUE) * 48)),
        ("memory of a script", 160, SCRIPT, script(get + "local t = {} for i = 1, 80 do t[i] = i .. s end")),
        ("reply of redis.call", 160, SCRIPT, script("redis.call('MGET'" + ", 's'" * 64 + ")")),
        ("arguments of redis.call", 160, SCRIPT, script(get + "redis.call('DEL'" + ", s" * 65 + ")")),
        ("subscriptions", 40, b"too many subscriptions", command("SUBSCRIBE", *range(65536)) + command("SUBSCRIBE k")),
        ("watched keys", 40, b"too many watched keys", command("WATCH", *range(65536)) + command("WATCH k")),
    ])
    assert client("SELECT", 1) == b"OK"
    wait_for("the registers", lambda: client("GET", "k") is None)
    check_rows(node, client.port, [
        ("strong value", 16, b"1 MiB", command("SELECT 1") + command("SET k", VALUE + b"v")),
        ("strong reply", 600, REPLY, command("SELECT 1") + command("SET k", VALUE) + multi(command("GET k") * 512)),
    ])


def test_oversized_commands_before_auth(cluster):
    users = str(cluster.dir / "users")
    assert run("user", users, "shop", "read").status == 0
    node = start(cluster, "--users", users)
    check_rows(node, Client(node).port, [
        ("arguments", 16, b"unauthenticated multibulk length", command("AUTH" + " a" * 10)),
        ("bytes", 16, b"unauthenticated bulk length", command("AUTH", "a" * 16385)),
    ])


def test_limits_of_redis_clients(cluster):
    node = start(cluster, "--redis-max-clients", "3", "--redis-script-timeout-ms", "20")
    client, reader, subscriber = Client(node), Client(node), Client(node)
    check_rows(node, client.port, [("clients", 16, b"max number of clients", b"")], ending=b"")
    with memory_cap(node, "run time of a script", 8):
        assert "20 ms" in str(client("EVAL", "while true do end", 0))
    assert client("SET", "s", VALUE) == b"OK" and subscriber("SUBSCRIBE", "news")[2] == 1
    with memory_cap(node, "unread replies", 32):
        for _ in range(99):
            reader.send("GET", "s")
        assert reader("GET", "s") == VALUE and client("STRLEN", "s") == MIB
    assert client("CONFIG", "SET", "client-output-buffer-limit", "pubsub 8mb 0 0") == b"OK"
    with memory_cap(node, "unread messages", 48):
        wait_for("the subscriber's disconnection", lambda: client("PUBLISH", "news", VALUE) == 0)
    assert all(reader.read() == VALUE for _ in range(99))


def request(target, body=b"", headers=""):
    length = "" if "chunked" in headers else f"Content-Length: {len(body)}\r\n"
    return f"{target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{length}{headers}\r\n".encode() + body


def test_oversized_http_requests(cluster):
    node = start(cluster)
    too_long = VALUE * 16 + b"v"
    chunks = b"%x\r\n%b\r\n0\r\n\r\n" % (len(too_long), too_long)
    check_rows(node, node.http, [
        ("request line", 16, b"HTTP/1.1 414", request("GET /" + "a" * 32768)),
        ("header bytes", 16, b"HTTP/1.1 431", request("GET /kv", headers=f"A: {'a' * 32768}\r\n")),
        ("headers", 16, b"HTTP/1.1 431", request("GET /kv", headers="A: a\r\n" * 254)),
        ("key", 16, b"HTTP/1.1 400", request("PUT /kv/a/" + "k" * 512)),
        ("keyspace", 16, b"HTTP/1.1 400", request(f"PUT /kv/{'a' * 128}/k")),
        ("key of a map", 16, b"HTTP/1.1 400", request(f"PUT /maps/a/{'k' * 511}/f")),
        ("key of a counter", 16, b"HTTP/1.1 400", request("POST /counters/a/" + "k" * 500)),
        ("counter", 16, b"HTTP/1.1 400", request("PUT /counters/a/k", b"%d" % 2**63)),
        ("TTL", 16, b"HTTP/1.1 400", request("PUT /kv/a/k?ttl=3155760001")),
        ("value", 16, b"HTTP/1.1 413", request("PUT /kv/a/k", too_long)),
        ("chunked value", 80, b"HTTP/1.1 413", request("PUT /kv/a/k", chunks, "Transfer-Encoding: chunked\r\n")),
        ("value of a field", 16, b"HTTP/1.1 413", request("PUT /maps/a/k/f", too_long)),
        ("value in a bulk write", 160, b'"failed":1', request("POST /kv/a", b'{"key":"k","value":"%b"}\n' % too_long)),
        ("key of a register", 16, b"HTTP/1.1 400", request("PUT /registers/a/" + "k" * 510)),
        ("value of a register", 16, b"HTTP/1.1 413", request("PUT /registers/a/k", VALUE + b"v")),
        ("lease", 16, b"HTTP/1.1 400", request("POST /locks/k?lease=31536001")),
        ("wait", 16, b"HTTP/1.1 400", request("POST /locks/k?lease=1&wait=3601")),
    ], ending=b"")
    with memory_cap(node, "errors of a bulk write", 8):
        result = node.ask("POST", "/kv/a", b"{}\n" * 1001).json()
        assert (result["failed"], len(result["errors"])) == (1001, 1000)
    with memory_cap(node, "streams", 16), contextlib.ExitStack() as stack:
        for status in [b"200"] * 64 + [b"503"]:
            stream = stack.enter_context(node.connect())
            stream.sendall(request("GET /watch/a"))
            assert stream.recv(4096).split()[1] == status
    with memory_cap(node, "keyspaces in the status", 32):
        assert all(node.put(str(number), "k", b"").status == 200 for number in range(201))
        assert len(node.status()["keyspaces"]) == 200


sys.exit(main(globals()))
