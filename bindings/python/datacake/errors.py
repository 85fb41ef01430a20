"""What calls raise. Each kind says what has happened to a write, and so whether to try it again."""


class Error(Exception):
    """The base of all. `code` is the C library's name for the cause, such as "CAKE_EBUSY"; empty if it has none."""

    code = ""


class InvalidError(Error, ValueError):
    """An argument is wrong. Nothing has changed."""


class TooBigError(InvalidError):
    """A value, a batch or a sum is beyond its limit."""


class NotFoundError(Error, LookupError):
    """What the call needs is not there."""


class ConflictError(Error):
    """The condition does not hold, or an address, id or directory is somebody else's. Nothing has changed."""


class LockLostError(ConflictError):
    """The lease of a lock ended while it was held: another holder may have been at work."""


class UnavailableError(Error):
    """Nothing has changed, and it may work later."""


class NotEnoughNodesError(UnavailableError):
    """Too few replicas or acceptors are there."""


class NotJoinedError(UnavailableError):
    """The node is still catching up with its cluster: see `Node.wait_ready`."""


class BusyError(UnavailableError):
    """Too much is under way, or another process has the directory."""


class UncertainError(Error):
    """The change may have happened, or still may. Read before you repeat what must not happen twice."""


class LevelNotReachedError(UncertainError):
    """Too few replicas answered in time. A write stays on this node, and goes on replicating."""


class TimedOutError(Error, TimeoutError):
    """What was waited for has not come."""


class StorageError(Error, OSError):
    """The disk is full, fails, or has damaged data. A write may still come back from other nodes."""


class VersionError(Error):
    """Files or a position are of a later version, or a replica is too old for the call. Nothing has changed."""


class ClosedError(Error):
    """The node is not running in this process. A write that was under way when it closed may have happened."""
