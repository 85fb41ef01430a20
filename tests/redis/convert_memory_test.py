"""Tests that `datacake convert` reads collections with large elements in small parts."""
# ctest: no-asan no-tsan: the sanitizers keep freed memory, and convert_test.py runs the same code under them
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main, refused
from support.consistent import REDIS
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


if __name__ == "__main__":
    sys.exit(main(globals()))
