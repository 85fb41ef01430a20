#!/usr/bin/env python3
"""Fails if the checkers of the simulator accept more errors, or skip more comparisons, than they used to.

Usage: sim_waivers_test.py BIN_DIR [--update]

sim_waivers.tsv has the number of each waiver in fixed seeds. Any change of the product changes what a seed does, so a
number may grow by a quarter and a margin. If a rise is intended, run the script with --update, and explain the rise in
the commit."""
# ctest: no-asan no-tsan sim long: other tests run the simulator under the sanitizers
import pathlib
import re
import subprocess
import sys

RECORD = pathlib.Path(__file__).with_name("sim_waivers.tsv")
SEEDS = 20
WORKLOADS = ["store", "merging", "groups", "consistent", "sharded", "sharded-store", "services", "operator"]
MAX_FAILED_SHARE = 0.25

# The product has these faults, which the checkers find and count as waivers. Each one must occur in its seeds, so that a
# waiver cannot outlive its fault. The values are the workload, the first seed and the number of seeds.
EXPECTED_FAILURES = {}


def simulate(bin_dir, workload, first, seeds):
    """Returns the share of the requests that have failed, and the number of each waiver."""
    flags = f"--workload {workload} --faults all,alloc --from {first} --seeds {seeds} --jobs 1 --progress none"
    run = subprocess.run([f"{bin_dir}/datacake", "sim", *flags.split()], text=True, capture_output=True, check=False)
    found = re.search(r"^requests: (\d+) succeeded, (\d+) failed.*\nwaivers: (.+)$", run.stdout, re.MULTILINE)
    if run.returncode != 0 or found is None:
        sys.exit(f"the workload {workload} has failed:\n{run.stdout}{run.stderr}")
    succeeded, failed = int(found[1]), int(found[2])
    return failed / (succeeded + failed), {name: int(count) for count, name in re.findall(r"(\d+) ([a-z-]+)", found[3])}


def limit_of(name, recorded):
    """Errors come in bursts, because one outage fails the requests of all clients."""
    return recorded + recorded // 4 + (150 if name.startswith("error-") else 5)


def find_rises(counts):
    rows = [line.split("\t") for line in RECORD.read_text().splitlines()]
    recorded = {(workload, name): int(count) for workload, name, count in rows}
    return [f"{workload}: {SEEDS} seeds have {count} waivers {name}, but the limit is {limit}; "
            f"if that is intended, run: {sys.argv[0]} {sys.argv[1]} --update"
            for (workload, name), count in counts.items()
            if count > (limit := limit_of(name, recorded.get((workload, name), 0)))]


def main():
    bin_dir, counts, problems = sys.argv[1], {}, []
    for workload in WORKLOADS:
        share, waivers = simulate(bin_dir, workload, 1, SEEDS)
        print(f"{workload}: {share:.1%} of the requests have failed with an excuse")
        counts.update({(workload, name): count for name, count in waivers.items()})
        if share > MAX_FAILED_SHARE:
            problems.append(f"{workload}: more than {MAX_FAILED_SHARE:.0%} of the requests have failed")
        if not waivers:
            problems.append(f"{workload}: no waiver was counted")
    for name, (workload, first, seeds) in EXPECTED_FAILURES.items():
        if name not in simulate(bin_dir, workload, first, seeds)[1]:
            problems.append(f"{name} no longer occurs: delete that waiver if its fault is fixed, or else find other "
                            f"seeds with: datacake sim --workload {workload} --faults all,alloc")
    if "--update" in sys.argv:
        RECORD.write_text("".join(f"{workload}\t{name}\t{count}\n" for (workload, name), count in counts.items()))
    problems += find_rises(counts)
    print(*problems, sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
