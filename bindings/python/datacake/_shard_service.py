"""Shard services: the class of a state, the threads that run its methods, and calls (native/services.h)."""
import abc
import contextlib
import dataclasses
import fcntl
import hashlib
import inspect
import itertools
import json
import logging
import os
import pathlib
import re
import shutil
import struct
import tempfile
import threading
from collections.abc import Iterable, Iterator
from typing import Any

from . import _c, errors
from ._c import Letter, ffi, lib
from ._callbacks import CallbackHost, code_of, own_kind
from ._keyspaces import c_name
from ._runtime import Runtime
from ._storage_adapter import describe
from ._values import BYTES, Codec, Delete, Duration, Level, Put

JSON: Codec[Any] = json
_ITEM = struct.Struct("=IIqQQ")  # item_t
_PAGE_KEYS = 4096
_SQLITE_CORRUPT = (11, 26)  # These are SQLITE_CORRUPT and SQLITE_NOTADB.
_log = logging.getLogger("datacake")


class ShardState(abc.ABC):
    """The base class for the state, such as an index, that a :class:`ShardService` derives from one shard.

    The methods of one state run one at a time, but not always on the same thread. They may block, and must not be
    coroutines. Several shards use several cores only while a library, such as ``sqlite3``, releases the GIL.

    If the constructor, :meth:`apply` or :meth:`keys` raises an exception, the node closes the state and opens it again.
    After a :exc:`~datacake.CorruptStateError`, or a report of corruption from ``sqlite3``, the node rebuilds the state.

    :param shard: The number of the shard.
    :param directory: The directory for the files of this state. The node creates and deletes it.
    """

    def __init__(self, shard: int, directory: pathlib.Path) -> None:
        pass

    def position(self) -> bytes | None:
        """Return the position that :meth:`apply` has stored, so that the state resumes there.

        Default: ``None``, which suits a state in memory. The node then applies all documents of the shard.
        """
        return None

    @abc.abstractmethod
    def apply(self, changes: list[Put[Any] | Delete], position: bytes) -> None:
        """Apply the changes in their order. A state on disk stores the position in the same transaction.

        The list may be empty. A change may repeat an earlier one, and a delete may name an unknown key. Counters and
        collections do not appear. A key that is not UTF-8 has surrogates, as after ``os.fsdecode``.
        """

    @abc.abstractmethod
    def query(self, request: Any, /) -> Any:
        """Return the answer to a request, without changing the state.

        A ``ValueError`` fails the whole call. After any other exception, the caller asks another replica.
        """

    def keys(self, after: str) -> Iterable[str]:
        """Return some of the keys that follow ``after`` in the state's own order, or an empty list at the end.

        ``after`` is empty at first. This method is optional, and spares a rebuild if the state has missed deletes or
        expiries while its node was down.
        """
        raise NotImplementedError

    def close(self) -> None:
        """Release the resources of the state, and keep its files."""


@dataclasses.dataclass(frozen=True)
class ShardService:
    """A service that keeps a :class:`ShardState` for each local shard of a keyspace.

    Pass it in the argument ``services`` of :class:`Node`, and query it with :meth:`Keyspace.call`.

    :param name: The name of the service, which has at most 63 bytes.
    :param keyspace: The name of the keyspace, which need not exist yet.
    :param state_class: The subclass of :class:`ShardState`.
    :param values: The codec of the documents. A value that it cannot decode counts as a failure of ``apply``.
    :param codec: The codec of requests and answers.
    :param version: The node rebuilds a state that has another version.
    :param threads: The number of states whose methods can run concurrently. Default: the number of usable cores.
    """

    name: str
    keyspace: str
    state_class: type[ShardState]
    values: Codec[Any] = dataclasses.field(default=BYTES, kw_only=True)
    codec: Codec[Any] = dataclasses.field(default=JSON, kw_only=True)
    version: int = dataclasses.field(default=0, kw_only=True)
    threads: int | None = dataclasses.field(default=None, kw_only=True)

    def __post_init__(self) -> None:
        _check_name(self.name, "service", lib.CAKE_SHARD_SERVICE_NAME_MAX)
        _check_name(self.keyspace, "keyspace", lib.CAKE_KEYSPACE_NAME_MAX)
        _c.codec(self.values)
        _c.codec(self.codec)
        if not (isinstance(self.state_class, type) and issubclass(self.state_class, ShardState)):
            raise TypeError(f"state_class must be a subclass of datacake.ShardState, not {self.state_class!r}")
        for name in "position", "apply", "query", "keys", "close":
            method = getattr(self.state_class, name)
            if getattr(method, "__isabstractmethod__", False) or inspect.iscoroutinefunction(method):
                raise TypeError(f"{self.state_class.__name__} requires the method {name}, without async")
        if not 0 <= _c.int64(self.version) < 2**32:
            raise errors.InvalidError(f"version must be from 0 to {2**32 - 1}, not {self.version}")
        if self.threads is not None and not 1 <= _c.int64(self.threads) <= 256:
            raise errors.InvalidError(f"threads must be from 1 to 256, not {self.threads}")


def _check_name(name: str, of: str, limit: int) -> None:
    if len(_c.name(name)) > limit or re.search(r"[\0-\x1f\x7f\ud800-\udfff]", name):
        raise errors.InvalidError(f"the name of a {of} must be printable and have at most {limit} bytes: {name!r}")


def _read_items(data: bytes) -> Iterator[Letter]:
    at = 0
    while at < len(data):
        key_len, value_len, kind, number, expires_ms = _ITEM.unpack_from(data, at)
        value_at = at + _ITEM.size + key_len
        at = value_at + value_len
        yield Letter(kind=kind, number=number, expires_ms=expires_ms, key=data[value_at - key_len:value_at],
                     value=data[value_at:at])


def _change_of(item: Letter, codec: Codec[Any]) -> Put[Any] | Delete:
    if item.kind == lib.CHANGE_PUT:
        return Put(_c.decode(item.key), codec.loads(item.value), item.number, item.expires)
    return Delete(_c.decode(item.key), item.kind == lib.CHANGE_EXPIRED)


def _run_method(service: ShardService, state: ShardState, op: int, data: bytes) -> bytes:
    if op == lib.SHARD_QUERY:
        answer = state.query(service.codec.loads(data))
        try:
            return _c.dump(service.codec, answer)
        except ValueError as error:  # The request is not at fault.
            raise TypeError(f"the answer cannot be encoded: {error}") from error
    if op == lib.SHARD_KEYS:
        keys = map(_c.encode, itertools.islice(state.keys(_c.decode(data)), _PAGE_KEYS))
        return b"".join(_ITEM.pack(len(key), 0, 0, 0, 0) + key for key in keys)
    position, *items = _read_items(data)
    state.apply([_change_of(item, service.values) for item in items if not item.key.startswith(b"\xff")],
                position.value)
    return b""


@contextlib.contextmanager
def _locked(directory: pathlib.Path) -> Iterator[None]:
    """A method that a closed node has abandoned may still write, so no other state may use its files meanwhile."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise errors.BusyError(f"a method of a closed node is still using {directory}") from None
        yield
    finally:
        fcntl.flock(descriptor, fcntl.LOCK_UN)  # A forked process may have a copy of the descriptor.
        os.close(descriptor)


def _delete(directory: pathlib.Path) -> None:
    """The directory is renamed first, because a crash must not leave a position without its data."""
    deleted = directory.with_suffix(".deleted")
    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(deleted)
    with contextlib.suppress(FileNotFoundError), _locked(directory):
        shutil.rmtree(directory.rename(deleted))


class ServiceHost(CallbackHost):
    """The shard services of one node."""

    def __init__(self, runtime: Runtime, node_id: int, services: Iterable[ShardService], data: str | None) -> None:
        super().__init__(runtime, threading.Thread, f"datacake-{node_id}-service")
        self._node_id, self._root = node_id, None if data is None else pathlib.Path(data, "services").absolute()
        self._temporary: tempfile.TemporaryDirectory[str] | None = None
        self._services = [] if isinstance(services, ShardService) else list(services)
        if isinstance(services, ShardService) or not all(isinstance(each, ShardService) for each in self._services):
            raise TypeError("services must be a list of datacake.ShardService objects")
        names = [(service.keyspace, service.name) for service in self._services]
        if len(set(names)) < len(names):
            raise errors.InvalidError(f"the services of a keyspace need different names: {names}")
        self._names = [[c_name(name) for name in pair] for pair in names]
        self._definitions = [self._define(number, service) for number, service in enumerate(self._services)]
        # A state is absent while one of its methods runs. Its stack closes the state, and unlocks its directory.
        self._states: dict[tuple[int, int], tuple[ShardState, contextlib.ExitStack]] = {}

    def start(self) -> Any:
        """Start serving callbacks until the node has stopped. Return the array of the cake_shard_service_t."""
        if self._services and self._root is None:
            self._temporary = tempfile.TemporaryDirectory(prefix="datacake-", ignore_cleanup_errors=True)
            self._root = pathlib.Path(self._temporary.name)
        if self._services:
            self._serve_until_stopped()
        return ffi.new("cake_shard_service_t *[]", self._definitions)

    def _define(self, number: int, service: ShardService) -> Any:
        has_keys = service.state_class.keys is not ShardState.keys
        definition = own_kind(lib.shard_service_new(self._host, number, has_keys))
        definition.keyspace, definition.name = self._names[number]
        definition.version, definition.threads = service.version, service.threads or 0
        return definition

    def _directory_of(self, service: ShardService, shard: int) -> pathlib.Path:
        """The digest distinguishes names that differ only in characters which a file name cannot have."""
        assert self._root is not None
        digest = hashlib.sha256(f"{service.keyspace}\0{service.name}".encode()).hexdigest()[:16]
        return self._root / re.sub(r"[^\w-]", "_", f"{service.name}-{digest}", flags=re.ASCII) / str(shard)

    def _run(self, call: Any) -> bytes:
        service, key = self._services[call.kind], (call.kind, call.state)
        if call.op == lib.SHARD_DROP:
            _delete(self._directory_of(service, call.state))
            return b""
        if call.op == lib.SHARD_OPEN:
            return self._open(service, key)
        state, resources = self._states.pop(key)
        if call.op == lib.SHARD_CLOSE:
            resources.close()
            return b""
        try:
            return _run_method(service, state, call.op, _c.copied(call.input))
        finally:
            self._states[key] = state, resources

    def _open(self, service: ShardService, key: tuple[int, int]) -> bytes:
        """Each version has its own directory, so a constructor never sees the files of another version."""
        directory = self._directory_of(service, key[1]) / f"v{service.version}"
        directory.mkdir(parents=True, exist_ok=True)
        with contextlib.ExitStack() as resources:
            resources.enter_context(_locked(directory.parent))
            state = resources.enter_context(contextlib.closing(service.state_class(key[1], directory)))
            if not isinstance(position := state.position(), bytes | None):
                raise TypeError(f"position must return bytes or None, not {type(position).__name__}")
            self._states[key] = state, resources.pop_all()
        return position or b""

    def _fail(self, call: Any, error: BaseException) -> tuple[int, bytes]:
        message = describe(error).encode(errors="backslashreplace")
        if call.op == lib.SHARD_QUERY and isinstance(error, ValueError):
            return lib.CAKE_EINVAL, message
        self._log_exception(call.kind, call.state)
        sqlite_code = getattr(error, "sqlite_errorcode", None) or 0
        is_corrupt = isinstance(error, errors.CorruptStateError) or sqlite_code & 0xff in _SQLITE_CORRUPT
        return lib.CAKE_ECORRUPT if is_corrupt else code_of(error, lib.CAKE_EINTERNAL), message

    def _log_exception(self, number: int, shard: int) -> None:
        with contextlib.suppress(Exception):  # The C library waits for an outcome, even if a log handler fails.
            _log.exception("node %d: shard %d of the service %r has raised an exception", self._node_id, shard,
                           self._services[number].name)

    def _release_states(self) -> None:
        for key in list(self._states):
            try:
                if (opened := self._states.pop(key, None)) is not None:
                    opened[1].close()
            except Exception:  # noqa: BLE001  The other states must still close.
                self._log_exception(*key)
        if self._temporary is not None:
            self._temporary.cleanup()


async def call_service(runtime: Runtime, keyspace: str, service: str, request: Any, key: bytes | None,
                       codec: Codec[Any], level: Level, max_age: Duration, timeout: Duration) -> dict[int, Any]:
    """Implement ``Keyspace.call``."""
    _check_name(service, "service", lib.CAKE_SHARD_SERVICE_NAME_MAX)
    names = [c_name(service), c_name(keyspace)]
    if len(data := _c.dump(_c.codec(codec), request)) > lib.CAKE_SHARD_REQUEST_MAX:
        raise errors.TooBigError(f"the request has {len(data)} bytes, but the limit is {lib.CAKE_SHARD_REQUEST_MAX}")
    c_key = ffi.NULL if key is None else ffi.new("cake_key_t *", _c.borrowed(key))
    call = _c.sized("cake_shard_call_t", service=names[0], keyspace=names[1], request=_c.borrowed(data), key=c_key,
                    level=Level(level).value, timeout_ms=_c.milliseconds(timeout, "timeout"),
                    max_age_ms=_c.milliseconds(max_age if _c.seconds(max_age) else None, "max_age"))
    letter = await runtime.ask("shard_call", runtime.store, call, callback=lib.on_shard_answers)
    outcome, *items = _read_items(letter.value)
    if outcome.kind not in (0, lib.CAKE_EUNAVAILABLE):
        raise _c.error(outcome.kind, _c.decode(outcome.value))
    answers = {item.number: codec.loads(item.value) for item in items if item.kind == 0}
    if outcome.kind != 0:
        missing = {item.number: _c.decode(item.value) for item in items if item.kind != 0}
        raise errors.IncompleteError(_c.decode(outcome.value), answers, missing)
    return answers
