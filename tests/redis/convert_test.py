"""Tests `datacake convert`, and what a node reports when a change of mode hides keys, on real processes."""
import concurrent.futures
import contextlib
import os
import pathlib
import signal
import sys
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, Node, main, refused, run, wait_for
from support.cluster import wait_for_all
from support.consistent import REDIS, wait_for_voters
from support.diagnosis import diagnose, wait_finding
from support.redis_client import Client

EXPIRY_MS = 4102444800000
LARGE = 600  # A collection of this size is read in two chunks.


def flags(mode: str) -> tuple[str, ...]:
    return (*REDIS, "--drain-s", "0", "--redis-db", f"0={mode}", "--redis-strong", "lock:")


def restart(node: Node, mode: str, *more: str) -> None:
    if node.process:
        node.stop()
    node.flags = (*flags(mode), *more)
    node.start(wait=False)
    wait_for("the HTTP port", lambda: node.ask_ready().get("code") != "no_answer")


def restart_all(nodes: list[Node], mode: str, *more: str) -> None:
    for node in nodes:
        restart(node, mode, *more)
    wait_for_all(nodes)


def convert(node: Node, *words: str) -> str:
    result = node.run("convert", "0", *words)
    assert result.status == 0, result.err
    return result.out.decode()


def fill(client: Client) -> None:
    numbers = range(LARGE)
    commands: list[tuple[object, ...]] = [
        ("SET", "text", b"\0\xff"), ("SET", "empty", ""), ("SET", "long", "x" * 100000, "PXAT", EXPIRY_MS),
        ("INCRBY", "count", 7), ("SET", "lock:a", "held"), ("SET", "doomed", 1),
        ("RPUSH", "list", *numbers), ("SADD", "set", *numbers), ("PEXPIREAT", "set", EXPIRY_MS),
        ("HSET", "hash", *(word for n in numbers for word in (f"f{n}", n))), ("HINCRBY", "small", "f", 3),
        ("ZADD", "zset", "-inf", "low", *(word for n in numbers for word in (n / 7, f"m{n}"))),
        ("PFADD", "hll", *range(200))]
    for command in commands:
        assert not isinstance(client(*command), RuntimeError), command[:2]


def read_all(client: Client) -> dict[bytes, Any]:
    def read(key: bytes) -> Any:
        kind = client("TYPE", key)
        if key == b"hll":
            return client("PFCOUNT", key)
        if kind == b"hash":
            words = client("HGETALL", key)
            return dict(zip(words[::2], words[1::2], strict=True))
        if kind == b"set":
            return set(client("SMEMBERS", key))
        if kind == b"zset":
            return client("ZRANGE", key, 0, -1, "WITHSCORES")
        return client("LRANGE", key, 0, -1) if kind == b"list" else client("GET", key)
    return {key: (read(key), client("PEXPIRETIME", key)) for key in {*client("KEYS", "*"), b"lock:a"}}


def is_rejected(reply: object) -> bool:
    return isinstance(reply, RuntimeError) and str(reply).startswith("MISCONF") and "datacake convert" in str(reply)


def has_hidden_keys(node: Node) -> bool:
    return any(finding["check"] == "hidden_keys" for finding in diagnose(node)["findings"])


def test_all_types_survive_the_way_there_and_back_and_no_delete_returns(cluster: Cluster) -> None:
    node = cluster.add(*flags("data"))
    fill(Client(node))
    expected = read_all(Client(node))
    refused(node.run("convert", "0", "--from", "data"), 5, "--redis-db 0=consistent")
    refused(node.run("convert", "0"), 2, "--from MODE")
    for query in "db=0", "db=16&from=data", "db=0&from=data&to=data", "db=0&to=data&old_keys=merge", "db=0&to=other":
        assert node.ask("POST", f"/cluster/convert?{query}").status == 400

    restart_all([node], "consistent")
    assert is_rejected(Client(node)("GET", "text")) and is_rejected(Client(node)("DEL", "text"))
    assert node.ask("GET", "/consistent/redis-0/text").status == 409
    assert "datacake convert 0 --from data" in node.log_tail(100)
    wait_finding(node, "hidden_keys", "critical", [1], "datacake convert 0 --from data")
    refused(node.run("convert", "0", "--from", "strong"), 5, "convert 0 --from data")
    assert f"moved {len(expected)} keys" in convert(node, "--from", "data")
    client = Client(node)
    assert read_all(client) == expected
    wait_for("a clean diagnosis", lambda: not has_hidden_keys(node))
    assert client("DEL", "doomed") == 1 and client("LPOP", "list") == b"0"
    assert "moved 0 keys" in convert(node, "--from", "data")
    expected = read_all(client)
    assert b"doomed" not in expected

    client("XADD", "events", "*", "a", 1)
    client("HSETEX", "session", "EX", 1000, "FIELDS", 1, "f", 1)
    client("SET", "k" * 451, 1)
    result = node.run("convert", "0", "--to", "data")
    for text in ("3 of the keys", '"events" is a stream', '"session" has a field with a TTL', "too long a name"):
        refused(result, 5, text)
    assert client("DEL", "events", "session", "k" * 451) == 3
    node.stop()
    refused(run("serve", "--node-id", "1", "--cluster-id", cluster.id, "--data-dir", str(node.dir / "data"), "--check",
                *flags("data")), 2, "datacake convert 0 --to MODE")

    restart_all([node], "consistent", "--redis-db", "1=consistent")
    assert "--redis-db 0=cache" in convert(node, "--to", "cache")
    client = Client(node)
    assert is_rejected(client("SET", "late", 1)) and is_rejected(client("GET", "text"))
    assert node.ask("PUT", "/consistent/redis-0/late", b"1").status == 503
    assert client("SELECT", 1) == b"OK" and client("SET", "other", 1) == b"OK"
    assert all(is_rejected(client(*words)) for words in (("MOVE", "other", 0), ("SWAPDB", 0, 1), ("FLUSHALL",)))
    restart_all([node], "cache", "--redis-db", "1=consistent")
    client = Client(node)
    assert [client("SELECT", 1), client("FLUSHALL"), client("SELECT", 0)] == [b"OK"] * 3
    assert read_all(client) == expected and not has_hidden_keys(node)

    assert client("DEL", "text", "hash") == 2 and client("DEL", "lock:a") == 1
    expected = read_all(client)
    restart_all([node], "consistent")
    convert(node, "--from", "cache")
    assert read_all(Client(node)) == expected


def test_wait_and_doctor_report_an_interrupted_conversion(cluster: Cluster) -> None:
    node = cluster.add(*flags("consistent"))
    assert Client(node)("SADD", "set", *range(20000)) == 20000
    kill_during_conversion(node, lambda: node.status()["store"]["live"] > 0, "--to", "data")

    def find_conversion() -> list[str]:
        return [finding["check"] for finding in diagnose(node)["findings"] if finding["check"].startswith("conversion")]
    wait_for("the finding", find_conversion)
    if find_conversion() == ["conversion_unfinished"]:  # A fast conversion may end before the kill.
        result = node.run("wait", "--timeout", "1ms")  # A line of progress precedes the error if the node is fast.
        assert result.status == 5 and "change of mode has not finished" in result.err.splitlines()[-1], result.err
    convert(node, "--to", "data")
    wait_finding(node, "conversion_awaits_restart", "critical", [1], "Restart each node")
    assert node.run("wait").status == 0


def test_strong_keys_move_in_both_directions(cluster: Cluster) -> None:
    node = cluster.add(*flags("strong"))
    assert Client(node)("SET", "lease", "ada", "EX", 1000) == b"OK" and Client(node)("SET", "doomed", 1) == b"OK"
    restart_all([node], "data")
    wait_finding(node, "hidden_keys", "warning", [1], "--redis-db 0=strong")
    restart_all([node], "consistent")
    assert is_rejected(Client(node)("SET", "lease", "bob", "NX"))
    assert "moved 2 keys" in convert(node, "--from", "strong")
    client = Client(node)
    assert client("GET", "lease") == b"ada" and 0 < client("TTL", "lease") <= 1001
    assert client("DEL", "doomed") == 1 and client("SADD", "set", 1) == 1
    refused(node.run("convert", "0", "--to", "strong"), 5, '"set" is not a string')
    assert client("DEL", "set") == 1
    convert(node, "--to", "strong")
    restart_all([node], "strong")
    client = Client(node)
    assert client("GET", "lease") == b"ada" and client("TTL", "lease") > 0 and client("GET", "doomed") is None


def test_an_earlier_export_does_not_decide_the_mode_of_later_keys(cluster: Cluster) -> None:
    node = cluster.add(*flags("consistent"))
    wait_for_all([node])
    convert(node, "--to", "data")
    restart_all([node], "strong")
    assert Client(node)("SET", "lease", "ada") == b"OK"
    restart(node, "consistent")
    wait_for("the refusal", lambda: "--from strong" in node.run("convert", "0", "--from", "data").err)
    assert "moved 1 key" in convert(node, "--from", "strong")
    assert Client(node)("GET", "lease") == b"ada"


def test_strong_keys_are_found_without_a_record_of_their_mode(cluster: Cluster) -> None:
    """Version 0.3.0 wrote no file "strong", and neither a backup nor a strong prefix has one."""
    node = cluster.add(*flags("strong"), "--redis-db", "1=data", "--redis-db", "2=strong")
    client = Client(node)
    for db, key in enumerate(("lease", "lock:a", "gone")):
        assert [client("SELECT", db), client("SET", key, "ada")] == [b"OK"] * 2
    assert client("DEL", "gone") == 1
    node.stop()
    (node.dir / "data" / "strong").unlink()
    restart_all([node], "consistent", "--redis-db", "1=consistent", "--redis-db", "2=consistent")
    client = Client(node)
    assert [client("SELECT", 2), client("SET", "new", 1)] == [b"OK"] * 2
    for db, key, mode in (0, "lease", "strong"), (1, "lock:a", "data"):
        assert client("SELECT", db) == b"OK" and is_rejected(client("SET", key, "bob", "NX"))
        assert f"datacake convert {db} --from {mode}" in node.log_tail(100)
        assert b"moved 1 keys" in node.run("convert", str(db), "--from", mode).out
        assert client("GET", key) == b"ada"
    assert not has_hidden_keys(node)


def pause_snapshot(node: Node, backup: concurrent.futures.Future[Any]) -> int | None:
    """Returns the ID of the paused process that takes the snapshot, or None if the backup has ended first."""
    while not backup.done():
        with contextlib.suppress(OSError):
            for path in pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/children"):
                for child in map(int, path.read_text().split()):
                    os.kill(child, signal.SIGSTOP)
                    if "\nState:\tZ" not in pathlib.Path(f"/proc/{child}/status").read_text():
                        return child
    return None


def test_a_backup_fails_if_a_conversion_overtakes_it(cluster: Cluster) -> None:
    """The backup would have the consistent database from before the copy, and the store from after the deletion."""
    node = cluster.add(*flags("data"))
    assert Client(node)("SET", "key", 1) == b"OK"
    restart_all([node], "consistent")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        for attempt in range(20):
            backup = pool.submit(node.run, "backup", str(node.dir / f"backup-{attempt}"))
            if child := pause_snapshot(node, backup):
                break
        assert child, "no snapshot could be paused"
        try:
            convert(node, "--from", "data")
        finally:
            os.kill(child, signal.SIGCONT)
        refused(backup.result(), 5, "run the backup again")
    assert node.run("backup", str(node.dir / "later")).status == 0


def test_old_keys_beside_a_database_in_use_are_merged_or_discarded(cluster: Cluster) -> None:
    """Version 0.3.0 left such keys behind."""
    node = cluster.add(*flags("consistent"))
    assert Client(node)("SET", "text", "new") == b"OK"
    for option in ("--discard", "--merge"):
        node.stop()
        (node.dir / "data" / "consistent").unlink()
        restart_all([node], "data")
        fill(Client(node))
        expected = read_all(Client(node)) | {b"text": (b"new", -1)}
        (node.dir / "data" / "consistent").write_text("0\n")
        restart_all([node], "consistent")
        wait_finding(node, "hidden_keys", "warning", [1], "datacake convert 0 --from data")
        refused(node.run("convert", "0", "--from", "data"), 5, "add --merge")
        assert Client(node)("KEYS", "*") == [b"text"]
        convert(node, "--from", "data", option)
        wait_for("a clean diagnosis", lambda: not has_hidden_keys(node))
    assert read_all(Client(node)) == expected


def test_a_failed_copy_keeps_the_source(cluster: Cluster) -> None:
    node = cluster.add(*flags("data"))
    for number in range(300):
        assert Client(node)("SET", number, "x" * 10000) == b"OK"
    restart_all([node], "consistent", "--redis-maxmemory", "1", "--redis-maxmemory-policy", "allkeys-lru")
    refused(node.run("convert", "0", "--from", "data"), 5, "raise --redis-maxmemory")
    restart_all([node], "data")
    client = Client(node)
    assert client("DBSIZE") == 300 and client("DEL", *range(1, 300)) == 299
    restart_all([node], "consistent")
    convert(node, "--from", "data")
    assert Client(node)("KEYS", "*") == [b"0"]


def kill_during_conversion(node: Node, has_begun: Any, *words: str) -> None:
    """A fast conversion may end before the kill. The repeated conversion must then be harmless."""
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        command = pool.submit(node.run, "convert", "0", *words)
        while not command.done() and not has_begun():
            pass
        node.kill()
    node.start()


def test_three_nodes_convert_despite_a_rolling_restart_and_kills(cluster: Cluster) -> None:
    nodes = first, second, third = cluster.of(3, *flags("data"))
    wait_for("three acceptors", lambda: first.run("acceptors", "--set", "1,2,3").status == 0)
    fill(Client(first))
    assert Client(first)("MSET", *(word for n in range(1500) for word in (f"key{n}", n))) == b"OK"
    expected = read_all(Client(first))

    restart(first, "consistent")
    wait_for("the refusal", lambda: "not consistent on node 2" in first.run("convert", "0", "--from", "data").err)
    first.stop()
    second.stop()
    assert Client(third)("SET", "lonely", "only on node 3") == b"OK"
    expected[b"lonely"] = (b"only on node 3", -1)
    third.stop()
    restart(first, "consistent")
    restart(second, "consistent")
    refused(first.run("convert", "0", "--from", "data"), 5, "is down")
    restart(third, "consistent")
    wait_for_voters(nodes)

    def convert_when_whole(node: Node, *words: str) -> None:
        wait_for("the conversion", lambda: node.run("convert", "0", *words).status == 0)

    kill_during_conversion(first, lambda: b"db0:keys" in Client(second)("INFO", "keyspace"), "--from", "data")
    convert_when_whole(second, "--from", "data")
    assert read_all(Client(third)) == expected

    client = Client(third)
    assert client("DEL", "doomed") == 1 and client("SET", "new", 1) == b"OK"
    expected = read_all(client)
    wait_for("the deletion of the old records", lambda: third.status()["store"]["live"] < 100)
    kill_during_conversion(first, lambda: third.status()["store"]["live"] > 100, "--to", "data")
    assert is_rejected(client("SET", "late", 1))
    convert_when_whole(third, "--to", "data")
    restart_all(nodes, "data")
    assert read_all(Client(second)) == expected and not has_hidden_keys(second)


if __name__ == "__main__":
    sys.exit(main(globals()))
