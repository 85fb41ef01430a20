"""Runs Redis or Valkey on a free port."""
import contextlib
import pathlib
import socket
from typing import Self

from support.servers import PATIENCE_S, Server, free_port, wait_for


class RedisServer(Server):
    """The server saves its data only on request, and sends it to a new replica without delay."""

    def __init__(self, program: str, directory: pathlib.Path, *flags: object) -> None:
        super().__init__(program, directory)
        self.program, self.flags, self.port = program, flags, free_port()

    def start(self, patience_s: float = PATIENCE_S) -> Self:
        """Waits until the server has loaded its data."""
        # Debian's redis-check-rdb is the same program as the server, and acts as a server under that name.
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
