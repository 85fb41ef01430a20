"""Runs Datacake, etcd or a Valkey Cluster with one server on each host of a delayed network.

A client is always on the host of its server, so only the messages between the servers are delayed. All systems have
their default timeouts."""
import base64
import contextlib
import http.client
import json
import pathlib
import socket
import tempfile
from collections.abc import Callable, Sequence
from typing import Any, Self

from common import VALUE
from network import Network, address_of
from sharded_systems import SLOTS, encode, key_of, slot_of
from support.cluster import Cluster, Limit, Node, Result, Word, serve_command
from support.consistent import GROUP, get_info, wait_for_voters
from support.redis_client import Client
from support.servers import PATIENCE_S, Server, wait_for

HOSTS = 6
REDIS_PORT, PEER_PORT, ETCD_PORT = 6379, 7000, 2379
BUCKETS = 1024
ATTEMPT_S = 1  # An attempt to write during a failover ends after this time.


def eventually(what: str, condition: Callable[[], object]) -> Any:
    """Waits like wait_for, also while a server refuses connections."""
    def attempt() -> object:
        with contextlib.suppress(OSError, http.client.HTTPException):
            return condition()
        return None
    return wait_for(what, attempt)


class DistantSystem:
    """The server of host N has the index N - 1."""

    name: str
    servers: Sequence[Server]

    def __init__(self, network: Network) -> None:
        self.network = network

    def start(self, host: int) -> None:
        raise NotImplementedError

    def leader(self) -> int:
        """Waits until all servers are healthy, and returns the host that runs the writes of try_write."""
        raise NotImplementedError

    def try_write(self, host: int) -> bool:
        """Writes on a new connection, and returns whether the write was acknowledged."""
        with self.connect(host, ATTEMPT_S) as connection:
            connection.sendall(encode((b"SET", key_of(0), VALUE.encode())))
            reply = connection.recv(1024).decode().strip()
        if reply.startswith("-MOVED"):
            return self.try_write(int(reply.split(".")[-1].split(":")[0]))
        return reply == "+OK"

    def connect(self, host: int, timeout_s: float) -> socket.socket:
        with self.network.on(host):
            connection = socket.create_connection(("127.0.0.1", REDIS_PORT), timeout_s)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def client(self, host: int) -> Client:
        return Client(self.connect(host, PATIENCE_S))


class DistantNode(Node):
    """The ID of a node is the number of its host."""

    def __init__(self, network: Network, cluster: Cluster, host: int) -> None:
        super().__init__(cluster, host)
        self.network = network

    def start(self, wait: bool = False, limit: Limit = None) -> Self:
        seeds = [f"{address_of(node.id)}:{PEER_PORT}" for node in self.cluster.nodes if node is not self]
        command = serve_command(self.program, self.id, f"{address_of(self.id)}:{PEER_PORT}", f"127.0.0.1:{self.http}",
                                self.dir / "data", seeds)
        with self.network.on(self.id):
            self.spawn(*command, *self.cluster.flags, f"--redis=127.0.0.1:{REDIS_PORT}", f"--machine=host-{self.id}")
        return self

    def connect(self) -> socket.socket:
        with self.network.on(self.id):
            return super().connect()

    def run(self, *words: Word, stdin: bytes = b"") -> Result:
        with self.network.on(self.id):
            return super().run(*words, stdin=stdin)


class DistantDatacake(DistantSystem):
    """Three nodes serve the consistent database 0."""

    name = "Datacake"

    def __init__(self, stack: contextlib.ExitStack, network: Network, directory: pathlib.Path,
                 program: pathlib.Path) -> None:
        super().__init__(network)
        cluster = stack.enter_context(Cluster(program, "--redis-db", "0=consistent", parent=directory))
        self.servers = self.nodes = cluster.nodes = [DistantNode(network, cluster, host) for host in (1, 2, 3)]
        for node in self.nodes:
            node.start(wait=False)

    def start(self, host: int) -> None:
        self.nodes[host - 1].start(wait=False)

    def leader(self) -> int:
        wait_for_voters(self.nodes)
        wait_for("the transfer", lambda: self.nodes[0].run("groups", GROUP, "--transfer=1").status == 0)
        wait_for("the leader", lambda: all(get_info(self.client(host), "raft")["raft_leader"] == "1"
                                           for host in (1, 2, 3)))
        return 1

    def shard(self) -> None:
        """Every node gets a shard, and the method returns when the home group has moved its buckets to those shards."""
        result = self.nodes[0].run("config", "set", "db.0", "consistent,sharded")
        assert result.status == 0, result.err

    def layout(self) -> Any:
        return self.nodes[0].ask("GET", "/cluster/shards").json()

    def is_balanced(self, layout: Any) -> bool:
        shards = [shard for shard in layout["shards"] if shard["buckets"]]
        return (sorted(shard["leader"] for shard in shards) == [1, 2, 3] and not layout["misplaced_buckets"]
                and not any(shard.get("move") for shard in layout["shards"]))

    def keys_by_leader(self) -> dict[int, list[bytes]]:
        """Waits until each node leads a shard. Returns keys of the shard of each host."""
        layout = wait_for("three shards", lambda: self.is_balanced(latest := self.layout()) and latest)
        leaders = {shard["number"]: shard["leader"] for shard in layout["shards"]}
        hosts = [leaders[shard] for first, last, shard in layout["databases"][0]["ranges"]
                 for _ in range(first, last + 1)]
        return {host: [key for key in map(key_of, range(200)) if hosts[slot_of(key) * BUCKETS // SLOTS] == host]
                for host in (1, 2, 3)}


def new_servers(stack: contextlib.ExitStack, directory: pathlib.Path, name: str, count: int) -> list[Server]:
    return [stack.enter_context(Server(name, pathlib.Path(tempfile.mkdtemp(dir=directory)))) for _ in range(count)]


class EtcdClient:
    """The client uses the JSON gateway of one member."""

    def __init__(self, network: Network, host: int, timeout_s: float = PATIENCE_S) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", ETCD_PORT, timeout=timeout_s)
        with network.on(host):
            self.connection.connect()

    def call(self, path: str, **fields: object) -> Any:
        body = json.dumps(fields, default=lambda value: base64.b64encode(value).decode())
        self.connection.request("POST", f"/v3/{path}", body.encode())
        response = self.connection.getresponse()
        if response.status != 200:
            raise http.client.HTTPException(response.read())
        return json.load(response)


class DistantEtcd(DistantSystem):
    name = "etcd"

    def __init__(self, stack: contextlib.ExitStack, network: Network, directory: pathlib.Path) -> None:
        super().__init__(network)
        self.servers = new_servers(stack, directory, self.name, 3)
        for host in 1, 2, 3:
            self.start(host)

    def start(self, host: int) -> None:
        server, client = self.servers[host - 1], f"http://127.0.0.1:{ETCD_PORT}"
        peers = {member: f"http://{address_of(member)}:{PEER_PORT}" for member in (1, 2, 3)}
        with self.network.on(host):
            server.spawn("etcd", "--name", host, "--data-dir", server.dir / "data", "--listen-client-urls", client,
                         "--advertise-client-urls", client, "--listen-peer-urls", peers[host],
                         "--initial-advertise-peer-urls", peers[host],
                         "--initial-cluster", ",".join(f"{member}={url}" for member, url in peers.items()))

    def leader(self) -> int:
        def find() -> int:
            states = [EtcdClient(self.network, host, ATTEMPT_S).call("maintenance/status") for host in (1, 2, 3)]
            return next((host for host, own in enumerate(states, 1)
                         if all(state.get("leader") == own["header"]["member_id"] for state in states)), 0)
        return int(eventually("the leader of etcd", find))

    def try_write(self, host: int) -> bool:
        client = EtcdClient(self.network, host, ATTEMPT_S)
        with contextlib.closing(client.connection):
            return bool(client.call("kv/put", key=key_of(0), value=VALUE.encode()))


class DistantValkey(DistantSystem):
    """The hosts 1 to 3 start as primaries, and the hosts 4 to 6 as their replicas. Shard 1 has the key of try_write."""

    name = "Valkey Cluster"

    def __init__(self, stack: contextlib.ExitStack, network: Network, directory: pathlib.Path) -> None:
        super().__init__(network)
        self.servers = new_servers(stack, directory, self.name, HOSTS)
        for host in range(1, HOSTS + 1):
            self.start(host)
            self.insist(host, "CLUSTER", "MEET", address_of(1), REDIS_PORT)
        for host in 1, 2, 3:
            slots = [slot for slot in range(SLOTS) if (slot - slot_of(key_of(0))) % SLOTS * 3 // SLOTS == host - 1]
            self.insist(host, "CLUSTER", "ADDSLOTS", *slots)
            self.insist(host + 3, "CLUSTER", "REPLICATE", self.client(host)("CLUSTER", "MYID"))

    def insist(self, host: int, *words: object) -> None:
        eventually(f"{words[1]} on host {host}", lambda: self.client(host)(*words) == b"OK")

    def start(self, host: int) -> None:
        server = self.servers[host - 1]
        with self.network.on(host):
            server.spawn("valkey-server", "--bind", address_of(host), "127.0.0.1", "--port", REDIS_PORT, "--dir",
                         server.dir, "--protected-mode", "no", "--cluster-enabled", "yes", "--appendonly", "yes",
                         "--repl-diskless-sync-delay", 0)

    def is_healthy(self, host: int) -> bool:
        client = self.client(host)
        return (b"cluster_state:ok" in client("CLUSTER", "INFO") and b"link_status:down" not in client("INFO")
                and client("CLUSTER", "NODES").count(b"slave") == 3)

    def leader(self) -> int:
        eventually("a healthy Valkey Cluster", lambda: all(map(self.is_healthy, range(1, HOSTS + 1))))
        return 1 if self.client(1)("ROLE")[0] == b"master" else 4
