"""A node, together with its store and its registers."""
import operator
import os
import socket
import time
from collections.abc import Iterable, Mapping
from typing import Any, Literal, Self, overload

from .. import _c, _server, errors
from .._backup import Backup, back_up, load_shards, path_of
from .._c import ffi, lib
from .._config import name_arguments, node_config
from .._health import SIGNALS, Health, Signal, read_health
from .._keyspaces import c_name, checked_shards, copy_keyspace, operate_with_counts
from .._machine import KINDS_MAX, MachineHost, StateMachine
from .._operations import operate
from .._progress import Progress
from .._runtime import Runtime, through
from .._service import Service
from .._settings import Setting, change_setting, read_settings
from .._shard_service import ServiceHost, ShardService
from .._sharding import DatabaseShards, ShardCheck, read_database_shards, read_shard_check
from .._shards import Shards, read_shards
from .._storage import StorageBackend
from .._storage_adapter import Adapter
from .._values import BYTES, TLS, Codec, Duration, Level, Member, Path
from .._waiting import Deadline, briefly
from ._client import Client
from ._cluster import Cluster, MemberWatch, node_id
from ._database import DATABASES, Database
from ._extensions import Extension, Extensions
from ._group import Group
from ._registers import Lock, Register
from ._store import Keyspace

_FAILOVER_MS = 10_000  # A request to a Raft group must be able to outlast an election.
_NEVER = 2**64 - 1  # CAKE_BOOTSTRAP_NEVER
_GOSSIP_S = 3  # A node can be ready before the other nodes have learned that it has registers.


class Node:
    """A member of a cluster that runs in this process.

    Use ``async with`` to start and close the node.

    :param id: The node ID, from 1 to 65535. It must be unique in the cluster.
    :param listen: The numeric ``IP:PORT`` on which the node listens for other nodes. Port 0 selects a free port.
    :param seeds: The ``HOST:PORT`` addresses of other nodes to contact. The seeds do not have to be up yet.
    :param data: The data directory, which is created if necessary. Default: all data is kept in memory.
    :param storage: The storage backend for ``data``, ``"sqlite"`` or ``"lmdb"``. A :class:`~datacake.StorageBackend`
        holds the store instead, and the node closes it. Registers and groups then remain in ``data`` or in memory.
    :param advertise: The address at which other nodes reach this node. Default: the ``listen`` address.
    :param cluster: The name of the cluster. It must be the same on all nodes.
    :param data_center: The name of this node's data center.
    :param keys: The cluster keys, which are secrets of 32 bytes that all nodes share. The first key is used to encrypt.
    :param tls: The certificates for mutual TLS between nodes. Default: no TLS.
    :param timeout: The time limit for a write to reach its consistency level, and for a register operation.
    :param redis: The loopback ``IP:PORT`` of a Redis port whose 16 databases are consistent, which :meth:`database`
        requires. Port 0 selects a free port, and ``unix://PATH`` selects a Unix socket. Default: no Redis port.
    :param sharded: The numbers of the databases whose keys are spread over the nodes. All nodes need the same numbers.
    :param extensions: The extensions to start with the node, in this order. See :meth:`add_extension`.
    :param machines: The state machine classes whose Raft groups this node can replicate. :meth:`group` requires this
        list, which is empty if the node only sends requests.
    :param snapshot_after_bytes: The growth of a Raft log that triggers a snapshot. Default: 16 KiB to 16 MiB.
    :param bootstrap_expect: The number of empty nodes that must be up before they create a new cluster. With 0, the
        node only joins an existing cluster. Default: the node waits only for its seeds.
    :param replace_after: How long a voter or a replica of a group can be unreachable before another node replaces it.
    :param capacity_bytes: The node's share of each sharded keyspace is proportional to this number. Default: the size
        of the disk.
    :param shrink: With ``False``, the files of the backend keep their freed space, instead of returning it to the disk.
    :param checksums: With ``False``, the backend neither writes nor verifies checksums.
    :param http: The ``HOST:PORT`` of the operator's endpoint, which serves the HTTP API, the metrics and the web UI.
        Port 0 selects a free port. Default: no endpoint.
    :param http_token_file: The file with the tokens of the endpoint. An address outside the loopback requires it.
    :param services: The shard services of this node. Their states are in ``data``, or in a temporary directory.
    :raises InvalidError: A setting is invalid.
    :raises ConflictError: The address is in use, or the data directory belongs to another node.
    :raises BusyError: Another running node is using the data directory.

    The attribute ``id`` is the node ID. Once the node has started, the attribute ``address`` is the address that other
    nodes can use as a seed, and ``redis_address`` is the address of the Redis port or ``None``.
    """

    def __init__(self, id: int, listen: str = "127.0.0.1:0", *, seeds: Iterable[str] = (), data: Path | None = None,
                 storage: Literal["sqlite", "lmdb"] | StorageBackend = "sqlite", advertise: str | None = None,
                 cluster: str = "datacake", data_center: str = "default", keys: Iterable[bytes] = (),
                 tls: TLS | None = None, timeout: Duration = 2, redis: str | None = None,
                 extensions: Iterable[Extension] = (),
                 machines: Iterable[type[StateMachine]] | None = None, snapshot_after_bytes: int | None = None,
                 bootstrap_expect: int | None = None, replace_after: Duration = 300,
                 sharded: Iterable[int] = (), capacity_bytes: int | None = None, shrink: bool = True,
                 checksums: bool = True, http: str | None = None, http_token_file: Path | None = None,
                 services: Iterable[ShardService] = ()) -> None:
        node_id(id)
        if not isinstance(storage, StorageBackend) and storage not in ("sqlite", "lmdb"):
            raise errors.InvalidError(f"storage must be 'sqlite', 'lmdb' or a StorageBackend object, not {storage!r}")
        if isinstance(seeds, str) or isinstance(keys, bytes):
            raise TypeError("seeds and keys must be lists, even if they have only one item")
        if snapshot_after_bytes is not None and _c.int64(snapshot_after_bytes) < 1:
            raise errors.InvalidError(f"snapshot_after_bytes must be at least 1, not {snapshot_after_bytes}")
        if bootstrap_expect is not None and not 0 <= _c.int64(bootstrap_expect) <= 65535:
            raise errors.InvalidError(f"bootstrap_expect must be from 0 to 65535, not {bootstrap_expect}")
        if capacity_bytes is not None and _c.int64(capacity_bytes) < 1:
            raise errors.InvalidError(f"capacity_bytes must be at least 1, not {capacity_bytes}")
        self._capacity_bytes, self._shrink, self._checksums = capacity_bytes or 0, shrink, checksums
        self._sharded = {operator.index(number) for number in sharded}
        if not self._sharded <= set(range(DATABASES)):
            raise errors.InvalidError(f"sharded must list numbers from 0 to {DATABASES - 1}, not {self._sharded}")
        if self._sharded and redis is None:
            raise errors.InvalidError("sharded requires a Redis port; create the node with redis='127.0.0.1:0'")
        self._http = _endpoint_settings(http, http_token_file)
        self._http_address: str | None = None
        self.id, self.address = id, advertise or listen
        self.redis_address = redis
        self._listen, self._storage, self._timeout_ms = listen, storage, _c.milliseconds(timeout, "timeout")
        self._data = ffi.NULL if data is None else path_of(data)
        self._replace_after_ms = _c.milliseconds(replace_after, "replace_after")
        self._runtime = Runtime(id)
        if isinstance(storage, StorageBackend):
            self._runtime.backend = Adapter(storage, self._runtime.log_backend_failure)
        self._cluster = Cluster(self._runtime, id, data_center)
        self._extensions, self._initial_extensions = Extensions(self._runtime), list(extensions)
        self._machines = None if machines is None else MachineHost(self._runtime, id, machines)
        self._services = ServiceHost(self._runtime, id, services, None if data is None else os.fsdecode(data))
        self._groups, self._snapshot_after_bytes = ffi.NULL, snapshot_after_bytes or 0
        self._config = node_config(id, self._runtime.log, [
            ("listen_addr", listen), ("cluster_id", cluster), ("data_center", data_center),
            *([] if advertise is None else [("public_addr", advertise)]),
            *(("seed", seed) for seed in seeds), *(("cluster_key", key) for key in keys),
            *([] if tls is None else _tls_settings(tls))])
        if bootstrap_expect is not None:
            _c.check(lib.cake_node_config_set_number(self._config, b"bootstrap_expect", bootstrap_expect or _NEVER))

    def __repr__(self) -> str:
        return f"<Node {self.id} at {self.address}{', closed' if self.closed else ''}>"

    async def start(self) -> None:
        """Load the data and start looking for the cluster. A node can be started only once.

        This method does not wait for other nodes. Call :meth:`wait_ready` before the first write.
        """
        self._runtime.open()
        try:
            await briefly(self._start)
            for extension in self._initial_extensions:
                await self.add_extension(extension)
        except BaseException:
            await self.close()
            raise

    async def close(self) -> None:
        """Stop the extensions in reverse order, leave the cluster and stop the node.

        Calls that are in progress raise :exc:`~datacake.ClosedError`, and loops over watches finish. Locks that the
        node still holds become free when their leases expire.

        If an extension raises an exception while it stops, the exception is logged and the node still closes.

        If the call is canceled while it waits, the node still stops. Call this method again to wait until it has.
        """
        await self._extensions.close_node()

    @property
    def closed(self) -> bool:
        """This property is ``True`` if the node is not running in this process."""
        return not self._runtime.is_open

    @property
    def http_address(self) -> str | None:
        """This property is the ``IP:PORT`` of the operator's endpoint, or ``None`` if the node has not opened one."""
        return self._http_address

    async def wait_ready(self, *ids: int, timeout: Duration | None = 60) -> None:
        """Wait until the node has caught up with the cluster and accepts writes at consistency level ``QUORUM``.

        :param ids: The IDs of nodes that this node must also count as replicas before the call returns. Pass the IDs of
            all nodes when you start a new cluster.
        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :raises TimedOutError: The node is not ready in time. The message gives the reason.
        """
        runtime, deadline = self._runtime, Deadline(timeout)

        def step() -> int:
            return through(runtime.gate, "store_wait_for", runtime.store, ids, len(ids), deadline.step_ms(0.1))

        while (err := await briefly(step)) == lib.CAKE_ETIMEDOUT and deadline.left:
            pass
        if err == lib.CAKE_ETIMEDOUT:
            readiness = _c.sized("cake_readiness_t")
            await briefly(lambda: runtime.call("store_readiness", runtime.store, readiness))
            _c.check(err, _c.text(readiness.why) or "some replicas are missing", f"node {self.id} is not ready")
        _c.check(err)

    @overload
    def keyspace(self, name: str, *, level: Level = ..., read_level: Level = ...) -> Keyspace[bytes]: ...
    @overload
    def keyspace[V](self, name: str, codec: Codec[V], *, level: Level = ...,
                    read_level: Level = ...) -> Keyspace[V]: ...
    def keyspace(self, name: str, codec: Codec[Any] = BYTES, *, level: Level = Level.QUORUM,
                 read_level: Level = Level.NONE) -> Keyspace[Any]:
        """Return the keyspace with this name. A keyspace is created by the first write to it.

        :param codec: The codec that converts values to and from bytes. Default: values are ``bytes``.
        :param level: The default consistency level for writes to the keyspace, including its counters and collections.
        :param read_level: The consistency level of all reads and scans, including those of counters and collections.
            Default: only the serving replica's copy is read.
        """
        return Keyspace(self._runtime, name, _c.codec(codec), level, read_level)

    @overload
    def register(self, keyspace: str, key: str) -> Register[bytes]: ...
    @overload
    def register[V](self, keyspace: str, key: str, codec: Codec[V]) -> Register[V]: ...
    def register(self, keyspace: str, key: str, codec: Codec[Any] = BYTES) -> Register[Any]:
        """Return the register with this keyspace name and key. The register does not have to exist.

        Registers are separate from documents, even if their keyspaces have the same name.

        :param codec: The codec that converts values to and from bytes. Default: values are ``bytes``.
        """
        return Register(self._runtime, keyspace, key, _c.codec(codec))

    @overload
    def database(self, number: int = 0) -> Database[bytes]: ...
    @overload
    def database[V](self, number: int, codec: Codec[V]) -> Database[V]: ...
    def database(self, number: int = 0, codec: Codec[Any] = BYTES) -> Database[Any]:
        """Return the consistent Redis database with this number, from 0 to 15.

        The node must have been created with ``redis``.

        :param codec: The codec that converts values to and from bytes. Default: values are ``bytes``.
        """
        self._require_redis()
        return Database(self._runtime, number, _c.codec(codec))

    def group(self, name: str, machine: type[StateMachine] | str | None = None, codec: Codec[Any] | None = None, *,
              replicas: int = 3, min_replicas: int | None = None) -> Group:
        """Return a handle of the Raft group with this name. The first request creates the group if it does not exist.

        The node must have been created with ``machines``.

        :param machine: The class of the state machine, or the name of its kind. Default: use only an existing group.
        :param codec: The codec for commands, queries and results. Default: the ``codec`` of the class, or ``bytes``.
        :param replicas: The number of replicas of a new group, from 1 to 7.
        :param min_replicas: The number of nodes that must be up to create the group. Default: a majority of replicas.
        :raises ConflictError: The group is known with a different kind.
        """
        if self._machines is None:
            raise errors.InvalidError("this node has no Raft groups; create it with machines=[...], which may be empty")
        return Group(self._runtime, self._groups, name, machine, codec, replicas, min_replicas)

    def lock(self, name: str, *, timeout: Duration | None = None, lease: Duration = 10, holder: str = "") -> Lock:
        """Return an object for the cluster-wide lock with this name, without acquiring the lock.

        :param timeout: How long ``with`` and :meth:`Lock.acquire` wait for the lock. Default: no limit.
        :param lease: How long the lock stays held if this node stops renewing it. The minimum is 0.1 seconds.
        :param holder: The description of this client that :meth:`Lock.holder` returns to other clients. Default: the
            node's address.
        """
        return Lock(self._runtime, name, lease, holder or self.address, timeout)

    async def add_service(self, service: Service) -> None:
        """Start serving the methods that the service has at this moment.

        Handlers that are ``async`` run on the event loop that calls this method.

        :raises ConflictError: The node already has a service with the same name.
        """
        await _server.add_service(self._runtime.rpc, service)

    async def remove_service(self, service: Service | str, *, timeout: Duration = 5) -> None:
        """Stop serving a service, and wait for its running calls. Pass the service or its name.

        New calls fail immediately with :exc:`~datacake.UnavailableError`. A handler that removes its own service does
        not wait.

        :param timeout: How long running calls may continue. Then they fail with :exc:`~datacake.CanceledError`.
        :raises NotFoundError: The node has no service with this name.
        """
        await _server.remove_service(self._runtime.rpc, service, timeout)

    @overload
    def client(self, service: str, *, timeout: Duration | None = ...) -> Client[bytes]: ...
    @overload
    def client[V](self, service: str, codec: Codec[V], *, timeout: Duration | None = ...) -> Client[V]: ...
    def client(self, service: str, codec: Codec[Any] = BYTES, *, timeout: Duration | None = 10) -> Client[Any]:
        """Return a client that calls the RPC service with this name on any node.

        :param codec: The codec for requests and responses. Default: both are ``bytes``.
        :param timeout: The default time limit for calls, or ``None`` for no limit. It does not apply to streams.
        """
        return Client(self._runtime, self.select, service, codec, timeout)

    async def create_keyspace(self, name: str, *, shards: int = 64, replicas: int | Mapping[str, int] = 3,
                              if_missing: bool = False, timeout: Duration | None = 300,
                              progress: Progress | None = None) -> None:
        """Create a sharded keyspace, of which each node stores only a part. Other keyspaces need no creation.

        The call succeeds if the keyspace already exists with the same numbers. The shards cannot change later.

        :param shards: The number of shards, from 1 to 1,024.
        :param replicas: The number of nodes that store each shard, from 1 to 7, or such a number for each data center,
            as in ``{"east": 3, "west": 3}``.
        :param if_missing: Accept an existing keyspace with any numbers, and wait for the nodes that a new keyspace
            requires. Set this argument in a call that every node repeats at every start.
        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :param progress: A function that is called with a description of each step, and then of the outcome.
        :raises ConflictError: The keyspace has documents, or exists with other numbers.
        :raises NotEnoughNodesError: A node is down, or the cluster has fewer nodes than ``replicas``.
        :raises VersionError: A node is too old for sharded keyspaces.
        """
        await operate_with_counts(self._runtime, name, replicas, timeout, progress,
                                  action=lib.CAKE_CLUSTER_CREATE_KEYSPACE, shards=checked_shards(shards),
                                  if_missing=_c.flag("if_missing", if_missing))

    async def alter_keyspace(self, name: str, *, replicas: int | Mapping[str, int], confirm: bool = False,
                             timeout: Duration | None = 300, progress: Progress | None = None) -> None:
        """Change the replica counts of a sharded keyspace, which keeps serving.

        The call returns when the cluster has stored the counts. :meth:`shards` shows the moves that follow.

        :param replicas: The number of replicas, as for :meth:`create_keyspace`.
        :param confirm: ``True`` changes the counts even while shards of the keyspace are moving.
        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :param progress: A function that is called with a description of each step, and then of the outcome.
        :raises NotFoundError: There is no such sharded keyspace.
        :raises NotEnoughNodesError: The cluster or a data center has fewer nodes than replicas.
        :raises ConfirmationRequiredError: Shards of the keyspace are moving.
        """
        await operate_with_counts(self._runtime, name, replicas, timeout, progress,
                                  action=lib.CAKE_CLUSTER_ALTER_KEYSPACE, confirm=_c.flag("confirm", confirm))

    async def delete_keyspace(self, name: str, *, timeout: Duration | None = 300,
                              progress: Progress | None = None) -> None:
        """Delete a sharded keyspace with all its data.

        While a node is down, the name stays reserved until that node has returned or is removed.

        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :param progress: A function that is called with a description of each step, and then of the outcome.
        :raises NotFoundError: There is no such sharded keyspace.
        :raises ConflictError: A Redis database uses the keyspace.
        """
        await operate(self._runtime, timeout, progress, action=lib.CAKE_CLUSTER_DELETE_KEYSPACE, keyspace=c_name(name))

    async def copy_keyspace(self, source: str, target: str, *, shards: int | None = None, replicas: int | None = None,
                            confirm: bool = False, until_idle: Duration | None = None,
                            unverified: bool = False) -> None:
        """Copy a keyspace into a new or empty sharded keyspace, with its counters, collections and TTLs.

        The target rejects all requests until the copy has finished. After an exception, repeat the call. The source may
        change meanwhile, but must be idle at the end, so that the copy can be verified.

        :param shards: The number of shards of a new target. Default: 64.
        :param replicas: The number of replicas of a new target. Default: 3.
        :param confirm: ``True`` accepts the copy even if it has missed changes of the source.
        :param until_idle: The copy follows the source until that has not changed for this time. Default: no wait.
        :param unverified: ``True`` accepts a source that keeps changing. The copy then lacks the latest writes.
        :raises NotFoundError: The source is empty.
        :raises ConflictError: The target has documents.
        :raises ConfirmationRequiredError: The source keeps changing, or the copy has missed changes of the source.
        """
        await copy_keyspace(self._runtime, source, target, shards, replicas, confirm, until_idle, unverified)

    async def shards(self) -> Shards:
        """Ask all live nodes for the status of the sharded keyspaces. The call takes at most two seconds."""
        return await briefly(lambda: read_shards(self._runtime))

    async def database_shards(self) -> DatabaseShards:
        """Return this node's view of the sharded Redis databases, which is about a second old."""
        self._require_redis()
        return await briefly(lambda: read_database_shards(self._runtime))

    async def start_shard_check(self, database: int, duration: Duration) -> None:
        """Count the commands of this node's Redis clients that would need a transaction across shards.

        The commands still run normally. The check replaces the previous one, and :meth:`shard_check` has its results.

        :param duration: How long the check observes the commands. The maximum is one day.
        """
        number, duration_ms = self.database(database).number, _c.milliseconds(duration)
        if duration_ms > lib.CAKE_REDIS_SHARD_CHECK_MAX_MS:
            raise errors.InvalidError("a shard check can last at most one day")
        await briefly(lambda: self._runtime.call("redis_start_shard_check", self._runtime.redis, number, duration_ms))

    async def shard_check(self) -> ShardCheck:
        """Return the results of this node's shard check so far.

        :raises NotFoundError: :meth:`start_shard_check` has not been called.
        """
        self._require_redis()
        return await briefly(lambda: read_shard_check(self._runtime))

    async def pause_moves(self, *, timeout: Duration | None = 300) -> None:
        """Stop the moves that only improve the placement of data, for all shards and groups of the cluster.

        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :raises VersionError: A node is too old for the pause.
        """
        await operate(self._runtime, timeout, None, action=lib.CAKE_CLUSTER_PAUSE_MOVES)

    async def resume_moves(self, *, timeout: Duration | None = 300) -> None:
        """End the pause of :meth:`pause_moves` or of ``datacake shards --pause``."""
        await operate(self._runtime, timeout, None, action=lib.CAKE_CLUSTER_RESUME_MOVES)

    async def settings(self) -> dict[str, Setting]:
        """Return the cluster settings of this node by name, and the values that the cluster stores for its servers."""
        return await briefly(lambda: read_settings(self._runtime))

    async def set_setting(self, name: str, value: str | int) -> None:
        """Store a setting in the cluster, and wait until all live nodes have applied it.

        The names and values are those of ``datacake config``. A stored value overrides the arguments of every node.
        The change continues if the call is interrupted, and :meth:`close` waits up to a minute for its end.

        :raises InvalidError: The value is invalid, or a node could not honor it.
        :raises NotFoundError: The setting does not exist, or it applies only to servers and no server is up.
        :raises ConflictError: Another client has changed the setting concurrently.
        :raises NotEnoughNodesError: A majority of the voters is not reachable.
        :raises UncertainError: The change may or may not take effect. Repeat the call.
        """
        if isinstance(value, bool) or not isinstance(value, (str, int)):
            raise TypeError(f"the value of a setting must be str or int, not {type(value).__name__}")
        await change_setting(self._runtime, name, str(value))

    async def unset_setting(self, name: str) -> None:
        """Delete a stored setting, so that the arguments of each node apply again. See :meth:`set_setting`."""
        await change_setting(self._runtime, name, None)

    async def keyspaces(self) -> list[str]:
        """Return the names of the keyspaces in this node's copy of the store."""
        rows = await briefly(lambda: self._runtime.rows("store_keyspaces", self._runtime.store, lib.on_name))
        return [_c.decode(row.key) for row in rows]

    async def members(self) -> list[Member]:
        """Return all nodes in this node's membership list, including this node."""
        return await briefly(self._cluster.members)

    async def wait_for_members(self, *ids: int, timeout: Duration | None = 60) -> None:
        """Wait until the nodes with these IDs are alive. Before you use the store, call :meth:`wait_ready` instead.

        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :raises TimedOutError: A node is not alive in time. The message lists the missing nodes.
        """
        runtime, deadline, wanted = self._runtime, Deadline(timeout), [node_id(id) for id in ids]

        def step() -> int:
            return through(runtime.gate, "node_wait_for", runtime.node[0], wanted, len(wanted), deadline.step_ms(0.1))

        while (err := await briefly(step)) == lib.CAKE_ETIMEDOUT:
            alive = {member.id for member in await self.members() if member.status == "alive"}
            if not deadline.left and (missing := sorted(set(wanted) - alive)):
                _c.check(err, f"the nodes {missing} were not alive before the timeout")
        _c.check(err)

    def watch_members(self) -> MemberWatch:
        """Return a watch that reports each member that is up, and then every change to the membership."""
        return MemberWatch(self._runtime)

    @overload
    async def publish(self, name: str, value: bytes) -> None: ...
    @overload
    async def publish[V](self, name: str, value: V, codec: Codec[V]) -> None: ...
    async def publish(self, name: str, value: Any, codec: Codec[Any] = BYTES) -> None:
        """Publish metadata about this node, such as its role, to all members by gossip.

        The value replaces any earlier value with this name, and lasts until the node closes.

        :param name: The name of the value, which can have up to 63 bytes.
        :param codec: The codec that converts the value to bytes. Default: the value is ``bytes``.
        :raises TooBigError: The value exceeds 16 KiB, or this node already publishes 256 names.
        """
        data = _c.dump(_c.codec(codec), value)
        await briefly(lambda: self._cluster.publish(name, data))

    async def unpublish(self, name: str) -> None:
        """Remove the metadata that this node has published under this name, if there is any."""
        await briefly(lambda: self._cluster.unpublish(name))

    @overload
    async def published(self, name: str) -> dict[int, bytes]: ...
    @overload
    async def published[V](self, name: str, codec: Codec[V]) -> dict[int, V]: ...
    async def published(self, name: str, codec: Codec[Any] = BYTES) -> dict[int, Any]:
        """Return the metadata with this name by node ID, for all members that are up and publish the name.

        The result includes this node. The values of other nodes arrive by gossip, and can lag behind.

        :param codec: The codec that converts the values from bytes. Default: values are ``bytes``.
        """
        loads = _c.codec(codec).loads
        return {id: loads(data) for id, data in (await briefly(lambda: self._cluster.published(name))).items()}

    async def select(self, level: Level, *, among: Iterable[int] | None = None) -> list[int]:
        """Return the IDs of as many other nodes as the consistency level requires.

        The result never includes this node, although the quorum levels count it. Healthy nodes are preferred, and
        successive calls rotate among equally good nodes. ``ONE``, ``TWO`` and ``THREE`` prefer other data centers.

        :param among: The IDs of the nodes to choose from. Default: all members that have not left the cluster.
        :raises NotEnoughNodesError: Too few of the nodes are up.
        """
        ids = None if among is None else {node_id(id) for id in among}
        return await briefly(lambda: self._cluster.select(level, ids))

    def now(self) -> int:
        """Return a timestamp of the cluster clock that is greater than all that this node has issued or observed.

        The clock is a hybrid logical clock. ``timestamp >> 16`` is close to the Unix time in milliseconds.
        """
        return self._runtime.call("node_now", self._runtime.node[0])

    def observe(self, timestamp: int) -> None:
        """Advance the cluster clock, so that :meth:`now` returns timestamps that are greater than ``timestamp``.

        Calls between nodes carry the clock automatically. Use this method for timestamps that arrive in another way.

        :raises UnavailableError: The timestamp is more than 60 seconds ahead of the wall clock, and was ignored.
        """
        if not 0 <= operator.index(timestamp) < 2**64:
            raise errors.InvalidError(f"a timestamp must be from 0 to 2**64 - 1, not {timestamp}")
        self._runtime.call("node_observe", self._runtime.node[0], timestamp, about=f"the timestamp {timestamp}")

    @property
    def extensions(self) -> dict[str, Extension]:
        """The running extensions by name, in the order in which they started. The dictionary is a copy."""
        return self._extensions.by_name()

    async def add_extension(self, extension: Extension) -> None:
        """Start an extension, which then runs until it is removed or the node closes.

        If the extension's ``start`` method raises an exception, this call raises it and the extension is not added.

        :raises ConflictError: The node already has an extension with the same name.
        """
        await self._extensions.add(extension, self, Extension)

    async def remove_extension(self, extension: Extension | str) -> None:
        """Stop and remove an extension. Pass the extension or its name.

        If the extension's ``stop`` method raises an exception, this call raises it, but the extension is still removed.

        :raises NotFoundError: No running extension has this name.
        """
        await self._extensions.remove(extension)

    async def cluster_uuid(self) -> str | None:
        """Return the UUID of the cluster, or ``None`` if the node has not created or joined a cluster yet.

        The UUID differs between any two clusters, and changes with a recovery or a restore.
        """
        runtime, uuid = self._runtime, ffi.new("char[]", lib.CAKE_UUID_TEXT_MAX)
        try:
            await briefly(lambda: runtime.call("node_cluster_uuid", runtime.node[0], uuid))
        except errors.NotFoundError:
            return None
        return _c.text(uuid)

    async def health(self) -> Health:
        """Return the signals of this node, and the current problems of the node and its cluster.

        The call does not wait for other nodes, so the first call may report a ready node as not ready yet.
        """
        return await briefly(lambda: read_health(self._runtime))

    async def wait(self, signal: Signal = "ready", *, timeout: Duration | None = 300,
                   progress: Progress | None = None) -> None:
        """Wait until this node gives a signal. Unlike :meth:`wait_ready`, the call also covers registers and groups.

        :param signal: ``"serving"``, ``"ready"`` or ``"safe_to_stop"``. :class:`~datacake.Health` describes them.
        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :param progress: A function that is called with a description of each step, and then of the outcome.
        :raises TimedOutError: The node does not give the signal in time. The message gives the reason.
        :raises ConflictError: The cluster has too few voters for this node to become safe to stop.
        """
        if signal not in SIGNALS:
            raise errors.InvalidError(f"signal must be 'serving', 'ready' or 'safe_to_stop', not {signal!r}")
        await operate(self._runtime, timeout, progress, action=lib.CAKE_CLUSTER_WAIT, signal=SIGNALS[signal])

    async def forget(self, id: int, *, drain: bool = False, confirm: bool = False, timeout: Duration | None = 300,
                     progress: Progress | None = None) -> None:
        """Remove (decommission) a node, so that consistency levels no longer count it and its votes move.

        With ``drain``, ``confirm`` or ``progress``, the call waits until the votes have moved, and can be repeated
        after an interruption. Otherwise, the call returns as soon as this node has stored the removal.

        :param drain: Allow the node to be running. It hands over its votes and delivers its queued writes first.
        :param confirm: Continue with fewer voters if no other node can take over the votes, and accept the loss of the
            shards that depend on the node.
        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :param progress: A function that is called with a description of each step, and then of the outcome.
        :raises NotFoundError: No replica has this ID.
        :raises BusyError: The node is still up. A call that waits raises ``ConflictError`` instead.
        :raises ConflictError: The node has the last copy of a shard, and ``confirm`` is not set.
        :raises ConfirmationRequiredError: No other node can take over the votes of the running node.
        :raises NotEnoughNodesError: The remaining nodes would have no majority.
        :raises TimedOutError: The removal is unfinished. Repeat the call to continue.
        """
        if _c.flag("drain", drain) | _c.flag("confirm", confirm) or progress is not None:
            await operate(self._runtime, timeout, progress, action=lib.CAKE_CLUSTER_FORGET, node_id=node_id(id),
                          drain=drain, confirm=confirm)
        else:
            await briefly(lambda: self._runtime.call("store_forget", self._runtime.store, id, about=f"node {id}"))

    async def set_replicas(self, count: int, *, group: str | None = None, timeout: Duration | None = 300,
                           progress: Progress | None = None) -> None:
        """Change the number of voters, which store the registers, the locks and the consistent databases.

        :param count: The new number of voters, from 1 to 7. The cluster must already have that many nodes.
        :param group: The name of a Raft group. The call then changes only the number of that group's replicas.
        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :param progress: A function that is called with a description of each step, and then of the outcome.
        :raises NotEnoughNodesError: Too few nodes are up.
        :raises NotFoundError: The group does not exist.
        :raises TimedOutError: The change is unfinished. Repeat the call to continue.
        """
        if not 1 <= operator.index(count) <= lib.CAKE_ACCEPTORS_MAX:
            raise errors.InvalidError(f"count must be from 1 to {lib.CAKE_ACCEPTORS_MAX}, not {count}")
        await operate(self._runtime, timeout, progress, action=lib.CAKE_CLUSTER_REPLICAS, count=count,
                      group=ffi.NULL if group is None else ffi.new("char[]", _c.name(group)))

    async def recover(self, *, confirm: bool = False, keep: int | None = None, timeout: Duration | None = 300,
                      progress: Progress | None = None) -> str:
        """Continue the cluster on its live nodes after a majority is permanently lost, and return a report.

        Acknowledged writes that only the lost nodes had are gone. Stop all holders of locks before the call.

        :param confirm: Accept the losses of the latest listing, or any losses if no call has listed them within the
            last hour. Otherwise, the call changes nothing.
        :param keep: The ID of the side of a split Raft group that survives. The exception for a split lists the IDs.
        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :param progress: A function that is called with a description of each step, and then of the outcome.
        :raises ConfirmationRequiredError: ``confirm`` is not set, or the losses have grown. The message lists the lost
            nodes and the losses.
        :raises ConflictError: Only a minority is down, or a split group requires ``keep``.
        :raises TimedOutError: The recovery is unfinished. Repeat the call to continue.
        """
        if keep is not None and not 0 < operator.index(keep) < 2**64:
            raise errors.InvalidError(f"keep must be from 1 to 2**64 - 1, not {keep}")
        return await operate(self._runtime, timeout, progress, action=lib.CAKE_CLUSTER_RECOVER,
                             confirm=_c.flag("confirm", confirm), keep_id=keep or 0)

    async def backup(self, directory: Path, *, progress: Progress | None = None) -> Backup:
        """Back up the documents, registers and Raft groups of the running cluster, for :func:`restore`.

        The backup has the documents of all live nodes, and every change of a register or group that was acknowledged
        before the call. After an exception or a crash, repeat the call. An unfinished backup cannot be restored.

        If no live node runs a group, the backup is partial, and the call logs a warning.

        :param directory: The directory for the backup, which must be empty or not exist. Its parent must exist.
        :param progress: A function that is called with a description of each step.
        :raises InvalidError: This node has no data directory.
        :raises ConflictError: The directory is not empty, or a group is split.
        :raises NotEnoughNodesError: The registers or a group lack a majority, or no live node runs the consistent Redis
            databases of the cluster.
        """
        if not self._data:
            raise errors.InvalidError("this node keeps its data in memory; back up through a node with data=...")
        return await back_up(self._runtime, directory, progress)

    async def restore_shards(self, backup: Path, *, progress: Progress | None = None) -> None:
        """Load the sharded keyspaces of a backup into the cluster that :func:`restore` has made of that backup.

        Start all nodes first, because the shards are placed on the present nodes. After an exception, repeat the call.

        :param progress: A function that is called with a description of each step.
        :raises NotFoundError: ``backup`` is not a finished backup, or the cluster was not restored from it.
        :raises NotEnoughNodesError: A node is down.
        :raises StorageError: The backup is damaged, or a disk is full or has failed.
        """
        await load_shards(self._runtime, backup, progress)

    async def choose_acceptors(self, *ids: int) -> None:
        """Make the nodes with these IDs the acceptors, which store registers and locks.

        A cluster chooses its acceptors automatically, so most programs do not need this call.
        Acceptors should have a data directory.

        :raises NotEnoughNodesError: A required node is not up.
        :raises BusyError: Another change of the acceptors is in progress.
        """
        runtime, deadline = self._runtime, Deadline(_GOSSIP_S)
        while True:
            try:
                await runtime.ask("registers_change", runtime.registers, ids, len(ids), callback=lib.on_agreed)
                return
            except errors.NotEnoughNodesError:
                if not deadline.left:
                    raise
            await briefly(lambda: time.sleep(0.05))

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    def _require_redis(self) -> None:
        if self.redis_address is None:
            raise errors.InvalidError("this node has no consistent databases; create it with redis='127.0.0.1:0'")

    def _start(self) -> None:
        runtime, address, outcome = self._runtime, ffi.new("char[]", 256), _c.sized("cake_cluster_outcome_t")
        storage = ffi.new("char[]", self._storage.encode()) if isinstance(self._storage, str) else ffi.NULL
        name = ffi.new("char[]", os.fsencode(socket.gethostname()))
        machines = self._start_machines()
        store = _c.sized("cake_store_options_t", timeout_ms=self._timeout_ms, capacity_bytes=self._capacity_bytes,
                         machine_name=name)
        registers = _c.sized("cake_registers_options_t", timeout_ms=self._timeout_ms,
                             replace_after_ms=self._replace_after_ms)
        groups = _c.sized("cake_groups_options_t", machines=machines, machine_count=len(machines), machine_name=name,
                          timeout_ms=max(self._timeout_ms, _FAILOVER_MS),
                          snapshot_after_bytes=self._snapshot_after_bytes)
        has_redis = self.redis_address is not None
        options = _c.sized("cake_instance_options_t", path=self._data, storage=storage, node=self._config, store=store,
                           registers=registers, groups=groups if has_redis or self._machines is not None else ffi.NULL,
                           consistent_dbs=2**DATABASES - 1 if has_redis else 0, never_shrinks=not self._shrink,
                           omits_checksums=not self._checksums)
        parts, services = ffi.new("cake_instance_t *"), self._services.start()
        start = ffi.new("instance_start_t *", {"services": services, "service_count": len(services)})
        options.prepare, options.arg = lib.on_prepare, start
        if runtime.backend is not None:
            options.open_store, start.storage = lib.on_open_store, ffi.cast("cake_storage_t *", runtime.backend.storage)
        http = _c.allocated(lib.endpoint_options_new(options, *self._http)) if self._http else ffi.NULL
        err = lib.node_open(runtime.gate, options, runtime.instance, parts, outcome)
        lib.endpoint_options_free(http)
        if err:
            message = name_arguments(_c.text(outcome.message))
            error = runtime.explain(_c.error(err, message, f"node {self.id} at {self._listen}"))
            if runtime.backend is not None:  # The start may have failed before the instance took the backend.
                runtime.backend.run(Adapter.close)
            raise error
        runtime.node[0], runtime.store, runtime.registers = parts.node, parts.store, parts.registers
        self._groups = parts.groups
        _c.check(lib.node_address(runtime.gate, runtime.node[0], address, len(address)))
        self.address = _c.text(address)
        if self._http:
            _c.check(lib.endpoint_address(runtime.gate, runtime.instance[0], address))
            self._http_address = _c.text(address)
        if self.redis_address is not None:
            self._open_redis(self.redis_address, self._groups)

    def _start_machines(self) -> Any:
        kinds = [] if self._machines is None else self._machines.start()
        if self.redis_address is not None:
            kinds = [*kinds, lib.cake_redis_machine(), lib.cake_redis_shard_machine()]
        # A node with the maximum number of its own machines has no room for the machine of the shards.
        return ffi.new("cake_machine_t *[]", kinds if self._sharded else kinds[:KINDS_MAX + 1])

    def _open_redis(self, listen: str, groups: Any) -> None:
        runtime, redis, address = self._runtime, ffi.new("cake_redis_t **"), ffi.new("char[]", 256)
        is_socket = listen.startswith("unix://")
        where = ffi.new("char[]", _c.name(listen.removeprefix("unix://")))
        keyspaces = [ffi.new("char[]", b"redis-%d" % number) for number in range(DATABASES)]
        dbs = ffi.new("cake_redis_db_t[]", [{"number": n, "keyspace": name} for n, name in enumerate(keyspaces)])
        options = _c.sized("cake_redis_options_t", dbs=dbs, db_count=DATABASES, groups=groups,
                           consistent_dbs=2**DATABASES - 1, sharded_dbs=sum(1 << number for number in self._sharded),
                           **{"unix_socket" if is_socket else "listen_addr": where})
        runtime.call("redis_open", runtime.store, options, redis,
                     about=f"the Redis port at {listen}{'' if is_socket else ' (loopback only)'}")
        _c.check(lib.redis_address(runtime.gate, redis[0], address))
        runtime.redis, self.redis_address = redis[0], listen if is_socket else _c.text(address)
        if self._http:
            _c.check(lib.endpoint_add_redis(runtime.gate, runtime.instance[0], redis[0], options))


def _endpoint_settings(address: str | None, token_file: Path | None) -> tuple[Any, Any] | None:
    if address is None and token_file is not None:
        raise errors.InvalidError("http_token_file requires an endpoint; create the node with http='HOST:PORT'")
    if address is None:
        return None
    if not isinstance(address, str):
        raise TypeError(f"http must be a str such as '127.0.0.1:8001', not {type(address).__name__}")
    if not address or "\0" in address:
        raise errors.InvalidError(f"http must be an address such as '127.0.0.1:8001', not {address!r}")
    if missing := lib.endpoint_missing_packages():
        raise errors.InvalidError(f"this build of datacake has no HTTP endpoint; on Debian, run apt install "
                                  f"{_c.text(missing)}, and then pip install --force-reinstall --no-cache-dir again")
    return ffi.new("char[]", _c.name(address)), ffi.NULL if token_file is None else path_of(token_file)


def _tls_settings(tls: TLS) -> list[tuple[str, Any]]:
    if not isinstance(tls, TLS):
        raise TypeError(f"tls must be a datacake.TLS, not {type(tls).__name__}")
    return [(name, value) for name, value in vars(tls).items() if (name, value) != ("peer_name", None)]
