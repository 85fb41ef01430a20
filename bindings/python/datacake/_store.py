"""Blocking keyspaces, counters and collections, which also implement Python's container protocols."""
import contextlib
from collections.abc import ItemsView, Iterable, Iterator, MutableMapping, MutableSet, ValuesView
from typing import Any

from . import _c, aio
from ._shard_events import ShardRoute
from ._shard_service import JSON
from ._values import Codec, Duration, Entry, Level
from ._waiting import block, block_each
from ._watch import ShardWatch, Watch
from .aio._store import Batch, Collection

_NO_DEFAULT = object()


# The usual views look up each key again, and would fail at one that another node has deleted meanwhile.
class _Items[V](ItemsView[str, V]):
    _mapping: _Mapping[V]

    def __iter__(self) -> Iterator[tuple[str, V]]:
        return ((entry.key, entry.value) for entry in self._mapping.scan())


class _Values[V](ValuesView[V]):
    _mapping: _Mapping[V]

    def __iter__(self) -> Iterator[V]:
        return (entry.value for entry in self._mapping.scan())


class _Mapping[V](MutableMapping[str, V]):
    """The methods that keyspaces, maps and sorted sets share. Reads use this node's copy."""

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
        """Return the value of ``key`` with its version and expiry time, or ``None`` if this node does not have it."""
        return block(self._aio.entry(key))

    def scan(self, prefix: str = "") -> Iterator[Entry[V]]:
        """Iterate over the entries whose keys start with ``prefix``, in key order.

        A keyspace is read page by page, so the iteration may include writes that are made while it runs. A collection
        is read completely before the first entry is returned.
        """
        return block_each(self._aio.scan(prefix))

    def put(self, key: str, value: V, *, ttl: Duration | None = None, if_version: int | None = None,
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
        return block(self._aio.put(key, value, ttl=ttl, if_version=if_version, level=level))

    def delete(self, key: str, *, if_version: int | None = None, level: Level | None = None) -> None:
        """Delete ``key``. The delete is replicated even if this node does not have the key, because other nodes may.

        :param if_version: The version that the key must have on this node. Default: no condition.
        :param level: The consistency level. Default: the level of the keyspace.
        :raises ConflictError: The key does not have the version ``if_version``.
        """
        block(self._aio.delete(key, if_version=if_version, level=level))

    def update(self, values: Any = (), /, **more: V) -> None:  # type: ignore[override]
        """Write several values in one batch: either all of them are written, or none.

        The arguments are the same as for ``dict.update``.
        """
        block(self._aio.update(dict(values, **more)))

    @contextlib.contextmanager
    def batch(self, *, level: Level | None = None, may_split: bool = False) -> Iterator[Batch[V]]:
        """Return a context manager that collects changes in a :class:`~datacake.Batch`.

        The changes are written atomically when the block exits. If the block raises an exception, nothing is written.

        :param level: The consistency level. Default: the level of the keyspace.
        :param may_split: In a sharded keyspace, the keys of a batch must be in one hash slot. With ``may_split``, a
            batch without conditions may have any keys, but is atomic only within each slot.
        """
        yield (batch := self._aio._batch())
        block(self._aio._write(batch, level, may_split))

    def expire(self, key: str, ttl: Duration | None, *, level: Level | None = None) -> None:
        """Set or remove the TTL of ``key``, without changing its value or version.

        :param ttl: The time from now after which the value expires, or ``None`` to remove the TTL.
        :param level: The consistency level. Default: the level of the keyspace.
        :raises NotFoundError: This node does not have the key.
        """
        block(self._aio.expire(key, ttl, level=level))

    def clear(self, *, level: Level | None = None) -> None:
        """Delete all contents with a single write, including keys that so far exist only on other nodes.

        For a keyspace, the contents include its counters and collections.

        :param level: The consistency level. Default: the level of the keyspace.
        """
        block(self._aio.clear(level=level))


class Map[V](_Mapping[V]):
    """A collection of fields and values that several nodes can change concurrently.

    Get a map from :meth:`Keyspace.map`. Changes to different fields are all kept. Of two changes to the same field, the
    later one wins. In the methods of a map, ``key`` is the name of a field.

    ``datacake.Map`` is a mutable mapping; ``datacake.aio.Map`` has only the methods.
    """

    _aio: aio.Map[V]

    def expire_all(self, ttl: Duration | None) -> None:
        """Set or remove the TTL of the whole collection.

        :param ttl: The time from now after which the collection expires, or ``None`` to remove the TTL.
        :raises NotFoundError: This node does not have the collection.
        """
        block(self._aio.expire_all(ttl))


class SortedSet(Map[float]):
    """A map from members to ``float`` scores that can also be queried in score order.

    Get a sorted set from :meth:`Keyspace.sorted_set`. Iteration is in the order of the members' names; use
    :meth:`range` for score order.
    """

    _aio: aio.SortedSet

    def range(self, min: float | None = None, max: float | None = None, *, reverse: bool = False, skip: int = 0,
              limit: int = 1000) -> list[tuple[str, float]]:
        """Return ``(member, score)`` pairs in score order, lowest score first.

        :param min: The lowest score to include. Default: no lower bound.
        :param max: The highest score to include. Default: no upper bound.
        :param reverse: If true, the highest score comes first.
        :param skip: The number of matching members to skip.
        :param limit: The maximum number of pairs to return.
        """
        return block(self._aio.range(min, max, reverse=reverse, skip=skip, limit=limit))

    def rank(self, member: str, *, reverse: bool = False) -> int:
        """Return the rank of ``member``. Rank 0 is the lowest score, or the highest score if ``reverse`` is true.

        :raises NotFoundError: The member does not exist.
        """
        return block(self._aio.rank(member, reverse=reverse))


class Set(MutableSet[str]):
    """A collection of strings that several nodes can change concurrently.

    Get a set from :meth:`Keyspace.set`. Of two changes to the same member, the later one wins. Writes use the
    consistency level of the keyspace. Iteration reads the whole set first.

    ``datacake.Set`` is a mutable set; ``datacake.aio.Set`` has only the methods.
    """

    def __init__(self, members: aio.Set) -> None:
        self._aio = members
        self.name = members.name

    @classmethod
    def _from_iterable[T](cls, members: Iterable[T]) -> set[T]:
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
        """Add a member.

        :param ttl: The time after which the member expires. Default: no expiry.
        """
        block(self._aio.add(value, ttl=ttl))

    def update(self, members: Iterable[str]) -> None:
        """Add several members in one batch: either all of them are added, or none."""
        block(self._aio.update(members))

    def discard(self, value: str) -> None:
        """Remove a member. It is not an error if the member does not exist."""
        block(self._aio.discard(value))

    def clear(self) -> None:
        """Delete the whole set with a single write, including members that so far exist only on other nodes."""
        block(self._aio.clear())

    def expire_all(self, ttl: Duration | None) -> None:
        """Set or remove the TTL of the whole set.

        :param ttl: The time from now after which the set expires, or ``None`` to remove the TTL.
        :raises NotFoundError: This node does not have the set.
        """
        block(self._aio.expire_all(ttl))


class RedisList:
    """A list that Redis clients have created, with commands such as ``RPUSH``.

    Get a list from :meth:`Keyspace.redis_list`. You can read it, delete it and change its TTL.
    """

    def __init__(self, items: aio.RedisList) -> None:
        self._aio = items
        self.name = items.name

    def items(self) -> list[bytes]:
        """Return the items in this node's copy, from first to last."""
        return block(self._aio.items())

    def count(self) -> int:
        """Return the number of items in this node's copy."""
        return block(self._aio.count())

    def clear(self) -> None:
        """Delete the whole list with a single write, including items that so far exist only on other nodes."""
        block(self._aio.clear())

    def expire_all(self, ttl: Duration | None) -> None:
        """Set or remove the TTL of the list.

        :param ttl: The time from now after which the list expires, or ``None`` to remove the TTL.
        :raises NotFoundError: This node does not have the list.
        """
        block(self._aio.expire_all(ttl))


class Counter:
    """A signed 64-bit integer that starts at 0 and that all nodes can increment concurrently.

    Get a counter from :meth:`Keyspace.counter`. Increments from different nodes add up, even if they are made during a
    network partition. Writes use the consistency level of the keyspace.
    """

    def __init__(self, counter: aio.Counter) -> None:
        self._aio = counter
        self.name = counter.name

    def add(self, amount: int = 1) -> int:
        """Add ``amount``, which may be negative, and return the new value as this node knows it.

        Two nodes can return the same value. For unique numbers, use :meth:`Register.add`.

        :raises TooBigError: The sum does not fit in 64 bits.
        :raises UncertainError: The increment may have been applied, so a retry may count it twice.
        """
        return block(self._aio.add(amount))

    def get(self) -> int:
        """Return the value as this node knows it, or 0 if the counter does not exist."""
        return block(self._aio.get())

    def set(self, value: int) -> None:
        """Set the value and remove the TTL. Concurrent increments on other nodes are added on top of ``value``."""
        block(self._aio.set(value))

    def clear(self) -> None:
        """Delete the counter, so that it reads as 0."""
        block(self._aio.clear())

    def expire_all(self, ttl: Duration | None) -> None:
        """Set or remove the TTL of the counter. Later increments do not change the TTL.

        :param ttl: The time from now after which the counter expires, or ``None`` to remove the TTL.
        :raises NotFoundError: This node does not have the counter.
        """
        block(self._aio.expire_all(ttl))

    __int__ = get


class Keyspace[V](_Mapping[V]):
    """A named set of documents, of which every node has a copy unless the keyspace is sharded.

    Get a keyspace from :meth:`Node.keyspace`. If two nodes write the same key, the write with the later timestamp wins
    on all nodes. Reads use this node's copy, unless the keyspace has a ``read_level``.

    A key is 1 to 511 bytes long in UTF-8. The counters and collections of a keyspace do not appear among its keys.
    ``datacake.Keyspace`` is a mutable mapping; ``datacake.aio.Keyspace`` has only the methods.
    """

    _aio: aio.Keyspace[V]

    def entry(self, key: str, *, level: Level | None = None) -> Entry[V] | None:
        """Return the value of ``key`` with its version and expiry time, or ``None`` if the key does not exist.

        :param level: The consistency level of the read. The newest value among that many replicas is returned. Default:
            the ``read_level`` of the keyspace.
        """
        return block(self._aio.entry(key, level=level))

    def watch(self, *, existing: bool = False, since: bytes | None = None) -> Watch[V]:
        """Start a :class:`Watch` that reports changes to this keyspace. By default, it reports only new changes.

        :param existing: If true, the watch first reports everything that the keyspace already contains.
        :param since: The ``position`` of an earlier watch, on any node, from which to resume.
        """
        return Watch(self._aio.watch(existing=existing, since=since))

    def watch_shards(self, *, local: bool = False, existing: bool = False,
                     since: Iterable[bytes] | None = None) -> ShardWatch[V]:
        """Start a :class:`ShardWatch`, in which each shard has its own position and its own resets.

        An unsharded keyspace counts as one local shard.

        :param local: If true, the watch covers only the shards of this node, and reports gains and losses of shards.
        :param existing: If true, the watch first reports everything that the shards already contain.
        :param since: The latest position of each shard to resume. Any other shard starts with all its documents.
        """
        return ShardWatch(self._aio.watch_shards(local=local, existing=existing, since=since))

    def scan_local(self, prefix: str = "", *, shards: Iterable[int] | None = None) -> Iterator[Entry[V]]:
        """Iterate like :meth:`scan`, but only over the shards of this node.

        The iteration raises an :exc:`~datacake.Error` if a shard is not on this node, or leaves meanwhile.

        :param shards: The numbers of the shards. Default: the shards that this node has when the iteration starts.
        """
        return block_each(self._aio.scan_local(prefix, shards=shards))

    def shard_of(self, key: str) -> int:
        """Return the number of the shard that has ``key``, or 0 if the keyspace is not sharded."""
        return self._aio.shard_of(key)

    def shard_map(self) -> list[ShardRoute]:
        """Return the nodes of each shard, indexed by the number of the shard. The call sends no message."""
        return self._aio.shard_map()

    def call(self, service: str, request: Any, *, key: str | None = None, codec: Codec[Any] = JSON,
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
        return block(self._aio.call(service, request, key=key, codec=codec, level=level, max_age=max_age,
                                    timeout=timeout))

    def counter(self, key: str) -> Counter:
        """Return the :class:`Counter` with this key. The counter does not have to exist."""
        return Counter(self._aio.counter(key))

    def map(self, key: str) -> Map[V]:
        """Return the :class:`Map` with this key, which uses the keyspace's codec. The map does not have to exist."""
        return Map(self._aio.map(key))

    def set(self, key: str) -> Set:
        """Return the :class:`Set` with this key. The set does not have to exist."""
        return Set(self._aio.set(key))

    def sorted_set(self, key: str) -> SortedSet:
        """Return the :class:`SortedSet` with this key. The sorted set does not have to exist."""
        return SortedSet(self._aio.sorted_set(key))

    def redis_list(self, key: str) -> RedisList:
        """Return the :class:`RedisList` with this key. The list does not have to exist."""
        return RedisList(self._aio.redis_list(key))
