"""Keyspaces, and the counters and collections that they contain."""
import abc
import contextlib
import functools
import struct
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Any, NamedTuple, overload

from .. import _c, errors
from .._c import Letter, ffi, lib
from .._runtime import Runtime
from .._shard_events import ShardRoute
from .._shard_service import JSON, call_service
from .._values import BYTES, Codec, Duration, Entry, Level
from .._waiting import briefly, is_blocking
from ._watch import ShardWatch, Watch

_PAGE_ROWS, _PAGE_BYTES = 1024, 4 << 20
_KEY_MAX = 511
_OF_TYPES = b"\xff"  # begins the keys of counters, maps and sets, and no UTF-8


class _Edit(NamedTuple):
    key: bytes
    value: bytes | None
    ttl_ms: int
    if_version: int | None

    def to_c(self) -> dict[str, Any]:
        value = self.value or b""
        return {"key": _c.borrowed(self.key), "value": ffi.from_buffer(value), "len": len(value),
                "is_delete": self.value is None, "ttl_ms": self.ttl_ms,
                "has_condition": self.if_version is not None, "expected": self.if_version or 0}


class Batch[V]:
    """A group of puts and deletes that are written atomically when the ``with`` block exits.

    Get a batch from the ``batch`` method of a keyspace, map or sorted set. ``batch[key] = value`` and ``del
    batch[key]`` are short forms of :meth:`put` and :meth:`delete`.
    """

    def __init__(self, codec: Codec[V], key: Callable[[str], bytes]) -> None:
        self._codec, self._key = codec, key
        self._edits: list[_Edit] = []
        self._is_over = False

    def put(self, key: str, value: V, *, ttl: Duration | None = None, if_version: int | None = None) -> None:
        """Add a put to the batch.

        :param ttl: The time after which the value expires. Default: no expiry.
        :param if_version: The version that the key must have on this node, or 0 if the key must not exist. If the
            condition is not met, the whole batch fails with :exc:`~datacake.ConflictError`.
        """
        self._add(_Edit(self._key(key), _c.dump(self._codec, value), _c.milliseconds(ttl), if_version))

    def delete(self, key: str, *, if_version: int | None = None) -> None:
        """Add a delete to the batch.

        :param if_version: The version that the key must have on this node. If the condition is not met, the whole batch
            fails with :exc:`~datacake.ConflictError`.
        """
        self._add(_Edit(self._key(key), None, 0, if_version))

    __setitem__ = put
    __delitem__ = delete

    def _add(self, edit: _Edit) -> None:
        if self._is_over:
            raise errors.InvalidError("cannot add to a batch after its with block has exited")
        self._edits.append(edit)


class Collection[V](abc.ABC):
    """The methods that keyspaces, maps and sorted sets share. Reads use this node's copy."""

    _family: str  # cake_FAMILY_write_async and so on differ only in their first two arguments

    def __init__(self, runtime: Runtime, name: str, codec: Codec[V], level: Level) -> None:
        self.name, self.level = name, Level(level)
        self._runtime, self._codec = runtime, codec

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name!r}>"

    @abc.abstractmethod
    async def _target(self) -> tuple[Any, bytes]: ...

    @abc.abstractmethod
    async def _read(self, key: _c.Key) -> Letter: ...

    @abc.abstractmethod
    def _rows(self, prefix: bytes, keys_only: bool) -> AsyncIterator[Letter]: ...

    @abc.abstractmethod
    async def count(self) -> int:
        """Return the number of keys in this node's copy. The method may have to scan all keys."""

    @abc.abstractmethod
    async def clear(self, *, level: Level | None = None) -> None:
        """Delete all contents with a single write, including keys that so far exist only on other nodes.

        For a keyspace, the contents include its counters and collections.

        :param level: The consistency level. Default: the level of the keyspace.
        """

    async def entry(self, key: str) -> Entry[V] | None:
        """Return the value of ``key`` with its version and expiry time, or ``None`` if this node does not have it."""
        try:
            letter = await self._read(self._key(key))
        except errors.NotFoundError:
            return None
        return letter.entry(key, self._codec)

    @overload
    async def get(self, key: str) -> V | None: ...
    @overload
    async def get[T](self, key: str, default: T) -> V | T: ...
    async def get(self, key: str, default: Any = None) -> Any:
        """Return the value of ``key``, or ``default`` if this node does not have the key."""
        return entry.value if (entry := await self.entry(key)) else default

    async def contains(self, key: str) -> bool:
        """Return whether this node has ``key``."""
        try:
            await self._read(self._key(key))
        except errors.NotFoundError:
            return False
        return True

    async def put(self, key: str, value: V, *, ttl: Duration | None = None, if_version: int | None = None,
                  level: Level | None = None) -> int:
        """Write a value and return its new version.

        :param ttl: The time after which the value expires. Default: no expiry.
        :param if_version: The version that the key must have, or 0 if the key must not exist. Only this node's copy is
            checked, so conditional writes on two nodes can both succeed. Default: no condition.
        :param level: The consistency level. Default: the level of the keyspace.
        :raises ConflictError: The key does not have the version ``if_version``.
        :raises NotEnoughNodesError: Too few replicas are up. Nothing was written.
        :raises LevelNotReachedError: Too few replicas responded in time. The write continues to replicate.
        """
        batch = self._batch()
        batch.put(key, value, ttl=ttl, if_version=if_version)
        return await self._write(batch, level)

    async def delete(self, key: str, *, if_version: int | None = None, level: Level | None = None) -> None:
        """Delete ``key``. The delete is replicated even if this node does not have the key, because other nodes may.

        :param if_version: The version that the key must have on this node. Default: no condition.
        :param level: The consistency level. Default: the level of the keyspace.
        :raises ConflictError: The key does not have the version ``if_version``.
        """
        batch = self._batch()
        batch.delete(key, if_version=if_version)
        await self._write(batch, level)

    async def update(self, values: Mapping[str, V] | Iterable[tuple[str, V]]) -> None:
        """Write a mapping or ``(key, value)`` pairs in one batch: either all values are written, or none."""
        batch = self._batch()
        for key, value in dict(values).items():
            batch.put(key, value)
        await self._write(batch, None)

    @contextlib.asynccontextmanager
    async def batch(self, *, level: Level | None = None, may_split: bool = False) -> AsyncIterator[Batch[V]]:
        """Return a context manager that collects changes in a :class:`~datacake.Batch`.

        The changes are written atomically when the block exits. If the block raises an exception, nothing is written.

        :param level: The consistency level. Default: the level of the keyspace.
        :param may_split: In a sharded keyspace, the keys of a batch must be in one hash slot. With ``may_split``, a
            batch without conditions may have any keys, but is atomic only within each slot.
        """
        yield (batch := self._batch())
        await self._write(batch, level, may_split)

    async def expire(self, key: str, ttl: Duration | None, *, level: Level | None = None) -> None:
        """Set or remove the TTL of ``key``, without changing its value or version.

        :param ttl: The time from now after which the value expires, or ``None`` to remove the TTL.
        :param level: The consistency level. Default: the level of the keyspace.
        :raises NotFoundError: This node does not have the key.
        """
        await self._runtime.ask(f"{self._family}_expire", *await self._target(), self._key(key), _c.milliseconds(ttl),
                                self._options(level))

    async def scan(self, prefix: str = "") -> AsyncIterator[Entry[V]]:
        """Iterate over the entries whose keys start with ``prefix``, in key order.

        A keyspace is read page by page, so the iteration may include writes that are made while it runs. A collection
        is read completely before the first entry is returned.
        """
        async for row in self._rows(_c.encode(prefix), keys_only=False):
            yield row.entry(_c.decode(row.key), self._codec)

    async def keys(self, prefix: str = "") -> AsyncIterator[str]:
        """Iterate over the keys that start with ``prefix``, in the same order as :meth:`scan`."""
        async for row in self._rows(_c.encode(prefix), keys_only=True):
            yield _c.decode(row.key)

    def __aiter__(self) -> AsyncIterator[str]:
        return self.keys()

    def _key(self, key: str) -> _c.Key:
        return _c.key(key)

    def _batch(self) -> Batch[V]:
        return Batch(self._codec, self._key)

    def _options(self, level: Level | None) -> Any:
        return _c.sized("cake_write_options_t", level=Level(self.level if level is None else level).value)

    async def _write(self, batch: Batch[V], level: Level | None, may_split: bool = False) -> int:
        batch._is_over = True
        if not batch._edits:
            return 0
        edits = ffi.new("cake_edit_t[]", [edit.to_c() for edit in batch._edits])
        target, options = await self._target(), self._options(level)
        options.may_split = may_split
        return (await self._runtime.ask(f"{self._family}_write", *target, edits, len(edits), options)).version

    async def _first(self, keys_only: bool) -> Letter | None:
        """Read only the first row, or return ``None`` if there are no rows."""
        rows = await briefly(functools.partial(self._page, await self._target(), b"", b"", keys_only, 1))
        return rows[0] if rows else None

    def _page(self, target: tuple[Any, bytes], prefix: bytes, after: bytes, keys_only: bool,
              limit: int, shards: Any = None) -> list[Letter]:
        scan = ffi.new("cake_scan_t *", {"prefix": _c.borrowed(prefix), "after": _c.borrowed(after), "limit": limit,
                                         "keys_only": keys_only})
        return self._scan(target, scan, shards, limit and _PAGE_BYTES)

    def _scan(self, target: tuple[Any, bytes], scan: Any, shards: Any, max_bytes: int) -> list[Letter]:
        return self._runtime.rows(f"{self._family}_scan", *target, scan, lib.on_row, max_bytes=max_bytes)


class Keyspace[V](Collection[V]):
    """A named set of documents, of which every node has a copy unless the keyspace is sharded.

    Get a keyspace from :meth:`Node.keyspace`. If two nodes write the same key, the write with the later timestamp wins
    on all nodes. Reads use this node's copy, unless the keyspace has a ``read_level``.

    A key is 1 to 511 bytes long in UTF-8. The counters and collections of a keyspace do not appear among its keys.
    ``datacake.Keyspace`` is a mutable mapping; ``datacake.aio.Keyspace`` has only the methods.
    """

    _family = "store"

    def __init__(self, runtime: Runtime, name: str, codec: Codec[V], level: Level, read_level: Level) -> None:
        super().__init__(runtime, name, codec, level)
        self._read_level = Level(read_level)

    async def entry(self, key: str, *, level: Level | None = None) -> Entry[V] | None:
        """Return the value of ``key`` with its version and expiry time, or ``None`` if the key does not exist.

        :param level: The consistency level of the read. The newest value among that many replicas is returned. Default:
            the ``read_level`` of the keyspace.
        """
        if level is None:
            return await super().entry(key)
        try:
            letter = await self._runtime.ask("store_get_at", *await self._target(), self._key(key), Level(level).value)
        except errors.NotFoundError:
            return None
        return letter.entry(key, self._codec)

    async def count(self) -> int:
        """Return the number of documents in this node's copy, by scanning all keys."""
        count = 0
        async for _ in self._rows(b"", keys_only=True):
            count += 1
        return count

    async def clear(self, *, level: Level | None = None) -> None:
        """Delete all documents, counters and collections with a single write (a keyspace drop).

        The drop also deletes data that so far exists only on other nodes.

        :param level: The consistency level. Default: the level of the keyspace.
        """
        await self._runtime.ask("store_drop", *await self._target(), self._options(level))

    def watch(self, *, existing: bool = False, since: bytes | None = None) -> Watch[V]:
        """Start a :class:`Watch` that reports changes to this keyspace. By default, it reports only new changes.

        :param existing: If true, the watch first reports everything that the keyspace already contains.
        :param since: The ``position`` of an earlier watch, on any node, from which to resume.
        """
        return Watch(self._runtime, _c.name(self.name), self._codec, since, existing)

    def watch_shards(self, *, local: bool = False, existing: bool = False,
                     since: Iterable[bytes] | None = None) -> ShardWatch[V]:
        """Start a :class:`ShardWatch`, in which each shard has its own position and its own resets.

        An unsharded keyspace counts as one local shard.

        :param local: If true, the watch covers only the shards of this node, and reports gains and losses of shards.
        :param existing: If true, the watch first reports everything that the shards already contain.
        :param since: The latest position of each shard to resume. Any other shard starts with all its documents.
        """
        return ShardWatch(self._runtime, _c.name(self.name), self._codec, since, existing, local)

    async def scan_local(self, prefix: str = "", *, shards: Iterable[int] | None = None) -> AsyncIterator[Entry[V]]:
        """Iterate like :meth:`scan`, but only over the shards of this node.

        The iteration raises an :exc:`~datacake.Error` if a shard is not on this node, or leaves meanwhile.

        :param shards: The numbers of the shards. Default: the shards that this node has when the iteration starts.
        """
        if shards is None:
            shards = [number for number, route in enumerate(self.shard_map()) if route.local]
        numbers = ffi.new("uint32_t[]", list(shards))
        async for row in self._paged(_c.encode(prefix), False, numbers):
            yield row.entry(_c.decode(row.key), self._codec)

    def shard_of(self, key: str) -> int:
        """Return the number of the shard that has ``key``, or 0 if the keyspace is not sharded."""
        shard = ffi.new("uint32_t *")
        self._runtime.call("store_shard_of", self._runtime.store, _c.name(self.name), self._key(key), shard)
        return int(shard[0])

    def shard_map(self) -> list[ShardRoute]:
        """Return the nodes of each shard, indexed by the number of the shard. The call sends no message."""
        found = ffi.new("cake_shard_map_t **")
        try:
            self._runtime.call("store_shard_map", self._runtime.store, _c.name(self.name), found)
            return [ShardRoute(route.is_local, tuple(route.node_ids[0:route.live_count]),
                               tuple(route.node_ids[route.live_count:route.count]))
                    for route in found[0].shards[0:found[0].shard_count]]
        finally:
            lib.cake_shard_map_free(found[0])

    async def call(self, service: str, request: Any, *, key: str | None = None, codec: Codec[Any] = JSON,
                   level: Level = Level.QUORUM, max_age: Duration = 0, timeout: Duration = 10) -> dict[int, Any]:
        """Send a request to a :class:`~datacake.ShardService` of this keyspace, and return the answer of each shard.

        This node need not run the service.

        :param key: The request goes only to the shard of this key. Default: the request goes to every shard.
        :param codec: The codec of the request and the answers.
        :param level: Each answer includes the writes that a read at this consistency level would show.
        :param max_age: An answer may lack the writes of this much time before the call.
        :param timeout: The time limit of the call.
        :raises IncompleteError: Some shards have not answered.
        :raises InvalidError: The method ``query`` has raised a ``ValueError``.
        """
        return await call_service(self._runtime, self.name, service, request, None if key is None else self._key(key),
                                  codec, level, max_age, timeout)

    def counter(self, key: str) -> Counter:
        """Return the :class:`Counter` with this key. The counter does not have to exist."""
        return Counter(self, key)

    def map(self, key: str) -> Map[V]:
        """Return the :class:`Map` with this key, which uses the keyspace's codec. The map does not have to exist."""
        return Map(self, key, self._codec)

    def set(self, key: str) -> Set:
        """Return the :class:`Set` with this key. The set does not have to exist."""
        return Set(self, key)

    def sorted_set(self, key: str) -> SortedSet:
        """Return the :class:`SortedSet` with this key. The sorted set does not have to exist."""
        return SortedSet(self, key, _Score())

    def redis_list(self, key: str) -> RedisList:
        """Return the :class:`RedisList` with this key. The list does not have to exist."""
        return RedisList(self, key)

    def _key(self, key: str) -> _c.Key:
        if (encoded := _c.key(key)).startswith(_OF_TYPES):
            raise errors.InvalidError("keys that start with byte FF are reserved for counters and collections")
        if len(encoded) > _KEY_MAX:
            raise errors.InvalidError(f"a key must be at most {_KEY_MAX} bytes long, not {len(encoded)}")
        return encoded

    async def _target(self) -> tuple[Any, bytes]:
        return self._runtime.store, _c.name(self.name)

    async def _types(self) -> Any:
        return await self._runtime.types(_c.name(self.name), self._read_level.value)

    async def _read(self, key: _c.Key) -> Letter:
        if self._read_level != Level.NONE:
            return await self._runtime.ask("store_get_at", *await self._target(), key, self._read_level.value)
        if is_blocking.get():  # saves the way through two other threads
            return self._runtime.document("store_get", *await self._target(), key)
        return await self._runtime.ask("store_get", *await self._target(), key)

    def _scan(self, target: tuple[Any, bytes], scan: Any, shards: Any, max_bytes: int) -> list[Letter]:
        rows = functools.partial(self._runtime.rows, max_bytes=max_bytes)
        if shards is not None:
            return rows("store_scan_local", *target, shards, len(shards), scan, lib.on_row)
        return rows("store_scan_at", *target, scan, self._read_level.value, lib.on_row, last=(ffi.NULL, 0))

    async def _first(self, keys_only: bool) -> Letter | None:
        row = await super()._first(keys_only)
        return None if row is None or row.key.startswith(_OF_TYPES) else row

    def _rows(self, prefix: bytes, keys_only: bool) -> AsyncIterator[Letter]:
        return self._paged(prefix, keys_only, None)

    async def _paged(self, prefix: bytes, keys_only: bool, shards: Any) -> AsyncIterator[Letter]:
        read, after = functools.partial(self._page, await self._target(), prefix), b""
        while page := await briefly(functools.partial(read, after, keys_only, _PAGE_ROWS, shards)):
            for row in page:
                if row.key.startswith(_OF_TYPES):
                    return
                yield row
            after = page[-1].key


class Counter:
    """A signed 64-bit integer that starts at 0 and that all nodes can increment concurrently.

    Get a counter from :meth:`Keyspace.counter`. Increments from different nodes add up, even if they are made during a
    network partition. Writes use the consistency level of the keyspace.
    """

    def __init__(self, keyspace: Keyspace[Any], key: str) -> None:
        self.name, self._keyspace = key, keyspace

    async def add(self, amount: int = 1) -> int:
        """Add ``amount``, which may be negative, and return the new value as this node knows it.

        Two nodes can return the same value. For unique numbers, use :meth:`Register.add`.

        :raises TooBigError: The sum does not fit in 64 bits.
        :raises UncertainError: The increment may have been applied, so a retry may count it twice.
        """
        return await self._ask("add", _c.int64(amount), self._keyspace.level.value)

    async def get(self) -> int:
        """Return the value as this node knows it, or 0 if the counter does not exist."""
        try:
            return await self._ask("get")
        except errors.NotFoundError:
            return 0

    async def set(self, value: int) -> None:
        """Set the value and remove the TTL. Concurrent increments on other nodes are added on top of ``value``."""
        await self._ask("set", _c.int64(value), self._keyspace.level.value)

    async def clear(self) -> None:
        """Delete the counter, so that it reads as 0."""
        await self._ask("del", self._keyspace.level.value)

    async def expire_all(self, ttl: Duration | None) -> None:
        """Set or remove the TTL of the counter. Later increments do not change the TTL.

        :param ttl: The time from now after which the counter expires, or ``None`` to remove the TTL.
        :raises NotFoundError: This node does not have the counter.
        """
        await _expire_all(self._keyspace, lib.CAKE_COUNTER, self.name, ttl)

    async def _ask(self, verb: str, *arguments: int) -> int:
        keyspace = self._keyspace
        letter = await keyspace._runtime.ask(f"counter_{verb}", await keyspace._types(), _c.key(self.name), *arguments,
                                             callback=lib.on_counted)
        return letter.number


async def _expire_all(keyspace: Keyspace[Any], kind: int, key: str, ttl: Duration | None) -> None:
    await keyspace._runtime.ask("types_expire", await keyspace._types(), kind, _c.key(key), _c.milliseconds(ttl),
                                keyspace.level.value)


class Map[V](Collection[V]):
    """A collection of fields and values that several nodes can change concurrently.

    Get a map from :meth:`Keyspace.map`. Changes to different fields are all kept. Of two changes to the same field, the
    later one wins. In the methods of a map, ``key`` is the name of a field.

    ``datacake.Map`` is a mutable mapping; ``datacake.aio.Map`` has only the methods.
    """

    _family, _kind = "map", lib.CAKE_MAP

    def __init__(self, keyspace: Keyspace[Any], key: str, codec: Codec[V]) -> None:
        super().__init__(keyspace._runtime, key, codec, keyspace.level)
        self._keyspace = keyspace

    async def count(self) -> int:
        """Return the number of fields or members in this node's copy."""
        count = ffi.new("uint64_t *")
        await briefly(functools.partial(self._runtime.call, f"{self._family}_size", *await self._target(), count))
        return int(count[0])

    async def clear(self, *, level: Level | None = None) -> None:
        """Delete the whole collection with a single write, including what so far exists only on other nodes.

        :param level: The consistency level. Default: the level of the keyspace.
        """
        await self._runtime.ask(f"{self._family}_clear", *await self._target(), self._options(level).level)

    async def expire_all(self, ttl: Duration | None) -> None:
        """Set or remove the TTL of the whole collection.

        :param ttl: The time from now after which the collection expires, or ``None`` to remove the TTL.
        :raises NotFoundError: This node does not have the collection.
        """
        await _expire_all(self._keyspace, self._kind, self.name, ttl)

    async def _target(self) -> tuple[Any, bytes]:
        return await self._keyspace._types(), _c.key(self.name)

    async def _read(self, key: _c.Key) -> Letter:
        target = await self._target()
        return await briefly(lambda: self._runtime.document(f"{self._family}_get", *target, key))

    async def _rows(self, prefix: bytes, keys_only: bool) -> AsyncIterator[Letter]:
        for row in await briefly(functools.partial(self._page, await self._target(), prefix, b"", keys_only, 0)):
            yield row


class _Members(Map[bytes]):
    _family, _kind = "set", lib.CAKE_SET


class Set:
    """A collection of strings that several nodes can change concurrently.

    Get a set from :meth:`Keyspace.set`. Of two changes to the same member, the later one wins. Writes use the
    consistency level of the keyspace. Iteration reads the whole set first.

    ``datacake.Set`` is a mutable set; ``datacake.aio.Set`` has only the methods.
    """

    def __init__(self, keyspace: Keyspace[Any], key: str) -> None:
        self.name, self._members = key, _Members(keyspace, key, BYTES)

    async def add(self, member: str, *, ttl: Duration | None = None) -> None:
        """Add a member.

        :param ttl: The time after which the member expires. Default: no expiry.
        """
        await self._members.put(member, b"", ttl=ttl)

    async def update(self, members: Iterable[str]) -> None:
        """Add several members in one batch: either all of them are added, or none."""
        await self._members.update(dict.fromkeys(members, b""))

    async def discard(self, member: str) -> None:
        """Remove a member. It is not an error if the member does not exist."""
        await self._members.delete(member)

    async def contains(self, member: str) -> bool:
        """Return whether this node's copy of the set contains ``member``."""
        return await self._members.contains(member)

    async def count(self) -> int:
        """Return the number of members in this node's copy."""
        return await self._members.count()

    async def clear(self) -> None:
        """Delete the whole set with a single write, including members that so far exist only on other nodes."""
        await self._members.clear()

    async def expire_all(self, ttl: Duration | None) -> None:
        """Set or remove the TTL of the whole set.

        :param ttl: The time from now after which the set expires, or ``None`` to remove the TTL.
        :raises NotFoundError: This node does not have the set.
        """
        await self._members.expire_all(ttl)

    def __aiter__(self) -> AsyncIterator[str]:
        return self._members.keys()


class _Score:
    def dumps(self, value: float, /) -> bytes:
        if not isinstance(value, (int, float)):
            raise TypeError(f"a score must be a number, not {type(value).__name__}")
        return struct.pack("d", value)

    def loads(self, data: bytes, /) -> float:
        return float(struct.unpack("d", data)[0])


class SortedSet(Map[float]):
    """A map from members to ``float`` scores that can also be queried in score order.

    Get a sorted set from :meth:`Keyspace.sorted_set`. Iteration is in the order of the members' names; use
    :meth:`range` for score order.
    """

    _family, _kind = "sorted", lib.CAKE_SORTED

    async def range(self, min: float | None = None, max: float | None = None, *, reverse: bool = False, skip: int = 0,
                    limit: int = 1000) -> list[tuple[str, float]]:
        """Return ``(member, score)`` pairs in score order, lowest score first.

        :param min: The lowest score to include. Default: no lower bound.
        :param max: The highest score to include. Default: no upper bound.
        :param reverse: If true, the highest score comes first.
        :param skip: The number of matching members to skip.
        :param limit: The maximum number of pairs to return.
        """
        wanted = _c.sized("cake_score_range_t", has_least=min is not None, least=min or 0, has_most=max is not None,
                          most=max or 0, is_descending=reverse, skip=skip, limit=limit)
        read = functools.partial(self._runtime.rows, "sorted_range", *await self._target(), wanted, lib.on_scored)
        return [(_c.decode(row.key), self._codec.loads(row.value)) for row in await briefly(read)] if limit else []

    async def rank(self, member: str, *, reverse: bool = False) -> int:
        """Return the rank of ``member``. Rank 0 is the lowest score, or the highest score if ``reverse`` is true.

        :raises NotFoundError: The member does not exist.
        """
        place, target = ffi.new("uint64_t *"), await self._target()
        await briefly(lambda: self._runtime.call("sorted_place", *target, _c.key(member), reverse, place, about=member))
        return int(place[0])

    async def _read(self, key: _c.Key) -> Letter:
        score, target = ffi.new("double *"), await self._target()
        letter = await briefly(lambda: self._runtime.document("sorted_get_doc", *target, key, score))
        return letter._replace(value=_c.dump(self._codec, score[0]))


class _Items(Map[bytes]):
    _family, _kind = "list", lib.CAKE_LIST


class RedisList:
    """A list that Redis clients have created, with commands such as ``RPUSH``.

    Get a list from :meth:`Keyspace.redis_list`. You can read it, delete it and change its TTL.
    """

    def __init__(self, keyspace: Keyspace[Any], key: str) -> None:
        self.name, self._items = key, _Items(keyspace, key, BYTES)

    async def items(self) -> list[bytes]:
        """Return the items in this node's copy, from first to last."""
        return [row.value async for row in self._items._rows(b"", False)]

    async def count(self) -> int:
        """Return the number of items in this node's copy."""
        return await self._items.count()

    async def clear(self) -> None:
        """Delete the whole list with a single write, including items that so far exist only on other nodes."""
        await self._items.clear()

    async def expire_all(self, ttl: Duration | None) -> None:
        """Set or remove the TTL of the list.

        :param ttl: The time from now after which the list expires, or ``None`` to remove the TTL.
        :raises NotFoundError: This node does not have the list.
        """
        await self._items.expire_all(ttl)
