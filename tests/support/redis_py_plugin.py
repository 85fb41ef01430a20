"""A plugin of pytest for scripts/redis-py-suite, which records the outcomes and confines the connections of the tests.

The tests of redis-py have default addresses such as localhost:6379, and they empty the databases that they reach. They
may therefore connect only to the ports in SUITE_PORTS and to their own listeners. Other addresses appear to be closed.
"""
import errno
import json
import os
import socket
import sys
from typing import Any

LOOPBACK = (None, "", "127.0.0.1", "localhost")
LOOKUPS = ("socket.getaddrinfo", "socket.gethostbyname", "socket.gethostbyaddr")
PORTS = {int(port) for port in os.environ["SUITE_PORTS"].split()}
LISTEN = socket.socket.listen


def listen(listener: socket.socket, *backlog: int) -> None:
    LISTEN(listener, *backlog)
    if listener.family == socket.AF_INET:
        PORTS.add(listener.getsockname()[1])


def confine(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.connect":
        address = arguments[1]
        if not (isinstance(address, tuple) and address[0] in LOOPBACK and address[1] in PORTS):
            raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
    elif event in LOOKUPS and arguments[0] not in LOOPBACK:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")


def pytest_runtest_logreport(report: Any) -> None:
    """Appends a line to the file SUITE_OUTCOMES for a test that has run, and for a fixture that has not succeeded."""
    if report.when == "call" or not report.passed:
        with open(os.environ["SUITE_OUTCOMES"], "a", encoding="utf-8") as outcomes:
            print(json.dumps([report.nodeid, report.outcome]), file=outcomes)


setattr(socket.socket, "listen", listen)  # noqa: B010
sys.addaudithook(confine)
