"""Checks that a history of transactions is strictly serializable.

Every key is a list. A transaction reads whole lists and appends values, and no value is appended twice. The longest
read of a key therefore shows the order of its appends, from which these dependencies follow:

- The append of an element precedes the append of the next element, and every read that includes the element.
- A read precedes the append of the first element that the read lacks.
- A transaction precedes every transaction that began after its reply.

The history is strictly serializable if these dependencies have no cycle. The method is that of Kingsbury and Alvaro,
"Elle: Inferring Isolation Anomalies from Experimental Observations". The history must end with a read of every key."""
import bisect
import collections
import dataclasses
import enum
import graphlib
import itertools
from collections.abc import Iterator, Sequence

# A client cannot know every part of an append. The checker takes these parts from the longest reads.
UNKNOWN = -1  # The reply has no length, or the value is missing because the reply is lost.
UNKNOWN_KEY = "?"  # A script has chosen the key, and its reply is lost. No other key may get the same value.


class Outcome(enum.Enum):
    DONE = "done"
    FAILED = "failed"  # The reply says that the transaction has not run.
    UNCERTAIN = "uncertain"


@dataclasses.dataclass(slots=True)
class Append:
    key: str
    value: int
    length: int = 0  # The reply is the length of the list after the append.


@dataclasses.dataclass(slots=True)
class Read:
    key: str
    values: Sequence[int] = ()


Operation = Append | Read


@dataclasses.dataclass(slots=True, eq=False)
class Transaction:
    operations: list[Operation]
    began: float
    ended: float
    outcome: Outcome = Outcome.DONE
    label: str = ""


Orders = dict[str, Sequence[int]]
Writers = dict[tuple[str, int], Transaction]


def completed_operations(history: Sequence[Transaction]) -> Iterator[tuple[Transaction, Operation]]:
    return ((txn, operation) for txn in history if txn.outcome is Outcome.DONE for operation in txn.operations)


def complete_appends(history: Sequence[Transaction], orders: Orders) -> None:
    """Fills in the unknown parts. An uncertain append of an unknown value explains one element that has no other writer.
    Such appends take the elements in the order in which they began, because no other order can avoid more cycles."""
    appends = [(txn, op) for txn in sorted(history, key=lambda txn: txn.began) if txn.outcome is not Outcome.FAILED
               for op in txn.operations if isinstance(op, Append)]
    explained = {(op.key, op.value) for _, op in appends}
    for txn, op in appends:
        order = orders.get(op.key, ())
        if op.key == UNKNOWN_KEY:
            op.key = next((key for key, values in orders.items() if op.value in values), op.key)
        elif op.value == UNKNOWN and txn.outcome is Outcome.UNCERTAIN:
            op.value = next((value for value in order if (op.key, value) not in explained), op.value)
            explained.add((op.key, op.value))
        elif op.length == UNKNOWN and op.value in order:
            op.length = order.index(op.value) + 1


def check_orders(orders: Orders, writers: Writers) -> Iterator[str]:
    for key, order in orders.items():
        for value, count in collections.Counter(order).items():
            writer = writers.get((key, value))
            if writer is None:
                yield f"{key} contains {value}, which no client has appended"
            elif count > 1:
                yield f"{key} contains {value} more than once: {writer}"
            elif writer.outcome is Outcome.FAILED:
                yield f"{key} contains {value} from a failed transaction: {writer}"


def check_replies(history: Sequence[Transaction], orders: Orders, writers: Writers) -> Iterator[str]:
    lengths: dict[tuple[Transaction, str], int] = {}
    for txn, operation in completed_operations(history):
        order = orders.get(operation.key, ())
        if isinstance(operation, Read):
            before = after = len(operation.values)
            if operation.values != order[:after]:
                yield f"a read of {operation.key} is not a prefix of {order}: {txn}"
        else:
            before, after = operation.length - 1, operation.length
            if operation.value not in order[before:after]:
                yield f"the acknowledged {operation} is lost or has moved in {order}: {txn}"
            if (writer := writers[operation.key, operation.value]) is not txn:
                yield f"two transactions have appended {operation.value} to {operation.key}: {txn} and {writer}"
        if lengths.get((txn, operation.key), before) != before:
            yield f"{operation.key} has changed during a transaction: {txn}"
        lengths[txn, operation.key] = after


def check_atomicity(history: Sequence[Transaction], orders: Orders) -> Iterator[str]:
    for txn in history:
        if txn.outcome is Outcome.UNCERTAIN:
            applied = {op.value in orders.get(op.key, ()) for op in txn.operations if isinstance(op, Append)}
            if len(applied) > 1:
                yield f"only a part of a transaction has run: {txn}"


def data_dependencies(history: Sequence[Transaction], orders: Orders,
                      writers: Writers) -> Iterator[tuple[Transaction, Transaction]]:
    """Yields pairs of an earlier and a later transaction."""
    for key, order in orders.items():
        yield from itertools.pairwise(writers[key, value] for value in order)
    for txn, read in completed_operations(history):
        if isinstance(read, Read):
            order, length = orders[read.key], len(read.values)
            if length > 0:
                yield writers[read.key, order[length - 1]], txn
            if length < len(order):
                yield txn, writers[read.key, order[length]]


def check_cycles(history: Sequence[Transaction], orders: Orders, writers: Writers) -> Iterator[str]:
    """The real-time order would need a quadratic number of edges. The graph therefore has a chain of numbered
    vertices, where vertex N is the moment of reply N. An uncertain transaction can run at any later time."""
    graph: graphlib.TopologicalSorter[Transaction | int] = graphlib.TopologicalSorter()
    for earlier, later in data_dependencies(history, orders, writers):
        if earlier is not later:
            graph.add(later, earlier)
    done = sorted((txn for txn in history if txn.outcome is Outcome.DONE), key=lambda txn: txn.ended)
    for moment, txn in enumerate(done):
        graph.add(moment, moment - 1, txn)
    for txn in history:
        graph.add(txn, bisect.bisect_left(done, txn.began, key=lambda other: other.ended) - 1)
    try:
        graph.prepare()
    except graphlib.CycleError as error:
        cycle = [str(vertex) for vertex in error.args[1][1:] if isinstance(vertex, Transaction)]
        yield f"a cycle of {len(cycle)} transactions, each of which must precede the next:\n" + "\n".join(cycle[:20])


def find_anomalies(history: Sequence[Transaction]) -> list[str]:
    """Returns a description of each anomaly. The search for a cycle requires a history without other anomalies."""
    orders: Orders = {}
    for _, read in completed_operations(history):
        if isinstance(read, Read) and len(read.values) >= len(orders.get(read.key, ())):
            orders[read.key] = read.values
    complete_appends(history, orders)
    writers = {(op.key, op.value): txn for txn in history for op in txn.operations if isinstance(op, Append)}
    anomalies = [*check_orders(orders, writers), *check_replies(history, orders, writers),
                 *check_atomicity(history, orders)]
    return anomalies or list(check_cycles(history, orders, writers))
