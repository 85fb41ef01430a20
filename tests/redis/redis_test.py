"""Clients of Redis on real clusters: what they write on one node is on the others, also what two write at the same time."""
import importlib.util
import json
import pathlib
import re
import resource
import signal
import ssl
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, Tls, main, refused, run, wait_for
from support.redis_client import Client


def start(cluster, count, *flags):
    nodes = [cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", *flags) for _ in range(count)]
    return nodes, [Client(node) for node in nodes]


def test_what_one_node_takes_is_on_all(cluster):
    nodes, clients = start(cluster, 3)
    first, last = clients[0], clients[2]
    assert first("SET", "greeting", "hello") == b"OK"
    assert first("HSET", "user", "name", "Ada", "city", "London") == 2
    assert first("SADD", "admins", "ada") == 1
    assert first("ZADD", "players", 1815, "ada") == 1
    assert first("RPUSH", "log", "a", "b") == 2
    wait_for("all of it", lambda: all(client("DBSIZE") == 5 for client in clients))
    wait_for("the list", lambda: last("LRANGE", "log", 0, -1) == [b"a", b"b"])
    assert last("GET", "greeting") == b"hello" and last("HGET", "user", "city") == b"London"
    assert last("SMEMBERS", "admins") == [b"ada"] and last("ZSCORE", "players", "ada") == b"1815"
    assert nodes[1].get("redis-0", "greeting").body == b"hello"
    assert last("DEL", "greeting", "user", "nobody") == 2
    wait_for("the deletes", lambda: first("EXISTS", "greeting", "user") == 0)


def test_what_all_nodes_count_adds_up(cluster):
    _, clients = start(cluster, 3)
    assert clients[0]("SET", "visits", "100") == b"OK"
    wait_for("the start", lambda: all(client("GET", "visits") == b"100" for client in clients))
    for client in clients:
        for _ in range(500):
            client.send("INCR", "visits")
        client.file.flush()
    for client in clients:
        assert all(isinstance(client.read(), int) for _ in range(500))
    wait_for("the sum", lambda: all(client("GET", "visits") == b"1600" for client in clients))
    assert clients[1]("SET", "visits", "7") == b"OK"
    wait_for("the new value", lambda: all(client("GET", "visits") == b"7" for client in clients))


def test_keys_end_on_every_node(cluster):
    _, clients = start(cluster, 2)
    assert clients[0]("SET", "token", "x") == b"OK" and clients[0]("INCR", "calls") == 1
    assert clients[0]("HSET", "session", "user", "ada") == 1 and clients[0]("PEXPIRE", "session", 1500000) == 1
    assert 0 < clients[0]("PTTL", "session") <= 1500000
    keys = ("token", "calls", "session")
    wait_for("their arrival", lambda: clients[1]("EXISTS", *keys) == 3)
    assert clients[0]("SET", "token", "y", "PX", 500) == b"OK"
    assert clients[0]("PEXPIRE", "calls", 500) == clients[0]("PEXPIRE", "session", 500) == 1
    wait_for("their end", lambda: [client("EXISTS", *keys) for client in clients] == [0, 0])


def test_what_only_one_may_win_is_refused_or_of_one_node(cluster):
    _, (client,) = start(cluster, 1, "--redis-db", "0=data", "--redis-db", "1=cache")
    for words in (("SET", "lock", "me", "NX"), ("SETNX", "lock", "me"), ("LPOP", "jobs"), ("WATCH", "lock")):
        assert re.search("mode consistent", str(client(*words))), words
    assert client("EXISTS", "lock") == 0
    assert client("SELECT", 1) == b"OK"
    assert [client("SET", "lock", name, "NX") for name in ("me", "you")] == [b"OK", None]
    assert isinstance(client("SELECT", 2), RuntimeError)


def test_strong_keys_are_registers(cluster):
    refused(run("serve", "--node-id", "1", "--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=strong,level=all"),
            2, "does not accept a consistency level")
    nodes, clients = start(cluster, 3, "--redis-db", "1=strong", "--redis-strong", "lock:")
    wait_for("acceptors", lambda: nodes[0].ask("PUT", "/acceptors", b'{"ids":[1,2,3]}').status == 200)
    wait_for("their word", lambda: all(client("EXISTS", "lock:a") == 0 for client in clients))
    assert [client("SET", "lock:a", i, "NX", "PX", 60000) for i, client in enumerate(clients)] == [b"OK", None, None]
    assert nodes[1].ask("GET", "/registers/redis-0/lock:a").body == b"0"
    assert [clients[2]("DELIFEQ", "lock:a", holder) for holder in (2, 0)] == [0, 1]
    assert [(client("SELECT", 1), client("INCR", "id"))[1] for client in clients] == [1, 2, 3]
    if importlib.util.find_spec("redis").origin is None:  # Without redis-py, Python finds only this folder.
        return
    library = importlib.import_module("redis")
    ours, theirs = (library.Redis("127.0.0.1", client.port).lock("lock:b", timeout=60) for client in clients[:2])
    assert ours.acquire(blocking=False) and not theirs.acquire(blocking=False)
    assert ours.extend(60) and clients[2]("SELECT", 0) == b"OK" and clients[2]("TTL", "lock:b") > 60
    assert ours.reacquire() and ours.owned() and theirs.locked()
    ours.release()
    assert theirs.acquire(blocking=False)


def test_commands_together_take_effect_together(cluster):
    _, (client,) = start(cluster, 1, "--redis-db", "0=cache")
    other = Client(cluster.nodes[0])
    assert client("WATCH", "a") == b"OK" and client("MULTI") == b"OK"
    assert client("SET", "a", 1) == b"QUEUED" and client("INCR", "a") == b"QUEUED"
    assert other("GET", "a") is None
    assert client("EXEC") == [b"OK", 2]
    assert client("WATCH", "a") == b"OK" and other("SET", "a", 5) == b"OK"
    assert client("MULTI") == b"OK" and client("SET", "a", 6) == b"QUEUED"
    assert client("EXEC") is None and client("GET", "a") == b"5"


def test_messages_reach_who_has_subscribed(cluster):
    start(cluster, 1)
    reader, writer = Client(cluster.nodes[0]), Client(cluster.nodes[0])
    assert reader("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    assert writer("PUBLISH", "news", "hello") == 1
    assert reader.read() == [b"message", b"news", b"hello"]


def test_what_was_stored_is_there_after_a_restart(cluster):
    node = cluster.add("--redis", "127.0.0.1:0")
    client = Client(node)
    assert client("INCRBY", "n", 5) == 5 and client("HSET", "h", "f", "v") == 1 and client("SET", "s", "v") == b"OK"
    node.kill()
    node.start()
    client = Client(node)
    assert client("INCR", "n") == 6 and client("HGET", "h", "f") == b"v" and client("GET", "s") == b"v"


def test_an_export_has_what_clients_see(cluster):
    (node,), (client,) = start(cluster, 1, "--redis-db", "0=data", "--redis-db", "1=data")
    fields = {b"%0700d" % i: b"%d" % i for i in range(600)}  # more than a page
    assert client("HSET", "h", "n", 5, *(word for pair in fields.items() for word in pair)) == 601
    assert client("HINCRBY", "h", "n", 1) == 6 and client("HINCRBY", "h", "m", 2) == 2
    assert client("ZINCRBY", "z", 3, "a") == b"3" and client("SADD", "s", "x" * 600) == 1
    assert client("SET", "k", 5) == b"OK" and client("INCR", "k") == 6
    assert node.ask("GET", "/maps/redis-0/h/n").body == b"6"
    assert len(node.ask("GET", "/maps/redis-0/h").body.splitlines()) == 602
    lines = b"".join(node.ask("GET", f"/{root}/redis-0?values=1").body
                     for root in ("kv", "maps", "sets", "sorted", "counters"))
    assert node.ask("POST", "/kv/redis-1?consistency=none", lines).json()["put"] == 606
    assert client("SELECT", 1) == b"OK"
    found = client("HGETALL", "h")
    assert dict(zip(found[::2], found[1::2])) == {b"n": b"6", b"m": b"2", **fields}
    assert client("ZSCORE", "z", "a") == b"3" and client("SMEMBERS", "s") == [b"x" * 600] and client("GET", "k") == b"6"


def test_an_export_says_what_it_leaves_out(cluster):
    (node,), (client,) = start(cluster, 1, "--redis-db", "0=data")
    assert client("HSET", "h", "f", "v") == 1 and node.run("export", "redis-0").status == 0
    assert client("RPUSH", "l", "a", "b") == 2 and client("HSET", "h", "", "v") == 1
    assert client("SET", "", "v") == b"OK" and client("SET", b"\xff", "v") == b"OK"
    done = node.run("export", "redis-0")
    assert done.status == 5 and "of 3 keys" in done.err and len(done.out.splitlines()) == 3
    assert client("DEL", "l", "h") == 2 and node.ask("GET", "/unlisted/redis-0").json() == {"count": 2}
    assert all(client("RPUSH", f"l{i}", "a") == 1 for i in range(1100))  # more than are looked at in one go
    assert node.ask("GET", "/unlisted/redis-0").json() == {"count": 1102}
    assert "of 2 keys" in node.run("export", "redis-0").err


def test_lists_are_exported_and_imported(cluster):
    (node,), (client,) = start(cluster, 1, "--redis-db", "0=data", "--redis-db", "1=data")
    items = [b"first", b"inserted", b"\xff\0", b"", *(b"%d" % i for i in range(1500))]
    assert client("RPUSH", "l", *items[2:]) == 1502 and client("LPUSH", "l", items[0]) == 1503
    assert client("LINSERT", "l", "AFTER", *items[:2]) == 1504 and client("EXPIRE", "l", 86400) == 1
    assert node.run("ls", "redis-0", "--kind", "lists").out == b"l\n"
    page = [json.loads(line) for line in node.ask("GET", "/lists/redis-0/l?limit=2").body.splitlines()]
    assert [line["value"] for line in page] == ["first", "inserted"]

    export = node.run("export", "redis-0")
    (cluster.dir / "export").write_bytes(export.out)
    for _ in range(2):  # A repeated import does not duplicate the items.
        assert export.status == 0 and node.run("import", "redis-1", str(cluster.dir / "export")).status == 0
    assert client("SELECT", 1) == b"OK" and client("LRANGE", "l", 0, -1) == items and client("TTL", "l") > 80000
    assert client("RPUSH", "l", "last") == 1505 and client("LINDEX", "l", -1) == b"last"

    assert node.ask("PATCH", "/lists/redis-1/l?ttl=none").status == 200 and client("TTL", "l") == -1
    assert node.ask("DELETE", "/lists/redis-1/l").status == 200 and client("EXISTS", "l") == 0
    refused = node.ask("POST", "/kv/redis-1", b'{"list":"l","position":"1","value":"a"}\n')
    assert b"must be the position" in refused.body and client("EXISTS", "l") == 0


def test_the_process_memory_limit_counts_the_overhead_of_small_keys(cluster):
    _, (client,) = start(cluster, 1, "--storage", "memory", "--max-process-memory-mib", "64", "--redis-db", "0=data")
    for batch in range(200):  # These keys and values have only 2 MiB together.
        reply = client("MSET", *(word for i in range(1000) for word in (f"{batch}:{i}", "v")))
        if reply != b"OK":
            break
    assert "OOM" in str(reply) and 100_000 < client("DBSIZE") < 130_000
    assert client("DEL", "0:0") == 1


def test_http_reads_and_writes_numbers_as_clients_do(cluster):
    (node,), (client,) = start(cluster, 1, "--redis-db", "0=data")
    path = "/kv/redis-0/k?consistency=none"
    assert node.ask("GET", path).status == 404
    assert client("INCR", "k") == 1 and node.ask("GET", path).body == b"1"
    assert node.ask("PUT", path, b"5").status == 200 and client("INCR", "k") == 6
    assert node.ask("GET", path).body == b"6" and node.ask("GET", "/kv/redis-0/k?consistency=all").body == b"6"
    assert node.ask("DELETE", path).status == 200
    assert client("GET", "k") is None and node.ask("GET", path).status == 404
    assert node.ask("PUT", "/kv/redis-0/" + "k" * 511, b"5").status == 200


def test_http_shows_the_numbers_of_a_database_under_any_name(cluster):
    (node,), (client,) = start(cluster, 1, "--redis-db", "0=data,keyspace=sessions")
    assert client("SET", "k", 5) == b"OK" and client("INCR", "k") == 6
    assert node.ask("GET", "/kv/sessions/k").body == b"6"
    assert node.ask("DELETE", "/kv/sessions/k?consistency=none").status == 200 and client("GET", "k") is None


def test_the_port_has_metrics_and_shares_the_open_file_limit(cluster):
    (node,), _ = start(cluster, 1)
    node.stop()
    node.start(limit=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096)))
    client = Client(node)
    assert client("CONFIG", "GET", "maxclients") == [b"maxclients", b"2816"]
    assert "WRONGPASS" in str(client("AUTH", "nobody", "guess"))
    metrics = node.ask("GET", "/metrics").body.splitlines()
    assert b"datacake_redis_clients 1" in metrics and b"datacake_redis_failed_logins_total 1" in metrics


def test_a_request_of_a_browser_ends_the_connection(cluster):
    start(cluster, 1)
    client = Client(cluster.nodes[0])
    client.file.write(b"POST / HTTP/1.1\r\nHost: x\r\n\r\nSET a 1\r\n")
    client.file.flush()
    assert client.file.read() == b""
    assert Client(cluster.nodes[0])("GET", "a") is None


def test_users_and_certificates_are_read_again(cluster):
    users, tls = str(cluster.dir / "users"), Tls(cluster.dir)
    refused(run("serve", "--node-id", "1", "--storage", "memory", "--redis", "0.0.0.0:0"), 2, "without --users")
    password = run("user", users, "shop", "read", "write", "prefix=a").out.strip()
    node = cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=data,level=quorum", "--users", users,
                       "--redis-cert", str(tls.cert), "--redis-key", str(tls.key))
    old = tls.context
    client = Client(node, old)
    assert "NOAUTH" in str(client("GET", "a")) and "WRONGPASS" in str(client("AUTH", "shop", "guess"))
    assert client("AUTH", "shop", password) == b"OK" and client("SET", "a", b"x" * 3000000) == b"OK"
    assert client("GET", "a") == b"x" * 3000000 and "NOPERM" in str(client("GET", "b"))
    tls.renew()
    assert run("user", users, "shop", "read", "prefix=b").status == 0
    node.process.send_signal(signal.SIGHUP)
    wait_for("the new certificate", lambda: b"reloaded the certificate of the Redis port" in (node.dir / "log").read_bytes())
    assert client("GET", "b") is None and "NOPERM" in str(client("GET", "a"))
    assert Client(node, tls.context)("AUTH", "shop", password) == b"OK"
    try:
        Client(node, old)
    except ssl.SSLCertVerificationError:
        return
    raise AssertionError("the old certificate is still shown")


def check_io_threads(node, context):
    """The reader leaves 64 MB unread, so the node stops while an I/O thread is writing."""
    big = bytes(range(256)) * 4000
    clients = [Client(node, context) for _ in range(6)]
    assert len(list_io_threads(node)) == 2 and is_on_io_thread(node, clients[0])
    for number, client in enumerate(clients):
        for _ in range(500):
            client.send("INCR", f"counter:{number}")
        client.send("SET", number, big)
        client.file.flush()
    for number, client in enumerate(clients):
        assert [client.read() for _ in range(501)] == [*range(1, 501), b"OK"] and client("GET", number) == big
    first, subscriber, reader, killed = clients[:4]
    assert subscriber("SUBSCRIBE", "news")[2] == 1 and first("PUBLISH", "news", big) == 1
    assert subscriber.read() == [b"message", b"news", big]
    for client in reader, killed:
        client.send("CLIENT", "ID")
        for _ in range(64):
            client.send("GET", 0)
        client.file.flush()
    assert reader.read() > 0 and first("CLIENT", "KILL", "ID", killed.read()) == 1
    assert first("QUIT") == b"OK" and first.file.read() == b""
    node.stop()


def test_io_threads(cluster):
    refused(run("serve", "--node-id", "1", "--storage", "memory", "--redis", "127.0.0.1:0", "--redis-io-threads", "65"),
            2, "--redis-io-threads")
    check_io_threads(cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-io-threads", "2"), None)


def start_on_machine(cluster, cores, quota, *flags):
    library, source = cluster.dir / "fake_cores.so", pathlib.Path(__file__).with_name("fake_cores.c")
    if not library.exists():
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    node = Node(cluster, len(cluster.nodes) + 1, "--storage", "memory", "--redis", "127.0.0.1:0", *flags)
    node.environment |= {"LD_PRELOAD": str(library), "FAKE_CORES": str(cores), "FAKE_QUOTA": f"{quota} 100000",
                         "ASAN_OPTIONS": node.environment.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}
    cluster.nodes.append(node)
    return node.start()


def list_io_threads(node):
    tasks = pathlib.Path(f"/proc/{node.process.pid}/task")
    return [path.parent for path in tasks.glob("*/comm") if path.read_text() == "datacake-io\n"]


def is_on_io_thread(node, client):
    def read_bytes():
        return sum(int((thread / "io").read_text().split()[1]) for thread in list_io_threads(node))

    before, message = read_bytes(), b"x" * 100_000
    assert client("ECHO", message) == message
    return read_bytes() - before >= len(message)


def test_default_io_threads_follow_the_cores(cluster):
    for cores, quota, threads in (3, "max", 0), (4, "max", 2), (64, "max", 8), (64, 50_000, 0), (64, 500_000, 3):
        assert len(list_io_threads(start_on_machine(cluster, cores, quota))) == threads, (cores, quota)
    assert not list_io_threads(start_on_machine(cluster, 64, "max", "--redis-io-threads", "0"))


def test_default_io_threads_leave_four_clients_on_the_loop(cluster):
    node = start_on_machine(cluster, 8, "max")
    clients = [Client(node) for _ in range(6)]
    assert [is_on_io_thread(node, client) for client in clients] == [False] * 4 + [True] * 2
    assert clients[0]("QUIT") == b"OK"
    wait_for("a free place on the loop", lambda: not is_on_io_thread(node, Client(node)))


def test_io_threads_with_tls(cluster):
    tls = Tls(cluster.dir)
    check_io_threads(cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-io-threads", "2",
                                 "--redis-cert", str(tls.cert), "--redis-key", str(tls.key)), tls.context)


sys.exit(main(globals()))
