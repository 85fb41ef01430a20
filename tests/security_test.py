#!/usr/bin/env python3
"""Cluster keys and certificates of `datacake serve`: who is let in, who is refused and why, changing both without a restart.
And the certificate that its HTTP clients see, and their users.
Usage: security_test.py BIN_DIR [NAME...]"""
import base64
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time

from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Tls, free_port, main, refused, run, wait_for


def make_key(path, *more):
    """A file with a new key in the first line."""
    key = run("keygen").out.decode().strip()
    path.write_text("# keys of the test\n" + "\n".join([key, *more]) + "\n")
    path.chmod(0o600)
    return key


def openssl(directory, *words):
    subprocess.run(["openssl", *words], cwd=directory, check=True, capture_output=True)


def make_authority(directory):
    directory.mkdir()
    openssl(directory, "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2", "-subj",
            "/CN=authority", "-keyout", "ca.key", "-out", "ca.pem")
    return directory


def make_certificate(authority, name, days=2):
    openssl(authority, "req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}", "-keyout",
            f"{name}.key", "-out", f"{name}.csr")
    openssl(authority, "x509", "-req", "-days", str(days), "-in", f"{name}.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial",
            "-out", f"{name}.pem")
    return [f"--tls-cert={authority / (name + '.pem')}", f"--tls-key={authority / (name + '.key')}", f"--tls-ca={authority / 'ca.pem'}"]


def log_of(node):
    return (node.dir / "log").read_text(errors="replace")


def says(node, text):
    wait_for(f"node {node.id} to say: {text}", lambda: text in log_of(node))


def members(node):
    return {member["id"]: member["status"] for member in node.ask("GET", "/members").json()["members"]}


def all_alive(node, *ids):
    """Who has had no turn for a while on a busy machine may be suspected for a moment."""
    wait_for(f"all alive for node {node.id}", lambda: members(node) == dict.fromkeys(ids, "alive"))


class Stranger:
    """A node that is started beside a cluster and is none of it."""

    def __init__(self, cluster, node_id, seed, *flags, **environment):
        self.id, self.dir, self.listen = node_id, cluster.dir / f"stranger-{node_id}", free_port()
        self.dir.mkdir()
        log = open(self.dir / "log", "ab")
        self.process = subprocess.Popen(
            [DATACAKE, "serve", "--node-id", str(node_id), "--listen", f"127.0.0.1:{self.listen}", "--http", "127.0.0.1:0",
             "--data-dir", str(self.dir / "data"), "--seed", f"127.0.0.1:{seed.listen}",
             *cluster.id_flags(flags), *flags], stdout=log, stderr=log, env=ENVIRONMENT | environment)

    def end(self):
        self.process.kill()
        self.process.wait()


def test_keys_are_made_and_read(cluster):
    one, two = run("keygen"), run("keygen")
    assert one.status == 0 and len(one.out) == 65 and one.out != two.out
    file = cluster.dir / "keys"

    def serve(*flags):
        return run("serve", "--node-id", "1", "--data-dir", str(cluster.dir / "none"), "--listen", "127.0.0.1:0", "--http",
                   "127.0.0.1:0", *flags)
    refused(serve("--cluster-key", str(file)), 2, str(file), "No such file")
    for text, words in (("", "no key"), ("# nothing\n\n", "no key"), ("abc\n", "keys:1: "), ("\n" + "g" * 64, "keys:2: "),
                        ("a" * 63, "hexadecimal"), ("a" * 65, "hexadecimal"), ("a" * 64 + " b", "hexadecimal"),
                        (("a" * 64 + "\n") * 9, "more than 8"), ("x" * 20000, "not a cluster key file"), ("a" * 64 + "\0", "not a cluster key file")):
        file.write_text(text)
        refused(serve("--cluster-key", str(file)), 2, words)
    refused(serve("--cluster-key", str(cluster.dir)), 2, str(cluster.dir))
    refused(serve("--tls-cert", "/dev/null"), 2, "--tls-key", "together")
    refused(serve("--tls-cert", "/dev/null", "--tls-key", "/nonexistent", "--tls-ca", "/dev/null"), 2, "--tls-key", "/nonexistent")
    refused(serve("--tls-cert", "/dev/null", "--tls-key", "/dev/null", "--tls-ca", "/dev/null"), 5, "TLS", "--tls-cert")
    # Others may read the file: said, and no reason not to run. A key of the environment does as well.
    key = make_key(file)
    file.chmod(0o644)
    node = cluster.add("--cluster-key", str(file))
    says(node, "chmod 600")
    if os.geteuid() == 0:  # A file of somebody else is read by way of its group, as a secret of Kubernetes is.
        shared = cluster.dir / "shared.key"
        shared.write_bytes(file.read_bytes())
        os.chown(shared, 1, 0)
        shared.chmod(0o440)
        node.stop()
        node.flags = ("--cluster-key", str(shared))
        node.start()
        assert f"other users can access the secret file {shared}" not in (node.dir / "log").read_text()
    known = Stranger(cluster, 2, node, DATACAKE_CLUSTER_KEY=f"{key.upper()}, {'0' * 64}")
    other = Stranger(cluster, 3, node, DATACAKE_CLUSTER_KEY=f"{'0' * 64}, {key}")  # the first one counts
    try:
        wait_for("the second node", lambda: members(node).get(2) == "alive")
        says(node, "another cluster key")
        assert set(members(node)) == {1, 2}
    finally:
        known.end()
        other.end()


def test_a_key_keeps_strangers_out_and_both_sides_say_why(cluster):
    right, wrong = cluster.dir / "right", cluster.dir / "wrong"
    make_key(right)
    make_key(wrong)
    nodes = cluster.of(3, "--cluster-key", str(right))
    assert nodes[0].put("books", "x", b"1", "all").status == 200
    before = [node.status()["store"]["fingerprint"] for node in nodes]
    strangers = [(Stranger(cluster, 11, nodes[0], "--cluster-key", str(wrong)), "another cluster key", "another cluster key"),
                 (Stranger(cluster, 12, nodes[1]), "its gossip is not encrypted", "uses TLS, but this side does not"),
                 (Stranger(cluster, 13, nodes[2], "--cluster-key", str(right), "--cluster-id", "other"),
                  "another cluster that uses the same cluster key", "belongs to another cluster")]
    try:
        for (stranger, ours, theirs), node in zip(strangers, nodes):
            says(node, ours)
            says(node, f"ignoring gossip from 127.0.0.1:{stranger.listen}:")
            says(stranger, theirs)
            assert f"127.0.0.1:{node.listen}" in log_of(stranger)
        for node in nodes:
            all_alive(node, 1, 2, 3)
            assert node.status()["cluster"]["gossip_bad_frames"] > 0
        assert [node.status()["store"]["fingerprint"] for node in nodes] == before
        # The port does not answer a plain call either.
        done = subprocess.run(["curl", "-sS", "-m", "5", "--http2-prior-knowledge", "--data-binary", "x",
                               f"http://127.0.0.1:{nodes[0].listen}/datacake.gossip/ping"], capture_output=True)
        assert done.returncode != 0
    finally:
        for stranger, _, _ in strangers:
            stranger.end()


def test_keys_are_rotated_without_an_outage(cluster):
    files = [cluster.dir / f"keys-{i}" for i in (1, 2, 3)]
    old = make_key(files[0])
    new = run("keygen").out.decode().strip()
    for file in files[1:]:
        file.write_text(old + "\n")
        file.chmod(0o600)
    for file in files:
        cluster.add("--cluster-key", str(file))
    nodes = cluster.nodes
    cluster.wait_whole()
    failures, written, is_over = [], [0], threading.Event()

    def write():
        while not is_over.is_set():
            answer = nodes[written[0] % 3].put("books", f"key-{written[0]}", b"x", "all")
            if answer.status != 200:
                failures.append(answer.body)
            written[0] += 1
            time.sleep(0.01)
    writer = threading.Thread(target=write)
    writer.start()
    try:
        for text in (f"{old}\n{new}\n", f"{new}\n{old}\n", f"{new}\n"):
            for node, file in zip(nodes, files):
                had = log_of(node).count("reloaded ")
                file.write_text(text)
                node.process.send_signal(signal.SIGHUP)
                wait_for("the keys read again", lambda: log_of(node).count("reloaded ") > had)
                count = written[0] + 20
                wait_for("writes", lambda: written[0] >= count)
                all_alive(node, 1, 2, 3)
    finally:
        is_over.set()
        writer.join()
    assert not failures, failures
    for node in nodes:
        all_alive(node, 1, 2, 3)
        status = node.status()
        assert status["cluster"]["gossip_bad_frames"] == 0, status
        assert not any(event["kind"] in ("left", "died") for event in status["events"]), status["events"]
    # A bad file is said, and changes nothing.
    files[0].write_text("nonsense\n")
    nodes[0].process.send_signal(signal.SIGHUP)
    says(nodes[0], "cannot reload the cluster keys and certificates, keeping the old ones")
    files[0].write_text(new + "\n")
    # Who still has the old key is out, who has the new one is in, also after a restart.
    files[1].write_text(new + "\n")
    nodes[1].kill()
    nodes[1].start()
    cluster.wait_whole()
    old_file = cluster.dir / "old"
    old_file.write_text(old + "\n")
    stranger = Stranger(cluster, 9, nodes[0], "--cluster-key", str(old_file))
    try:
        says(nodes[0], "another cluster key")
        says(stranger, "another cluster key")
    finally:
        stranger.end()
    cluster.wait_equal()


def test_certificates_both_ways_and_read_again(cluster):
    authority = make_authority(cluster.dir / "authority")
    other = make_authority(cluster.dir / "other")
    for i in (1, 2, 3):
        cluster.add(*make_certificate(authority, f"node-{i}"))
    nodes = cluster.nodes
    cluster.wait_whole()
    for i, node in enumerate(nodes):
        assert node.put("books", str(i), b"x" * 100000, "all").status == 200
    assert all(node.get("books", "1").status == 200 for node in nodes)
    # Plain, and of another authority: no call goes through, and both sides say why. Without a cluster key gossip is open to all.
    plain = Stranger(cluster, 11, nodes[0], "--cluster-id", "other")
    foreign = Stranger(cluster, 12, nodes[1], "--cluster-id", "other", *make_certificate(other, "foreign"))
    try:
        says(plain, "the peer uses TLS, but this side does not")
        says(nodes[0], "the peer does not use TLS, but this side requires it")
        says(foreign, "certificate")
        says(nodes[1], "TLS: ")
    finally:
        plain.end()
        foreign.end()
    # All certificates are exchanged for those of a new authority, by files that trust both at first.
    both = (authority / "ca.pem").read_text() + (other / "ca.pem").read_text()
    for step in ("trust both", "new certificates", "trust the new"):
        if step == "trust both":
            (authority / "ca.pem").write_text(both)
        for i, node in enumerate(nodes, 1):
            if step == "new certificates":
                make_certificate(other, f"node-{i}")
                for kind in ("key", "pem"):
                    (authority / f"node-{i}.{kind}").write_text((other / f"node-{i}.{kind}").read_text())
            if step == "trust the new":
                (authority / "ca.pem").write_text((other / "ca.pem").read_text())
            had = log_of(node).count("reloaded ")
            node.process.send_signal(signal.SIGHUP)
            wait_for("the certificate read again", lambda: log_of(node).count("reloaded ") > had)
            assert node.put("books", step, b"1", "all").status == 200
            all_alive(node, 1, 2, 3)
    (authority / "node-1.key").write_text("nonsense")
    nodes[0].process.send_signal(signal.SIGHUP)
    says(nodes[0], "cannot reload the node certificate, keeping the old one")
    assert nodes[0].put("books", "more", b"1", "all").status == 200
    nodes[1].kill()
    nodes[1].start()  # by a certificate of the new authority alone
    cluster.wait_whole()
    wait_for("a write on all", lambda: nodes[2].put("books", "last", b"1", "all").status == 200)
    cluster.wait_equal()


def test_a_certificate_that_has_expired_is_named_on_both_sides(cluster):
    authority = make_authority(cluster.dir / "authority")
    expired = make_certificate(authority, "node-2", days=0)
    node = cluster.add(*make_certificate(authority, "node-1"))
    time.sleep(1)  # it is good up to the second that it was made in
    late = Stranger(cluster, 2, node, *expired)
    try:
        says(node, "the peer's certificate was rejected: certificate has expired")
        says(late, "the peer rejected this side's certificate: it has expired")
        make_certificate(authority, "node-2")
        late.process.send_signal(signal.SIGHUP)
        wait_for("a write on both", lambda: node.put("books", "x", b"1", "all").status == 200)
    finally:
        late.end()


def test_a_plain_node_in_a_cluster_with_certificates(cluster):
    """It is a member by gossip, which is plain on both sides, but nobody can call it: the log of each names the reason."""
    authority = make_authority(cluster.dir / "authority")
    node = cluster.add(*make_certificate(authority, "node-1"))
    plain = Stranger(cluster, 2, node)
    try:
        says(node, "the peer does not use TLS, but this side requires it")
        says(plain, "the peer uses TLS, but this side does not")
    finally:
        plain.end()


def test_key_and_certificates_together(cluster):
    authority = make_authority(cluster.dir / "authority")
    make_key(cluster.dir / "key")
    for i in (1, 2, 3):
        cluster.add("--cluster-key", str(cluster.dir / "key"), *make_certificate(authority, f"node-{i}"))
    cluster.wait_whole()
    assert cluster.nodes[0].put("books", "x", b"1", "all").status == 200
    no_key = Stranger(cluster, 9, cluster.nodes[0], *make_certificate(authority, "node-9"))
    try:
        says(cluster.nodes[0], "its gossip is not encrypted")
        says(no_key, "responds over TCP but not to gossip")
    finally:
        no_key.end()
    assert set(members(cluster.nodes[0])) == {1, 2, 3}


# ---- HTTPS ----------------------------------------------------------------------------------------------------------

def test_every_command_works_by_https(cluster):
    cluster.tls = Tls(cluster.dir)
    nodes = cluster.of(2, "--storage", "memory")
    assert f"http https://127.0.0.1:{nodes[0].http}\n" in log_of(nodes[0])

    def does(*words, node=nodes[0], **more):
        result = node.run(*words, **more)
        assert result.status == 0 and not result.err, (words, result.err)
        return result.out
    large = b"x" * (5 << 20)  # many records, both ways
    does("put", "books", "large", "-", "--consistency", "all", stdin=large)
    assert does("get", "books", "large", node=nodes[1]) == large
    lines = b"".join(b"%06d\tvalue\n" % i for i in range(20000))
    does("import", "many", "-", "--format", "tsv", stdin=lines)
    assert does("ls", "many").count(b"\n") == does("export", "many").count(b"\n") == 20000
    does("del", "many", "000000")
    for words in (("keyspaces",), ("members",), ("status",), ("bench", "--writers", "8", "--duration-s", "1")):
        assert does(*words)
    assert does("verify").count(b"  equal\n") == 2  # which asks the other node by the address that this one has of it
    watch = subprocess.Popen([DATACAKE, "watch", "books", "--after", "", "--http", f"https://127.0.0.1:{nodes[0].http}"],
                             stdout=subprocess.PIPE, env=ENVIRONMENT | {"DATACAKE_HTTP_CA": str(cluster.tls.cert)})
    try:
        assert b"large" in watch.stdout.readline()
        does("put", "books", "more", "1", node=nodes[1])
        assert b"more" in watch.stdout.readline()
    finally:
        watch.kill()
        watch.communicate()


def test_clients_know_a_node_by_its_certificate(cluster):
    cluster.tls = Tls(cluster.dir)
    node = cluster.add("--storage", "memory")
    url, ca = f"https://127.0.0.1:{node.http}", str(cluster.tls.cert)
    refused(run("status", "--http", url), 3, url, "certificate was rejected", "--http-ca")
    refused(run("status", "--http", f"https://localhost:{node.http}", "--http-ca", ca), 3, "certificate was rejected", "ostname")
    refused(run("status", "--http", url, "--http-ca", "/nonexistent"), 2, "/nonexistent")
    refused(run("status", "--http", url, "--http-ca", "/dev/null"), 2, "/dev/null")
    refused(run("status", "--http", f"http://127.0.0.1:{node.http}"), 3, "https://")
    refused(run("put", "a", "b", "-", "--http", f"http://127.0.0.1:{node.http}", stdin=b"x" * 1000000), 3, "https://")
    cluster.tls.renew("IP:127.0.0.1,DNS:localhost")
    node.process.send_signal(signal.SIGHUP)  # as for the certificates between nodes
    says(node, "reloaded the HTTPS certificate")
    assert run("status", "--http", f"https://localhost:{node.http}", "--http-ca", ca).status == 0


def test_who_does_not_shake_hands_is_cut(cluster):
    cluster.tls = Tls(cluster.dir)
    node = cluster.add("--storage", "memory", "--idle-s", "1", "--max-connections", "16")
    silent = [socket.create_connection(("127.0.0.1", node.http), timeout=PATIENCE_S) for _ in range(8)]
    for i, connection in enumerate(silent):
        connection.sendall(b"\x16\x03\x01\x02\x00\x01"[:i])
    for connection in silent:
        try:
            while connection.recv(100):
                pass
        except ConnectionResetError:
            pass
    silent.append(socket.create_connection(("127.0.0.1", node.http)))  # holds no end up
    node.stop()


def test_https_to_a_plain_node_says_so(cluster):
    node = cluster.add("--storage", "memory")
    refused(run("status", "--http", f"https://127.0.0.1:{node.http}"), 3, "does not use TLS", "http://")


def test_certificates_for_https_are_checked_before_anything_starts(cluster):
    one, two = cluster.dir / "one", cluster.dir / "two"
    one.mkdir()
    two.mkdir()
    tls, other = Tls(one), Tls(two)

    def serve(cert, key):
        given = [f"--http-cert={cert}"] * (cert is not None) + [f"--http-key={key}"] * (key is not None)
        return run("serve", "--node-id", "1", "--data-dir", str(cluster.dir / "none"), *given)
    nonsense = cluster.dir / "nonsense"
    nonsense.write_text("nonsense\n")
    for cert, key, words in ((tls.cert, None, "--http-key together"), (None, tls.key, "--http-key together"),
                             ("/nonexistent", tls.key, "--http-cert /nonexistent: No such file"),
                             (tls.cert, "/nonexistent", "--http-key /nonexistent: No such file"),
                             (tls.cert, other.key, "the key does not match the certificate"),
                             (tls.key, tls.cert, "PEM"), (nonsense, tls.key, "PEM"), (tls.cert, nonsense, "PEM"),
                             (tls.cert, "/dev/null", "PEM"), (one, tls.key, str(one))):
        refused(serve(cert, key), 2, words)
    assert not (cluster.dir / "none").exists()
    tls.key.chmod(0o644)
    cluster.tls = tls
    says(cluster.add("--storage", "memory"), f"other users can access the secret file {tls.key}")


def make_user(path, name, *words):
    """Returns the headers by which it logs in. Its password is in a file of its name."""
    made = run("user", str(path), name, *words)
    assert made.status == 0, made.err
    (path.parent / name).write_bytes(made.out)
    return {"Authorization": "Basic " + base64.b64encode(name.encode() + b":" + made.out.strip()).decode()}


def test_users_keep_to_their_rights_on_every_route(cluster):
    users, token = cluster.dir / "users", cluster.dir / "token"
    token.write_text("s3cret\n")
    admin, reader, writer = (make_user(users, right, right) for right in ("admin", "read", "write"))
    shop = make_user(users, "shop", "read", "write", "keyspace=web", "prefix=a/", "prefix=b%20")
    node = cluster.add("--storage", "memory", "--users", str(users), "--http-token", str(token))
    wrong = [{}, {"Authorization": "Basic"}, {"Authorization": "Basic ="}, {"Authorization": "Basic " + "QUFB" * 999},
             *({"Authorization": "Basic " + base64.b64encode(text).decode()} for text in (b"admin", b"admin:", b"admin:s3cret"))]
    for headers in wrong:
        assert node.ask("GET", "/kv", headers=headers).status == 401
    assert node.ask("PUT", "/kv/other/k", b"1", {"Authorization": "Bearer s3cret"}).status == 200
    assert node.ask("PUT", "/acceptors", b'{"ids":[1]}', admin).status == 200

    def may(headers, method, path):
        connection = node.client()
        connection.request(method, path, b"1" if method == "PUT" else None, headers)
        status = connection.getresponse().status
        connection.close()
        assert status != 401 and status < 500, (method, path, status)
        return status != 403
    for pattern, item in node.ask("GET", "/openapi.json").json()["paths"].items():
        for method in (name.upper() for name in item if name != "parameters" and "security" not in item[name]):
            if pattern in ("/backup", "/session", "/redis/{database}"):  # access_test.py covers these routes.
                continue

            def at(keyspace, key, pattern=pattern):
                return re.sub("{[^}]*}", key, pattern.replace("{keyspace}", keyspace).replace("{id}", "9"), count=1).replace("{", "a%2F")
            own, has_key = at("web", "a%2F1"), pattern.count("{") > 1
            is_admin = pattern in ("/verify", "/members/{id}", "/acceptors", "/acceptors/rescue") or pattern.startswith(("/groups/", "/cluster/"))
            is_sifted = pattern in ("/kv", "/watch/{keyspace}") or (method, pattern) == ("POST", "/kv/{keyspace}")
            is_add = method == "POST" and pattern.startswith(("/counters", "/registers"))
            is_transaction = (method, pattern) == ("POST", "/consistent/{keyspace}")  # Each of its keys is checked.
            is_sifted |= is_transaction
            told = [may(who, method, own) for who in (admin, reader, writer, shop)]
            assert told == [True, method == "GET" or is_transaction, method != "GET" and not is_admin and not is_add, has_key or is_sifted], (method, own)
            assert may(shop, method, at("web", "a")) == is_sifted, (method, pattern)
            assert may(shop, method, at("other", "a%2F1")) == (pattern == "/kv"), (method, pattern)

    lines = [line for key in ("a/1", "b 1", "c") for line in (
        {"key": key, "value": "v"}, {"map": key + "m", "field": "a/", "value": "v"}, {"counter": key + "n", "value": 1})]
    body = "".join(json.dumps(line) + "\n" for line in lines)
    written = node.ask("POST", "/kv/web", body, shop).json()
    assert [(error["line"], error["code"]) for error in written["errors"]] == [(n, "not_permitted") for n in (7, 8, 9)], written
    assert node.ask("GET", "/kv/web/c", headers=admin).status == 404
    assert node.ask("POST", "/kv/web", body, admin).json()["failed"] == 0
    assert [keyspace["name"] for keyspace in node.ask("GET", "/kv", headers=shop).json()["keyspaces"]] == ["web"]
    login = ("--http-user", "shop", "--http-password", str(cluster.dir / "shop"))
    exported = [json.loads(line) for line in node.run("export", "web", "--prefix", "b ", *login).out.splitlines()]
    assert [line.get("key") or line.get("map") or line["counter"] for line in exported] == ["b 1", "b 1m", "b 1n"]
    assert node.ask("GET", "/kv/web?prefix=b+&after=a", headers=shop).body.count(b"\n") == 1
    refused(node.run("ls", "web", *login), 5, "a%2F or b%20")
    refused(node.run("ls", "web"), 5, "--http-user")
    refused(node.run("ls", "web", "--http-user", "shop"), 2, "--http-password")


def test_users_change_while_clients_watch(cluster):
    users = cluster.dir / "users"
    admin, shop = make_user(users, "admin", "admin"), make_user(users, "shop", "read", "prefix=b")
    node = cluster.add("--storage", "memory", "--users", str(users))
    assert node.ask("GET", "/kv").headers["WWW-Authenticate"].startswith("Basic")

    def put(*paths):
        assert all(node.ask("PUT", path, b"1", admin).status == 200 for path in paths)

    def hear(stream):
        event = json.loads(next(line for line in stream if line.startswith(b"data: "))[6:])
        return event.get("key") or event["map"]

    def change(*words):
        count = log_of(node).count("reloaded ")
        assert run("user", str(users), "shop", *words).status == 0
        node.process.send_signal(signal.SIGHUP)
        wait_for("the new users", lambda: log_of(node).count("reloaded ") > count)
    put("/kv/web/a0")
    streams = []
    for query in ("", "?after="):
        connection = node.client()
        connection.request("GET", "/watch/web" + query, headers=shop)
        streams.append(connection.getresponse())
    put("/kv/web/a1", "/maps/web/a2/b", "/maps/web/b1/a")
    assert [hear(stream) for stream in streams] == ["b1", "b1"]
    change("read", "prefix=c")
    put("/kv/web/b2", "/kv/web/c1")
    assert [hear(stream) for stream in streams] == ["c1", "c1"]
    good = users.read_text()
    users.write_text(good + "eve hunter2 admin\n")
    node.process.send_signal(signal.SIGHUP)
    says(node, "line 4: word 2")
    assert "hunter2" not in log_of(node) and node.ask("GET", "/kv/web/c1", headers=shop).status == 200
    users.write_text(good)
    change("--new-password")
    put("/kv/web/c2")
    assert all(b"data: " not in stream.read() for stream in streams)
    assert node.ask("GET", "/kv/web/c1", headers=shop).status == 401


def test_the_command_changes_one_line_of_a_file_of_users(cluster):
    users = cluster.dir / "users"

    def user(*words, stdin=b""):
        return run("user", str(users), *words, stdin=stdin)
    make_user(users, "anna", "admin")
    assert users.stat().st_mode & 0o777 == 0o600
    assert user("shop", "read", "--password", "-", stdin=b"sixteen or more bytes\r\n").out == b""
    before = users.read_text().replace(" read\n", "\tread # the till\n")
    users.write_bytes(before.replace("\n", "\r\n").encode("utf-16"))
    users.chmod(0o640)
    assert user("shop", "write", "prefix=a").out == b""
    after = before.replace("\tread #", " write prefix=a #")
    for words, status, text in ((("shop", "raed"), 2, "line 3: word 3"), (("shop",), 2, "--new-password"),
                                (("eve", "--remove"), 1, "no user eve"), (("eve", "read\nx"), 2, "one word"),
                                (("e:ve", "read"), 2, "a user name"), (("eve", "read", "--password", "-"), 2, "16 characters")):
        refused(user(*words, stdin=b"hunter2"), status, text)
    assert users.read_text() == after and users.stat().st_mode & 0o777 == 0o640
    assert user("anna", "--remove").status == 0
    refused(user("shop", "--remove"), 2, "the last user")
    users.write_bytes(users.read_text().replace("\n", "\r\n").encode("utf-16"))
    node = cluster.add("--storage", "memory", "--users", str(users), "--max-memory-mib", "1")
    shop = {"Authorization": "Basic " + base64.b64encode(b"shop:sixteen or more bytes").decode()}
    assert [node.ask("PUT", f"/kv/web/a{n}", b"x" * 600_000, shop).status for n in (1, 2)] == [200, 507]
    refused(run("serve", "--node-id", "1", "--data-dir", str(cluster.dir / "none"), "--max-memory-mib", "1"), 2, "--storage memory")
    refused(run("serve", "--node-id", "1", "--storage", "memory", "--users", "/dev/null"), 2, "contains no users")


sys.exit(main(globals()))
