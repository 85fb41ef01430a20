"""Tests commands across shards on real processes: endless scripts, the loss of a shard, and the metrics."""
import binascii
import concurrent.futures
import itertools
import pathlib
import sys
import threading
from collections.abc import Callable

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main
from support.cluster import Cluster, Node
from support.consistent import REDIS
from support.redis_client import Client
from support.servers import wait_for
from support.sharded_database import wait_for_spread

PAY = "redis.call('DECR', KEYS[1]) return redis.call('INCR', ARGV[1])"


def get_bucket(key: str) -> int:
    return binascii.crc_hqx(key.encode(), 0) % 16384 // 16


class Shard:
    """A shard has its leader, two of its keys, and a client on that leader."""

    def __init__(self, node: Node) -> None:
        layout = node.ask("GET", "/cluster/shards").json()
        self.node, self.client = node, Client(node)
        self.number = next(shard["number"] for shard in layout["shards"][1:] if shard["leader"] == node.id)
        buckets = {bucket for first, last, owner in layout["databases"][0]["ranges"] if owner == self.number
                   for bucket in range(first, last + 1)}
        keys = (key for key in map(str, itertools.count()) if get_bucket(key) in buckets)
        self.key, self.other_key = itertools.islice(keys, 2)


def start_shards(cluster: Cluster, *flags: str) -> list[Shard]:
    """Returns a shard for each of three nodes. Their buckets stay where they are."""
    nodes = cluster.of(3, *REDIS, "--redis-db=0=consistent,sharded", *flags)
    wait_for_spread(nodes)
    assert nodes[0].run("shards", "--pause").status == 0
    wait_for("a leader on each node", lambda: all(
        {shard["leader"] for shard in node.ask("GET", "/cluster/shards").json()["shards"][1:]} == {1, 2, 3}
        for node in nodes))
    return [Shard(node) for node in nodes]


def start_command(client: Client, *words: object) -> None:
    client.send(*words)
    client.file.flush()


def test_an_endless_script_writes_nothing(cluster: Cluster) -> None:
    host, far, third = start_shards(cluster, "--redis-script-timeout-ms=500")
    for loop in "while true do end", "while true do redis.call('INCR', ARGV[1]) end":
        error = str(third.client("EVAL", f"redis.call('INCR', KEYS[1]) redis.call('INCR', ARGV[1]) {loop}",
                                 1, host.key, far.key))
        assert "nothing was written" in error and ("time limit" in error or "hash tag" in error), error
        assert third.client("MGET", host.key, far.key) == [None, None]
    assert third.client("EVAL", PAY, 1, host.key, far.key) == 1


def test_another_node_kills_a_script_while_other_shards_serve(cluster: Cluster) -> None:
    host, far, third = start_shards(cluster, "--redis-script-timeout-ms=600000")
    body = "redis.call('INCR', keys[1]) redis.call('INCR', args[1]) while true do end"
    library = f"#!lua name=library\nredis.register_function('spin', function(keys, args) {body} end)"
    assert far.client("FUNCTION", "LOAD", library) == b"library"
    for kind, words in ("SCRIPT", ("EVAL", f"local keys, args = KEYS, ARGV {body}")), ("FUNCTION", ("FCALL", "spin")):
        start_command(far.client, *words, 1, host.key, far.key)
        assert third.client("EVAL", PAY, 1, third.key, far.other_key) > 0

        def has_killed(kind: str = kind) -> bool:
            return bool(third.client(kind, "KILL") == b"OK")
        wait_for("the kill", has_killed)
        error = str(far.client.read())
        assert f"killed by user with {kind} KILL" in error, error
        assert far.client("MGET", host.key, far.key) == [None, None]


def test_a_script_fails_as_a_whole_if_a_shard_loses_its_majority(cluster: Cluster) -> None:
    """Each shard has one replica. Its node stops responding before the scripts start, and dies while they wait."""
    host, far, victim = start_shards(cluster, "--redis-replicas=1")
    victim.node.pause()
    start_command(host.client, "EVAL", f"redis.call('INCR', ARGV[2]) {PAY}", 1, host.key, victim.key, far.key)
    start_command(far.client, "EVAL", PAY, 1, victim.other_key, host.other_key)
    victim.node.kill()
    error = str(host.client.read())
    assert error.startswith(f"NOREPLICAS shard {victim.number} has no reachable majority"), error
    error = str(far.client.read())  # The node cannot know whether the host has run the script.
    assert error.startswith(("NOREPLICAS", "UNCERTAIN")) and f"shard {victim.number}" in error, error
    assert host.client("EVAL", PAY, 1, host.key, far.key) == 1 == host.client("INCR", host.other_key)
    victim.node.start()
    wait_for("the shard", lambda: host.client("MGET", victim.key, victim.other_key, host.key) == [None, None, b"-1"])


def test_a_script_without_declared_keys_needs_no_home_group(cluster: Cluster) -> None:
    shards = start_shards(cluster, "--redis-replicas=1")
    home = shards[0].node.ask("GET", "/cluster/shards").json()["shards"][0]["leader"]
    first, second = (shard for shard in shards if shard.node.id != home)
    cluster.nodes[home - 1].kill()
    wait_for("the script", lambda: first.client("EVAL", "return redis.call('MSET', ARGV[1], 1, ARGV[2], 2)", 0,
                                                first.key, second.key) == b"OK")
    assert second.client("MGET", first.key, second.key) == [b"1", b"2"]


def test_a_library_is_acknowledged_only_if_all_shards_have_it(cluster: Cluster) -> None:
    shards = start_shards(cluster, "--redis-replicas=1")
    home = shards[0].node.ask("GET", "/cluster/shards").json()["shards"][0]["leader"]
    client, victim = shards[home - 1].client, shards[home % 3]
    library = "#!lua name=library\nredis.register_function('f', function() return 7 end)"
    victim.node.kill()
    error = str(client("FUNCTION", "LOAD", library))
    assert error.startswith("UNCERTAIN") and f"shard {victim.number}" in error, error
    assert "already exists" in str(client("FUNCTION", "LOAD", library)) and len(client("SCRIPT", "LOAD", PAY)) == 40
    victim.node.start()
    wait_for("the library", lambda: client("FUNCTION", "LOAD", "REPLACE", library) == b"library")
    assert client("FCALL", "f", 1, victim.key) == 7


def get_metrics(node: Node, *names: str) -> list[float]:
    samples = dict(line.rsplit(" ", 1) for line in node.ask("GET", "/metrics").body.decode().splitlines())
    return [float(samples[f"datacake_shards_{name}"]) for name in names]


def wait_for_metric(node: Node, name: str, *loads: Callable[[], object]) -> None:
    """Repeats the loads concurrently until the metric is above 0."""
    has_ended = threading.Event()

    def repeat(load: Callable[[], object]) -> None:
        while not has_ended.is_set():
            reply = load()
            assert not isinstance(reply, RuntimeError), reply
    with concurrent.futures.ThreadPoolExecutor(len(loads)) as pool:
        futures = [pool.submit(repeat, load) for load in loads]
        try:
            wait_for(name, lambda: get_metrics(node, name) != [0])
        finally:
            has_ended.set()
    for future in futures:
        future.result()


def test_metrics_show_the_work_across_shards(cluster: Cluster) -> None:
    host, far, third = start_shards(cluster)
    counters = "transactions_total", "transaction_rounds_total"
    assert third.client("EVAL", PAY, 1, host.key, host.other_key) == 1 and third.client("DBSIZE") == 2
    assert get_metrics(third.node, *counters) == [0, 0]
    assert third.client("MSET", host.key, 0, far.key, 0) == b"OK" and third.client("EXISTS", host.key, far.key) == 2
    assert get_metrics(third.node, *counters) == [2, 0]
    assert third.client("EVAL", PAY, 1, host.key, far.key) == 1
    transactions, rounds = get_metrics(third.node, *counters)
    assert transactions == 3 and rounds >= 1 and get_metrics(host.node, *counters) == [0, 0]

    payments = (lambda: host.client("EVAL", PAY, 1, host.key, far.key),
                lambda: far.client("EVAL", PAY, 1, far.key, host.key))
    wait_for_metric(host.node, "transaction_retries_total", *payments)
    wait_for_metric(host.node, "reserved_keys", *payments)
    assert host.client("SETRANGE", host.other_key, 4 << 20, "x") > 0
    wait_for_metric(far.node, "staged_keys", lambda: host.client("COPY", host.other_key, far.other_key, "REPLACE"))
    wait_for("idle shards", lambda: all(get_metrics(node, "reserved_keys", "staged_keys") == [0, 0]
                                        for node in cluster.nodes))


if __name__ == "__main__":
    sys.exit(main(globals()))
