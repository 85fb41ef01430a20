"""Defines the steps that run the simulator, the models, the fuzzers and other tests with seeds."""
import functools
import os
import pathlib
from collections.abc import Iterator
from typing import NamedTuple

from . import tree
from .builds import ASAN, BIN, CLANG, GCC
from .commands import shell
from .graph import LOGS, ROOT, Inputs, Kind, Step, only


class Seeds(NamedTuple):
    workload: str
    faults: str
    gate: int  # The gate runs this many fixed seeds in the optimized build,
    sanitized: int  # and the following seeds under ASan and UBSan.
    release: int  # `make check-all` adds this many fixed seeds.
    new: int = 0  # `make check-long` runs this many new seeds. If the number is 0, it runs a campaign instead.


CATASTROPHES = "all,alloc,catastrophe"
SEEDS = {
    "store": Seeds("store", "all", gate=100, sanitized=10, release=400),
    "merging": Seeds("merging", "all", gate=50, sanitized=10, release=200),
    "groups": Seeds("groups", "all,alloc", gate=20, sanitized=10, release=80),
    "consistent": Seeds("consistent", "all,alloc", gate=11, sanitized=10, release=40),
    "sharded": Seeds("sharded", "all,alloc", gate=21, sanitized=10, release=80),
    "sharded-store": Seeds("sharded-store", "all,alloc", gate=34, sanitized=10, release=135),
    "services": Seeds("services", "all,alloc", gate=30, sanitized=8, release=120),
    "operator": Seeds("operator", "all,alloc", gate=50, sanitized=10, release=200),
    "sharded-catastrophes": Seeds("sharded", CATASTROPHES, gate=21, sanitized=5, release=80, new=40),
    "sharded-store-catastrophes": Seeds("sharded-store", CATASTROPHES, gate=34, sanitized=5, release=135, new=70),
    "operator-catastrophes": Seeds("operator", CATASTROPHES, gate=50, sanitized=5, release=200, new=100),
}
QUICK_SEEDS = 18  # `make check` runs this many seeds of the workload store.
NEW_COUNTER_SEEDS = 100
CAMPAIGN_CPU_SECONDS = 60
FIRST_FIXED_SEED = 1001  # test-sim runs the seeds from 1.
FUZZ_SECONDS = int(os.environ.get("DATACAKE_FUZZ_SECONDS", "10"))


@functools.cache
def new_seed() -> int:
    """The seed changes only when a new record of the long checks is committed, so no commit avoids a failed seed."""
    record = tree.git("show", f"HEAD:{tree.VERIFIED_LONG}") or "ffffffff"
    return int(os.environ.get("DATACAKE_NEW_SEED") or int(record[:8], 16))


def simulate(name: str, preset: str, row: Seeds, first: int, count: int) -> Step:
    program = f"build/{preset}/bin/datacake"
    return Step(name, [program, "sim", "--workload", row.workload, "--faults", row.faults, "--from", first,
                       "--seeds", count, "--jobs", 1, "--failures", 5, "--progress", "none"],
                Kind.COMPUTING, [f"{preset}/build"], cost=50, inputs=only(program))


def compare_compilers(section: str, *seeds: int) -> Step:
    return Step(f"{section}/gcc-and-clang", shell(f"""
        hash_of() {{ "build/$1/bin/datacake" sim --seed "$2" | sed -n 's/.*hash //p'; }}
        for seed in {" ".join(map(str, seeds))}; do
            gcc=$(hash_of gcc "$seed")
            clang=$(hash_of clang "$seed")
            echo "seed $seed: gcc $gcc, clang $clang"
            [ -n "$gcc" ] && [ "$gcc" = "$clang" ] || exit 1
        done"""), Kind.COMPUTING, GCC + CLANG, environment={"UBSAN_OPTIONS": "halt_on_error=0"},
        inputs=only(f"{BIN}/datacake", "build/clang/bin/datacake"))


def model(name: str, *arguments: str) -> Step:
    return Step(f"models/{name}", ["python3", "-B", f"tests/models/{name.replace('-', '_')}.py", *arguments],
                Kind.COMPUTING, cost=50, inputs=only(patterns=("tests/models/*",)))


def section_models() -> Iterator[Step]:
    yield model("shard-moves", "one-replica", "grow", "any-epoch", "skip-learner", "skip-former", "erase-immediately")
    yield model("cross-shard-transactions")
    yield model("shard-queues")
    yield model("exclusive-runs")


def section_sim() -> Iterator[Step]:
    yield simulate("sim/first-seeds", "gcc", SEEDS["store"], 1, QUICK_SEEDS)
    for name, row in SEEDS.items():
        yield simulate(f"sim/{name}", "gcc", row, FIRST_FIXED_SEED, row.gate)
        yield simulate(f"sim/{name}-asan", "asan", row, FIRST_FIXED_SEED + row.gate, row.sanitized)
        yield simulate(f"sim/{name}-more", "gcc", row, FIRST_FIXED_SEED + row.gate + row.sanitized, row.release)
    yield compare_compilers("sim", 1, 7)


def section_fuzz() -> Iterator[Step]:
    """A fuzzer continues with the inputs that earlier runs in this clone have found."""
    for name in sorted(source.stem for source in pathlib.Path("fuzz").glob("*.c")):
        program, corpus = f"build/clang/bin/fuzz-{name}", LOGS / "corpus" / name
        examples = f"fuzz/corpus/{name}" if pathlib.Path("fuzz/corpus", name).is_dir() else ""
        yield Step(f"fuzz/{name}", shell(
            f"mkdir -p {corpus}; {program} -seed={new_seed()} -max_total_time={FUZZ_SECONDS} -timeout=10 "
            "-error_exitcode=1 "  # The default is the status of a skipped step.
            f"-rss_limit_mb=2048 -print_final_stats=1 -artifact_prefix={LOGS}/fuzz-{name}- {corpus} {examples}"),
            Kind.SANITIZED, CLANG, inputs=only(program, patterns=(f"fuzz/corpus/{name}/*",)))


def section_new_seeds() -> Iterator[Step]:
    seed = new_seed()
    campaign = Inputs((f"{BIN}/datacake", "build/asan/bin/datacake"), ("scripts/campaign",))
    for name, row in SEEDS.items():
        if row.new:
            yield simulate(f"new-seeds/{name}", "gcc", row, seed, row.new)
        else:
            yield Step(f"new-seeds/{name}", ["scripts/campaign", row.workload, "--cpu-seconds", CAMPAIGN_CPU_SECONDS,
                                             "--from", seed, "--no-build"], Kind.PARALLEL, GCC + ASAN, inputs=campaign)
    yield Step("new-seeds/counters", [f"{BIN}/test-counters"], Kind.COMPUTING, GCC, cost=50,
               environment={"CAKE_SIM_FROM": str(seed), "CAKE_SIM_SEEDS": str(NEW_COUNTER_SEEDS)},
               inputs=only(f"{BIN}/test-counters"))
    for name, script in ("interfaces", "tests/redis/interfaces_test.py"), ("soak", "tests/soak_test.sh"):
        yield Step(f"new-seeds/{name}", [script, ROOT / BIN], needs=GCC, cost=50,
                   environment={"CAKE_TEST_SEED": str(seed), "DATACAKE_SOAK_S": "30"})
    yield Step("new-seeds/catastrophe", ["tests/procedures/catastrophes.py", BIN, "--seed", seed, "--nodes", 6],
               needs=GCC, cost=50)
    yield compare_compilers("new-seeds", seed)
