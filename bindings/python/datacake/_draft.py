"""Fills the target directory of a backup or a restore, so that an interruption never leaves usable partial data.

The directory has a marker file until it is complete. It is filled in place, because it may be a mount point.
"""
import contextlib
import fcntl
import os
import pathlib
import shutil
from collections.abc import Iterator

from . import errors

_MARKER = "datacake-unfinished"


def is_unfinished(directory: pathlib.Path) -> bool:
    return (directory / _MARKER).exists()


def _contents(directory: pathlib.Path) -> list[pathlib.Path]:
    return [path for path in directory.iterdir() if path.name not in (_MARKER, "lost+found")]


def _clear(directory: pathlib.Path) -> None:
    for path in _contents(directory):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()


def _sync(*paths: pathlib.Path) -> None:
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


@contextlib.contextmanager
def _locked(directory: pathlib.Path) -> Iterator[None]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise errors.BusyError(f"another backup or restore is writing to {directory}") from None
        yield
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def draft(directory: pathlib.Path) -> Iterator[None]:
    """Provide the empty directory to the block. If the block raises an exception, remove what it has written."""
    is_new = not directory.exists()
    if not directory.parent.is_dir():
        raise errors.NotFoundError(f"cannot create {directory}, because {directory.parent} is not a directory")
    if not is_new and not directory.is_dir():
        raise errors.ConflictError(f"{directory} is a file; choose a new or empty directory")
    directory.mkdir(mode=0o700, exist_ok=True)
    with _locked(directory):
        if _contents(directory) and not is_unfinished(directory):
            raise errors.ConflictError(f"{directory} is not empty; choose a new or empty directory")
        try:
            (directory / _MARKER).touch()
            _sync(directory, directory.parent)
            _clear(directory)
            yield
            for path in _contents(directory):
                _sync(path, *path.rglob("*"))
            _sync(directory)
        except BaseException:
            with contextlib.suppress(OSError):
                _clear(directory)
                _sync(directory)
                (directory / _MARKER).unlink(missing_ok=True)
                if is_new:
                    directory.rmdir()
            raise
        (directory / _MARKER).unlink()
        _sync(directory)
