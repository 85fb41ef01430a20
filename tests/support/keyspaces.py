"""Creates sharded keyspaces, and recognizes the end of their moves."""
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from support.cluster import Result


def create_sharded(run: Callable[..., Result], name: str, shards: int, replicas: int) -> None:
    """`run` runs a command against a node."""
    result = run("keyspace", "create", name, f"--shards={shards}", f"--replicas={replicas}")
    assert result.status == 0, result.err


def is_settled(layout: Mapping[str, Any], node_ids: Iterable[int]) -> bool:
    """Returns whether exactly these nodes hold shards, and no move is pending. `layout` is from GET /cluster/shards."""
    store = layout.get("store")
    return bool(store and not store["moves_pending"]
                and {node["id"] for node in store["nodes"] if node["shards"]} == set(node_ids))
