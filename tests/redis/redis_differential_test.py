"""Sends the same random commands to a cache database and to Valkey or Redis, and compares the replies and the data.

DATACAKE_SEED selects the seed of the first round, and DATACAKE_ROUNDS the number of rounds. Rounds are independent,
so a failed round can be repeated with its own seed and DATACAKE_ROUNDS=1."""
# ctest: peer: Redis or Valkey is the reference
import contextlib
import os
import pathlib
import random
import re
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import PATIENCE_S, Cluster, main, wait_for
from support.redis_client import Client
from support.redis_grammar import COMMANDS, KEYS, STREAM_COMMANDS, STREAM_KEYS, documented_commands, generate
from support.redis_server import NO_PEER, find_peer, is_current_redis, is_valkey

SERVER = find_peer()
SEED = int(os.environ.get("DATACAKE_SEED", "1"))
ROUNDS = int(os.environ.get("DATACAKE_ROUNDS", "150"))

# Each pattern matches the text "COMMAND => Datacake's reply != the other server's reply". Any difference ends its
# round, because the data may differ afterwards.
ACCEPTED_DIFFERENCES = {
    "A command with two faults can report either fault.": r"=> '-(ERR|WRONGTYPE)' != '-(ERR|WRONGTYPE)'$",
    "Redis does not validate these arguments if the key is missing.":
        r"^([HSZ]SCAN|LINDEX|BITCOUNT|BITPOS|GETEX) .* => '-ERR' != (\['\*', '\$0', \['\*'\]\]|'([$:]-1|_|:0)')$",
    "Valkey truncates the index of LSET to 32 bits.": r"^LSET \S+ -?\d{10,} .* => '-ERR' != '\+OK'$",
    "Redis 7.0 lets XSETID go below a deleted ID.": r"^XSETID .* => '-ERR' != '\+OK'$",
    "A set has no order of its own.": r"^SORT_RO t\d BY NOSORT.* => \[.* != \[",
}
ONLY_IN_VALKEY = {"DELIFEQ", "IFEQ", "NOVALUES", "WITHSCORE"}
ONLY_IN_REDIS_8 = {"IFNE", "IFDEQ", "IFDNE", "DIFF", "DIFF1", "ANDOR", "ONE", "XDELEX", "XACKDEL", "KEEPREF", "DELREF",
                   "ACKED"}
# consistent_keys_test.py tests the commands after RANDOMKEY, which work differently or not at all in a cache database.
NOT_COMPARABLE = {"OBJECT", "RANDOMKEY", "DUMP", "RESTORE", "MOVE", "PFADD", "PFCOUNT", "PFMERGE", "HEXPIRE",
                  "HEXPIREAT", "HEXPIRETIME", "HPEXPIRE", "HPEXPIREAT", "HPEXPIRETIME", "HTTL", "HPTTL", "HPERSIST",
                  "HGETDEL", "HGETEX", "HSETEX"}
NOT_COMPARABLE |= {"DELEX", "DIGEST", "MSETEX"}  # Debian's servers lack these commands, which string_test.c tests.
UNORDERED = {"KEYS", "HGETALL", "HKEYS", "HVALS", "HRANDFIELD", "SMEMBERS", "SDIFF", "SINTER", "SUNION", "SPOP",
             "SRANDMEMBER", "ZRANDMEMBER"}
TIME_UNITS = {"TTL": 1, "EXPIRETIME": 1, "PTTL": 1000, "PEXPIRETIME": 1000}
SCRIPTS = ["return redis.pcall(unpack(ARGV))", "redis.setresp(3) return redis.pcall(unpack(ARGV))"]
INITIAL_DATA = ["FLUSHDB", "SET s1 10", "HSET h1 a 1 b x", "RPUSH l1 2 1 10 1", "SADD t1 a 1 2",
                "ZADD z1 1 a 1 b 2.5 1", "ZADD LEX 0 a 0 b 0 c 0 2", "GEOADD GEO 13.5 38 a 15.2 37.1 b"]
READ_BY_TYPE = {"+string": "GET {}", "+hash": "HGETALL {}", "+list": "LRANGE {} 0 -1", "+set": "SMEMBERS {}",
                "+zset": "ZRANGE {} 0 -1 WITHSCORES", "+none": "EXISTS {}"}
INITIAL_STREAMS = ["FLUSHDB", "SET s1 10", *(f"XADD x1 {entry_id} a b" for entry_id in ("1-1", "2", "3", "3-1")),
                   "XGROUP CREATE x1 g 0", "XGROUP CREATE x2 g $ MKSTREAM",
                   "XREADGROUP GROUP g alice COUNT 2 STREAMS x1 >"]
# These fields of XINFO depend on the clock or on the implementation. Patch releases of Redis have corrected the lag.
VARIABLE_FIELDS = {"$idle", "$inactive", "$seen-time", "$active-time", "$radix-tree-keys", "$radix-tree-nodes",
                   "$entries-read", "$lag"}
# Redis 8 has added these fields for idempotent producers and for XNACK, which Datacake and Valkey lack.
VARIABLE_FIELDS |= {"$idmp-duration", "$idmp-maxsize", "$pids-tracked", "$iids-tracked", "$iids-added",
                    "$iids-duplicates", "$nacked-count"}

Command = list[str]


class Connection:
    """A client that keeps the RESP type of each reply, as the first character or the first item of a list."""

    def __init__(self, family: int, address: Any) -> None:
        with socket.socket(family) as connection:
            connection.settimeout(PATIENCE_S)
            wait_for("the server's socket", lambda: connection.connect_ex(address) == 0)
            self.file = connection.makefile("rwb")

    def send(self, commands: list[Command]) -> None:
        for command in commands:
            text = f"*{len(command)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in command)
            self.file.write(text.encode("latin-1"))
        self.file.flush()

    def read(self) -> Any:
        """An error is reduced to its code, because the messages differ between versions."""
        line = self.file.readline()[:-2].decode("latin-1")
        kind, text = line[0], line[1:]
        if kind in "*%~" and text != "-1":
            return [kind, *(self.read() for _ in range(int(text) * (2 if kind == "%" else 1)))]
        if kind == "$" and text != "-1":
            return kind + self.file.read(int(text) + 2)[:-2].decode("latin-1")
        return line.split()[0] if kind == "-" else line


def sort_items(reply: list[Any], has_pairs: bool) -> list[Any]:
    size = 2 if has_pairs and not isinstance(reply[-1], list) else 1
    return [reply[0], *sorted(reply[i:i + size] for i in range(1, len(reply), size))]


def round_coordinates(reply: Any) -> Any:
    if isinstance(reply, list):
        return [round_coordinates(item) for item in reply]
    return re.sub(r"\d+\.\d{7,}", lambda number: f"{float(number[0]):.6f}", reply)


def without_times(reply: Any) -> Any:
    """Removes the variable fields from a reply of XINFO or XPENDING, and the times of pending entries."""
    if not isinstance(reply, list):
        return reply
    if len(reply) in (4, 5) and re.fullmatch(r"\$\d+-\d+", str(reply[1])) and str(reply[-1]).startswith(":"):
        return [*reply[:-2], reply[-1]]
    return [without_times(item) for before, item in zip(["", *reply], reply, strict=False)
            if VARIABLE_FIELDS.isdisjoint((str(before), str(item)))]


def normalize(command: Command, reply: Any) -> Any:
    """Removes the properties of a reply that Redis does not define."""
    name = command[0]
    if not isinstance(reply, list):
        return reply
    if name == "SCAN":  # A scan may repeat keys.
        return [*reply[:2], set(reply[2])]
    if name.endswith("SCAN"):
        return [*reply[:2], sort_items(reply[2], name != "SSCAN" and "NOVALUES" not in command)]
    if name in ("XINFO", "XPENDING"):
        return without_times(reply)
    if name == "LCS":
        return [reply[0], dict(zip(reply[1::2], reply[2::2], strict=True))]
    if name in UNORDERED:
        return sort_items(reply, name == "HGETALL" or command[-1].startswith("WITH"))
    return round_coordinates(reply) if name.startswith("GEO") else reply


class DifferenceError(Exception):
    """The two servers have sent different replies."""


def compare(command: Command, ours: Any, theirs: Any) -> None:
    if command[0] == "EVAL":
        command = command[3:]
    if command[0] in TIME_UNITS and all(re.fullmatch(r":\d+", reply) for reply in (ours, theirs)):
        is_equal = abs(int(ours[1:]) - int(theirs[1:])) <= PATIENCE_S * TIME_UNITS[command[0]]
    else:
        is_equal = normalize(command, ours) == normalize(command, theirs)
    if not is_equal:
        raise DifferenceError(f"{show(command)} => {ours!r} != {theirs!r}")


def show(command: Command) -> str:
    return " ".join(word if re.fullmatch(r"[!-~]+", word) else ascii(word) for word in command)


class Servers:
    """Two connections to each of the two servers."""

    def __init__(self, port: int, path: str) -> None:
        self.pairs = [(Connection(socket.AF_INET, ("127.0.0.1", port)), Connection(socket.AF_UNIX, path))
                      for _ in range(2)]
        self.history: list[Command] = []

    def exchange(self, commands: list[Command], pair: int = 0) -> list[list[Any]]:
        self.history += commands
        for connection in self.pairs[pair]:
            connection.send(commands)
        return [[connection.read() for connection in self.pairs[pair]] for _ in commands]

    def check(self, commands: list[Command], pair: int = 0) -> list[Any]:
        replies = self.exchange(commands, pair)
        for command, (ours, theirs) in zip(commands, replies, strict=True):
            compare(command, ours, theirs)
        return [ours for ours, _ in replies]

    def check_transaction(self, commands: list[Command], label: Command) -> None:
        ours, theirs = self.exchange([["MULTI"], *commands, ["EXEC"]])[-1]
        if isinstance(ours, list) and isinstance(theirs, list):
            for command, our_item, their_item in zip(commands, ours[1:], theirs[1:], strict=True):
                compare(command, our_item, their_item)
        else:
            compare(label, ours, theirs)


def is_known(command: Command) -> bool:
    return ((ONLY_IN_VALKEY.isdisjoint(command) or is_valkey())
            and (ONLY_IN_REDIS_8.isdisjoint(command) or is_current_redis()))


def draw(rng: random.Random, count: int, in_transaction: bool = False) -> list[Command]:
    """Blocking commands are used only in transactions, where they return immediately."""
    commands: list[Command] = []
    while len(commands) < count:
        name = rng.choice(list(COMMANDS))
        command = generate(rng, name, 0.3)
        if rng.random() < 0.02 and name not in ("ZRANK", "ZREVRANK"):  # Their arity has changed since Redis 7.0.
            command = rng.choice([[name], [*command, "EXTRA"]])
        if is_known(command) and (in_transaction or "timeout" not in COMMANDS[name]):
            commands.append(command)
    return commands


def run_round(servers: Servers, rng: random.Random) -> None:
    servers.history.clear()
    servers.exchange([["UNWATCH"], ["HELLO", rng.choice("23")]])
    servers.check([line.split() for line in INITIAL_DATA])
    for way in rng.sample(["single", "pipeline", "transaction", "script", "watch"], 5):
        if way == "transaction":
            servers.check_transaction(draw(rng, 10, in_transaction=True), ["EXEC"])
        elif way == "script":
            servers.check([["EVAL", rng.choice(SCRIPTS), "0", *command] for command in draw(rng, 8)])
        elif way == "watch":
            (command,) = draw(rng, 1)
            servers.check([["WATCH", *rng.sample(KEYS, 7)]])
            servers.check([command], pair=1)
            servers.check_transaction([["APPEND", "watcher", "x"]], ["EXEC", "after", *command])
        else:
            servers.check(draw(rng, 1 if way == "single" else 20))
    types = servers.check([["TYPE", key] for key in KEYS])
    reads = [READ_BY_TYPE[kind].format(key).split() for key, kind in zip(KEYS, types, strict=True)]
    servers.check(reads + [["TTL", key] for key in KEYS])


def run_stream_round(servers: Servers, rng: random.Random) -> None:
    servers.history.clear()
    servers.exchange([["HELLO", rng.choice("23")]])
    commands = [line.split() for line in INITIAL_STREAMS]
    for name in rng.choices([*STREAM_COMMANDS, *["XADD", "XREADGROUP"] * 3], k=40):
        command = generate(rng, name, 0.15)
        if not is_known(command):
            continue
        if name in ("XREADGROUP", "XCLAIM", "XAUTOCLAIM"):  # Redis 7.0 creates a consumer only if it gets an entry.
            commands += [["XGROUP", "CREATECONSUMER", key, *command[2:4]] for key in STREAM_KEYS if key in command]
        in_script = rng.random() < 0.1 and command[0] not in ("XINFO", "XREAD", "XREADGROUP")  # Lua reorders maps.
        commands.append(["EVAL", rng.choice(SCRIPTS), "0", *command] if in_script else command)
    servers.check(commands + [["XINFO", "STREAM", key, "FULL"] for key in STREAM_KEYS])


@contextlib.contextmanager
def reference_server(cluster: Cluster) -> Iterator[str]:
    path = str(cluster.dir / "socket")
    with subprocess.Popen(["redis-server", "--port", "0", "--unixsocket", path, "--save", "", "--logfile", "log"],
                          executable=SERVER, cwd=cluster.dir, env={**os.environ, "LC_ALL": "C"}) as process:
        try:
            yield path
        finally:
            process.kill()


def test_the_grammar_has_every_data_command(_: Cluster) -> None:
    without_data = {"Connection", "Pub/sub", "Scripts and functions", "Server", "Transactions"}
    names = {name for name, (section, _right) in documented_commands().items() if section not in without_data}
    missing = names - {*COMMANDS, *STREAM_COMMANDS}
    assert missing == NOT_COMPARABLE, missing


def compare_rounds(cluster: Cluster, mode: str, run: Callable[[Servers, random.Random], None]) -> None:
    node = cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", f"0={mode}")
    failures = []
    with reference_server(cluster) as path:
        servers = Servers(Client(node).port, path)
        for seed in range(SEED, SEED + ROUNDS):
            try:
                run(servers, random.Random(seed))
            except DifferenceError as difference:
                if not any(re.search(pattern, str(difference)) for pattern in ACCEPTED_DIFFERENCES.values()):
                    failures.append(f"seed {seed}: {difference}\n    sent: {'; '.join(map(show, servers.history))}")
    assert not failures, f"Datacake (left) differs from {SERVER} (right):\n" + "\n".join(failures)


def test_random_commands_have_the_same_results(cluster: Cluster) -> None:
    compare_rounds(cluster, "cache", run_round)


def test_random_stream_commands_have_the_same_results(cluster: Cluster) -> None:
    compare_rounds(cluster, "consistent", run_stream_round)


if not SERVER:
    print(f"skipped: {NO_PEER}")
    sys.exit(0)
sys.exit(main(globals()))
