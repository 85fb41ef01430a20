"""Tests the Unix socket of the Redis port, and what INFO reports about the process."""
import os
import pathlib
import stat
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Tls, main, refused, run
from support.consistent import get_info
from support.redis_client import Client

SERVE = ("serve", "--node-id", "9", "--http=127.0.0.1:0", "--listen=127.0.0.1:0")


def test_a_socket_serves_beside_a_tls_port_and_shares_its_threads(cluster):
    path, tls, big = cluster.dir / "redis.sock", Tls(cluster.dir), bytes(range(256)) * 8000
    node = cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", "--redis-io-threads", "2", "--redis-cert",
                       str(tls.cert), "--redis-key", str(tls.key), "--redis-socket", str(path),
                       "--redis-socket-mode", "660")
    local, remote = Client(path), Client(node, tls.context)
    assert path.stat().st_mode == stat.S_IFSOCK | 0o660
    assert local("SET", "key", big) == b"OK" and remote("GET", "key") == big and local("GET", "key") == big
    names = [name.read_text() for name in pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/comm")]
    assert names.count("datacake-io\n") == 2
    assert local("CONFIG", "GET", "unixsocket*") == [b"unixsocket", bytes(path), b"unixsocketperm", b"660"]
    assert f" addr={path}:0 laddr={path}:0 " in local("CLIENT", "INFO").decode()
    assert b" flags=U " in local("CLIENT", "INFO") and b" flags=N " in remote("CLIENT", "INFO")
    assert remote("CLIENT", "KILL", "LADDR", f"{path}:0") == 1
    node.stop()
    assert not path.exists()


def test_a_socket_in_use_is_refused_and_a_stale_one_is_replaced(cluster):
    path = cluster.dir / "redis.sock"
    node = cluster.add("--redis-socket", str(path), "--redis-db", "0=consistent")
    client = Client(path)
    assert client("SET", "key", "value") == b"OK" and get_info(client, "server")["tcp_port"] == "0"
    assert "no TCP port" in str(client("SENTINEL", "get-master-addr-by-name", "mymaster"))
    second = run(*SERVE, "--data-dir", cluster.dir / "second", "--redis-socket", path)
    assert second.status != 0 and "in use by another process" in second.err
    assert not (cluster.dir / "second").exists() and Client(path)("GET", "key") == b"value"
    node.kill()
    assert path.is_socket()
    node.start()
    assert Client(path)("GET", "key") == b"value"


def test_bad_flags_are_refused(cluster):
    serve, file = (*SERVE, "--storage", "memory"), cluster.dir / "file"
    file.write_text("data")
    refused(run(*serve, "--redis-socket", file), 2, "is not a socket")
    assert file.read_text() == "data"
    refused(run(*serve, "--redis-socket", cluster.dir / ("x" * 108)), 2, "1 to 107 bytes")
    refused(run(*serve, "--redis-socket-mode", "660"), 2, "requires --redis-socket")
    serve += ("--redis-socket", cluster.dir / "missing/redis.sock")
    for mode in "rw", "680", "1777", "0":
        refused(run(*serve, "--redis-socket-mode", mode), 2, "octal")
    refused(run(*serve, "--redis-output-buffer-limit", "pubsub 1mb"), 2, "--redis-output-buffer-limit")
    result = run(*serve, "--redis", "127.0.0.1:0")
    assert result.status != 0 and "its directory does not exist" in result.err


def test_info_describes_the_process(cluster):
    path, system = cluster.dir / "redis.sock", os.uname()
    node = cluster.add("--storage", "memory", "--redis-socket", str(path),
                       "--redis-output-buffer-limit", "pubsub 1mb 0 0")
    client = Client(path)
    server, memory = get_info(client, "server"), get_info(client, "memory")
    assert server["process_id"] == str(node.process.pid)
    assert server["os"] == f"{system.sysname} {system.release} {system.machine}"
    assert memory["total_system_memory"] == str(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE"))
    assert int(memory["used_memory_rss"]) > 0
    assert client("CONFIG", "GET", "client-output-buffer-limit")[1].endswith(b" pubsub 1048576 0 0")
    assert client("LOLWUT") == f"Datacake ver. {server['datacake_version']}\n".encode()
    assert client("LATENCY", "RESET") == 0
    assert b"datacake doctor" in client("MEMORY", "DOCTOR") and b"not supported" in client("MEMORY", "MALLOC-STATS")


def test_an_empty_database_is_not_reported_as_fragmented(cluster):
    path = cluster.dir / "redis.sock"
    node = cluster.add("--storage", "memory", "--redis-socket", str(path), "--redis-db", "0=consistent")
    ratio = get_info(Client(path), "memory").get("mem_fragmentation_ratio")
    has_jemalloc = "jemalloc" in pathlib.Path(f"/proc/{node.process.pid}/maps").read_text()
    assert not has_jemalloc if ratio is None else 1 <= float(ratio) < 3


sys.exit(main(globals()))
