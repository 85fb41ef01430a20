"""Keeps the total of each customer's orders in memory. docs/library/services.md explains this program."""
import json
from collections import Counter
from pathlib import Path
from typing import Any

from datacake import Delete, Node, Put, ShardService, ShardState


class Totals(ShardState):
    def __init__(self, shard: int, directory: Path) -> None:
        self.orders: dict[str, Any] = {}
        self.totals: Counter[str] = Counter()

    def apply(self, changes: list[Put[Any] | Delete], position: bytes) -> None:
        for change in changes:
            if old := self.orders.pop(change.key, None):
                self.totals[old["customer"]] -= old["cents"]
            if isinstance(change, Put):
                self.orders[change.key] = change.value
                self.totals[change.value["customer"]] += change.value["cents"]

    def query(self, customer: str) -> int:
        return self.totals[customer]


with Node(1, services=[ShardService("totals", "orders", Totals, values=json)]) as node:
    node.create_keyspace("orders", shards=8, replicas=1, if_missing=True)
    orders = node.keyspace("orders", json)
    orders["order-1"] = {"customer": "ada", "cents": 1200}
    orders["order-2"] = {"customer": "ada", "cents": 300}
    print(sum(orders.call("totals", "ada").values()))
    del orders["order-1"]
    print(sum(orders.call("totals", "ada").values()))
