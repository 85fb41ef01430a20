"""Remembers the pass of a step for as long as its command, its environment and its inputs stay the same.

A pass is the file NAME.passed beside the log of the step. A step deletes that file when it starts, so a failure or an
interruption leaves no pass behind. Clones share no passes, so CI runs every step itself."""
import functools
import hashlib
import json
import os
import re
import time

from . import tree
from .commands import output_of, output_or_none
from .graph import Result, Step

# Tests read these variables. DATACAKE_CHECK_ALSO and DATACAKE_CHECK_BEGAN concern only scripts/check.
SETTINGS = re.compile(r"(?!DATACAKE_CHECK_(ALSO|BEGAN))"
                      r"(PATH|CC|CFLAGS|LD_\w+|PYTHONPATH|\w+SAN_OPTIONS|(CAKE|DATACAKE|CRDT|DISK_SPACE)_\w+)")
ELAPSED_PRECISION_S = 0.01  # CTest rounds the duration of a step.


@functools.cache
def installed_packages(needs_optional: bool) -> str:
    """Returns the versions of all installed packages, or only of those that `make check` requires."""
    names = [] if needs_optional else output_of("scripts/setup", "names", "check").split()
    return output_or_none("dpkg-query", "--show", *names) or ""


@functools.cache
def files_matching(patterns: tuple[str, ...], ignored: tuple[str, ...]) -> set[str]:
    return tree.matching(tree.files(), patterns) - tree.matching(tree.files(), ignored)


def sources_of(step: Step) -> list[str]:
    return sorted({*files_matching(step.inputs.patterns, step.inputs.ignored), *step.inputs.files})


class Passes:
    """Create this object before the steps run, and ask it about a step only after the step's programs are built."""

    def __init__(self) -> None:
        self.began_ns = time.time_ns()
        self.digests: dict[tuple[str, int], str] = {}

    def digest(self, path: str) -> str:
        try:
            version = path, os.stat(path).st_ctime_ns  # A build can replace a program that already has a digest.
            if version not in self.digests:
                with open(path, "rb") as file:
                    self.digests[version] = hashlib.sha256(file.read()).hexdigest() + str(os.access(path, os.X_OK))
        except FileNotFoundError:
            return "missing"
        return self.digests[version]

    def key(self, step: Step) -> str:
        environment = {name: value for name, value in os.environ.items() if SETTINGS.fullmatch(name)} | step.environment
        contents = [(path, self.digest(path)) for path in (*step.inputs.programs, *sources_of(step))]
        parts = [list(map(str, step.command)), sorted(environment.items()), contents, step.inputs.text,
                 installed_packages(step.inputs.has_optional_packages)]
        return hashlib.sha256(json.dumps(parts).encode()).hexdigest()

    def is_edited_during_run(self, path: str) -> bool:
        return not os.path.exists(path) or os.stat(path).st_ctime_ns >= self.began_ns

    def record(self, step: Step, result: Result) -> None:
        """If a source was edited during the run, or a program was rebuilt during the step, the step may have tested
        either version, so its pass is not kept."""
        if result.status != "ok" or not step.is_reusable or any(map(self.is_edited_during_run, sources_of(step))):
            return
        began_s = time.time() - result.elapsed_s + ELAPSED_PRECISION_S
        if not any(os.path.exists(path) and os.stat(path).st_ctime > began_s for path in step.inputs.programs):
            partial = step.pass_file.with_suffix(".partial")
            partial.write_text(json.dumps({"key": self.key(step), "cpu_s": result.cpu_s}))
            partial.replace(step.pass_file)

    def find(self, step: Step) -> Result | None:
        """Returns the earlier pass of the step, if that pass is still valid."""
        saved = json.loads(step.pass_file.read_text()) if step.pass_file.exists() else None
        return Result(step.name, "reused", cpu_s=saved["cpu_s"]) if saved and saved["key"] == self.key(step) else None
