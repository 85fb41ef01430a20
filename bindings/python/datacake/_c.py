"""Python's values as C's, and back. A struct does not keep alive what it points to: its maker has to."""
import datetime
import math
import numbers
import operator
import platform
from typing import Any, NamedTuple

from . import errors
from ._values import Codec, Duration, Entry

try:
    from ._native import ffi, lib
except ImportError as cause:
    raise ImportError(f"datacake cannot load its library on this {platform.machine()} machine ({cause}): "
                      "run `make wheel` in the Datacake source tree on this machine, "
                      "and install the resulting wheel with pip") from None

ERRORS: dict[str, type[errors.Error]] = {
    "CAKE_EINVAL": errors.InvalidError,
    "CAKE_EPARSE": errors.InvalidError,
    "CAKE_ETOOBIG": errors.TooBigError,
    "CAKE_ENOTFOUND": errors.NotFoundError,
    "CAKE_ECONFLICT": errors.ConflictError,
    "CAKE_EDUPLICATE": errors.ConflictError,
    "CAKE_EADDRINUSE": errors.ConflictError,
    "CAKE_EDRIFT": errors.UnavailableError,
    "CAKE_ENOTENOUGHNODES": errors.NotEnoughNodesError,
    "CAKE_ENOTJOINED": errors.NotJoinedError,
    "CAKE_EBUSY": errors.BusyError,
    "CAKE_EUNCERTAIN": errors.UncertainError,
    "CAKE_ECONSISTENCY": errors.LevelNotReachedError,
    "CAKE_ETIMEDOUT": errors.TimedOutError,
    "CAKE_EIO": errors.StorageError,
    "CAKE_ENOSPC": errors.StorageError,
    "CAKE_ECORRUPT": errors.StorageError,
    "CAKE_EVERSION": errors.VersionError,
    "CAKE_ECLOSED": errors.ClosedError,
}


def error(result: int, message: str = "", about: str = "") -> errors.Error:
    """Return the exception for a negative result."""
    code, message = text(lib.cake_err_name(result)), message or text(lib.cake_strerror(result))
    if result == lib.CAKE_ECLOSED:
        message = "the node is closed, has not been started, or belongs to the parent of this forked process"
    exception = ERRORS.get(code, errors.Error)(f"{about}: {message}" if about else message)
    exception.code = code
    return exception


def check(result: int, message: str = "", about: str = "") -> int:
    """Raises what a negative result stands for."""
    if result >= 0:
        return result
    raise error(result, message, about)


def allocated(pointer: Any) -> Any:
    if not pointer:
        raise MemoryError
    return pointer


def text(pointer: Any) -> str:
    return decode(ffi.string(pointer))


def decode(data: bytes) -> str:
    return data.decode(errors="surrogateescape")


def encode(key: str) -> bytes:
    if not isinstance(key, str):
        raise TypeError(f"a key or name must be str, not {type(key).__name__}")
    return key.encode(errors="surrogateescape")


def name(of: str) -> bytes:
    if not (data := encode(of)) or b"\0" in data:
        raise errors.InvalidError(f"a name must not be empty or contain a zero byte: {of!r}")
    return data


class Key(bytes):
    """An argument that C gets as a cake_key_t."""


def key(of: str) -> Key:
    if not (data := encode(of)):
        raise errors.InvalidError("a key cannot be empty")
    return Key(data)


def dump[V](codec: Codec[V], value: V) -> bytes:
    data = codec.dumps(value)
    if not isinstance(data, (str, bytes, bytearray, memoryview)):
        raise TypeError(f"the codec's dumps() must return bytes or str, not {type(data).__name__}")
    return data.encode() if isinstance(data, str) else bytes(data)  # a codec may use its buffer again


def codec[V](given: Codec[V]) -> Codec[V]:
    if not (hasattr(given, "dumps") and hasattr(given, "loads")):
        raise TypeError(f"a codec must have dumps() and loads(), like json or datacake.TEXT; got {given!r}")
    return given


def int64(number: int) -> int:
    if not -2**63 <= operator.index(number) < 2**63:
        raise errors.TooBigError(f"{number} does not fit in a signed 64-bit integer")
    return operator.index(number)


def flag(name: str, value: bool) -> bool:
    """A string such as "no" must not confirm a loss of data."""
    if not isinstance(value, bool):
        raise TypeError(f"{name} must be True or False, not {value!r}")
    return value


def seconds(duration: Duration) -> float:
    if isinstance(duration, datetime.timedelta):
        return duration.total_seconds()
    if not isinstance(duration, numbers.Real):
        raise TypeError(f"a duration must be a number of seconds or a timedelta, not {type(duration).__name__}")
    return float(duration)


def milliseconds(duration: Duration | None, name: str = "a duration") -> int:
    """Convert a duration for C. Only None becomes 0, because C reads 0 as "no limit" or "the default"."""
    if duration is None:
        return 0
    if not 0 < seconds(duration) <= 100 * 365.25 * 86400:
        raise errors.InvalidError(f"{name} must be greater than 0 and at most 100 years, not {duration}")
    return math.ceil(seconds(duration) * 1000)


def sized(struct: str, **members: Any) -> Any:
    return ffi.new(f"{struct} *", {"size": ffi.sizeof(struct), **members})


def borrowed(data: bytes) -> dict[str, Any]:
    """For a slice or key in a struct, as long as `data` lives."""
    return {"data": ffi.from_buffer(data), "len": len(data)}


def copied(piece: Any) -> bytes:
    return ffi.buffer(piece.data, piece.len)[:] if piece.len else b""


DOCUMENT = -100  # the kind of a letter that has one


class Letter(NamedTuple):
    """A letter_t of native/glue.h."""

    err: int = 0
    kind: int = 0
    number: int = 0
    version: int = 0
    expires_ms: int = 0
    key: bytes = b""
    value: bytes = b""
    note: bytes = b""
    outcomes: tuple[Outcome, ...] = ()

    def checked(self) -> Letter:
        check(self.err, decode(self.note))
        return self

    def entry[V](self, key: str, codec: Codec[V]) -> Entry[V]:
        return Entry(key, codec.loads(self.value), self.version, self.expires)

    @property
    def expires(self) -> datetime.datetime | None:
        if not self.expires_ms:
            return None
        return datetime.datetime.fromtimestamp(self.expires_ms / 1000, datetime.UTC)


class Outcome(NamedTuple):
    """A cake_consistent_outcome_t. The note of an entry is its type."""

    entries: list[Letter]
    has_more: bool


def read_outcome(c: Any) -> Outcome:
    return Outcome([Letter(version=entry.version, expires_ms=entry.expires_ms, key=copied(entry.key),
                           value=copied(entry.value), note=ffi.string(entry.type)) for entry in c.entries[0:c.count]],
                   c.has_more)


def read_document(doc: Any, expires_ms: int = 0) -> Letter:
    return Letter(kind=DOCUMENT, version=lib.cake_doc_timestamp(doc), value=copied(lib.cake_doc_value(doc)),
                  expires_ms=expires_ms or lib.cake_doc_expires(doc))


def read_letter(c: Any) -> Letter:
    if c.committed and not c.err:
        return Letter(outcomes=tuple(map(read_outcome, c.committed.outcomes[0:c.committed.count])))
    if c.doc and not c.err:
        return read_document(c.doc, c.expires_ms)._replace(number=c.number)
    return Letter(c.err, c.kind, c.number, c.version, c.expires_ms, copied(c.key), copied(c.value), copied(c.note))
