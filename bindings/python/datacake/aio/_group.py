"""Handles of Raft groups, which send commands and queries from any node."""
import dataclasses
import operator
import threading
import weakref
from typing import Any, Self

from .. import _c, errors
from .._c import ffi, lib
from .._machine import MachineThread, StateMachine, checked_name, decode_result, kind_of
from .._runtime import Runtime, through
from .._values import BYTES, Codec
from .._waiting import Deliver, briefly, delivery, start_thread

_EXPLANATIONS = {
    "CAKE_ENOTFOUND": "the group does not exist; to create it, pass its state machine to Node.group and send a request",
    "CAKE_ECONFLICT": "the group exists with a different kind of state machine",
    "CAKE_ENOTENOUGHNODES": "no leader responded in time, and nothing was changed; a group requires a majority of its "
                            "replicas, and a new group requires acceptors and min_replicas nodes with its state machine",
    "CAKE_EUNCERTAIN": "no result arrived, so the request may or may not take effect; check the logs of the replicas",
}


@dataclasses.dataclass(frozen=True, slots=True)
class ReplicaState:
    """The Raft state of one replica.

    - ``leader`` is the node ID of the leader, or ``None`` if the replica knows no leader.
    - ``term`` is the Raft term, which increases with every election.
    - ``voters`` and ``learners`` are the node IDs of the members. A learner is still catching up.
    - ``commit_index``, ``applied_index`` and ``snapshot_index`` are the last log positions that are committed, applied
      and covered by a snapshot. One position can hold many commands.
    - ``error`` explains why the replica is unhealthy, or is ``None``.
    - ``version`` is the version of the state machine with which the replica has applied its latest command.
    """

    leader: int | None
    term: int
    voters: tuple[int, ...]
    learners: tuple[int, ...]
    commit_index: int
    applied_index: int
    snapshot_index: int
    error: str | None
    version: int = 1


class _Handle:
    """A cake_group_t. Each request holds a reference, so closing a group cannot free a handle that is in use."""

    def __init__(self, runtime: Runtime, groups: Any, name: bytes, kind: bytes | None, options: Any) -> None:
        group = ffi.new("cake_group_t **")
        runtime.call("group_open", groups, name, kind or ffi.NULL, options, group)
        self.pointer = group[0]
        weakref.finalize(self, through, runtime.gate, "group_close", group[0]).atexit = False


class Group:
    """A handle of a Raft group, which replicates a :class:`~datacake.StateMachine`.

    Get a handle from :meth:`Node.group`. As a context manager, the handle is closed on exit. The attribute ``name`` is
    the name of the group.
    """

    def __init__(self, runtime: Runtime, groups: Any, name: str, machine: type[StateMachine] | str | None,
                 codec: Codec[Any] | None, replicas: int, min_replicas: int | None) -> None:
        if not 1 <= operator.index(replicas) <= lib.CAKE_GROUP_REPLICAS_MAX:
            raise errors.InvalidError(f"replicas must be from 1 to {lib.CAKE_GROUP_REPLICAS_MAX}, not {replicas}")
        if min_replicas is not None and not 1 <= operator.index(min_replicas) <= replicas:
            raise errors.InvalidError(f"min_replicas must be from 1 to replicas ({replicas}), not {min_replicas}")
        if machine is None or isinstance(machine, str):
            kind, default_codec = machine, BYTES
        else:
            kind, default_codec = kind_of(machine)[:2]
        self.name, self._runtime, self._groups = name, runtime, groups
        self._codec: Codec[Any] = default_codec if codec is None else _c.codec(codec)
        options = _c.sized("cake_group_options_t", replicas=replicas, min_replicas=min_replicas or 0)
        names = checked_name(name, "group"), None if kind is None else checked_name(kind, "kind")
        try:
            self._handle: _Handle | None = _Handle(runtime, groups, *names, options)
        except errors.Error as error:
            self._explain(error)
            raise

    def __repr__(self) -> str:
        return f"<Group {self.name!r}{', closed' if self.closed else ''}>"

    async def submit(self, command: Any) -> Any:
        """Replicate a command, and return the result of the state machine's ``apply`` method.

        The command is applied once, even if the leader fails meanwhile. It may still be applied after a cancellation.

        :raises RejectedError: The state machine has refused the command.
        :raises StateMachineError: ``apply`` has raised another exception.
        :raises NotEnoughNodesError: No leader responded in time. The command was not applied.
        :raises UncertainError: No result arrived in time. The command may have been applied, or may be applied later.
        """
        return await self._request("group_submit", command)

    async def query(self, query: Any) -> Any:
        """Return the result of the state machine's ``query`` method, which sees every command that has completed.

        :raises RejectedError: The state machine has refused the query.
        :raises StateMachineError: ``query`` has raised another exception.
        :raises NotEnoughNodesError: No leader responded in time.
        """
        return await self._request("group_query", query)

    async def state(self) -> ReplicaState | None:
        """Return the Raft state of this node's replica, or ``None`` if this node has no replica of the group."""
        self._open_handle()
        return await briefly(self._read_state)

    async def snapshot(self) -> None:
        """Make every replica take a snapshot, and wait up to 10 minutes for them.

        No replica then applies the commands that completed before the call again, so the code of their version can be
        removed from the state machine.

        :raises NotFoundError: The group does not exist.
        :raises NotEnoughNodesError: The group has no leader, or a member is down.
        :raises UnavailableError: A replica has stopped, or cannot save its state.
        """
        self._check_may_ask()
        runtime, name = self._runtime, _c.name(self.name)
        is_canceled, message = ffi.new("bool *"), ffi.new("char[]", 256)
        runtime.check_may_wait()

        def run(deliver: Deliver) -> None:
            deliver(lib.group_snapshot(runtime.gate, runtime.node[0], name, is_canceled, message))

        try:
            err = await delivery(
                lambda deliver: start_thread(threading.Thread(target=run, args=[deliver], daemon=True)))
        finally:
            lib.cancellation_request(is_canceled)
        if _c.text(lib.cake_err_name(err)) == "CAKE_EUNAVAILABLE":  # The code has no exception class of its own.
            error = errors.UnavailableError(f"group {self.name!r}: {_c.text(message)}")
            error.code = "CAKE_EUNAVAILABLE"
            raise error
        _c.check(err, _c.text(message), about=f"group {self.name!r}")

    async def delete(self) -> None:
        """Delete the group and erase its replicas on all nodes.

        Handles stay valid. The next request through a handle with a state machine creates a new, empty group.

        :raises NotFoundError: The group does not exist.
        """
        await self._ask("group_delete")

    def close(self) -> None:
        """Release this handle. The group, its replicas and the requests in progress continue."""
        self._handle = None

    @property
    def closed(self) -> bool:
        """This property is ``True`` if the handle or its node is closed."""
        return self._handle is None or not self._runtime.is_open

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()

    def _open_handle(self) -> _Handle:
        if (handle := self._handle) is None:
            raise errors.ClosedError(f"this handle of the group {self.name!r} is closed")
        return handle

    async def _request(self, function: str, value: Any) -> Any:
        if len(data := _c.dump(self._codec, value)) > lib.CAKE_GROUP_DATA_MAX:
            raise errors.TooBigError(f"the request has {len(data)} bytes, but the limit is {lib.CAKE_GROUP_DATA_MAX}")
        return decode_result(await self._ask(function, data, len(data)), self._codec)

    def _check_may_ask(self) -> _Handle:
        handle = self._open_handle()
        if isinstance(threading.current_thread(), MachineThread):
            raise errors.InvalidError("a state machine must not send requests to a group")
        return handle

    async def _ask(self, function: str, *arguments: Any) -> bytes:
        handle = self._check_may_ask()
        try:
            return (await self._runtime.ask(function, handle.pointer, *arguments, callback=lib.on_group_result)).value
        except errors.Error as error:
            self._explain(error)
            raise

    def _explain(self, error: errors.Error) -> None:
        error.args = (f"group {self.name!r}: {_EXPLANATIONS.get(error.code, error)}",)

    def _read_state(self) -> ReplicaState | None:
        name = ffi.new("char[]", _c.name(self.name))
        report = ffi.new("replica_report_t *", {"name": name})
        self._runtime.call("groups_list", self._groups, lib.on_replica_state, report)
        if not report.is_found:
            return None
        members = sorted((member.node_id, member.is_voter) for member in report.members[0:report.member_count])
        return ReplicaState(report.leader or None, report.term, tuple(id for id, votes in members if votes),
                            tuple(id for id, votes in members if not votes), report.commit_index, report.applied_index,
                            report.snapshot_index, _c.text(report.why) or None, report.version)
