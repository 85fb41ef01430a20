"""Shard services, with states in memory and on disk."""
import asyncio
import contextlib
import json
import logging
import pathlib
import shutil
import sqlite3
import tempfile
import threading
import unittest

import datacake
from datacake import Delete, Level, Node, Put, ShardService, ShardState, aio
from waiting import PATIENCE, until


class Values(ShardState):
    """A request names what the query does."""

    def __init__(self, shard, directory):
        self.values = {}

    def apply(self, changes, position):
        for change in changes:
            if isinstance(change, Delete):
                self.values.pop(change.key, None)
            elif change.value == "poison":
                raise RuntimeError("cannot index this")
            else:
                self.values[change.key] = change.value

    def query(self, request):
        if request == "reject":
            raise ValueError("no such query")
        if request == "fail":
            raise KeyError("broken")
        return "x" * (17 << 20) if request == "huge" else self.values


def stored_class(applied):
    """Return a state on disk, which adds each change to the list."""
    class Stored(ShardState):
        def __init__(self, shard, directory):
            self.db = sqlite3.connect(directory / "db", check_same_thread=False)

        def position(self):
            self.db.executescript("CREATE TABLE IF NOT EXISTS docs(key PRIMARY KEY); "
                                  "CREATE TABLE IF NOT EXISTS position(id PRIMARY KEY, bytes)")
            return self.db.execute("SELECT max(bytes) FROM position").fetchone()[0]

        def apply(self, changes, position):
            applied.extend(changes)
            with self.db:
                for change in changes:
                    sql = "REPLACE INTO docs VALUES (?)" if isinstance(change, Put) else "DELETE FROM docs WHERE key = ?"
                    self.db.execute(sql, [change.key])
                self.db.execute("REPLACE INTO position VALUES (0, ?)", [position])

        def keys(self, after):
            return [key for key, in self.db.execute("SELECT key FROM docs WHERE key > ? ORDER BY key LIMIT 7", [after])]

        def query(self, request):
            return [key for key, in self.db.execute("SELECT key FROM docs ORDER BY key")]

        def close(self):
            self.db.close()
    return Stored


VALUES = ShardService("values", "docs", Values, values=json)


def merged(answers):
    return {key: value for answer in answers.values() for key, value in answer.items()}


class ShardServiceTest(unittest.TestCase):
    def setUp(self):
        logging.disable(logging.ERROR)
        self.addCleanup(logging.disable, logging.NOTSET)
        self.data = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def cluster(self, *services):
        nodes = []
        for id, own in enumerate(services, 1):
            nodes.append(self.enterContext(Node(id, seeds=[node.address for node in nodes], services=own,
                                                timeout=PATIENCE, capacity_bytes=1 << 30)))
        for node in nodes:
            node.wait_ready(*range(1, len(nodes) + 1), timeout=PATIENCE)
        return nodes

    @contextlib.contextmanager
    def stored(self, applied, version=0):
        with Node(1, data=self.data, services=[ShardService("s", "docs", stored_class(applied), version=version)]) as node:
            node.wait_ready(timeout=PATIENCE)
            node.create_keyspace("docs", shards=1, replicas=1, if_missing=True)
            yield node.keyspace("docs")

    def test_a_call_shows_the_acknowledged_writes_of_every_shard(self):
        nodes = self.cluster([VALUES], [VALUES], [])
        nodes[0].create_keyspace("docs", shards=4, replicas=3)
        here, there = nodes[0].keyspace("docs", json), nodes[2].keyspace("docs", json)
        here.counter("hidden").add()
        expected = {}
        for i in range(20):
            here[f"key-{i}"] = expected[f"key-{i}"] = i
            if i % 3 == 2:
                here.delete(f"key-{i - 1}")
                del expected[f"key-{i - 1}"]
            answers = there.call("values", "all", timeout=PATIENCE)
            self.assertEqual((list(answers), merged(answers)), ([0, 1, 2, 3], expected))
        answers = there.call("values", "all", key="key-0", level=Level.NONE, max_age=5, timeout=PATIENCE)
        self.assertEqual(list(answers), [there.shard_of("key-0")])

    def test_failed_queries_name_their_cause(self):
        docs = self.cluster([VALUES])[0].keyspace("docs", json)
        self.assertRaisesRegex(datacake.InvalidError, "no such query", docs.call, "values", "reject")
        for service, request, cause in ("values", "fail", "KeyError: 'broken'"), ("values", "huge", "16 MiB"), \
                ("other", "all", "does not run"):
            with self.assertRaises(datacake.IncompleteError) as caught:
                docs.call(service, request, timeout=PATIENCE)
            self.assertIn(cause, caught.exception.missing[0])
        self.assertRaises(datacake.TooBigError, docs.call, "values", "x" * (1 << 20))
        self.assertEqual(docs.call("values", "all"), {0: {}})

    def test_a_bad_document_stops_only_its_shard_until_it_is_deleted(self):
        node, = self.cluster([VALUES])
        node.create_keyspace("docs", shards=2, replicas=1)
        docs = node.keyspace("docs", json)
        docs["bad"] = "poison"
        finding = until(lambda: next((f for f in node.health().findings if "'bad'" in f.cause or '"bad"' in f.cause), None))
        self.assertEqual(finding.code, "service_failed")
        self.assertIn("cannot index this", finding.cause)
        with self.assertRaises(datacake.IncompleteError) as caught:
            docs.call("values", "all", timeout=PATIENCE)
        shard = docs.shard_of("bad")
        self.assertEqual((list(caught.exception.missing), caught.exception.answers), ([shard], {1 - shard: {}}))
        docs["bad"] = "good"
        until(lambda: not any(finding.code == "service_failed" for finding in node.health().findings))
        self.assertEqual(merged(docs.call("values", "all", timeout=PATIENCE)), {"bad": "good"})

    def test_a_stored_state_resumes_and_is_rebuilt_only_if_necessary(self):
        keys, applied = [f"key-{i:02}" for i in range(30)], []
        with self.stored(applied) as docs:
            for key in keys:
                docs[key] = b""
            self.assertEqual(docs.call("s", None, timeout=PATIENCE), {0: keys})
        with Node(1, data=self.data) as node:
            node.wait_ready(timeout=PATIENCE)
            node.keyspace("docs").delete(keys.pop())

        def damage():
            next(self.data.glob("services/*/0/v1/db")).write_bytes(b"not a database" * 100)

        for version, prepare, is_rebuilt in ((0, list, False), (1, list, True), (1, damage, True),
                                             (1, lambda: shutil.rmtree(self.data / "services"), True)):
            prepare()
            applied.clear()
            with self.stored(applied, version) as docs:
                self.assertEqual(docs.call("s", None, timeout=PATIENCE), {0: keys})
            self.assertEqual(any(change.key == keys[0] for change in applied), is_rebuilt)
            self.assertEqual([path.name for path in self.data.glob("services/*/*/*")], [f"v{version}"])

    def test_closing_abandons_a_method_that_hangs(self):
        entered, released, closed = threading.Event(), threading.Event(), threading.Event()

        class Hanging(Values):
            def apply(self, changes, position):
                if changes:
                    entered.set()
                    released.wait()

            def close(self):
                if entered.is_set():
                    closed.set()

        with Node(1, data=self.data, services=[ShardService("s", "docs", Hanging)]) as node:
            node.wait_ready(timeout=PATIENCE)
            node.keyspace("docs")["a"] = b""
            self.assertTrue(entered.wait(PATIENCE))
            node.keyspace("docs")["b"] = b""
        self.assertFalse(closed.is_set())
        with Node(1, data=self.data, services=[ShardService("s", "docs", Values, values=datacake.TEXT)]) as node:
            until(lambda: any("still using" in finding.cause for finding in node.health().findings))
            released.set()
            self.assertTrue(closed.wait(PATIENCE))
            node.wait(timeout=PATIENCE)
            self.assertEqual(node.keyspace("docs").call("s", "all", timeout=PATIENCE), {0: {"a": "", "b": ""}})

    def test_asyncio(self):
        async def main():
            async with aio.Node(1, services=[VALUES]) as node:
                await node.wait_ready(timeout=PATIENCE)
                await node.keyspace("docs", json).put("a", [1])
                return await node.keyspace("docs").call("values", "all", timeout=PATIENCE)

        self.assertEqual(asyncio.run(main()), {0: {"a": [1]}})

    def test_bad_definitions(self):
        for error, text, call in [
            (TypeError, "subclass", lambda: ShardService("s", "docs", dict)),
            (TypeError, "method apply", lambda: ShardService("s", "docs", ShardState)),
            (ValueError, "63 bytes", lambda: ShardService("s" * 64, "docs", Values)),
            (ValueError, "threads", lambda: ShardService("s", "docs", Values, threads=0)),
            (ValueError, "version", lambda: ShardService("s", "docs", Values, version=-1)),
            (TypeError, "list", lambda: Node(1, services=VALUES)),
            (ValueError, "different names", lambda: Node(1, services=[VALUES, VALUES])),
        ]:
            self.assertRaisesRegex(error, text, call)


if __name__ == "__main__":
    unittest.main()
