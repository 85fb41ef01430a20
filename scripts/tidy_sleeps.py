"""The rule against sleeps in tests, which scripts/tidy checks.

A sleep that waits for something to happen is too short on a busy machine, and too long on every other machine."""
import re
from collections.abc import Iterator, Mapping

LANGUAGES = (".c", ".h", ".py", ".sh", ".js", ".rb", ".go")
SOAKS = "tests/soak/"  # The pace of the load and the durations of the faults are the inputs of a soak test.
SLEEP = re.compile(r"""
      \b(?:u|nano|clock_nano|uv_|thrd_)?sleep\ *\((?!0\))  # asyncio.sleep(0) only lets other tasks run.
    | \btime\.sleep\b | \bimport\b.*\bsleep\b
    | \bsleep\ +"?[$.\d]                                    # This is the shell command, also inside a string.
    | \bpoll\(NULL | \bselect\(0, | \bselect\(\[\],\ \[\],\ \[\] | \bEvent\(\)\.wait\((?!\))
""", re.VERBOSE)

# Each entry has the number of lines that sleep in a file, and the reason for them.
ALLOWED = {
    # These are the shared helpers, which poll a condition.
    "bindings/python/tests/waiting.py": (1, "until"),
    "src/base/wait_test.h": (1, "WAIT_UNTIL"),
    "tests/support/servers.py": (1, "poll and wait_for"),
    # These files poll a condition in a loop of their own. A new loop in C or Python uses a shared helper instead.
    "src/node/security_test.c": (2, "a log line, and a call to a restarted node"),
    "src/rpc/abuse_test.c": (1, "further calls"),
    "src/rpc/fixture.h": (1, "fixture_wait"),
    "src/uv/env_test.c": (1, "the end of joined threads"),
    "tests/cluster_test.c": (1, "the states of a cluster"),
    "tests/debian/server.sh": (2, "a log line, and replicated documents"),
    "tests/rpc_interop_test.sh": (1, "the address of the server"),
    "tests/rpc_tls_test.c": (1, "a log line"),
    "tests/upgrade/python_groups_test.py": (1, "the state of a group"),
    # In these files, the duration is an input of the test.
    "src/disk/crash_test.h": (1, "the random moment of a kill"),
    "src/lmdb/lmdb_test.c": (1, "the duration of a slow read"),
    "tests/callers_killed_test.c": (1, "the random moment of a kill"),
    "tests/http_test.py": (1, "the duration of a SIGSTOP"),
    "tests/membership_network_test.py": (7, "the durations of network faults and of measurements"),
    "tests/membership_processes_test.py": (5, "the durations of a SIGSTOP and of measurements"),
    "tests/security_test.py": (2, "the pace of a writer, and the lifetime of a certificate"),
    "tests/storage_test.py": (2, "the random moments of kills"),
    # No test waits for the end of these sleeps.
    "bindings/python/tests/rpc_test.py": (1, "a coroutine that never runs"),
    "tests/operations/locks_test.py": (2, "programs that run until they are killed"),
}


def check(tests: Mapping[str, str], allowed: Mapping[str, tuple[int, str]] = ALLOWED) -> Iterator[str]:
    """`tests` has the text of each source file of the tests."""
    for name in sorted({*tests, *allowed}):
        if name.startswith(SOAKS):
            continue
        numbers = [number for number, line in enumerate(tests.get(name, "").split("\n"), 1) if SLEEP.search(line)]
        count, _ = allowed.get(name, (0, ""))
        if len(numbers) > count:
            yield (f"{name}:{','.join(map(str, numbers))}: a test must not sleep; wait for a condition with wait_for, "
                   f"until or WAIT_UNTIL (scripts/tidy_sleeps.py allows {count} sleeps in this file)")
        elif len(numbers) < count:
            yield f"scripts/tidy_sleeps.py: {name} has {len(numbers)} sleeps instead of {count}; update its entry"


def self_test() -> Iterator[str]:
    """Returns a message for each wrong result of the rule."""
    sleeps = ["time.sleep(1)", "pause = time.sleep", "from time import monotonic, sleep", "await asyncio.sleep(0.1)",
              "threading.Event().wait(1)", "select.select([], [], [], 1)", "sleep(1);", "usleep(10);",
              "nanosleep(&pause, NULL);", "poll(NULL, 0, 1);", "select(0, NULL, NULL, NULL, &pause);", "sleep 0.1",
              'sleep "$pause"']
    others = ["await asyncio.sleep(0)", "threading.Event().wait()", "cake__waiter_sleep(waiters, waiter);",
              "poll(&socket, 1, PATIENCE_MS);", "# The thread must not sleep here."]
    for line in sleeps + others:
        if any(check({"tests/a_test.py": line}, {})) != (line in sleeps):
            yield f"the rule against sleeps is wrong about: {line}"
    for lines, expected in (0, "update its entry"), (1, None), (2, "must not sleep"):
        findings = list(check({"tests/a_test.sh": "sleep 1\n" * lines}, {"tests/a_test.sh": (1, "a fault")}))
        if not (any(expected in finding for finding in findings) if expected else not findings):
            yield f"the rule against sleeps is wrong about {lines} sleeps where 1 is allowed: {findings}"
