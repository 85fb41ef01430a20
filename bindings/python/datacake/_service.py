"""The definition of an RPC service: its name and its handlers."""
import functools
import inspect
import re
from collections.abc import Callable
from typing import Any, NamedTuple, overload

from . import _c, errors
from ._c import lib
from ._values import BYTES, Codec

type Handler = Callable[..., Any]


def rpc_name(name: str) -> str:
    if not isinstance(name, str):
        raise TypeError(f"the name of a service or method must be str, not {type(name).__name__}")
    if not re.fullmatch(r"[A-Za-z0-9._-]{1,127}", name):
        raise errors.InvalidError("the name of a service or method must be 1 to 127 letters, digits, '.', '_' or '-', "
                                  f"not {name!r}")
    return name


class Method(NamedTuple):
    name: str
    handler: Callable[[Any], Any]
    codec: Codec[Any]
    is_async: bool
    is_stream: bool
    raw: bool


class Service:
    """A named set of RPC methods. The same class works with blocking nodes and asyncio nodes.

    Define the methods first, and then pass the service to :meth:`Node.add_service`::

        service = datacake.Service("greeter", datacake.TEXT)

        @service.method
        def hello(name):
            return f"Hello, {name}"

    :param name: The name that callers use: 1 to 127 letters, digits, ``.``, ``_`` or ``-``.
    :param codec: The codec for requests and responses. Default: both are ``bytes``.
    :param threads: The maximum number of worker threads, which run the handlers that are not ``async``.
    """

    def __init__(self, name: str, codec: Codec[Any] = BYTES, *, threads: int = 32) -> None:
        if not isinstance(threads, int) or threads < 1:
            raise errors.InvalidError(f"threads must be an integer of at least 1, not {threads!r}")
        self.name = rpc_name(name)
        self._codec, self._threads = _c.codec(codec), threads
        self._methods: dict[str, Method] = {}

    def __repr__(self) -> str:
        return f"<Service {self.name} with methods {list(self._methods)}>"

    @overload
    def method[F: Handler](self, handler: F, /, *, name: str | None = ..., codec: Codec[Any] | None = ...) -> F: ...
    @overload
    def method[F: Handler](self, handler: None = ..., /, *, name: str | None = ...,
                           codec: Codec[Any] | None = ...) -> Callable[[F], F]: ...
    def method(self, handler: Any = None, /, *, name: str | None = None, codec: Codec[Any] | None = None) -> Any:
        """Decorate a function that accepts one request and returns one response.

        A ``def`` function runs on a worker thread and may block. An ``async def`` function runs on an event loop.

        :param name: The name of the method. Default: the name of the function.
        :param codec: The codec for this method. Default: the codec of the service.
        """
        define = functools.partial(self._define, name=name, codec=codec, is_stream=False, raw=False)
        return define if handler is None else define(handler)

    @overload
    def stream[F: Handler](self, handler: F, /, *, name: str | None = ..., codec: Codec[Any] | None = ...,
                           raw: bool = ...) -> F: ...
    @overload
    def stream[F: Handler](self, handler: None = ..., /, *, name: str | None = ..., codec: Codec[Any] | None = ...,
                           raw: bool = ...) -> Callable[[F], F]: ...
    def stream(self, handler: Any = None, /, *, name: str | None = None, codec: Codec[Any] | None = None,
               raw: bool = False) -> Any:
        """Decorate a generator that accepts an iterator of requests and yields responses.

        An asynchronous generator receives an asynchronous iterator.

        :param name: The name of the method. Default: the name of the function.
        :param codec: The codec for this method. Default: the codec of the service.
        :param raw: Send and receive plain bytes without message boundaries, as streams in C do.
        """
        define = functools.partial(self._define, name=name, codec=codec, is_stream=True, raw=raw)
        return define if handler is None else define(handler)

    def _define[F: Handler](self, handler: F, *, name: str | None, codec: Codec[Any] | None, is_stream: bool,
                            raw: bool) -> F:
        if not callable(handler):
            raise TypeError(f"a handler must be a function, not {handler!r}; to name a method, pass name=")
        name = rpc_name(getattr(handler, "__name__", "") if name is None else name)
        is_async = inspect.iscoroutinefunction(handler) or inspect.isasyncgenfunction(handler)
        is_generator = inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler)
        if is_generator and not is_stream:
            raise TypeError(f"{name} is a generator; decorate it with stream instead of method")
        if is_stream and not (is_generator or inspect.isgeneratorfunction(inspect.unwrap(handler))):
            raise TypeError(f"the stream handler {name} must yield its responses")
        if name in self._methods:
            raise errors.ConflictError(f"service {self.name} already has a method named {name}")
        if len(self._methods) == lib.RPC_METHODS_MAX:
            raise errors.TooBigError(f"a service can have at most {lib.RPC_METHODS_MAX} methods")
        codec = self._codec if codec is None else _c.codec(codec)
        self._methods[name] = Method(name, handler, codec, is_async, is_stream, raw)
        return handler
