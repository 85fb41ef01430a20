"""Tests the port for Redis Cluster clients with real processes."""
import binascii
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Tls, free_port, main, refused, run, wait_for
from support.consistent import REDIS, get_info, wait_for_voters
from support.redis_client import Client
from support.sharded_database import wait_for_spread

LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return %d end)"


def add_node(cluster, *flags):
    port = free_port()
    node = cluster.add(*REDIS, "--redis-db", "*=consistent", "--redis-cluster", str(port), *flags)
    node.port = port
    return node


def slot_of(key):
    return binascii.crc_hqx(key.encode(), 0) % 16384


def get_map(client):
    """Returns the first slot, the last slot and the ports of each range."""
    return [(first, last, [node[1] for node in nodes]) for first, last, *nodes in client("CLUSTER", "SLOTS")]


def pipeline(client, *commands):
    for command in commands:
        client.send(*command)
    client.file.flush()
    return [str(reply) if isinstance(reply := client.read(), Exception) else reply for _ in commands]


def wait_for_redirection(client, key, port):
    wait_for("MOVED", lambda: str(client("GET", key)) == f"MOVED {slot_of(key)} 127.0.0.1:{port}")


def check_other_databases_are_refused(client, key):
    for command in ["MOVE", key, 1], ["COPY", key, key, "DB", 1], ["SWAPDB", 0, 1]:
        assert "only database 0" in str(pipeline(client, ["MULTI"], command, ["EXEC"])[2]), command
    assert "out of range" in str(client("EVAL", "return redis.call('select', 1)", 0))


def test_an_unsharded_database_has_one_primary(cluster):
    leader = add_node(cluster, "--redis-replicas", "1")
    follower = add_node(cluster, "--redis-replicas", "1")
    client, plain = Client(follower.port), Client(follower)
    wait_for_redirection(client, "a", leader.port)
    assert get_map(client) == [(0, 16383, [leader.port, follower.port])]
    assert [[node[9] for node in shard[3]] for shard in client("CLUSTER", "SHARDS")] == [[b"master", b"replica"]]
    other, own = [line.split() for line in client("CLUSTER", "NODES").splitlines()]
    assert own[0] == client("CLUSTER", "MYID") and own[2:4] == [b"myself,slave", other[0]]
    assert other[2] == b"master" and other[8:] == [b"0-16383"]

    assert plain("SET", "a", 1) == b"OK" and "disabled" in str(plain("CLUSTER", "SLOTS"))
    assert [get_info(each, "cluster")["cluster_enabled"] for each in (plain, client)] == ["0", "1"]
    assert b"cluster" in client("HELLO") and "cluster mode" in str(client("SELECT", 1))
    assert pipeline(client, ["MULTI"], ["INCR", "a"], ["EXEC"], ["MGET", "a", "b"])[2:] == [[2], [b"2", None]]
    assert pipeline(client, ["READONLY"], ["GET", "a"], ["READWRITE"], ["ASKING"]) == [b"OK", b"2", b"OK", b"OK"]
    moved = f"MOVED {slot_of('a')} 127.0.0.1:{leader.port}"
    assert pipeline(client, ["SET", "a", 3], ["PUBLISH", "c", "m"], ["SET", "a", 4]) == [moved, 0, moved]

    slot = client("CLUSTER", "KEYSLOT", "{a}x")
    assert slot == slot_of("a") and plain("MSET", "{a}x", 1, "b", 1) == b"OK"
    assert client("CLUSTER", "COUNTKEYSINSLOT", slot) == 2 and len(client("CLUSTER", "GETKEYSINSLOT", slot, 1)) == 1
    assert "Invalid slot" in str(client("CLUSTER", "COUNTKEYSINSLOT", 16384))
    assert "wrong number" in str(client("CLUSTER", "GETKEYSINSLOT", 1))
    assert pipeline(client, *[["FUNCTION", "LOAD", LIBRARY % n] for n in (1, 1, 2)], *[["FUNCTION", "DELETE", "lib"]] * 2
                    ) == [b"lib", b"lib", "ERR Library 'lib' already exists", b"OK", b"OK"]
    check_other_databases_are_refused(client, "b")
    assert plain("MOVE", "b", 1) == 1 and client("FLUSHALL") == b"OK"
    assert pipeline(client, ["MULTI"], ["EVAL", "return redis.call('flushall')", 0], ["EXEC"])[2] == [b"OK"]
    assert pipeline(plain, ["DBSIZE"], ["SELECT", 1], ["DBSIZE"]) == [0, b"OK", 1]


def test_a_stopped_node_is_marked_as_failed(cluster):
    nodes = [add_node(cluster) for _ in range(3)]
    wait_for_voters(nodes)
    client, name = Client(nodes[0].port), Client(nodes[2].port)("CLUSTER", "MYID")
    wait_for("the links", lambda: [link[1] for link in client("CLUSTER", "LINKS")] == [b"to", b"from"] * 2)
    nodes[2].stop()
    wait_for("the failure", lambda: b"cluster_nodes_fail:1" in client("CLUSTER", "INFO"))
    line = client("CLUSTER", "NODES").splitlines()[2].split()
    assert [line[0], line[2], line[7]] == [name, b"slave,fail", b"disconnected"]
    assert client("CLUSTER", "COUNT-FAILURE-REPORTS", name) == 1 and len(get_map(client)[0][2]) == 2
    nodes[2].start()
    wait_for("the return", lambda: len(get_map(client)[0][2]) == 3)


def test_a_client_can_read_from_the_replicas_of_a_shard(cluster):
    ports = [free_port() for _ in range(3)]
    for port in ports:
        cluster.add("--redis-db", "0=consistent,sharded", "--redis-cluster", str(port))
    clients = {port: Client(port) for port in ports}
    reader = clients[ports[0]]
    wait_for("three primaries", lambda: b"cluster_size:3" in reader("CLUSTER", "INFO"))
    for client in clients.values():
        assert client("READONLY") == b"OK"
    assert all(len(nodes) == 1 for _, _, nodes in get_map(reader))
    assert reader("CLIENT", "SETINFO", "LIB-NAME", "rueidis") == b"OK"
    assert reader("CLIENT", "SETINFO", "LIB-VER", "1.0.80") == b"OK"
    wait_for("the replicas", lambda: all(sorted(nodes) == sorted(ports) for _, _, nodes in get_map(reader)))
    assert pipeline(reader, ["MULTI"], ["SET", "a", 1], ["EXEC"])[2] == [b"OK"]
    assert [client("GET", "a") for client in clients.values()] == [b"1"] * 3


def test_a_node_without_slots_lists_no_keys(cluster):
    for _ in range(4):
        if len(cluster.nodes) == 3:
            wait_for_spread(cluster.nodes)
            assert cluster.nodes[0].run("shards", "--pause").status == 0
        cluster.add("--redis-db", "0=consistent,sharded", "--redis-cluster", str(port := free_port()))
    client = Client(port)
    wait_for("three primaries", lambda: b"cluster_size:3" in client("CLUSTER", "INFO"))
    primaries = {ports[0] for _, _, ports in get_map(client)}
    assert port not in primaries and b"OK" in [Client(primary)("SET", "a", 1) for primary in primaries]
    assert client("DBSIZE") == 0
    assert pipeline(client, ["KEYS", "*"], ["SCAN", 0], ["RANDOMKEY"]) == [[], [b"0", []], None]


def test_the_port_has_the_tls_and_the_users_of_the_redis_port(cluster):
    tls, port, users = Tls(cluster.dir), free_port(), cluster.dir / "users"
    password = run("user", users, "default", "admin").out.strip()
    cluster.add("--redis-db", "0=consistent", "--redis-cluster", f"127.0.0.1:{port}", "--redis-cluster-announce",
                "db.example:0", "--redis-cert", tls.cert, "--redis-key", tls.key, "--users", users)
    client = Client(port, tls.context)
    assert "NOAUTH" in str(client("CLUSTER", "SLOTS")) and client("AUTH", password) == b"OK"
    assert client("CLUSTER", "SLOTS")[0][2][:2] == [b"db.example", port]
    assert client("CLUSTER", "SHARDS")[0][3][0][4:6] == [b"tls-port", port]
    spublish, mget, georadius, eval_ro = client("COMMAND", "INFO", "spublish", "mget", "georadius", "eval_ro")
    assert spublish[3:6] == [1, 1, 1] and mget[7] == [b"request_policy:multi_shard"]
    assert b"readonly" not in georadius[2] and b"readonly" in eval_ro[2]


def test_wrong_flags_are_refused(cluster):
    consistent = "--redis-db", "0=consistent"
    for advice, flags in {"consistent database 0": ["--redis-cluster", "7000"],
                          "loopback": [*consistent, "--redis-cluster", "0.0.0.0:7000"],
                          "requires --redis-cluster": ["--redis", "7000", "--redis-cluster-announce", "a:1"],
                          "HOST:PORT": [*consistent, "--redis-cluster", "7000", "--redis-cluster-announce", "a b:1"]}.items():
        refused(run("serve", "--check", "--node-id", "1", "--storage", "memory", *flags), 2, advice)


if __name__ == "__main__":
    sys.exit(main(globals()))
