"""Configures the presets, and defines the steps that build what other steps need."""
import functools
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator

from .commands import output_of, shell
from .graph import CORES, LOGS, ROOT, Kind, Step
from .report import print_last_line

PRESETS = ("gcc", "tsan", "asan", "clang")
RELEASES = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"]
GCC, ASAN, CLANG = ["gcc/build"], ["asan/build"], ["clang/build"]
WHEEL, PYTHON_ENVIRONMENT = ["python/wheel"], LOGS / "python-environment"
BINARIES, ARTIFACTS = ["release/binaries"], LOGS / "artifacts"
BIN = "build/gcc/bin"
NINJA_IN_GCC = "ninja-in-gcc"  # Two processes of ninja must not share a build directory.
# With huge pages, compilers and analyzers spend less time on page faults.
FASTER_MALLOC = {"GLIBC_TUNABLES": "glibc.malloc.hugetlb=1:glibc.malloc.top_pad=16777216"}


def prepare_environment() -> None:
    def prepend(name: str, value: str, separator: str) -> None:
        os.environ[name] = separator.join(filter(None, [value, os.environ.get(name)]))

    prepend("ASAN_OPTIONS", "detect_leaks=1:strict_string_checks=1:abort_on_error=1", ":")
    prepend("UBSAN_OPTIONS", "print_stacktrace=1:halt_on_error=1", ":")
    prepend("TSAN_OPTIONS", "halt_on_error=1:second_deadlock_stack=1", ":")
    prepend("TSAN_OPTIONS", f"suppressions={ROOT}/tests/tsan-suppressions", ":")
    os.environ.pop("PYTHONOPTIMIZE", None)  # That variable would turn off the assertions of the tests.
    os.environ["PYTHONHASHSEED"] = "0"  # Otherwise, Python would order its sets differently in each run.
    if shutil.which("mold"):  # There are hundreds of programs to link, and other jobs keep the other cores busy.
        prepend("LDFLAGS", "-fuse-ld=mold -Wl,--no-threads", " ")
    if shutil.which("ccache"):  # With relative paths, all clones share their object files.
        os.environ.update(CMAKE_C_COMPILER_LAUNCHER="ccache", CCACHE_BASEDIR=str(ROOT), CCACHE_NOHASHDIR="1",
                          CCACHE_DEPEND="1")


def is_plain_make_check() -> bool:
    return sys.argv[1:] == ["quick"] and not os.environ.get("DATACAKE_CHECK_ALSO")


@functools.cache
def configure(preset: str) -> None:
    options = ["-DCAKE_WERROR=OFF"] if is_plain_make_check() else []  # The compiler of a user may have newer warnings.
    done = subprocess.run(["cmake", "--preset", preset, *options], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode != 0:
        print(f"{done.stdout}check: CMake cannot configure the preset {preset}")
        print_last_line(0, 1)
        sys.exit(1)


def commands_of(preset: str, target: str) -> str:
    configure(preset)
    return output_of("ninja", "-C", f"build/{preset}", "-t", "commands", target)


def linked_sources(test: Step) -> list[str]:
    """Returns the C files from which the program of a unit test is built."""
    return [os.path.relpath(path) for path in re.findall(r" -c (\S+)", commands_of(test.section, test.short_name))]


def check_upgrade(step: str, release: str, *name: str) -> list[object]:
    return ["scripts/check-upgrade", step, release, "build/gcc", LOGS / "releases", *name]


def build(preset: str) -> Step:
    return Step(f"{preset}/build", ["cmake", "--build", f"build/{preset}", "-j", CORES, "--", "-k", 0], Kind.PARALLEL,
                environment=FASTER_MALLOC)


def builds() -> Iterator[Step]:
    """The builds run in this order, which starts the tests with the longest waits first."""
    yield build("gcc")
    yield build("tsan")
    for release in reversed(RELEASES):
        yield Step(f"upgrade/{release}-build", check_upgrade("build", release), Kind.PARALLEL)
    yield build("asan")
    yield build("clang")
    yield Step(WHEEL[0], ["scripts/python-env", "build/gcc", PYTHON_ENVIRONMENT], needs=GCC, cost=1000)
    yield Step(BINARIES[0], ["scripts/release", "binaries", "build/gcc", ARTIFACTS], Kind.COMPUTING, GCC, cost=1000)


def section_clang() -> Iterator[Step]:
    """The step clang/syntax runs the compile commands of the preset without generating code, and ccache caches them."""
    configure("clang")
    yield build("clang")
    yield Step("clang/syntax", shell(rf"""
        ninja -t commands all | grep -F ' -c ' | grep -v '/embedded\.c$' |
            sed 's/\.o\.d -o [^ ]* -c /.syntax.d -fsyntax-only -c /' | xargs -d '\n' -n 1 -P {CORES} sh -c"""),
        Kind.PARALLEL, directory=ROOT / "build/clang")


def targets_of(preset: str, steps: list[Step], tests: list[Step]) -> list[str]:
    """Returns the files of a preset that the steps need. An empty list stands for all files.

    The sanitizers build none of the preset's `tests` that does not run. The clang build compiles every file for its
    warnings, but links only the fuzzers and the server."""
    def program(test: Step) -> str:
        return os.path.relpath(test.inputs.programs[0], f"build/{preset}")

    users = [step for step in steps if f"{preset}/build" in step.needs]
    if users and all("unit" in step.labels for step in users):
        return [program(step) for step in users]
    if preset == "gcc":
        return []
    outputs = re.findall(r" -o (\S+)", commands_of(preset, "all"))
    if preset == "clang":
        return [path for path in outputs if re.fullmatch(r".*\.o|bin/fuzz-.*|bin/datacake", path)]
    running = {step.name for step in steps}
    unused = {program(test) for test in tests if test.name not in running}
    return [path for path in outputs if not path.endswith(".o")
            and (path not in unused or re.fullmatch(r"bin/(datacake|example-.*)", path))]  # Process tests start these.
