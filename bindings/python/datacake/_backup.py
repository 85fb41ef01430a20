"""Backs up a cluster, and restores a backup as a new cluster.

A backup has the subdirectories of a data directory, and a manifest with the node's settings and the files' checksums.
"""
import concurrent.futures
import contextlib
import dataclasses
import hashlib
import json
import os
import pathlib
from collections.abc import Callable, Iterator
from typing import Any, Literal

from . import _c, errors
from ._c import ffi, lib
from ._draft import draft, is_unfinished
from ._progress import Progress, Reporter
from ._runtime import Runtime, through
from ._values import Path
from ._waiting import block

_MANIFEST = "python-backup.json"
_FORMAT = 1
_CHUNK_BYTES = 1 << 20
_PARTS = ("store", "registers", "wal", "snapshots")
_SHARDS = "shards"  # This part is loaded into the running cluster, instead of being copied.


@dataclasses.dataclass(frozen=True)
class Backup:
    """The settings of the node that made a backup. The node that opens the restored data requires the same settings.

    :param id: The node ID.
    :param cluster: The name of the cluster.
    :param storage: The storage backend.
    """

    id: int
    cluster: str
    storage: Literal["sqlite", "lmdb"]


class _Job:
    """Runs on a thread of its own, so that the caller can report progress and can be interrupted."""

    def __init__(self, progress: Progress | None) -> None:
        self.c = ffi.new("backup_job_t *")
        self._reporter = Reporter(progress)

    async def run(self, work: Callable[[], Backup]) -> Backup:
        executor = concurrent.futures.ThreadPoolExecutor(1, "datacake-backup")
        future = executor.submit(work)
        future.add_done_callback(self._reporter.finish)
        executor.shutdown(wait=False)
        try:
            await self._reporter.result()
        except BaseException as interruption:
            lib.cancellation_request(ffi.addressof(self.c, "is_canceled"))
            self._reporter.mute()
            if not isinstance(interruption, GeneratorExit):
                await self._reporter.result()  # A repetition must not find the directory locked.
            raise
        try:
            return future.result()
        except errors.Error:
            raise
        except OSError as cause:
            raise errors.StorageError(str(cause)) from cause

    def begin_step(self, message: str) -> None:
        self.check_canceled()
        self._reporter.report(message)

    def check_canceled(self) -> None:
        if self.c.is_canceled:
            raise errors.CanceledError("the backup or restore was canceled")

    def checksum(self, path: pathlib.Path, write: Callable[[bytes], object] = len) -> str:
        """Return the SHA-256 of a file, and pass the file's contents to ``write``."""
        digest = hashlib.sha256()
        with path.open("rb") as file:
            while chunk := file.read(_CHUNK_BYTES):
                self.check_canceled()
                digest.update(chunk)
                write(chunk)
        return digest.hexdigest()


def _has_data(name: str) -> bool:
    """LMDB rewrites its lock file whenever it opens a database, even the database of a backup."""
    return not name.endswith(".mdb-lock")


def _files(directory: pathlib.Path) -> list[str]:
    return sorted(f"{part}/{path.name}" for part in (*_PARTS, _SHARDS) for path in (directory / part).glob("*")
                  if _has_data(path.name))


def _target(path: Path, source: pathlib.Path) -> pathlib.Path:
    target, source = pathlib.Path(path).resolve(), source.resolve()
    if target.is_relative_to(source) or source.is_relative_to(target):
        raise errors.InvalidError(f"{target} overlaps with {source}; choose a separate directory")
    return target


def check_data_directory(data: pathlib.Path) -> None:
    """Raise an exception if a node must not open the directory."""
    if is_unfinished(data):
        raise errors.ConflictError(f"{data} contains an unfinished restore or backup; repeat that call")
    if (data / _MANIFEST).exists():
        raise errors.ConflictError(f"{data} is a backup; copy it to a data directory with datacake.restore")


async def back_up(runtime: Runtime, data: pathlib.Path, settings: Backup, path: Path,
                  progress: Progress | None) -> Backup:
    """The parts have the same order as in a single call of cake_backup, which keeps their references intact."""
    target, job = _target(path, data), _Job(progress)
    job.c.gate, job.c.log = runtime.gate, runtime.log

    def work() -> Backup:
        with draft(target):
            for name, part in (("registers", lib.CAKE_BACKUP_REGISTERS), ("Raft groups", lib.CAKE_BACKUP_GROUPS),
                               ("documents", lib.CAKE_BACKUP_STORE)):
                job.begin_step(f"copying the {name}")
                job.c.uses_lmdb = settings.storage == "lmdb"
                _c.check(lib.backup_run(job.c, runtime.node[0], bytes(target), part), _c.text(job.c.outcome.message))
            job.begin_step("computing the checksums")
            checksums = {name: job.checksum(target / name) for name in _files(target)}
            manifest = {"format": _FORMAT, "node": dataclasses.asdict(settings), "sha256": checksums}
            (target / _MANIFEST).write_text(json.dumps(manifest, indent=2) + "\n")
        return settings

    runtime.check_may_wait()
    return await job.run(work)


def _damaged(backup: pathlib.Path, cause: str) -> errors.StorageError:
    return errors.StorageError(f"the backup {backup} is damaged, because {cause}; use another backup")


def _read_manifest(backup: pathlib.Path) -> tuple[Backup, dict[str, str]]:
    if is_unfinished(backup) or not (backup / _MANIFEST).is_file():
        raise errors.NotFoundError(f"{backup} is not a finished backup of Node.backup")
    try:
        manifest = json.loads((backup / _MANIFEST).read_bytes())
        if manifest["format"] > _FORMAT:
            raise errors.VersionError(f"a later version of Datacake has made the backup {backup}")
        settings = Backup(**manifest["node"])
        checksums = {name: checksum for name, checksum in dict(manifest["sha256"]).items() if _has_data(str(name))}
    except (ValueError, TypeError, KeyError):
        raise _damaged(backup, f"{_MANIFEST} is invalid") from None
    if settings.storage not in ("sqlite", "lmdb"):
        raise _damaged(backup, f"{_MANIFEST} names an unknown storage backend")
    if missing := checksums.keys() - set(_files(backup)):
        raise _damaged(backup, f"{min(missing, key=str)} is missing")
    return settings, checksums


@contextlib.contextmanager
def _opened(path: pathlib.Path, backend: str) -> Iterator[Any]:
    gate, storage = ffi.new("gate_t *", {"process": os.getpid()}), ffi.new("cake_storage_t **")
    try:
        _c.check(through(gate, f"{backend}_open", bytes(path), ffi.NULL, storage), about=str(path))
        yield storage[0]
    finally:
        lib.cake_storage_free(storage[0])


def _backend(path: pathlib.Path, storage: str) -> str:
    if path.name in _PARTS[:2]:
        return storage
    return "segments" if lib.cake_segments_exist(bytes(path)) else "sqlite"


def _create_cluster(data: pathlib.Path, storage: str) -> None:
    with contextlib.ExitStack() as stack:
        parts = {part: stack.enter_context(_opened(data / part, _backend(data / part, storage)))
                 for part in _PARTS if (data / part).exists()}
        outcome = _c.sized("cake_cluster_outcome_t")
        _c.check(lib.cake_restore(_c.sized("cake_restore_options_t", **parts), outcome), _c.text(outcome.message))


def _verify_shards(backup: pathlib.Path, checksums: dict[str, str], job: _Job) -> bool:
    """Return whether the backup has sharded keyspaces."""
    names = [name for name in _files(backup) if name in checksums and name.startswith(_SHARDS)]
    for name in names:
        job.begin_step(f"checking {name}")
        if job.checksum(backup / name) != checksums[name]:
            raise _damaged(backup, f"{name} does not match its checksum")
    return bool(names)


async def load_shards(runtime: Runtime, backup: Path, progress: Progress | None) -> None:
    source, job = pathlib.Path(backup).absolute(), _Job(progress)

    def work() -> Backup:
        settings, checksums = _read_manifest(source)
        if _verify_shards(source, checksums, job):
            job.begin_step("loading the sharded keyspaces")
            outcome = _c.sized("cake_cluster_outcome_t")
            with _opened(source / _SHARDS, settings.storage) as shards:
                _c.check(through(runtime.gate, "restore_shards", runtime.node[0], shards, outcome),
                         _c.text(outcome.message))
        return settings

    runtime.check_may_wait()
    await job.run(work)


async def restore_copy(backup: Path, data: Path, progress: Progress | None) -> Backup:
    source = pathlib.Path(backup).absolute()
    target, job = _target(data, source), _Job(progress)

    def work() -> Backup:
        settings, checksums = _read_manifest(source)
        _verify_shards(source, checksums, job)
        with draft(target):
            for name in filter(checksums.__contains__, _files(source)):
                if name.startswith(_SHARDS):
                    continue
                job.begin_step(f"copying {name}")
                (target / name).parent.mkdir(mode=0o700, exist_ok=True)
                (target / name).touch(mode=0o600)
                with (target / name).open("wb") as copy:
                    if job.checksum(source / name, copy.write) != checksums[name]:
                        raise _damaged(source, f"{name} does not match its checksum")
            job.begin_step("creating the new cluster")
            _create_cluster(target, settings.storage)
            job.check_canceled()
        return settings

    return await job.run(work)


def restore(backup: Path, data: Path, *, progress: Progress | None = None) -> Backup:
    """Turn a backup of :meth:`Node.backup` into the data directory of a new cluster with one node.

    Start a :class:`Node` on ``data`` with the settings that this function returns. Empty nodes can then join it. The
    new cluster has its own UUID, and exchanges no data with the original cluster. The backup is not changed.

    Sharded keyspaces reject all requests until :meth:`Node.restore_shards` has loaded them.

    After an exception or a crash, repeat the call. A node refuses to start from an unfinished restore.

    :param data: The new data directory, which must be empty or not exist. Its parent must exist.
    :param progress: A function that is called with a description of each step.
    :raises NotFoundError: ``backup`` is not a finished backup.
    :raises StorageError: The backup is damaged, or the disk is full or has failed.
    :raises ConflictError: ``data`` is not empty.
    """
    return block(restore_copy(backup, data, progress))
