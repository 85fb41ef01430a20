"""Tests GET /diagnosis, datacake doctor and datacake serve --check on real processes."""
import concurrent.futures
import json
import pathlib
import resource
import signal
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, Node, Tls, free_port, main, refused, run, wait_for
from support.diagnosis import MEMORY, REDIS, diagnose, wait_finding

WARNING, CRITICAL = 9, 10


def test_failures_of_nodes_turn_the_status_to_warning_and_critical(cluster: Cluster) -> None:
    first, second, third = cluster.of(3, *MEMORY, *REDIS, "--redis-db", "0=consistent")
    wait_for("three acceptors", lambda: first.run("acceptors", "--set", "1,2,3").status == 0)
    wait_for("three voters", lambda: not any(f["check"].startswith("group") for f in diagnose(first)["findings"])
             and b" 1,2,3 " in first.run("groups").out)
    wait_for("a healthy report", lambda: (result := first.run("doctor")).status == 0
             and result.out.endswith(b"Status: ok. All 3 nodes are healthy.\n"))
    wait_finding(third, "few_seeds", "advice", [1], "There is no seed")
    wait_finding(third, "few_seeds", "advice", [2], "Only one seed")

    third.stop()
    wait_finding(first, "node_down", "warning", [3], f"127.0.0.1:{third.listen}", "datacake forget 3")
    wait_finding(first, "registers_redundancy", "warning", [3], "2 of 3", "cannot survive")
    wait_finding(first, "group_redundancy", "warning", [3], "2 of 3", "datacake.redis")
    wait_for("the exit status of a warning", lambda: first.run("doctor").status == WARNING)

    second.stop()
    wait_finding(first, "node_down", "warning", [2])
    wait_finding(first, "no_quorum", "critical", [2, 3], "1 of 3 replicas", "Start nodes 2 and 3")
    wait_finding(first, "registers_unavailable", "critical", [2, 3], "1 of 3 voters")
    wait_for("no leader", lambda: any(f["check"] == "group_no_leader" for f in diagnose(first)["findings"]))
    result = run("doctor", "--json", "--http", f"127.0.0.1:{second.http}", "--http", f"127.0.0.1:{first.http}")
    diagnosis = json.loads(result.out)
    assert result.status == CRITICAL and diagnosis["summary"].startswith("There is no majority")
    assert [node["report"] for node in diagnosis["nodes"]] == ["received", "down", "down"]
    assert diagnosis["outage"]["severity"] == "critical" and sorted(diagnosis["outage"]["nodes"]) == [2, 3]
    outage = first.run("doctor").out.decode().split("\n\n")[0]
    assert outage.startswith("critical  node_down\n") and "Consequence: no_quorum" in outage, outage
    assert outage.count("datacake recover") == 1 and "datacake forget" not in outage, outage
    refused(second.run("doctor"), 3, "cannot reach")


def test_flags_are_compared_by_meaning_and_reveal_no_secrets(cluster: Cluster) -> None:
    token = cluster.dir / "token"
    token.write_text("a-secret-that-no-response-may-contain\n")
    first = cluster.add(*MEMORY, *REDIS, "--redis-db", "1=cache", "--redis-strong", "a:", "--redis-strong", "b:")
    cluster.add(*MEMORY, *REDIS, "--redis-db", "1=cache,keyspace=redis-1", "--redis-db", "0=data",
                "--max-value-mib", "16", "--redis-strong", "b:", "--redis-strong", "a:")
    wait_for("two reports", lambda: [node["report"] for node in diagnose(first)["nodes"]] == ["received"] * 2)
    assert not any(finding["check"] == "flags_differ" for finding in diagnose(first)["findings"])

    third = Node(cluster, 3, *MEMORY, *REDIS, "--redis-db", "1=consistent", "--max-value-mib", "8",
                 "--http-token", str(token))
    cluster.nodes.append(third.start(wait=False))
    wait_finding(first, "flags_differ", "warning", [3],
                 "0=data 1=cache on nodes 1 and 2; 0=data 1=consistent on node 3")
    wait_finding(first, "flags_differ", "warning", [3], "--redis-strong", "a: b: on nodes 1 and 2; not set on node 3")
    wait_finding(first, "flags_differ", "advice", [3], "--max-value-mib", "8 on node 3")
    wait_finding(first, "flags_differ", "advice", [3], "--http-token")
    wait_finding(first, "database_mode_conflict", "critical", [3])
    assert "secret" not in json.dumps(diagnose(first))
    refused(third.run("doctor"), 5, "--http-token")

    third.stop()
    wait_for("the removal", lambda: first.run("forget", "3").status in (0, 1))
    wait_for("a cluster without node 3", lambda: [node["id"] for node in diagnose(first)["nodes"]] == [1, 2])


def test_a_node_that_hangs_does_not_block_the_diagnosis(cluster: Cluster) -> None:
    first, second = cluster.of(2, *MEMORY)
    second.pause()
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        for diagnosis in pool.map(diagnose, [first] * 8):
            assert diagnosis["status"] != "ok" and diagnosis["nodes"][1]["report"] in ("failed", "down")
            outage, is_down = diagnosis["outage"], diagnosis["outage"]["check"] == "node_down"
            assert outage["nodes"] == [2] and (is_down or outage["action"].startswith("Check that the node is running"))
    second.process.send_signal(signal.SIGCONT)


def test_a_wrong_clock_is_blamed_on_the_same_node_from_every_side(cluster: Cluster) -> None:
    first = cluster.add(*MEMORY, "--demo-faults")
    (first.dir / "data" / "clock-offset-ms").write_text("40000\n")
    first.process.send_signal(signal.SIGHUP)
    wait_for("the shifted clock", lambda: "clock is shifted" in (first.dir / "log").read_text())
    for node in cluster.of(2, *MEMORY):  # Nodes compare their clocks when they meet, and later only every few seconds.
        wait_finding(node, "clock_skew", "warning", [1], "The clock of node 1 is", "s ahead of")


def test_limits_and_certificates_of_a_node(cluster: Cluster) -> None:
    cluster.tls = Tls(cluster.dir)
    node = Node(cluster, 1, *MEMORY, "--max-memory-mib", "10")
    cluster.nodes.append(node)
    node.start(limit=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (200, 200)))
    wait_finding(node, "certificate_expiry", "warning", [1], "--http-cert", "expires in")
    wait_finding(node, "file_limit", "advice", [1], "only 200 files", "at least 1280")
    wait_finding(node, "few_nodes", "advice", [], "1 node,")
    for key in range(19):
        assert node.put("k", str(key), bytes(500_000)).status == 200
    wait_finding(node, "memory", "warning", [1], "in-memory storage", "10.0 MiB")


def snapshot(directory: pathlib.Path) -> dict[pathlib.Path, tuple[int, int]]:
    return {path: (path.stat().st_mtime_ns, path.stat().st_size) for path in (directory, *directory.rglob("*"))}


def test_check_works_beside_a_running_node_and_changes_nothing(cluster: Cluster) -> None:
    node = cluster.add("--lanes", "2", "--drain-s", "0")
    data = node.dir / "data"
    flags = ("serve", "--check", "--node-id", "1", "--cluster-id", cluster.id, "--lanes", "2", "--data-dir", str(data),
             "--listen", f"127.0.0.1:{node.listen}", "--http", f"localhost:{node.http}")
    result = run(*flags)
    assert (result.status, result.out) == (0, b"The configuration of node 1 is valid.\n"), result.err
    node.stop()

    before = snapshot(cluster.dir)
    assert run(*flags, *REDIS, "--redis-db", "0=consistent").status == 0
    assert run(*flags, "--data-dir", str(cluster.dir / "new" / "data")).status == 0
    refused(run(*flags, "--node-id", "2"), 5, "holds the data of node 1")
    refused(run(*flags, "--storage", "lmdb"), 5, "--storage sqlite")
    refused(run(*flags, "--lanes", "1"), 5, "--lanes 2, not 1")
    refused(run(*flags, "--data-dir", str(data / "node" / "data")), 5, "ot a directory")
    refused(run(*flags, "--redis", f"127.0.0.1:{node.listen}"), 5, "use the same port")
    assert snapshot(cluster.dir) == before

    (data / "consistent").write_text("0\n")
    refused(run(*flags, *REDIS), 2, "was consistent at an earlier start")


def test_check_and_a_real_start_reject_bad_files_alike(cluster: Cluster) -> None:
    tls, junk, config = Tls(cluster.dir), cluster.dir / "junk", cluster.dir / "datacake.conf"
    junk.write_text("not valid\n")
    junk.chmod(0o600)
    config.write_text("check\n")
    flags = ("serve", "--node-id", "1", "--data-dir", str(cluster.dir / "data"), "--listen", f"127.0.0.1:{free_port()}",
             "--http", "127.0.0.1:0")
    mistakes: list[tuple[object, ...]] = [
        ("--users", junk), ("--cluster-key", junk), ("--http-cert", tls.cert, "--http-key", junk),
        ("--tls-cert", tls.cert, "--tls-key", tls.key, "--tls-ca", junk),
        (*REDIS, "--redis-cert", junk, "--redis-key", tls.key), (*REDIS, "--redis-events", "KQ"),
        (*REDIS, "--redis-db", "1=data,keyspace=a\tb"), ("--config", config)]
    for wrong in mistakes:
        words = [*flags, *map(str, wrong)]
        checked, started = run(*words, "--check"), run(*words)
        assert checked.status != 0 and not checked.out, wrong
        refused(started, checked.status, checked.err)
    assert not (cluster.dir / "data").exists()
    result = run(*flags, "--check", *tls.flags)
    assert result.status == 0 and "expires in" in result.err


if __name__ == "__main__":
    sys.exit(main(globals()))
