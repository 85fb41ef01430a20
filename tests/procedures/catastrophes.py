#!/usr/bin/env python3
"""Destroys random nodes of a sharded cluster while clients write, follows the manual's recovery, and checks the data.

Each seed is a new cluster with a sharded database and a sharded keyspace. A seed determines the catastrophe, but not
the timing. In half of the seeds, another node fails or a lost node returns between the listing and its confirmation.
The checks are:

- A shard that has kept its majority keeps every acknowledged write.
- `datacake recover` or `datacake forget` names the shard or the slot of every other lost write before the confirmation.
- No write is lost that was acknowledged after the catastrophe.
- No key is reported as missing and then returns.
- `datacake doctor` reports a loss for each kind of data that has lost a write."""
import argparse
import binascii
import collections
import pathlib
import random
import re
import shutil
import sys
import time
import traceback
from collections.abc import Callable
from typing import Any, NamedTuple

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin", help="the directory of the programs, which must be the first argument")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="the number of catastrophes")
    parser.add_argument("--nodes", type=int, default=9, help="the size of each cluster")
    return parser.parse_args()


OPTIONS = parse_arguments()  # processes.py reads the first argument when it is imported.

from machines import Machine
from manual import block, blocks
from procedures import NEEDS_CONFIRM, succeeded
from processes import DATACAKE, Cluster, Node, wait_for
from support.cluster import wait_for_all
from support.keyspaces import create_sharded
from support.redis_client import Client
from support.shard_load import (
    KEYSPACE,
    DocumentWriter,
    RedisWriter,
    Teller,
    Writer,
    is_balanced,
    wait_for_progress,
    writing,
)

SLOTS, SLOTS_PER_BUCKET, KEYSPACE_SHARDS = 16384, 16, 8
LISTINGS_MAX = 4
DAMAGES = ("stay down", "restart with empty disks", "restart with damaged logs")


class StringWriter(RedisWriter):
    """Each write sets a new key, and then reads an earlier key."""

    def __init__(self, label: str, nodes: Callable[[], list[Machine]]) -> None:
        super().__init__(label, nodes)
        self.reported_missing: set[int] = set()

    def write(self, node: Node, number: int) -> bool:
        is_acknowledged = self.send(node, ["SET", self.key(number), number]) == b"OK"
        if self.acknowledged:
            earlier = self.random.choice(self.acknowledged)
            if self.send(node, ["EXISTS", self.key(earlier)]) == 0:
                self.reported_missing.add(earlier)
        return is_acknowledged


class Shard(NamedTuple):
    number: int
    replicas: list[int]


def slot_of(key: str) -> int:
    return binascii.crc_hqx(key.encode(), 0) % SLOTS


def find_database_shard(layout: Any, slot: int) -> Shard:
    ranges = layout["databases"][0]["ranges"]
    number = next(owner for first, last, owner in ranges if first <= slot // SLOTS_PER_BUCKET <= last)
    return Shard(number, next(shard["replicas"] for shard in layout["shards"] if shard["number"] == number))


def find_keyspace_shard(layout: Any, slot: int) -> Shard:
    shards = layout["store"]["keyspaces"][0]["shards"]
    return next(Shard(shard["number"], shard["replicas"]) for shard in shards
                if shard["slots"][0] <= slot <= shard["slots"][1])


class Listing:
    """A listing is the output of `datacake recover` or `datacake forget` without a confirmation."""

    def __init__(self, text: str) -> None:
        self.text = text.replace(",\n  ", ", ")  # A long list continues on further lines.

    def numbers_in(self, pattern: str) -> set[int]:
        ranges = re.findall(r"(\d+)(?:-(\d+))?", " ".join(re.findall(pattern, self.text)))
        return {number for first, last in ranges for number in range(int(first), int(last or first) + 1)}

    def lost_slots(self) -> set[int]:
        return self.numbers_in(r"would be gone: database 0, slots (.*)")

    def database_shards(self) -> set[int]:
        return (self.numbers_in(r'shard\.\w{16}\.(\d+)" would continue')
                | self.numbers_in(r"with keys in these shards(.*)"))

    def keyspace_shards(self) -> set[int]:
        return self.numbers_in(rf"The (?:last copy|majority) of (.*?) of .*{KEYSPACE}")


class Catastrophe:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.random = cluster, random.Random(seed)
        self.machines: list[Machine] = []
        self.damage = self.random.choice(DAMAGES)
        self.restarts_survivors, self.is_during_moves = self.random.random() < 0.5, self.random.random() < 0.3
        count = min(self.random.choice([2, 3, 3, 4, 5, self.random.randint(1, OPTIONS.nodes)]), OPTIONS.nodes - 2)
        self.victim_ids = sorted(self.random.sample(range(1, OPTIONS.nodes + 1), count))
        self.interlude = self.draw_interlude(random.Random(f"interlude {seed}"))
        self.returning = self.victim_ids[0] if self.interlude == "a node returns" else None
        self.strings = [StringWriter(f"string{number}", lambda: self.machines) for number in range(3)]
        self.documents = [DocumentWriter(f"document{number}", lambda: self.machines) for number in range(3)]
        self.writers: list[Writer] = [*self.strings, *self.documents, Teller("journal", lambda: self.machines)]
        self.layout: Any = None  # This is the layout just before the catastrophe.
        self.last_before: dict[Writer, int] = {}  # Each writer has begun all greater numbers after the catastrophe.
        self.listing = Listing("")
        self.required_findings: set[str] = set()
        self.counts: collections.Counter[str] = collections.Counter()

    def draw_interlude(self, chance: random.Random) -> str | None:
        """Only a node that stays down can return."""
        possible = ["another node fails", *["a node returns"] * (self.damage == "stay down")]
        return chance.choice(possible) if chance.random() < 0.5 else None

    def __str__(self) -> str:
        return (f"nodes {self.victim_ids} {self.damage}{', the survivors restart' if self.restarts_survivors else ''}"
                f"{', during moves' if self.is_during_moves else ''}{f', {self.interlude}' if self.interlude else ''}")

    def add_machine(self) -> None:
        machine = Machine(self.cluster, len(self.machines) + 1, DATACAKE, lambda: self.machines)
        machine.redis_db = "0=consistent,sharded"
        self.machines.append(machine)
        machine.start_service()

    def get_layout(self) -> Any:
        return self.machines[0].ask("GET", "/cluster/shards").json()

    def deploy(self) -> None:
        for _ in range(OPTIONS.nodes - self.is_during_moves):
            self.add_machine()
        wait_for_all(self.machines)
        self.cluster.wait_whole()
        create_sharded(self.machines[0].run, KEYSPACE, KEYSPACE_SHARDS, 3)
        wait_for("the shards", lambda: is_balanced(self.get_layout(), [machine.id for machine in self.machines]))

    def strike(self) -> None:
        self.layout = self.get_layout()
        if self.is_during_moves:
            self.add_machine()
            wait_for("a move", lambda: any(shard.get("move") or (shard["number"] == OPTIONS.nodes and shard["buckets"])
                                           for shard in self.get_layout()["shards"]))
        else:
            succeeded(self.machines[0].shell("datacake wait --safe-to-stop", self.machines[0]))
            self.layout = self.get_layout()
        victims = [machine for machine in self.machines if machine.id in self.victim_ids]
        stopped = self.machines if self.restarts_survivors else victims
        for machine in stopped:
            machine.process.kill()
        for machine in stopped:
            machine.kill()
        self.last_before = {writer: writer.attempted for writer in self.writers}
        for machine in victims:
            self.damage_disk(machine)
        for machine in stopped:
            if machine not in victims or self.damage != "stay down":
                machine.start_service()

    def damage_disk(self, machine: Machine) -> None:
        if machine.id == self.returning:
            return
        if self.damage != "restart with damaged logs":
            shutil.rmtree(machine.data)
            return
        for path in (machine.data / "wal").rglob("*"):
            if path.is_file() and (size := len(path.read_bytes().rstrip(b"\0"))) > 4096:
                with path.open("r+b") as file:
                    file.seek(self.random.randrange(size // 4, size // 2))
                    file.write(self.random.randbytes(64))

    def recover(self) -> None:
        """Follows "Recover from a lost quorum". A node that refuses its damaged files counts as gone."""
        def has_started(machine: Machine) -> bool:
            if machine.process and machine.process.poll() is not None:
                assert machine.id in self.victim_ids and machine.process.returncode > 0, machine.log_tail()
                machine.kill()
            try:
                return not machine.process or machine.ask("GET", "/healthz").status == 200
            except OSError:
                return False

        wait_for("the running nodes", lambda: all(has_started(machine) for machine in self.machines))
        survivor = self.random.choice([machine for machine in self.machines if machine.id not in self.victim_ids])
        while not self.confirm_listing(survivor):
            self.counts["repeated listings"] += 1
            assert self.counts["repeated listings"] <= LISTINGS_MAX, "the listings do not end"
        for machine in self.machines:
            if not machine.process:
                shutil.rmtree(machine.data, ignore_errors=True)
                succeeded(machine.shell(block("nodes", "Add a node", "systemctl"), machine))

    def confirm_listing(self, survivor: Machine) -> bool:
        """Returns False if the operator has to begin again with a new listing."""
        outcome = survivor.shell("datacake recover", survivor)
        has_changed = self.run_interlude(survivor)
        if "a majority is up, so the cluster needs no recovery" in outcome.output:
            if not has_changed:
                self.remove_stopped_nodes(survivor)
            return not has_changed
        assert outcome.status in (0, NEEDS_CONFIRM), outcome.output
        text, = blocks("nodes", "Recover from a lost quorum")
        confirm, wait = text.replace("TOKEN", "".join(re.findall(r"this listing is (\w+)", outcome.output))).splitlines()
        confirmation = survivor.shell(confirm, survivor)
        if has_changed and confirmation.status != 0:
            self.counts["refused confirmations"] += 1
            return False
        succeeded(confirmation)
        self.listing = Listing(self.listing.text + outcome.output)
        if not has_changed:
            succeeded(survivor.shell(wait, survivor))
        return not has_changed

    def run_interlude(self, survivor: Machine) -> bool:
        """Returns whether a node has failed or returned, which happens at most once."""
        if self.interlude is None or self.counts["interludes"] > 0:
            return False
        self.counts["interludes"] = 1
        if self.returning is not None:
            machine = self.machines[self.returning - 1]
            machine.start_service()
            wait_for("the returning node", lambda: any(
                member["id"] == machine.id and member["status"] == "alive"
                for member in survivor.ask("GET", "/status").json()["members"]))
            return True
        machine = self.random.choice([other for other in self.machines
                                      if other.id not in self.victim_ids and other is not survivor])
        machine.process.kill()
        machine.kill()
        shutil.rmtree(machine.data)
        self.victim_ids = sorted([*self.victim_ids, machine.id])
        self.last_before = {writer: writer.attempted for writer in self.writers}
        return True

    def remove_stopped_nodes(self, survivor: Machine) -> None:
        """Follows "Remove a node that is down". A removal that asks for a confirmation has listed its losses."""
        text, = blocks("nodes", "Remove a node that is down")
        for machine in self.machines:
            if machine.process:
                continue
            outcome = machine.shell(text, survivor)
            if outcome.status == NEEDS_CONFIRM:
                self.listing = Listing(self.listing.text + outcome.output)
                outcome = machine.shell(f"{text.strip()} --confirm", survivor)
            succeeded(outcome)

    def judge_loss(self, writer: Writer, number: int, shard: Shard, is_listed: bool) -> None:
        what = f"the acknowledged key {writer.key(number)} in slot {slot_of(writer.key(number))} of {shard} is lost"
        assert number <= self.last_before[writer], f"{what}, although it was written after the catastrophe"
        has_majority = 2 * len(set(shard.replicas) - set(self.victim_ids)) > len(shard.replicas)
        assert self.is_during_moves or not has_majority, f"{what}, although its shard has kept its majority"
        assert is_listed, f"{what}, but was not listed"
        self.counts["listed losses"] += 1
        self.required_findings.add("database_loss_confirmed" if writer in self.strings else "shard_data_lost")

    def check_strings(self, writer: StringWriter) -> None:
        client = Client(self.random.choice(self.machines))
        for number in writer.acknowledged:
            slot, value = slot_of(writer.key(number)), client("GET", writer.key(number))
            assert value in (None, b"%d" % number), value
            if value is not None:
                assert number not in writer.reported_missing, f"{writer.key(number)} was missing, and has returned"
                continue
            shard = find_database_shard(self.layout, slot)
            owners = {shard.number, OPTIONS.nodes} if self.is_during_moves else {shard.number}
            is_listed = slot in self.listing.lost_slots() or bool(owners & self.listing.database_shards())
            self.judge_loss(writer, number, shard, is_listed)

    def check_documents(self, writer: DocumentWriter) -> None:
        machine = self.random.choice(self.machines)
        for number in writer.acknowledged:
            answer = machine.get(KEYSPACE, writer.key(number), "?consistency=quorum")
            assert answer.status == 404 or answer.body == b"%d" % number, answer.body
            if answer.status == 404:
                shard = find_keyspace_shard(self.layout, slot_of(writer.key(number)))
                self.judge_loss(writer, number, shard, shard.number in self.listing.keyspace_shards())

    def run(self) -> None:
        self.deploy()
        with writing(self.writers):
            wait_for_progress(self.writers, 40)
            self.strike()
            self.recover()
            wait_for_progress(self.writers, 20)
        for strings in self.strings:
            self.check_strings(strings)
        for documents in self.documents:
            self.check_documents(documents)
        report = self.machines[0].shell("datacake doctor --json", self.machines[0]).output
        for finding in self.required_findings:
            assert f'"{finding}"' in report, f"doctor does not report {finding}: {report}"
        self.counts["acknowledged writes"] = sum(len(writer.acknowledged) for writer in self.writers)
        for machine in self.machines:
            machine.assert_running()


def run_seed(seed: int) -> collections.Counter[str]:
    cluster, began = Cluster(), time.monotonic()
    catastrophe = Catastrophe(cluster, seed)
    try:
        catastrophe.run()
    except Exception:  # noqa: BLE001 (the other seeds continue)
        print(f"FAILED  seed {seed}: {catastrophe}; the logs and data are in {cluster.dir}", catastrophe.listing.text,
              traceback.format_exc(), sep="\n", flush=True)
        return collections.Counter(failed=1)
    finally:
        cluster.abandon()
    shutil.rmtree(cluster.dir)
    print(f"ok      seed {seed} in {time.monotonic() - began:.0f} s: {catastrophe}; "
          f"{catastrophe.counts['listed losses']} listed losses", flush=True)
    return catastrophe.counts


def main() -> int:
    counts = sum(map(run_seed, range(OPTIONS.seed, OPTIONS.seed + OPTIONS.seeds)), collections.Counter[str]())
    print(f"{OPTIONS.seeds} catastrophes, {counts['acknowledged writes']} acknowledged writes, "
          f"{counts['listed losses']} listed losses, {counts['interludes']} interludes, "
          f"{counts['refused confirmations']} refused confirmations, {counts['failed']} failed")
    return 1 if counts["failed"] else 0


if __name__ == "__main__":
    sys.exit(main())
