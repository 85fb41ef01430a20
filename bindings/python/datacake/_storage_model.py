"""Explains a failed case of the conformance suite in terms of the methods of a StorageBackend.

The suite tests the C interface, whose functions a Python backend never sees. A Model therefore stands between the
adapter and the backend, keeps the rows that the backend must have, and describes each call with another result. The
suite alone decides whether a case has failed.
"""
import bisect
import contextlib
import os
import pathlib
import pickle
from collections.abc import Callable, Generator, Iterable, Sequence

from ._storage import Row, StorageBackend
from ._storage_adapter import describe

_SHOWN_BYTES = 40


def _show(value: object, other: object = None) -> str:
    """A row shows its key, its value, and the fields that differ from the other row."""
    if isinstance(value, Row):
        is_same_key = isinstance(other, Row) and other.key == value.key
        names = [name for name in Row.__slots__ if name in ("key", "value")
                 or (is_same_key and getattr(other, name) != getattr(value, name))]
        return f"Row({', '.join(f'{name}={_show(getattr(value, name))}' for name in names)})"
    if isinstance(value, bytes) and len(value) > _SHOWN_BYTES:
        return f"{value[:_SHOWN_BYTES]!r}... ({len(value)} bytes)"
    if isinstance(value, list):
        return f"[{', '.join(map(_show, value[:2]))}{f', ... ({len(value)} items)' if len(value) > 2 else ''}]"
    return f"{value!r:.300}"


class Model(StorageBackend):
    """The model of one directory. A forked child records its writes in the file `journal`, which the parent reads."""

    def __init__(self, journal: pathlib.Path, report: Callable[[str], None]) -> None:
        self._journal, self._report, self._parent = journal, report, os.getpid()
        self._rows: dict[str, dict[bytes, Row]] = {}
        self._sorted: dict[str, list[Row]] = {}
        self._event = ""  # Each description begins with the last event that may have lost rows.

    def attach(self, backend: StorageBackend, is_fresh: bool) -> None:
        self._backend, self._event = backend, "" if is_fresh else "after the backend was closed and opened again, "
        if not self._journal.exists():
            return
        self._event, unfinished = "after a process was killed while it was writing, ", None
        with self._journal.open("rb") as file, contextlib.suppress(EOFError, pickle.UnpicklingError):
            while True:
                if (entry := pickle.load(file)) is None and unfinished is not None:
                    self._apply(*unfinished)
                unfinished = entry
        self._journal.unlink()
        # The first row of each write is the adapter's marker, so that row shows whether the last write was stored.
        if unfinished is not None and backend.fetch((marker := unfinished[0][0]).keyspace, marker.id) == marker:
            self._apply(*unfinished)

    def write(self, rows: Sequence[Row], erased: Sequence[tuple[str, bytes]]) -> None:
        arguments = list(rows), list(erased)
        self._record(arguments)
        with self._call("write", *arguments):
            self._backend.write(rows, erased)
        self._record(None)
        self._apply(*arguments)

    def fetch(self, keyspace: str, id: bytes) -> Row | None:
        with self._call("fetch", keyspace, id) as compare:
            compare(row := self._backend.fetch(keyspace, id), self._rows.get(keyspace, {}).get(id))
        return row

    def scan(self, keyspace: str, start: bytes, limit: int) -> Generator[Row]:
        if keyspace not in self._sorted:
            self._sorted[keyspace] = sorted(self._rows.get(keyspace, {}).values(), key=lambda row: row.key)
        first = bisect.bisect_left(self._sorted[keyspace], start, key=lambda row: row.key)
        expected, count = self._sorted[keyspace], 0
        with self._call("scan", keyspace, start, limit) as compare:
            rows = iter(self._backend.scan(keyspace, start, limit))
            try:
                for count, row in enumerate(rows, 1):
                    at = first + count - 1
                    compare(row, expected[at] if at < len(expected) else ..., f" as row {count}")
                    yield row
            finally:
                if hasattr(rows, "close"):
                    rows.close()
            if count == 0 and first < len(expected):  # The adapter tolerates a short result unless it is empty.
                compare([], expected[first:first + limit])

    def keyspaces(self) -> Iterable[str]:
        with self._call("keyspaces") as compare:
            names = list(self._backend.keyspaces())
            for name in self._rows:
                if name and self._rows[name] and name not in names:
                    compare(names, name, expectation="the result to include ")
            for name in set(names) - {"", *self._rows}:
                compare(names, name, expectation="the result not to include ")
        return names

    def close(self) -> None:
        with self._call("close"):
            self._backend.close()

    @contextlib.contextmanager
    def _call(self, method: str, *arguments: object) -> Generator[Callable[..., None]]:
        def report(outcome: str) -> None:
            self._report(f"{self._event}{method}({', '.join(map(_show, arguments))}) {outcome}")

        def compare(result: object, expected: object, place: str = "", expectation: str = "") -> None:
            if result != expected:
                wanted = "no further row" if expected is ... else _show(expected, result)
                report(f"returned {_show(result, expected)}{place}, but the suite expected {expectation}{wanted}")

        try:
            yield compare
        except Exception as error:
            report(f"raised {describe(error)}")
            raise

    def _record(self, entry: object) -> None:
        """Record the arguments of a write, or None when that write has returned."""
        if os.getpid() != self._parent:
            with self._journal.open("ab") as file:
                pickle.dump(entry, file)

    def _apply(self, rows: list[Row], erased: list[tuple[str, bytes]]) -> None:
        self._sorted.clear()
        for row in rows:
            self._rows.setdefault(row.keyspace, {})[row.id] = row
        for keyspace, id in erased:
            self._rows.get(keyspace, {}).pop(id, None)
