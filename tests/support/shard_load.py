"""Clients that write to a sharded database and a sharded keyspace through any node, and remember the replies."""
import contextlib
import http.client
import itertools
import random
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from support.cluster import Node
from support.keyspaces import is_settled
from support.redis_client import Client, connect
from support.servers import wait_for

KEYSPACE = "orders"
ACCOUNTS = [f"account:{number}" for number in range(64)]
CONNECTION_ERRORS = (OSError, ValueError, http.client.HTTPException)


class Writer(threading.Thread):
    """A writer makes numbered writes, and continues on another node after an error."""

    def __init__(self, label: str, nodes: Callable[[], Sequence[Node]]) -> None:
        super().__init__(daemon=True)
        self.label, self.nodes, self.random = label, nodes, random.Random(label)
        self.has_ended = threading.Event()
        self.node: Node | None = None
        self.attempted = 0
        self.acknowledged: list[int] = []

    def key(self, number: int) -> str:
        return f"{self.label}-{number}"

    def write(self, node: Node, number: int) -> bool:
        """Returns whether the node has acknowledged the write. Any other write may or may not have taken effect."""
        raise NotImplementedError

    def run(self) -> None:
        for number in itertools.takewhile(lambda _: not self.has_ended.wait(0.02), itertools.count(1)):
            if running := [node for node in self.nodes() if node.process]:
                self.node = self.node if self.node in running else self.random.choice(running)
                self.attempt(self.node, number)

    def attempt(self, node: Node, number: int) -> None:
        self.attempted = number
        with contextlib.suppress(*CONNECTION_ERRORS):
            if self.write(node, number):
                self.acknowledged.append(number)
                return
        self.node = None


class RedisWriter(Writer):
    """A writer of this class keeps its connection until the connection fails."""

    connection: tuple[Node, Client] | None = None

    def send(self, node: Node, *commands: Sequence[object]) -> Any:
        """Sends a pipeline, and returns its last reply."""
        previous, self.connection = self.connection, None
        if previous and previous[0] is node:
            client = previous[1]
        elif (opened := connect(node)) is not None:
            client = Client(opened)
        else:
            raise ConnectionRefusedError
        for command in commands:
            client.send(*command)
        client.file.flush()
        replies = [client.read() for _ in commands]
        self.connection = node, client
        return replies[-1]


class Teller(RedisWriter):
    """Each write is a transaction that moves a unit between two accounts, and appends its number to a journal."""

    def write(self, node: Node, number: int) -> bool:
        source, target = self.random.sample(ACCOUNTS, 2)
        return isinstance(self.send(node, ["MULTI"], ["DECR", source], ["INCR", target],
                                    ["RPUSH", self.label, number], ["EXEC"]), list)


class DocumentWriter(Writer):
    """Each write stores a new document at the level quorum."""

    def write(self, node: Node, number: int) -> bool:
        return node.put(KEYSPACE, self.key(number), b"%d" % number).status == 200


def is_balanced(layout: Any, node_ids: Sequence[int]) -> bool:
    """Returns whether each node has its shards of both kinds, and nothing moves. `layout` is from GET /cluster/shards."""
    shards = layout.get("shards", [])[1:]
    return (len(shards) == len(node_ids) and sum(shard["buckets"] for shard in shards) == 1024
            and all(shard["buckets"] and shard["leader"] and not shard.get("move") for shard in shards)
            and not layout["misplaced_buckets"] and is_settled(layout, node_ids))


def wait_for_progress(writers: Sequence[Writer], count: int = 5) -> None:
    before = [len(writer.acknowledged) for writer in writers]
    wait_for("further writes of every client",
             lambda: all(len(writer.acknowledged) >= earlier + count for writer, earlier in zip(writers, before)))


@contextlib.contextmanager
def writing(writers: Sequence[Writer]) -> Iterator[None]:
    for writer in writers:
        writer.start()
    try:
        yield
    finally:
        for writer in writers:
            writer.has_ended.set()
    for writer in writers:
        writer.join()
