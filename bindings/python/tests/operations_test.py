"""Health, cluster operations, backups and restores."""
import asyncio
import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import threading
import unittest
from unittest import mock

import datacake
from datacake import Level, Node, aio
from waiting import until

PATIENCE = 120


class Total(datacake.StateMachine):
    total = b""

    def apply(self, command, entry):
        self.total += command
        return self.total

    def query(self, query):
        return self.total

    def save(self):
        return self.total

    def load(self, snapshot):
        self.total = snapshot


def contents(directory):
    return {path: path.is_file() and path.read_bytes() for path in directory.rglob("*")}


def interrupt(message):
    signal.raise_signal(signal.SIGINT)


@contextlib.contextmanager
def held_before_the_last_step():
    """Keep the thread of a backup or restore from finishing until the call has been canceled."""
    canceled, report, mute = threading.Event(), datacake._progress.Reporter.report, datacake._progress.Reporter.mute

    def hold(reporter, message):
        report(reporter, message)
        if not message.startswith("copying"):
            canceled.wait(PATIENCE)

    with (mock.patch("datacake._progress.Reporter.report", hold),
          mock.patch("datacake._progress.Reporter.mute", lambda reporter: (mute(reporter), canceled.set()))):
        yield


class WithDirectory(unittest.TestCase):
    def setUp(self):
        self.root = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))

    def start(self, id, **settings):
        return self.enterContext(Node(id, timeout=10, **settings))

    def start_three(self, **settings):
        nodes = []
        for id in 1, 2, 3:
            nodes.append(self.start(id, seeds=[node.address for node in nodes], bootstrap_expect=3, **settings))
        for node in nodes:
            node.wait(timeout=PATIENCE)
        nodes[0].set_replicas(3, timeout=PATIENCE)
        return nodes


class Operations(WithDirectory):
    def test_a_cluster_reports_its_health_and_shrinks(self):
        one, two, three = self.start_three(machines=[Total])
        one.register("r", "k").put(b"kept")
        one.group("g", Total).submit(b"a")
        three.wait("safe_to_stop", timeout=PATIENCE)
        three.wait("serving", timeout=PATIENCE)
        health = three.health()
        self.assertEqual((health.serving, health.registers), (True, datacake.Quorum(3, 3, 1)))
        self.assertEqual(len({node.cluster_uuid() for node in (one, two, three)} - {None}), 1)
        self.assertRaises(datacake.BusyError, one.forget, 3)
        self.assertRaises(datacake.NotFoundError, one.forget, 9)
        self.assertRaises(datacake.NotEnoughNodesError, one.set_replicas, 5)
        self.assertRaises(datacake.NotFoundError, one.set_replicas, 1, group="none")
        with self.assertRaisesRegex(datacake.ConfirmationRequiredError, "confirm=True"):
            one.forget(3, drain=True)
        messages = []
        one.forget(3, drain=True, confirm=True, progress=messages.append, timeout=PATIENCE)
        self.assertEqual(messages[-1], "node 3 was removed from the cluster")
        one.set_replicas(1, group="g", timeout=PATIENCE)
        one.set_replicas(1, timeout=PATIENCE)
        self.assertEqual(one.health().registers.voters, 1)
        self.assertEqual((two.register("r", "k").get(), two.group("g").query(b"")), (b"kept", b"a"))

    def test_one_of_three_nodes_recovers(self):
        one, two, three = self.start_three()
        one.keyspace("docs", level=Level.ALL)["k"] = b"kept"
        uuid = one.cluster_uuid()
        one.recover(confirm=True)  # A healthy cluster keeps its UUID.
        two.close()
        three.close()
        with self.assertRaises(datacake.ConfirmationRequiredError):
            one.recover(timeout=PATIENCE)
        health = one.health()
        self.assertFalse(health.ready)
        self.assertTrue(health.reasons["ready"])
        self.assertIn(("critical", (2, 3)), [(finding.severity, finding.nodes) for finding in health.findings])
        self.assertEqual(one.cluster_uuid(), uuid)
        self.assertTrue(one.recover(confirm=True, timeout=PATIENCE))
        one.wait(timeout=PATIENCE)
        self.assertNotEqual(one.cluster_uuid(), uuid)
        self.assertEqual((one.keyspace("docs")["k"], one.register("r", "n").add()), (b"kept", 1))

    def test_another_node_takes_a_vote_after_replace_after(self):
        nodes = self.start_three(replace_after=0.5)
        self.start(4, seeds=[nodes[0].address], replace_after=0.5).wait(timeout=PATIENCE)
        nodes[2].close()
        until(lambda: (health := nodes[0].health()).store == datacake.Quorum(4, 3, 0)
              and health.registers == datacake.Quorum(3, 3, 1))

    def test_a_wait_times_out_and_can_be_interrupted(self):
        node = self.start(1, bootstrap_expect=0)
        self.assertIsNone(node.cluster_uuid())
        self.assertRaisesRegex(datacake.TimedOutError, "timed out: .", node.wait, timeout=0)

        def starts(error, progress):
            with contextlib.suppress(datacake.BusyError):
                self.assertRaises(error, node.wait, timeout=None, progress=progress)
                return True

        for _ in range(70):  # A node runs at most 64 operations, so the interrupted operations must end.
            until(lambda: starts(KeyboardInterrupt, interrupt))
        until(lambda: starts(datacake.ClosedError, lambda _: node.close()))
        for call in node.wait, node.health, node.cluster_uuid, node.recover:
            self.assertRaises(datacake.ClosedError, call)

    def test_invalid_arguments(self):
        node = self.start(1)
        for call in (lambda: node.wait("healthy"), lambda: node.set_replicas(0), lambda: node.set_replicas(2**32 + 1),
                     lambda: node.set_replicas(1, group="x" * 1000), lambda: node.forget(65537, drain=True),
                     lambda: node.recover(keep=-1), lambda: node.backup(self.root), lambda: Node(2, replace_after=0)):
            self.assertRaises(datacake.InvalidError, call)
        for call in (lambda: node.recover(confirm="no"), lambda: node.wait(progress=1), lambda: node.wait(timeout="1"),
                     lambda: node.copy_keyspace("a", "b", confirm="no"),
                     lambda: node.alter_keyspace("a", replicas=1, confirm="no")):
            self.assertRaises(TypeError, call)


class Backups(WithDirectory):
    def back_up(self, **settings):
        node = self.start(7, data=self.root / "old", cluster="shop", **settings)
        node.wait(timeout=PATIENCE)
        node.keyspace("docs")["k"] = b"document"
        node.register("r", "k").put(b"register")
        if "machines" in settings:
            node.group("g", Total, replicas=1).submit(b"group")
            node.database().put("k", b"database")
        node.backup(self.root / "backup")
        return node

    def test_a_restored_backup_is_a_new_cluster_with_all_data(self):
        for storage in "sqlite", "lmdb":
            with self.subTest(storage):
                self.setUp()
                settings = {"storage": storage, "machines": [Total], "redis": "127.0.0.1:0"}
                old = self.back_up(**settings)
                before = contents(self.root / "backup")
                self.assertEqual(datacake.restore(self.root / "backup", self.root / "new"),
                                 datacake.Backup(7, "shop", storage))
                self.assertEqual(contents(self.root / "backup"), before)
                new = self.start(7, data=self.root / "new", cluster="shop", **settings)
                joined = self.start(8, seeds=[new.address], cluster="shop", **settings)
                joined.wait(timeout=PATIENCE)
                self.assertEqual((joined.keyspace("docs")["k"], joined.register("r", "k").get(),
                                  joined.group("g").query(b""), joined.database().get("k")),
                                 (b"document", b"register", b"group", b"database"))
                self.assertNotIn(new.cluster_uuid(), (None, old.cluster_uuid()))

    def test_bad_input_changes_nothing(self):
        node, backup, new = self.back_up(), self.root / "backup", self.root / "new"
        before = contents(backup)
        self.assertRaises(datacake.ConflictError, node.backup, backup)
        self.assertRaises(datacake.InvalidError, node.backup, self.root / "old" / "inside")
        self.assertRaises(datacake.NotFoundError, node.backup, new / "below")
        self.assertRaises(datacake.ConflictError, datacake.restore, backup, self.root / "old")
        self.assertRaises(datacake.InvalidError, datacake.restore, backup, backup)
        self.assertRaises(datacake.NotFoundError, datacake.restore, self.root / "old", new)
        self.assertRaisesRegex(datacake.ConflictError, "is a backup", Node, 7, data=backup, cluster="shop")
        self.assertEqual((contents(backup), node.keyspace("docs")["k"]), (before, b"document"))
        database = next((backup / "store").glob("*.sqlite"))
        for damage, cause in ((lambda: os.truncate(database, 4096), "checksum"), (database.unlink, "missing"),
                              (lambda: (backup / "python-backup.json").write_text("[]"), "invalid")):
            damage()
            self.assertRaisesRegex(datacake.StorageError, cause, datacake.restore, backup, new)
        self.assertFalse(new.exists())

    def test_interrupted_calls_can_be_repeated(self):
        node, backup, new = self.back_up(), self.root / "backup", self.root / "new"
        for call, *arguments in (node.backup, new), (datacake.restore, backup, new):
            with held_before_the_last_step():
                self.assertRaises(KeyboardInterrupt, call, *arguments, progress=interrupt)
            self.assertFalse(new.exists())
        crash = ("import datacake, os, sys; "
                 "datacake._progress.Reporter.report = lambda _, step: 'new cluster' in step and os._exit(9); "
                 "datacake.restore(*sys.argv[1:])")
        self.assertEqual(subprocess.run([sys.executable, "-c", crash, backup, new], check=False).returncode, 9)
        self.assertRaisesRegex(datacake.ConflictError, "unfinished", Node, 7, data=new, cluster="shop")
        datacake.restore(backup, new)
        self.assertEqual(self.start(7, data=new, cluster="shop").register("r", "k").get(), b"register")


class WithAsyncio(unittest.IsolatedAsyncioTestCase):
    async def cancel_at_first_progress(self, call):
        task = asyncio.create_task(call(lambda _: task.cancel()))
        with self.assertRaises(asyncio.CancelledError):
            await task

    async def test_tasks_can_be_canceled(self):
        root = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        async with aio.Node(1, bootstrap_expect=0) as node:
            await self.cancel_at_first_progress(lambda progress: node.wait(timeout=None, progress=progress))
        async with aio.Node(1, data=root / "old") as node:
            await node.wait(timeout=PATIENCE)
            self.assertTrue((await node.health()).ready)
            with held_before_the_last_step():
                await self.cancel_at_first_progress(lambda progress: node.backup(root / "backup", progress=progress))
            self.assertFalse((root / "backup").exists())
            self.assertEqual(await node.backup(root / "backup"), await aio.restore(root / "backup", root / "new"))
