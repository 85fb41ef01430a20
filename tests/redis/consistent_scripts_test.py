"""Tests long scripts, the script cache and settings in transactions in consistent Redis databases."""
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, wait_for
from support.consistent import CONSISTENT, get_info, start_together
from support.redis_client import Client

ENDLESS = "redis.call('set', 'key', 'dirty') while true do pcall(function() while true do end end) end"
LIBRARY = f"#!lua name=library\nredis.register_function('endless', function() {ENDLESS} end)"


def connect(cluster):
    return Client(cluster.add("--storage", "memory", *CONSISTENT))


def count_scripts(client):
    return int(get_info(client, "memory")["number_of_cached_scripts"])


def test_every_node_reports_and_kills_a_long_script(cluster):
    nodes = start_together(cluster, *CONSISTENT, "--redis-script-timeout-ms", "600000")
    clients = [Client(node) for node in nodes]
    caller, queuer, elsewhere = Client(nodes[1]), Client(nodes[2]), Client(nodes[2])
    assert caller("CONFIG", "SET", "busy-reply-threshold", 1) == b"OK"
    assert caller("FUNCTION", "LOAD", LIBRARY) == b"library" and caller("SET", "key", "clean") == b"OK"
    for killer, kind, other_kind in zip(clients, ("SCRIPT", "FUNCTION", "SCRIPT"), ("FUNCTION", "SCRIPT", "FUNCTION")):
        assert str(killer(kind, "KILL")).startswith("NOTBUSY")
        assert queuer("MULTI") == b"OK" and queuer("SET", "key", "queued") == b"QUEUED"
        caller.send(*(("EVAL", ENDLESS) if kind == "SCRIPT" else ("FCALL", "endless")), 0)
        caller.send("PING")
        caller.file.flush()
        for client in clients:
            wait_for("a BUSY error", lambda client=client: str(client("PING")).startswith("BUSY"))
            assert str(client("GET", "key")).endswith(f"You can only call {kind} KILL.")
        assert str(queuer("EXEC")).startswith("EXECABORT Transaction discarded because of: BUSY")
        assert [elsewhere("SELECT", 15), elsewhere("SET", "key", 1), elsewhere("SELECT", 0)] == [b"OK"] * 3
        assert str(killer(other_kind, "KILL")).startswith("BUSY")
        assert killer(kind, "KILL") == b"OK"
        assert [client("GET", "key") for client in clients] == [b"clean"] * 3
        assert f"killed by user with {kind} KILL" in str(caller.read())
        assert caller.read() == b"PONG"


def test_every_node_names_the_running_function(cluster):
    clients = [Client(node) for node in start_together(cluster, *CONSISTENT, "--redis-script-timeout-ms", "600000")]
    caller = Client(cluster.nodes[0])
    assert caller("CONFIG", "SET", "busy-reply-threshold", 1) == b"OK"
    assert caller("FUNCTION", "LOAD", LIBRARY) == b"library"
    idle = caller("FUNCTION", "STATS")
    assert idle[:2] == [b"running_script", None]
    caller.send("FCALL", "endless", 0, "secret")
    caller.file.flush()
    for client in clients:
        wait_for("a BUSY error", lambda client=client: str(client("PING")).startswith("BUSY"))
        stats = client("FUNCTION", "STATS")
        assert stats[1][:5] == [b"name", b"endless", b"command", [b"fcall", b"endless"], b"duration_ms"]
        assert stats[2:] == idle[2:]
    assert clients[0]("FUNCTION", "KILL") == b"OK" and "killed" in str(caller.read())
    assert caller("FUNCTION", "STATS") == idle


def test_eval_keeps_only_the_recently_used_scripts(cluster):
    client = connect(cluster)
    assert client("EVAL", "return 'loaded'", 0) == b"loaded"
    loaded = client("SCRIPT", "LOAD", "return 'loaded'")
    scripts = [f"return redis.sha1hex(ARGV[1]) -- {name}" for name in ("cold", "hot")]
    cold, hot = (client("EVAL", script, 0, script) for script in scripts)
    assert count_scripts(client) == 3
    for number in range(600):
        client.send("EVAL", f"return {number}", 0)
        client.send("EVALSHA", hot, 0, "")
    client.file.flush()
    assert not any(isinstance(client.read(), RuntimeError) for _ in range(1200))
    assert client("SCRIPT", "EXISTS", loaded, hot, cold) == [1, 1, 0]
    assert count_scripts(client) == 501
    assert client("SCRIPT", "FLUSH") == b"OK" and count_scripts(client) == 0


def test_a_full_database_stores_only_a_few_megabytes_of_scripts(cluster):
    client = connect(cluster)
    assert client("CONFIG", "SET", "maxmemory", 1) == b"OK"
    scripts = [f"return {number} -- " + "x" * 1_000_000 for number in range(6)]
    assert [client("EVAL", script, 0) for script in scripts] == list(range(6))
    assert count_scripts(client) == 4
    refusals = [str(client("SCRIPT", "LOAD", script)).startswith("OOM") for script in scripts]
    assert refusals == [False] * 4 + [True] * 2
    assert str(client("FUNCTION", "LOAD", LIBRARY)).startswith("OOM")


def test_a_transaction_commits_its_settings_with_its_writes(cluster):
    client = connect(cluster)
    other = Client(cluster.nodes[0])
    for is_aborted in (True, False):
        assert client("WATCH", "key") == b"OK"
        assert other("SET", "key" if is_aborted else "other", 1) == b"OK"
        assert client("MULTI") == b"OK"
        assert client("CONFIG", "SET", "maxmemory", "1gb") == client("CONFIG", "GET", "maxmemory") == b"QUEUED"
        assert client("SET", "key", 2) == b"QUEUED"
        offset = int(get_info(other, "replication")["master_repl_offset"])
        assert client("EXEC") == (None if is_aborted else [b"OK", [b"maxmemory", b"1073741824"], b"OK"])
        assert other("CONFIG", "GET", "maxmemory")[1] == (b"0" if is_aborted else b"1073741824")
        assert int(get_info(other, "replication")["master_repl_offset"]) == offset + (not is_aborted)


def test_a_transaction_accepts_a_long_command_but_not_save(cluster):
    client = connect(cluster)
    assert client("MULTI") == b"OK" and client("EXISTS", *[b"k"] * ((1 << 20) + 1)) == b"QUEUED"
    assert client("EXEC") == [0]
    for name in ("SAVE", "SHUTDOWN"):
        assert client("MULTI") == b"OK" and "not allowed inside a transaction" in str(client(name))
        assert str(client("EXEC")).startswith("EXECABORT")


if __name__ == "__main__":
    sys.exit(main(globals()))
