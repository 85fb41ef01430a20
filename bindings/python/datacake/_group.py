"""The blocking handle of a Raft group."""
from typing import Any, Self

from ._waiting import block
from .aio import _group
from .aio._group import ReplicaState


class Group:
    """A handle of a Raft group, which replicates a :class:`~datacake.StateMachine`.

    Get a handle from :meth:`Node.group`. As a context manager, the handle is closed on exit. The attribute ``name`` is
    the name of the group.
    """

    def __init__(self, group: _group.Group) -> None:
        self._aio = group
        self.name = group.name

    def __repr__(self) -> str:
        return repr(self._aio)

    def submit(self, command: Any) -> Any:
        """Replicate a command, and return the result of the state machine's ``apply`` method.

        The command is applied once, even if the leader fails meanwhile. It may still be applied after Ctrl-C.

        :raises RejectedError: The state machine has refused the command.
        :raises StateMachineError: ``apply`` has raised another exception.
        :raises NotEnoughNodesError: No leader responded in time. The command was not applied.
        :raises UncertainError: No result arrived in time. The command may have been applied, or may be applied later.
        """
        return block(self._aio.submit(command))

    def query(self, query: Any) -> Any:
        """Return the result of the state machine's ``query`` method, which sees every command that has completed.

        :raises RejectedError: The state machine has refused the query.
        :raises StateMachineError: ``query`` has raised another exception.
        :raises NotEnoughNodesError: No leader responded in time.
        """
        return block(self._aio.query(query))

    def state(self) -> ReplicaState | None:
        """Return the Raft state of this node's replica, or ``None`` if this node has no replica of the group."""
        return block(self._aio.state())

    def snapshot(self) -> None:
        """Make every replica take a snapshot, and wait up to 10 minutes for them.

        No replica then applies the commands that completed before the call again, so the code of their version can be
        removed from the state machine.

        :raises NotFoundError: The group does not exist.
        :raises NotEnoughNodesError: The group has no leader, or a member is down.
        :raises UnavailableError: A replica has stopped, or cannot save its state.
        """
        block(self._aio.snapshot())

    def delete(self) -> None:
        """Delete the group and erase its replicas on all nodes.

        Handles stay valid. The next request through a handle with a state machine creates a new, empty group.

        :raises NotFoundError: The group does not exist.
        """
        block(self._aio.delete())

    def close(self) -> None:
        """Release this handle. The group, its replicas and the requests in progress continue."""
        self._aio.close()

    @property
    def closed(self) -> bool:
        """This property is ``True`` if the handle or its node is closed."""
        return self._aio.closed

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()
