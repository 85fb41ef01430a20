#!/usr/bin/env python3
"""Tests a sharded database on real processes, while nodes join, drain and fail.

Clients transfer money between accounts on different shards with MULTI, WATCH and scripts, and read all accounts of a
bank with MGET or a script. An account is a string to which each transfer appends an entry, so serializable.py can check
the history. The sum of a bank's accounts must always be 0. Each transfer also increments a counter of its client.

Each bank also has a queue, whose jobs pass through three lists with LMOVE, BLMOVE and a script. The jobs that have ever
reached a list are those in that list and in the later lists. That sequence only grows, so a move counts as an append:

    list 0: 5        list 1: 3 4        list 2: 1 2
    reached 0: 1 2 3 4 5        reached 1: 1 2 3 4        reached 2: 1 2

In every round, one node joins or drains. Rounds with one fault at a time alternate with rounds of overlapping faults.
Node 1 is never restarted, so that a leak shows in its memory.

The exit status is 1 if a check fails. The logs, the data and the history of a failed round are then kept."""
import argparse
import collections
import contextlib
import heapq
import http.client
import itertools
import json
import os
import pathlib
import sys
import time
from collections.abc import Callable
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

from consistent import DIGITS, SCRIPT, USER, Caller, Command, Consistent, NoResultError, encode
from nodes import Node
from resizing import MIN_NODES, Resizing
from serializable import UNKNOWN, UNKNOWN_KEY, Append, Operation, Outcome, Read, Transaction, find_anomalies
from soak import HEAL_S, Soak
from support.servers import memory_bytes
from trend import compare

ACCOUNTS, STAGES, TRANSFERS_PER_BANK = 8, 3, 60
RESIDENTS = [f"resident:{number}" for number in range(5000)]  # These keys never change, and give the moves some work.
BATCH = 500

# The number of the payer's entries selects the payee. The arguments are two entries, the counter, and all accounts.
PAY_SCRIPT = f"""
local entries = redis.call('GET', ARGV[4]) or ''
local payee = ARGV[5 + #entries / {DIGITS} % {ACCOUNTS - 1}]
return {{entries, redis.call('APPEND', ARGV[4], ARGV[1]), redis.call('APPEND', payee, ARGV[2]),
        redis.call('INCR', ARGV[3])}}"""

MOVE_SCRIPT = """
local job = redis.call('LPOP', KEYS[1])
if job then redis.call('RPUSH', ARGV[1], job) end
return job"""


def accounts_of(bank: int) -> list[str]:
    return [f"string:{bank}:{account}" for account in range(ACCOUNTS)]


def lists_of(bank: int) -> list[str]:
    return [f"list:{bank}:{stage}" for stage in range(STAGES)]


def reached(key: str) -> str:
    """The history uses this name for the jobs that have ever reached a list."""
    return f"reached:{key}"


def amount_of(entry: int) -> int:
    """Transfer N appends the entry 2N to the paying account, and the entry 2N + 1 to the receiving account."""
    return (entry // 2 % 100 + 1) * (1 if entry % 2 else -1)


def value_of(resident: str) -> bytes:
    return resident.encode().ljust(100, b".")


class Teller(Caller):
    """A teller changes its node at random, and leaves a node that drains."""

    soak: Sharding

    def __init__(self, soak: Sharding, number: int) -> None:
        super().__init__(soak, number)
        self.counter = f"counter:{number}"
        self.count = 0  # The counter has at least this value.
        self.uncertain = 0  # This many transfers with an unknown outcome may add to the count.

    def check_count(self, count: int) -> None:
        if not self.count <= count <= self.count + self.uncertain:
            self.soak.fail(f"{self.counter} is {count} after {self.count} known and {self.uncertain} uncertain writes")
        self.uncertain = max(0, self.uncertain - (count - self.count))
        self.count = count

    def counted(self, run: Callable[[], list[Any]]) -> list[Any]:
        """Runs a transfer, whose last reply is the counter. Returns the other replies."""
        try:
            *replies, count = run()
        except NoResultError as error:
            self.uncertain += error.outcome is Outcome.UNCERTAIN
            raise
        self.count += 1
        self.check_count(count)
        return replies

    def commit(self, entries: list[Operation]) -> list[Any]:
        return self.counted(lambda: self.execute(entries, ("INCR", self.counter)))

    def evaluate(self, verb: str, commands: list[Command]) -> list[Any]:
        """Runs the commands in a script, which declares none, some or all of their keys."""
        keys = self.random.sample([command[1] for command in commands], self.random.randint(0, len(commands)))
        return list(self.call(verb, SCRIPT, len(keys), *keys, 0, *map(json.dumps, commands)))

    def choose_entries(self) -> list[Operation]:
        accounts, transfer = self.random.sample(accounts_of(self.soak.bank()), 2), self.soak.new_value()
        return [Append(account, 2 * transfer + side) for side, account in enumerate(accounts)]

    def read(self, keys: list[str]) -> Transaction:
        return self.record("MGET", [Read(key) for key in keys], lambda: self.call("MGET", *keys))

    def transfer(self) -> None:
        entries = self.choose_entries()
        self.record("MULTI", entries, lambda: self.commit(entries))

    def transfer_watched(self) -> None:
        """If EXEC succeeds, the earlier read of the watched accounts counts as a part of the transaction."""
        entries = self.choose_entries()
        keys = [entries[0].key, self.random.choice(accounts_of(self.soak.bank()))]
        try:
            self.call("WATCH", *keys)
        except NoResultError:
            self.disconnect()
            raise
        if (read := self.read(keys)).outcome is Outcome.DONE:
            self.record("WATCH", entries, lambda: self.commit(entries)).operations[:0] = read.operations
        else:
            self.disconnect()

    def transfer_by_script(self) -> None:
        entries = self.choose_entries()
        commands = [*map(encode, entries), ("INCR", self.counter)]
        self.record("EVAL", entries, lambda: self.counted(lambda: self.evaluate("EVAL", commands)))

    def transfer_to_computed_key(self) -> None:
        payer, *others = self.random.sample(accounts_of(self.soak.bank()), ACCOUNTS)
        transfer = self.soak.new_value()
        debit, credit = Append(payer, 2 * transfer), Append(UNKNOWN_KEY, 2 * transfer + 1)

        def run() -> list[Any]:
            arguments = [encode(debit)[-1], encode(credit)[-1], self.counter, payer, *others]
            replies = self.counted(lambda: self.call("EVAL", PAY_SCRIPT, 0, *arguments))
            credit.key = others[len(replies[0]) // DIGITS % len(others)]
            return replies
        self.record("EVAL-computed", [Read(payer), debit, credit], run)

    def audit(self, bank: int) -> bool:
        """Returns whether the read has succeeded."""
        if self.random.random() < 0.5:
            txn = self.read(accounts_of(bank))
        else:
            reads: list[Operation] = [Read(key) for key in accounts_of(bank)]
            txn = self.record("EVAL_RO", reads, lambda: self.evaluate("EVAL_RO", list(map(encode, reads))))
        total = sum(amount_of(entry) for read in txn.operations if isinstance(read, Read) for entry in read.values)
        if total != 0:
            self.soak.fail(f"the accounts of bank {bank} have the sum {total}: {txn}")
        return txn.outcome is Outcome.DONE

    def push_job(self) -> None:
        key, job = lists_of(self.soak.bank())[0], self.soak.new_value()
        self.record("RPUSH", [Append(reached(key), job)], lambda: [self.call("RPUSH", key, job) and UNKNOWN])

    def move_job(self) -> None:
        """A move from an empty list counts as failed, because it must have no effect."""
        source, target = self.random.choice(list(itertools.pairwise(lists_of(self.soak.bank()))))
        commands: dict[str, Command] = {"LMOVE": ("LMOVE", source, target, "LEFT", "RIGHT"),
                                        "BLMOVE": ("BLMOVE", source, target, "LEFT", "RIGHT", 0.2),
                                        "EVAL-move": ("EVAL", MOVE_SCRIPT, 1, source, target)}
        label, arrival = self.random.choice(list(commands)), Append(reached(target), UNKNOWN)

        def run() -> list[int]:
            if (job := self.call(*commands[label])) is None:
                raise NoResultError(Outcome.FAILED)
            arrival.value = int(job)
            return [UNKNOWN]
        self.record(label, [arrival], run)

    def read_queue(self, bank: int) -> bool:
        """Returns whether the read has succeeded."""
        keys = lists_of(bank)[::-1]
        reads: list[Operation] = [Read(key) for key in keys]
        label = self.random.choice(["MULTI", "EVAL_RO"])

        def run() -> list[Any]:
            lists = self.execute(reads) if label == "MULTI" else self.evaluate(label, list(map(encode, reads)))
            return list(itertools.accumulate(lists))
        return self.record(label, [Read(reached(key)) for key in keys], run).outcome is Outcome.DONE

    def move_to(self, node: Node) -> None:
        self.disconnect()
        self.node = node

    def act(self) -> None:
        serving = [node for node in self.soak.nodes if node.is_heard and node is not self.soak.draining]
        if serving and (self.node not in serving or self.random.random() < 0.02):
            self.move_to(self.random.choice(serving))
        if serving:
            actions: list[Callable[[], object]] = [
                self.transfer, self.transfer_watched, self.transfer_by_script, self.transfer_to_computed_key,
                self.push_job, self.push_job, self.move_job, self.move_job, self.move_job,
                lambda: self.audit(self.soak.bank()), lambda: self.read_queue(self.soak.bank())]
            self.random.choice(actions)()


class Sharding(Resizing, Consistent):
    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        self.tellers = [Teller(self, number) for number in range(options.clients)]
        self.clients[:] = self.tellers  # type: ignore[assignment]
        (self.dir / "password").write_bytes(self.password)
        self.command_flags = [f"--http-user={USER}", f"--http-password={self.dir / 'password'}"]
        self.first_bank = 0  # The earlier banks have been checked and deleted.
        self.tally: collections.Counter[tuple[str, Outcome]] = collections.Counter()
        self.memory_mib: list[float] = []  # Node 1 has had these sizes after the rounds.

    def bank(self) -> int:
        return self.last_value // TRANSFERS_PER_BANK

    def form(self) -> bool:
        if not Soak.form(self):
            return False
        for start in range(0, len(RESIDENTS), BATCH):
            pairs = [word for key in RESIDENTS[start:start + BATCH] for word in (key, value_of(key))]
            self.tellers[0].call("MSET", *pairs)
        return True

    # ---- Membership and faults ---------------------------------------------------------------------------------------

    def resize(self) -> Node:
        node = super().resize()
        if self.is_growing:
            self.last_without_majority[node] = time.monotonic()
        return node

    def chaos(self, seconds: float) -> None:
        self.later(0, seconds / 3, self.resize)
        super().chaos(seconds)

    def choose_fault(self) -> str | None:
        working = [node for node in self.nodes if node.is_heard and not node.is_paused]
        is_cut = any(node.blocked for node in self.nodes)
        is_overlapping = self.rounds % 2 == 1
        if len(self.nodes) - len(working) + is_cut > is_overlapping or self.random.random() < 0.5:
            return None
        node = self.random.choice(working)
        kinds = [self.pause] + ([] if node is self.nodes[0] else [self.kill, self.kill, self.restart])
        if not is_cut:
            kinds += [self.isolate, self.cut] if is_overlapping else [self.isolate]
        kind = self.random.choice(kinds)
        self.count_fault(kind.__name__)
        return kind(node) or f"{kind.__name__} {node.id}"

    # ---- Checks ------------------------------------------------------------------------------------------------------

    def layout(self, node: Node) -> dict[str, Any]:
        with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
            return dict(json.loads(node.ask("GET", "/cluster/shards", timeout=10)[1]))
        return {}

    def is_whole(self) -> bool:
        """Each node must lead a shard with its share of the buckets."""
        self.tend()
        if self.draining or not all(node.answers("/readyz") for node in self.nodes):
            return False
        layout = self.layout(self.nodes[0])
        shards = layout.get("shards", [])
        return (sorted(shard["leader"] for shard in shards if shard["buckets"]) == sorted(n.id for n in self.nodes)
                and layout["misplaced_buckets"] == 0)

    def has_no_locks(self) -> bool:
        return {shard["locks"] for shard in self.layout(self.nodes[0]).get("shards", [])} == {0}

    def show_states(self) -> None:
        for node in self.nodes:
            self.say(f"node {node.id}: {json.dumps(self.layout(node))}\n{node.log_tail()}")

    def check_data(self) -> None:
        """Reads all keys, checks the history of the round, and deletes the banks of the round."""
        reader = self.tellers[0]
        reader.move_to(self.random.choice(self.nodes))
        banks = range(self.first_bank, self.bank() + 1)
        if not all(reader.audit(bank) and reader.read_queue(bank) for bank in banks):
            raise NoResultError(Outcome.FAILED)
        if anomalies := find_anomalies(self.transactions):
            (self.dir / f"history-{self.rounds}").write_text("".join(f"{txn}\n" for txn in self.transactions))
        for anomaly in anomalies:
            self.fail(anomaly)
        counts = reader.call("MGET", *(teller.counter for teller in self.tellers))
        for teller, count in zip(self.tellers, counts, strict=True):
            teller.check_count(int(count or 0))
        for start in range(0, len(RESIDENTS), BATCH):
            keys = RESIDENTS[start:start + BATCH]
            if reader.call("MGET", *keys) != list(map(value_of, keys)):
                self.fail(f"a key from {keys[0]} to {keys[-1]} is lost or has changed")
        reader.call("DEL", *(key for bank in banks for key in accounts_of(bank) + lists_of(bank)))
        if (size := reader.call("DBSIZE")) != (expected := len(RESIDENTS) + len(counts) - counts.count(None)):
            self.fail(f"the database has {size} keys instead of {expected}")
        self.first_bank, self.last_value = banks.stop, banks.stop * TRANSFERS_PER_BANK

    def heal(self) -> bool:
        """The run continues after a failed check, unless the cluster is unusable."""
        self.join()
        while self.undo:
            heapq.heappop(self.undo)[2]()
        if (seconds := self.wait("balanced", self.is_whole, HEAL_S)) is None:
            return False
        self.rest()
        self.wait("without locks", self.has_no_locks, HEAL_S)
        try:
            self.check_data()
        except NoResultError:
            self.fail("a command has failed after all faults had ended")
            return False
        sizes = [memory_bytes(node.process.pid, "RssAnon") / 2**20 for node in self.nodes]
        self.memory_mib.append(sizes[0])
        self.say(f"balanced after {seconds:.1f} s, {len(self.transactions)} transactions checked, memory in MiB: "
                 + ", ".join(f"{size:.1f}" for size in sizes))
        self.tally.update((txn.label.split()[0], txn.outcome) for txn in self.transactions)
        self.transactions = []
        self.rounds += 1
        return True

    def report_figures(self) -> None:
        for label in sorted({label for label, _ in self.tally}):
            self.say(f"{label}: " + ", ".join(f"{self.tally[label, outcome]} {outcome.value}" for outcome in Outcome))
        self.say(f"{self.rounds} rounds; error replies: {dict(self.errors)}")
        self.say("faults: " + ", ".join(f"{count} {name}" for name, count in sorted(self.faults.items())))
        trends = compare("the memory of node 1", self.memory_mib[len(self.memory_mib) // 3:])
        for trend in trends:
            report, verdict = (self.fail, "grows") if trend.is_growing else (self.say, "levels off")
            report(f"{trend.name} {verdict}: {trend.early:.1f} MiB after the warm-up, {trend.late:.1f} MiB at the end")
        if not trends:
            self.say("the run is too short to show whether memory levels off")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin_dir", help="The directory that contains datacake.")
    parser.add_argument("--duration-s", type=float, default=120, help="Default: 120.")
    parser.add_argument("--round-s", type=float, default=30, help="The time between two heals. Default: 30.")
    parser.add_argument("--seed", type=int, default=int.from_bytes(os.urandom(4), "big"), help="Default: random.")
    parser.add_argument("--nodes", type=int, default=6, choices=range(MIN_NODES + 1, 10),
                        help="The largest size of the cluster. Default: 6.")
    parser.add_argument("--clients", type=int, default=12, help="Default: 12.")
    parser.add_argument("--rate", type=float, default=60, help="The maximum transactions per second. Default: 60.")
    parser.add_argument("--keep", action="store_true", help="Keeps the logs and data after a successful run.")
    parser.set_defaults(also=[], keys=0, flag=[], storage="sqlite", netns=False, skew_ms=0, mode="consistent,sharded")
    return Sharding(parser.parse_args()).run_to_end()


if __name__ == "__main__":
    sys.exit(main())
