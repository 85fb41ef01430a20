"""The blocking version of the RPC client."""
from collections.abc import Generator, Iterable

from ._values import Duration, Level
from ._waiting import block, block_each
from .aio import _client


class Client[V]:
    """Calls the methods of one RPC service on any node of the cluster. :meth:`Node.client` returns this object.

    The attribute ``service`` is the name of the service.
    """

    def __init__(self, client: _client.Client[V]) -> None:
        self._aio = client
        self.service = client.service

    def __repr__(self) -> str:
        return repr(self._aio)

    def call(self, node: int, method: str, request: V, *, timeout: Duration | None = None) -> V:
        """Call a method on the node with this ID, which may be the local node, and return the response.

        If the handler raises a Datacake exception, this method raises the same class. Calls are not retried.

        :param timeout: The time limit for the call. Default: the timeout of the client.
        :raises NotFoundError: No member has this node ID.
        :raises UnavailableError: The node does not have the service or the method.
        :raises TimedOutError: The response did not arrive in time. The handler may have run.
        :raises DisconnectedError: The node is unreachable, or the connection was lost.
        :raises RemoteError: The handler raised an exception that is not a Datacake exception.
        """
        return block(self._aio.call(node, method, request, timeout=timeout))

    def call_many(self, nodes: Iterable[int] | Level, method: str, request: V, *,
                  timeout: Duration | None = None) -> dict[int, V | Exception]:
        """Call a method on several nodes concurrently, and return each node's response or exception by node ID.

        :param nodes: The node IDs, or a consistency level for which :meth:`Node.select` chooses the nodes.
        :param timeout: The time limit for the calls. Default: the timeout of the client.
        :raises NotEnoughNodesError: Too few nodes are up for the consistency level. No node was called.
        """
        return block(self._aio.call_many(nodes, method, request, timeout=timeout))

    def stream(self, node: int, method: str, requests: Iterable[V] = (), *, timeout: Duration | None = None,
               raw: bool = False) -> Generator[V]:
        """Call a streaming method, and yield its responses while a separate thread sends the requests.

        The call starts with the iteration. Closing the generator cancels the call. The exceptions are those of
        :meth:`call`, and any exception that ``requests`` raises.

        :param timeout: The time limit for the whole stream. Default: no limit.
        :param raw: Send and receive plain bytes without message boundaries, as streams in C do.
        """
        if not isinstance(requests, Iterable):
            raise TypeError(f"requests must be an iterable of messages, such as a list, not {type(requests).__name__}")
        responses = self._aio.stream(node, method, requests, timeout=timeout, raw=raw)
        try:
            yield from block_each(responses)
        finally:
            block(responses.aclose())
