"""The status of the sharded Redis databases, and the check that precedes sharding."""
import contextlib
import dataclasses
from collections.abc import Iterator
from typing import Any

from . import _c
from ._c import ffi, lib
from ._runtime import Runtime


@dataclasses.dataclass(frozen=True)
class DatabaseShard:
    """A shard of the sharded databases, which is a Raft group.

    :param leader: The ID of the leader's node, or ``None`` if this node hears from no leader.
    :param replicas: The IDs of the nodes with the replicas. Shard 0 lists none, because it is on the voters.
    :param leaving: ``True`` if the shard gives away its buckets, and is then deleted.
    :param buckets: The number of buckets that the shard owns. A bucket has 16 hash slots.
    :param keys: The number of keys, or 0 if the shard has not reported recently.
    :param size_bytes: The size of the shard's data, or 0 if the shard has not reported recently.
    :param obstacle: The reason why the shard cannot move buckets, or ``None``.
    """

    leader: int | None
    replicas: tuple[int, ...]
    leaving: bool
    buckets: int
    keys: int
    size_bytes: int
    obstacle: str | None


@dataclasses.dataclass(frozen=True)
class DatabaseShards:
    """The status of all sharded databases, which :meth:`Node.database_shards` returns.

    :param databases: The numbers of the sharded databases.
    :param shards: The shards, by their numbers.
    :param misplaced_buckets: About this many buckets have to move until the shards are balanced.
    :param unserved_buckets: This many buckets belong to shards without a leader.
    """

    databases: tuple[int, ...]
    shards: dict[int, DatabaseShard]
    misplaced_buckets: int
    unserved_buckets: int


@dataclasses.dataclass(frozen=True)
class Rejection:
    """The calls of one command that a sharded database would reject for one reason.

    :param command: The name of the command in lowercase.
    :param in_multi: ``True`` if the calls were between ``MULTI`` and ``EXEC``.
    :param reason: The error code and its explanation.
    :param example: The first call, with its keys but without its values.
    :param count: The number of calls.
    """

    command: str
    in_multi: bool
    reason: str
    example: str
    count: int


@dataclasses.dataclass(frozen=True)
class ShardCost:
    """The calls of one command that can need a transaction across shards for one reason.

    :param command: The name of the command in lowercase. A whole transaction counts as one call of ``multi``.
    :param reason: Why the calls can involve several shards.
    :param example: The first call, with its keys but without its values.
    :param hash_tag: A hash tag for the keys of the example, with its braces, or ``None``.
    :param count: The number of calls.
    """

    command: str
    reason: str
    example: str
    hash_tag: str | None
    count: int


@dataclasses.dataclass(frozen=True)
class ShardCheck:
    """The results of a shard check so far, which :meth:`Node.shard_check` returns.

    :param database: The number of the database.
    :param running: ``False`` once the duration has passed.
    :param commands: The number of commands that the check has examined.
    :param rejections: The commands that a sharded database would reject.
    :param cross_shard_commands: The number of commands that belong to the calls in ``costs``.
    :param costs: The calls that can need a transaction across shards.
    """

    database: int
    running: bool
    commands: int
    rejections: list[Rejection]
    cross_shard_commands: int = 0
    costs: list[ShardCost] = dataclasses.field(default_factory=list)


@contextlib.contextmanager
def _report(runtime: Runtime, function: str, callback: Any, about: str = "") -> Iterator[Any]:
    report = ffi.new("report_t *")
    try:
        runtime.call(function, runtime.redis, callback, report, about=about)
        if report.lacks_memory:
            raise MemoryError
        yield report
    finally:
        lib.report_clear(report)


def _read_shard(c: Any) -> DatabaseShard:
    return DatabaseShard(c.leader or None, tuple(c.members[i] for i in range(c.member_count)), c.is_leaving, c.buckets,
                         c.keys, c.bytes, _c.text(c.obstacle) if c.obstacle else None)


def read_database_shards(runtime: Runtime) -> DatabaseShards:
    with _report(runtime, "redis_get_layout", lib.on_layout) as report:
        layout = report.layout
        shards = [layout.shards[i] for i in range(layout.shard_count)]
        return DatabaseShards(tuple(number for number, owners in enumerate(layout.owners) if owners),
                              {shard.number: _read_shard(shard) for shard in shards}, layout.misplaced_buckets,
                              layout.unserved_buckets)


def _read_cost(c: Any) -> ShardCost:
    return ShardCost(_c.text(c.command), _c.text(c.reason), _c.text(c.example), _c.text(c.hash_tag) or None, c.count)


def read_shard_check(runtime: Runtime) -> ShardCheck:
    with _report(runtime, "redis_read_shard_check", lib.on_shard_check, "no shard check has been started") as report:
        check = report.check
        rows = [check.rejections[i] for i in range(check.rejection_count)]
        return ShardCheck(check.db, check.is_running, check.commands,
                          [Rejection(_c.text(c.command), c.is_in_multi, _c.text(c.reason), _c.text(c.example), c.count)
                           for c in rows],
                          check.cross_shard_commands, [_read_cost(check.costs[i]) for i in range(check.cost_count)])
