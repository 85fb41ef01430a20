"""Blocking watches of keyspaces and of members."""
from typing import Self

from . import aio
from ._shard_events import ShardEvent
from ._values import Change, Duration, MemberEvent
from ._waiting import block
from .aio._watch import Events


class _Events[E]:
    """The methods that watches of keyspaces and of members have in common."""

    def __init__(self, watch: Events[E]) -> None:
        self._aio = watch

    def get(self, timeout: Duration | None = None) -> E:
        """Wait for the next event and return it.

        :param timeout: The maximum time to wait. Default: no limit.
        :raises TimedOutError: No event arrived in time.
        :raises ClosedError: The watch or its node is closed.
        """
        return block(self._aio.get(timeout))

    def close(self) -> None:
        """Stop the watch. All loops over the watch finish, including those in other threads and tasks."""
        self._aio.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> E:
        try:
            return block(self._aio.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class Watch[V](_Events[Change[V]]):
    """An iterator over the changes to a keyspace, in the order in which this node applies them.

    Get a watch from :meth:`Keyspace.watch`. Each event is a :class:`~datacake.Put`, :class:`~datacake.Delete`,
    :class:`~datacake.Changed` or :class:`~datacake.Reset`. Iteration finishes when the watch or its node is closed. As
    a context manager, the watch is closed on exit.

    At most 128 events are queued. A reader that lags further behind may receive only the latest change of each key.

    The attribute ``position`` is the watch position after the last event that was read, or the starting position if
    none was read. Pass it as ``since`` to :meth:`Keyspace.watch` on any node to resume from there.
    """

    _aio: aio.Watch[V]

    @property
    def position(self) -> bytes:
        """The watch position after the last event that was read, or the starting position if none was read.

        Pass it as ``since`` to :meth:`Keyspace.watch` on any node to resume from there.
        """
        return self._aio.position


class ShardWatch[V](_Events[ShardEvent[V]]):
    """An iterator over the events of single shards. Each event is a :class:`~datacake.ShardEvent`.

    Get a watch from :meth:`Keyspace.watch_shards`. Iteration finishes when the watch or its node is closed. As a
    context manager, the watch is closed on exit. At most 128 events are queued.
    """


class MemberWatch(_Events[MemberEvent]):
    """An iterator over the changes to the cluster's membership, in the order in which this node learns of them.

    Get a watch from :meth:`Node.watch_members`. Each event is a :class:`~datacake.MemberEvent`. The watch first reports
    ``"joined"`` for every member that is up, including this node. Iteration finishes when the watch or its node is
    closed. As a context manager, the watch is closed on exit.

    Once 128 events are unread, the watch queues only the latest event of each member.
    """

    _aio: aio.MemberWatch
