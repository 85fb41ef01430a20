"""Members, metadata, selectors and the cluster clock."""
import asyncio
import json
import time
import unittest
from unittest import mock

import datacake
from datacake import TEXT, Level, Node, aio

PATIENCE = 60
nodes = []


def setUpModule():
    for id, data_center in (1, "east"), (2, "east"), (3, "west"):
        nodes.append(Node(id, seeds=[node.address for node in nodes], data_center=data_center))
        unittest.addModuleCleanup(nodes[-1].close)
    for node in nodes:
        node.wait_for_members(1, 2, 3, timeout=PATIENCE)


def next_event(watch, kind, id):
    while (event := watch.get(PATIENCE)).kind != kind or event.member.id != id:
        pass
    return event


class OnThreeNodes(unittest.TestCase):
    def test_metadata_reaches_other_members_until_it_is_removed(self):
        with nodes[1].watch_members() as watch:
            nodes[0].publish("role", {"gpu": 2}, json)
            while nodes[1].published("role", json) != {1: {"gpu": 2}}:
                next_event(watch, "updated", 1)
            nodes[0].unpublish("role")
            while nodes[1].published("role"):
                next_event(watch, "updated", 1)
        nodes[0].unpublish("role")

    def test_select_returns_as_many_other_nodes_as_the_level_requires(self):
        select = nodes[0].select
        self.assertEqual([select(level) for level in (Level.NONE, Level.ONE, Level.LOCAL_QUORUM, Level.ALL)],
                         [[], [3], [2], [2, 3]])
        self.assertEqual(select(Level.ONE, among=[1, 2]), [2])
        self.assertEqual({id for _ in range(8) for id in nodes[2].select(Level.ONE)}, {1, 2})
        with self.assertRaisesRegex(datacake.NotEnoughNodesError, "level THREE: 2 of the required 3"):
            select(Level.THREE)
        with self.assertRaisesRegex(datacake.NotEnoughNodesError, "level QUORUM: 2 of the required 3"):
            select(Level.QUORUM, among=[2, 8, 9])

    def test_a_wait_for_members_names_the_missing_nodes(self):
        with self.assertRaisesRegex(datacake.TimedOutError, r"\[8, 9\]"):
            nodes[0].wait_for_members(1, 9, 8, timeout=0)


class OnNewNodes(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(Node(1))

    def test_a_watch_reports_members_that_join_and_leave(self):
        watch = self.node.watch_members()
        self.assertEqual(watch.get(PATIENCE), datacake.MemberEvent("joined", self.node.members()[0]))
        with Node(2, seeds=[self.node.address]) as other:
            other.publish("role", b"cache")
            member = next_event(watch, "joined", 2).member
            self.assertEqual((member.address, member.generation), (other.address, other.members()[-1].generation))
            other.wait_for_members(1, timeout=PATIENCE)
        self.assertIn(next_event(watch, "left", 2).member.status, ("left", "dead"))
        self.assertEqual(self.node.published("role"), {})
        self.node.close()
        self.assertEqual(list(watch), [])

    def test_a_slow_reader_gets_the_latest_event_of_each_member(self):
        slow = self.node.watch_members()
        slow.get(PATIENCE)
        with mock.patch("datacake.aio._cluster._QUEUED_MAX", 0):
            fast = self.node.watch_members()  # The node notifies this watch after the slow watch.
            with Node(3, seeds=[self.node.address]) as brief:
                next_event(fast, "joined", 3)
                brief.wait_for_members(1, timeout=PATIENCE)
            next_event(fast, "left", 3)
            other = self.enterContext(Node(2, seeds=[self.node.address]))
            next_event(fast, "joined", 2)
            other.publish("role", b"cache")
            while not self.node.published("role"):
                fast.get(PATIENCE)
        event = slow.get(PATIENCE)
        self.assertEqual((event.kind, event.member.id), ("joined", 2))

    def test_the_clock_moves_past_observed_timestamps(self):
        ahead = int(time.time() * 1000 + 30_000) << 16
        self.assertLess(self.node.now(), self.node.now())
        self.node.observe(ahead)
        self.assertGreater(self.node.now(), ahead)
        with self.assertRaises(datacake.UnavailableError):
            self.node.observe(2**63)

    def test_metadata_limits(self):
        for value in b"", b"x" * 16384:
            self.node.publish("value", value)
            self.assertEqual(self.node.published("value"), {1: value})
        with self.assertRaisesRegex(datacake.TooBigError, "16385"):
            self.node.publish("value", b"x" * 16385)
        with self.assertRaisesRegex(datacake.TooBigError, "256 names"):
            for number in range(256):
                self.node.publish(str(number), b"")

    def test_invalid_arguments_and_a_closed_node(self):
        node = self.node
        for call in (lambda: node.publish("x" * 64, b""), lambda: node.published("\n"), lambda: node.observe(-1),
                     lambda: node.select(Level.ONE, among=[0]), lambda: node.wait_for_members(65536)):
            self.assertRaises(datacake.InvalidError, call)
        for call in lambda: node.publish("x", "text"), lambda: node.select("all"), lambda: node.observe(1.5):
            self.assertRaises(TypeError, call)
        node.close()
        for call in (node.now, node.watch_members, node.wait_for_members, lambda: node.select(Level.NONE),
                     lambda: node.published("x"), lambda: node.unpublish("x")):
            self.assertRaises(datacake.ClosedError, call)


class WithAsyncio(unittest.IsolatedAsyncioTestCase):
    async def test_a_loop_over_a_watch_finishes_when_the_node_closes(self):
        async def read(watch):
            return [event.kind async for event in watch]

        async with aio.Node(1) as node:
            watch = node.watch_members()
            await node.wait_for_members(1)
            await node.publish("role", "web", TEXT)
            self.assertEqual((await watch.get(PATIENCE)).kind, "joined")
            self.assertEqual((await node.published("role", TEXT), await node.select(Level.ALL)), ({1: "web"}, []))
            reader = asyncio.create_task(read(watch))
        self.assertNotIn("left", await asyncio.wait_for(reader, PATIENCE))
