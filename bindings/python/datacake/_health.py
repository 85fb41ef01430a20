"""The health report of a node."""
import dataclasses
from typing import Any, Literal

from . import _c
from ._c import ffi, lib
from ._runtime import Runtime

Signal = Literal["serving", "ready", "safe_to_stop"]
SIGNALS: dict[Signal, int] = {"serving": lib.CAKE_SIGNAL_SERVING, "ready": lib.CAKE_SIGNAL_READY,
                              "safe_to_stop": lib.CAKE_SIGNAL_SAFE_TO_STOP}
_SEVERITIES: dict[int, Literal["critical", "warning", "advice"]] = {
    lib.CAKE_SEVERITY_CRITICAL: "critical", lib.CAKE_SEVERITY_WARNING: "warning", lib.CAKE_SEVERITY_ADVICE: "advice"}


@dataclasses.dataclass(frozen=True)
class Finding:
    """A problem of a node or its cluster.

    :param code: The stable name of the kind of the problem, for example ``"no_quorum"``.
    :param severity: ``"critical"`` if requests fail or are about to fail, ``"warning"`` if the cluster needs attention,
        and ``"advice"`` if the configuration could be better.
    :param cause: A description of what is wrong.
    :param remedy: A description of what the operator should do.
    :param group: The name of the affected Raft group, or ``None``.
    :param nodes: The IDs of the nodes that need attention.
    :param local: ``True`` if the problem is this node's own. Otherwise, other nodes may report the same problem.
    """

    code: str
    severity: Literal["critical", "warning", "advice"]
    cause: str
    remedy: str
    group: str | None
    nodes: tuple[int, ...]
    local: bool


@dataclasses.dataclass(frozen=True)
class Quorum:
    """A set of nodes of which a majority must be up.

    :param voters: The number of nodes in the set.
    :param up: The number of those nodes that are up.
    :param failure_tolerance: The number of further nodes that can fail. It is also 0 if the majority is already lost.
    """

    voters: int
    up: int
    failure_tolerance: int


@dataclasses.dataclass(frozen=True)
class Health:
    """The health of a node and its cluster, which :meth:`Node.health` returns.

    :param serving: ``True`` if the node can read its store and its consistent databases.
    :param ready: ``True`` if the node is serving, accepts writes, and has caught up since its start.
    :param safe_to_stop: ``True`` if every quorum survives the loss of the node. ``None`` if the other voters still have
        to confirm that they are up, for which :meth:`Node.wait` asks them.
    :param reasons: The reason for each of these three signals that is not ``True``, by the name of the signal.
    :param store: The quorum of the documents.
    :param registers: The quorum of the registers and locks.
    :param findings: The current problems, with causes before their consequences.
    """

    serving: bool
    ready: bool
    safe_to_stop: bool | None
    reasons: dict[Signal, str]
    store: Quorum
    registers: Quorum
    findings: list[Finding]


def _read_findings(copy: Any) -> list[Finding]:
    findings = []
    while copy:
        c = copy.finding
        findings.append(Finding(_c.text(c.code), _SEVERITIES[c.severity], _c.text(c.cause), _c.text(c.remedy),
                                _c.text(c.group) or None, tuple(c.nodes[i] for i in range(c.node_count)), c.is_local))
        copy = copy.older
    return findings[::-1]


def read_health(runtime: Runtime) -> Health:
    health, copies = _c.sized("cake_health_t"), ffi.new("finding_list_t *")
    try:
        runtime.call("cluster_health", runtime.node[0], health, lib.on_finding, copies)
        if copies.lacks_memory:
            raise MemoryError
        findings = _read_findings(copies.newest)
    finally:
        lib.finding_list_clear(copies)
    reasons = {name: _c.text(health.signals[i].why) for name, i in SIGNALS.items() if health.signals[i].err}
    is_unconfirmed = health.signals[lib.CAKE_SIGNAL_SAFE_TO_STOP].err == lib.CAKE_EUNCERTAIN
    store, registers = (Quorum(c.voters, c.up, c.failure_tolerance) for c in (health.store, health.registers))
    return Health(serving="serving" not in reasons, ready="ready" not in reasons,
                  safe_to_stop=None if is_unconfirmed else "safe_to_stop" not in reasons, reasons=reasons, store=store,
                  registers=registers, findings=findings)
