"""Plain values that calls take and give."""
import dataclasses
import datetime
import enum
import os
from typing import Generic, Literal, Protocol, TypeVar

V = TypeVar("V")
Duration = float | datetime.timedelta  # a number is seconds
Path = str | os.PathLike[str]


class Level(enum.Enum):
    """How many replicas have a write on disk before it returns. ONE, TWO and THREE count other nodes only."""

    NONE = 0
    ONE = 1
    TWO = 2
    THREE = 3
    QUORUM = 4
    LOCAL_QUORUM = 5
    EACH_QUORUM = 6
    ALL = 7


class Codec(Protocol[V]):
    """Turns values into bytes or text, and back. The module `json` is one."""

    def dumps(self, value: V, /) -> bytes | str: ...

    def loads(self, data: bytes, /) -> V: ...


class _Bytes:
    def dumps(self, value: bytes, /) -> bytes:
        if not isinstance(value, (bytes, bytearray, memoryview)):
            raise TypeError(f"values are bytes, not {type(value).__name__}: name a codec, like json or datacake.TEXT")
        return bytes(value)

    def loads(self, data: bytes, /) -> bytes:
        return data


class _Text:
    def dumps(self, value: str, /) -> bytes:
        if not isinstance(value, str):
            raise TypeError(f"values are str, not {type(value).__name__}")
        return value.encode()

    def loads(self, data: bytes, /) -> str:
        return data.decode()


BYTES: Codec[bytes] = _Bytes()
TEXT: Codec[str] = _Text()


@dataclasses.dataclass(frozen=True)
class Entry(Generic[V]):
    """A value, with the `version` that `if_version` takes, and the time from which on it is gone."""

    key: str
    value: V
    version: int
    expires: datetime.datetime | None


@dataclasses.dataclass(frozen=True)
class Member:
    """A node of the cluster."""

    id: int
    address: str
    data_center: str
    status: str  # alive, suspect, dead or left
    version: str


@dataclasses.dataclass(frozen=True)
class TLS:
    """PEM files for calls between nodes, and the name that the certificates of the others must have."""

    cert_file: Path
    key_file: Path
    ca_file: Path
    peer_name: str | None = None


@dataclasses.dataclass(frozen=True)
class Put(Entry[V]):
    """A watch tells that a document has this value now."""


@dataclasses.dataclass(frozen=True)
class Delete:
    """A watch tells that a document is gone."""

    key: str
    expired: bool


@dataclasses.dataclass(frozen=True)
class Changed:
    """A watch tells that a counter, map or set has changed: read it. `member` is None if it may be any."""

    kind: Literal["counter", "map", "set", "sorted_set"]
    key: str
    member: str | None


@dataclasses.dataclass(frozen=True)
class Reset:
    """A watch has missed deletes. Forget all that it has told: what is there comes next."""


Change = Put[V] | Delete | Changed | Reset
