"""The package as programs use it, on one cluster of three nodes."""
import asyncio
import concurrent.futures
import datetime
import itertools
import json
import pathlib
import subprocess
import tempfile
import threading
import types
import unittest
from unittest import mock

import datacake
from datacake import TEXT, Changed, Delete, Level, Node, Put, aio

PATIENCE = 60
nodes = []


def setUpModule():
    for id in 1, 2, 3:
        nodes.append(Node(id, seeds=[node.address for node in nodes], keys=[b"k" * 32], timeout=PATIENCE))
        unittest.addModuleCleanup(nodes[-1].close)
    for node in nodes:
        node.wait_ready(1, 2, 3)
    nodes[0].choose_acceptors(1, 2, 3)


class OnThreeNodes(unittest.TestCase):
    def setUp(self):
        self.here, self.there = (node.keyspace(self.id(), json, level=Level.ALL) for node in nodes[:2])

    def test_a_keyspace_is_a_mapping(self):
        here, there = self.here, self.there
        self.assertFalse(there)
        here["ada"] = {"born": 1815}
        here.update({"bob": None, "\udc80": 3}, eve=4)
        here.counter("hidden").add()
        self.assertEqual(dict(there.items()), {"ada": {"born": 1815}, "bob": None, "eve": 4, "\udc80": 3})
        self.assertEqual((len(there), there.pop("eve"), "eve" in here, here.get("bob", 1)), (4, 4, False, None))
        self.assertEqual([entry.key for entry in there.scan("a")], ["ada"])
        self.assertEqual(there.entry("ada", level=Level.QUORUM), here.entry("ada"))
        self.assertIsNone(there.entry("eve", level=Level.QUORUM))
        with self.assertRaises(KeyError):
            del here["eve"]
        self.assertIn(self.id(), nodes[2].keyspaces())
        here.clear()
        self.assertEqual(list(there), [])

    def test_scans_go_on_over_pages(self):
        values = {f"{i:04}": "x" * (1 << 20 if i < 6 else 1) for i in range(2100)}
        self.here.update(values)
        self.assertEqual(list(self.there.items()), list(values.items()))

    def test_conditions_batches_and_ends(self):
        version = self.here.put("a", 1, if_version=0, ttl=datetime.timedelta(hours=1))
        self.assertGreater(self.there.entry("a").expires, datetime.datetime.now(datetime.UTC))
        self.here.expire("a", None)
        self.assertIsNone(self.there.entry("a").expires)
        with self.assertRaises(datacake.ConflictError), self.here.batch() as batch:
            batch["b"] = 2
            batch.delete("a", if_version=version + 1)
        with self.assertRaises(ZeroDivisionError), self.here.batch() as batch:
            batch["b"] = 2
            batch["c"] = 1 / 0
        self.assertEqual(self.there, {"a": 1})
        with self.here.batch() as batch:
            batch["b"] = 2
            batch.delete("a", if_version=version)
        self.assertEqual(self.there, {"b": 2})
        self.assertRaises(datacake.InvalidError, batch.put, "late", 1)

    def test_bad_input_changes_nothing(self):
        for error, call in [
            (TypeError, lambda: self.here.put(1, 1)),
            (TypeError, lambda: nodes[0].keyspace(self.id()).put("a", "text")),
            (ValueError, lambda: self.here.put("", 1)),
            (ValueError, lambda: self.here.put("\udcff", 1)),
            (ValueError, lambda: self.here.put("a", 1, ttl=0)),
            (ValueError, lambda: self.here.put("a", 1, level="most")),
            (ValueError, lambda: nodes[0].keyspace(self.id() + "\0b").put("a", b"")),
            (datacake.VersionError, lambda: self.here.watch(since=b"nonsense")),
            (ValueError, lambda: Node(0)),
            (ValueError, lambda: Node(9, "nowhere")),
            (ValueError, lambda: Node(9, keys=[b"short"])),
            (TypeError, lambda: Node(9, keys=[None])),
            (TypeError, lambda: Node(9, tls=datacake.TLS(None, None, None))),
            (TypeError, lambda: nodes[0].keyspace(self.id(), Level.NONE)),
            (datacake.TooBigError, lambda: self.here.counter("n").add(2**63)),
            (datacake.ConflictError, lambda: Node(9, nodes[0].address)),
            (datacake.NotEnoughNodesError, lambda: self.here.put("a", 1, level=Level.THREE)),
            (TimeoutError, lambda: nodes[0].wait_ready(9, timeout=0)),
        ]:
            with self.subTest(line=call.__code__.co_firstlineno):
                self.assertRaises(error, call)
        self.assertEqual(self.here, {})

    def test_what_a_codec_gives_is_checked_and_copied(self):
        buffer = bytearray(1)

        def dumps(value):
            if value is not None:
                buffer[0] = value
                return buffer

        digits = nodes[0].keyspace(self.id(), types.SimpleNamespace(dumps=dumps, loads=ord))
        digits.update(a=1, b=2)
        self.assertRaises(TypeError, digits.put, "a", None)
        self.assertEqual(digits, {"a": 1, "b": 2})

    def test_pop_takes_a_key_that_goes_meanwhile(self):
        self.here["a"] = 1
        codec = types.SimpleNamespace(dumps=str, loads=lambda data: self.here.delete("a") or data)
        self.assertEqual(nodes[0].keyspace(self.id(), codec).pop("a", None), b"1")
        self.assertIsNone(self.here.pop("a", None))
        self.assertRaises(KeyError, self.here.pop, "a")

    def test_pops_and_truth_tests_read_one_row(self):
        members, fields, scores = self.here.set("s"), self.here.map("m"), self.here.sorted_set("z")
        for pop, whole, first in [(members.pop, members, "a"), (fields.popitem, fields, ("a", 1)),
                                  (scores.popitem, scores, ("a", 1)), (self.here.popitem, self.here, ("a", 1))]:
            self.assertFalse(whole)
            self.assertRaises(KeyError, pop)
            whole.update({"a": 1} | {f"b{i}": 2 for i in range(200)})
            with mock.patch("datacake._c.read_letter", wraps=datacake._c.read_letter) as read:
                self.assertTrue(whole)
                self.assertEqual(pop(), first)
            self.assertLess(read.call_count, 100)  # Replies and log lines are counted too.
            self.assertEqual(len(whole), 200)

    def test_types(self):
        here, there = self.here, self.there
        self.assertEqual((here.counter("n").get(), here.counter("n").add(5), there.counter("n").add(-2)), (0, 5, 3))
        here.counter("n").set(7)
        self.assertEqual(int(there.counter("n")), 7)
        here.map("m")["a"], there.map("m")["b" * 600] = [1], 2
        self.assertEqual(here.map("m"), {"a": [1], "b" * 600: 2})
        here.map("m").expire_all(3600)
        here.set("s").update("abc")
        there.set("s").remove("b")
        self.assertEqual((here.set("s") & {"a", "b"}, len(here.set("s"))), ({"a"}, 2))
        here.sorted_set("z").update(ada=3, bob=1.5, eve=2)
        scores = there.sorted_set("z")
        self.assertEqual(scores.range(reverse=True, limit=2), [("ada", 3), ("eve", 2)])
        self.assertEqual((scores["bob"], scores.rank("eve"), scores.range(0, 1.5)), (1.5, 1, [("bob", 1.5)]))
        self.assertEqual(list(scores.values()), [3, 1.5, 2])
        # Only a Redis client can push to a list, so this one is empty.
        items = here.redis_list("z")
        items.clear()
        assert (items.items(), items.count()) == ([], 0)
        for whole in here.map("m"), here.set("s"), here.sorted_set("z"), here.counter("n"):
            whole.clear()
        self.assertFalse(there.map("m") or there.set("s") or scores or there.counter("n").get())

    def test_a_watch_tells_changes_and_goes_on_elsewhere(self):
        self.here["old"] = 0
        with self.there.watch() as watch:
            self.assertRaises(TimeoutError, watch.get, 0)
            version = self.here.put("a", 1)
            self.assertEqual(watch.get(PATIENCE), Put("a", 1, version, None))
            self.here.map("m")["f"] = 1
            self.assertEqual(watch.get(PATIENCE), Changed("map", "m", "f"))
        self.assertEqual(list(watch), [])
        del self.here["a"]
        self.assertEqual(self.here.watch(since=watch.position).get(PATIENCE), Delete("a", expired=False))

    def test_a_watch_that_was_not_read_goes_on_where_it_began(self):
        self.here["old"] = 0
        with self.here.watch() as of_new, self.here.watch(existing=True) as of_all:
            self.here["new"] = 1
        self.assertEqual(self.here.watch(since=of_new.position).get(PATIENCE).key, "new")
        again = self.here.watch(since=of_all.position)
        self.assertEqual({again.get(PATIENCE).key for _ in range(2)}, {"old", "new"})

    def test_a_watch_waits_for_its_reader(self):
        with self.here.watch(existing=True) as watch:
            self.here.update({str(i): i for i in range(1000)})
            self.here["last"] = 1000
            self.assertLessEqual(len(watch._aio._feed.letters), 128)
            self.assertEqual({change.value for change in itertools.islice(watch, 1001)}, set(range(1001)))

    def test_registers(self):
        here, there = (node.register("names", "ada", TEXT) for node in nodes[:2])
        self.assertIsNone(here.get())
        version = here.put("", if_version=0)
        self.assertRaises(datacake.ConflictError, there.put, "other", if_version=0)
        self.assertRaises(TimeoutError, there.wait, version, 0.05)
        self.assertEqual(there.update(lambda value: value + "x"), "x")
        entry = here.wait(version, PATIENCE)
        self.assertEqual((entry.value, here.delete(), here.delete()), ("x", True, False))
        self.assertIsNone(there.wait(entry.version, PATIENCE))
        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            numbers = pool.map(lambda node: node.register("ids", "next").add(), nodes * 3)
        self.assertEqual(sorted(numbers), list(range(1, 10)))

    def test_locks(self):
        other = nodes[1].lock("report", timeout=0)
        with nodes[0].lock("report", holder="first") as lock:
            token = lock.token
            self.assertEqual((lock.held, other.acquire(), other.holder().value), (True, False, "first"))
            self.assertRaises(TimeoutError, other.__enter__)
        self.assertFalse(lock.held)
        with self.assertRaises(datacake.LockLostError), other:
            self.assertGreater(other.token, token)
            nodes[2].register("datacake.locks", "report").delete()

    def test_a_failed_release_does_not_hide_an_interrupt(self):
        for interrupt in KeyboardInterrupt, SystemExit:
            with self.assertLogs("datacake", "WARNING"), self.assertRaises(interrupt), nodes[0].lock("interrupted"):
                nodes[2].register("datacake.locks", "interrupted").delete()
                raise interrupt

    def test_a_failed_release_does_not_hide_a_cancellation(self):
        async def work():
            async with aio.Node(1) as node, asyncio.timeout(None) as timeout, node.lock("canceled", timeout=PATIENCE):
                await node.close()
                timeout.reschedule(0)
                await asyncio.Event().wait()

        with self.assertLogs("datacake", "WARNING"), self.assertRaises(TimeoutError) as caught:
            asyncio.run(work())
        self.assertIsInstance(caught.exception.__context__, asyncio.CancelledError)

    def test_threads_that_share_a_lock_take_turns_even_if_it_is_lost(self):
        lock = nodes[0].lock("shared")
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            with self.assertRaises(datacake.LockLostError), lock:
                token = lock.token
                nodes[0].register("datacake.locks", "shared").delete()
                self.assertEqual((pool.submit(lock.acquire, 0).result(), lock.token), (False, token))
                second = pool.submit(lock.acquire, PATIENCE)
            self.assertTrue(second.result() and lock.held)
        lock.release()

    def test_another_thread_cancels_a_wait_for_a_lock(self):
        cancel, waiter = threading.Event(), nodes[1].lock("contended")
        with concurrent.futures.ThreadPoolExecutor(1) as pool, nodes[0].lock("contended"):
            waiting = pool.submit(waiter.acquire, cancel=cancel)
            self.assertRaises(TimeoutError, waiting.result, 0.1)
            cancel.set()
            self.assertFalse(waiting.result(PATIENCE))
        self.assertEqual((waiter.acquire(cancel=cancel), waiter.holder()), (False, None))
        self.assertRaises(TypeError, waiter.acquire, cancel=True)

    def test_a_cancellation_reaches_the_call_that_waits_for_a_lock(self):
        cancel, through, results = threading.Event(), datacake._runtime.through, []

        def wait_long(gate, function, registers, name, options, lock):
            options.wait_ms = PATIENCE * 1000
            cancel.set()
            results.append(through(gate, function, registers, name, options, lock))
            return results[0]

        with nodes[0].lock("long wait"), mock.patch("datacake.aio._registers.through", wait_long):
            self.assertFalse(nodes[1].lock("long wait").acquire(PATIENCE, cancel=cancel))
            self.assertEqual(results, [datacake._c.lib.CAKE_ECANCELED])

    def test_a_node_that_closes_after_ctrl_c_releases_a_lock_that_came_too_late(self):
        async def interrupt(order):
            await datacake._waiting.delivery(order)
            raise KeyboardInterrupt

        with Node(1, timeout=PATIENCE) as node, mock.patch("datacake.aio._registers.delivery", interrupt):
            results, through = [], datacake._runtime.through

            def record(gate, function, *arguments):
                if function == "lock_release":
                    closing.wait(PATIENCE)
                results.append((function, through(gate, function, *arguments)))
                return results[-1][1]

            closing = threading.Event()
            with mock.patch("datacake.aio._registers.through", record), \
                    mock.patch("datacake._runtime._RELEASE_PATIENCE", PATIENCE):
                self.assertRaises(KeyboardInterrupt, node.lock("late").acquire)
                closing.set()
                node.close()
        self.assertEqual(results[-1], ("lock_release", 0))

    def test_members(self):
        self.assertEqual([(m.id, m.address) for m in nodes[0].members()], [(n.id, n.address) for n in nodes])


class OnDisk(unittest.TestCase):
    def test_data_stays(self):
        for storage in "sqlite", "lmdb":
            with self.subTest(storage), tempfile.TemporaryDirectory() as directory:
                options = {"data": pathlib.Path(directory, "a", "b"), "storage": storage, "timeout": PATIENCE}
                with Node(1, **options) as node:
                    node.wait_ready()
                    node.choose_acceptors(1)
                    node.keyspace("k")["a"] = b"\0"
                    node.register("ids", "next").add()
                    with self.assertLogs("datacake"):
                        self.assertRaises(datacake.BusyError, Node, 1, **options)
                with Node(1, **options) as node:
                    self.assertEqual((node.keyspace("k")["a"], node.register("ids", "next").add()), (b"\0", 2))


class Bootstrapping(unittest.TestCase):
    def test_a_new_cluster_waits_for_the_expected_nodes(self):
        self.assertRaises(datacake.InvalidError, Node, 1, bootstrap_expect=-1)
        with Node(1, bootstrap_expect=0) as node:
            self.assertRaisesRegex(datacake.TimedOutError, "bootstrap-expect is 0", node.wait_ready, timeout=0.1)
        first = self.enterContext(Node(1, bootstrap_expect=2, timeout=PATIENCE))
        self.assertRaisesRegex(datacake.TimedOutError, "requires 2 empty nodes", first.wait_ready, timeout=0.1)
        self.enterContext(Node(2, seeds=[first.address]))
        with first.lock("lock", timeout=PATIENCE):
            first.wait_ready(1, 2)


class WithCertificates(unittest.TestCase):
    def certify(self, name):
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        cert, key = directory / "cert.pem", directory / "key.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                        "-subj", f"/CN={name}", "-keyout", key, "-out", cert], check=True, capture_output=True)
        return datacake.TLS(cert, key, cert)

    def test_only_nodes_of_one_authority_share_documents(self):
        ours, other = self.certify("ours"), self.certify("other")
        first = self.enterContext(Node(1, tls=ours, timeout=PATIENCE))
        first.wait_ready()
        stranger = self.enterContext(Node(3, seeds=[first.address], tls=other))
        second = self.enterContext(Node(2, seeds=[first.address], tls=ours, timeout=PATIENCE))
        for node in first, second:
            node.wait_ready(1, 2)
        first.keyspace("docs").put("a", b"1", level=Level.ONE)
        self.assertEqual(second.keyspace("docs")["a"], b"1")
        self.assertRaises(TimeoutError, stranger.wait_ready, 1, timeout=1)


class WithAsyncio(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.node = aio.Node(1, timeout=PATIENCE)
        await self.node.start()
        self.addAsyncCleanup(self.node.close)
        await self.node.wait_ready()

    async def test_calls_run_side_by_side(self):
        words = self.node.keyspace("words", TEXT)
        async with words.watch() as watch:
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(watch.get(), 0.01)
            first = asyncio.create_task(anext(watch))
            await asyncio.gather(*(words.put(str(i), "x") for i in range(100)))
            self.assertEqual((await first).key, "0")
        async with words.batch() as batch:
            del batch["0"]
        self.assertEqual((await words.get("0"), await words.get("1"), await words.count()), (None, "x", 99))
        await words.set("s").add("a")
        self.assertEqual([member async for member in words.set("s")], ["a"])

    async def test_a_canceled_close_stops_the_node(self):
        loop, finished = asyncio.get_running_loop(), threading.Event()
        watch = self.node.keyspace("words").watch()
        loop.set_default_executor(concurrent.futures.ThreadPoolExecutor(1))
        loop.run_in_executor(None, finished.wait)  # Other work now has to wait in the executor's queue.
        self.addCleanup(finished.set)
        closing = asyncio.create_task(self.node.close())
        loop.call_soon(closing.cancel)
        with self.assertRaises(asyncio.CancelledError):
            await closing
        with self.assertRaises(datacake.ClosedError):
            await watch.get(PATIENCE)

    async def test_a_canceled_wait_leaves_the_lock_to_others(self):
        await self.node.choose_acceptors(1)
        async with self.node.lock("l"):
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(self.node.lock("l").acquire(), 0.05)
        async with self.node.lock("l", timeout=PATIENCE) as lock:
            self.assertTrue(lock.held)
