"""Tests `datacake shards`, its HTTP routes and its metrics on real processes."""
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, refused, wait_for
from support.consistent import CONSISTENT, get_info, start_together
from support.redis_client import Client

GET_ARGUMENT = "return redis.call('GET', ARGV[1])"


def transact(client, *commands):
    for command in (("MULTI",), *commands):
        client(*command)
    return client("EXEC")


def test_check_counts_the_rejected_commands_of_all_nodes(cluster):
    nodes = start_together(cluster, *CONSISTENT)
    first, second, worker = (Client(node) for node in nodes)
    assert nodes[0].ask("GET", "/cluster/shards/check").status == 404
    first("SUNION", "early", "b")
    worker.send("BLPOP", "queue:a", "queue:b", 0)
    worker.file.flush()
    wait_for("the blocked client", lambda: get_info(Client(nodes[2]), "clients")["blocked_clients"] == "1")
    assert nodes[0].ask("POST", "/cluster/shards/check?db=0&seconds=3600").json()["nodes"] == [1, 2, 3]

    accepted = [("MSET", "a", "1", "b", "2"), ("RENAME", "a", "c"), ("SUNION", "{s}1", "{s}2"), ("DBSIZE",),
                ("EVAL", GET_ARGUMENT, 1, "{s}1", "{s}2"), ("SORT", "{s}1", "BY", "{s}*")]
    for command in accepted:
        first(*command)
    transact(first, ("EVAL", GET_ARGUMENT, 1, "b", "b"), ("GET", "c"), ("DEL", "x", "y"))
    for client in first, second:
        client("SUNION", "x", "y")
    second("EVAL", "return 1", 2, "x", "y", "secret")
    second("SORT", "x", "BY", "weight:*")
    transact(second, ("GET", "c"), ("EVAL", GET_ARGUMENT, 1, "b", "c"), ("RENAME", "c", "d"), ("SELECT", 1),
             ("SUNION", "x", "y"))
    second("SINTER", "x", "y")  # This client has selected another database.

    for _ in range(2):
        result = nodes[1].ask("GET", "/cluster/shards/check").json()
        assert result["rejections"][0]["command"] == "sunion" and not result["missing_nodes"], result
        assert {(row["example"], row["in_multi"], row["count"]) for row in result["rejections"]} == {
            ("SUNION x y", False, 2), ("EVAL return 1 x y", False, 1), ("SORT x", False, 1), ("RENAME c d", True, 1),
            (f"EVAL {GET_ARGUMENT} b calls GET c", True, 1), ("BLPOP queue:a queue:b", False, 1)}, result

    refused(nodes[0].run("shards", "--check", "15"), 5, "database 15 is not consistent")
    outcome = nodes[0].run("shards", "--check", "0", "--seconds", "1")
    assert outcome.status == 9 and "BLPOP queue:a queue:b" in outcome.out.decode(), outcome.out
    assert "would reject 1 of 1 commands" in outcome.out.decode(), outcome.out
    first("SUNION", "x", "y")
    result = nodes[0].ask("GET", "/cluster/shards/check").json()
    assert not result["running"] and result["commands"] == 1, result


if __name__ == "__main__":
    sys.exit(main(globals()))
