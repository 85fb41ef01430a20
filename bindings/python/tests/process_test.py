"""What could crash or hang an interpreter, each in a process of its own; and what the wheel carries."""
import importlib.metadata
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap
import unittest

import datacake

EXAMPLE = pathlib.Path(__file__).parent.parent / "examples" / "replicated_cache.py"
PRELUDE = """
import os, signal, sys, threading, datacake
node = datacake.Node(1, timeout=60)
node.wait_ready()
docs, lock, register = node.keyspace("docs"), node.lock("lock"), node.register("r", "r")
watch, quiet = docs.watch(), node.keyspace("quiet").watch()
lock.acquire()
waits = [quiet.get, node.lock("lock").acquire, lambda: register.wait(0), lambda: node.wait_ready(9, timeout=None)]
calls = [lambda: docs.put("a", b"1"), lambda: docs.get("a"), lambda: list(docs), docs.counter("n").add, docs.watch,
         lambda: docs.sorted_set("z").range(), register.get, node.members, watch.get]
def until_closed(call):
    try:
        while True:
            call()
    except datacake.ClosedError:
        pass
"""


def python(*arguments, **options):
    return subprocess.run([sys.executable, "-B", *arguments], capture_output=True, text=True, timeout=60, check=False,
                          **options)


class InAProcess(unittest.TestCase):
    def check(self, program):
        done = python("-X", "dev", "-W", "ignore::DeprecationWarning", "-c", PRELUDE + textwrap.dedent(program))
        self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_closing_ends_all_that_other_threads_do(self):
        self.check("""
            threads = [threading.Thread(target=until_closed, args=[call]) for call in calls + waits]
            for thread in threads:
                thread.start()
            for _ in range(50):
                docs["b"] = b""
            node.close()
            for thread in threads:
                thread.join()
            for call in calls + waits + [lock.release]:
                until_closed(call)
            assert node.closed and not lock.held and list(watch) == []
            watch.close()
            node.close()
        """)

    def test_ctrl_c_ends_waits_and_a_handler_may_close(self):
        self.check("""
            signal.signal(signal.SIGALRM, signal.default_int_handler)
            for wait in waits:
                try:
                    signal.setitimer(signal.ITIMER_REAL, 0.05)
                    wait()
                    sys.exit("it has not waited")
                except KeyboardInterrupt:
                    docs["a"] = b"goes on"
            signal.signal(signal.SIGALRM, lambda *_: node.close())
            signal.setitimer(signal.ITIMER_REAL, 0.05)
            until_closed(lambda: docs.get("a"))
        """)

    def test_who_is_inside_a_handler_of_the_log_may_call_while_the_node_logs(self):
        self.check("""
            import logging
            handler, has_logged = logging.StreamHandler(sys.stdout), threading.Event()
            handler.addFilter(lambda record: "forgotten" in record.getMessage() and not has_logged.set())
            logging.getLogger().addHandler(handler)
            with datacake.Node(2, seeds=[node.address]):
                node.wait_ready(2)
            with handler.lock:
                while node.members()[1].status in ("alive", "suspect"):
                    pass
                node.forget(2)
                has_logged.wait()
                docs["a"] = b"goes on"
        """)

    def test_exit_without_closing(self):
        self.check("""
            for call in calls + waits:
                threading.Thread(target=until_closed, args=[call], daemon=True).start()
            docs["b"] = b""
        """)

    def test_a_forked_process_finds_it_closed_and_may_start_its_own(self):
        self.check("""
            if (child := os.fork()) == 0:
                assert node.closed and not lock.held
                for call in calls + waits + [lock.release]:
                    until_closed(call)
                watch.close()
                node.close()
                datacake.Node(2).wait_ready()
                sys.exit()
            assert os.waitpid(child, 0)[1] == 0
            docs["a"] = b"goes on"
            lock.release()
        """)

    def test_the_example(self):
        lines = [f"node {id}: [2, 3, 5, 7, 11, 13, 17, 19]" for id in (1, 2, 3)]
        done = python(EXAMPLE)
        self.assertEqual(done.stdout.splitlines(), ["node 1 works it out", *lines], done.stderr)
        self.assertLessEqual(len(EXAMPLE.read_text().splitlines()), 20)


@unittest.skipUnless(pathlib.Path(datacake.__path__[0] + ".libs").is_dir(), "built on the system's libraries")
class TheWheel(unittest.TestCase):
    def test_it_uses_only_the_c_library_of_the_system(self):
        (module,) = pathlib.Path(datacake.__path__[0]).glob("_native*.so")
        loaded = re.findall(r"(\S+) => (\S+)", subprocess.check_output(["ldd", module], text=True))
        outside = {name.split(".")[0] for name, path in loaded if "datacake.libs" not in path}
        self.assertLessEqual(outside, {"libc", "libm", "libdl", "libpthread", "librt"})

    def test_each_library_has_its_licence(self):
        files = importlib.metadata.files("datacake")
        notices = " ".join(file.name for file in files if file.name.startswith("LICENSE."))
        for file in files:
            if file.parent.name == "datacake.libs" and "datacake" not in file.name:
                self.assertIn(re.match(r"lib(?:lua5.1-)?([a-z]+)", file.name)[1].replace("crypto", "ssl"), notices)

    def test_a_missing_library_says_what_to_do(self):
        with tempfile.TemporaryDirectory() as directory:
            shutil.copytree(datacake.__path__[0], f"{directory}/datacake")
            last = python("-c", "import datacake", cwd=directory).stderr.splitlines()[-1]
        self.assertRegex(last, r"^ImportError: datacake cannot load .*libdatacake.*make wheel")
