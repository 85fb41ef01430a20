"""Finds Redis or Valkey, and runs it on a free port.

The tests use the server program that DATACAKE_PEER_SERVER names, or else a server on the PATH. A test that uses this
peer has the ctest mark `peer`, so that it can be repeated with each server that scripts/peer-server installs."""
import contextlib
import functools
import os
import pathlib
import re
import shutil
import socket
import subprocess
from typing import Self

from support.servers import PATIENCE_S, Server, free_port, wait_for

OLDEST_PEER = 7  # The tests use commands of this major version.
NO_PEER = f"neither Valkey nor Redis {OLDEST_PEER} or later is installed"


def read_version(program: str) -> str:
    """Debian's redis-check-rdb is the same program as the server, and acts as a server under the server's name."""
    return subprocess.run(["redis-server", "--version"], executable=program, capture_output=True, text=True,
                          check=False).stdout


def is_usable(program: str) -> bool:
    major = re.search(r" v=(\d+)", read_version(program))
    return major is not None and int(major[1]) >= OLDEST_PEER


@functools.cache
def find_peer() -> str:
    """Returns the path of the server, or "" if none is installed. A wrong DATACAKE_PEER_SERVER skips no test."""
    if chosen := os.environ.get("DATACAKE_PEER_SERVER"):
        program = shutil.which(chosen)
        if program is None or not is_usable(program):
            raise SystemExit(f"DATACAKE_PEER_SERVER is {chosen}, which is not the server program of Valkey, or of "
                             f"Redis {OLDEST_PEER} or later")
        return os.path.abspath(program)
    # Debian's redis-tools installs redis-check-rdb without starting a service.
    programs = (shutil.which(name) for name in ("valkey-server", "redis-server", "valkey-check-rdb", "redis-check-rdb"))
    return next((program for program in programs if program and is_usable(program)), "")


def is_valkey() -> bool:
    """Valkey also installs a link with the name redis-server."""
    return pathlib.Path(find_peer()).resolve().name.startswith("valkey")


@functools.cache
def is_current_redis() -> bool:
    """Returns whether the peer is Redis 8.4 or later."""
    version = re.search(r" v=(\d+)\.(\d+)", read_version(find_peer()))
    return not is_valkey() and version is not None and (int(version[1]), int(version[2])) >= (8, 4)


def peer_tool(name: str) -> pathlib.Path:
    """Returns the path of a program beside the server, such as "cli" or "check-rdb"."""
    return pathlib.Path(find_peer()).resolve().with_name(f"{'valkey' if is_valkey() else 'redis'}-{name}")


class RedisServer(Server):
    """The server saves its data only on request, and sends it to a new replica without delay."""

    def __init__(self, program: str, directory: pathlib.Path, *flags: object) -> None:
        super().__init__(program, directory)
        self.program, self.flags, self.port = program, flags, free_port()

    def start(self, patience_s: float = PATIENCE_S) -> Self:
        """Waits until the server has loaded its data."""
        self.spawn("redis-server", "--bind", "127.0.0.1", "--port", self.port, "--dir", self.dir, "--save", "",
                   "--repl-diskless-sync-delay", 0, *self.flags, executable=self.program)
        try:
            wait_for(self.label, self.is_ready, patience_s)
        except BaseException:
            self.kill()
            raise
        return self

    def is_ready(self) -> bool:
        self.assert_running()
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), PATIENCE_S) as connection:
            connection.sendall(b"PING\r\n")
            reply = connection.recv(1024)
            return reply != b"" and b"LOADING" not in reply
        return False
