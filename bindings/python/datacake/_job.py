"""Runs a long blocking call of the library on a thread of its own."""
import concurrent.futures
from collections.abc import Callable
from typing import Any

from . import _c
from ._c import ffi, lib
from ._progress import Progress, Reporter


class Job:
    """The caller of a job can report its progress, and can be interrupted.

    ``state`` is the argument of the callbacks ``is_backup_canceled`` and ``on_backup_progress``.
    """

    def __init__(self, progress: Progress | None, gate: Any = ffi.NULL) -> None:
        self.reporter = Reporter(progress)
        self.state = ffi.new("backup_job_t *", {"gate": gate})

    async def run[T](self, work: Callable[[], T]) -> T:
        executor = concurrent.futures.ThreadPoolExecutor(1, "datacake-job")
        future = executor.submit(lambda: self._work(work))
        future.add_done_callback(self.reporter.finish)
        executor.shutdown(wait=False)
        try:
            await self.reporter.result()
        except BaseException as interruption:
            lib.cancellation_request(ffi.addressof(self.state, "is_canceled"))
            self.reporter.mute()
            if not isinstance(interruption, GeneratorExit):
                await self.reporter.result()  # A repetition must not find the earlier call still running.
            raise
        return future.result()

    def _work[T](self, work: Callable[[], T]) -> T:
        self.state.handle = handle = ffi.new_handle(self)
        result = work()
        del handle  # The callbacks have needed it until now.
        return result

    def check(self, err: int, message: str) -> None:
        """Raise the error of a call. A call that the caller has not canceled was ended by the closing of its node."""
        _c.check(lib.CAKE_ECLOSED if err == lib.CAKE_ECANCELED and not self.state.is_canceled else err, message)


@ffi.def_extern()  # type: ignore[misc]
def on_backup_progress(message: Any, state: Any) -> None:
    ffi.from_handle(ffi.cast("backup_job_t *", state).handle).reporter.report(_c.text(message))
