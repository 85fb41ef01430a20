"""Tests FUNCTION DUMP and FUNCTION RESTORE."""
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main
from support.redis_client import Client

# Redis 7.0 has made this compressed dump of library("r", "third", 3).
REDIS_DUMP = bytes.fromhex(
    "f5c3404b41720d23216c7561206e616d653d720a20e0ff00e01a001f72656469732e72656769737465725f66756e6374696f"
    "6e28277468697264272c0020e000110029202b0a7475726e203320656e64290a003b666ebd1067107d")


def library(name, function, result):
    return f"#!lua name={name}\n{' ' * 300}redis.register_function('{function}', function() return {result} end)"


def check_restore(client):
    assert client("FUNCTION", "RESTORE", client("FUNCTION", "DUMP")) == b"OK"
    assert client("FUNCTION", "LOAD", library("a", "first", 1)) == b"a"
    assert client("FUNCTION", "LOAD", library("b", "second", 2)) == b"b"
    dump = client("FUNCTION", "DUMP")
    assert "Library 'a' already exists" in str(client("FUNCTION", "RESTORE", dump))
    assert "checksum" in str(client("FUNCTION", "RESTORE", dump[:-1], "FLUSH"))
    assert "policy" in str(client("FUNCTION", "RESTORE", dump, "MERGE"))
    assert client("SET", "key", "value") == b"OK"
    assert "damaged" in str(client("FUNCTION", "RESTORE", client("DUMP", "key"), "FLUSH"))
    assert client("FUNCTION", "RESTORE", dump, "REPLACE") == b"OK" and client("FUNCTION", "DUMP") == dump

    assert client("FUNCTION", "FLUSH") == b"OK" and client("FUNCTION", "LOAD", library("c", "second", 3)) == b"c"
    assert "nothing was restored" in str(client("FUNCTION", "RESTORE", dump))
    assert "not found" in str(client("FCALL", "first", 0)) and client("FCALL", "second", 0) == 3
    assert client("FUNCTION", "RESTORE", dump, "FLUSH") == b"OK"
    assert (client("FCALL", "first", 0), client("FCALL", "second", 0)) == (1, 2) and client("FUNCTION", "DUMP") == dump


def test_a_dump_is_restored_whole_or_not_at_all(cluster):
    client = Client(cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=consistent",
                                "--redis-db", "1=cache"))
    for db in 0, 1:
        assert client("SELECT", db) == b"OK"
        check_restore(client)
    assert client("FUNCTION", "RESTORE", REDIS_DUMP) == b"OK" and client("FCALL", "third", 0) == 3


sys.exit(main(globals()))
