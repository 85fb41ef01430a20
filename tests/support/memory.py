"""Measures the peak memory of a node during one request."""
import pathlib
from collections.abc import Callable

from support.cluster import Cluster, Node
from support.servers import memory_bytes

MIB = 2**20
RATIO = 10
ALLOWANCE = 8 * MIB  # The first large request touches code, thread stacks and buffers that later requests reuse.


def start_node(cluster: Cluster) -> Node:
    """Each measurement needs a new node, because the allocator keeps the pages that earlier requests have freed."""
    node = cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=consistent,keyspace=db")
    assert node.ask("PUT", "/consistent/db/first", b"").status == 200
    return node


def measure[Result](node: Node, request: Callable[[], Result]) -> tuple[Result, int]:
    """Returns the result of the request, and the number of bytes by which the resident size has grown at its peak."""
    assert node.process
    pid = node.process.pid
    pathlib.Path(f"/proc/{pid}/clear_refs").write_text("5")  # The peak starts again from the current size.
    before = memory_bytes(pid, "VmHWM")
    result = request()
    return result, memory_bytes(pid, "VmHWM") - before


def check_growth(name: str, growth: int, size: int, extra: int = 0) -> None:
    """Checks the growth for an input of this size. The node may use `extra` bytes beyond the usual bound."""
    print(f"{name:36} {size / MIB:6.2f} MiB, peak {growth / MIB:6.1f} MiB, ratio {growth / size:6.1f}", flush=True)
    assert growth <= RATIO * size + ALLOWANCE + extra, (growth, size, extra)
