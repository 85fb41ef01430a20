"""Watches, which deliver the changes to a keyspace no faster than the reader consumes them."""
import abc
import collections
import weakref
from collections.abc import Iterable
from typing import Literal, Self

from .. import _c, errors
from .._c import Letter, ffi, lib
from .._runtime import Runtime, through
from .._shard_events import ShardEvent, ShardEventKind
from .._values import Change, Changed, Codec, Delete, Duration, Put, Reset
from .._waiting import Deadline, Deliver, delivery

_CREDIT = 128  # changes that may wait for the reader
_KINDS: tuple[Literal["counter", "map", "set", "sorted_set"], ...] = ("counter", "map", "set", "sorted_set")
_EVENTS: tuple[ShardEventKind, ...] = ("change", "reset", "gained", "caught_up", "progress", "lost")


class Feed:
    """The part of a watch that the node keeps alive for as long as C may use it."""

    def __init__(self, runtime: Runtime) -> None:
        self.runtime, self.gate, self.route = runtime, runtime.inner_gate(), runtime.new_route()
        self.c = ffi.gc(ffi.new("feed_t *"), lambda feed: lib.letter_free(feed.last))
        self.c.last = _c.allocated(lib.letter_new(runtime.mailbox, self.route))
        self.letters: collections.deque[Letter] = collections.deque()
        self.readers: set[Deliver] = set()
        self.used = 0  # The reader has used this much credit since the last grant.
        runtime.routes[self.route] = self.receive

    def receive(self, letter: Letter) -> None:
        self.letters.append(letter)
        self.wake()

    def has_events(self) -> bool:
        return bool(self.letters)

    def wake(self) -> None:
        for reader in self.readers.copy():
            reader(None)

    async def wait(self, timeout: float) -> None:
        """Takes nothing, so a reader that is canceled loses nothing."""
        mine: list[Deliver] = []

        def order(deliver: Deliver) -> None:
            mine.append(deliver)
            self.readers.add(deliver)
            if self.has_events() or self.gate.is_shut:
                deliver(None)

        try:
            await delivery(order, timeout)
        finally:
            self.readers.difference_update(mine)

    def take(self) -> Letter | None:
        """Return the next letter of a keyspace, or None if no letter is queued."""
        if self.used >= _CREDIT // 2:
            used, self.used = self.used, 0
            through(self.gate, "watch_grant", self.c.watch, used)  # fails only once it is closed
        try:
            letter = self.letters.popleft()
        except IndexError:
            return None
        if letter.err:
            self.receive(letter)  # it stays failed
        return letter.checked()

    def position(self) -> bytes:
        position = ffi.new("cake_position_t *")
        try:
            _c.check(through(self.gate, "watch_position", self.c.watch, position))
            return _c.copied(position)
        finally:
            lib.cake_position_free(position)

    def stop(self) -> None:
        if lib.gate_shut(self.gate) and through(self.runtime.gate, "watch_stop", self.c.watch) == 0:
            del self.runtime.routes[self.route]
        self.wake()


class Events[E](abc.ABC):
    """The methods that watches of keyspaces and of members have in common."""

    _feed: Feed

    async def get(self, timeout: Duration | None = None) -> E:
        """Wait for the next event and return it.

        :param timeout: The maximum time to wait. Default: no limit.
        :raises TimedOutError: No event arrived in time.
        :raises ClosedError: The watch or its node is closed.
        """
        feed, deadline = self._feed, Deadline(timeout)
        while not feed.gate.is_shut:
            feed.runtime.check_may_wait()
            if change := self._take():
                return change
            if not deadline.left:
                raise errors.TimedOutError("no change arrived before the timeout")
            await feed.wait(deadline.left)
        raise errors.ClosedError("the watch is closed")

    def close(self) -> None:
        """Stop the watch. All loops over the watch finish, including those in other threads and tasks."""
        self._feed.stop()

    @abc.abstractmethod
    def _take(self) -> E | None:
        """Return the next event, or None if no event is queued."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> E:
        try:
            return await self.get()
        except errors.ClosedError:
            raise StopAsyncIteration from None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()


class Watch[V](Events[Change[V]]):
    """An iterator over the changes to a keyspace, in the order in which this node applies them.

    Get a watch from :meth:`Keyspace.watch`. Each event is a :class:`~datacake.Put`, :class:`~datacake.Delete`,
    :class:`~datacake.Changed` or :class:`~datacake.Reset`. Iteration finishes when the watch or its node is closed. As
    a context manager, the watch is closed on exit.

    At most 128 events are queued. A reader that lags further behind may receive only the latest change of each key.

    The attribute ``position`` is the watch position after the last event that was read, or the starting position if
    none was read. Pass it as ``since`` to :meth:`Keyspace.watch` on any node to resume from there.
    """

    def __init__(self, runtime: Runtime, keyspace: bytes, codec: Codec[V], since: bytes | None, existing: bool) -> None:
        if not isinstance(since, bytes | None):
            raise TypeError(f"a watch position must be bytes, not {type(since).__name__}")
        only_new = since is None and not existing
        self.position = position = since or b""  # empty: before all that is there
        self._codec = codec
        self._feed = feed = Feed(runtime)
        weakref.finalize(self, feed.stop).atexit = False
        name = ffi.new("char[]", keyspace)
        options = _c.sized("cake_watch_options_t", keyspace=name, position=_c.borrowed(position), credit=_CREDIT,
                           only_new=only_new)
        runtime.call("store_watch_from", runtime.store, options, lib.on_change, feed.c, ffi.addressof(feed.c, "watch"))
        if only_new:
            self.position = feed.position()

    def _take(self) -> Change[V] | None:
        while (letter := self._feed.take()) is not None:
            self._feed.used += letter.kind != lib.CHANGE_RESET
            self.position = letter.note
            if letter.kind != lib.CHANGE_SILENT:
                return _change(letter, self._codec)
        return None


class ShardWatch[V](Events[ShardEvent[V]]):
    """An iterator over the events of single shards. Each event is a :class:`~datacake.ShardEvent`.

    Get a watch from :meth:`Keyspace.watch_shards`. Iteration finishes when the watch or its node is closed. As a
    context manager, the watch is closed on exit. At most 128 events are queued.
    """

    def __init__(self, runtime: Runtime, keyspace: bytes, codec: Codec[V], since: Iterable[bytes] | None,
                 existing: bool, local: bool) -> None:
        positions = list(since or ())
        if not all(isinstance(position, bytes) for position in positions):
            raise TypeError("since must be an iterable of positions, each of which is bytes")
        self._codec = codec
        self._feed = feed = Feed(runtime)
        weakref.finalize(self, feed.stop).atexit = False
        name, slices = ffi.new("char[]", keyspace), ffi.new("cake_slice_t[]", list(map(_c.borrowed, positions)))
        options = _c.sized("cake_shard_watch_options_t", keyspace=name, positions=slices, position_count=len(positions),
                           credit=_CREDIT, only_local=local, only_new=since is None and not existing)
        runtime.call("store_watch_shards", runtime.store, options, lib.on_shard_event, feed.c,
                     ffi.addressof(feed.c, "watch"))

    def _take(self) -> ShardEvent[V] | None:
        while (letter := self._feed.take()) is not None:
            self._feed.used += 1
            shard, index = divmod(letter.number, lib.SHARD_EVENT_KINDS)
            if letter.kind != lib.CHANGE_SILENT:
                kind = _EVENTS[index]
                return ShardEvent(kind, shard, letter.note, _change(letter, self._codec) if kind == "change" else None)
        return None


def _change[V](letter: Letter, codec: Codec[V]) -> Change[V]:
    key = _c.decode(letter.key)
    if letter.kind == lib.CHANGE_PUT:
        return Put(key, codec.loads(letter.value), letter.version, letter.expires)
    if letter.kind in (lib.CHANGE_DELETE, lib.CHANGE_EXPIRED):
        return Delete(key, letter.kind == lib.CHANGE_EXPIRED)
    if letter.kind == lib.CHANGE_RESET:
        return Reset()
    return Changed(_KINDS[letter.kind], key, _c.decode(letter.value) or None)
