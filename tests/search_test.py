"""Compares examples/search.c with one SQLite database, while nodes join, are killed and drain.

Usage: search_test.py BIN_DIR
DATACAKE_SEARCH_DOCUMENTS sets the number of documents. Default: 3000."""
# ctest: no-tsan: seven processes with 64 shards are too slow there
import argparse
import json
import os
import pathlib
import random
import sqlite3
import subprocess
import tempfile

from support.servers import PATIENCE_S, Server, die_with_parent, free_port, poll

DOCUMENTS = int(os.environ.get("DATACAKE_SEARCH_DOCUMENTS", "3000"))
LIMIT_S = PATIENCE_S + DOCUMENTS // 500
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

    def request(self, method, body="", header="none: 0"):
        """Returns whether the call has succeeded, and the reply or the error message."""
        self.assert_running()
        done = subprocess.run(["curl", "-s", "--fail-with-body", "--noproxy", "*", "--http2-prior-knowledge",
                               "--data-binary", "@-", "-H", header, f"http://{self.address}/search/{method}"],
                              input=body, capture_output=True, text=True, check=False, timeout=LIMIT_S)
        return done.returncode == 0, done.stdout

    def call(self, method, body="", header="none: 0"):
        """Returns None if the call has failed."""
        has_succeeded, reply = self.request(method, body, header)
        return reply if has_succeeded else None

    def assert_rejects(self, method, body, reason):
        has_succeeded, reply = self.request(method, body)
        assert not has_succeeded and reason in reply, (method, body, reply)

    def status(self):
        return json.loads(self.call("status") or '{"shards": 0, "documents": 0}')


class Test:
    def __init__(self, program, directory):
        self.program, self.directory, self.nodes, self.random = program, directory, [], random.Random(1)
        self.db = sqlite3.connect(":memory:")
        self.db.execute("CREATE VIRTUAL TABLE texts USING fts5(text)")

    def wait(self, what, condition):
        result = poll(condition, LIMIT_S, 0.5)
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
        """A query may fail on a busy machine, but the first result of each node must be correct."""
        for query in QUERIES:
            expected = self.expected(query)
            for node in self.nodes:
                found = self.wait(query, lambda node=node, query=query: node.call("query", query))
                assert found == expected, (node.label, query, found, expected)

    def settle(self):
        """Waits until the shards are spread evenly and fully indexed, and returns the statuses of the nodes."""
        total = REPLICAS * self.db.execute("SELECT count(*) FROM texts").fetchone()[0]

        def settled():
            statuses = [node.status() for node in self.nodes]
            shards = [status["shards"] for status in statuses]
            return (sum(shards) == REPLICAS * SHARDS and max(shards) - min(shards) <= 1
                    and sum(status["documents"] for status in statuses) == total and statuses)
        statuses = self.wait("the end of the moves", settled)
        self.compare()
        return statuses

    def add_node(self):
        self.nodes.append(Node(self.program, self.directory, len(self.nodes) + 1, self.nodes[:1]))
        return self.nodes[-1]

    def fill(self):
        for _ in range(6):
            self.add_node()
            self.wait("a start", lambda: self.nodes[-1].status()["shards"])
        self.nodes[0].assert_rejects("put", "early text", "call /search/create first")
        self.wait("the keyspace", lambda: self.nodes[0].call("create"))
        self.put(range(0, DOCUMENTS, 2), "every", 0)
        self.put(range(1, DOCUMENTS, 2), "every", DAY_MS)
        counts = [status["documents"] for status in self.settle()]
        print("documents in the six indexes:", counts, flush=True)
        assert all(abs(count - DOCUMENTS / 2) <= 0.1 * DOCUMENTS / 2 for count in counts)
        self.wait("a syntax error", lambda: "fts5: syntax error" in self.nodes[0].request("query", "AND AND")[1])

    def join(self):
        """Documents keep expiring until the new node has its shards. They count as work of the join."""
        def count_indexed():
            return sum(json.loads(self.wait("a status", lambda node=node: node.call("status")))["indexed"]
                       for node in self.nodes)
        before, joining, briefs = count_indexed(), self.add_node(), []

        def has_joined():
            if len(briefs) < DOCUMENTS // 100:  # This limit keeps the result independent of the duration.
                lines = [f"brief-{len(briefs) + i} brief" for i in range(1 + DOCUMENTS // 20000)]
                briefs.extend(lines)
                self.send(lines, 2000)
            return joining.status()["shards"] >= REPLICAS * SHARDS // len(self.nodes)
        self.wait("the join", has_joined)
        self.wait("the expiries", lambda: all(node.call("query", "brief") == "matches: 0\n" for node in self.nodes))
        share = self.settle()[-1]["documents"]
        indexed = count_indexed() - before
        print(f"the join has indexed {indexed} documents, {indexed / share:.3f} times the new node's {share}, "
              f"while {len(briefs)} documents expired", flush=True)
        assert indexed <= 1.2 * share

    def kill(self):
        killed = self.nodes.pop(3)
        killed.kill()
        self.compare()
        self.put(range(0, DOCUMENTS, 50), "changed", DAY_MS)
        deleted = range(1, min(DOCUMENTS, 100 * BATCH), 100)
        self.send([f"doc-{number}" for number in deleted])
        self.db.executemany("DELETE FROM texts WHERE rowid = ?", [[number] for number in deleted])
        for query in "changed", "every":  # The indexes follow the writes shortly after their acknowledgment.
            expected = self.expected(query)
            for node in self.nodes:
                self.wait(query, lambda node=node, query=query, reply=expected: node.call("query", query) == reply)
        killed.start()
        self.nodes.append(killed)
        print("the node that was killed:", self.settle()[-1], flush=True)

    def drain(self):
        for bad in "", "0", "2x", str(65536 + 2):
            self.nodes[0].assert_rejects("drain", bad, "must be a node ID")
        self.wait("the drain", lambda: self.nodes[0].call("drain", str(self.nodes[4].id)))
        self.nodes[4].stop()
        del self.nodes[4]
        print("documents after the drain:", [status["documents"] for status in self.settle()], flush=True)

    def run(self):
        self.fill()
        self.join()
        self.kill()
        self.drain()
        for node in self.nodes:
            node.stop()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("bin", type=pathlib.Path)
    program = parser.parse_args().bin / "example-search"
    with tempfile.TemporaryDirectory(prefix="datacake-search-") as directory:
        test = Test(program, pathlib.Path(directory))
        try:
            test.run()
        finally:
            for node in test.nodes:
                node.kill()


if __name__ == "__main__":
    main()
