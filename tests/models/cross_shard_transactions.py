#!/usr/bin/env python3
"""Explores every interleaving of a few transactions that discover their keys on several shards while they run.

The rules are those of docs/internals/sharding.md. The *host* runs a program against a *transcript* of remote calls and
their results. The owners of the other keys *probe* or *prepare* those calls. Any request may be late or lost, a node
may crash or time out, a resolver may suspect a live node, and a leader may lose its reservations.

The check knows nothing of the protocol. Some serial order on one database must explain all replies and the final
values, and respect real time. No lock may remain. The model has no clocks, TTLs or moving buckets.

Usage: cross_shard_transactions.py [CASE | MUTANT]...
The exit status is 0 if all cases pass and all mutants are caught."""
import sys
from collections.abc import Callable, Iterator
from functools import cache
from itertools import permutations
from typing import NamedTuple

KEYS = ("a0", "b0", "a1", "b1", "a2")  # The digit is the shard that owns the key.
SHARDS = 3
ROUNDS = 2  # A node reports an error after it has prepared this many times.

Values = tuple[int, ...]
Call = tuple[str, int]  # A call adds the amount to the key, and returns the sum. The amount 0 only reads.
Transcript = tuple[tuple[Call, int], ...]
Add = Callable[[str, int], int]
Program = Callable[[Add], object]


class ViolationError(Exception):
    pass


class Request(NamedTuple):
    verb: str
    shard: int
    client: int
    round: int = 0  # The client and the round form the ID of a transaction.
    fence: int = 0
    transcript: Transcript = ()  # Only the host looks at the results.
    versions: Values = ()


class Lock(NamedTuple):
    prepare: Request
    keys: frozenset[str]
    effects: tuple[Call, ...]


class Client(NamedTuple):
    outcome: str = "unsent"  # It continues with "running", and ends with "replied", "rejected" or "uncertain".
    reply: object = None
    predecessors: frozenset[int] = frozenset()  # These clients had their replies before this client began.
    awaited: frozenset[Request] = frozenset()
    round: int = 0
    transcript: Transcript = ()
    versions: Values = ()


class State(NamedTuple):
    clients: tuple[Client, ...]
    faults_left: int
    values: Values = (0,) * len(KEYS)
    versions: Values = (0,) * len(KEYS)
    fences: Values = (0,) * SHARDS
    locks: frozenset[Lock] = frozenset()
    commits: frozenset[tuple[int, int]] = frozenset()
    reservations: frozenset[tuple[str, int]] = frozenset()
    strays: frozenset[Request] = frozenset()  # No node waits for these requests. They arrive at any time, or never.


class Run(NamedTuple):
    reply: object
    calls: tuple[Call, ...]  # These calls were remote.
    keys: frozenset[str]
    effects: tuple[Call, ...]


class Case(NamedTuple):
    clients: list[tuple[int, Program]]  # Each program has a host.
    faults: int
    reserves: bool = False


def owner(key: str) -> int:
    return int(key[1])


def added(values: Values, effects: tuple[Call, ...]) -> Values:
    return tuple(value + sum(n for key, n in effects if key == name) for name, value in zip(KEYS, values, strict=True))


def calls_of(transcript: Transcript) -> tuple[Call, ...]:
    return tuple(call for call, _ in transcript)


def owners_of(transcript: Transcript) -> set[int]:
    return {owner(key) for key, _ in calls_of(transcript)}


def part_of(request: Request) -> tuple[Call, ...]:
    return tuple(call for call in calls_of(request.transcript) if owner(call[0]) == request.shard)


@cache
def execute(program: Program, values: Values, host: int | None, transcript: Transcript) -> Run:
    """Runs a program on its host, or on one unsharded database if the host is None."""
    remote: list[Call] = []
    local: list[Call] = []

    def add(key: str, amount: int) -> int:
        if host in (None, owner(key)):
            local.append((key, amount))
            return added(values, tuple(local))[KEYS.index(key)]
        remote.append((key, amount))
        is_known = tuple(remote) == calls_of(transcript)[:len(remote)]
        return transcript[len(remote) - 1][1] if is_known else 0

    reply = program(add)
    return Run(reply, tuple(remote), frozenset(key for key, _ in local), tuple(call for call in local if call[1]))


@cache
def with_results(transcript: Transcript, shard: int, values: Values) -> Transcript:
    calls = calls_of(transcript)
    return tuple((call, added(values, calls[:at + 1])[KEYS.index(call[0])] if owner(call[0]) == shard else result)
                 for at, (call, result) in enumerate(transcript))


def write(state: State, effects: tuple[Call, ...]) -> State:
    return state._replace(values=added(state.values, effects),
                          versions=added(state.versions, tuple((key, 1) for key, _ in effects)))


def update(state: State, index: int, client: Client) -> State:
    return state._replace(clients=(*state.clients[:index], client, *state.clients[index + 1:]))


def id_of(request: Request) -> tuple[int, int]:
    return request.client, request.round


class Model:
    def __init__(self, case: Case, mutant: str | None) -> None:
        self.case = case
        self.mutant = mutant
        self.hosts = [host for host, _ in case.clients]
        self.programs = [program for _, program in case.clients]
        self.histories: set[tuple[tuple[Client, ...], Values]] = set()

    # ---- Shards ------------------------------------------------------------------------------------------------------

    def is_blocked(self, state: State, request: Request, keys: frozenset[str], effects: tuple[Call, ...]) -> bool:
        if any(keys & lock.keys for lock in state.locks):
            return True
        return any(holder != request.client and key in dict(effects) for key, holder in state.reservations)

    def run_on_host(self, state: State, request: Request) -> tuple[State, str, Run]:
        run = execute(self.programs[request.client], state.values, request.shard, request.transcript)
        recorded = calls_of(request.transcript)
        matches = run.calls == recorded
        if self.mutant == "decide-on-prefix":
            matches = run.calls == recorded[:len(run.calls)]
        if self.mutant == "decide-with-more-calls" and recorded:
            matches = run.calls[:len(recorded)] == recorded
        if self.mutant == "compare-only-keys":
            matches = [key for key, _ in run.calls] == [key for key, _ in recorded]
        if self.is_blocked(state, request, run.keys, run.effects) and self.mutant != "host-ignores-locks":
            return state, "refused", run
        if request.verb == "decide":
            if request.fence != state.fences[request.shard] and self.mutant != "ignore-fence":
                return state, "refused", run
            if not matches:
                return state, "differs", run
            return write(state, run.effects)._replace(commits=state.commits | {id_of(request)}), "committed", run
        only_reads = self.mutant == "ignore-probed-effects" or not any(amount for _, amount in run.calls)
        if not run.calls or (self.mutant == "decide-after-probes" and matches and only_reads and run.effects):
            return write(state, run.effects), "committed", run
        return state, "read" if matches and only_reads and not run.effects else "differs", run

    def run_on_owner(self, state: State, request: Request) -> tuple[State, bool]:
        """Probes, prepares or validates the calls of one shard. The result is False after a refusal."""
        calls = part_of(request)
        keys, effects = frozenset(key for key, _ in calls), tuple(call for call in calls if call[1])
        if request.verb == "validate":
            is_locked = self.is_blocked(state, request, keys, ()) and self.mutant != "validate-ignores-locks"
            has_changed = any(state.versions[at] != request.versions[at] for at in map(KEYS.index, keys))
            return state, self.mutant == "skip-validation" or not (is_locked or has_changed)
        if self.is_blocked(state, request, keys, effects):
            return state, False
        if request.verb == "prepare":
            locked = frozenset(dict(effects)) if self.mutant == "reads-unlocked" else keys
            state = state._replace(locks=state.locks | {Lock(request._replace(transcript=()), locked, effects)})
        if self.case.reserves:
            state = state._replace(reservations=state.reservations | {(key, request.client) for key in keys})
        return state, True

    def finish(self, state: State, request: Request) -> State:
        for lock in state.locks:
            if id_of(lock.prepare) == id_of(request) and lock.prepare.shard == request.shard:
                state = write(state, lock.effects if request.verb == "commit" else ())
                state = state._replace(locks=state.locks - {lock})
        return state

    def deliver_stray(self, state: State, request: Request) -> State:
        state = state._replace(strays=state.strays - {request})
        if request.verb in ("commit", "abort"):
            return self.finish(state, request)
        if request.verb == "prepare":
            return self.run_on_owner(state, request)[0]
        return self.run_on_host(state, request)[0]

    def resolve(self, state: State, prepare: Request) -> State:
        """Asks the host about a lock. The answer travels like any other request."""
        host, has_committed = self.hosts[prepare.client], id_of(prepare) in state.commits
        fences = tuple(max(fence, prepare.fence + 1) if shard == host and not has_committed else fence
                       for shard, fence in enumerate(state.fences))
        answer = Request("commit" if has_committed else "abort", prepare.shard, *id_of(prepare))
        return self.finish(state._replace(fences=fences), answer)

    # ---- The client's node -------------------------------------------------------------------------------------------

    def end(self, state: State, index: int, outcome: str, reply: object = None) -> State:
        if outcome != "uncertain":
            state = state._replace(reservations=frozenset(held for held in state.reservations if held[1] != index))
        return update(state, index, Client(outcome, reply, state.clients[index].predecessors))

    def tell_owners(self, state: State, verb: str, request: Request) -> State:
        told = {Request(verb, shard, *id_of(request)) for shard in owners_of(request.transcript)}
        return state._replace(strays=state.strays | told)

    def send(self, state: State, request: Request, shards: set[int]) -> State:
        awaited = frozenset(request._replace(shard=shard) for shard in shards)
        client = state.clients[request.client]
        return update(state, request.client, client._replace(awaited=awaited, transcript=request.transcript))

    def start_round(self, state: State, index: int, calls: tuple[Call, ...]) -> Iterator[State]:
        """The node is free to choose between probes and prepares."""
        client = state.clients[index]._replace(reply=None, versions=())
        transcript = tuple((call, 0) for call in calls)
        if not calls:
            yield self.send(update(state, index, client), Request("run", 0, index), {self.hosts[index]})
        elif client.round == ROUNDS:
            yield self.end(state, index, "rejected")
        else:
            yield self.send(update(state, index, client._replace(versions=(0,) * len(KEYS))),
                            Request("probe", 0, index, transcript=transcript), owners_of(transcript))
            number = 0 if self.mutant == "same-id" else client.round
            yield self.send(update(state, index, client._replace(round=client.round + 1)),
                            Request("prepare", 0, index, number, state.fences[self.hosts[index]], transcript),
                            owners_of(transcript))

    def hear_host(self, state: State, request: Request) -> Iterator[State]:
        state, verdict, run = self.run_on_host(state, request)
        index, client = request.client, state.clients[request.client]
        if request.verb == "decide":
            state = self.tell_owners(state, "commit" if verdict == "committed" else "abort", request)
        if verdict == "committed":
            yield self.end(state, index, "replied", run.reply)
        elif verdict == "read":
            yield self.send(update(state, index, client._replace(reply=run.reply)),
                            request._replace(verb="validate", versions=client.versions), owners_of(request.transcript))
        elif verdict == "differs":
            yield from self.start_round(state, index, run.calls)
        elif request.verb == "decide":
            yield from self.start_round(state, index, calls_of(request.transcript))

    def hear_owner(self, state: State, request: Request) -> Iterator[State]:
        state, is_accepted = self.run_on_owner(state, request)
        index, client = request.client, state.clients[request.client]
        if not is_accepted:
            if request.verb == "prepare":
                state = self.tell_owners(state, "abort", request)
            if request.verb != "probe":
                yield from self.start_round(state, index, calls_of(request.transcript))
            return
        transcript = with_results(client.transcript, request.shard, state.values)
        versions = tuple(state.versions[at] if owner(KEYS[at]) == request.shard else version
                         for at, version in enumerate(client.versions))
        state = update(state, index, client._replace(awaited=client.awaited - {request}, transcript=transcript,
                                                     versions=versions))
        if len(client.awaited) > 1:
            yield state
        elif request.verb == "validate":
            yield self.end(state, index, "replied", client.reply)
        else:
            verb = "decide" if request.verb == "prepare" else "run"
            yield self.send(state, request._replace(verb=verb, transcript=transcript), {self.hosts[index]})

    def give_up(self, state: State, index: int) -> Iterator[State]:
        """The node crashes or times out. Its requests may still arrive, and their replies are lost."""
        awaited = state.clients[index].awaited
        request = min(awaited)
        if request.verb in ("probe", "validate"):
            return
        state = state._replace(strays=state.strays | awaited, faults_left=state.faults_left - 1)
        yield self.end(state, index, "uncertain")
        if request.verb == "prepare" or (request.verb, self.mutant) == ("decide", "abort-after-timeout"):
            yield from self.start_round(self.tell_owners(state, "abort", request), index, calls_of(request.transcript))
        if request.verb == "run" and request.transcript and self.mutant == "repeat-run":
            yield from self.start_round(state, index, ())

    # ---- The exploration ---------------------------------------------------------------------------------------------

    def client_steps(self, state: State, index: int) -> Iterator[State]:
        """A client begins as late as possible, because real time then allows the fewest serial orders."""
        if state.clients[index].outcome == "unsent":
            replied = frozenset(at for at, other in enumerate(state.clients) if other.outcome == "replied")
            first = Request("run", self.hosts[index], index)
            state = update(state, index, Client("running", None, replied, frozenset({first})))
        elif state.faults_left and state.clients[index].awaited:
            yield from self.give_up(state, index)
        for request in state.clients[index].awaited:
            yield from (self.hear_host if request.verb in ("run", "decide") else self.hear_owner)(state, request)

    def repairs(self, state: State) -> Iterator[State]:
        """Yields the steps of the resolvers. It counts as a fault if a resolver suspects a node that is still busy."""
        for lock in state.locks if self.mutant != "no-resolver" else ():
            is_busy = any(request.verb in ("prepare", "decide") and id_of(request) == id_of(lock.prepare)
                          for request in state.clients[lock.prepare.client].awaited)
            if not is_busy or state.faults_left:
                yield self.resolve(state._replace(faults_left=state.faults_left - is_busy), lock.prepare)

    def successors(self, state: State) -> Iterator[State]:
        for index in range(len(state.clients)):
            yield from self.client_steps(state, index)
        for request in state.strays:
            yield self.deliver_stray(state, request)
        for shard in {owner(key) for key, _ in state.reservations}:
            yield state._replace(reservations=frozenset(held for held in state.reservations if owner(held[0]) != shard))
        yield from self.repairs(state)

    def tidy(self, state: State) -> State:
        """Deletes the commit records whose owners have all committed, and the requests that can have no effect."""
        if self.mutant == "same-id" or not (state.strays or state.commits):
            return state
        prepares = [lock.prepare for lock in state.locks] + [late for late in state.strays if late.verb == "prepare"]
        parts = {(id_of(prepare), prepare.shard) for prepare in prepares}
        strays = frozenset(request for request in state.strays
                           if request.verb not in ("commit", "abort") or (id_of(request), request.shard) in parts)
        needed = set() if self.mutant == "forget-early" else {id_of(prepare) for prepare in prepares}
        return state._replace(strays=strays, commits=state.commits & needed)

    def explains(self, state: State, order: tuple[int, ...]) -> bool:
        values = (0,) * len(KEYS)
        for at, index in enumerate(order):
            client, run = state.clients[index], execute(self.programs[index], values, None, ())
            has_other_reply = client.outcome == "replied" and client.reply != run.reply
            if has_other_reply or not client.predecessors <= set(order[:at]):
                return False
            values = added(values, run.effects)
        return values == state.values

    def check(self, state: State) -> None:
        """Checks a state in which all clients have ended, as if its stray requests were lost."""
        if state.locks and not any(True for _ in self.repairs(state._replace(faults_left=0))):
            raise ViolationError("a lock has outlived its coordinator")
        if state.locks or (state.clients, state.values) in self.histories:
            return
        self.histories.add((state.clients, state.values))
        replied = {at for at, client in enumerate(state.clients) if client.outcome == "replied"}
        possible = [at for at, client in enumerate(state.clients) if client.outcome != "rejected"]
        orders = (order for count in range(len(possible) + 1) for order in permutations(possible, count))
        if not any(replied <= set(order) and self.explains(state, order) for order in orders):
            replies = [client.reply if client.outcome == "replied" else client.outcome for client in state.clients]
            raise ViolationError(f"no serial order has the replies {replies} and the values {state.values}")

    def explore(self) -> int:
        start = State((Client(),) * len(self.programs), self.case.faults)
        seen, stack = {start}, [start]
        while stack:
            state = stack.pop()
            if all(client.outcome not in ("unsent", "running") for client in state.clients):
                self.check(state)
            for after in map(self.tidy, self.successors(state)):
                if after not in seen:
                    seen.add(after)
                    stack.append(after)
        if not any(all(client.outcome == "replied" for client in clients) for clients, _ in self.histories):
            raise ViolationError("the clients never all get a reply")
        return len(seen)


def increment(key: str) -> Program:
    return lambda add: add(key, 1)


def read(*keys: str) -> Program:
    return lambda add: tuple(add(key, 0) for key in keys)


def transfer(source: str, target: str) -> Program:
    return lambda add: (add(source, -1), add(target, 1))


def copy(source: str, target: str) -> Program:
    """The amount of the second call depends on the result of the first."""
    return lambda add: add(target, add(source, 0) + 1)


def follow(pointer: str, first: str, second: str) -> Program:
    """The key of the second call depends on the result of the first."""
    return lambda add: add(second if add(pointer, 0) else first, 1)


def count_to(limit: str, *keys: str) -> Program:
    """The number of calls falls and rises again with the value of the first key."""
    return lambda add: tuple(add(key, 1) for key in keys[:len(keys) - add(limit, 0) % 2])


def read_or_claim(flag: str, remote: str) -> Program:
    """The program either reads a remote key, or writes without any remote call."""
    return lambda add: add(flag, 10) if add(flag, 0) else add(remote, 0)


CASES = {
    "opposite-orders": Case([(0, transfer("a0", "a1")), (1, transfer("a1", "a0"))], faults=2),
    "write-skew": Case([(0, copy("a1", "a0")), (1, copy("a0", "a1"))], faults=1),
    "reservations": Case([(0, copy("a1", "a0")), (1, copy("a0", "a1"))], faults=0, reserves=True),
    "computed-key": Case([(0, follow("a1", "a2", "b1")), (1, increment("a1")), (2, read("a2"))], faults=1),
    "computed-amount": Case([(0, copy("a0", "a1")), (0, increment("a0")), (1, read("a1"))], faults=1),
    "call-count": Case([(0, count_to("a0", "a1", "a2")), (0, increment("a0")), (0, increment("a0"))], faults=1),
    "three-writers": Case([(0, copy("a1", "a0")), (1, copy("a2", "a1")), (2, copy("a0", "a2"))], faults=0),
    "snapshot": Case([(0, read("a1", "a2")), (1, transfer("a1", "a2"))], faults=1),
    "real-time": Case([(0, read("a0", "a1")), (1, increment("a1")), (0, increment("a0"))], faults=1),
    "late-local-write": Case([(0, read_or_claim("a0", "a1")), (0, increment("a0"))], faults=1),
}
MUTANTS = {
    "decide-on-prefix": "call-count",
    "decide-with-more-calls": "call-count",
    "compare-only-keys": "computed-amount",
    "decide-after-probes": "reservations",
    "ignore-probed-effects": "computed-amount",
    "skip-validation": "real-time",
    "validate-ignores-locks": "snapshot",
    "host-ignores-locks": "opposite-orders",
    "reads-unlocked": "write-skew",
    "ignore-fence": "opposite-orders",
    "abort-after-timeout": "opposite-orders",
    "repeat-run": "late-local-write",
    "same-id": "computed-amount",
    "forget-early": "opposite-orders",
    "no-resolver": "opposite-orders",
}


def run(case: str, mutant: str | None) -> tuple[bool, str]:
    """Returns whether a rule was violated, and a description of the result."""
    try:
        return False, f"{Model(CASES[case], mutant).explore()} states"
    except ViolationError as violation:
        return True, str(violation)


def main(words: list[str]) -> int:
    status = 0
    for word in words or [*CASES, *MUTANTS]:
        is_violated, text = run(MUTANTS[word], word) if word in MUTANTS else run(word, None)
        print(f"{word}: {text}", flush=True)
        status |= is_violated != (word in MUTANTS)
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
