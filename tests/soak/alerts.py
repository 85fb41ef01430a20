#!/usr/bin/env python3
"""Checks the alert rules with real clusters and a real Prometheus.

Usage: tests/soak/alerts.py BIN_DIR [SCENARIO...]

Each scenario starts a healthy cluster, causes one problem, and prints the seconds until the alert fires. A scenario
fails if that takes more than a minute. The scenario rolling_restart fails if any alert fires, and dashboard_has_data
fails if a query of the dashboard returns nothing.
"""
import contextlib
import http.client
import json
import os
import pathlib
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time
import urllib.parse
from collections.abc import Iterator
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests"))
if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
    sys.exit(__doc__)

from processes import Cluster, Node, Tls, free_port, main, wait_for
from support.redis_client import Client
from support.servers import Server

FLAGS = ("--demo-faults", "--redis", "127.0.0.1:0", "--redis-db", "0=consistent")
LIMIT_S = 60
DOWNTIME_S = 40  # Each node of the rolling restart stays down this long, as during a reboot.


class Prometheus(Server):
    """A Prometheus server that scrapes a cluster every 5 seconds, as the manual recommends."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__("prometheus", cluster.dir / "prometheus")
        self.port = free_port()
        targets = [f"127.0.0.1:{node.http}" for node in cluster.nodes]
        config = cluster.dir / "prometheus.yml"
        job = {"job_name": "datacake", "scrape_interval": "5s", "static_configs": [{"targets": targets}]}
        rules = str(ROOT / "packaging/monitoring/alerts.yml")
        config.write_text(json.dumps({"rule_files": [rules], "scrape_configs": [job]}))
        self.spawn("prometheus", f"--config.file={config}", f"--storage.tsdb.path={self.dir / 'tsdb'}",
                   f"--web.listen-address=127.0.0.1:{self.port}", "--log.level=error")

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Returns the labels of the resulting series. The list is empty while Prometheus is starting."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=LIMIT_S)) as connection:
            try:
                connection.request("GET", "/api/v1/query?" + urllib.parse.urlencode({"query": expression}))
            except ConnectionRefusedError:
                return []
            response = connection.getresponse()
            return [] if response.status == 503 else [row["metric"] for row in json.load(response)["data"]["result"]]

    def fired(self) -> list[dict[str, Any]]:
        return self.query('count_over_time(ALERTS{alertstate="firing"}[1h])')

    def expect(self, alert: str, **labels: object) -> None:
        """Call this method immediately after causing the problem."""
        began = time.monotonic()
        while not (found := [row for row in self.fired() if row["alertname"] == alert]):
            assert time.monotonic() - began < LIMIT_S, f"{alert} did not fire in time: {self.query('ALERTS')}"
            time.sleep(0.5)
        print(f"{alert} fired after {time.monotonic() - began:.0f} s", flush=True)
        assert all(row[name] == str(value) for row in found for name, value in labels.items()), found


@contextlib.contextmanager
def monitored(cluster: Cluster) -> Iterator[Prometheus]:
    cluster.wait_whole()
    for node in cluster.nodes:
        wait_for("a ready node", node.is_ready)
    prometheus = Prometheus(cluster)
    try:
        wait_for("ready nodes", lambda: len(prometheus.query("datacake_ready == 1")) == len(cluster.nodes))
        wait_for("three voters", lambda: len(prometheus.query("datacake_group_voters_reachable == 3")) == 3)
        assert not prometheus.fired()
        yield prometheus
    finally:
        prometheus.kill()
        cluster.abandon()
        for node in cluster.nodes:
            node.process = None


@contextlib.contextmanager
def writing(nodes: list[Node]) -> Iterator[None]:
    """Writes documents and consistent keys through the nodes in turn, and ignores failures."""
    stop = threading.Event()

    def write() -> None:
        count = 0
        while not stop.wait(0.05):
            count += 1
            with contextlib.suppress(OSError, http.client.HTTPException):
                nodes[count % len(nodes)].put("load", str(count), bytes(4096))
                nodes[count % len(nodes)].ask("PUT", f"/consistent/redis-0/{count % 100}", b"value")

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def start(cluster: Cluster, count: int, *flags: str) -> list[Node]:
    """Starts the nodes together, because none is ready before the consistent databases have their replicas."""
    for node_id in range(len(cluster.nodes) + 1, len(cluster.nodes) + count + 1):
        cluster.nodes.append(Node(cluster, node_id, *FLAGS, *flags))
        cluster.nodes[-1].start(wait=False)
    wait_for("open ports", lambda: all(node.ask_ready().get("code") != "no_answer" for node in cluster.nodes))
    return list(cluster.nodes)


def start_with_certificate(cluster: Cluster) -> tuple[Tls, list[Node]]:
    tls = Tls(cluster.dir)
    subprocess.run(["openssl", "req", "-x509", "-key", tls.key, "-days", "90", "-subj", "/CN=datacake",
                    "-addext", "subjectAltName=IP:127.0.0.1", "-out", tls.cert], check=True)
    return tls, start(cluster, 3, f"--redis-cert={tls.cert}", f"--redis-key={tls.key}")


@contextlib.contextmanager
def small_disk(cluster: Cluster, node_id: int) -> Iterator[pathlib.Path]:
    path = cluster.dir / f"node-{node_id}/data"
    path.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=128m", "tmpfs", path], check=True)
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def fill(disk: pathlib.Path, free_bytes: int) -> None:
    with open(disk / "ballast", "ab", buffering=0) as file, contextlib.suppress(OSError):
        while shutil.disk_usage(disk).free > free_bytes:
            file.write(bytes(1 << 16))


def instance(node: Node) -> str:
    return f"127.0.0.1:{node.http}"


def test_rolling_restart(cluster: Cluster) -> None:
    nodes = start(cluster, 3)
    with monitored(cluster) as prometheus, writing(nodes):
        for node in nodes:
            node.stop()
            time.sleep(DOWNTIME_S)
            node.start()
            cluster.wait_whole()
        time.sleep(LIMIT_S)
        assert not prometheus.fired(), prometheus.fired()
        pending = prometheus.query('ALERTS{alertname!="DatacakeDiskFillingUp"}')  # Other programs also use the disk.
        assert not pending, pending
        print("No alert fired during the rolling restart, and none is pending.", flush=True)


def test_dashboard_has_data(cluster: Cluster) -> None:
    """Prometheus runs each query of the dashboard, with the variables replaced as Grafana would replace them."""
    dashboard = json.loads((ROOT / "packaging/monitoring/dashboard.json").read_text())
    queries = [target["expr"].replace("$job", "datacake").replace("$instance", ".*").replace("$__rate_interval", "1m")
               for panel in dashboard["panels"] for target in panel.get("targets", [])]
    tls, nodes = start_with_certificate(cluster)
    with monitored(cluster) as prometheus, writing(nodes):
        client = Client(nodes[0], ssl.create_default_context(cafile=tls.cert))
        client("CONFIG", "SET", "maxmemory", "1gb")
        deadline = time.monotonic() + LIMIT_S
        while empty := [query for query in queries if not prometheus.query(query)]:
            assert time.monotonic() < deadline, empty
            client("GET")
            time.sleep(2)


def test_no_quorum(cluster: Cluster) -> None:
    """The nodes hang, which takes longer to detect than an exit."""
    nodes = start(cluster, 3)
    with monitored(cluster) as prometheus:
        nodes[1].pause()
        nodes[2].pause()
        prometheus.expect("DatacakeNoQuorum", instance=instance(nodes[0]))


def test_nearly_full_disk(cluster: Cluster) -> None:
    with small_disk(cluster, 3) as disk:
        nodes = start(cluster, 3)
        with monitored(cluster) as prometheus:
            fill(disk, 8 << 20)
            prometheus.expect("DatacakeDiskSpaceLow", instance=instance(nodes[2]))


def test_clock_skew(cluster: Cluster) -> None:
    nodes = start(cluster, 3)
    with monitored(cluster) as prometheus:
        (nodes[2].dir / "data/clock-offset-ms").write_text("40000\n")
        nodes[2].process.send_signal(signal.SIGHUP)
        prometheus.expect("DatacakeClockSkew", instance=instance(nodes[2]))


def test_expiring_certificate(cluster: Cluster) -> None:
    tls, nodes = start_with_certificate(cluster)
    with monitored(cluster) as prometheus:
        tls.renew()  # The new certificate is valid for two days.
        nodes[2].process.send_signal(signal.SIGHUP)
        prometheus.expect("DatacakeCertificateExpiring", instance=instance(nodes[2]), certificate="redis")


def test_lagging_replica(cluster: Cluster) -> None:
    """Node 3 stays up, but its full disk cannot store the writes that it receives."""
    with small_disk(cluster, 3) as disk:
        nodes = start(cluster, 3)
        with monitored(cluster) as prometheus, writing(nodes[:1]):
            fill(disk, 0)
            wait_for("a rejected write", lambda: not nodes[2].is_ready())  # SQLite first reuses the space of its WAL.
            prometheus.expect("DatacakeReplicationLag", peer=3)


def test_group_without_leader(cluster: Cluster) -> None:
    """Two of the group's three members hang, while the five nodes keep their quorum."""
    nodes = start(cluster, 5)
    with monitored(cluster) as prometheus:
        voters = {row["instance"] for row in prometheus.query("datacake_group_voters")}
        survivor, *others = [node for node in nodes if instance(node) in voters]
        for node in others:
            node.pause()
        prometheus.expect("DatacakeGroupLeaderless", instance=instance(survivor), group="datacake.redis")


if __name__ == "__main__":
    if shutil.which("prometheus") is None:
        sys.exit("prometheus is not in PATH; install it, for example with: apt install prometheus")
    if "ALERTS_HAS_NAMESPACE" not in os.environ:  # A private mount namespace allows small disks without root.
        os.execvpe("unshare", ["unshare", "--map-root-user", "--mount", sys.executable, *sys.argv],
                   os.environ | {"ALERTS_HAS_NAMESPACE": "1"})
    sys.exit(main(globals()))
