"""Tests how `datacake serve` starts, grows, fails over, reports and restores consistent Redis databases."""
import pathlib
import shutil
import signal
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, main, refused, run, wait_for
from support.consistent import CONSISTENT, GROUP, REDIS, get_info, start_together, wait_for_voters
from support.redis_client import Client


def get_master(node):
    return Client(node)("SENTINEL", "get-master-addr-by-name", "mymaster")


def block(node, others):
    (node.dir / "data/blocked").write_text("".join(f"127.0.0.1:{other.listen}\n" for other in others))
    node.process.send_signal(signal.SIGHUP)


def test_a_single_node_grows_and_outlives_a_wrongly_started_node(cluster):
    first = cluster.add(*CONSISTENT, "--redis-maxmemory", "1gb", "--redis-maxmemory-policy", "volatile-ttl")
    client = Client(first)
    assert client("SET", "job", "1", "NX", "EX", 1000) == b"OK"
    assert (client("WAIT", 1, 0), client("WAITAOF", 1, 1, 0)) == (0, [1, 0])
    memory = get_info(client, "memory")
    assert (memory["maxmemory"], memory["maxmemory_policy"]) == (str(1 << 30), "volatile-ttl")

    second = Node(cluster, 2, *REDIS)
    cluster.nodes.append(second)
    second.start(wait=False)
    wait_for("the conflict", lambda: second.ask_ready().get("code") == "conflict")
    error = str(Client(second)("SET", "job", "2"))
    assert error.startswith("MISCONF database 0") and "on node 1" in error and "has not run" in error, error
    assert get_master(second) is None
    assert client("GET", "job") == b"1"
    second.stop()

    second.flags = CONSISTENT
    second.start()
    cluster.add(*CONSISTENT)
    wait_for_voters(cluster.nodes)
    assert (client("WAIT", 2, 0), client("WAITAOF", 1, 1, 0)) == (1, [1, 1])
    first.kill()
    client = Client(second)
    assert client("INCR", "job") == 2
    assert get_info(client, "keyspace")["db0"].startswith("keys=1,expires=1,")
    assert get_info(client, "raft")["raft_leader"] in ("2", "3")
    assert b"\ndatacake_redis_consistent_keys 1\n" in second.ask("GET", "/metrics").body
    refused(run("serve", "--node-id=1", "--cluster-id", cluster.id, "--data-dir", first.dir / "data", "--http=127.0.0.1:0",
                "--listen=127.0.0.1:0", *REDIS), 2, "database 0 was consistent")


def test_sentinel_clients_leave_a_node_that_is_cut_off(cluster):
    *majority, alone = start_together(cluster, *CONSISTENT, "--demo-faults")
    client = Client(alone)
    assert get_master(alone) == [b"127.0.0.1", b"%d" % client.port]
    assert client("SET", "key", "before") == b"OK"
    listener = Client(majority[0])  # A connection to a consistent database would close if the election were slow.
    assert listener("SELECT", 15) == b"OK"
    assert listener("SENTINEL", "get-master-addr-by-name", "orders")
    assert listener("SUBSCRIBE", "+switch-master")[2] == 1
    block(alone, majority)
    for node in majority:
        block(node, [alone])
    assert client.file.read() == b""
    assert get_master(alone) is None and not alone.is_ready()
    assert Client(majority[0])("SET", "key", "during", "GET") == b"before"
    for service in b"mymaster", b"orders":
        assert listener.read()[2] == b"%s 127.0.0.1 %d 127.0.0.1 %d" % (service, client.port, listener.port)
    wait_for("a master in the majority", lambda: get_master(majority[0]))
    for node in cluster.nodes:
        block(node, [])
    wait_for("the end of the partition", lambda: get_master(alone))
    assert Client(alone)("GET", "key") == b"during"


def test_one_backup_restores_a_cluster_on_empty_directories(cluster):
    nodes = start_together(cluster, *CONSISTENT, "--storage", "lmdb")
    client = Client(nodes[0])
    assert client("SELECT", 3) == b"OK" and client("RPUSH", "jobs", "a", "b") == 2
    leader = nodes[int(get_info(client, "raft")["raft_leader"]) - 1]
    backup = run("backup", "--data-dir", leader.dir / "data", cluster.dir / "backup")
    assert b"the consistent Redis databases" in backup.out, backup.err
    assert client("RPUSH", "jobs", "after the backup") == 3
    for node in nodes:
        node.kill()
        shutil.rmtree(node.dir / "data")

    assert run("restore", "--data-dir", leader.dir / "data", cluster.dir / "backup").status == 0
    assert (leader.dir / "data/consistent").read_text().split() == [str(number) for number in range(15)]
    for node in sorted(nodes, key=lambda node: node is not leader):
        node.start(wait=False)
    wait_for("all members", lambda: all(node.ask_ready().get("code") != "no_answer" and
                                        node.status()["cluster"]["alive"] == 3 for node in nodes))
    for words in (["groups", GROUP, "--rescue", "--confirm"], ["acceptors", "--rescue"]):
        result = leader.run(*words)
        assert result.status == 0, result.err
    wait_for_voters(nodes)
    leader.kill()
    client = Client(next(node for node in nodes if node is not leader))
    assert client("SELECT", 3) == b"OK"
    jobs = client("LRANGE", "jobs", 0, -1)
    assert jobs == [b"a", b"b"], jobs


def test_a_differing_replica_count_names_the_command(cluster):
    node = cluster.add(*CONSISTENT)
    wait_for_voters([node])
    node.stop()
    assert "--redis-replicas" not in (node.dir / "log").read_text()
    node.flags = (*CONSISTENT, "--redis-replicas", "5")
    node.start()
    wait_for("the warning", lambda: "run: datacake replicas 5" in (node.dir / "log").read_text())


def test_three_nodes_are_drained_down_to_one(cluster):
    first, second, third = start_together(cluster, *CONSISTENT)
    assert Client(first)("SET", "order", "paid") == b"OK"
    for node, operator in ((first, first), (second, third)):
        unconfirmed = operator.run("forget", str(node.id), "--drain")
        assert unconfirmed.status != 0 and "--confirm" in unconfirmed.err, vars(unconfirmed)
        drained = operator.run("forget", str(node.id), "--drain", "--confirm")
        assert drained.status == 0, vars(drained)
        node.stop()
    wait_for_voters([third])
    assert Client(third)("GET", "order") == b"paid"
    assert third.put("docs", "key", b"value", level="all").status == 200
    second.start(wait=False)
    wait_for("the refusal", lambda: second.process.poll() is not None)
    second.process = None
    assert "start it with an empty data directory" in (second.dir / "log").read_text()


def test_only_strings_of_consistent_databases_exceed_the_size_of_a_command(cluster):
    node = cluster.add(*REDIS, "--redis-db=0=consistent", "--redis-db=1=data", "--storage=memory",
                       "--max-value-mib=66")
    client, value = Client(node), b"x" * (65 << 20)
    assert client("CONFIG", "GET", "proto-max-bulk-len")[1] == b"%d" % (66 << 20)
    assert client("SET", "large", value) == b"OK"
    assert client("APPEND", "large", b"y" * (1 << 20)) == 66 << 20
    assert "exceeds maximum allowed size" in str(client("APPEND", "large", "z"))
    assert client("GET", "large") == value + b"y" * (1 << 20)
    assert "only a string" in str(client("SADD", "set", value))
    other = Client(node)
    assert other("SELECT", 1) == b"OK"
    assert "exceeds maximum allowed size" in str(other("SETRANGE", "large", 46 << 20, "x"))


def test_time_ignores_the_wrong_clock_of_its_node(cluster):
    nodes = start_together(cluster, *CONSISTENT, "--demo-faults")
    (nodes[2].dir / "data/clock-offset-ms").write_text("-50000\n")
    nodes[2].process.send_signal(signal.SIGHUP)
    wait_for("the shifted clock", lambda: "clock is shifted" in (nodes[2].dir / "log").read_text())
    client = Client(nodes[2])
    right = int(Client(nodes[0])("TIME")[0])
    assert int(client("TIME")[0]) >= right - 1
    client.file.write(b"SELECT 15\r\nGET key\r\nSELECT 0\r\nTIME\r\n")  # The GET starts a step on another thread.
    client.file.flush()
    assert int([client.read() for _ in range(4)][-1][0]) >= right - 1


def test_invalid_flags_are_refused(cluster):
    for flags, text in ((["--redis-db=*=cache"], "*=consistent"),
                        (["--redis-db=0=consistent,level=quorum"], "consistency level"),
                        (["--redis-db=0=cache,sharded"], "only a consistent database can be sharded"),
                        (["--redis-maxmemory=1gb"], "requires a consistent database"),
                        (["--redis-db=0=consistent", "--redis-maxmemory=1073741824"], "MiB"),
                        (["--redis-db=0=consistent", "--redis-maxmemory-policy=lfu"], "allkeys-lru"),
                        (["--redis-db=0=consistent", "--redis-replicas=8"], "1 to 7")):
        refused(run("serve", "--node-id=1", "--storage=memory", *REDIS, *flags), 2, text)


if __name__ == "__main__":
    sys.exit(main(globals()))
