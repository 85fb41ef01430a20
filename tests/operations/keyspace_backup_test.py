"""Tests that a copy, a backup and a restore keep all types of data in a sharded keyspace."""
import pathlib
import re
import shutil
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, main, refused, run, wait_for
from support.consistent import REDIS
from support.redis_client import Client

FLAGS = (*REDIS, "--redis-db", "0=data,keyspace=old,level=all")
LARGE = bytes(range(256)) * 4096  # Nine such values need several chunks.
LISTINGS = ("/maps/{}/map?values=1", "/maps/{}/cleared?values=1", "/sets/{}/set", "/sorted/{}/sorted", "/lists/{}/list",
            "/counters/{}?values=1", "/sets/{}?values=1")
SUM_STAMP = re.compile(rb'(?<="key":"visits","value":"4"),"timestamp":"[^"]*"')  # It changes when shares are compacted.
WITH_TTL = ("/kv/{}/doc-1", "/counters/{}/expiring", "/sets/{}/set")


def succeed(result):
    assert result.status == 0 and "warning" not in result.err, result.err
    return result.out.decode()


def start(cluster, nodes):
    for node in nodes:
        node.start(wait=False)
    wait_for("the nodes", lambda: all(node.is_ready() for node in cluster.nodes))


def write(node, method, path, body=None):
    answer = node.ask(method, path + ("&" if "?" in path else "?") + "consistency=all", body)
    assert answer.status in (200, 204), (path, answer.body)


def fill(nodes):
    first = nodes[0]
    for number in range(9):
        write(first, "PUT", f"/kv/old/doc-{number}", LARGE)
    write(first, "DELETE", "/kv/old/doc-0")
    write(first, "PUT", "/kv/old/number", "10")
    write(first, "PUT", "/maps/old/cleared/before", "1")
    write(first, "DELETE", "/maps/old/cleared")
    write(first, "POST", "/counters/old/sum?add=100")
    write(first, "DELETE", "/counters/old/sum")
    for node in nodes:
        for path in (f"/maps/old/map/{node.id}", f"/maps/old/cleared/{node.id}", f"/sets/old/set/{node.id}",
                     f"/sorted/old/sorted/{node.id}"):
            write(node, "PUT", path, None if path.startswith("/sets") else str(node.id))
        client = Client(node)
        assert client("RPUSH", "list", node.id) == client("HINCRBY", "map", "visits", 1) == node.id
        assert client("INCR", "number") == 10 + node.id
        write(node, "POST", f"/counters/old/sum?add={node.id}")
        write(node, "POST", "/counters/old/expiring?add=1")
    for path in WITH_TTL:
        write(first, "PATCH", path.format("old") + "?ttl=3600")


def read(node, keyspace):
    """Returns the responses to all reads, with the timestamps and the expiry times."""
    documents = [node.get(keyspace, f"doc-{number}") for number in range(9)]
    return (node.ask("GET", f"/counters/{keyspace}/sum").json().get("value"),
            3000 < int(documents[1].headers.get("X-Datacake-TTL", 0)) <= 3600,
            [answer.stamp if answer.body == LARGE else answer.status for answer in documents],
            [SUM_STAMP.sub(b"", node.ask("GET", path.format(keyspace)).body) for path in LISTINGS])


def check_damage(cluster, backup):
    copy = shutil.copytree(backup, cluster.dir / "damaged")
    (copy / "shards" / "0000000001").unlink()
    refused(run("backup", "--verify", copy), 5, "lacks chunk 1")
    (copy / "shards" / "0000000001").write_bytes((backup / "shards" / "0000000001").read_bytes()[:-1])
    refused(run("restore", "--new-cluster", "--data-dir", cluster.dir / "target", copy), 5, "chunk 1", "damaged")


def test_a_sharded_keyspace_moves_from_four_nodes_to_two(cluster):
    backup, location = cluster.dir / "backup", cluster.dir / "scheduled"
    cluster.nodes = first, second, third, fourth = [Node(cluster, node_id, *FLAGS) for node_id in (1, 2, 3, 4)]
    start(cluster, cluster.nodes)
    fill(cluster.nodes)
    expected = read(first, "old")
    assert expected[:2] == (10, True) and b"".join(expected[3]).count(b'"expires"') >= 2, expected
    assert "verified" in succeed(second.run("keyspace", "copy", "old", "new", "--shards", "8"))
    refused(second.run("keyspace", "copy", "old", "new"), 5, "already has documents")
    assert succeed(second.run("keyspace", "copy", "new", "new")).count("has no hidden documents") == 4
    write(first, "DELETE", "/kv/old")
    wait_for("the copy", lambda: read(third, "new") == expected)

    assert "1 sharded keyspace " in succeed(first.run("backup", backup))
    refused(run("backup", "--data-dir", first.dir / "data", cluster.dir / "local"), 5, "has sharded keyspaces")
    check_damage(cluster, backup)
    fourth.stop()
    fourth.flags += ("--backup-to", location, "--backup-every", "366d")
    fourth.start()
    wait_for("the scheduled backup", lambda: "stored and verified" in (fourth.dir / "log").read_text())

    second.stop()
    third.stop()
    refused(first.run("backup", cluster.dir / "partial"), 4, "of keyspace new: ")
    assert not (cluster.dir / "partial").exists()

    first.kill()
    fourth.kill()
    for node in (first, fourth):
        shutil.rmtree(node.dir / "data")
    fourth.flags = FLAGS
    cluster.nodes = [fourth, first]
    assert "restore --shards" in succeed(run("restore", "--new-cluster", "--data-dir", fourth.dir / "data", location))
    fourth.start()
    start(cluster, [first])
    for answer in (first.get("new", "doc-2"), first.put("new", "key", "value"), first.ask("GET", "/kv/new"),
                   first.ask("GET", "/counters/new/sum")):
        assert answer.status == 503 and b"not loaded yet" in answer.body, answer.body
    assert first.run("backup", cluster.dir / "early").status == 5
    result = first.run("restore", "--shards", backup)
    assert result.status != 0 and "restored from another backup" in result.err, result
    assert "loaded 1 " in succeed(first.run("restore", "--shards", location))
    wait_for("the restored data", lambda: read(fourth, "new") == expected)
    assert first.ask("POST", "/counters/new/sum?add=1").json()["value"] == 11
    assert "skipped 1" in succeed(first.run("restore", "--shards", backup))


if __name__ == "__main__":
    sys.exit(main(globals()))
