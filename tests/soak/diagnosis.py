#!/usr/bin/env python3
"""Provokes the findings of datacake doctor that are too slow for CI or need namespaces.

Usage: diagnosis.py BIN_DIR [NAME...]

The script runs in its own mount and network namespaces, which have only a loopback interface, so a wildcard address
exposes nothing. Set OLD_DATACAKE to a released program to include a cluster with mixed versions."""
import contextlib
import os
import pathlib
import resource
import signal
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))
from processes import Cluster, Node, Tls, free_port, main, refused, run, wait_for
from support.diagnosis import MEMORY, REDIS, diagnose, wait_finding
from support.disks import small_disk
from support.redis_client import Client

MIB = 1 << 20


def prepare(cluster: Cluster, *flags: str) -> Node:
    node = Node(cluster, len(cluster.nodes) + 1, *flags)
    cluster.nodes.append(node)
    return node


def fill(disk: pathlib.Path, free_bytes: int) -> None:
    space = os.statvfs(disk)
    with (disk / "filler").open("ab") as filler:
        filler.write(bytes(space.f_bavail * space.f_frsize - free_bytes))


def test_open_ports(cluster: Cluster) -> None:
    key, token = cluster.dir / "key", cluster.dir / "token"
    key.write_bytes(run("keygen").out)
    token.write_bytes(run("keygen").out)
    node = prepare(cluster)
    wildcards = ("--listen", f"0.0.0.0:{node.listen}", "--public", f"127.0.0.1:{node.listen}",
                 "--http", f"0.0.0.0:{node.http}")
    node.flags = (*MEMORY, *wildcards)
    node.start()
    wait_finding(node, "no_authentication", "warning", [1], "HTTP API", f"0.0.0.0:{node.http}")
    wait_finding(node, "no_authentication", "warning", [1], "cluster port", f"0.0.0.0:{node.listen}")
    node.stop()
    node.flags += ("--cluster-key", str(key), "--http-token", str(token))
    result = node.start().run("doctor", "--http-token", str(token))
    assert result.status == 0 and result.out.count(b"no_encryption") == 1, result.out
    refused(run("serve", "--check", "--node-id", "1", *MEMORY, "--listen", f"192.0.2.1:{free_port()}"), 5,
            "not an address of this machine")


def test_a_disk_that_fills_up_makes_its_replica_lag(cluster: Cluster) -> None:
    first, _ = cluster.of(2)
    third = prepare(cluster)
    with small_disk(third, 100) as disk:
        third.start()
        fill(disk, 8 * MIB)
        wait_finding(first, "disk_space", "warning", [3], "of 100.0 MiB")
        fill(disk, 0)
        wait_finding(first, "disk_space", "critical", [3])
        for i in range(12):
            assert first.put("k", str(i), os.urandom(MIB)).status == 200
        wait_for("a rejected put", lambda: third.put("k", os.urandom(8).hex(), os.urandom(20_000)).status == 507)
        wait_finding(first, "node_not_ready", "critical", [3], "storage is full")
        wait_finding(first, "replica_lag", "warning", [3], "writes of node 1")
        (disk / "filler").unlink()
        wait_for("recovery", lambda: diagnose(first)["status"] == "ok")


def test_registers_on_a_tiny_disk(cluster: Cluster) -> None:
    node = prepare(cluster)
    with small_disk(node, 14):
        wait_finding(node.start(), "registers_disabled", "warning", [1])


def test_a_group_member_that_cannot_write(cluster: Cluster) -> None:
    flags = (*REDIS, "--redis-db", "0=consistent")
    first, _ = cluster.of(2, *flags)
    third = prepare(cluster, *flags)
    with small_disk(third, 100) as disk:
        third.start()
        wait_for("three voters", lambda: b" 1,2,3 " in first.run("groups").out)
        fill(disk, 0)
        client = Client(first)
        for i in range(12000):
            client("SET", i, "x" * 1000)
        wait_finding(first, "group_replica_error", "warning", [3], "write-ahead log")
        wait_finding(first, "group_lag", "warning", [3])


def test_memory(cluster: Cluster) -> None:
    node = cluster.add(*MEMORY, "--max-process-memory-mib", "64")
    with contextlib.ExitStack() as stack:  # Unfinished uploads hold memory outside the store.
        for _ in range(5):
            upload = stack.enter_context(node.connect())
            upload.sendall(b"PUT /kv/k/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % (15 * MIB))
            upload.sendall(bytes(14 * MIB))
        wait_finding(node, "memory", "warning", [1], "limit of 64.0 MiB")


def test_quotas(cluster: Cluster) -> None:
    node = cluster.add(*MEMORY, *REDIS, "--redis-db", "0=consistent", "--redis-maxmemory", "1",
                       "--redis-max-clients", "1", "--max-connections", "12")
    client = Client(node)
    assert client("SET", "large", "x" * 1_000_000) == b"OK"
    wait_finding(node, "memory", "warning", [1], "consistent Redis databases", "1.0 MiB")
    wait_finding(node, "connections", "warning", [1], "Redis port", "100%")
    with contextlib.ExitStack() as stack:
        for _ in range(10):
            stack.enter_context(node.connect())
        wait_finding(node, "connections", "warning", [1], "HTTP API", "12 connections")


def test_open_files(cluster: Cluster) -> None:
    first = cluster.add(*MEMORY)
    second = prepare(cluster).start(limit=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (48, 48)))
    with contextlib.ExitStack() as stack:
        for _ in range(23):
            stack.enter_context(second.connect())
        wait_finding(first, "open_files", "warning", [2], "limit is 48")


def test_an_expired_certificate_is_reported_until_it_is_reloaded(cluster: Cluster) -> None:
    tls, expired = Tls(cluster.dir), cluster.dir / "redis.pem"
    subprocess.run(["openssl", "x509", "-in", tls.cert, "-signkey", tls.key, "-days", "-1", "-out", expired],
                   check=True)
    node = cluster.add(*MEMORY, *REDIS, "--redis-cert", str(expired), "--redis-key", str(tls.key))
    expired.write_bytes(tls.cert.read_bytes())
    wait_finding(node, "certificate_expiry", "critical", [1], "--redis-cert", "expired")
    node.process.send_signal(signal.SIGHUP)
    wait_finding(node, "certificate_expiry", "warning", [1], "expires in")


def test_an_older_node_is_healthy(cluster: Cluster) -> None:
    if "OLD_DATACAKE" not in os.environ:
        return
    first, _ = cluster.of(2, *MEMORY)
    old = prepare(cluster, *MEMORY)
    old.program = os.environ["OLD_DATACAKE"]
    old.start()
    wait_for("a healthy cluster", lambda: (result := first.run("doctor")).status == 0
             and b"Node 3 is up, but" in result.out)
    wait_finding(first, "mixed_versions", "advice", [3])
    refused(old.run("doctor"), 5, "too old")


if __name__ == "__main__":
    if "DIAGNOSIS_ISOLATED" not in os.environ:
        user = [] if os.geteuid() == 0 else ["--map-root-user"]
        sys.exit(subprocess.call(["unshare", *user, "--net", "--mount", sys.executable, *sys.argv],
                                 env={**os.environ, "DIAGNOSIS_ISOLATED": "1"}))
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    sys.exit(main(globals()))
