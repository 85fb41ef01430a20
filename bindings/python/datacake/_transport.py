"""Submits the RPC operations of native/rpc.h and waits for their results, on a thread or on an asyncio event loop."""
import asyncio
import itertools
import os
import struct
import weakref
from collections.abc import Callable
from typing import Any

from . import _c, errors
from ._c import ffi, lib
from ._waiting import is_blocking

Event = tuple[int, int, int, bytes]  # The ID, number and deadline of an inbox_header_t, and the data.

_HEADER = struct.Struct("=QqQQ")
_BUFFER_BYTES = 32 * 1024
_SPARE_INBOXES = 64
_CLASSES: dict[str, type[errors.Error]] = {
    "CAKE_EUNAVAILABLE": errors.UnavailableError,
    "CAKE_ECONNECTION": errors.DisconnectedError,
    "CAKE_ECANCELED": errors.CanceledError,
    "CAKE_EINTERNAL": errors.RemoteError,
    **{name: kind for name, kind in _c.ERRORS.items() if kind is not errors.ClosedError},
}
_CODES = {_c.text(lib.cake_err_name(code)): code for code in range(-1, -128, -1)}
_NAME_OF_CLASS = {kind: name for name, kind in reversed(_CLASSES.items())}
# These classes have no error code of their own, so the message of the error starts with their name.
_PREFIXES: dict[type[errors.Error], str] = {
    kind: f"datacake.{kind.__name__}: "
    for kind in (errors.LockLostError, errors.RejectedError, errors.StateMachineError)}

new_id = itertools.count(1).__next__


def error_code(error: BaseException) -> int:
    """Return the C error code from which the caller's side creates an exception of the same class."""
    if isinstance(error, errors.Error) and error.code in _CODES:
        return _CODES[error.code]
    kind = next((kind for kind in type(error).__mro__ if kind in _NAME_OF_CLASS), errors.RemoteError)
    return _CODES[_NAME_OF_CLASS[kind]]


def error_message(error: errors.Error) -> str:
    """Return the message that is sent with the error code."""
    prefix = next((prefix for kind, prefix in _PREFIXES.items() if isinstance(error, kind)), "")
    try:
        return prefix + str(error)
    except Exception:  # noqa: BLE001 (the caller must get a response even if __str__ of a subclass fails)
        return prefix + type(error).__name__


def new_inbox(*, polled: bool) -> Any:
    if not (inbox := lib.inbox_new(polled)):
        raise OSError(ffi.errno, os.strerror(ffi.errno))
    return ffi.gc(inbox, lib.inbox_release)


class Reader:
    """Takes events from an inbox. Each thread that reads the inbox requires its own reader."""

    def __init__(self, inbox: Any) -> None:
        self.inbox = inbox
        self._memory = ffi.new("char[]", _BUFFER_BYTES)
        self._buffer = ffi.buffer(self._memory)

    def take(self) -> list[Event] | None:
        """Return the next events, or ``None`` if the inbox is closed."""
        buffer, size = self._buffer, _BUFFER_BYTES
        end = lib.inbox_take(self.inbox, self._memory, size)
        while end > size:
            memory = ffi.new("char[]", size := end)
            buffer, end = ffi.buffer(memory), lib.inbox_take(self.inbox, memory, size)
        if end < 0:
            return None
        events, offset = [], 0
        while offset < end:
            id, number, deadline_ns, length = _HEADER.unpack_from(buffer, offset)
            offset += _HEADER.size + length
            events.append((id, number, deadline_ns, buffer[offset - length:offset]))
        return events


class _LoopReader(Reader):
    """Completes the futures of all operations that one event loop waits for."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(new_inbox(polled=True))
        self.futures: dict[int, asyncio.Future[Event]] = {}
        loop.add_reader(lib.inbox_fd(self.inbox), self._complete)

    def _complete(self) -> None:
        for event in self.take() or ():
            if (future := self.futures.pop(event[0], None)) and not future.done():
                future.set_result(event)


_loop_readers: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, _LoopReader] = weakref.WeakKeyDictionary()


def _add_loop_reader(loop: asyncio.AbstractEventLoop) -> _LoopReader:
    """Also drop the readers of closed loops. An unfinished future refers to its loop, so the weak key would stay."""
    for reference in _loop_readers.keyrefs():
        if (other := reference()) and other.is_closed():
            _loop_readers.pop(other, None)
    return _loop_readers.setdefault(loop, _LoopReader(loop))


Pending = Reader | asyncio.Future[Event]  # An operation that was submitted by a thread or by an event loop.


class Transport:
    """The RPC operations of one node."""

    def __init__(self, gate: Any, node: Any) -> None:
        self._gate, self._node = gate, node  # The C side points to both.
        self._rpc = ffi.gc(_c.allocated(lib.rpc_new(gate, node)), lib.rpc_free)
        self._spare: list[Reader] = []

    def send(self, verb: int, target: int, number: int = 0, data: bytes = b"") -> bool:
        """Submit an operation whose result is not needed. Return ``False`` if the node is closed."""
        return bool(lib.rpc_submit(self._rpc, ffi.NULL, 0, verb, target, number, data, len(data)) != lib.CAKE_ECLOSED)

    def start(self, id: int, verb: int, target: int, number: int = 0, data: bytes = b"") -> Pending:
        """Submit an operation. Pass the result to :meth:`finish`."""
        return self._start(lib.rpc_submit, id, verb, target, number, data, len(data))

    def start_adding(self, name: bytes, methods: Any) -> Pending:
        return self._start(lib.rpc_add_service, new_id(), name, methods, len(methods))

    async def finish(self, pending: Pending, about: str) -> bytes:
        """Wait for an operation, and return its data or raise its error."""
        if isinstance(pending, Reader):
            while not (events := pending.take()):
                pass
            if len(self._spare) < _SPARE_INBOXES:  # After an interrupt the inbox is not reused: an event is still due.
                self._spare.append(pending)
            _, err, _, data = events[0]
        else:
            _, err, _, data = await pending
        if err:
            raise self._error(err, data, about)
        return data

    async def run(self, verb: int, target: int, number: int = 0, data: bytes = b"", *, about: str) -> bytes:
        return await self.finish(self.start(new_id(), verb, target, number, data), about)

    def check_open(self) -> None:
        if self._gate.is_shut or self._gate.process != os.getpid():
            _c.check(lib.CAKE_ECLOSED)

    def _start(self, submit: Callable[..., int], id: int, *arguments: Any) -> Pending:
        if is_blocking.get():
            try:
                reader = self._spare.pop()
            except IndexError:
                reader = Reader(new_inbox(polled=False))
            _c.check(submit(self._rpc, reader.inbox, id, *arguments))
            return reader
        loop = asyncio.get_running_loop()
        shared = _loop_readers.get(loop) or _add_loop_reader(loop)
        _c.check(submit(self._rpc, shared.inbox, id, *arguments))
        future = shared.futures[id] = loop.create_future()
        return future

    def _error(self, err: int, message: bytes, about: str) -> errors.Error:
        self.check_open()
        code = _c.text(lib.cake_err_name(err))
        text = message.decode(errors="replace") or _c.text(lib.cake_strerror(err))
        kind = next((kind for kind, prefix in _PREFIXES.items() if text.startswith(prefix)),
                    _CLASSES.get(code, errors.RemoteError))
        error = kind(f"{about}: {text.removeprefix(_PREFIXES.get(kind, ''))}")
        error.code = code
        return error
