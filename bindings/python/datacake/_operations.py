"""Runs the cluster operations of datacake/cluster.h."""
import math
from typing import Any

from . import _c, errors
from ._c import Letter, ffi, lib
from ._progress import Progress, Reporter
from ._runtime import Runtime
from ._values import Duration
from ._waiting import Deadline

_FOREVER_S = 100 * 365 * 86400  # The C library has no operations without a timeout.
# The library's messages name the flags of the command line.
_ARGUMENTS = {"recover --keep ID --confirm": "recover(keep=0xID, confirm=True)", "--confirm": "confirm=True",
              "--drain": "drain=True", "--until-idle": "until_idle", "--unverified": "unverified=True"}


def reword(message: str) -> str:
    for flag, argument in _ARGUMENTS.items():
        message = message.replace(flag, argument)
    return message


def check_confirmed(outcome: Any, err: int, message: str) -> None:
    if outcome.needs_confirm:
        error = errors.ConfirmationRequiredError(message)
        error.code = _c.text(lib.cake_err_name(err))
        raise error


async def operate(runtime: Runtime, timeout: Duration | None, progress: Progress | None, **members: Any) -> str:
    """Run the operation with these members of cake_cluster_operation_t, and return the message of its outcome."""
    timeout_ms = max(1, math.ceil(min(Deadline(timeout).left, _FOREVER_S) * 1000))
    operation = _c.sized("cake_cluster_operation_t", timeout_ms=timeout_ms, **members)
    reporter, job, route = Reporter(progress), ffi.new("operation_job_t *"), runtime.new_route()
    lines: list[str] = []

    def receive(letter: Letter) -> None:
        """The route keeps this function, and so the job, alive until the library has finished with the job."""
        if letter.err == lib.OPERATION_PROGRESS:
            reporter.report(reword(_c.decode(letter.note)))
            return
        if letter.err == lib.OPERATION_LINE:
            lines.append(_c.decode(letter.note))
            return
        runtime.routes.pop(route, None)
        # The outcome omits the middle of a long message. A letter cuts a long line, and is dropped without memory.
        joined = "\n".join(lines) if len(lines) == job.line_count else ""
        message = reword(max(_c.text(job.outcome.message), joined, key=len))
        if not letter.err:
            reporter.report(message)
        reporter.finish((letter.err, message))

    runtime.check_may_wait()
    runtime.routes[route] = receive
    try:
        if err := lib.operation_start(runtime.gate, runtime.node[0], operation, job, runtime.mailbox, route):
            runtime.routes.pop(route, None)
            _c.check(err, about="cannot start the operation")
        err, message = await reporter.result()
    finally:
        lib.cancellation_request(ffi.addressof(job, "is_canceled"))
    check_confirmed(job.outcome, err, message)
    _c.check(err, message)
    return str(message)
