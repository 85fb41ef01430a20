#!/usr/bin/env python3
"""Writes and checks the samples, which are data directories and backups that the released versions have written.

Usage: scripts/check-upgrade write-samples|samples RELEASE BUILD WORK

samples/RELEASE.tar.xz has a folder for each sample and backend. That folder has the data directory of a node, its
backup, and the file `expected` with everything that the release has read from that node. Today's version must read the
same from the directory and from the restored backup.

For a new release, add a sample of each new format to SAMPLES, and run the step `write-samples`. The archive of an
earlier release never needs a change, as long as each function `read` keeps the form of its result."""
import ast
import functools
import lzma
import pathlib
import shutil
import struct
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable
from typing import Any, NamedTuple, Self

from upgrade_test import DATACAKE, ENVIRONMENT, Cluster, Node, command, fill, main, read_all, wait_for  # isort: skip
import consistent_test as consistent
import data_types_test as types
import formats_test as formats
import shards_test as shards
from support.cluster import Limit, run_program, wait_for_all
from support.redis_client import Client
from support.rescue import succeed
from support.servers import free_port

ARCHIVES = pathlib.Path(__file__).resolve().with_name("samples")

# The clocks of the nodes start at these Unix times, so the result does not depend on the current date. The check runs
# before the first TTL or lease of a sample expires, which is after an hour.
WRITTEN_S = 1_735_689_600
CHECKED_S = WRITTEN_S + 1800

Content = dict[Any, Any]


def write_documents(node: Node) -> None:
    fill(node, "sample", 80)
    for key in b"\0\xfe binary", b"long " * 102, b"f81d4fae-7dec-11d0-a765-00a0c91e6bf6":
        assert node.put("keys", key, key[::-1]).status == 200


def write_types(node: Node) -> None:
    types.choose_acceptors(node.cluster)
    types.write_everything(node, "first")
    node.stop()
    types.write_everything(node.start(), "second")


def write_users(node: Node) -> None:
    result = run_program(node.program, "user", node.dir / "users", "shop", "read", "write", "prefix=a%20")
    (node.dir / "password").write_bytes(result.out.strip())


def read_users(node: Node) -> Content:
    client = Client(node)
    commands = [("AUTH", "shop", "guess"), ("AUTH", "shop", (node.dir / "password").read_text()),
                ("SET", "a key", "value"), ("SET", "another", "value")]
    replies = [str(client(*words)).split()[0] for words in commands]
    assert replies == ["WRONGPASS", "b'OK'", "b'OK'", "NOPERM"], replies
    return {}


def read_database(node: Node, number: int) -> Content:
    client = types.database(node, number)
    return {(number, key): types.read_key(client, key) for key in types.checked(client("KEYS", "*"))}


def read_shards(node: Node) -> Content:
    shards.check_data(node)
    return read_all(node) | read_database(node, 0) | read_database(node, 1)


def write_losses(node: Node, plan_format: int) -> None:
    """A second node loses its shards of a keyspace and of a database, and is then removed."""
    second = formats.add_node(node.cluster, node.program, *node.flags)
    wait_for_all([node, second])
    node.cluster.wait_whole()
    formats.write_keyspaces(node, plan_format, 1)
    formats.lose_a_database_shard(node, second)
    succeed(node, "recover", "--confirm")
    succeed(node, "forget", str(second.id), "--drain", "--confirm")
    second.kill()
    node.cluster.nodes.remove(second)
    assert "lmdb" in node.flags or formats.get_plan_format(node) == plan_format


def read_settings(node: Node) -> Content:
    wait_for("the settings", lambda: formats.read_settings(node) == formats.SETTINGS)
    return read_database(node, 1)


def write_instance(node: Node) -> None:
    formats.run_instance(node, node.program, ["401"])


def read_instance(node: Node) -> Content:
    return {"marks": formats.read_marks(node), "settings": formats.read_settings(node)}


class PasswordNode(Node):
    """This node runs `datacake redis`, because `datacake serve` has no password."""

    def start(self, wait: bool = True, limit: Limit = None) -> Self:
        self.spawn(self.program, "redis", "--dir", self.dir, "--port", free_port(), "--requirepass", "previous",
                   "--listen", f"127.0.0.1:{self.listen}", "--http", f"127.0.0.1:{self.http}", *self.flags)
        wait_for_all([self])
        return self


def write_password(node: Node) -> None:
    """The node is left in the middle of a rotation, in which both passwords are valid."""
    for name in "previous", "current":
        (node.dir / name).write_text(name)
    formats.run(node, "config", "set", "requirepass", "--password-file", node.dir / "current",
                "--http-user", "default", "--http-password", node.dir / "previous")
    client = Client(node)
    assert client("AUTH", "current") == client("SET", "key", "value") == b"OK"


def read_password(node: Node) -> Content:
    client = Client(node)
    assert "WRONGPASS" in str(client("AUTH", "guess"))
    assert client("AUTH", "previous") == client("AUTH", "current") == b"OK"
    return {"key": client("GET", "key")}


class Sample(NamedTuple):
    name: str
    since: str  # This release was the first that could write the sample.
    flags: tuple[str, ...]  # The text {dir} stands for the node's folder.
    write: Callable[[Node], object]
    read: Callable[[Node], Content]
    has_backup: bool = True
    is_killed: bool = False  # The files of a killed node need much more room in the archive.
    writes_offline: bool = False  # The function `write` needs no server, and the sample has the files that it leaves.
    findings: tuple[str, ...] = ()  # `datacake doctor` must report these findings for the data directory.
    node_class: type[Node] = Node


def losses(plan_format: int) -> Sample:
    return Sample(f"plan-{plan_format}", "0.5.0", (*formats.FRAGILE_DATABASE, "--data-center", "east"),
                  functools.partial(write_losses, plan_format=plan_format),
                  lambda node: read_all(node) | read_database(node, 0),
                  findings=("shard_data_lost", "database_loss_confirmed"))


SAMPLES = [
    Sample("documents", "0.1.0", ("--lanes", "2"), write_documents, read_all, is_killed=True),
    Sample("types", "0.2.0", types.REDIS, write_types, lambda node: types.read_everything(node, ["first", "second"])),
    Sample("users", "0.2.0", (*types.REDIS, "--users", "{dir}/users"), write_users, read_users, has_backup=False,
           writes_offline=True),
    Sample("consistent", "0.3.0", consistent.CONSISTENT, consistent.write_snapshot_and_log,
           lambda node: consistent.read_everything(node, ["snapshot", "log"])),
    Sample("shards", "0.4.0", shards.FLAGS, lambda node: shards.write_data(node, 1), read_shards, is_killed=True),
    losses(2),
    losses(3),
    Sample("settings", "0.5.0", formats.SETTINGS_FLAGS, formats.write_settings, read_settings),
    Sample("password", "0.5.0", (), write_password, read_password, has_backup=False, node_class=PasswordNode),
    Sample("shrunk", "0.5.0", (), lambda node: formats.shrink_files([node]), read_all, has_backup=False),
    Sample("instance", "0.5.0", (), write_instance, read_instance, has_backup=False, writes_offline=True),
]


def is_at_least(release: str, other: str) -> bool:
    return [*map(int, release.split("."))] >= [*map(int, other.split("."))]


def new_node(cluster: Cluster, sample: Sample, storage: str, folder: pathlib.Path) -> Node:
    cluster.id = "sample"
    node = sample.node_class(cluster, 1, "--storage", storage, *(flag.format(dir=folder) for flag in sample.flags))
    node.dir = folder
    folder.mkdir(exist_ok=True)
    cluster.nodes = [node]
    return node


def read_directory(sample: Sample, node: Node) -> Content:
    if sample.findings:
        formats.wait_for_findings([node], *sample.findings)
    return sample.read(node)


def write_sample(release: str, sample: Sample, storage: str, stored: pathlib.Path, cluster: Cluster) -> None:
    node = new_node(cluster, sample, storage, cluster.dir / "sample")
    if sample.writes_offline:
        sample.write(node)
        shutil.copytree(node.dir, cluster.dir / "unopened")
    node.start(wait=False)
    if "manual" in sample.flags:
        succeed(node, "acceptors", "--set", "1")
    wait_for_all([node])
    if not sample.writes_offline:
        sample.write(node)
    expected = read_directory(sample, node)
    if sample.has_backup:
        source = f"--http=127.0.0.1:{node.http}" if is_at_least(release, "0.3.0") else f"--data-dir={node.dir}/data"
        command(DATACAKE, "backup", source, str(node.dir / "backup"))
    (node.kill if sample.is_killed else node.stop)()
    # The log has local paths, and a node recreates the other files.
    shutil.copytree(cluster.dir / "unopened" if sample.writes_offline else node.dir, stored,
                    ignore=shutil.ignore_patterns("log", "reserve-*", "*-shm", "*-lock"))
    (stored / "expected").write_text(repr(expected))
    # A node does not vote with a copy of its files. It cannot recognize a copy if the file `place` has neither a time
    # of birth nor an inode, which are the last two of its three numbers (src/datadir/place.c).
    for place in stored.rglob("place"):
        place.write_text(f"{place.read_text().split()[0]}\n{0:020}\n{0:020}\n")


def check_sample(sample: Sample, storage: str, stored: pathlib.Path, cluster: Cluster) -> None:
    node = new_node(cluster, sample, storage, stored.rename(cluster.dir / "sample"))
    expected = ast.literal_eval((node.dir / "expected").read_text())
    backup = node.dir / "backup"
    wait_for_all([node.start(wait=False)])
    types.assert_same(read_directory(sample, node), expected, "the data directory")
    if not sample.has_backup:
        return
    node.kill()
    node = new_node(cluster, sample, storage, cluster.dir / "restored")
    command(DATACAKE, "restore", "--new-cluster", f"--data-dir={node.dir}/data", str(backup))
    wait_for_all([node.start(wait=False)])
    if (backup / "shards").exists():
        succeed(node, "restore", "--shards", str(backup))
    types.assert_same(sample.read(node), expected, "the restored backup")


def set_clocks(work: pathlib.Path, time_s: int) -> None:
    """Sets the wall clock of every program that the tests start from now on."""
    library = work / "skew.so"
    command("cc", "-shared", "-fPIC", "-o", str(library), str(ARCHIVES.parents[1] / "soak/skew.c"))
    (work / "skew").write_bytes(struct.pack("q", round((time_s - time.time()) * 1000)))
    ENVIRONMENT.update(LD_PRELOAD=str(library), DATACAKE_SKEW=str(work / "skew"))


def without_owner_and_time(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid, member.gid, member.uname, member.gname, member.mtime = 0, 0, "", "", WRITTEN_S
    return member


def run_step(step: str, release: str, work: pathlib.Path) -> int:
    archive, folders = ARCHIVES / f"{release}.tar.xz", work / release
    cases = {f"{sample.name}-{storage}": (sample, storage) for sample in SAMPLES if is_at_least(release, sample.since)
             for storage in ("sqlite", "lmdb")}
    set_clocks(work, WRITTEN_S if step == "write" else CHECKED_S)
    if step == "check":
        shutil.unpack_archive(archive, work)
        assert {folder.name for folder in folders.iterdir()} == cases.keys(), f"{archive} has other samples"
    status = main({f"test_{name}": functools.partial(write_sample, release, *case, folders / name) if step == "write"
                   else functools.partial(check_sample, *case, folders / name) for name, case in cases.items()})
    if step == "write" and status == 0:
        with lzma.open(archive, "wb", preset=9) as compressed, tarfile.open(fileobj=compressed, mode="w") as file:
            file.add(folders, release, filter=without_owner_and_time)
    return int(status)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="datacake-samples-") as directory:
        sys.exit(run_step(sys.argv.pop(2), sys.argv.pop(2), pathlib.Path(directory)))
