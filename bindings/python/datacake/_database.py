"""Blocking access to the consistent Redis databases."""
from collections.abc import Iterator
from typing import Any, overload

from . import aio
from ._values import Duration, Entry
from ._waiting import block, block_each
from .aio._database import Transaction


class Database[V]:
    """A consistent Redis database. Get one from :meth:`Node.database`.

    The keys are those that Redis clients see. All methods are linearizable, and need a majority of the replicas. A
    method raises :exc:`~datacake.NotEnoughNodesError` if nothing was written, and :exc:`~datacake.UncertainError` if
    its write may have been applied.

    The attribute ``number`` is the number of the database.
    """

    def __init__(self, database: aio.Database[V]) -> None:
        self._aio = database
        self.number = database.number

    def __repr__(self) -> str:
        return repr(self._aio)

    def entry(self, key: str) -> Entry[V] | None:
        """Return a string with its version and expiry time, or ``None`` if the key does not exist.

        :raises InvalidError: The key has another type, such as hash.
        """
        return block(self._aio.entry(key))

    @overload
    def get(self, key: str) -> V | None: ...
    @overload
    def get[T](self, key: str, default: T) -> V | T: ...
    def get(self, key: str, default: Any = None) -> Any:
        """Return the value of a string, or ``default`` if the key does not exist."""
        return block(self._aio.get(key, default))

    def put(self, key: str, value: V, *, ttl: Duration | None = None, if_version: int | None = None) -> int:
        """Replace a key of any type with a string, and return its new version.

        :param ttl: The key expires after this time. Default: no TTL.
        :param if_version: Write only if the key has this version. Version 0 means that the key must not exist.
        :raises ConflictError: The key has another version.
        """
        return block(self._aio.put(key, value, ttl=ttl, if_version=if_version))

    def delete(self, key: str, *, if_version: int | None = None) -> bool:
        """Delete a key of any type, and return whether it existed. ``if_version`` works as in :meth:`put`."""
        return block(self._aio.delete(key, if_version=if_version))

    def commit(self, transaction: Transaction[V]) -> list[Entry[V] | None]:
        """Run a transaction atomically, and return one item for each call of :meth:`~datacake.Transaction.get`.

        An item is ``None`` if its key does not exist or is not a string.

        :raises ConflictError: A condition is false, so nothing was written.
        """
        return block(self._aio.commit(transaction))

    def scan(self, prefix: str = "", *, after: str | None = None) -> Iterator[Entry[V]]:
        """Iterate over the strings whose keys start with ``prefix``, in bytewise order. Other types are skipped.

        The keys are read in pages of up to 1,000. Each page is a point-in-time view, but the whole scan is not.

        :param after: Start after this key.
        """
        return block_each(self._aio.scan(prefix, after=after))

    def keys(self, prefix: str = "", *, after: str | None = None) -> Iterator[str]:
        """Iterate over the keys of all types, in the same way as :meth:`scan`."""
        return block_each(self._aio.keys(prefix, after=after))

    def execute(self, command: str, *arguments: str | bytes | float) -> Any:
        """Run a Redis command, such as ``execute("HSET", "cart", "mug", 2)``, and return its reply.

        The codec does not apply. A reply is ``bytes``, ``int``, ``None``, a list, or ``str`` for a status such as "OK".

        :raises InvalidError: The command has failed with an error such as ``WRONGTYPE``, or it blocks or subscribes.
        """
        return block(self._aio.execute(command, *arguments))
