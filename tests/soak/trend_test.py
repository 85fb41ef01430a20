"""Tests find_trends with series that it must accept and series that it must reject."""
import dataclasses

from trend import Sample, find_trends

STEADY = Sample(node=1, pid=1, is_warm=True, is_outage=False, memory_mib=100, disk_mib=100, cpu_us=100,
                client_cpu_us=10, documents=0, tombstones=0)


def phase(count=10, **changes):
    return [dataclasses.replace(STEADY, **changes)] * count


MEMORY, DISK, CPU = (f"node 1, all up, {name}" for name in ("memory (MiB)", "disk (MiB)", "CPU per command (us)"))
CASES = {  # Each case has its samples and the names of the growing trends.
    "growth of 19%": (phase() + phase(memory_mib=119, disk_mib=119, cpu_us=119), []),
    "growth of 21%": (phase() + phase(memory_mib=121, disk_mib=121, cpu_us=121), [MEMORY, DISK, CPU]),
    "a decrease": (phase() + phase(memory_mib=50), []),
    "one spike": (phase() + phase(1, cpu_us=900), []),
    "a slower machine": (phase() + phase(cpu_us=150, client_cpu_us=15), []),
    "a faster load generator": (phase() + phase(client_cpu_us=5), []),
    "growth on a slower machine": (phase() + phase(cpu_us=200, client_cpu_us=15), [CPU]),
    "one step of a small file": (phase(disk_mib=1) + phase(disk_mib=2.01), []),
    "leaked documents": (phase(documents=1000) + phase(documents=1300), ["node 1, all up, documents"]),
    "growth during warm-up": (phase(is_warm=False, memory_mib=10) + phase(), []),
    "nodes that differ": (phase() + phase(node=2, cpu_us=200), []),
    "a higher level during an outage": (phase() + phase(is_outage=True, cpu_us=150), []),
    "growth during an outage": (phase(is_outage=True) + phase(is_outage=True, cpu_us=150),
                                ["node 1, outage, CPU per command (us)"]),
    "growth across an outage": (phase() + phase(is_outage=True) + phase(memory_mib=150), [MEMORY]),
    "a leak that a restart frees": (phase() + phase(memory_mib=150) + phase(pid=2), [MEMORY]),
    "growth across a restart": (phase() + phase(pid=2, memory_mib=150, disk_mib=150, cpu_us=150), [DISK, CPU]),
}

for case, (samples, expected) in CASES.items():
    trends = find_trends(samples)
    assert trends and [trend.name for trend in trends if trend.is_growing] == expected, (case, trends)
assert not find_trends(phase(5)), "five samples are too few for a trend"
