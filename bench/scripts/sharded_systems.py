"""Runs a sharded database or a Valkey Cluster behind one interface, and sends commands to their ports."""
import binascii
import contextlib
import pathlib
import selectors
import socket
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from support.cluster import Cluster, Node
from support.redis_client import Client
from support.redis_server import RedisServer
from support.servers import PATIENCE_S, free_port, poll, wait_for
from systems import LONG_S, System

SLOTS = 16384
CONNECTIONS = 54  # Three nodes and nine nodes can share this number equally.
OK = b"+OK\r\n"

Command = Sequence[bytes]


def key_of(number: int) -> bytes:
    return b"user:%08d:profile" % number


def slot_of(key: bytes) -> int:
    """The keys of the benchmark have no hash tags."""
    return binascii.crc_hqx(key, 0) % SLOTS


def encode(command: Command) -> bytes:
    return b"*%d\r\n" % len(command) + b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in command])


def run_pipeline(client: Client, commands: Sequence[Command]) -> None:
    """Sends the commands in one write, and reads their replies, none of which may be an error."""
    client.file.write(b"".join(map(encode, commands)))
    client.file.flush()
    for command in commands:
        reply = client.read()
        results = reply if isinstance(reply, list) else [reply]
        assert not any(isinstance(result, RuntimeError) for result in results), f"{command[0]!r} has failed: {reply}"


class MovedError(Exception):
    pass


class Sender:
    """A sender is a connection with one pipeline in flight. Every reply must be OK."""

    def __init__(self, port: int, pipelines: Iterator[list[bytes]]) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.pipelines, self.due = pipelines, b""

    def send(self) -> bool:
        """Returns false if no pipeline is left."""
        pipeline: list[bytes] = next(self.pipelines, [])
        self.due = OK * len(pipeline)
        self.socket.sendall(b"".join(pipeline))
        return bool(pipeline)

    def receive(self) -> bool:
        """Returns false after the last reply."""
        received = self.socket.recv(65536)
        if b"-MOVED" in received:
            raise MovedError(received)
        assert received and self.due.startswith(received), f"the server has replied {received!r:.300}"
        self.due = self.due[len(received):]
        return bool(self.due) or self.send()


def send_all(commands: dict[int, list[bytes]], depth: int, connections: int = CONNECTIONS) -> None:
    """Sends the encoded commands of each port, in pipelines of the given depth."""
    with selectors.DefaultSelector() as selector, contextlib.ExitStack() as stack:
        for port, queue in commands.items():
            pipelines = iter([queue[first:first + depth] for first in range(0, len(queue), depth)])
            for _ in range(connections // len(commands)):
                sender = Sender(port, pipelines)
                stack.enter_context(sender.socket)
                if sender.send():
                    selector.register(sender.socket, selectors.EVENT_READ, sender)
        while selector.get_map():
            events = selector.select(PATIENCE_S)
            assert events, f"no server has replied within {PATIENCE_S} s"
            for key, _ in events:
                if not key.data.receive():
                    selector.unregister(key.fileobj)


class ShardedSystem(System):
    """The list `ports` has the Cluster port of each server."""

    def owners(self) -> list[int]:
        """Returns the port that serves each slot."""
        owners = [0] * SLOTS
        for first, last, primary, *_ in self.ask("CLUSTER", "SLOTS"):
            owners[first:last + 1] = [primary[1]] * (last + 1 - first)
        return owners

    def route(self, commands: Iterable[Command]) -> dict[int, list[bytes]]:
        """Assigns each command to the owner of its first key."""
        owners = self.owners()
        routed: dict[int, list[bytes]] = {port: [] for port in set(owners)}
        for command in commands:
            routed[owners[slot_of(command[1])]].append(encode(command))
        return routed


class ValkeyCluster(ShardedSystem):
    """Every third server is a primary, and the next two servers are its replicas."""

    name = "Valkey"
    servers: list[RedisServer]

    def __init__(self, stack: contextlib.ExitStack, directory: pathlib.Path, program: str) -> None:
        super().__init__(directory)
        self.stack, self.program, self.servers, self.ports = stack, program, [], []
        self.bus_port = free_port()
        for number in range(3):
            self.add_shard(SLOTS * number // 3, SLOTS * (number + 1) // 3 - 1)
        wait_for("all slots", lambda: all("cluster_state:ok" in str(self.client(index)("CLUSTER", "INFO"))
                                          for index in self.running()))

    def add_shard(self, *slots: int) -> None:
        """Compression is off, because the values of the benchmark compress far better than real values."""
        primary = len(self.servers)
        for index in range(primary, primary + 3):
            server = RedisServer(self.program, self.dir / f"valkey-{index}", "--cluster-enabled", "yes",
                                 "--cluster-port", free_port() if index else self.bus_port, "--appendonly", "yes",
                                 "--appendfsync", "always", "--rdbcompression", "no",
                                 "--cluster-allow-replica-migration", "no")
            self.servers.append(self.stack.enter_context(server).start())
            self.ports.append(server.port)
            self.client(index)("CLUSTER", "MEET", "127.0.0.1", self.ports[0], self.bus_port)
        if slots:
            assert self.client(primary)("CLUSTER", "ADDSLOTSRANGE", *slots) == b"OK"
        name = self.client(primary)("CLUSTER", "MYID")
        wait_for("the replicas", lambda: all(self.client(primary + offset)("CLUSTER", "REPLICATE", name) == b"OK"
                                             for offset in (1, 2)))
        wait_for("the gossip", lambda: all(str(self.client(index)("CLUSTER", "NODES")).count(name.decode()) == 3
                                           for index in self.running()))
        wait_for("the replication", lambda: str(self.client(primary)("INFO", "replication")).count("=online") == 2)

    def fill_last_shard(self) -> None:
        """Moves a quarter of the slots of each old shard, and waits until all replicas have followed."""
        name, share = self.client(9)("CLUSTER", "MYID"), SLOTS // 12
        keys = sum(self.client(index)("DBSIZE") for index in (0, 3, 6))
        for number in range(3):
            first = SLOTS * number // 3
            reply = self.client(3 * number)("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, first + share - 1,
                                            "NODE", name)
            assert reply == b"OK", reply

        def is_done() -> bool:
            if self.owners().count(self.ports[9]) != 3 * share:
                return False
            sizes = [self.client(index)("DBSIZE") for index in self.running()]
            return all(sum(sizes[offset::3]) == keys for offset in range(3))
        assert poll(is_done, LONG_S), "the migration has not ended"


class ShardedDatacake(ShardedSystem):
    name = "Datacake"

    def __init__(self, stack: contextlib.ExitStack, directory: pathlib.Path, program: pathlib.Path, count: int,
                 *flags: str) -> None:
        super().__init__(directory)
        self.cluster = stack.enter_context(
            Cluster(program, "--redis-db", "0=consistent,sharded", *flags, parent=directory))
        self.servers = self.nodes = self.cluster.nodes
        self.ports, self.normal_ports = [], list[int]()
        for _ in range(count):
            self.add_node()
        self.wait_for_balance()
        time.sleep(1)  # The Cluster port forwards commands until it has known their leader for a second.

    def add_node(self) -> None:
        self.ports.append(free_port())
        self.normal_ports.append(free_port())
        self.nodes.append(Node(self.cluster, len(self.nodes) + 1, f"--redis=127.0.0.1:{self.normal_ports[-1]}",
                               f"--redis-cluster=127.0.0.1:{self.ports[-1]}"))
        self.nodes[-1].start(wait=len(self.nodes) == 1)

    def order_per_slot(self) -> None:
        assert Client(self.normal_ports[0])("ACL", "SETUSER", "default", "pipeline-order=slot") == b"OK"

    def drain_last_node(self) -> None:
        result = self.nodes[0].run("forget", str(self.nodes[-1].id), "--drain")
        assert result.status == 0, result.err
        self.nodes.pop().stop()
        self.clients.pop(len(self.nodes), None)
        del self.ports[-1], self.normal_ports[-1]

    def release_free_pages(self) -> None:
        time.sleep(3)  # The allocator returns free pages after two seconds.

    def layout(self) -> Any:
        return self.nodes[0].ask("GET", "/cluster/shards").json()

    def is_balanced(self, layout: Any, keys: int) -> bool:
        """Each node must lead a shard with its share, the old owners must have deleted the keys that have moved, and
        each shard must have its planned replicas."""
        shards = [shard for shard in layout["shards"] if shard["buckets"]]
        if (sorted(shard["leader"] for shard in shards) != [node.id for node in self.nodes]
                or layout["misplaced_buckets"] or sum(shard["keys"] for shard in layout["shards"]) != keys):
            return False
        voters = {group["name"].split(".")[-1]: sorted(member["id"] for member in group["members"] if member["voter"])
                  for group in self.nodes[0].ask("GET", "/groups").json()["groups"] if group["healthy"]}
        return all(voters.get(str(shard["number"])) == sorted(shard["replicas"]) and len(shard["replicas"]) == 3
                   for shard in shards)

    def wait_for_balance(self, keys: int = 0) -> list[int]:
        """Returns the bytes of data on each node."""
        layout = poll(lambda: self.is_balanced(latest := self.layout(), keys) and latest, PATIENCE_S)
        assert layout, f"the shards are not balanced: {self.layout()}"
        return [sum(shard["bytes"] for shard in layout["shards"] if node.id in shard["replicas"])
                for node in self.nodes]

    def spread(self, commands: Iterable[Command]) -> dict[int, list[bytes]]:
        """Assigns the commands to the normal ports in turn, as a load balancer would."""
        encoded = list(map(encode, commands))
        return {port: encoded[index::len(self.nodes)] for index, port in enumerate(self.normal_ports)}
