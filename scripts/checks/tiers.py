"""Decides which steps belong to each tier. Given the same changed files and the same turn, the result is the same.

  quick   `make check`
  gate    the steps of every gate, the steps whose triggers have changed, and some process tests under ASan
  long    all other steps, except those that run only before a release; it includes the steps with triggers
"""
import os
import re
import zlib
from collections.abc import Callable, Iterable

from .builds import RELEASES
from .graph import Step
from .tree import matching

# These limits keep the gate short even if every file has changed. The long tier runs what they cut off.
MAX_CHANGED_MUTANTS = 200
MAX_CHANGED_ASAN_TESTS = 12
ASAN_PARTS = 4

# These steps find outdated files.
STATIC = ["tidy/sources", "lint/scripts", "upgrade/*-headers", "gcc/symbols", "docs/links", "docs/tables",
          "openapi/schemathesis"]
PACKAGING = ["debian/*", "gcc/test-fetch", "python/source*"]

# These unit tests are slow, but lack the label `long`.
SLOW_UNIT_TESTS = r"(paxos|raft)-schedule|gossip-losses|store-(address|cases)|sqlite-power"
# These tests are slow, or need more packages than `scripts/setup check` installs.
QUICK_OMITS = r"test-(fetch|soak|page|https|server|manual|membership_.*|rpc_interop|vanished|queues|sim|counters)"

# Every gate runs the steps that match, and the short unit tests under ASan, except for the steps with triggers.
EVERY_GATE = [*STATIC, "tidy/*", "lint/changed-c", "clang/syntax", "gcc/*", "sim/*", "mutants/changed", "install/*",
              "python/tests", "python/matrix", "docs/demo", "docs/readme", "upgrade/*-samples",
              *(f"upgrade/{RELEASES[-1]}-{name}" for name in ("symbols", "cluster-*", "soak"))]
ONLY_LONG = ["sim/gcc-and-clang", "asan/test-soak", "asan/test-sim", "asan/test-counters"]
ONLY_RELEASE = ["sim/*-more"]

# The gate runs the steps on the left if a file on the right has changed. `triggers_of` adds the rules for unit tests.
TRIGGERS = {
    "debian/*": ["cmake/*", "packaging/debian/*", "scripts/check-debian", "scripts/package", "scripts/setup",
                 "tests/debian/*"],
    "python/source*": ["cmake/*", "pyproject.toml", "scripts/check-python"],
    "gcc/test-fetch": ["cmake/*", "tests/fetch_test.sh"],
    "release/*": ["packaging/helm/*", "scripts/bundle", "scripts/release", "tests/release/*"],
    "gcc/test-soak": ["tests/soak/*", "tests/soak_test.sh"],
    "gcc/test-sim_hooks": ["src/sim/*", "tests/sim_hooks_test.c"],
    "models/*": ["tests/models/*"],
    "h2spec/suite": ["src/rpc/*", "scripts/h2spec"],
    "docs/site": ["docs/README.md", "scripts/docs/*"],
    "docs/tutorials": ["docs/start/*", "docs/library/python-groups.md", "docs/library/services.md", "examples/*",
                       "bindings/python/examples/*"],
    "python/tutorial": ["docs/start/python-tutorial.md", "bindings/python/examples/*"],
}
THREADED_LAYERS = ["env", "uv", "rpc", "storage", "disk", "sqlite", "lmdb", "segments", "node"]


def is_in(step: Step, patterns: Iterable[str]) -> bool:
    return bool(matching([step.name], patterns))


def part_of(name: str, parts: int) -> int:
    """A name keeps its part when other names are added or removed."""
    return zlib.crc32(name.encode()) % parts


def take_turn(names: Iterable[str], limit: int, turn: int) -> list[str]:
    """Returns at most `limit` names. If there are more, each turn continues where the previous turn has stopped."""
    ordered = sorted(names)
    start = turn * limit % len(ordered) if len(ordered) > limit else 0
    return (ordered[start:] + ordered[:start])[:limit]


def is_slow_unit_test(step: Step) -> bool:
    return "unit" in step.labels and ("long" in step.labels or bool(re.fullmatch(SLOW_UNIT_TESTS, step.short_name)))


def is_quick(step: Step) -> bool:
    if step.section == "gcc" and step.labels:
        return not ("long" in step.labels or is_slow_unit_test(step) or re.fullmatch(QUICK_OMITS, step.short_name))
    return step.name in ("gcc/symbols", "docs/links", "docs/tables", "sim/first-seeds")


def is_in_every_gate(step: Step) -> bool:
    if is_slow_unit_test(step) or is_in(step, [*TRIGGERS, *ONLY_LONG, *ONLY_RELEASE]):
        return False
    return is_in(step, EVERY_GATE) or (step.section == "asan" and "unit" in step.labels)


def triggers_of(step: Step, linked_sources: Callable[[Step], list[str]]) -> list[str]:
    """A slow unit test depends on the sources that its program links, and on the headers in their folders."""
    if step.section == "gcc" and is_slow_unit_test(step):
        sources = linked_sources(step)
        return [*sources, *{f"{os.path.dirname(source)}/*.h" for source in sources}]
    is_short_unit_test = "unit" in step.labels and not is_slow_unit_test(step)
    if step.section == "tsan" and is_short_unit_test and step.short_name.partition("-")[0] in THREADED_LAYERS:
        return [f"src/{layer}/*" for layer in THREADED_LAYERS]
    return [path for pattern, paths in TRIGGERS.items() if is_in(step, [pattern]) for path in paths]


def process_tests_under_asan(steps: list[Step], changed: frozenset[str], turn: int) -> set[str]:
    """Returns the part of the process tests and examples whose turn it is, and those whose file has changed."""
    tests = [step for step in steps
             if step.section == "asan" and not step.labels & {"unit", "long"} and not is_in(step, ONLY_LONG)]
    in_turn = {step.name for step in tests if part_of(step.name, ASAN_PARTS) == turn % ASAN_PARTS}
    edited = set()
    for step in tests:
        kind, _, stem = step.short_name.partition("-")
        files = [f"examples/{stem}.c"] if kind == "example" else [f"tests/{stem}_test.*", f"tests/*/{stem}_test.*"]
        if matching(changed, files):
            edited.add(step.name)
    return in_turn | set(take_turn(edited - in_turn, MAX_CHANGED_ASAN_TESTS, turn))


def gate(steps: list[Step], changed: frozenset[str], turn: int,
         linked_sources: Callable[[Step], list[str]]) -> list[Step]:
    under_asan = process_tests_under_asan(steps, changed, turn)
    return [step for step in steps if is_in_every_gate(step) or step.name in under_asan
            or matching(changed, triggers_of(step, linked_sources))]


def is_long(step: Step) -> bool:
    is_long_under_sanitizer = step.section in ("asan", "tsan") and {"unit", "long"} <= step.labels
    return not (is_in_every_gate(step) or is_long_under_sanitizer or is_in(step, ONLY_RELEASE))


def shorten(step: Step) -> None:
    """Makes clang-tidy analyze less deeply, and a released test skip the cases that today's tests have, too."""
    if is_in(step, ["lint/c", "lint/changed-c", "upgrade/*-test-*"]):
        step.environment = {**step.environment, "DATACAKE_CHECK_SHORT": "1"}
