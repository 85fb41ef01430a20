"""A node's handles, and the two ways to use them: `call` through its gate, and `ask` for a letter (native/glue.h)."""
import atexit
import contextlib
import itertools
import logging
import os
import queue
import threading
import traceback
from time import monotonic
from typing import Any

from . import _c, errors
from ._c import Letter, ffi, lib
from ._storage_adapter import Adapter, describe
from ._transport import Transport
from ._waiting import Deliver, briefly, delivery, start_thread

_LOG_LEVELS = (logging.DEBUG, logging.INFO, logging.WARNING, logging.ERROR)
_LOG_LINES = 1024  # that wait for handlers; more are dropped
_LOG_PATIENCE = 5  # seconds that closing waits for them: its caller may be inside one
_REPEAT_PAUSE = 60  # A recurring exception of the backend is logged again after this many seconds.
_RELEASE_PATIENCE = 5  # Closing waits this many seconds for the release of a lock whose wait was canceled.
# These blocking reads fail with these errors only if a shard has failed, and the store keeps the message that names it.
_READS = ("store_get", "store_scan", "map_", "set_", "sorted_", "list_")
_SHARD_ERRORS = (lib.CAKE_ENOTENOUGHNODES, lib.CAKE_ECONSISTENCY, lib.CAKE_EUNAVAILABLE)
_OUTSIDE_STORE = ("register", "lock_", "group", "consistent")  # These functions do not use the backend of the store.
_log = logging.getLogger("datacake")
_running: set[Runtime] = set()


def through(gate: Any, function: str, *arguments: Any) -> int:
    """Calls cake_FUNCTION without the GIL, unless the gate is shut."""
    converted = [lib.cake_key_from_bytes(a, len(a)) if isinstance(a, _c.Key) else a for a in arguments]
    return int(getattr(lib, f"gated_cake_{function}")(gate, *converted))


class Runtime:
    def __init__(self, node_id: int) -> None:
        self.gate = ffi.new("gate_t *")  # of no process until it is opened
        self.mailbox = ffi.gc(_c.allocated(lib.mailbox_new()), lib.mailbox_free)
        self.log = ffi.new("cake_log_t *", [lib.on_log, self.mailbox, lib.CAKE_LOG_INFO])
        self.instance, self.node = ffi.new("cake_instance_t **"), ffi.new("cake_node_t **")
        self.rpc = Transport(self.gate, self.node)
        self.store = self.registers = self.redis = ffi.NULL
        self.routes: dict[int, Deliver] = {}
        self.new_route = itertools.count(1).__next__
        self.backend: Adapter | None = None
        self.abandoned_holds: set[threading.Thread] = set()  # These threads may have to release a lock.
        self._id = node_id
        self._logged_failure, self._logged_at = "", 0.0
        self._repeats = 0  # The logged exception has recurred this many times without being logged.
        self._types: dict[tuple[bytes, int], Any] = {}
        self._courier = threading.Thread(target=self._carry, name=f"datacake-{node_id}", daemon=True)
        # Handlers have a thread of their own: who waits for the courier may have the lock of one.
        self._lines: queue.SimpleQueue[Letter | None] = queue.SimpleQueue()
        self._scribe = threading.Thread(target=self._write_log, name=f"datacake-{node_id}-log", daemon=True)

    def open(self) -> None:
        if self.gate.process:
            raise errors.InvalidError("a node can be started only once; create a new Node")
        self.gate.process = os.getpid()
        _running.add(self)
        start_thread(self._courier)
        start_thread(self._scribe)

    def close(self) -> None:
        if self.gate.process == os.getpid():
            for hold in self.abandoned_holds.copy():
                hold.join(_RELEASE_PATIENCE)
            lib.node_close(self.gate, self.instance, self.mailbox)
            for thread, patience in (self._courier, None), (self._scribe, _LOG_PATIENCE):
                if thread.is_alive() and threading.current_thread() not in (thread, self._courier):
                    thread.join(patience)
            _running.discard(self)

    @property
    def is_open(self) -> bool:
        return bool(self.gate.process == os.getpid() and not self.gate.is_shut)

    def inner_gate(self) -> Any:
        return ffi.new("gate_t *", {"outer": self.gate, "process": self.gate.process})

    def call(self, function: str, *arguments: Any, about: str = "") -> int:
        self.check_outside_backend()
        result = through(self.gate, function, *arguments)
        if result in _SHARD_ERRORS and function.startswith(_READS):
            message = ffi.new("char[]", lib.CAKE_STORE_MESSAGE_MAX)
            through(self.gate, "store_last_message", self.store, message)
            return _c.check(result, _c.text(message), about)
        if result < 0:
            raise self.explain(_c.error(result, about=about), function)
        return result

    def explain(self, error: errors.Error, function: str = "") -> BaseException:
        """Add the exception of a Python backend to an error of cake_FUNCTION that the exception may have caused."""
        return error if self.backend is None or function.startswith(_OUTSIDE_STORE) else self.backend.explain(error)

    def log_backend_failure(self, error: BaseException) -> None:
        """Log a recurring exception once a minute. The mailbox keeps the worker lane from waiting for a log handler."""
        description, now = describe(error), monotonic()
        if description == self._logged_failure and now - self._logged_at < _REPEAT_PAUSE:
            self._repeats += 1
            return
        text = "the storage backend has raised an exception"
        if self._repeats:
            text += f"; the exception that was logged last has occurred {self._repeats} more times"
        self._logged_failure, self._logged_at, self._repeats = description, now, 0
        text += "\n" + "".join(traceback.format_exception(error)).rstrip()
        lib.on_log(self.mailbox, _LOG_LEVELS.index(logging.ERROR), text.encode(errors="backslashreplace"))

    def check_may_wait(self) -> None:
        if not self.is_open:
            _c.check(lib.CAKE_ECLOSED)
        if threading.current_thread() is self._courier:
            raise errors.Error("a finalizer that runs on the node's thread cannot wait for that node")
        self.check_outside_backend()

    def check_outside_backend(self) -> None:
        if self.backend is not None and self.backend.thread == threading.get_ident():
            raise errors.Error("a storage backend cannot call its own node")

    async def ask(self, function: str, *arguments: Any, callback: Any = lib.on_done) -> Letter:
        """Calls cake_FUNCTION_async, which copies its arguments, and waits for the result."""
        self.check_may_wait()
        route = self.new_route()

        def order(deliver: Deliver) -> None:
            self.routes[route] = deliver
            letter = _c.allocated(lib.letter_new(self.mailbox, route))
            if err := through(self.gate, f"{function}_async", *arguments, callback, letter):
                lib.letter_free(letter)
                _c.check(err)

        try:
            answer: Letter = await delivery(order)
        finally:
            self.routes.pop(route, None)
        if answer.err < 0:
            raise self.explain(_c.error(answer.err, _c.decode(answer.note)), function)
        return answer

    def document(self, function: str, *arguments: Any) -> Letter:
        doc = ffi.new("cake_doc_t **")
        try:
            self.call(function, *arguments, doc)
            return _c.read_document(doc[0])
        finally:
            lib.cake_doc_free(doc[0])

    def rows(self, function: str, *arguments: Any, max_bytes: int = 0, last: tuple[Any, ...] = ()) -> list[Letter]:
        page = ffi.new("page_t *", {"max_bytes": max_bytes})
        try:
            self.call(function, *arguments, page, *last)
            rows, row = [], page.newest
            while row:
                rows.append(_c.read_letter(row))
                row = row.next
            return rows[::-1]
        finally:
            lib.page_clear(page)

    async def types(self, keyspace: bytes, read_level: int) -> Any:
        """The handle of a keyspace's counters, maps and sets. The node frees it."""
        def open_types() -> None:
            types = ffi.new("cake_types_t **")
            options = _c.sized("cake_types_options_t", read_level=read_level)
            self.call("types_open", self.store, keyspace, options, types)
            self._types.setdefault((keyspace, read_level), types[0])

        if (keyspace, read_level) not in self._types:
            await briefly(open_types)
        return self._types[keyspace, read_level]

    def _carry(self) -> None:
        while pointer := lib.mailbox_take(self.mailbox):
            with contextlib.suppress(Exception):  # every wait depends on this thread
                self._hand_over(pointer)
            lib.letter_free(pointer)
        for deliver in self.routes.copy().values():
            deliver(Letter(err=lib.CAKE_ECLOSED))
        self._lines.put(None)

    def _write_log(self) -> None:
        while line := self._lines.get():
            with contextlib.suppress(Exception):  # of a handler
                _log.log(_LOG_LEVELS[line.kind], "node %d: %s", self._id, _c.decode(line.note))

    def _hand_over(self, pointer: Any) -> None:
        try:
            letter = _c.read_letter(pointer)
        except MemoryError:
            letter = Letter(err=lib.CAKE_ENOMEM)
        if pointer.route == 0:
            if self._lines.qsize() < _LOG_LINES:
                self._lines.put(letter)
        elif deliver := self.routes.get(pointer.route):
            deliver(letter)


@atexit.register
def _close_all() -> None:
    for runtime in _running.copy():
        runtime.close()
