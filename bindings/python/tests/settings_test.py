"""The cluster settings, in clusters of programs and beside a server."""
import contextlib
import json
import pathlib
import tempfile
import unittest

import datacake
from datacake import Node, Setting
from interchange_test import PATIENCE, run, server
from waiting import until

LARGE = b"x" * (1 << 20 | 1)


def open_node(id, seed=None, **options):
    return Node(id, seeds=[] if seed is None else [seed], timeout=PATIENCE, **options)


def is_paused(url):
    return json.loads(run("shards", "--json", f"--http={url}"))["paused"]


def read_limit(node, name):
    return int(node.database().execute("CONFIG", "GET", name)[1])


class Settings(unittest.TestCase):
    def assert_limited(self, node):
        self.assertRaises(datacake.TooBigError, node.keyspace("files", level=datacake.Level.NONE).put, "large", LARGE)

    def test_programs_share_and_keep_a_setting(self):
        with tempfile.TemporaryDirectory() as name:
            root = pathlib.Path(name)
            with open_node(1, data=root / "1", replace_after=90) as first, \
                    open_node(2, first.address, data=root / "2") as second:
                for node in first, second:
                    node.wait_ready(1, 2, timeout=PATIENCE)
                    node.wait(timeout=PATIENCE)
                self.assertEqual(first.settings()["replace-after"], Setting("90", stored=False))
                first.set_setting("replace-after", 600)
                second.set_setting("max-value-mib", "1M")
                self.assert_limited(first)
                self.assertEqual(second.settings()["replace-after"], Setting("600", stored=True))
                second.unset_setting("replace-after")
                self.assertEqual(first.settings()["replace-after"], Setting("90", stored=False))
            with open_node(2, data=root / "2") as alone:  # The node has no majority, and reads its own copy.
                self.assertEqual(alone.settings()["max-value-mib"], Setting("1M", stored=True))
                self.assert_limited(alone)
            (root / "2" / "settings").write_text("{")
            with self.assertRaisesRegex(datacake.StorageError, "move the file away"):
                open_node(2, data=root / "2").start()

    def test_bad_input_changes_nothing(self):
        with open_node(1) as node:
            node.wait(timeout=PATIENCE)
            before = node.settings()
            self.assertRaisesRegex(datacake.InvalidError, "from 1 to 512", node.set_setting, "max-value-mib", 0)
            self.assertRaisesRegex(datacake.InvalidError, "auto or manual", node.set_setting, "acceptors", "'")
            for name in "backup-keep", "maxmemory", "node-id", "":
                self.assertRaisesRegex(datacake.NotFoundError, "no server is up", node.set_setting, name, 1)
            self.assertRaises(TypeError, node.set_setting, "max-value-mib", None)
            self.assertRaises(ValueError, node.set_setting, "max-value-mib", "1\0")
            node.unset_setting("acceptors")
            self.assertEqual(node.settings(), before)
        self.assertRaises(datacake.ClosedError, node.settings)
        self.assertRaises(datacake.ClosedError, node.set_setting, "acceptors", "auto")

    def test_a_program_limits_its_consistent_databases(self):
        with open_node(1, redis="127.0.0.1:0") as node:
            node.wait(timeout=PATIENCE)
            node.set_setting("maxmemory", "1mb")
            self.assertEqual(node.settings()["maxmemory"], Setting("1048576", stored=True))
            self.assertRaisesRegex(datacake.InvalidError, "memory value", node.set_setting, "maxmemory", "much")
            self.assertRaises(datacake.NotFoundError, node.set_setting, "slowlog-max-len", 1)
            node.unset_setting("maxmemory")
            self.assertEqual(node.settings()["maxmemory"], Setting("0", stored=False))

    def test_a_program_lists_the_script_timeout_of_its_port(self):
        name = "redis-script-timeout-ms"
        with open_node(1) as node:
            self.assertNotIn(name, node.settings())
        with open_node(1, redis="127.0.0.1:0") as node:
            node.wait(timeout=PATIENCE)
            self.assertEqual(node.settings()[name], Setting("5000", stored=False))
            node.set_setting(name, 700)
            self.assertEqual(node.settings()[name], Setting("700", stored=True))
            node.unset_setting(name)
            self.assertEqual(node.settings()[name], Setting("5000", stored=False))

    def test_a_program_and_a_server_follow_each_other(self):
        with contextlib.ExitStack() as stack:
            url = stack.enter_context(server(stack.enter_context(tempfile.TemporaryDirectory()), "sqlite"))
            members = json.loads(run("members", "--json", f"--http={url}"))["members"]
            node = stack.enter_context(open_node(8, members[0]["address"], cluster="shop"))
            node.wait_ready(7, 8, timeout=PATIENCE)
            run("wait", f"--http={url}")
            until(lambda: node.published("datacake.config"))
            node.set_setting("backup-keep", 30)
            self.assertEqual(run("config", "get", "backup-keep", f"--http={url}"), "30")
            self.assertRaisesRegex(datacake.InvalidError, "node 7 refuses", node.set_setting, "backup-keep", 0)
            self.assertRaisesRegex(datacake.NotFoundError, "has no setting", node.unset_setting, "colour")
            self.assertRaises(datacake.TooBigError, node.set_setting, "redis-strong", "p" * 2000)
            run("config", "set", "max-value-mib", "1", f"--http={url}")
            self.assert_limited(node)
            node.pause_moves(timeout=PATIENCE)
            self.assertTrue(is_paused(url))
            node.resume_moves(timeout=PATIENCE)
            until(lambda: not is_paused(url))
            node.set_setting("db.1", "cache")
            stored = {name: setting.value for name, setting in node.settings().items() if setting.stored}
            self.assertEqual(stored, {"backup-keep": "30", "max-value-mib": "1", "db.1": "cache"})

    def test_the_port_of_a_program_keeps_its_modes_and_follows_the_limits(self):
        with contextlib.ExitStack() as stack:
            root = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
            url = stack.enter_context(server(root / "server", "sqlite"))
            seed = json.loads(run("members", "--json", f"--http={url}"))["members"][0]["address"]
            run("config", "set", "max-value-mib", "100", f"--http={url}")
            options = {"cluster": "shop", "data": root / "program", "redis": "127.0.0.1:0"}
            with open_node(8, seed, **options) as learner:
                learner.wait(timeout=PATIENCE)
                until(lambda: read_limit(learner, "proto-max-bulk-len") == 100 << 20)
            node = stack.enter_context(open_node(8, seed, **options))
            node.wait(timeout=PATIENCE)
            self.assertEqual(read_limit(node, "proto-max-bulk-len"), 100 << 20)
            run("wait", f"--http={url}")
            until(lambda: node.published("datacake.config"))
            node.publish("http", b"127.0.0.1:1")  # The name does not make the program a server.
            until(lambda: "127.0.0.1:1" in run("members", "--json", f"--http={url}"))
            node.set_setting("redis-script-timeout-ms", 700)
            self.assertEqual(read_limit(node, "lua-time-limit"), 700)
            node.unset_setting("redis-script-timeout-ms")
            self.assertEqual(read_limit(node, "lua-time-limit"), 5000)
            for name, value in ("db.1", "cache"), ("db.0", "consistent,sharded"):
                self.assertRaisesRegex(datacake.ConflictError, "node 8 is a program", node.set_setting, name, value)
