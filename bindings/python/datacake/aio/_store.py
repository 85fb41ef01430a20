"""Keyspaces, and the counters, maps and sets in them."""
import abc
import contextlib
import functools
import struct
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Any, Generic, NamedTuple, TypeVar, overload

from .. import _c, errors
from .._c import Letter, ffi, lib
from .._runtime import Runtime
from .._values import BYTES, Codec, Duration, Entry, Level, V
from .._waiting import briefly, is_blocking
from ._watch import Watch

T = TypeVar("T")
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


class Batch(Generic[V]):
    """Puts and deletes that are written together when its `with` block ends: all, or none."""

    def __init__(self, codec: Codec[V], key: Callable[[str], bytes]) -> None:
        self._codec, self._key = codec, key
        self._edits: list[_Edit] = []
        self._is_over = False

    def put(self, key: str, value: V, *, ttl: Duration | None = None, if_version: int | None = None) -> None:
        self._add(_Edit(self._key(key), _c.dump(self._codec, value), _c.milliseconds(ttl), if_version))

    def delete(self, key: str, *, if_version: int | None = None) -> None:
        self._add(_Edit(self._key(key), None, 0, if_version))

    __setitem__ = put
    __delitem__ = delete

    def _add(self, edit: _Edit) -> None:
        if self._is_over:
            raise errors.InvalidError("the batch has ended")
        self._edits.append(edit)


class Collection(abc.ABC, Generic[V]):
    """What keyspaces, maps and sorted sets share: values by key. Reads are of this node's copy."""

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
        """How many there are. It may have to count them one by one."""

    @abc.abstractmethod
    async def clear(self, *, level: Level | None = None) -> None:
        """Deletes all by one write, also what only other nodes have."""

    async def entry(self, key: str) -> Entry[V] | None:
        """The value with its version and its end."""
        try:
            letter = await self._read(self._key(key))
        except errors.NotFoundError:
            return None
        return letter.entry(key, self._codec)

    @overload
    async def get(self, key: str) -> V | None: ...
    @overload
    async def get(self, key: str, default: T) -> V | T: ...
    async def get(self, key: str, default: Any = None) -> Any:
        return entry.value if (entry := await self.entry(key)) else default

    async def contains(self, key: str) -> bool:
        try:
            await self._read(self._key(key))
        except errors.NotFoundError:
            return False
        return True

    async def put(self, key: str, value: V, *, ttl: Duration | None = None, if_version: int | None = None,
                  level: Level | None = None) -> int:
        """Returns the new version. ConflictError unless this node's copy has `if_version`; 0 stands for none."""
        batch = self._batch()
        batch.put(key, value, ttl=ttl, if_version=if_version)
        return await self._write(batch, level)

    async def delete(self, key: str, *, if_version: int | None = None, level: Level | None = None) -> None:
        """Also takes a key that is unknown here: other nodes may have it."""
        batch = self._batch()
        batch.delete(key, if_version=if_version)
        await self._write(batch, level)

    async def update(self, values: Mapping[str, V] | Iterable[tuple[str, V]]) -> None:
        """Puts all of them, or none."""
        batch = self._batch()
        for key, value in dict(values).items():
            batch.put(key, value)
        await self._write(batch, None)

    @contextlib.asynccontextmanager
    async def batch(self, *, level: Level | None = None) -> AsyncIterator[Batch[V]]:
        """Collects changes, and writes them as one unless the block raises."""
        yield (batch := self._batch())
        await self._write(batch, level)

    async def expire(self, key: str, ttl: Duration | None, *, level: Level | None = None) -> None:
        """Lets a value end `ttl` from now; None: never. NotFoundError if there is none."""
        await self._runtime.ask(f"{self._family}_expire", *await self._target(), self._key(key), _c.milliseconds(ttl),
                                self._options(level))

    async def scan(self, prefix: str = "") -> AsyncIterator[Entry[V]]:
        """The entries whose keys begin with `prefix`, in the order of their keys."""
        async for row in self._rows(_c.encode(prefix), keys_only=False):
            yield row.entry(_c.decode(row.key), self._codec)

    async def keys(self, prefix: str = "") -> AsyncIterator[str]:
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

    async def _write(self, batch: Batch[V], level: Level | None) -> int:
        batch._is_over = True
        if not batch._edits:
            return 0
        edits = ffi.new("cake_edit_t[]", [edit.to_c() for edit in batch._edits])
        target, options = await self._target(), self._options(level)
        return (await self._runtime.ask(f"{self._family}_write", *target, edits, len(edits), options)).version

    def _page(self, target: tuple[Any, bytes], prefix: bytes, after: bytes, keys_only: bool,
              limit: int) -> list[Letter]:
        scan = ffi.new("cake_scan_t *", {"prefix": _c.borrowed(prefix), "after": _c.borrowed(after), "limit": limit,
                                         "keys_only": keys_only})
        return self._runtime.rows(f"{self._family}_scan", *target, scan, lib.on_row, max_bytes=limit and _PAGE_BYTES)


class Keyspace(Collection[V]):
    """Documents, of which every node has a copy. Of two writes to one key the later one wins, on all nodes."""

    _family = "store"

    async def entry(self, key: str, *, level: Level | None = None) -> Entry[V] | None:
        """The value with its version and its end. With a `level`, the newest that so many replicas have."""
        if level is None:
            return await super().entry(key)
        try:
            letter = await self._runtime.ask("store_get_at", *await self._target(), self._key(key), Level(level).value)
        except errors.NotFoundError:
            return None
        return letter.entry(key, self._codec)

    async def count(self) -> int:
        count = 0
        async for _ in self._rows(b"", keys_only=True):
            count += 1
        return count

    async def clear(self, *, level: Level | None = None) -> None:
        """Deletes all documents, counters, maps and sets by one write, also those that only other nodes have."""
        await self._runtime.ask("store_drop", *await self._target(), self._options(level))

    def watch(self, *, existing: bool = False, since: bytes | None = None) -> Watch[V]:
        """Changes from now on; after all that is there, if `existing`; or `since` a position of a watch on any node."""
        return Watch(self._runtime, _c.name(self.name), self._codec, since, existing)

    def counter(self, key: str) -> "Counter":
        return Counter(self, key)

    def map(self, key: str) -> "Map[V]":
        return Map(self, key, self._codec)

    def set(self, key: str) -> "Set":
        return Set(self, key)

    def sorted_set(self, key: str) -> "SortedSet":
        return SortedSet(self, key, _Score())

    def _key(self, key: str) -> _c.Key:
        if (encoded := _c.key(key)).startswith(_OF_TYPES):
            raise errors.InvalidError("keys that begin with byte FF belong to counters, maps and sets")
        if len(encoded) > _KEY_MAX:
            raise errors.InvalidError(f"a key has at most {_KEY_MAX} bytes, not {len(encoded)}")
        return encoded

    async def _target(self) -> tuple[Any, bytes]:
        return self._runtime.store, _c.name(self.name)

    async def _types(self) -> Any:
        return await self._runtime.types(_c.name(self.name))

    async def _read(self, key: _c.Key) -> Letter:
        if is_blocking.get():  # saves the way through two other threads
            return self._runtime.document("store_get", *await self._target(), key)
        return await self._runtime.ask("store_get", *await self._target(), key)

    async def _rows(self, prefix: bytes, keys_only: bool) -> AsyncIterator[Letter]:
        target, after = await self._target(), b""
        while page := await briefly(functools.partial(self._page, target, prefix, after, keys_only, _PAGE_ROWS)):
            for row in page:
                if row.key.startswith(_OF_TYPES):
                    return
                yield row
            after = page[-1].key


class Counter:
    """A number of 64 bits that begins at 0. What nodes add adds up, also while they are cut off from each other."""

    def __init__(self, keyspace: Keyspace[Any], key: str) -> None:
        self.name, self._keyspace = key, keyspace

    async def add(self, amount: int = 1) -> int:
        """Returns the sum, as far as this node knows."""
        return await self._ask("add", _c.int64(amount), self._keyspace.level.value)

    async def get(self) -> int:
        try:
            return await self._ask("get")
        except errors.NotFoundError:
            return 0

    async def set(self, value: int) -> None:
        """What other nodes add meanwhile counts on top of it."""
        await self._ask("set", _c.int64(value), self._keyspace.level.value)

    async def clear(self) -> None:
        await self._ask("del", self._keyspace.level.value)

    async def expire_all(self, ttl: Duration | None) -> None:
        """Lets it end `ttl` from now; None: never."""
        await _expire_all(self._keyspace, lib.CAKE_COUNTER, self.name, ttl)

    async def _ask(self, verb: str, *arguments: int) -> int:
        keyspace = self._keyspace
        letter = await keyspace._runtime.ask(f"counter_{verb}", await keyspace._types(), _c.key(self.name), *arguments,
                                             callback=lib.on_counted)
        return letter.number


async def _expire_all(keyspace: Keyspace[Any], kind: int, key: str, ttl: Duration | None) -> None:
    await keyspace._runtime.ask("types_expire", await keyspace._types(), kind, _c.key(key), _c.milliseconds(ttl),
                                keyspace.level.value)


class Map(Collection[V]):
    """Fields that nodes may change at the same time: the map has what each has put there."""

    _family, _kind = "map", lib.CAKE_MAP

    def __init__(self, keyspace: Keyspace[Any], key: str, codec: Codec[V]) -> None:
        super().__init__(keyspace._runtime, key, codec, keyspace.level)
        self._keyspace = keyspace

    async def count(self) -> int:
        count = ffi.new("uint64_t *")
        await briefly(functools.partial(self._runtime.call, f"{self._family}_size", *await self._target(), count))
        return int(count[0])

    async def clear(self, *, level: Level | None = None) -> None:
        await self._runtime.ask(f"{self._family}_clear", *await self._target(), self._options(level).level)

    async def expire_all(self, ttl: Duration | None) -> None:
        """Lets the whole end `ttl` from now; None: never."""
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
    """Members that nodes may add and discard at the same time."""

    def __init__(self, keyspace: Keyspace[Any], key: str) -> None:
        self.name, self._members = key, _Members(keyspace, key, BYTES)

    async def add(self, member: str, *, ttl: Duration | None = None) -> None:
        await self._members.put(member, b"", ttl=ttl)

    async def update(self, members: Iterable[str]) -> None:
        """Adds all of them, or none."""
        await self._members.update(dict.fromkeys(members, b""))

    async def discard(self, member: str) -> None:
        await self._members.delete(member)

    async def contains(self, member: str) -> bool:
        return await self._members.contains(member)

    async def count(self) -> int:
        return await self._members.count()

    async def clear(self) -> None:
        await self._members.clear()

    async def expire_all(self, ttl: Duration | None) -> None:
        """Lets the whole end `ttl` from now; None: never."""
        await self._members.expire_all(ttl)

    def __aiter__(self) -> AsyncIterator[str]:
        return self._members.keys()


class _Score:
    def dumps(self, value: float, /) -> bytes:
        if not isinstance(value, (int, float)):
            raise TypeError(f"scores are numbers, not {type(value).__name__}")
        return struct.pack("d", value)

    def loads(self, data: bytes, /) -> float:
        return float(struct.unpack("d", data)[0])


class SortedSet(Map[float]):
    """A map of members to scores, which also knows their order."""

    _family, _kind = "sorted", lib.CAKE_SORTED

    async def range(self, min: float | None = None, max: float | None = None, *, reverse: bool = False, skip: int = 0,
                    limit: int = 1000) -> list[tuple[str, float]]:
        """Members with their scores from `min` to `max`, both included; the lowest first, unless `reverse`."""
        wanted = _c.sized("cake_score_range_t", has_least=min is not None, least=min or 0, has_most=max is not None,
                          most=max or 0, is_descending=reverse, skip=skip, limit=limit)
        read = functools.partial(self._runtime.rows, "sorted_range", *await self._target(), wanted, lib.on_scored)
        return [(_c.decode(row.key), self._codec.loads(row.value)) for row in await briefly(read)] if limit else []

    async def rank(self, member: str, *, reverse: bool = False) -> int:
        """Its place in that order, from 0. NotFoundError if it has none."""
        place, target = ffi.new("uint64_t *"), await self._target()
        await briefly(lambda: self._runtime.call("sorted_place", *target, _c.key(member), reverse, place, about=member))
        return int(place[0])

    async def _read(self, key: _c.Key) -> Letter:
        score, target = ffi.new("double *"), await self._target()
        letter = await briefly(lambda: self._runtime.document("sorted_get_doc", *target, key, score))
        return letter._replace(value=_c.dump(self._codec, score[0]))
