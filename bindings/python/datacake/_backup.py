"""Backs up a cluster, and restores a backup as a new cluster, with the functions of datacake/instance.h."""
import concurrent.futures
import dataclasses
import logging
import pathlib
from collections.abc import Callable
from typing import Any, Literal

from . import _c
from ._c import ffi, lib
from ._progress import Progress, Reporter
from ._runtime import Runtime, through
from ._values import Path
from ._waiting import block

_log = logging.getLogger("datacake")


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

    def __init__(self, backup: Path, progress: Progress | None, gate: Any = ffi.NULL) -> None:
        self._reporter, self._backup = Reporter(progress), path_of(backup)
        self._state = ffi.new("backup_job_t *", {"gate": gate})

    async def run(self, call: Callable[[Any, Any], int]) -> Backup:
        """Pass a cake_instance_job_t and an outcome to ``call``."""
        executor = concurrent.futures.ThreadPoolExecutor(1, "datacake-backup")
        future = executor.submit(self._work, call)
        future.add_done_callback(self._reporter.finish)
        executor.shutdown(wait=False)
        try:
            await self._reporter.result()
        except BaseException as interruption:
            lib.cancellation_request(ffi.addressof(self._state, "is_canceled"))
            self._reporter.mute()
            if not isinstance(interruption, GeneratorExit):
                await self._reporter.result()  # A repetition must not find the directory locked.
            raise
        return future.result()

    def begin_step(self, message: str) -> None:
        self._reporter.report(message)

    def _work(self, call: Callable[[Any, Any], int]) -> Backup:
        self._state.handle = handle = ffi.new_handle(self)
        job = _c.sized("cake_instance_job_t", backup=self._backup, on_progress=lib.on_backup_progress,
                       is_canceled=lib.is_backup_canceled, arg=self._state)
        outcome = _c.sized("cake_cluster_outcome_t")
        err = call(job, outcome)
        del handle  # The callbacks have needed it until now.
        is_closed = err == lib.CAKE_ECANCELED and not self._state.is_canceled
        _c.check(lib.CAKE_ECLOSED if is_closed else err, _c.text(outcome.message))
        for warning in _c.text(job.warnings).splitlines():
            _log.warning("the backup is partial: %s", warning)
        return Backup(job.node_id, _c.text(job.cluster_id), "lmdb" if _c.text(job.storage) == "lmdb" else "sqlite")


@ffi.def_extern()  # type: ignore[misc]
def on_backup_progress(message: Any, state: Any) -> None:
    ffi.from_handle(ffi.cast("backup_job_t *", state).handle).begin_step(_c.text(message))


def path_of(path: Path) -> Any:
    """Return the absolute path as a C string."""
    data = bytes(pathlib.Path(path).absolute())
    if b"\0" in data:
        raise ValueError("a path must not contain a zero byte")
    return ffi.new("char[]", data)


async def _run_on_node(runtime: Runtime, function: str, backup: Path, progress: Progress | None) -> Backup:
    job = _Job(backup, progress, runtime.gate)
    runtime.check_may_wait()
    return await job.run(lambda *arguments: through(runtime.gate, function, runtime.instance[0], *arguments))


async def back_up(runtime: Runtime, backup: Path, progress: Progress | None) -> Backup:
    return await _run_on_node(runtime, "instance_backup", backup, progress)


async def load_shards(runtime: Runtime, backup: Path, progress: Progress | None) -> None:
    await _run_on_node(runtime, "instance_restore_shards", backup, progress)


async def restore_copy(backup: Path, data: Path, progress: Progress | None) -> Backup:
    target = path_of(data)
    return await _Job(backup, progress).run(lambda *arguments: lib.cake_instance_restore(target, *arguments))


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
