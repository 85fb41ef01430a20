"""Tests that the restore of a part destroys no live data when the cluster cannot hold the keys."""
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main
from support.cluster import wait_for_all
from support.consistent import REDIS
from support.redis_client import Client

FUTURE_MS = 4_000_000_000_000


def succeed(result):
    assert result.status == 0, result.err
    return result.out.decode()


def start(cluster, *flags):
    node = cluster.add(*flags, "--drain-s", "0")
    wait_for_all([node])
    return node


def test_a_large_collection_is_restored_whole_or_not_at_all(cluster: Cluster) -> None:
    node = start(cluster, *REDIS, "--redis-db", "0=consistent", "--max-value-mib", "1")
    client, backup = Client(node), cluster.dir / "backup"
    assert client("RPUSH", "jobs", *(bytes([number]) * (512 << 10) for number in range(8))) == 8
    assert client("PEXPIREAT", "jobs", FUTURE_MS) == 1
    succeed(node.run("backup", backup))
    assert client("RPUSH", "jobs", "newer") == 9 and client("PERSIST", "jobs") == 1
    restore = "restore", backup, "--db", "0"

    succeed(node.run("config", "set", "maxmemory", "6mb"))
    refusal = node.run(*restore, "--replace", "--confirm")
    assert refusal.status == 2 and "free below maxmemory" in refusal.err and "nothing was changed" in refusal.err
    failure = node.run(*restore, "--replace", "--ignore-maxmemory")
    assert failure.status == 5 and "out of memory" in failure.err and "incomplete:" not in failure.err
    assert client("KEYS", "*") == [b"jobs"] and client("LLEN", "jobs") == 9

    succeed(node.run("config", "unset", "maxmemory"))
    for flags in ["--replace"], []:
        assert "restored 1 keys" in succeed(node.run(*restore, *flags))
        assert client("KEYS", "*") == [b"jobs"] and client("LLEN", "jobs") == 8
        assert client("PEXPIRETIME", "jobs") == FUTURE_MS and client("DEL", "jobs") == 1

    succeed(node.run("config", "set", "maxmemory-policy", "allkeys-lru"))
    succeed(node.run("config", "set", "maxmemory", "3mb"))
    failure = node.run(*restore, "--ignore-maxmemory")
    assert failure.status == 5 and "evicted" in failure.err and client("KEYS", "*") == [], failure.err


def test_a_collection_with_too_large_a_value_is_not_cleared(cluster: Cluster) -> None:
    node, backup = start(cluster), cluster.dir / "backup"
    assert node.ask("PUT", "/maps/shop/cart/item", b"x" * (2 << 20)).status == 200
    succeed(node.run("backup", backup))
    assert node.ask("PUT", "/maps/shop/cart/item", b"newer").status == 200
    succeed(node.run("config", "set", "max-value-mib", "1"))
    result = node.run("restore", backup, "--keyspace", "shop", "--replace")
    assert result.status == 5 and "accepts at most 1048576" in result.err and "nothing was changed" in result.err
    assert node.ask("GET", "/maps/shop/cart/item").body == b"newer"


if __name__ == "__main__":
    sys.exit(main(globals()))
