"""Compares a sharded database with an unsharded one on real processes. The simulator covers the faults."""
import hashlib
import pathlib
import random
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, wait_for
from support.consistent import REDIS
from support.redis_client import Client
from support.sharded_database import wait_for_spread

FLAGS = (*REDIS, "--redis-db", "0=consistent,sharded", "--redis-db", "1=consistent", "--redis-events", "KA",
         "--redis-script-timeout-ms", "60000")
ROUNDS = 1000
# A letter in braces stands for a random key of that type, {K} for any key, and {n} and {m} for small numbers.
FILLERS = ["SET {s} v{n}", "RPUSH {l} a{n} b{n} {n}", "SADD {t} {n} {m} x{n}", "ZADD {z} {n} {m} {m} x{n}",
           "HSET {h} f {n}", "PFADD {p} {n} {m}", "XADD {x} {i}-1 f {n}", "XGROUP CREATE {x} g 0 MKSTREAM",
           "GEOADD {g} 1{n} 5{m} m{n}", "PEXPIREAT {K} 400000000000{n}", "DEL {K}"]
CROSSING = [
    "LMOVE {l} {l} LEFT RIGHT", "RPOPLPUSH {l} {K}", "BLMOVE {l} {l} RIGHT LEFT 0.001", "BLPOP {l} {l} {K} 0.001",
    "LMPOP 3 {l} {l} {l} RIGHT COUNT 2", "ZMPOP 2 {z} {z} MAX COUNT 2", "BZPOPMIN {z} {z} 0.001", "SMOVE {t} {t} {n}",
    "SINTER {t} {t}", "SINTERCARD 3 {t} {t} {t}", "SDIFFSTORE {t} {t} {t}", "SUNIONSTORE {K} {t} {t}",
    "ZUNIONSTORE {z} 2 {z} {t} WEIGHTS 2 3", "ZINTER 2 {z} {z} WITHSCORES", "ZDIFFSTORE {z} 2 {z} {z}",
    "ZRANGESTORE {z} {z} 0 2", "BITOP XOR {s} {s} {s}", "LCS {s} {s}", "PFMERGE {p} {p} {p}", "PFCOUNT {p} {p}",
    "GEOSEARCHSTORE {g} {g} FROMLONLAT 15 55 BYRADIUS 500 km", "SORT {l} ALPHA BY s* GET s* GET h*->f STORE {l}",
    "SORT_RO {t} ALPHA GET s*", "RENAME {K} {K}", "RENAMENX {K} {K}", "COPY {K} {K} REPLACE", "MGET {K} {K} {K}",
    "MSET {s} {n} {s} {m}", "MSETNX {s} {n} {K} {m}", "EXISTS {K} {K}", "UNLINK {K} {K}", "DBSIZE",
    "XREAD COUNT 2 STREAMS {x} {x} 0 {n}", "XREADGROUP GROUP g c{n} COUNT 2 STREAMS {x} {x} > >",
    "XREADGROUP GROUP g c{n} STREAMS {x} {x} 0 >"]
# The script runs the commands in its arguments, and then follows a key that it computes from a reply.
SCRIPT = """local replies = {}
for i, line in ipairs(ARGV) do
    local words = {}
    for word in line:gmatch('%S+') do words[#words + 1] = word end
    replies[i] = redis.pcall(unpack(words))
end
replies[#ARGV + 1] = redis.call('INCR', 'count' .. redis.call('INCR', 'turn') % 5)
return replies"""
READERS = {b"string": ["GET"], b"list": ["LRANGE", 0, -1], b"set": ["SMEMBERS"], b"hash": ["HGETALL"],
           b"zset": ["ZRANGE", 0, -1, "WITHSCORES"], b"stream": ["XRANGE", "-", "+"]}


def pipeline(client, commands):
    for command in commands:
        client.send(*command)
    client.file.flush()
    return [client.read() for _ in commands]


def start_cluster(cluster):
    nodes = [cluster.add(*FLAGS) for _ in range(3)]
    wait_for_spread(nodes)
    return nodes


def open_clients(node):
    sharded, plain = Client(node), Client(node)
    assert plain("SELECT", 1) == b"OK"
    return sharded, plain


class Draws(dict):
    def __init__(self, seed):
        super().__init__()
        self.random, self.count = random.Random(seed), 0

    def __missing__(self, name):
        self.count += 1
        if name in "nmi":
            return self.count if name == "i" else self.random.randrange(6)
        return (self.random.choice("sltzh") if name == "K" else name) + str(self.random.randrange(5))

    def command(self):
        return self.random.choice(self.random.choice([FILLERS, CROSSING])).format_map(self)

    def script(self):
        keys = [self["K"] for _ in range(self.random.randrange(3))]
        return ["EVAL", SCRIPT, len(keys), *keys, *(self.command() for _ in range(self.random.randrange(1, 5)))]

    def unit(self):
        kind = self.random.randrange(4)
        if kind == 0:
            return [["MULTI"], self.command().split(), self.script(), self.command().split(), ["EXEC"]]
        return [self.script() if kind == 1 else self.command().split()]


def dump_database(client):
    keys = sorted(client("KEYS", "*"))
    readers = [READERS[client("TYPE", key)] for key in keys]
    return [(key, client(reader[0], key, *reader[1:]), client("PEXPIRETIME", key)) for key, reader in zip(keys, readers)]


def read_events(listener, publisher):
    """Returns the events of each database and key. The keyspace channels of all slots get a last message."""
    keys = [f"{kind}{number}" for kind in "sltzhpxg" for number in range(5)]
    for key in keys:
        assert publisher("EVAL", "return redis.call('PUBLISH', '__keyspace@9__:' .. KEYS[1], '')", 1, key) == 1
    assert pipeline(publisher, [("SELECT", 1), ("PUBLISH", "__keyspace@9__:", "")])[1] == 1
    events = {b"0": {}, b"1": {}, b"9": {}}
    while len(events[b"9"]) <= len(keys):
        _, _, channel, event = listener.read()
        events[channel[11:12]].setdefault(channel[15:], []).append(event)
    return [{key: found.get(key.encode()) for key in keys} for found in (events[b"0"], events[b"1"])]


def test_random_commands_have_the_results_of_an_unsharded_database(cluster):
    nodes, draws = start_cluster(cluster), Draws(1)
    pairs, listener = [open_clients(node) for node in nodes], Client(nodes[0])
    assert listener("PSUBSCRIBE", "__keyspace@*")[0] == b"psubscribe"
    for number in range(ROUNDS):
        sharded, plain = pairs[number % len(pairs)]
        commands = [command for _ in range(6 if number % 10 == 0 else 1) for command in draws.unit()]
        found, expected = str(pipeline(sharded, commands)), str(pipeline(plain, commands))
        assert found == expected, ([[word for word in words if word != SCRIPT] for words in commands], found, expected)
    assert dump_database(pairs[0][0]) == dump_database(pairs[0][1])
    found, expected = read_events(listener, pairs[0][0])
    assert any(expected.values())
    assert found == expected, [(key, found[key], expected[key]) for key in found if found[key] != expected[key]][:1]


def has_reached_limit(reply):
    return any(text in str(reply) for text in ("nothing was written", "has not run", "may not have run"))


def run_long_command(client, *command):
    """A busy machine can exceed the time limit for the calls of a script, which is not a setting."""
    for _ in range(5):
        reply = client(*command)
        if not any(text in str(reply) for text in ("has not finished its work", "has not run")):
            break
    return reply


def test_scripts_cover_databases_and_fail_as_a_whole(cluster):
    client, plain = open_clients(start_cluster(cluster)[0])
    fill = "for i = 1, 2000 do redis.call('SET', 'k' .. i, i) end return redis.call('DBSIZE')"
    size = run_long_command(client, "EVAL", fill, 0)
    assert size == 2000, size
    scan = """local cursor, count = '0', 0
              repeat local page = redis.call('SCAN', cursor, 'COUNT', 250) cursor, count = page[1], count + #page[2]
              until cursor == '0' return {count, #redis.call('KEYS', 'k199*'), #redis.call('RANDOMKEY') > 1}"""
    assert run_long_command(client, "EVAL", scan, 0) == [2000, 11, 1]
    error = str(client("EVAL", "for i = 1, 1000 do redis.call('SET', 'k' .. i, 0) end string.rep('x', 1e9)", 0))
    # A slow machine reaches a timeout before the limit on memory. The script must have no effect in either case.
    assert has_reached_limit(error), error
    assert client("MGET", "k1", "k2", "k3") == [b"1", b"2", b"3"]
    assert plain("EVAL", "redis.call('SELECT', 0) return redis.call('MGET', 'k1', 'k2', 'k3')", 0) == [b"1", b"2", b"3"]
    assert pipeline(client, [("MULTI",), ("MOVE", "k1", 1), ("FLUSHDB",), ("SET", "k2", 0), ("DBSIZE",), ("EXEC",)])[-1] == [
        1, b"OK", b"OK", 1]
    assert plain("GET", "k1") == b"1"
    assert client("EVAL", "redis.call('FLUSHALL') return redis.call('DBSIZE')", 1, "k2") == 0 == plain("DBSIZE")


def count_exclusive_runs(node, script):
    sample = f'datacake_shards_exclusive_runs_total{{script="{hashlib.sha1(script.encode()).hexdigest()}"}} '
    lines = node.ask("GET", "/metrics").body.decode().splitlines()
    return sum(int(line.removeprefix(sample)) for line in lines if line.startswith(sample))


def test_exclusive_runs_have_the_results_of_an_unsharded_database(cluster):
    node, draws = start_cluster(cluster)[0], Draws(2)
    sharded, plain = open_clients(node)
    script = "for i = 1, 20 do redis.call('EXISTS', i .. tostring(os.clock())) end " + SCRIPT
    for _ in range(60):
        command = ["EVAL", script, 0, *(draws.command() for _ in range(12))]
        assert str(run_long_command(sharded, *command)) == str(plain(*command)), command[3:]
    assert dump_database(sharded) == dump_database(plain)
    assert count_exclusive_runs(node, script) >= 60


def test_doctor_names_a_script_that_stops_the_shards(cluster):
    nodes = start_cluster(cluster)
    client = Client(nodes[0])
    assert client("MSET", *(word for number in range(1500) for word in (f"k{number}", 1))) == b"OK"
    script = """local cursor, count = '0', 0
                repeat local page = redis.call('SCAN', cursor, 'MATCH', 'k1??') cursor = page[1]
                    for _, key in ipairs(page[2]) do count = count + redis.call('DEL', key) end
                until cursor == '0' return count"""
    assert run_long_command(client, "EVAL", script, 0) == 100 and client("DBSIZE") == 1400
    assert count_exclusive_runs(nodes[0], script) > 0
    assert f"The script {hashlib.sha1(script.encode()).hexdigest()} has had" in nodes[1].run("doctor").out.decode()


def test_swapdb_exchanges_a_sharded_and_an_unsharded_database(cluster):
    nodes = start_cluster(cluster)
    (client, plain), (other, _), (waiter, _) = map(open_clients, nodes)
    keys = [f"k{number}" for number in range(300)]
    assert client("MSET", *(word for key in keys for word in (key, "old"))) == b"OK"
    assert plain("MSET", *(word for key in keys[:200] for word in (key, "new"))) == b"OK"
    assert plain("RPUSH", "jobs", "a") == 1
    assert other("WATCH", "k1") == b"OK"
    waiter.send("BLPOP", "jobs", 0)
    waiter.file.flush()
    observer = Client(nodes[2])
    wait_for("the blocked client", lambda: b"blocked_clients:1" in observer("INFO", "clients"))
    assert plain("SWAPDB", 0, 1) == b"OK" and waiter.read() == [b"jobs", b"a"]
    assert pipeline(other, [("MULTI",), ("DEL", "k1"), ("EXEC",)])[-1] is None
    assert pipeline(other, [("GET", "k2"), ("SWAPDB", 1, 0), ("GET", "k2"), ("DBSIZE",)]) == [b"new", b"OK", b"old", 300]
    assert pipeline(client, [("MULTI",), ("GET", "k3"), ("SWAPDB", 0, 1), ("GET", "k3"), ("DBSIZE",), ("EXEC",)])[-1] == [
        b"old", b"OK", b"new", 200]
    assert "out of range" in str(client("SWAPDB", 0, 16)) and "invalid first" in str(client("SWAPDB", "a", 0))
    wait_for("the moves", lambda: not nodes[0].ask("GET", "/cluster/shards").json()["shards"][0]["buckets"])
    assert client("MGET", *keys) == [b"new"] * 200 + [None] * 100 and plain("MGET", *keys) == [b"old"] * 300


if __name__ == "__main__":
    sys.exit(main(globals()))
