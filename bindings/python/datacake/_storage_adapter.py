"""The adapter that implements datacake/storage.h on top of a StorageBackend.

The table of functions has no flags. The library therefore enters Python only on the threads of worker lanes, and on the
thread that opens the node, but never on the event loop thread. Python waits for those threads only without the GIL, and
_runtime.py closes all nodes before the interpreter is finalized.

A meta record is a row of the keyspace _METAS. Each batch begins with the meta record _MARKER, whose value is random.
The marker shows whether a write that has raised an exception was stored nevertheless, for example because only the
reply of a database was lost. The store has rolled such a batch back in memory, so later batches must not build on it.
After a restart, the store loads the batch like any other.
"""
import contextlib
import errno
import hashlib
import inspect
import os
import struct
import threading
import traceback
from collections.abc import Callable, Generator
from typing import Any

from . import _c, errors
from ._c import ffi, lib
from ._storage import Row, StorageBackend

_METAS = ""
_MARKER = b"\xffbatch"
_STAMP = struct.Struct(">QQQ")  # A stamp consists of the timestamp, and the actor and the number of the dot.
_FIRST_PAGE_ROWS, _PAGE_ROWS_MAX = 16, 1024


def describe(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(type(error), error)).strip()


def _code_of(error: BaseException) -> int:
    if isinstance(error, MemoryError):
        return int(lib.CAKE_ENOMEM)
    is_full = isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)
    return int(lib.CAKE_ENOSPC if is_full else lib.CAKE_EIO)


def _name(keyspace: Any) -> str:
    return _c.decode(_c.copied(keyspace))


def _meta_id(name: bytes) -> bytes:
    return hashlib.blake2s(name, digest_size=16).digest()


def _meta_row(name: bytes, value: bytes) -> Row:
    return Row(_METAS, _meta_id(name), name, value, bytes(_STAMP.size))


def _checked(row: Row, method: str) -> Row:
    if not isinstance(row, Row):
        raise TypeError(f"{method} must return datacake.Row objects, not {type(row).__name__}")
    parts = row.id, row.key, row.stamp, b"" if row.value is None else row.value
    if not all(isinstance(part, bytes) for part in parts):
        raise TypeError(f"{method} has returned a row whose id, key, value or stamp is not bytes")
    if len(row.id) != 16 or len(row.stamp) != _STAMP.size or not 0 < len(row.key) <= lib.CAKE_KEY_MAX:
        raise ValueError(f"{method} has returned a row whose id, key or stamp has the wrong length")
    return row


def _report(row: Row, fn: Any, arg: Any, has_value: bool = True) -> int:
    """Pass a row to a cake_row_fn."""
    timestamp, actor, number = _STAMP.unpack(row.stamp)
    value = row.value if has_value and row.value is not None else b""
    return int(fn(arg, ffi.new("cake_row_t *", {
        "id": [row.id], "key": _c.borrowed(row.key), "value": _c.borrowed(value), "hlc": timestamp,
        "dot": [actor, number], "is_tombstone": row.value is None})))


def _read_changes(batch: Any) -> dict[tuple[str, bytes], Row | None]:
    """Return the last change of each row in a cake_batch_t. None erases the row."""
    changes: dict[tuple[str, bytes], Row | None] = {}
    for write in (batch.writes[i] for i in range(batch.write_count)):
        keyspace, id = _name(write.keyspace), bytes(ffi.buffer(write.id.bytes))
        value = _c.copied(write.value) if write.kind == lib.CAKE_WRITE_PUT else None
        row = Row(keyspace, id, _c.copied(write.key), value, _STAMP.pack(write.hlc, write.dot.actor, write.dot.seq))
        changes[keyspace, id] = None if write.kind == lib.CAKE_WRITE_ERASE else row
    for meta in (batch.metas[i] for i in range(batch.meta_count)):
        name = _c.copied(meta.name)
        changes[_METAS, _meta_id(name)] = _meta_row(name, _c.copied(meta.value)) if meta.value.data else None
    return changes


def check_methods(backend: StorageBackend) -> None:
    if not isinstance(backend, StorageBackend):
        raise TypeError(f"a storage backend must be an instance of datacake.StorageBackend, not {backend!r}")
    for name in (*StorageBackend.__abstractmethods__, "close"):
        if inspect.iscoroutinefunction(method := getattr(backend, name)) or inspect.isasyncgenfunction(method):
            raise TypeError(f"{type(backend).__name__}.{name} must not be async")


class Adapter:
    """A cake_storage_t, which is valid as long as this object. `on_failure` receives the exceptions of the backend."""

    def __init__(self, backend: StorageBackend, on_failure: Callable[[BaseException], None]) -> None:
        check_methods(backend)
        self._backend, self._on_failure = backend, on_failure
        self._handle = ffi.new_handle(self)
        self._struct = ffi.new("python_storage_t *", {"storage": {"ops": _OPERATIONS}, "adapter": self._handle})
        self.storage = ffi.cast("cake_storage_t *", self._struct)
        self.thread: int | None = None  # This thread is running a method of the backend.
        self._lock = threading.Lock()
        self._failure: BaseException | None = None  # This is the latest exception of the backend.
        self._doubt: tuple[Row, str] | None = None  # The write with this marker has failed for this reason.
        self._is_closed = False

    def run(self, function: Callable[..., int], *arguments: Any) -> int:
        """Call a method of this class, and turn an exception into an error code."""
        with self._lock:
            self.thread = threading.get_ident()
            try:
                return function(self, *arguments)
            except BaseException as error:  # noqa: BLE001  The C library waits for a result.
                self._failure = error
                self._on_failure(error)
                traceback.clear_frames(error.__traceback__)  # The frames refer to the rows and to memory of C.
                return _code_of(error)
            finally:
                self.thread = None

    def explain(self, error: errors.Error) -> BaseException:
        """Return the exception to raise for an error of the store, which the backend may have caused."""
        cause = self._failure
        if cause is None or error.code != _c.text(lib.cake_err_name(_code_of(cause))):
            return error
        if isinstance(cause, KeyboardInterrupt):
            self._failure = None
            return cause
        error.args = (f"{error} (the last exception of {type(self._backend).__name__} was {describe(cause)})",)
        error.__cause__ = cause
        return error

    # ---- The functions of cake_storage_ops_t ----

    def write(self, batch: Any) -> int:
        if batch.lane != 0:
            return int(lib.CAKE_EINVAL)
        changes = _read_changes(batch)
        rows = [row for row in changes.values() if row is not None]
        if any(len(row.key) > lib.CAKE_KEY_MAX for row in rows):
            return int(lib.CAKE_ETOOBIG)
        self._resolve_doubt()
        marker = _meta_row(_MARKER, os.urandom(16))
        try:
            if changes:
                self._backend.write([marker, *rows], [address for address, row in changes.items() if row is None])
        except BaseException as error:
            self._doubt = marker, describe(error)
            raise
        return 0

    def get(self, keyspace: Any, key: Any, doc: Any) -> int:
        doc[0], wanted = ffi.NULL, _c.copied(key)
        with contextlib.closing(self._page(_name(keyspace), wanted, 1)) as rows:
            row = next(rows, None)
        if row is None or row.key != wanted or row.value is None:
            return int(lib.CAKE_ENOTFOUND)
        timestamp, actor, number = _STAMP.unpack(row.stamp)
        doc[0] = _c.allocated(lib.cake_doc_new(ffi.NULL, key, _c.borrowed(row.value), timestamp, [actor, number]))
        return 0

    def fetch(self, keyspace: Any, ids: Any, count: int, fn: Any, arg: Any) -> int:
        name = _name(keyspace)
        for i in range(count):
            row = self._backend.fetch(name, bytes(ffi.buffer(ids[i].bytes)))
            if row is not None and (result := _report(_checked(row, "fetch"), fn, arg)):
                return result
        return 0

    def scan(self, keyspace: Any, scan: Any, fn: Any, arg: Any) -> int:
        prefix, after, count = _c.copied(scan.prefix), _c.copied(scan.after), 0
        skip_key = lib.cake_scan_skip_key(fn, arg)
        with contextlib.closing(self._rows(_name(keyspace), prefix, after, skip_key)) as rows:
            for row in rows:
                if row.value is None and not skip_key:
                    continue
                count += row.value is not None
                if (result := _report(row, fn, arg, not scan.keys_only)) or 0 < scan.limit == count:
                    return result
        return 0

    def metadata(self, keyspace: Any, fn: Any, arg: Any) -> int:
        with contextlib.closing(self._rows(_name(keyspace), b"")) as rows:
            return next(filter(None, (_report(row, fn, arg, has_value=False) for row in rows)), 0)

    def keyspaces(self, fn: Any, arg: Any) -> int:
        names = sorted({_c.name(name) for name in self._backend.keyspaces() if name != _METAS})
        return next(filter(None, (fn(arg, name) for name in names)), 0)

    def metas(self, lane: int, prefix: Any, fn: Any, arg: Any) -> int:
        if lane != 0:
            return int(lib.CAKE_EINVAL)
        with contextlib.closing(self._rows(_METAS, _c.copied(prefix))) as rows:
            for row in rows:
                if row.key != _MARKER and (result := fn(arg, _c.borrowed(row.key), _c.borrowed(row.value or b""))):
                    return int(result)
        return 0

    def close(self) -> int:
        if not self._is_closed:
            self._is_closed = True
            self._backend.close()
        return 0

    # ---- Helpers ----

    def _resolve_doubt(self) -> None:
        """Raise an exception unless the backend shows that the last failed write has left no trace."""
        if self._doubt is None:
            return
        marker, reason = self._doubt
        stored = self._backend.fetch(_METAS, marker.id)
        if stored is not None and _checked(stored, "fetch").value == marker.value:
            raise RuntimeError(f"write has stored rows although it raised {reason}; restart the node to load them")
        self._doubt = None

    def _page(self, keyspace: str, start: bytes, limit: int) -> Generator[Row]:
        rows = iter(self._backend.scan(keyspace, start, limit))
        try:
            for row in rows:
                if _checked(row, "scan").key < start:
                    raise ValueError(f"scan has returned the key {row.key!r} out of order, or before its start")
                start = row.key + b"\0"
                yield row
        finally:
            if hasattr(rows, "close"):
                rows.close()

    def _rows(self, keyspace: str, prefix: bytes, after: bytes = b"",
              skip_key: Any = None) -> Generator[Row]:
        """Yield the rows of a range. skip_key is the result of cake_scan_skip_key, which the consumer may change."""
        start, limit = max(prefix, after and after + b"\0"), _FIRST_PAGE_ROWS
        while True:
            first = start
            with contextlib.closing(self._page(keyspace, first, limit)) as page:
                for row in page:
                    if not row.key.startswith(prefix):
                        return
                    if row.key >= start:
                        yield row
                        start = max(row.key + b"\0", _c.copied(skip_key) if skip_key else b"")
            if start == first:
                return
            limit = min(2 * limit, _PAGE_ROWS_MAX)


def mark_copy(backend: StorageBackend) -> None:
    adapter = Adapter(backend, lambda error: None)
    if err := lib.cake_storage_mark_copy(adapter.storage):
        error = _c.error(err, about="cannot mark the copy")
        if isinstance(error, errors.NotJoinedError):
            error.args = ("the backend has no data of a node that had joined a cluster; start with an empty backend",)
        raise adapter.explain(error)


def _callback(name: str, error: int | None = lib.CAKE_EIO) -> Any:
    """Return the C function that runs the adapter's method with this name."""
    def call(storage: Any, *arguments: Any) -> int | None:
        adapter: Adapter = ffi.from_handle(ffi.cast("python_storage_t *", storage).adapter)
        result = adapter.run(getattr(Adapter, name), *arguments)
        return None if error is None else result

    ffi.def_extern(f"on_storage_{name}", error=error)(call)
    return getattr(lib, f"on_storage_{name}")


_OPERATIONS = ffi.new("cake_storage_ops_t *", {
    "version": lib.CAKE_STORAGE_VERSION, "lanes": lib.python_storage_lanes, "lane_of": lib.python_storage_lane_of,
    "close": _callback("close", error=None),
    **{name: _callback(name) for name in ("write", "get", "fetch", "scan", "metadata", "keyspaces", "metas")}})
