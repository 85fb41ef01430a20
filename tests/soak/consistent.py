#!/usr/bin/env python3
"""Tests a consistent Redis database on real processes under random faults.

Clients on all nodes run transactions over several keys with MULTI, WATCH, Lua, MGET and pipelines. The history must be
strictly serializable (serializable.py). The clients also use a queue with blocking pops, and keys with a TTL.

Rounds of two kinds alternate. The first kind has one fault at a time, mostly on the leader, and the clients of all
other nodes must get only successful replies. The second kind has the overlapping faults of soak.py.

The exit status is 1 if a check fails. The logs, the data and the history are then kept."""
import argparse
import base64
import collections
import contextlib
import functools
import heapq
import itertools
import json
import os
import pathlib
import random
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

from nodes import Node
from registers import set_acceptors
from serializable import Append, Operation, Outcome, Read, Transaction, find_anomalies
from soak import HEAL_S, Soak
from support.redis_client import Client

REDIS_PORT = 6380
USER = "soak"  # A Redis port on an address other than loopback requires users.
REPLY_TIMEOUT_S = 60  # A node replies within 10 seconds, unless it is paused.
FAILOVER_S = 6  # A command must not fail if its node has been part of a working majority for this long.
KEYS_AT_ONCE, APPENDS_PER_KEY = 6, 40
DIGITS = 8  # A string key is a list of values with this fixed width.
BALLAST = bytes(256 << 10)  # Large writes make the replicas take snapshots.

# The script does not declare its keys. ARGV[1] is a number of extra reads, and the other arguments are commands.
SCRIPT = """
local replies = {}
for i = 2, #ARGV do
    replies[i - 1] = redis.call(unpack(cjson.decode(ARGV[i])))
end
local keys = {}
for i = 1, tonumber(ARGV[1]) do
    keys[#keys + 1] = 'none'
    if i % 5000 == 0 then
        redis.call('EXISTS', unpack(keys))
        keys = {}
    end
end
return replies"""

Command = tuple[object, ...]


class NoResultError(Exception):
    def __init__(self, outcome: Outcome) -> None:
        self.outcome = outcome


class Connection(Client):
    def __init__(self, node: Node, password: bytes) -> None:
        with socket.create_connection((node.address, REDIS_PORT), timeout=REPLY_TIMEOUT_S) as connection:
            self.file = connection.makefile("rwb")
        if self("AUTH", USER, password) != b"OK":
            raise ConnectionError


def is_string(key: str) -> bool:
    return key.startswith("string")


def encode(operation: Operation) -> Command:
    if isinstance(operation, Append):
        return "APPEND" if is_string(operation.key) else "RPUSH", operation.key, f"{operation.value:0{DIGITS}}"
    return ("GET", operation.key) if is_string(operation.key) else ("LRANGE", operation.key, "0", "-1")


def store_reply(operation: Operation, reply: Any) -> None:
    if isinstance(operation, Append):
        operation.length = reply // DIGITS if is_string(operation.key) else reply
    elif is_string(operation.key):
        operation.values = tuple(int(reply[at:at + DIGITS]) for at in range(0, len(reply or b""), DIGITS))
    else:
        operation.values = tuple(map(int, reply))


class Caller(threading.Thread):
    """A caller is a client that always uses the same node, and never repeats a command."""

    def __init__(self, soak: Consistent, number: int) -> None:
        super().__init__(daemon=True)
        self.soak, self.node = soak, soak.nodes[number % len(soak.nodes)]
        self.random = random.Random(f"{soak.options.seed}/{number}")
        self.is_idle, self.is_over = True, False
        self.connection: Connection | None = None
        self.life = 0  # The connection belongs to this start of the node.

    def exchange(self, *commands: Command) -> list[Any]:
        """Sends the commands as a pipeline, and returns their replies."""
        if self.connection is None:
            self.life = self.node.life
            try:
                self.connection = Connection(self.node, self.soak.password)
            except (OSError, ValueError):
                raise NoResultError(Outcome.FAILED) from None
        try:
            for command in commands:
                self.connection.send(*command)
            self.connection.file.flush()
            return [self.connection.read() for _ in commands]
        except (OSError, ValueError) as error:
            if self.node.is_wanted and self.node.life == self.life:
                self.soak.fail(f"node {self.node.id} stayed up, but did not reply to {commands!s:.200}: {error!r}")
            self.disconnect()
            raise NoResultError(Outcome.UNCERTAIN) from None

    def disconnect(self) -> None:
        if self.connection is not None:
            with contextlib.suppress(OSError):
                self.connection.file.close()
        self.connection = None

    def check(self, reply: Any) -> Any:
        """Returns the reply, unless it is an error."""
        if not isinstance(reply, RuntimeError):
            return reply
        code = str(reply).split()[0]
        self.soak.errors[code] += 1
        if code not in ("NOREPLICAS", "UNCERTAIN", "LOADING") or self.soak.must_succeed(self.node):
            self.soak.fail(f"node {self.node.id} replied {reply}")
        raise NoResultError(Outcome.UNCERTAIN if code == "UNCERTAIN" else Outcome.FAILED)

    def call(self, *command: object) -> Any:
        return self.check(self.exchange(command)[0])

    def record(self, label: str, operations: list[Operation], run: Callable[[], Iterable[Any]]) -> Transaction:
        txn = Transaction(operations, time.monotonic(), 0, label=f"{label} on node {self.node.id}")
        try:
            for operation, reply in zip(operations, run(), strict=True):
                store_reply(operation, reply)
        except NoResultError as error:
            txn.outcome = error.outcome
        txn.ended = time.monotonic()
        self.soak.transactions.append(txn)
        return txn

    # ---- Transactions ------------------------------------------------------------------------------------------------

    def choose_key(self, kind: str = "") -> str:
        number = self.soak.last_value // APPENDS_PER_KEY // 2 + self.random.randrange(KEYS_AT_ONCE // 2)
        return f"{kind or self.random.choice(['list', 'string'])}:{number}"

    def choose_operations(self, count: int) -> list[Operation]:
        return [Append(self.choose_key(), self.soak.new_value()) if self.random.random() < 0.5
                else Read(self.choose_key()) for _ in range(count)]

    def execute(self, operations: list[Operation], *further: Command) -> list[Any]:
        *queued, replies = self.exchange(("MULTI",), *map(encode, operations), *further, ("EXEC",))
        if any(isinstance(reply, RuntimeError) for reply in queued):
            self.disconnect()
            self.soak.fail(f"node {self.node.id} did not queue a transaction: {queued}")
        if self.check(replies) is None:
            raise NoResultError(Outcome.FAILED)
        return list(replies)

    def run_command(self) -> None:
        operations = self.choose_operations(1)
        self.record("command", operations, lambda: [self.call(*encode(operations[0]))])

    def run_pipeline(self) -> None:
        operations, began = self.choose_operations(4), time.monotonic()
        try:
            replies = self.exchange(*map(encode, operations))
        except NoResultError as error:
            self.soak.transactions += [Transaction([operation], began, began, error.outcome, "pipeline")
                                       for operation in operations]
            return
        for operation, reply in zip(operations, replies, strict=True):
            self.record("pipeline", [operation], functools.partial(map, self.check, [reply])).began = began

    def run_multi(self) -> None:
        operations = self.choose_operations(self.random.randint(2, 5))
        self.record("MULTI", operations, lambda: self.execute(operations))

    def run_script(self) -> None:
        """A few scripts exceed the budget of the event loop, so the leader repeats them on a worker thread."""
        operations = self.choose_operations(self.random.randint(2, 5))
        extra_reads = 35_000 if self.random.random() < 0.01 else 0
        commands = [json.dumps(encode(operation)) for operation in operations]
        self.record("EVAL", operations, lambda: self.call("EVAL", SCRIPT, 0, extra_reads, *commands))

    def run_mget(self) -> None:
        keys = [self.choose_key("string") for _ in range(3)]
        self.record("MGET", [Read(key) for key in keys], lambda: self.call("MGET", *keys))

    def run_watch(self) -> None:
        """If EXEC succeeds, the earlier read of the watched key counts as a part of the transaction."""
        read = Read(self.choose_key())
        self.call("WATCH", read.key)
        if self.record("command", [read], lambda: [self.call(*encode(read))]).outcome is not Outcome.DONE:
            self.disconnect()
            return
        operations = self.choose_operations(2)
        self.record("WATCH", operations, lambda: self.execute(operations)).operations.insert(0, read)

    # ---- The queue and the TTLs --------------------------------------------------------------------------------------

    def push_job(self) -> None:
        job = self.soak.new_value()
        try:
            self.call("RPUSH", "jobs", job)
            self.soak.pushed[job] = Outcome.DONE
        except NoResultError as error:
            self.soak.pushed[job] = error.outcome

    def pop_job(self) -> None:
        try:
            if reply := self.call("BLPOP", "jobs", 0.2):
                self.soak.popped.append(int(reply[1]))
        except NoResultError as error:
            self.soak.pop_failures[error.outcome] += 1

    def set_lease(self) -> None:
        key = f"lease:{self.soak.new_value()}"
        self.call("SET", key, BALLAST if self.random.random() < 0.2 else "", "PX", self.random.randint(1, 3000))
        self.soak.leases.append(key)

    def check_leases(self) -> None:
        keys = self.soak.leases[-40:]
        expired = [key for key in keys if key in self.soak.expired]
        if expired and self.call("EXISTS", *expired) != 0:
            self.soak.fail(f"node {self.node.id} has a key that had expired, among {expired}")
        if keys and self.call("EXISTS", key := self.random.choice(keys)) == 0:
            self.soak.expired.add(key)

    def act(self) -> None:
        actions = [self.run_command, self.run_multi, self.run_script, self.run_watch] * 3 + [
            self.run_pipeline, self.run_mget, self.push_job, self.pop_job, self.set_lease, self.check_leases]
        if self.node.is_heard:
            self.random.choice(actions)()

    def run(self) -> None:
        while not self.is_over:
            self.is_idle = False
            try:
                if self.life != self.node.life:
                    self.disconnect()
                if self.soak.is_open:
                    self.act()
            except NoResultError:
                pass
            except (TypeError, ValueError, LookupError) as error:
                self.soak.fail(f"a client of node {self.node.id} got a malformed reply: {error!r}")
            self.is_idle = True
            time.sleep(self.random.expovariate(self.soak.options.rate / self.soak.options.clients))


class Consistent(Soak):
    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        users = self.dir / "users"
        self.password = subprocess.check_output([self.programs[0], "user", users, USER, "admin"]).strip()
        for node in self.nodes:
            node.flags = [*node.flags, f"--redis={node.address}:{REDIS_PORT}", f"--redis-db=0={options.mode}",
                          f"--users={users}"]
            node.headers["Authorization"] = b"Basic " + base64.b64encode(USER.encode() + b":" + self.password)
        self.clients[:] = [Caller(self, number) for number in range(options.clients)]  # type: ignore[misc]
        self.transactions: list[Transaction] = []
        self.last_value = self.rounds = 0
        self.errors: collections.Counter[str] = collections.Counter()
        self.pushed: dict[int, Outcome] = {}
        self.popped: list[int] = []
        self.pop_failures: collections.Counter[Outcome] = collections.Counter()
        self.leases: list[str] = []
        self.expired: set[str] = set()
        self.last_without_majority = dict.fromkeys(self.nodes, time.monotonic())

    def new_value(self) -> int:
        with self.lock:
            self.last_value += 1
            return self.last_value

    def form(self) -> bool:
        """The first node starts as the only acceptor, and losing its disk would then require a rescue."""
        def has_three_acceptors() -> bool:
            set_acceptors(self.nodes[0], [1, 2, 3])
            acceptors = json.loads(self.nodes[0].ask("GET", "/acceptors")[1])["acceptors"]
            return [acceptor["joining"] for acceptor in acceptors] == [False] * 3
        return super().form() and self.wait("on three acceptors", has_three_acceptors, HEAL_S) is not None

    def group(self, node: Node) -> dict[str, Any]:
        with contextlib.suppress(OSError, LookupError):
            return dict(json.loads(node.ask("GET", "/groups", timeout=10)[1])["groups"][0])
        return {}

    # ---- Faults ------------------------------------------------------------------------------------------------------

    def isolate(self, node: Node) -> str:
        """Drops the packets that the node sends, those that it receives, or both. The longest faults outlast the
        timeout of a command."""
        direction = self.random.choice(["from", "to", "from and to"]) if self.network.is_one_way else "from and to"
        for other in self.nodes:
            if other is not node and "from" in direction:
                node.blocked = node.blocked | {other.id}
            if other is not node and "to" in direction:
                other.blocked = {node.id}
        self.later(1, 14, self.join)
        return f"drop the packets {direction} {node.id}"

    def choose_fault(self) -> str | None:
        if self.rounds % 2 == 1:  # At the full rate of soak.py, three nodes would rarely have a majority.
            return super().choose_fault() if self.random.random() < 0.6 else None
        if self.undo or not all(node.is_heard for node in self.nodes):
            return None
        leader = self.group(self.nodes[0]).get("leader")
        node = self.nodes[leader - 1] if leader and self.random.random() < 0.8 else self.random.choice(self.nodes)
        kinds = [self.kill, self.kill, self.restart, self.pause, self.isolate, self.isolate, self.jump_clock]
        kind = self.random.choice(kinds if self.lost_lives else [*kinds, self.lose_disk])
        self.faults[kind.__name__] = self.faults.get(kind.__name__, 0) + 1
        return (kind(node) or f"{kind.__name__} {node.id}") + (", the leader" if node.id == leader else "")

    def are_working(self, nodes: list[Node]) -> bool:
        """A node that has lost its disk may be unable to vote until the end of the round."""
        return (all(node.is_heard and not node.is_paused and node.id not in self.lost_lives for node in nodes)
                and not any(other.id in node.blocked for node, other in itertools.permutations(nodes, 2)))

    def tend(self) -> None:
        super().tend()
        served = {node for nodes in itertools.combinations(self.nodes, len(self.nodes) - 1)
                  if self.are_working(list(nodes)) for node in nodes}
        for node in set(self.nodes) - served:
            self.last_without_majority[node] = time.monotonic()

    # ---- Checks ------------------------------------------------------------------------------------------------------

    def must_succeed(self, node: Node) -> bool:
        return node.is_wanted and time.monotonic() - self.last_without_majority[node] > FAILOVER_S

    def is_whole(self) -> bool:
        self.tend()
        if not all(node.answers("/readyz") for node in self.nodes):
            return False
        if self.options.mode != "consistent":
            return True
        group = self.group(self.nodes[0])
        indexes = {replica[name] for replica in group.get("replicas", []) for name in ("last_index", "commit_index")}
        return (len(indexes) == 1 and group["healthy"]
                and [member["voter"] for member in group["members"]] == [True] * 3
                and all(json.loads(node.ask("GET", "/acceptors")[1])["ready"] for node in self.nodes))

    def heal(self) -> bool:
        self.join()
        while self.undo:
            heapq.heappop(self.undo)[2]()
        self.chaos_free(2)
        self.rest()
        if (seconds := self.wait("whole", self.is_whole, HEAL_S)) is not None:
            self.say(f"healed after {seconds:.1f} s, {len(self.transactions)} transactions so far")
        self.lost_lives = {}
        self.rounds += 1
        return not self.problems

    def show_states(self) -> None:
        for node in self.nodes:
            self.say(f"node {node.id}: {json.dumps(self.group(node))}\n{node.log_tail()}")

    def check_jobs(self, left: list[int]) -> None:
        """Only a pop without a definite reply can lose a job."""
        received = collections.Counter(self.popped + left)
        for job, count in received.items():
            if count > 1 or self.pushed.get(job, Outcome.FAILED) is Outcome.FAILED:
                self.fail(f"job {job} was received {count} times, and its push was {self.pushed.get(job)}")
        lost = [job for job, outcome in self.pushed.items() if outcome is Outcome.DONE and job not in received]
        uncertain = self.pop_failures[Outcome.UNCERTAIN]
        report = self.fail if len(lost) > uncertain else self.say
        report(f"jobs: {len(received)} received, {len(lost)} lost, {uncertain} pops without a definite reply")

    def report_figures(self) -> None:
        if not self.transactions:
            return
        reader = Caller(self, 0)
        keys = sorted({operation.key for txn in self.transactions for operation in txn.operations})
        for start in range(0, len(keys), 100):
            reads: list[Operation] = [Read(key) for key in keys[start:start + 100]]
            if reader.record("MULTI", reads, functools.partial(reader.execute, reads)).outcome is not Outcome.DONE:
                self.fail("the final read has failed")
                return
        self.check_jobs(list(map(int, reader.call("LRANGE", "jobs", 0, -1))))
        for anomaly in find_anomalies(self.transactions):
            self.fail(anomaly)
        tally = collections.Counter((txn.label.split()[0], txn.outcome) for txn in self.transactions)
        for label in sorted({label for label, _ in tally}):
            self.say(f"{label}: " + ", ".join(f"{tally[label, outcome]} {outcome.value}" for outcome in Outcome))
        self.say(f"{len(self.transactions)} transactions on {len(keys)} keys; {len(self.expired)} keys seen as expired")
        self.say(f"error replies: {dict(self.errors)}")
        self.say("faults: " + ", ".join(f"{count} {name}" for name, count in sorted(self.faults.items())))
        if self.problems or self.options.keep:
            (self.dir / "history").write_text("".join(f"{txn}\n" for txn in self.transactions))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin_dir", help="The directory that contains datacake. It must be the first argument.")
    parser.add_argument("--duration-s", type=float, default=120, help="Default: 120.")
    parser.add_argument("--round-s", type=float, default=30, help="The time between two heals. Default: 30.")
    parser.add_argument("--seed", type=int, default=int.from_bytes(os.urandom(4), "big"), help="Default: random.")
    parser.add_argument("--nodes", type=int, default=3, help="Three of the nodes are replicas. Default: 3.")
    parser.add_argument("--storage", default="sqlite", choices=["sqlite", "lmdb"], help="Default: sqlite.")
    parser.add_argument("--clients", type=int, default=12, help="Default: 12.")
    parser.add_argument("--rate", type=float, default=400, help="The maximum calls per second. Default: 400.")
    parser.add_argument("--skew-ms", type=int, default=4000, help="The maximum clock skew. Default: 4,000.")
    parser.add_argument("--netns", action="store_true", help="Adds one-way partitions. Requires root and ip.")
    parser.add_argument("--mode", default="consistent", choices=["consistent", "cache"],
                        help="The mode of the database. With cache, the checks must fail. Default: consistent.")
    parser.add_argument("--keep", action="store_true", help="Keeps the logs and data after a successful run.")
    parser.set_defaults(also=[], keys=0, flag=["--acceptors-patience-s=1"], lose_disks=True)
    return Consistent(parser.parse_args()).run_to_end()


if __name__ == "__main__":
    sys.exit(main())
