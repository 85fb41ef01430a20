#!/usr/bin/env python3
"""Registers, locks and acceptors of `datacake serve`, over HTTP; and what becomes of them in copies and backups.
Usage: registers_test.py BIN_DIR [NAME...]"""
# ctest: no-tsan: only registers_threads_test.py is about threads
import base64
import concurrent.futures
import os
import pathlib
import resource
import shutil
import signal
import subprocess
import sys
import time
import uuid
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import PATIENCE_S, Answer, Cluster, Node, main, refused, run, wait_for
from storage_test import SmallDisk

MEMORY = ("--storage", "memory")
NEW = {"If-None-Match": "*"}


def good(answer: Answer) -> Any:
    assert answer.status == 200, (answer.status, answer.body)
    return answer.json()


def bad(answer: Answer, status: int, code: str, text: str = "") -> Any:
    assert answer.status == status, (answer.status, answer.body)
    error = answer.json()["error"]
    assert error["code"] == code and text in error["message"], error
    return error


def acceptors(node: Node) -> Any:
    return good(node.ask("GET", "/acceptors"))


def metric(node: Node, name: str) -> float:
    return float(node.ask("GET", "/metrics").body.decode().split(f"\n{name} ")[1].split()[0])


def ids_of(node: Node, kind: str) -> list[int]:
    return sorted(one["id"] for one in acceptors(node)["acceptors"] if one[kind])


def formed(cluster: Cluster, count: int, *flags: str) -> list[Node]:
    nodes = cluster.of(count, *flags)
    ids = [node.id for node in nodes]
    wait_for("acceptors", lambda: nodes[0].ask("PUT", "/acceptors", f'{{"ids":{ids}}}').status == 200)
    wait_for("all know them", lambda: all(ids_of(node, "alive") == ids for node in nodes))
    return nodes


def if_match(version: str) -> dict[str, str]:
    return {"If-Match": f'"{version}"'}


def change_id(ahead_s: int = 0) -> dict[str, str]:
    unix_ms = int((time.time() + ahead_s) * 1000)
    return {"Idempotency-Key": str(uuid.UUID(bytes=unix_ms.to_bytes(6, "big") + b"\x70\0\x80" + os.urandom(7)))}


def count_of(node: Node, figure: str) -> int:
    return node.status()["registers"][figure]


# ---- requests ---------------------------------------------------------------------------------------------------------

def test_a_register_changes_only_as_its_conditions_say(cluster: Cluster) -> None:
    node, path = formed(cluster, 1, *MEMORY)[0], "/registers/names/a%00/b"
    bad(node.ask("GET", path), 404, "not_found")
    bad(node.ask("DELETE", path), 404, "not_found")
    assert bad(node.ask("PUT", path, b"x", if_match("7")), 412, "conflict", "If-None-Match")["version"] == "0"
    bad(node.ask("PUT", path, b"x", {"If-Match": "*"}), 412, "conflict")
    first = good(node.ask("PUT", path + "?ttl=100", b"\xffone", NEW))
    assert (first["keyspace"], first["key"]) == ("names", "a\0/b")
    assert bad(node.ask("PUT", path, b"two", NEW), 412, "conflict")["version"] == first["version"]
    read = node.ask("GET", path)
    assert (read.body, read.headers["ETag"]) == (b"\xffone", f'"{first["version"]}"')
    assert 0 < int(read.headers["X-Datacake-TTL"]) <= 100
    assert node.ask("GET", path, None, {"If-None-Match": read.headers["ETag"]}).status == 304
    assert node.ask("GET", "/kv/names/a%00/b").status == 404
    assert good(node.ask("PATCH", path + "?ttl=none"))["version"] == first["version"]
    assert "X-Datacake-TTL" not in node.ask("GET", path).headers
    second = good(node.ask("PUT", path, bytes(1 << 20), if_match(first["version"])))["version"]
    assert int(second) > int(first["version"]) and node.ask("GET", path).body == bytes(1 << 20)
    bad(node.ask("DELETE", path, None, if_match(first["version"])), 412, "conflict")
    good(node.ask("DELETE", path, None, if_match(second)))
    bad(node.ask("GET", path), 404, "not_found")
    metrics = node.ask("GET", "/metrics").body.decode().splitlines()
    assert {"datacake_registers_conflicts_total 4", "datacake_registers_ready 1", "datacake_acceptors 1"} <= {*metrics}


def test_bad_requests_say_what_to_do_and_change_nothing(cluster: Cluster) -> None:
    node, path = formed(cluster, 1, *MEMORY)[0], "/registers/k/a"
    good(node.ask("PUT", path, b"text"))
    rows: list[tuple[str, str, dict[str, str], str]] = [
        *(("PUT", path, {"If-Match": tag}, "decimal number")
          for tag in ("7", '""', '"', '"x"', '"-1"', f'"{1 << 64}"', '"1", "2"')),
        ("PUT", path, {"If-None-Match": '"7"'}, "If-None-Match: *"),
        ("PUT", path, {"If-Match": "*", **NEW}, "If-Match"),
        *(("PUT", path, {"Idempotency-Key": key}, "version 7")
          for key in ("", "abc", str(uuid.uuid4()), change_id()["Idempotency-Key"] + "0")),
        ("PUT", path + "?ttl=0", {}, "ttl"),
        ("PUT", "/registers/k/" + "a" * 510, {}, "509 bytes"),
        ("PATCH", path, {}, "ttl=none"),
        ("POST", path, {}, "not an integer"),
        ("POST", path + "?add=1.5", {}, "whole number"),
        ("GET", path + "?wait=1", {}, "If-None-Match"),
        ("GET", path + "?wait=3601", {"If-None-Match": '"0"'}, "3600"),
        ("POST", "/locks/l", {}, "lease=SECONDS"),
        ("POST", "/locks/l?lease=1&wait=1", change_id(), "omit one"),
        ("PATCH", "/locks/l?lease=1", {}, "token="),
        ("DELETE", "/locks/l?token=0", {}, "token=")]
    for method, target, headers, text in rows:
        bad(node.ask(method, target, None, headers), 400, "invalid_argument", text)
    for lease in ("0", "0.0001", "-1", "1e3", ".", "1.", "9" * 30):
        bad(node.ask("POST", f"/locks/l?lease={lease}"), 400, "invalid_argument", "lease=SECONDS")
    for body in ("", "[1]", '{"ids":[0]}', '{"ids":["1"]}', '{"ids":[1,1]}', '{"ids":[1,2,3,4,5,6,7,8]}'):
        bad(node.ask("PUT", "/acceptors", body), 400, "invalid_argument")
    bad(node.ask("PUT", "/acceptors", '{"ids":[1,9]}'), 503, "not_enough_nodes", "node 9")
    bad(node.ask("POST", "/acceptors/rescue"), 409, "conflict", "no rescue")
    bad(node.ask("POST", "/registers/k/n", b"5"), 400, "invalid_argument", "?add=")
    bad(node.ask("PUT", path, bytes((1 << 20) + 1)), 413, "too_large", "1048576")
    bad(node.ask("PUT", path, b"x", change_id(ahead_s=3600)), 503, "clock_drift", "Idempotency-Key")
    assert node.ask("GET", path).body == b"text"
    bad(node.ask("GET", "/locks/l"), 404, "not_found")
    for flag, value in (("--acceptors", "3"), ("--acceptors-patience-s", "0"), ("--max-tombstones", "0"),
                        ("--bootstrap-expect", "-1")):
        refused(run("serve", "--node-id", "1", *MEMORY, flag, value), 2, flag)


def test_a_lock_goes_to_the_next_when_its_lease_ends(cluster: Cluster) -> None:
    node, path = formed(cluster, 1, *MEMORY)[0], "/locks/jobs/report"
    first = good(node.ask("POST", path + "?lease=600.25", b"anna"))
    assert (first["lock"], first["lease_ms"]) == ("jobs/report", 600250)
    assert good(node.ask("GET", path)) == {"lock": "jobs/report", "token": first["token"], "holder": "anna"}
    assert int(node.ask("GET", "/registers/datacake.locks/jobs/report").headers["X-Datacake-TTL"]) > 601
    bad(node.ask("POST", path + "?lease=1&wait=0.01"), 409, "conflict", "held")
    known = {"If-None-Match": f'"{first["token"]}"'}
    assert node.ask("GET", path + "?wait=0.01", None, known).status == 304
    assert good(node.ask("PATCH", f"{path}?token={first['token']}&lease=0.2"))["token"] == first["token"]
    second = good(node.ask("POST", path + "?lease=600&wait=100", b"bert"))
    assert int(second["token"]) > int(first["token"]) and "waited_ms" in second
    bad(node.ask("PATCH", f"{path}?token={first['token']}&lease=5"), 409, "conflict", "does not hold")
    bad(node.ask("DELETE", f"{path}?token={first['token']}"), 409, "conflict", "does not hold")
    assert good(node.ask("GET", path + "?wait=100", None, known))["holder"] == "bert"

    before = count_of(node, "conflicts")
    with node.connect() as leaver:  # it would hold the lock without knowing
        leaver.sendall(f"POST {path}?lease=600&wait=100 HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        wait_for("one who waits", lambda: count_of(node, "conflicts") > before)
    wait_for("its end", lambda: b"\ndatacake_http_connections 1\n" in node.ask("GET", "/metrics").body)
    good(node.ask("DELETE", f"{path}?token={second['token']}"))
    bad(node.ask("GET", path), 404, "not_found")
    bad(node.ask("DELETE", f"{path}?token={second['token']}"), 409, "conflict")


def test_users_have_their_keys_and_locks(cluster: Cluster) -> None:
    file, users = str(cluster.dir / "users"), {}
    for name, *words in (["root", "admin"], ["writer", "write"], ["all", "read", "write"],
                         ["shop", "read", "write", "keyspace=web", "keyspace=datacake.locks", "prefix=cart/"],
                         ["web", "read", "write", "keyspace=web"]):
        password = run("user", file, name, *words).out.strip()
        users[name] = {"Authorization": "Basic " + base64.b64encode(name.encode() + b":" + password).decode()}
    node = cluster.add(*MEMORY, "--users", file)
    for name, method, path, status in (
            ("all", "PUT", "/acceptors", 403), ("root", "PUT", "/acceptors", 200),
            ("all", "POST", "/acceptors/rescue", 403), ("all", "GET", "/acceptors", 200),
            ("web", "GET", "/acceptors", 403), ("web", "PUT", "/registers/web/a", 200),
            ("web", "PUT", "/registers/other/a", 403), ("web", "POST", "/locks/web?lease=9", 403),
            ("shop", "GET", "/registers/web/a", 403), ("shop", "PUT", "/registers/web/cart/1", 200),
            ("shop", "POST", "/locks/a?lease=9", 403), ("shop", "POST", "/locks/cart/1?lease=9", 200),
            ("writer", "GET", "/locks/cart/1", 403), ("writer", "POST", "/registers/web/n", 403)):
        assert node.ask(method, path, '{"ids":[]}', users[name]).status == status, (name, method, path)
    bad(node.ask("GET", "/registers/web/a"), 401, "unauthorized")


def test_a_change_of_acceptors_that_waits_ends_with_its_node(cluster: Cluster) -> None:
    first, second = formed(cluster, 2, *MEMORY)
    second.pause()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        change = pool.submit(first.ask, "PUT", "/acceptors", '{"ids":[1]}')
        wait_for("it is under way", lambda: first.ask("PUT", "/acceptors", '{"ids":[9]}').code == "busy")
        first.process.send_signal(signal.SIGINT)
        bad(change.result(), 503, "closing")
    second.process.send_signal(signal.SIGCONT)
    assert first.process.wait(PATIENCE_S) == 0


def test_a_comparison_that_waits_ends_with_its_node(cluster: Cluster) -> None:
    first, second = cluster.of(2)
    first.stop()
    first.start(limit=lambda: signal.signal(signal.SIGXFSZ, signal.SIG_IGN))
    cluster.wait_whole()
    resource.prlimit(first.process.pid, resource.RLIMIT_FSIZE, (65536, 65536))  # so it waits until it gives up
    good(second.put("docs", "a", os.urandom(1 << 19), "none"))
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        answered = concurrent.futures.as_completed([pool.submit(first.ask, "POST", "/verify") for _ in range(2)])
        assert next(answered).result().code == "busy"
        first.process.send_signal(signal.SIGINT)
        bad(next(answered).result(), 503, "closing")
    assert first.process.wait(PATIENCE_S) == 0


def test_the_start_time_metric_is_constant(cluster: Cluster) -> None:
    node = cluster.add(*MEMORY)
    assert len({metric(node, "process_start_time_seconds") for _ in range(100)}) == 1


def test_both_ends_of_a_connection_use_tcp_keepalive(cluster: Cluster) -> None:
    port = f":{formed(cluster, 2, *MEMORY)[0].listen:04X}"

    def has_keepalive_timer(column: int) -> bool:
        with open("/proc/net/tcp") as table:
            return any(row[column].endswith(port) and row[5].startswith("02:") for row in map(str.split, table))
    wait_for("keepalive on the accepted end", lambda: has_keepalive_timer(1))
    wait_for("keepalive on the connecting end", lambda: has_keepalive_timer(2))


# ---- disks ------------------------------------------------------------------------------------------------------------

def test_acceptors_are_chosen_unless_they_are_manual(cluster: Cluster) -> None:
    node = cluster.add(*MEMORY, "--acceptors", "manual", "--acceptors-patience-s", "1")
    bad(node.ask("PUT", "/registers/k/a"), 503, "not_enough_nodes", "choose them with")
    assert node.is_ready() and not node.status()["registers"]["ready"]
    node.stop()
    node.flags = (*MEMORY, "--acceptors-patience-s", "1")
    good(node.start().ask("PUT", "/registers/k/a"))


def test_bootstrap_expect_delays_or_forbids_a_new_cluster(cluster: Cluster) -> None:
    first, second = cluster.nodes = [Node(cluster, node_id, *MEMORY, "--bootstrap-expect", "0") for node_id in (1, 2)]
    first.start(wait=False)
    wait_for("the refusal", lambda: "--bootstrap-expect is 0" in first.ask_ready().get("message", ""))
    first.kill()
    first.flags = second.flags = (*MEMORY, "--bootstrap-expect", "2")
    first.start(wait=False)
    wait_for("the count", lambda: "requires 2 empty nodes" in first.ask_ready().get("message", ""))
    second.start()
    wait_for("two voters", lambda: len(second.status()["registers"]["acceptors"]) == 2)
    good(second.ask("PUT", "/registers/k/a"))


def answers(node: Node) -> Node:
    """Starts one that may not get ready."""
    node.start(wait=False)
    wait_for("an answer", lambda: node.ask_ready().get("code") != "no_answer")
    return node


def is_lost_until_a_rescue(node: Node) -> None:
    bad(answers(node).ask("PUT", "/registers/k/a", b"second", NEW), 503, "not_enough_nodes", "datacake recover")
    assert ids_of(node, "lost") == [1]
    node.kill()
    assert ids_of(answers(node), "lost") == [1]
    assert "data of 1 of 1" in good(node.ask("POST", "/acceptors/rescue"))["message"]
    assert node.ask("GET", "/registers/k/a").body == b"first"
    good(node.ask("POST", "/registers/k/n"))
    node.kill()
    assert node.start().ask("GET", "/registers/k/a").body == b"first"
    node.stop()


def copies(cluster: Cluster, storage: str) -> None:
    node = formed(cluster, 1, "--storage", storage)[0]
    data, backup = node.dir / "data", str(cluster.dir / "backup")
    good(node.ask("PUT", "/registers/k/a", b"first"))
    result = run("backup", "--data-dir", str(data), backup)
    assert result.status == 0 and b": 0 keyspaces, 0 documents" in result.out, (result.out, result.err)
    node.stop()
    node.dir = node.dir.rename(cluster.dir / "renamed")
    assert node.start().ask("GET", "/registers/k/a").body == b"first"
    node.stop()
    subprocess.run(["cp", "-a", node.dir, data.parent], check=True)
    node.dir = data.parent
    if "cannot tell" not in (node.dir / "log").read_text():  # of the file system
        is_lost_until_a_rescue(node)
    shutil.rmtree(data)
    assert run("restore", "--data-dir", str(data), backup).status == 0
    is_lost_until_a_rescue(node)


def test_a_copy_or_backup_does_not_vote_sqlite(cluster: Cluster) -> None:
    copies(cluster, "sqlite")


def test_a_copy_or_backup_does_not_vote_lmdb(cluster: Cluster) -> None:
    copies(cluster, "lmdb")


def test_a_restored_node_is_replaced_and_wiped_seeds_make_no_second_winner(cluster: Cluster) -> None:
    first, second, third = nodes = formed(cluster, 3, "--acceptors-patience-s", "1")
    backup, before = str(cluster.dir / "backup"), acceptors(first)
    assert run("backup", "--data-dir", str(third.dir / "data"), backup).status == 0
    good(first.ask("PUT", "/registers/k/a", b"first", NEW))
    third.kill()
    shutil.rmtree(third.dir / "data")
    assert run("restore", "--data-dir", str(third.dir / "data"), backup).status == 0
    third.start()
    epoch = int(before["epoch"]) + 2
    wait_for("its replacement", lambda: all(int(acceptors(node)["epoch"]) >= epoch for node in nodes))
    for node in (first, second):
        node.kill()
        shutil.rmtree(node.dir / "data")
    for node in (first, second):
        answers(node)
    wait_for("two that are lost", lambda: all(ids_of(node, "lost") == [1, 2] for node in nodes))
    for node in nodes:
        bad(node.ask("PUT", "/registers/k/a", b"second", NEW), 503, "not_enough_nodes", "datacake recover")
    assert good(first.ask("POST", "/acceptors/rescue"))["set"] == before["set"]
    assert first.ask("GET", "/registers/k/a").body == b"first"


def test_a_full_disk_without_registers_starts(cluster: Cluster) -> None:
    """As version 0.1.0 leaves it; its backups have none either."""
    disk = SmallDisk(cluster.dir / "node-1", 32)
    if not disk.is_there:
        print("skipped: a tmpfs cannot be mounted here")
        return
    try:
        node = cluster.add()
        good(node.put("docs", "a", b"x"))
        node.stop()
        shutil.rmtree(node.dir / "data" / "registers")
        assert run("backup", "--data-dir", str(node.dir / "data"), str(cluster.dir / "backup")).status == 0
        disk.fill()
        assert answers(node).get("docs", "a").body == b"x" and "registers" not in node.status()
        bad(node.ask("GET", "/registers/k/a"), 507, "storage_full", "free some disk space")
        node.stop()
        disk.make_room()
        good(node.start().ask("PUT", "/acceptors", '{"ids":[]}'))
        good(node.ask("PUT", "/registers/k/a", b"x"))
        node.kill()
        disk.fill()
        assert answers(node).ask("GET", "/registers/k/a").body == b"x"
        node.stop()
    except BaseException:
        print(cluster.logs())  # they go with the disk
        raise
    finally:
        cluster.abandon()
        disk.end()


if __name__ == "__main__":
    sys.exit(main(globals()))
