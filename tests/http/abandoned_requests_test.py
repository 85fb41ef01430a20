"""Tests that the consistent databases and the registers drop the delayed HTTP requests of clients that have gone."""
import http.client
import json
import pathlib
import signal
import socket
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Answer, Cluster, Node, main, wait_for

FLAGS = ("--redis", "127.0.0.1:0", "--redis-db", "0=consistent", "--redis-replicas", "2")
ROOT = "/consistent/redis-0"


def send_and_end(node: Node, method: str, path: str, body: str) -> http.client.HTTPResponse:
    """Sends a request together with the end of the input, which the node cannot distinguish from a disconnect."""
    with node.connect() as connection:
        request = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}"
        connection.sendall(request.encode(), socket.MSG_MORE)
        connection.shutdown(socket.SHUT_WR)
        return http.client.HTTPResponse(connection)


def read(response: http.client.HTTPResponse) -> Answer:
    response.begin()
    return Answer(response)


def count_voters(node: Node) -> int:
    return sum(member["voter"] for group in node.ask("GET", "/groups").json()["groups"] for member in group["members"])


def test_requests_are_dropped_only_during_an_outage(cluster: Cluster) -> None:
    first, second = cluster.of(2, *FLAGS)
    wait_for("two voters", lambda: count_voters(first) == 2)
    assert read(send_and_end(first, "PUT", ROOT + "/healthy", "1")).status == 200
    second.kill()
    wait_for("an outage", lambda: read(send_and_end(first, "PUT", ROOT + "/probe", "1")).code == "not_enough_nodes")
    transaction = send_and_end(first, "POST", ROOT, json.dumps({"then": [{"put": "transaction", "value": "1"}]}))
    batch = send_and_end(first, "POST", "/redis/0", json.dumps({"commands": [["SET", "batch", "1"]]}))
    second.start()
    assert read(transaction).code == "not_enough_nodes" and b"NOREPLICAS" in read(batch).body
    wait_for("a leader", lambda: first.ask("GET", ROOT + "/healthy").status == 200)
    assert [first.ask("GET", f"{ROOT}/{key}").status for key in ("transaction", "batch")] == [404, 404]


def test_delayed_changes_of_registers_and_locks_are_dropped(cluster: Cluster) -> None:
    """The patient request is the oldest one, so the other requests cannot have failed by a timeout."""
    first, second = cluster.of(2, "--storage", "memory", "--timeout-ms", "60000")
    wait_for("two acceptors", lambda: first.ask("PUT", "/acceptors", '{"ids":[1,2]}').status == 200)
    assert read(send_and_end(first, "PUT", "/registers/app/healthy", "1")).status == 200
    second.pause()
    with first.connect() as patient:
        patient.sendall(b"PUT /registers/app/patient HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n")
        change = send_and_end(first, "PUT", "/registers/app/key", "1")
        lock = send_and_end(first, "POST", "/locks/leader?lease=60", "")
        assert {read(change).code, read(lock).code} <= {"not_enough_nodes", "uncertain"}
        second.process.send_signal(signal.SIGCONT)
        assert read(http.client.HTTPResponse(patient)).status == 200


sys.exit(main(globals()))
