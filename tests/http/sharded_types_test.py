"""Tests the HTTP routes of counters and collections on a sharded keyspace, through every node."""
import json
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main
from support.rescue import succeed


def lines(node, path):
    response = node.ask("GET", path)
    assert response.status == 200, response.body
    return [json.loads(line) for line in response.body.splitlines()]


def test_every_node_serves_every_type(cluster):
    nodes = cluster.of(3)
    succeed(nodes[0], "keyspace", "create", "site", "--shards", "8", "--replicas", "1")
    keys = [f"key-{i}" for i in range(6)]
    for key in keys:
        for count, node in enumerate(nodes, 1):
            assert node.ask("POST", f"/counters/site/{key}").json()["value"] == count
            for path, body in ("maps", "value"), ("sets", ""), ("sorted", str(-count)):
                assert node.ask("PUT", f"/{path}/site/{key}/{count}", body).status == 200
    assert nodes[1].ask("PATCH", "/counters/site/key-0?ttl=3600").status == 200
    assert nodes[1].ask("DELETE", "/sets/site/key-0").status == 200

    for node in nodes:
        assert "expires" in node.ask("GET", "/counters/site/key-0").json()
        assert node.ask("GET", "/counters/site/none").status == 404
        assert node.ask("GET", "/maps/site/key-1/2").body == b"value"
        counters = [line for line in lines(node, "/counters/site?values=1") if "value" in line]
        assert counters == [{"counter": key, "value": 3} for key in keys], counters
        assert [line["key"] for line in lines(node, "/sets/site")] == keys[1:]
        assert [line["score"] for line in lines(node, "/sorted/site/key-2")] == [-3, -2, -1]
        assert len(lines(node, "/maps/site/key-3")) == 3
        assert len(lines(node, "/maps/site?values=1")) == 3 * len(keys)
        assert len(lines(node, "/maps/site?values=1&after=key-1&limit=2")) == 6
        assert lines(node, "/unlisted/site") == [{"count": 0}]

    nodes[1].stop()
    nodes[2].stop()
    for path in "/maps/site/{}/1", "/sorted/site/{}":
        failed = [response for key in keys if (response := nodes[0].ask("GET", path.format(key))).status != 200]
        assert failed and all(b" of keyspace site: " in response.body for response in failed), failed
    assert b" of keyspace site: " in nodes[0].ask("GET", "/maps/site?values=1").body
    response = nodes[0].ask("POST", "/kv/site", '{"key":{"base64":"/3g="},"value":""}')
    assert b"could not be checked" in response.body, response.body


if __name__ == "__main__":
    sys.exit(main(globals()))
