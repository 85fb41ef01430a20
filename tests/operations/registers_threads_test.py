"""Tests registers while the HTTP workers and the event loop use them concurrently, also under the thread sanitizer."""
import concurrent.futures
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Answer, Cluster, main, wait_for
from registers_test import MEMORY, NEW, acceptors, bad, change_id, count_of, formed, good, metric


def test_one_wins_and_waits_end_with_their_node(cluster: Cluster) -> None:
    nodes = formed(cluster, 3, *MEMORY)
    once, none = change_id(), {"If-None-Match": '"0"'}
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        waiters = [pool.submit(node.ask, "GET", "/registers/k/name?wait=100", None, none) for node in nodes]
        left = pool.submit(nodes[2].ask, "GET", "/registers/k/never?wait=1000", None, none)
        wait_for("both wait", lambda: count_of(nodes[2], "reads") >= 2)

        def all_ask(method: str, path: str, headers: dict[str, str]) -> list[Answer]:
            return list(pool.map(lambda node: node.ask(method, path, None, headers), nodes * 4))
        assert sorted(answer.status for answer in all_ask("PUT", "/registers/k/name", NEW)) == [200] + [412] * 11
        assert [waiter.result().status for waiter in waiters] == [200] * 3
        assert sorted(answer.status for answer in all_ask("POST", "/locks/l?lease=600", {})) == [200] + [409] * 11
        assert sorted(good(answer)["value"] for answer in all_ask("POST", "/registers/k/n", {})) == [*range(1, 13)]
        assert {good(answer)["value"] for answer in all_ask("POST", "/registers/k/once?add=-8", once)} == {-8}
        wait_for("redundancy", lambda: metric(nodes[0], "datacake_acceptors_failure_tolerance") == 1)
        nodes[2].stop()
        wait_for("no redundancy", lambda: metric(nodes[0], "datacake_acceptors_failure_tolerance") == 0)
        bad(left.result(), 503, "closing")
    assert nodes[0].ask("GET", "/registers/k/once").body == b"-8"
    nodes[1].stop()
    wait_for("no majority", lambda: "are down" in acceptors(nodes[0])["why"])
    bad(nodes[0].ask("POST", "/locks/other?lease=1"), 503, "not_enough_nodes", "Start them")
    metrics = nodes[0].ask("GET", "/metrics").body.decode().splitlines()
    assert {"datacake_acceptors 3", "datacake_acceptors_away 2", "datacake_registers_ready 0",
            "datacake_registers_failed_total 1", "datacake_registers_uncertain_total 0",
            "datacake_registers_commits_failed_total 0"} <= {*metrics}, metrics


if __name__ == "__main__":
    sys.exit(main(globals()))
