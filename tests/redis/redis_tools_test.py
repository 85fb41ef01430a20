"""Tests COMMAND, CLIENT, CONFIG, ACL and SYNC, with which libraries and tools inspect the Redis port."""
# ctest: peer: the tools of Redis or Valkey download and check an RDB file
import pathlib
import random
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main, wait_for
from support.redis_client import Client
from support.redis_grammar import COMMANDS, STREAM_COMMANDS, generate
from support.redis_server import find_peer, peer_tool
from support.sharded_database import start_sharded


def connect(cluster: Cluster) -> Client:
    return Client(cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "*=consistent"))


def ask(client: Client, line: str) -> Any:
    return client(*line.split())


def as_map(pairs: list[Any]) -> dict[str, Any]:
    return {name.decode(): value for name, value in zip(pairs[::2], pairs[1::2])}


def required_words(arguments: list[Any]) -> Iterator[bytes]:
    """Builds the shortest call from the arguments in COMMAND DOCS."""
    for argument in map(as_map, arguments):
        if b"optional" not in argument.get("flags", []):
            if "token" in argument:
                yield argument["token"]
            if "arguments" in argument:
                yield from required_words(argument["arguments"][:1 if argument["type"] == b"oneof" else None])
            elif argument["type"] != b"pure-token":
                yield b"1"


def find_keys(specs: list[Any], words: list[bytes]) -> Iterator[bytes]:
    """Applies key specifications like a client library."""
    for spec in map(as_map, specs):
        begin, find = (as_map(as_map(spec[step])["spec"]) for step in ("begin_search", "find_keys"))
        if "index" in begin:
            first = begin["index"]
        elif begin["keyword"] in words[begin["startfrom"]:]:
            first = words.index(begin["keyword"], begin["startfrom"]) + 1
        else:
            continue
        if "keynumidx" in find:
            yield from words[first + find["firstkey"]:][:int(words[first + find["keynumidx"]])]
        elif find["limit"] > 0:
            yield from words[first:][:(len(words) - first) // find["limit"]]
        else:
            last = find["lastkey"] + (first if find["lastkey"] >= 0 else len(words))
            yield from words[first:last + 1:find["keystep"]]


def test_the_documentation_agrees_with_the_commands(cluster: Cluster) -> None:
    client = connect(cluster)
    docs = as_map(client("COMMAND", "DOCS"))
    assert len(docs) == client("COMMAND", "COUNT")
    for name, arity, *_, subcommands in client("COMMAND"):
        own = as_map(docs[name.decode()])
        if not subcommands:
            assert 1 + len(list(required_words(own.get("arguments", [])))) == abs(arity), name
            continue
        in_help = {line.split()[0].lower() for line in client(name, "HELP")[1:]} | {b"help"}
        assert name == b"object" or {row[0].split(b"|")[1] for row in subcommands} == in_help, name
        for full_name, arity, *_ in subcommands:
            words = full_name.split(b"|") + [b"1"] * (abs(arity) - 2)
            if len(words) > 2:
                assert "wrong number" in str(client(*words[:-1])), full_name
            if arity > 0:
                assert "wrong number" in str(client(*words, 1)), full_name
            assert "wrong number" not in str(client(*words)), full_name


def test_key_specifications_find_the_same_keys_as_getkeys(cluster: Cluster) -> None:
    client = connect(cluster)
    examples = [generate(random.Random(1), name, 0) for name in (*COMMANDS, *STREAM_COMMANDS)]
    for words in [*examples, *map(str.split, ("GEORADIUS a 0 0 1 m STOREDIST b", "SORT a STORE b"))]:
        keys = client("COMMAND", "GETKEYS", *words)
        info, = client("COMMAND", "INFO", words[0])
        if info[9]:
            info, = client("COMMAND", "INFO", f"{words[0]}|{words[1]}")
        found = list(find_keys(info[8], [word.encode() for word in words]))
        assert found == ([] if isinstance(keys, RuntimeError) else keys), words
    assert ask(client, "COMMAND GETKEYSANDFLAGS LMOVE a b LEFT LEFT") == [[b"a", [b"RW", b"access", b"delete"]],
                                                                          [b"b", [b"RW", b"insert"]]]
    assert ask(client, "COMMAND GETKEYSANDFLAGS SET a b") == [[b"a", [b"OW", b"update"]]]
    assert ask(client, "COMMAND GETKEYSANDFLAGS SET a b GET") == [[b"a", [b"RW", b"access", b"update"]]]
    assert ask(client, "ACL CAT hyperloglog") == [b"pfadd", b"pfcount", b"pfmerge"]


def test_filters_select_clients(cluster: Cluster) -> None:
    client = connect(cluster)
    worker = Client(cluster.nodes[0])
    for line in ("CLIENT SETNAME worker", "CLIENT SETINFO LIB-NAME jobs", "SELECT 3", "CLIENT NO-EVICT ON"):
        assert ask(worker, line) == b"OK"
    own, other = client("CLIENT", "ID"), worker("CLIENT", "ID")
    for filters, expected in (("NAME worker", [other]), ("NOT-NAME worker", [own]), ("DB 3 LIB-NAME jobs", [other]),
                              ("DB 3 LIB-VER 1", []), ("FLAGS e", [other]), ("FLAGS N", [own]), ("IDLE 99999", []),
                              (f"ID {own} {other} IP 127.0.0.1", [own, other]), (f"NOT-ID {own} {other}", [])):
        listed = ask(client, f"CLIENT LIST {filters}")
        assert [int(number) for number in re.findall(rb"(?m)^id=(\d+)", listed)] == expected, filters
    for filters in ("NAME", "NOT-IDLE 1", "DB 16", "FLAGS ?", "IDLE x", "ID 1 0"):
        assert isinstance(ask(client, f"CLIENT KILL SKIPME yes {filters}"), RuntimeError), filters
    commands = int(ask(client, "CLIENT LIST NAME worker").rpartition(b"tot-cmds=")[2])
    assert worker("EVAL", "return redis.call('PING')", 0) == b"PONG"
    assert ask(client, "CLIENT LIST NAME worker").endswith(b"tot-cmds=%d\n" % (commands + 2))
    assert ask(client, "CLIENT KILL NOT-DB 0") == 1
    wait_for("the end of the connection", lambda: b"connected_clients:1\r" in client("INFO", "clients"))


def test_settings_and_generated_passwords(cluster: Cluster) -> None:
    client = connect(cluster)
    assert as_map(ask(client, "CONFIG GET bind *of")) == {"bind": b"127.0.0.1", "replicaof": b"", "slaveof": b""}
    password = ask(client, "ACL GENPASS")
    assert re.fullmatch(rb"[0-9a-f]{64}", password) and password != ask(client, "ACL GENPASS")
    assert len(ask(client, "ACL GENPASS 5")) == 2 and isinstance(ask(client, "ACL GENPASS 4097"), RuntimeError)


def run_tool(*words: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run(list(map(str, words)), capture_output=True, text=True, timeout=120, check=False)


def check_rdb_download(client: Client) -> None:
    if not find_peer() or not all(peer_tool(name).exists() for name in ("cli", "check-rdb")):
        print("skipped: the tools of Redis or Valkey are not installed")
        return
    for line in ("SET text 1 EX 9999", "RPUSH list a b", "SADD set a", "ZADD zset 1.5 a", "SELECT 3", "HSET hash a 1",
                 "XADD stream 1-1 a 1", "XGROUP CREATE stream group 0", "XREADGROUP GROUP group me STREAMS stream >"):
        assert not isinstance(ask(client, line), RuntimeError), line
    assert client("RPUSH", "long", *(b"%d" % n * 1000 for n in range(1000))) == 1000
    library = "#!lua name=mine\nredis.register_function('one', function() return 1 end)"
    assert client("FUNCTION", "LOAD", library) == b"mine"
    with tempfile.TemporaryDirectory() as directory:
        path = pathlib.Path(directory, "dump.rdb")
        download = run_tool(peer_tool("cli"), "-p", client.port, "--rdb", path)
        assert download.returncode == 0, download.stderr
        check = run_tool(peer_tool("check-rdb"), path)
        assert check.returncode == 0, check.stdout
        assert all(text in check.stdout for text in ("Checksum OK", " 7 keys read", " 1 expires")), check.stdout
        contents = path.read_bytes()
        assert contents.count(library.encode()) == 1
        for db, keys in ((0, ("text", "list", "set", "zset")), (3, ("hash", "stream", "long"))):
            assert client("SELECT", db) == b"OK"
            for key in keys:
                dump = client("DUMP", key)  # A payload has the type, the value, and ten bytes of version and checksum.
                assert dump[:1] + bytes([len(key)]) + key.encode() + dump[1:-10] in contents, key
        assert run_tool(peer_tool("cli"), "-p", client.port, "--functions-rdb", path).returncode != 0


def test_redis_cli_downloads_an_rdb_file(cluster: Cluster) -> None:
    check_rdb_download(connect(cluster))


def test_redis_cli_downloads_sharded_and_unsharded_databases(cluster: Cluster) -> None:
    check_rdb_download(Client(start_sharded(cluster, 3)[1]))


def test_sync_requires_admin_rights(cluster: Cluster) -> None:
    client = connect(cluster)
    assert ask(client, "ACL SETUSER reader on >secret ~* +@all -@admin") == b"OK"
    assert ask(client, "AUTH reader secret") == b"OK"
    for line in ("REPLCONF capa eof rdb-only 1", "SYNC"):
        assert "NOPERM" in str(ask(client, line))


sys.exit(main(globals()))
