"""The threads that run the callbacks of state machines and shard services (native/callbacks.h)."""
import abc
import contextlib
import threading
from typing import Any

from . import _c
from ._c import ffi, lib
from ._runtime import Runtime
from ._waiting import start_thread


class CallbackHost(abc.ABC):
    """One thread always waits for the next callback, so a callback that blocks delays only its own state. The worker
    limit of the C library bounds the number of threads.
    """

    def __init__(self, runtime: Runtime, thread_class: type[threading.Thread], thread_name: str) -> None:
        self._runtime, self._thread_class, self._thread_name = runtime, thread_class, thread_name
        self._host = ffi.gc(_c.allocated(lib.callback_host_new(runtime.gate)), lib.callback_host_free)

    @abc.abstractmethod
    def _run(self, call: Any) -> bytes:
        """Run a callback_t and return its result. An exception fails the callback."""

    @abc.abstractmethod
    def _fail(self, call: Any, error: BaseException) -> tuple[int, bytes]:
        """Return the error code and the message for an exception of `_run`."""

    @abc.abstractmethod
    def _release_states(self) -> None:
        """Release the states that remain after the node has stopped. Each thread calls this method."""

    def _serve_until_stopped(self) -> None:
        self._runtime.routes[self._runtime.new_route()] = lambda _: lib.callback_host_close(self._host)
        if not self._runtime.is_open:  # The node may have stopped before the route existed.
            _c.check(lib.CAKE_ECLOSED)
        self._start_thread()

    def _start_thread(self) -> None:
        start_thread(self._thread_class(target=self._serve, name=self._thread_name, daemon=True))

    def _serve(self) -> None:
        call, err, output = ffi.NULL, 0, b""
        while call := lib.callback_host_next(self._host, call, err, output, len(output)):
            try:
                if call.needs_thread:
                    with contextlib.suppress(RuntimeError):  # Without another thread, callbacks wait for each other.
                        self._start_thread()
                err, output = 0, self._run(call)
            except BaseException as error:  # noqa: BLE001  The C library waits for an outcome.
                err, output = self._fail(call, error)
        self._release_states()


def own_kind(kind: Any) -> Any:
    """Return a definition from machine_kind_new or shard_service_new, which the garbage collector releases."""
    return ffi.gc(_c.allocated(kind), lib.callback_kind_free)


def code_of(error: BaseException, otherwise: int) -> int:
    """Recognize the exceptions that depend on this computer, which the other replicas probably do not raise."""
    if isinstance(error, MemoryError):
        return int(lib.CAKE_ENOMEM)
    return int(lib.CAKE_EIO if isinstance(error, OSError) and error.errno else otherwise)
