#!/usr/bin/env python3
"""Tests groups on real processes under steady load and random faults. The script requires root, ip and Go.

Clients read, put and delete keys in eight groups through any node (group_node.c). The groups are created on three
nodes, and the other nodes join under load. The faults are kills, restarts, pauses, partitions in one or both
directions, a cut link to a leader, power failures, clock jumps, drains and leadership transfers. Per round, one disk
may be lost, rolled back or corrupted.

After each round, every group must return to three healthy voters. The load then continues without faults, and the
memory and disk use of each node must level off. At the end, porcupine checks that the history is linearizable, and the
script checks that all replicas have applied the same commands, each at most once.

The exit status is 1 if a check fails. The logs, the data and the history are then kept."""
import argparse
import contextlib
import http.client
import json
import os
import pathlib
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from nodes import Node
from power import lose_commit_counts, lose_unsynced_writes
from registers import KEYS, REFUSED, UNCLEAR, Call, Client, Registers
from soak import HEAL_S, Soak
from trend import DISK_TOLERANCE_MIB, compare

# These constants match group_node.c.
GROUPS, REPLICAS, EXIT_DAMAGED = 8, 3, 3
STEADY_SAMPLES = 24
# A node's files grow by several MiB when it first receives a replica of group 0, or keeps the log for a lagging member.
ROUNDS_DISK_TOLERANCE_MIB = 16


def put(node: Node, path: str) -> bool:
    with contextlib.suppress(OSError, http.client.HTTPException):
        return bool(node.ask("PUT", path, timeout=5)[0] == 200)
    return False


def put_in_background(node: Node, path: str) -> None:
    threading.Thread(target=put, args=(node, path), daemon=True).start()


def memory_mib(node: Node) -> float:
    pages = int(pathlib.Path(f"/proc/{node.process.pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGESIZE") / 2**20


def disk_mib(node: Node) -> float:
    """Returns the space of the database files. The size of SQLite's WAL depends on checkpoints, not on the data."""
    return sum(path.stat().st_blocks for pattern in ("*/*.sqlite", "*/*.segment")
               for path in node.data.glob(pattern)) * 512 / 2**20


def is_healthy(replicas: dict[int, Any]) -> bool:
    """replicas maps each node that holds a replica of one group to the state of that replica."""
    members = [{"node": node_id, "votes": 1, "reachable": 1} for node_id in sorted(replicas)]
    positions = {(state["leader"], state["term"], state["last"]) for state in replicas.values()}
    return len(replicas) == REPLICAS and len(positions) == 1 and all(
        state["leader"] and not state["err"] and state["applied"] == state["last"]
        and sorted(state["members"], key=lambda member: member["node"]) == members for state in replicas.values())


class GroupClient(Client):
    def choose(self) -> tuple[Call, dict[str, str]]:
        """The library resends commands itself, so the client sends each command only once."""
        call, headers = super().choose()
        headers.pop("Idempotency-Key", None)
        return call, headers


class Groups(Registers):
    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        self.path = "/keys/{}"
        self.programs = [str(options.bin_dir.resolve() / "soak-group-node")]
        self.callers = [GroupClient(self, number) for number in range(options.clients)]
        self.clients[:] = self.callers  # type: ignore[assignment]
        self.disk_faults: list[Callable[[Node], str | None]] = []
        self.corrupted: set[Node] = set()
        self.applied_values: set[str] = set()
        self.disk_after_rounds: dict[Node, list[float]] = {node: [] for node in self.nodes}

    def start(self, node: Node) -> None:
        node.flags = [f"--generation={time.time_ns() // 1_000_000}"]  # The node's own clock can jump backward.
        super().start(node)

    def form(self) -> bool:
        first = self.nodes[0]
        for node in self.nodes[:REPLICAS]:
            self.start(node)
        if self.wait("formed", lambda: put(first, "/acceptors"), HEAL_S) is None:
            return False
        for group in range(GROUPS):
            first.ask("DELETE", f"/keys/k{group}")
        for node in self.nodes[REPLICAS:]:
            self.later(1, 3, lambda node=node: self.start(node))
        return self.wait("created", lambda: self.are_groups_healthy(self.nodes[:REPLICAS]), HEAL_S) is not None

    # ---- Faults ------------------------------------------------------------------------------------------------------

    def has_ended_well(self, node: Node) -> None:
        if not node.is_wanted:  # A rollback may already have restarted the node.
            super().has_ended_well(node)

    def drain(self, node: Node) -> None:
        put_in_background(node, "/drain/1")
        self.later(2, 8, lambda: put_in_background(node, "/drain/0"))

    def transfer(self, node: Node) -> str:
        targets = [self.random.randint(0, len(self.nodes)) for _ in range(GROUPS)]
        for group, target in enumerate(targets):
            put_in_background(node, f"/transfer/{group}/{target}")
        return f"transfer to {targets}"

    def cut_leader_link(self, node: Node) -> str:
        """Cuts only the link between the node and the leader of a group. Both nodes still reach all other nodes."""
        leaders = {state["leader"] for other in self.nodes if other.is_heard and not other.is_paused
                   for state in other.status() or []} - {0, node.id}
        if not leaders or any(other.blocked for other in self.nodes):
            return f"no link of {node.id} to cut"
        leader = self.nodes[self.random.choice(sorted(leaders)) - 1]
        node.blocked, leader.blocked = {leader.id}, {node.id}
        self.later(3, 10, self.join)
        return f"cut the link between {node.id} and the leader {leader.id}"

    def cut_power(self, _: Node) -> str:
        """Kills all nodes at the same moment. Each node loses some or all of its unsynced writes."""
        for node in self.nodes:
            if node.process:
                node.process.send_signal(signal.SIGSTOP)
        lost = []
        for node in self.nodes:
            node.kill()
            lost.append(lose_unsynced_writes(node.data, self.random.choice([0, self.random.random()])))
            if node.id not in self.lost_lives:  # Without the counts, damage to the newest commits can go unnoticed.
                lose_commit_counts(node.data)
            self.later(0, 3, lambda node=node: self.start(node))
        return f"cut the power, which loses {lost} unsynced writes"

    def roll_back_disk(self, node: Node) -> str:
        """Copies the node's files, runs the node for a few more seconds, and then restores the copy."""
        names = self.random.choice([["wal"], ["snapshots"], ["wal", "snapshots"]])
        node.kill()
        for name in names:
            shutil.copytree(node.data / name, node.dir / name)
        self.start(node)

        def restore() -> None:
            node.kill()
            for name in names:
                shutil.rmtree(node.data / name)
                (node.dir / name).rename(node.data / name)
            self.say(f"roll back {names} of {node.id}")
            self.later(0, 2, lambda: self.start(node))
        self.later(3, 6, restore)
        return f"copy {names} of {node.id}"

    def corrupt_disk(self, node: Node) -> str:
        """Truncates a segment file, or flips bits in it."""
        self.kill(node)
        self.corrupted.add(node)
        files = sorted(node.data.glob(f"{self.random.choice(['wal', 'snapshots'])}/*"))
        path = self.random.choice([path for path in files if path.suffix == ".segment"])
        data = bytearray(path.read_bytes())
        flips = self.random.choice([0, 1, 30])
        for _ in range(flips):
            data[self.random.randrange(len(data))] ^= 1 << self.random.randrange(8)
        path.write_bytes(data if flips else data[:self.random.randrange(len(data))])
        return f"{f'flip {flips} bits in' if flips else 'truncate'} {path.relative_to(self.dir)}"

    def choose_fault(self) -> str:
        up = [node for node in self.nodes if node.is_heard and not node.is_paused]
        if not up or self.random.random() < 0.5:
            return str(Soak.choose_fault(self) or "")
        node = self.random.choice(up)
        kinds: list[Callable[[Node], str | None]] = [self.drain, self.transfer, self.cut_leader_link, self.cut_power]
        if self.options.damage_disks and not self.lost_lives and self.random.random() < 0.6:
            self.lost_lives[node.id] = node.life
            self.disk_faults = kinds = self.disk_faults or [self.lose_disk, self.roll_back_disk, self.corrupt_disk]
        kind = kinds.pop(self.random.randrange(len(kinds)))
        self.faults[kind.__name__] = self.faults.get(kind.__name__, 0) + 1
        return kind(node) or f"{kind.__name__} {node.id}"

    def report_exit(self, node: Node, status: int) -> None:
        """If a node rejects files that the test has corrupted, deletes those files as an operator would."""
        if node not in self.corrupted or status != EXIT_DAMAGED:
            super().report_exit(node, status)
            return
        self.say(f"node {node.id} rejects its corrupted files, so they are deleted")
        for name in ("wal", "snapshots"):
            shutil.rmtree(node.data / name)

    # ---- Checks ------------------------------------------------------------------------------------------------------

    def are_groups_healthy(self, nodes: list[Node]) -> bool:
        groups: list[dict[int, Any]] = [{} for _ in range(GROUPS)]
        for node in nodes:
            if (states := node.status()) is None:
                return False
            for state in states:
                groups[state["group"]][node.id] = state
        return all(map(is_healthy, groups))

    def is_whole(self) -> bool:
        self.tend()
        return (all(put(node, "/drain/0") and node.answers("/acceptors") for node in self.nodes)
                and self.are_groups_healthy(self.nodes))

    def heal(self) -> bool:
        """Also checks that every node can reach every group."""
        if super().heal():
            for node in self.nodes:
                self.wait(f"readable through node {node.id}", lambda node=node: all(
                    node.ask("GET", f"/keys/k{group}")[0] in (200, 404) for group in range(GROUPS)), HEAL_S)
                self.disk_after_rounds[node].append(disk_mib(node))
        return not self.problems

    def check_growth(self, name: str, values: list[float], tolerance: float = 0) -> None:
        for trend in compare(name, values, tolerance):
            report = self.fail if trend.is_growing else self.say
            report(f"{name} {'grows' if trend.is_growing else 'is level'}: {trend.early:.1f} to {trend.late:.1f} MiB")

    def check_resources(self) -> None:
        """Runs the load without faults, because a restart hides a memory leak. The first third is a warm-up."""
        samples: list[dict[Node, tuple[float, float]]] = []
        self.is_open = True
        self.chaos_free(self.options.steady_s / 3)
        while len(samples) < STEADY_SAMPLES and not self.problems:
            samples.append({node: (memory_mib(node), disk_mib(node)) for node in self.nodes})
            self.chaos_free(self.options.steady_s * 2 / 3 / STEADY_SAMPLES)
        self.rest()
        for node in self.nodes:
            self.check_growth(f"the memory of node {node.id}", [sample[node][0] for sample in samples])
            self.check_growth(f"the disk use of node {node.id}", [sample[node][1] for sample in samples],
                              DISK_TOLERANCE_MIB)
            self.check_growth(f"the disk use of node {node.id} over the rounds", self.disk_after_rounds[node],
                              ROUNDS_DISK_TOLERANCE_MIB)

    def show_states(self) -> None:
        for node in self.nodes:
            states = "\n".join(map(json.dumps, node.status() or []))
            self.say(f"node {node.id}, acceptors healthy: {node.answers('/acceptors')}\n{states}\n{node.log_tail()}")

    def check_applied(self, calls: list[Call]) -> None:
        entries: dict[tuple[int, int], list[str]] = {}
        for path in self.dir.glob("node-*/data.applied"):
            for group, index, *entry in map(str.split, path.read_text().splitlines()):
                if (other := entries.setdefault((int(group), int(index)), entry)) != entry:
                    self.fail(f"command {index} of group {group} is both {other} and {entry} ({path.parent.name})")
        values = self.applied_values
        for place, (time_ms, _, value) in entries.items():
            if value != "-" and value in values:
                self.fail(f"the command with the value {value} was applied twice")
            if int(time_ms) < int(entries.get((place[0], place[1] - 1), ["0"])[0]):
                self.fail(f"the time decreases at command {place[1]} of group {place[0]}")
            values.add(value)
        for call in calls:
            if call.method == "PUT" and call.status != UNCLEAR and (call.value in values) == (call.status == REFUSED):
                self.fail(f"{call} was {'applied' if call.value in values else 'never applied'}")
        self.say(f"compared {len(entries)} applied commands")

    def may_have_run(self, call: Call) -> bool:
        """Omitting the uncertain puts that no replica has applied shortens the search, and cannot hide a violation."""
        if call.method == "PUT" and call.status == UNCLEAR:
            return call.value in self.applied_values
        return super().may_have_run(call)

    def report_figures(self) -> None:
        if self.options.steady_s > 0 and not self.problems:
            self.check_resources()
        calls = [call for client in self.callers for call in client.calls]
        if self.options.stale_read:
            make_read_stale(calls)
        self.check_applied(calls)
        super().report_figures()


def make_read_stale(calls: list[Call]) -> None:
    """Makes the last successful read return the first value of its key."""
    done = sorted((call for call in calls if call.status == 200), key=lambda call: call.began)
    read = next(call for call in reversed(done) if call.method == "GET")
    first = next(call for call in done if call.method == "PUT" and call.key == read.key)
    read.value, read.version = first.value, first.version


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin_dir", type=pathlib.Path, help="The directory that contains soak-group-node.")
    parser.add_argument("--duration-s", type=float, default=120, help="Default: 120.")
    parser.add_argument("--round-s", type=float, default=20, help="The length of a round of faults. Default: 20.")
    parser.add_argument("--steady-s", type=float, default=120,
                        help="The length of the final load without faults, or 0 to skip it. Default: 120.")
    parser.add_argument("--seed", type=int, default=int.from_bytes(os.urandom(4), "big"), help="Default: random.")
    parser.add_argument("--nodes", type=int, default=4, choices=range(3, 8), help="Default: 4.")
    parser.add_argument("--clients", type=int, default=32, help="Default: 32.")
    parser.add_argument("--rate", type=float, default=600, help="The maximum calls per second. Default: 600.")
    parser.add_argument("--skew-ms", type=int, default=4000, help="The maximum clock skew. Default: 4,000.")
    parser.add_argument("--no-disk-faults", dest="damage_disks", action="store_false", help="Leaves all disks intact.")
    parser.add_argument("--stale-read", action="store_true", help="Falsifies one read, so that the check must fail.")
    parser.add_argument("--keep", action="store_true", help="Keeps the logs and data after a successful run.")
    parser.set_defaults(also=[], netns=True, keys=KEYS, flag=[], storage="sqlite", documents=False, lose_disks=False)
    options = parser.parse_args()
    if not (options.bin_dir / "soak-group-node").exists():
        parser.error(f"{options.bin_dir} does not contain soak-group-node. Build that target first.")
    if os.geteuid() != 0:
        parser.error("the test creates network namespaces, so it must run as root")
    return Groups(options).run_to_end()


if __name__ == "__main__":
    sys.exit(main())
