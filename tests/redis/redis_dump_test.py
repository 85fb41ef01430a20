"""Exchanges the payloads of DUMP and RESTORE with a real server."""
# ctest: peer: Redis or Valkey writes and reads the payloads
import contextlib
import os
import pathlib
import random
import socket
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import PATIENCE_S, Cluster, main, wait_for
from support.redis_client import Client
from support.redis_server import find_peer

SERVER = find_peer()
LATER_MS = 4_000_000_000_000
NUMBERS = [sign * 2**bits + step for bits in (0, 4, 7, 12, 15, 23, 31, 63) for sign in (1, -1) for step in (-1, 0)]
TEXTS = ["", "007", "-0", b"\0\xff\r\n", "a" * 63, "b" * 64]
LONG_TEXTS = [random.Random(size).randbytes(size) for size in (125, 126, 254, 4095, 4096, 16377, 16379, 70_000)]
SCORES = ["-inf", "-1e300", "-2.5", "0", "0.1", "3", "9007199254740993", "inf"]
# These fields of XINFO depend on the implementation or on its version.
VARIABLE_FIELDS = {b"radix-tree-keys", b"radix-tree-nodes", b"active-time", b"lag", b"nacked-count"}


class RealClient(Client):
    def __init__(self, path: str) -> None:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(PATIENCE_S)
            wait_for("the server's socket", lambda: connection.connect_ex(path) == 0)
            self.file = connection.makefile("rwb")


@contextlib.contextmanager
def real_server(cluster: Cluster) -> Iterator[Client]:
    path = str(cluster.dir / "socket")
    with subprocess.Popen(["redis-server", "--port", "0", "--unixsocket", path, "--save", "", "--logfile", "log"],
                          executable=SERVER, cwd=cluster.dir, env={**os.environ, "LC_ALL": "C"}) as process:
        try:
            yield RealClient(path)
        finally:
            process.kill()


def connect(cluster: Cluster) -> Client:
    return Client(cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=consistent"))


def interleave(first: list[Any], second: list[Any]) -> list[Any]:
    return [item for pair in zip(first, second, strict=True) for item in pair]


def write_commands() -> Iterator[list[Any]]:
    """Gives each type its compact and its large encoding, with integers and strings of every size class."""
    for index, value in enumerate([*NUMBERS, *TEXTS, *LONG_TEXTS, "compressible " * 999]):
        yield ["SET", f"string-{index}", value]
    for name, values in (("small", NUMBERS + TEXTS), ("large", [*LONG_TEXTS, *range(3000)])):
        yield ["RPUSH", f"list-{name}", *values]
        yield ["SADD", f"set-{name}", *values]
        yield ["HSET", f"hash-{name}", *interleave(values, values[::-1])]
        yield ["ZADD", f"zset-{name}", *interleave([SCORES[i % len(SCORES)] for i in range(len(values))], values)]
        yield ["PFADD", f"hyperloglog-{name}", *values]
    for bits in (15, 31, 63):
        yield ["SADD", f"intset-{bits}", -2**bits, 0, 2**bits - 1]
    for index, value in enumerate([*NUMBERS, *TEXTS, *LONG_TEXTS, *range(250)]):
        fields = ["field", value] if index % 5 else [value, "first", 12, "second"]
        yield ["XADD", "stream", f"{1 + index // 3 * 70_000}-{index % 3 * 2**62}", *fields]
    for line in ("XGROUP CREATE stream readers 0", "XGROUP CREATE stream 12 $", "XGROUP CREATE empty g $ MKSTREAM",
                 "XREADGROUP GROUP readers zoe COUNT 4 STREAMS stream >",
                 "XREADGROUP GROUP readers adam COUNT 2 STREAMS stream >", "XCLAIM stream readers adam 0 1-0",
                 "XGROUP CREATECONSUMER stream readers idle", "XDEL stream 70001-0 700001-0",
                 "XADD drained 5-5 f v", "XDEL drained 5-5"):
        yield line.split()


def as_map(reply: list[Any]) -> dict[Any, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True))


def read_key(client: Client, key: bytes) -> Any:
    kind = client("TYPE", key)
    if kind == b"stream":
        return flatten_info(as_map(client("XINFO", "STREAM", key, "FULL", "COUNT", 0)))
    if kind == b"zset":
        return [(name, float(score)) for name, score in as_map(client("ZRANGE", key, 0, -1, "WITHSCORES")).items()]
    if kind == b"hash":
        return as_map(client("HGETALL", key))
    if kind == b"set":
        return set(client("SMEMBERS", key))
    return client("LRANGE", key, 0, -1) if kind == b"list" else client("GET", key)


def flatten_info(info: dict[bytes, Any], path: bytes = b"") -> dict[bytes, Any]:
    flat = {}
    for name, value in info.items():
        if name in (b"groups", b"consumers"):
            for part in map(as_map, value):
                flat.update(flatten_info(part, path + part[b"name"] + b"/"))
        elif name not in VARIABLE_FIELDS:
            flat[path + name] = value
    return flat


def assert_same(first: Client, second: Client, key: bytes) -> None:
    one, other = read_key(first, key), read_key(second, key)
    if first("TYPE", key) == b"stream":  # Each version of Redis has added fields.
        assert one[b"entries"] == other[b"entries"] and all(name in other for name in one if name.endswith(b"/name"))
        one, other = ({name: info[name] for name in one.keys() & other.keys()} for info in (one, other))
    assert one == other, key


def test_every_encoding_goes_to_datacake_and_back(cluster: Cluster) -> None:
    if not SERVER:
        return
    ours = connect(cluster)
    with real_server(cluster) as real:
        for command in write_commands():
            assert not isinstance(real(*command), RuntimeError), command
        keys = real("KEYS", "*")
        assert real("MIGRATE", "127.0.0.1", ours.port, "", 0, 1000 * int(PATIENCE_S), "COPY", "KEYS", *keys) == b"OK"
        for key in keys:
            assert_same(real, ours, key)
        real("CONFIG", "SET", "sanitize-dump-payload", "yes")
        for key in keys:
            assert real("RESTORE", key, 0, ours("DUMP", key), "REPLACE") == b"OK", key
            assert_same(real, ours, key)
        assert real("XREVRANGE", "stream", "+", "-") == ours("XREVRANGE", "stream", "+", "-")
        for key in ("hyperloglog-small", "hyperloglog-large"):
            assert real("PFCOUNT", key) == ours("PFCOUNT", key) > 0
            assert ours("PFADD", key, *range(-500, 0)) == 1
            assert real("RESTORE", key, 0, ours("DUMP", key), "REPLACE") == b"OK"
            assert real("PFCOUNT", key) == ours("PFCOUNT", key)


def test_field_ttls_arrive_from_a_server_that_has_them(cluster: Cluster) -> None:
    if not SERVER:
        return
    ours = connect(cluster)
    with real_server(cluster) as real:
        for value in ("short", "long" * 100):
            real("HSET", "hash", "a", value, "b", 2, "c", 3)
            if real("HPEXPIREAT", "hash", LATER_MS, "FIELDS", 1, "a") != [1]:
                return
            real("HPEXPIREAT", "hash", LATER_MS - 70_000, "FIELDS", 1, "c")
            assert ours("RESTORE", "hash", 0, real("DUMP", "hash"), "REPLACE") == b"OK"
            if b"valkey_version" not in real("INFO", "server"):  # Valkey does not read the encoding of Redis.
                assert real("RESTORE", "hash", 0, ours("DUMP", "hash"), "REPLACE") == b"OK"
            assert_same(real, ours, b"hash")
            for client in (real, ours):
                assert client("HPEXPIRETIME", "hash", "FIELDS", 3, *"abc") == [LATER_MS, -1, LATER_MS - 70_000]


def seal(value: bytes, version: int = 10) -> bytes:
    data, crc = value + version.to_bytes(2, "little"), 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x95AC9329AC4BC9B5 if crc & 1 else 0)
    return data + crc.to_bytes(8, "little")


def test_a_bad_payload_changes_nothing(cluster: Cluster) -> None:
    client = connect(cluster)
    assert client("SET", "key", "old") == b"OK" and client("DUMP", "key") == seal(b"\0\3old")
    group = b"\1g\0\0\0\0\0"
    for payload, error in (
        (seal(b"\0\3new")[:-1], "ERR DUMP payload version or checksum are wrong"),
        (seal(b"\0\3new", 40), "RDB version 40 is not supported"),
        (seal(b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\0"), "the module type ReJSON-RL"),
        (seal(b"\x01\2\1a"), "ERR Bad data format"),
        (seal(b"\x02\0"), "ERR Bad data format"),
        (seal(b"\x18" + (2**48).to_bytes(8, "little") + b"\1\1\1f\1v", 12), "ERR Bad data format"),
        (seal(b"\x13" + bytes(9) + b"\2" + group + group), "two consumer groups have the same name"),
    ):
        assert error in str(client("RESTORE", "key", 0, payload, "REPLACE")) and client("GET", "key") == b"old", error


sys.exit(main(globals()))
