"""Tests that the restore of a part destroys no live data when it cannot finish."""
import contextlib
import json
import os
import pathlib
import select
import signal
import socket
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Cluster, main, run, wait_for
from support.cluster import wait_for_all
from support.consistent import REDIS
from support.redis_client import Client, connect

FUTURE_MS = 4_000_000_000_000


def succeed(result):
    assert result.status == 0, result.err
    return result.out.decode()


def start(cluster, *flags):
    node = cluster.add(*flags, "--drain-s", "0")
    wait_for_all([node])
    return node


def test_a_large_collection_is_restored_whole_or_not_at_all(cluster: Cluster) -> None:
    node = start(cluster, *REDIS, "--redis-db", "0=consistent", "--max-value-mib", "1")
    client, backup = Client(node), cluster.dir / "backup"
    assert client("RPUSH", "jobs", *(bytes([number]) * (512 << 10) for number in range(8))) == 8
    assert client("PEXPIREAT", "jobs", FUTURE_MS) == 1
    succeed(node.run("backup", backup))
    assert client("RPUSH", "jobs", "newer") == 9 and client("PERSIST", "jobs") == 1
    restore = "restore", backup, "--db", "0"

    refusal = node.run("config", "set", "maxmemory", "8192")
    assert refusal.status == 2 and "8192 bytes is less than a tenth" in refusal.err
    assert client("CONFIG", "GET", "maxmemory") == [b"maxmemory", b"0"]

    succeed(node.run("config", "set", "maxmemory", "6mb"))
    refusal = node.run(*restore, "--replace", "--confirm")
    assert refusal.status == 2 and "free below maxmemory" in refusal.err and "nothing was changed" in refusal.err
    failure = node.run(*restore, "--replace", "--ignore-maxmemory")
    assert failure.status == 5 and "out of memory" in failure.err and "incomplete:" not in failure.err
    assert client("KEYS", "*") == [b"jobs"] and client("LLEN", "jobs") == 9

    succeed(node.run("config", "unset", "maxmemory"))
    for flags in ["--replace"], []:
        assert "restored 1 key\n" in succeed(node.run(*restore, *flags))
        assert client("KEYS", "*") == [b"jobs"] and client("LLEN", "jobs") == 8
        assert client("PEXPIRETIME", "jobs") == FUTURE_MS and client("DEL", "jobs") == 1

    succeed(node.run("config", "set", "maxmemory-policy", "allkeys-lru"))
    succeed(node.run("config", "set", "maxmemory", "3mb"))
    failure = node.run(*restore, "--ignore-maxmemory")
    assert failure.status == 5 and "evicted" in failure.err and client("KEYS", "*") == [], failure.err


def test_a_collection_with_too_large_a_value_is_not_cleared(cluster: Cluster) -> None:
    node, backup = start(cluster), cluster.dir / "backup"
    assert node.ask("PUT", "/maps/shop/cart/item", b"x" * (2 << 20)).status == 200
    succeed(node.run("backup", backup))
    assert node.ask("PUT", "/maps/shop/cart/item", b"newer").status == 200
    succeed(node.run("config", "set", "max-value-mib", "1"))
    result = node.run("restore", backup, "--keyspace", "shop", "--replace")
    assert result.status == 5 and "accepts at most 1048576" in result.err and "nothing was changed" in result.err
    assert node.ask("GET", "/maps/shop/cart/item").body == b"newer"


def start_restore(node, *words):
    """The command has the directory of the cluster as its TMPDIR."""
    return subprocess.Popen([DATACAKE, "restore", *words, "--http", f"127.0.0.1:{node.http}"], stdout=subprocess.DEVNULL,
                            stderr=subprocess.DEVNULL, env={**ENVIRONMENT, "TMPDIR": str(node.cluster.dir)},
                            start_new_session=True)


@contextlib.contextmanager
def restore_until(node, backup, text, flags=("--replace",)):
    """Restores database 0 through a proxy, which holds back `text` and all that follows. Yields the command, and a
    function that sends the held bytes."""
    with socket.create_server(("127.0.0.1", 0)) as listener, connect(node) as upstream:
        listener.settimeout(PATIENCE_S)
        command = start_restore(node, backup, "--db=0", *flags, f"--redis=127.0.0.1:{listener.getsockname()[1]}")

        def relay(stop):
            """Returns the bytes from `stop` on, or nothing when the command has closed its connection."""
            while True:
                source = select.select([connection, upstream], [], [], PATIENCE_S)[0][0]
                before, found, after = source.recv(1 << 16).partition(stop)
                (upstream if source is connection else connection).sendall(before)
                if found or not before:
                    return found + after

        def resume(is_cut=False, reply=None):
            upstream.sendall(held)
            if reply:
                connection.sendall(reply)
            elif is_cut:
                connection.shutdown(socket.SHUT_RDWR)
            else:
                relay(b"no such text")
        try:
            with listener.accept()[0] as connection:
                listener.close()  # A second connection fails at once.
                held = relay(text)
                yield command, resume
            upstream.shutdown(socket.SHUT_WR)
            while upstream.recv(1 << 16):  # The node closes the connection after its last command.
                pass
        finally:
            command.kill()
            command.wait()


def test_a_repeated_restore_deletes_the_temporary_key_of_a_key_that_it_keeps(cluster: Cluster) -> None:
    node = start(cluster, *REDIS, "--redis-db", "0=consistent", "--max-value-mib", "1")
    client, backup = Client(node), cluster.dir / "backup"
    assert client("RPUSH", "jobs", *(bytes([number]) * (512 << 10) for number in range(4))) == 4
    assert client("PEXPIREAT", "jobs", FUTURE_MS) == 1
    succeed(node.run("backup", backup))
    with restore_until(node, backup, b"LLEN") as (command, resume):
        wait_for("the temporary key", lambda: [client("PEXPIRETIME", key) for key in client("KEYS", "*")]
                 == [FUTURE_MS, FUTURE_MS])
        assert "kept 1 key" in succeed(node.run("restore", backup, "--db=0")) and client("KEYS", "*") == [b"jobs"]
        resume()
        assert command.wait() != 0, "the first restore has not replaced the key"


def test_an_interrupted_replacement_leaves_a_whole_collection(cluster: Cluster) -> None:
    node, backup = start(cluster, *REDIS, "--redis-db", "0=data"), cluster.dir / "backup"
    client = Client(node)
    assert client("SADD", "cart", "saved") == 1
    succeed(node.run("backup", backup))
    assert client("SADD", "cart", "newer") == 1
    with restore_until(node, backup, b"SADD"):
        pass
    assert client("SCARD", "cart") == 2

    with restore_until(node, backup, b"SADD") as (command, resume):
        command.kill()
        command.wait()
        scratch, = cluster.dir.glob("datacake-restore-*")
        assert start_restore(node, backup, "--db=0").wait() == 0 and scratch.exists(), "the child is still writing"
        resume()
    assert client("SMEMBERS", "cart") == [b"saved"]
    wait_for("the removal", lambda: start_restore(node, backup, "--db=0").wait() == 0 and not scratch.exists())


def test_an_error_before_the_reply_to_a_replacement_keeps_its_key_in_the_journal(cluster: Cluster) -> None:
    node, backup = start(cluster, *REDIS, "--redis-db", "0=data"), cluster.dir / "backup"
    assert Client(node)("SADD", "cart", "saved") == 1
    succeed(node.run("backup", backup))
    with restore_until(node, backup, b"SADD") as (command, resume):
        resume(reply=b"-OOM command not allowed\r\n")
        assert command.wait() == 5
    result = node.run("restore", backup, "--db=0")
    assert result.status == 5 and "possibly incomplete: cart" in result.err, result.err
    assert "restored 1 key" in succeed(node.run("restore", backup, "--db=0", "--replace"))


def test_a_repeated_restore_does_not_accept_an_incomplete_collection(cluster: Cluster) -> None:
    node, backup = start(cluster, *REDIS, "--redis-db", "0=data"), cluster.dir / "backup"
    client = Client(node)
    assert client("RPUSH", "jobs", *(b"%05d" % number * 20 for number in range(20000)), "final job") == 20001
    succeed(node.run("backup", backup))
    assert client("DEL", "jobs") == 1
    with restore_until(node, backup, b"final job", flags=()):
        wait_for("a part of the list", lambda: client("LLEN", "jobs") > 0)
    assert 0 < client("LLEN", "jobs") < 20001
    repeated = node.run("restore", backup, "--db=0")  # This command has another TMPDIR.
    assert repeated.status == 5 and "possibly incomplete: jobs" in repeated.err
    assert client("DEL", "jobs") == 1 and node.run("restore", backup, "--db=0").status == 0
    assert client("LLEN", "jobs") == 20001 and node.run("restore", backup, "--db=0").status == 0


def test_concurrent_restores_do_not_double_a_list(cluster: Cluster) -> None:
    node, backup = start(cluster, *REDIS, "--redis-db", "0=data"), cluster.dir / "backup"
    client = Client(node)
    assert client("RPUSH", "jobs", "first", "second") == 2
    succeed(node.run("backup", backup))
    assert client("DEL", "jobs") == 1
    # The first restore has planned to create the list, and the second one is interrupted before its first write.
    with (restore_until(node, backup, b"EXISTS", flags=()) as (command, resume),
          restore_until(node, backup, b"RPUSH", flags=())):
        resume()
        assert command.wait() == 5 and client("LLEN", "jobs") == 0

    # No restore takes over the key of a stalled one, which may continue and then be killed.
    with restore_until(node, backup, b"RPUSH"):
        for flags in [], ["--replace"]:
            refusal = node.run("restore", backup, "--db=0", *flags)
            assert refusal.status == 5 and "still running" in refusal.err and client("LLEN", "jobs") == 0
    unlock = refusal.err.split("run: datacake ")[1].split()
    wait_for("the end", lambda: node.run("restore", backup, "--db=0", "--replace").status == 0)

    # An operator deletes the journal of a restore that looks killed, but then continues or loses its connection.
    for is_cut in False, True:
        assert client("DEL", "jobs") == 1
        with restore_until(node, backup, b"RPUSH") as (command, resume):
            succeed(node.run(*unlock))
            succeed(node.run("restore", backup, "--db=0"))
            resume(is_cut)
            assert command.wait() != 0
        assert "possibly incomplete: jobs" in node.run("restore", backup, "--db=0").err


def test_only_a_restore_that_is_known_to_have_ended_loses_its_keys(cluster: Cluster) -> None:
    node, backup = start(cluster, *REDIS, "--redis-db", "0=data"), cluster.dir / "backup"
    assert Client(node)("RPUSH", "jobs", "first", "second") == 2
    succeed(node.run("backup", backup))
    replace = "restore", backup, "--db=0", "--replace"
    with restore_until(node, backup, b"RPUSH") as (command, _):
        journal = "/registers/datacake-restore/" + node.run(*replace).err.split()[-1]
        (entry, owner), = json.loads(node.ask("GET", journal).body).items()
        os.killpg(command.pid, signal.SIGKILL)
    wait_for("the takeover", lambda: node.run(*replace).status == 0)
    for other, status in ("0" * 16 + owner[16:], 5), ("", 0):  # The first owner is on another machine.
        assert node.ask("PUT", journal, json.dumps({entry: other}).encode()).status == 200
        assert node.run(*replace).status == status
    assert Client(node)("LRANGE", "jobs", 0, -1) == [b"first", b"second"]


def test_a_restore_reports_an_incomplete_collection_that_its_backup_lacks(cluster: Cluster) -> None:
    node = start(cluster, *REDIS, "--redis-db", "0=data")
    client = Client(node)
    assert client("SET", "name", "saved") == b"OK"
    succeed(node.run("backup", cluster.dir / "without"))
    assert client("SADD", "cart", "saved") == 1
    succeed(node.run("backup", cluster.dir / "with"))
    assert client("DEL", "cart") == 1
    with restore_until(node, cluster.dir / "with", b"SADD", flags=()):
        pass
    result = node.run("restore", cluster.dir / "without", "--db=0")
    assert result.status == 5 and "possibly incomplete: cart" in result.err
    succeed(node.run("restore", cluster.dir / "without", "--db=0", "--match=name"))


def test_a_keyspace_records_the_collections_of_a_failed_restore(cluster: Cluster) -> None:
    node, backup = start(cluster), cluster.dir / "backup"
    lines = [{"map": name, "field": str(field), "value": "x" * (600 << 10)} for name in "ab" for field in range(4)]
    assert node.ask("POST", "/kv/shop", "".join(json.dumps(line) + "\n" for line in lines).encode()).status == 200
    succeed(node.run("backup", backup))
    node.stop()
    node.flags = (*node.flags, "--storage", "memory", "--data-dir", str(cluster.dir / "other"), "--max-memory-mib", "2")
    node.start()
    restore = "restore", backup, "--keyspace", "shop", "--confirm"
    assert "possibly incomplete: a" in node.run(*restore).err
    assert node.ask("PUT", "/maps/shop/a/0", b"fragment").status == 200
    repeated = node.run(*restore)
    assert repeated.status == 5 and "may have left 1 key incomplete" in repeated.err
    succeed(node.run(*repeated.err.split("run: datacake ")[1].split()))
    assert "kept 1 key" in succeed(node.run(*restore, "--match", "a"))


def test_a_user_without_rights_for_the_journal_can_restore(cluster: Cluster) -> None:
    node, backup, users = start(cluster, *REDIS, "--redis-db", "0=data"), cluster.dir / "backup", cluster.dir / "users"
    assert Client(node)("SADD", "cart", "saved") == 1
    succeed(node.run("backup", backup))
    assert Client(node)("DEL", "cart") == 1
    logins = []
    for port, rights in ("http", ["read"]), ("redis", ["read", "write"]):
        (cluster.dir / port).write_text(succeed(run("user", users, port, *rights)))
        logins += [f"--{port}-user={port}", f"--{port}-password={cluster.dir / port}"]
    node.stop()
    node.flags = (*node.flags, "--users", str(users))
    node.start()
    result = node.run("restore", backup, "--db=0", *logins)
    assert "restored 1 key" in succeed(result) and "the user may not use them" in result.err


def test_a_restore_works_while_the_registers_have_no_majority(cluster: Cluster) -> None:
    nodes, backup = cluster.of(3, "--acceptors", "manual"), cluster.dir / "backup"
    assert nodes[0].ask("PUT", "/maps/shop/cart/item?consistency=all", b"saved").status == 200
    wait_for("the choice of the voter", lambda: nodes[0].run("acceptors", "--set", "3").status == 0)
    succeed(nodes[0].run("backup", backup))
    nodes[2].stop()
    result = nodes[0].run("restore", backup, "--keyspace", "shop", "--replace")
    assert "restored 1 key" in succeed(result) and "are unavailable" in result.err


if __name__ == "__main__":
    sys.exit(main(globals()))
