"""The conformance suite of the C library, applied to a StorageBackend."""
import operator
import os
import pathlib
import re
import tempfile
import warnings
from collections.abc import Callable
from typing import Any

from . import _c, errors
from ._c import ffi, lib
from ._storage import StorageBackend
from ._storage_adapter import Adapter, check_methods, describe
from ._storage_model import Model

_FAILED_CASE = re.compile(r"(FAILED .*?) +[\d.]+ ms .*")  # The rest of such a line quotes the C source.


class _Run:
    """One run of the suite, which has at most one open backend at a time."""

    def __init__(self, open: Callable[[pathlib.Path], StorageBackend], persistent: bool, root: pathlib.Path) -> None:
        self._open, self._persistent, self._root = open, persistent, root
        self._directory: tempfile.TemporaryDirectory[str] | None = None
        self._adapter: Adapter | None = None
        self.report = root / "report"
        self.failures: dict[str, BaseException] = {}  # The keys are the descriptions of the exceptions.
        self.interrupt: BaseException | None = None

    def on_failure(self, error: BaseException) -> None:
        if isinstance(error, Exception):
            self.failures.setdefault(describe(error), error)
        else:
            self.interrupt = error

    def open(self, is_fresh: bool, storage: Any) -> int:
        if self.interrupt is not None or not (is_fresh or self._persistent):
            return int(lib.CAKE_EUNAVAILABLE)
        if is_fresh or self._directory is None:
            self.remove_directory()
            self._directory = tempfile.TemporaryDirectory(dir=self._root)
            self._case = self.report.read_bytes().count(b"\n")  # Each earlier case has written one line.
            self._model = Model(self._root / f"journal-{self._case}", self.explain)
        try:
            backend = self._open(pathlib.Path(self._directory.name))
            check_methods(backend)
            self._model.attach(backend, is_fresh)
        except Exception as error:
            self.explain(f"{'opening' if is_fresh else 'reopening'} the backend raised {describe(error)}")
            raise
        self._adapter = Adapter(self._model, self.on_failure)
        storage[0] = self._adapter.storage
        return 0

    def explain(self, mistake: str) -> None:
        """Keep the first mistake of the current case in a file, because a forked child can find it too."""
        if not (path := self._root / f"mistake-{self._case}").exists():
            path.write_text(mistake, errors="replace")

    def reword(self, number: int, line: str) -> str:
        if failed := _FAILED_CASE.fullmatch(line):
            path = self._root / f"mistake-{number}"
            mistake = path.read_text() if path.exists() else "the process that tested the backend has crashed or failed"
            return f"{failed[1]}\n         {mistake}"
        line = re.sub(r"options\.\w+ is not set", "the case applies only to backends in C", line)
        return re.sub(r"the factory returned \w+", "the backend cannot be opened", line)

    def remove_directory(self) -> None:
        if self._directory is not None:
            self._directory.cleanup()


@ffi.def_extern(error=lib.CAKE_EIO)
def on_suite_open(handle: Any, is_fresh: bool, storage: Any) -> int:
    run: _Run = ffi.from_handle(handle)
    try:
        return run.open(is_fresh, storage)
    except BaseException as error:  # noqa: BLE001  check_backend raises the exception.
        run.on_failure(error)
        return int(lib.CAKE_EIO)


@ffi.def_extern(error=-1)
def on_suite_fork(handle: Any) -> int:
    """After the fork of C, the child could wait forever for a thread that held the GIL in the parent."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # The child uses no other thread.
        return os.fork()


def check_backend(open: Callable[[pathlib.Path], StorageBackend], *, persistent: bool = True, rows: int = 10_000,
                  only: str = "") -> str:
    """Run the conformance suite on a storage backend, and return a report with one line for each case.

    The suite cannot test that ``write`` syncs its data to disk, because unsynced data survives a killed process.

    :param open: A function or class that opens the backend in the given directory. A new directory must result in an
        empty backend. The suite passes a directory again to reopen the backend, also in a forked child process that it
        kills during a write.
    :param persistent: Whether the backend keeps its rows after it is closed. Otherwise, the suite never reopens it.
    :param rows: The number of rows in the largest case.
    :param only: Run only the cases whose names contain this text. Default: all cases.
    :raises ConformanceError: A case has failed. For each such case, the message shows the first call with a wrong
        result or an exception.
    """
    if operator.index(rows) < 1:
        raise errors.InvalidError(f"rows must be at least 1, not {rows}")
    pattern = ffi.new("char[]", _c.encode(only))
    options = _c.sized("cake_storage_suite_options_t", rows=rows, only=pattern, fork_process=lib.on_suite_fork)
    with tempfile.TemporaryDirectory(prefix="datacake-suite-") as root:
        run = _Run(open, _c.flag("persistent", persistent), pathlib.Path(root))
        with run.report.open("w") as file:
            err = lib.cake_storage_suite_run_with(options, lib.on_suite_open, ffi.new_handle(run), file)
        run.remove_directory()
        lines = [run.reword(*line) for line in enumerate(run.report.read_text(errors="replace").splitlines())]
    if run.interrupt is not None:
        raise run.interrupt
    if err != 0 or run.failures:
        problems = [line for line in lines if not line.startswith(("ok", "skipped", "note"))]
        problems += [f"The backend has raised {description}" for description in run.failures]
        raise errors.ConformanceError("\n".join(["the storage backend has failed the conformance suite:", *problems])
                                      ) from next(iter(run.failures.values()), None)
    if lines[0].startswith("note"):
        raise errors.InvalidError(f"no case of the conformance suite has {only!r} in its name")
    return "\n".join(lines)
