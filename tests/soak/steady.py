"""Runs three nodes under a steady load through the Redis port, and checks that their resource use stays bounded.

Each pattern runs on a new cluster. The exit status is 1 if, for any pattern:
  - a node's memory, disk use, CPU time per command or document count grows by more than 20% after warm-up;
  - a command gets an error, or a node exits or stops responding;
  - a node still has documents or tombstones a minute after all keys were deleted;
  - the run proves nothing, because the load stayed below 90% of --rate or the cache never evicted a key.

Growth is the change between the medians of the first and the last quarter of a series of comparable samples:
  - Each node is compared only with itself.
  - Every start or stop of a node begins a new warm-up on all nodes, because catching up is extra work.
  - During an outage, two nodes do the work of three, so the outage is a separate series. Its level may be higher, but
    must not keep rising. The samples before and after the outage form one series: the cluster must recover,
    so memory or disk space that a node keeps after the outage counts as growth.
  - A restart frees leaked memory, so memory is compared only within one process. Only node 3 is ever stopped, so
    nodes 1 and 2 show a leak over the whole run. Disk use and CPU time are compared across restarts, because they
    must not depend on the number of restarts.
  - Other programs on the machine change the CPU time of the same work. The load generator does constant work, so if
    its CPU time per command has risen, the later CPU time of the nodes is divided by the same factor.
"""
import argparse
import dataclasses
import http.client
import itertools
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import time
from typing import Any

from patterns import PATTERNS, Command, cache_size_mib
from support.cluster import Cluster, Node
from support.redis_client import Client
from support.servers import PATIENCE_S, cpu_time_s, die_with_parent, free_port, memory_bytes
from trend import MIN_WINDOW_SAMPLES, Sample, find_trends

TICK_S = 0.01
MAX_BACKLOG_S = 0.25  # After a stall, the load makes up for at most this much time, so that it has no large bursts.
MIN_RATE_SHARE = 0.9
TABLE_ROWS = 10


@dataclasses.dataclass(frozen=True, order=True)
class Event:
    """A scheduled change of node 3. The action is "stop", "start" or "restart"."""
    time_s: float
    action: str


def schedule(options: argparse.Namespace) -> list[Event]:
    """Returns the events of a run in chronological order. Restarts that fall into the outage are omitted."""
    events = [Event(options.duration_s * (i + 1) / (options.restarts + 1), "restart") for i in range(options.restarts)]
    if options.node_down:
        stop_s, start_s = options.duration_s / 4, options.duration_s * 3 / 4
        events = [event for event in events if not stop_s <= event.time_s <= start_s]
        events += [Event(stop_s, "stop"), Event(start_s, "start")]
    return sorted(events)


def sample_interval_s(options: argparse.Namespace) -> float:
    return max(1, options.duration_s / 200)


def disk_mib(node: Node) -> float:
    """Returns the space of the database files. The size of SQLite's WAL depends on checkpoints, not on the data."""
    files = [file for suffix in ("sqlite", "mdb") for file in node.dir.rglob(f"*.{suffix}")]
    return sum(file.stat().st_blocks for file in files) * 512 / 2**20


class Soak:
    """One run of one pattern on its own cluster."""

    def __init__(self, pattern: str, options: argparse.Namespace) -> None:
        self.pattern, self.options = pattern, options
        self.cluster = Cluster(options.bin_dir.resolve() / "datacake", "--timeout-ms", "30000")
        self.clients: dict[Node, Client] = {}  # Only the nodes that are ready have a client and receive commands.
        self.operations = self.commands = self.errors = 0
        self.first_error = ""
        self.warm_at = 0.0
        self.previous: dict[int, tuple[float, int]] = {}  # Maps a PID to the CPU time and commands at its last sample.
        self.samples: list[Sample] = []

    def start_cluster(self) -> None:
        flags = ["--storage", self.options.storage]
        if self.pattern == "cache":
            flags = ["--storage", "memory", "--redis-db", "0=cache",
                     "--max-memory-mib", str(cache_size_mib(self.options.rate))]
        flags += ["--max-tombstones", str(self.options.max_tombstones)]
        print(f"\n{self.pattern}: {self.options.rate} commands a second, {' '.join(flags)}")
        for node_id in 1, 2, 3:
            node = Node(self.cluster, node_id, "--redis", f"127.0.0.1:{free_port()}", *flags)
            self.cluster.nodes.append(node)
            node.start(limit=die_with_parent)
        self.cluster.wait_whole()
        self.clients = {node: Client(node) for node in self.cluster.nodes}

    def execute(self, batches: dict[Node, list[Command]]) -> list[Any]:
        """Sends a pipeline to each node before it reads any reply, so that the nodes work concurrently."""
        for node, commands in batches.items():
            for command in commands:
                self.clients[node].send(*command)
            self.clients[node].file.flush()
        replies = []
        for node, commands in batches.items():
            for command in commands:
                if not self.clients[node].file.peek(1):
                    raise ConnectionError(f"node {node.id} closed the connection during {command[0]}")
                replies.append(self.clients[node].read())
                if isinstance(replies[-1], RuntimeError):
                    self.errors += 1
                    self.first_error = self.first_error or f"{command[0]} on node {node.id}: {replies[-1]}"
        return replies

    def send_load(self, count: float) -> int:
        """Sends whole operations to the ready nodes in turn, up to at least count commands. Returns the number sent."""
        nodes, before = list(self.clients), self.commands
        batches: dict[Node, list[Command]] = {node: [] for node in nodes}
        while self.commands - before < count:
            commands = PATTERNS[self.pattern](self.operations)
            batches[nodes[self.operations // 2 % len(nodes)]] += commands  # Each node gets odd and even operations.
            self.operations += 1
            self.commands += len(commands)
        self.execute(batches)
        return self.commands - before

    def apply(self, event: Event) -> None:
        print(f"{event.time_s:6.0f}  {event.action} node 3")
        node = self.cluster.nodes[2]
        if event.action != "start":
            self.clients.pop(node).file.close()
            node.stop()
        if event.action != "stop":
            node.start(wait=False, limit=die_with_parent)
        self.warm_at = time.monotonic() + self.options.warm_up_s

    def is_starting(self) -> bool:
        """Returns whether node 3 is still starting. Connects to the node once it is ready."""
        node = self.cluster.nodes[2]
        if node.process is None or node in self.clients:
            return False
        if not node.is_ready():
            return True
        self.clients[node] = Client(node)
        self.warm_at = time.monotonic() + self.options.warm_up_s
        return False

    def cpu_per_command_us(self, pid: int) -> float:
        """Returns the CPU time that the process has used per command since the previous call for that process."""
        cpu_s = cpu_time_s(pid)
        previous_cpu_s, previous_commands = self.previous.get(pid, (cpu_s, self.commands))
        self.previous[pid] = cpu_s, self.commands
        return (cpu_s - previous_cpu_s) * 1e6 / max(1, self.commands - previous_commands)

    def measure(self, node: Node, is_warm: bool, client_cpu_us: float) -> Sample:
        pid, store = node.process.pid, node.status()["store"]
        return Sample(node.id, pid, is_warm, len(self.clients) < len(self.cluster.nodes), memory_bytes(pid) / 2**20,
                      disk_mib(node), self.cpu_per_command_us(pid), client_cpu_us, store["live"], store["tombstones"])

    def run_load(self) -> list[str]:
        events, rate, duration_s = schedule(self.options), self.options.rate, self.options.duration_s
        print(f"{'time':>6}" + "".join(f"{name:>22}" for name in (
            "memory (MiB)", "disk (MiB)", "CPU per command (us)", "documents", "tombstones")))
        began = due = time.monotonic()
        self.warm_at = began + self.options.warm_up_s
        sample_at_s, row_at_s = 0.0, duration_s / TABLE_ROWS / 2
        while (elapsed_s := (now := time.monotonic()) - began) < duration_s:
            due = max(due, now - MAX_BACKLOG_S)
            due += self.send_load((now - due) * rate) / rate
            if events and elapsed_s >= events[0].time_s and not self.is_starting():
                self.apply(events.pop(0))
            if elapsed_s >= sample_at_s:
                is_warm = not self.is_starting() and now >= self.warm_at
                client_cpu_us = self.cpu_per_command_us(os.getpid())
                row = [self.measure(node, is_warm, client_cpu_us) for node in self.clients]
                self.samples += row
                sample_at_s = elapsed_s + sample_interval_s(self.options)
                if elapsed_s >= row_at_s:
                    print_row(elapsed_s, row)
                    row_at_s += duration_s / TABLE_ROWS
            time.sleep(max(0, now + TICK_S - time.monotonic()))
        problems = []
        if self.commands < MIN_RATE_SHARE * rate * duration_s:
            problems.append(f"The load reached only {self.commands / duration_s:.0f} of {rate} commands a second.")
        if events or self.is_starting():
            problems.append("Node 3 did not become ready in time to complete the scheduled starts and stops.")
        if self.pattern == "cache" and all(b"evicted_keys:0\r" in client("INFO") for client in self.clients.values()):
            problems.append("The cache never evicted a key. Increase --rate or --duration-s.")
        return problems

    def check_trends(self) -> list[str]:
        trends = find_trends(self.samples)
        problems = [f"Growth on {trend.name}: from {trend.early:.1f} to {trend.late:.1f}."
                    for trend in trends if trend.is_growing]
        for state in ["all up", "outage"] if self.options.node_down else ["all up"]:
            if not any(state in trend.name for trend in trends):
                problems.append(f'There are too few "{state}" samples after warm-up. Increase --duration-s.')
        return problems

    def delete_keys(self, node: Node) -> None:
        """Deletes the keys with DEL. FLUSHDB would also remove the leaked records that the check looks for."""
        cursor, deadline = "0", time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            reply, = self.execute({node: [("SCAN", cursor, "COUNT", 500)]})
            if isinstance(reply, RuntimeError):
                return
            self.execute({node: [("DEL", key.decode()) for key in reply[1]]})
            if (cursor := reply[0].decode()) == "0":
                return
        raise TimeoutError(f"deleting the keys on node {node.id} took more than {PATIENCE_S} s")

    def check_reclaimed(self) -> list[str]:
        for node in self.clients:  # Each node may have writes that the other nodes have not yet received.
            self.delete_keys(node)
        began = time.monotonic()
        while True:
            stores = {node.id: node.status()["store"] for node in self.clients}
            elapsed_s = time.monotonic() - began
            problems = [f"Node {node_id} has {store['live']} documents and {store['tombstones']} tombstones "
                        f"{elapsed_s:.0f} s after all keys were deleted."
                        for node_id, store in stores.items() if store["live"] or store["tombstones"]]
            if not problems:
                print(f"All records were reclaimed {elapsed_s:.0f} s after the keys were deleted.")
            if not problems or elapsed_s >= self.options.reclaim_s:
                return problems
            time.sleep(0.5)

    def run(self) -> list[str]:
        """Returns the problems that the run found. No process or file remains afterwards."""
        problems = []
        try:
            self.start_cluster()
            problems += self.run_load()
            problems += self.check_trends()
            problems += self.check_reclaimed()
            self.cluster.end()
        except (AssertionError, OSError, ValueError, http.client.HTTPException, subprocess.TimeoutExpired) as error:
            problems.append(f"The run was aborted: {error!r}")
            print(self.cluster.logs())
        finally:
            self.cluster.abandon()
            shutil.rmtree(self.cluster.dir, ignore_errors=True)
        if self.errors:
            problems.append(f"{self.errors} commands got an error. The first was {self.first_error}")
        return problems


def print_row(elapsed_s: float, row: list[Sample]) -> None:
    """Prints one line of the table. Each cell has the values of the ready nodes, in the order of their IDs."""
    columns = ("memory_mib", ".1f"), ("disk_mib", ".1f"), ("cpu_us", ".0f"), ("documents", "d"), ("tombstones", "d")
    cells = ["/".join(format(getattr(sample, name), form) for sample in row) for name, form in columns]
    print(f"{elapsed_s:6.0f}" + "".join(f" {cell:>21}" for cell in cells) + ("" if row[0].is_warm else "  warm-up"),
          flush=True)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/soak", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("bin_dir", metavar="BIN_DIR", type=pathlib.Path, help="The directory that contains the datacake program.")
    add("--pattern", action="append", choices=[*PATTERNS, "all"], help="The usage pattern. Repeatable. Default: all.")
    add("--duration-s", type=int, default=300, metavar="N", help="The duration of each pattern's load. Default: 300.")
    add("--rate", type=int, default=5000, metavar="N", help="Commands a second for the whole cluster. Default: 5000.")
    add("--storage", choices=["sqlite", "lmdb", "memory"], default="sqlite",
        help="The storage backend. The cache pattern always uses memory. Default: sqlite.")
    add("--restarts", type=int, nargs="?", default=0, const=4, metavar="N",
        help="Restarts node 3 at N evenly spaced times, except during the outage. Without N, the number is 4.")
    add("--node-down", action="store_true", help="Stops node 3 for the middle half of the run.")
    add("--max-tombstones", type=int, default=100_000, metavar="N",
        help="The nodes' tombstone budget. Memory grows during an outage until the budget is used up, so the default "
             "is small enough to be reached during the warm-up. Default: 100000.")
    add("--warm-up-s", type=int, metavar="N",
        help="How long samples are ignored after a node starts or stops. Default: a tenth of the run, at least "
             "20, or at least 90 with --node-down.")
    add("--reclaim-s", type=int, default=60, metavar="N",
        help="How long records may remain after all keys were deleted. Default: 60.")
    options = parser.parse_args()
    if options.warm_up_s is None:
        options.warm_up_s = max(90 if options.node_down else 20, options.duration_s // 10)
    if min(options.rate, options.duration_s) < 1 or min(options.restarts, options.warm_up_s, options.reclaim_s) < 0:
        parser.error("--rate and --duration-s must be positive, and the other numbers must not be negative.")
    if not os.access(options.bin_dir / "datacake", os.X_OK):
        parser.error(f"{options.bin_dir} contains no datacake program. Pass a directory such as build/release/bin.")
    # The first and the last phase supply the samples that are compared, so each must outlast its warm-up.
    times_s = [0, *(event.time_s for event in schedule(options)), options.duration_s]
    phases_s = [end - start for start, end in itertools.pairwise(times_s)]
    shortest_s = min(phases_s[0], phases_s[-1])
    needed_s = options.warm_up_s + 2 * MIN_WINDOW_SAMPLES * sample_interval_s(options)
    if shortest_s < needed_s:
        parser.error(f"The first or last phase of the run lasts {shortest_s:.0f} s, but warm-up and sampling require "
                     f"{needed_s:.0f} s. Increase --duration-s, or reduce --restarts or --warm-up-s.")
    return options


def main() -> int:
    options = parse_options()
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda received, _: sys.exit(128 + received))  # SystemExit runs the cleanup.
    patterns = list(PATTERNS) if not options.pattern or "all" in options.pattern else options.pattern
    failed = []
    for pattern in patterns:
        problems = Soak(pattern, options).run()
        print("\n".join(f"FAILED {pattern}: {problem}" for problem in problems) or f"ok {pattern}", flush=True)
        if problems:
            failed.append(pattern)
    print(f"\nFailed patterns: {', '.join(failed) or 'none'}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
