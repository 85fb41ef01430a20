#!/usr/bin/env python3
"""Commands and servers that are interrupted, that nobody reads, or that are given what another one printed.
Usage: commands_test.py BIN_DIR [NAME...]"""
import json
import os
import pathlib
import pty
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import tty

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Tls, main, refused, run, wait_for


def fill(file):
    """What is written there from now on has to wait."""
    os.set_blocking(file, False)
    for size in (4096, 1):
        try:
            while True:
                os.write(file, b"x" * size)
        except BlockingIOError:
            pass
    os.set_blocking(file, True)


def test_nobody_has_to_read_what_a_server_prints(cluster):
    for ends in (pty.openpty(), os.pipe()):
        fill(ends[1])
        node = cluster.add("--storage", "memory")
        node.stop()
        node.start(limit=lambda file=ends[1]: (os.dup2(file, 1), os.dup2(file, 2)))
        assert node.put("books", "dune", b"1").status == 200
        node.stop()
        for end in ends:
            os.close(end)


def test_a_shell_counts(cluster):
    node = cluster.add("--storage", "memory")

    def count(*flags):
        return node.run("count", "site", "visits", *flags)
    refused(count(), 1, "there is no such counter")
    assert [int(count(*flags).out) for flags in (["--add", "5"], ["--add", "-2"], [], ["--set", "-9"], [])] == [
        5, 3, 3, -9, -9]
    assert int(node.run("count", "site", "a\\tb", "--escaped", "--add", "7").out) == 7
    assert node.ask("GET", "/counters/site/a%09b").json()["value"] == 7
    refused(count("--set", "many"), 2, "a 64-bit integer")
    refused(count("--set", "1", "--add", "1"), 2, "cannot be used together")
    assert count("--delete").out == b""
    refused(count(), 1, "there is no such counter")


def test_whole_maps_and_counters_end(cluster):
    node = cluster.add("--storage", "memory")
    assert node.run("put", "site", "name", "Ada", "--map", "user").status == 0
    assert node.run("put", "site", "x", "--set", "user").status == 0
    assert node.run("count", "site", "visits", "--add", "5").out == b"5\n"
    assert node.run("count", "site", "visits", "--ttl", "1h").status == 0
    assert "expires" in node.ask("GET", "/counters/site/visits").json()
    assert node.run("expire", "site", "1h", "--map", "user").status == 0
    assert node.run("expire", "site", "never", "--map", "user").status == 0
    assert node.run("expire", "site", "1", "--map", "user").status == 0
    assert node.run("count", "site", "visits", "--ttl", "1").status == 0
    wait_for("the end of the map", lambda: node.run("ls", "site", "--map", "user").out == b"")
    wait_for("the end of the counter", lambda: node.ask("GET", "/counters/site/visits").status == 404)
    assert node.run("ls", "site", "--set", "user").out == b"x\n"
    for bad in (["expire", "site", "1h", "--map", "nobody"], ["expire", "site", "1h"],
                ["count", "site", "visits", "--ttl", "0"]):
        assert node.run(*bad).status != 0, bad
    assert node.ask("PATCH", "/sets/site/user").status == 405


def test_a_shell_keeps_maps_and_sets(cluster):
    node = cluster.add("--storage", "memory")
    user, admins = ("--map", "user/7"), ("--set", "admins")
    for field, value in (("name", "Ada"), ("city", "London"), ("a/b", "")):
        assert node.run("put", "site", field, value, *user).out
    assert node.run("put", "site", "ada", *admins, "--ttl", "1h").out
    assert node.run("get", "site", "city", *user).out == b"London"
    assert node.run("ls", "site", *user).out == b"a/b\ncity\nname\n"
    assert node.run("ls", "site", *user, "--prefix", "c").out == b"city\n"
    assert node.run("expire", "site", "ada", "never", *admins).out
    assert node.run("get", "site", "ada", *admins).out == b""
    assert node.run("del", "site", "city", *user).out
    refused(node.run("get", "site", "city", *user), 1, "there is no such field")
    refused(node.run("get", "site", "bob", *admins), 1, "there is no such member")
    refused(node.run("put", "site", "bob", "a value", *admins), 2, "no value")
    refused(node.run("put", "site", "bob", "x", *admins, *user), 2, "cannot be used together")
    refused(node.run("ls", "site", "--map", ""), 2, "at least one byte")
    for player, score in (("ada", "12.5"), ("bob", "100"), ("cy", "3")):
        assert node.run("put", "site", player, score, "--sorted", "players").out
    assert node.run("get", "site", "ada", "--sorted", "players").out == b"12.5"
    assert node.run("ls", "site", "--sorted", "players").out == b"cy\nada\nbob\n"
    refused(node.run("put", "site", "di", "many", "--sorted", "players"), 2, "")
    assert node.run("drop", "site", *user).out
    assert node.run("ls", "site", *user).out == b"" and node.run("ls", "site", *admins).out == b"ada\n"


def test_what_ls_prints_is_where_it_goes_on(cluster):
    node = cluster.add("--storage", "memory")
    for keyspace, keys in (("tabs", ["a\tb", "a\tc", "a\td", "b"]), ("paths", ["C:\\a", "C:\\new", "C:\\x41"]),
                           ("spaces", [" a", " b ", "c"])):
        for key in keys:
            assert node.put(keyspace, key, b"1").status == 200
        for flags, read in (([], str), (["--json"], lambda line: json.loads(line)["key"])):
            seen = []
            while len(seen) <= len(keys):
                after = ["--after", seen[-1]] if seen else []
                lines = node.run("ls", keyspace, "--limit", "1", *flags, *after).out.decode().splitlines()
                if not lines:
                    break
                seen += map(read, lines)
            assert len(seen) == len(keys), (keyspace, seen)
        refused(node.run("get", keyspace, "none"), 1, "no such document")


class CutStream:
    """A node whose answer is cut in the middle of an event."""

    def __init__(self, body):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        self.thread = threading.Thread(target=self.answer, args=(body,))
        self.thread.start()

    def answer(self, body):
        with self.listener, self.listener.accept()[0] as client:
            client.recv(65536)
            client.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n" % (len(body), body))


def test_a_cut_event_is_not_told_twice(_):
    stream = CutStream(b'id: AAAA\nevent: put\ndata: {"key":"one"}\n\nid: BBBB\nevent: put\ndata: {"key":"two"}\n')
    result = run("watch", "books", "--http", stream.url)
    stream.thread.join()
    assert result.out == b'put    {"key":"one"}\n', result.out
    refused(result, 3, "--after 'AAAA'")


def test_what_is_to_be_typed_again_is_whole(_):
    stream = CutStream(b": nothing yet\n\n")
    position = "A" * 5000
    result = run("watch", "books", "--after", position, "--http", stream.url)
    stream.thread.join()
    refused(result, 3, f"--after '{position}'")


def test_a_reload_changes_all_or_nothing(cluster):
    Tls(cluster.dir)
    key, cert = cluster.dir / "key", cluster.dir / "http.pem"
    key.write_bytes(run("keygen").out)
    key.chmod(0o600)
    node = cluster.add("--storage", "memory", "--cluster-key", str(key), "--tls-cert", str(cert),
                       "--tls-key", str(cluster.dir / "http.key"), "--tls-ca", str(cert))
    whole = cert.read_bytes()
    cert.write_bytes(whole.replace(b"\n", b"\r\n").decode().encode("utf-16"))  # as some shells save it
    node.process.send_signal(signal.SIGHUP)
    wait_for("both", lambda: (node.dir / "log").read_text().count("reloaded ") == 2)
    key.write_bytes(run("keygen").out)
    cert.write_bytes(whole[:100])
    node.process.send_signal(signal.SIGHUP)
    wait_for("a word about it", lambda: "keeping the old one and the old cluster keys" in (node.dir / "log").read_text())
    assert (node.dir / "log").read_text().count("reloaded ") == 2
    cert.write_bytes(b"\xef\xbb\xbf" + whole)
    node.process.send_signal(signal.SIGHUP)
    wait_for("both", lambda: (node.dir / "log").read_text().count("reloaded ") == 4)


def test_a_directory_stays_that_of_its_node(cluster):
    node = cluster.add("--cluster-id", " a name that begins with a space")
    assert node.put("books", "dune", b"1").status == 200
    node.stop()
    (node.dir / "data/node").unlink()
    other = run("serve", "--node-id", "7", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir", str(node.dir / "data"))
    assert other.status == 5 and "belongs to node 1" in other.err, other.err
    for _ in range(2):
        node.start()
        assert node.get("books", "dune").body == b"1"
        node.stop()


def test_an_interrupted_copy_says_what_it_left(cluster):
    node = cluster.add()
    lines = b"".join(b'{"key":"%06d","value":"%s"}\n' % (i, b"v" * 1000) for i in range(30000))
    assert node.run("import", "books", "-", "--consistency", "none", stdin=lines).status == 0
    node.stop()
    data, copy = str(node.dir / "data"), cluster.dir / "copy"
    assert run("backup", "--data-dir", data, str(copy)).status == 0
    for number in (signal.SIGINT, signal.SIGTERM):
        place = cluster.dir / number.name
        place.mkdir()
        process = subprocess.Popen([DATACAKE, "restore", "--data-dir", str(place), str(copy)], stderr=subprocess.PIPE, env=ENVIRONMENT)
        wait_for("its beginning", lambda place=place, process=process: any(place.iterdir()) or process.poll() is not None)
        process.send_signal(number)
        said = process.communicate(timeout=PATIENCE_S)[1]
        if process.returncode != 0:  # it was not faster
            assert process.returncode == -number and b"nothing is left in" in said, (process.returncode, said)
            assert not any(place.iterdir())
            assert run("restore", "--data-dir", str(place), str(copy)).status == 0
        shutil.rmtree(data)
        place.rename(data)
        node.start()
        assert node.status()["store"]["live"] == 30000
        node.stop()


def test_lines_before_an_error_of_the_disk_are_kept(cluster):
    """Here it is a terminal that is closed."""
    node = cluster.add("--storage", "memory")
    master, slave = pty.openpty()
    tty.setraw(slave)
    process = subprocess.Popen([DATACAKE, "import", "--http", f"http://127.0.0.1:{node.http}", "--format", "tsv", "books", "-"],
                               stdin=master, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=ENVIRONMENT)
    lines = b"".join(b"%05d\tv\n" % i for i in range(50000))
    while lines:
        lines = lines[os.write(slave, lines[:4000]):]
    os.close(slave)
    out, err = process.communicate(timeout=PATIENCE_S)
    os.close(master)
    assert process.returncode == 5, (out, err)
    done = int(re.search(rb"resume with --skip (\d+)", err)[1])
    assert done > 0 and node.status()["store"]["live"] == done, (done, out, err)


sys.exit(main(globals()))
