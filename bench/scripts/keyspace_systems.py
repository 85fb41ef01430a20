"""Runs a keyspace or a Cassandra table behind one interface, and sends it quorum writes over the network."""
import base64
import binascii
import contextlib
import json
import pathlib
import random
import re
import subprocess
import tempfile
import time
from typing import NamedTuple

from common import output_of
from sharded_systems import key_of
from support.cluster import Cluster, Node
from support.keyspaces import create_sharded, is_settled
from support.servers import PATIENCE_S, Server, cpu_time_s, free_port, poll, wait_for
from systems import LONG_S, ROOT, System

KEYSPACE = "bench"
REPLICAS = 3
VALUE_BYTES = 200
DOCUMENT_BYTES = len(key_of(0)) + VALUE_BYTES


def random_value() -> str:
    return base64.b64encode(random.randbytes(VALUE_BYTES * 3 // 4)).decode()


class Load(NamedTuple):
    writes: int
    seconds: float


class Replicated(System):
    def is_saving(self) -> bool:
        return False

    def write(self, seconds: int) -> Load:
        """Overwrites random keys at the level quorum. Every write must succeed."""
        raise NotImplementedError


# ---- Datacake --------------------------------------------------------------------------------------------------------

# Each thread of wrk connects to one node. If that node has a file of key numbers, the thread writes only those keys.
WRK_SCRIPT = """
local ports, key_files, keys, values = {%s}, {%s}, %d, {%s}
local threads, tails, numbers = 0, {}, {}
function setup(thread)
    threads = threads + 1
    thread.addr = wrk.lookup("127.0.0.1", ports[threads])[1]
    thread:set("key_file", key_files[threads] or false)
    thread:set("seed", os.time() * 100 + threads)
end
function init()
    math.randomseed(seed)
    for i, value in ipairs(values) do
        tails[i] = wrk.format("PUT", "?consistency=quorum", {}, value):sub(#"PUT " + 1)
    end
    if key_file then
        for line in io.lines(key_file) do numbers[#numbers + 1] = tonumber(line) end
    end
end
function request()
    local number = key_file and numbers[math.random(#numbers)] or math.random(keys) - 1
    return string.format("PUT /kv/%s/user:%%08d:profile%%s", number, tails[math.random(#tails)])
end
"""
WRK_VALUES = 4096  # A batch between two nodes rarely has the same value twice, so compression gains nothing.


class Keyspace(Replicated):
    """The nodes have the default settings. If `shards` is 0, the keyspace is not sharded."""

    name = "Datacake"

    def __init__(self, stack: contextlib.ExitStack, directory: pathlib.Path, program: pathlib.Path, count: int,
                 shards: int, keys: int, concurrency: int) -> None:
        super().__init__(directory)
        self.cluster = stack.enter_context(Cluster(program, parent=directory))
        self.servers = self.nodes = self.cluster.of(count)
        self.shards, self.keys, self.concurrency = shards, keys, concurrency
        self.key_files: list[pathlib.Path] = []
        self.add_keyspace(KEYSPACE)

    def add_keyspace(self, name: str) -> None:
        """Creates a keyspace with the shards and the keys of this system."""
        if self.shards:
            create_sharded(self.nodes[0].run, name, self.shards, REPLICAS)
            self.wait_for_balance()
        for first in range(0, self.keys, 5000):
            lines = (json.dumps({"key": key_of(number).decode(), "value": random_value()})
                     for number in range(first, min(first + 5000, self.keys)))
            response = self.nodes[0].ask("POST", f"/kv/{name}?consistency=all", "\n".join(lines))
            assert response.status == 200 and not response.json()["failed"], response.body
        self.settle()

    def wait_for_balance(self) -> None:
        def layout() -> bytes:
            return self.nodes[0].ask("GET", "/cluster/shards").body
        is_balanced = poll(lambda: is_settled(json.loads(layout()), [node.id for node in self.nodes]), PATIENCE_S, 0.5)
        assert is_balanced, f"the shards are not balanced: {layout()!r}"

    def add_node(self) -> Node:
        node = self.cluster.add()
        self.wait_for_balance()
        return node

    def route_to_replicas(self) -> None:
        """Makes the clients of each node write only the keys of its shards, so that no write is forwarded."""
        shards = self.nodes[0].ask("GET", "/cluster/shards").json()["store"]["keyspaces"][0]["shards"]
        replicas = [shard["replicas"] for shard in shards for _ in range(shard["slots"][0], shard["slots"][1] + 1)]
        slots = [binascii.crc_hqx(key_of(number), 0) % len(replicas) for number in range(self.keys)]
        self.key_files = [self.cluster.dir / f"keys-{node.id}" for node in self.nodes]
        for node, path in zip(self.nodes, self.key_files):
            path.write_text("".join(f"{number}\n" for number, slot in enumerate(slots) if node.id in replicas[slot]))

    def documents(self) -> list[int]:
        counts = [node.status()["store"]["live"] for node in self.nodes]
        assert sum(counts) == REPLICAS * self.keys, f"the nodes have {counts} documents"
        return counts

    def core_shares(self, seconds: int) -> list[float]:
        """Returns the share of a core that each node uses during this time."""
        began, before = time.monotonic(), list(map(cpu_time_s, self.pids()))
        time.sleep(seconds)
        after, elapsed_s = list(map(cpu_time_s, self.pids())), time.monotonic() - began
        return [(last - first) / elapsed_s for first, last in zip(before, after)]

    def peer_bytes(self) -> dict[str, int]:
        """Returns the bytes that each open TCP connection between the nodes has carried in both directions."""
        ports = " or ".join(f"sport = :{node.listen}" for node in self.nodes)
        lines = output_of("ss", "--tcp", "--info", "--numeric", "--oneline", "--no-header", "state", "established",
                          f"( {ports} )").splitlines()
        return {" ".join(line.split()[2:4]): sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", line)))
                for line in lines}

    def write(self, seconds: int) -> Load:
        script = self.cluster.dir / "writes.lua"
        script.write_text(WRK_SCRIPT % (", ".join(str(node.http) for node in self.nodes),
                                        ", ".join(json.dumps(str(path)) for path in self.key_files), self.keys,
                                        ", ".join(f'"{random_value()}"' for _ in range(WRK_VALUES)), KEYSPACE))
        report = output_of("wrk", "--threads", len(self.nodes), "--connections", self.concurrency, "--duration",
                           seconds, "--timeout", PATIENCE_S, "--script", script,
                           f"http://127.0.0.1:{self.nodes[0].http}")
        found = re.search(r"(\d+) requests in .*Requests/sec: *([\d.]+)", report, re.DOTALL)
        assert found and "Non-2xx" not in report and "Socket errors" not in report, f"writes have failed:\n{report}"
        return Load(int(found[1]), int(found[1]) / float(found[2]))


# ---- Cassandra -------------------------------------------------------------------------------------------------------

PEER = ROOT / "bench/peers/cassandra"
OPENED_PACKAGES = [
    *(f"java.base/java.{name}" for name in ("io", "lang", "lang.reflect", "math", "net", "nio", "util",
                                            "util.concurrent", "util.concurrent.atomic")),
    *(f"java.base/jdk.internal.{name}" for name in ("loader", "misc", "ref", "reflect")),
    "java.base/sun.nio.ch", "java.rmi/sun.rmi.registry", "java.rmi/sun.rmi.server",
    "java.management.rmi/com.sun.jmx.remote.internal.rmi", "jdk.management/com.sun.management.internal"]
LOG_SETTINGS = """<configuration>
  <appender name="error" class="ch.qos.logback.core.ConsoleAppender">
    <target>System.err</target><encoder><pattern>%date %level %msg%n</pattern></encoder>
  </appender>
  <root level="INFO"><appender-ref ref="error"/></root>
</configuration>
"""


class Cassandra(Replicated):
    """Three nodes on 127.0.0.1 to 127.0.0.3 sync the commit log before they acknowledge a write."""

    name = "Cassandra"

    def __init__(self, stack: contextlib.ExitStack, directory: pathlib.Path, keys: int, concurrency: int) -> None:
        super().__init__(pathlib.Path(tempfile.mkdtemp(prefix="cassandra-", dir=directory)))
        output_of("mvn", "--batch-mode", "--file", PEER / "pom.xml", "dependency:build-classpath",
                  f"-Dmdep.outputFile={self.dir / 'classpath'}")
        self.jars = (self.dir / "classpath").read_text().split(":")
        (self.dir / "logback.xml").write_text(LOG_SETTINGS)
        self.java = ["java", "-cp", ":".join(self.jars), "-XX:+UseParallelGC",
                     f"-Dlogback.configurationFile={self.dir / 'logback.xml'}"]
        self.storage_port, self.client_port = free_port(), free_port()
        self.servers = [stack.enter_context(Server(f"Cassandra {index}", self.dir / str(index))) for index in range(3)]
        for index in range(3):
            self.start(index)
        wait_for("three Cassandra nodes", lambda: all(map(self.is_ready, range(3))), LONG_S)
        arguments = map(str, (self.client_port, concurrency, keys, VALUE_BYTES))
        with open(self.dir / "client.log", "wb") as log:
            self.writer = stack.enter_context(subprocess.Popen(
                [*self.java, "-Xmx512m", PEER / "Load.java", *arguments],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True))
        stack.callback(self.writer.kill)

    def start(self, index: int) -> None:
        """Fixed tokens let all nodes start concurrently. The memtable, its allocation and the file format are those
        that Cassandra 5 recommends for new clusters."""
        server, address = self.servers[index], f"127.0.0.{index + 1}"
        settings = {
            "cluster_name": self.dir.name, "partitioner": "org.apache.cassandra.dht.Murmur3Partitioner",
            "endpoint_snitch": "SimpleSnitch", "listen_address": address, "rpc_address": address,
            "storage_port": self.storage_port, "native_transport_port": self.client_port,
            "seed_provider": [{"class_name": "org.apache.cassandra.locator.SimpleSeedProvider",
                               "parameters": [{"seeds": ",".join(f"127.0.0.{number}" for number in (1, 2, 3))}]}],
            "num_tokens": 1, "initial_token": str((index - 1) * 2**64 // 3), "auto_bootstrap": False,
            "commitlog_sync": "batch", "write_request_timeout": "60s",
            "concurrent_writes": 128,  # A writer thread waits for the sync, so this number limits a batch.
            "memtable": {"configurations": {"default": {"class_name": "TrieMemtable"}}},
            "memtable_allocation_type": "offheap_objects", "sstable": {"selected_format": "bti"},
            "storage_compatibility_mode": "NONE"}
        server.dir.mkdir()
        (server.dir / "cassandra.yaml").write_text(json.dumps(settings))
        server.spawn(*self.java, "-Xms1g", "-Xmx1g", f"-javaagent:{next(jar for jar in self.jars if '/jamm-' in jar)}",
                     *(f"--add-opens={package}=ALL-UNNAMED" for package in OPENED_PACKAGES),
                     f"-Dcassandra.config={(server.dir / 'cassandra.yaml').as_uri()}",
                     f"-Dcassandra.storagedir={server.dir}", "-Dcassandra-foreground=yes",
                     "-Dcassandra.skip_wait_for_gossip_to_settle=0", "org.apache.cassandra.service.CassandraDaemon")

    def is_ready(self, index: int) -> bool:
        self.servers[index].assert_running()
        log = (self.servers[index].dir / "log").read_text(errors="replace")
        return "Startup complete" in log and len(set(re.findall(r"InetAddress (\S+) is now UP", log))) == 2

    def write(self, seconds: int) -> Load:
        assert self.writer.stdin and self.writer.stdout
        print(seconds, file=self.writer.stdin, flush=True)
        words = self.writer.stdout.readline().split()
        assert words[1:2] == ["0"], f"writes to Cassandra have failed:\n{(self.dir / 'client.log').read_text()[-3000:]}"
        return Load(int(words[0]), float(words[2]))
