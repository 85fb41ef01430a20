"""Sharded keyspaces."""
import contextlib
import pathlib
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor

import datacake
from datacake import Node

PATIENCE = 120


class ShardsTest(unittest.TestCase):
    def test_a_sharded_keyspace(self):
        with contextlib.ExitStack() as stack:
            first = stack.enter_context(Node(1, capacity_bytes=1 << 30))
            second, third = (stack.enter_context(Node(id, seeds=[first.address], capacity_bytes=1 << 30))
                             for id in (2, 3))
            first.wait_ready(2, 3, timeout=PATIENCE)
            self.assertEqual(first.shards(), datacake.Shards(False, {}, {}))
            with self.assertRaisesRegex(datacake.NotEnoughNodesError, "only 3 nodes"):
                first.create_keyspace("orders", replicas=4)
            with self.assertRaisesRegex(datacake.InvalidError, "shards must be from 1 to 1024"):
                first.create_keyspace("orders", shards=0)
            first.create_keyspace("orders", shards=3, replicas=1)

            orders = second.keyspace("orders")
            with self.assertRaisesRegex(datacake.InvalidError, "one hash slot"):
                orders.update(a=b"1", b=b"2")
            with orders.batch(may_split=True) as batch:
                batch["a"], batch["b"] = b"1", b"2"
            status = third.shards()
            self.assertEqual(status.keyspaces["orders"].documents, 2)
            self.assertEqual([(node.shards, node.capacity_bytes) for node in status.nodes.values()], [(1, 1 << 30)] * 3)

            shard = status.keyspaces["orders"].shards[2]
            self.assertEqual((shard.slots, shard.state, shard.documents), (range(10923, 16384), "healthy", 1))
            nodes = [first, second, third]
            nodes.pop(shard.replicas[0] - 1).close()
            orders = nodes[0].keyspace("orders")
            for read in lambda: orders.get("a"), lambda: orders.map("a").get("field"), lambda: list(orders):
                self.assertRaisesRegex(datacake.Error, "shard 2 of keyspace orders", read)
            self.assertEqual(orders["b"], b"2")

    def test_every_start_may_create_the_keyspace(self):
        with contextlib.ExitStack() as stack, ThreadPoolExecutor() as pool:
            nodes, creations = [], []
            for id in 1, 2, 3:
                nodes.append(node := stack.enter_context(Node(id, seeds=[first.address for first in nodes[:1]])))
                creations.append(pool.submit(node.create_keyspace, "orders", shards=2, if_missing=True, timeout=PATIENCE))
            self.assertEqual([creation.result() for creation in creations], [None] * 3)
            node.alter_keyspace("orders", replicas=2, confirm=True)
            self.assertRaises(datacake.ConflictError, node.create_keyspace, "orders", shards=2)
            node.create_keyspace("orders", shards=2, if_missing=True)
            self.assertEqual(node.shards().keyspaces["orders"].replicas, 2)

    def test_a_keyspace_is_copied_changed_and_deleted(self):
        with Node(1, data_center="east") as first, Node(2, seeds=[first.address], data_center="west") as second:
            first.wait_ready(2, timeout=PATIENCE)
            first.keyspace("old")["key"] = b"value"
            first.copy_keyspace("old", "orders", shards=2, replicas=1, until_idle=0.1)
            self.assertEqual(second.keyspace("orders")["key"], b"value")
            with self.assertRaisesRegex(datacake.ConflictError, "already has documents"):
                first.copy_keyspace("old", "orders")
            with self.assertRaisesRegex(datacake.NotEnoughNodesError, "data center west, which has 1 node"):
                first.alter_keyspace("orders", replicas={"west": 2})
            first.alter_keyspace("orders", replicas={"east": 1, "west": 1}, confirm=True)
            self.assertEqual(first.shards().keyspaces["orders"].data_centers, {"east": 1, "west": 1})
            second.delete_keyspace("orders")
            self.assertEqual(first.shards().keyspaces, {})
            self.assertNotIn("key", first.keyspace("orders"))
            self.assertRaises(datacake.NotFoundError, first.delete_keyspace, "orders")

    def test_a_backup_has_the_shards(self):
        for storage in "sqlite", "lmdb":
            with self.subTest(storage), tempfile.TemporaryDirectory() as name:
                root = pathlib.Path(name)
                with Node(1, data=root / "original", storage=storage) as node:
                    node.wait(timeout=PATIENCE)
                    node.create_keyspace("orders", shards=2, replicas=1)
                    node.keyspace("orders")["a"] = b"1"
                    node.backup(root / "backup")
                datacake.restore(root / "backup", root / "restored")
                with Node(1, data=root / "restored", storage=storage) as node:
                    node.wait(timeout=PATIENCE)
                    self.assertEqual(node.shards().keyspaces["orders"].shards[0].state, "loading")
                    self.assertIn("shard_loading", [finding.code for finding in node.health().findings])
                    for _ in range(2):  # The first call leaves the backup intact.
                        node.restore_shards(root / "backup")
                        for lock in root.glob("backup/shards/*.mdb-lock"):  # Its bytes depend on the last thread.
                            lock.write_bytes(b"")
                    self.assertEqual(dict(node.keyspace("orders")), {"a": b"1"})


if __name__ == "__main__":
    unittest.main()
