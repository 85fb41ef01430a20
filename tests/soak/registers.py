#!/usr/bin/env python3
"""Registers on real nodes under the faults of soak.py, and while the acceptors change: is there one order of all calls
that explains every answer? Porcupine decides (linearizable/main.go, which takes Go).

Clients send GET, PUT and DELETE, with conditions and without, to any node. Half of the changes have an id, and are sent
again, to other nodes, while nobody can tell. A change that was refused for certain is left out: its value must never be
seen. Exit status 1: something was found; the logs, the calls and a picture of each key without an order stay."""
import argparse
import collections
import contextlib
import dataclasses
import heapq
import http.client
import json
import os
import pathlib
import random
import subprocess
import sys
import threading
import time
import uuid

from nodes import Node
from soak import HEAL_S, Soak

# A few keys are in use at a time, and each is taken up again later: the search doubles with each open change of a key.
KEYS, KEYS_AT_ONCE, KEY_S = 120, 3, 0.3
UNCLEAR, REFUSED = 0, 503


@dataclasses.dataclass
class Call:
    """As main.go describes it."""
    client: int
    key: str
    method: str
    value: str = ""
    condition: str = ""
    expected: str = ""
    began: int = 0
    ended: int = 0
    status: int = UNCLEAR
    version: int = 0


def new_id() -> str:
    bits = random.getrandbits(62) | 2 << 62 | random.getrandbits(12) << 64 | 7 << 76
    return str(uuid.UUID(int=time.time_ns() // 1_000_000 << 80 | bits))


class Client(threading.Thread):
    def __init__(self, soak: Registers, number: int) -> None:
        super().__init__(daemon=True)
        self.soak, self.number, self.random = soak, number, random.Random(f"{soak.options.seed}/{number}")
        self.is_idle, self.is_over = True, False
        self.calls: list[Call] = []
        self.seen: dict[str, Call] = {}  # the last call of each key that has told a value and its version
        self.connections: dict[int, http.client.HTTPConnection] = {}
        self.sent_again = 0

    def send(self, call: Call, headers: dict[str, str]) -> int:
        node = self.random.choice(self.soak.nodes)
        connection = self.connections.pop(node.id, None) or node.connect(self.random.choice((0.3, 0.3, 3)))
        try:
            if connection.sock is None:
                connection.connect()
        except OSError:
            return REFUSED
        try:
            body = call.value if call.method == "PUT" else None
            connection.request(call.method, self.soak.path.format(call.key), body, headers)
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException):
            connection.close()
            return UNCLEAR
        self.connections[node.id] = connection
        if response.status == 200 and call.method == "GET":
            call.value = text
        if response.status == 200 and not self.soak.options.documents:
            call.version = int(response.headers["ETag"].strip('"'))
        elif response.status == 412:
            call.version = int(json.loads(text)["error"]["version"])
        elif response.status not in (200, 404, 503, 504):
            self.soak.fail(f"node {node.id} answers {call} with {response.status} {text}")
        return response.status if response.status in (200, 404, 412, REFUSED) else UNCLEAR

    def make(self, call: Call, headers: dict[str, str]) -> None:
        call.began = time.monotonic_ns()
        call.status = self.send(call, headers)
        for _ in range(5 if "Idempotency-Key" in headers else 0):
            if call.status == UNCLEAR:
                self.sent_again += 1
                status = self.send(call, headers)
                call.status = UNCLEAR if status == REFUSED else status  # that says nothing of the first try
        call.ended = time.monotonic_ns()
        if call.status == UNCLEAR and call.method == "GET":
            call.status = REFUSED
        if call.status == 200 and call.method != "DELETE":
            self.seen[call.key] = call
        self.calls.append(call)

    def choose(self) -> tuple[Call, dict[str, str]]:
        key = f"k{(int(time.monotonic() / KEY_S) + self.random.randrange(KEYS_AT_ONCE)) % KEYS}"
        call = Call(self.number, key, self.random.choice(["GET"] * 4 + ["PUT"] * 5 + ["DELETE"]))
        if call.method == "PUT":
            call.value = f"{self.number}.{len(self.calls)}"
        if call.method == "GET" or self.soak.options.documents:
            return call, {}
        headers = {"Idempotency-Key": new_id()} if self.random.random() < 0.5 else {}
        call.condition = self.random.choice(["", "absent", "exists"] + ["value"] * 3 * (key in self.seen))
        if call.condition == "value":
            call.expected, headers["If-Match"] = self.seen[key].value, f'"{self.seen[key].version}"'
        elif call.condition:
            headers["If-Match" if call.condition == "exists" else "If-None-Match"] = "*"
        return call, headers

    def run(self) -> None:
        while not self.is_over:
            self.is_idle = False
            if self.soak.is_open:
                self.make(*self.choose())
            self.is_idle = True
            time.sleep(self.random.expovariate(self.soak.options.rate / self.soak.options.clients))


class Registers(Soak):
    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        self.path = "/kv/soak/{}?consistency=quorum" if options.documents else "/registers/soak/{}"
        self.callers = [Client(self, number) for number in range(options.clients)]
        self.clients[:] = self.callers  # type: ignore[assignment]
        self.checker = self.dir / "linearizable"
        subprocess.run(["go", "build", "-o", self.checker], cwd=pathlib.Path(__file__).with_name("linearizable"),
                       check=True)
        self.began = time.monotonic()

    def choose_fault(self) -> str:
        if self.options.documents or len(self.nodes) <= 3 or self.random.random() > 0.1:
            return super().choose_fault()
        ids = sorted(self.random.sample([node.id for node in self.nodes], 3))
        self.faults["acceptors"] = self.faults.get("acceptors", 0) + 1
        threading.Thread(target=set_acceptors, args=(self.random.choice(self.nodes), ids), daemon=True).start()
        return f"acceptors {ids}"

    def has_acceptors(self) -> bool:
        """None of them is lost: the next lost disk leaves a majority."""
        self.nodes[0].ask("GET", "/registers/soak/none")  # the first call chooses them
        states = [json.loads(node.ask("GET", "/acceptors")[1]) for node in self.nodes]
        return all(state["ready"] and not any(a["lost"] or a["joining"] or a["leaving"] for a in state["acceptors"])
                   for state in states)

    def is_whole(self) -> bool:
        return super().is_whole() and (self.options.documents or self.has_acceptors())

    def heal(self) -> bool:
        """Then each key is read, so that a change that was lost is missed."""
        self.join()
        while self.undo:
            heapq.heappop(self.undo)[2]()
        self.chaos_free(1)
        self.rest()
        if self.wait("whole", self.is_whole, HEAL_S) is None:
            return False
        for key in range(KEYS):
            self.callers[0].make(Call(0, f"k{key}", "GET"), {})
        self.lost_lives = {}
        self.say("healed")
        return not self.problems

    def may_have_run(self, call: Call) -> bool:
        return call.status != REFUSED

    def report_figures(self) -> None:
        calls = [call for client in self.callers for call in client.calls]
        names = {200: "done", 404: "not found", 412: "conflicts", REFUSED: "failed", UNCLEAR: "uncertain"}
        for method in ("GET", "PUT", "DELETE"):
            tally = collections.Counter(call.status for call in calls if call.method == method)
            self.say(f"{method}: " + ", ".join(f"{tally[status]} {name}" for status, name in names.items()))
        self.say(f"{len(calls)} calls; {sum(client.sent_again for client in self.callers)} times one was sent again")
        self.say("faults: " + ", ".join(f"{count} {name}" for name, count in sorted(self.faults.items())))
        lines = "".join(json.dumps(dataclasses.asdict(call)) + "\n" for call in calls if self.may_have_run(call))
        (self.dir / "calls").write_text(lines)
        done = subprocess.run([self.checker, self.dir], input=lines, stdout=subprocess.PIPE, text=True, check=False)
        (self.say if done.returncode == 0 else self.fail)(done.stdout.strip())


def set_acceptors(node: Node, ids: list[int]) -> None:
    with contextlib.suppress(OSError, http.client.HTTPException):
        node.ask("PUT", "/acceptors", json.dumps({"ids": ids}), timeout=5)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin_dir")
    parser.add_argument("--documents", action="store_true", help="documents at quorum, no conditions: it has to fail")
    parser.add_argument("--duration-s", type=float, default=60)
    parser.add_argument("--round-s", type=float, default=20, help="of faults before each heal")
    parser.add_argument("--seed", type=int, default=int.from_bytes(os.urandom(4), "big"))
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--storage", default="sqlite")
    parser.add_argument("--clients", type=int, default=16)
    parser.add_argument("--rate", type=float, default=600, help="calls per second of all clients, at most")
    parser.add_argument("--skew-ms", type=int, default=4000, help="0: one clock for all")
    parser.add_argument("--no-lose-disks", dest="lose_disks", action="store_false")
    parser.add_argument("--keep", action="store_true", help="logs and data also when nothing was found")
    parser.set_defaults(also=[], netns=False, keys=KEYS, flag=["--acceptors-patience-s=1"])
    return Registers(parser.parse_args()).run_to_end()


if __name__ == "__main__":
    sys.exit(main())
