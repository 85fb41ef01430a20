"""A machine is a directory with an installed Datacake, a service, and a shell for the manual's commands."""
import contextlib
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

import manual
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Cluster, Node, free_port

# The test has only one user, so sudo drops the user and the owner.
SUDO = """#!/bin/sh
[ "$1" != -u ] || shift 2
[ "$1 $2 $3" != "install -d -o" ] || { shift 4; set -- install -d "$@"; }
exec "$@"
"""
# The standard input of a block is a socket, on which the test receives these commands and confirms them.
FORWARDER = """#!/bin/sh
echo "${0##*/} $*" >&0
read -r _
"""


@dataclass
class Outcome:
    status: int
    output: str


class Machine(Node):
    def __init__(self, cluster: Cluster, node_id: int, program: str, seeds: Callable[[], list[Machine]]) -> None:
        super().__init__(cluster, node_id)
        self.dir = cluster.dir / f"node-{node_id}-{self.http}"
        self.data = self.dir / "var/lib/datacake"
        self.redis, self.url, self.seeds = free_port(), f"http://127.0.0.1:{self.http}", seeds
        self.redis_db = "0=consistent"
        self.before_stop: Callable[[], None] = lambda: None
        self.after_stop: Callable[[], None] = lambda: None
        for directory in "bin", "var/lib", "var/backups/datacake":
            (self.dir / directory).mkdir(parents=True)
        for name, text in ("sudo", SUDO), ("systemctl", FORWARDER), ("apt", FORWARDER):
            # A file that this process had open for writing could be busy in a child that another thread has forked.
            subprocess.run(["install", "/dev/stdin", self.dir / "bin" / name], input=text, text=True, check=True)
        self.install(program)
        cluster.nodes.append(self)

    def install(self, program: str) -> None:
        self.program = program
        (self.dir / "bin/datacake").unlink(missing_ok=True)
        (self.dir / "bin/datacake").symlink_to(program)

    def start_service(self) -> None:
        if self.process:
            return
        settings = [("node-id", self.id), ("cluster-id", self.cluster.id), ("data-dir", self.data),
                    ("listen", f"127.0.0.1:{self.listen}"), ("http", f"127.0.0.1:{self.http}"),
                    ("redis", f"127.0.0.1:{self.redis}"), ("redis-db", self.redis_db),
                    *(("seed", f"127.0.0.1:{seed.listen}") for seed in self.seeds())]
        config = self.dir / "datacake.conf"
        config.write_text("".join(f"{name} = {value}\n" for name, value in settings))
        self.data.mkdir(mode=0o700, exist_ok=True)
        self.spawn(self.program, "serve", "--config", config)

    def stop_service(self) -> None:
        if self.process:
            self.before_stop()
            self.stop()
            self.after_stop()

    def delete_old_data(self) -> None:
        shutil.rmtree(self.data.with_suffix(".old"))

    def obey(self, command: str) -> None:
        match command.split():
            case ["systemctl", "start", "datacake"] | ["systemctl", "enable", "--now", "datacake"]:
                self.start_service()
            case ["systemctl", "stop", "datacake"] | ["systemctl", "disable", "--now", "datacake"]:
                self.stop_service()
            case ["systemctl", "restart", "datacake"]:
                self.stop_service()
                self.start_service()
            case ["apt", "install", _]:
                self.stop_service()
                self.install(DATACAKE)
                self.start_service()
            case _:
                raise AssertionError(f"the test cannot imitate {command!r}")

    def shell(self, block: str, through: Machine, kill_after_s: float | None = None) -> Outcome:
        """Runs a block until its first error. Commands without an address go to the node `through`."""
        script = manual.adapt(block, self.id, self.url, self.dir)
        environment = ENVIRONMENT | {"PATH": f"{self.dir}/bin:{os.environ['PATH']}", "DATACAKE_HTTP": through.url}
        output = self.dir / "output"
        ours, theirs = socket.socketpair()
        with theirs, open(output, "wb") as file:
            shell = subprocess.Popen(["sh", "-ec", script], stdin=theirs.fileno(), stdout=file, stderr=file,
                                     env=environment, cwd=self.dir / "var/backups/datacake", start_new_session=True)
        try:
            self.serve_commands(ours, PATIENCE_S if kill_after_s is None else kill_after_s)
        except BaseException as error:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            if not isinstance(error, TimeoutError):
                raise
            ours.settimeout(PATIENCE_S)
            while ours.recv(1024):  # The socket ends when every process of the block has exited.
                pass
            assert kill_after_s is not None, f"no end within {PATIENCE_S} s:\n{script}{read_text(output)}"
        finally:
            ours.close()
            shell.wait()
        return Outcome(shell.returncode, read_text(output))

    def serve_commands(self, connection: socket.socket, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while True:
            connection.settimeout(max(deadline - time.monotonic(), 0.001))
            command = connection.recv(1024)
            if not command:
                return
            self.obey(command.decode())
            connection.sendall(b"\n")


def read_text(path: pathlib.Path) -> str:
    return path.read_text(errors="replace")
