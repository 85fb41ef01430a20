"""What only one may win: registers and locks."""
import queue
import threading
from collections.abc import Callable
from typing import Any, Generic, Self, TypeVar, overload

from .. import _c, errors
from .._c import Letter, ffi, lib
from .._runtime import Runtime, through
from .._values import TEXT, Codec, Duration, Entry, V
from .._waiting import Deadline, Deliver, delivery

T = TypeVar("T")
_UPDATE_TRIES = 1000


class Register(Generic[V]):
    """A value whose changes a majority of the acceptors has agreed on: all calls on all nodes happen in one order."""

    def __init__(self, runtime: Runtime, keyspace: str, key: str, codec: Codec[V]) -> None:
        self.keyspace, self.key = keyspace, key
        self._runtime, self._codec = runtime, codec

    async def entry(self) -> Entry[V] | None:
        """The value with its version and its end; never an old one."""
        try:
            return self._entry(await self._ask(lib.CAKE_REGISTER_GET))
        except errors.NotFoundError:
            return None

    @overload
    async def get(self) -> V | None: ...
    @overload
    async def get(self, default: T) -> V | T: ...
    async def get(self, default: Any = None) -> Any:
        return entry.value if (entry := await self.entry()) else default

    async def put(self, value: V, *, ttl: Duration | None = None, if_version: int | None = None) -> int:
        """Returns the new version. ConflictError unless it has `if_version`; 0 stands for none."""
        data, ttl_ms = _c.dump(self._codec, value), _c.milliseconds(ttl)
        return (await self._ask(lib.CAKE_REGISTER_PUT, if_version, value=_c.borrowed(data), ttl_ms=ttl_ms)).version

    async def delete(self, *, if_version: int | None = None) -> bool:
        """Returns whether there was a value."""
        try:
            await self._ask(lib.CAKE_REGISTER_DEL, if_version)
        except errors.NotFoundError:
            return False
        return True

    async def add(self, amount: int = 1) -> int:
        """Adds to a decimal number, or to 0, and returns the sum: a sequence that gives no number twice."""
        return (await self._ask(lib.CAKE_REGISTER_ADD, number=_c.int64(amount), keeps_ttl=True)).number

    async def update(self, change: Callable[[V | None], V]) -> V:
        """Puts what `change` makes of the value, with no ttl, and returns it. Begins anew if another came between."""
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
        raise errors.BusyError(f"others kept changing the register {self.key!r}")

    async def wait(self, version: int, timeout: Duration | None = None) -> Entry[V] | None:
        """Until it has another version than this one (0: until it has a value), or TimedOutError."""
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


class _Hold(threading.Thread):
    """Takes a lock, keeps it, and releases it. C does that only by blocking calls, which nobody could interrupt; and
    so a lock that comes after its caller has gone is released, too."""

    def __init__(self, lock: "Lock", deadline: Deadline, taken: Deliver) -> None:
        super().__init__(name="datacake-lock", daemon=True)
        self.token = 0
        self.ends: queue.SimpleQueue[Deliver] = queue.SimpleQueue()  # who wants it to end, and to be told
        self._of, self._deadline, self._taken = lock, deadline, taken
        self._runtime = lock._runtime
        self._gate, self._c = self._runtime.inner_gate(), ffi.new("cake_lock_t **")

    def is_held(self) -> bool:
        return through(self._gate, "lock_is_held", self._c[0]) == 1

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
        return not self._deadline.left or not self.ends.empty()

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
        options = _c.sized("cake_lock_options_t", lease_ms=lock._lease_ms, holder=_c.borrowed(lock._holder))
        while True:
            options.wait_ms = self._deadline.step_ms(0.5) if self._deadline.left else 0
            err = through(runtime.gate, "lock_take", runtime.registers, lock._name, options, self._c)
            may_pass = err in (lib.CAKE_ECONFLICT, lib.CAKE_ENOTENOUGHNODES, lib.CAKE_EUNCERTAIN)
            if not may_pass or self._is_over():
                return err


class Lock:
    """A lock for the whole cluster, with a lease that the node renews. It is not reentrant."""

    def __init__(self, runtime: Runtime, name: str, lease: Duration, holder: str, timeout: Duration | None) -> None:
        self.name = name
        self._runtime, self._name, self._holder = runtime, _c.name(name), _c.encode(holder)
        self._lease_ms, self._timeout = _c.milliseconds(lease), timeout
        if 0 < self._lease_ms < 100:
            raise errors.InvalidError(f"a lease is at least 0.1 s, not {lease}")
        self._hold: _Hold | None = None
        # One hold at a time, even after its lease: else a thread would get the token of the next, and release its lock.
        self._turn = threading.Lock()

    async def acquire(self, timeout: Duration | None = None) -> bool:
        """False if another still has it after `timeout`. 0 tries once; None waits as long as `Node.lock` was told."""
        self._runtime.check_may_wait()
        deadline, holds = Deadline(self._timeout if timeout is None else timeout), []

        def order(taken: Deliver) -> None:
            holds.append(_Hold(self, deadline, taken))
            holds[0].start()

        try:
            err = await delivery(order)
            if err == lib.CAKE_ECONFLICT:
                return False
            _c.check(err, about=f"lock {self.name!r}")
            self._hold = holds.pop()
            return True
        finally:
            for abandoned in holds:
                abandoned.ends.put(lambda err: None)

    async def release(self) -> None:
        """LockLostError if it was not held all the time. After any error others get it when its lease ends."""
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
        """Whether this object has the lock at this moment."""
        hold = self._hold
        return hold is not None and hold.is_held()

    @property
    def token(self) -> int:
        """Greater than that of every holder before. Let what the lock guards refuse smaller ones."""
        if (hold := self._hold) is None:
            raise errors.InvalidError(f"lock {self.name!r} was not acquired")
        return hold.token

    async def holder(self) -> Entry[str] | None:
        """Who has it: the value is their `holder`, the version their token."""
        return await Register(self._runtime, "datacake.locks", self.name, TEXT).entry()

    async def __aenter__(self) -> Self:
        if not await self.acquire():
            raise errors.TimedOutError(f"lock {self.name!r} is another's, or too few acceptors answer")
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.release()
