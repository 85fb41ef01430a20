"""The server and Python open each other's data directories and backups. Python uses the functions of C programs."""
import contextlib
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import unittest
import urllib.request

import datacake
from datacake import Node

PATIENCE = 120
DATACAKE = pathlib.Path(sys.executable).with_name("datacake")
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("DATACAKE_")}
SERVE = ["serve", "--node-id=7", "--cluster-id=shop", "--listen=127.0.0.1:0", "--http=127.0.0.1:0",
         "--redis=127.0.0.1:0"]


def run(*arguments, status=0):
    result = subprocess.run([DATACAKE, *arguments], capture_output=True, text=True, timeout=PATIENCE, env=ENVIRONMENT,
                            check=False)
    assert result.returncode == status, (arguments, result)
    return (result.stdout if status == 0 else result.stderr).strip()


@contextlib.contextmanager
def server(data, storage):
    """Yield the URL of the server."""
    command = [DATACAKE, *SERVE, f"--data-dir={data}", f"--storage={storage}", "--redis-db=0=consistent"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True,
                          env=ENVIRONMENT) as process:
        try:
            address = re.search(r"http://[\d.:]+", process.stdout.readline())[0]
            run("wait", f"--http={address}")
            yield address
        finally:
            process.terminate()


@contextlib.contextmanager
def python(data, storage):
    with Node(7, cluster="shop", data=data, storage=storage, redis="127.0.0.1:0", timeout=PATIENCE) as node:
        node.wait(timeout=PATIENCE)
        yield node


class Counter:
    count = 0

    def apply(self, command, entry):
        self.count += 1
        return b""

    def query(self, query):
        return self.save()

    def save(self):
        return b"%d" % self.count

    def load(self, snapshot):
        self.count = int(snapshot)


class Interchange(unittest.TestCase):
    def check_in_python(self, node):
        self.assertEqual((node.keyspace("docs")["k"], node.keyspace("orders")["k"], node.register("r", "k").get(),
                          node.database().get("k")), (b"document", b"order", b"register", b"key"))

    def check_on_server(self, url):
        client = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for path, value in (("kv/docs", b"document"), ("kv/orders", b"order"), ("registers/r", b"register"),
                            ("consistent/redis-0", b"key")):
            with client.open(f"{url}/{path}/k", timeout=PATIENCE) as response:
                self.assertEqual(response.read(), value)

    def test_all_kinds_of_data_go_from_python_to_the_server_and_back(self):
        for storage in "sqlite", "lmdb":
            with self.subTest(storage), tempfile.TemporaryDirectory() as name:
                root = pathlib.Path(name)
                with python(root / "first", storage) as node:
                    node.create_keyspace("orders", shards=2, replicas=1)
                    node.keyspace("docs")["k"], node.keyspace("orders")["k"] = b"document", b"order"
                    node.register("r", "k").put(b"register")
                    node.database().put("k", b"key")
                    node.backup(root / "by-python")
                with server(root / "first", storage) as url:
                    self.check_on_server(url)

                self.assertIn("1 sharded keyspace ", run("backup", "--verify", root / "by-python"))
                run("restore", root / "by-python", "--new-cluster", "--data-dir", root / "second")
                self.assertIn("database 0 was consistent",
                              run(*SERVE, f"--data-dir={root / 'second'}", f"--storage={storage}", status=2))
                with server(root / "second", storage) as url:
                    run("restore", "--shards", root / "by-python", f"--http={url}")
                    self.check_on_server(url)
                    run("backup", root / "by-server", f"--http={url}")
                with python(root / "second", storage) as node:
                    self.check_in_python(node)

                self.assertEqual(datacake.restore(root / "by-server", root / "third"),
                                 datacake.Backup(7, "shop", storage))
                with python(root / "third", storage) as node:
                    (root / "by-server" / "shards").rename(root / "shards")
                    self.assertRaisesRegex(datacake.StorageError, "missing", node.restore_shards, root / "by-server")
                    (root / "shards").rename(root / "by-server" / "shards")
                    self.assertRaisesRegex(datacake.NotFoundError, "another backup", node.restore_shards,
                                           root / "by-python")
                    node.restore_shards(root / "by-server")
                    self.check_in_python(node)

    def test_a_backup_fails_if_it_would_lack_the_redis_databases(self):
        with tempfile.TemporaryDirectory() as name:
            root = pathlib.Path(name)
            with python(root / "data", "sqlite") as node:
                node.database().put("k", b"key")
            with Node(7, cluster="shop", data=root / "data", timeout=PATIENCE) as node:
                node.wait(timeout=PATIENCE)
                self.assertRaisesRegex(datacake.UnavailableError, "Redis databases", node.backup, root / "backup")
            self.assertFalse((root / "backup").exists())

    def test_a_backup_without_a_group_is_partial(self):
        with tempfile.TemporaryDirectory() as name:
            root = pathlib.Path(name)
            with Node(7, data=root / "data", machines=[Counter], timeout=PATIENCE) as node:
                node.wait(timeout=PATIENCE)
                node.group("visits", Counter, replicas=1).submit(b"")
                node.backup(root / "complete")
            self.assertNotIn("partial", run("backup", "--verify", root / "complete"))
            with Node(7, data=root / "data", timeout=PATIENCE) as node:
                node.wait(timeout=PATIENCE)
                with self.assertLogs("datacake", "WARNING") as logs:
                    node.backup(root / "backup")
            self.assertRegex("".join(logs.output), 'is partial: .*: 1 in total, such as "visits"')
            self.assertIn("but partial", run("backup", "--verify", root / "backup"))


if __name__ == "__main__":
    unittest.main()
