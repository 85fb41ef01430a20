#!/usr/bin/env python3
"""Explores every interleaving of an exclusive run with changes of the leaders, timeouts, and a write of another client.

The rules are those of docs/internals/sharding.md. The script adds 1 to the value of its host, and calls each owner
twice to add 1 there. A deposed leader continues its dialog but cannot log anything, and the next leader runs the same
item again. Any RPC may time out, and the node may undo the run at any time.

The check knows nothing of the protocol. The script takes effect on all shards or on none, its reply says which, and the
results that it has seen fit one order with the other write. The model has no claims, clocks, swaps or failing nodes.

Usage: exclusive_runs.py [CASE | MUTANT]...   The exit status is 0 if all cases pass and all mutants are caught."""
import sys
from collections.abc import Iterator
from typing import NamedTuple

HOST, WRITTEN = 0, 10  # The other client adds WRITTEN to the value of shard 1.


class Case(NamedTuple):
    shards: int
    elections: int
    script_fails: bool = False  # The script reports its results in an error that undoes its writes.
    starts_deposed: bool = False  # The other write has ended before the run, and shard 1 has a leader that missed it.


class Unit(NamedTuple):
    shard: int
    value: int
    is_deposed: bool = False
    sequence: int = 0
    request: object = "open"  # This is the latest message of the unit.
    results: tuple[int, ...] = ()


class State(NamedTuple):
    values: tuple[int, ...]
    due: frozenset[int]  # The leaders of these shards have yet to start their item.
    units: frozenset[Unit]
    sequences: tuple[int, ...]
    elections: int
    has_written: bool
    verdicts: frozenset[tuple[int, object]] = frozenset()  # An owner's verdict is its prepared value, or None.
    phase: str = "opening"
    outbox: frozenset[tuple[int, object]] = frozenset()
    parked: frozenset[Unit] = frozenset()  # The node has taken the requests of these units.


def put(values: tuple[int, ...], index: int, value: int) -> tuple[int, ...]:
    return (*values[:index], value, *values[index + 1:])


class Model:
    def __init__(self, case: Case, mutant: str | None) -> None:
        self.case, self.mutant = case, mutant
        self.calls = [*range(1, case.shards)] * 2

    def end(self, state: State, unit: Unit, verdict: object) -> State:
        state = state._replace(units=state.units - {unit}, parked=state.parked - {unit})
        return state if unit.is_deposed else state._replace(verdicts=state.verdicts | {(unit.shard, verdict)})

    def receive(self, state: State, unit: Unit, answer: object) -> State:
        """The unit continues with the answer of the node."""
        if answer == "final":
            return self.end(state, unit, (unit.value + 1, unit.results) if unit.shard == HOST else unit.value)
        if unit.shard != HOST:
            after = unit._replace(value=unit.value + 1, request=unit.value + 1)
        else:
            results = (*unit.results, answer) if isinstance(answer, int) else ()
            if len(results) == len(self.calls) and self.case.script_fails and self.mutant == "error-is-final":
                return self.end(state, unit, (unit.value, results))
            after = unit._replace(results=results, request=[*self.calls, "final"][len(results)])
        after = after._replace(sequence=unit.sequence + 1)
        return state._replace(units=state.units - {unit} | {after}, parked=state.parked - {unit})

    def serve(self, state: State, unit: Unit) -> State:
        """The node takes the request of the unit."""
        is_expected = unit.sequence == state.sequences[unit.shard] or self.mutant == "no-sequences"
        if state.phase == "undone" or not is_expected or any(other.shard == unit.shard for other in state.parked):
            return self.end(state._replace(phase="undone"), unit, None)
        state = state._replace(parked=state.parked | {unit},
                               sequences=put(state.sequences, unit.shard, state.sequences[unit.shard] + 1))
        if unit.request == "final":
            orders = {(shard, "final") for shard in range(self.mutant != "host-decides-early", self.case.shards)}
            return state._replace(phase="preparing", outbox=state.outbox | orders)
        if isinstance(unit.request, int):
            message = (unit.request, "call") if unit.shard == HOST else (HOST, unit.request)
            return state._replace(outbox=state.outbox | {message})
        if state.phase == "opening" and all(state.sequences):
            return state._replace(phase="running", outbox=frozenset({(HOST, "begin")}))
        return state

    def leader_steps(self, state: State) -> Iterator[State]:
        for shard in state.due:
            yield state._replace(due=state.due - {shard}, units=state.units | {Unit(shard, state.values[shard])})
        for unit in state.units:
            yield self.end(state, unit, None)
            if unit not in state.parked:
                yield self.serve(state, unit)
            for message in state.outbox:
                if unit in state.parked and message[0] == unit.shard:
                    yield self.receive(state._replace(outbox=state.outbox - {message}), unit, message[1])
            if state.elections > 0 and not unit.is_deposed:
                deposed = unit._replace(is_deposed=True)
                yield state._replace(units=state.units - {unit} | {deposed}, due=state.due | {unit.shard},
                                     parked=state.parked - {unit} | ({deposed} if unit in state.parked else set()),
                                     elections=state.elections - 1)

    def successors(self, state: State) -> Iterator[State]:
        verdicts = dict(state.verdicts)
        yield from self.leader_steps(state)
        if state.phase != "undone":
            yield state._replace(phase="undone")
        if state.phase == "preparing" and all(verdicts.get(shard) is not None for shard in self.calls):
            yield state._replace(phase="deciding", outbox=state.outbox | {(HOST, "final")})
        is_busy = any(unit.shard == 1 and not unit.is_deposed for unit in state.units)
        if not state.has_written and (not is_busy or self.mutant == "shard-keeps-serving") and verdicts.get(1) is None:
            yield state._replace(values=put(state.values, 1, state.values[1] + WRITTEN), has_written=True)

    def violation(self, state: State) -> str | None:
        """A later write would follow the run, so the script has to see exactly the values before its own writes."""
        verdicts = dict(state.verdicts)
        if len(verdicts) < self.case.shards or not isinstance(decision := verdicts[HOST], tuple):
            return None
        expected = tuple(state.values[shard] + self.calls[:index + 1].count(shard)
                         for index, shard in enumerate(self.calls))
        if decision[1] != expected and (self.case.starts_deposed or not self.case.script_fails):
            return f"the script has seen {decision[1]} instead of {expected}"
        if not self.case.script_fails and any(verdicts[shard] != state.values[shard] + 2 for shard in self.calls):
            return f"the host has committed, but the verdicts are {verdicts}"
        return None

    def explore(self) -> tuple[bool, str]:
        zeros = (0,) * self.case.shards
        start = State(zeros, frozenset(range(self.case.shards)), frozenset(), zeros, self.case.elections, False)
        if self.case.starts_deposed:
            start = start._replace(values=put(zeros, 1, WRITTEN), has_written=True, units=frozenset({Unit(1, 0, True)}))
        seen, stack, commits = {start}, [start], 0
        while stack:
            state = stack.pop()
            if (text := self.violation(state)) is not None:
                return True, text
            commits += isinstance(dict(state.verdicts).get(HOST), tuple)
            fresh = set(self.successors(state)) - seen
            seen |= fresh
            stack += fresh
        return commits == 0, f"{len(seen)} states, of which {commits} have a reply of the script"


CASES = {
    "two-shards": Case(2, 2),
    "three-shards": Case(3, 1),
    "deposed-owner": Case(2, 1, starts_deposed=True),
    "error": Case(2, 1, script_fails=True, starts_deposed=True),
}
MUTANTS = {
    "no-sequences": "two-shards",
    "host-decides-early": "two-shards",
    "shard-keeps-serving": "two-shards",
    "error-is-final": "error",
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
