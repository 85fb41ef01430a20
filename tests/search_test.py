"""Compares examples/search.c with one SQLite database, while nodes join, drain, are killed, pause or have a bad disk.

Usage: search_test.py BIN_DIR
DATACAKE_SEARCH_DOCUMENTS sets the number of documents. Default: 3000."""
# ctest: no-tsan: seven processes are too slow there
import argparse
import fcntl
import json
import os
import pathlib
import random
import re
import resource
import signal
import sqlite3
import subprocess
import tempfile
import time

from support.servers import PATIENCE_S, Server, die_with_parent, free_port, poll

DOCUMENTS = int(os.environ.get("DATACAKE_SEARCH_DOCUMENTS", "3000"))
LIMIT_S = PATIENCE_S + DOCUMENTS // 500
SHARDS, REPLICAS, BATCH, DAY_S, HUNG_NODE = 16, 3, 5000, 86400, 6
QUERIES = ["every", "w1", "w2 AND w3", "w40 OR w41", '"w1 w2"', "w7* NOT w1", "changed", "brief"]


def curl(url, *options, body=None):
    """Returns whether the request has succeeded, and the response."""
    done = subprocess.run(["curl", "-s", "--fail-with-body", "--noproxy", "*", *options, url,
                           *([] if body is None else ["--data-binary", "@-"])],
                          input=body, capture_output=True, text=True, check=False, timeout=LIMIT_S)
    return done.returncode == 0, done.stdout


def prepare_process():
    die_with_parent()
    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)  # A write beyond the limit of the file size then fails.


class Node(Server):
    def __init__(self, programs, directory, node_id, seeds):
        super().__init__(f"node {node_id}", directory / str(node_id))
        self.id, self.address, self.http = node_id, f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        self.programs, self.seeds = programs, [seed.address for seed in seeds]
        if node_id == HUNG_NODE:
            library, source = directory / "hang_disk.so", pathlib.Path(__file__).with_name("hang_disk.c")
            subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
            sanitizer = self.environment.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
            self.environment = self.environment | {"LD_PRELOAD": str(library), "HANG_DISK": str(directory / "hang"),
                                                   "ASAN_OPTIONS": sanitizer}
        self.start()

    def start(self):
        self.spawn(self.programs / "example-search", self.id, self.dir / "data", self.address, self.http, *self.seeds,
                   preexec_fn=prepare_process)

    def command(self, *words):
        done = subprocess.run([self.programs / "datacake", *map(str, words), "--http", self.http, "--timeout",
                               str(LIMIT_S)], capture_output=True, text=True, check=False)
        assert done.returncode == 0, (words, done.stdout, done.stderr, self.log_tail())

    def query(self, text):
        self.assert_running()
        return curl(f"http://{self.address}/search/query", "--http2-prior-knowledge", body=text)

    def metric(self, name):
        return int(re.search(rf"\ndatacake_{re.escape(name)} (\d+)", curl(f"http://{self.http}/metrics")[1])[1])

    def limit_file_size(self, size):
        resource.prlimit(self.process.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))


class Test:
    def __init__(self, programs, directory):
        self.programs, self.directory, self.nodes, self.random = programs, directory, [], random.Random(1)
        self.db = sqlite3.connect(":memory:")
        self.db.execute("CREATE VIRTUAL TABLE texts USING fts5(text)")
        self.correct = self.incomplete = self.slowest_s = 0

    def wait(self, what, condition):
        assert poll(condition, LIMIT_S, 0.5), (what, [node.log_tail(5) for node in self.nodes])

    def send(self, lines, ttl=None):
        url = f"http://{self.nodes[0].http}/kv/texts" + ("" if ttl is None else f"?ttl={ttl}")
        self.wait("a write", lambda: curl(url, body="\n".join(map(json.dumps, lines)))[0])

    def put(self, numbers, word, ttl=None):
        for start in range(0, len(numbers), BATCH):
            rows = [(number, " ".join([word, *(f"w{int(self.random.paretovariate(0.5))}"
                                               for _ in range(self.random.randrange(3, 12)))]))
                    for number in numbers[start:start + BATCH]]
            self.db.executemany("REPLACE INTO texts(rowid, text) VALUES (?, ?)", rows)
            self.send([{"key": f"doc-{number}", "value": text} for number, text in rows], ttl)

    def change(self):
        """Overwrites and deletes some documents, and compares the results immediately."""
        self.put(self.random.sample(range(DOCUMENTS), 60 + DOCUMENTS // 1000), "changed", DAY_S)
        deleted = self.random.sample(range(DOCUMENTS), 30)
        self.send([{"key": f"doc-{number}", "delete": True} for number in deleted])
        self.db.executemany("DELETE FROM texts WHERE rowid = ?", [[number] for number in deleted])
        self.compare()

    def is_answered(self, node, query, expected):
        """A query may name missing shards on a busy machine, but must never give another result."""
        began = time.monotonic()
        has_succeeded, reply = node.query(query)
        self.slowest_s = max(self.slowest_s, time.monotonic() - began)
        assert reply == expected if has_succeeded else "shard" in reply, (node.label, query, reply, expected)
        self.correct += has_succeeded
        self.incomplete += not has_succeeded
        return has_succeeded

    def compare(self):
        for query in QUERIES:
            rows = self.db.execute("SELECT count(*) OVER (), 'doc-' || rowid AS key FROM texts(?) "
                                   "ORDER BY length(text), key LIMIT 10", [query]).fetchall()
            expected = f"matches: {rows[0][0] if rows else 0}\n" + "".join(f"{key}\n" for _, key in rows)
            for node in self.nodes:
                self.wait(query, lambda case=(node, query, expected): self.is_answered(*case))

    def is_settled(self):
        states = [node.metric('service_states{state="current"}') for node in self.nodes]
        return sum(states) == REPLICAS * SHARDS and max(states) - min(states) <= 1

    def change_until(self, what, condition):
        self.wait(what, lambda: self.change() or condition())
        print(f"{what}: {self.correct} correct and {self.incomplete} incomplete answers, "
              f"the slowest after {self.slowest_s:.2f} s", flush=True)
        self.correct = self.incomplete = self.slowest_s = 0

    def add_node(self):
        self.nodes.append(Node(self.programs, self.directory, len(self.nodes) + 1, self.nodes[:1]))
        self.nodes[-1].command("wait")

    def fill(self):
        for _ in range(6):
            self.add_node()
        self.nodes[0].command("keyspace", "create", "texts", "--shards", SHARDS)
        self.put(range(0, DOCUMENTS, 2), "every")
        self.put(range(1, DOCUMENTS, 2), "every", DAY_S)
        self.change_until("the first documents", self.is_settled)
        self.wait("a syntax error", lambda: "fts5: syntax error" in self.nodes[0].query("AND AND")[1])

    def join(self):
        self.add_node()
        self.change_until("a join", self.is_settled)

    def kill(self):
        """Documents expire while the node is down, which must not cause a rebuild."""
        self.send([{"key": f"brief-{i}", "value": "brief"} for i in range(100)], 2)
        killed = self.nodes.pop(3)
        killed.query("brief")
        killed.kill()
        self.wait("the expiries", lambda: all(node.query("brief")[1] == "matches: 0\n" for node in self.nodes))
        self.change()
        killed.start()
        killed.command("wait")
        self.nodes.append(killed)
        self.change_until("a crash", self.is_settled)
        assert killed.metric("service_rebuilds_total") == 0, killed.log_tail()

    def pause(self):
        paused = self.nodes.pop(2)
        paused.process.send_signal(signal.SIGSTOP)
        try:
            self.change()
        finally:
            paused.process.send_signal(signal.SIGCONT)
            self.nodes.append(paused)
        self.compare()
        self.change_until("a pause", self.is_settled)

    def fill_disk(self):
        """The node stays up and keeps receiving queries, but can no longer write."""
        self.nodes[1].limit_file_size(0)
        self.change()
        self.change()
        self.nodes[1].limit_file_size(resource.RLIM_INFINITY)
        self.change_until("a full disk", self.is_settled)

    def hang_disk(self):
        """The node stays up and keeps receiving queries, but neither its store nor its indexes can use the disk."""
        with open(self.directory / "hang", "wb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self.change()
            self.change()
        self.change_until("a hung disk", self.is_settled)

    def drain(self):
        leaving = self.nodes.pop(4)
        with leaving, subprocess.Popen([self.programs / "datacake", "forget", str(leaving.id), "--drain", "--http",
                                        self.nodes[0].http, "--timeout", str(LIMIT_S)], text=True,
                                       stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as command:
            self.change_until("a drain", lambda: command.poll() is not None)
            assert command.returncode == 0
            leaving.stop()
        self.change_until("the end of the moves", self.is_settled)

    def run(self):
        for step in self.fill, self.join, self.kill, self.pause, self.fill_disk, self.hang_disk, self.drain:
            step()
        for node in self.nodes:
            node.stop()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("bin", type=pathlib.Path)
    with tempfile.TemporaryDirectory(prefix="datacake-search-") as directory:
        test = Test(parser.parse_args().bin, pathlib.Path(directory))
        try:
            test.run()
        finally:
            for node in test.nodes:
                node.kill()


if __name__ == "__main__":
    main()
