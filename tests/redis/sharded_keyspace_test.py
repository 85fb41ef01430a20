"""Tests the tools that move Redis data, on a database whose keyspace is sharded."""
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, run
from support.redis_client import Client


def test_an_rdb_file_has_the_keys_of_all_shards(cluster):
    nodes = cluster.of(2, "--redis", "127.0.0.1:0", "--redis-db", "0=cache,keyspace=spread")
    assert nodes[0].run("keyspace", "create", "spread", "--shards", "8", "--replicas", "1").status == 0
    first, second = (Client(node) for node in nodes)
    for i in range(40):
        assert first("SET", f"string{i}", i, "EX", 1000) == b"OK" and second("RPUSH", f"list{i}", "a", i) == 2
    exported = run("export", "--format", "rdb", "--redis", f"127.0.0.1:{first.port}")
    assert exported.status == 0, exported.err
    assert first("FLUSHDB") == b"OK" and second("DBSIZE") == 0
    imported = run("import", "-", "--redis", f"127.0.0.1:{second.port}", stdin=exported.out)
    assert imported.status == 0, imported.err
    assert first("DBSIZE") == 80 and first("TTL", "string7") > 0 and first("LRANGE", "list9", 0, -1) == [b"a", b"9"]


def test_convert_accepts_a_sharded_keyspace(cluster):
    node = cluster.add()
    assert node.run("keyspace", "create", "spread", "--shards", "2", "--replicas", "1").status == 0
    node.stop()
    node.flags = ("--redis", "127.0.0.1:0", "--redis-db", "0=consistent,keyspace=spread")
    node.start()
    assert node.run("convert", "0", "--from", "data").status == 0
    assert Client(node)("SET", "key", "value") == b"OK"


sys.exit(main(globals()))
