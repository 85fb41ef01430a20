"""Chooses ports, waits for conditions, and runs and measures server processes."""
import ctypes
import itertools
import os
import pathlib
import random
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from typing import Any, Self

PATIENCE_S = int(os.environ.get("DATACAKE_PATIENCE_S", "120"))  # The limit is this high because sanitizers are slow.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("DATACAKE_")}

PORTS = itertools.count(random.randrange(10000, 32000))
RESERVATIONS: list[socket.socket] = []
LIBC = ctypes.CDLL(None)
PR_SET_PDEATHSIG = 1


def poll[Value](condition: Callable[[], Value], seconds: float, step_s: float = 0.1, max_step_s: float = 0) -> Value:
    """Returns the first true result of the condition, or its last result when the time is up.

    The pause between two polls is step_s. It grows up to max_step_s, but never beyond 4% of the time waited so far."""
    began = time.monotonic()
    while True:
        value = condition()
        waited_s = time.monotonic() - began
        if value or waited_s > seconds:
            return value
        time.sleep(max(step_s, min(0.04 * waited_s, max_step_s)))


def wait_for(what: str, condition: Callable[[], Any], seconds: float = PATIENCE_S) -> Any:
    """Returns the first true result of the condition. Raises an AssertionError when the time is up.

    A long wait polls less often, because most polls open a connection or start a process."""
    if value := poll(condition, seconds, 0.02, max_step_s=0.1):
        return value
    raise AssertionError(f"{what}: not within {seconds} s")


def reserve_port(port: int) -> bool:
    """Returns true if the port is free for TCP and UDP. Until this process exits, an abstract Unix socket with the port
    in its name then keeps concurrent tests from choosing the same port."""
    reservation = socket.socket(socket.AF_UNIX)
    with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        try:
            reservation.bind(f"\0datacake-test-port-{port}")
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
        except OSError:
            reservation.close()
            return False
    RESERVATIONS.append(reservation)
    return True


def free_port(*offsets: int) -> int:
    """Returns a new port that is free, as are the ports at the given offsets, and that stays free while its server
    restarts. The ports are below the range that the system uses for outgoing connections."""
    while True:
        port = 10000 + next(PORTS) % (22000 - max((0, *offsets)))
        if all(reserve_port(port + offset) for offset in (0, *offsets)):
            return port


def die_with_parent() -> None:
    """A child that calls this function before its program starts is killed when the thread that started it ends."""
    LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def cpu_time_s(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) returns on Linux. The times in /proc have steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)


def memory_bytes(pid: int, field: str = "VmRSS") -> int:
    """Returns a field of /proc/PID/status, such as the peak VmHWM. Returns 0 if the process has exited."""
    try:
        found = re.search(rf"{field}:\s*(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())
    except OSError:
        return 0
    return int(found[1]) * 1024 if found else 0


class Server:
    """A server is a directory and at most one process, which appends its output to the file `log` there."""

    def __init__(self, label: str, directory: pathlib.Path) -> None:
        self.label, self.dir = label, directory
        self.environment = dict(ENVIRONMENT)
        self.process: Any = None  # The member is a subprocess.Popen, or None while the server is stopped.

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def spawn(self, *words: object, **options: Any) -> None:
        """Starts the process, and does not wait for it. The options are those of subprocess.Popen."""
        self.dir.mkdir(exist_ok=True)
        command = [os.fsdecode(word) if isinstance(word, bytes) else str(word) for word in words]
        with open(self.dir / "log", "ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            env=self.environment, **options)

    def assert_running(self) -> None:
        status = self.process.poll()
        assert status is None, f"{self.label} has exited with status {status}:\n{self.log_tail()}"

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def stop(self) -> None:
        self.process.terminate()
        status = self.process.wait(PATIENCE_S)
        self.process = None
        assert status == 0, f"{self.label} has exited with status {status}"

    def log_tail(self, lines: int = 25) -> str:
        log = self.dir / "log"
        return "\n".join(log.read_text(errors="replace").splitlines()[-lines:]) if log.exists() else ""
