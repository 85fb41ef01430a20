"""Storage backends that are written in Python: the conformance suite, nodes that use them, and their exceptions."""
import contextlib
import dataclasses
import errno
import logging
import pathlib
import runpy
import subprocess
import sys
import tempfile
import threading
import unittest
from unittest import mock

import datacake
from datacake import TEXT, Level, Node, Put

PATIENCE = 60
EXAMPLE = pathlib.Path(__file__).parent.parent / "examples" / "sqlite_backend.py"
SqliteBackend = runpy.run_path(str(EXAMPLE))["SqliteBackend"]


class DictBackend(datacake.StorageBackend):
    """The rows outlive the node. The attributes make the writes or the reads raise an exception."""

    def __init__(self, directory=None):
        self.rows, self.closes = {}, 0
        self.before_write = self.after_write = self.on_read = None

    def enter(self, error):
        if error is not None:
            raise error

    def write(self, rows, erased):
        self.enter(self.before_write)
        self.rows.update({(row.keyspace, row.id): row for row in rows})
        for address in erased:
            self.rows.pop(address, None)
        self.enter(self.after_write)

    def fetch(self, keyspace, id):
        self.enter(self.on_read)
        return self.rows.get((keyspace, id))

    def scan(self, keyspace, start, limit):
        self.enter(self.on_read)
        rows = [row for row in self.rows.values() if row.keyspace == keyspace and row.key >= start]
        return sorted(rows, key=lambda row: row.key)[:limit]

    def keyspaces(self):
        return {keyspace for keyspace, _ in self.rows}

    def close(self):
        self.closes += 1


class Conformance(unittest.TestCase):
    def test_the_example_passes(self):
        class Unsynced(SqliteBackend):  # A killed process needs no syncs, which are slow on a busy machine.
            def __init__(self, directory):
                super().__init__(directory)
                self.db.execute("PRAGMA synchronous = OFF")

        report = datacake.check_backend(Unsynced, rows=1500)
        self.assertRegex(report, "ok +killed while writing")
        self.assertRegex(report, "cannot test that write syncs its data to disk.*\n.* 0 failed")

    def test_a_backend_that_loses_its_rows_must_say_so(self):
        self.assertIn("skipped", datacake.check_backend(DictBackend, persistent=False, only="after reopening"))
        with self.assertRaisesRegex(datacake.ConformanceError, "FAILED +everything is there after reopening"):
            datacake.check_backend(DictBackend, only="after reopening")

    def test_the_error_names_the_case_and_the_mistake(self):
        for mistake, words in [(lambda rows: rows[::-1], "out of order"),
                               (lambda rows: [dataclasses.astuple(row) for row in rows], "must return datacake.Row"),
                               (lambda rows: [dataclasses.replace(row, id=b"") for row in rows], "wrong length"),
                               (lambda rows: 1 / 0, "ZeroDivisionError")]:
            class Wrong(DictBackend):
                def scan(self, *arguments, mistake=mistake):
                    return mistake(super().scan(*arguments))

            with self.subTest(words), self.assertRaisesRegex(datacake.ConformanceError, f"(?s)scans: order.*{words}"):
                datacake.check_backend(Wrong, persistent=False, only="scans: order")

    def assert_explains(self, backend, case, words, persistent=False):
        with self.assertRaisesRegex(datacake.ConformanceError, f"FAILED .*\n +{words}") as caught:
            datacake.check_backend(backend, persistent=persistent, only=case)
        self.assertNotRegex(str(caught.exception), r"\.c:|==|CAKE_")

    def test_a_failed_case_shows_the_call_and_both_results(self):
        class HidesTombstones(DictBackend):
            def fetch(self, keyspace, id):
                return row if (row := super().fetch(keyspace, id)) and row.value is not None else None

        class SkipsStart(DictBackend):
            def scan(self, keyspace, start, limit):
                return super().scan(keyspace, start + b"\0", limit)

        class NeverErases(DictBackend):
            def write(self, rows, erased):
                super().write(rows, [])

        class Unlisted(DictBackend):
            def keyspaces(self):
                return super().keyspaces() - {"two"}

        class Refuses(DictBackend):
            def write(self, rows, erased):
                raise ValueError("no luck")

        self.assert_explains(HidesTombstones, "w", r"fetch\('k', b'a.*'\) returned None, but the suite expected "
                                                   r"Row\(key=b'a', value=None\)")
        self.assert_explains(SkipsStart, "are updated", r"scan\('k', b'key', 1\) returned \[\], but .*value=b'first'")
        self.assert_explains(NeverErases, "erased", r"scan\('k', b'live', 1\) returned Row.* as row 1, .*no further row")
        self.assert_explains(Unlisted, "listed", r"keyspaces\(\) returned .*expected the result to include 'two'")
        self.assert_explains(Refuses, "are updated", r"write\(.*value=b'first'.*\) raised ValueError: no luck")
        self.assert_explains(DictBackend, "after reopening", "after the backend was closed and opened again", True)

    def test_a_write_that_a_killed_process_has_lost_is_explained(self):
        class CommitsAtClose(SqliteBackend):
            def write(self, rows, erased):
                self.db.executemany("INSERT OR REPLACE INTO rows VALUES (?, ?, ?, ?, ?)", map(dataclasses.astuple, rows))

            def close(self):
                self.db.commit()
                super().close()

        self.assert_explains(CommitsAtClose, "killed", r"after a process was killed .*scan\('', b'last', 16\)", True)

    def test_bad_arguments_and_interrupts(self):
        def interrupt(directory):
            raise KeyboardInterrupt

        self.assertRaises(KeyboardInterrupt, datacake.check_backend, interrupt)
        self.assertRaisesRegex(datacake.ConformanceError, "instance of datacake.Storage", datacake.check_backend, str)
        self.assertRaises(datacake.InvalidError, datacake.check_backend, DictBackend, only="no such case")


class InNodes(unittest.TestCase):
    def setUp(self):
        self.directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        silence = logging.NullHandler()
        logging.getLogger("datacake").addHandler(silence)
        self.addCleanup(logging.getLogger("datacake").removeHandler, silence)

    def start(self, backend, id=1, **options):
        node = self.enterContext(Node(id, storage=backend, timeout=PATIENCE, **options))
        node.wait_ready()
        return node

    def test_data_replicates_and_survives_a_restart(self):
        first = self.start(SqliteBackend(self.directory / "rows"), data=self.directory / "data")
        words = first.keyspace("words", TEXT)
        with words.watch() as watch:
            version = words.put("a", "")
            self.assertEqual(watch.get(PATIENCE), Put("a", "", version, None))
        words.update({f"{i:040}": "x" for i in range(100)})
        for i in range(99):
            del words[f"{i:040}"]
        words.put("b", "1", ttl=3600)
        words.counter("n").add(2)
        words.map("m")["f"] = "v"
        first.register("ids", "next").add()
        first.close()

        self.assertRaisesRegex(datacake.ConflictError, "backend custom", Node, 1, data=self.directory / "data")
        first = self.start(SqliteBackend(self.directory / "rows"), data=self.directory / "data")
        self.assertEqual(first.register("ids", "next").add(), 2)
        for node in first, self.start("sqlite", 2, seeds=[first.address]):
            words = node.keyspace("words", TEXT)
            self.assertEqual((words, words.counter("n").get(), words.map("m")),
                             ({"a": "", "b": "1", f"{99:040}": "x"}, 2, {"f": "v"}))

    def test_a_backup_restores_into_a_custom_backend_and_into_sqlite(self):
        backend, backup = DictBackend(), self.directory / "backup"
        node = self.start(backend, data=self.directory / "data")
        node.create_keyspace("orders", shards=2, replicas=1)
        node.keyspace("orders")["o"] = node.keyspace("words")["w"] = b"1"
        node.register("ids", "next").add()
        self.assertEqual(node.backup(backup).storage, "sqlite")
        with mock.patch.object(backend, "keyspaces", side_effect=KeyError("no list")):
            self.assertRaisesRegex(datacake.StorageError, "no list", node.backup, self.directory / "failed")
        node.close()
        for name, storage in ("custom", DictBackend()), ("sqlite", "sqlite"):
            datacake.restore(backup, data := self.directory / name)
            if name == "custom":
                self.assertRaisesRegex(datacake.ConflictError, "empty backend", Node, 1, data=data, storage=backend)
            node = self.start(storage, data=data)
            node.restore_shards(backup)
            self.assertEqual((node.keyspace("orders")["o"], node.keyspace("words")["w"]), (b"1", b"1"))
            self.assertEqual(node.register("ids", "next").add(), 2)

    def test_a_marked_copy_waits_for_its_cluster(self):
        backends = [DictBackend(), DictBackend()]
        self.assertRaisesRegex(datacake.NotJoinedError, "empty backend", backends[0].mark_copy)
        first = self.start(backends[0])
        with self.start(backends[1], 2, seeds=[first.address]) as second:
            second.wait_ready(1)
            copy = dict(backends[1].rows)
            first.keyspace("words").put("a", b"1", level=Level.ALL)
        backends[1].rows = copy
        backends[1].mark_copy()
        self.assertEqual([row.value for row in copy.values() if row.key == b"joined"], [b"\2"])
        self.assertEqual(self.start(backends[1], 2, seeds=[first.address]).keyspace("words", level=Level.NONE)["a"], b"1")

    def test_a_sharded_keyspace_works_and_a_stalled_backend_does_not_block_the_node(self):
        backend = DictBackend()
        node = self.start(backend)
        node.create_keyspace("orders", shards=4, replicas=1)
        orders = node.keyspace("orders", TEXT)
        for key in "abcdef":
            orders[key] = key
        self.assertEqual(orders, {key: key for key in "abcdef"})

        entered, resume = threading.Event(), threading.Event()
        self.addCleanup(resume.set)
        backend.enter = lambda error: (entered.set(), resume.wait())
        writer = threading.Thread(target=orders.put, args=("g", "g"))
        writer.start()
        entered.wait()
        self.assertEqual(node.register("ids", "next").add(), 1)
        resume.set()
        writer.join()

    def test_a_failed_write_names_its_cause_and_changes_nothing(self):
        backend = DictBackend()
        node = self.start(backend)
        words = node.keyspace("words", TEXT, level=Level.NONE)
        words.update(kept="1", deleted="2")
        del words["deleted"]
        for error, code in (ValueError("no luck"), "CAKE_EIO"), (OSError(errno.ENOSPC, "no luck"), "CAKE_ENOSPC"):
            backend.before_write = error
            for write in lambda: words.put("deleted", "3"), lambda: words.delete("kept"):
                with self.assertRaisesRegex(datacake.StorageError, "DictBackend was .*Error: .*no luck") as caught:
                    write()
                self.assertEqual((caught.exception.code, caught.exception.__cause__), (code, error))
        backend.before_write, backend.on_read = None, KeyError("no index")
        self.assertRaisesRegex(datacake.StorageError, "no index", words.get, "kept")
        backend.on_read = None
        with mock.patch.object(backend, "enter", lambda error: len(words)):
            self.assertRaisesRegex(datacake.StorageError, "cannot call its own node", words.get, "kept")
        words["later"] = "4"
        node.close()
        self.assertEqual(backend.closes, 1)
        self.assertEqual(self.start(backend).keyspace("words", TEXT), {"kept": "1", "later": "4"})

    def test_no_write_builds_on_a_batch_that_was_stored_despite_an_exception(self):
        backend = DictBackend()
        with self.assertLogs("datacake", "ERROR") as logs, contextlib.closing(self.start(backend)) as node:
            words = node.keyspace("words", TEXT, level=Level.NONE)
            words["a"] = "1"
            backend.after_write = ConnectionError("the reply was lost")
            self.assertRaises(datacake.StorageError, words.put, "b", "2")
            backend.after_write = None
            self.assertRaisesRegex(datacake.StorageError, "reply was lost; restart the node", words.put, "c", "3")
        self.assertRegex("".join(logs.output), "(?s)Traceback.*in write")
        words = self.start(backend).keyspace("words", TEXT)
        words["d"] = "4"
        self.assertEqual((words["a"], words["d"], "c" in words), ("1", "4", False))

    def test_a_backend_cannot_close_its_node(self):
        backend = DictBackend()
        node = self.start(backend)
        words = node.keyspace("words", TEXT, level=Level.NONE)
        with mock.patch.object(backend, "enter", lambda error: node.close()):
            self.assertRaisesRegex(datacake.StorageError, "cannot call its own node", words.put, "a", "1")
        self.assertFalse(node.closed)

    def test_a_recurring_exception_is_logged_again_with_a_count(self):
        backend = DictBackend()
        with self.assertLogs("datacake", "ERROR") as logs, contextlib.closing(self.start(backend)) as node:
            for now in 0, 1, 59, 60, 61:
                with mock.patch("datacake._runtime.monotonic", return_value=now):
                    node._aio._runtime.log_backend_failure(ValueError("no luck"))
        first, second = logs.output
        self.assertNotIn("more times", first)
        self.assertIn("2 more times", second)

    def test_a_failed_start_closes_the_backend(self):
        backend = DictBackend()
        self.assertRaises(datacake.InvalidError, Node, 1, "nowhere", storage=backend)
        backend.on_read = ValueError("no table")
        self.assertRaisesRegex(datacake.StorageError, "custom backend.*no table", Node, 1, storage=backend)
        self.assertEqual(backend.closes, 2)
        self.assertRaises(datacake.InvalidError, Node, 1, storage=DictBackend)

    def test_the_interpreter_exits_during_writes(self):
        program = """if True:
            import contextlib, pathlib, runpy, sys, threading
            import datacake

            class Backend(runpy.run_path(sys.argv[1])["SqliteBackend"]):
                def close(self):
                    print("closed")

            def write():
                with contextlib.suppress(datacake.ClosedError):
                    while True:
                        words.put("a", b"", level=datacake.Level.NONE)
                        has_written.set()

            node, has_written = datacake.Node(1, storage=Backend(pathlib.Path(sys.argv[2]))), threading.Event()
            node.wait_ready()
            words = node.keyspace("words")
            threading.Thread(target=write, daemon=True).start()
            has_written.wait()
        """
        output = subprocess.check_output([sys.executable, "-c", program, EXAMPLE, self.directory], timeout=2 * PATIENCE)
        self.assertEqual(output, b"closed\n")
