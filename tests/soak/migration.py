#!/usr/bin/env python3
"""Migrates a real Redis or Valkey server under continuous writes, and compares every key with redis-py.

  tests/soak/migration.py BIN_DIR [--server PROGRAM] [--keys N] [--nodes N] [--method METHOD]

While the migration runs, the script breaks the replication connection. With three nodes, it also kills the node that
the migration writes to. At the end, it exports an RDB file, loads that into a new server, and compares again.

The method scan disables PSYNC in the source, and stops the node with SIGSTOP instead of killing it. The node resumes
after the migration. The method aof imports the append-only directory that the source has written under the same load.
"""
import argparse
import multiprocessing
import pathlib
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

import redis  # type: ignore[import]

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))
from processes import DATACAKE, Cluster
from support.redis_server import RedisServer
from support.servers import free_port, memory_bytes, poll, wait_for

DBS = 2
PATIENCE_S = 1200
KINDS = 20
SHORT_TTL_MS = 3000  # Every TTL of the load is either shorter than this, or longer than the test.

# The number of a key determines its type. The script creates the keys from ARGV[1] to ARGV[2].
FILL = """
for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do
  local key, kind = 'k:' .. i, i % 20
  local size = i % 50000 < 20 and 20000 or i % 1000 < 20 and 200 or 3
  if kind < 10 then redis.call('SET', key, 'value \\0\\255' .. i)
  elseif kind == 10 then redis.call('SET', key, i)
  elseif kind == 11 then redis.call('PFADD', key, i, i + 1)
  else
    for j = 1, size do
      if kind == 12 or kind == 13 then redis.call('HSET', key, 'f' .. j, i + j)
      elseif kind == 14 or kind == 15 then redis.call('RPUSH', key, 'item' .. j)
      elseif kind == 16 then redis.call('SADD', key, j)
      elseif kind == 17 then redis.call('SADD', key, 'm' .. j)
      elseif kind == 18 then redis.call('ZADD', key, j / 7, 'm' .. j)
      else redis.call('XADD', key, j .. '-1', 'n', j) end
    end
    if kind == 13 and ARGV[3] == 'field TTLs' then redis.call('HEXPIRE', key, 86400, 'FIELDS', 1, 'f1') end
    if kind == 19 then
      redis.call('XGROUP', 'CREATE', key, 'g', '0')
      redis.call('XREADGROUP', 'GROUP', 'g', 'ada', 'COUNT', 2, 'STREAMS', key, '>')
    end
  end
  if i % 7 == 0 then redis.call('EXPIRE', key, 86400) end
end
"""


def connect(port: int, db: int = 0) -> Any:
    """Returns a client whose replies are not converted."""
    client = redis.Redis("127.0.0.1", port, db, protocol=2, socket_timeout=PATIENCE_S)
    client.response_callbacks.clear()
    return client


def is_up(port: int) -> bool:
    try:
        return connect(port).execute_command("DBSIZE") >= 0
    except redis.RedisError:
        return False


def random_commands(rng: random.Random, keys: int, has_field_ttls: bool) -> list[list[Any]]:
    """Returns a few commands for a random key. Errors, such as that of RENAME on a deleted key, are expected."""
    number = rng.randrange(keys if rng.random() < 0.5 else min(keys, 2000))
    key, other, kind, word = f"k:{number}", f"k:{(number + KINDS) % keys}", number % KINDS, f"m{rng.randrange(9)}"
    session = f"session:{rng.randrange(500)}"
    choices: list[list[list[Any]]] = [
        [["HINCRBY", session, "visits", 1], ["PEXPIRE", session, rng.randrange(50, SHORT_TTL_MS)]],
        [["SET", f"lock:{word}", number, "NX", "PX", 200]],
        rng.choice([[["DEL", key]], [["RENAME", key, other]], [["PERSIST", key]], [["EXPIRE", key, 90000]],
                    [["PEXPIRE", key, 500], ["PERSIST", key]], [["MOVE", key, 1]], [["COPY", key, other, "REPLACE"]]])]
    if kind < 10:
        choices += [[["SET", key, rng.randbytes(20)]], [["APPEND", key, word]], [["SETBIT", key, 70, 1]],
                    [["SETNX", key, word]], [["MSET", key, word, other, word]]]
    elif kind == 10:
        choices += [[["INCR", key]], [["EVAL", "return redis.call('INCRBY', KEYS[1], 2)", 1, key]]]
    elif kind == 11:
        choices += [[["PFADD", key, rng.random()], ["PFCOUNT", key]]]
    elif kind < 14:
        choices += [[["HSET", key, word, number]], [["HDEL", key, word]], [["HINCRBYFLOAT", key, "sum", 0.1]]]
        choices += [[["HEXPIRE", key, 90000, "FIELDS", 1, "f2"]]] if has_field_ttls else []
    elif kind < 16:
        choices += [[["LPUSH", key, word]], [["RPOP", key]], [["LMOVE", key, other, "LEFT", "RIGHT"]]]
    elif kind < 18:
        choices += [[["SADD", key, word]], [["SPOP", key]], [["SMOVE", key, other, word]]]
    elif kind == 18:
        choices += [[["ZINCRBY", key, rng.random(), word]], [["ZPOPMIN", key]], [["GEOADD", key, 10.7, 59.9, word]]]
    else:
        choices += [[["XADD", key, "MAXLEN", "~", 100, "*", "n", word]], [["XACK", key, "g", "1-1"]],
                    [["XREADGROUP", "GROUP", "g", word, "COUNT", 1, "STREAMS", key, ">"]]]
    return rng.choice(choices)


def write_until(stop: Any, written: Any, port: int, keys: int, has_field_ttls: bool) -> None:
    rng, client = random.Random(1), connect(port)
    while not stop.wait(0.02):
        pipeline = client.pipeline(transaction=rng.random() < 0.3)
        for _ in range(50):
            for command in random_commands(rng, keys, has_field_ttls):
                pipeline.execute_command(*command)
        written.value += len(pipeline.execute(raise_on_error=False))


def read_commands(kind: bytes, key: bytes) -> list[Any]:
    commands: dict[bytes, list[Any]] = {
        b"list": ["LRANGE", key, 0, -1], b"set": ["SMEMBERS", key], b"hash": ["HGETALL", key],
        b"zset": ["ZRANGE", key, 0, -1, "WITHSCORES"], b"stream": ["XINFO", "STREAM", key, "FULL", "COUNT", 0]}
    return commands.get(kind, ["GET", key])


def as_dict(pairs: list[Any]) -> dict[Any, Any]:
    return dict(zip(pairs[::2], pairs[1::2]))


def normalize(kind: bytes, value: Any) -> Any:
    if isinstance(value, Exception):
        return str(value)
    if kind == b"string" and value is not None and value.startswith(b"HYLL"):
        return value[:8] + value[16:]  # The bytes in between only cache the count.
    if kind == b"set":
        return sorted(value)
    if kind == b"hash":
        return as_dict(value)
    if kind == b"zset":
        return list(zip(value[::2], map(float, value[1::2])))
    if kind != b"stream":
        return value
    stream = as_dict(value)
    groups = [(group[b"name"], group[b"last-delivered-id"], [(id_, owner, count) for id_, owner, _, count in
                                                             group[b"pending"]])
              for group in map(as_dict, stream[b"groups"])]
    return stream[b"entries"], stream[b"last-generated-id"], stream[b"entries-added"], groups


def pipelined(client: Any, commands: list[list[Any]]) -> list[Any]:
    pipeline = client.pipeline(transaction=False)
    for command in commands:
        pipeline.execute_command(*command)
    replies: list[Any] = pipeline.execute(raise_on_error=False)
    return replies


def read_keys(client: Any, keys: list[bytes], kinds: list[bytes], has_field_ttls: bool) -> list[Any]:
    """Returns the value, the expiry time and the expiry times of two fields. A wrong type gives an error as value."""
    values = pipelined(client, [read_commands(kind, key) for kind, key in zip(kinds, keys)])
    times = pipelined(client, [["PEXPIRETIME", key] for key in keys])
    hashes = [key for kind, key in zip(kinds, keys) if kind == b"hash" and has_field_ttls]
    fields = dict(zip(hashes, pipelined(client, [["HPEXPIRETIME", key, "FIELDS", 2, "f1", "f2"] for key in hashes])))
    return [(normalize(kind, value), at, fields.get(key)) for key, kind, value, at in zip(keys, kinds, values, times)]


def scan(client: Any) -> Iterator[list[bytes]]:
    cursor = None
    while cursor != b"0":
        cursor, keys = client.execute_command("SCAN", cursor or 0, "COUNT", 5000)
        yield keys


def compare_sizes(source: Any, other: Any) -> int:
    """Returns the difference between the numbers of keys. DBSIZE counts an expired key until the server deletes it."""
    def get_difference() -> int:
        return int(abs(source.execute_command("DBSIZE") - other.execute_command("DBSIZE")))
    return 0 if poll(lambda: get_difference() == 0, 10) else get_difference()


def compare(source_port: int, ports: dict[str, int], has_field_ttls: bool) -> int:
    """Compares each server with the source, and returns the number of differences."""
    differences, total = dict.fromkeys(ports, 0), 0
    for db in range(DBS):
        source, others = connect(source_port, db), {name: connect(port, db) for name, port in ports.items()}
        for keys in scan(source):
            kinds = pipelined(source, [["TYPE", key] for key in keys])
            expected = read_keys(source, keys, kinds, has_field_ttls)
            total += len(keys)
            for name, other in others.items():
                for key, wanted, found in zip(keys, expected, read_keys(other, keys, kinds, has_field_ttls)):
                    differences[name] += wanted != found
                    if wanted != found and differences[name] <= 5:
                        print(f"{name}: {key!r} in database {db} is {found!r:.300} instead of {wanted!r:.300}")
        for name, other in others.items():
            differences[name] += compare_sizes(source, other)
    for name, count in differences.items():
        print(f"{name}: compared {total} keys with redis-py, {count} differences")
    return sum(differences.values())


def start_writer(port: int, keys: int, has_field_ttls: bool) -> tuple[multiprocessing.Process, Any, Any]:
    stop = multiprocessing.Event()
    written: Any = multiprocessing.Value("q")
    writer = multiprocessing.Process(target=write_until, args=(stop, written, port, keys, has_field_ttls), daemon=True)
    writer.start()
    return writer, stop, written


def import_directory(source: RedisServer, targets: list[str], keys: int, has_field_ttls: bool) -> None:
    client = connect(source.port)
    writer, stop, written = start_writer(source.port, keys, has_field_ttls)
    client.execute_command("CONFIG", "SET", "aof-timestamp-enabled", "yes", "appendonly", "yes")
    wait_for("the base file", lambda: b"aof_rewrite_in_progress:0" in client.execute_command("INFO"), PATIENCE_S)
    wait_for("the writes", lambda: written.value >= keys // 20, PATIENCE_S)
    stop.set()
    writer.join()
    client.execute_command("CONFIG", "SET", "appendonly", "no")  # The server flushes and closes the file.
    print(f"(stopped after {written.value} writes)", flush=True)
    subprocess.run([DATACAKE, "import", source.dir / "appendonlydir", "--progress=none", *targets], check=True)


def migrate(cluster: Cluster, port: int, targets: list[str], keys: int, has_field_ttls: bool) -> None:
    began, is_scan, stalled = time.monotonic(), False, None
    writer, stop, written = start_writer(port, keys, has_field_ttls)
    process = subprocess.Popen([DATACAKE, "migrate", f"redis://127.0.0.1:{port}", *targets], stdout=subprocess.PIPE,
                               text=True)
    try:
        for line in process.stdout or []:
            print(f"{time.monotonic() - began:6.1f} s  {line}", end="", flush=True)
            is_scan |= line.startswith("scanning")
            if line.startswith("caught up") and is_scan and len(cluster.nodes) >= 3:
                stalled = cluster.nodes[0]
                stalled.pause()
            elif line.startswith("caught up"):
                connect(port).execute_command("CLIENT", "KILL", "TYPE", "replica")
            elif line.startswith("resumed") and len(cluster.nodes) >= 3 and cluster.nodes[0].process:
                cluster.nodes[0].kill()
            elif line.startswith("ready to switch") and not stop.is_set():
                time.sleep(5)
                assert writer.is_alive()
                stop.set()
                writer.join()
                print(f"{time.monotonic() - began:6.1f} s  (stopped after {written.value} writes; the migration has used"
                      f" {memory_bytes(process.pid, 'VmHWM') / 2**20:.0f} MiB)")
                process.send_signal(signal.SIGINT)
        assert process.wait() == 0, "the migration has failed"
        if stalled:
            stalled.process.send_signal(signal.SIGCONT)
    finally:
        process.kill()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin_dir")
    parser.add_argument("--server", default="redis-server")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--method", choices=["replicate", "scan", "aof"], default="replicate")
    options = parser.parse_args()
    flags = ["--rename-command", "PSYNC", ""] if options.method == "scan" else []
    with (Cluster() as cluster,
          RedisServer(options.server, cluster.dir / "source", "--repl-backlog-size", "64mb", *flags) as source,
          RedisServer(options.server, cluster.dir / "copy") as copy):
        port = source.start().port
        has_field_ttls = connect(port).execute_command("COMMAND", "INFO", "HEXPIRE") != [None]
        for first in range(0, options.keys, 10000):
            connect(port).execute_command("EVAL", FILL, 0, first, min(first + 10000, options.keys) - 1,
                                          "field TTLs" if has_field_ttls else "")
        ports = [free_port() for _ in range(options.nodes)]
        for node_port in ports:
            cluster.add(f"--redis=127.0.0.1:{node_port}", "--redis-db=*=consistent")
        wait_for("all replicas", lambda: has_all_replicas(ports[-1], min(options.nodes, 3)))
        targets = [f"--redis=127.0.0.1:{node_port}" for node_port in ports]
        if options.method == "aof":
            import_directory(source, targets, options.keys, has_field_ttls)
        else:
            migrate(cluster, port, targets, options.keys, has_field_ttls)

        wait_for_short_ttls([port, ports[-1]])
        if options.method != "replicate":
            return 1 if compare(port, {"Datacake": ports[-1]}, has_field_ttls) else 0
        is_valkey = b"valkey_version" in connect(port).execute_command("INFO", "server")
        copy.dir.mkdir()
        with (copy.dir / "dump.rdb").open("wb") as file:
            subprocess.run([DATACAKE, "export", "--format", "valkey" if is_valkey and has_field_ttls else "rdb",
                            *targets], stdout=file, check=True)
        return 1 if compare(port, {"Datacake": ports[-1], "the export": copy.start().port}, has_field_ttls) else 0


def wait_for_short_ttls(ports: list[int]) -> None:
    """Waits until a later key has expired on each server, so that no key expires during the comparison."""
    for port in ports:
        connect(port).execute_command("SET", "canary", "", "PX", SHORT_TTL_MS)
    wait_for("the short TTLs", lambda: not any(connect(port).execute_command("EXISTS", "canary") for port in ports))


def has_all_replicas(port: int, count: int) -> bool:
    return is_up(port) and connect(port).execute_command("INFO", "raft").count(b"voter=1") == count


if __name__ == "__main__":
    sys.exit(main())
