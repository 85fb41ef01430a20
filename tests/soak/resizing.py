"""Lets the cluster of a soak test grow and shrink."""
import argparse
import subprocess

from nodes import Node
from soak import Soak

MIN_NODES = 3


class Resizing(Soak):
    """The list `nodes` has the current members. A spare node has no process and no data. Node 1 never leaves."""

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        self.nodes, self.spares = self.nodes[:MIN_NODES], self.nodes[MIN_NODES:]
        self.is_growing = True
        self.draining: Node | None = None
        self.drain: subprocess.Popen[bytes] | None = None
        self.command_flags: list[str] = []

    def command(self, *words: str) -> list[str]:
        """Returns the command line that runs a command against node 1."""
        return [self.programs[0], *words, f"--http=http://{self.nodes[0].address}:8001", *self.command_flags]

    def count_fault(self, name: str) -> None:
        self.faults[name] = self.faults.get(name, 0) + 1

    def resize(self) -> Node:
        """The cluster grows to its full size, shrinks to three nodes, and grows again."""
        self.is_growing = len(self.nodes) == MIN_NODES or (self.is_growing and bool(self.spares))
        if self.is_growing:
            node = self.spares.pop(0)
            self.nodes = [*self.nodes, node]
            self.start(node)
        else:
            node = self.draining = self.random.choice(self.nodes[1:])
        self.count_fault("join" if self.is_growing else "drain")
        self.say(f"node {node.id} {'joins' if self.is_growing else 'drains'}")
        return node

    def tend_drain(self, node: Node) -> None:
        """A fault can interrupt the command, which is then repeated."""
        if self.drain is None:
            with open(self.dir / "drains", "ab") as log:
                self.drain = subprocess.Popen(self.command("forget", str(node.id), "--drain"), stdout=log, stderr=log)
        elif self.drain.poll() == 0:
            self.say(f"node {node.id} has drained")
            node.lose_disk()
            node.blocked = set()
            self.nodes = [other for other in self.nodes if other is not node]
            self.spares.append(node)
            self.drain = self.draining = None
        elif self.drain.returncode is not None and self.random.random() < 0.03:
            self.drain = None

    def start(self, node: Node) -> None:
        if node in self.nodes:
            super().start(node)

    def tend(self) -> None:
        super().tend()
        if self.draining:
            self.tend_drain(self.draining)

    def close(self) -> None:
        if self.drain:
            self.drain.kill()
            self.drain.wait()
        super().close()
