"""Tests `datacake convert` with collections that it reads in many parts."""
# ctest: no-asan no-tsan: the sanitizers keep freed memory, and convert_test.py runs the same code under them
import concurrent.futures
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main, refused, wait_for
from support.consistent import GROUP, REDIS, get_leader_id, start_together
from support.memory import MIB, measure
from support.redis_client import Client


def test_reading_all_keys_needs_less_memory_than_the_keys(cluster: Cluster) -> None:
    """The stream ends the conversion after the check of all keys, so that the caches of the store do not count."""
    node = cluster.add(*REDIS, "--redis-db", "0=consistent")
    client, elements = Client(node), [bytes(MIB // 16)] * 8
    for number in range(40):
        assert client("RPUSH", number, *elements) == 8 and client("RPUSH", "long", *elements) == 8 * (number + 1)
    client("XADD", "events", "*", "a", 1)
    result, growth = measure(node, lambda: node.run("convert", "0", "--to", "data"))
    refused(result, 5, '"events" is a stream')
    print(f"the peak has grown by {growth / MIB:.1f} MiB")
    assert growth < 25 * MIB


def test_a_new_leader_restarts_the_scans_without_harm(cluster: Cluster) -> None:
    """The transfer usually happens during the copy of the set. The change of the leader may also fail a command."""
    node, *_ = start_together(cluster, *REDIS, "--redis-db", "0=consistent")
    client = Client(node)
    assert client("MSET", *range(2000)) == b"OK" and client("SADD", "set", *range(20000)) == 20000
    successor = get_leader_id(node) % 3 + 1
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        command = pool.submit(node.run, "convert", "0", "--to", "data")
        wait_for("the copy of the set", lambda: command.done() or node.status()["store"]["live"] > 1500)
        node.run("groups", GROUP, f"--transfer={successor}")
    result = command.result()
    assert b"moved 1001 keys" in result.out if result.status == 0 else "differs" not in result.err, vars(result)


if __name__ == "__main__":
    sys.exit(main(globals()))
