"""Decides whether the resource use of a node grows. The docstring of steady.py explains which samples are compared."""
import dataclasses
import statistics
from collections.abc import Sequence

MAX_GROWTH = 0.2
MIN_WINDOW_SAMPLES = 3
# Smaller changes than these tolerances are never growth, even if they exceed MAX_GROWTH of a small value.
DISK_TOLERANCE_MIB = 1.5  # SQLite files grow in steps of 1 MiB, plus a few blocks of the file system.
DOCUMENTS_TOLERANCE = 100


@dataclasses.dataclass(frozen=True)
class Sample:
    """The measurements of one node at one time."""
    node: int
    pid: int
    is_warm: bool  # The warm-up after the last start or stop of any node is over.
    is_outage: bool  # Another node is down.
    memory_mib: float
    disk_mib: float
    cpu_us: float  # The node's CPU time per command of the whole cluster, since the previous sample.
    client_cpu_us: float  # The load generator's CPU time per command, in the same period.
    documents: int
    tombstones: int


@dataclasses.dataclass(frozen=True)
class Trend:
    """The medians of one measurement in the first and the last quarter of a series of comparable samples."""
    name: str
    early: float
    late: float
    is_growing: bool


def compare(name: str, values: Sequence[float], tolerance: float = 0, control: Sequence[float] = ()) -> list[Trend]:
    """Returns the trend of the values, or an empty list if there are too few values for two separate windows.

    The control is a parallel series that should be constant. If the control rises, the late value is scaled down.
    """
    window = max(MIN_WINDOW_SAMPLES, len(values) // 4)
    if len(values) < 2 * window:
        return []
    early, late = statistics.median(values[:window]), statistics.median(values[-window:])
    if control:
        late /= max(1, statistics.median(control[-window:]) / statistics.median(control[:window]))
    return [Trend(name, early, late, late - early > max(MAX_GROWTH * early, tolerance))]


def find_trends(samples: Sequence[Sample]) -> list[Trend]:
    """Returns the trends of all series of comparable samples. The samples must be in chronological order."""
    warm = [sample for sample in samples if sample.is_warm]
    trends = []
    for is_outage, node in sorted({(sample.is_outage, sample.node) for sample in warm}):
        series = [sample for sample in warm if (sample.is_outage, sample.node) == (is_outage, node)]
        name = f"node {node}, {'outage' if is_outage else 'all up'}"
        for pid in dict.fromkeys(sample.pid for sample in series):
            trends += compare(f"{name}, memory (MiB)", [sample.memory_mib for sample in series if sample.pid == pid])
        trends += compare(f"{name}, disk (MiB)", [sample.disk_mib for sample in series], DISK_TOLERANCE_MIB)
        trends += compare(f"{name}, documents", [sample.documents for sample in series], DOCUMENTS_TOLERANCE)
        trends += compare(f"{name}, CPU per command (us)", [sample.cpu_us for sample in series],
                          control=[sample.client_cpu_us for sample in series])
    return trends
