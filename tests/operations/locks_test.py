#!/usr/bin/env python3
"""The commands register, acceptors and lock, on real nodes. Usage: locks_test.py BIN_DIR [NAME...]"""
# ctest: no-tsan: these commands have one thread, and leases are short
import contextlib
import http.server
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, free_port, main, refused, run, wait_for

# Tells its token and its own id, and that of a grandchild in a session of its own; then it waits.
FAMILY = ["sh", "-c", "setsid sh -c 'sleep 600 & echo $DATACAKE_LOCK_TOKEN $1 $!; wait' - $$ & wait"]

# For each line that it reads it tries to add its token to a file, which takes none below the last one.
WRITER = """
import fcntl, os, sys
token = int(os.environ["DATACAKE_LOCK_TOKEN"])
print(token, os.getpid(), flush=True)
for _ in sys.stdin:
    with open(sys.argv[1], "a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        is_taken = token >= max(map(int, file), default=0)
        file.write(f"{token}\\n" if is_taken else "")
    print("written" if is_taken else "refused", flush=True)
"""


def with_acceptors(cluster, count):
    nodes = cluster.of(count, "--storage", "memory", "--acceptors", "manual")
    ids = ",".join(str(node.id) for node in nodes)
    wait_for("acceptors", lambda: nodes[0].run("acceptors", "--set", ids).status == 0)
    wait_for("all know them", lambda: all(node.ask("GET", "/acceptors").json()["ready"] for node in nodes))
    return nodes


def at(*ports):
    return [f"--http=127.0.0.1:{port}" for port in ports]


@contextlib.contextmanager
def started(*words):
    with subprocess.Popen([DATACAKE, *words], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                          text=True, bufsize=1, env=ENVIRONMENT, start_new_session=True) as process:
        limit = threading.Timer(PATIENCE_S, os.killpg, (process.pid, signal.SIGKILL))  # ends each wait for it
        limit.start()
        try:
            yield process
        finally:
            limit.cancel()
            if process.poll() is None:
                process.kill()
                os.killpg(process.pid, signal.SIGCONT)


def numbers(process):
    line = process.stdout.readline()
    assert line, process.stderr.read()
    return [int(word) for word in line.split()]


def have_ended(pids):
    return not any(os.path.exists(f"/proc/{pid}") for pid in pids)


@contextlib.contextmanager
def in_front_of(node, loses):
    """A port that hands requests to the node, and loses the answers of some; and the methods that have come."""
    methods = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            answer = node.ask(self.command, self.path, body, dict(self.headers))
            methods.append(self.command)
            if not loses(self.command):
                self.wfile.write(b"HTTP/1.0 %d -\r\n\r\n%s" % (answer.status, answer.body))
        do_GET = do_PATCH = do_DELETE = do_POST

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.server_port, methods
        finally:
            server.shutdown()


def test_a_shell_has_registers(cluster):
    node, = with_acceptors(cluster, 1)

    def register(verb, *words, stdin=b""):
        return node.run("register", verb, "names", "a/d a?", *words, stdin=stdin)
    refused(register("get"), 1)
    refused(register("put", "0", "--if-exists"), 6)
    with started("register", "watch", "names", "a/d a?", *at(node.http)) as watch:
        assert json.loads(watch.stdout.readline()) == {"version": "0"}
        first = int(register("put", "1", "--if-absent").out)
        assert json.loads(watch.stdout.readline()) == {"version": str(first), "value": "1"}
        refused(register("put", "2", "--if-version", "0"), 6)
        refused(register("del", "--if-version", str(first + 1)), 6)
        assert register("del", "--if-version", str(first)).status == 0
        assert json.loads(watch.stdout.readline()) == {"version": "0"}
    assert int(register("put", stdin=b"\0\xff").out) > first and register("get").out == b"\0\xff"
    assert register("add").status not in (0, 7) and register("del").status == 0
    assert [int(register("add", *words).out) for words in (["--ttl", "1h"], ["5"])] == [1, 6]
    assert 0 < json.loads(register("get", "--json").out)["ttl"] <= 3600
    for words, text in ((["take"], "must be get"), (["get", "1"], "no value"), (["get", "--if-absent"], "applies only to put"),
                        (["del", "--ttl", "1"], "applies only to put"), (["add", "1.5"], "whole number"),
                        (["del", "--if-absent", "--if-exists"], "together"), (["del", "--id", "1\r\nA: b"], "UUID")):
        result = register(*words)
        assert result.status == 2 and text in result.err, (words, result.err)
    refused(register("put", stdin=b"x" * (2**20 + 1)), 5, "too large")
    assert register("get").out == b"6"


def test_what_got_no_answer_happens_once(cluster):
    node, = with_acceptors(cluster, 1)
    refused(run("register", "add", "ids", "next", *at(free_port(), free_port())), 3, "cannot reach")
    with in_front_of(node, lambda _: True) as (port, methods):
        assert run("register", "add", "ids", "next", *at(free_port(), port, node.http)).out == b"1\n"
        assert run("lock", "job", "--lease", "1h", "--wait", "0", *at(port, node.http), "--", "true").status == 0
        assert methods == ["POST", "POST"]
        wrong = "01900000-0000-4000-8000-000000000000"  # the second node refuses it, which says nothing of the first
        refused(run("register", "add", "ids", "next", "--id", wrong, *at(port, node.http)), 7, f"--id {wrong}")
    assert node.run("register", "get", "ids", "next").out == b"1"


def test_an_operator_chooses_acceptors_and_a_lock_outlives_one(cluster):
    one, two, three = with_acceptors(cluster, 3)

    def shown(*flags):
        result = two.run("acceptors", *flags)
        assert result.status == 0 and re.search(rb"ready +yes\n", result.out), (result.out, result.err)
        return sorted(int(found) for found in re.findall(rb"acceptor (\d+) +alive\n", result.out))
    assert shown() == [1, 2, 3] and shown("--set", "2") == [2] and shown("--set", "auto") == [1, 2, 3]
    refused(two.run("acceptors", "--set", "1,,2"), 2, "1,2,3")
    refused(two.run("acceptors", "--rescue"), 5, "majority")
    with started("lock", "job", "--lease", "1h", *at(one.http, three.http), "--", "sh", "-c", "echo 1; cat") as holder:
        numbers(holder)
        one.kill()
        assert holder.communicate() == ("", "") and holder.returncode == 0
    assert two.ask("GET", "/locks/job").status == 404


def test_a_lock_passes_on_signals_and_the_status(cluster):
    node, = with_acceptors(cluster, 1)

    def lock(*words):
        return run("lock", "a/job", "--lease", "1h", *at(node.http), *words)
    assert lock("--", "sh", "-c", "exit $#", "-", *["word"] * 100).status == 100
    assert lock("--wait", "0", "--", "sh", "-c", "kill -PIPE $$").status == 128 + signal.SIGPIPE
    refused(lock("--wait", "0", "--", str(cluster.dir / "none")), 127, "cannot run")
    refused(lock("--lease", "0", "--", "true"), 2, "--lease")
    with started("lock", "a/job", "--lease", "1h", *at(node.http), "--", *FAMILY) as holder:
        token, *pids = numbers(holder)
        with started("lock", "a/job", *at(node.http), "--", "printenv", "DATACAKE_LOCK_TOKEN") as waiter:
            refused(lock("--wait", "100ms", "--", "true"), 6, f"process {holder.pid}")
            assert waiter.poll() is None
            holder.terminate()
            assert numbers(waiter)[0] > token and have_ended(pids)
            assert holder.wait() == 128 + signal.SIGTERM and waiter.wait() == 0


def test_a_program_does_not_outlive_the_command(cluster):
    node, = with_acceptors(cluster, 1)
    with started("lock", "killed", "--lease", "1h", *at(node.http), "--", *FAMILY) as holder:
        _, *pids = numbers(holder)
        with open(f"/proc/{pids[0]}/stat") as stat:
            guard = stat.read().rsplit(")", 1)[1].split()[1]
        for name in ("comm", "cmdline"):  # Killing the command by its name must spare the guard.
            with open(f"/proc/{guard}/{name}") as file:
                assert file.read().strip("\0\n") == "lease-guard"
        holder.kill()
        assert "was terminated" in holder.stderr.read() and have_ended(pids)
    with started("lock", "stopped", "--lease", "1", *at(node.http), "--", *FAMILY) as holder:
        _, *pids = numbers(holder)
        holder.send_signal(signal.SIGSTOP)
        wait_for("the end of the program", lambda: have_ended(pids))
        holder.send_signal(signal.SIGCONT)
        assert holder.wait() == 8 and "lock stopped was lost" in holder.stderr.read()


def test_a_lock_is_renewed_until_that_fails(cluster):
    node, = with_acceptors(cluster, 1)
    stubborn = ["sh", "-c", "trap 'echo 15' TERM; echo $DATACAKE_LOCK_TOKEN $$; while :; do sleep 600 & wait; done"]
    cut = threading.Event()
    with in_front_of(node, lambda _: cut.is_set()) as (port, methods), \
            started("lock", "job", "--lease", "2", *at(port), "--", *stubborn) as holder:
        token, pid = numbers(holder)
        wait_for("more than a lease", lambda: methods.count("PATCH") >= 4 or holder.poll() is not None)
        assert node.ask("GET", "/locks/job").json()["token"] == str(token) and not have_ended([pid])
        cut.set()
        assert holder.wait() == 8 and "cannot reach" in holder.stderr.read() and have_ended([pid])
    with started("lock", "other", "--lease", "1h", *at(node.http), "--", "sh", "-c",
                 "echo $DATACAKE_LOCK_TOKEN; cat") as holder:
        assert node.ask("DELETE", f"/locks/other?token={numbers(holder)[0]}").status == 200
        assert "lock other was lost" in holder.communicate()[1] and holder.returncode == 8


def test_a_holder_that_was_paused_writes_nothing_after_the_next(cluster):
    """Its program wakes first, and still believes that it has the lock."""
    one, two, _ = with_acceptors(cluster, 3)
    file = cluster.dir / "guarded"
    writer = ["--", sys.executable, "-S", "-c", WRITER, str(file)]

    def write(process):
        process.stdin.write("\n")
        return process.stdout.readline().strip()
    with started("lock", "file", "--lease", "2", *at(one.http), *writer) as first:
        token, pid = numbers(first)
        assert write(first) == "written"
        os.killpg(first.pid, signal.SIGSTOP)
        with started("lock", "file", *at(two.http), *writer) as second:
            greater, _ = numbers(second)
            assert greater > token and write(second) == "written"
            os.kill(pid, signal.SIGCONT)
            assert write(first) == "refused"
            os.killpg(first.pid, signal.SIGCONT)
            assert first.wait() == 8 and "lock file was lost" in first.stderr.read() and have_ended([pid])
            assert write(second) == "written" and second.communicate() == ("", "") and second.returncode == 0
    assert file.read_text().split() == [str(token), str(greater), str(greater)]


sys.exit(main(globals()))
