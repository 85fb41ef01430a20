"""The asyncio form of restore."""
from .._backup import Backup, restore_copy
from .._progress import Progress
from .._values import Path


async def restore(backup: Path, data: Path, *, progress: Progress | None = None) -> Backup:
    """Turn a backup of Python, C or the server into the data directory of a new cluster with one node.

    Start a :class:`Node` on ``data`` with the settings that this function returns. Empty nodes can then join it. The
    new cluster has its own UUID, and exchanges no data with the original cluster. The backup is not changed.

    After an exception or a crash, repeat the call. A node refuses to start from an unfinished restore.

    :param data: The new data directory, which must be empty or not exist. Its parent must exist.
    :param progress: A function that is called with a description of each step.
    :raises NotFoundError: ``backup`` is not a finished backup.
    :raises StorageError: The backup is damaged, or the disk is full or has failed.
    :raises ConflictError: ``data`` is not empty.
    """
    return await restore_copy(backup, data, progress)
