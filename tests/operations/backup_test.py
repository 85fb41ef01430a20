"""Tests network backups, their verification, and what an interrupted backup leaves behind."""
import contextlib
import hashlib
import http.server
import io
import itertools
import os
import pathlib
import resource
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import threading
from collections.abc import Callable, Iterator

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Cluster, Node, Result, Tls, main, refused, run, wait_for
from storage_test import SmallDisk
from support.cluster import wait_for_all
from support.consistent import REDIS, get_info, start_together, wait_for_voters
from support.redis_client import Client


def back_up(node: Node, target: pathlib.Path, *flags: str) -> Result:
    result: Result = node.run("backup", str(target), "--progress=none", *flags)
    return result


def start_backup(node: Node, target: pathlib.Path) -> subprocess.Popen[bytes]:
    tls = node.cluster.tls
    address = [f"--http=https://127.0.0.1:{node.http}", f"--http-ca={tls.cert}"] if tls else [
        f"--http=127.0.0.1:{node.http}"]
    return subprocess.Popen([DATACAKE, "backup", *address, target], stderr=subprocess.PIPE, env=ENVIRONMENT)


def verify(backup: pathlib.Path) -> Result:
    scratch = backup.parent / "scratch"
    scratch.mkdir()
    result = Result(subprocess.run([DATACAKE, "backup", "--verify", backup], capture_output=True, timeout=PATIENCE_S,
                                   env=dict(ENVIRONMENT, TMPDIR=str(scratch)), check=False))
    scratch.rmdir()  # This fails if the verification has left anything behind.
    return result


def fill(node: Node, mebibytes: int) -> None:
    for number in range(mebibytes):
        assert node.put("blobs", str(number), bytes(1 << 20)).status == 200


def staged_files(node: Node) -> list[pathlib.Path]:
    return list((node.dir / "data").glob("backup-*"))


def holds_snapshot(node: Node) -> bool:
    for descriptor in pathlib.Path(f"/proc/{node.process.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if "/backup-" in os.readlink(descriptor):
                return True
    return bool(staged_files(node))


def assert_no_backup(target: pathlib.Path) -> None:
    assert not list(target.parent.glob(target.name + "*"))


def test_a_backup_of_a_follower_under_load_restores_the_cluster(cluster: Cluster) -> None:
    nodes = start_together(cluster, *REDIS, "--redis-db", "0=consistent")
    leader = nodes[int(get_info(Client(nodes[0]), "raft")["raft_leader"]) - 1]
    follower = next(node for node in nodes if node is not leader)
    # On a slow machine, the first node can choose the acceptors before it has met the other nodes.
    wait_for("the choice of acceptors", lambda: follower.run("acceptors", "--set", "1,2,3").status == 0)
    wait_for_all(nodes, safe_to_stop=True)
    wait_for("a register", lambda: follower.ask("PUT", "/registers/ids/next", b"42").status == 200)
    documents: list[int] = []
    keys: list[int] = []
    is_over = threading.Event()

    def write(acknowledged: list[int], path: str) -> None:
        for number in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
            if leader.ask("PUT", f"{path}/{number}", b"%d" % number).status == 200:
                acknowledged.append(number)

    writers = [threading.Thread(target=write, args=args) for args in ((documents, "/kv/docs"),
                                                                      (keys, "/consistent/redis-0"))]
    for writer in writers:
        writer.start()
    try:
        wait_for("write load", lambda: min(len(documents), len(keys)) >= 30)
        documents_before, keys_before = documents[:], keys[:]
        result = back_up(follower, cluster.dir / "backup")
    finally:
        is_over.set()
        for writer in writers:
            writer.join()
    assert result.status == 0 and b"the consistent Redis databases" in result.out, result.err

    for node in nodes:
        node.kill()
        shutil.rmtree(node.dir / "data")
    assert run("restore", "--data-dir", follower.dir / "data", cluster.dir / "backup").status == 0
    for node in sorted(nodes, key=lambda node: node is not follower):
        node.start(wait=False)
    wait_for("all members", lambda: all(node.ask_ready().get("code") != "no_answer" and
                                        node.status()["cluster"]["alive"] == 3 for node in nodes))
    wait_for("the advice to recover", lambda: b"datacake recover" in follower.run("doctor").out)
    result = follower.run("recover", "--confirm")
    assert result.status == 0, result.err
    wait_for_voters(nodes)
    assert Client(leader)("MGET", *keys_before) == [b"%d" % number for number in keys_before]
    for number in documents_before:
        assert leader.get("docs", str(number), "?consistency=quorum").body == b"%d" % number
    wait_for("the register", lambda: leader.ask("GET", "/registers/ids/next").body == b"42")
    cluster.abandon()
    cluster.nodes.clear()


def test_a_lagging_node_catches_up_first(cluster: Cluster) -> None:
    first, _, lagging = cluster.of(3)
    lagging.pause()
    fill(first, 12)
    lagging.process.send_signal(signal.SIGCONT)
    result = back_up(lagging, cluster.dir / "backup")
    # On a slow machine, the pause can last until the node loses contact with the cluster.
    assert b" 12 documents" in result.out or "recent documents may be missing" in result.err, (result.out, result.err)


def test_only_an_admin_can_back_up_over_tls(cluster: Cluster) -> None:
    cluster.tls = Tls(cluster.dir)
    users, token, password = (cluster.dir / name for name in ("users", "token", "password"))
    token.write_text("a-token-that-is-long-enough\n")
    password.write_bytes(run("user", users, "shop", "read", "write").out)
    node = cluster.add("--users", str(users), "--http-token", str(token), "--storage", "lmdb", "--lanes", "2")
    target = cluster.dir / "backup"
    assert node.run("put", "docs", "key", "value", f"--http-token={token}").status == 0
    refused(back_up(node, target), 5, "authentication failed")
    refused(back_up(node, target, "--http-user=shop", f"--http-password={password}"), 5, "admin")
    assert_no_backup(target)
    assert b"1 keyspace, 1 document," in back_up(node, target, f"--http-token={token}").out
    assert b"1 keyspace, 1 document," in verify(target).out
    refused(back_up(node, target, f"--http-token={token}"), 2, "already exists")


def test_ordinary_tools_unpack_and_check_the_archive(cluster: Cluster) -> None:
    node = cluster.add()
    assert node.put("docs", "key", b"value").status == 200
    assert node.ask("HEAD", "/backup").headers["Content-Type"] == "application/x-tar"
    answer = node.ask("GET", "/backup")
    assert int(answer.headers["Content-Length"]) == len(answer.body) and not holds_snapshot(node)
    backup = cluster.dir / "backup"
    backup.mkdir()
    subprocess.run(["tar", "-x"], input=answer.body, cwd=backup, check=True)
    assert verify(backup).status == 0
    assert run("restore", "--data-dir", cluster.dir / "new/parents/restored", backup).status == 0
    refused(back_up(node, cluster.dir / "unmounted/backup"), 5, "create the parent directory")
    subprocess.run(["sha256sum", "--check", "--quiet", "--strict", "SHA256SUMS"], cwd=backup, check=True)


def test_a_restore_writes_nothing_into_the_backup(cluster: Cluster) -> None:
    """The backup may be on a read-only disk. File modes would not show that, because they do not restrict root."""
    node = cluster.add("--storage", "lmdb")
    assert node.put("docs", "key", b"value").status == 200
    backup = cluster.dir / "backup"
    assert back_up(node, backup).status == 0
    for path in backup.rglob("*"):
        os.utime(path, (0, 0))
    assert b"1 document," in run("restore", "--data-dir", cluster.dir / "restored", backup).out
    assert [path for path in backup.rglob("*") if path.stat().st_mtime != 0] == []


def test_verify_and_restore_find_damage(cluster: Cluster) -> None:
    node = cluster.add()
    assert node.put("docs", "key", b"the original value").status == 200
    good, bad, lane = cluster.dir / "good", cluster.dir / "bad", "store/lane-000.sqlite"
    assert run("backup", "--data-dir", node.dir / "data", good).status == 0
    original, checksums = (good / lane).read_bytes(), (good / "SHA256SUMS").read_bytes()
    truncated = original[:8192]
    digests = [hashlib.sha256(data).hexdigest().encode() for data in (original, truncated)]
    cases: list[tuple[dict[str, bytes | None], str]] = [
        ({lane: original.replace(b"the original", b"the modified")}, f"{lane} does not match its checksum"),
        ({"registers/lane-000.sqlite": None}, "registers/lane-000.sqlite is missing"),
        ({"SHA256SUMS": None}, "SHA256SUMS is missing"),
        ({"SHA256SUMS": checksums[:30]}, "SHA256SUMS is damaged"),
        ({"SHA256SUMS": checksums.splitlines(keepends=True)[0]}, "is not listed"),
        ({lane + "-wal": b"changes"}, "is not listed"),
        ({"unfinished": b""}, "unfinished backup"),
        ({lane: truncated, "SHA256SUMS": checksums.replace(digests[0], digests[1])}, "cannot copy"),
    ]
    for changes, message in cases:
        shutil.copytree(good, bad)
        for name, data in changes.items():
            if data is None:
                (bad / name).unlink()
            else:
                (bad / name).write_bytes(data)
        refused(verify(bad), 5, message)
        refused(run("restore", "--data-dir", cluster.dir / "restored", bad), 5, message)
        assert_no_backup(cluster.dir / "restored")
        shutil.rmtree(bad)

    for name in "SHA256SUMS", "backup.json":  # Released versions write neither file.
        (good / name).unlink()
    result = verify(good)
    assert result.status == 0 and "has no checksums" in result.err, result.err


@contextlib.contextmanager
def serving(status: int, body: bytes, length: int) -> Iterator[str]:
    """Runs a server that gives one fixed response, and yields its address."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            with contextlib.suppress(OSError):
                self.wfile.write(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%b" % (status, length, body))

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"


def test_a_bad_download_leaves_nothing(cluster: Cluster) -> None:
    node = cluster.add()
    assert node.put("docs", "key", b"the original value").status == 200
    archive, target = node.ask("GET", "/backup").body, cluster.dir / "backup"
    foreign = io.BytesIO()
    with tarfile.open(fileobj=foreign, mode="w", format=tarfile.USTAR_FORMAT) as writer:
        writer.addfile(tarfile.TarInfo("store/../../backup-outside"))
    for status, body, missing, exit_status, message in (
            (200, archive[:20000], len(archive) - 20000, 3, "stopped after 20000 of"),
            (200, archive[:-1024], 0, 5, "did not send a valid backup"),
            (200, archive.replace(b"the original", b"the modified"), 0, 5, "does not match its checksum"),
            (200, foreign.getvalue(), 0, 5, "did not send a valid backup"),
            (404, b"", 0, 5, "upgrade the node")):
        with serving(status, body, len(body) + missing) as address:
            refused(run("backup", "--http", address, target), exit_status, message)
        assert_no_backup(target)
    with serving(200, archive, len(archive)) as address:
        result = run("backup", "--http", address, target,
                     limit=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096)))
    refused(result, 5, "cannot write", "free some space")
    assert_no_backup(target)


def test_an_interrupted_snapshot_leaves_nothing(cluster: Cluster) -> None:
    node = cluster.add()
    target, blocker = cluster.dir / "backup", node.dir / "data/consistent"

    def interrupt(action: Callable[[subprocess.Popen[bytes]], None]) -> tuple[int, str]:
        os.mkfifo(blocker)  # The snapshot process waits forever when it opens this file.
        client = start_backup(node, target)
        wait_for("the snapshot", lambda: (node.dir / "data/backup-1.tmp.new/unfinished").exists())
        refused(back_up(node, cluster.dir / "second"), 5, "another backup of this node is running")
        assert node.put("docs", "key", b"value").status == 200
        action(client)
        message = client.communicate(timeout=PATIENCE_S)[1].decode()
        wait_for("an empty staging directory", lambda: not staged_files(node))
        blocker.unlink()
        return client.returncode, message

    status, message = interrupt(lambda _: node.stop())
    assert status != 0 and message.count("\n") == 1, message
    assert_no_backup(target)
    node.start()
    status, message = interrupt(lambda _: node.kill())
    assert status == 3 and "check that the node is running" in message, message
    assert_no_backup(target)
    (node.dir / "data/backup-1.tmp.new/store").mkdir(parents=True)  # A power failure would leave this behind.
    (node.dir / "data/staging").mkdir()  # The files in the previous location must be removed as well.
    assert not staged_files(node.start())
    (node.dir / "data/staging").rmdir()
    assert interrupt(lambda client: client.kill())[0] == -signal.SIGKILL and not target.exists()
    refused(verify(cluster.dir / "backup.new"), 5, "unfinished backup")
    wait_for("the next backup", lambda: back_up(node, target).status == 0)
    assert verify(target).status == 0 and not (cluster.dir / "backup.new").exists()


def test_a_client_that_stops_reading_is_disconnected(cluster: Cluster) -> None:
    node = cluster.add("--idle-s", "2")
    fill(node, 12)
    with node.connect() as stalled:
        stalled.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
        stalled.sendall(b"GET /backup HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert stalled.recv(12) == b"HTTP/1.1 200"
        wait_for("the release of the snapshot", lambda: not holds_snapshot(node))
    wait_for("the log", lambda: "a backup was interrupted" in (node.dir / "log").read_text())


def test_a_node_without_room_reports_it_and_keeps_serving(cluster: Cluster) -> None:
    node = cluster.add()
    target = cluster.dir / "backup"
    fill(node, 10)
    disk = SmallDisk(cluster.dir / "disk", 32)
    try:
        if disk.is_there:
            (node.dir / "data/staging").symlink_to(disk.path)
            refused(back_up(node, target), 5, "no room", "free some space")
            assert node.ask("GET", "/backup").status == 507 and not list(disk.path.iterdir())
            (node.dir / "data/staging").unlink()
    finally:
        disk.end()
    limits = resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (1 << 20, limits[1]))
    refused(back_up(node, target), 5, "the node cannot take a snapshot")
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, limits)
    assert_no_backup(target)
    assert not holds_snapshot(node) and node.get("blobs", "0").status == 200
    result = node.run("backup", str(target))
    assert result.status == 0 and "backup 100%: " in result.err, result.err


def test_a_backup_says_what_it_lacks(cluster: Cluster) -> None:
    first, other = cluster.of(2, "--acceptors", "manual")
    wait_for("one acceptor", lambda: first.run("acceptors", "--set", str(first.id)).status == 0)
    wait_for("the list of acceptors", lambda: len(other.ask("GET", "/acceptors").json()["acceptors"]) == 1)
    first.kill()
    for result in back_up(other, cluster.dir / "backup"), verify(cluster.dir / "backup"):
        assert result.status == 0 and "warning: registers and locks are missing" in result.err, result.err
        assert result.out.endswith(b", but partial\n") and "recent documents may be missing" in result.err, result.err
    refused(back_up(other, cluster.dir / "strict", "--consistency=quorum"), 4, "partial, and was not kept")
    assert_no_backup(cluster.dir / "strict")


def test_a_voter_alone_does_not_vouch_for_the_registers(cluster: Cluster) -> None:
    """The backup begins before the first node has noticed that the other voters are gone."""
    first, *others = cluster.of(3)
    wait_for_all(cluster.nodes, safe_to_stop=True)
    for node in others:
        node.kill()
    result = back_up(first, cluster.dir / "backup")
    assert result.status == 0 and "changes to registers may be missing" in result.err, result.err


def test_a_node_without_groups_knows_that_its_backup_lacks_the_databases(cluster: Cluster) -> None:
    first = cluster.add("--acceptors", "manual")
    wait_for("one acceptor", lambda: first.run("acceptors", "--set", str(first.id)).status == 0)
    host = cluster.add("--acceptors", "manual", *REDIS, "--redis-db", "0=consistent")
    assert Client(host)("SET", "key", "value") == b"OK"
    assert b"the consistent Redis databases" in back_up(first, cluster.dir / "complete").out
    host.stop()
    result = back_up(first, cluster.dir / "backup")
    assert result.status == 0 and "the consistent Redis databases are missing" in result.err, result.err


def test_invalid_requests_are_refused(cluster: Cluster) -> None:
    node, target = cluster.add("--storage", "memory"), cluster.dir / "backup"
    refused(back_up(node, target), 5, "--storage memory", "datacake export")
    refused(back_up(node, target, "--data-dir=data"), 2, "not both")
    refused(back_up(node, target, "--progress=dots"), 2, "bar, lines or none")
    refused(back_up(node, target, "--verify"), 2, "leave out")
    refused(back_up(node, target, "--consistency=all"), 2, "quorum or none")
    refused(back_up(node, target, "--consistency=quorum", "--data-dir=data"), 2, "only to a new backup")
    assert_no_backup(target)


if __name__ == "__main__":
    sys.exit(main(globals()))
