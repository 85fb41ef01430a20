"""State machines: the protocol that a class implements, and the threads that run its methods (native/groups.h)."""
import contextlib
import dataclasses
import inspect
import logging
import threading
import traceback
from collections.abc import Iterable
from typing import Any, NamedTuple, Protocol

from . import _c, errors
from ._c import ffi, lib
from ._callbacks import CallbackHost, code_of, own_kind
from ._runtime import Runtime
from ._values import BYTES, Codec

KINDS_MAX = 63  # The C library accepts one more, which the consistent Redis databases may need.
_MESSAGE_MAX = 1000
_METHODS = {"apply": ["self", "command", "entry"], "query": ["self", "query"], "save": ["self"],
            "load": ["self", "snapshot"]}
_log = logging.getLogger("datacake")

# A result is sent unchanged, so that C and Python can use each other's groups. An exception is sent as _MARK, a tag and
# a message. A result that happens to begin with _MARK is escaped with the tag _ESCAPED.
_MARK = b"\xffdatacake\xff"
_ESCAPED, _REJECTED, _FAILED = _MARK + b"V", _MARK + b"R", _MARK + b"E"


@dataclasses.dataclass(frozen=True, slots=True)
class LogEntry:
    """The position and time of a command, which are the same on every replica.

    The attribute ``index`` numbers the commands of a group from 1. The attribute ``time`` is the leader's clock in
    seconds since the Unix epoch. It never decreases from one command to the next. The attribute ``version`` is the
    version of the state machine whose behavior ``apply`` must have for this command.
    """

    index: int
    time: float
    version: int = 1


class StateMachine(Protocol):
    """The protocol for classes that a Raft group replicates. A class does not have to inherit from it.

    Each replica calls the class without arguments to create its empty state. The methods of one replica run one at a
    time on worker threads, and must not be coroutines.

    Four class attributes are optional. ``codec`` converts commands, queries and results (default: ``datacake.BYTES``).
    ``kind`` identifies the class on all nodes and on disk (default: the name of the class). Raise ``machine_version``
    whenever ``apply`` or the format of snapshots changes (default: 1). ``oldest_version`` is the oldest
    ``entry.version`` that ``apply`` still implements (default: ``machine_version``). A rolling upgrade requires the
    previous version there.
    """

    def apply(self, command: Any, entry: LogEntry, /) -> Any:
        """Change the state and return the result. Both must depend only on the state and the arguments.

        Raise :exc:`~datacake.RejectedError` to refuse the command. An exception does not roll back earlier changes.
        """

    def query(self, query: Any, /) -> Any:
        """Return the result of a query, without changing the state."""

    def save(self) -> bytes:
        """Return a snapshot of the whole state."""

    def load(self, snapshot: bytes, /) -> None:
        """Restore the state from a snapshot. The replica calls this method on a new object."""


class Kind(NamedTuple):
    """A class that has been checked to be a state machine."""

    name: str
    codec: Codec[Any]
    create: type[StateMachine]
    version: int
    oldest_version: int


def checked_name(name: str, of: str) -> bytes:
    """Return the name of a group or kind for C."""
    if len(data := _c.name(name)) > lib.CAKE_GROUP_NAME_MAX or not name.isprintable():
        raise errors.InvalidError(f"the name of a {of} must be printable and have at most {lib.CAKE_GROUP_NAME_MAX} "
                                  f"bytes: {name!r}")
    return data


def kind_of(machine: type[StateMachine]) -> Kind:
    """Check a class now, because a mistake that a replica discovers later would stop the group."""
    if not isinstance(machine, type):
        raise TypeError(f"a state machine must be a class, not an instance of {type(machine).__name__}")
    for name, parameters in _METHODS.items():
        method, usage = getattr(machine, name, None), f"def {name}({', '.join(parameters)})"
        if not callable(method) or method is getattr(StateMachine, name) or inspect.iscoroutinefunction(method):
            raise TypeError(f"the state machine {machine.__name__} requires the method '{usage}', without async")
        if inspect.isfunction(inspect.getattr_static(machine, name)) and not _accepts(method, len(parameters)):
            raise TypeError(f"{machine.__name__}.{name} must be declared as '{usage}'")
    if not _accepts(machine, 0):
        raise TypeError(f"the constructor of the state machine {machine.__name__} must not require arguments")
    kind = Kind(getattr(machine, "kind", machine.__name__), _c.codec(getattr(machine, "codec", BYTES)), machine,
                *_versions_of(machine))
    checked_name(kind.name, "kind")
    return kind


def _versions_of(machine: type[StateMachine]) -> tuple[int, int]:
    """The attribute is not called ``version``, because many classes have a ``version`` as a part of their state."""
    version = getattr(machine, "machine_version", 1)
    oldest = getattr(machine, "oldest_version", version)
    if not (isinstance(version, int) and isinstance(oldest, int) and 1 <= oldest <= version < 2**64):
        raise errors.InvalidError(f"the state machine {machine.__name__} requires integers with 1 <= oldest_version <= "
                                  f"machine_version, but has {oldest!r} and {version!r}")
    return version, oldest


def _accepts(function: Any, argument_count: int) -> bool:
    try:
        inspect.signature(function).bind(*range(argument_count))
    except TypeError:
        return False
    except ValueError:  # A built-in function may have no signature.
        pass
    return True


def decode_result(data: bytes, codec: Codec[Any]) -> Any:
    """Return the result of a command or query, or raise the exception that the state machine has sent."""
    for tag, error in (_REJECTED, errors.RejectedError), (_FAILED, errors.StateMachineError):
        if data.startswith(tag):
            raise error(data.removeprefix(tag).decode(errors="replace"))
    return codec.loads(data.removeprefix(_ESCAPED))


def _encode_result(result: Any, codec: Codec[Any]) -> bytes:
    data = _c.dump(codec, result)
    data = _ESCAPED + data if data.startswith(_MARK) else data
    if len(data) > lib.CAKE_GROUP_DATA_MAX:
        raise errors.TooBigError(f"the result has {len(data)} bytes, but the limit is {lib.CAKE_GROUP_DATA_MAX}")
    return data


def _encode_error(tag: bytes, message: str) -> bytes:
    return tag + message[:_MESSAGE_MAX].encode(errors="backslashreplace")


class _Replica:
    """One object of a state machine. The C library runs the callbacks of a replica one at a time."""

    def __init__(self, kind: Kind, label: str) -> None:
        self._kind, self._label = kind, label
        self._state: StateMachine

    def run(self, call: Any) -> bytes:
        """Run a callback_t and return its output. An exception fails the callback."""
        data = _c.copied(call.input)
        if call.op == lib.MACHINE_APPLY:
            return self._respond("apply", data, LogEntry(call.index, call.time_ms / 1000, call.version))
        if call.op == lib.MACHINE_QUERY:
            return self._respond("query", data)
        if call.op == lib.MACHINE_SAVE:
            if not isinstance(snapshot := self._state.save(), (bytes, bytearray, memoryview)):
                raise TypeError(f"save must return bytes, not {type(snapshot).__name__}")
            return bytes(snapshot)
        if call.op == lib.MACHINE_LOAD:
            self._state.load(data)
        else:
            self._state = self._kind.create()
        return b""

    def log_exception(self) -> None:
        with contextlib.suppress(Exception):  # A failing log handler must not change the result of a command.
            _log.exception("%s: the state machine %s has raised an exception", self._label, self._kind.name)

    def _respond(self, method: str, request: bytes, *entry: LogEntry) -> bytes:
        """Turn an exception into a result, so that a bad command cannot stop the group.

        Replicas compare their results, so the C library reports an exception that only some of them raise.
        """
        codec, failure = self._kind.codec, f"the request for {method} cannot be decoded"
        try:
            argument, failure = codec.loads(request), f"{method} has raised an exception"
            result = getattr(self._state, method)(argument, *entry)
            failure = f"{method} has completed, but its result cannot be sent"
            return _encode_result(result, codec)
        except errors.RejectedError as error:
            return _encode_error(_REJECTED, str(error))
        except BaseException as error:
            if method == "apply" and not (isinstance(error, Exception) and code_of(error, 0) == 0):
                raise
            self.log_exception()
            cause = "".join(traceback.format_exception_only(type(error), error)).strip()
            return _encode_error(_FAILED, f"{self._kind.name}: {failure}: {cause}")


class MachineThread(threading.Thread):
    """A thread that runs the methods of state machines."""


class MachineHost(CallbackHost):
    """The state machines of one node."""

    def __init__(self, runtime: Runtime, node_id: int, machines: Iterable[type[StateMachine]]) -> None:
        if isinstance(machines, type):
            raise TypeError("machines must be a list, even if it has only one class")
        super().__init__(runtime, MachineThread, f"datacake-{node_id}-machine")
        self._node_id, self._kinds = node_id, [kind_of(machine) for machine in machines]
        names = [kind.name for kind in self._kinds]
        if len(set(names)) < len(names) or len(names) > KINDS_MAX:
            raise errors.InvalidError(f"a node accepts up to {KINDS_MAX} state machines with different kinds: {names}")
        self._names = [ffi.new("char[]", _c.name(name)) for name in names]
        self._definitions = [own_kind(lib.machine_kind_new(self._host, i, self._names[i], kind.version,
                                                           kind.oldest_version)) for i, kind in enumerate(self._kinds)]
        self._replicas: dict[tuple[int, int], _Replica] = {}

    def start(self) -> list[Any]:
        """Start serving callbacks until the node has stopped. Return the cake_machine_t of each kind."""
        if self._kinds:
            self._serve_until_stopped()
        return self._definitions

    def _run(self, call: Any) -> bytes:
        if call.op == lib.MACHINE_DESTROY:
            self._replicas.pop((call.kind, call.state), None)
            return b""
        if call.op == lib.MACHINE_CREATE:
            label = f"node {self._node_id}: group {_c.decode(_c.copied(call.input))!r}"
            self._replicas[call.kind, call.state] = _Replica(self._kinds[call.kind], label)
        return self._replicas[call.kind, call.state].run(call)

    def _fail(self, call: Any, error: BaseException) -> tuple[int, bytes]:
        if replica := self._replicas.get((call.kind, call.state)):
            replica.log_exception()
        if call.op == lib.MACHINE_CREATE:
            self._replicas.pop((call.kind, call.state), None)
        return code_of(error, lib.CAKE_EINVAL), b""

    def _release_states(self) -> None:
        self._replicas.clear()
