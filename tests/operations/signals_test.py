"""Tests how the server presents the signals serving, ready and safe to stop. src/cluster tests their meaning."""
import concurrent.futures
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main, refused, wait_for

CONSISTENT = ("--storage", "memory", "--drain-s", "0", "--redis", "127.0.0.1:0", "--redis-db", "0=consistent")


def test_a_single_node_is_ready_but_never_safe_to_stop(cluster: Cluster) -> None:
    node = cluster.add(*CONSISTENT)
    assert node.ask("GET", "/readyz").json() == {"status": "ready"}
    for query in "serving", "serving=1", "serving&safe-to-stop=0":
        assert node.ask("GET", f"/readyz?{query}").json() == {"status": "serving"}
    for query in "serving&safe-to-stop", "serving=yes", "safe":
        assert node.ask("GET", f"/readyz?{query}").status == 400
    answer = node.ask("GET", "/readyz?safe-to-stop")
    assert answer.status == 409 and "three nodes" in answer.json()["error"]["message"]
    refused(node.run("wait", "--safe-to-stop"), 5, "no other voter")
    status = node.run("status").out.decode()
    assert "\nserving          yes\n" in status and node.status()["node"]["cluster_uuid"] in status
    assert b"\ndatacake_serving 1\n" in node.ask("GET", "/metrics").body


def test_nodes_in_memory_can_be_restarted_as_soon_as_a_stop_is_safe(cluster: Cluster) -> None:
    nodes = cluster.of(3, *CONSISTENT)
    assert nodes[0].ask("POST", "/redis/0", b'{"commands": [["SET", "key", "value"]]}').status == 200
    for node in nodes:
        assert node.run("wait", "--safe-to-stop").status == 0
        node.kill()
        node.start(wait=False)
    assert nodes[2].run("wait").status == 0
    assert b"value" in nodes[2].ask("POST", "/redis/0", b'{"commands": [["GET", "key"]]}').body


def test_a_voter_that_has_just_failed_makes_a_stop_unsafe(cluster: Cluster) -> None:
    first, second, third = cluster.of(3, *CONSISTENT)
    wait_for("a safe stop", lambda: first.ask("GET", "/readyz?safe-to-stop").status == 200)
    third.kill()
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        answers = list(pool.map(lambda _: first.ask("GET", "/readyz?safe-to-stop"), range(8)))
    assert [answer.status for answer in answers] == [503] * 8
    assert any("node 3" in answer.json()["error"]["message"] for answer in answers)

    second.kill()
    wait_for("the end of serving", lambda: "no leader" in first.status()["not_serving"])
    assert first.ask("GET", "/readyz?serving").status == 503
    metrics = first.ask("GET", "/metrics").body
    assert b"\ndatacake_serving 0\n" in metrics
    assert b'\ndatacake_findings{check="group_no_leader",severity="critical"} 1\n' in metrics
    first.kill()


if __name__ == "__main__":
    sys.exit(main(globals()))
