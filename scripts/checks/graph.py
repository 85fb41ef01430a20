"""Runs the steps of scripts/check as one dependency graph. CTest does the scheduling."""
import dataclasses
import enum
import itertools
import json
import os
import pathlib
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence

from .commands import EXIT_SKIPPED

ROOT = pathlib.Path(__file__).resolve().parents[2]
LOGS = pathlib.Path("build/logs")
GRAPH = LOGS / "graph"
CORES = len(os.sched_getaffinity(0))


class Kind(enum.Enum):
    """The kind of a step decides its CPU priority, and how many steps run beside it.

    Steps with real timeouts have the highest priority, so that a busy machine does not make them fail. They mostly
    wait, and the other kinds use the CPU time that they leave."""

    # The members are the niceness, the pool and the number of slots in that pool.
    REAL_TIME = (0, "real_time", 3)  # Real processes, threads or sockets. Two steps run per core.
    SANITIZED = (0, "real_time", 4)  # The same under a sanitizer. Three steps run per two cores.
    PARALLEL = (5, "parallel", 1)  # A step that uses all cores, such as a build. These run in the order of the list.
    COMPUTING = (15, "computing", 1)  # A step that no delay can make fail, such as a simulation. One runs per core.


POOL_SLOTS = {"real_time": 6 * CORES, "parallel": 1, "computing": CORES}


@dataclasses.dataclass(frozen=True)
class Inputs:
    """Everything besides its command that can change the result of a step. The default is always safe."""

    programs: tuple[str, ...] = ()  # The builds that the step needs write these files.
    patterns: tuple[str, ...] = ("*",)  # The step reads the source files that match these patterns,
    ignored: tuple[str, ...] = ()  # unless they also match one of these patterns.
    files: tuple[str, ...] = ()  # The step reads these source files in any case.
    text: str = ""  # This is an input that is no file, such as a commit.
    has_optional_packages: bool = True  # The step may use packages that `make check` does not install.


def only(*programs: str, patterns: tuple[str, ...] = ()) -> Inputs:
    """Returns the inputs of a step that starts only these programs, and reads only the files that match."""
    return Inputs(programs, patterns, has_optional_packages=False)


@dataclasses.dataclass
class Step:
    name: str  # SECTION/NAME
    command: Sequence[object]
    kind: Kind = Kind.REAL_TIME
    needs: Sequence[str] = ()  # The step does not run if one of these steps fails.
    after: Sequence[str] = ()  # These steps finish first if they run at all, and may fail.
    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    directory: pathlib.Path = ROOT
    lock: str = ""  # Steps with the same lock never overlap.
    is_exclusive: bool = False  # No other step runs at the same time.
    cost: float = 0  # Steps with a higher cost start earlier.
    limit_s: int = 1200
    labels: frozenset[str] = frozenset()  # These are the labels of a test in CMake.
    inputs: Inputs = dataclasses.field(default_factory=Inputs)
    is_reusable: bool = True  # A pass of the step can stand in for another run.

    @property
    def section(self) -> str:
        return self.name.partition("/")[0]

    @property
    def short_name(self) -> str:
        return self.name.partition("/")[2]

    @property
    def log(self) -> pathlib.Path:
        return LOGS / f"{self.name}.log"

    @property
    def pass_file(self) -> pathlib.Path:
        return LOGS / f"{self.name}.passed"


@dataclasses.dataclass
class Result:
    name: str
    status: str  # ok, FAILED, skipped, reused from an earlier run, or blocked by a step that has failed
    elapsed_s: float = 0
    cpu_s: float = 0
    ended_at: float = 0  # This is a value of time.monotonic().


def with_needs(wanted: Iterable[str], steps: list[Step]) -> list[Step]:
    """Returns the wanted steps and all steps that they need, in the order of `steps`."""
    by_name, found, pending = {step.name: step for step in steps}, set(), list(wanted)
    while pending:
        if (name := pending.pop()) not in found:
            found.add(name)
            pending += by_name[name].needs
    return [step for step in by_name.values() if step.name in found]


def describe_for_ctest(step: Step, after: list[str]) -> str:
    niceness, pool, slots = step.kind.value
    limit_s = step.limit_s if niceness == 0 else max(step.limit_s, 3600)  # A low priority means long waits for the CPU.
    command = ["bash", "-c", 'TIMEFORMAT="CPU seconds: %U + %S"; { time "$@"; } >"$0" 2>&1 </dev/null', ROOT / step.log,
               "env", *(f"{name}={value}" for name, value in step.environment.items()),
               "nice", f"-n{niceness}", sys.executable, "-IS", ROOT / "scripts/limit", limit_s, *step.command]
    properties = {"FIXTURES_SETUP": step.name, "FIXTURES_REQUIRED": ";".join(step.needs), "DEPENDS": ";".join(after),
                  "RESOURCE_GROUPS": f"{pool}:{slots}", "RESOURCE_LOCK": step.lock, "RUN_SERIAL": step.is_exclusive,
                  "COST": step.cost, "SKIP_RETURN_CODE": EXIT_SKIPPED, "WORKING_DIRECTORY": step.directory}

    def quote(words: Iterable[object]) -> str:
        return " ".join(f"[==[{word}]==]" for word in words)

    settings = itertools.chain.from_iterable(item for item in properties.items() if item[1])
    return f"add_test({quote([step.name, *command])})\nset_tests_properties({step.name} PROPERTIES {quote(settings)})\n"


def write_graph(steps: list[Step]) -> None:
    GRAPH.mkdir(parents=True, exist_ok=True)
    names = {step.name for step in steps}
    parallel = [step.name for step in steps if step.kind is Kind.PARALLEL]
    previous = dict(zip(parallel[1:], parallel))
    (GRAPH / "CTestTestfile.cmake").write_text("".join(
        describe_for_ctest(step, [name for name in (*step.after, previous.get(step.name, "")) if name in names])
        for step in steps))
    pools = {pool: [{"id": "0", "slots": slots}] for pool, slots in POOL_SLOTS.items()}
    (GRAPH / "pools.json").write_text(json.dumps({"version": {"major": 1, "minor": 0}, "local": [pools]}))


def read_log(step: Step) -> tuple[list[str], float]:
    """Returns the output of a step and its CPU time."""
    text = step.log.read_text(errors="replace") if step.log.exists() else ""
    times = re.search(r"CPU seconds: (\d+)[.,](\d+) \+ (\d+)[.,](\d+)\n\Z", text)
    if times is None:
        return text.splitlines(), 0
    return text[:times.start()].splitlines(), float(f"{times[1]}.{times[2]}") + float(f"{times[3]}.{times[4]}")


def run(steps: list[Step], on_result: Callable[[Step, Result], None]) -> list[Result]:
    """Runs the steps, and passes on each result as it arrives. A step whose result is unknown has failed."""
    if not steps:
        return []
    write_graph(steps)
    for step in steps:
        step.log.parent.mkdir(parents=True, exist_ok=True)
        step.log.unlink(missing_ok=True)
        step.pass_file.unlink(missing_ok=True)
    by_name = {step.name: step for step in steps}
    results = {step.name: Result(step.name, "FAILED") for step in steps}
    statuses = {"Passed": "ok", "Skipped": "skipped", "Not Run": "blocked"}
    command = ["ctest", "--test-dir", str(GRAPH), "--resource-spec-file", f"{ROOT / GRAPH}/pools.json",
               f"-j{sum(POOL_SLOTS.values())}", "--timeout", str(max(step.limit_s for step in steps) + 7200)]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True) as ctest:
        assert ctest.stdout is not None
        for line in ctest.stdout:
            if found := re.search(r"Test +#\d+: (\S+) [.* ]*(\w.*?) +([\d.]+) sec$", line):
                step = by_name[found[1]]
                results[step.name] = Result(step.name, statuses.get(found[2], "FAILED"), float(found[3]),
                                            read_log(step)[1], time.monotonic())
                on_result(step, results[step.name])
            elif line.startswith(("CMake Error", "Error:")):
                print(line, end="", flush=True)
    return list(results.values())
