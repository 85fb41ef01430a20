"""Tests GET /metrics, and checks that the alert rules, the runbooks and the dashboard agree with it."""
import json
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, Node, Tls, main, wait_for
from support.redis_client import Client

ROOT = pathlib.Path(__file__).resolve().parents[2]
MONITORING = ROOT / "packaging/monitoring"
REDIS = ("--redis", "127.0.0.1:0", "--redis-db", "0=data", "--redis-db", "1=consistent")


def scrape(node: Node) -> dict[str, float]:
    """Returns the value of each sample, by its name and labels without the prefix "datacake_"."""
    lines = [line.rsplit(" ", 1) for line in node.ask("GET", "/metrics").body.decode().splitlines() if line[0] != "#"]
    samples = {name.removeprefix("datacake_"): float(value) for name, value in lines}
    assert len(samples) == len(lines), "a sample is repeated"
    return samples


def promtool(*words: object, stdin: bytes = b"") -> None:
    if shutil.which("promtool") is None:
        print(f"skipped: promtool {words[0]} {words[1]}, because promtool is not installed")
        return
    done = subprocess.run(["promtool", *map(str, words)], input=stdin, capture_output=True, check=False)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()


def test_every_alert_links_to_its_runbook(_: Cluster) -> None:
    rules = (MONITORING / "alerts.yml").read_text()
    alerts = re.findall(r"- alert: (\w+)", rules)
    severities = re.findall(r"severity: (\w+)", rules)
    runbooks = re.findall(r"(?m)^### (\w+)\n\nSeverity: (\w+)", (ROOT / "docs/operations/alerts.md").read_text())
    assert alerts and list(zip(alerts, severities)) == runbooks
    assert re.findall(r"runbook_url: \S+/docs/operations/alerts\.md#(\w+)", rules) == [name.lower() for name in alerts]


def test_alerts_fire_as_expected(_: Cluster) -> None:
    promtool("test", "rules", MONITORING / "alerts_test.yml")


def test_rules_and_dashboard_use_existing_metrics(cluster: Cluster) -> None:
    node = cluster.add(*REDIS, "--storage", "memory", "--max-process-memory-mib", "64", "--data-center", 'a"b\\c')
    body = node.ask("GET", "/metrics").body
    types = re.findall(r"(?m)^# TYPE (\w+) (\w+)", body.decode())
    served = {name + "_bucket" if kind == "histogram" else name for name, kind in types}
    assert len(served) == len(types), "a family is repeated"
    dashboard = json.loads((MONITORING / "dashboard.json").read_text())
    for text in (MONITORING / "alerts.yml").read_text(), json.dumps(dashboard):
        used = set(re.findall(r"\b(?:datacake|process)_\w+", text))
        assert used and used <= served, used - served
    promtool("check", "metrics", stdin=body)
    samples = scrape(node)
    assert f'node_info{{node="1",cluster_id="{cluster.id}",data_center="a\\"b\\\\c",storage="memory"}}' in samples
    assert 0 < samples["storage_max_memory_bytes"] < samples["memory_limit_bytes"] == 64 << 20
    assert "disk_size_bytes" not in samples


def test_redis_commands_and_their_commits_are_counted(cluster: Cluster) -> None:
    node = cluster.add(*REDIS)
    client, blocked = Client(node), Client(node)
    before = scrape(node)
    for db, protocol in (0, 2), (0, 3), (1, 2):
        for command in f"HELLO {protocol}", f"SELECT {db}", "SET a 0123456789", "GET a", "GET b", "MGET b a c a", \
                "HGETALL b", "LPUSH a 1", "GET":
            client(*command.split())
    blocked.send("SELECT", 1)
    blocked.send("BLPOP", "queue", 0)
    blocked.file.flush()
    wait_for("a blocked client", lambda: scrape(node)["redis_blocked_clients"] == 1)
    assert client("RPUSH", "queue", "job") == 1 and [blocked.read(), blocked.read()] == [b"OK", [b"queue", b"job"]]
    after = scrape(node)
    added = {name: value - before.get(name, 0) for name, value in after.items()}
    assert (added["redis_keyspace_hits_total"], added["redis_keyspace_misses_total"]) == (3 * 3, 3 * 4)
    assert added['redis_command_calls_total{command="get"}'] == 3 * 3
    assert [added[f'redis_command_errors_total{{command="{name}"}}'] for name in ("get", "lpush", "set")] == [3, 3, 0]
    assert added["redis_command_duration_seconds_count"] == 3 * 9 + 2  # BLPOP has blocked, so it does not count.
    assert after["redis_blocked_clients"] == 0 and after["redis_clients"] == 2
    for name in ('commit_duration_seconds_sum{component="store"}', "wal_fsync_duration_seconds_sum",
                 "redis_command_duration_seconds_sum", "redis_received_bytes_total"):
        assert added[name] > 0, name
    assert after['commit_duration_seconds_count{component="registers"}'] == after["registers_commits_total"] > 0
    for name in "has_leader", "is_leader", "voters", "voters_reachable":
        assert after[f'group_{name}{{group="datacake.redis"}}'] == 1, name
    assert after['group_leader_changes_total{group="datacake.redis"}'] >= 1
    assert after["disk_available_bytes"] <= after["disk_size_bytes"] == shutil.disk_usage(node.dir).total
    assert {f'data_size_bytes{{component="{name}"}}' for name in ("store", "registers", "groups")} <= after.keys()


def test_redis_commands_over_http_are_timed(cluster: Cluster) -> None:
    node = cluster.add(*REDIS)
    assert node.ask("POST", "/redis/0", json.dumps({"commands": [["SET", "a", "1"], ["GET", "a"]]})).status == 200
    samples = scrape(node)
    assert samples["redis_command_duration_seconds_count"] == samples["redis_commands_total"] == 2


def test_clock_offset_and_liveness_of_a_peer(cluster: Cluster) -> None:
    first, second = cluster.of(2, "--demo-faults")
    (second.dir / "data/clock-offset-ms").write_text("-40000\n")
    second.process.send_signal(signal.SIGHUP)
    wait_for("the offset", lambda: 38 < scrape(second).get('peer_clock_offset_seconds{peer="1"}', 0) < 42)
    assert scrape(second)['peer_up{peer="1"}'] == 1
    first.stop()
    wait_for("a peer that is down", lambda: scrape(second)['peer_up{peer="1"}'] == 0)
    wait_for("no offset", lambda: 'peer_clock_offset_seconds{peer="1"}' not in scrape(second))


def test_expiry_is_that_of_the_loaded_certificate(cluster: Cluster) -> None:
    (cluster.dir / "tls").mkdir()
    tls = Tls(cluster.dir / "tls")
    node = cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", *(
        f"--{flag}={tls.key if flag.endswith('key') else tls.cert}"
        for flag in ("tls-cert", "tls-key", "tls-ca", "redis-cert", "redis-key")))

    def expiry_in_file() -> int:
        line = subprocess.check_output(["openssl", "x509", "-noout", "-enddate", "-in", tls.cert], text=True)
        return ssl.cert_time_to_seconds(line.strip().removeprefix("notAfter="))

    def expiry_in_metrics() -> set[float]:
        samples, name = scrape(node), "certificate_expiry_timestamp_seconds"
        return {samples[f'{name}{{certificate="{use}"}}'] for use in ("node", "ca", "redis")}

    old = expiry_in_file()
    assert expiry_in_metrics() == {old}
    subprocess.run(["openssl", "req", "-x509", "-key", tls.key, "-days", "90", "-subj", "/CN=datacake",
                    "-out", tls.cert], check=True)
    key = tls.key.read_bytes()
    tls.key.write_text("This is not a key.\n")
    node.process.send_signal(signal.SIGHUP)
    wait_for("a rejection", lambda: "cannot reload the certificate of the Redis" in (node.dir / "log").read_text())
    assert expiry_in_metrics() == {old}
    tls.key.write_bytes(key)
    node.process.send_signal(signal.SIGHUP)
    wait_for("the new expiry time", lambda: expiry_in_metrics() == {expiry_in_file()})


if __name__ == "__main__":
    sys.exit(main(globals()))
