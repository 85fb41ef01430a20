"""Datacake for asyncio: the classes of `datacake`, with coroutines where those wait. Values and errors are shared.

    async with datacake.aio.Node(1) as node:
        await node.wait_ready()
        await node.keyspace("greetings").put("hello", b"world")
"""
from ._node import Node
from ._registers import Lock, Register
from ._store import Counter, Keyspace, Map, Set, SortedSet
from ._watch import Watch

__all__ = ["Counter", "Keyspace", "Lock", "Map", "Node", "Register", "Set", "SortedSet", "Watch"]
