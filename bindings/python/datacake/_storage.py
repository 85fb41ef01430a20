"""The interface of a storage backend that is written in Python."""
import abc
import dataclasses
from collections.abc import Iterable, Sequence


@dataclasses.dataclass(frozen=True, slots=True)
class Row:
    """A record that a :class:`StorageBackend` must return exactly as it was written.

    :param keyspace: The name of the keyspace. The node keeps its own state in the keyspace with the empty name.
    :param id: The 16 bytes that identify the row in its keyspace. An ID always belongs to the same key.
    :param key: The key, which has 1 to 511 bytes.
    :param value: The value, which can be empty, or ``None`` if the row is the tombstone of a deleted key.
    :param stamp: The 24 bytes that identify the write and give its time.
    """

    keyspace: str
    id: bytes
    key: bytes
    value: bytes | None
    stamp: bytes


class StorageBackend(abc.ABC):
    """The base class for a storage backend, which holds a node's copy of the store.

    Pass an instance in the argument ``storage`` of :class:`Node`, and test the class with :func:`check_backend`.

    The methods run one at a time, but on different threads. They must not be coroutines, and must not call their node.
    If a method raises an exception, the node logs it, and the operation fails with :exc:`StorageError`. An ``OSError``
    with ``errno.ENOSPC`` means that the disk is full.
    """

    @abc.abstractmethod
    def write(self, rows: Sequence[Row], erased: Sequence[tuple[str, bytes]]) -> None:
        """Store and erase rows in one atomic transaction, which must be durable when the method returns.

        No row occurs twice in one call. If the method raises an exception, it must leave all rows unchanged.

        :param rows: The rows to store. Each row replaces the row with the same keyspace and ID.
        :param erased: The keyspace and the ID of each row to remove. Such a row may not exist.
        """

    @abc.abstractmethod
    def fetch(self, keyspace: str, id: bytes) -> Row | None:
        """Return the row with this ID, which may be a tombstone, or ``None`` if there is no such row."""

    @abc.abstractmethod
    def scan(self, keyspace: str, start: bytes, limit: int) -> Iterable[Row]:
        """Return the first ``limit`` rows whose keys are not less than ``start``, in bytewise order of their keys.

        The result includes tombstones. It may be a generator, which the node closes before the next call.
        """

    @abc.abstractmethod
    def keyspaces(self) -> Iterable[str]:
        """Return the name of each keyspace that has a row, in any order."""

    def close(self) -> None:
        """Release the resources of the backend. The node calls this method when it closes or fails to start."""

    def mark_copy(self) -> None:
        """Mark the rows as an outdated copy. Call this method after other tools have restored the backend's data.

        A node that starts with the backend then counts toward quorums only after it has caught up with its cluster.
        No node may be using the backend during the call. The backend stays open.

        :raises NotJoinedError: The backend is empty, or was copied before its node had joined the cluster.
        """
        from ._storage_adapter import mark_copy  # That module imports this one.
        mark_copy(self)
