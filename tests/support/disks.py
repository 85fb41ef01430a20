"""Gives a node a small disk. The caller must be in a mount namespace of its own."""
import contextlib
import pathlib
import subprocess
from collections.abc import Iterator

from support.cluster import Node


@contextlib.contextmanager
def small_disk(node: Node, size_mib: int) -> Iterator[pathlib.Path]:
    data: pathlib.Path = node.dir / "data"
    data.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "none", data], check=True)
    try:
        yield data
    finally:
        subprocess.run(["umount", "--lazy", data], check=True)
