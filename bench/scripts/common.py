"""The peers, clients and measurements that several benchmarks share. tests/support starts the servers."""
import contextlib
import json
import os
import pathlib
import socket
import subprocess
import time
from typing import Any, NamedTuple

from support.redis_server import RedisServer
from support.servers import PATIENCE_S, free_port, memory_bytes, wait_for

KEYS = 100_000
VALUE = "v" * 100


def output_of(*words: object, line: str = "", cwd: pathlib.Path | None = None) -> str:
    return subprocess.run([*map(str, words)], input=line, cwd=cwd, capture_output=True, check=True, text=True,
                          timeout=600).stdout


class Usage(NamedTuple):
    status: int
    elapsed_s: float
    cpu_s: float
    peak_mib: float


def run_measured(*words: object, **options: Any) -> Usage:
    """Runs a command with the options of subprocess.Popen. The peak memory is read every 10 ms, because the peak that
    wait4 reports includes the memory of this script."""
    began, peak_bytes = time.monotonic(), 0
    command = subprocess.Popen([*map(str, words)], **options)
    while os.waitid(os.P_PID, command.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None:
        peak_bytes = max(peak_bytes, memory_bytes(command.pid, "VmHWM"))
        time.sleep(0.01)
    _, status, usage = os.wait4(command.pid, 0)
    command.returncode = os.waitstatus_to_exitcode(status)
    return Usage(command.returncode, time.monotonic() - began, usage.ru_utime + usage.ru_stime, peak_bytes / 2**20)


class LineClient:
    """A Redis client for inline commands whose replies have one line. It adds little time to a measurement."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def ask(self, *lines: str) -> str:
        """Sends the commands as one pipeline, and returns the last reply."""
        self.socket.sendall("".join(f"{line}\r\n" for line in lines).encode())
        return [self.replies.readline() for _ in lines][-1].decode().strip()

    def fill(self, line: str, count: int) -> None:
        for first in range(0, count, 1000):
            self.ask(*(line.format(n=n, value=VALUE) for n in range(first, first + 1000)))


def wait_for_replicas(port: int, count: int) -> None:
    """Waits until a write to the Redis port reaches that many other servers."""
    client = LineClient(port)
    wait_for("the replicas", lambda: client.ask("SET ready 1") == "+OK" and client.ask(f"WAIT {count} 500") == f":{count}")


def start_redis(stack: contextlib.ExitStack, program: str, directory: pathlib.Path, count: int,
                *flags: object) -> list[RedisServer]:
    """Starts a primary and count - 1 replicas in a new directory. The stack kills the servers."""
    directory.mkdir()
    servers: list[RedisServer] = []
    for number in range(count):
        role = ["--replicaof", "127.0.0.1", servers[0].port] if servers else []
        servers.append(stack.enter_context(RedisServer(program, directory / str(number), *flags, *role)).start())
    wait_for_replicas(servers[0].port, count - 1)
    return servers


class EtcdMembers:
    """The addresses of three members of etcd."""

    def __init__(self) -> None:
        self.clients, self.peers = ([f"http://127.0.0.1:{free_port()}" for _ in range(3)] for _ in range(2))

    def command(self, member: int, data: pathlib.Path) -> list[object]:
        client, peer = self.clients[member], self.peers[member]
        return ["etcd", "--name", f"m{member}", "--data-dir", data, "--listen-client-urls", client,
                "--advertise-client-urls", client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                "--initial-cluster", ",".join(f"m{number}={url}" for number, url in enumerate(self.peers))]

    def wait_for_leader(self) -> str:
        """Returns the leader's address for clients."""
        def find_leader() -> str | None:
            done = subprocess.run(["etcdctl", "--endpoints", ",".join(self.clients), "endpoint", "status", "-w", "json"],
                                  capture_output=True, text=True, check=False)
            return next((member["Endpoint"] for member in (json.loads(done.stdout) if done.returncode == 0 else [])
                         if member["Status"].get("leader") == member["Status"]["header"]["member_id"]), None)
        return str(wait_for("the leader of etcd", find_leader)).removeprefix("http://")
