"""Calls the methods of an RPC service on other nodes."""
import asyncio
import contextlib
import threading
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable, Iterable
from typing import Any

from .. import _c, errors
from .._c import lib
from .._runtime import Runtime
from .._service import rpc_name
from .._stream import Stream, check_size
from .._transport import Pending, new_id
from .._values import Codec, Duration, Level
from .._waiting import block, is_blocking, start_thread
from ._cluster import node_id

_PATHS_MAX = 1024


class Client[V]:
    """Calls the methods of one RPC service on any node of the cluster. :meth:`Node.client` returns this object.

    The attribute ``service`` is the name of the service.
    """

    def __init__(self, runtime: Runtime, select: Callable[[Level], Awaitable[list[int]]], service: str,
                 codec: Codec[V], timeout: Duration | None) -> None:
        self.service = rpc_name(service)
        self._transport, self._select, self._codec = runtime.rpc, select, _c.codec(codec)
        self._timeout_ms = _c.milliseconds(timeout)
        self._paths: dict[str, bytes] = {}

    def __repr__(self) -> str:
        return f"<Client of service {self.service}>"

    async def call(self, node: int, method: str, request: V, *, timeout: Duration | None = None) -> V:
        """Call a method on the node with this ID, which may be the local node, and return the response.

        If the handler raises a Datacake exception, this method raises the same class. Calls are not retried.

        :param timeout: The time limit for the call. Default: the timeout of the client.
        :raises NotFoundError: No member has this node ID.
        :raises UnavailableError: The node does not have the service or the method.
        :raises TimedOutError: The response did not arrive in time. The handler may have run.
        :raises DisconnectedError: The node is unreachable, or the connection was lost.
        :raises RemoteError: The handler raised an exception that is not a Datacake exception.
        """
        node, id, data = node_id(node), new_id(), self._encode(method, request)
        timeout_ms = self._timeout_ms if timeout is None else _c.milliseconds(timeout)
        try:
            pending = self._transport.start(id, lib.RPC_CALL, node, timeout_ms, data)
            return self._codec.loads(await self._transport.finish(pending, self._about(node, method)))
        except BaseException:
            self._transport.send(lib.RPC_DROP, id)
            raise

    async def call_many(self, nodes: Iterable[int] | Level, method: str, request: V, *,
                        timeout: Duration | None = None) -> dict[int, V | Exception]:
        """Call a method on several nodes concurrently, and return each node's response or exception by node ID.

        :param nodes: The node IDs, or a consistency level for which :meth:`Node.select` chooses the nodes.
        :param timeout: The time limit for the calls. Default: the timeout of the client.
        :raises NotEnoughNodesError: Too few nodes are up for the consistency level. No node was called.
        """
        data = self._encode(method, request)
        timeout_ms = self._timeout_ms if timeout is None else _c.milliseconds(timeout)
        chosen = await self._select(nodes) if isinstance(nodes, Level) else nodes
        ids = {node_id(node): new_id() for node in chosen}
        try:
            calls = {node: self._transport.start(id, lib.RPC_CALL, node, timeout_ms, data) for node, id in ids.items()}
            return {node: await self._outcome(pending, self._about(node, method)) for node, pending in calls.items()}
        except BaseException:
            for id in ids.values():
                self._transport.send(lib.RPC_DROP, id)
            raise

    async def stream(self, node: int, method: str, requests: Iterable[V] | AsyncIterable[V] = (), *,
                     timeout: Duration | None = None, raw: bool = False) -> AsyncGenerator[V]:
        """Call a streaming method, and yield its responses while a separate task sends the requests.

        The call starts with the iteration. Closing the generator cancels the call. The exceptions are those of
        :meth:`call`, and any exception that ``requests`` raises.

        :param timeout: The time limit for the whole stream. Default: no limit.
        :param raw: Send and receive plain bytes without message boundaries, as streams in C do.
        """
        if isinstance(requests, (str, bytes, dict)) or not isinstance(requests, (Iterable, AsyncIterable)):
            raise TypeError(f"requests must be an iterable of messages, such as a list, not {type(requests).__name__}")
        transport, id, about = self._transport, new_id(), self._about(node, method)
        stream = Stream(transport, id, self._codec, raw, about)
        failures: list[BaseException] = []
        task = None
        try:
            pending = transport.start(id, lib.RPC_OPEN, node_id(node), _c.milliseconds(timeout), self._path(method))
            await transport.finish(pending, about)
            sender = self._send(stream, id, requests, failures)
            if is_blocking.get():
                start_thread(threading.Thread(target=block, args=[sender], name="datacake-stream", daemon=True))
            else:
                task = asyncio.create_task(sender)
            async for response in stream.read():
                yield self._codec.loads(response)
        except errors.CanceledError:
            if not failures:
                raise
        finally:
            transport.send(lib.RPC_DROP, id)
            if task:
                task.cancel()
        if failures:
            raise failures[0]

    async def _send(self, stream: Stream, id: int, requests: Iterable[V] | AsyncIterable[V],
                    failures: list[BaseException]) -> None:
        async def write(request: V) -> bool:
            with contextlib.suppress(errors.CanceledError):  # The call is over, and the reader reports why.
                await stream.write(stream.encode(request))
                return True
            return False

        try:
            if isinstance(requests, Iterable):
                for request in requests:
                    if not await write(request):
                        return
            else:
                async for request in requests:
                    if not await write(request):
                        return
            self._transport.send(lib.RPC_FINISH, id)
        except BaseException as error:  # noqa: BLE001 (the reader raises the exception)
            failures.append(error)
            self._transport.send(lib.RPC_DROP, id)

    async def _outcome(self, pending: Pending, about: str) -> V | Exception:
        try:
            response = await self._transport.finish(pending, about)
        except errors.ClosedError:
            raise
        except errors.Error as error:
            return error
        try:
            return self._codec.loads(response)
        except Exception as error:  # noqa: BLE001 (a codec can raise any exception)
            return error

    def _about(self, node: int, method: str) -> str:
        return f"{self.service}/{method} on node {node}"

    def _path(self, method: str) -> bytes:
        if (path := self._paths.get(method)) is None:
            path = f"/{self.service}/{rpc_name(method)}\0".encode()
            if len(self._paths) < _PATHS_MAX:
                self._paths[method] = path
        return path

    def _encode(self, method: str, request: Any) -> bytes:
        data = _c.dump(self._codec, request)
        check_size(len(data))
        return self._path(method) + data
