"""The plain values that calls accept and return."""
import dataclasses
import datetime
import enum
import os
from typing import Literal, Protocol, TypeVar

Duration = float | datetime.timedelta  # a number is seconds
Path = str | os.PathLike[str]


class Level(enum.Enum):
    """A consistency level: how many replicas must have stored a write before the call returns.

    - ``NONE`` requires only this node.
    - ``ONE``, ``TWO`` and ``THREE`` require this node and one, two or three other replicas.
    - ``QUORUM`` requires a majority of all replicas.
    - ``LOCAL_QUORUM`` requires a majority of the replicas in this node's data center.
    - ``EACH_QUORUM`` requires a majority of the replicas in every data center.
    - ``ALL`` requires every replica.

    For a read, the level selects how many replicas are consulted.
    """

    NONE = 0
    ONE = 1
    TWO = 2
    THREE = 3
    QUORUM = 4
    LOCAL_QUORUM = 5
    EACH_QUORUM = 6
    ALL = 7


class Codec[V](Protocol):
    """The protocol for objects that convert values to and from bytes.

    Any object with ``dumps`` and ``loads`` is a codec, including the module ``json``. The package provides
    ``datacake.BYTES`` and ``datacake.TEXT``.
    """

    def dumps(self, value: V, /) -> bytes | str:
        """Encode a value. A ``str`` result is stored as UTF-8."""

    def loads(self, data: bytes, /) -> V:
        """Decode a stored value."""


class _Bytes:
    """The codec that stores ``bytes`` values unchanged."""

    def dumps(self, value: bytes, /) -> bytes:
        if not isinstance(value, (bytes, bytearray, memoryview)):
            raise TypeError(f"the value must be bytes, not {type(value).__name__}; "
                            "to store other types, pass a codec such as json or datacake.TEXT")
        return bytes(value)

    def loads(self, data: bytes, /) -> bytes:
        return data


class _Text:
    """The codec that stores ``str`` values as UTF-8."""

    def dumps(self, value: str, /) -> bytes:
        if not isinstance(value, str):
            raise TypeError(f"the value must be str, not {type(value).__name__}")
        return value.encode()

    def loads(self, data: bytes, /) -> str:
        return data.decode()


BYTES: Codec[bytes] = _Bytes()
"""The default codec, which stores ``bytes`` values unchanged."""

TEXT: Codec[str] = _Text()
"""The codec that stores ``str`` values as UTF-8."""


@dataclasses.dataclass(frozen=True)
class Entry[V]:
    """A value together with its key and metadata.

    :param key: The key of the value.
    :param value: The value, decoded by the codec.
    :param version: The version of the value. Pass it as ``if_version`` to make a write conditional.
    :param expires: The expiry time in UTC, or ``None`` if the value has no TTL.
    """

    key: str
    value: V
    version: int
    expires: datetime.datetime | None


@dataclasses.dataclass(frozen=True)
class Member:
    """A node in the cluster's membership list.

    :param id: The node ID.
    :param address: The address at which other nodes reach the node.
    :param data_center: The name of the node's data center.
    :param status: One of ``"alive"``, ``"suspect"``, ``"dead"`` and ``"left"``.
    :param version: The Datacake version that the node runs.
    :param generation: A number that increases each time the node restarts.
    :param degraded: ``True`` if the node is flapping, which means that it keeps going down and coming back.
    """

    id: int
    address: str
    data_center: str
    status: str
    version: str
    generation: int = dataclasses.field(default=0, compare=False)
    degraded: bool = dataclasses.field(default=False, compare=False)


@dataclasses.dataclass(frozen=True)
class MemberEvent:
    """A change to the cluster's membership, which a :class:`MemberWatch` reports.

    :param kind: ``"joined"`` if the member is new, has restarted or is up again. ``"updated"`` if its status, address,
        ``degraded`` flag or metadata has changed. ``"left"`` if it has failed or has left the cluster. A node gets
        no event for its own metadata.
    :param member: The member after the change.
    """

    kind: Literal["joined", "updated", "left"]
    member: Member


@dataclasses.dataclass(frozen=True)
class TLS:
    """The settings for mutual TLS (mTLS) between nodes.

    :param cert_file: The PEM file with this node's certificate.
    :param key_file: The PEM file with this node's private key.
    :param ca_file: The PEM file with the CA certificates that this node trusts.
    :param peer_name: A name that the certificates of the other nodes must contain. Default: any certificate that a
        trusted CA has signed is accepted.
    """

    cert_file: Path
    key_file: Path
    ca_file: Path
    peer_name: str | None = None


@dataclasses.dataclass(frozen=True)
class Put[V](Entry[V]):
    """A watch event which reports that a document was written. It has the same attributes as :class:`Entry`."""


@dataclasses.dataclass(frozen=True)
class Delete:
    """A watch event which reports that a document was deleted or has expired.

    :param key: The key of the document.
    :param expired: ``True`` if the document's TTL expired, and ``False`` if the document was deleted.
    """

    key: str
    expired: bool


@dataclasses.dataclass(frozen=True)
class Changed:
    """A watch event which reports that a counter or collection has changed. Read it to get the new contents.

    :param kind: The data type that changed.
    :param key: The key of the counter or collection.
    :param member: The field or member that changed. It is ``None`` for a counter, and if any field or member may have
        changed.
    """

    kind: Literal["counter", "map", "set", "sorted_set"]
    key: str
    member: str | None


@dataclasses.dataclass(frozen=True)
class Reset:
    """A watch event which reports that the watch has missed deletes.

    Discard all state that you built from earlier events. The watch next reports everything that the keyspace contains.
    """


V = TypeVar("V")  # With a type statement, `typing.get_args(Change)` would no longer return the events.
Change = Put[V] | Delete | Changed | Reset
"""The union of the events that a :class:`Watch` returns."""
