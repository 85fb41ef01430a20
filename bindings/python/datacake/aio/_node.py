"""A node, with its store and its registers."""
import operator
import os
import pathlib
from collections.abc import Iterable
from typing import Any, Literal, Self, overload

from .. import _c, errors
from .._c import ffi, lib
from .._runtime import Runtime, through
from .._values import BYTES, TLS, Codec, Duration, Level, Member, Path, V
from .._waiting import Deadline, briefly
from ._registers import Lock, Register
from ._store import Keyspace


class Node:
    """A member of a cluster, in this process. `async with` starts and closes it.

    id           1 to 65535, unique in the cluster
    listen       a numeric address; port 0 is any free one, which `address` then tells
    seeds        "host:port" of other nodes; they need not be up
    data         a directory, with files of `storage`; None: all is in memory
    advertise    where others reach it, if not at `listen`
    keys, tls    secrets of 32 bytes that all nodes know (the first encrypts), and certificates
    timeout      for a write to reach its level, and for calls of registers
    """

    def __init__(self, id: int, listen: str = "127.0.0.1:0", *, seeds: Iterable[str] = (), data: Path | None = None,
                 storage: Literal["sqlite", "lmdb"] = "sqlite", advertise: str | None = None, cluster: str = "datacake",
                 data_center: str = "default", keys: Iterable[bytes] = (), tls: TLS | None = None,
                 timeout: Duration = 2) -> None:
        if not 1 <= operator.index(id) <= 65535:
            raise errors.InvalidError(f"the id of a node is 1 to 65535, not {id}")
        if storage not in ("sqlite", "lmdb"):
            raise errors.InvalidError(f"storage is 'sqlite' or 'lmdb', not {storage!r}")
        if isinstance(seeds, str) or isinstance(keys, bytes):
            raise TypeError("seeds and keys are lists")
        self.id, self.address = id, advertise or listen
        self._listen, self._storage, self._timeout_ms = listen, storage, _c.milliseconds(timeout)
        self._data = None if data is None else pathlib.Path(data).absolute()
        self._runtime = Runtime(id)
        self._config = _config(id, self._runtime.log, [
            ("listen_addr", listen), ("cluster_id", cluster), ("data_center", data_center),
            *([] if advertise is None else [("public_addr", advertise)]),
            *(("seed", seed) for seed in seeds), *(("cluster_key", key) for key in keys),
            *([] if tls is None else _tls_settings(tls))])

    def __repr__(self) -> str:
        return f"<Node {self.id} at {self.address}{', closed' if self.closed else ''}>"

    async def start(self) -> None:
        """Loads the data, and begins to look for the cluster."""
        self._runtime.open()
        try:
            await briefly(self._start)
        except BaseException:
            await self.close()
            raise

    async def close(self) -> None:
        """Leaves the cluster. Calls under way end with ClosedError, and loops over watches end."""
        await briefly(self._runtime.close)

    @property
    def closed(self) -> bool:
        return not self._runtime.is_open

    async def wait_ready(self, *ids: int, timeout: Duration | None = 60) -> None:
        """Until it has caught up, takes writes at quorum, and counts the nodes `ids` for its levels."""
        runtime, deadline = self._runtime, Deadline(timeout)

        def step() -> int:
            return through(runtime.gate, "store_wait_for", runtime.store, ids, len(ids), deadline.step_ms(0.1))

        while (err := await briefly(step)) == lib.CAKE_ETIMEDOUT and deadline.left:
            pass
        if err == lib.CAKE_ETIMEDOUT:
            readiness = _c.sized("cake_readiness_t")
            await briefly(lambda: runtime.call("store_readiness", runtime.store, readiness))
            _c.check(err, _c.text(readiness.why) or "it has not met all replicas", f"node {self.id} is not ready")
        _c.check(err)

    @overload
    def keyspace(self, name: str, *, level: Level = ...) -> Keyspace[bytes]: ...
    @overload
    def keyspace(self, name: str, codec: Codec[V], *, level: Level = ...) -> Keyspace[V]: ...
    def keyspace(self, name: str, codec: Codec[Any] = BYTES, *, level: Level = Level.QUORUM) -> Keyspace[Any]:
        """The documents of this name, written at `level`. It need not exist."""
        return Keyspace(self._runtime, name, _c.codec(codec), level)

    @overload
    def register(self, keyspace: str, key: str) -> Register[bytes]: ...
    @overload
    def register(self, keyspace: str, key: str, codec: Codec[V]) -> Register[V]: ...
    def register(self, keyspace: str, key: str, codec: Codec[Any] = BYTES) -> Register[Any]:
        """A register. Their keyspaces have nothing to do with those of documents."""
        return Register(self._runtime, keyspace, key, _c.codec(codec))

    def lock(self, name: str, *, timeout: Duration | None = None, lease: Duration = 10, holder: str = "") -> Lock:
        """A lock, not yet acquired. `with` waits for up to `timeout`. `holder` is what others are told of this one."""
        return Lock(self._runtime, name, lease, holder or self.address, timeout)

    async def keyspaces(self) -> list[str]:
        rows = await briefly(lambda: self._runtime.rows("store_keyspaces", self._runtime.store, lib.on_name))
        return [_c.decode(row.key) for row in rows]

    async def members(self) -> list[Member]:
        """All nodes that it knows, itself included."""
        return await briefly(self._members)

    async def forget(self, id: int) -> None:
        """Says that a node is gone for good: levels no longer count it."""
        await briefly(lambda: self._runtime.call("store_forget", self._runtime.store, id, about=f"node {id}"))

    async def choose_acceptors(self, *ids: int) -> None:
        """Names the nodes that keep registers and locks. Else they are chosen once all nodes have been up for 30 s."""
        await self._runtime.ask("registers_change", self._runtime.registers, ids, len(ids), callback=lib.on_agreed)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    def _start(self) -> None:
        runtime, address = self._runtime, ffi.new("char[]", 256)
        runtime.call("node_start", self._config, runtime.node, about=f"node {self.id} at {self._listen}")
        _c.check(lib.node_address(runtime.gate, runtime.node[0], address, len(address)))
        self.address = _c.text(address)
        runtime.store = self._open("store", _c.sized("cake_store_options_t", timeout_ms=self._timeout_ms))
        runtime.registers = self._open("registers", _c.sized("cake_registers_options_t", timeout_ms=self._timeout_ms,
                                                             store=runtime.store))

    def _open(self, part: str, options: Any) -> Any:
        runtime, path = self._runtime, self._data and self._data / part
        storage, handle = ffi.new("cake_storage_t **"), ffi.new(f"cake_{part}_t **")
        try:
            if path is None:
                runtime.call("memory_open", storage)
            else:
                path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                runtime.call(f"{self._storage}_open", bytes(path),
                             _c.sized(f"cake_{self._storage}_options_t", log=runtime.log), storage, about=str(path))
                if part == "registers":
                    options.place = _place(path)
            runtime.call(f"{part}_open", runtime.node[0], storage[0], options, handle, about=str(path or part))
            return handle[0]
        finally:
            if not handle[0]:
                lib.cake_storage_free(storage[0])

    def _members(self) -> list[Member]:
        members, count = ffi.new("cake_member_t **"), ffi.new("size_t *")
        self._runtime.call("node_members", self._runtime.node[0], members, count)
        try:
            return [Member(m.node_id, _c.text(m.address), _c.text(m.data_center),
                           _c.text(lib.cake_status_name(m.status)), _c.text(m.version)) for m in members[0][0:count[0]]]
        finally:
            lib.cake_members_free(members[0])


def _tls_settings(tls: TLS) -> list[tuple[str, Any]]:
    if not isinstance(tls, TLS):
        raise TypeError(f"tls is a datacake.TLS, not {type(tls).__name__}")
    return [(name, value) for name, value in vars(tls).items() if (name, value) != ("peer_name", None)]


def _config(id: int, log: Any, settings: list[tuple[str, Any]]) -> Any:
    config = ffi.gc(_c.allocated(lib.cake_node_config_new()), lib.cake_node_config_free)
    _c.check(lib.cake_node_config_set_number(config, b"node_id", id))
    _c.check(lib.cake_node_config_set_log(config, log))
    for name, value in settings:
        if not isinstance(value, (str, bytes, os.PathLike)):  # to pass over None would leave the node unprotected
            raise TypeError(f"{name} is str or bytes, not {type(value).__name__}")
        data = os.fsencode(value)
        _c.check(lib.cake_node_config_set_bytes(config, name.encode(), data, len(data)), about=name)
    return config


def _place(directory: pathlib.Path) -> int:
    """What a copy of the directory does not have: an acceptor that goes back to a copy must not vote again."""
    mark = directory / "born"
    mark.touch()  # a new time, so that tools which put back only what differs replace it too
    return int(lib.birth_ns(bytes(mark)))
