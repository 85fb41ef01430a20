"""Starts clusters with sharded Redis databases."""
from support.cluster import Cluster, Node
from support.consistent import REDIS
from support.servers import wait_for


def wait_for_spread(nodes: list[Node]) -> None:
    """Waits until each node has a shard with buckets, and no bucket has to move."""
    def is_spread(node: Node) -> bool:
        layout = node.ask("GET", "/cluster/shards").json()
        serving = sum(bool(shard["buckets"] and shard["leader"]) for shard in layout["shards"][1:])
        return serving == len(nodes) and not layout["misplaced_buckets"]
    wait_for("the shards", lambda: all(map(is_spread, nodes)))


def start_sharded(cluster: Cluster, count: int, databases: str = "0") -> list[Node]:
    """Returns nodes whose other databases are consistent. `databases` is a number, or * for all."""
    others = [] if databases == "*" else ["--redis-db=*=consistent"]
    nodes = cluster.of(count, *REDIS, f"--redis-db={databases}=consistent,sharded", *others)
    wait_for_spread(nodes)
    return nodes
