"""Each operation is written once, as a coroutine that waits only by the functions here.

Under asyncio they suspend it. Under `block` they hold up the thread instead, so it ends without ever being suspended.
"""
import asyncio
import atexit
import concurrent.futures
import contextlib
import contextvars
import math
import os
import queue
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

from . import errors
from ._c import seconds
from ._values import Duration

Deliver = Callable[[Any], None]  # any thread may call it, also when nobody waits any more

is_blocking = contextvars.ContextVar("datacake.is_blocking", default=False)


class _ThreadStarts:
    """Python cannot start a thread while the interpreter is being finalized. The exit therefore waits for a start that
    is in progress. Only the main thread, which finalizes, may start threads afterward.
    """

    def __init__(self) -> None:
        self.reset()
        os.register_at_fork(after_in_child=self.reset)
        atexit.register(self.end)  # Handlers run in reverse order, so this one runs after the nodes have closed.

    def reset(self) -> None:
        self._lock, self._has_ended = threading.RLock(), False

    def end(self) -> None:
        with self._lock:
            self._has_ended = True

    def start(self, thread: threading.Thread) -> None:
        with self._lock:
            if self._has_ended and threading.current_thread() is not threading.main_thread():
                raise errors.ClosedError("the interpreter is exiting")
            thread.start()  # The call returns when the thread runs.


start_thread = _ThreadStarts().start


def block[T](operation: Awaitable[T]) -> T:
    context = contextvars.copy_context()
    context.run(is_blocking.set, True)
    try:
        context.run(next, operation.__await__())
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]
    raise AssertionError("a blocking operation was suspended")


def block_each[T](items: AsyncIterator[T]) -> Iterator[T]:
    with contextlib.suppress(StopAsyncIteration):
        while True:
            yield block(items.__anext__())


async def delivery(order: Callable[[Deliver], object], timeout: float = math.inf) -> Any:
    """Calls `order` with a function, and waits for what that is given first. None after the timeout."""
    if is_blocking.get():
        box: queue.SimpleQueue[Any] = queue.SimpleQueue()  # has no lock that Ctrl-C could leave taken
        order(box.put)
        try:
            return box.get(timeout=timeout if timeout < threading.TIMEOUT_MAX else None)
        except queue.Empty:
            return None

    loop = asyncio.get_running_loop()
    future = loop.create_future()

    def settle(value: Any) -> None:
        if not future.done():
            future.set_result(value)

    def deliver(value: Any) -> None:
        with contextlib.suppress(RuntimeError):  # the event loop is closed
            loop.call_soon_threadsafe(settle, value)

    order(deliver)
    timer = loop.call_later(timeout, settle, None) if timeout < math.inf else None
    try:
        return await future
    finally:
        if timer:
            timer.cancel()


async def briefly[T](work: Callable[[], T]) -> T:
    """For what C has only as a blocking call, and ends soon. `work` outlives a cancellation, so it owns its memory."""
    return work() if is_blocking.get() else await asyncio.to_thread(work)


async def on_own_thread(work: Callable[[], None]) -> None:
    """Run `work` on a new thread. A cancellation or Ctrl-C ends the wait, but the work continues."""
    executor = concurrent.futures.ThreadPoolExecutor(1)
    future = executor.submit(work)
    executor.shutdown(wait=False)
    await delivery(future.add_done_callback)
    future.result()


async def to_completion(work: Callable[[], None]) -> None:
    """Run `work` even if the caller is canceled. `briefly` would drop work that is still in the executor's queue."""
    return work() if is_blocking.get() else await on_own_thread(work)


class Deadline:
    def __init__(self, timeout: Duration | None) -> None:
        self._end = math.inf if timeout is None else time.monotonic() + seconds(timeout)

    @property
    def left(self) -> float:
        return max(0.0, self._end - time.monotonic())

    def step_ms(self, most: float) -> int:
        """C cannot be interrupted, so a long wait there is made of short ones."""
        return max(1, math.ceil(min(self.left, most) * 1000))
