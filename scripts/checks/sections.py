"""Lists all steps by section. `scripts/check --help` describes the sections."""
from collections.abc import Callable, Iterable, Iterator

from . import builds, ctests, mutants, products, randomized, tree
from .builds import BIN, FASTER_MALLOC, GCC
from .graph import LOGS, Kind, Step


def section_tidy() -> Iterator[Step]:
    yield Step("tidy/sources", ["scripts/tidy"], Kind.COMPUTING, cost=1000)
    yield Step("tidy/self-test", ["scripts/tidy", "--self-test"], Kind.COMPUTING, cost=50)


def section_lint() -> Iterator[Step]:
    work = LOGS / "lint-tools"
    yield Step("lint/scripts", ["scripts/lint", "scripts", work], Kind.COMPUTING, cost=1000)
    if changed := sorted(tree.matching(tree.changed() & tree.files(), ["*.c"])):
        yield Step("lint/changed-c", ["scripts/lint", "c", work, *changed], Kind.PARALLEL, environment=FASTER_MALLOC)
    yield Step("lint/c", ["scripts/lint", "c", work], Kind.PARALLEL, environment=FASTER_MALLOC)


# Steps of the kind PARALLEL run in the order of this table. Those that other steps need come first.
SECTIONS: dict[str, Callable[[], Iterable[Step]]] = {
    "debian": products.section_debian,
    "python": products.section_python,
    "tidy": section_tidy,
    "clang": builds.section_clang,
    "lint": section_lint,
    "gcc": ctests.section_gcc,
    "asan": ctests.section_asan,
    "tsan": ctests.section_tsan,
    "peer": ctests.section_peer,
    "sim": randomized.section_sim,
    "models": randomized.section_models,
    "fuzz": randomized.section_fuzz,
    "new-seeds": randomized.section_new_seeds,
    "mutants": mutants.section_mutants,
    "h2spec": lambda: [Step("h2spec/suite", ["scripts/h2spec", BIN], needs=GCC, cost=20)],
    "openapi": lambda: [Step("openapi/schemathesis", ["python3", "-B", "tests/openapi/check.py", BIN], needs=GCC,
                             cost=100)],
    "install": products.section_install,
    "release": products.section_release,
    "docs": products.section_docs,
    "upgrade": products.section_upgrade,
}
