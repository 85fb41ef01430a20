"""Compares examples/search.c with one SQLite database, while nodes join, are killed and drain.

Usage: search_test.py BIN_DIR [--documents N]"""
# ctest: no-tsan: seven processes with 64 shards are too slow there
import argparse
import json
import pathlib
import random
import sqlite3
import subprocess
import tempfile

from support.servers import PATIENCE_S, Server, die_with_parent, free_port, poll

SHARDS, REPLICAS, BATCH, DAY_MS = 64, 3, 2000, 86_400_000
QUERIES = ["every", "w1", "w2 AND w3", "w40 OR w41", '"w1 w2"', "w7* NOT w1", "changed", "brief"]


class Node(Server):
    def __init__(self, program, directory, node_id, seeds):
        super().__init__(f"node {node_id}", directory / str(node_id))
        self.id, self.address = node_id, f"127.0.0.1:{free_port()}"
        self.command = [program, node_id, self.dir / "data", self.address, *(seed.address for seed in seeds)]
        self.start()

    def start(self):
        self.spawn(*self.command, preexec_fn=die_with_parent)

    def call(self, method, body="", header="none: 0"):
        """Returns None if the call has failed."""
        self.assert_running()
        done = subprocess.run(["curl", "-sf", "--noproxy", "*", "--http2-prior-knowledge", "--data-binary", "@-", "-H",
                               header, f"http://{self.address}/search/{method}"], input=body, capture_output=True,
                              text=True, check=False)
        return done.stdout if done.returncode == 0 else None

    def status(self):
        return json.loads(self.call("status") or '{"shards": 0, "documents": 0}')


class Test:
    def __init__(self, documents):
        self.nodes, self.random, self.patience_s = [], random.Random(1), PATIENCE_S + documents / 500
        self.db = sqlite3.connect(":memory:")
        self.db.execute("CREATE VIRTUAL TABLE texts USING fts5(text)")

    def wait(self, what, condition):
        result = poll(condition, self.patience_s, 0.5)
        assert result, (what, [(node.status(), node.log_tail(5)) for node in self.nodes])
        return result

    def send(self, lines, ttl_ms=0):
        self.wait("a write", lambda: self.nodes[0].call("put", "\n".join(lines), f"ttl-ms: {ttl_ms}"))

    def put(self, numbers, word, ttl_ms):
        for start in range(0, len(numbers), BATCH):
            rows = [(number, " ".join([word, *(f"w{int(self.random.paretovariate(0.5))}"
                                               for _ in range(self.random.randrange(3, 12)))]))
                    for number in numbers[start:start + BATCH]]
            self.db.executemany("REPLACE INTO texts(rowid, text) VALUES (?, ?)", rows)
            self.send([f"doc-{number} {text}" for number, text in rows], ttl_ms)

    def expected(self, query):
        rows = self.db.execute("SELECT count(*) OVER (), 'doc-' || rowid AS key FROM texts(?) "
                               "ORDER BY length(text), key LIMIT 10", [query]).fetchall()
        return f"matches: {rows[0][0] if rows else 0}\n" + "".join(f"{key}\n" for _, key in rows)

    def compare(self):
        for turn, query in enumerate(QUERIES):
            node, expected = self.nodes[turn % len(self.nodes)], self.expected(query)
            self.wait(query, lambda node=node, query=query, expected=expected: node.call("query", query) == expected)

    def settle(self):
        """Waits until the shards are spread evenly and fully indexed, and returns the statuses of the nodes."""
        total = REPLICAS * self.db.execute("SELECT count(*) FROM texts").fetchone()[0]

        def settled():
            statuses = [node.status() for node in self.nodes]
            shards = [status["shards"] for status in statuses]
            return (sum(shards) == REPLICAS * SHARDS and max(shards) - min(shards) <= 2
                    and sum(status["documents"] for status in statuses) == total and statuses)
        statuses = self.wait("the end of the moves", settled)
        self.compare()
        return statuses

    def run(self, program, directory, documents):
        for node_id in range(1, 7):
            self.nodes.append(Node(program, directory, node_id, self.nodes[:1]))
            self.wait("a start", lambda: self.nodes[-1].status()["shards"])
        self.wait("the keyspace", lambda: self.nodes[0].call("create"))
        self.put(range(0, documents, 2), "every", 0)
        self.put(range(1, documents, 2), "every", DAY_MS)
        before = self.settle()
        print("six nodes:", before, flush=True)
        assert all(abs(status["documents"] - documents / 2) <= 0.1 * documents / 2 for status in before)
        assert self.nodes[0].call("query", "AND AND") is None

        for ttl_ms in 1000, 2000, 4000:  # These documents expire during the join.
            self.send([f"brief-{ttl_ms}-{number} brief" for number in range(documents // 300)], ttl_ms)
        self.nodes.append(Node(program, directory, 7, self.nodes[:1]))
        after = self.settle()
        indexed = sum(status["indexed"] for status in after) - sum(status["indexed"] for status in before)
        print(f"the join has indexed {indexed / (REPLICAS * documents / 7):.2f} times the share", flush=True)
        assert indexed <= 1.2 * REPLICAS * documents / 7

        killed = self.nodes.pop(3)
        killed.kill()
        self.put(range(0, documents, 50), "changed", DAY_MS)
        deleted = range(1, min(documents, 100 * BATCH), 100)
        self.send([f"doc-{number}" for number in deleted])
        self.db.executemany("DELETE FROM texts WHERE rowid = ?", [[number] for number in deleted])
        self.compare()
        killed.start()
        self.nodes.append(killed)
        self.settle()

        self.wait("the drain", lambda: self.nodes[0].call("drain", header=f"node: {self.nodes[4].id}"))
        self.nodes.pop(4).stop()
        print("after the drain:", self.settle())
        while self.nodes:
            self.nodes.pop().stop()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("bin", type=pathlib.Path)
    parser.add_argument("--documents", type=int, default=3000)
    arguments = parser.parse_args()
    test = Test(arguments.documents)
    with tempfile.TemporaryDirectory(prefix="datacake-search-") as directory:
        try:
            test.run(arguments.bin / "example-search", pathlib.Path(directory), arguments.documents)
        finally:
            for node in test.nodes:
                node.kill()


if __name__ == "__main__":
    main()
