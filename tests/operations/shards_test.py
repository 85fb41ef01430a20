"""Tests `datacake shards`, its HTTP routes and its metrics on real processes."""
import json
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, refused, wait_for
from support.consistent import CONSISTENT, REDIS, get_info, start_together
from support.diagnosis import wait_finding
from support.redis_client import Client

GET_ARGUMENT = "return redis.call('GET', ARGV[1])"


def transact(client, *commands):
    for command in (("MULTI",), *commands):
        client(*command)
    return client("EXEC")


def test_check_counts_the_costs_of_all_nodes(cluster):
    nodes = start_together(cluster, *CONSISTENT)
    first, second, worker = (Client(node) for node in nodes)
    assert nodes[0].ask("GET", "/cluster/shards/check").status == 404
    first("SUNION", "early", "b")
    worker.send("BLPOP", "queue:a", "queue:b", 0)
    worker.file.flush()
    wait_for("the blocked client", lambda: get_info(Client(nodes[2]), "clients")["blocked_clients"] == "1")
    assert nodes[0].ask("POST", "/cluster/shards/check?db=0&seconds=3600").json()["nodes"] == [1, 2, 3]

    first("GET", "a")
    for client in first, second:
        client("SUNION", "x", "y")
    second("EVAL", "return 1", 2, "x", "y", "secret")
    transact(second, ("SET", "a", "secret"), ("GET", "b"), ("GET", "c"), ("SELECT", 1))
    second("SINTER", "x", "y")  # This client has selected another database.

    for _ in range(2):
        result = nodes[1].ask("GET", "/cluster/shards/check").json()
        assert result["costs"][0]["command"] == "sunion" and not result["missing_nodes"], result
        assert (result["commands"], result["cross_shard_commands"], result["rejections"]) == (9, 8, []), result
        assert {(row["command"], row["example"], row["count"]) for row in result["costs"]} == {
            ("sunion", "SUNION x y", 2), ("eval", "EVAL return 1 x y", 1), ("multi", "SET a and GET b", 1),
            ("blpop", "BLPOP queue:a queue:b", 1)}, result

    refused(nodes[0].run("shards", "--check", "15"), 5, "database 15 is not consistent")
    outcome = nodes[0].run("shards", "--check", "0", "--seconds", "1")
    assert outcome.status == 0 and b"BLPOP queue:a queue:b" in outcome.out, outcome.out
    assert b"the hash tag {queue}" in outcome.out and b"Up to 1 of 1 commands" in outcome.out, outcome.out
    first("SUNION", "x", "y")
    result = nodes[0].ask("GET", "/cluster/shards/check").json()
    assert not result["running"] and result["commands"] == 1, result


def observe(node, *commands):
    """Returns the results of a check of database 0, during which a new client runs the commands."""
    assert node.ask("POST", "/cluster/shards/check?db=0").status == 200
    client = Client(node)
    for command in commands:
        client(*(command.split() if isinstance(command, str) else command))
    return node.ask("GET", "/cluster/shards/check").json()


def test_check_explains_each_cost(cluster):
    node = cluster.add(*CONSISTENT, "--storage=memory")
    get = ("EVAL", GET_ARGUMENT)
    for commands in (["MSET {s}1 a {s}2 b", "DBSIZE", "KEYS *", "SORT {s}3 BY {s}*", "WATCH a b", "SWAPDB 1 2"],
                     [(*get, 1, "{s}1", "{s}2"), (*get, 0, "a")], ["SELECT 1", "MGET a b", "MOVE a 2", "FLUSHDB"],
                     ["WATCH {s}1", "MULTI", "GET {s}2", "PING", "EXEC"]):
        result = observe(node, *commands)
        assert not result["costs"] and not result["rejections"], (commands, result)

    for commands, reason, example, tag in (
            (["MGET user:12:cart user:12:orders"], "several hash slots", None, "{user:12}"),
            (["MGET user:12 user:123"], "several hash slots", None, "{user}"),
            (["MGET user:123 user:12"], "several hash slots", None, "{user}"),
            (["MGET jobs:failed jobs {ours}:1 {theirs}:1"], "several hash slots", None, "{ours}"),
            (["MGET celery celery\x06\x163"], "several hash slots", "MGET celery celery??3", "{celery}"),
            (["MGET a{}:1 a{}:2"], "several hash slots", None, "{a}"),
            ([f"MGET {'k' * 49}:1 {'k' * 49}:2"], "several hash slots", f"MGET {'k' * 48}... {'k' * 48}...", None),
            (["RENAME ab ac"], "several hash slots", None, None),
            ([(*get, 1, "q:wait", "q:7")], "undeclared", f"EVAL {GET_ARGUMENT} q:wait calls GET q:7", "{q}"),
            (["SORT x BY weight:*"], "pattern", "SORT x", "{x}"),
            (["WATCH t:1", "MULTI", "GET t:2", "EXEC"], "watched", "GET t:2 after WATCH t:1", "{t}"),
            (["MULTI", "MGET t:1 t:2", "DBSIZE", "EXEC"], "whole database", "MGET t:1 t:2 and DBSIZE", None),
            (["MULTI", "GET a", "SELECT 1", "GET a", "EXEC"], "several databases", "GET a and GET a", None),
            (["SELECT 1", "COPY a a DB 0"], "several databases", "COPY a a", None),
            (["MOVE a 1"], "several databases", "MOVE a", None),
            (["SELECT 1", "SWAPDB 1 0"], "whole database", "SWAPDB", None),
            (["SELECT 1", "FLUSHALL"], "whole database", "FLUSHALL", None)):
        result = observe(node, *commands)
        (cost,) = result["costs"]
        assert reason in cost["reason"] and (cost["example"], cost["hash_tag"]) == (example or commands[0], tag), cost
        assert 0 < result["cross_shard_commands"] <= result["commands"] and not result["rejections"], result


def test_a_pause_keeps_the_replicas_in_place_when_a_node_joins(cluster):
    def replicas():
        return {shard["number"]: set(shard["replicas"]) for shard in first.ask("GET", "/cluster/shards").json()["shards"]}

    flags = *REDIS, "--drain-s", "0", "--redis-db", "0=consistent,sharded"
    first, *_ = start_together(cluster, *flags)
    wait_for("three shards", lambda: all(replicas().get(number) == {1, 2, 3} for number in (1, 2, 3)))
    wait_for("the pause", lambda: first.run("shards", "--pause").status == 0)
    cluster.add(*flags)
    wait_for("the new shard", lambda: len(replicas().get(4, ())) == 3)
    assert all(replicas()[number] == {1, 2, 3} for number in (1, 2, 3)), replicas()
    assert first.run("shards", "--resume").status == 0
    wait_for("a move", lambda: any(4 in replicas()[number] for number in (1, 2, 3)))


def get_metric(node, name):
    lines = node.ask("GET", "/metrics").body.decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"datacake_{name} "))


def assert_check_predicts_rejections(node):
    """Runs each case on the unsharded database 1 during a check, and on the sharded database 0."""
    call = "return redis.call(unpack(ARGV))"
    commands = [("MGET", "a", "b"), ("MSETNX", "a", 1, "b", 2), ("RENAME", "a", "b"), ("COPY", "a", "b"),
                ("MOVE", "a", 2), ("COPY", "a", "a", "DB", 2), ("SUNION", "x", "y"), ("SUNION", "{x}1", "{x}2"),
                ("DBSIZE",), ("KEYS", "a"), ("GET", "a"), ("GET", "b"), ("SORT", "list", "BY", "weight:*"),
                ("SORT", "list", "GET", "{list}*"), ("PUBLISH", "channel", "text"), ("SPUBLISH", "b", "text"),
                ("SWAPDB", "DATABASE", 2)]
    runs = {"alone": lambda client, command: client(*command), "in MULTI": transact,
            "in a script": lambda client, command: client("EVAL", call, 1, "a", *command),
            "in a script without keys": lambda client, command: client("EVAL", call, 0, *command)}
    sharded, unsharded, wrong = Client(node), Client(node), []
    unsharded("SELECT", 1)
    for command in commands:
        for name, run in runs.items():
            for client in sharded, unsharded:
                transact(client, ("SET", "a", 1), ("RPUSH", "list", 1))
            assert node.ask("POST", "/cluster/shards/check?db=1").status == 200
            run(unsharded, [1 if word == "DATABASE" else word for word in command])
            predicted = node.ask("GET", "/cluster/shards/check").json()["rejections"]
            reply = str(run(sharded, [0 if word == "DATABASE" else word for word in command]))
            if bool(predicted) != any(word in reply for word in ("CROSSSLOT", "EXECABORT", "sharded database")):
                wrong.append((command, name, predicted, reply))
    assert not wrong, "\n".join(map(str, wrong))


def test_the_layout_follows_a_pause_and_the_moves(cluster):
    node = cluster.add(*REDIS, "--storage=memory", "--redis-db=0=consistent,sharded", "--redis-db=*=consistent")
    assert node.run("shards", "--pause").status == 0
    Client(node)("MSET", "a", 1, "b", 2)
    wait_finding(node, "shard_moves_paused", "warning", [], "1024 buckets")
    assert get_metric(node, "shards_misplaced_buckets") == 1024 and get_metric(node, "shards_paused") == 1
    assert b"The moves are paused" in node.run("shards").out

    assert json.loads(node.run("shards", "--resume", "--json").out) == {"paused": False}

    def is_moved():
        shards = node.ask("GET", "/cluster/shards").json()["shards"]
        return [(shard["leader"], shard["buckets"], shard["keys"]) for shard in shards] == [(1, 0, 0), (1, 1024, 2)]
    wait_for("all keys in shard 1", is_moved)
    layout = json.loads(node.run("shards", "--json").out)
    assert layout["databases"] == [{"number": 0, "returning": False, "ranges": [[0, 1023, 1]]}], layout
    wait_for("the balance", lambda: b"The shards are balanced" in node.run("shards").out)
    assert get_metric(node, "shards") == 1 and get_metric(node, "shards_unserved_buckets") == 0
    refused(node.run("shards", "--pause", "--resume"), 2, "exclude each other")
    assert_check_predicts_rejections(node)


if __name__ == "__main__":
    sys.exit(main(globals()))
