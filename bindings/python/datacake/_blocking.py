"""Blocking versions of the classes in ``datacake.aio``, which also implement Python's container protocols."""
import contextlib
from collections.abc import Callable, ItemsView, Iterable, Iterator, MutableMapping, MutableSet, ValuesView
from typing import Any, Generic, Literal, Self, TypeVar, overload

from . import _c, aio
from ._values import BYTES, TLS, Change, Codec, Duration, Entry, Level, Member, Path, V
from ._waiting import block, block_each
from .aio._database import Transaction
from .aio._store import Batch, Collection

T = TypeVar("T")
_NO_DEFAULT = object()


def _documented_by(original: type) -> Callable[[T], T]:
    """Gives a class and its methods the docstrings that they lack."""
    def document(cls: Any) -> Any:
        cls.__doc__ = cls.__doc__ or original.__doc__
        for name, member in vars(cls).items():
            if not name.startswith("_") and member.__doc__ is None and hasattr(original, name):
                member.__doc__ = getattr(original, name).__doc__
        return cls
    return document


@_documented_by(aio.Watch)
class Watch(Generic[V]):
    def __init__(self, watch: aio.Watch[V]) -> None:
        self._aio = watch

    @property
    def position(self) -> bytes:
        """The watch position after the last event that was read, or the starting position if none was read.

        Pass it as ``since`` to :meth:`Keyspace.watch` on any node to resume from there.
        """
        return self._aio.position

    def get(self, timeout: Duration | None = None) -> Change[V]:
        return block(self._aio.get(timeout))

    def close(self) -> None:
        self._aio.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change[V]:
        try:
            return block(self._aio.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


# The usual views look up each key again, and would fail at one that another node has deleted meanwhile.
class _Items(ItemsView[str, V]):
    _mapping: "_Mapping[V]"

    def __iter__(self) -> Iterator[tuple[str, V]]:
        return ((entry.key, entry.value) for entry in self._mapping.scan())


class _Values(ValuesView[V]):
    _mapping: "_Mapping[V]"

    def __iter__(self) -> Iterator[V]:
        return (entry.value for entry in self._mapping.scan())


@_documented_by(Collection)
class _Mapping(MutableMapping[str, V]):
    def __init__(self, collection: Collection[V]) -> None:
        self._aio = collection
        self.name = collection.name

    def __repr__(self) -> str:
        return repr(self._aio)

    def __getitem__(self, key: str) -> V:
        if entry := self.entry(key):
            return entry.value
        raise KeyError(key)

    def __setitem__(self, key: str, value: V) -> None:
        self.put(key, value)

    def __delitem__(self, key: str) -> None:
        if key not in self:
            raise KeyError(key)
        self.delete(key)

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str) and key != "" and block(self._aio.contains(key))

    def __iter__(self) -> Iterator[str]:
        return block_each(self._aio.keys())

    def __len__(self) -> int:
        return block(self._aio.count())

    def __bool__(self) -> bool:
        return block(self._aio._first(keys_only=True)) is not None

    def items(self) -> ItemsView[str, V]:
        """Return a view of the ``(key, value)`` pairs in this node's copy, which iterates like :meth:`scan`."""
        return _Items(self)

    def values(self) -> ValuesView[V]:
        """Return a view of the values in this node's copy, which iterates like :meth:`scan`."""
        return _Values(self)

    # The usual one looks twice, and would fail at a key that has gone meanwhile, even with a default.
    def pop(self, key: str, default: Any = _NO_DEFAULT) -> Any:
        """Delete ``key`` and return its value, or return ``default`` if this node does not have the key.

        This method is a read followed by a separate write, so two clients can pop the same value.

        :raises KeyError: The key does not exist and no default was given.
        """
        if entry := self.entry(key):
            self.delete(key)
            return entry.value
        if default is _NO_DEFAULT:
            raise KeyError(key)
        return default

    def popitem(self) -> tuple[str, V]:
        """Delete the first key in iteration order, and return the key with its value.

        This method is a read followed by a separate write, so two clients can pop the same item.

        :raises KeyError: This node's copy is empty.
        """
        if (row := block(self._aio._first(keys_only=False))) is None:
            raise KeyError(f"{self.name!r} is empty")
        entry = row.entry(_c.decode(row.key), self._aio._codec)
        self.delete(entry.key)
        return entry.key, entry.value

    def entry(self, key: str) -> Entry[V] | None:
        return block(self._aio.entry(key))

    def scan(self, prefix: str = "") -> Iterator[Entry[V]]:
        return block_each(self._aio.scan(prefix))

    def put(self, key: str, value: V, *, ttl: Duration | None = None, if_version: int | None = None,
            level: Level | None = None) -> int:
        return block(self._aio.put(key, value, ttl=ttl, if_version=if_version, level=level))

    def delete(self, key: str, *, if_version: int | None = None, level: Level | None = None) -> None:
        block(self._aio.delete(key, if_version=if_version, level=level))

    def update(self, values: Any = (), /, **more: V) -> None:  # type: ignore[override]
        """Write several values in one batch: either all of them are written, or none.

        The arguments are the same as for ``dict.update``.
        """
        block(self._aio.update(dict(values, **more)))

    @contextlib.contextmanager
    def batch(self, *, level: Level | None = None) -> Iterator[Batch[V]]:
        yield (batch := self._aio._batch())
        block(self._aio._write(batch, level))

    def expire(self, key: str, ttl: Duration | None, *, level: Level | None = None) -> None:
        block(self._aio.expire(key, ttl, level=level))

    def clear(self, *, level: Level | None = None) -> None:
        block(self._aio.clear(level=level))


@_documented_by(aio.Map)
class Map(_Mapping[V]):
    _aio: aio.Map[V]

    def expire_all(self, ttl: Duration | None) -> None:
        block(self._aio.expire_all(ttl))


@_documented_by(aio.SortedSet)
class SortedSet(Map[float]):
    _aio: aio.SortedSet

    def range(self, min: float | None = None, max: float | None = None, *, reverse: bool = False, skip: int = 0,
              limit: int = 1000) -> list[tuple[str, float]]:
        return block(self._aio.range(min, max, reverse=reverse, skip=skip, limit=limit))

    def rank(self, member: str, *, reverse: bool = False) -> int:
        return block(self._aio.rank(member, reverse=reverse))


@_documented_by(aio.Set)
class Set(MutableSet[str]):
    def __init__(self, members: aio.Set) -> None:
        self._aio = members
        self.name = members.name

    @classmethod
    def _from_iterable(cls, members: Iterable[str]) -> set[str]:
        return set(members)  # what &, | and - give

    def __contains__(self, member: object) -> bool:
        return isinstance(member, str) and member != "" and block(self._aio.contains(member))

    def __iter__(self) -> Iterator[str]:
        return block_each(aiter(self._aio))

    def __len__(self) -> int:
        return block(self._aio.count())

    def __bool__(self) -> bool:
        return block(self._aio._members._first(keys_only=True)) is not None

    def pop(self) -> str:
        """Remove the first member in iteration order, and return it.

        This method is a read followed by a separate write, so two clients can pop the same member.

        :raises KeyError: This node's copy is empty.
        """
        return Map(self._aio._members).popitem()[0]

    def add(self, value: str, *, ttl: Duration | None = None) -> None:
        block(self._aio.add(value, ttl=ttl))

    def update(self, members: Iterable[str]) -> None:
        block(self._aio.update(members))

    def discard(self, value: str) -> None:
        block(self._aio.discard(value))

    def clear(self) -> None:
        block(self._aio.clear())

    def expire_all(self, ttl: Duration | None) -> None:
        block(self._aio.expire_all(ttl))


@_documented_by(aio.RedisList)
class RedisList:
    def __init__(self, items: aio.RedisList) -> None:
        self._aio = items
        self.name = items.name

    def items(self) -> list[bytes]:
        return block(self._aio.items())

    def count(self) -> int:
        return block(self._aio.count())

    def clear(self) -> None:
        block(self._aio.clear())

    def expire_all(self, ttl: Duration | None) -> None:
        block(self._aio.expire_all(ttl))


@_documented_by(aio.Counter)
class Counter:
    def __init__(self, counter: aio.Counter) -> None:
        self._aio = counter
        self.name = counter.name

    def add(self, amount: int = 1) -> int:
        return block(self._aio.add(amount))

    def get(self) -> int:
        return block(self._aio.get())

    def set(self, value: int) -> None:
        block(self._aio.set(value))

    def clear(self) -> None:
        block(self._aio.clear())

    def expire_all(self, ttl: Duration | None) -> None:
        block(self._aio.expire_all(ttl))

    __int__ = get


@_documented_by(aio.Keyspace)
class Keyspace(_Mapping[V]):
    _aio: aio.Keyspace[V]

    def entry(self, key: str, *, level: Level | None = None) -> Entry[V] | None:
        return block(self._aio.entry(key, level=level))

    def watch(self, *, existing: bool = False, since: bytes | None = None) -> Watch[V]:
        return Watch(self._aio.watch(existing=existing, since=since))

    def counter(self, key: str) -> Counter:
        return Counter(self._aio.counter(key))

    def map(self, key: str) -> Map[V]:
        return Map(self._aio.map(key))

    def set(self, key: str) -> Set:
        return Set(self._aio.set(key))

    def sorted_set(self, key: str) -> SortedSet:
        return SortedSet(self._aio.sorted_set(key))

    def redis_list(self, key: str) -> RedisList:
        return RedisList(self._aio.redis_list(key))


@_documented_by(aio.Register)
class Register(Generic[V]):
    def __init__(self, register: aio.Register[V]) -> None:
        self._aio = register
        self.keyspace, self.key = register.keyspace, register.key

    def entry(self) -> Entry[V] | None:
        return block(self._aio.entry())

    @overload
    def get(self) -> V | None: ...
    @overload
    def get(self, default: T) -> V | T: ...
    def get(self, default: Any = None) -> Any:
        return block(self._aio.get(default))

    def put(self, value: V, *, ttl: Duration | None = None, if_version: int | None = None) -> int:
        return block(self._aio.put(value, ttl=ttl, if_version=if_version))

    def delete(self, *, if_version: int | None = None) -> bool:
        return block(self._aio.delete(if_version=if_version))

    def add(self, amount: int = 1) -> int:
        return block(self._aio.add(amount))

    def update(self, change: Callable[[V | None], V]) -> V:
        return block(self._aio.update(change))

    def wait(self, version: int, timeout: Duration | None = None) -> Entry[V] | None:
        return block(self._aio.wait(version, timeout))


@_documented_by(aio.Database)
class Database(Generic[V]):
    def __init__(self, database: aio.Database[V]) -> None:
        self._aio = database
        self.number = database.number

    def __repr__(self) -> str:
        return repr(self._aio)

    def entry(self, key: str) -> Entry[V] | None:
        return block(self._aio.entry(key))

    @overload
    def get(self, key: str) -> V | None: ...
    @overload
    def get(self, key: str, default: T) -> V | T: ...
    def get(self, key: str, default: Any = None) -> Any:
        return block(self._aio.get(key, default))

    def put(self, key: str, value: V, *, ttl: Duration | None = None, if_version: int | None = None) -> int:
        return block(self._aio.put(key, value, ttl=ttl, if_version=if_version))

    def delete(self, key: str, *, if_version: int | None = None) -> bool:
        return block(self._aio.delete(key, if_version=if_version))

    def commit(self, transaction: Transaction[V]) -> list[Entry[V] | None]:
        return block(self._aio.commit(transaction))

    def scan(self, prefix: str = "", *, after: str | None = None) -> Iterator[Entry[V]]:
        return block_each(self._aio.scan(prefix, after=after))

    def keys(self, prefix: str = "", *, after: str | None = None) -> Iterator[str]:
        return block_each(self._aio.keys(prefix, after=after))


@_documented_by(aio.Lock)
class Lock:
    def __init__(self, lock: aio.Lock) -> None:
        self._aio = lock
        self.name = lock.name

    def acquire(self, timeout: Duration | None = None) -> bool:
        return block(self._aio.acquire(timeout))

    def release(self) -> None:
        block(self._aio.release())

    @property
    def held(self) -> bool:
        return self._aio.held

    @property
    def token(self) -> int:
        return self._aio.token

    def holder(self) -> Entry[str] | None:
        return block(self._aio.holder())

    def __enter__(self) -> Self:
        block(self._aio.__aenter__())
        return self

    def __exit__(self, *exception: object) -> None:
        self.release()


@_documented_by(aio.Node)
class Node:
    __doc__ = (aio.Node.__doc__ or "").replace("Use ``async with`` to start and close the node.",
                                               "The constructor starts the node. Use ``with`` to close it.")

    def __init__(self, id: int, listen: str = "127.0.0.1:0", *, seeds: Iterable[str] = (), data: Path | None = None,
                 storage: Literal["sqlite", "lmdb"] = "sqlite", advertise: str | None = None, cluster: str = "datacake",
                 data_center: str = "default", keys: Iterable[bytes] = (), tls: TLS | None = None,
                 timeout: Duration = 2, redis: str | None = None) -> None:
        self._aio = aio.Node(id, listen, seeds=seeds, data=data, storage=storage, advertise=advertise, cluster=cluster,
                             data_center=data_center, keys=keys, tls=tls, timeout=timeout, redis=redis)
        block(self._aio.start())
        self.id, self.address, self.redis_address = id, self._aio.address, self._aio.redis_address

    def __repr__(self) -> str:
        return repr(self._aio)

    def close(self) -> None:
        block(self._aio.close())

    @property
    def closed(self) -> bool:
        return self._aio.closed

    def wait_ready(self, *ids: int, timeout: Duration | None = 60) -> None:
        block(self._aio.wait_ready(*ids, timeout=timeout))

    @overload
    def keyspace(self, name: str, *, level: Level = ...) -> Keyspace[bytes]: ...
    @overload
    def keyspace(self, name: str, codec: Codec[V], *, level: Level = ...) -> Keyspace[V]: ...
    def keyspace(self, name: str, codec: Codec[Any] = BYTES, *, level: Level = Level.QUORUM) -> Keyspace[Any]:
        return Keyspace(self._aio.keyspace(name, codec, level=level))

    @overload
    def register(self, keyspace: str, key: str) -> Register[bytes]: ...
    @overload
    def register(self, keyspace: str, key: str, codec: Codec[V]) -> Register[V]: ...
    def register(self, keyspace: str, key: str, codec: Codec[Any] = BYTES) -> Register[Any]:
        return Register(self._aio.register(keyspace, key, codec))

    @overload
    def database(self, number: int = 0) -> Database[bytes]: ...
    @overload
    def database(self, number: int, codec: Codec[V]) -> Database[V]: ...
    def database(self, number: int = 0, codec: Codec[Any] = BYTES) -> Database[Any]:
        return Database(self._aio.database(number, codec))

    def lock(self, name: str, *, timeout: Duration | None = None, lease: Duration = 10, holder: str = "") -> Lock:
        return Lock(self._aio.lock(name, timeout=timeout, lease=lease, holder=holder))

    def keyspaces(self) -> list[str]:
        return block(self._aio.keyspaces())

    def members(self) -> list[Member]:
        return block(self._aio.members())

    def forget(self, id: int) -> None:
        block(self._aio.forget(id))

    def choose_acceptors(self, *ids: int) -> None:
        block(self._aio.choose_acceptors(*ids))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()
