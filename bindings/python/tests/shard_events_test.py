"""Watches of single shards, local scans and the map of shards."""
import unittest

import datacake
from datacake import Node

PATIENCE = 120


def catch_up(watch, shards):
    events = []
    with watch:
        while sum(event.kind == "caught_up" for event in events) < shards:
            events.append(watch.get(PATIENCE))
    return events


def keys_of(events):
    return sorted(event.change.key for event in events if event.kind == "change")


class ShardEventsTest(unittest.TestCase):
    def test_a_node_follows_its_own_shards(self):
        with Node(1, capacity_bytes=1 << 30) as first, Node(2, seeds=[first.address], capacity_bytes=1 << 30) as second:
            first.wait_ready(2, timeout=PATIENCE)
            first.create_keyspace("texts", shards=4, replicas=1)
            texts, keys = first.keyspace("texts"), sorted(f"key-{i}" for i in range(400))
            with texts.batch(may_split=True) as batch:
                for key in keys:
                    batch[key] = b"text"
            routes = texts.shard_map()
            self.assertEqual(sorted((route.local, route.live) for route in routes),
                             2 * [(False, (2,))] + 2 * [(True, (1,))])
            local = [key for key in keys if routes[texts.shard_of(key)].local]
            self.assertEqual([entry.key for entry in texts.scan_local()], local)
            with self.assertRaisesRegex(datacake.Error, "does not have the shard"):
                list(texts.scan_local(shards=range(4)))

            events = catch_up(texts.watch_shards(local=True, existing=True), 2)
            self.assertEqual((events[0].kind, keys_of(events)), ("gained", local))
            positions = {event.shard: event.position for event in events}.values()
            events = catch_up(second.keyspace("texts").watch_shards(since=positions), 4)
            self.assertEqual(keys_of(events), sorted(set(keys) - set(local)))
            events = catch_up(second.keyspace("texts").watch_shards(local=True, since=positions), 2)
            self.assertEqual([event.kind for event in events].count("lost"), 2)
            self.assertRaises(datacake.InvalidError, texts.watch_shards, since=[b"nonsense"])


if __name__ == "__main__":
    unittest.main()
