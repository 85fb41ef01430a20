"""Backs up a cluster, and restores a backup as a new cluster, with the functions of datacake/instance.h."""
import dataclasses
import logging
import pathlib
from collections.abc import Callable
from typing import Any, Literal

from . import _c, errors
from ._c import ffi, lib
from ._job import Job
from ._progress import Progress
from ._runtime import Runtime, through
from ._values import Path
from ._waiting import block

_log = logging.getLogger("datacake")


@dataclasses.dataclass(frozen=True)
class Backup:
    """The settings of the node that made a backup. The node that opens the restored data requires the same settings.

    :param id: The node ID.
    :param cluster: The name of the cluster.
    :param storage: The storage backend. An empty :class:`StorageBackend` can take the place of ``"sqlite"``.
    """

    id: int
    cluster: str
    storage: Literal["sqlite", "lmdb"]


async def _run(job: Job, backup: Path, call: Callable[[Any, Any], int]) -> Backup:
    """Pass a cake_instance_job_t and an outcome to ``call``."""
    path = path_of(backup)

    def work() -> Backup:
        c = _c.sized("cake_instance_job_t", backup=path, on_progress=lib.on_backup_progress,
                     is_canceled=lib.is_backup_canceled, arg=job.state)
        outcome = _c.sized("cake_cluster_outcome_t")
        job.check(call(c, outcome), _c.text(outcome.message))
        for warning in _c.text(c.warnings).splitlines():
            _log.warning("the backup is partial: %s", warning)
        return Backup(c.node_id, _c.text(c.cluster_id), "lmdb" if _c.text(c.storage) == "lmdb" else "sqlite")

    return await job.run(work)


def path_of(path: Path) -> Any:
    """Return the absolute path as a C string."""
    data = bytes(pathlib.Path(path).absolute())
    if b"\0" in data:
        raise ValueError("a path must not contain a zero byte")
    return ffi.new("char[]", data)


async def _run_on_node(runtime: Runtime, function: str, backup: Path, progress: Progress | None) -> Backup:
    runtime.check_may_wait()
    return await _run(Job(progress, runtime.gate), backup,
                      lambda *arguments: through(runtime.gate, function, runtime.instance[0], *arguments))


async def back_up(runtime: Runtime, backup: Path, progress: Progress | None) -> Backup:
    try:
        return await _run_on_node(runtime, "instance_backup", backup, progress)
    except errors.StorageError as error:
        raise runtime.explain(error)


async def load_shards(runtime: Runtime, backup: Path, progress: Progress | None) -> None:
    await _run_on_node(runtime, "instance_restore_shards", backup, progress)


async def restore_copy(backup: Path, data: Path, progress: Progress | None) -> Backup:
    target = path_of(data)
    return await _run(Job(progress), backup, lambda *arguments: lib.cake_instance_restore(target, *arguments))


def restore(backup: Path, data: Path, *, progress: Progress | None = None) -> Backup:
    """Turn a backup of Python, C or the server into the data directory of a new cluster with one node.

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
