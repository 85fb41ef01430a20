"""Tests what redis_differential_test.py cannot compare for streams: blocking, events, large streams and restarts."""
import pathlib
import sys
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, Node, main, wait_for
from support.redis_client import Client

MANY = 12_000  # The delivery of this many entries does not finish on the event loop.


def start(cluster: Cluster) -> Node:
    return cluster.add("--redis", "127.0.0.1:0", "--redis-db", "0=consistent", "--redis-db", "1=cache")


def ask(client: Client, line: str) -> Any:
    return client(*line.split())


def block(node: Node, line: str) -> Client:
    """Sends a command on a new connection, and returns when the command is blocked."""
    client, observer = Client(node), Client(node)

    def count_blocked() -> int:
        return int(ask(observer, "INFO clients").split(b"blocked_clients:")[1].split()[0])

    before = count_blocked()
    client.send(*line.split())
    client.file.flush()
    wait_for("a blocked client", lambda: count_blocked() > before)
    return client


def fill(client: Client, key: str, count: int) -> None:
    script = "for i = 1, tonumber(ARGV[1]) do redis.call('XADD', KEYS[1], i .. '-0', 'n', i) end"
    assert client("EVAL", script, 1, key, count) is None


def test_a_blocked_reader_gets_the_entries_after_its_first_attempt(cluster: Cluster) -> None:
    node = start(cluster)
    client = Client(node)
    ask(client, "XADD s 1 old 1")
    reader = block(node, "XREAD BLOCK 0 STREAMS other s $ $")
    assert ask(client, "SET other text") == b"OK"
    assert ask(client, "XADD s 2 new 2") == b"2-0"
    assert reader.read() == [[b"s", [[b"2-0", [b"new", b"2"]]]]]
    assert ask(reader, "XREAD STREAMS missing s + +") == [[b"s", [[b"2-0", [b"new", b"2"]]]]]
    assert ask(reader, "XREAD BLOCK 1 STREAMS s $") is None
    assert ask(reader, "XREAD STREAMS s 0")[0][1][0][0] == b"1-0"
    assert client("EVAL", "return redis.call('XREAD', 'BLOCK', 0, 'STREAMS', 's', '$')", 0) is None


def test_each_entry_goes_to_one_blocked_consumer(cluster: Cluster) -> None:
    node = start(cluster)
    client = Client(node)
    ask(client, "XGROUP CREATE s g $ MKSTREAM")
    alice, bob, carol = (block(node, f"XREADGROUP GROUP g {name} BLOCK 0 STREAMS s >") for name in "abc")
    assert b"total_blocking_keys_on_nokey:1" in ask(client, "INFO clients")
    assert len(ask(client, "XINFO CONSUMERS s g")) == 3
    for consumer, entry_id in ((alice, b"1-0"), (bob, b"2-0")):
        assert client("XADD", "s", entry_id, "f", "v") == entry_id
        assert consumer.read() == [[b"s", [[entry_id, [b"f", b"v"]]]]]
    assert ask(client, "XPENDING s g") == [2, b"1-0", b"2-0", [[b"a", b"1"], [b"b", b"1"]]]
    assert ask(client, "XGROUP DESTROY s g") == 1
    assert str(carol.read()).startswith("NOGROUP")


def test_large_streams_are_read_delivered_and_trimmed(cluster: Cluster) -> None:
    client = Client(start(cluster))
    fill(client, "s", MANY)
    entries = [[b"%d-0" % i, [b"n", b"%d" % i]] for i in range(1, MANY + 1)]
    assert ask(client, "XREVRANGE s + -") == entries[::-1]
    ask(client, "XGROUP CREATE s g 0")
    assert ask(client, "XREADGROUP GROUP g a STREAMS s >") == [[b"s", entries]]
    assert ask(client, "XTRIM s MAXLEN ~ 50") == 10_000
    assert ask(client, "XTRIM s MAXLEN ~ 50 LIMIT 250") == 200
    assert ask(client, "XTRIM s MAXLEN ~ 50 LIMIT 0") == MANY - 10_300
    cursor, claimed, deleted = ask(client, f"XAUTOCLAIM s g b 0 - COUNT {MANY}")
    assert (cursor, claimed, len(deleted)) == (b"0-0", entries[-100:], MANY - 100)
    assert ask(client, "XGROUP DESTROY s g") == 1 and ask(client, "XTRIM s MAXLEN ~ 0") == 100
    assert ask(client, "CONFIG SET stream-node-max-entries 2") == b"OK"
    for _ in range(5):
        ask(client, "XADD small * f v")
    assert ask(client, "XTRIM small MAXLEN ~ 2") == 2
    assert ask(client, "MEMORY USAGE s") < 1000


def test_a_stream_and_its_groups_survive_key_commands_and_a_restart(cluster: Cluster) -> None:
    node = start(cluster)
    client = Client(node)
    fill(client, "s", 5)
    for line in ("XGROUP CREATE s g 0", "XREADGROUP GROUP g a COUNT 3 STREAMS s >", "XDEL s 2 5", "EXPIRE s 100000"):
        assert not isinstance(ask(client, line), RuntimeError), line
    state = ask(client, "XINFO STREAM s FULL")
    assert ask(client, "COPY s copy") == 1 and ask(client, "RENAME s renamed") == b"OK"
    assert client("RESTORE", "restored", 100_000_000, ask(client, "DUMP copy")) == b"OK"
    node.kill()
    client = Client(node.start())
    assert ask(client, "SCAN 0 TYPE stream") == [b"0", [b"copy", b"renamed", b"restored"]]
    for key in ("copy", "renamed", "restored"):
        assert client("XINFO", "STREAM", key, "FULL") == state
        assert client("TYPE", key) == b"stream" and client("TTL", key) > 0
        assert "equal or smaller" in str(client("XADD", key, 5, "f", "v"))
        assert client("DEL", key) == 1 and client("XLEN", key) == 0
    ask(client, "SELECT 1")
    assert "--redis-db N=consistent" in str(ask(client, "XADD s * f v"))


def test_the_lag_of_a_group_follows_reads_deletions_and_trimming(cluster: Cluster) -> None:
    client = Client(start(cluster))
    fill(client, "s", 9)
    read = "XREADGROUP GROUP g a COUNT 2 STREAMS s >"
    for line, entries_read, lag in (("XGROUP CREATE s g 0", None, 9), (read, 2, 7), ("XTRIM s MINID 5", 2, 5),
                                    (read, 6, 3), ("XDEL s 8", 6, None), (read, 9, 0), ("XADD s 10 f v", 9, 1),
                                    ("XTRIM s MAXLEN 0", 9, 0)):
        ask(client, line)
        assert ask(client, "XINFO GROUPS s")[0][-4:] == [b"entries-read", entries_read, b"lag", lag], line


def test_a_policy_decides_about_the_entries_that_groups_still_need(cluster: Cluster) -> None:
    client = Client(start(cluster))
    fill(client, "s", 6)
    for line in ("XGROUP CREATE s g 0", "XGROUP CREATE s h 0", "XREADGROUP GROUP g a STREAMS s >", "XACK s g 1 3",
                 "XREADGROUP GROUP h a COUNT 5 STREAMS s >", "XACK s h 1 3"):
        ask(client, line)
    for line, reply, entries, pending in (
            ("XTRIM s MAXLEN 0 ACKED", 2, [2, 4, 5, 6], [4, 3]),
            ("XACKDEL s g ACKED IDS 3 2 6 9", [2, 2, -1], [2, 4, 5, 6], [2, 3]),
            ("XACKDEL s h ACKED IDS 1 2", [1], [4, 5, 6], [2, 2]),
            ("XDELEX s IDS 2 4 4", [1, -1], [5, 6], [2, 2]),
            ("XDELEX s DELREF IDS 1 4", [-1], [5, 6], [1, 1]),
            ("XDELEX s ACKED IDS 2 5 6", [2, 2], [5, 6], [1, 1]),
            ("XADD s DELREF MAXLEN 2 7 f v", b"7-0", [6, 7], [0, 0])):
        assert ask(client, line) == reply, line
        assert [entry[0] for entry in ask(client, "XRANGE s - +")] == [b"%d-0" % number for number in entries], line
        assert [ask(client, f"XPENDING s {group}")[0] for group in "gh"] == pending, line


def test_stream_commands_send_keyspace_events(cluster: Cluster) -> None:
    node = start(cluster)
    client, subscriber = Client(node), Client(node)
    assert ask(client, "CONFIG SET notify-keyspace-events Ktn") == b"OK"
    ask(subscriber, "SUBSCRIBE __keyspace@0__:s")
    for line, events in {
        "XADD s 1 f v": "new xadd",
        "XADD s MAXLEN 1 2 f v": "xadd xtrim",
        "XGROUP CREATE s g 0": "xgroup-create",
        "XREADGROUP GROUP g a STREAMS s >": "xgroup-createconsumer",
        "XACK s g 2": "",
        "XGROUP SETID s g 0": "xgroup-setid",
        "XGROUP DELCONSUMER s g a": "xgroup-delconsumer",
        "XGROUP DESTROY s g": "xgroup-destroy",
        "XDEL s 2": "xdel",
        "XSETID s 9": "xsetid",
    }.items():
        ask(client, line)
        assert [subscriber.read()[2].decode() for _ in events.split()] == events.split(), line


sys.exit(main(globals()))
