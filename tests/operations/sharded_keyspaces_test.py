"""Tests the commands, the HTTP routes and the findings of sharded keyspaces on real processes."""
import concurrent.futures
import json
import pathlib
import select
import sys
import urllib.parse

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, refused, wait_for
from support.cluster import wait_for_all
from support.diagnosis import MEMORY, wait_finding
from support.rescue import succeed

DOCUMENTS = 300


def get_status(node):
    return node.ask("GET", "/cluster/shards").json()["store"]


def wait_for_moves(node, shards_by_node):
    def is_placed():
        status = get_status(node)
        return not status["moves_pending"] and {n["id"]: n["shards"] for n in status["nodes"]} == shards_by_node
    wait_for("the end of the moves", is_placed)


def fill(node, keyspace):
    lines = "".join(json.dumps({"key": f"key-{i}", "value": f"value-{i}"}) + "\n" for i in range(DOCUMENTS))
    result = node.run("import", keyspace, "-", "--consistency", "quorum", stdin=lines.encode())
    assert result.status == 0, result.err


def assert_filled(node, keyspace):
    for i in range(0, DOCUMENTS, 10):
        assert node.get(keyspace, f"key-{i}").body == b"value-%d" % i


def test_a_keyspace_is_changed_and_deleted(cluster):
    nodes = [cluster.add(*MEMORY, "--data-center", center) for center in ("east", "east", "west")]
    cluster.wait_whole()
    first = nodes[0]
    refused(first.run("keyspace", "create", "orders", "--replicas", "east=1,west=2"), 4, "west, which has 1 node")
    for replicas in "east=1,", "east=1,east=1", "east=8", "=1", "east=1,3":
        refused(first.run("keyspace", "create", "orders", "--replicas", replicas), 2, "east=3,west=3")
    succeed(first, "keyspace", "create", "orders", "--shards", "4", "--replicas", "east=1")
    fill(first, "orders")
    succeed(first, "config", "set", "keyspace-move-mib", "1")
    succeed(first, "keyspace", "alter", "orders", "--replicas", "east=2,west=1", "--confirm")
    wait_for_moves(first, {1: 4, 2: 4, 3: 4})
    assert_filled(nodes[2], "orders")
    assert "Each shard has 2 replicas in east, and 1 replica in west." in first.run("shards").out.decode()
    wait_for("an event", lambda: any(event["kind"] == "move" for event in first.ask("GET", "/status").json()["events"]))

    succeed(first, "keyspace", "delete", "orders")
    assert get_status(nodes[2])["keyspaces"] == []
    assert nodes[2].get("orders", "key-0").status == 404
    refused(first.run("keyspace", "delete", "orders"), 1, "no sharded keyspace")


def test_a_copy_fails_when_its_source_is_deleted(cluster):
    (node,) = cluster.of(1, *MEMORY)
    succeed(node, "keyspace", "create", "orders", "--shards", "4", "--replicas", "1")
    fill(node, "orders")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        copy = pool.submit(node.run, "keyspace", "copy", "orders", "orders2", "--replicas", "1", "--until-idle", "3600")
        wait_for("the first pass of the copy", lambda: "now follows its changes" in node.log_tail(1000))
        succeed(node, "keyspace", "delete", "orders")
        refused(copy.result(), 5, "keyspace orders was deleted during the copy")
    assert node.get("orders2", "key-0").status == 503


def test_a_keyspace_follows_the_nodes(cluster):
    nodes = cluster.of(2, *MEMORY, "--capacity-mib", "1gb")
    first = nodes[0]
    assert get_status(first) == {"moves_pending": False, "keyspaces": [], "nodes": []}
    refused(first.run("keyspace", "create", "orders"), 4, "3 replicas", "only 2 nodes")
    succeed(first, "keyspace", "create", "orders", "--shards", "8", "--replicas", "2")
    fill(first, "orders")
    cluster.add(*MEMORY, "--capacity-mib", "2gb")
    wait_for_moves(first, {1: 4, 2: 4, 3: 8})

    status = json.loads(first.run("shards", "--json").out)["store"]
    assert sum(node["documents"] for node in status["nodes"]) == 2 * DOCUMENTS, status
    assert status["keyspaces"][0]["shards"][7]["slots"] == [14336, 16383], status
    assert f"Keyspace orders has {DOCUMENTS} documents in 8 shards" in first.run("shards").out.decode()
    assert first.run("keyspaces").out.split()[:2] == [b"orders", b"%d" % DOCUMENTS]
    assert len({node.status()["store"]["fingerprint"] for node in nodes}) == 1

    succeed(first, "forget", "3", "--drain", "--confirm")
    wait_for_moves(first, {1: 8, 2: 8})
    assert_filled(nodes[1], "orders")


def test_bad_input_names_the_cause(cluster):
    nodes = cluster.of(3, *MEMORY)
    first = nodes[0]
    wait_for_all(nodes, safe_to_stop=True)
    assert first.put("old", "a", b"1").status == 200
    refused(first.run("keyspace", "create", "old"), 5, "already has documents")
    refused(first.run("keyspace", "create", "x" * 120), 2, "1 to 119 bytes")
    refused(first.run("keyspace", "create", "x", "--shards", "0"), 2, "--shards must be a number from 1 to 1024")
    refused(first.run("keyspace", "remove", "x"), 2, "create NAME")
    for bad in {"name": 1}, {"name": ""}, {"shards": 0}, {"shards": 1025}, {"replicas": 8}, {"other": 1}:
        assert first.ask("POST", "/cluster/keyspaces", json.dumps({"name": "x"} | bad)).status == 400, bad
    assert first.ask("POST", "/cluster/keyspaces", '{"name":"solo","shards":6,"replicas":1}').status == 200
    refused(first.run("keyspace", "create", "solo"), 5, "already exists")
    assert "reserved for shards" in first.get("\ufdd0solo/0", "a").json()["error"]["message"]
    fill(first, "solo")

    (owner,) = get_status(first)["keyspaces"][0]["shards"][5]["replicas"]  # The key "a" is in shard 5, and "b" in 1.
    stopped, other = nodes[owner - 1], nodes[owner % 3]
    stopped.stop()
    wait_finding(other, "shard_unavailable", "critical", [owner], "keyspace solo")
    for words in ("put", "solo", "a", "1"), ("get", "solo", "a"), ("get", "solo", "a", "--consistency", "quorum"):
        refused(other.run(*words), 4, "shard 5 of keyspace solo", f"node {owner}")
    assert other.put("solo", "b", b"1").status == 200
    assert "the counts omit 2 of 6 shards" in other.run("keyspaces").out.decode()
    assert other.run("shards").out.count(b"unknown  unavailable") == 2
    assert b'datacake_store_shards{state="unavailable"} 2' in other.ask("GET", "/metrics").body
    refusal = other.ask("DELETE", f"/members/{owner}")
    assert refusal.status == 409 and b"last copy of a shard" in refusal.body, refusal.body
    result = other.run("forget", str(owner))
    refused(result, 2, f"shards depend on node {owner}", "--confirm")
    assert b"last copy of shards" in result.out and b"5 of keyspace solo" in result.out, result.out
    succeed(other, "forget", str(owner), "--confirm")
    assert other.put("solo", "a", b"1").status == 200
    wait_for("the report of the loss", lambda: b"Documents may be missing in shard" in other.run("doctor").out)


def read_events(node, path, count):
    """Returns the keys of this many events, and the first ID that covers them all."""
    connection = node.client()
    connection.request("GET", path)
    response = connection.getresponse()
    assert response.status == 200, response.read()
    keys, position = [], None
    for line in response:
        if line.startswith(b"data: "):
            keys.append(json.loads(line[6:])["key"])
        elif line.startswith(b"id: "):
            position = line[4:].strip().decode()
        elif line == b"\n" and position is not None and len(keys) >= count:
            break
        elif line == b"\n":
            position = None
    connection.close()
    return keys, position


def test_listings_watches_and_verify_cover_all_shards(cluster):
    first, second, third = cluster.of(3, *MEMORY)
    succeed(first, "keyspace", "create", "orders", "--shards", "1024", "--replicas", "1")
    fill(first, "orders")
    expected = sorted(f"key-{i}" for i in range(DOCUMENTS))
    assert [json.loads(line)["key"] for line in second.run("export", "orders").out.splitlines()] == expected

    keys, position = read_events(second, "/watch/orders?after=", DOCUMENTS)
    assert sorted(keys) == expected
    assert first.put("orders", "late", b"1").status == 200
    assert read_events(third, "/watch/orders?after=" + urllib.parse.quote(position, safe=""), 1)[0] == ["late"]

    result = first.run("verify", "--json")
    assert result.status == 0, result.err
    assert sum(json.loads(line)["documents"] for line in result.out.splitlines()) == DOCUMENTS + 1

    third.kill()
    result = first.run("export", "orders")
    assert result.status != 0 and "of keyspace orders: all its replicas (node 3) are down" in result.err, result.err
    assert first.run("verify").status != 0


def test_verify_accepts_a_keyspace_that_only_a_watch_has_opened(cluster):
    first, _ = cluster.of(2, *MEMORY)
    connection = first.client()
    connection.request("GET", "/watch/unwritten")
    assert any(line.startswith(b"id: ") for line in connection.getresponse())
    succeed(first, "verify")
    connection.close()


def test_a_silent_replica_delays_only_its_own_requests(cluster):
    first, _, third = cluster.of(3, *MEMORY)
    succeed(first, "keyspace", "create", "orders", "--shards", "3", "--replicas", "1")
    assert first.ask("PUT", "/maps/plain/key/field", "value").status == 200
    third.pause()
    waiting = []
    for path in 4 * ["/kv/orders", "/maps/orders", "/unlisted/orders", "/watch/orders"]:
        waiting.append(first.connect())
        waiting[-1].sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    assert first.ask("GET", "/healthz").status == 200
    assert first.ask("GET", "/maps/plain/key/field").body == b"value"
    assert select.select(waiting, [], [], 0)[0] == []
    third.kill()
    first.stop()  # The stop must cope with the running and the queued calls.
    for connection in waiting:
        connection.close()


def test_the_reports_explain_a_lost_data_center(cluster):
    first, _ = cluster.of(2, *MEMORY, "--replace-after", "1")
    remote = cluster.add(*MEMORY, "--replace-after", "1", "--data-center", "b")
    cluster.wait_whole()
    for name, replicas in ("orders", "3"), ("carts", "1"), ("visits", "1"):
        succeed(first, "keyspace", "create", name, "--shards", "30", "--replicas", replicas)
    remote.kill()
    wait_for("the advice of shards", lambda: b"add a node in its data center" in first.run("shards").out)
    assert first.run("shards").out.count(b"The counts omit") == 2
    assert b"add a node in the same data center" in first.run("doctor").out
    refusal = first.run("forget", "3")
    assert (refusal.out.decode() + refusal.err).count("The last copy of") == 2, refusal.err


def test_the_keyspace_of_a_consistent_database_is_not_sharded(cluster):
    (node,) = cluster.of(1, "--redis", "127.0.0.1:0", "--redis-db", "0=consistent")
    assert node.put("source", "a", b"1").status == 200
    for words in ("create", "redis-0"), ("copy", "source", "redis-0"):
        refused(node.run("keyspace", *words, "--replicas", "1"), 5, "consistent Redis database 0")
    assert get_status(node)["keyspaces"] == []


if __name__ == "__main__":
    sys.exit(main(globals()))
