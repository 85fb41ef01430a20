"""Clusters of real `datacake serve` processes, for the tests beside it. sys.argv[1] is the directory of the programs."""
import concurrent.futures
import os
import sys
import time
import traceback

import support.cluster
from support.cluster import Answer, Node, Result, Tls, new_cluster_id, quote, run_program
from support.servers import ENVIRONMENT, PATIENCE_S, free_port, wait_for

DATACAKE = os.path.join(os.path.abspath(sys.argv[1]), "datacake")


class Cluster(support.cluster.Cluster):
    def __init__(self):
        super().__init__(DATACAKE, "--timeout-ms", "30000")
        self.tls = Tls(self.dir) if os.environ.get("DATACAKE_TEST_HTTPS") == "1" else None


def run(*words, stdin=b"", limit=None):
    return run_program(DATACAKE, *words, stdin=stdin, limit=limit)


def refused(result, status, *texts):
    """One line that says what is wrong, and the right status."""
    assert result.status == status, (result.status, result.err)
    progress = ("Keys copied: ", "Buckets left to move: ")  # A slow change of a mode prints these lines first.
    assert result.err.count("\n") == 1 + sum(line.startswith(progress) for line in result.err.splitlines()), result.err
    for text in texts:
        assert text in result.err, (text, result.err)


# ---- figures --------------------------------------------------------------------------------------------------------

missed = []  # figures whose goals were not reached


def figure(name, value, unit, goal=None):
    is_reached = goal is None or value <= goal
    print(f"{name:64} {value:9.3f} {unit:6}" + ("" if goal is None else f" goal {goal:g}{'' if is_reached else '  MISSED'}"), flush=True)
    if not is_reached:
        missed.append(name)


def tell_missed():
    """The exit status: times are asserted only when DATACAKE_GOALS=1 asks for it, as a busy machine is no defect."""
    print(f"goals missed: {', '.join(missed) if missed else 'none'}")
    return 1 if missed and os.environ.get("DATACAKE_GOALS") == "1" else 0


# ---- running --------------------------------------------------------------------------------------------------------

def run_test(name, function):
    """What to print, and whether it passed."""
    began = time.monotonic()
    with Cluster() as cluster:
        try:
            function(cluster)
            cluster.end()
            return f"ok      {name}  {time.monotonic() - began:.1f} s", True
        except Exception:
            spent = time.monotonic() - began
            return f"FAILED  {name}  {spent:.1f} s\n{traceback.format_exc()}{cluster.logs()}", False


def main(module):
    """Runs what the module's names that begin with test_ promise, or those named on the command line."""
    names = {name if name.startswith("test_") else "test_" + name for name in sys.argv[2:]}
    tests = [(name, function) for name, function in module.items()
             if name.startswith("test_") and (not names or name in names)]
    failures = []
    # Most of the time of a test goes by waiting for what a cluster does at its own pace.
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        for done in concurrent.futures.as_completed([pool.submit(run_test, *test) for test in tests]):
            text, passed = done.result()
            if passed:
                print(text, flush=True)
            else:
                failures.append(text)
    for text in failures:  # last, where they are looked for
        print(text, flush=True)
    print(f"{len(failures)} failed")
    return len(failures) != 0 or not tests

