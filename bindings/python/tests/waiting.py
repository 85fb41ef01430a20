"""Lets a test wait for a state about which the library sends no notification."""
import time
from collections.abc import Callable

PATIENCE = 120


def until[Value](condition: Callable[[], Value]) -> Value:
    """Poll a condition, and return its first true value."""
    deadline = time.monotonic() + PATIENCE
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(0.01)
    return value
