"""The consistent Redis databases."""
import operator
from collections.abc import AsyncIterator
from typing import Any, Self, overload

from .. import _c, errors
from .._c import Letter, ffi, lib
from .._replies import read_reply
from .._runtime import Runtime
from .._values import Codec, Duration, Entry

DATABASES = 16


class Transaction[V]:
    """Conditions and operations for :meth:`Database.commit`. Each method returns the transaction::

        db.commit(datacake.Transaction().if_version("stock", entry.version).put("stock", 4).put("order:17", 1))

    All conditions are checked before the first operation runs. Each operation sees the writes before it.
    """

    def __init__(self) -> None:
        self._conditions: list[dict[str, Any]] = []
        self._operations: list[dict[str, Any]] = []

    def if_version(self, key: str, version: int) -> Self:
        """Require that the key has this version. Version 0 requires that the key does not exist."""
        if not 0 <= operator.index(version) < 2**64:
            raise errors.InvalidError(f"a version must be from 0 to 2**64 - 1, not {version}")
        self._conditions.append({"test": lib.CAKE_CONSISTENT_IF_VERSION, "key": key, "version": version})
        return self

    def if_exists(self, key: str) -> Self:
        """Require that the key exists, with any type."""
        self._conditions.append({"test": lib.CAKE_CONSISTENT_IF_EXISTS, "key": key})
        return self

    def if_value(self, key: str, value: V) -> Self:
        """Require that the key is a string whose bytes equal the encoded value."""
        self._conditions.append({"test": lib.CAKE_CONSISTENT_IF_VALUE, "key": key, "value": value})
        return self

    def get(self, key: str) -> Self:
        """Read a key. :meth:`Database.commit` returns its entry."""
        self._operations.append({"verb": lib.CAKE_CONSISTENT_GET, "key": key})
        return self

    def put(self, key: str, value: V, *, ttl: Duration | None = None) -> Self:
        """Replace a key of any type with a string. The key has no TTL unless ``ttl`` is given."""
        self._operations.append({"verb": lib.CAKE_CONSISTENT_PUT, "key": key, "value": value,
                                 "ttl_ms": _c.milliseconds(ttl)})
        return self

    def delete(self, key: str) -> Self:
        """Delete a key of any type, if it exists."""
        self._operations.append({"verb": lib.CAKE_CONSISTENT_DELETE, "key": key})
        return self


class Database[V]:
    """A consistent Redis database. Get one from :meth:`Node.database`.

    The keys are those that Redis clients see. All methods are linearizable, and need a majority of the replicas. A
    method raises :exc:`~datacake.NotEnoughNodesError` if nothing was written, and :exc:`~datacake.UncertainError` if
    its write may have been applied.

    The attribute ``number`` is the number of the database.
    """

    def __init__(self, runtime: Runtime, number: int, codec: Codec[V]) -> None:
        if not 0 <= operator.index(number) < DATABASES:
            raise errors.InvalidError(f"the number of a database must be from 0 to {DATABASES - 1}, not {number}")
        self._runtime, self.number, self._codec = runtime, number, codec

    def __repr__(self) -> str:
        return f"<Database {self.number}>"

    async def entry(self, key: str) -> Entry[V] | None:
        """Return a string with its version and expiry time, or ``None`` if the key does not exist.

        :raises InvalidError: The key has another type, such as hash.
        """
        rows = (await self._run(Transaction[V]().get(key)))[0].entries
        if rows and not _is_string(rows[0]):
            raise errors.InvalidError(f"{key!r} is a {_c.decode(rows[0].note)}; read it with a Redis client or with execute()")
        return rows[0].entry(key, self._codec) if rows else None

    @overload
    async def get(self, key: str) -> V | None: ...
    @overload
    async def get[T](self, key: str, default: T) -> V | T: ...
    async def get(self, key: str, default: Any = None) -> Any:
        """Return the value of a string, or ``default`` if the key does not exist."""
        entry = await self.entry(key)
        return default if entry is None else entry.value

    async def put(self, key: str, value: V, *, ttl: Duration | None = None, if_version: int | None = None) -> int:
        """Replace a key of any type with a string, and return its new version.

        :param ttl: The key expires after this time. Default: no TTL.
        :param if_version: Write only if the key has this version. Version 0 means that the key must not exist.
        :raises ConflictError: The key has another version.
        """
        return (await self._run(self._guarded(key, if_version).put(key, value, ttl=ttl)))[0].entries[0].version

    async def delete(self, key: str, *, if_version: int | None = None) -> bool:
        """Delete a key of any type, and return whether it existed. ``if_version`` works as in :meth:`put`."""
        return bool((await self._run(self._guarded(key, if_version).delete(key)))[0].entries)

    async def commit(self, transaction: Transaction[V]) -> list[Entry[V] | None]:
        """Run a transaction atomically, and return one item for each call of :meth:`~datacake.Transaction.get`.

        An item is ``None`` if its key does not exist or is not a string.

        :raises ConflictError: A condition is false, so nothing was written.
        """
        reads = [(step["key"], outcome.entries)
                 for step, outcome in zip(transaction._operations.copy(), await self._run(transaction), strict=True)
                 if step["verb"] == lib.CAKE_CONSISTENT_GET]
        return [rows[0].entry(key, self._codec) if rows and _is_string(rows[0]) else None for key, rows in reads]

    async def scan(self, prefix: str = "", *, after: str | None = None) -> AsyncIterator[Entry[V]]:
        """Iterate over the strings whose keys start with ``prefix``, in bytewise order. Other types are skipped.

        The keys are read in pages of up to 1,000. Each page is a point-in-time view, but the whole scan is not.

        :param after: Start after this key.
        """
        async for row in self._rows(prefix, after, lib.CAKE_CONSISTENT_STRINGS):
            if _is_string(row):
                yield row.entry(_c.decode(row.key), self._codec)

    async def keys(self, prefix: str = "", *, after: str | None = None) -> AsyncIterator[str]:
        """Iterate over the keys of all types, in the same way as :meth:`scan`."""
        async for row in self._rows(prefix, after, lib.CAKE_CONSISTENT_KEYS_ONLY):
            yield _c.decode(row.key)

    async def execute(self, command: str, *arguments: str | bytes | float) -> Any:
        """Run a Redis command, such as ``execute("HSET", "cart", "mug", 2)``, and return its reply.

        The codec does not apply. A reply is ``bytes``, ``int``, ``None``, a list, or ``str`` for a status such as "OK".

        :raises InvalidError: The command has failed with an error such as ``WRONGTYPE``, or it blocks or subscribes.
        """
        data = [_word(word) for word in (command, *arguments)]
        words = ffi.new("cake_slice_t[]", [_c.borrowed(word) for word in data])
        commands = ffi.new("cake_redis_command_t *", {"words": words, "count": len(data)})
        if not lib.cake_redis_is_batchable(commands):
            raise errors.InvalidError(f"{command} needs a connection of its own; send it with a Redis client")
        batch = _c.sized("cake_redis_batch_t", db=self.number, commands=commands, count=1)
        letter = await self._runtime.ask("redis_run", self._runtime.redis, batch, callback=lib.on_replied)
        return read_reply(letter.value)

    def _guarded(self, key: str, version: int | None) -> Transaction[V]:
        return Transaction() if version is None else Transaction[V]().if_version(key, version)

    async def _rows(self, prefix: str, after: str | None, content: int) -> AsyncIterator[Letter]:
        while True:
            page = Transaction[V]()
            page._operations.append({"verb": lib.CAKE_CONSISTENT_SCAN, "key": prefix, "content": content,
                                     **({} if after is None else {"after": after})})
            (outcome,) = await self._run(page)
            for row in outcome.entries:
                yield row
            if not outcome.has_more:
                return
            after = _c.decode(outcome.entries[-1].key)

    def _borrowed(self, step: dict[str, Any]) -> dict[str, Any]:
        """Encode the keys and the value of a step. The result keeps those bytes alive."""
        data: dict[str, bytes] = {name: _c.encode(step[name]) for name in ("key", "after") if name in step}
        if "value" in step:
            data["value"] = _c.dump(self._codec, step["value"])
        return step | {name: _c.borrowed(piece) for name, piece in data.items()}

    async def _run(self, transaction: Transaction[V]) -> tuple[_c.Outcome, ...]:
        tests = [self._borrowed(step) for step in transaction._conditions]
        steps = [self._borrowed(step) for step in transaction._operations]
        if max(len(tests), len(steps)) > lib.CAKE_CONSISTENT_COUNT_MAX:
            raise errors.TooBigError(f"a transaction can have at most {lib.CAKE_CONSISTENT_COUNT_MAX} conditions and "
                                     "as many operations")
        conditions = ffi.new("cake_consistent_condition_t[]", tests)
        operations = ffi.new("cake_consistent_operation_t[]", steps)
        request = _c.sized("cake_consistent_request_t", db=self.number, conditions=conditions,
                           condition_count=len(tests), operations=operations, operation_count=len(steps))
        return (await self._runtime.ask("consistent", self._runtime.redis, request, callback=lib.on_committed)).outcomes


def _word(word: str | bytes | float) -> bytes:
    if isinstance(word, bool) or not isinstance(word, (str, bytes, int, float)):
        raise TypeError(f"an argument must be str, bytes, int or float, not {type(word).__name__}")
    return word if isinstance(word, bytes) else _c.encode(str(word))


def _is_string(row: Letter) -> bool:
    return row.note == b"string"
