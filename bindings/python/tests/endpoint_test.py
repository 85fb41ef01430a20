"""The command `datacake` operates Python nodes through their endpoints."""
import asyncio
import os
import pathlib
import subprocess
import sys
import tempfile
import unittest
import urllib.request

import datacake
from datacake import Node
from waiting import PATIENCE, until

DATACAKE = pathlib.Path(sys.executable).with_name("datacake")
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("DATACAKE_")}
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def command(*words):
    return subprocess.run([DATACAKE, *words], capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT,
                          check=False)


def run(node, *words):
    result = command(*words, f"--http={node.http_address}")
    assert result.returncode == 0, result
    return result.stdout


class Endpoint(unittest.TestCase):
    def setUp(self):
        self.dir = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def start(self, id, name, seeds=()):
        return self.enterContext(Node(id, seeds=seeds, data=self.dir / name, http="127.0.0.1:0", redis="127.0.0.1:0",
                                      cluster=self.dir.name, timeout=PATIENCE))

    def test_doctor_backup_forget_and_recover(self):
        first = self.start(1, "1")
        run(first, "wait")
        second, third = (self.start(id, str(id), [first.address]) for id in (2, 3))
        for node in first, second, third:
            node.wait_ready(1, 2, 3, timeout=PATIENCE)
        first.database().put("key", b"string")
        for node in first, second, third:
            until(lambda node=node: command("wait", "--safe-to-stop", f"--http={node.http_address}").returncode == 0)
        self.assertIn("Checked 3 of 3 nodes.", command("doctor", f"--http={second.http_address}").stdout)
        with OPENER.open(f"http://{first.http_address}/metrics", timeout=PATIENCE) as metrics:
            self.assertRegex(metrics.read().decode(), r"\ndatacake_redis_commands_total \d")
        self.assertEqual(run(second, "get", "redis-0", "key").strip(), "string")
        run(first, "put", "docs", "key", "document", "--consistency=all")
        run(third, "backup", self.dir / "backup")

        run(first, "forget", "3", "--drain", "--confirm")
        third.close()
        second.close()
        until(lambda: command("recover", "--confirm", f"--http={first.http_address}").returncode == 0)
        run(first, "wait")
        first.register("jobs", "key").put(b"after the recovery")
        first.close()

        datacake.restore(self.dir / "backup", self.dir / "restored")
        self.assertTrue((self.dir / "restored/consistent").exists())
        restored = self.start(3, "restored")
        run(restored, "wait")
        self.assertEqual((restored.keyspace("docs")["key"], restored.database().get("key")), (b"document", b"string"))

    def test_asyncio_with_a_token(self):
        async def main():
            node = datacake.aio.Node(1, http="127.0.0.1:0", http_token_file=token)
            self.assertIsNone(node.http_address)
            async with node:
                await asyncio.to_thread(run, node, "status", f"--http-token={token}")
                result = await asyncio.to_thread(command, "status", f"--http={node.http_address}")
                self.assertIn("token", result.stderr)
        (token := self.dir / "token").write_text("secret\n")
        asyncio.run(main())

    def test_bad_settings_are_refused(self):
        for settings, message in [({"http": "0.0.0.0:0"}, "outside the loopback"),
                                  ({"http": "nonsense"}, "not a valid HTTP address"),
                                  ({"http": "127.0.0.1:0", "http_token_file": self.dir / "missing"}, "token file"),
                                  ({"http_token_file": self.dir}, "requires an endpoint")]:
            with self.subTest(settings), self.assertRaisesRegex(datacake.InvalidError, message):
                Node(1, **settings)
        with self.assertRaisesRegex(TypeError, "http must be a str"):
            Node(1, http=8001)
        with self.assertRaisesRegex(datacake.InvalidError, "http must be an address"):
            Node(1, http="")
        with Node(1) as node:
            self.assertIsNone(node.http_address)
