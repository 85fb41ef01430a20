"""The blocking node and its extensions. Each method runs the method of ``datacake.aio.Node`` that has the same name."""
import functools
from collections.abc import Iterable, Mapping
from typing import Any, Literal, Self, overload

from . import aio
from ._backup import Backup
from ._client import Client
from ._database import Database
from ._group import Group
from ._health import Health, Signal
from ._machine import StateMachine
from ._progress import Progress
from ._registers import Lock, Register
from ._service import Service
from ._settings import Setting
from ._shard_service import ShardService
from ._sharding import DatabaseShards, ShardCheck
from ._shards import Shards
from ._storage import StorageBackend
from ._store import Keyspace
from ._values import BYTES, TLS, Codec, Duration, Level, Member, Path
from ._waiting import block
from ._watch import MemberWatch


class Extension:
    """The base class for a component that starts and stops with a node.

    Override :meth:`start` and :meth:`stop`, and pass an instance to :meth:`Node.add_extension` or in the argument
    ``extensions`` of :class:`Node`.
    """

    @functools.cached_property
    def name(self) -> str:
        """The name of the extension, which must be unique on its node.

        Default: the name of the class.
        """
        return type(self).__name__

    def start(self, node: Node) -> None:
        """Start the extension. The node is running, but may not have caught up with its cluster yet.

        If this method raises an exception, the extension is not added and :meth:`stop` is not called.
        """

    def stop(self, node: Node) -> None:
        """Undo what :meth:`start` did. The store, the network and the extensions that started earlier still work."""


class Node:
    """A member of a cluster that runs in this process.

    The constructor starts the node. Use ``with`` to close it.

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
        requires. Port 0 selects a free port. Default: no Redis port.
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
        self._aio = aio.Node(id, listen, seeds=seeds, data=data, storage=storage, advertise=advertise, cluster=cluster,
                             data_center=data_center, keys=keys, tls=tls, timeout=timeout, redis=redis,
                             machines=machines, snapshot_after_bytes=snapshot_after_bytes,
                             bootstrap_expect=bootstrap_expect, replace_after=replace_after, sharded=sharded,
                             capacity_bytes=capacity_bytes, shrink=shrink, checksums=checksums, http=http,
                             http_token_file=http_token_file, services=services)
        block(self._aio.start())
        self.id, self.address, self.redis_address = id, self._aio.address, self._aio.redis_address
        try:
            for extension in extensions:
                self.add_extension(extension)
        except BaseException:
            self.close()
            raise

    def __repr__(self) -> str:
        return repr(self._aio)

    def close(self) -> None:
        """Stop the extensions in reverse order, leave the cluster and stop the node.

        Calls that are in progress raise :exc:`~datacake.ClosedError`, and loops over watches finish. Locks that the
        node still holds become free when their leases expire.

        If an extension raises an exception while it stops, the exception is logged and the node still closes.
        """
        block(self._aio.close())

    @property
    def closed(self) -> bool:
        """This property is ``True`` if the node is not running in this process."""
        return self._aio.closed

    @property
    def http_address(self) -> str | None:
        """This property is the ``IP:PORT`` of the operator's endpoint, or ``None`` if the node has not opened one."""
        return self._aio.http_address

    def wait_ready(self, *ids: int, timeout: Duration | None = 60) -> None:
        """Wait until the node has caught up with the cluster and accepts writes at consistency level ``QUORUM``.

        :param ids: The IDs of nodes that this node must also count as replicas before the call returns. Pass the IDs of
            all nodes when you start a new cluster.
        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :raises TimedOutError: The node is not ready in time. The message gives the reason.
        """
        block(self._aio.wait_ready(*ids, timeout=timeout))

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
        return Keyspace(self._aio.keyspace(name, codec, level=level, read_level=read_level))

    @overload
    def register(self, keyspace: str, key: str) -> Register[bytes]: ...
    @overload
    def register[V](self, keyspace: str, key: str, codec: Codec[V]) -> Register[V]: ...
    def register(self, keyspace: str, key: str, codec: Codec[Any] = BYTES) -> Register[Any]:
        """Return the register with this keyspace name and key. The register does not have to exist.

        Registers are separate from documents, even if their keyspaces have the same name.

        :param codec: The codec that converts values to and from bytes. Default: values are ``bytes``.
        """
        return Register(self._aio.register(keyspace, key, codec))

    @overload
    def database(self, number: int = 0) -> Database[bytes]: ...
    @overload
    def database[V](self, number: int, codec: Codec[V]) -> Database[V]: ...
    def database(self, number: int = 0, codec: Codec[Any] = BYTES) -> Database[Any]:
        """Return the consistent Redis database with this number, from 0 to 15.

        The node must have been created with ``redis``.

        :param codec: The codec that converts values to and from bytes. Default: values are ``bytes``.
        """
        return Database(self._aio.database(number, codec))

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
        return Group(self._aio.group(name, machine, codec, replicas=replicas, min_replicas=min_replicas))

    def lock(self, name: str, *, timeout: Duration | None = None, lease: Duration = 10, holder: str = "") -> Lock:
        """Return an object for the cluster-wide lock with this name, without acquiring the lock.

        :param timeout: How long ``with`` and :meth:`Lock.acquire` wait for the lock. Default: no limit.
        :param lease: How long the lock stays held if this node stops renewing it. The minimum is 0.1 seconds.
        :param holder: The description of this client that :meth:`Lock.holder` returns to other clients. Default: the
            node's address.
        """
        return Lock(self._aio.lock(name, timeout=timeout, lease=lease, holder=holder))

    def add_service(self, service: Service) -> None:
        """Start serving the methods that the service has at this moment.

        Handlers that are ``async`` run on an event loop that the service starts on a thread of its own.

        :raises ConflictError: The node already has a service with the same name.
        """
        block(self._aio.add_service(service))

    def remove_service(self, service: Service | str, *, timeout: Duration = 5) -> None:
        """Stop serving a service, and wait for its running calls. Pass the service or its name.

        New calls fail immediately with :exc:`~datacake.UnavailableError`. A handler that removes its own service does
        not wait.

        :param timeout: How long running calls may continue. Then they fail with :exc:`~datacake.CanceledError`.
        :raises NotFoundError: The node has no service with this name.
        """
        block(self._aio.remove_service(service, timeout=timeout))

    @overload
    def client(self, service: str, *, timeout: Duration | None = ...) -> Client[bytes]: ...
    @overload
    def client[V](self, service: str, codec: Codec[V], *, timeout: Duration | None = ...) -> Client[V]: ...
    def client(self, service: str, codec: Codec[Any] = BYTES, *, timeout: Duration | None = 10) -> Client[Any]:
        """Return a client that calls the RPC service with this name on any node.

        :param codec: The codec for requests and responses. Default: both are ``bytes``.
        :param timeout: The default time limit for calls, or ``None`` for no limit. It does not apply to streams.
        """
        return Client(self._aio.client(service, codec, timeout=timeout))

    def create_keyspace(self, name: str, *, shards: int = 64, replicas: int | Mapping[str, int] = 3,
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
        block(self._aio.create_keyspace(name, shards=shards, replicas=replicas, if_missing=if_missing, timeout=timeout,
                                        progress=progress))

    def alter_keyspace(self, name: str, *, replicas: int | Mapping[str, int], confirm: bool = False,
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
        block(self._aio.alter_keyspace(name, replicas=replicas, confirm=confirm, timeout=timeout, progress=progress))

    def delete_keyspace(self, name: str, *, timeout: Duration | None = 300,
                        progress: Progress | None = None) -> None:
        """Delete a sharded keyspace with all its data.

        While a node is down, the name stays reserved until that node has returned or is removed.

        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :param progress: A function that is called with a description of each step, and then of the outcome.
        :raises NotFoundError: There is no such sharded keyspace.
        :raises ConflictError: A Redis database uses the keyspace.
        """
        block(self._aio.delete_keyspace(name, timeout=timeout, progress=progress))

    def copy_keyspace(self, source: str, target: str, *, shards: int | None = None, replicas: int | None = None,
                      confirm: bool = False, until_idle: Duration | None = None, unverified: bool = False) -> None:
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
        block(self._aio.copy_keyspace(source, target, shards=shards, replicas=replicas, confirm=confirm,
                                      until_idle=until_idle, unverified=unverified))

    def shards(self) -> Shards:
        """Ask all live nodes for the status of the sharded keyspaces. The call takes at most two seconds."""
        return block(self._aio.shards())

    def database_shards(self) -> DatabaseShards:
        """Return this node's view of the sharded Redis databases, which is about a second old."""
        return block(self._aio.database_shards())

    def start_shard_check(self, database: int, duration: Duration) -> None:
        """Count the commands of this node's Redis clients that would need a transaction across shards.

        The commands still run normally. The check replaces the previous one, and :meth:`shard_check` has its results.

        :param duration: How long the check observes the commands. The maximum is one day.
        """
        block(self._aio.start_shard_check(database, duration))

    def shard_check(self) -> ShardCheck:
        """Return the results of this node's shard check so far.

        :raises NotFoundError: :meth:`start_shard_check` has not been called.
        """
        return block(self._aio.shard_check())

    def pause_moves(self, *, timeout: Duration | None = 300) -> None:
        """Stop the moves that only improve the placement of data, for all shards and groups of the cluster.

        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :raises VersionError: A node is too old for the pause.
        """
        block(self._aio.pause_moves(timeout=timeout))

    def resume_moves(self, *, timeout: Duration | None = 300) -> None:
        """End the pause of :meth:`pause_moves` or of ``datacake shards --pause``."""
        block(self._aio.resume_moves(timeout=timeout))

    def settings(self) -> dict[str, Setting]:
        """Return the cluster settings of this node by name, and the values that the cluster stores for its servers."""
        return block(self._aio.settings())

    def set_setting(self, name: str, value: str | int) -> None:
        """Store a setting in the cluster, and wait until all live nodes have applied it.

        The names and values are those of ``datacake config``. A stored value overrides the arguments of every node.
        The change continues if the call is interrupted, and :meth:`close` waits up to a minute for its end.

        :raises InvalidError: The value is invalid, or a node could not honor it.
        :raises NotFoundError: The setting does not exist, or it applies only to servers and no server is up.
        :raises ConflictError: Another client has changed the setting concurrently.
        :raises NotEnoughNodesError: A majority of the voters is not reachable.
        :raises UncertainError: The change may or may not take effect. Repeat the call.
        """
        block(self._aio.set_setting(name, value))

    def unset_setting(self, name: str) -> None:
        """Delete a stored setting, so that the arguments of each node apply again. See :meth:`set_setting`."""
        block(self._aio.unset_setting(name))

    def keyspaces(self) -> list[str]:
        """Return the names of the keyspaces in this node's copy of the store."""
        return block(self._aio.keyspaces())

    def members(self) -> list[Member]:
        """Return all nodes in this node's membership list, including this node."""
        return block(self._aio.members())

    def wait_for_members(self, *ids: int, timeout: Duration | None = 60) -> None:
        """Wait until the nodes with these IDs are alive. Before you use the store, call :meth:`wait_ready` instead.

        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :raises TimedOutError: A node is not alive in time. The message lists the missing nodes.
        """
        block(self._aio.wait_for_members(*ids, timeout=timeout))

    def watch_members(self) -> MemberWatch:
        """Return a watch that reports each member that is up, and then every change to the membership."""
        return MemberWatch(self._aio.watch_members())

    @overload
    def publish(self, name: str, value: bytes) -> None: ...
    @overload
    def publish[V](self, name: str, value: V, codec: Codec[V]) -> None: ...
    def publish(self, name: str, value: Any, codec: Codec[Any] = BYTES) -> None:
        """Publish metadata about this node, such as its role, to all members by gossip.

        The value replaces any earlier value with this name, and lasts until the node closes.

        :param name: The name of the value, which can have up to 63 bytes.
        :param codec: The codec that converts the value to bytes. Default: the value is ``bytes``.
        :raises TooBigError: The value exceeds 16 KiB, or this node already publishes 256 names.
        """
        block(self._aio.publish(name, value, codec))

    def unpublish(self, name: str) -> None:
        """Remove the metadata that this node has published under this name, if there is any."""
        block(self._aio.unpublish(name))

    @overload
    def published(self, name: str) -> dict[int, bytes]: ...
    @overload
    def published[V](self, name: str, codec: Codec[V]) -> dict[int, V]: ...
    def published(self, name: str, codec: Codec[Any] = BYTES) -> dict[int, Any]:
        """Return the metadata with this name by node ID, for all members that are up and publish the name.

        The result includes this node. The values of other nodes arrive by gossip, and can lag behind.

        :param codec: The codec that converts the values from bytes. Default: values are ``bytes``.
        """
        return block(self._aio.published(name, codec))

    def select(self, level: Level, *, among: Iterable[int] | None = None) -> list[int]:
        """Return the IDs of as many other nodes as the consistency level requires.

        The result never includes this node, although the quorum levels count it. Healthy nodes are preferred, and
        successive calls rotate among equally good nodes. ``ONE``, ``TWO`` and ``THREE`` prefer other data centers.

        :param among: The IDs of the nodes to choose from. Default: all members that have not left the cluster.
        :raises NotEnoughNodesError: Too few of the nodes are up.
        """
        return block(self._aio.select(level, among=among))

    def now(self) -> int:
        """Return a timestamp of the cluster clock that is greater than all that this node has issued or observed.

        The clock is a hybrid logical clock. ``timestamp >> 16`` is close to the Unix time in milliseconds.
        """
        return self._aio.now()

    def observe(self, timestamp: int) -> None:
        """Advance the cluster clock, so that :meth:`now` returns timestamps that are greater than ``timestamp``.

        Calls between nodes carry the clock automatically. Use this method for timestamps that arrive in another way.

        :raises UnavailableError: The timestamp is more than 60 seconds ahead of the wall clock, and was ignored.
        """
        self._aio.observe(timestamp)

    @property
    def extensions(self) -> dict[str, Extension]:
        """The running extensions by name, in the order in which they started. The dictionary is a copy."""
        return self._aio._extensions.by_name()

    def add_extension(self, extension: Extension) -> None:
        """Start an extension, which then runs until it is removed or the node closes.

        If the extension's ``start`` method raises an exception, this call raises it and the extension is not added.

        :raises ConflictError: The node already has an extension with the same name.
        """
        block(self._aio._extensions.add(extension, self, Extension))

    def remove_extension(self, extension: Extension | str) -> None:
        """Stop and remove an extension. Pass the extension or its name.

        If the extension's ``stop`` method raises an exception, this call raises it, but the extension is still removed.

        :raises NotFoundError: No running extension has this name.
        """
        block(self._aio._extensions.remove(extension))

    def cluster_uuid(self) -> str | None:
        """Return the UUID of the cluster, or ``None`` if the node has not created or joined a cluster yet.

        The UUID differs between any two clusters, and changes with a recovery or a restore.
        """
        return block(self._aio.cluster_uuid())

    def health(self) -> Health:
        """Return the signals of this node, and the current problems of the node and its cluster.

        The call does not wait for other nodes, so the first call may report a ready node as not ready yet.
        """
        return block(self._aio.health())

    def wait(self, signal: Signal = "ready", *, timeout: Duration | None = 300,
             progress: Progress | None = None) -> None:
        """Wait until this node gives a signal. Unlike :meth:`wait_ready`, the call also covers registers and groups.

        :param signal: ``"serving"``, ``"ready"`` or ``"safe_to_stop"``. :class:`~datacake.Health` describes them.
        :param timeout: The maximum time to wait, or ``None`` for no limit.
        :param progress: A function that is called with a description of each step, and then of the outcome.
        :raises TimedOutError: The node does not give the signal in time. The message gives the reason.
        :raises ConflictError: The cluster has too few voters for this node to become safe to stop.
        """
        block(self._aio.wait(signal, timeout=timeout, progress=progress))

    def forget(self, id: int, *, drain: bool = False, confirm: bool = False, timeout: Duration | None = 300,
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
        block(self._aio.forget(id, drain=drain, confirm=confirm, timeout=timeout, progress=progress))

    def set_replicas(self, count: int, *, group: str | None = None, timeout: Duration | None = 300,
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
        block(self._aio.set_replicas(count, group=group, timeout=timeout, progress=progress))

    def recover(self, *, confirm: bool = False, keep: int | None = None, timeout: Duration | None = 300,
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
        return block(self._aio.recover(confirm=confirm, keep=keep, timeout=timeout, progress=progress))

    def backup(self, directory: Path, *, progress: Progress | None = None) -> Backup:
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
        return block(self._aio.backup(directory, progress=progress))

    def restore_shards(self, backup: Path, *, progress: Progress | None = None) -> None:
        """Load the sharded keyspaces of a backup into the cluster that :func:`restore` has made of that backup.

        Start all nodes first, because the shards are placed on the present nodes. After an exception, repeat the call.

        :param progress: A function that is called with a description of each step.
        :raises NotFoundError: ``backup`` is not a finished backup, or the cluster was not restored from it.
        :raises NotEnoughNodesError: A node is down.
        :raises StorageError: The backup is damaged, or a disk is full or has failed.
        """
        block(self._aio.restore_shards(backup, progress=progress))

    def choose_acceptors(self, *ids: int) -> None:
        """Make the nodes with these IDs the acceptors, which store registers and locks.

        A cluster chooses its acceptors automatically, so most programs do not need this call.
        Acceptors should have a data directory.

        :raises NotEnoughNodesError: A required node is not up.
        :raises BusyError: Another change of the acceptors is in progress.
        """
        block(self._aio.choose_acceptors(*ids))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()
