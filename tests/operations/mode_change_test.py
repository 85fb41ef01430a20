"""Tests how `datacake config set db.N` changes the mode of a database, with its keys and without a restart."""
import concurrent.futures
import contextlib
import http.server
import json
import pathlib
import shutil
import sys
import threading

sys.path += [str(pathlib.Path(__file__).resolve().parents[1] / name) for name in ("", "redis")]
from convert_test import fill, read_all
from processes import PATIENCE_S, Cluster, main, refused, run, wait_for
from settings_test import change, checks_of, load
from support.cluster import wait_for_all
from support.diagnosis import REDIS, wait_finding
from support.redis_client import Client

FLAGS = (*REDIS, "--drain-s", "0")
PROBLEMS = {"hidden_keys", "conversion_unfinished", "flags_differ", "database_mode_conflict", "settings_not_applied"}


def start(cluster, count, *flags):
    nodes = cluster.of(count, *FLAGS, *flags)
    wait_for("the registers", lambda: nodes[0].ask("PUT", "/registers/names/key", "1").status == 200)
    wait_for_all(nodes)
    return nodes


def connect(node, db):
    client = Client(node)
    assert client("SELECT", db) == b"OK"
    return client


def modes_of(nodes, db=0):
    """Returns the modes with which the nodes run, according to both of their ports."""
    over_http = {database["mode"] for node in nodes for database in node.ask("GET", "/session").json()["databases"]
                 if database["number"] == db}
    lines = [line for node in nodes for line in Client(node)("INFO", "keyspace").decode().split()]
    return over_http | {line.split("=")[1].split(",")[0] for line in lines if line.startswith(f"datacake_db{db}:")}


@contextlib.contextmanager
def staying_ready(nodes):
    """A new group of consistent databases has three seconds to reach all nodes, and a stalled machine needs more."""
    lost_leader = b"have no leader that the node can reach", b"does not receive the notifications", b"still contacting"
    is_over = threading.Event()

    def watch():
        while not is_over.wait(0.02):
            for node in nodes:
                response = node.ask("GET", "/readyz")
                assert response.status == 200 or any(text in response.body for text in lost_leader), response.body

    with concurrent.futures.ThreadPoolExecutor() as pool:
        future = pool.submit(watch)
        try:
            yield
        finally:
            is_over.set()
        future.result()


def test_all_types_move_while_another_database_serves(cluster: Cluster) -> None:
    first, second, third = nodes = start(cluster, 3, "--redis-strong", "lock:", "--redis-db", "1=data,level=quorum")
    fill(client := Client(first))
    expected = read_all(client)
    with load([connect(node, 1) for node in nodes]), staying_ready(nodes):
        assert f"Keys moved to the new mode: {len(expected)}." in change(second, "set", "db.0", "consistent")
        assert modes_of(nodes) == {"consistent"} and read_all(Client(third)) == expected
        assert Client(first)("DEL", "doomed") == 1
        del expected[b"doomed"]
        change(third, "set", "db.0", "cache,keyspace=other")
        assert modes_of(nodes) == {"cache"} and read_all(Client(first)) == expected
        assert first.ask("GET", "/kv/other/text").body == b"\0\xff"
        refused(first.run("config", "set", "db.0", "strong,keyspace=other"), 5, "nothing was changed")
        assert modes_of(nodes) == {"cache"} and read_all(Client(second)) == expected
    for node in nodes:
        assert node.run("wait", "--safe-to-stop").status == 0
        node.stop()
        node.start()
    wait_for("a healthy cluster", lambda: first.run("wait").status == 0 and not checks_of(first) & PROBLEMS)
    change(first, "set", "db.0", "consistent")
    nodes.append(cluster.add(*FLAGS, "--redis-strong", "lock:", "--redis-db", "1=data,level=quorum"))
    wait_for_all(nodes)
    assert modes_of(nodes) == {"consistent"} and read_all(Client(nodes[-1])) == expected


def visit_all_modes(node):
    change(node, "set", "db.1", "data")
    assert connect(node, 1)("INCRBY", "count", 7) == 7
    route = ["cache", "strong", "consistent", "data", "consistent", "cache", "consistent", "strong", "data", "strong",
             "cache", "data"]
    for count, mode in enumerate(route, 8):
        change(node, "set", "db.1", mode)
        assert modes_of([node], 1) == {mode} and connect(node, 1)("INCR", "count") == count, mode
    refused(node.run("config", "set", "db.1", "data,keyspace=new"), 5, "would hide the keys", ",keyspace=redis-1")
    for mode in "strong", "consistent":
        change(node, "set", "db.1", mode)
        refused(node.run("config", "unset", "db.1"), 5, "would hide the keys", "datacake drop --db 1")
    assert connect(node, 1)("DEL", "count") == 1
    change(node, "unset", "db.1")
    assert modes_of([node], 1) == set() and "out of range" in str(Client(node)("SELECT", 1))
    change(node, "set", "db.1", "data")
    change(node, "set", "db.2", "consistent,sharded")
    assert connect(node, 2)("XADD", "stream", "1-1", "f", "v") == b"1-1"


def test_each_mode_reaches_each_other_one_on_disk(cluster: Cluster) -> None:
    visit_all_modes(*start(cluster, 1))


def test_each_mode_reaches_each_other_one_in_memory(cluster: Cluster) -> None:
    visit_all_modes(*start(cluster, 1, "--storage", "memory"))


def test_a_database_that_returns_in_another_mode_keeps_its_keys(cluster: Cluster) -> None:
    node, = start(cluster, 1)
    for before, after in ("data", "strong"), ("strong", "data"):
        for words in ("set", "db.1", "consistent"), ("set", "db.1", before), ("unset", "db.1"), ("set", "db.1", after):
            change(node, *words)
        assert connect(node, 1)("SET", "key", after) == b"OK" and "hidden_keys" not in checks_of(node)
        assert "Keys moved to the new mode: 1." in change(node, "set", "db.1", "consistent")
        assert connect(node, 1)("GETDEL", "key") == after.encode()


def test_a_repeated_command_finishes_or_cancels_an_interrupted_change(cluster: Cluster) -> None:
    first, second, _ = nodes = start(cluster, 3)
    pairs = [word for n in range(10000) for word in (f"key:{n}", n)]
    assert Client(first)("MSET", *pairs) == b"OK"
    for mode, next_mode in ("consistent", "data"), ("consistent", "consistent"), ("data", "consistent"):
        conversions = (first.dir / "log").read_text().count("converting Redis database")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            pool.submit(first.run, "config", "set", "db.0", mode)
            wait_for("the conversion",
                     lambda count=conversions: (first.dir / "log").read_text().count("converting Redis database") > count)
            first.kill()
        first.start(wait=False)
        wait_for("the change", lambda mode=next_mode: second.run("config", "set", "db.0", mode).status == 0)
        wait_for_all(nodes)
        assert modes_of(nodes) == {next_mode}
        assert all(Client(node)("MGET", *pairs[::2]) == [b"%d" % n for n in pairs[1::2]] for node in nodes)
    wait_for("a healthy cluster", lambda: not checks_of(first) & PROBLEMS)


def test_a_refused_change_leaves_the_keys_and_the_mode(cluster: Cluster) -> None:
    first, second, third = nodes = start(cluster, 3, "--redis-db", "1=consistent", "--redis-maxmemory", "1",
                                         "--redis-maxmemory-policy", "allkeys-lru")
    client = Client(first)
    assert connect(first, 1)("SET", "cached", 1) == b"OK"
    assert all(client("SET", f"job:{n}", "x" * 100000) == b"OK" for n in range(30))
    refused(first.run("config", "set", "db.0", "consistent,level=all"), 2, "does not accept a consistency level")
    refused(first.run("config", "set", "redis-strong", "lock: job:"), 5, 'would hide the key "job:')
    assert client("DBSIZE") == 30
    refused(second.run("config", "set", "db.0", "consistent"), 5, "maxmemory", "nothing was changed")
    assert modes_of(nodes) == {"data"} and Client(first)("DBSIZE") == 30
    assert connect(first, 1)("SET", "room", "x" * 500000) == b"OK" and connect(first, 1)("DBSIZE") == 2
    assert {"name": "db.0", "value": "data", "source": "default"} in json.loads(change(first, "--json"))["settings"]

    change(first, "set", "redis-strong", "lock:")
    assert [Client(node)("SET", "lock:a", 1, "NX") for node in nodes] == [b"OK", None, None]
    refused(second.run("config", "unset", "redis-strong"), 5, 'would hide the key "lock:a"')
    assert Client(first)("DEL", "lock:a") == 1
    change(second, "unset", "redis-strong")
    assert isinstance(Client(third)("SET", "lock:a", 1, "NX"), RuntimeError)

    third.stop()
    refused(first.run("config", "set", "db.0", "consistent"), 5, "node 3", "nothing was changed")
    change(first, "set", "db.0", "cache")
    third.start()
    wait_for("the mode on the node that was down", lambda: modes_of(nodes) == {"cache"})


def test_keys_that_exceed_the_free_memory_stay_in_their_mode(cluster: Cluster) -> None:
    node, = nodes = start(cluster, 1, "--storage", "memory", "--max-process-memory-mib", "64", "--redis-db", "1=consistent")
    client, other = Client(node), connect(node, 1)
    assert all(client("SET", f"key:{n}", "x" * 100000) == b"OK" for n in range(60))
    assert all(other("SETRANGE", f"ballast:{n}", 4000000, "x") == 4000001 for n in range(16))
    refused(node.run("config", "set", "db.0", "consistent"), 5, "that node 1 has left", "nothing was changed")
    assert modes_of(nodes) == {"data"} and Client(node)("DBSIZE") == 60
    change(node, "set", "maxmemory", "200mb")
    assert "Keys moved to the new mode: 60." in change(node, "set", "db.0", "consistent")


def test_the_first_consistent_database_starts_with_all_of_its_voters_or_not_at_all(cluster: Cluster) -> None:
    first, second, third = nodes = start(cluster, 3)
    wait_for_all(nodes, safe_to_stop=True)
    modes = modes_of([first, second], 5)
    third.stop()
    refused(first.run("config", "set", "db.5", "consistent"), 5, "node 3 is down", "nothing was changed")
    wait_for_all([first, second])
    assert modes_of([first, second], 5) == modes
    third.start()
    wait_for_all(nodes)
    change(first, "set", "db.5", "consistent")
    assert connect(second, 5)("SET", "order", "paid") == b"OK"
    (group,) = first.ask("GET", "/groups").json()["groups"]
    assert [member["voter"] for member in group["members"]] == [True] * 3


def test_the_databases_are_closed_while_new_prefixes_are_checked(cluster: Cluster) -> None:
    """The edit of the file leaves the state of a node that has crashed during the check."""
    [node] = start(cluster, 1, "--redis-db", "0=cache")
    change(node, "set", "redis-strong", "lock:")
    wait_for("both steps", lambda: (node.dir / "log").read_text().count("applied revision") == 2)
    node.stop()
    stored = json.loads((node.dir / "data/settings").read_text())
    stored["values"]["checks-prefixes"] = "yes"
    (node.dir / "data/settings").write_text(json.dumps(stored))
    node.start()
    assert "is changing its mode" in str(Client(node)("SET", "job:1", 1, "NX"))
    wait_finding(node, "conversion_unfinished", "critical", [], "redis-strong")
    change(node, "set", "redis-strong", "job:")
    assert Client(node)("SET", "job:1", 1, "NX") == b"OK"


def test_no_command_reaches_into_a_database_that_awaits_its_keys(cluster: Cluster) -> None:
    [node] = start(cluster, 1, "--redis-db", "0=consistent", "--redis-db", "1=data", "--redis-db", "2=data")
    assert Client(node)("SET", "new", 1) == connect(node, 1)("SET", "old", 1) == b"OK"
    node.stop()
    node.flags = tuple(flag.replace("1=data", "1=consistent") for flag in node.flags)
    node.start()
    wait_for("the leader", lambda: Client(node)("GET", "new") == b"1")
    for command in ("FLUSHALL", "MOVE new 1", "COPY new new DB 1", "SWAPDB 0 1"):
        assert "MISCONF database 1 is changing its mode" in str(Client(node)(*command.split())), command
    for call in "'flushall'", "'get', 'old'", "'set', 'old', 2":
        script = f"redis.call('select', 1) return redis.call({call})"
        assert "MISCONF database 1 is changing its mode" in str(Client(node)("EVAL", script, 0)), call
    assert connect(node, 2)("FLUSHALL") == b"OK"
    change(node, "set", "db.1", "consistent")
    assert Client(node)("GET", "new") == connect(node, 1)("GET", "old") == b"1"
    assert Client(node)("FLUSHALL") == b"OK" and connect(node, 1)("DBSIZE") == 0


def test_a_stored_mode_overrides_the_record_of_a_node_that_has_missed_it(cluster: Cluster) -> None:
    [node] = start(cluster, 1, "--redis-db", "0=consistent")
    change(node, "set", "db.0", "data")
    node.stop()
    (node.dir / "data/consistent").write_text("0\n")
    node.start()
    assert modes_of([node]) == {"data"}
    node.stop()
    assert not (node.dir / "data/consistent").exists() or not (node.dir / "data/consistent").read_text()


def test_a_database_enters_and_leaves_a_sharded_keyspace(cluster: Cluster) -> None:
    first, second = nodes = start(cluster, 2, "--storage", "memory", "--max-memory-mib", "64")
    assert first.run("keyspace", "create", "spread", "--shards", "8", "--replicas", "1").status == 0
    modes = "data", "cache", "cache,level=all", "consistent", "data", "strong", "cache"
    for count, mode in enumerate(modes, 1):
        change(nodes[count % 2], "set", "db.1", f"{mode},keyspace=spread")
        assert [connect(node, 1)("INCR", f"key{n}") for n in range(8) for node in (first, second)] == [
            2 * count - 1, 2 * count] * 8
        if count == 2:
            change(second, "unset", "db.1")


def test_all_types_leave_and_enter_a_sharded_keyspace(cluster: Cluster) -> None:
    first, second, third = start(cluster, 3, "--redis-db", "0=data,level=all", "--redis-strong", "lock:")
    assert first.run("keyspace", "create", "redis-0", "--shards", "8", "--replicas", "2").status == 0
    fill(client := Client(first))
    expected = read_all(client)
    assert f"Keys moved to the new mode: {len(expected)}." in change(second, "set", "db.0", "consistent")
    assert read_all(Client(third)) == expected
    assert Client(first)("DEL", "doomed") == 1
    del expected[b"doomed"]
    change(third, "set", "db.0", "data")
    assert read_all(Client(second)) == expected


def test_a_keyspace_with_a_lost_shard_is_not_converted(cluster: Cluster) -> None:
    first, _, _ = start(cluster, 3, "--redis-db", "0=data,level=all")
    fourth, fifth = others = [cluster.add(*FLAGS, "--redis-db", "0=data,level=all") for _ in range(2)]
    cluster.wait_whole()
    assert first.run("keyspace", "create", "redis-0", "--shards", "10", "--replicas", "3").status == 0
    assert all(Client(first)("SET", f"key:{n}", n) == b"OK" for n in range(20))
    for node in others:
        node.kill()
        shutil.rmtree(node.dir / "data")
    for node in others:
        node.start(wait=False)
    assert fourth.run("wait").status == fifth.run("wait").status == 0
    wait_for("the loss", lambda: b"lost" in first.run("shards").out)
    refused(first.run("config", "set", "db.0", "consistent"), 5, "needs all replicas", "nothing was changed")
    assert "the cluster has stored db.0" not in (first.dir / "log").read_text()


def test_one_command_enters_or_leaves_a_sharded_database(cluster: Cluster) -> None:
    first, second = nodes = start(cluster, 2, "--storage", "memory")
    values = {f"key:{n}".encode(): b"x" * 50000 for n in range(40)}
    assert all(Client(first)("SET", *pair) == b"OK" for pair in values.items())
    change(first, "set", "db.0", "consistent,sharded")

    def expect_refusal(*texts):
        writes = (first.dir / "log").read_text().count("the cluster has stored db.0")
        refused(first.run("config", "set", "db.0", "data"), 5, *texts, "nothing was changed")
        assert (first.dir / "log").read_text().count("the cluster has stored db.0") == writes

    assert Client(first)("XADD", "stream", "1-1", "f", "v") == b"1-1"
    expect_refusal('"stream" is a stream')
    assert Client(first)("DEL", "stream") == 1
    change(first, "set", "maxmemory", "1mb")
    expect_refusal("maxmemory is 1048576")
    change(first, "set", "maxmemory", "16mb")
    assert first.run("shards", "--pause").status == 0
    wait_for("the pause", lambda: first.ask("GET", "/cluster/shards").json()["paused"])
    expect_refusal("shards --resume")
    assert first.run("shards", "--resume").status == 0
    wait_for("the end of the pause",
             lambda: not any(node.ask("GET", "/cluster/shards").json()["paused"] for node in nodes))

    with concurrent.futures.ThreadPoolExecutor() as pool:  # The repetition on another node waits for the first command.
        running = pool.submit(change, first, "set", "db.0", "data")
        wait_for("the moves",
                 lambda: running.done() or first.ask("GET", "/cluster/convert").json()["returning_buckets"])
        assert "Keys moved" not in change(second, "set", "db.0", "data")
        assert "Keys moved to the new mode: 40." in running.result()
    assert modes_of(nodes) == {"data"} and Client(second)("MGET", *values) == list(values.values())


class SlowNode(http.server.BaseHTTPRequestHandler):
    """Finishes a change after its progress has been read, and lacks the path of all settings like version 0.4.0."""

    def respond(self, status, body):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_GET(self):
        if self.path != "/cluster/convert":
            return self.respond(404, {"error": {"code": "not_found", "message": f"no such path: {self.path}"}})
        self.server.has_reported.set()
        return self.respond(200, {"copied": 512, "returning_buckets": 0})

    def do_PUT(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        if not self.path.endswith("db.0"):
            return self.do_GET()
        self.server.has_reported.wait(PATIENCE_S)
        return self.respond(200, {"settings": []})

    def log_message(self, *_):
        pass


def test_the_command_prints_progress_and_recognizes_an_old_node(_: Cluster) -> None:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), SlowNode) as server:
        server.has_reported = threading.Event()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f"--http=127.0.0.1:{server.server_port}"
        assert "Keys copied: 512." in run("config", "set", "db.0", "data", "--no-wait", address).err
        for words in (), ("set", "maxmemory", "1gb"):
            refused(run("config", *words, address), 5, "before 0.5.0", "upgrade")
        server.shutdown()


if __name__ == "__main__":
    sys.exit(main(globals()))
