"""Tests that an export is complete, or fails."""
import json
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, wait_for
from support.diagnosis import MEMORY
from support.rescue import succeed


def exported(node, *words):
    result = node.run("export", *words)
    assert result.status == 0, result.err
    lines = [json.loads(line) for line in result.out.splitlines()]
    return [{name: value for name, value in line.items() if name != "timestamp"} for line in lines]


def test_an_export_reads_a_quorum_unless_told_otherwise(cluster):
    first, second, third = cluster.of(3, *MEMORY)
    succeed(first, "keyspace", "create", "sharded", "--shards", "2")
    expected = [{"key": "a", "value": "1"}]
    for keyspace in "plain", "sharded":
        assert first.put(keyspace, "a", b"1", "all").status == 200
        assert exported(third, keyspace, "--prefix", "a") == expected
    assert first.ask("GET", "/kv/plain?consistency=all").status == 400

    second.stop()
    third.stop()
    wait_for("the failures", lambda: first.ask("GET", "/maps/plain?consistency=quorum").status == 503)
    for keyspace, cause in ("plain", "a majority of the replicas is down"), ("sharded", "requires 2 replicas"):
        result = first.run("export", keyspace)
        assert result.status != 0 and cause in result.err and result.out == b"", result.err
        assert exported(first, keyspace, "--consistency", "none") == expected


if __name__ == "__main__":
    sys.exit(main(globals()))
