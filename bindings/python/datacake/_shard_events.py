"""The values of the calls on single shards."""
import dataclasses
from typing import Literal

from ._values import Change

ShardEventKind = Literal["change", "reset", "gained", "caught_up", "progress", "lost"]


@dataclasses.dataclass(frozen=True)
class ShardEvent[V]:
    """An event of a :class:`ShardWatch`.

    :param kind: ``"change"`` if a document has changed. ``"gained"`` if the node has a new shard, whose documents
        follow. ``"caught_up"`` if the watch has reported the documents of the shard. ``"reset"`` if you must discard
        your state of the shard, whose documents follow again. ``"lost"`` if you must discard the state and the position
        of the shard. ``"progress"`` if only the position has changed.
    :param shard: The number of the shard.
    :param position: The position of the shard after the event. It is empty for ``"lost"``.
    :param change: A :class:`Put`, :class:`Delete` or :class:`Changed` if the kind is ``"change"``, or else ``None``.
    """

    kind: ShardEventKind
    shard: int
    position: bytes
    change: Change[V] | None


@dataclasses.dataclass(frozen=True)
class ShardRoute:
    """The nodes that have a shard, as this node knows them.

    :param local: ``True`` if this node has the shard. Its ID then comes first in ``live``.
    :param live: The IDs of the nodes that have the shard and are up.
    :param down: The IDs of the nodes that have the shard and are down.
    """

    local: bool
    live: tuple[int, ...]
    down: tuple[int, ...]
