#!/usr/bin/env python3
"""Explores every interleaving of a few transactions that discover their keys on several shards while they run.

The rules are those of docs/internals/sharding.md. The *host* runs a program against a *transcript* of remote calls and
their results. The owners of the other keys *probe* or *prepare* those calls. Any request may be late or lost, a node
may crash or time out, a resolver may suspect a live node, and a leader may lose its pins.

A call that lists, flushes or swaps a database *covers* all shards, and locks each of them as a whole. A swap exchanges
the two tables of each shard, and gives their keys new owners. A node may route by any earlier map of the owners.

The check knows nothing of the protocol. Some serial order on one server must explain all replies and the final values,
and respect real time. No lock may remain, and each key must have one owner. The model has no clocks, TTLs, watches,
moving buckets, rescued shards or queues. shard_queues.py checks the progress.

Usage: cross_shard_transactions.py [CASE | MUTANT]...
The exit status is 0 if all cases pass and all mutants are caught."""
import sys
from collections.abc import Callable, Iterator
from functools import cache
from itertools import permutations
from typing import NamedTuple

# The first half of the keys is in database 0. The second half has the same names in database 1.
OWNERS = {"a0": 0, "a1": 1, "b1": 1, "a2": 2, "a0'": 1, "a1'": 0, "b1'": 1, "a2'": 2}
KEYS = tuple(OWNERS)
HALF = len(KEYS) // 2
SHARDS = 3
ROUNDS = 2  # A node reports an error after it has prepared this many times.

Values = tuple[int, ...]
Call = tuple[str, int]  # A call adds the amount to the key, and returns the sum. The amount 0 only reads.
Calls = tuple[Call, ...]
Transcript = tuple[tuple[Call, int], ...]
Stamps = frozenset[tuple[int, Values]]  # Each probed shard has reported these versions.
Program = Callable[[Callable[[str, int], int]], object]

EMPTY = (0,) * len(KEYS)
TOTAL = ("total", 0)  # This listing returns the sum of database 0.
FLUSH = ("flush", 1)  # This call empties database 0.
SWAP = ("swap", 1)
COVERING = frozenset({TOTAL, FLUSH, SWAP})
WHOLE_SHARD = "*"  # A set of keys with this name stands for all keys of its shard.


class ViolationError(Exception):
    pass


class Map(NamedTuple):
    epoch: int = 0
    is_swapped: bool = False  # Each key has the owner that OWNERS lists for its name in the other database.


class Shard(NamedTuple):
    values: Values = EMPTY
    versions: Values = EMPTY
    map: Map = Map()
    fence: int = 0


class Request(NamedTuple):
    verb: str
    shard: int
    client: int
    round: int = 0  # The client and the round form the ID of a transaction.
    fence: int = 0
    transcript: Transcript = ()  # Only the host looks at the results.
    map: Map = Map()  # The node has divided the calls and computed the owners after a swap from this map.
    stamps: Stamps = frozenset()


class Lock(NamedTuple):
    prepare: Request
    keys: frozenset[str]
    effects: Calls


class Client(NamedTuple):
    outcome: str = "unsent"  # It continues with "running", and ends with "replied", "rejected" or "uncertain".
    reply: object = None
    predecessors: frozenset[int] = frozenset()  # These clients had their replies before this client began.
    awaited: frozenset[Request] = frozenset()
    round: int = 0
    transcript: Transcript = ()
    stamps: Stamps = frozenset()


class State(NamedTuple):
    clients: tuple[Client, ...]
    faults_left: int
    shards: tuple[Shard, ...] = (Shard(),) * SHARDS
    maps: frozenset[Map] = frozenset({Map()})  # A shard has had each of these maps, so a node may have it too.
    locks: frozenset[Lock] = frozenset()
    commits: frozenset[tuple[int, int]] = frozenset()
    pins: frozenset[tuple[int, str, int]] = frozenset()  # Each has a shard, a key and a client.
    strays: frozenset[Request] = frozenset()  # No node waits for these requests. They arrive at any time, or never.


class Run(NamedTuple):
    reply: object
    calls: Calls  # These calls were remote.
    keys: frozenset[str]
    effects: Calls


class Part(NamedTuple):
    results: Values  # The result is 0 for a call of another shard.
    keys: frozenset[str]
    effects: Calls
    is_owned: bool  # The shard owns all keys that the node has sent to it.


class Case(NamedTuple):
    clients: list[tuple[int, Program]]  # Each program has a host.
    faults: int
    has_pins: bool = False
    shards: int = SHARDS  # The programs use only so many shards.


def owner(key: str, is_swapped: bool) -> int:
    return OWNERS[KEYS[KEYS.index(key) - HALF * is_swapped]]


@cache
def keys_of(shard: int | None, is_swapped: bool) -> frozenset[str]:
    return frozenset(key for key in KEYS if shard in (None, owner(key, is_swapped)))


@cache
def applied(values: Values, effects: Calls) -> Values:
    for call in effects:
        if call == SWAP:
            values = values[HALF:] + values[:HALF]
        elif call == FLUSH:
            values = EMPTY[:HALF] + values[HALF:]
        else:
            values = tuple(value + call[1] * (key == call[0]) for key, value in zip(KEYS, values, strict=True))
    return values


@cache
def raised(versions: Values, effects: Calls) -> Values:
    """The versions of the keys follow their table in a swap."""
    for call in effects:
        changed = KEYS[:HALF] if call == FLUSH else call[:1]
        versions = applied(versions, (SWAP,) if call == SWAP else tuple((key, 1) for key in changed))
    return versions


def result_of(call: Call, values: Values, listed: frozenset[str]) -> int:
    if call == TOTAL:
        return sum(value for key, value in zip(KEYS[:HALF], values, strict=False) if key in listed)
    return 0 if call in COVERING else values[KEYS.index(call[0])]


def is_swapped_after(calls: Calls, is_swapped: bool) -> bool:
    return is_swapped != (calls.count(SWAP) % 2 == 1)


def locks_of(calls: Calls) -> frozenset[str]:
    return frozenset(WHOLE_SHARD if call in COVERING else call[0] for call in calls)


def effects_of(calls: Calls) -> Calls:
    return tuple(call for call in calls if call[1])


@cache
def calls_of(transcript: Transcript) -> Calls:
    return tuple(call for call, _ in transcript)


@cache
def owners_of(calls: Calls, is_swapped: bool) -> frozenset[int]:
    """Returns the owners of the keys that the calls name. The calls after a swap use the exchanged maps."""
    return frozenset(owner(call[0], is_swapped_after(calls[:at], is_swapped))
                     for at, call in enumerate(calls) if call not in COVERING)


@cache
def execute(program: Program, values: Values, host: int | None = None, transcript: Transcript = (),
            is_swapped: bool = False, is_swapped_for_node: bool = False) -> Run:
    """Runs a program on its host, or on one unsharded server if the host is None."""
    remote: Calls = ()
    local: Calls = ()

    def make_call(key: str, amount: int) -> int:
        nonlocal local, remote
        call, result = (key, amount), 0
        is_local = key in keys_of(host, is_swapped_after(local, is_swapped))
        if is_local or call in COVERING:
            local += (call,)
            listed = keys_of(host, is_swapped_after(local, is_swapped_for_node))
            result = result_of(call, applied(values, local), listed)
        if not is_local and host is not None:
            remote += (call,)
            result += transcript[len(remote) - 1][1] if remote == calls_of(transcript)[:len(remote)] else 0
        return result

    reply = program(make_call)
    return Run(reply, remote, locks_of(local), effects_of(local))


@cache
def serve(calls: Calls, values: Values, shard: int, is_swapped: bool, is_swapped_for_node: bool) -> Part:
    """Runs the calls that the node sends to one shard."""
    own: Calls = ()
    results, is_owned = [], True
    for call in calls:
        listed = keys_of(shard, is_swapped_after(own, is_swapped_for_node))
        is_sent = call in COVERING or call[0] in listed
        if is_sent:
            is_owned &= call in COVERING or owner(call[0], is_swapped_after(own, is_swapped)) == shard
            own += (call,)
        results.append(result_of(call, applied(values, own), listed) if is_sent else 0)
    return Part(tuple(results), locks_of(own), effects_of(own), is_owned)


@cache
def with_results(transcript: Transcript, results: Values) -> Transcript:
    return tuple((call, result + more) for (call, result), more in zip(transcript, results, strict=True))


def with_shard(shards: tuple[Shard, ...], number: int, shard: Shard) -> tuple[Shard, ...]:
    return (*shards[:number], shard, *shards[number + 1:])


@cache
def final_values(shards: tuple[Shard, ...]) -> Values:
    values = []
    for at, key in enumerate(KEYS):
        owners = [shard for number, shard in enumerate(shards) if owner(key, shard.map.is_swapped) == number]
        if len(owners) != 1:
            raise ViolationError(f"the key {key} has {len(owners)} owners")
        values.append(owners[0].values[at])
    return tuple(values)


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

    def write(self, state: State, request: Request, effects: Calls) -> State:
        """Commits the effects. A swap brings the map that the node has computed, and the higher epoch prevails."""
        if not effects:
            return state
        shard = state.shards[request.shard]
        new_map = shard.map
        keeps_map = self.mutant == "prepare-drops-owners" and request.verb == "prepare"
        if SWAP in effects and request.map.epoch >= shard.map.epoch and not keeps_map:
            new_map = Map(request.map.epoch + 1, is_swapped_after(effects, request.map.is_swapped))
        shard = Shard(applied(shard.values, effects), raised(shard.versions, effects), new_map, shard.fence)
        return state._replace(shards=with_shard(state.shards, request.shard, shard), maps=state.maps | {new_map})

    def is_locked(self, state: State, request: Request, keys: frozenset[str]) -> bool:
        """The lock of a whole shard excludes all other locks and keys of that shard."""
        for lock in state.locks:
            if lock.prepare.shard != request.shard:
                continue
            is_kept_out = WHOLE_SHARD in lock.keys and keys and self.mutant != "keys-ignore-shard-lock"
            if keys & lock.keys or is_kept_out or (WHOLE_SHARD in keys and self.mutant != "shard-lock-ignores-keys"):
                return True
        return False

    def is_blocked(self, state: State, request: Request, keys: frozenset[str], effects: Calls) -> bool:
        return self.is_locked(state, request, keys) or any(
            shard == request.shard and holder != request.client and key in dict(effects)
            for shard, key, holder in state.pins)

    def is_outdated(self, shard: Shard, request: Request) -> bool:
        """A covering request names the keys of its shard, and a swap must raise the epoch (leader/swapping.c)."""
        calls = calls_of(request.transcript)
        if request.map == shard.map or COVERING.isdisjoint(calls):
            return False
        if SWAP in calls and request.map.epoch < shard.map.epoch and self.mutant != "swap-with-old-epoch":
            return True
        owns_all = keys_of(request.shard, request.map.is_swapped) <= keys_of(request.shard, shard.map.is_swapped)
        return not owns_all and self.mutant != "list-by-old-map"

    def stamp(self, shard: Shard, request: Request, keys: frozenset[str]) -> tuple[int, Values]:
        """A swap changes all keys of a shard, even those that stay there."""
        epoch = 0 if self.mutant == "validate-misses-swap" else shard.map.epoch
        return request.shard, (epoch, *(shard.versions[at] for at, key in enumerate(KEYS) if key in keys))

    def run_on_host(self, state: State, request: Request) -> tuple[State, str, Run]:
        shard = state.shards[request.shard]
        run = execute(self.programs[request.client], shard.values, request.shard, request.transcript,
                      shard.map.is_swapped, request.map.is_swapped)
        recorded = calls_of(request.transcript)
        matches = run.calls == recorded
        if self.mutant == "decide-on-prefix":
            matches = run.calls == recorded[:len(run.calls)]
        if self.mutant == "decide-with-more-calls" and recorded:
            matches = run.calls[:len(recorded)] == recorded
        if self.mutant == "compare-only-keys":
            matches = [key for key, _ in run.calls] == [key for key, _ in recorded]
        locks_shard = request.verb == "decide" and self.mutant != "host-skips-shard-lock"
        keys = run.keys if locks_shard else run.keys - {WHOLE_SHARD}
        if self.is_blocked(state, request, keys, run.effects) and self.mutant != "host-ignores-locks":
            return state, "refused", run
        if self.is_outdated(shard, request):
            return state, "refused", run
        if request.verb == "decide":
            if request.fence != shard.fence and self.mutant != "ignore-fence":
                return state, "refused", run
            if not matches:
                return state, "differs", run
            state = self.write(state, request, run.effects)
            return state._replace(commits=state.commits | {id_of(request)}), "committed", run
        only_reads = self.mutant == "ignore-probed-effects" or not effects_of(run.calls)
        only_reads &= TOTAL not in run.calls or self.mutant == "list-without-locks"
        if not run.calls or (self.mutant == "decide-after-probes" and matches and only_reads and run.effects):
            return self.write(state, request, run.effects), "committed", run
        return state, "read" if matches and only_reads and not run.effects else "differs", run

    def run_on_owner(self, state: State, request: Request) -> tuple[State, Part | None]:
        """Probes, prepares or validates the calls of one shard. The part is None after a refusal."""
        shard = state.shards[request.shard]
        part = serve(calls_of(request.transcript), shard.values, request.shard, shard.map.is_swapped,
                     request.map.is_swapped)
        if (not part.is_owned and self.mutant != "serve-foreign-keys") or self.is_outdated(shard, request):
            return state, None
        if request.verb == "validate":
            is_locked = self.is_locked(state, request, part.keys) and self.mutant != "validate-ignores-locks"
            has_changed = self.stamp(shard, request, part.keys) not in request.stamps
            return state, part if self.mutant == "skip-validation" or not (is_locked or has_changed) else None
        if self.is_blocked(state, request, part.keys, part.effects):
            return state, None
        if request.verb == "prepare":
            locked = locks_of(part.effects) if self.mutant == "reads-unlocked" else part.keys
            if self.mutant == "lock-only-existing-keys" and WHOLE_SHARD in locked:
                locked = frozenset(key for key, value in zip(KEYS, shard.values, strict=True) if value)
            state = state._replace(locks=state.locks | {Lock(request._replace(transcript=()), locked, part.effects)})
        if self.case.has_pins:
            pinned = {(request.shard, key, request.client) for key in part.keys}
            state = state._replace(pins=state.pins | pinned)
        return state, part

    def finish(self, state: State, request: Request) -> State:
        for lock in state.locks:
            if id_of(lock.prepare) == id_of(request) and lock.prepare.shard == request.shard:
                state = self.write(state, lock.prepare, lock.effects if request.verb == "commit" else ())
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
        if not has_committed and state.shards[host].fence <= prepare.fence:
            fenced = state.shards[host]._replace(fence=prepare.fence + 1)
            state = state._replace(shards=with_shard(state.shards, host, fenced))
        return self.finish(state, Request("commit" if has_committed else "abort", prepare.shard, *id_of(prepare)))

    # ---- The client's node -------------------------------------------------------------------------------------------

    def end(self, state: State, index: int, outcome: str, reply: object = None) -> State:
        if outcome != "uncertain" and state.pins:
            state = state._replace(pins=frozenset(held for held in state.pins if held[2] != index))
        return update(state, index, Client(outcome, reply, state.clients[index].predecessors))

    def participants(self, request: Request) -> frozenset[int]:
        calls = calls_of(request.transcript)
        if COVERING.isdisjoint(calls):
            return owners_of(calls, request.map.is_swapped)
        return frozenset(range(self.case.shards)) - {self.hosts[request.client]}

    def tell_owners(self, state: State, verb: str, request: Request) -> State:
        told = {Request(verb, shard, *id_of(request)) for shard in self.participants(request)}
        return state._replace(strays=state.strays | told)

    def send(self, state: State, client: Client, request: Request) -> State:
        shards = {self.hosts[request.client]} if request.verb in ("run", "decide") else self.participants(request)
        awaited = frozenset(request._replace(shard=shard) for shard in shards)
        return update(state, request.client, client._replace(awaited=awaited, transcript=request.transcript))

    def start_round(self, state: State, index: int, calls: Calls) -> Iterator[State]:
        """The node is free to choose its map, and to choose between probes and prepares."""
        client, host = state.clients[index]._replace(reply=None, stamps=frozenset()), self.hosts[index]
        transcript = tuple((call, 0) for call in calls)
        if not calls:
            yield self.send(state, client, Request("run", 0, index))
        elif client.round == ROUNDS:
            yield self.end(state, index, "rejected")
        else:
            number = 0 if self.mutant == "same-id" else client.round
            for known in (known for known in state.maps if host not in owners_of(calls, known.is_swapped)):
                yield self.send(state, client, Request("probe", 0, index, transcript=transcript, map=known))
                yield self.send(state, client._replace(round=client.round + 1),
                                Request("prepare", 0, index, number, state.shards[host].fence, transcript, known))

    def retry(self, state: State, request: Request) -> Iterator[State]:
        """After a swap, the host may own other keys than before, so a new run can make other calls."""
        yield from self.start_round(state, request.client, calls_of(request.transcript))
        if len(state.maps) > 1:
            yield from self.start_round(state, request.client, ())

    def hear_host(self, state: State, request: Request) -> Iterator[State]:
        state, verdict, run = self.run_on_host(state, request)
        index, client = request.client, state.clients[request.client]
        if request.verb == "decide":
            state = self.tell_owners(state, "commit" if verdict == "committed" else "abort", request)
        if verdict == "committed":
            yield self.end(state, index, "replied", run.reply)
        elif verdict == "read":
            validation = request._replace(verb="validate", stamps=client.stamps)
            yield self.send(state, client._replace(reply=run.reply), validation)
        elif verdict == "differs":
            yield from self.start_round(state, index, run.calls)
        elif request.verb == "decide":
            yield from self.retry(state, request)

    def hear_owner(self, state: State, request: Request) -> Iterator[State]:
        state, part = self.run_on_owner(state, request)
        index, client = request.client, state.clients[request.client]
        if part is None:
            if request.verb == "prepare":
                state = self.tell_owners(state, "abort", request)
            if request.verb != "probe":
                yield from self.retry(state, request)
            return
        transcript = client.transcript if request.verb == "validate" else with_results(client.transcript, part.results)
        if request.verb == "probe":
            stamp = self.stamp(state.shards[request.shard], request, part.keys)
            client = client._replace(stamps=client.stamps | {stamp})
        if len(client.awaited) > 1:
            yield update(state, index, client._replace(awaited=client.awaited - {request}, transcript=transcript))
        elif request.verb == "validate":
            yield self.end(state, index, "replied", client.reply)
        else:
            verb = "decide" if request.verb == "prepare" else "run"
            yield self.send(state, client, request._replace(verb=verb, transcript=transcript))

    def give_up(self, state: State, index: int) -> Iterator[State]:
        """The node crashes or times out. Its requests may still arrive, and their replies are lost."""
        awaited = state.clients[index].awaited
        request = min(awaited)
        if request.verb in ("probe", "validate"):
            return
        state = state._replace(strays=state.strays | awaited, faults_left=state.faults_left - 1)
        yield self.end(state, index, "uncertain")
        if request.verb == "prepare" or (request.verb, self.mutant) == ("decide", "abort-after-timeout"):
            yield from self.retry(self.tell_owners(state, "abort", request), request)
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
        for shard in {held[0] for held in state.pins}:
            yield state._replace(pins=frozenset(held for held in state.pins if held[0] != shard))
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

    def explains(self, state: State, order: tuple[int, ...], final: Values) -> bool:
        values = EMPTY
        for at, index in enumerate(order):
            client, run = state.clients[index], execute(self.programs[index], values)
            has_other_reply = client.outcome == "replied" and client.reply != run.reply
            if has_other_reply or not client.predecessors <= set(order[:at]):
                return False
            values = applied(values, run.effects)
        return values == final

    def check(self, state: State) -> None:
        """Checks a state in which all clients have ended, as if its stray requests were lost."""
        if state.locks and not any(True for _ in self.repairs(state._replace(faults_left=0))):
            raise ViolationError("a lock has outlived its coordinator")
        if state.locks:
            return
        values = final_values(state.shards)
        if (state.clients, values) in self.histories:
            return
        self.histories.add((state.clients, values))
        replied = {at for at, client in enumerate(state.clients) if client.outcome == "replied"}
        possible = [at for at, client in enumerate(state.clients) if client.outcome != "rejected"]
        orders = (order for count in range(len(possible) + 1) for order in permutations(possible, count))
        if not any(replied <= set(order) and self.explains(state, order, values) for order in orders):
            replies = [client.reply if client.outcome == "replied" else client.outcome for client in state.clients]
            raise ViolationError(f"no serial order has the replies {replies} and the values {values}")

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
    return lambda call: call(key, 1)


def read(*keys: str) -> Program:
    return lambda call: tuple(call(key, 0) for key in keys)


def transfer(source: str, target: str) -> Program:
    return lambda call: (call(source, -1), call(target, 1))


def copy(source: str, target: str) -> Program:
    """The amount of the second call depends on the result of the first."""
    return lambda call: call(target, call(source, 0) + 1)


def follow(pointer: str, first: str, second: str) -> Program:
    """The key of the second call depends on the result of the first."""
    return lambda call: call(second if call(pointer, 0) else first, 1)


def count_to(limit: str, *keys: str) -> Program:
    """The number of calls falls and rises again with the value of the first key."""
    return lambda call: tuple(call(key, 1) for key in keys[:len(keys) - call(limit, 0) % 2])


def read_or_claim(flag: str, remote: str) -> Program:
    """The program either reads a remote key, or writes without any remote call."""
    return lambda call: call(flag, 10) if call(flag, 0) else call(remote, 0)


def script(*calls: Call) -> Program:
    return lambda call: tuple(call(*arguments) for arguments in calls)


def store_total(key: str) -> Program:
    return lambda call: call(key, call(*TOTAL) + 1)


CASES = {
    "opposite-orders": Case([(0, transfer("a0", "a1")), (1, transfer("a1", "a0"))], faults=2),
    "write-skew": Case([(0, copy("a1", "a0")), (1, copy("a0", "a1"))], faults=1),
    "pins": Case([(0, copy("a1", "a0")), (1, copy("a0", "a1"))], faults=0, has_pins=True),
    "computed-key": Case([(0, follow("a1", "a2", "b1")), (1, increment("a1")), (2, read("a2"))], faults=1),
    "computed-amount": Case([(0, copy("a0", "a1")), (0, increment("a0")), (1, read("a1"))], faults=1),
    "call-count": Case([(0, count_to("a0", "a1", "a2")), (0, increment("a0")), (0, increment("a0"))], faults=1),
    "three-writers": Case([(0, copy("a1", "a0")), (1, copy("a2", "a1")), (2, copy("a0", "a2"))], faults=0),
    "snapshot": Case([(0, read("a1", "a2")), (1, transfer("a1", "a2"))], faults=1),
    "real-time": Case([(0, read("a0", "a1")), (1, increment("a1")), (0, increment("a0"))], faults=1),
    "late-local-write": Case([(0, read_or_claim("a0", "a1")), (0, increment("a0"))], faults=1),
    "listing": Case([(0, script(TOTAL)), (1, transfer("a1", "a0"))], faults=1, shards=2),
    "phantom": Case([(0, store_total("a0")), (1, copy("a0", "a1"))], faults=0, shards=2),
    "flush": Case([(0, script(FLUSH)), (2, transfer("a2", "a1"))], faults=0),
    "swap-and-write": Case([(0, script(SWAP)), (1, transfer("a1", "a0"))], faults=1, shards=2),
    "swap-and-route": Case([(0, script(SWAP)), (2, increment("a0"))], faults=0),
    "swap-and-read": Case([(1, script(("b1", 1), ("b1'", 2))), (2, script(("a2'", 1), SWAP)), (2, read("a2", "b1"))],
                          faults=0),
    "swap-and-list": Case([(0, script(("a0'", 1), SWAP, ("a1", 2))), (1, script(TOTAL))], faults=0, shards=2),
    "two-swaps": Case([(0, script(SWAP, ("a0", 1), SWAP)), (1, script(SWAP))], faults=1, shards=2),
}
MUTANTS = {
    "decide-on-prefix": "call-count",
    "decide-with-more-calls": "call-count",
    "compare-only-keys": "computed-amount",
    "decide-after-probes": "pins",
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
    "keys-ignore-shard-lock": "phantom",
    "shard-lock-ignores-keys": "flush",
    "host-skips-shard-lock": "listing",
    "lock-only-existing-keys": "phantom",
    "list-without-locks": "listing",
    "list-by-old-map": "swap-and-list",
    "serve-foreign-keys": "swap-and-route",
    "prepare-drops-owners": "swap-and-write",
    "swap-with-old-epoch": "two-swaps",
    "validate-misses-swap": "swap-and-read",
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
