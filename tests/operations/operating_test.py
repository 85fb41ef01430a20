#!/usr/bin/env python3
"""What operators do while clients work: restarts behind a proxy, new tokens, new certificates.
Usage: operating_test.py BIN_DIR [NAME...]"""
import concurrent.futures
import http.client
import pathlib
import re
import signal
import sys
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import PATIENCE_S, Tls, main, wait_for


class Proxy:
    """Passes writes on as a proxy does: by connections that it keeps, and to the next node only if one can't be reached.
    What was sent can't be sent again."""

    def __init__(self, nodes):
        self.nodes, self.at, self.connection = nodes, 0, None

    def put(self, key):
        for _ in range(2 * len(self.nodes)):
            try:
                self.connection = self.connection or self.nodes[self.at].client()
                break
            except ConnectionRefusedError:
                self.at = (self.at + 1) % len(self.nodes)
        self.connection.request("PUT", f"/kv/books/{key}", b"1")
        answer = self.connection.getresponse()
        answer.read()
        if answer.getheader("Connection", "").lower() == "close":
            self.connection.close()
            self.connection = None
        return answer.status


def test_a_restart_behind_a_proxy_loses_no_request(cluster):
    nodes = cluster.of(3, "--storage", "memory")
    is_over = threading.Event()

    def write(name):
        proxy, count = Proxy(nodes[name % 3:] + nodes[:name % 3]), 0
        while not is_over.is_set():
            status = proxy.put(f"{name}-{count}")
            assert status == 200, status
            count += 1
        return count
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, name) for name in range(6)]
        try:
            for node in nodes[:2]:
                before = nodes[2].status()["store"]["live"]
                wait_for("writes", lambda before=before: nodes[2].status()["store"]["live"] > before + 50)
                node.stop()
                node.start()
        finally:
            is_over.set()
        written = sum(writer.result() for writer in writers)
    wait_for("all that was written", lambda: nodes[2].status()["store"]["live"] == written)


def test_a_stop_waits_for_nobody_who_watches(cluster):
    """They are told that it is over, and go on at another node. Otherwise each restart would take all of --drain-s."""
    node = cluster.add("--drain-s", "3600")
    watchers = [node.client() for _ in range(3)]
    for watcher, path in zip(watchers, ["/watch/books", "/watch/books?after=", "/events"]):
        watcher.request("GET", path)
    streams = [watcher.getresponse() for watcher in watchers]
    node.stop()
    for stream in streams:
        stream.read()


def test_a_stop_ends_the_stream_of_who_still_catches_up(cluster):
    node = cluster.add("--drain-s", "3600")
    lines = "".join(f'{{"key": "k{i}", "value": "{i:020000}"}}\n' for i in range(500))
    assert node.ask("POST", "/kv/books", lines.encode()).status == 200
    watchers = [node.client() for _ in range(4)]
    streams = []
    for watcher in watchers:
        watcher.request("GET", "/watch/books?after=&values=1")
        streams.append(watcher.getresponse())
        assert streams[-1].read(100000)
    node.process.send_signal(signal.SIGTERM)
    for stream in streams:
        rest = stream.read()
        assert rest.endswith(b"\n\n"), rest[-100:]
    assert node.process.wait(PATIENCE_S) == 0
    node.process = None


def test_tokens_change_while_clients_work(cluster):
    token = cluster.dir / "token"
    token.write_text("old-token\n")
    node = cluster.add("--storage", "memory", "--http-token", str(token))

    def status(name):
        return node.ask("GET", "/kv", headers={"Authorization": f"Bearer {name}"}).status
    assert (status("old-token"), status("new-token")) == (200, 401)
    for text, old, new in (("new-token\nold-token\n", 200, 200), ("new-token", 401, 200)):
        token.write_text(text)
        node.process.send_signal(signal.SIGHUP)
        wait_for("the new tokens", lambda old=old, new=new: (status("old-token"), status("new-token")) == (old, new))
    token.write_text("")
    node.process.send_signal(signal.SIGHUP)
    wait_for("a word about it", lambda: "cannot reload the HTTP tokens, keeping the old ones" in (node.dir / "log").read_text())
    assert (status("old-token"), status("new-token")) == (401, 200)


def test_the_log_at_warn_says_what_an_operator_is_woken_for(cluster):
    """Once each: a node that died, one that was forgotten, and somebody who tries tokens."""
    token = cluster.dir / "token"
    token.write_text("s3cret\n")
    flags = ("--storage", "memory", "--log-level", "warn", "--http-token", str(token))
    one, two, _ = nodes = [cluster.add(*flags) for _ in range(3)]

    def lines(node, text):
        return [line for line in (node.dir / "log").read_text().splitlines() if text in line]

    def status(name, path="/kv", method="GET"):
        return one.ask(method, path, headers={"Authorization": f"Bearer {name}"} if name else {}).status
    wait_for("a cluster", lambda: all(node.is_ready() for node in nodes))
    assert [status("guess") for _ in range(20)] == [401] * 20
    assert status("") == 401 and status("s3cret") == 200
    assert "last one from 127.0.0.1" in wait_for("a word about tokens", lambda: lines(one, "wrong token"))[0]
    two.kill()
    assert wait_for("its death", lambda: lines(one, "is dead") and lines(nodes[2], "is dead"))
    wait_for("that it is forgotten", lambda: status("s3cret", "/members/2", "DELETE") == 200)
    for node in (one, nodes[2]):
        wait_for("a word about it", lambda node=node: lines(node, "node 2 was removed (forgotten)"))
        assert len(lines(node, "is dead")) == len(lines(node, "was removed (forgotten)")) == 1
    assert len(lines(one, "wrong token")) == 1


def test_certificates_change_while_clients_work(cluster):
    cluster.tls = Tls(cluster.dir)
    node = cluster.add("--storage", "memory")

    def serial():
        return node.connect().getpeercert()["serialNumber"]
    kept = node.client()
    for _ in range(3):
        before = serial()
        cluster.tls.renew()
        renewed = cluster.tls.context
        wait_for("a certificate that is not the old one", lambda renewed=renewed: not has_failed(node, renewed))
        assert serial() != before
        kept.request("GET", "/healthz")
        assert kept.getresponse().read()
    kept.close()


def test_who_watches_holds_up_no_certificate(cluster):
    cluster.tls = Tls(cluster.dir)
    node = cluster.add("--storage", "memory", "--idle-s", "1")
    watchers = []
    for _ in range(7):
        watchers.append(node.client())
        watchers[-1].request("GET", "/watch/books")
        assert watchers[-1].getresponse().status == 200
        cluster.tls.renew()
        wait_for("the new certificate", lambda: not has_failed(node, cluster.tls.context))
    for watcher in watchers:
        watcher.close()


def has_failed(node, context):
    node.process.send_signal(signal.SIGHUP)
    try:
        context.wrap_socket(http.client.socket.create_connection(("127.0.0.1", node.http)), server_hostname="127.0.0.1").close()
        return False
    except OSError:
        return True


def test_a_certificate_that_ends_is_told(cluster):
    cluster.tls = Tls(cluster.dir)  # for two days
    node = cluster.add("--storage", "memory")
    wait_for("a word about its end", lambda: re.search("http.pem expires in [12] days", (node.dir / "log").read_text()))


sys.exit(main(globals()))
