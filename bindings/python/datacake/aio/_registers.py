"""Registers and locks, which are linearizable."""
import logging
import queue
import threading
from collections.abc import Callable
from typing import Any, Self, overload

from .. import _c, errors
from .._c import Letter, ffi, lib
from .._runtime import Runtime, through
from .._values import TEXT, Codec, Duration, Entry
from .._waiting import Deadline, Deliver, delivery, start_thread

_UPDATE_TRIES = 1000
_CANCEL_POLL = 0.1  # The event that cancels the wait for a lock is checked at this interval, in seconds.
_log = logging.getLogger("datacake")


class Register[V]:
    """A linearizable key: all operations on it, from all nodes, take effect in a single order.

    Get a register from :meth:`Node.register`. Every operation requires a majority of the acceptors, and raises
    :exc:`~datacake.NotEnoughNodesError` without one. A change that raises :exc:`~datacake.UncertainError` may have been
    applied, or may still be applied later.
    """

    def __init__(self, runtime: Runtime, keyspace: str, key: str, codec: Codec[V]) -> None:
        self.keyspace, self.key = keyspace, key
        self._runtime, self._codec = runtime, codec

    async def entry(self) -> Entry[V] | None:
        """Return the current value with its version and expiry time, or ``None`` if the register does not exist.

        The result is never stale.
        """
        try:
            return self._entry(await self._ask(lib.CAKE_REGISTER_GET))
        except errors.NotFoundError:
            return None

    @overload
    async def get(self) -> V | None: ...
    @overload
    async def get[T](self, default: T) -> V | T: ...
    async def get(self, default: Any = None) -> Any:
        """Return the current value, or ``default`` if the register does not exist."""
        return entry.value if (entry := await self.entry()) else default

    async def put(self, value: V, *, ttl: Duration | None = None, if_version: int | None = None) -> int:
        """Set the value and return the new version.

        :param ttl: The time after which the register expires. Default: no expiry.
        :param if_version: The version that the register must have (compare-and-set). Version 0 means that the register
            must not exist. Default: no condition.
        :raises ConflictError: The register does not have the version ``if_version``.
        """
        data, ttl_ms = _c.dump(self._codec, value), _c.milliseconds(ttl)
        return (await self._ask(lib.CAKE_REGISTER_PUT, if_version, value=_c.borrowed(data), ttl_ms=ttl_ms)).version

    async def delete(self, *, if_version: int | None = None) -> bool:
        """Delete the register, and return whether it existed.

        :param if_version: The version that the register must have. Default: no condition.
        :raises ConflictError: The register does not have the version ``if_version``.
        """
        try:
            await self._ask(lib.CAKE_REGISTER_DEL, if_version)
        except errors.NotFoundError:
            return False
        return True

    async def add(self, amount: int = 1) -> int:
        """Atomically add ``amount`` to the value and return the sum.

        The value is stored as a decimal integer, and a register that does not exist counts as 0. The register keeps its
        TTL. Clients that each add 1 get unique numbers.
        """
        return (await self._ask(lib.CAKE_REGISTER_ADD, number=_c.int64(amount), keeps_ttl=True)).number

    async def update(self, change: Callable[[V | None], V]) -> V:
        """Atomically replace the value with the result of ``change``, and return the new value.

        If another client changes the register first, ``change`` is called again with the newer value. The new value has
        no TTL.

        :param change: A function that receives the current value, or ``None`` if the register does not exist.
        :raises BusyError: Other clients changed the register first in each of 1000 attempts.
        """
        for _ in range(_UPDATE_TRIES):
            entry = await self.entry()
            value = change(entry.value if entry else None)
            try:
                await self.put(value, if_version=entry.version if entry else 0)
            except errors.ConflictError as error:
                if error.code != "CAKE_ECONFLICT":
                    raise
            else:
                return value
        raise errors.BusyError(f"cannot update register {self.key!r}: other clients kept changing it")

    async def wait(self, version: int, timeout: Duration | None = None) -> Entry[V] | None:
        """Wait until the register's version differs from ``version``.

        :param version: The last version that the caller has seen. Use 0 to wait until the register exists.
        :param timeout: The maximum time to wait. Default: no limit.
        :returns: The new entry, or ``None`` if the register no longer exists.
        :raises TimedOutError: The version did not change in time.
        """
        deadline = Deadline(timeout)
        while True:
            try:
                return self._entry(await self._ask(lib.CAKE_REGISTER_WAIT, expected=version,
                                                   timeout_ms=deadline.step_ms(10)))
            except errors.NotFoundError:
                return None
            except errors.TimedOutError:
                if not deadline.left:
                    raise

    def _entry(self, letter: Letter) -> Entry[V] | None:
        return letter.entry(self.key, self._codec) if letter.kind == _c.DOCUMENT else None

    async def _ask(self, verb: int, if_version: int | None = None, **members: Any) -> Letter:
        keyspace, key = ffi.new("char[]", _c.name(self.keyspace)), _c.encode(self.key)
        if if_version is not None:
            members.update(condition=lib.CAKE_REGISTER_IF_VERSION, expected=if_version)
        request = _c.sized("cake_register_request_t", verb=verb, keyspace=keyspace, key=_c.borrowed(key), **members)
        return await self._runtime.ask("register", self._runtime.registers, request, callback=lib.on_agreed)


def _is_interrupt(raised: object) -> bool:
    """Recognize KeyboardInterrupt, SystemExit, a cancellation and the like, also inside a group of exceptions."""
    return isinstance(raised, BaseException) and not isinstance(raised, Exception)


class _Hold(threading.Thread):
    """Takes a lock, keeps it, and releases it. C does that only by blocking calls, which nobody could interrupt; and
    so a lock that comes after its caller has gone is released, too."""

    def __init__(self, lock: Lock, deadline: Deadline, cancel: threading.Event | None, taken: Deliver) -> None:
        super().__init__(name="datacake-lock", daemon=True)
        self.token = 0
        self.ends: queue.SimpleQueue[Deliver] = queue.SimpleQueue()  # who wants it to end, and to be told
        self._of, self._deadline, self._cancel, self._taken = lock, deadline, cancel, taken
        self._is_abandoned = ffi.new("bool *")
        self._runtime = lock._runtime
        self._gate, self._c = self._runtime.inner_gate(), ffi.new("cake_lock_t **")

    def is_held(self) -> bool:
        return through(self._gate, "lock_is_held", self._c[0]) == 1

    def abandon(self) -> None:
        """End the wait, and release the lock if it has been acquired. A closing node waits for that release."""
        lib.cancellation_request(self._is_abandoned)
        self.ends.put(lambda err: None)
        holds = self._runtime.abandoned_holds
        holds.difference_update([hold for hold in holds.copy() if not hold.is_alive()])
        if self.is_alive():
            holds.add(self)

    def relay_cancel(self, cancel: threading.Event, is_answered: threading.Event) -> None:
        """Pass the event on to the flag that C polls, because this hold's own thread is blocked inside C."""
        while not is_answered.wait(_CANCEL_POLL):
            if cancel.is_set():
                lib.cancellation_request(self._is_abandoned)
                return

    def run(self) -> None:
        if err := self._await_turn():
            return self._taken(err)
        try:
            tell, err = self._keep()
        finally:
            self._of._turn.release()
        tell(err)

    def _await_turn(self) -> int:
        while not self._of._turn.acquire(timeout=min(self._deadline.left, 0.1)):
            if not self._runtime.is_open:
                return int(lib.CAKE_ECLOSED)
            if self._is_over():
                return int(lib.CAKE_ECONFLICT)
        return 0

    def _is_over(self) -> bool:
        return not self._deadline.left or self._is_canceled()

    def _is_canceled(self) -> bool:
        return not self.ends.empty() or (self._cancel is not None and self._cancel.is_set())

    def _keep(self) -> tuple[Deliver, int]:
        """Returns whom to tell how it has ended, and what."""
        if err := self._take():
            return self._taken, err
        self.token = through(self._gate, "lock_token", self._c[0])
        self._taken(min(self.token, 0))
        released = self.ends.get()
        lib.gate_shut(self._gate)
        return released, through(self._runtime.gate, "lock_release", self._c[0])

    def _take(self) -> int:
        lock, runtime = self._of, self._runtime
        options = _c.sized("cake_lock_options_t", lease_ms=lock._lease_ms, holder=_c.borrowed(lock._holder),
                           is_canceled=lib.cancellation_is_requested, arg=self._is_abandoned)
        while not self._is_canceled():
            options.wait_ms = self._deadline.step_ms(0.5) if self._deadline.left else 0
            err = through(runtime.gate, "lock_take", runtime.registers, lock._name, options, self._c)
            may_pass = err in (lib.CAKE_ECONFLICT, lib.CAKE_ENOTENOUGHNODES, lib.CAKE_EUNCERTAIN)
            if not may_pass or not self._deadline.left:
                return err
        return int(lib.CAKE_ECANCELED)


class Lock:
    """A cluster-wide lock with a lease, which the node renews automatically.

    Get a lock from :meth:`Node.lock`. As a context manager, it is acquired on entry and released on exit. Entry raises
    :exc:`~datacake.TimedOutError` if another client still holds the lock after the timeout.

    The lock is not reentrant. Threads or tasks that share one ``Lock`` object take turns: the next one acquires the
    lock only after :meth:`release`, even if the lease has expired.
    """

    def __init__(self, runtime: Runtime, name: str, lease: Duration, holder: str, timeout: Duration | None) -> None:
        self.name = name
        self._runtime, self._name, self._holder = runtime, _c.name(name), _c.encode(holder)
        self._lease_ms, self._timeout = _c.milliseconds(lease), timeout
        if 0 < self._lease_ms < 100:
            raise errors.InvalidError(f"the lease must be at least 0.1 seconds, not {lease}")
        self._hold: _Hold | None = None
        # One hold at a time, even after its lease: else a thread would get the token of the next, and release its lock.
        self._turn = threading.Lock()

    async def acquire(self, timeout: Duration | None = None, *, cancel: threading.Event | None = None) -> bool:
        """Acquire the lock.

        If the task is canceled, the wait ends, and the node releases a lock that it acquires too late.

        :param timeout: The maximum time to wait. With 0, the method tries once. Default: the ``timeout`` that was
            passed to :meth:`Node.lock`.
        :param cancel: An event that any thread can set to end the wait. The call checks the event twice per second.
        :returns: ``True`` if the lock was acquired, or ``False`` if another client still holds it or ``cancel`` is set.
        :raises NotEnoughNodesError: A majority of the acceptors is still unavailable after the timeout.
        """
        if not isinstance(cancel, threading.Event | None):
            raise TypeError(f"cancel must be a threading.Event, not {cancel!r}")
        self._runtime.check_may_wait()
        deadline, holds = Deadline(self._timeout if timeout is None else timeout), []
        is_answered = threading.Event()

        def order(taken: Deliver) -> None:
            holds.append(_Hold(self, deadline, cancel, taken))
            start_thread(holds[0])
            if cancel is not None:
                start_thread(threading.Thread(target=holds[0].relay_cancel, args=(cancel, is_answered),
                                              name="datacake-lock-cancel", daemon=True))

        try:
            err = await delivery(order)
            if err in (lib.CAKE_ECONFLICT, lib.CAKE_ECANCELED):
                return False
            _c.check(err, about=f"lock {self.name!r}")
            self._hold = holds.pop()
            return True
        finally:
            for abandoned in holds:
                abandoned.abandon()
            is_answered.set()

    async def release(self) -> None:
        """Release the lock. If this call fails, the lock becomes free when its lease expires.

        :raises LockLostError: The lock was lost at some time after it was acquired.
        :raises InvalidError: This object has not acquired the lock.
        """
        hold, self._hold = self._hold, None
        if hold is None:
            raise errors.InvalidError(f"lock {self.name!r} was not acquired")
        if not self._runtime.is_open:
            hold.ends.put(lambda err: None)
            _c.check(lib.CAKE_ECLOSED)
        err = await delivery(hold.ends.put)
        if err == lib.CAKE_ECONFLICT:
            raise errors.LockLostError(f"lock {self.name!r} was lost while it was held")
        _c.check(err, about=f"lock {self.name!r}")

    @property
    def held(self) -> bool:
        """This property is ``True`` if this object has acquired the lock and has not released or lost it."""
        hold = self._hold
        return hold is not None and hold.is_held()

    @property
    def token(self) -> int:
        """The fencing token, which is greater than the token of every previous holder of the lock.

        Send the token with each write to the protected resource, and make the resource reject any token lower than the
        highest one it has seen.

        :raises InvalidError: This object has not acquired the lock.
        """
        if (hold := self._hold) is None:
            raise errors.InvalidError(f"lock {self.name!r} was not acquired")
        return hold.token

    async def holder(self) -> Entry[str] | None:
        """Return the current holder of the lock, or ``None`` if the lock is free.

        The ``value`` of the entry is the ``holder`` string that the client passed to :meth:`Node.lock`. The ``version``
        is that client's fencing token.
        """
        return await Register(self._runtime, "datacake.locks", self.name, TEXT).entry()

    async def __aenter__(self) -> Self:
        if not await self.acquire():
            raise errors.TimedOutError(f"timed out waiting for lock {self.name!r}: "
                                       "another client holds it, or too few acceptors respond")
        return self

    async def __aexit__(self, *exception: object) -> None:
        try:
            await self.release()
        except errors.Error as error:
            raised = exception[1] if len(exception) > 1 else None
            if not _is_interrupt(raised):
                raise
            # The caller would catch the error and continue. The lock becomes free when its lease expires.
            _log.warning("cannot release lock %r while the program is interrupted: %s", self.name, error)
