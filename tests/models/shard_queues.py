#!/usr/bin/env python3
"""Explores every interleaving of a few transactions that wait for each other's keys, and checks that they make progress.

The rules are those of the section "Waiting" in docs/internals/sharding.md. Each key is on a shard of its own. A
transaction prepares all its keys but the last one concurrently, and the shard of the last key decides without a lock.
Messages take any time, but none is lost, and no timer runs. Leases and retries after a delay therefore cannot hide a
missing rule. cross_shard_transactions.py checks the safety, which does not depend on these rules.

Every run must end with all transactions committed, so there is neither a deadlock nor a livelock.

Usage: shard_queues.py [CASE | MUTANT]...   The exit status is 0 if all cases pass and all mutants are caught."""
import sys
from collections.abc import Iterator
from typing import NamedTuple

Pairs = frozenset[tuple[int, str]]  # Each pair has a transaction and a key. A lower number means an older transaction.


class Client(NamedTuple):
    phase: str = "due"  # It continues with "preparing", "deciding", "waiting" or "done".
    refusals: int = 0  # The transaction awaits so many wakeups.
    wakeups: int = 0


class State(NamedTuple):
    clients: tuple[Client, ...]
    requests: tuple[tuple[tuple[int, str], tuple[str, ...]], ...] = ()  # The requests to one shard keep their order.
    locks: Pairs = frozenset()
    claims: Pairs = frozenset()
    sleepers: Pairs = frozenset()  # These claims await a wakeup.
    wakeups: Pairs = frozenset()  # These wakeups are in flight.


def with_client(state: State, index: int, client: Client) -> State:
    return state._replace(clients=(*state.clients[:index], client, *state.clients[index + 1:]))


def send(state: State, index: int, keys: str, verb: str) -> State:
    queues = dict(state.requests)
    for key in keys:
        queues[index, key] = (*queues.get((index, key), ()), verb)
    return state._replace(requests=tuple(sorted(queues.items())))


class Model(NamedTuple):
    transactions: tuple[str, ...]
    mutant: str | None

    def is_older(self, first: int, second: int, key: str) -> bool:
        return first > second if self.mutant == "ages-differ-by-shard" and key == "b" else first < second

    def must_wait(self, state: State, index: int, key: str) -> bool:
        takes_lock = key != self.transactions[index][-1] and self.mutant != "locks-pass-claims"
        is_claimed = any(name == key and other != index and
                         (self.is_older(other, index, key) or self.mutant == "yield-to-younger")
                         for other, name in state.claims)
        return any(name == key for _, name in state.locks) or (takes_lock and is_claimed)

    def wake(self, state: State, key: str) -> State:
        free = frozenset(pair for pair in state.sleepers if pair[1] == key and not self.must_wait(state, *pair))
        return state._replace(sleepers=state.sleepers - free, wakeups=state.wakeups | free)

    def serve(self, state: State, index: int, key: str, verb: str) -> State:
        pair, client = {(index, key)}, state.clients[index]
        if verb == "commit":
            return self.wake(state._replace(locks=state.locks - pair), key)
        if verb == "abort":
            kept = set() if self.mutant == "abort-drops-claims" else pair & state.locks
            state = state._replace(locks=state.locks - pair, claims=state.claims | kept)
            return state if self.mutant == "abort-wakes-nobody" else self.wake(state, key)
        if self.must_wait(state, index, key):
            state = state._replace(claims=state.claims | pair, sleepers=state.sleepers | pair)
            return with_client(state, index, client._replace(refusals=client.refusals + 1))
        state = state._replace(claims=state.claims - pair, sleepers=state.sleepers - pair)
        if verb == "prepare":
            return state._replace(locks=state.locks | pair)
        return state if self.mutant == "decision-wakes-nobody" else self.wake(state, key)

    def advance(self, state: State, index: int) -> State | None:
        """Returns the state after the coordinator's next step, or None if the coordinator has to wait."""
        client, keys = state.clients[index], self.transactions[index]
        if client.phase == "due" or (client.phase == "waiting" and client.wakeups >= client.refusals):
            free = "".join(key for key in keys[:-1] if self.mutant != "wait-with-locks" or (index, key) not in state.locks)
            return send(with_client(state, index, Client("preparing")), index, free, "prepare")
        if client.phase in ("waiting", "done") or any(other == index and verbs[-1] in ("prepare", "decide")
                                                      for (other, _), verbs in state.requests):
            return None
        if client.refusals > 0:
            state = with_client(state, index, client._replace(phase="waiting"))
            return state if self.mutant == "wait-with-locks" else send(state, index, keys[:-1], "abort")
        if client.phase == "preparing":
            return send(with_client(state, index, client._replace(phase="deciding")), index, keys[-1], "decide")
        return send(with_client(state, index, Client("done")), index, keys[:-1], "commit")

    def successors(self, state: State) -> Iterator[State]:
        for index in range(len(self.transactions)):
            if (advanced := self.advance(state, index)) is not None:
                yield advanced
        for pair, verbs in state.requests:
            rest = tuple((other, queue[other == pair:]) for other, queue in state.requests if queue[other == pair:])
            yield self.serve(state._replace(requests=rest), *pair, verbs[0])
        for index, key in state.wakeups:
            client = state.clients[index]
            yield with_client(state._replace(wakeups=state.wakeups - {(index, key)}), index,
                              client._replace(wakeups=client.wakeups + 1))

    def explore(self) -> tuple[bool, str]:
        """Returns whether a run never ends, and a description of the result."""
        start = State((Client(),) * len(self.transactions))
        path, finished = {start: self.successors(start)}, set[State]()
        while path:
            state, successors = next(reversed(path.items()))
            following = next(successors, None)
            if following is None:
                if not any(self.successors(state)) and any(client.phase != "done" for client in state.clients):
                    return True, f"deadlock in {state}"
                finished.add(path.popitem()[0])
            elif following in path:
                return True, f"livelock in {following}"
            elif following not in finished:
                path[following] = self.successors(following)
        return False, f"{len(finished)} states"


CASES = {
    "opposite-deciders": ("ab", "ba"),
    "same-keys": ("abc", "abc"),
    "ring": ("ab", "bc", "ca"),
    "hot-key": ("ab", "bc", "bd"),
    "three-keys": ("abc", "cba"),
}
MUTANTS = {
    "ages-differ-by-shard": "same-keys",
    "locks-pass-claims": "opposite-deciders",
    "yield-to-younger": "same-keys",
    "abort-drops-claims": "same-keys",
    "abort-wakes-nobody": "opposite-deciders",
    "decision-wakes-nobody": "hot-key",
    "wait-with-locks": "opposite-deciders",
}


def main(words: list[str]) -> int:
    status = 0
    for word in words or [*CASES, *MUTANTS]:
        is_violated, text = Model(CASES[MUTANTS.get(word, word)], word if word in MUTANTS else None).explore()
        print(f"{word}: {text}", flush=True)
        status |= is_violated != (word in MUTANTS)
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
