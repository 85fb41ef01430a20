"""Tests the commands wait, forget, replicas and recover, and the routes below /cluster/. src/cluster tests the
operations themselves, and access_test.py tests every route with every kind of user."""
import itertools
import json
import pathlib
import re
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Cluster, Node, main, refused, run, wait_for

FLAGS = ("--drain-s", "0")
OPERATIONS_MAX = 64


def post(node, action, body, query=""):
    return node.ask("POST", f"/cluster/{action}{query}", body if isinstance(body, bytes) else json.dumps(body))


def succeeds(node, *words):
    result = node.run(*words)
    assert result.status == 0, (result.status, result.err)
    return result.out.decode()


def fails(result, status, text):
    """The error is the last line, after any progress."""
    assert result.status == status and text in result.err.splitlines()[-1], (result.status, result.err)


def spawn(node, *words):
    """Returns after the command has printed its first progress."""
    command = subprocess.Popen([DATACAKE, *words, "--http", f"http://127.0.0.1:{node.http}"], env=ENVIRONMENT,
                               stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    line = command.stderr.readline()
    assert "waiting" in line, line
    return command


def start_voters(cluster, count):
    nodes = cluster.of(count, *FLAGS)
    for node in nodes:
        succeeds(node, "wait", "--safe-to-stop")
    return nodes


def lose_a_voter(cluster):
    """Returns two nodes, through which `replicas 3` waits until a third node joins."""
    first, second, third = start_voters(cluster, 3)
    succeeds(first, "replicas", "3")
    succeeds(first, "forget", "3", "--drain", "--confirm")
    third.stop()
    return first, second


def test_bad_arguments_are_usage_errors(cluster: Cluster) -> None:
    node = cluster.add(*FLAGS)
    for words, text in ((("forget", "0"), "1 to 65535"), (("forget", "65536"), "1 to 65535"), (("forget", "x"), '"x"'),
                        (("replicas", "0"), "positive"), (("replicas", "100"), "must be 1 to"),
                        (("replicas", "1", "--group", "a\n"), "--group"),
                        (("replicas", "1", "--group", "g" * 300), "127 bytes"),
                        (("replicas", "1", "--group", ""), "127 bytes"),
                        (("replicas", "1", "--group", "datacake.redis"), "follows the voters"),
                        (("recover", "--keep", "12"), "hexadecimal"), (("recover", "--timeout", "0"), "--timeout"),
                        (("wait", "--timeout", "soon"), "--timeout"),
                        (("wait", "--serving", "--safe-to-stop"), "together")):
        refused(node.run(*words), 2, text)
    for words in ("forget",), ("replicas",), ("recover", "now"), ("wait", "ready"):
        assert node.run(*words).status == 2, words


def test_bad_requests_are_refused(cluster: Cluster) -> None:
    node = cluster.add(*FLAGS)
    bodies = {"forget": [{}, {"node": 0}, {"node": 65537}, {"node": "2"}, {"node": 2, "drain": 1}, {"node": 2, "x": 1},
                         b'{"node":2,"node":3}', {"node": 2, "timeout_ms": -1}, {"node": 2, "timeout_ms": 1 << 62}],
              "replicas": [{}, {"count": 0}, {"count": (1 << 32) + 1}, {"count": 1.5}, {"count": 1, "group": None},
                           {"count": 1, "group": "g" * 300}, {"count": 1, "group": "a\0b"}],
              "recover": [{"keep": "x"}, {"keep": 1}, {"confirm": "yes"}]}
    for action, examples in bodies.items():
        for body in *examples, b"{", b"[]", b"\xff":
            for query in "", "?progress=1":
                answer = post(node, action, body, query)
                assert answer.status == 400 and "must look like" in answer.json()["error"]["message"], (action, body)
        assert post(node, action, b" " * 5000).status == 413
        assert node.ask("GET", f"/cluster/{action}").status == 405
    for query in "?progress=2", "?confirm=1":
        assert post(node, "recover", {}, query).status == 400


def test_outcomes_have_statuses_and_json(cluster: Cluster) -> None:
    node = cluster.add(*FLAGS)
    assert succeeds(node, "wait") == "the node is ready\n"
    assert succeeds(node, "wait", "--serving") == "the node is serving\n"
    assert succeeds(node, "replicas", "1") == "the replica count is 1\n"
    assert json.loads(succeeds(node, "recover", "--json")) == {"message": "The cluster needs no recovery."}
    assert post(node, "recover", b"").json() == {"message": "The cluster needs no recovery."}
    for words, body, exit_status, http_status, code in (
            (("forget", "9"), {"node": 9}, 1, 404, "not_found"),
            (("forget", "1"), {"node": 1}, 5, 409, "conflict"),
            (("replicas", "3"), {"count": 3}, 4, 503, "not_enough_nodes")):
        answer, result = post(node, words[0], body), node.run(*words, "--json")
        assert (answer.status, answer.code) == (http_status, code), answer.body
        assert json.loads(result.out) == answer.json()
        fails(result, exit_status, answer.json()["error"]["message"])
        streamed = post(node, words[0], body, "?progress=1")
        assert streamed.status == 200 and streamed.headers["Content-Type"] == "application/x-ndjson"
        assert json.loads(streamed.body.splitlines()[-1]) == answer.json()


def test_operations_require_the_token_but_waiting_does_not(cluster: Cluster) -> None:
    token = cluster.dir / "token"
    token.touch(0o600)
    token.write_bytes(run("keygen").out)
    node = cluster.add(*FLAGS, "--http-token", str(token))
    succeeds(node, "wait")
    for words in ("forget", "2"), ("replicas", "1"), ("recover",):
        refused(node.run(*words), 5, "--http-token")
    succeeds(node, "recover", "--http-token", str(token))


def test_wait_outlasts_a_node_that_is_not_listening(cluster: Cluster) -> None:
    node = Node(cluster, 1, *FLAGS)
    cluster.nodes.append(node)
    fails(node.run("wait", "--timeout", "100ms"), 3, "cannot reach")
    refused(node.run("recover"), 3, "cannot reach")
    with spawn(node, "wait") as command:
        node.start()
        assert command.communicate(timeout=PATIENCE_S)[0] == "the node is ready\n" and command.returncode == 0


def test_a_drain_asks_before_it_shrinks_and_can_be_repeated(cluster: Cluster) -> None:
    first, second, third = start_voters(cluster, 3)
    assert "\nvoters           1,2,3\n" in succeeds(first, "status")
    fails(first.run("forget", "3"), 5, "--drain")
    fails(first.run("forget", "3", "--drain"), 2, "--confirm")
    answer = post(first, "forget", {"node": 3, "drain": True})
    assert (answer.status, answer.code) == (409, "needs_confirm")
    answer = post(first, "forget", {"node": 3, "drain": True, "confirm": True}, "?progress=1")
    *progress, outcome = map(json.loads, answer.body.splitlines())
    assert progress and all(list(line) == ["progress"] for line in progress)
    assert outcome == {"forgotten": 3, "message": "node 3 was removed from the cluster"}
    assert succeeds(second, "forget", "3", "--drain", "--confirm") == "node 3 was removed from the cluster\n"
    fails(third.run("wait", "--timeout", "100ms"), 5, "removed")
    assert succeeds(third, "wait", "--safe-to-stop", "--timeout", "1s") == "the node is safe to stop\n"
    fails(third.run("recover", "--confirm"), 5, "has been removed")
    statuses = re.findall(r"node 2 at \S+ is (\w+)", (first.dir / "log").read_text())
    assert statuses and ("alive", "alive") not in itertools.pairwise(statuses), statuses


def test_recover_lists_the_losses_before_it_changes_anything(cluster: Cluster) -> None:
    first, second, third = start_voters(cluster, 3)
    second.stop()
    fails(first.run("recover", "--confirm"), 5, "a majority is up")
    third.stop()
    uuid = first.status()["node"]["cluster_uuid"]
    result = first.run("recover")
    fails(result, 2, "--confirm")
    assert b"would be removed: 2, 3" in result.out and first.status()["node"]["cluster_uuid"] == uuid
    assert "new UUID" in succeeds(first, "recover", "--confirm")
    succeeds(first, "wait")


def test_a_long_list_of_losses_is_complete(cluster: Cluster) -> None:
    first, second, third = start_voters(cluster, 3)
    names = [f"{number}-{'x' * 100}" for number in range(8)]
    for name in names:
        succeeds(first, "keyspace", "create", name, "--shards", "6", "--replicas", "1")
    second.stop()
    third.stop()
    result = first.run("recover")
    fails(result, 2, "--confirm")
    for text in result.out.decode(), post(first, "recover", {}).json()["error"]["message"]:
        assert len(text) > 2048 and all(f"keyspace {name} would be lost" in text for name in names), text


def test_operations_end_with_their_timeout_or_their_clients(cluster: Cluster) -> None:
    node, _ = lose_a_voter(cluster)
    fails(node.run("replicas", "3", "--timeout", "1ms"), 5, "timed out")
    answer = post(node, "replicas", {"count": 3, "timeout_ms": 1})
    assert (answer.status, answer.code) == (503, "timed_out"), answer.body

    def is_full():
        return post(node, "replicas", {"count": 3, "timeout_ms": 1}).code == "busy"

    for query in "", "?progress=1":
        clients = []

        def fill(query=query, clients=clients):
            for _ in range(OPERATIONS_MAX // 4):
                clients.append(node.client())
                clients[-1].request("POST", f"/cluster/replicas{query}", b'{"count": 3, "timeout_ms": 3600000}')
            return is_full()

        wait_for("too many operations", fill)
        refused(node.run("recover"), 5, "too many operations")
        for client in clients:
            client.close()
        wait_for("the end of the operations", lambda: not is_full())


def test_a_command_outlives_its_node_and_is_repeated_elsewhere(cluster: Cluster) -> None:
    first, second = lose_a_voter(cluster)
    for end in first.stop, first.kill:
        with spawn(first, "replicas", "3") as command:
            end()
            error = command.communicate(timeout=PATIENCE_S)[1]
        assert command.returncode == 3 and "repeat the command" in error, (command.returncode, error)
        first.start()
    with spawn(second, "replicas", "3") as command:
        cluster.add(*FLAGS)
        assert command.communicate(timeout=PATIENCE_S)[0] == "the replica count is 3\n"


if __name__ == "__main__":
    sys.exit(main(globals()))
