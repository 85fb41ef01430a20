"""A node's view of its cluster: the members, their metadata, selectors and membership watches."""
import collections
import contextlib
import itertools
import operator
import weakref
from typing import Any, Literal

from .. import _c, errors
from .._c import Letter, ffi, lib
from .._runtime import Runtime
from .._values import Level, Member, MemberEvent
from ._watch import Events, Feed

_NAME_MAX = 63
_VALUE_MAX = 16 * 1024
_QUEUED_MAX = 128  # Beyond this number of unread events, a watch keeps only the latest event of each member.
_KINDS: tuple[Literal["joined", "updated", "left"], ...] = ("joined", "updated", "left")


def node_id(id: int) -> int:
    """Return ``id`` if it is a valid node ID."""
    if not 1 <= operator.index(id) <= 65535:
        raise errors.InvalidError(f"the node ID must be from 1 to 65535, not {id}")
    return operator.index(id)


def _metadata_name(name: str) -> bytes:
    data = _c.name(name)
    if len(data) > _NAME_MAX:
        raise errors.InvalidError(f"a metadata name can have at most {_NAME_MAX} bytes, but {name!r} has {len(data)}")
    return data


def _read_member(member: Any) -> Member:
    return Member(member.node_id, _c.text(member.address), _c.text(member.data_center),
                  _c.text(lib.cake_status_name(member.status)), _c.text(member.version), member.generation,
                  member.is_degraded)


class Cluster:
    """Implements the methods of Node that have the same names. Each method briefly blocks the calling thread."""

    def __init__(self, runtime: Runtime, id: int, data_center: str) -> None:
        self._runtime, self._id, self._data_center = runtime, id, data_center
        self._rotations = {level: itertools.count() for level in Level}

    def members(self) -> list[Member]:
        members, count = ffi.new("cake_member_t **"), ffi.new("size_t *")
        self._runtime.call("node_members", self._runtime.node[0], members, count)
        try:
            return [_read_member(member) for member in members[0][0:count[0]]]
        finally:
            lib.cake_members_free(members[0])

    def publish(self, name: str, value: bytes) -> None:
        if len(value) > _VALUE_MAX:
            raise errors.TooBigError(f"a metadata value can have at most {_VALUE_MAX} bytes, not {len(value)}")
        try:
            self._set_metadata(name, value, len(value))
        except errors.StorageError:  # The library reports a full table with the code for a full disk.
            raise errors.TooBigError(f"cannot publish {name!r}: a node can publish at most 256 names") from None

    def unpublish(self, name: str) -> None:
        with contextlib.suppress(errors.NotFoundError):
            self._set_metadata(name, ffi.NULL, 0)

    def published(self, name: str) -> dict[int, bytes]:
        runtime, encoded, values = self._runtime, _metadata_name(name), {}
        buffer, length = ffi.new("char[]", _VALUE_MAX), ffi.new("size_t *")
        for member in self.members():
            if member.status in ("alive", "suspect"):
                length[0] = _VALUE_MAX
                with contextlib.suppress(errors.NotFoundError):
                    runtime.call("node_published", runtime.node[0], member.id, encoded, buffer, length,
                                 about=f"the metadata name {name!r}")
                    values[member.id] = ffi.buffer(buffer, length[0])[:]
        return values

    def select(self, level: Level, among: set[int] | None) -> list[int]:
        if not isinstance(level, Level):
            raise TypeError(f"level must be a datacake.Level, not {type(level).__name__}")
        members = self._candidates(among)
        data_centers = {name: ffi.new("char[]", _c.encode(name))
                        for name in (self._data_center, *(member.data_center for member in members))}
        candidates = ffi.new("cake_candidate_t[]", [
            (member.id, getattr(lib, f"CAKE_{member.status.upper()}"), member.degraded,
             data_centers[member.data_center]) for member in members])
        chosen = ffi.new("uint16_t[]", len(members))
        selection = ffi.new("cake_selection_t *", {
            "local_id": self._id, "local_data_center": data_centers[self._data_center], "candidates": candidates,
            "count": len(members), "level": level.value, "rotation": next(self._rotations[level]), "nodes": chosen})
        if err := lib.cake_select_data_center_aware(selection, ffi.NULL):
            counted = "other nodes" if level in (Level.ONE, Level.TWO, Level.THREE) else "nodes"
            _c.check(err, f"too few {counted} are up for level {level.name}: {selection.live} of the required "
                          f"{selection.required}")
        return list(chosen[0:selection.node_count])

    def _candidates(self, among: set[int] | None) -> list[Member]:
        """Return the other nodes that a level counts. An unknown ID counts as dead, so that a quorum cannot shrink."""
        known = {member.id: member for member in self.members()}
        if among is None:
            among = {id for id, member in known.items() if member.status != "left"}
        return [known.get(id) or Member(id, "", self._data_center, "dead", "") for id in sorted(among - {self._id})]

    def _set_metadata(self, name: str, value: Any, length: int) -> None:
        self._runtime.call("node_publish", self._runtime.node[0], _metadata_name(name), value, length,
                           about=f"the metadata name {name!r}")


class _MemberFeed(Feed):
    """Queues membership events. Gossip cannot wait for a reader, so a full queue merges the events of each member.

    The queue has no lock, because a signal handler may close the node while its thread is reading. Each operation on
    the ordered dictionary is atomic, and only the node's thread inserts.
    """

    def __init__(self, runtime: Runtime) -> None:
        # An event that may be replaced has the node ID as its key. All other events have unique negative keys.
        self.events: collections.OrderedDict[int, Letter] = collections.OrderedDict()
        self._unique_keys = itertools.count(-1, -1)
        super().__init__(runtime)

    def receive(self, letter: Letter) -> None:
        if letter.err:
            self.letters.append(letter)
        elif len(self.events) < _QUEUED_MAX:
            self.events[next(self._unique_keys)] = letter
        else:
            replaced = self.events.pop(letter.number, None)
            if replaced and (replaced.kind, letter.kind) == (lib.CAKE_MEMBER_JOINED, lib.CAKE_MEMBER_UPDATED):
                letter = letter._replace(kind=lib.CAKE_MEMBER_JOINED)
            self.events[letter.number] = letter
        self.wake()

    def has_events(self) -> bool:
        return bool(self.events or self.letters)


class MemberWatch(Events[MemberEvent]):
    """An iterator over the changes to the cluster's membership, in the order in which this node learns of them.

    Get a watch from :meth:`Node.watch_members`. Each event is a :class:`~datacake.MemberEvent`. The watch first reports
    ``"joined"`` for every member that is up, including this node. Iteration finishes when the watch or its node is
    closed. As a context manager, the watch is closed on exit.

    Once 128 events are unread, the watch queues only the latest event of each member.
    """

    _feed: _MemberFeed

    def __init__(self, runtime: Runtime) -> None:
        self._feed = feed = _MemberFeed(runtime)
        self._joined: set[int] = set()
        weakref.finalize(self, feed.stop).atexit = False
        runtime.call("node_watch", runtime.node[0], lib.on_member, feed.c, ffi.addressof(feed.c, "watch"))

    def _take(self) -> MemberEvent | None:
        while True:
            try:
                _, letter = self._feed.events.popitem(last=False)
            except KeyError:
                if self._feed.letters:
                    self._feed.letters[0].checked()
                return None
            if letter.kind == lib.CAKE_MEMBER_JOINED:
                self._joined.add(letter.number)
            elif letter.number not in self._joined:
                continue  # A later event has replaced the "joined" event of this member.
            elif letter.kind == lib.CAKE_MEMBER_LEFT:
                self._joined.discard(letter.number)
            return MemberEvent(_KINDS[letter.kind], _read_member(ffi.from_buffer("cake_member_t *", letter.value)))
