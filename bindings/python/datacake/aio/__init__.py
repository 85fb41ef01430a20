"""The asyncio interface of Datacake.

This module has the same classes as :mod:`datacake`, but every method that waits is a coroutine::

    async with datacake.aio.Node(1) as node:
        await node.wait_ready()
        await node.keyspace("greetings").put("hello", b"world")

Operators cannot be awaited, so use the methods ``get``, ``put``, ``delete``, ``contains`` and ``count`` instead. A
write may still be applied after its task is canceled. Import value classes, codecs and exceptions from :mod:`datacake`.
"""
from .._service import Service
from ._client import Client
from ._cluster import MemberWatch
from ._database import Database
from ._extensions import Extension
from ._group import Group
from ._node import Node
from ._registers import Lock, Register
from ._restore import restore
from ._store import Counter, Keyspace, Map, RedisList, Set, SortedSet
from ._watch import ShardWatch, Watch

__all__ = [
    "Client",
    "Counter",
    "Database",
    "Extension",
    "Group",
    "Keyspace",
    "Lock",
    "Map",
    "MemberWatch",
    "Node",
    "RedisList",
    "Register",
    "Service",
    "Set",
    "ShardWatch",
    "SortedSet",
    "Watch",
    "restore",
]
