#!/usr/bin/env python3
"""Today's Python package and today's server restore the backups of the released package.

    python_backup_test.py RELEASED_PYTHON TODAYS_PYTHON

Each argument is an interpreter in which that version of the package is installed."""
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

PATIENCE_S = 120


def contents(folder):
    return {path: path.is_file() and path.read_bytes() for path in pathlib.Path(folder).rglob("*")}


def run_node(step, storage, folder):
    """Runs in one of the two interpreters."""
    import datacake

    backup, data = f"{folder}/backup", f"{folder}/{step}"
    if step == "restore":
        before = contents(backup)
        assert datacake.restore(backup, data) == datacake.Backup(7, "shop", storage)
        assert contents(backup) == before
        damaged = shutil.copytree(backup, pathlib.Path(folder, "damaged"))
        # Version 0.4.0 stores the chunks in a database, and later versions store each chunk in a file.
        path = min(damaged.glob("shards/lane-*"), default=damaged / "shards/0000000000")
        with path.open("r+b") as chunks:
            chunks.seek(4 * 4096 + 16 if path.name.startswith("lane-") else path.stat().st_size // 2)
            chunks.write(b"\xf0\xff" * 4)
        with unittest.TestCase().assertRaisesRegex(datacake.StorageError, "checksum|chunk 0 .* is damaged"):
            datacake.restore(damaged, f"{folder}/none")
    with datacake.Node(7, cluster="shop", data=data, storage=storage, redis="127.0.0.1:0", timeout=PATIENCE_S) as node:
        node.wait(timeout=PATIENCE_S)
        if step == "create":
            node.create_keyspace("orders", shards=2, replicas=1)
            node.keyspace("docs")["k"], node.keyspace("orders")["k"] = b"document", b"order"
            node.register("r", "k").put(b"register")
            node.database().put("k", b"key")
            node.backup(backup)
        else:
            node.restore_shards(backup)
        assert (node.keyspace("docs")["k"], node.keyspace("orders")["k"]) == (b"document", b"order")
        assert (node.register("r", "k").get(), node.database().get("k")) == (b"register", b"key")


def main(released, today):
    for storage in ("sqlite", "lmdb"):
        with tempfile.TemporaryDirectory() as folder:
            node = ["-B", __file__, "--node"]
            for command in ([released, *node, "create", storage, folder], [today, *node, "restore", storage, folder],
                            [pathlib.Path(today).with_name("datacake"), "restore", f"{folder}/backup", "--new-cluster",
                             f"--data-dir={folder}/by-server"], [today, *node, "by-server", storage, folder]):
                subprocess.run(command, check=True, timeout=PATIENCE_S)
        print(f"ok      {storage}")


if __name__ == "__main__":
    run_node(*sys.argv[2:]) if sys.argv[1] == "--node" else main(*sys.argv[1:])
