"""RPC across processes: interpreter exit, fork and signals with calls in flight, and a node that is written in C."""
import os
import pathlib
import shlex
import subprocess
import sys
import tempfile
import textwrap
import unittest

import datacake

PRELUDE = """
import asyncio, os, signal, threading, datacake
node, service, started = datacake.Node(1), datacake.Service("s"), threading.Semaphore(0)
service.method(lambda request: request, name="echo")
@service.method
def block(_):
    started.release()
    threading.Event().wait()
@service.method
async def hang(_):
    started.release()
    await asyncio.Event().wait()
@service.stream
def flood(_):
    started.release()
    while True:
        yield b"x"
node.add_service(service)
client = node.client("s", timeout=None)
def until_closed(call, *arguments):
    try:
        while True:
            call(*arguments)
    except datacake.ClosedError:
        pass
def drain():
    for _ in client.stream(1, "flood"):
        pass
for arguments in [(client.call, 1, method, b"") for method in ("block", "hang", "echo")] + [(drain,)]:
    threading.Thread(target=until_closed, args=arguments, daemon=True).start()
for _ in range(3):
    started.acquire()
"""


class CallsInFlight(unittest.TestCase):
    def check(self, program):
        command = [sys.executable, "-B", "-X", "dev", "-W", "ignore::DeprecationWarning", "-c"]
        done = subprocess.run([*command, PRELUDE + textwrap.dedent(program)], capture_output=True, text=True,
                              timeout=60, check=False)
        self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_the_interpreter_exits(self):
        self.check("")

    def test_the_exit_waits_for_a_worker_that_is_starting(self):
        """The worker's start continues only when the exit has begun."""
        self.check("""
            import atexit
            entered, exiting, events = threading.Event(), threading.Event(), []
            class Late(threading.Thread):
                def start(self):
                    entered.set()
                    exiting.wait()
                    super().start()
                    events.append("started")
            threading.Thread(target=datacake._waiting.start_thread, args=[Late(daemon=True)], daemon=True).start()
            entered.wait()
            node.close()
            atexit.register(exiting.set)
            atexit._run_exitfuncs()
            assert events == ["started"]
        """)

    def test_a_forked_child_gets_closed_errors_and_the_parent_continues(self):
        self.check("""
            if os.fork() == 0:
                until_closed(client.call, 1, "echo", b"")
                until_closed(drain)
                until_closed(node.add_service, service)
                until_closed(node.remove_service, service)
                os._exit(0)
            assert os.wait()[1] == 0
            assert client.call(1, "echo", b"parent") == b"parent"
        """)

    def test_a_signal_interrupts_a_call(self):
        self.check("""
            def interrupt(_, frame):
                if frame.f_code.co_name == "take":
                    signal.setitimer(signal.ITIMER_REAL, 0)
                    signal.signal(signal.SIGALRM, lambda *_: None)
                    raise KeyboardInterrupt
            signal.signal(signal.SIGALRM, interrupt)
            signal.setitimer(signal.ITIMER_REAL, 0.01, 0.01)
            try:
                client.call(1, "block", b"")
            except KeyboardInterrupt:
                assert client.call(1, "echo", b"next") == b"next"
        """)


class NodeInC(unittest.TestCase):
    def build(self):
        program = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "peer"
        try:
            flags = subprocess.check_output(["pkg-config", "--cflags", "--libs", "datacake"], text=True,
                                            stderr=subprocess.DEVNULL)
        except (OSError, subprocess.CalledProcessError):
            self.skipTest("pkg-config does not find the C library")
        flags = shlex.split(flags)
        paths = [f"-Wl,-rpath,{flag[2:]}" for flag in flags if flag.startswith("-L")]
        source = pathlib.Path(__file__).with_name("rpc_peer.c")
        subprocess.run([*shlex.split(os.environ.get("CC", "cc")), source, "-o", program, *flags, *paths], check=True)
        return program

    def test_python_and_c_call_each_other(self):
        program, node = self.build(), self.enterContext(datacake.Node(1))
        service = datacake.Service("python")

        @service.method
        def upper(request):
            if not request:
                raise datacake.NotFoundError("nothing to convert")
            return request.upper()

        node.add_service(service)
        peer = self.enterContext(subprocess.Popen([program, node.address], stdin=subprocess.PIPE,
                                                  stdout=subprocess.PIPE, text=True))
        self.assertEqual(peer.stdout.readline(), "HELLO\n")
        self.assertEqual(peer.stdout.readline(), "CAKE_ENOTFOUND: nothing to convert\n")
        node.wait_for_members(2)
        client = node.client("c", timeout=60)
        self.assertEqual(client.call(2, "echo", b"a\0b"), b"a\0b")
        self.assertEqual(b"".join(client.stream(2, "echo", [b"a", b"b"], raw=True)), b"ab")
        with self.assertRaisesRegex(datacake.ConflictError, "c/echo on node 2: the request is empty") as caught:
            client.call(2, "echo", b"")
        self.assertEqual(caught.exception.code, "CAKE_ECONFLICT")
        peer.kill()
        peer.wait()
        self.assertRaises(datacake.DisconnectedError, client.call, 2, "echo", b"a")
