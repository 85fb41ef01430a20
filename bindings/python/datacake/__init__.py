"""Run a Datacake node inside a Python program.

A :class:`Node` joins a cluster and provides replicated documents, counters, collections (maps, sets and sorted sets),
registers, locks and consistent Redis databases::

    import json
    import datacake

    with datacake.Node(1, data="hello-data") as node:
        node.wait_ready()
        users = node.keyspace("users", json)
        users["ada"] = {"born": 1815}

A program can also add indexes that follow the shards of a keyspace (:class:`ShardService`), its own RPC methods
(:class:`Service`), components that start and stop with the node (:class:`Extension`) and replicated state machines
(:class:`StateMachine`).

Keys and names are ``str``. Durations are numbers of seconds or ``datetime.timedelta`` objects. Values are converted by
a :class:`Codec`: ``datacake.BYTES`` (the default) accepts ``bytes``, and ``datacake.TEXT`` accepts ``str``.
``datacake.Change`` is the union of the events that a :class:`Watch` returns.

The calls in this module block, and any thread may use any object. :mod:`datacake.aio` provides the same classes for
asyncio.
"""
from . import _c, aio
from ._backup import Backup, restore
from ._blocking import Extension, Node
from ._client import Client
from ._database import Database
from ._group import Group
from ._health import Finding, Health, Quorum
from ._machine import LogEntry, StateMachine
from ._registers import Lock, Register
from ._server import Call, current_call
from ._service import Service
from ._settings import Setting
from ._shard_events import ShardEvent, ShardRoute
from ._shard_service import ShardService, ShardState
from ._sharding import DatabaseShard, DatabaseShards, Rejection, ShardCheck, ShardCost
from ._shards import Shard, ShardedKeyspace, ShardHost, Shards
from ._storage import Row, StorageBackend
from ._storage_suite import check_backend
from ._store import Counter, Keyspace, Map, RedisList, Set, SortedSet
from ._values import BYTES, TEXT, TLS, Change, Changed, Codec, Delete, Entry, Level, Member, MemberEvent, Put, Reset
from ._watch import MemberWatch, ShardWatch, Watch
from .aio._database import Transaction
from .aio._group import ReplicaState
from .aio._store import Batch
from .errors import (
    BusyError,
    CanceledError,
    ClosedError,
    ConfirmationRequiredError,
    ConflictError,
    ConformanceError,
    CorruptStateError,
    DisconnectedError,
    Error,
    IncompleteError,
    InvalidError,
    LevelNotReachedError,
    LockLostError,
    NotEnoughNodesError,
    NotFoundError,
    NotJoinedError,
    RejectedError,
    RemoteError,
    StateMachineError,
    StorageError,
    TimedOutError,
    TooBigError,
    UnavailableError,
    UncertainError,
    VersionError,
)

__version__ = _c.text(_c.lib.cake_version())
__all__ = [
    "BYTES",
    "TEXT",
    "TLS",
    "Backup",
    "Batch",
    "BusyError",
    "Call",
    "CanceledError",
    "Change",
    "Changed",
    "Client",
    "ClosedError",
    "Codec",
    "ConfirmationRequiredError",
    "ConflictError",
    "ConformanceError",
    "CorruptStateError",
    "Counter",
    "Database",
    "DatabaseShard",
    "DatabaseShards",
    "Delete",
    "DisconnectedError",
    "Entry",
    "Error",
    "Extension",
    "Finding",
    "Group",
    "Health",
    "IncompleteError",
    "InvalidError",
    "Keyspace",
    "Level",
    "LevelNotReachedError",
    "Lock",
    "LockLostError",
    "LogEntry",
    "Map",
    "Member",
    "MemberEvent",
    "MemberWatch",
    "Node",
    "NotEnoughNodesError",
    "NotFoundError",
    "NotJoinedError",
    "Put",
    "Quorum",
    "RedisList",
    "Register",
    "RejectedError",
    "Rejection",
    "RemoteError",
    "ReplicaState",
    "Reset",
    "Row",
    "Service",
    "Set",
    "Setting",
    "Shard",
    "ShardCheck",
    "ShardCost",
    "ShardEvent",
    "ShardHost",
    "ShardRoute",
    "ShardService",
    "ShardState",
    "ShardWatch",
    "ShardedKeyspace",
    "Shards",
    "SortedSet",
    "StateMachine",
    "StateMachineError",
    "StorageBackend",
    "StorageError",
    "TimedOutError",
    "TooBigError",
    "Transaction",
    "UnavailableError",
    "UncertainError",
    "VersionError",
    "Watch",
    "aio",
    "check_backend",
    "current_call",
    "restore",
]
