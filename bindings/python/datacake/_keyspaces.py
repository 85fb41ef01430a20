"""Creates, changes and fills sharded keyspaces."""
import operator
from collections.abc import Mapping
from typing import Any

from . import _c, errors
from ._c import ffi, lib
from ._job import Job
from ._operations import check_confirmed, operate, reword
from ._progress import Progress
from ._runtime import Runtime, through
from ._values import Duration


def checked_shards(shards: int) -> int:
    if not 1 <= operator.index(shards) <= 1024:
        raise errors.InvalidError(f"shards must be from 1 to 1024, not {shards}")
    return shards


def _checked_replicas(replicas: int) -> int:
    if not 1 <= operator.index(replicas) <= 7:
        raise errors.InvalidError(f"replicas must be from 1 to 7, not {replicas}")
    return replicas


def c_name(name: str) -> Any:
    return ffi.new("char[]", _c.name(name))


async def operate_with_counts(runtime: Runtime, name: str, replicas: int | Mapping[str, int], timeout: Duration | None,
                              progress: Progress | None, **members: Any) -> None:
    """Run an operation on a keyspace with one replica count, or with a count for each data center."""
    if isinstance(replicas, Mapping):
        if not replicas:
            raise errors.InvalidError("replicas must name at least one data center")
        counts = [{"name": c_name(center), "replicas": _checked_replicas(count)} for center, count in replicas.items()]
        members.update(data_centers=ffi.new("cake_data_center_replicas_t[]", counts), data_center_count=len(counts))
    else:
        members.update(count=_checked_replicas(replicas))
    await operate(runtime, timeout, progress, keyspace=c_name(name), **members)


async def copy_keyspace(runtime: Runtime, source: str, target: str, shards: int | None, replicas: int | None,
                        confirm: bool, until_idle: Duration | None, unverified: bool) -> None:
    job = Job(None, runtime.gate)
    members = {"from": c_name(source), "to": c_name(target), "confirm": _c.flag("confirm", confirm),
               "idle_ms": _c.milliseconds(until_idle), "may_be_unverified": _c.flag("unverified", unverified),
               "shards": 0 if shards is None else checked_shards(shards),
               "replicas": 0 if replicas is None else _checked_replicas(replicas)}

    def work() -> None:
        options = _c.sized("cake_copy_options_t", is_canceled=lib.is_backup_canceled, arg=job.state, **members)
        outcome = _c.sized("cake_cluster_outcome_t")
        err = through(runtime.gate, "keyspace_copy", runtime.node[0], options, outcome)
        message = reword(_c.text(outcome.message))
        check_confirmed(outcome, err, message)
        job.check(err, message)

    runtime.check_may_wait()
    await job.run(work)
