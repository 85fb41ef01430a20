"""Clients that use documents, a register and a consistent Redis database through any node, and check every response.

Each client sends one request at a time, so it knows exactly which responses are correct."""
import contextlib
import http.client
import json
import random
import socket
import threading
import time
from collections.abc import Iterator

from machines import Machine
from processes import PATIENCE_S, Answer, wait_for
from support.servers import poll

OUTAGE_S = PATIENCE_S / 4  # An election is no outage, even on a busy machine.
PAUSE_S = 0.25
INITIAL = b"initial"


class Unavailable(Exception):
    """A request has failed, and may or may not have been applied."""


def request(machine: Machine, method: str, path: str, body: bytes | None = None) -> Answer:
    connection = http.client.HTTPConnection("127.0.0.1", machine.http, timeout=OUTAGE_S)
    try:
        connection.request(method, path, body)
        answer = Answer(connection.getresponse())
    except (OSError, http.client.HTTPException) as error:
        raise Unavailable(repr(error)) from error
    finally:
        connection.close()
    if answer.status not in (200, 404):
        raise Unavailable(f"{answer.status} {answer.body!r}")
    return answer


def redis(machine: Machine, command: str) -> bytes | None:
    try:
        with socket.create_connection(("127.0.0.1", machine.redis), OUTAGE_S) as link, link.makefile("rb") as replies:
            link.sendall(command.encode() + b"\r\n")
            line = replies.readline()
            if line == b"$-1\r\n":
                return None
            if line.startswith(b"$"):
                line = b"+" + replies.readline()
    except OSError as error:
        raise Unavailable(repr(error)) from error
    if line.startswith(b"-") or not line.endswith(b"\r\n"):
        raise Unavailable(repr(line))
    return line[1:-2]


class Client:
    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.name = type(self).__name__
        self.writes = 0
        self.acknowledged = self.attempted = 0  # The number of the last write that took effect is between these two.
        self.failing_since: float | None = None

    def write_initial(self, machine: Machine) -> None:
        raise NotImplementedError

    def read_initial(self, machine: Machine) -> bytes | None:
        raise NotImplementedError

    def write(self, machine: Machine) -> None:
        raise NotImplementedError

    def roll_back(self, least: int, most: int) -> None:
        """Expects the writes up to `least`, and no writes after `most`."""
        self.acknowledged, self.attempted = least, most

    def step(self, machine: Machine) -> None:
        found = self.read_initial(machine)
        assert found == INITIAL, f"{self.name}: the initial key is {found!r} on node {machine.id}"
        self.attempted += 1
        self.write(machine)
        self.writes += 1

    def count(self, machine: Machine, value: int) -> None:
        assert self.acknowledged < value <= self.attempted, (
            f"{self.name}: node {machine.id} counted {value}, not {self.acknowledged + 1} to {self.attempted}")
        self.acknowledged = self.attempted = value


class Register(Client):
    def write_initial(self, machine: Machine) -> None:
        request(machine, "PUT", "/registers/load/initial", INITIAL)

    def read_initial(self, machine: Machine) -> bytes | None:
        answer = request(machine, "GET", "/registers/load/initial")
        return answer.body if answer.status == 200 else None

    def write(self, machine: Machine) -> None:
        self.count(machine, request(machine, "POST", "/registers/load/count").json()["value"])


class Database(Client):
    def write_initial(self, machine: Machine) -> None:
        redis(machine, f"SET initial {INITIAL.decode()}")

    def read_initial(self, machine: Machine) -> bytes | None:
        return redis(machine, "GET initial")

    def write(self, machine: Machine) -> None:
        self.count(machine, int(redis(machine, "INCR count") or 0))


class Documents(Client):
    """Every write creates a document whose key is its number."""

    def __init__(self) -> None:
        super().__init__()
        self.present: set[int] = set()
        self.absent: set[int] = set()

    def write_initial(self, machine: Machine) -> None:
        request(machine, "PUT", "/kv/initial/initial?consistency=all", INITIAL)

    def read_initial(self, machine: Machine) -> bytes | None:
        answer = request(machine, "GET", "/kv/initial/initial?consistency=quorum")
        return answer.body if answer.status == 200 else None

    def write(self, machine: Machine) -> None:
        if self.acknowledged in self.present:
            answer = request(machine, "GET", f"/kv/load/{self.acknowledged}?consistency=quorum")
            assert answer.status == 200, f"node {machine.id} misses the document {self.acknowledged} at quorum"
        request(machine, "PUT", f"/kv/load/{self.attempted}?consistency=quorum", b"")
        self.acknowledged = self.attempted
        self.present.add(self.attempted)

    def roll_back(self, least: int, most: int) -> None:
        self.present = {number for number in self.present if number <= least}
        self.absent.update(range(most + 1, self.attempted + 1))

    def audit(self, machine: Machine) -> None:
        """Waits until the node itself stores every acknowledged document."""
        with self.lock:
            missing = set(self.present)

        def has_all() -> bool:
            lines = request(machine, "GET", "/kv/load").body.splitlines()
            stored = {int(json.loads(line)["key"]) for line in lines}
            assert not stored & self.absent, f"node {machine.id} has undone documents: {stored & self.absent}"
            missing.difference_update(stored)
            return not missing

        try:
            wait_for("all documents", has_all)
        except AssertionError as error:
            raise AssertionError(f"{error}; node {machine.id} lacks {sorted(missing)}") from None


class Load:
    def __init__(self, seed: int) -> None:
        self.documents = Documents()
        self.clients = [self.documents, Register(), Database()]
        self.members: list[Machine] = []  # These nodes were ready, and must serve.
        self.others: list[Machine] = []  # These nodes may fail requests, but must not return wrong results.
        self.expects_outage = False
        self.longest_outage_s = 0.0
        self.problems: list[str] = []
        self.has_ended = threading.Event()
        self.threads = [threading.Thread(target=self.run, args=(client, random.Random(seed)), daemon=True)
                        for client in self.clients]

    def start(self) -> None:
        """The first requests must succeed, because the nodes are ready."""
        for client, thread in zip(self.clients, self.threads):
            client.write_initial(self.members[0])
            thread.start()

    def stop(self) -> None:
        self.has_ended.set()
        for thread in self.threads:
            if thread.is_alive():
                thread.join()

    def run(self, client: Client, rng: random.Random) -> None:
        while not self.has_ended.wait(rng.uniform(0, 2 * PAUSE_S)):
            try:
                with client.lock:
                    if machines := self.members + self.others:
                        self.attempt(client, rng.choice(machines))
            except Exception as error:  # noqa: BLE001 (the operator's thread reports the problem)
                self.problems.append(f"{time.strftime('%T')} {error!r}")
                return

    def attempt(self, client: Client, machine: Machine) -> str | None:
        """Returns the error of a failed request."""
        began = time.monotonic()
        try:
            client.step(machine)
            error = None
        except Unavailable as unavailable:
            error = str(unavailable)
        if machine in self.members and not self.expects_outage:
            since = client.failing_since or began
            client.failing_since = since if error else None
            self.longest_outage_s = max(self.longest_outage_s, time.monotonic() - since)
            assert time.monotonic() - since < OUTAGE_S, f"{client.name}: an outage; node {machine.id} says {error}"
        return error

    def prove_service(self) -> None:
        """Returns when every client has written through every member."""
        assert not self.expects_outage
        for client in self.clients:
            with client.lock:
                for machine in list(self.members):
                    self.prove_write(client, machine)

    def prove_write(self, client: Client, machine: Machine) -> None:
        assert poll(lambda: not self.attempt(client, machine), PATIENCE_S), f"{client.name}: node {machine.id} fails"

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for client in self.clients:
                stack.enter_context(client.lock)
            yield

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Permits an outage that the manual announces."""
        self.expects_outage = True
        yield
        with self.paused():
            self.expects_outage = False
            for client in self.clients:
                client.failing_since = None

    def audit(self) -> None:
        self.prove_service()
        for machine in self.members:
            self.documents.audit(machine)
