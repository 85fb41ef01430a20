"""Defines the steps that put the deliberate bugs of tests/mutants/list into the code."""
import collections
import dataclasses
import pathlib
from collections.abc import Iterator

from . import tree
from .builds import BIN, GCC, NINJA_IN_GCC
from .ctests import tests_of
from .graph import Inputs, Kind, Step
from .tiers import MAX_CHANGED_MUTANTS, part_of, take_turn

LIST, RUN = "tests/mutants/list", "tests/mutants/run.sh"
SEED_PARTS = 4


@dataclasses.dataclass
class Mutant:
    line: str
    name: str
    file: str
    test: str  # This is empty if only seeds find the bug.


def parse(text: str) -> list[Mutant]:
    mutants = []
    for line in text.splitlines():
        if line.strip() and not line.startswith("#"):
            name, file, _, _, *test = (field.strip() for field in line.split("@"))
            mutants.append(Mutant(line, name, file, "".join(test).partition(" ")[0]))
    return mutants


def select_changed(mutants: list[Mutant], earlier_list: str, changed: frozenset[str], turn: int) -> list[str]:
    """Returns the names of the new and edited mutants, and then of those in changed files, up to the limit."""
    earlier = set(earlier_list.splitlines())
    edited = [mutant.name for mutant in mutants if mutant.test and mutant.line not in earlier]
    affected = [mutant.name for mutant in mutants if mutant.test and mutant.line in earlier and mutant.file in changed]
    names = take_turn(edited, MAX_CHANGED_MUTANTS, turn)
    return names + take_turn(affected, MAX_CHANGED_MUTANTS - len(names), turn)


def hunt(name: str, option: str, mutants: list[Mutant], programs: set[str]) -> Step:
    inputs = Inputs(tuple(sorted(programs)), ("tests/mutants/*", "*.h"), (LIST,), tuple({m.file for m in mutants}),
                    "\n".join(mutant.line for mutant in mutants), has_optional_packages=False)
    return Step(f"mutants/{name}", [RUN, option, *(mutant.name for mutant in mutants)], Kind.PARALLEL, GCC,
                lock=NINJA_IN_GCC, inputs=inputs)


def section_mutants() -> Iterator[Step]:
    """The mutants are divided into several steps, so that a fix repeats only some of them."""
    mutants = parse(pathlib.Path(LIST).read_text())
    verified = tree.commit_in(tree.VERIFIED)
    earlier_list = tree.git("show", f"{verified}:{LIST}") if verified else None
    names = select_changed(mutants, earlier_list or "", tree.changed(), tree.turn())
    # This step also checks that all other mutants still apply. An empty variable would test all mutants.
    yield Step("mutants/changed", [RUN, "-t"], Kind.PARALLEL, GCC, lock=NINJA_IN_GCC,
               environment={"DATACAKE_MUTANTS": " ".join(names) or "(none)"})
    by_layer = collections.defaultdict(list)
    for mutant in mutants:
        by_layer[mutant.test.partition("-")[0]].append(mutant)
    for_seeds, tests = by_layer.pop("", []), tests_of("gcc")
    for layer, group in sorted(by_layer.items()):
        programs = {tests[m.test].inputs.programs[0] if m.test in tests else f"{BIN}/{m.test}" for m in group}
        yield hunt(f"tests-of-{layer}", "-t", group, programs)
    for part in range(SEED_PARTS):
        if group := [mutant for mutant in for_seeds if part_of(mutant.name, SEED_PARTS) == part]:
            yield hunt(f"seeds-{part + 1}", "-s", group, {f"{BIN}/mutants-hunt"})
