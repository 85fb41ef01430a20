"""Prints the results of a benchmark as a table, each next to its goal."""
from collections.abc import Iterable
from typing import NamedTuple


class Row(NamedTuple):
    """The goal is a limit for the ratio, or for the value if the row compares nothing."""
    title: str
    value: float
    other: float | None = None
    goal: float | None = None
    is_minimum: bool = False  # The goal is a lower limit.

    def result(self) -> float:
        return self.value if self.other is None else self.value / self.other

    def is_missed(self) -> bool:
        return self.goal is not None and (self.result() < self.goal if self.is_minimum else self.result() > self.goal)

    def __str__(self) -> str:
        comparison = ["", ""] if self.other is None else [f"{self.other:.1f}", f"{self.result():.2f}"]
        goal = "" if self.goal is None else f"{'>=' if self.is_minimum else '<='} {self.goal:g}"
        return line_of(self.title, f"{self.value:.{0 if isinstance(self.value, int) else 1}f}", *comparison, goal,
                       "MISSED" if self.is_missed() else "")


def line_of(title: str, *cells: str) -> str:
    return f"| {title:78} | " + " | ".join(f"{cell:>7}" for cell in cells) + " |"


def print_table(rows: Iterable[Row]) -> int:
    """Prints each row as soon as it is measured. Returns the exit status, which is 1 if a result misses its goal."""
    print(line_of("Measurement", "Value", "Against", "Ratio", "Goal", ""), flush=True)
    is_missed = False
    for row in rows:
        print(row, flush=True)
        is_missed |= row.is_missed()
    return int(is_missed)
