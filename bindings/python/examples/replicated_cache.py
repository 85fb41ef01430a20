"""A replicated cache: three nodes, and what one has worked out the others have, too."""
import json

from datacake import Level, Node


def primes(node: Node, below: int) -> list[int]:
    cache, key = node.keyspace("primes", json, level=Level.ALL), str(below)
    if (found := cache.get(key)) is None:
        print(f"node {node.id} works it out")
        found = [n for n in range(2, below) if all(n % d for d in range(2, n))]
        cache.put(key, found, ttl=3600)
    return found


with Node(1) as one, Node(2, seeds=[one.address]) as two, Node(3, seeds=[one.address]) as three:
    for node in one, two, three:
        node.wait_ready(1, 2, 3)
    for node in one, two, three:
        print(f"node {node.id}: {primes(node, 20)}")
