#!/usr/bin/env python3
"""Explores every interleaving of the moves of one shard with a put, a delete, purges and a TTL.

The rules are those of docs/internals/store-sharding.md. A node may learn each epoch late, and any node may stay silent.
The scenario "delete" writes a document and then deletes it. The scenario "ttl" extends the TTL of a collection before
its expiry time, after which a node may make the expiry final.

Usage: shard_moves.py [CASE | MUTANT]...   The exit status is 0 if all cases pass and all mutants are caught."""
import sys
from collections import namedtuple
from collections.abc import Iterator

Layout = namedtuple("Layout", "current next is_joint members")
# `got` has the epoch in which the node has received each of the two writes, or None.
Node = namedtuple("Node", "epoch got has_purged")
State = namedtuple("State", "epoch nodes written")
PUT, DELETE = range(2)
NOTHING = (None, None)


class ViolationError(Exception):
    pass


def parse_layout(word: str) -> Layout:
    """The word "01>12" copies the shard to node 2, "01+12" is the joint phase, and "12/0" has a former replica."""
    replicas, _, left = word.partition("/")
    old, _, new = replicas.replace("+", ">").partition(">")
    current, upcoming, former = (frozenset(map(int, digits)) for digits in (old, new, left))
    return Layout(current, upcoming, "+" in word, current | upcoming | former)


def has(node: Node, write: int) -> bool:
    return node.got[write] is not None


def receive(node: Node, writes: set[int]) -> Node:
    return node._replace(got=tuple(node.epoch if at is None and w in writes else at for w, at in enumerate(node.got)))


def writes_of(node: Node) -> set[int]:
    return {write for write in (PUT, DELETE) if has(node, write)}


class Model:
    def __init__(self, text: str, scenario: str, mutant: str | None) -> None:
        self.plan = [parse_layout(word) for word in text.split()]
        self.scenario = scenario
        self.mutant = mutant

    def has_reported(self, node: Node, write: int, epoch: int) -> bool:
        """Returns whether the node can have reported a context with the write in that epoch."""
        return has(node, write) and (self.mutant == "any-epoch" or node.got[write] <= epoch <= node.epoch)

    def awaited(self, layout: Layout) -> frozenset[int]:
        if self.mutant == "skip-learner" and not layout.is_joint:
            return layout.members - (layout.next - layout.current)
        return layout.current | layout.next if self.mutant == "skip-former" else layout.members

    def is_caught_up(self, state: State, member: int) -> bool:
        """Returns whether the member has everything that half of the replicas had when they stored the epoch."""
        own, current = state.nodes[member], self.plan[state.epoch].current
        heard = [other for other in (state.nodes[index] for index in current) if other.epoch == state.epoch
                 and all(has(own, w) for w in writes_of(other) if other.got[w] < state.epoch)]
        return own.epoch == state.epoch and 2 * len(heard) >= len(current)

    def may_advance(self, state: State) -> bool:
        layout, following = self.plan[state.epoch], self.plan[state.epoch + 1]
        if any(state.nodes[former].epoch != state.epoch or writes_of(state.nodes[former])
               for former in layout.members - following.members):
            return False
        caught_up = {member for member in layout.next if self.is_caught_up(state, member)}
        is_canceled = not following.is_joint and following.current != layout.next
        return is_canceled or layout.next - layout.current <= caught_up

    def pull(self, own: Node, source: Node) -> Node:
        """Runs a sync or repair session."""
        for purger, other in ((own, source), (source, own)):
            if purger.has_purged and not has(purger, PUT) and has(other, PUT) and not has(other, DELETE):
                raise ViolationError("a repair session has reissued the deleted document")
        return receive(own, writes_of(source))._replace(has_purged=own.has_purged or source.has_purged)

    def may_erase(self, state: State, own: Node, layout: Layout) -> bool:
        """One replica suffices, because the store does not wait for replicas whose disks are full."""
        replicas = [state.nodes[index] for index in layout.current]
        covers = [all(self.has_reported(replica, w, own.epoch) for w in writes_of(own)) for replica in replicas]
        return self.mutant == "erase-immediately" or any(covers)

    def check_expiry(self, state: State, own: Node, layout: Layout) -> None:
        """An expiry is final once the node has caught up with all members, and has not found the extension."""
        others = [state.nodes[index] for index in self.awaited(layout)]
        is_current = self.mutant == "any-epoch" or all(other.epoch == own.epoch for other in others)
        if state.written and is_current and not has(own, PUT) and not any(has(other, PUT) for other in others):
            raise ViolationError("a collection has expired although its TTL was extended")

    def steps_of(self, state: State, index: int) -> Iterator[Node]:
        """Yields the next states of one node."""
        own = state.nodes[index]
        layout = self.plan[own.epoch]
        for epoch in range(own.epoch + 1, state.epoch + 1):
            yield own._replace(epoch=epoch)
        if index not in layout.current | layout.next:
            if writes_of(own) and index in layout.members and self.may_erase(state, own, layout):
                yield Node(own.epoch, NOTHING, False)
            return
        for source in (state.nodes[other] for other in layout.members - {index}):
            if source.epoch >= own.epoch:
                yield self.pull(own, source)
        if self.scenario == "ttl":
            if index in layout.current:
                self.check_expiry(state, own, layout)
        elif state.written > DELETE and not has(own, DELETE):
            yield receive(own, {DELETE})
        elif all(self.has_reported(state.nodes[other], DELETE, own.epoch) for other in self.awaited(layout) - {index}):
            yield own._replace(has_purged=has(own, DELETE))

    def successors(self, state: State) -> Iterator[State]:
        if state.epoch + 1 < len(self.plan) and self.may_advance(state):
            yield state._replace(epoch=state.epoch + 1)
        for index, own in enumerate(state.nodes):
            changes = [(after, state.written) for after in self.steps_of(state, index)]
            if index in self.plan[own.epoch].current and state.written < (1 if self.scenario == "ttl" else 2):
                changes.append((receive(own, {state.written}), state.written + 1))
            for after, written in changes:
                yield State(state.epoch, (*state.nodes[:index], after, *state.nodes[index + 1:]), written)

    def check(self, state: State) -> None:
        if not all(any(has(node, write) for node in state.nodes) for write in range(state.written)):
            raise ViolationError("the last copy of a write was erased")
        layout = self.plan[state.epoch]
        counted = [state.nodes[index] for index in layout.current | (layout.next if layout.is_joint else set())]
        if any(node.has_purged for node in state.nodes) and any(writes_of(node) == {PUT} for node in counted):
            raise ViolationError("a replica shows a document whose tombstone has been purged")

    def explore(self) -> int:
        count = 1 + max(max(layout.members) for layout in self.plan)
        start = State(0, (Node(0, NOTHING, False),) * count, 0)
        seen, stack = {start}, [start]
        while stack:
            for after in self.successors(stack.pop()):
                if after not in seen:
                    self.check(after)
                    seen.add(after)
                    stack.append(after)
        return len(seen)


CASES = {
    "one-replica": "0 0>1 0+1 1/0 1 1>0 1+0 0/1",
    "two-replicas": "01 01>12 01+12 12/0 12",
    "three-replicas": "012 012>123 012+123 123/0 123",
    "grow": "0 0>012 0+012 012",
    "cancel": "01 01>12 01+12 01/2 01",
}
MUTANTS = ["any-epoch", "skip-learner", "skip-former", "erase-immediately"]


def run(case: str, mutant: str | None) -> tuple[bool, str]:
    """Returns whether a rule was violated, and a description of the result."""
    try:
        return False, f"{sum(Model(CASES[case], scenario, mutant).explore() for scenario in ('delete', 'ttl'))} states"
    except ViolationError as violation:
        return True, str(violation)


def main(words: list[str]) -> int:
    status = 0
    for word in words or [*CASES, *MUTANTS]:
        is_violated, text = run("two-replicas", word) if word in MUTANTS else run(word, None)
        print(f"{word}: {text}", flush=True)
        status |= is_violated != (word in MUTANTS)
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
