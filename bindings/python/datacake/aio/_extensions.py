"""Extensions, which start and stop with their node.

They run in the thread or task that starts or closes the node, and not as extensions of the C library, whose callbacks
run on the node's event loop thread and cannot wait for the store or the network.
"""
import atexit
import concurrent.futures
import contextlib
import contextvars
import functools
import inspect
import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from .. import _c, errors
from .._runtime import Runtime
from .._waiting import block, delivery, is_blocking, to_completion

if TYPE_CHECKING:
    from ._node import Node

_SECOND_CLOSE_S = 30  # A stop method may be waiting for the thread that calls close() second.
_logger = logging.getLogger("datacake")
_open: set[Extensions] = set()  # The sets of extensions that must be stopped at interpreter exit.
_closing: contextvars.ContextVar[tuple[Extensions, ...]] = contextvars.ContextVar("datacake.closing", default=())


class Extension:
    """The base class for a component that starts and stops with a node.

    Override :meth:`start` and :meth:`stop`, and pass an instance to :meth:`Node.add_extension` or in the argument
    ``extensions`` of :class:`Node`.
    """

    @functools.cached_property
    def name(self) -> str:
        """The name of the extension, which must be unique on its node.

        Default: the name of the class.
        """
        return type(self).__name__

    async def start(self, node: Node) -> None:
        """Start the extension. The node is running, but may not have caught up with its cluster yet.

        If this method raises an exception, the extension is not added and :meth:`stop` is not called.
        """

    async def stop(self, node: Node) -> None:
        """Undo what :meth:`start` did. The store, the network and the extensions that started earlier still work."""


class _Running(NamedTuple):
    extension: Any
    node: Any  # The argument of start and stop, which is a blocking node or an asyncio node.
    is_blocking: bool


async def _call(method: Callable[[Any], Any], node: Any) -> None:
    if is_blocking.get():
        context = contextvars.copy_context()
        context.run(is_blocking.set, False)  # The method may run an event loop of its own.
        context.run(method, node)
    elif inspect.isawaitable(result := method(node)):
        await result


class Extensions:
    """The extensions of one node. No lock is held while an extension starts or stops, so it may call any method."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._names: dict[str, _Running] = {}  # This table includes extensions that are starting or stopping.
        self._running: dict[str, _Running] = {}  # The order is the order in which the start methods returned.
        self._close_began = threading.Lock()  # The first call of close acquires this lock and never releases it.
        self._stopped: concurrent.futures.Future[None] = concurrent.futures.Future()

    def by_name(self) -> dict[str, Any]:
        return {name: running.extension for name, running in self._running.copy().items()}

    async def add(self, extension: Any, node: Any, base: type) -> None:
        name = _checked_name(extension, base)
        self._runtime.check_may_wait()
        if self._close_began.locked():
            raise errors.ClosedError(f"cannot add the extension {name!r}, because the node is closing")
        running = _Running(extension, node, is_blocking.get())
        if self._names.setdefault(name, running) is not running:
            raise errors.ConflictError(f"the node already has an extension named {name!r}")
        try:
            await _call(extension.start, node)
        except BaseException:
            del self._names[name]
            raise
        self._running[name] = running
        if self._close_began.locked():
            await self._stop_and_log(name)
            raise errors.ClosedError(f"the node was closed while the extension {name!r} was starting")
        _open.add(self)

    async def remove(self, extension: Any) -> None:
        self._runtime.check_may_wait()
        name = extension if isinstance(extension, str) else getattr(extension, "name", None)
        if not isinstance(name, str):
            raise TypeError(f"expected an extension or its name, not {type(extension).__name__}")
        if not await self._stop(name):
            raise errors.NotFoundError(f"the node has no running extension named {name!r}")

    async def close_node(self) -> None:
        """Stop the extensions in reverse order, and then close the node, even if the caller is interrupted."""
        if self in _closing.get():
            return  # A stop method or a signal handler has called close() again. The outer call closes the node.
        self._runtime.check_outside_backend()  # Closing waits for the method of the backend.
        token = _closing.set((*_closing.get(), self))
        try:
            if self._runtime.is_open:  # A forked child must not stop the extensions of its parent.
                await self._stop_all()
        finally:
            _closing.reset(token)
            _open.discard(self)
            await to_completion(self._runtime.close)

    def close_at_exit(self) -> None:
        if all(running.is_blocking for running in self._running.copy().values()):
            block(self.close_node())
        elif self._runtime.is_open:
            _logger.warning("cannot stop the asyncio extensions %s at interpreter exit; close the node before its "
                            "event loop finishes", ", ".join(self.by_name()))

    async def _stop_all(self) -> None:
        if not self._close_began.acquire(blocking=False):
            await delivery(self._stopped.add_done_callback, _SECOND_CLOSE_S)
            return
        async with contextlib.AsyncExitStack() as stack:
            stack.callback(self._stopped.set_result, None)
            for name in self._running.copy():
                stack.push_async_callback(self._stop_and_log, name)

    async def _stop_and_log(self, name: str) -> None:
        try:
            await self._stop(name)
        except Exception:
            _logger.exception("the extension %r raised an exception while it was stopping", name)

    async def _stop(self, name: str) -> bool:
        """Stop an extension. Return False if it is not running, for example because another caller is stopping it."""
        if (running := self._running.pop(name, None)) is None:
            return False
        try:
            await _call(running.extension.stop, running.node)
        finally:
            del self._names[name]
        return True


def _checked_name(extension: Any, base: type[Any]) -> str:
    package = "datacake" if is_blocking.get() else "datacake.aio"
    if not isinstance(extension, base):
        raise TypeError(f"an extension of a {package}.Node must be an instance of {package}.Extension, "
                        f"not {extension!r}")
    name, methods = extension.name, (extension.start, extension.stop)
    if is_blocking.get() and any(map(inspect.iscoroutinefunction, methods)):
        raise TypeError(f"the extension {name!r} has an async start or stop method, which requires datacake.aio")
    return _c.decode(_c.name(name))


@atexit.register  # Handlers run in reverse order, so this one runs before _runtime.py closes the remaining nodes.
def _close_all() -> None:
    for extensions in _open.copy():
        extensions.close_at_exit()
