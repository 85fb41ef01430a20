"""A private network whose links have an adjustable delay.

Each host is a network namespace with a TUN device, and a child process carries the packets between the devices. Unlike
a TCP proxy, this exposes the servers' own connections to the delay, including their congestion windows. No host can
reach the machine's network. The module needs /dev/net/tun and the programs ip and unshare."""
import collections
import contextlib
import ctypes
import fcntl
import multiprocessing
import os
import select
import struct
import subprocess
import sys
import time
from collections.abc import Iterator

from support.servers import die_with_parent

LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
MTU = 65000  # Large packets keep the carrier from limiting the throughput.
IPV4_WITHOUT_OPTIONS = 0x45
TARGET_HOST_AT = 19  # This is the offset of the last byte of the destination address in an IPv4 header.


def address_of(host: int) -> str:
    return f"10.9.0.{host}"


def become_root() -> None:
    """Restarts the script in a user namespace, unless it may already create network namespaces."""
    if os.geteuid() != 0:
        os.execvp("unshare", ["unshare", "--map-root-user", sys.executable, *sys.argv])


def check_call(status: int) -> None:
    if status != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


class Network:
    """Hosts are numbered from 1. The constructor moves its thread to the last host, and must precede other threads."""

    def __init__(self, count: int) -> None:
        self.namespaces: dict[int, int] = {}
        self.devices: dict[int, int] = {}
        for host in range(1, count + 1):
            self.add_host(host)
        processes = multiprocessing.get_context("fork")
        self.delay_s = ctypes.c_double.from_buffer(processes.RawArray("d", 1))
        processes.Process(target=self.carry, daemon=True).start()

    def add_host(self, host: int) -> None:
        check_call(LIBC.unshare(CLONE_NEWNET))
        self.namespaces[host] = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        self.devices[host] = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self.devices[host], TUNSETIFF, struct.pack("16sH22x", b"delayed", IFF_TUN | IFF_NO_PI))
        subprocess.run(["ip", "-batch", "-"], check=True, text=True,
                       input=f"link set lo up\nlink set delayed up mtu {MTU} txqueuelen 10000\n"
                             f"address add {address_of(host)}/24 dev delayed\n")

    def carry(self) -> None:
        die_with_parent()
        queue: collections.deque[tuple[float, bytes]] = collections.deque()
        while True:
            timeout_s = max(0, queue[0][0] - time.monotonic()) if queue else None
            for device in select.select(self.devices.values(), [], [], timeout_s)[0]:
                packet = os.read(device, MTU)
                if packet[0] == IPV4_WITHOUT_OPTIONS and packet[TARGET_HOST_AT] in self.devices:
                    queue.append((time.monotonic() + self.delay_s.value, packet))
            while queue and queue[0][0] <= time.monotonic():
                packet = queue.popleft()[1]
                os.write(self.devices[packet[TARGET_HOST_AT]], packet)

    def set_round_trip(self, milliseconds: float) -> None:
        self.delay_s.value = milliseconds / 2000

    @contextlib.contextmanager
    def on(self, host: int) -> Iterator[None]:
        """The sockets and processes that this thread creates in the block belong to the host."""
        check_call(LIBC.setns(self.namespaces[host], CLONE_NEWNET))
        try:
            yield
        finally:
            check_call(LIBC.setns(self.namespaces[len(self.namespaces)], CLONE_NEWNET))
