#!/usr/bin/env python3
"""Fails if the checkers of the simulator accept more errors, or skip more comparisons, than they used to.

Usage: sim_waivers_test.py BIN_DIR [--update]

sim_waivers.tsv has the number of each waiver in fixed seeds. Any change of the product changes what a seed does, so a
number may double, and then grow by a margin. If a rise is intended, run the script with --update, and explain the rise
in the commit."""
# ctest: no-asan no-tsan sim long: other tests run the simulator under the sanitizers
import pathlib
import re
import subprocess
import sys

RECORD = pathlib.Path(__file__).with_name("sim_waivers.tsv")
SEEDS = 20
# A run with alloc has failed allocations all the time, which would explain every outage of a group.
FAULTS = {"store": "all,alloc", "merging": "all", "groups": "all", "consistent": "all", "sharded": "all",
          "sharded-store": "all,alloc", "operator": "all,alloc"}


def count_waivers(bin_dir):
    counts = {}
    for workload, faults in FAULTS.items():
        flags = f"--workload {workload} --faults {faults} --from 1001 --seeds {SEEDS} --jobs 1 --progress none"
        run = subprocess.run([f"{bin_dir}/datacake", "sim", *flags.split()], text=True, capture_output=True, check=False)
        line = re.search(r"^waivers: (.+)$", run.stdout, re.MULTILINE)
        if run.returncode != 0 or line is None:
            sys.exit(f"the workload {workload} has failed:\n{run.stdout}{run.stderr}")
        counts.update({(workload, name): int(count) for count, name in re.findall(r"(\d+) ([a-z-]+)", line[1])})
    return counts


def limit_of(name, recorded):
    """Errors come in bursts, because one outage fails the requests of all clients."""
    return 2 * recorded + (150 if name.startswith("error-") else 5)


def main():
    counts = count_waivers(sys.argv[1])
    if "--update" in sys.argv:
        RECORD.write_text("".join(f"{workload}\t{name}\t{count}\n" for (workload, name), count in counts.items()))
        return 0
    rows = [line.split("\t") for line in RECORD.read_text().splitlines()]
    recorded = {(workload, name): int(count) for workload, name, count in rows}
    problems = [f"{workload}: {SEEDS} seeds have {count} waivers {name}, but the limit is {limit}"
                for (workload, name), count in counts.items()
                if count > (limit := limit_of(name, recorded.get((workload, name), 0)))]
    problems += [f"{workload}: no waiver was counted" for workload in FAULTS.keys() - {key[0] for key in counts}]
    if problems:
        print(*problems, f"If this change is intended, run: {sys.argv[0]} {sys.argv[1]} --update", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
