"""The consistent Redis databases."""
import asyncio
import concurrent.futures
import contextlib
import json
import socket
import tempfile
import unittest

import datacake
from datacake import TEXT, Node, Transaction, aio
from waiting import until

PATIENCE = 60
REDIS = "127.0.0.1:0"
nodes: list[Node] = []


def setUpModule() -> None:
    for id in 1, 2, 3:
        nodes.append(Node(id, seeds=[node.address for node in nodes], timeout=PATIENCE, redis=REDIS))
        unittest.addModuleCleanup(nodes[-1].close)
    for node in nodes:
        node.wait_ready(1, 2, 3)


def ask_redis(node: Node, command: str) -> bytes:
    """Returns the first line of the reply."""
    host, port = str(node.redis_address).split(":")
    with socket.create_connection((host, int(port)), PATIENCE) as connection, connection.makefile("rb") as replies:
        connection.sendall(command.encode() + b"\r\n")
        return replies.readline().strip()


class Databases(unittest.TestCase):
    def test_the_port_can_be_a_unix_socket(self) -> None:
        with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as connection:
            address = f"unix://{directory}/redis.sock"
            with Node(9, timeout=PATIENCE, redis=address) as node:
                self.assertEqual(node.redis_address, address)
                connection.connect(f"{directory}/redis.sock")
                connection.sendall(b"ECHO x\r\n")
                self.assertEqual(connection.recv(7), b"$1\r\nx\r\n")
                self.assertRaises(datacake.Error, Node, 10, redis=address)

    def test_keys_are_those_of_redis_clients(self) -> None:
        db = nodes[0].database(0, TEXT)
        version = db.put("n", "41", ttl=1000, if_version=0)
        self.assertEqual((ask_redis(nodes[1], "INCR n"), ask_redis(nodes[2], "SADD s a")), (b":42", b":1"))
        entry = db.entry("n")
        assert entry is not None and entry.expires is not None
        self.assertEqual((entry.value, db.get("missing", "default")), ("42", "default"))
        self.assertEqual((list(db.keys()), list(db.scan())), (["n", "s"], [entry]))
        self.assertRaises(datacake.InvalidError, db.get, "s")
        self.assertRaises(datacake.ConflictError, db.delete, "n", if_version=version)
        self.assertEqual((db.delete("n", if_version=entry.version), db.delete("n")), (True, False))

    def test_concurrent_transactions_lose_no_update(self) -> None:
        def transfer(node: Node) -> None:
            db, done = node.database(1, json), 0
            while done < 10:
                source, target = db.commit(Transaction[int]().get("from").get("to"))
                assert source is not None and target is not None and source.value + target.value == 100
                with contextlib.suppress(datacake.ConflictError):
                    db.commit(Transaction[int]().if_version("from", source.version).if_value("to", target.value)
                              .put("from", source.value - 1).put("to", target.value + 1))
                    done += 1

        nodes[0].database(1, json).commit(Transaction[int]().put("from", 100).put("to", 0))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(transfer, nodes))
        self.assertEqual([entry.value for entry in nodes[2].database(1, json).scan()], [70, 30])

    def test_a_scan_continues_across_pages(self) -> None:
        db, transaction = nodes[1].database(2), Transaction[bytes]()
        keys = ["", *(f"k{number:04}" for number in range(2100)), "\udcff"]
        for key in keys:
            transaction.put(key, b"")
        db.commit(transaction)
        self.assertEqual(list(db.keys()), keys)
        self.assertEqual(list(db.keys(after="")), keys[1:])
        self.assertEqual([entry.key for entry in db.scan("k1", after="k1997")], ["k1998", "k1999"])

    def test_commands_reach_all_types(self) -> None:
        db, other = nodes[0].database(7), nodes[1].database(7)
        self.assertEqual(db.execute("HSET", "cart", "mug", 2, b"\r\n", 0.5), 2)
        self.assertEqual(other.execute("HMGET", "cart", "mug", "none", b"\r\n"), [b"2", None, b"0.5"])
        self.assertEqual(db.execute("SET", "text", b"a\r\nb"), "OK")
        self.assertEqual(db.execute("GET", "text"), b"a\r\nb")
        self.assertRaisesRegex(datacake.InvalidError, "WRONGTYPE", db.execute, "LPUSH", "cart", 1)
        self.assertRaisesRegex(datacake.InvalidError, "connection of its own", db.execute, "SUBSCRIBE", "news")
        self.assertRaises(TypeError, db.execute, "SET", "text", None)
        nested, error = db.execute("EVAL", "return {{1}, redis.error_reply('ERR inside')}", 0)
        self.assertEqual((nested, type(error)), ([1], datacake.InvalidError))

    def test_a_database_can_be_sharded(self) -> None:
        self.assertRaises(datacake.InvalidError, Node, 9, redis=REDIS, sharded=[16])
        self.assertRaises(datacake.InvalidError, Node, 9, sharded=[0])
        with Node(9, timeout=PATIENCE, redis=REDIS, sharded=[0]) as node:
            until(lambda: node.database_shards().databases == (0,))
            node.database(0).put("key", b"value")
            self.assertEqual(ask_redis(node, "STRLEN key"), b":5")
            until(lambda: sum(shard.keys for shard in node.database_shards().shards.values()) == 1)
            self.assertEqual(node.database_shards().shards[0].leader, 9)

    def test_a_shard_check_counts_the_commands_across_shards(self) -> None:
        self.assertEqual(nodes[0].database_shards(), datacake.DatabaseShards((), {}, 0, 0))
        self.assertRaises(datacake.NotFoundError, nodes[0].shard_check)
        self.assertRaises(datacake.InvalidError, nodes[0].start_shard_check, 0, 86401)
        nodes[0].start_shard_check(0, 3600)
        for command in "GET a", "SUNION set:a set:b", "SUNION c d", "SINTER a b":
            ask_redis(nodes[0], command)
        check = nodes[0].shard_check()
        self.assertEqual((check.database, check.running, check.commands), (0, True, 4))
        self.assertEqual(check.cross_shard_commands, 3)
        self.assertEqual([(row.command, row.example, row.hash_tag, row.count) for row in check.costs],
                         [("sunion", "SUNION set:a set:b", "{set}", 2), ("sinter", "SINTER a b", None, 1)])
        self.assertEqual(check.rejections, [])

    def test_invalid_arguments(self) -> None:
        self.assertRaises(datacake.InvalidError, nodes[0].database, 16)
        self.assertRaises(datacake.InvalidError, nodes[0].database().put, "key", b"", if_version=-1)
        self.assertRaises(datacake.InvalidError, Node, 9, redis="not an address")
        with Node(9) as plain:
            self.assertRaises(datacake.InvalidError, plain.database)

    def test_a_restart_keeps_values_and_versions(self) -> None:
        async def write_and_restart(data: str) -> None:
            async with aio.Node(1, data=data, timeout=PATIENCE, redis=REDIS) as node:
                await node.wait_ready()
                db = node.database()
                version = await db.put("key", b"value")
            with self.assertRaises(datacake.ClosedError):
                await db.get("key")
            async with aio.Node(1, data=data, timeout=PATIENCE, redis=REDIS) as node:
                self.assertEqual(await node.database().entry("key"), datacake.Entry("key", b"value", version, None))

        with tempfile.TemporaryDirectory() as data:
            asyncio.run(write_and_restart(data))


if __name__ == "__main__":
    unittest.main()
