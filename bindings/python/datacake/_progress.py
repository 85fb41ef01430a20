"""Carries the progress and the result of long work from another thread to the thread or task that waits for it."""
import collections
from collections.abc import Callable
from typing import Any

from ._waiting import Deliver, delivery

Progress = Callable[[str], object]
_QUEUED_MAX = 128  # A slow callback misses the oldest messages beyond this number.


class Reporter:
    """The class has no lock, because Ctrl-C may interrupt the waiting thread between any two steps."""

    def __init__(self, progress: Progress | None) -> None:
        if progress is not None and not callable(progress):
            raise TypeError(f"progress must be a function that accepts a str, not {type(progress).__name__}")
        self._progress = progress
        self._messages: collections.deque[str] = collections.deque(maxlen=_QUEUED_MAX)
        self._results: list[Any] = []
        self._wake: Deliver = lambda _: None

    def report(self, message: str) -> None:
        self._messages.append(message)
        self._wake(None)

    def finish(self, result: Any) -> None:
        self._results.append(result)
        self._wake(None)

    def mute(self) -> None:
        self._progress = None

    async def result(self) -> Any:
        """Pass the messages to the callback until the work has finished, and return its first result."""
        while not self._results or self._messages:
            await delivery(self._subscribe)
            while self._messages:
                message = self._messages.popleft()
                if self._progress is not None:
                    self._progress(message)
        return self._results[0]

    def _subscribe(self, wake: Deliver) -> None:
        self._wake = wake
        if self._messages or self._results:
            wake(None)
