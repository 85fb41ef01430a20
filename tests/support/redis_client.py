"""A minimal Redis client for the process tests. It returns an error reply as a RuntimeError and does not raise it."""
import functools
import pathlib
import re
import socket
import ssl
from typing import Any

from support.cluster import Node
from support.servers import PATIENCE_S, wait_for


def logged_ports(node: Node) -> list[int]:
    log = (node.dir / "log").read_bytes()
    return [int(port) for port in re.findall(rb"clients of Redis are served at 127\.0\.0\.1:(\d+)", log)]


def connect(node: Node | int) -> socket.socket | None:
    """Connects to a port, or to the last Redis port that a node has logged. Returns None while that port is closed."""
    ports = [node] if isinstance(node, int) else logged_ports(node)
    try:
        return socket.create_connection(("127.0.0.1", ports[-1]), timeout=PATIENCE_S) if ports else None
    except ConnectionRefusedError:
        return None


class Client:
    """One connection to a node, a port or a Unix socket, or on an open socket. The constructor waits until the server has
    loaded its data."""

    def __init__(self, node: Node | int | pathlib.Path | socket.socket, tls: ssl.SSLContext | None = None) -> None:
        if isinstance(node, socket.socket):
            plain = node
        elif isinstance(node, pathlib.Path):
            plain = socket.socket(socket.AF_UNIX)
            plain.settimeout(PATIENCE_S)
            plain.connect(str(node))
        else:
            plain = wait_for("the Redis port", functools.partial(connect, node))
            self.port = plain.getpeername()[1]
        self.file = (tls.wrap_socket(plain, server_hostname="127.0.0.1") if tls else plain).makefile("rwb")
        wait_for("the end of loading", lambda: "loading:1" not in str(self("INFO", "persistence")))

    def send(self, *arguments: object) -> None:
        encoded = [value if isinstance(value, bytes) else str(value).encode() for value in arguments]
        self.file.write(b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%b\r\n" % (len(value), value) for value in encoded))

    def read(self) -> Any:
        line = self.file.readline()
        kind, text = line[:1], line[1:-2]
        if kind in b"*%~>":
            count = int(text) * (2 if kind == b"%" else 1)
            return None if count < 0 else [self.read() for _ in range(count)]
        if kind == b"$":
            return None if text == b"-1" else self.file.read(int(text) + 2)[:-2]
        return int(text) if kind == b":" else RuntimeError(text.decode()) if kind == b"-" else text

    def __call__(self, *arguments: object) -> Any:
        self.send(*arguments)
        self.file.flush()
        return self.read()
