"""The exceptions that Datacake raises.

The class of an exception tells you whether a failed write may have been applied, and so whether it is safe to retry.
"""
from collections.abc import Mapping
from typing import Any


class Error(Exception):
    """The base class of all Datacake exceptions.

    The attribute ``code`` is the C library's name for the cause, such as ``"CAKE_EBUSY"``. It is an empty string if the
    error did not come from the C library.
    """

    code = ""


class InvalidError(Error, ValueError):
    """An argument is invalid, or the object is in the wrong state for the call. Nothing was changed."""


class TooBigError(InvalidError):
    """A value, a batch or the sum of a counter exceeds its limit. Nothing was changed."""


class NotFoundError(Error, LookupError):
    """The key, member or node that the call requires does not exist. Nothing was changed."""


class ConflictError(Error):
    """A condition such as ``if_version`` is not met, or an address, node ID or directory belongs to another node.

    Nothing was changed.
    """


class ConfirmationRequiredError(ConflictError):
    """A cluster operation could lose data or fault tolerance, and the message says how. Nothing was changed.

    To accept the loss, repeat the call with ``confirm=True``.
    """


class LockLostError(ConflictError):
    """A lock was lost while it was held, usually because its lease expired. Another client may have held it since."""


class UnavailableError(Error):
    """The operation is not possible at the moment. Nothing was changed, and a later attempt may succeed."""


class NotEnoughNodesError(UnavailableError):
    """Too few replicas are up for the consistency level, or too few acceptors are up for a register or lock."""


class NotJoinedError(UnavailableError):
    """The node is still catching up with its cluster. :meth:`datacake.Node.wait_ready` waits until it has caught up."""


class BusyError(UnavailableError):
    """Too many operations are in progress, or another node is using the data directory."""


class IncompleteError(UnavailableError):
    """Some shards have not answered a call of a shard service.

    The attribute ``answers`` maps the other shards to their answers, and ``missing`` maps each missing shard to the
    cause. Both are empty if the node does not know the shards of the keyspace yet.
    """

    code = "CAKE_EUNAVAILABLE"

    def __init__(self, message: str, answers: Mapping[int, Any] | None = None,
                 missing: Mapping[int, str] | None = None) -> None:
        super().__init__(message)
        self.answers, self.missing = dict(answers or {}), dict(missing or {})


class CorruptStateError(Error):
    """A method of a :class:`~datacake.ShardState` raises this exception to make the node rebuild the state."""


class UncertainError(Error):
    """The outcome is unknown: the change may have been applied, or may still be applied later.

    Read the value before you retry a change that must not be applied twice.
    """


class LevelNotReachedError(UncertainError):
    """Too few replicas responded in time for the consistency level.

    A write that raises this exception is not rolled back. It stays on this node and continues to replicate.
    """


class DisconnectedError(UncertainError, ConnectionError):
    """The connection for an RPC call failed or was lost, or the called node closed. The handler may have run."""


class CanceledError(UncertainError):
    """An RPC call was canceled before its handler finished, for example because its service was removed."""


class RemoteError(Error):
    """An RPC handler failed with an error that has no other class here, such as a Python ``KeyError``."""


class TimedOutError(Error, TimeoutError):
    """The timeout expired before the awaited event occurred."""


class StorageError(Error, OSError):
    """The disk is full, has failed, or contains damaged data, or a storage backend has raised an exception.

    A write that raises this exception may already have reached other nodes, and may be replicated back from them.
    """


class ConformanceError(Error, AssertionError):
    """A storage backend has failed :func:`datacake.check_backend`. The message lists the failed cases."""


class VersionError(Error):
    """Data files or a watch position come from a later version of Datacake, or a replica is too old for the call.

    Nothing was changed.
    """


class ClosedError(Error):
    """The node or watch is closed, or the node is not running in this process.

    A write that was in progress when the node closed may have been applied.
    """


class RejectedError(Error):
    """A state machine has refused a command or a query.

    Raise this exception in ``apply`` or ``query``, before you change the state. The caller receives the same message.
    """


class StateMachineError(Error):
    """The ``apply`` or ``query`` method of a state machine has raised an unexpected exception.

    The message names that exception, and the replica has logged the traceback. Changes that ``apply`` made before the
    exception are not rolled back.
    """
