"""Raft groups whose state machines are Python classes."""
import asyncio
import concurrent.futures
import errno
import json
import logging
import pathlib
import subprocess
import sys
import tempfile
import textwrap
import threading
import unittest

import datacake
from datacake import TEXT, Node, RejectedError, StateMachineError, aio
from waiting import until

PATIENCE = 60
EXAMPLE = pathlib.Path(__file__).parent.parent / "examples" / "work_queue.py"
faults = {}  # Each method of Journal raises its exception from this dictionary once.
entered, proceed = threading.Event(), threading.Event()
nodes, programs = [], {}


def inject(method):
    if fault := faults.pop(method, None):
        raise fault


class Journal:
    codec = json

    def __init__(self):
        inject("create")
        self.items = []

    def apply(self, command, entry):
        if command == "reject":
            raise RejectedError("not today")
        if command == "block":
            entered.set()
            proceed.wait(PATIENCE)
        self.items.append(command)
        if command == "fault":
            inject("apply")
        match command:
            case "raise":
                raise PermissionError("no entry")
            case "unencodable":
                return object()
            case "huge":
                return "x" * 2**22
            case "recurse":
                return nodes[0].group("other", Journal).submit(1)
            case "entry":
                return entry.index, entry.time
        return len(self.items)

    def query(self, query):
        inject("query")
        return self.items

    def save(self):
        inject("save")
        return json.dumps(self.items).encode()

    def load(self, snapshot):
        inject("load")
        self.items = json.loads(snapshot)


class Echo(datacake.StateMachine):
    kind = "echo"

    def apply(self, command, entry):
        return command

    def query(self, query):
        return query

    def save(self):
        return b""

    def load(self, snapshot):
        pass


def python(*arguments, **options):
    process = subprocess.Popen([sys.executable, "-B", *arguments], text=True, **options)
    watchdog = threading.Timer(2 * PATIENCE, process.kill)
    watchdog.start()
    unittest.enterModuleContext(process)
    unittest.addModuleCleanup(watchdog.cancel)
    unittest.addModuleCleanup(process.kill)
    return process


def setUpModule():
    for name, program in PROGRAMS.items():  # These programs wait for seconds, so they run beside the other tests.
        programs[name] = python("-X", "dev", "-W", "ignore::DeprecationWarning", "-c",
                                PRELUDE + textwrap.dedent(program), stderr=subprocess.PIPE)
    handler = logging.NullHandler()
    logging.getLogger("datacake").addHandler(handler)
    unittest.addModuleCleanup(logging.getLogger("datacake").removeHandler, handler)
    for id, machines in (1, [Journal, Echo]), (2, [Journal, Echo]), (3, []):
        nodes.append(Node(id, seeds=[node.address for node in nodes], timeout=PATIENCE, machines=machines))
        unittest.addModuleCleanup(nodes[-1].close)
    for node in nodes:
        node.wait_ready(1, 2, 3)


class Seats(Journal):
    """Version 1 sells any number of seats, and version 2 sells at most five."""
    kind = "seats"

    def apply(self, command, entry):
        if entry.version >= 2 and len(self.items) >= 5:
            raise RejectedError("sold out")
        return super().apply(command, entry)


class Versions(unittest.TestCase):
    def setUp(self):
        self.data = self.enterContext(tempfile.TemporaryDirectory())
        self.node = None

    def deploy(self, **versions):
        if self.node:
            self.node.close()
        machine = type("Seats", (Seats,), versions)
        self.node = self.enterContext(Node(1, data=self.data, timeout=PATIENCE, machines=[machine]))
        return self.node.group("seats", machine, replicas=1)

    def test_new_code_does_not_rewrite_history(self):
        seats = self.deploy()
        self.assertEqual([seats.submit(n) for n in range(6)][-1], 6)
        seats = self.deploy(machine_version=2)
        self.assertIn("oldest_version 1", until(lambda: seats.state().error))
        with self.assertRaisesRegex(datacake.UnavailableError, "node 1 has taken no snapshot"):
            seats.snapshot()
        seats = self.deploy(machine_version=2, oldest_version=1)
        self.assertEqual(len(seats.query(None)), 6)
        self.assertRaises(RejectedError, seats.submit, 6)
        seats.snapshot()
        seats = self.deploy(machine_version=2)
        self.assertEqual((len(seats.query(None)), seats.state().version), (6, 2))
        seats = self.deploy()
        self.assertIn("with version 2", until(lambda: seats.state().error))

    def test_bad_input(self):
        for versions in {"machine_version": -1}, {"machine_version": 2, "oldest_version": 3}, {"oldest_version": "1"}:
            self.assertRaises(datacake.InvalidError, self.deploy, **versions)
        self.assertRaises(datacake.NotFoundError, nodes[2].group("missing").snapshot)


class Cluster(unittest.TestCase):
    def group(self, node=0, machine=Journal):
        return nodes[node].group(self.id(), machine, replicas=2)

    def test_every_node_submits_and_queries(self):
        groups = [self.group(node) for node in range(3)]
        self.assertEqual([group.submit({"n": n}) for n, group in enumerate(groups)], [1, 2, 3])
        self.assertEqual(nodes[2].group(self.id(), codec=json).query(None), [{"n": 0}, {"n": 1}, {"n": 2}])
        (first, earlier), (second, later) = groups[0].submit("entry"), groups[1].submit("entry")
        self.assertEqual((first, second), (4, 5))
        self.assertTrue(1e9 < earlier <= later < 1e10)
        state = until(groups[0].state)
        self.assertEqual((state.voters, state.learners, state.error, groups[2].state()), ((1, 2), (), None, None))

    def test_results_that_look_like_exceptions_are_unchanged(self):
        group = self.group(machine=Echo)
        for data in b"", b"\xffdatacake\xffR", b"\xffdatacake\xffV", bytes(2**22):
            self.assertEqual((group.submit(data), group.query(data)), (data, data))
        self.assertEqual(nodes[2].group(self.id(), "echo", TEXT).submit("é"), "é")

    def test_bad_commands_do_not_stop_the_group(self):
        group = self.group(2)
        self.assertRaisesRegex(RejectedError, "^not today$", group.submit, "reject")
        failures = {"raise": "PermissionError: no entry", "unencodable": "apply has completed.*TypeError",
                    "huge": "the limit is 4194304", "recurse": "must not send requests"}
        for command, message in failures.items():
            with self.assertLogs("datacake", "ERROR"), self.assertRaisesRegex(StateMachineError, message):
                group.submit(command)
        with self.assertRaisesRegex(StateMachineError, "cannot be decoded"):
            nodes[0].group(self.id()).submit(b"not JSON")
        faults["query"] = SystemExit()
        self.assertRaisesRegex(StateMachineError, "query has raised an exception: SystemExit", group.query, None)
        self.assertEqual(group.query(None), list(failures))
        self.assertEqual([until(self.group(node).state).error for node in (0, 1)], [None, None])

    def test_an_exception_on_only_one_replica_is_reported(self):
        groups = [self.group(0), self.group(1)]
        faults["apply"] = KeyError("only here")
        for command in "fault", "next":
            try:
                groups[0].submit(command)
            except StateMachineError:
                self.assertEqual(command, "fault")
        until(lambda: any("results differ" in (until(group.state).error or "") for group in groups))
        groups[0].delete()

    def test_a_blocked_group_does_not_delay_other_groups(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            blocked = pool.submit(self.group().submit, "block")
            self.assertTrue(entered.wait(PATIENCE))
            self.assertEqual(nodes[0].group("unblocked", Echo, replicas=2).submit(b"a"), b"a")
            self.assertFalse(blocked.done())
            proceed.set()
            self.assertEqual(blocked.result(), 1)

    def test_close_and_delete(self):
        with self.group() as group, self.group() as other:
            group.submit("a")
            group.close()
            self.assertRaisesRegex(datacake.ClosedError, "handle", group.submit, "b")
            self.assertRaisesRegex(datacake.ConflictError, "different kind", self.group, 0, Echo)
            other.delete()
            self.assertEqual(other.query(None), [])
        self.assertTrue(other.closed)
        self.assertRaisesRegex(datacake.NotFoundError, "'absent'.*does not exist", nodes[0].group("absent").query, b"")

    def test_bad_arguments(self):
        async def coroutine(self, query):
            pass

        for members in ({"load": None}, {"query": coroutine}, {"apply": lambda self, command: 0}, {"codec": 5},
                        {"__init__": lambda self, size: None}, {"kind": 5}):
            self.assertRaises(TypeError, Node, 9, machines=[type("Bad", (Echo,), members)])
        for machines in Echo, [Echo()]:
            self.assertRaises(TypeError, Node, 9, machines=machines)
        for call in (lambda: Node(9, machines=[Echo, Echo]), lambda: Node(9, snapshot_after_bytes=0),
                     lambda: aio.Node(9).group("g"), lambda: nodes[0].group(""), lambda: nodes[0].group("g" * 128),
                     lambda: nodes[0].group("g", replicas=8), lambda: nodes[0].group("g", min_replicas=4),
                     lambda: nodes[0].group("g").submit(bytes(2**22 + 1))):
            self.assertRaises(datacake.InvalidError, call)
        self.assertRaises(datacake.ClosedError, aio.Node(9, machines=[]).group, "g")


class SingleNode(unittest.TestCase):
    def start(self, **options):
        node = self.enterContext(Node(1, timeout=PATIENCE, machines=[Journal], snapshot_after_bytes=1000, **options))
        node.wait_ready()
        return node, node.group("journal", Journal, replicas=1)

    def test_snapshots_and_restarts_beside_redis(self):
        options = {"data": self.enterContext(tempfile.TemporaryDirectory()), "redis": "127.0.0.1:0"}
        node, group = self.start(**options)
        node.database().put("key", b"value")
        self.assertEqual(group.query(None), [])
        before = group.state().commit_index
        group.submit("x" * 2000)
        until(lambda: group.state().snapshot_index > before)
        group.submit("after the snapshot")
        self.assertEqual(node.database().get("key"), b"value")
        node.close()

        faults["load"] = ValueError("unknown format")
        with self.assertLogs("datacake", "ERROR") as logs:
            node, group = self.start(**options)
            until(lambda: "state machine" in (group.state().error or ""))
        self.assertIn("ValueError: unknown format", "".join(logs.output))
        node.close()

        self.assertEqual(self.start(**options)[1].query(None), ["x" * 2000, "after the snapshot"])

    def test_a_local_failure_rebuilds_the_state(self):
        group = self.start()[1]
        faults["apply"] = OSError(errno.EMFILE, "Too many open files")
        self.assertEqual((group.submit("fault"), group.query(None)), (1, ["fault"]))

    def test_failures_of_save_and_of_the_constructor_are_reported(self):
        node, group = self.start()
        with self.assertLogs("datacake", "ERROR") as logs:
            faults["save"] = ValueError("cannot save")
            self.assertEqual(group.submit("x" * 2000), 1)
            until(lambda: "ValueError: cannot save" in "".join(logs.output))
            self.assertEqual(group.submit("more"), 2)
        group.delete()
        faults["create"] = ValueError("cannot create")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            request = pool.submit(group.query, None)
            until(lambda: (state := group.state()) and "state machine" in (state.error or ""))
            group.delete()
            node.close()
            request.exception()

    def test_asyncio_keeps_the_order_of_commands(self):
        async def main():
            async with aio.Node(1, timeout=PATIENCE, machines=[Journal]) as node:
                await node.wait_ready()
                async with node.group("journal", Journal, replicas=1) as group:
                    self.assertEqual(await asyncio.gather(*map(group.submit, range(200))), list(range(1, 201)))
                    canceled = asyncio.create_task(group.submit(200))
                    await asyncio.sleep(0)
                    canceled.cancel()
                    self.assertEqual((await group.submit(201), await group.query(None)), (202, list(range(202))))
                    self.assertEqual((await group.state()).leader, 1)
                    await group.delete()

        before = set(threading.enumerate())
        asyncio.run(main())
        until(lambda: not [thread for thread in set(threading.enumerate()) - before if "machine" in thread.name])


PRELUDE = """
import logging, os, sys, threading, datacake
logging.getLogger("datacake").addHandler(logging.NullHandler())
entered = threading.Event()
class Machine:
    def apply(self, command, entry):
        if command == b"hang":
            entered.set()
            threading.Event().wait()
        if command == b"close":
            node.close()
            entered.set()
        if command == b"fork" and (child := os.fork()):
            assert os.waitpid(child, 0)[1] == 0
        return command
    query = save = load = lambda self, *arguments: b""
node = datacake.Node(1, timeout=60, machines=[Machine])
node.wait_ready()
group = node.group("group", Machine, replicas=1)
def fails(command):
    try:
        group.submit(command)
    except (datacake.ClosedError, datacake.UncertainError):
        return True
"""
PROGRAMS = {
    "close during a callback": """
        threading.Thread(target=lambda: entered.wait() and node.close()).start()
        assert fails(b"hang") and group.closed
    """,
    "close inside a callback": 'assert fails(b"close") and entered.wait()',
    "exit during a callback": """
        threading.Thread(target=fails, args=[b"hang"], daemon=True).start()
        entered.wait()
    """,
    "fork": """
        assert group.submit(b"fork") == b"fork"
        if (child := os.fork()) == 0:
            assert group.closed and fails(b"child")
            group.close()
            sys.exit()
        assert os.waitpid(child, 0)[1] == 0 and group.submit(b"parent") == b"parent"
    """,
}


class Termination(unittest.TestCase):
    def test_close_exit_and_fork(self):
        for name, process in programs.items():
            self.assertEqual((process.stderr.read(), process.wait()), ("", 0), name)


class Example(unittest.TestCase):
    def test_the_work_queue_survives_the_death_of_its_leader(self):
        self.assertLessEqual(len(EXAMPLE.read_text().splitlines()), 60)
        directory, workers, seeds = self.enterContext(tempfile.TemporaryDirectory()), {}, []
        for id in 1, 2, 3:
            workers[id] = python(EXAMPLE, str(id), "127.0.0.1:0", *seeds, cwd=directory, stdin=subprocess.PIPE,
                                 stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
            self.addCleanup(workers[id].wait)
            self.addCleanup(workers[id].kill)
            seeds.append(workers[id].stdout.readline().strip())

        def send(id, *lines):
            print(*lines, sep="\n", file=workers[id].stdin, flush=True)

        def receive(id, count):
            return [json.loads(workers[id].stdout.readline()) for _ in range(count)]

        def ask(id, line):
            send(id, line)
            return receive(id, 1)[0]

        until(lambda: "waiting" in ask(1, "list"))
        jobs = [f"job-{n:02}" for n in range(60)]
        self.assertEqual([ask(1, f"put {job}") for job in jobs], jobs)
        leader = until(lambda: ask(1, "leader"))
        first, second = set(workers) - {leader}
        taken = {ask(leader, "take"): leader}
        for id in first, second:
            send(id, *["take"] * 20)
        taken[receive(first, 1)[0]] = first
        workers[leader].kill()  # Both survivors still have commands to submit.
        workers[leader].wait()
        for id, count in (first, 19), (second, 20):
            taken |= dict.fromkeys(receive(id, count), id)
        self.assertEqual(sorted(taken), jobs[:41])
        self.assertEqual(ask(second, "list"), {"waiting": jobs[41:], "taken": taken})
        self.assertEqual((ask(first, "take"), ask(first, "done job-41")), ("job-41", "job-41"))
        self.assertEqual(ask(first, "done job-41"), {"RejectedError": "invalid command: ['done', 'job-41']"})
