#!/usr/bin/env python3
"""Tests a sharded keyspace on real processes, while the cluster grows from three to six nodes and shrinks again.

Clients put, delete and read random keys through all nodes, at the level quorum. In every round, one node joins or
drains. After the round, no acknowledged write may be lost and no delete may be undone, and the nodes must store
exactly three copies of the documents. A write with an unknown outcome may be stored or not. When the cluster has three
nodes again, all tombstones must be purged.

The faults are kills and partitions. With --no-faults, no request may fail or wait longer than --max-wait-ms, which is
meaningful only on an idle machine.

The exit status is 1 if a check fails. The logs and the data are then kept."""
import argparse
import collections
import contextlib
import heapq
import http.client
import json
import os
import pathlib
import random
import sys
import time
from collections.abc import Mapping
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

from clients import Answer, Client, NotSent
from history import ACKNOWLEDGED, OPEN, REFUSED
from nodes import Node
from resizing import MIN_NODES, Resizing
from soak import HEAL_S
from support.cluster import run_program
from support.keyspaces import create_sharded, is_settled

KEYSPACE, REPLICAS = "orders", 3
BATCH = 5000

Documents = dict[tuple[str, str], tuple[str, int]]  # This is the form that history.py checks.


class QuorumClient(Client):
    """Like a load balancer, a client uses a new node when the node is ready, and leaves a node that drains."""

    soak: ShardedKeyspace

    def choose_level(self) -> str:
        return "quorum"

    def choose_node(self) -> Node:
        return self.random.choice([node for node in self.soak.serving if node is not self.soak.draining])

    def ask(self, node: Node, method: str, path: str, body: str | None = None,
            headers: Mapping[str, str] = {}) -> Answer:
        began, failure = time.monotonic(), None
        try:
            answer: Answer = super().ask(node, method, path, body, headers)
            if answer.status != 200 and (method, answer.code()) != ("GET", "not_found"):
                failure = answer.code(), answer.body.decode()
            return answer
        except (NotSent, OSError, http.client.HTTPException) as problem:
            failure = "no response", repr(problem)
            raise
        finally:
            self.soak.note_request(f"{method} {path} on node {node.id}", 1000 * (time.monotonic() - began), failure)

    def step(self) -> None:
        place, choice = (KEYSPACE, f"key-{self.random.randrange(self.soak.keys)}"), self.random.random()
        if choice < 0.85:
            self.write(place, is_delete=choice < 0.3)
        else:
            self.read(place)


class ShardedKeyspace(Resizing):
    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        self.clients[:] = [QuorumClient(self, number, random.Random(f"{options.seed}/{number}"))
                           for number in range(options.clients)]
        self.serving = list(self.nodes)  # These members have been ready at least once.
        self.waits_ms: list[float] = []
        self.errors: collections.Counter[str] = collections.Counter()

    def note_request(self, request: str, wait_ms: float, failure: tuple[str, str] | None) -> None:
        with self.lock:
            self.waits_ms.append(wait_ms)
            self.errors.update(failure[:1] if failure else ())
        if not self.options.faults and failure:
            self.fail(f"{request} has failed: {failure[1]}")

    def form(self) -> bool:
        """The residents never change, and give the moves some work."""
        if not super().form():
            return False
        create_sharded(lambda *words: run_program(*self.command(*words)), KEYSPACE, self.options.shards, REPLICAS)
        if self.wait("balanced", self.is_balanced, HEAL_S) is None:
            return False
        for first in range(0, self.options.residents, BATCH):
            lines = (json.dumps({"key": f"resident-{number}", "value": self.random.randbytes(100).hex()})
                     for number in range(first, min(first + BATCH, self.options.residents)))
            status, body = self.nodes[0].ask("POST", f"/kv/{KEYSPACE}?consistency=all", "\n".join(lines))
            assert status == 200, body
        return True

    # ---- Membership and faults ---------------------------------------------------------------------------------------

    def tend(self) -> None:
        super().tend()
        self.serving = [node for node in self.nodes if node in self.serving or node.answers("/readyz")]

    def choose_fault(self) -> str | None:
        """Two nodes can be down during a partition, so that shards also lose their majority."""
        running = [node for node in self.nodes if node.process]
        if len(running) < len(self.nodes) - 1:
            return None
        if self.random.random() < 0.4 and not any(node.blocked for node in self.nodes):
            self.count_fault("partition")
            return str(self.cut(None))
        node = self.random.choice(running)
        self.count_fault("kill")
        self.kill(node)
        return f"kill {node.id}"

    # ---- Checks ------------------------------------------------------------------------------------------------------

    def layout(self, node: Node) -> dict[str, Any]:
        with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
            return dict(json.loads(node.ask("GET", "/cluster/shards", timeout=10)[1]))
        return {}

    def is_balanced(self) -> bool:
        self.tend()
        return (not self.draining and all(node.answers("/readyz") for node in self.nodes)
                and is_settled(self.layout(self.nodes[0]), [node.id for node in self.nodes]))

    def show_states(self) -> None:
        super().show_states()
        self.say(run_program(*self.command("shards")).out.decode())

    def read_documents(self) -> Documents:
        """Reads every key that a client has ever written from all its replicas."""
        found = {}
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(contextlib.closing(node.connect(HEAL_S))) for node in self.nodes]
            for keyspace, key in self.history.writes:
                connection = self.random.choice(connections)
                connection.request("GET", f"/kv/{keyspace}/{key}?consistency=all")
                answer = Answer(connection.getresponse())
                if answer.status == 200:
                    found[keyspace, key] = answer.body.decode().split(".")[0], int(answer.etag[1:].split("-")[0], 16)
                elif answer.code() != "not_found":
                    self.fail(f"{key} is unreadable after all faults have ended: {answer.body.decode()}")
        return found

    def copies(self) -> int:
        return sum(status["store"]["live"] for node in self.nodes if (status := node.status()))

    def heal(self) -> bool:
        """The clients continue until the moves have ended. Only the last round of a cycle waits for the purges, so
        that the other purges run during the moves and faults of the next round."""
        self.join()
        while self.undo:
            heapq.heappop(self.undo)[2]()
        if (balanced_s := self.wait("balanced", self.is_balanced, HEAL_S)) is None:
            return False
        self.rest()
        if len(self.nodes) == MIN_NODES and self.wait("without tombstones", self.has_no_tombstones, HEAL_S) is None:
            return False
        found = self.read_documents()
        for problem in self.history.settle(found, {}):
            self.fail(problem)
        expected = REPLICAS * (len(found) + self.options.residents)
        self.say(f"{len(self.nodes)} nodes: balanced after {balanced_s:.1f} s, {len(self.history.writes)} keys checked")
        return self.wait(f"at {expected} copies of documents", lambda: self.copies() == expected, HEAL_S) is not None

    def run(self) -> None:
        options = self.options
        self.say(f"seed {options.seed}, {options.shards} shards, {options.clients} clients, logs in {self.dir}")
        for client in self.clients:
            client.start()
        is_usable = self.form()
        for _ in range(options.cycles * 2 * (options.nodes - MIN_NODES)):
            if not is_usable:
                break
            self.is_open = True
            self.chaos_free(0.5)
            self.resize()
            if options.faults:
                self.chaos(options.round_s)
            is_usable = self.heal()
        self.report_figures()

    def report_figures(self) -> None:
        tally, waits_ms = self.history.tally, sorted(self.waits_ms) or [0]
        self.say(f"writes: {tally[ACKNOWLEDGED]} acknowledged, {tally[REFUSED]} refused, {tally[OPEN]} unknown; "
                 f"{self.reads_checked} reads checked; errors: {dict(self.errors)}")
        self.say(f"waits of {len(self.waits_ms)} requests: p99.9 {waits_ms[len(waits_ms) * 999 // 1000]:.0f} ms, "
                 f"longest {waits_ms[-1]:.0f} ms")
        if not self.options.faults and (slow := sum(wait_ms > self.options.max_wait_ms for wait_ms in waits_ms)):
            self.fail(f"{slow} requests have waited longer than {self.options.max_wait_ms:g} ms")
        self.say("events: " + ", ".join(f"{count} {name}" for name, count in sorted(self.faults.items())))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin_dir", help="The directory that contains datacake.")
    parser.add_argument("--no-faults", dest="faults", action="store_false", help="Checks failures and waits instead.")
    parser.add_argument("--max-wait-ms", type=float, default=200, help="Default: 200.")
    parser.add_argument("--cycles", type=int, default=1, help="How often the cluster grows and shrinks. Default: 1.")
    parser.add_argument("--round-s", type=float, default=10, help="The duration of a round's faults. Default: 10.")
    parser.add_argument("--seed", type=int, default=int.from_bytes(os.urandom(4), "big"), help="Default: random.")
    parser.add_argument("--nodes", type=int, default=6, choices=range(MIN_NODES + 1, 10),
                        help="The largest size of the cluster. Default: 6.")
    parser.add_argument("--shards", type=int, default=64, help="Default: 64.")
    parser.add_argument("--keys", type=int, default=3000, help="The keys that the clients use. Default: 3,000.")
    parser.add_argument("--residents", type=int, default=50_000, help="Further documents. Default: 50,000.")
    parser.add_argument("--clients", type=int, default=12, help="Default: 12.")
    parser.add_argument("--rate", type=float, default=300, help="The maximum requests per second. Default: 300.")
    parser.add_argument("--storage", default="sqlite", help="Default: sqlite.")
    parser.add_argument("--keep", action="store_true", help="Keeps the logs and data after a successful run.")
    parser.set_defaults(also=[], flag=[], netns=False, skew_ms=0)
    return ShardedKeyspace(parser.parse_args()).run_to_end()


if __name__ == "__main__":
    sys.exit(main())
