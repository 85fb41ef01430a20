"""The status of the sharded keyspaces."""
import dataclasses
from typing import Any, Literal

from . import _c
from ._c import ffi, lib
from ._runtime import Runtime

_STATES: dict[int, Literal["healthy", "under_replicated", "unavailable", "loading", "lost"]] = {
    lib.CAKE_SHARD_HEALTHY: "healthy", lib.CAKE_SHARD_UNDER_REPLICATED: "under_replicated",
    lib.CAKE_SHARD_UNAVAILABLE: "unavailable", lib.CAKE_SHARD_LOADING: "loading", lib.CAKE_SHARD_LOST: "lost"}
_PHASES: dict[int, Literal["stable", "copying", "joint", "erasing"]] = {
    lib.CAKE_SHARD_STABLE: "stable", lib.CAKE_SHARD_COPYING: "copying", lib.CAKE_SHARD_JOINT: "joint",
    lib.CAKE_SHARD_ERASING: "erasing"}


@dataclasses.dataclass(frozen=True)
class Shard:
    """A shard of a sharded keyspace.

    :param slots: The hash slots of the shard.
    :param state: ``"unavailable"`` if quorum requests fail, and ``"under_replicated"`` if they succeed with too few
        replicas. A ``"loading"`` shard serves no requests until a restore or a copy has filled it. A ``"lost"`` shard
        has no surviving replica, and serves no requests until a recovery confirms the loss.
    :param phase: The phase of the shard's move, or ``"stable"``.
    :param replicas: The IDs of the current replicas.
    :param missing: The IDs of the current replicas that are down or have lost their copies.
    :param incoming: The IDs of the nodes that are receiving a copy.
    :param former: The IDs of the nodes that will erase their copies.
    :param documents: The number of documents, or 0 if no replica has responded.
    :param size_bytes: The estimated size of the keys and values.
    :param copied_bytes: The part of that size that the incoming replicas have copied on average.
    """

    slots: range
    state: Literal["healthy", "under_replicated", "unavailable", "loading", "lost"]
    phase: Literal["stable", "copying", "joint", "erasing"]
    replicas: tuple[int, ...]
    missing: tuple[int, ...]
    incoming: tuple[int, ...]
    former: tuple[int, ...]
    documents: int
    size_bytes: int = 0
    copied_bytes: int = 0


@dataclasses.dataclass(frozen=True)
class ShardedKeyspace:
    """The status of a sharded keyspace.

    :param replicas: The number of replicas that each shard should have.
    :param documents: The number of documents in all shards.
    :param shards: The shards, by their numbers.
    :param size_bytes: The estimated size of the keys and values in all shards.
    :param data_centers: The number of replicas in each data center. It is empty if the keyspace has only one count.
    :param resizing: ``True`` if the replica counts have changed, and some shard does not have the new counts yet.
    :param deleted: ``True`` if the keyspace is deleted, and a node has yet to erase its copies. It lists no shards.
    """

    replicas: int
    documents: int
    shards: list[Shard]
    size_bytes: int = 0
    data_centers: dict[str, int] = dataclasses.field(default_factory=dict)
    resizing: bool = False
    deleted: bool = False


@dataclasses.dataclass(frozen=True)
class ShardHost:
    """A node's part of all sharded keyspaces.

    :param shards: The number of shards that list the node as a current, incoming or former replica.
    :param leaving: ``True`` if the node gives up its shards, because it is being removed or has been down for long.
    :param responded: ``False`` if the node is down or too old for shards. The remaining attributes are then 0.
    :param full: ``True`` if the node accepts no further shards, because its storage backend is full or failing.
    :param documents: The number of documents in the node's shards.
    :param capacity_bytes: The capacity of the node, or 0 if it is unknown.
    :param size_bytes: The estimated size of the keys and values in the node's shards.
    :param lacks_room: ``True`` if a shard lacks a replica, and would be copied to this node if its disk had room.
    :param failing_service: ``True`` if the node declines shards, because a shard service has failed to build a state.
    """

    shards: int
    leaving: bool
    responded: bool
    full: bool
    documents: int
    capacity_bytes: int
    size_bytes: int = 0
    lacks_room: bool = False
    failing_service: bool = False


@dataclasses.dataclass(frozen=True)
class Shards:
    """The status of all sharded keyspaces, which :meth:`Node.shards` returns.

    :param moves_pending: ``True`` if a move is running or is about to start.
    :param keyspaces: The sharded keyspaces, by their names.
    :param nodes: The nodes, by their IDs. The dictionary is empty if no keyspace is sharded.
    """

    moves_pending: bool
    keyspaces: dict[str, ShardedKeyspace]
    nodes: dict[int, ShardHost]


def _read_shard(c: Any) -> Shard:
    replicas, missing, incoming, former = (tuple(nodes.ids[0:nodes.count])
                                           for nodes in (c.replicas, c.missing, c.incoming, c.former))
    return Shard(range(c.first_slot, c.last_slot + 1), _STATES[c.state], _PHASES[c.phase], replicas, missing, incoming,
                 former, c.documents, c.bytes, c.copied_bytes)


def _read_keyspace(c: Any) -> ShardedKeyspace:
    data_centers = {_c.text(center.name): center.replicas for center in c.data_centers[0:c.data_center_count]}
    return ShardedKeyspace(c.replicas, c.documents, [_read_shard(shard) for shard in c.shards[0:c.shard_count]],
                           c.bytes, data_centers, c.is_resizing, c.is_deleted)


def read_shards(runtime: Runtime) -> Shards:
    out = ffi.new("cake_shards_t **")
    runtime.call("cluster_shards", runtime.node[0], out)
    try:
        keyspaces = {_c.text(c.name): _read_keyspace(c) for c in out[0].keyspaces[0:out[0].keyspace_count]}
        nodes = {c.node_id: ShardHost(c.shards, c.is_leaving, c.has_responded, c.is_full, c.documents, c.capacity_bytes,
                                      c.bytes, c.lacks_room, c.declined_keyspaces > 0)
                 for c in out[0].hosts[0:out[0].host_count]}
        return Shards(out[0].has_pending_moves, keyspaces, nodes)
    finally:
        lib.cake_shards_free(out[0])
