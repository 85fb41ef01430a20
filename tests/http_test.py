#!/usr/bin/env python3
"""The REST side as clients of other languages meet it: streams, conditions, answers on connections that stay.
With DATACAKE_TEST_HTTPS=1 all of it over HTTPS. Usage: http_test.py BIN_DIR [NAME...]"""
import concurrent.futures
import contextlib
import http.client
import json
import os
import re
import signal
import socket
import sqlite3
import struct
import sys
import time
import urllib.parse

from processes import Node, Tls, main, wait_for


class Stream:
    """Server-sent events, as a browser's EventSource reads them."""

    def __init__(self, node, path, headers={}):
        self.connection = node.client()
        self.connection.request("GET", path, headers=headers)
        self.answer = self.connection.getresponse()
        assert self.answer.status == 200, self.answer.read()
        self.id = headers.get("Last-Event-ID")
        assert self.answer.readline() == b": datacake\n"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.connection.close()
        self.answer.close()

    def next(self):
        """(name, data) of the next event; None: the stream has ended."""
        name = None
        while line := self.answer.readline():
            field, _, value = line.decode().rstrip("\n").partition(": ")
            if field == "id":
                self.id = value
            elif field == "event":
                name = value
            elif field == "data":
                return name, json.loads(value)
        return None


def has_ttl(answer, seconds, began):
    """Returns whether the response shows the rest of a TTL that was set after the monotonic time `began`."""
    return seconds - (time.monotonic() - began) - 1 <= int(answer.headers["X-Datacake-TTL"]) <= seconds


# ---- streams --------------------------------------------------------------------------------------------------------

def test_large_values_do_not_end_a_watch(cluster):
    node = cluster.add("--storage", "memory", "--max-value-mib", "4")
    values = {"small": b"1", "bytes": b"\xff" * 1200000, "more bytes": b"\xff" * 1700000, "text": b"x" * 2000000,
              "largest": b"x" * (4 << 20), "last": b"2"}
    with Stream(node, "/watch/books?values=1") as stream:
        events = [node.put("books", key, value) and stream.next() for key, value in values.items()]
    assert [(name, data.get("key")) for name, data in events] == [("put", key) for key in values]
    # What does not fit into an event comes without its value: it is there to be read.
    assert [data["key"] for _, data in events if "value" not in data] == ["more bytes", "largest"]


def test_a_watch_that_comes_back_misses_nothing(cluster):
    """As a browser's EventSource does it: by the id of the last event, here on another node each time."""
    nodes = cluster.of(3, "--storage", "memory")
    with Stream(nodes[0], "/watch/books") as stream:  # it ends before it has told anything
        assert stream.answer.readline() == b"\n"
        last = stream.answer.readline().decode()[4:-1]
    assert nodes[1].put("books", "000", b"1", "all").status == 200
    told, number = [], 1
    for turn in range(9):
        with Stream(nodes[turn % 3], "/watch/books", {"Last-Event-ID": last}) as stream:
            for i in range(10):  # the first ones while it was away
                assert nodes[i % 3].put("books", f"{number:03}", b"1", "all").status == 200
                number += 1
                if i >= 5 or turn == 0:
                    while not told or told[-1] != f"{number - 1:03}":
                        told.append(stream.next()[1]["key"])
            last = stream.id
        assert nodes[0].put("books", f"{number:03}", b"1", "all").status == 200
        assert nodes[1].delete("books", f"{number:03}", "all").status == 200  # its last change is told, once
        number += 1
    assert told == [f"{i:03}" for i in range(number - 1)]


def test_a_watch_begins_with_all_that_is_there(cluster):
    node = cluster.add()
    lines = "".join(json.dumps({"key": f"{i:05}", "value": "x" * 20000}) + "\n" for i in range(1000))
    assert node.ask("POST", "/kv/many", lines).json()["put"] == 1000
    there = set()
    with Stream(node, "/watch/many?after=&values=1") as stream:
        for _ in range(100):
            there.add(stream.next()[1]["key"])
        # Nobody reads for a while, and more changes than are kept for a reader: it is told what is there then.
        for value in (b"2", b"3"):
            changed = [json.dumps({"key": f"{i:05}", "value": value.decode() * 20000}) + "\n" for i in range(900)]
            assert node.ask("POST", "/kv/many", "".join(changed)).json()["put"] == 900
        assert node.delete("many", "00999").status == node.put("many", "last", b"1").status == 200
        values = {}
        while "last" not in values:
            name, data = stream.next()
            assert name in ("put", "delete"), name
            values[data["key"]] = data.get("value")
        last = stream.id
    assert len(there | set(values)) == 1001 and values["00999"] is None and values["00899"] == "3" * 20000
    node.stop()
    node.start()
    assert node.put("many", "new", b"1").status == 200
    with Stream(node, "/watch/many?after=" + urllib.parse.quote(last)) as stream:
        assert stream.next()[1]["key"] == "new"
    for path in ("/watch/other?after=" + last, "/watch/many?after=x", "/watch/many?after=AAAA", "/watch/many?after=%",
                 "/watch/many?after=AQRtYW55//9/"):
        answer = node.ask("GET", path)
        assert (answer.status, answer.code) == (400, "invalid_argument"), path


def test_a_server_that_was_paused_makes_up_for_nothing(cluster):
    node = cluster.add("--storage", "memory")
    with Stream(node, "/events") as stream:
        uptimes_ms = (data["node"]["uptime_ms"] for name, data in iter(stream.next, None) if name == "status")
        paused_ms = next(uptimes_ms)
        node.pause()
        time.sleep(5)
        os.kill(node.process.pid, signal.SIGCONT)
        # The server's own clock shows when it made each event, however late this thread reads the event.
        resumed_ms = next(uptime_ms for uptime_ms in uptimes_ms if uptime_ms >= paused_ms + 5000)
        later_ms = [next(uptimes_ms) - resumed_ms for _ in range(3)]
        assert later_ms[-1] > 1500, later_ms  # The events are a second apart.


# ---- answers --------------------------------------------------------------------------------------------------------

def test_a_read_that_fails_says_nothing_of_writes(cluster):
    one, two = cluster.of(2, "--storage", "memory", "--timeout-ms", "1000")
    assert one.put("books", "x", b"1", "all").status == 200
    two.pause()
    code = None
    try:
        while code != "not_enough_nodes":  # consistency_failed, until its death is known
            read, written = one.get("books", "x", "?consistency=all"), one.put("books", "y", b"1", "all")
            assert read.status == 200 or b"writ" not in read.body, read.body  # 200: it stops a moment later
            assert written.status == 200 or b"writ" in written.body, written.body
            code = read.status != 200 and read.code
    finally:
        os.kill(two.process.pid, signal.SIGCONT)


def test_head_has_no_body(cluster):
    node = cluster.add("--storage", "memory")
    assert node.put("books", "x", b"1").status == 200
    for path in ("/kv/books/x", "/kv/books", "/kv", "/watch/books", "/events", "/metrics", "/"):
        with node.connect() as connection:
            connection.sendall(f"HEAD {path} HTTP/1.1\r\nHost: x\r\n\r\nGET /healthz HTTP/1.1\r\nHost: x\r\n"
                               "Connection: close\r\n\r\n".encode())
            text = b"".join(iter(lambda: connection.recv(65536), b""))
        first, _, rest = text.partition(b"\r\n\r\n")
        assert first.startswith(b"HTTP/1.1 200 OK"), (path, first)
        assert rest.startswith(b"HTTP/1.1 200 OK") or (rest == b"" and b"Connection: close" in first), (path, text)


def test_targets_may_name_the_node(cluster):
    """As they do when they are meant for a proxy."""
    node = cluster.add("--storage", "memory")
    assert node.put("books", "http://x/y", b"1").status == 200
    for target, status in (("http://x:1/kv/books/http:%2F%2Fx%2Fy", 200), ("HTTPS://x/kv/books?limit=1", 200), ("http://x", 200),
                           ("http://x?a=1", 400), ("http://x/nope", 404), ("/kv/books/http://x/y", 200)):
        assert node.ask("GET", target).status == status, target


def test_caches_ask_again(cluster):
    node = cluster.add("--storage", "memory")
    assert node.put("books", "x", b"1").status == 200
    for path in ("/kv/books/x", "/kv/books/y", "/kv/books", "/kv", "/status", "/"):
        assert node.ask("GET", path).headers["Cache-Control"] == "no-cache", path
    answer = node.ask("GET", "/kv/books/x", headers={"If-None-Match": "*"})
    assert (answer.status, answer.headers["Content-Length"], answer.body) == (304, "1", b"")  # the length of the document


def test_a_body_of_unclear_length_ends_the_connection(cluster):
    """A proxy that takes the other length would see two requests where there is one, or one where there are two."""
    node = cluster.add("--storage", "memory")
    for headers in ("Content-Length: 1\r\nContent-Length: 2", "Content-Length: 1\r\nTransfer-Encoding: chunked",
                    "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked", "Transfer-Encoding: gzip", "Content-Length : 1",
                    "Transfer-Encoding\t: chunked"):
        with node.connect() as connection:
            connection.sendall(f"PUT /kv/books/x HTTP/1.1\r\nHost: x\r\n{headers}\r\n\r\n"
                               "1\r\n1\r\n0\r\n\r\nGET /healthz HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            text = b"".join(iter(lambda: connection.recv(65536), b""))
        assert text.startswith(b"HTTP/1.1 400 ") and text.count(b"HTTP/1.1") == 1, (headers, text)
    assert node.get("books", "x").status == 404


def test_a_body_is_invited_unless_it_is_refused(cluster):
    node = cluster.add("--storage", "memory", "--max-value-mib", "1")
    head = b"PUT /kv/a/x HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n"
    with node.connect() as connection, connection.makefile("rb") as answers:
        connection.sendall(head % 2)
        assert answers.readline() + answers.readline() == b"HTTP/1.1 100 Continue\r\n\r\n"
        connection.sendall(b"ab" + head.replace(b"/x", b"/empty") % 0 + head % 2_000_000)
        assert [answer[:3] for answer in answers.read().split(b"HTTP/1.1 ")[1:]] == [b"200", b"100", b"200", b"413"]
    assert node.get("a", "x").body == b"ab"


def test_a_stream_for_an_old_client_ends_with_the_connection(cluster):
    node = cluster.add("--storage", "memory")
    assert node.put("a", "x", b"1").status == 200
    with node.connect() as connection, connection.makefile("rb") as answers:
        connection.sendall(b"GET /kv/a/x HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"
                           b"GET /kv/a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
        first, second, listing = answers.read().split(b"\r\n\r\n")
    assert b"Connection: Keep-Alive" in first and second.startswith(b"1HTTP/1.1 200") and b"chunked" not in second
    assert json.loads(listing)["key"] == "x"


def test_an_old_client_sees_that_a_stream_broke_off(cluster):
    """nginx is one, unless it is told otherwise."""
    node = cluster.add("--storage", "memory", "--drain-s", "0")
    lines = "".join(json.dumps({"key": str(i), "value": "x" * 200000}) + "\n" for i in range(100))
    assert node.ask("POST", "/kv/a", lines).json()["put"] == 100
    with node.connect() as connection:
        connection.sendall(b"GET /kv/a?values=1 HTTP/1.0\r\n\r\n")
        assert connection.recv(12) == b"HTTP/1.1 200"
        node.stop()
        with contextlib.suppress(ConnectionResetError):
            while os.read(connection.fileno(), 1 << 20):  # below TLS, where Python makes nothing of a reset
                pass
            raise AssertionError("it ends as if it were whole")


def test_a_write_over_tls_needs_nobody_to_read_its_answer(cluster):
    cluster.tls = Tls(cluster.dir)
    node = cluster.add("--storage", "memory")
    value = b"x" * 1000000
    for key in range(5):
        with node.connect() as connection:
            connection.sendall(b"PUT /kv/a/%d HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % (key, len(value)) + value)
        wait_for("the document", lambda key=key: node.get("a", str(key)).body == value)


def test_many_requests_at_once_keep_nobody_else_waiting(cluster):
    node = Node(cluster, 1, "--storage", "memory")
    cluster.nodes.append(node)
    node.start(limit=lambda: os.sched_setaffinity(0, {min(os.sched_getaffinity(0))}))  # one worker
    with contextlib.closing(node.client()) as many, contextlib.closing(node.client()) as other:
        for client in (other, many):
            client.request("GET", "/healthz")
            client.getresponse().read()
        node.pause()
        many.sock.sendall(b"GET /nope HTTP/1.1\r\nHost: a\r\n\r\n" * 400)
        other.request("GET", "/metrics")
        node.process.send_signal(signal.SIGCONT)
        before = [line for line in other.getresponse().read().splitlines() if b'"404"' in line]
        assert sum(int(line.split()[-1]) for line in before) < 100, before
        wait_for("all answers", lambda: b'"404"} 400\n' in node.ask("GET", "/metrics").body)


def test_a_request_names_one_host(cluster):
    node = cluster.add("--storage", "memory")
    for version, hosts, status in (("1.1", "", 400), ("1.1", "Host: x\r\nHost: y\r\n", 400), ("1.1", "Host:\r\n", 200), ("1.0", "", 200)):
        with node.connect() as connection:
            connection.sendall(f"GET /kv HTTP/{version}\r\n{hosts}Connection: close\r\n\r\n".encode())
            assert connection.recv(12)[9:] == str(status).encode(), (version, hosts)


def test_uploads_that_are_given_up_hold_no_memory(cluster):
    node = cluster.add("--storage", "memory", "--max-value-mib", "8", "--max-body-mib", "8", "--idle-s", "600")
    for path in ("/kv/books/x", "/kv/books"):
        for _ in range(40):
            with node.connect() as connection:
                connection.sendall(f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 4000000\r\n\r\n".encode() +
                                   b"x" * 1000000)
        wait_for("room", lambda: node.put("books", "large", b"x" * (8 << 20)).status == 200, 60)


def test_the_name_of_the_token_scheme_has_no_case(cluster):
    token = cluster.dir / "token"
    token.write_text("s3cret\n")
    node = cluster.add("--storage", "memory", "--http-token", str(token))
    for scheme, status in (("Bearer", 200), ("bearer", 200), ("BEARER", 200), ("Basic", 401), ("", 401)):
        assert node.ask("GET", "/kv", headers={"Authorization": f"{scheme} s3cret"}).status == status, scheme
    assert node.ask("GET", "/kv", headers={"Authorization": "bearer S3CRET"}).status == 401


def test_node_js_is_no_browser(cluster):
    node = cluster.add("--storage", "memory")
    headers = {"Host": "db.example", "Accept-Language": "*"}
    assert node.ask("PUT", "/kv/books/x", b"1", headers | {"Sec-Fetch-Mode": "cors"}).status == 200
    assert node.ask("PUT", "/kv/books/x", b"1", headers).status == 403


def test_proxies_do_not_hold_streams_back(cluster):
    node = cluster.add("--storage", "memory")
    for path in ("/watch/books", "/events", "/kv/books"):
        assert node.ask("HEAD", path).headers["X-Accel-Buffering"] == "no", path


def fits(schema, value, description):
    """Whether a schema, in the words that openapi.json uses, names all that a value has."""
    if "$ref" in schema:
        return fits(description["components"]["schemas"][schema["$ref"].rsplit("/", 1)[1]], value, description)
    if "oneOf" in schema:
        return sum(fits(one, value, description) for one in schema["oneOf"]) == 1
    if value is None:
        return schema.get("nullable", False)
    types = {"object": dict, "array": list, "string": str, "boolean": bool, "integer": int, "number": (int, float)}
    if not isinstance(value, types[schema["type"]]) or value not in schema.get("enum", [value]):
        return False
    if isinstance(value, list):
        return all(fits(schema["items"], item, description) for item in value)
    if isinstance(value, dict):
        of = {name: schema.get("properties", {}).get(name, schema.get("additionalProperties")) for name in value}
        return set(schema.get("required", [])) <= set(value) and all(
            of[name] is not None and fits(of[name], value[name], description) for name in value)
    return True


def test_answers_are_as_described(cluster):
    node = cluster.of(2, "--storage", "memory")[0]
    answer = node.ask("GET", "/openapi.json")
    description = answer.json()
    assert answer.headers["Content-Type"] == "application/json"
    assert description["info"]["version"] == node.status()["node"]["version"]
    operation_ids = re.findall(rb'"operationId": "(\w+)"', answer.body)
    assert len(operation_ids) == len(set(operation_ids)) > 0
    for method, path, body, status, called in (
            ("put", "/kv/{keyspace}/{key}", b"1", 200, "/kv/books/x"),
            ("put", "/kv/{keyspace}/{key}", b"1", 200, "/kv/books/%ff"),
            ("delete", "/kv/{keyspace}/{key}", None, 200, "/kv/books/y"),
            ("patch", "/kv/{keyspace}/{key}", None, 200, "/kv/books/x?ttl=none"),
            ("delete", "/kv/{keyspace}", None, 200, "/kv/none?consistency=all"),
            ("get", "/kv/{keyspace}/{key}", None, 404, "/kv/books/y"),
            ("post", "/kv/{keyspace}", b'{"key":"x","delete":true}\n{}', 200, "/kv/books"),
            ("post", "/kv/{keyspace}", b'{"key":"x","value":"2"}', 503, "/kv/books?consistency=three"),
            ("post", "/counters/{keyspace}/{key}", None, 200, "/counters/site/visits?add=-2"),
            ("get", "/counters/{keyspace}/{key}", None, 200, "/counters/site/visits"),
            ("put", "/maps/{keyspace}/{map}/{field}", b"1", 200, "/maps/site/user/name"),
            ("delete", "/maps/{keyspace}/{map}/{field}", None, 200, "/maps/site/user/name"),
            ("delete", "/maps/{keyspace}/{map}", None, 200, "/maps/site/user"),
            ("put", "/sets/{keyspace}/{set}/{member}", None, 200, "/sets/site/admins/ada"),
            ("get", "/sets/{keyspace}/{set}/{member}", None, 404, "/sets/site/admins/bob"),
            ("delete", "/sets/{keyspace}/{set}", None, 200, "/sets/site/admins"),
            ("put", "/acceptors", b'{"ids":[1]}', 200, "/acceptors"),
            ("post", "/registers/{keyspace}/{key}", None, 200, "/registers/ids/orders"),
            ("post", "/locks/{name}", b"ada", 200, "/locks/report?lease=600&wait=1"),
            ("get", "/locks/{name}", None, 200, "/locks/report"),
            ("get", "/kv", None, 200, "/kv"),
            ("get", "/members", None, 200, "/members"),
            ("delete", "/members/{id}", None, 409, "/members/2"),
            ("get", "/status", None, 200, "/status"),
            ("post", "/verify", None, 200, "/verify"),
            ("get", "/healthz", None, 200, "/healthz"),
            ("get", "/readyz", None, 200, "/readyz")):
        answer = node.ask(method.upper(), called, body)
        assert answer.status == status, (method, called, answer.body)
        answers = description["paths"][path][method]["responses"]
        described = answers.get(str(status)) or answers[f"{status // 100}XX"]
        if "$ref" in described:
            described = description["components"]["responses"][described["$ref"].rsplit("/", 1)[1]]
        schema = described["content"][answer.headers["Content-Type"]]["schema"]
        assert fits(schema, answer.json(), description), (method, called, answer.body)


# ---- counters -------------------------------------------------------------------------------------------------------

def test_what_all_nodes_add_adds_up(cluster):
    nodes = cluster.of(3, "--storage", "memory")
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        answers = list(pool.map(lambda i: nodes[i % 3].ask("POST", "/counters/site/a%2Fb%00?consistency=all&add=2"),
                                range(60)))
    assert {answer.status for answer in answers} == {200}, [answer.body for answer in answers]
    wait_for("every node to have all", lambda: {
        node.ask("GET", "/counters/site/a%2Fb%00").json()["value"] for node in nodes} == {120})
    assert nodes[0].ask("PUT", "/counters/site/stock", b"7\n").json()["value"] == 7
    assert nodes[0].ask("POST", "/counters/site/stock").json()["value"] == 8
    assert nodes[0].ask("DELETE", "/counters/site/stock").status == 200
    assert nodes[0].ask("GET", "/counters/site/stock").status == 404


def test_who_only_reads_counters_takes_no_place_from_those_that_change(cluster):
    node = cluster.add("--storage", "memory")
    for i in range(100):
        assert node.ask("GET", f"/counters/unknown-{i}/visits").status == 404
    assert node.ask("POST", "/counters/site/visits").json()["value"] == 1
    for i in range(100):
        assert node.ask("GET", f"/counters/other-{i}/visits").status == 404
    assert node.ask("POST", "/counters/site/visits").json()["value"] == 2


def test_counters_that_change_take_no_place_from_anything_else(cluster):
    node = cluster.add("--storage", "memory")
    answers = [node.ask("POST", f"/counters/site-{i}/visits").status for i in range(66)]
    assert answers == [200] * 64 + [503] * 2, answers
    for i in range(70):
        assert node.ask("GET", f"/counters/other-{i}/visits").status == 404
        assert node.ask("PUT", f"/maps/other-{i}/user/name", b"Ada").status == 200
        assert node.ask("GET", f"/sorted/other-{i}/players").status == 200
    assert node.ask("POST", "/counters/other-0/visits").status == 503
    assert node.ask("POST", "/counters/site-0/visits").json()["value"] == 2


def lines(answer):
    assert answer.status == 200, answer.body
    return [json.loads(line) for line in answer.body.splitlines()]


def test_fields_and_members_are_documents_of_their_own(cluster):
    nodes = cluster.of(3, "--storage", "memory")
    for i, field in enumerate(("name", "a%2Fb/c", "%00")):
        assert nodes[i].ask("PUT", f"/maps/site/user%2F7/{field}?consistency=all", b"%d" % i).status == 200
    began = time.monotonic()
    assert nodes[0].ask("PUT", "/sets/site/user%2F7/name?consistency=all&ttl=1000").status == 200
    answer = nodes[1].ask("GET", "/maps/site/user%2F7/a/b%2Fc")
    assert answer.body == b"1" and nodes[1].ask("GET", "/maps/site/user%2F7/a", None).status == 404
    assert nodes[2].ask("PUT", "/maps/site/user%2F7/a/b/c", b"2", {"If-Match": answer.headers["ETag"]}).status == 200
    assert nodes[2].ask("PUT", "/maps/site/user%2F7/a/b/c", b"3", {"If-Match": answer.headers["ETag"]}).status == 409
    listed = lines(nodes[2].ask("GET", "/maps/site/user%2F7?values=1"))
    assert [(line["key"], line["value"]) for line in listed] == [("\0", "2"), ("a/b/c", "2"), ("name", "0")], listed
    assert [line["key"] for line in lines(nodes[2].ask("GET", "/maps/site/user%2F7?after=%00&limit=1"))] == ["a/b/c"]
    assert has_ttl(nodes[1].ask("GET", "/sets/site/user%2F7/name"), 1000, began)
    assert nodes[1].ask("PATCH", "/sets/site/user%2F7/name?ttl=none&consistency=all").status == 200
    assert "X-Datacake-TTL" not in nodes[0].ask("GET", "/sets/site/user%2F7/name").headers
    assert nodes[1].ask("PATCH", "/maps/site/user%2F7/none?ttl=none").status == 404
    assert nodes[1].ask("DELETE", "/maps/site/user%2F7?consistency=all").status == 200
    assert [lines(node.ask("GET", "/maps/site/user%2F7")) for node in nodes] == [[], [], []]
    assert [line["key"] for line in lines(nodes[0].ask("GET", "/sets/site/user%2F7"))] == ["name"]
    assert nodes[0].ask("PUT", "/sets/site/user%2F7/x", b"a value").status == 400
    assert nodes[0].ask("PUT", f"/sets/site/{'x' * 300}/{'y' * 300}").status == 200  # a digest stands for the name
    assert nodes[0].ask("GET", f"/sets/site/{'x' * 300}/{'y' * 300}").status == 200
    assert nodes[0].ask("PUT", f"/sets/site/{'x' * 480}/{'y' * 300}").status == 400


def test_members_have_scores_and_places(cluster):
    nodes = cluster.of(2, "--storage", "memory")
    for i, (member, score) in enumerate({"ada": b"12.5\n", "bob": b"-3", "cy%2F": b"1e3", "di": b"12.5",
                                       "eve": b"inf"}.items()):
        assert nodes[i % 2].ask("PUT", f"/sorted/site/players/{member}?consistency=all", score).status == 200
    answer = nodes[0].ask("GET", "/sorted/site/players/ada")
    assert (answer.body, "ETag" in answer.headers, "X-Datacake-TTL" in answer.headers) == (b"12.5", True, False)
    began = time.monotonic()
    assert nodes[0].ask("PATCH", "/sorted/site/players/ada?ttl=1000").status == 200
    assert has_ttl(nodes[0].ask("GET", "/sorted/site/players/ada"), 1000, began)
    every = [("bob", -3, 0), ("ada", 12.5, 1), ("di", 12.5, 2), ("cy/", 1000, 3), ("eve", "inf", 4)]
    for query, expected in (
            ("", every), ("?skip=1&limit=2", every[1:3]), ("?least=-3&most=12.4", every[:1]),
            ("?descending=1&limit=1", [("eve", "inf", 0)]), ("?most=-4", []), ("?least=1e%2B3", every[3:])):
        listed = lines(nodes[1].ask("GET", "/sorted/site/players" + query))
        assert [(line["key"], line["score"], line["place"]) for line in listed] == expected, (query, listed)
    for score in (b"", b"many", b"nan", b"1 2", b"1\x002"):
        assert nodes[0].ask("PUT", "/sorted/site/players/ada", score).status == 400, score
    for query in ("least=x", "limit=0", "skip=-1", "descending=yes"):
        assert nodes[0].ask("GET", "/sorted/site/players?" + query).status == 400, query
    assert nodes[0].ask("DELETE", "/sorted/site/players?consistency=all").status == 200
    assert [lines(node.ask("GET", "/sorted/site/players")) for node in nodes] == [[], []]


def test_watches_tell_of_counters_and_collections(cluster):
    node = cluster.add("--storage", "memory")
    end = "2099-12-24T10:20:30.123Z"
    with Stream(node, "/watch/site?values=1") as stream:
        def told(method, path, body=None):
            assert node.ask(method, path, body).status == 200, path
            name, data = stream.next()
            assert data.pop("keyspace") == "site" and data.pop("timestamp") and data.pop("local")
            return name, data
        assert told("PUT", "/maps/site/user/city", b"Oslo") == ("put", {"map": "user", "field": "city", "value": "Oslo"})
        assert told("DELETE", "/maps/site/user/city") == ("delete", {"map": "user", "field": "city"})
        assert told("PUT", "/sets/site/s%00/%ff") == ("put", {"set": "s\0", "member": {"base64": "/w=="}})
        assert told("PUT", "/sorted/site/best/ada", b"1.5") == ("put", {"sorted": "best", "member": "ada", "score": 1.5})
        assert told("POST", "/counters/site/visits") == ("put", {"counter": "visits"})
        name, data = told("POST", "/kv/site", json.dumps({"sorted": "best", "expires": end}).encode())
        assert (name, data.pop("expires")[:15], data) == ("put", end[:15], {"sorted": "best"})
        assert told("DELETE", "/sorted/site/best") == ("delete", {"sorted": "best"})
    assert node.put("own", b"\xff", b"1").status == 200
    with Stream(node, "/watch/own") as stream:  # it takes no types
        assert node.put("own", b"\xffma\0\0b", b"1").status == 200 and stream.next()[1]["key"] == {"base64": "/21hAABi"}


def test_what_is_no_number_changes_no_counter(cluster):
    node = cluster.add("--storage", "memory")
    assert node.ask("PUT", "/counters/site/x", b"9223372036854775807").status == 200
    for method, path, body, status, message in (
            ("POST", "x?add=1", None, 413, "the sum would overflow a 64-bit integer"),
            ("POST", "x?add=1.5", None, 400, "add must be a whole number"),
            ("POST", "x?add=", None, 400, "add must be a whole number"),
            ("POST", "x?ttl=5", None, 400, "unknown query parameter"),
            ("PUT", "x", b"", 400, "the new counter value"),
            ("PUT", "x", b"five", 400, "the new counter value"),
            ("PUT", "x", b"5\x005", 400, "the new counter value"),
            ("PUT", "x", b"9223372036854775808", 400, "the new counter value"),
            ("POST", "a" * 511, None, 400, "invalid argument")):
        answer = node.ask(method, f"/counters/site/{path}", body)
        assert (answer.status, message in answer.json()["error"]["message"]) == (status, True), (path, answer.body)
    assert node.ask("GET", "/counters/site/x").json()["value"] == 9223372036854775807
    assert node.ask("PUT", "/kv/old/%ffz", b"1").status == 200
    assert node.ask("POST", "/counters/old/x").json()["value"] == 1


def test_what_does_not_fit_a_collection_is_named(cluster):
    node = cluster.add("--storage", "memory")
    assert node.ask("PUT", "/maps/site/m/f", b"1").status == 200
    for method, path, body, status, message in (
            ("PUT", "/sets/site/s/a", b"1", 400, "members of a set have no value"),
            ("PUT", "/sorted/site/s/a", b"nan", 400, "must be a number, the score"),
            ("PUT", "/sorted/site/s/a", b"", 400, "must be a number, the score"),
            ("PATCH", "/sets/site/m?ttl=5", None, 404, "there is no such set"),
            ("PATCH", "/maps/site/m?ttl=0", None, 400, "from 1 to"),
            ("PATCH", "/maps/site/m?ttl=9999999999", None, 400, "100 years")):
        answer = node.ask(method, path, body)
        assert (answer.status, message in answer.json()["error"]["message"]) == (status, True), (path, answer.body)
    for line, message in (({"set": "s", "member": "a", "expires": "tomorrow"}, "must be a time like"),
                          ({"map": "m", "expires": 17}, "must be a time like"),
                          ({"counter": "c", "value": 1, "expires": "2099-01-01T00:00:00.000Z"}, "on a separate line")):
        assert message in node.ask("POST", "/kv/site", json.dumps(line).encode()).json()["errors"][0]["message"]
    assert [node.ask("GET", f"/{kind}/site").body for kind in ("sets", "sorted", "counters")] == [b""] * 3


# ---- conditions -----------------------------------------------------------------------------------------------------

def test_timestamps_are_conditions(cluster):
    """As they come with writes, listings, events and conflicts, so that nobody has to read for the sake of a tag."""
    node = cluster.add("--storage", "memory")

    def put(value, stamp):
        return node.put("locks", "x", value, **{"If-Match": f'"{stamp}"'})
    with Stream(node, "/watch/locks") as stream:
        taken = node.put("locks", "x", b"1", **{"If-None-Match": "*"}).json()["timestamp"]
        told = stream.next()[1]["timestamp"]
    listed = json.loads(node.ask("GET", "/kv/locks").body)["timestamp"]
    assert taken == told == listed
    renewed = put(b"2", taken).json()["timestamp"]
    lost = put(b"3", taken)
    assert (lost.status, lost.json()["error"]["timestamp"]) == (409, renewed)
    assert node.get("locks", "x").body == b"2"
    for bad in (renewed, f'"{renewed}', f'"{renewed}x"', '""', '"1970-01-01T00:00:00.000Z+0000"', f'"{renewed}", "x"'):
        assert node.put("locks", "x", b"4", **{"If-Match": bad}).status == 400, bad
    assert node.ask("DELETE", "/kv/locks/x", headers={"If-Match": f'"{renewed}"'}).status == 200
    assert put(b"5", renewed).status == 409


def test_any_version_is_a_condition(cluster):
    node = cluster.add("--storage", "memory")
    there = {"If-Match": "*"}
    missing = node.put("books", "x", b"1", **there)
    assert (missing.status, missing.code, "timestamp" in missing.json()["error"]) == (409, "conflict", False)
    assert node.ask("DELETE", "/kv/books/x", headers=there).status == 409
    assert node.put("books", "x", b"1").status == 200
    with concurrent.futures.ThreadPoolExecutor(16) as pool:  # whoever writes meanwhile, there is one
        done = list(pool.map(lambda i: node.put("books", "x", str(i).encode(), **there).status, range(400)))
    assert done == [200] * 400
    assert node.ask("DELETE", "/kv/books/x", headers=there).status == 200
    assert node.put("books", "x", b"1", **there).status == 409
    assert node.get("books", "x").status == 404
    assert node.put("books", "x", b"1", **there, **{"If-None-Match": "*"}).status == 400


def test_a_tag_is_taken_as_a_proxy_gives_it(cluster):
    """One that compresses makes a weak tag of each."""
    node = cluster.add("--storage", "memory")
    assert node.put("books", "x", b"1").status == 200
    tag = "W/" + node.get("books", "x").headers["ETag"]
    assert node.ask("GET", "/kv/books/x", headers={"If-None-Match": tag}).status == 304
    assert node.put("books", "x", b"2", **{"If-Match": tag}).status == 200
    assert node.put("books", "x", b"3", **{"If-Match": tag}).status == 409


def test_queries_are_read_as_libraries_write_them(cluster):
    node = cluster.add("--storage", "memory")
    keys = ["a b", "a b c", "a+b", "a%20b"]
    for key in keys:
        assert node.put("books", key, b"1").status == 200
    def listed(**query):
        lines = node.ask("GET", "/kv/books?" + urllib.parse.urlencode(query)).body.splitlines()
        return [json.loads(line)["key"] for line in lines]
    assert listed(prefix="a b") == ["a b", "a b c"]
    assert listed(prefix="a+") == ["a+b"]
    assert listed(after="a b c") == ["a%20b", "a+b"]


def test_documents_end_at_their_time(cluster):
    node = cluster.of(2, "--storage", "memory")[1]
    with Stream(cluster.nodes[0], "/watch/sessions?values=1") as stream:
        began = time.monotonic()
        assert node.ask("PUT", "/kv/sessions/a?ttl=1000&consistency=all", b"1").status == 200
        name, told = stream.next()
        assert (name, told["value"], told["expires"] > told["timestamp"]) == ("put", "1", True)
        answer = node.get("sessions", "a")
        assert answer.body == b"1" and has_ttl(answer, 1000, began)
        assert node.ask("PUT", "/kv/sessions/a?ttl=1&consistency=all", b"2").status == 200
        name, told = stream.next()
        if name == "put":  # On a slow machine, the document expires before the watch has read it.
            name, told = stream.next()
        assert (name, told["key"], told["expired"]) == ("delete", "a", True)
    assert node.get("sessions", "a").status == 404
    assert node.put("sessions", "a", b"2").status == 200
    assert "X-Datacake-TTL" not in node.get("sessions", "a").headers
    for bad in ("0", "-1", "1.5", "", "3155760001", "1h"):
        assert node.ask("PUT", f"/kv/sessions/a?ttl={bad}", b"3").status == 400, bad
    assert node.ask("DELETE", "/kv/sessions/a?ttl=1").status == 400
    assert node.get("sessions", "a").body == b"2"


def test_deadlines_can_be_changed(cluster):
    node = cluster.of(2, "--storage", "memory")[1]
    assert node.ask("PATCH", "/kv/sessions/a?ttl=60").status == 404
    written = node.put("sessions", "a", b"1")
    for ttl in 6000, 36000, 3000:
        began = time.monotonic()
        answer = node.ask("PATCH", f"/kv/sessions/a?ttl={ttl}&consistency=all")
        assert (answer.status, answer.json()) == (200, written.json())
        left = cluster.nodes[0].get("sessions", "a")
        assert left.body == b"1" and has_ttl(left, ttl, began)
    for bad in ("", "?consistency=all"):
        assert node.ask("PATCH", "/kv/sessions/a" + bad).status == 405, bad
    for bad in ("?ttl=0", "?ttl=-1", "?ttl=3155760001", "?ttl=never"):
        assert node.ask("PATCH", "/kv/sessions/a" + bad).status == 400, bad
    assert has_ttl(node.get("sessions", "a"), 3000, began)
    assert node.ask("PATCH", "/kv/sessions/a?ttl=none").status == 200
    assert "X-Datacake-TTL" not in node.get("sessions", "a").headers
    assert node.put("sessions", "a", b"2", **{"If-Match": f'"{written.json()["timestamp"]}"'}).status == 200
    began = time.monotonic()
    assert node.run("expire", "sessions", "a", "30m").status == 0
    assert has_ttl(node.get("sessions", "a"), 1800, began)
    assert node.run("expire", "sessions", "a", "never").status == 0
    assert "X-Datacake-TTL" not in node.get("sessions", "a").headers
    assert node.run("expire", "sessions", "b", "30m").status == 1
    for bad in ("0", "-1", "soon", "200000d"):
        assert node.run("expire", "sessions", "a", bad).status == 2, bad


def test_a_keyspace_can_be_dropped(cluster):
    """All that is older is gone on every node, and nothing else."""
    nodes = cluster.of(2, "--storage", "sqlite")
    for key in ("a", "b", "a name that is far too long to be held by an id"):
        assert nodes[0].put("books", key, b"old").status == 200
    assert nodes[0].put("other", "a", b"stays").status == 200
    for bad in ("/kv/books/", "/kv/books?prefix=a", "/kv/books?consistency=most", "/kv/%0a"):
        assert nodes[0].ask("DELETE", bad).status == 400, bad
    assert nodes[0].ask("DELETE", "/kv/books", headers={"If-Match": "*"}).status == 400
    assert nodes[1].get("books", "a").body == b"old"
    answer = nodes[1].ask("DELETE", "/kv/books?consistency=all")
    assert (answer.status, answer.json()["keyspace"]) == (200, "books")
    for node in nodes:
        assert node.get("books", "a").status == 404
        assert node.ask("GET", "/kv/books").body == b""
        assert node.get("other", "a").body == b"stays"
    assert nodes[0].put("books", "a", b"new").status == 200
    assert nodes[0].run("drop", "other").status == 0
    assert nodes[0].run("drop", "").status == 2
    assert nodes[0].get("other", "a").status == 404
    assert nodes[0].get("books", "a").body == b"new"
    wait_for("a shorter list", lambda: b"other" not in nodes[0].run("keyspaces").out)
    assert nodes[0].ask("POST", "/verify").json()["different"] == 0


def test_exports_keep_deadlines(cluster):
    """Also one that passes before the import: that document does not come back."""
    node = cluster.add("--storage", "memory")
    assert node.run("put", "books", "day", "1", "--ttl", "1d").status == 0
    assert node.run("put", "books", "stays", "2").status == 0
    lines = node.run("export", "books").out
    over = json.dumps({"key": "stays", "value": "3", "expires": "2026-01-01T00:00:00.000Z"}).encode()
    assert node.run("import", "copy", "-", "--ttl", "7d", stdin=b'{"key": "week", "value": "4"}').status == 0
    assert node.run("import", "copy", "-", stdin=lines + over).status == 0
    wait_for("the end of a document", lambda: node.get("copy", "stays").status == 404)
    left = {key: int(node.get("copy", key).headers["X-Datacake-TTL"]) for key in ("day", "week")}
    assert 80000 < left["day"] <= 86400 and 600000 < left["week"] <= 604800, left
    assert node.ask("POST", "/kv/copy", b'{"key": "other", "value": "5", "expires": 17}').json()["put"] == 1
    assert "X-Datacake-TTL" not in node.get("copy", "other").headers


def test_exports_have_what_is_in_a_set_that_was_cleared(cluster):
    node = cluster.add("--storage", "memory")
    for member in ("before", "after"):
        assert node.ask("DELETE", "/sets/site/admins").status == 200
        assert node.ask("PUT", f"/sets/site/admins/{member}").status == 200
    lines = node.run("export", "site").out
    for keyspace in ("copy", "site"):
        assert node.run("import", keyspace, "-", stdin=lines).status == 0
        assert node.run("ls", keyspace, "--set", "admins").out == b"after\n"


def test_sql_shows_plain_values_of_what_is_there(cluster):
    node = cluster.add("--storage", "sqlite")
    assert node.ask("PUT", "/kv/books/long?ttl=86400", b"1").status == 200
    assert node.ask("PUT", "/kv/books/short?ttl=1", b"2").status == 200
    assert node.ask("PUT", "/kv/books/stays?ttl=86400", b"3").status == 200
    assert node.ask("PATCH", "/kv/books/stays?ttl=none").status == 200
    assert node.put("papers", "old", b"4").status == 200
    assert node.ask("DELETE", "/kv/papers").status == 200
    assert node.put("papers", "new", b"5").status == 200
    node.kill()

    def listed(keyspace):
        rows = []
        for path in sorted((node.dir / "data").rglob("lane-*.sqlite")):
            with contextlib.closing(sqlite3.connect(path)) as file:
                rows += file.execute("SELECT CAST(key AS TEXT), value FROM live_documents WHERE keyspace = ?", [keyspace])
        return sorted(rows)
    assert listed("papers") == [("new", b"5")]
    wait_for("the end of a document", lambda: listed("books") == [("long", b"1"), ("stays", b"3")])


def test_no_write_ignores_a_condition_or_a_range(cluster):
    node = cluster.add("--storage", "memory")
    wait_for("acceptors", lambda: node.ask("PUT", "/acceptors", '{"ids":[1]}').status == 200)
    paths = ("/kv/a/k", "/counters/a/c", "/maps/a/m/f", "/sorted/a/z/f", "/registers/a/r")
    for path in paths:
        assert node.ask("PATCH", path + "?ttl=100", None, {"If-Match": "*"}).status in (404, 412), path
        assert node.ask("PUT", path, b"12").status == 200
        assert node.ask("PUT", path, b"3", {"Content-Range": "bytes 1-1/2"}).status == 400, path
    for condition in ({"If-Match": '"2020-11-22T10:20:30.123Z+0042"'}, {"If-None-Match": "*"}):
        for path in (*paths, "/kv/a", "/maps/a/m", "/sets/a/s", "/sorted/a/z", "/lists/a/l", "/verify"):
            for method, query, body in (("PUT", "", b"7"), ("POST", "", None), ("PATCH", "?ttl=100", None), ("DELETE", "", None)):
                assert node.ask(method, path + query, body, condition).status in (400, 405, 409, 412), (method, path)
    for path in paths:
        assert b"12" in node.ask("GET", path).body
        assert node.ask("PATCH", path + "?ttl=100", None, {"If-Match": "*"}).status == 200, path
    assert node.ask("POST", "/locks/l?lease=100", None, {"If-Match": "*"}).status == 400
    assert node.ask("POST", "/locks/l?lease=100", None, {"If-None-Match": "*"}).status == 200


def test_reads_evaluate_conditions(cluster):
    node = cluster.add("--storage", "memory")
    wait_for("acceptors", lambda: node.ask("PUT", "/acceptors", '{"ids":[1]}').status == 200)
    for path in ("/kv/a/k", "/maps/a/m/f", "/registers/a/r"):
        assert node.ask("GET", path, None, {"If-Match": '"1"'}).status == 404
        assert node.ask("PUT", path, b"1").status == 200
        tags = '"1", ' + node.ask("GET", path).headers["ETag"]
        assert node.ask("GET", path, None, {"If-Match": tags}).status == 200, path
        assert node.ask("GET", path, None, {"If-None-Match": tags}).status == 304, path
    for path in ("/kv/a/k", "/registers/a/r", "/kv/a", "/watch/a", "/status"):
        answer = node.ask("GET", path, None, {"If-Match": '"1"', "If-None-Match": "*"})
        assert (answer.status, answer.code) == (412, "conflict"), path
        assert node.ask("GET", path, None, {"If-None-Match": "*"}).status == 304, path
    assert node.ask("GET", "/kv/a/k", None, {"If-Match": f'"{node.get("a", "k").stamp}"'}).status == 200


def test_refusals_follow_the_standard(cluster):
    node = cluster.add("--storage", "memory")
    for method in ("POST", "PATCH"):
        assert node.ask(method, "/maps/a/m/f").headers["Allow"] == "GET, HEAD, PUT, DELETE, PATCH"
        assert node.ask(method, "/maps/a/m").headers["Allow"] == "GET, HEAD, DELETE, PATCH"
    with node.connect() as connection, connection.makefile("rb") as answers:
        connection.sendall(b"HEAD / HTTP/1.1\r\n\r\n")
        text = answers.read()
    assert text.startswith(b"HTTP/1.1 400 Bad Request\r\n") and text.endswith(b"\r\n\r\n"), text


def test_a_list_continues_only_after_a_position(cluster):
    node = cluster.add("--storage", "memory")
    for after, status in (("2", 400), ("first", 400), ("%", 400), ("", 200), ("%80" + "%01" * 8, 200)):
        assert node.ask("GET", "/lists/a/l?after=" + after).status == status, after


def test_bulk_writes_take_no_conditions(cluster):
    node = cluster.add("--storage", "memory")
    assert node.put("books", "x", b"1").status == 200
    for name, value in (("If-None-Match", "*"), ("If-Match", node.get("books", "x").headers["ETag"])):
        answer = node.ask("POST", "/kv/books", b'{"key":"x","value":"2"}\n', {name: value})
        assert (answer.status, answer.code) == (400, "invalid_argument")
    assert node.get("books", "x").body == b"1"


def test_writes_that_come_together_get_their_own_answers(cluster):
    node = cluster.add("--storage", "memory")

    def write(key):
        """Several requests at once; then one more, whose answer is not waited for."""
        heads = [f"PUT /kv/a/{key} HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n{condition}\r\n{value}" for value, condition in
                 enumerate(("If-Match: *\r\n", "If-None-Match: *\r\n", "If-Match: *\r\n", "If-None-Match: *\r\n"))]
        with node.connect() as connection, connection.makefile("rb") as answers:
            connection.sendall("".join(heads).encode())
            for status in (b"409", b"200", b"200", b"409"):
                assert answers.readline().split()[1] == status
                body = json.loads(answers.read(int(http.client.parse_headers(answers)["Content-Length"])))
                assert status != b"200" or (body["keyspace"], body["key"]) == ("a", key)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.sendall(b"PUT /kv/gone/x HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n1")
    keys = [f"k{number}" for number in range(64)]
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        list(pool.map(write, keys))
    lines = [json.loads(line) for line in node.ask("GET", "/kv/a?values=1").body.splitlines()]
    assert {line["key"]: line["value"] for line in lines} == dict.fromkeys(keys, "2")


def test_a_write_waits_for_a_node_that_the_last_one_did_not_need(cluster):
    one = cluster.add("--storage", "memory")
    assert one.put("a", "alone", b"1", "all").status == 200
    two = cluster.add("--storage", "memory")
    cluster.wait_whole()
    two.pause()
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        writes = [pool.submit(one.put, "a", str(number), b"2", "all") for number in range(4)]
        wait_for("the documents here", lambda: all(one.get("a", str(number)).status == 200 for number in range(4)))
        were_answered = any(write.done() for write in writes)
        two.process.send_signal(signal.SIGCONT)
        assert not were_answered
        assert [write.result().status for write in writes] == [200] * 4


if __name__ == "__main__":
    sys.exit(main(globals()))
