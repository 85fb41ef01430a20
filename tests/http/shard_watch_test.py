"""Tests the watches of single shards, local listings and /shards over HTTP."""
import json
import pathlib
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main
from support.cluster import quote
from support.keyspaces import create_sharded


def events(node, path):
    """Opens the stream immediately, and returns an iterator over its events."""
    client = node.client()
    client.request("GET", path)
    response = client.getresponse()
    assert response.status == 200, response.read()
    return ((line[7:].strip().decode(), json.loads(next(response)[6:])) for line in response
            if line.startswith(b"event: "))


def catch_up(stream, shards):
    found = []
    while sum(name == "caught_up" for name, _ in found) < shards:
        found.append(next(stream))
    return found


def test_a_node_serves_its_own_shards(cluster):
    first, second = cluster.of(2)
    create_sharded(first.run, "ks", 4, 1)
    keys = [f"key-{i}" for i in range(12)]
    for key in keys:
        assert first.put("ks", key, "value").status == 200
    routes = {key: first.ask("GET", f"/shards/ks/{key}").json()["shards"][0] for key in keys}
    local = sorted(key for key in keys if routes[key]["live"] == [1])
    assert [route["local"] for route in first.ask("GET", "/shards/ks").json()["shards"]].count(True) == 2
    assert [json.loads(line)["key"] for line in first.ask("GET", "/kv/ks?local=1").body.splitlines()] == local

    found = catch_up(events(first, "/watch/ks?local=1&after="), 2)
    assert sorted(data["key"] for name, data in found if name == "put") == local
    assert all(data["shard"] == routes[data["key"]]["shard"] for name, data in found if name == "put")
    after = quote(",".join({data["shard"]: data["position"] for _, data in found}.values()))
    found = catch_up(events(second, f"/watch/ks?by_shard=1&after={after}"), 4)
    assert {data["key"] for name, data in found if name == "put"} == set(keys) - set(local)
    found = catch_up(events(second, f"/watch/ks?local=1&after={after}"), 2)
    assert [name for name, _ in found].count("shard_lost") == 2
    for bad in "x", "1:", "1:AAAA", f"{after},{after}":
        assert first.ask("GET", f"/watch/ks?by_shard=1&after={bad}").status == 400


def test_the_command_prints_the_positions_of_its_shards(cluster):
    node = cluster.add()
    assert node.put("ks", "old", "value").status == 200
    after = ""
    for expected in [b"shard_gained", b"put", b"caught_up"], [b"caught_up"]:
        with subprocess.Popen([cluster.program, "watch", "ks", "--local", "--after", after, "--http",
                               f"http://127.0.0.1:{node.http}"], stdout=subprocess.PIPE,
                              stderr=subprocess.PIPE) as command:
            names = [command.stdout.readline().split()[0] for _ in expected]
            node.stop()
            after = command.stderr.read().decode().split("'")[1]
        assert names == expected and after.startswith("0:"), (names, after)
        node.start()


def test_the_idle_timeout_spares_a_slow_watch(cluster):
    node = cluster.add("--storage", "memory", "--idle-s", "1")
    for i in range(40):
        assert node.put("ks", str(i), "v" * 500_000).status == 200
    stream = events(node, "/watch/ks?after=&values=1")
    for _ in range(3):  # The node closes each of these connections after the idle timeout.
        with node.connect() as idle:
            assert idle.recv(1) == b""
    assert [next(stream)[1]["key"] for _ in range(40)] == [str(i) for i in range(40)]


if __name__ == "__main__":
    sys.exit(main(globals()))
