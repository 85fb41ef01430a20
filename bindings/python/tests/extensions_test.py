"""Extensions start and stop with their node, also after errors, cancellation, fork and interpreter exit."""
import asyncio
import subprocess
import sys
import textwrap
import threading
import unittest

import datacake
from datacake import Node, aio

PATIENCE = 60


class Recorder(datacake.Extension):
    def __init__(self, name, log, on_start=None, on_stop=None):
        self.name, self.log, self.on_start, self.on_stop = name, log, on_start, on_stop

    def start(self, node):
        if self.on_start:
            self.on_start(node)
        self.log.append(f"start {self.name}")

    def stop(self, node):
        self.log.append(f"stop {self.name}")
        if self.on_stop:
            self.on_stop(node)


def fail(node):
    raise ZeroDivisionError


def interrupt(node):
    raise KeyboardInterrupt


class Blocking(unittest.TestCase):
    def setUp(self):
        self.log = []

    def extension(self, name, **hooks):
        return Recorder(name, self.log, **hooks)

    def test_extensions_stop_in_reverse_order_while_the_store_works(self):
        def write(node):
            node.keyspace("log").put("stopped", b"", level=datacake.Level.QUORUM)
            self.log.append("written")

        outer = self.extension("b", on_start=lambda node: node.add_extension(self.extension("needed by b")))
        with Node(1, timeout=PATIENCE, extensions=[self.extension("a", on_stop=write), outer]) as node:
            node.wait_ready()
            self.assertEqual(list(node.extensions), ["a", "needed by b", "b"])
        self.assertEqual(self.log[3:], ["stop b", "stop needed by b", "stop a", "written"])
        self.assertEqual(node.extensions, {})
        self.assertRaises(datacake.ClosedError, node.add_extension, outer)

    def test_add_and_remove_at_run_time(self):
        with Node(1) as node:
            node.add_extension(first := self.extension("a"))
            self.assertRaises(datacake.ConflictError, node.add_extension, self.extension("a"))
            node.remove_extension(first)
            self.assertRaises(datacake.NotFoundError, node.remove_extension, "a")
            self.assertRaises(ZeroDivisionError, node.add_extension, self.extension("a", on_start=fail))
            node.add_extension(self.extension("a", on_stop=fail))
            self.assertRaises(ZeroDivisionError, node.remove_extension, "a")
            node.add_extension(datacake.Extension())
            self.assertEqual(list(node.extensions), ["Extension"])
        self.assertEqual(self.log, ["start a", "stop a"] * 2)

    def test_wrong_types(self):
        class Async(datacake.Extension):
            async def stop(self, node):
                pass

        with Node(1) as node:
            for wrong in datacake.Extension, aio.Extension(), Async(), self.extension(None):
                self.assertRaises(TypeError, node.add_extension, wrong)
            self.assertRaises(TypeError, node.remove_extension, 1)

    def test_a_failed_start_stops_the_earlier_extensions_and_the_node(self):
        nodes = []
        with self.assertRaises(ZeroDivisionError):
            Node(1, extensions=[self.extension("a", on_start=nodes.append), self.extension("b", on_start=fail)])
        self.assertEqual((self.log, nodes[0].closed), (["start a", "stop a"], True))

    def test_close_continues_after_an_error_an_interrupt_and_a_nested_close(self):
        hooks = {"a": Node.members, "b": Node.close, "c": interrupt, "d": fail}
        node = Node(1, extensions=[self.extension(name, on_stop=hook) for name, hook in hooks.items()])
        with self.assertLogs("datacake", "ERROR") as logs, self.assertRaises(KeyboardInterrupt):
            node.close()
        self.assertEqual((self.log[4:], node.closed), (["stop d", "stop c", "stop b", "stop a"], True))
        self.assertEqual([record.exc_info[0] for record in logs.records], [ZeroDivisionError])

    def test_an_extension_stops_if_another_thread_closes_the_node_during_its_start(self):
        def close_from_thread(node):
            (thread := threading.Thread(target=node.close)).start()
            thread.join()

        with Node(1) as node, self.assertRaises(datacake.ClosedError):
            node.add_extension(self.extension("a", on_start=close_from_thread))
        self.assertEqual(self.log, ["start a", "stop a"])


class Waiting(aio.Extension):
    def __init__(self):
        self.stopping, self.may_stop, self.members = asyncio.Event(), asyncio.Event(), None

    async def stop(self, node):
        self.stopping.set()
        await self.may_stop.wait()
        self.members = await node.members()


class WithAsyncio(unittest.IsolatedAsyncioTestCase):
    async def test_a_second_close_waits_for_the_extensions(self):
        async with aio.Node(1, extensions=[extension := Waiting()]) as node:
            closes = asyncio.gather(node.close(), node.close())
            await extension.stopping.wait()
            with self.assertRaisesRegex(datacake.ClosedError, "closing"):
                await node.add_extension(aio.Extension())
            await node.members()
            extension.may_stop.set()
            await closes
        self.assertEqual(len(extension.members), 1)

    async def test_canceling_close_cancels_one_stop_and_still_closes_the_node(self):
        first, stuck = Waiting(), Waiting()
        first.name = "first"
        first.may_stop.set()
        async with aio.Node(1, extensions=[first, stuck]) as node:
            close = asyncio.create_task(node.close())
            await stuck.stopping.wait()
            close.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await close
            self.assertEqual((len(first.members), stuck.members, node.closed), (1, None, True))


class InAProcess(unittest.TestCase):
    def test_exit_stops_extensions_only_in_the_process_that_started_them(self):
        program = textwrap.dedent("""
            import asyncio, os, sys, datacake
            class Farewell(datacake.Extension):
                def stop(self, node):
                    node.keyspace("log").put("key", b"stopped")
                    print(node.keyspace("log")["key"].decode())
            node = datacake.Node(1, timeout=60, extensions=[Farewell()])
            node.wait_ready()
            if os.fork() == 0:
                sys.exit()
            assert os.wait()[1] == 0
            asyncio.run(datacake.aio.Node(2, extensions=[datacake.aio.Extension()]).start())
        """)
        done = subprocess.run([sys.executable, "-B", "-W", "ignore::DeprecationWarning", "-c", program],
                              capture_output=True, text=True, timeout=PATIENCE, check=False)
        self.assertEqual((done.returncode, done.stdout), (0, "stopped\n"), done.stderr)
        self.assertRegex(done.stderr, r"\Acannot stop the asyncio extensions Extension .*\n\Z")
