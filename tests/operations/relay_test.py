"""Tests that commands reach other nodes through the node of --http, and believe only the node that they asked."""
import base64
import contextlib
import http.server
import json
import pathlib
import re
import socket
import sys
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, Tls, main, run, wait_for

MEMORY = ("--storage", "memory")
PASSWORD = "a-password-for-tests"
RELAYS_MAX = 16


def test_commands_need_only_the_http_port_of_one_node(cluster):
    """The commands do not trust the certificate of node 2, so they cannot use its HTTP port."""
    cluster.tls = None
    first = cluster.add(*MEMORY)
    cluster.tls = Tls(cluster.dir)
    second = cluster.add(*MEMORY)
    cluster.tls = None
    wait_for("both replicas", lambda: first.status()["store"]["replicas"] == 2)
    assert first.run("keyspace", "create", "orders", "--shards", "8", "--replicas", "1").status == 0
    for i in range(7):
        assert first.put("orders", f"key-{i}", b"1").status == 200

    def verify():
        result = first.run("verify")
        counts = [int(count) for count in re.findall(rb"(\d+) documents", result.out)]
        return result.status == 0 and len(counts) == 2 and sum(counts) == 7 and result  # Twice one count is even.
    result = wait_for("the documents of both nodes", verify)
    assert b"\nregisters: " in result.out
    result = first.run("keyspace", "copy", "orders", "orders")
    assert result.status == 0 and result.out.count(b"\n") == 2, (result.out, result.err)

    assert [first.ask("GET", f"/status?node={i}").json()["node"]["id"] for i in (1, 2)] == [1, 2]
    assert [first.ask("GET", f"/status?node={i}").status for i in ("9", "0", "x", "")] == [404, 400, 400, 400]
    assert first.ask("POST", "/cluster/copy?node=2&from=orders").code == "invalid_argument"
    with first.connect() as connection:
        connection.sendall(b"POST /cluster/copy?node=2&from=\xff HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert connection.recv(100).startswith(b"HTTP/1.1 400 ")
    assert first.ask("GET", "/members?node=2").status == 400
    second.kill()
    assert first.ask("POST", "/verify?node=2").status == 503
    wait_for("the death", lambda: first.status()["cluster"]["dead"] == 1)
    assert first.ask("GET", "/status?node=2").status == 503

    cluster.nodes.append(successor := Node(cluster, 3, *MEMORY))
    successor.listen = second.listen
    successor.start(wait=False)
    wait_for("the refusal", lambda: b"leads to another node" in first.ask("GET", "/status?node=2").body)


class SilentNode:
    """Accepts HTTP/2 connections on the port of a former node, and never replies to a call."""
    DATA, RST_STREAM, SETTINGS, PING, ACK = 0, 3, 4, 6, 1

    def __init__(self, port):
        self.listener = socket.create_server(("127.0.0.1", port))
        self.relays = set()  # The set has the connection and the stream of each relayed request that is still open.
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, connection):
        def send(kind, flags, payload=b""):
            connection.sendall(len(payload).to_bytes(3) + bytes([kind, flags, 0, 0, 0, 0]) + payload)
        with contextlib.suppress(OSError), connection, connection.makefile("rb") as frames:
            frames.read(len("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
            send(self.SETTINGS, 0)
            while len(head := frames.read(9)) == 9:
                kind, payload = head[3], frames.read(int.from_bytes(head[:3]))
                if kind in (self.SETTINGS, self.PING) and not head[4] & self.ACK:
                    send(kind, self.ACK, payload if kind == self.PING else b"")
                elif kind == self.DATA and b"/verify" in payload:
                    self.relays.add((connection, head[5:]))
                elif kind == self.RST_STREAM:
                    self.relays.discard((connection, head[5:]))

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


def test_relays_are_limited_and_end_with_their_client_or_their_node(cluster):
    first, second, third = cluster.of(3, *MEMORY)
    third.kill()  # After a graceful stop, late gossip about the node would end the calls to it.
    wait_for("the death", lambda: all(node.status()["cluster"]["dead"] == 1 for node in (first, second)))
    with contextlib.ExitStack() as stack:
        silent = stack.enter_context(contextlib.closing(SilentNode(third.listen)))
        wait_for("the relay", lambda: second.ask("GET", "/status?node=1").status == 200)
        clients = [stack.enter_context(contextlib.closing(first.client())) for _ in range(RELAYS_MAX)]
        for client in clients:
            client.request("POST", "/verify?node=3")
        wait_for("all relays", lambda: len(silent.relays) == RELAYS_MAX)
        answer = first.ask("GET", "/status?node=2")
        assert answer.status == 503 and b"too many requests" in answer.body, answer.body
        assert second.ask("GET", "/status?node=1").status == 503
        assert first.ask("GET", "/status?node=1").status == 200

        clients.pop().close()
        wait_for("the cancellation", lambda: len(silent.relays) == RELAYS_MAX - 1)
        wait_for("the free relay", lambda: first.ask("GET", "/status?node=2").status == 200)
        assert second.ask("GET", "/status?node=1").status == 200
        first.stop()


def test_a_relayed_request_needs_the_rights_on_both_nodes(cluster):
    password = cluster.dir / "password"
    password.touch(0o600)
    password.write_text(PASSWORD)
    for file, users in enumerate(({"anna": "admin", "ben": "admin", "cleo": "admin", "dan": "read"},
                                  {"anna": "admin", "ben": "read", "dan": "admin"})):
        path = str(cluster.dir / f"users-{file}")
        for name, right in users.items():
            assert run("user", path, name, right, "--password", str(password)).status == 0
        cluster.add(*MEMORY, "--users", path)

    def status(user, method, path):
        login = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
        return cluster.nodes[0].ask(method, path + "?node=2", headers={"Authorization": f"Basic {login}"}).status
    wait_for("the relay", lambda: status("anna", "POST", "/verify") == 200)
    assert [status(user, "POST", "/verify") for user in ("ben", "cleo", "dan", "nobody")] == [403, 403, 403, 401]
    assert [status(user, "GET", "/status") for user in ("ben", "cleo", "dan")] == [200, 403, 200]


class OldNode(http.server.BaseHTTPRequestHandler):
    """Responds like node 1 of version 0.4.0, in a cluster whose node 2 has the HTTP address server.other."""

    def respond(self):
        node = {"id": 1, "cluster_id": self.server.cluster_id, "cluster_uuid": self.server.uuid}
        members = [{"id": 1, "self": True, "status": "alive"}, {"id": 2, "status": "alive", "http": self.server.other}]
        status, body = 200, {"node": node, "members": members, "peers": [{"id": 2, "replica": True}], "shards": 1,
                             "fingerprint": self.server.fingerprint, "store": {"fingerprint": self.server.fingerprint}}
        if "?" in self.path:
            status, body = 400, {"error": {"code": "invalid_argument", "message": "unknown query parameter: node"}}
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    do_GET = do_POST = respond

    def log_message(self, *_):
        pass


def test_the_address_of_an_older_node_must_lead_to_that_node(cluster):
    first, second = cluster.of(2, *MEMORY)
    uuid = wait_for("the UUID", lambda: second.status()["node"].get("cluster_uuid"))
    with http.server.HTTPServer(("127.0.0.1", 0), OldNode) as server:
        server.cluster_id, server.fingerprint = cluster.id, second.status()["store"]["fingerprint"]
        threading.Thread(target=server.serve_forever, daemon=True).start()
        results = []
        cases = (uuid, second.http), (uuid, first.http), (uuid, server.server_port), ("another", second.http)
        for claimed, port in cases:
            server.uuid, server.other = claimed, f"127.0.0.1:{port}"
            results.append(run("verify", "--http", f"127.0.0.1:{server.server_port}"))
        server.shutdown()
    assert results[0].status == 0 and results[0].out.count(b"  equal\n") == 2, (results[0].out, results[0].err)
    for result in results[1:]:
        assert result.status != 0 and result.out.count(b"  equal\n") == 1, result.out
        assert "node 2 were not verified" in result.err and "leads to another node" in result.err, result.err


sys.exit(main(globals()))
