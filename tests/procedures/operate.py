#!/usr/bin/env python3
"""Performs random sequences of the manual's procedures on real nodes under load. Each seed is a new cluster that
goes through 1, 3, 5, 3 and 1 nodes. A seed determines the operator's choices, but not the timing."""
import argparse
import collections
import concurrent.futures
import itertools
import os
import pathlib
import shutil
import sys
import time
import traceback

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin", help="the directory of the programs, which must be the first argument")
    parser.add_argument("--seed", type=int, default=int(os.environ.get("CAKE_TEST_SEED", "1")), help="the first seed")
    parser.add_argument("--procedures", type=int, default=1, help="starts further seeds until this many are done")
    parser.add_argument("--jobs", type=int, default=1, help="the number of concurrent clusters")
    parser.add_argument("--detours", type=int, default=6, help="the most random procedures at each size of the cluster")
    parser.add_argument("--released", metavar="BIN", help="begins every other cluster with an upgrade from BIN")
    return parser.parse_args()


OPTIONS = parse_arguments()  # processes.py reads the first argument when it is imported.

from procedures import Operator
from processes import Cluster


def operate(operator: Operator, seed: int) -> None:
    if OPTIONS.released and (seed - OPTIONS.seed) % 2 == 0:
        operator.perform(operator.deploy, 3, os.path.abspath(f"{OPTIONS.released}/datacake"))
        operator.perform(operator.upgrade)
        operator.perform(operator.change_settings)
        operator.perform(operator.replace_running)
    else:
        operator.perform(operator.deploy, operator.random.choice([1, 3]))
    operator.tour(OPTIONS.detours)
    operator.finish()


def run_seed(seed: int) -> tuple[Operator, bool]:
    cluster, began = Cluster(), time.monotonic()
    operator = Operator(cluster, seed)
    try:
        operate(operator, seed)
    except Exception:  # noqa: BLE001 (the other clusters continue)
        print(f"FAILED  seed {seed}; the journal, logs and data are in {cluster.dir}", operator.describe_failure(),
              traceback.format_exc(), sep="\n", flush=True)
        return operator, False
    finally:
        operator.load.has_ended.set()
        cluster.abandon()
    shutil.rmtree(cluster.dir)
    print(f"ok      seed {seed}: {operator.done.total()} procedures in {time.monotonic() - began:.0f} s, longest wait "
          f"for a write {operator.load.longest_outage_s:.1f} s", flush=True)
    return operator, True


def main() -> int:
    seeds = itertools.count(OPTIONS.seed)
    results: list[tuple[Operator, bool]] = []

    def work() -> None:
        while sum(operator.done.total() for operator, _ in results) < OPTIONS.procedures:
            results.append(run_seed(next(seeds)))
            if not results[-1][1]:
                return

    with concurrent.futures.ThreadPoolExecutor(OPTIONS.jobs) as pool:
        for job in [pool.submit(work) for _ in range(OPTIONS.jobs)]:
            job.result()
    operators = [operator for operator, _ in results]
    done = sum((operator.done for operator in operators), collections.Counter[str]())
    failures = sum(not passed for _, passed in results)
    print(", ".join(f"{name} {count}" for name, count in sorted(done.items())))
    print(f"{done.total()} procedures in {len(results)} clusters, "
          f"{sum(operator.interruptions for operator in operators)} interrupted commands, "
          f"{sum(client.writes for operator in operators for client in operator.load.clients)} acknowledged writes, "
          f"{failures} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
