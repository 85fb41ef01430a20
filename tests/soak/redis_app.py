#!/usr/bin/env python3
"""Three real nodes, each with a Django application and redis-cli. Links are cut and a node is killed while they work.

    redis_app.py BIN_DIR [--storage lmdb] [--phase-s 3]

Needs redis-cli, and Django 4 or later with redis-py (pip install django redis).

Visitors log in, log out and count. After each phase all nodes that hear each other must come to the same: every
session that was answered is there, none that was ended, and the counters have each increment once. Of a node that is
killed, only what WAIT had confirmed has to stay. A session that has expired must not show at any time, on any node.

Exit status: 0: nothing was found; 1: something was found, and the logs and data stay. No process is left running."""
import argparse
import concurrent.futures
import dataclasses
import http.client
import json
import pathlib
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from nodes import Loopback, Node
from support.servers import die_with_parent, poll

PATIENCE_S = 60
BRIEF_S, LONG_S = 2, 3600  # how long sessions last
COUNTERS = {"Django": ":1:visits", "redis-cli": "clicks"}  # who counts, in which key


class NoAnswer(Exception):
    pass


@dataclasses.dataclass
class Write:
    """is_certain: it has to stay. Otherwise it may or may not."""
    node: Node
    is_safe: bool = False
    is_certain: bool = False

    def answered(self, is_safe: bool) -> None:
        self.is_safe, self.is_certain = is_safe, True


@dataclasses.dataclass
class Session:
    key: str
    name: str
    login: Write
    expired_at: float  # at the latest
    logout: Write | None = None

    def allowed_names(self) -> set[str | None]:
        if self.logout and self.logout.is_certain:
            return {None}
        return {self.name} if self.login.is_certain and not self.logout else {self.name, None}


def ask(node: Node, path: str, session: str = "") -> dict:
    """The application beside this node."""
    connection = http.client.HTTPConnection(node.address, 8080, timeout=PATIENCE_S)
    try:
        connection.request("GET", path, headers={"Cookie": f"sessionid={session}"} if session else {})
        response = connection.getresponse()
        if response.status != 200:
            raise NoAnswer(f"node {node.id}: {path}: status {response.status}")
        return json.load(response)
    finally:
        connection.close()


def cli(node: Node, *commands: str) -> list[str]:
    done = subprocess.run(["redis-cli", "--no-raw", "-h", node.address], input="\n".join(commands), text=True,
                          capture_output=True, timeout=PATIENCE_S, check=False)
    lines = done.stdout.splitlines()
    if done.stderr or "(error)" in done.stdout or len(lines) < len(commands):
        raise NoAnswer(f"node {node.id}: {commands}: {done.stdout}{done.stderr}")
    return [line.removeprefix("(integer) ").strip('"') for line in lines]


def is_serving(node: Node) -> bool:
    node.tend()
    try:
        return node.is_heard and bool(cli(node, "DBSIZE", "SELECT 1", "DBSIZE"))
    except NoAnswer:
        return False


class Trial:
    def __init__(self, options: argparse.Namespace, directory: pathlib.Path) -> None:
        self.phase_s, self.began = options.phase_s, time.monotonic()
        network, program = Loopback(3), str(pathlib.Path(options.bin_dir).resolve() / "datacake")
        self.nodes = [Node(program, network, directory, i, ["--storage", options.storage, "--redis", f"{address}:6379",
                                                            "--redis-db", "1=cache"], None)
                      for i, address in network.addresses.items()]
        self.sites: list[subprocess.Popen] = []
        self.sessions: list[Session] = []
        self.brief: list[Session] = []
        self.increments: dict[str, list[Write]] = {who: [] for who in COUNTERS}
        self.writes: list[Write] = []

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self.began:5.1f} s  {text}", flush=True)

    def start(self) -> None:
        for node in self.nodes:
            node.start([other.id for other in self.nodes if other is not node])
            with open(node.dir / "site-log", "wb") as log:
                words = [sys.executable, str(pathlib.Path(__file__).with_name("django_site.py")), node.address]
                self.sites.append(subprocess.Popen(words, stdout=subprocess.PIPE, stderr=log,
                                                   preexec_fn=die_with_parent))  # noqa: PLW1509 (no threads yet)
        versions = {site.stdout.readline().decode().strip() for site in self.sites if site.stdout}
        assert "" not in versions, "the application does not start: see site-log"
        assert poll(lambda: all(is_serving(node) for node in self.nodes), PATIENCE_S), "the nodes do not start"
        zeros = " ".join(f"{key} 0" for key in COUNTERS.values())
        assert poll(lambda: cli(self.nodes[0], f"MSET {zeros}", "WAIT 2 1000")[1] == "2", PATIENCE_S)
        self.say(f"three nodes, each with {versions.pop()} and redis-cli")

    def stop(self) -> None:
        for site in self.sites:
            site.kill()
            site.wait()
        for node in self.nodes:
            node.kill()

    def cut(self, *links: tuple[int, int]) -> None:
        for node in self.nodes:
            node.blocked = {a + b - node.id for a, b in links if node.id in (a, b)}
            node.tend()

    # ---- visitors ----

    def new_write(self, node: Node) -> Write:
        write = Write(node)
        self.writes.append(write)
        return write

    def log_in(self, node: Node, seconds: int) -> Session:
        name, write = f"visitor-{random.getrandbits(48)}", self.new_write(node)
        answer = ask(node, f"/in/{name}/{seconds}")
        write.answered(answer["is_safe"])
        return Session(answer["session"], name, write, time.time() + seconds)

    def log_out(self, node: Node, session: Session) -> None:
        session.logout = write = self.new_write(node)
        write.answered(ask(node, "/out", session.key)["is_safe"])

    def count(self, node: Node, who: str, send: Callable[[], bool]) -> None:
        write = self.new_write(node)
        self.increments[who].append(write)
        write.answered(send())

    def visit(self, node: Node, until: float) -> None:
        # Sessions of earlier phases, begun on any node. Each is ended by one visitor at most.
        earlier = [session for session in self.sessions[node.id - 1::3] if not session.logout]
        try:
            while time.monotonic() < until:
                self.count(node, "Django", lambda: ask(node, "/count")["is_safe"])
                self.count(node, "redis-cli", lambda: cli(node, "INCR clicks", "WAIT 1 200")[1] != "0")
                self.sessions.append(self.log_in(node, LONG_S))
                self.brief.append(self.log_in(node, BRIEF_S))
                if earlier and random.random() < 0.3:
                    self.log_out(node, earlier.pop(random.randrange(len(earlier))))
                self.check_expired(node, self.expired()[-2:])
                time.sleep(0.03)
        except NoAnswer:
            if node.is_wanted:
                raise

    def phase(self, title: str, midway: Callable[[], None] = lambda: None) -> None:
        before, until = len(self.writes), time.monotonic() + self.phase_s
        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            visitors = [pool.submit(self.visit, node, until) for node in self.nodes if node.process]
            time.sleep(self.phase_s / 3)
            midway()
            for visitor in visitors:
                visitor.result()
        answered = [write for write in self.writes[before:] if write.is_certain]
        by_node = " + ".join(str(sum(write.node is node for write in answered)) for node in self.nodes)
        self.say(f"{title}: {by_node} writes answered, {sum(not write.is_safe for write in answered)} of them "
                 "on one node only")

    # ---- checks ----

    def expired(self) -> list[Session]:
        now = time.time()
        return [session for session in self.brief if session.expired_at < now]

    def check_expired(self, node: Node, sessions: list[Session]) -> None:
        for session in sessions:
            assert ask(node, "/who", session.key)["name"] is None, f"node {node.id} has the expired {session.key}"

    def difference(self, nodes: list[Node]) -> str:
        """The first thing that is not as it has to be in the end."""
        for who, key in COUNTERS.items():
            least, most = sum(write.is_certain for write in self.increments[who]), len(self.increments[who])
            values = [cli(node, f"GET {key}")[0] for node in nodes]
            if len(set(values)) > 1 or not values[0].isdigit() or not least <= int(values[0]) <= most:
                return f"{who} has counted {least} to {most}, the nodes have {values}"
        for session in self.sessions:
            names = {ask(node, "/who", session.key)["name"] for node in nodes}
            if len(names) > 1 or not names <= session.allowed_names():
                return f"session {session.key} is of {names}, and should be of {session.allowed_names()}"
        return ""

    def check(self) -> None:
        nodes, expired = [node for node in self.nodes if node.process], self.expired()
        for node in nodes:
            self.check_expired(node, expired)
        assert poll(lambda: not self.difference(nodes), PATIENCE_S), self.difference(nodes)
        counters = ", ".join(f"{who} {cli(nodes[0], f'GET {key}')[0]} of {len(self.increments[who])} sent"
                             for who, key in COUNTERS.items())
        ended = sum(session.logout is not None for session in self.sessions)
        self.say(f"  {len(nodes)} nodes agree: {len(self.sessions) - ended} sessions; gone: {ended} ended, "
                 f"{len(expired)} expired; counters: {counters}")

    def run(self) -> None:
        first = self.nodes[0]
        self.start()
        self.phase("all is well")
        self.check()
        self.phase("the link between 1 and 2 is cut", lambda: self.cut((1, 2)))
        self.phase("3 is cut off instead", lambda: self.cut((1, 3), (2, 3)))
        self.phase("the links are back", self.cut)
        self.check()
        before = len(self.writes)
        self.phase("1 is killed", first.kill)
        for write in self.writes[before:]:
            write.is_certain &= write.is_safe or write.node is not first
        self.phase("2 and 3 go on")
        self.check()
        first.start([2, 3])
        assert poll(lambda: is_serving(first), PATIENCE_S), "node 1 does not start again"
        self.check_expired(first, self.expired())
        self.check()
        self.phase("1 is back")
        assert poll(lambda: len(self.expired()) == len(self.brief), PATIENCE_S), "the brief sessions do not expire"
        self.check()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin_dir")
    parser.add_argument("--storage", default="lmdb")
    parser.add_argument("--phase-s", type=float, default=3)
    options = parser.parse_args()
    directory = pathlib.Path(tempfile.mkdtemp(prefix="datacake-redis-app-"))
    trial = Trial(options, directory)
    try:
        trial.run()
    except (AssertionError, NoAnswer) as problem:
        trial.say(f"PROBLEM {problem}; logs and data are in {directory}")
        return 1
    finally:
        trial.stop()
    trial.say("nothing was found")
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
