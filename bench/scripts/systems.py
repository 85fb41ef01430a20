"""Runs a consistent database or Valkey behind one interface, and measures its CPU time, memory, disk and stalls."""
import argparse
import concurrent.futures
import contextlib
import os
import pathlib
import select
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from common import LineClient, output_of, start_redis
from support.cluster import Cluster
from support.consistent import get_info, start_together
from support.redis_client import Client
from support.redis_server import RedisServer
from support.servers import PATIENCE_S, Server, cpu_time_s, free_port, memory_bytes, wait_for

ROOT = pathlib.Path(__file__).resolve().parents[2]
MIB = 2**20
LONG_S = 1800  # A wait for work that grows with the data ends after this time.
IDLE_SHARE = 0.1  # Servers that use less than this share of a core count as idle.


def memory_cap(maxmemory: float) -> float:
    """Returns the memory that the sizing page tells operators to give to a process."""
    return 1.3 * maxmemory + 64 * MIB


def read_proc(path: str) -> str:
    """Returns an empty text if the process or thread has exited."""
    try:
        return pathlib.Path("/proc", path).read_text(encoding="ascii")
    except OSError:
        return ""


def sum_field(text: str, name: str) -> int:
    return sum(int(line.split()[1]) for line in text.splitlines() if line.startswith(f"{name}:"))


class System:
    """A system is a primary or leader with its replicas. Sums and maximums cover all of its running servers."""

    name: str
    servers: Sequence[Server]
    ports: list[int]

    def __init__(self, directory: pathlib.Path) -> None:
        self.dir = directory
        self.clients: dict[int, Client] = {}

    def leader(self) -> int:
        """Returns the index of the server that runs the writes."""
        return 0

    def term(self) -> int:
        """Returns a number that grows with each election."""
        return 0

    def start(self, index: int) -> None:
        raise NotImplementedError

    def is_ready(self, index: int) -> bool:
        return True

    def release_free_pages(self) -> None:
        raise NotImplementedError

    def save(self) -> None:
        """Starts a snapshot that replaces the log."""
        raise NotImplementedError

    def running(self) -> list[int]:
        return [index for index, server in enumerate(self.servers) if server.process]

    def pids(self) -> list[int]:
        return [server.process.pid for server in self.servers if server.process]

    def kill(self, index: int) -> None:
        self.servers[index].kill()
        self.clients.pop(index, None)

    def client(self, index: int) -> Client:
        if index not in self.clients:
            self.clients[index] = Client(self.ports[index])
        return self.clients[index]

    def ask(self, *words: object) -> Any:
        reply = self.client(self.leader())(*words)
        assert not isinstance(reply, RuntimeError), f"{self.name} has replied to {words[0]}: {reply}"
        return reply

    def info(self, section: str) -> dict[str, str]:
        return get_info(self.client(self.leader()), section)

    def load(self, command: str, count: int, first: int = 0, keys: int = 1, elements: int = 1, pipeline: int = 100,
             connections: int = 8) -> None:
        """bench/peers/redis_load.c explains the placeholders of the command. In VALUE, each command has new bytes."""
        words = command.replace("VALUE", "v" * 90 + "!").split()
        leader = self.leader()
        numbers = (self.servers[leader].process.pid, self.ports[leader], connections, pipeline, LONG_S, first, count,
                   keys, elements)
        subprocess.run([self.dir.parent / "redis-load", *map(str, numbers), *words], stdout=subprocess.DEVNULL,
                       check=True)

    def cpu_s(self) -> float:
        """The time includes the children that have exited, in which Valkey writes its snapshots."""
        stats = [read_proc(f"{pid}/stat").split(")")[-1].split() for pid in self.pids()]
        ticks = sum(int(field) for stat in stats for field in stat[13:15])
        return sum(map(cpu_time_s, self.pids())) + ticks / os.sysconf("SC_CLK_TCK")

    def is_saving(self) -> bool:
        infos = [get_info(self.client(index), "persistence") for index in self.running()]
        return any(info[field] != "0" for info in infos
                   for field in ("rdb_bgsave_in_progress", "aof_rewrite_in_progress"))

    def is_idle(self, seconds: float = 0.05) -> bool:
        before = self.cpu_s()
        time.sleep(seconds)
        return self.cpu_s() - before < IDLE_SHARE * seconds

    def settle(self) -> None:
        """Waits for deferred work, such as a snapshot or the freeing of deleted values."""
        wait_for(f"an idle {self.name}", lambda: self.is_idle() and not self.is_saving(), LONG_S)

    def resting_bytes(self) -> int:
        """Returns the anonymous memory, without the free pages that the allocator would return within seconds."""
        self.settle()
        self.release_free_pages()
        return max(memory_bytes(pid, "RssAnon") for pid in self.pids())

    def peak_bytes(self) -> int:
        """Returns the peak resident size, or the current size with the pages of a forked child if that is more."""
        def with_children(pid: int) -> int:
            children = read_proc(f"{pid}/task/{pid}/children").split()
            private = sum(sum_field(read_proc(f"{child}/smaps_rollup"), "Private_Dirty") for child in children)
            return memory_bytes(pid) + private * 1024
        return max(max(memory_bytes(pid, "VmHWM"), with_children(pid)) for pid in self.pids())

    def written_bytes(self) -> int:
        return sum(sum_field(read_proc(f"{pid}/io"), "write_bytes") for pid in self.pids())

    def disk_bytes(self) -> int:
        total = 0
        for folder, _, names in os.walk(self.dir):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    total += os.stat(os.path.join(folder, name)).st_blocks * 512
        return total


class Valkey(System):
    name = "Valkey"
    servers: list[RedisServer]

    def __init__(self, stack: contextlib.ExitStack, directory: pathlib.Path, count: int, is_durable: bool) -> None:
        """Compression is off, because the values of the benchmarks compress far better than real values."""
        super().__init__(directory)
        flags = ["--appendonly", "yes", "--appendfsync", "always"] if is_durable else []
        flags += ["--rdbcompression", "no"]
        self.servers = start_redis(stack, "valkey-server", directory / "servers", count, *flags)
        self.ports = [server.port for server in self.servers]

    def start(self, index: int) -> None:
        self.servers[index].start(LONG_S)

    def release_free_pages(self) -> None:
        self.ask("MEMORY", "PURGE")

    def save(self) -> None:
        self.ask("BGREWRITEAOF")


class Datacake(System):
    name = "Datacake"

    def __init__(self, stack: contextlib.ExitStack, directory: pathlib.Path, count: int, is_durable: bool,
                 program: pathlib.Path) -> None:
        super().__init__(directory)
        cluster = stack.enter_context(Cluster(program, "--redis-db", "*=consistent", parent=directory,
                                              has_data=is_durable))
        flags = ("--redis", "127.0.0.1:0", *(() if is_durable else ("--storage", "memory")))
        self.servers = self.nodes = start_together(cluster, *flags) if count == 3 else cluster.of(count, *flags)
        self.ports = [Client(node).port for node in self.nodes]
        wait_for("the first write", lambda: self.client(0)("DEL", "ready") == 0)
        if count > 1:
            time.sleep(3)  # The group may still move its leadership to the preferred node.

    def raft_field(self, name: str) -> int:
        """A node that is connected already is preferred, because a node that has just started may still be loading."""
        return int(get_info(self.client(next(iter(self.clients), self.running()[0])), "raft").get(name, 0))

    def leader(self) -> int:
        def find() -> int:
            node_id = self.raft_field("raft_leader")
            return node_id if node_id - 1 in self.running() else 0
        return int(wait_for("a leader", find, LONG_S)) - 1

    def term(self) -> int:
        return self.raft_field("raft_term")

    def start(self, index: int) -> None:
        """The method returns before the node has loaded its data."""
        node = self.nodes[index]
        self.ports[index] = free_port()
        node.flags = ("--redis", f"127.0.0.1:{self.ports[index]}", *node.flags[2:])
        node.start(wait=False)

    def is_ready(self, index: int) -> bool:
        return self.nodes[index].is_ready()

    def release_free_pages(self) -> None:
        time.sleep(3)  # MEMORY PURGE has no effect, but the allocator returns free pages after two seconds.

    def save(self) -> None:
        self.ask("BGSAVE")


class Lab:
    """A lab starts systems in a temporary directory, which also holds the program that generates the load."""

    def __init__(self, stack: contextlib.ExitStack, options: argparse.Namespace) -> None:
        self.program = options.program.resolve()
        self.dir = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-", dir=options.dir)))
        output_of(os.environ.get("CC", "cc"), "-O2", "-o", self.dir / "redis-load", ROOT / "bench/peers/redis_load.c")

    @contextlib.contextmanager
    def run(self, name: str, count: int = 1, is_durable: bool = True) -> Iterator[System]:
        with contextlib.ExitStack() as stack:
            directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self.dir)))
            yield (Valkey(stack, directory, count, is_durable) if name == Valkey.name else
                   Datacake(stack, directory, count, is_durable, self.program))


def find_program(text: str) -> pathlib.Path:
    if (found := shutil.which(text)) is None:
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return pathlib.Path(found)


def new_parser(description: str | None) -> argparse.ArgumentParser:
    """Returns a parser with the options that a Lab needs."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=find_program, help="the server, such as build/release/bin/datacake")
    parser.add_argument("--dir", help="a directory on a real disk for the data (default: TMPDIR)")
    return parser


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text} is not a positive number")
    return int(text)


def list_of(names: Sequence[str]) -> Callable[[str], list[str]]:
    """Returns the type of an option whose value is a list with commas."""
    def parse(text: str) -> list[str]:
        if unknown := [name for name in text.split(",") if name not in names]:
            raise argparse.ArgumentTypeError(f"{', '.join(unknown)} is not among {', '.join(names)}")
        return text.split(",")
    return parse


@contextlib.contextmanager
def repeating(step: Callable[[], object], pause_s: float) -> Iterator[None]:
    """Repeats the step on another thread while the block runs. An exception of the step is raised after the block."""
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.wait(pause_s):
            step()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        future = pool.submit(repeat)
        try:
            yield
        finally:
            is_over.set()
        future.result()


class StallProbe:
    """A stall is the CPU time that the event loop of one server uses while one PING waits.

    Other load on the machine does not lengthen a stall, and neither does a wait for the disk. The kernel updates the
    time of a running thread at each tick, so a result can be wrong by one tick, which is usually 4 ms."""

    def __init__(self, pid: int, port: int) -> None:
        client = LineClient(port)
        tasks = [f"{pid}/task/{task}/schedstat" for task in os.listdir(f"/proc/{pid}/task")]
        before = {task: self.thread_cpu_s(task) for task in tasks}
        for _ in range(20):
            client.ask(*["PING"] * 500)
        self.loop = max(tasks, key=lambda task: self.thread_cpu_s(task) - before[task])
        self.socket: socket.socket = client.socket
        self.longest_s = 0.0

    @staticmethod
    def thread_cpu_s(task: str) -> float:
        return int((read_proc(task) or "0").split()[0]) / 1e9

    def has_reply(self, seconds: float) -> bool:
        return bool(select.select([self.socket], [], [], seconds)[0])

    def ping(self) -> None:
        """A reading counts only if the reply is still missing after it, because this thread can be late too."""
        self.socket.sendall(b"PING\r\n")
        began_s = self.thread_cpu_s(self.loop)
        deadline = time.monotonic() + PATIENCE_S
        while not self.has_reply(0.001):
            assert time.monotonic() < deadline, f"the server has not replied to PING within {PATIENCE_S} s"
            now_s = self.thread_cpu_s(self.loop)
            if not self.has_reply(0):
                self.longest_s = max(self.longest_s, now_s - began_s)
        if not self.socket.recv(4096):
            raise ConnectionError("the server has closed the connection")


class Stalls:
    """Measures the longest stall on any server of a system."""

    def __init__(self, system: System) -> None:
        system.settle()
        self.probes = [StallProbe(pid, port) for pid, port in zip(system.pids(), system.ports)]

    def longest_ms(self, work: Callable[[], object]) -> float:
        with contextlib.ExitStack() as stack:
            for probe in self.probes:
                probe.longest_s = 0
                stack.enter_context(repeating(probe.ping, 0.004))
            work()
        return 1000 * max(probe.longest_s for probe in self.probes)
