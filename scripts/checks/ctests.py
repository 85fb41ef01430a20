"""Turns the tests that CMake knows into the steps of the sections gcc, asan, tsan and peer."""
import dataclasses
import functools
import json
import os
import pathlib
import re
import shlex
from collections.abc import Iterator

from .builds import GCC, configure
from .commands import output_of, shell, succeeds
from .graph import LOGS, Inputs, Kind, Step, only

# The sanitizers omit tests that run the same code as other tests.
ASAN_OMITS = r"test-(https|sim_command|page)"
TSAN_OMITS = (r"(crdt|gossip|view|simenv)-.*|test-(server|storage|sim_command|page|files|vanished)"
              r"|example-storage_template")
# The unit tests of these layers have one thread unless they include pthread.h, so they cannot have a data race.
SINGLE_THREADED_LAYERS = {"base", "types", "paxos", "register", "raft", "group", "cluster", "users", "rdb", "resp",
                          "sim"}
# The unit tests of these layers use no real clock, unless they have threads.
SIMULATED_LAYERS = {"crdt", "gossip", "store", "types", "paxos", "register", "raft", "group", "cluster", "rdb", "resp",
                    "sim"}
# No process test reads these files, so a fix in one of them does not repeat the process tests.
NOT_READ_BY_PROCESS_TESTS = ("*_test.c", "tests/mutants/list", "fuzz/corpus/*", "docs/internals/*", "CHANGELOG.md",
                             "CONTRIBUTING.md")
TEST_SCRIPTS = ("tests/*_test.py", "tests/*_test.sh", "tests/procedures/catastrophes.py", "tests/upgrade/changed.py",
                "tests/upgrade/reworded.tsv")
# A test with one of these words can do more if an optional package is installed.
OPTIONAL_PARTS = re.compile(r"which\(|command -v|skipped|browser|redis_server")


@functools.cache
def scripts_by_stem() -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for path in pathlib.Path("tests").rglob("*_test.[ps][yh]"):
        found.setdefault(path.stem, []).append(str(path))
    return found


def with_mentioned_scripts(script: str) -> dict[str, str]:
    """Returns the text of a test script, and of each test script that it imports or starts, by path."""
    texts, pending = {}, [script]
    while pending:
        if (path := pending.pop()) not in texts:
            texts[path] = pathlib.Path(path).read_text()
            for stem in re.findall(r"\b\w+_test\b", texts[path]):
                pending += scripts_by_stem().get(stem, [])
    return texts


def inputs_of(preset: str, name: str, command: list[str], c_programs: dict[str, str]) -> Inputs:
    if name in c_programs:
        corpus = f"fuzz/corpus/{name.removeprefix('fuzz-')}/*"
        return only(c_programs[name], patterns=("tests/tsan-suppressions", corpus))
    texts = with_mentioned_scripts(next(os.path.relpath(word) for word in command if word.endswith((".py", ".sh"))))
    text = "".join(texts.values())
    programs = [f"build/{preset}/bin/datacake", *(path for test, path in c_programs.items() if test in text)]
    return Inputs(tuple(programs), ignored=NOT_READ_BY_PROCESS_TESTS + TEST_SCRIPTS, files=tuple(texts),
                  has_optional_packages=bool(OPTIONAL_PARTS.search(text)))


@functools.cache
def tests_of(preset: str) -> dict[str, Step]:
    """Returns a step for each test of a preset, by the name that the test has in CMake."""
    configure(preset)
    tests = json.loads(output_of("ctest", "--test-dir", f"build/{preset}", "--show-only=json-v1"))["tests"]
    for test in tests:
        assert test.get("command", [""])[0].endswith("scripts/limit"), f"register {test['name']} with cake_add_test"
    c_programs = {test["name"]: path for test in tests
                  if (path := os.path.relpath(test["command"][2])).startswith(f"build/{preset}/")}
    steps = {}
    for test in tests:
        name, properties = test["name"], {entry["name"]: entry["value"] for entry in test["properties"]}
        labels, (_, limit_s, *command) = frozenset(properties.get("LABELS", [])), test["command"]
        is_computing = "sim" in labels or (name.partition("-")[0] in SIMULATED_LAYERS and "threads" not in labels)
        kind = Kind.COMPUTING if is_computing else Kind.REAL_TIME if preset == "gcc" else Kind.SANITIZED
        steps[name] = Step(f"{preset}/{name}", command, kind, [f"{preset}/build"], limit_s=int(limit_s),
                           directory=properties["WORKING_DIRECTORY"], is_exclusive="serial" in labels,
                           cost=properties.get("COST", 0) + (50 if labels & {"long", "slow", "sim"} else 0),
                           labels=labels, inputs=inputs_of(preset, name, command, c_programs))
    return steps


def section_gcc() -> Iterator[Step]:
    yield Step("gcc/symbols", ["scripts/tidy", "--only-symbols", "build/gcc"], Kind.COMPUTING, GCC)
    yield Step("gcc/instructions", ["scripts/count-instructions", "build/gcc"], Kind.COMPUTING, GCC, cost=50)
    for name, step in tests_of("gcc").items():
        if name == "test-soak":
            step.environment = {"DATACAKE_SOAK_S": os.environ.get("DATACAKE_SOAK_S", "60")}
        elif name == "test-fetch":
            step.kind, step.environment = Kind.PARALLEL, {"CMAKE_C_COMPILER_LAUNCHER": ""}  # Its paths are random.
        yield step


def sanitized_tests(preset: str, omitted: str, prefix: list[str]) -> Iterator[Step]:
    """Under sanitizers, the soak test is shorter, and the tests of backends and large collections are smaller."""
    sizes = {"DATACAKE_SOAK_S": "30", "CAKE_TEST_ROWS": "4000"}
    environment = {variable: os.environ.get(variable, default) for variable, default in sizes.items()}
    for name, step in tests_of(preset).items():
        if preset == "tsan" and name.partition("-")[0] in SINGLE_THREADED_LAYERS and "threads" not in step.labels:
            continue
        if f"no-{preset}" not in step.labels and not re.fullmatch(omitted, name):
            yield dataclasses.replace(step, command=[*prefix, *step.command], environment=environment)


def section_asan() -> Iterator[Step]:
    return sanitized_tests("asan", ASAN_OMITS, [])


def section_tsan() -> Iterator[Step]:
    # On some kernels, address space randomization puts memory where the thread sanitizer cannot use it.
    setarch = ["setarch", os.uname().machine, "-R"]
    return sanitized_tests("tsan", TSAN_OMITS, setarch if succeeds(*setarch, "true") else [])


def section_peer() -> Iterator[Step]:
    """If a server cannot be installed, scripts/peer-server exits with the status of a skipped step."""
    for server in "redis", "valkey":
        install = ["scripts/peer-server", server, str(LOGS / "peers" / server)]
        yield Step(f"peer/{server}", install, cost=1000)
        for name, test in tests_of("gcc").items():
            if "peer" in test.labels:
                command = shell(f"DATACAKE_PEER_SERVER=$({shlex.join(install)}); export DATACAKE_PEER_SERVER; "
                                f"cd {shlex.quote(str(test.directory))}; exec {shlex.join(map(str, test.command))}")
                yield Step(f"peer/{server}-{name}", command, test.kind, [*GCC, f"peer/{server}"], cost=test.cost,
                           inputs=dataclasses.replace(test.inputs, has_optional_packages=True))
