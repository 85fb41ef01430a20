"""Tests `datacake import`, `export --format rdb` and `migrate` against a real server, if one is installed."""
# ctest: peer: Redis or Valkey is the source
import contextlib
import gzip
import http.server
import os
import pathlib
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Cluster, Node, Tls, free_port, main, refused, run, wait_for
from support.redis_client import Client
from support.redis_server import NO_PEER, RedisServer, find_peer

SERVER = find_peer()
LATER_MS = 4_000_000_000_000
LIBRARY = "#!lua name=greetings\nredis.register_function('hello', function() return 'hi' end)"
READS = {b"string": ["GET"], b"list": ["LRANGE", 0, -1], b"set": ["SMEMBERS"], b"zset": ["ZRANGE", 0, -1, "WITHSCORES"],
         b"hash": ["HGETALL"], b"stream": ["XRANGE", "-", "+"]}


class Redis(RedisServer, Client):
    """A redis-server process together with one connection to it."""

    def __init__(self, cluster: Cluster, name: str, *flags: str) -> None:
        super().__init__(SERVER, cluster.dir / name, "--hz", "100", *flags)
        self.url = f"redis://127.0.0.1:{self.port}"
        self.start()

    def start(self) -> None:
        super().start()
        self.file = socket.create_connection(("127.0.0.1", self.port), timeout=PATIENCE_S).makefile("rwb")

    def save(self) -> str:
        assert self("SAVE") == b"OK"
        return str(self.dir / "dump.rdb")


@contextlib.contextmanager
def paused(process: subprocess.Popen[bytes]) -> Iterator[None]:
    process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    yield
    process.send_signal(signal.SIGCONT)


class Migration:
    def __init__(self, cluster: Cluster, process_flags: tuple[str, ...]) -> None:
        self.log = cluster.dir / "migration" / "log"
        self.log.parent.mkdir(exist_ok=True)
        self.seen = 0
        with self.log.open("wb") as log:
            self.process = subprocess.Popen([DATACAKE, "migrate", *process_flags], stdout=log, stderr=log,
                                            env=ENVIRONMENT | {"TMPDIR": str(cluster.dir)})

    def expect(self, text: str) -> None:
        """Waits until the output has this text after the text that was expected last."""
        def find() -> int:
            has_exited = self.process.poll() is not None
            found = self.log.read_text().find(text, self.seen) + 1
            assert found or not has_exited, f"the migration has exited without printing {text!r}"
            return found
        self.seen = wait_for(text, find)

    def finish(self) -> None:
        self.process.send_signal(signal.SIGINT)
        self.expect("migration complete")
        assert self.process.wait(PATIENCE_S) == 0

    def paused(self) -> contextlib.AbstractContextManager[None]:
        return paused(self.process)


@contextlib.contextmanager
def migrating(cluster: Cluster, *flags: str) -> Iterator[Migration]:
    migration = Migration(cluster, flags)
    try:
        yield migration
    finally:
        migration.process.kill()
        migration.process.wait()


def start(cluster: Cluster, *modes: str) -> tuple[Node, Client, str]:
    """Starts a node whose databases have these modes. The last result is the flag that names its Redis port."""
    address = f"127.0.0.1:{free_port()}"
    node = cluster.add("--storage", "memory", "--redis", address,
                       *(f"--redis-db={db}={mode}" for db, mode in enumerate(modes)))
    client = Client(node)
    wait_for("the databases", lambda: isinstance(client("DBSIZE"), int))
    return node, client, f"--redis={address}"


def write(client: Client, *lines: str) -> None:
    for line in lines:
        reply = client(*line.split())
        assert not isinstance(reply, RuntimeError), (line, reply)


def fill(redis: Redis, db: int, has_streams: bool) -> None:
    write(redis, f"SELECT {db}", f"SET text {db}", f"SET expiring x PXAT {LATER_MS}", "RPUSH list c a b a",
          "SADD numbers 1 2 300000", "SADD names x y", "ZADD scores 0.1 a -inf b 1e300 c", "HSET hash f 1 g two",
          f"PEXPIREAT hash {LATER_MS + 1}", "PFADD visitors a b c")
    redis("SET", b"\xff\x00key", bytes(range(256)) * 4)
    redis("SET", "", "")
    if has_streams:
        write(redis, "XADD stream 1-1 f v", "XADD stream 2-0 g w", "XADD stream 3-0 g x", "XGROUP CREATE stream team 0",
              "XREADGROUP GROUP team ada COUNT 2 STREAMS stream >", "XDEL stream 1-1",
              "XGROUP CREATE empty team $ MKSTREAM")


def fill_large(redis: Redis) -> None:
    """These values are too large for one RESTORE."""
    words = [f"{number:04}".encode() + number.to_bytes(2, "big") * 100 for number in range(1500)]
    write(redis, "CONFIG SET rdbcompression no")
    redis("RPUSH", "large list", *words)
    redis("SADD", "large set", *words)
    redis("HSET", "large hash", *words)
    redis("ZADD", "large zset", *(part for number, word in enumerate(words) for part in (number / 7, word)))
    redis("PEXPIREAT", "large list", LATER_MS)


def read_key(client: Client, key: bytes) -> Any:
    kind = client("TYPE", key)
    value = client(READS[kind][0], key, *READS[kind][1:])
    if kind == b"set":
        value = sorted(value)
    elif kind == b"hash":
        value = dict(zip(value[::2], value[1::2]))
    elif kind == b"zset":
        value = list(zip(value[::2], map(float, value[1::2])))
    elif kind == b"stream":
        value = value, [(group, client("XPENDING", key, group[1])) for group in client("XINFO", "GROUPS", key)]
    return kind, value, client("PEXPIRETIME", key)


def assert_equal(expected: Client, actual: Client, dbs: int) -> None:
    for db in reversed(range(dbs)):
        assert expected("SELECT", db) == actual("SELECT", db) == b"OK"
        assert sorted(expected("KEYS", "*")) == sorted(actual("KEYS", "*")), db
        for key in expected("KEYS", "*"):
            assert read_key(expected, key) == read_key(actual, key), (db, key)


def test_an_rdb_file_is_imported_and_exported(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent", "data", "cache")
    with Redis(cluster, "source") as source:
        for db in 2, 1, 0:
            fill(source, db, has_streams=db == 0)
        fill_large(source)
        source("FUNCTION", "LOAD", LIBRARY)
        client("SADD", "large list", "replaced")
        imported = run("import", source.save(), target)
        assert imported.status == 0 and b"imported 36 keys and 1 function library" in imported.out, imported.err
        assert_equal(source, client, 3)
        assert client("FCALL", "hello", 0) == b"hi" and "keep no state" in imported.err
        packed = gzip.compress((source.dir / "dump.rdb").read_bytes(), 1)
        assert b'"put":10,' in run("import", "-", "--db=1", "--json", target, stdin=packed).out

        exported = run("export", "--format=rdb", target)
        assert (exported.status, exported.err) == (0, "exported 36 keys\n"), exported.err
        (cluster.dir / "copy").mkdir()
        (cluster.dir / "copy" / "dump.rdb").write_bytes(exported.out)
        with Redis(cluster, "copy") as copy:
            assert_equal(source, copy, 3)
            assert copy("FCALL", "hello", 0) == b"hi"
        assert run("export", "--format=rdb", "--db=0", "--prefix=large", target).err == "exported 4 keys\n"


def test_an_export_warns_about_strong_keys(cluster: Cluster) -> None:
    address = f"127.0.0.1:{free_port()}"
    cluster.add("--storage", "memory", "--redis", address, "--redis-strong", "lock:")
    exported = run("export", "--format=rdb", "--redis", address)
    assert exported.status == 0 and "lacks the strong keys" in exported.err, exported.err


def test_an_export_has_each_key_once(cluster: Cluster) -> None:
    """On a node with a disk, SCAN returns a number twice if another node has written it with both SET and INCR."""
    _, writer, _ = start(cluster, "data")
    address = f"127.0.0.1:{free_port()}"
    reader = Client(cluster.add("--storage", "sqlite", "--redis", address))
    cluster.wait_whole()
    write(writer, "SET number 5", "INCR number")
    wait_for("the number", lambda: reader("GET", "number") == b"6")
    assert run("export", "--format=rdb", "--redis", address).err.startswith("exported 1 key")


def test_a_file_that_cannot_be_imported_changes_nothing(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent", "data")
    with Redis(cluster, "source") as source:
        fill(source, 0, has_streams=True)
        for db, command, advice in ((1, "XADD events * f v", '"events" in database 1 is a stream'),
                                    (1, f"SET {'k' * 451} v", "--redis-db 1=consistent"),
                                    (5, "SET k v", "database 5 is in use")):
            write(source, f"SELECT {db}", command)
            refused(run("import", source.save(), target), 5, advice, "nothing was stored")
            write(source, "FLUSHDB")
        path = source.save()
        refused(run("import", "keyspace", path), 5, "without a keyspace")
        refused(run("import", path, "--http=127.0.0.1:1"), 2, "--redis")
        refused(run("import", path, f"--redis={source.url}"), 5, "not a Datacake node")
        whole, broken = (source.dir / "dump.rdb").read_bytes(), cluster.dir / "broken.rdb"
        for content, status in ((whole[:-20], 5), (whole.replace(b"two", b"too"), 5), (whole * 2, 5),
                                (whole + b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$13\r\nof forty byte\r\n", 5),
                                (b"key\tvalue\n", 2)):
            broken.write_bytes(content)
            refused(run("import", str(broken), target), status, "broken.rdb")
        assert client("DBSIZE") == 0
        write(client, "CONFIG SET maxmemory 100kb maxmemory-policy allkeys-lru")
        source("SELECT", 0)
        source("MSET", *(part for number in range(2000) for part in (number, "x" * 100)))
        refused(run("import", source.save(), target, "--progress=none"), 5, "has evicted")


def test_the_base_of_an_append_only_file_is_rejected(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")
    with Redis(cluster, "source") as source:
        write(source, "SET deleted x", "CONFIG SET appendonly yes")
        wait_for("the base file", lambda: list(source.dir.glob("appendonlydir/*.base.rdb")))
        write(source, "DEL deleted")
        base, = source.dir.glob("appendonlydir/*.base.rdb")
        refused(run("import", str(base), target), 5, "append-only", "nothing was stored")
        refused(run("import", "-", target, stdin=base.read_bytes()), 5, "append-only", "nothing was stored")
    assert client("DBSIZE") == 0


def encode(*lines: str) -> bytes:
    return "".join(f"*{len(line.split())}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in line.split())
                   for line in lines).encode()


def enable_append_only(source: Redis, has_preamble: bool) -> pathlib.Path:
    write(source, f"CONFIG SET aof-use-rdb-preamble {'yes' if has_preamble else 'no'}",
          "CONFIG SET aof-timestamp-enabled yes", "CONFIG SET appendfsync always", "CONFIG SET appendonly yes")
    wait_for("the rewrite", lambda: b"aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0" in source("INFO"))
    return source.dir / "appendonlydir"


def test_an_append_only_directory_is_imported(cluster: Cluster) -> None:
    node, client, _ = start(cluster, "consistent", "consistent")
    for has_preamble in True, False:
        with Redis(cluster, f"source-{has_preamble}") as source:
            write(source, "SELECT 1", "SET flushed x")
            fill(source, 0, has_streams=True)
            source("FUNCTION", "LOAD", LIBRARY)
            directory = enable_append_only(source, has_preamble)
            write(source, "SELECT 1", "FLUSHDB", "SELECT 0", "MULTI", "SET session a PX 500", "SET gone a PX 500",
                  "APPEND session b", "PERSIST session", "LPOP list", "MOVE names 1", "EXEC", "DEL text",
                  "XREADGROUP GROUP team bob STREAMS stream >", "SWAPDB 0 1", "INCR count")
            write(source, "SELECT 1")
            wait_for("the old expiry time", lambda: source("EXISTS", "gone") == 0)
            if not has_preamble:
                refused(node.run("import", directory), 5, "--replace", "nothing was stored")
            imported = node.run("import", directory if has_preamble else source.dir, "--replace")
            assert imported.status == 0 and b"imported 13 keys" in imported.out, (imported.out, imported.err)
            source.__exit__()  # Redis 7.0 does not log the read counters of groups, so it must load the files too.
            source.flags = ("--appendonly", "yes")
            source.start()
            assert_equal(source, client, 2)
            assert client("FCALL", "hello", 0) == b"hi"


def test_a_single_append_only_file_is_imported(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")
    preamble = b"REDIS0009\xfa\x0caof-preamble\xc0\x01\xfe\x00\xfc"
    preamble += (5000).to_bytes(8, "little") + b"\x00\x03old\x01a\xff"
    later = encode("SELECT 0", "APPEND old b", "PERSIST old", "SETEX relative 5000 x", "SET gone x PXAT 5000")
    path = cluster.dir / "data"
    for content, old in (preamble + bytes(8) + later, b"ab"), (gzip.compress(b"#TS:1\r\n" + later), b"b"):
        path.write_bytes(content)
        assert b'"put":2,"commands":4,' in run("import", str(path), "--replace", "--json", target).out
        assert client("GET", "old") == old and 4000 < client("TTL", "relative") <= 5000
        refused(run("import", "-", target, stdin=content), 5, "name the file")
    path.write_bytes(later)
    refused(run("import", "keyspace", str(path)), 5, "append-only file; import it without a keyspace")


def test_bad_append_only_data_changes_nothing(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent", "data")
    directory, good = cluster.dir / "aof", encode("SET k v")
    directory.mkdir()
    refused(run("import", str(directory), target), 5, "no manifest")
    (directory / "a.1.base.aof").write_bytes(good)
    manifest, increment = directory / "a.manifest", directory / "a.1.incr.aof"
    manifest.write_text("file a.1.base.aof seq 1 type b\nfile a.1.incr.aof seq 1 type i\n")
    refused(run("import", str(directory), target), 5, "a.1.incr.aof, which is missing")
    for content, advice in ((good + good[:-3], "truncated inside the command at byte 27"),
                            (encode("MULTI", "SET k v"), "truncated inside the transaction at byte 0"),
                            (good + bytes(9), "damaged after byte 27"),
                            (encode("JSON.SET k . 1"), '"JSON.SET", which Datacake does not support'),
                            (encode("MOVE k 1"), "--redis-db 1=consistent")):
        increment.write_bytes(content)
        refused(run("import", str(manifest), target), 5, advice, "nothing was stored")
    refused(run("import", str(increment), target), 5, "import the directory")
    manifest.write_text("file a.1.base.aof seq 1 type b\n")
    refused(run("import", str(directory), target), 5, "does not list the newer file")
    assert client("DBSIZE") == 0


class FullDisk(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = b'{"node": 2, "nodes": [{"id": 2, "disk_free_bytes": 100000}, {"id": 3, "disk_free_bytes": 1000000000}]}'
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


def test_a_migration_checks_limits_first(cluster: Cluster) -> None:
    node, client, target = start(cluster, "consistent", "data")
    write(client, "CONFIG SET maxmemory 100kb")
    with Redis(cluster, "source") as source:
        write(source, "SETRANGE large 200000 x")
        for method in "--method=replicate", "--method=scan":
            refused(node.run("migrate", source.url, method), 5, "0.2 MiB of memory", "nothing was changed")
        write(client, "CONFIG SET maxmemory 0")
        with http.server.HTTPServer(("127.0.0.1", 0), FullDisk) as server:
            threading.Thread(target=server.handle_request, daemon=True).start()
            refused(run("migrate", source.url, target, f"--http=127.0.0.1:{server.server_port}"), 5, "free disk space")
        write(source, "SELECT 1", "XADD events * f v")
        refused(node.run("migrate", source.url, "--method=scan"), 5, "is a stream", "nothing was changed")
    assert client("DBSIZE") == 0


def test_a_migration_scans_a_source_without_psync(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent", "consistent", "consistent")
    with Redis(cluster, "source", "--rename-command", "PSYNC", "") as source:
        fill(source, 1, has_streams=False)
        fill(source, 0, has_streams=True)
        refused(run("migrate", source.url, target, "--method=replicate"), 5, "--method scan")
        with migrating(cluster, source.url, target) as migration:
            migration.expect("verified 22 keys: no differences")
            with migration.paused():
                write(source, "CLIENT KILL TYPE pubsub", "SET unseen x")
            migration.expect("lost the subscription")
            migration.expect("verified 23 keys: no differences")
            for line in "SWAPDB 1 2", "SELECT 2|FLUSHDB|SELECT 0":
                write(source, *line.split("|"))
                migration.expect("do not switch yet")
                migration.expect("ready to switch")
                assert_equal(source, client, 3)
            write(source, "LPOP list", "RENAME hash renamed", "MOVE names 1", "DEL text", "PERSIST expiring",
                  "XACK stream team 2-0")
            source("FUNCTION", "LOAD", LIBRARY)
            migration.finish()
            assert "for the last time" not in migration.log.read_text()
        assert_equal(source, client, 3)
        assert client("FCALL", "hello", 0) == b"hi"
        assert source("CONFIG", "GET", "notify-keyspace-events")[1] == b""


def test_a_scan_copies_a_key_that_a_command_has_expired(cluster: Cluster) -> None:
    """The transaction makes Redis send the only event that Valkey sends for EXPIRE with a time in the past."""
    _, client, target = start(cluster, "consistent")
    with Redis(cluster, "source") as source:
        write(source, "SET session x", "SET kept x")
        with migrating(cluster, source.url, target, "--method=scan") as migration:
            migration.expect("ready to switch")
            write(source, "MULTI", "CONFIG SET notify-keyspace-events Ex", "EXPIRE session 0",
                  "PUBLISH __keyevent@0__:expired session", "CONFIG SET notify-keyspace-events EA", "EXEC")
            migration.finish()
        assert_equal(source, client, 1)


def test_a_scan_sends_no_new_events_to_subscribers(cluster: Cluster) -> None:
    _, _, target = start(cluster, "consistent")
    with Redis(cluster, "source") as source:
        write(source, "SET key x", "CONFIG SET notify-keyspace-events Kx")
        refused(run("migrate", source.url, target, "--method=scan"), 5, "add EA to that setting", "nothing was changed")
        assert source("CONFIG", "GET", "notify-keyspace-events")[1] == b"xK"


def test_a_scan_does_not_trust_events_that_it_cannot_confirm(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")
    with Redis(cluster, "source") as source:
        fill(source, 0, has_streams=True)
        write(source, "ACL SETUSER mover on >secret ~* &* +@read +@transaction +ping +select +info +time +psubscribe "
                      "+publish +config|get")
        url = source.url.replace("//", "//mover:secret@")
        refused(run("migrate", url, target), 5, "notify-keyspace-events to EA", "nothing was changed")
        write(source, "ACL SETUSER mover -config")
        with migrating(cluster, url, target) as migration:
            migration.expect("ready to switch")
            write(source, "SET silent x", "DEL text")
            migration.finish()
        assert_equal(source, client, 1)


def test_a_stalled_node_cannot_apply_writes_after_a_failover(cluster: Cluster) -> None:
    """A proxy holds back a transaction, as a node that stalls does, and delivers it after the migration has ended."""
    _, client, target = start(cluster, "consistent")
    held: list[bytes] = []
    with (Redis(cluster, "source") as source, socket.create_server(("127.0.0.1", 0)) as listener,
          socket.create_connection(("127.0.0.1", int(target.rpartition(":")[2])), PATIENCE_S) as node):
        def relay() -> None:
            with listener.accept()[0] as migration:
                listener.close()
                while True:
                    for ready in select.select([migration, node], [], [])[0]:
                        if not (data := ready.recv(1 << 20)):
                            return
                        if ready is migration and (held or b"INCR" in data):
                            held.append(data)
                        else:
                            (node if ready is migration else migration).sendall(data)

        fill(source, 0, has_streams=True)
        proxy = threading.Thread(target=relay, daemon=True)
        flags = f"--redis={listener.getsockname()[1]}", target, "--node-timeout=5s"
        proxy.start()
        with migrating(cluster, source.url, *flags) as migration:
            migration.expect("ready to switch")
            write(source, "INCR count")
            migration.expect("continuing on the node")
            migration.expect("ready to switch")
            source("PFDEBUG", "TODENSE", "visitors")  # Datacake does not queue this command in a transaction.
            write(source, "RPUSH list once")
            migration.finish()
        proxy.join()
        node.sendall(b"".join(held) + b"ECHO delivered\r\n")
        for line in node.makefile("rb"):
            if b"delivered" in line:
                break
        assert_equal(source, client, 1)


def test_a_sentinel_is_not_a_source(cluster: Cluster) -> None:
    _, _, target = start(cluster, "consistent")
    with Redis(cluster, "primary") as primary:
        port, config = free_port(), cluster.dir / "sentinel.conf"
        config.write_text(f"bind 127.0.0.1\nport {port}\ndir {cluster.dir}\n"
                          f"sentinel monitor m 127.0.0.1 {primary.port} 1\n")
        with RedisServer(SERVER, cluster.dir / "sentinel") as sentinel:
            sentinel.port = port
            sentinel.spawn("redis-server", config, "--sentinel", executable=SERVER)
            wait_for("the Sentinel", sentinel.is_ready)
            refused(run("migrate", f"redis://127.0.0.1:{port}", target), 5, "is a Sentinel", primary.url)


def test_rows_do_not_overwrite_each_other_silently(cluster: Cluster) -> None:
    node, client, _ = start(cluster, "consistent")
    table = cluster.dir / "products.csv"
    table.write_text("sku,name\nA1,Mug\n,Kettle\nB2,Plate\nA1,Fork\n")
    imported = run("import", "redis-0", str(table), "--key-field=sku", f"--http=127.0.0.1:{node.http}")
    assert imported.status == 5 and ":3: the key is empty" in imported.err, imported.err
    assert ":5: warning: an earlier row has the same key" in imported.err, imported.err
    assert sorted(client("KEYS", "*")) == [b"A1", b"B2"]


def test_a_migration_copies_results_that_servers_compute_differently(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")
    with Redis(cluster, "source") as source:
        for number in range(200):
            write(source, f"SADD users user-{number}", f"GEOADD shops {13 + number * 37 % 200 / 100} 52.5 {number}")
        with migrating(cluster, source.url, target) as migration:
            migration.expect("ready to switch")
            write(source, "SORT users BY missing-* ALPHA LIMIT 0 20 STORE sorted", "RENAME sorted renamed",
                  "GEOSEARCHSTORE near shops FROMLONLAT 14 52.5 BYRADIUS 60 km COUNT 5 ANY",
                  "GEORADIUS shops 14 52.5 60 km COUNT 5 ANY STOREDIST distances")
            migration.finish()
        assert_equal(source, client, 1)


def test_a_migration_does_not_finish_from_a_replica_without_its_primary(cluster: Cluster) -> None:
    _, _, target = start(cluster, "consistent")
    with Redis(cluster, "primary") as primary, Redis(cluster, "source") as source:
        source("REPLICAOF", "127.0.0.1", primary.port)
        wait_for("the replica", lambda: b"master_link_status:up" in source("INFO", "replication"))
        with migrating(cluster, source.url, target, "--timeout=100ms") as migration:
            migration.expect("ready to switch")
            primary.process.kill()
            migration.expect("has lost its primary")
            assert migration.process.wait(PATIENCE_S) == 3


def test_a_migration_follows_writes_and_holds_expiry(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent", "data")
    with Redis(cluster, "source") as source:
        fill(source, 1, has_streams=False)
        fill(source, 0, has_streams=True)
        client("SET", "stale", "x")
        refused(run("migrate", source.url, target), 5, "--replace", "nothing was changed")
        with migrating(cluster, source.url, target, "--replace") as migration:
            migration.expect("verified 22 keys: no differences")
            write(source, "SELECT 1", "LPOP list", "RENAME list moved", "SETNX lock 1", "PFADD visitors d", "SELECT 7",
                  "FLUSHDB", "SELECT 0",
                  "MULTI", "INCR count", "SPOP names", "EXEC", "XREADGROUP GROUP team bob STREAMS stream >",
                  "PFADD visitors d", "SET session a PX 1500", "SET canary a PX 1500")
            source("FUNCTION", "LOAD", LIBRARY)
            wait_for("the writes", lambda: client("EXISTS", "count"))
            with migration.paused():
                write(source, "APPEND session b", "PERSIST session", "CLIENT KILL TYPE replica", "INCR count")
                write(client, f"SET held x PXAT {time.time_ns() // 1_000_000 + 1}")
                wait_for("the old expiry time", lambda: source("EXISTS", "canary") == 0)
                assert client("DEL", "held") == 1
            migration.expect("resumed the replication stream")
            migration.finish()
            assert "rejected the source's LPOP in database 1" in migration.log.read_text()
            assert migration.log.read_text().count("keep no state") == 1
        assert_equal(source, client, 2)
        assert client("FCALL", "hello", 0) == b"hi"
        write(client, "SET brief x PX 1")
        wait_for("the clock to run again", lambda: client("EXISTS", "brief") == 0, seconds=20)


def test_a_migration_survives_restarts(cluster: Cluster) -> None:
    node, client, target = start(cluster, "consistent")
    with Redis(cluster, "source", "--repl-diskless-sync", "no") as source:
        fill(source, 0, has_streams=True)
        with migrating(cluster, source.url, target) as migration:
            migration.expect("ready to switch")
            source.save()
            write(source, "SET unsaved x", "RPUSH list unsaved")
            wait_for("the writes", lambda: client("EXISTS", "unsaved"))
            with migration.paused():
                source.__exit__()
                source.start()
            migration.expect("copying all keys again")
            migration.expect("ready to switch")
            assert_equal(source, client, 1)

            with migration.paused():
                write(client, "SET extra x", "LSET list 0 wrong", "DEL names", "PERSIST hash", "XACK stream team 2-0",
                      "CLIENT KILL TYPE normal")
            migration.expect("copied 5 again")
            migration.expect("ready to switch")
            assert_equal(source, client, 1)

            with migration.paused():
                node.kill()
                write(source, "INCR count")
                client = Client(node.start())
            migration.expect("ready to switch")
            assert_equal(source, client, 1)

            with migration.paused():
                source.__exit__()
                (source.dir / "dump.rdb").unlink()
                source.start()
            migration.expect("restarted with only 0 keys, so the 13 keys in Datacake were kept")
            assert migration.process.wait(PATIENCE_S) == 5 and client("DBSIZE") == 13


def test_wait_and_failover_do_not_count_the_migration(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")
    with Redis(cluster, "source") as source, Redis(cluster, "replica") as replica:
        write(source, "HSET hash f v")
        has_field_ttls = source("HPEXPIREAT", "hash", LATER_MS, "FIELDS", 1, "f") == [1]
        with migrating(cluster, source.url, target) as migration:
            migration.expect("ready to switch")
            assert not has_field_ttls or client("HPEXPIRETIME", "hash", "FIELDS", 1, "f") == [LATER_MS]
            write(replica, f"REPLICAOF 127.0.0.1 {source.port}")
            wait_for("the replica", lambda: source("INCR", "count") and source("WAIT", 1, 100) == 1
                     and b"master_link_status:up" in replica("INFO", "replication"))
            with paused(replica.process):
                write(source, "SET unsafe x")
                wait_for("the write", lambda: client("EXISTS", "unsafe"))
                assert source("WAIT", 1, 1500) == 0  # The migration acknowledges twice a second.
                write(source, "FAILOVER")
            wait_for("the failover", lambda: replica("SET", "promoted", "x") == b"OK")
            wait_for("the write", lambda: client("EXISTS", "promoted"))
            migration.finish()
        assert_equal(replica, client, 1)


def test_a_shutdown_does_not_wait_for_the_migration(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")
    with Redis(cluster, "source", "--shutdown-timeout", "100000", "--min-replicas-to-write", "1") as source:
        with migrating(cluster, source.url, target) as migration:
            migration.expect("counts the migration for min-replicas-to-write")
            migration.expect("ready to switch")
            write(source, "CONFIG SET min-replicas-to-write 0", "SET last x")
            assert source("CONFIG", "SET", "save", "100000 1") == b"OK"
            source.stop()
            source.start()
            migration.expect("resumed the replication stream")
            migration.finish()
        assert client("GET", "last") == b"x"


def test_a_failing_snapshot_is_requested_less_and_less_often(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")
    removed = cluster.dir / "removed"
    removed.mkdir()
    with Redis(cluster, "source", "--repl-diskless-sync", "no", "--dir", str(removed)) as source:
        write(source, "SET key x")
        removed.rmdir()
        with migrating(cluster, source.url, target) as migration:
            for text in "the source's log has the cause", "next snapshot in 1 s", "next snapshot in 2 s":
                migration.expect(text)
            write(source, "CONFIG SET repl-diskless-sync yes")
            migration.expect("ready to switch")
        assert client("GET", "key") == b"x"


def start_redis_cluster(cluster: Cluster, stack: contextlib.ExitStack) -> list[Redis]:
    """Starts two primaries, and a replica of the first. The tags {b} and {a} belong to the first and the second."""
    buses = [free_port() for _ in range(3)]
    flags = "--cluster-enabled", "yes", "--cluster-node-timeout", "60000", "--cluster-port"
    servers = [stack.enter_context(Redis(cluster, f"source-{bus}", *flags, str(bus))) for bus in buses]
    write(servers[0], "CLUSTER ADDSLOTSRANGE 0 8191")
    write(servers[1], "CLUSTER ADDSLOTSRANGE 8192 16383")
    for number, server in enumerate(servers):
        write(server, f"CLUSTER SET-CONFIG-EPOCH {number + 1}")
    for first, second in (0, 1), (0, 2), (1, 2):
        write(servers[first], f"CLUSTER MEET 127.0.0.1 {servers[second].port} {buses[second]}")
    wait_for("the replica", lambda: servers[2]("CLUSTER", "REPLICATE", servers[0]("CLUSTER", "MYID")) == b"OK")
    wait_for("the cluster", lambda: all(b"cluster_state:ok" in server("CLUSTER", "INFO") for server in servers))
    return servers


def test_a_migration_follows_every_primary_of_a_cluster(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")

    def assert_copied(*primaries: Redis) -> None:
        expected = {key: read_key(primary, key) for primary in primaries for key in primary("KEYS", "*")}
        assert expected == {key: read_key(client, key) for key in client("KEYS", "*")}

    with contextlib.ExitStack() as stack:
        first, second, replica = start_redis_cluster(cluster, stack)
        for number in range(40):
            for primary in first, second:
                primary("RPUSH", f"list-{number}", number)  # Only the owner accepts the command.
        write(first, "SET {b}moving x")
        refused(run("migrate", replica.url, target, "--method=scan"), 5, "cannot be scanned", "nothing was changed")
        migration = stack.enter_context(migrating(cluster, replica.url, target))
        migration.expect("verified 41 keys: no differences")

        write(second, "FLUSHALL", "PFADD {a}visitors x", "SET {a}session x PX 1000", "SET {a}canary x PX 1000",
              "INCR {a}count")
        wait_for("the writes", lambda: client("EXISTS", "{a}visitors", "{a}count") == 2)
        with migration.paused():  # The first stream must not advance the clock before the second is applied.
            write(second, "PEXPIRE {a}session 3600000", "DEL {a}count")
            wait_for("the old expiry time", lambda: second("EXISTS", "{a}canary") == 0)
        wait_for("the writes", lambda: client("EXISTS", "{a}count", "{a}canary") == 0)
        assert_copied(first, second)

        slot = first("CLUSTER", "KEYSLOT", "b")
        first_id, second_id = first("CLUSTER", "MYID"), second("CLUSTER", "MYID")
        assert second("CLUSTER", "SETSLOT", slot, "IMPORTING", first_id) == b"OK"
        assert first("CLUSTER", "SETSLOT", slot, "MIGRATING", second_id) == b"OK"
        migration.expect("copying all keys again")
        write(first, f"MIGRATE 127.0.0.1 {second.port} {{b}}moving 0 60000")
        for primary in second, first:
            assert primary("CLUSTER", "SETSLOT", slot, "NODE", second_id) == b"OK"
        migration.expect("ready to switch")
        assert_copied(first, second)

        wait_for("the replica", lambda: b"master_link_status:up" in replica("INFO", "replication")
                 and replica("DBSIZE") == first("DBSIZE") and replica("CLUSTER", "SLOTS")[0][1] == slot - 1)
        first.kill()
        write(replica, "CLUSTER FAILOVER TAKEOVER")
        migration.expect("a primary has failed over")
        migration.expect("ready to switch")
        assert_copied(replica, second)

        with migration.paused():
            keys = client("DBSIZE")
            second.kill()
            second.start()
        migration.expect(f"restarted with only 0 keys, so the {keys - replica('DBSIZE')} keys in Datacake were kept")
        assert migration.process.wait(PATIENCE_S) == 5 and client("DBSIZE") == keys


def test_a_silent_source_is_reported_and_does_not_delay_an_interrupt(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")
    with Redis(cluster, "source") as source:
        for method, signals, status, reason in (("scan", [signal.SIGINT, signal.SIGTERM], 5, "interrupted"),
                                                ("replicate", [signal.SIGINT, signal.SIGTERM], 5, "interrupted"),
                                                ("replicate", [signal.SIGINT], 3, "no response")):
            write(source, "SET key x")
            with migrating(cluster, source.url, target, "--replace", f"--method={method}") as migration:
                migration.expect("ready to switch")
                with paused(source.process):
                    migration.expect(f"{source.port} has not responded for 3 s, so do not switch yet")
                migration.expect("ready to switch")
                write(source, "SET key y")
                wait_for("the write", lambda: client("GET", "key") == b"y")
                with paused(source.process):
                    for number in signals:
                        migration.process.send_signal(number)
                        if number == signal.SIGINT:
                            migration.expect("finishing")
                    assert migration.process.wait(PATIENCE_S) == status
                output = migration.log.read_text()
                assert f"{reason}; Datacake has a verified copy, which may lack the latest writes" in output, output
                assert "timed out" not in output and "retrying" not in output, output


def test_a_migration_leaves_a_silent_primary_that_has_failed_over(cluster: Cluster) -> None:
    _, client, target = start(cluster, "consistent")
    with contextlib.ExitStack() as stack:
        first, _, replica = start_redis_cluster(cluster, stack)
        wait_for("the replica", lambda: b"master_link_status:up" in replica("INFO", "replication"))
        migration = stack.enter_context(migrating(cluster, first.url, target))
        migration.expect("ready to switch")
        with paused(first.process):
            migration.expect("do not switch yet")
            write(replica, "CLUSTER FAILOVER TAKEOVER", "SET {b}late x")
            migration.expect("a primary has failed over")
            migration.expect("ready to switch")
            migration.finish()
        assert client("GET", "{b}late") == b"x" and "timed out" not in migration.log.read_text()


def test_resharding_does_not_wait_for_the_migration(cluster: Cluster) -> None:
    """Valkey rejects CLUSTER SETSLOT unless each replica that it counts acknowledges the command."""
    _, _, target = start(cluster, "consistent")
    with contextlib.ExitStack() as stack:
        first, _, replica = start_redis_cluster(cluster, stack)
        wait_for("the replica", lambda: first("CLUSTER", "REPLICAS", first("CLUSTER", "MYID")))
        migration = stack.enter_context(migrating(cluster, first.url, target))
        migration.expect("ready to switch")
        replica.kill()
        wait_for("one replica", lambda: b"connected_slaves:1" in first("INFO", "replication"))
        for _ in "after a snapshot", "after a resumption":
            with migration.paused():
                write(first, "CLUSTER SETSLOT 0 STABLE", "CLIENT KILL TYPE replica")
            migration.expect("resumed the replication stream")


def test_a_cluster_may_close_idle_connections_during_its_snapshots(cluster: Cluster) -> None:
    """The setting `timeout` closes the connections that CLIENT KILL closes here."""
    _, _, target = start(cluster, "consistent")
    with contextlib.ExitStack() as stack:
        *primaries, replica = start_redis_cluster(cluster, stack)
        replica.kill()
        wait_for("no replica", lambda: b"connected_slaves:0" in primaries[0]("INFO", "replication"))
        for primary in primaries:
            write(primary, "CONFIG SET repl-diskless-sync yes repl-diskless-sync-delay 100000", "CONFIG RESETSTAT")
        migration = stack.enter_context(migrating(cluster, primaries[0].url, target))
        for _ in primaries:
            waiting = wait_for("a request", lambda: [p for p in primaries if b"wait_bgsave" in p("INFO", "replication")
                                                     and p("CONFIG", "GET", "repl-diskless-sync-delay")[1] != b"0"])
            for primary in primaries:
                write(primary, "CLIENT KILL TYPE normal")
            write(waiting[0], "CONFIG SET repl-diskless-sync-delay 0")
        migration.expect("ready to switch")
        assert all(b"sync_full:1\r" in primary("INFO", "stats") for primary in primaries)


def test_a_sharded_database_is_migrated_exported_and_imported(cluster: Cluster) -> None:
    ports = [(free_port(), free_port()) for _ in range(2)]
    for port, cluster_port in ports:
        node = cluster.add("--storage=memory", f"--redis={port}", f"--redis-cluster=127.0.0.1:{cluster_port}",
                           "--redis-db=0=consistent,sharded", "--redis-db=1=consistent")
    client, slots, targets = Client(node), Client(ports[1][1]), [f"--redis={port}" for port, _ in ports]

    def has_equal_shards() -> bool:
        ranges = slots("CLUSTER", "SLOTS")
        return isinstance(ranges, list) and 8192 == sum(last + 1 - first for first, last, owner, *_ in ranges
                                                        if owner[1] == ports[0][1])

    with Redis(cluster, "source") as source:
        fill(source, 1, has_streams=False)
        fill(source, 0, has_streams=True)
        source("FUNCTION", "LOAD", LIBRARY)
        wait_for("two shards", has_equal_shards)
        with migrating(cluster, source.url, *targets) as migration:
            migration.expect("verified 22 keys: no differences")
            with migration.paused():  # The keys a and b are in different shards.
                write(client, *(f"SET {key} x PXAT {time.time_ns() // 1_000_000 + 1}" for key in "ab"))
                write(source, "SET canary x PX 5")
                wait_for("the expiry time", lambda: source("EXISTS", "canary") == 0)
                assert client("DEL", "a", "b") == 2
            write(source, "SELECT 1", "FLUSHDB", "SELECT 0", "MSET a 1 b 2", "RENAME list renamed", "MOVE text 1",
                  "SUNIONSTORE union names numbers", "SELECT 1", "INCR count", "SELECT 0", "INCR count")
            migration.finish()
            assert "rejected the source's" not in migration.log.read_text()
        assert_equal(source, client, 2)
        assert [client("FCALL", "hello", 1, key) for key in "ab"] == [b"hi", b"hi"]

        refused(run("export", "--format=rdb", f"--redis={ports[0][1]}"), 5, "is a Cluster port")
        lines, rdb = node.run("export", "redis-0"), run("export", "--format=rdb", targets[0])
        for command, data in (["import", "redis-0", "-"], lines.out), (["import", "-"], rdb.out):
            write(client, "FLUSHDB")
            imported = node.run(*command, stdin=data)
            assert imported.status == 0, imported.err
            assert_equal(source, client, 2)

        directory = enable_append_only(source, has_preamble=True)
        write(source, "MSET a 3 b 4", "RENAME renamed list", "SADD from x y", "SADD to z", "EXPIRE to 3600",
              "SMOVE from to x", "SMOVE from new y", "RPUSH queue 1 2 3", "LMOVE queue busy LEFT RIGHT",
              "RPOPLPUSH queue busy", "SORT busy BY weight:* STORE sorted",
              "SUNIONSTORE union to to missing new", "ZUNIONSTORE scores 2 to new WEIGHTS 1 2", "BITOP OR bits a b",
              "ZRANGESTORE best scores 0 0", "GEOADD map 13 52 to", "GEORADIUS map 13 52 1 km STORE near")
        # The import clock must apply on all shards, because these sets have expired when the import runs.
        write(source, "MULTI", *(f"SADD brief:{i} {i}" for i in range(8)), *(f"PEXPIRE brief:{i} 1" for i in range(8)),
              "SUNIONSTORE lasting " + " ".join(f"brief:{i}" for i in range(8)), "EXEC")
        wait_for("the expiry time", lambda: not source("KEYS", "brief:*"))
        assert node.run("import", directory, "--replace").status == 0
        assert_equal(source, client, 2)
        write(source, "SWAPDB 0 1")
        assert node.run("import", directory, "--replace").status == 0
        assert_equal(source, client, 2)


def test_a_migration_replaces_and_follows_strong_keys(cluster: Cluster) -> None:
    node = cluster.add("--storage=memory", f"--redis={(port := free_port())}", "--redis-db=0=data",
                       "--redis-db=1=strong", "--redis-strong=lock:")
    client, target = Client(node), f"--redis={port}"
    wait_for("the registers", lambda: client("SET", "lock:old", 1) == b"OK")
    assert node.ask("PUT", "/registers/redis-0/unrelated", "1").status == 200
    assert client("CLIENT", "STRONG-KEYS") == [b"", [b"lock:old"]]
    assert isinstance(client("CLIENT", "STRONG-KEYS", "x" * 600), RuntimeError)
    names = [f"key:{number}" for number in range(1100)]  # The names fill more than one page.
    with Redis(cluster, "source") as source:
        write(source, "SET lock:a 1 EX 3600", "SET plain 1", "SELECT 1", f"MSET {' 1 '.join(names)} 1")
        refused(run("migrate", source.url, target), 5, "database 0, which is not empty")
        write(client, "SELECT 1", "SET stale 1")
        with migrating(cluster, source.url, target, "--replace") as migration:
            migration.expect("verified 1102 keys: no differences")
            assert client("GET", "stale") is None and client("GET", names[-1]) == b"1"
            write(source, "FLUSHDB", "MSET a 1 b 2", "INCR a")
            migration.finish()
        assert [client("GET", key) for key in ("a", "b", names[-1])] == [b"2", b"2", None]
        write(client, "DEL a", "SELECT 0")
        assert client("GET", "lock:old") is None and client("TTL", "lock:a") > 3000
        assert run("import", source.save(), target).status == 0
        assert node.ask("GET", "/registers/redis-1/a").body == b"2"


def test_a_migration_logs_in_over_tls(cluster: Cluster) -> None:
    tls, tls_port, port = Tls(cluster.dir), free_port(), free_port()
    cert, key, password, users = str(tls.cert), str(tls.key), cluster.dir / "password", cluster.dir / "users"
    password.write_text("p@ss word for a test\n")
    assert run("user", str(users), "mover", "read", "write", "admin", f"--password={password}").status == 0
    node = cluster.add("--storage=memory", f"--redis=127.0.0.1:{port}", "--redis-db=0=consistent", "--redis-cert", cert,
                       "--redis-key", key, f"--users={users}")
    client = Client(node, tls.context)
    assert client("AUTH", "mover", "p@ss word for a test") == b"OK"
    wait_for("the database", lambda: client("DBSIZE") == 0)
    with Redis(cluster, "source", "--tls-port", str(tls_port), "--tls-cert-file", cert, "--tls-key-file", key,
               "--tls-ca-cert-file", cert) as source:
        write(source, "SET k v")
        source("CONFIG", "SET", "requirepass", "p@ss word for a test")
        flags = [f"--redis=rediss://127.0.0.1:{port}", f"--redis-ca={cert}", "--redis-user=mover",
                 f"--redis-password={password}", f"--source-cert={cert}", f"--source-key={key}", "--finish-when-idle=0"]
        refused(run("migrate", f"rediss://127.0.0.1:{tls_port}", *flags), 3, "--source-ca")
        flags.append(f"--source-ca={cert}")
        refused(run("migrate", f"redis://127.0.0.1:{tls_port}", *flags[:4]), 3, "rediss://")
        refused(run("migrate", f"rediss://127.0.0.1:{tls_port}", *flags[:4], flags[-1]), 3, "--source-cert")
        refused(run("migrate", f"rediss://127.0.0.1:{tls_port}", *flags), 5, "--source-password")
        with migrating(cluster, f"rediss://:p%40ss%20word%20for%20a%20test@127.0.0.1:{tls_port}", *flags) as migration:
            migration.expect("migration complete")
            assert "word" not in migration.log.read_text()
    assert client("GET", "k") == b"v"


if __name__ == "__main__":
    if not SERVER:
        print(f"skipped: {NO_PEER}")
        sys.exit(0)
    sys.exit(main(globals()))
