"""Consistency levels of reads."""
import unittest

import datacake
from datacake import Level, Node

PATIENCE = 120


class ReadLevelTest(unittest.TestCase):
    def test_the_level_applies_to_all_reads(self):
        with Node(1) as first:
            site = first.keyspace("site", read_level=Level.ONE)
            with Node(2, seeds=[first.address]) as second:
                second.wait_ready(1, timeout=PATIENCE)
                first.wait_ready(2, timeout=PATIENCE)
                written = second.keyspace("site", level=Level.NONE)
                written["first"] = b"1"
                self.assertEqual(site["first"], b"1")
                written["second"] = b"2"
                self.assertEqual(list(site), ["first", "second"])
                written.counter("visits").add(5)
                self.assertEqual(site.counter("visits").get(), 5)
                written.map("user")["city"] = b"Oslo"
                self.assertEqual(dict(site.map("user")), {"city": b"Oslo"})
            for read in site.counter("visits").get, lambda: list(site), lambda: site.map("user")["city"]:
                self.assertRaises(datacake.Error, read)
            self.assertEqual(first.keyspace("site").counter("visits").get(), 5)
