"""Blocking registers and locks."""
import threading
from collections.abc import Callable
from typing import Any, Self, overload

from . import aio
from ._values import Duration, Entry
from ._waiting import block


class Register[V]:
    """A linearizable key: all operations on it, from all nodes, take effect in a single order.

    Get a register from :meth:`Node.register`. Every operation requires a majority of the acceptors, and raises
    :exc:`~datacake.NotEnoughNodesError` without one. A change that raises :exc:`~datacake.UncertainError` may have been
    applied, or may still be applied later.
    """

    def __init__(self, register: aio.Register[V]) -> None:
        self._aio = register
        self.keyspace, self.key = register.keyspace, register.key

    def entry(self) -> Entry[V] | None:
        """Return the current value with its version and expiry time, or ``None`` if the register does not exist.

        The result is never stale.
        """
        return block(self._aio.entry())

    @overload
    def get(self) -> V | None: ...
    @overload
    def get[T](self, default: T) -> V | T: ...
    def get(self, default: Any = None) -> Any:
        """Return the current value, or ``default`` if the register does not exist."""
        return block(self._aio.get(default))

    def put(self, value: V, *, ttl: Duration | None = None, if_version: int | None = None) -> int:
        """Set the value and return the new version.

        :param ttl: The time after which the register expires. Default: no expiry.
        :param if_version: The version that the register must have (compare-and-set). Version 0 means that the register
            must not exist. Default: no condition.
        :raises ConflictError: The register does not have the version ``if_version``.
        """
        return block(self._aio.put(value, ttl=ttl, if_version=if_version))

    def delete(self, *, if_version: int | None = None) -> bool:
        """Delete the register, and return whether it existed.

        :param if_version: The version that the register must have. Default: no condition.
        :raises ConflictError: The register does not have the version ``if_version``.
        """
        return block(self._aio.delete(if_version=if_version))

    def add(self, amount: int = 1) -> int:
        """Atomically add ``amount`` to the value and return the sum.

        The value is stored as a decimal integer, and a register that does not exist counts as 0. The register keeps its
        TTL. Clients that each add 1 get unique numbers.
        """
        return block(self._aio.add(amount))

    def update(self, change: Callable[[V | None], V]) -> V:
        """Atomically replace the value with the result of ``change``, and return the new value.

        If another client changes the register first, ``change`` is called again with the newer value. The new value has
        no TTL.

        :param change: A function that receives the current value, or ``None`` if the register does not exist.
        :raises BusyError: Other clients changed the register first in each of 1000 attempts.
        """
        return block(self._aio.update(change))

    def wait(self, version: int, timeout: Duration | None = None) -> Entry[V] | None:
        """Wait until the register's version differs from ``version``.

        :param version: The last version that the caller has seen. Use 0 to wait until the register exists.
        :param timeout: The maximum time to wait. Default: no limit.
        :returns: The new entry, or ``None`` if the register no longer exists.
        :raises TimedOutError: The version did not change in time.
        """
        return block(self._aio.wait(version, timeout))


class Lock:
    """A cluster-wide lock with a lease, which the node renews automatically.

    Get a lock from :meth:`Node.lock`. As a context manager, it is acquired on entry and released on exit. Entry raises
    :exc:`~datacake.TimedOutError` if another client still holds the lock after the timeout.

    The lock is not reentrant. Threads or tasks that share one ``Lock`` object take turns: the next one acquires the
    lock only after :meth:`release`, even if the lease has expired.
    """

    def __init__(self, lock: aio.Lock) -> None:
        self._aio = lock
        self.name = lock.name

    def acquire(self, timeout: Duration | None = None, *, cancel: threading.Event | None = None) -> bool:
        """Acquire the lock.

        If Ctrl-C interrupts the call, the wait ends, and the node releases a lock that it acquires too late.

        :param timeout: The maximum time to wait. With 0, the method tries once. Default: the ``timeout`` that was
            passed to :meth:`Node.lock`.
        :param cancel: An event that any thread can set to end the wait. The call checks the event twice per second.
        :returns: ``True`` if the lock was acquired, or ``False`` if another client still holds it or ``cancel`` is set.
        :raises NotEnoughNodesError: A majority of the acceptors is still unavailable after the timeout.
        """
        return block(self._aio.acquire(timeout, cancel=cancel))

    def release(self) -> None:
        """Release the lock. If this call fails, the lock becomes free when its lease expires.

        :raises LockLostError: The lock was lost at some time after it was acquired.
        :raises InvalidError: This object has not acquired the lock.
        """
        block(self._aio.release())

    @property
    def held(self) -> bool:
        """This property is ``True`` if this object has acquired the lock and has not released or lost it."""
        return self._aio.held

    @property
    def token(self) -> int:
        """The fencing token, which is greater than the token of every previous holder of the lock.

        Send the token with each write to the protected resource, and make the resource reject any token lower than the
        highest one it has seen.

        :raises InvalidError: This object has not acquired the lock.
        """
        return self._aio.token

    def holder(self) -> Entry[str] | None:
        """Return the current holder of the lock, or ``None`` if the lock is free.

        The ``value`` of the entry is the ``holder`` string that the client passed to :meth:`Node.lock`. The ``version``
        is that client's fencing token.
        """
        return block(self._aio.holder())

    def __enter__(self) -> Self:
        block(self._aio.__aenter__())
        return self

    def __exit__(self, *exception: object) -> None:
        block(self._aio.__aexit__(*exception))
