"""RPC services and clients: calls, streams, failures, and handlers that misbehave."""
import asyncio
import contextlib
import gc
import itertools
import json
import logging
import queue
import threading
import unittest
import weakref
from concurrent.futures import ThreadPoolExecutor

import datacake
from datacake import aio

WAIT = 60


def setUpModule():
    global one, two
    one = datacake.Node(1)
    unittest.addModuleCleanup(one.close)
    two = datacake.Node(2, seeds=[one.address])
    unittest.addModuleCleanup(two.close)
    one.wait_for_members(2)
    two.wait_for_members(1)


class Fixture(unittest.TestCase):
    """Node 2 serves `self.service`, and node 1 calls it."""

    def setUp(self):
        self.service = datacake.Service(self._testMethodName, json)
        self.client = one.client(self.service.name, json, timeout=WAIT)
        self.pool = self.enterContext(ThreadPoolExecutor(4))
        self.started, self.release = threading.Event(), threading.Event()
        self.addCleanup(self.release.set)
        self.service.method(lambda request: request, name="echo")
        self.service.method(self.hold)

    def hold(self, request):
        self.started.set()
        self.release.wait(WAIT)
        return request

    def serve(self, node=None):
        def remove():
            with contextlib.suppress(datacake.NotFoundError):
                (node or two).remove_service(self.service, timeout=0)

        (node or two).add_service(self.service)
        self.addCleanup(remove)

    def start_call(self, method, **options):
        call = self.pool.submit(self.client.call, 2, method, "held", **options)
        self.assertTrue(self.started.wait(WAIT))
        return call


class Calls(Fixture):
    def test_functions_and_coroutines_are_methods(self):
        @self.service.method
        async def double(number):
            await asyncio.sleep(0)
            return 2 * number

        @self.service.method(name="size", codec=datacake.BYTES)
        def _(data):
            return b"%d" % len(data) if data else None

        self.serve()
        self.assertEqual(self.client.call(2, "double", 21), 42)
        for request in {"a": [1, None]}, "x" * 1_000_000:
            self.assertEqual(self.client.call(2, "echo", request), request)
        self.assertEqual(one.client(self.service.name).call(2, "size", b"\0\0"), b"2")
        self.assertEqual(one.client(self.service.name).call(2, "size", b""), b"")

    def test_each_of_the_most_methods_has_its_own_handler(self):
        for number in range(126):
            self.service.method(lambda _, number=number: number, name=f"m{number}")
        self.assertRaises(datacake.TooBigError, self.service.method, print)
        self.serve()
        self.assertEqual([self.client.call(2, f"m{number}", None) for number in range(126)], list(range(126)))

    def test_a_call_to_several_nodes_returns_each_outcome(self):
        self.serve()
        outcomes = self.client.call_many([1, 2, 9], "echo", "hi")
        self.assertEqual({node: type(outcome) for node, outcome in outcomes.items()},
                         {1: datacake.UnavailableError, 2: str, 9: datacake.NotFoundError})
        self.assertEqual(self.client.call_many(datacake.Level.ALL, "echo", "hi"), {2: "hi"})
        self.assertRaises(datacake.NotEnoughNodesError, self.client.call_many, datacake.Level.TWO, "echo", "hi")

    def test_a_handler_can_make_calls(self):
        self.service.method(lambda n: two.client(self.service.name, json).call(1, "echo", n + 1), name="forward")
        self.serve(one)
        self.serve(two)
        self.assertEqual(self.client.call(2, "forward", 1), 2)

    def test_datacake_exceptions_keep_their_class(self):
        @self.service.method
        def fail(name):
            raise getattr(datacake, name)("no luck")

        self.serve()
        for name in ("InvalidError", "NotFoundError", "ConflictError", "BusyError", "UnavailableError", "TooBigError",
                     "LockLostError", "RejectedError", "StateMachineError"):
            with self.assertRaisesRegex(datacake.Error, "/fail on node 2: no luck$") as caught:
                self.client.call(2, "fail", name)
            self.assertIs(type(caught.exception), getattr(datacake, name))
        self.assertRaises(datacake.RemoteError, self.client.call, 2, "fail", "ClosedError")

    def test_other_exceptions_are_logged_and_become_remote_errors(self):
        async def leave(_):
            raise SystemExit(3)

        self.service.method(leave)
        self.service.method(lambda _: 1 / 0, name="divide")
        self.service.method(lambda _: object(), name="object")
        self.serve()
        for method, message in ("divide", "ZeroDivisionError"), ("leave", "SystemExit: 3"), ("object", "TypeError"):
            with self.assertLogs("datacake", logging.ERROR), self.assertRaisesRegex(datacake.RemoteError, message):
                self.client.call(2, method, None)
        self.assertEqual(self.client.call(2, "echo", 1), 1)

    def test_a_function_that_returns_a_coroutine_is_explained(self):
        self.service.method(lambda seconds: asyncio.sleep(seconds), name="sleep")
        self.serve()
        with self.assertLogs("datacake", logging.ERROR), self.assertRaisesRegex(datacake.RemoteError, "async def"):
            self.client.call(2, "sleep", 0)

    def test_unusual_exceptions_do_not_stop_a_service(self):
        class Unprintable(datacake.ConflictError):
            def __str__(self):
                return self.missing

        def fail(index):
            raise [Unprintable, GeneratorExit][index]

        async def interrupt():
            raise KeyboardInterrupt

        async def interrupt_a_task(_):
            await asyncio.wait([task := asyncio.create_task(interrupt())])
            return repr(task.exception())

        self.service = datacake.Service(self.service.name, json, threads=1)
        self.service.method(fail)
        self.service.method(interrupt_a_task)
        self.serve()
        for _ in range(2):
            self.assertRaises(datacake.ConflictError, self.client.call, 2, "fail", 0)
            with self.assertLogs("datacake", logging.ERROR):
                self.assertRaises(datacake.RemoteError, self.client.call, 2, "fail", 1)
            self.assertEqual(self.client.call(2, "interrupt_a_task", None), "KeyboardInterrupt()")

    def test_bad_input_is_rejected(self):
        self.serve()
        self.assertRaises(datacake.InvalidError, datacake.Service, "a/b")
        self.assertRaises(datacake.InvalidError, datacake.Service, "a", threads=0)
        self.assertRaises(datacake.InvalidError, two.add_service, datacake.Service("empty"))
        self.assertRaises(datacake.ConflictError, two.add_service, self.service)
        self.assertRaises(datacake.ConflictError, self.service.method, self.hold)
        self.assertRaises(datacake.NotFoundError, two.remove_service, "datacake.store")
        self.assertRaises(TypeError, self.service.method, "name")
        self.assertRaises(TypeError, self.service.stream, print)
        self.assertRaises(TypeError, list, self.client.stream(2, "echo", "text"))
        self.assertRaises(datacake.InvalidError, self.client.call, 65538, "echo", 1)
        self.assertRaises(datacake.InvalidError, self.client.call, 2, "echo", 1, timeout=0)
        self.assertRaises(datacake.UnavailableError, self.client.call, 2, "missing", 1)
        self.assertRaises(datacake.InvalidError, datacake.current_call)
        with self.assertRaisesRegex(datacake.InvalidError, "cannot decode the request"):
            one.client(self.service.name).call(2, "echo", b"{")


class SlowHandlers(Fixture):
    def test_a_blocked_handler_does_not_delay_other_calls(self):
        self.serve()
        call = self.start_call("hold")
        self.assertEqual(self.client.call(2, "echo", 1), 1)
        self.assertRaises(datacake.TimedOutError, self.client.call, 2, "hold", 1, timeout=0.01)
        self.release.set()
        self.assertEqual(call.result(), "held")

    def test_an_unfinished_call_does_not_keep_its_closed_event_loop(self):
        node = aio.Node(3)
        asyncio.run(node.start())
        self.addCleanup(lambda: asyncio.run(node.close()))
        asyncio.run(node.add_service(self.service))
        client, loop = node.client(self.service.name, json, timeout=WAIT), asyncio.new_event_loop()
        call = client.call(3, "hold", None)
        loop.call_soon(call.send, None)  # The call starts, but the loop closes before the response arrives.
        loop.run_until_complete(asyncio.sleep(0))
        loop.close()
        call.close()
        loop = weakref.ref(loop)
        self.assertEqual(asyncio.run(client.call(3, "echo", 1)), 1)
        gc.collect()
        self.assertIsNone(loop())

    def test_removal_cancels_calls_after_its_timeout(self):
        calls = queue.SimpleQueue()

        @self.service.method
        def observed(request):
            calls.put(datacake.current_call())
            return self.hold(request)

        self.serve()
        call, context = self.start_call("observed"), calls.get()
        self.assertFalse(context.canceled)
        self.assertTrue(0 < context.time_left <= WAIT + 1)
        two.remove_service(self.service, timeout=0.01)
        self.assertRaisesRegex(datacake.CanceledError, "service was removed", call.result)
        self.assertTrue(context.canceled)
        self.assertRaises(datacake.UnavailableError, self.client.call, 2, "echo", 1)
        self.serve()
        self.assertEqual(self.client.call(2, "echo", 1), 1)

    def test_removal_waits_for_running_calls(self):
        self.serve()
        call = self.start_call("hold")
        removal = self.pool.submit(two.remove_service, self.service, timeout=WAIT)
        with self.assertRaises(datacake.UnavailableError):
            while True:
                self.client.call(2, "echo", 1)
        self.assertFalse(removal.done())
        self.release.set()
        self.assertEqual((call.result(), removal.result()), ("held", None))

    def test_a_handler_can_remove_its_own_service(self):
        self.service.method(lambda _: two.remove_service(self.service, timeout=2 * WAIT), name="remove")
        self.serve()
        self.assertIsNone(self.client.call(2, "remove", None))
        self.assertRaises(datacake.UnavailableError, self.client.call, 2, "echo", 1)

    def test_a_canceled_handler_fails_its_call(self):
        @self.service.method
        async def cancel(_):
            asyncio.current_task().cancel()
            await asyncio.Event().wait()

        self.serve()
        self.assertRaisesRegex(datacake.CanceledError, "handler was canceled", self.client.call, 2, "cancel", None)

    def test_closing_a_node_ends_its_calls_and_threads(self):
        with datacake.Node(3, cluster="other") as node:
            node.add_service(self.service)
            call = self.pool.submit(node.client(self.service.name, json, timeout=None).call, 3, "hold", None)
            self.assertTrue(self.started.wait(WAIT))
        self.assertRaises(datacake.ClosedError, call.result)
        self.release.set()
        for thread in threading.enumerate():
            if thread.name == f"datacake-{self.service.name}":
                with contextlib.suppress(RuntimeError):  # The thread is still starting.
                    thread.join(WAIT)
                    self.assertFalse(thread.is_alive())


class Streams(Fixture):
    def test_requests_can_depend_on_responses(self):
        @self.service.stream
        def increment(numbers):
            for number in numbers:
                yield number + 1

        self.serve()
        requests, responses = queue.SimpleQueue(), []
        requests.put(0)
        for number in self.client.stream(2, "increment", iter(requests.get, 3)):
            responses.append(number)
            requests.put(number)
        self.assertEqual(responses, [1, 2, 3])

    def test_message_boundaries_are_kept_unless_the_stream_is_raw(self):
        @self.service.stream(codec=datacake.BYTES)
        def copy(requests):
            yield from requests

        self.serve()
        client, messages = one.client(self.service.name), [b"a", b"", b"b" * 5_000_000, b"c"]
        self.assertEqual(list(client.stream(2, "copy", messages)), messages)
        self.assertEqual(b"".join(client.stream(2, "copy", [b"\0\0", b"\0\1x"], raw=True)), b"\0\0\0\1x")
        self.assertRaises(datacake.InvalidError, list, client.stream(2, "copy", [b"\0"], raw=True))
        self.assertRaises(datacake.TooBigError, list, client.stream(2, "copy", [b"text"], raw=True))

    def test_a_slow_reader_holds_up_the_writer_and_can_cancel_it(self):
        sent, closed = itertools.count(), threading.Event()

        @self.service.stream(codec=datacake.BYTES)
        def flood(_):
            try:
                while next(sent) < 200:
                    yield bytes(1 << 20)
            finally:
                closed.set()

        self.serve()
        with contextlib.closing(one.client(self.service.name).stream(2, "flood")) as responses:
            next(responses)
            for number in range(200):
                self.client.call(2, "echo", number)
        self.assertTrue(closed.wait(WAIT))
        self.assertLess(next(sent), 32)

    def test_failures_on_both_sides_reach_the_caller(self):
        @self.service.stream
        def picky(numbers):
            for number in numbers:
                if number > 1:
                    raise datacake.ConflictError
                yield number

        self.serve()
        responses = self.client.stream(2, "picky", itertools.count(1))
        self.assertEqual(next(responses), 1)
        self.assertRaises(datacake.ConflictError, next, responses)
        self.assertRaises(ZeroDivisionError, list, self.client.stream(2, "picky", (1 / n for n in (1, 0))))
        self.assertRaises(datacake.UnavailableError, list, self.client.stream(2, "missing", [1]))
        requests = iter(self.release.wait, True)
        self.assertRaises(datacake.TimedOutError, list, self.client.stream(2, "picky", requests, timeout=0.01))


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.node = await self.enterAsyncContext(aio.Node(1))
        self.service, self.client = aio.Service("service", json), self.node.client("service", json, timeout=WAIT)

    async def test_concurrent_calls_and_streams(self):
        loop = asyncio.get_running_loop()

        @self.service.method
        async def echo(request):
            self.assertIs(asyncio.get_running_loop(), loop)
            return request

        @self.service.stream
        async def total(numbers):
            yield sum([number async for number in numbers])

        async def numbers():
            for number in range(100):
                yield number

        await self.node.add_service(self.service)
        requests = ["x" * 100 * n for n in range(400)]
        self.assertEqual(await asyncio.gather(*(self.client.call(1, "echo", text) for text in requests)), requests)
        self.assertEqual([response async for response in self.client.stream(1, "total", numbers())], [4950])

    async def test_canceling_a_call_cancels_its_handler(self):
        handlers = asyncio.Queue()

        @self.service.method
        async def hang(_):
            handlers.put_nowait(asyncio.current_task())
            await asyncio.Event().wait()

        await self.node.add_service(self.service)
        call = asyncio.create_task(self.client.call(1, "hang", None, timeout=2 * WAIT))
        handler = await handlers.get()
        call.cancel()
        await asyncio.wait([handler], timeout=WAIT)
        self.assertTrue(handler.done())
