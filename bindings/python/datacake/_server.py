"""Runs the handlers of a service that was added to a node, on worker threads and on an event loop.

The C side owns the state of the service. When the service is removed or the node closes, it closes the inboxes here,
and the threads and tasks that read them exit.
"""
import asyncio
import contextlib
import contextvars
import inspect
import logging
import threading
import time
import traceback
from collections.abc import AsyncIterator
from typing import Any

from . import _c, errors
from ._c import ffi, lib
from ._service import Method, Service, rpc_name
from ._stream import Stream, check_size
from ._transport import Event, Reader, Transport, error_code, error_message, new_inbox
from ._values import BYTES, Duration
from ._waiting import block, block_each, is_blocking, start_thread

_log = logging.getLogger("datacake")
_current: contextvars.ContextVar[tuple[_Server, int, int]] = contextvars.ContextVar("datacake.current_call")


class Call:
    """The RPC call that a handler is serving. :func:`current_call` returns this object."""

    def __init__(self, transport: Transport, id: int, deadline_ns: int) -> None:
        self._transport, self._id, self._deadline_ns = transport, id, deadline_ns

    @property
    def canceled(self) -> bool:
        """This property is ``True`` if the response is no longer needed, for example because the call timed out."""
        try:
            block(self._transport.run(lib.RPC_PROBE, self._id, about="the call"))
        except (errors.CanceledError, errors.ClosedError):
            return True
        return False

    @property
    def time_left(self) -> float | None:
        """The number of seconds until the caller's timeout expires, or ``None`` if the call has no timeout."""
        return max(0.0, (self._deadline_ns - time.monotonic_ns()) / 1e9) if self._deadline_ns else None


def current_call() -> Call:
    """Return the RPC call that the calling handler is serving.

    :raises InvalidError: The function was not called from an RPC handler.
    """
    if (current := _current.get(None)) is None:
        raise errors.InvalidError("current_call() can be used only inside an RPC handler")
    server, id, deadline_ns = current
    return Call(server.transport, id, deadline_ns)


async def add_service(transport: Transport, service: Service) -> None:
    if not isinstance(service, Service):
        raise TypeError(f"a service must be a datacake.Service, not {type(service).__name__}")
    if not service._methods:
        raise errors.InvalidError(f"service {service.name} has no methods; define them before you add the service")
    transport.check_open()
    await _Server(transport, service).start()


async def remove_service(transport: Transport, service: Service | str, timeout: Duration) -> None:
    name = rpc_name(service.name if isinstance(service, Service) else service)
    timeout_ms = 0 if _c.seconds(timeout) == 0 else _c.milliseconds(timeout)
    current = _current.get(None)
    if current and current[0].transport is transport and current[0].name == name:
        transport.send(lib.RPC_REMOVE, 0, timeout_ms, name.encode())  # The handler would wait for its own call.
    else:
        await transport.run(lib.RPC_REMOVE, 0, timeout_ms, name.encode(), about=f"cannot remove service {name}")


def _decode(method: Method, request: bytes) -> Any:
    try:
        return method.codec.loads(request)
    except Exception as error:
        raise errors.InvalidError(f"the service cannot decode the request: {error}") from error


def _reject_coroutine(result: Any) -> Any:
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the handler returned a coroutine; declare the handler and its decorators with async def")
    return result


async def _decode_each(method: Method, stream: Stream) -> AsyncIterator[Any]:
    async for request in stream.read():
        yield _decode(method, request)


class _Server:
    def __init__(self, transport: Transport, service: Service) -> None:
        self.transport, self.name = transport, service.name
        self._methods = list(service._methods.values())
        self._inboxes = {method.is_async: new_inbox(polled=method.is_async) for method in self._methods}
        self._tasks: dict[int, asyncio.Task[bool]] = {}
        self._unstarted_threads = threading.Semaphore(service._threads)
        self._idle_threads: list[None] = []  # A list is a counter that threads can change without a lock.

    async def start(self) -> None:
        methods = ffi.new("rpc_method_t[]", [(method.name.encode(), method.is_stream, self._inboxes[method.is_async])
                                             for method in self._methods])
        pending = self.transport.start_adding(self.name.encode(), methods)
        if False in self._inboxes:
            self._add_thread()
        if True in self._inboxes and is_blocking.get():
            start_thread(threading.Thread(target=self._run_own_loop, name=f"datacake-{self.name}-asyncio", daemon=True))
        elif True in self._inboxes:
            self._attach(asyncio.get_running_loop())
        await self.transport.finish(pending, f"cannot add service {self.name}")

    def _add_thread(self) -> None:
        if self._unstarted_threads.acquire(blocking=False):
            self._idle_threads.append(None)
            try:
                start_thread(threading.Thread(target=self._work, name=f"datacake-{self.name}", daemon=True))
            except (RuntimeError, errors.ClosedError) as error:  # The existing threads continue to serve the calls.
                self._idle_threads.pop()
                self._unstarted_threads.release()
                if not isinstance(error, errors.ClosedError):
                    _log.warning("service %s cannot start a worker thread: %s", self.name, error)

    def _work(self) -> None:
        """A worker takes one call at a time and leaves another worker idle, so a slow handler delays no other call."""
        reader, idle = Reader(self._inboxes[False]), self._idle_threads
        while (events := reader.take()) is not None:
            for event in events:
                idle.pop()
                if not idle:
                    self._add_thread()
                if not contextvars.Context().run(self._serve_on_thread, event):
                    return
                idle.append(None)

    def _serve_on_thread(self, event: Event) -> bool:
        """Unlike ``block``, this method leaves ``is_blocking`` unset, so that a handler can use ``asyncio.run``."""
        try:
            self._serve(event).send(None)
        except StopIteration as end:
            return bool(end.value)
        raise AssertionError("a blocking handler was suspended")

    def _run_own_loop(self) -> None:
        with asyncio.Runner() as runner:
            loop = runner.get_loop()
            removed = loop.create_task(self._attach(loop).wait())
            while not removed.done():
                with contextlib.suppress(KeyboardInterrupt, SystemExit):  # In any task, these exceptions stop the loop.
                    loop.run_until_complete(removed)

    def _attach(self, loop: asyncio.AbstractEventLoop) -> asyncio.Event:
        """Start a task for each call. The returned event is set when the service is gone."""
        reader, removed = Reader(self._inboxes[True]), asyncio.Event()

        def dispatch() -> None:
            if (events := reader.take()) is None:
                loop.remove_reader(lib.inbox_fd(reader.inbox))
                removed.set()
            for event in events or ():
                if event[1] >= 0:
                    self._tasks[event[0]] = loop.create_task(self._serve(event))
                elif task := self._tasks.pop(event[0], None):
                    task.cancel()

        loop.add_reader(lib.inbox_fd(reader.inbox), dispatch)
        return removed

    async def _serve(self, event: Event) -> bool:
        """Run a handler and send its response. Return ``False`` if the node is closed."""
        id, index, deadline_ns, request = event
        method, err, response = self._methods[index], 0, b""
        _current.set((self, id, deadline_ns))
        try:
            if method.is_stream:
                await self._serve_stream(method, id)
            else:
                result = method.handler(_decode(method, request))
                result = await result if method.is_async else _reject_coroutine(result)
                response = b"" if result is None and method.codec is BYTES else _c.dump(method.codec, result)
                check_size(len(response))
        except BaseException as error:  # The caller must get a response in any case.
            if method.is_async and isinstance(error, GeneratorExit):  # The event loop was closed during the call.
                self.transport.send(lib.RPC_RESPOND, id, *self._failure(method, asyncio.CancelledError()))
                raise
            err, response = self._failure(method, error)
            if method.is_async and isinstance(error, KeyboardInterrupt):
                self.transport.send(lib.RPC_RESPOND, id, err, response)
                raise
        finally:
            self._tasks.pop(id, None)
        return self.transport.send(lib.RPC_RESPOND, id, err, response)

    async def _serve_stream(self, method: Method, id: int) -> None:
        stream = Stream(self.transport, id, method.codec, method.raw, f"stream {self.name}/{method.name}")
        requests = _decode_each(method, stream)
        if method.is_async:
            async with contextlib.aclosing(method.handler(requests)) as responses:
                async for response in responses:
                    await stream.write(stream.encode(response))
        else:
            with contextlib.closing(method.handler(block_each(requests))) as responses:
                for response in responses:
                    block(stream.write(stream.encode(response)))

    def _failure(self, method: Method, error: BaseException) -> tuple[int, bytes]:
        """Return the error code and the message for the caller. Unexpected exceptions are logged."""
        if isinstance(error, asyncio.CancelledError):
            error = errors.CanceledError("the handler was canceled")
        if isinstance(error, errors.Error):
            message = error_message(error)
        else:
            _log.error("RPC handler %s/%s failed", self.name, method.name, exc_info=error)
            message = "".join(traceback.format_exception_only(type(error), error)).strip()
        return error_code(error), message.encode(errors="replace")
