"""Lets a test wait for a state about which the library sends no notification."""
import time
from collections.abc import Callable
from typing import TypeVar

PATIENCE = 120

Value = TypeVar("Value")


def until(condition: Callable[[], Value]) -> Value:
    """Poll a condition, and return its first true value."""
    deadline = time.monotonic() + PATIENCE
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(0.01)
    return value
