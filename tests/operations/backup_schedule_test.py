"""Tests scheduled backups, their retention, and faults of S3-compatible storage."""
import calendar
import contextlib
import os
import pathlib
import re
import subprocess
import sys
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, PATIENCE_S, Cluster, Node, Result, free_port, main, refused, wait_for
from support.diagnosis import diagnose, wait_finding
from support.s3_servers import SECRET, MockS3, s3_environment

OTHER_UUID = "00000000-0000-4000-8000-000000000000"
LATEST = "last_success_timestamp_seconds"
NO_SERVER = s3_environment(free_port())
YEARLY = "--backup-every=366d"


def command(environment, *words):
    result = Result(subprocess.run([DATACAKE, *words], capture_output=True, timeout=PATIENCE_S, env=environment,
                                   check=False))
    assert SECRET not in result.err + result.out.decode()
    return result


def succeed(environment, *words):
    result = command(environment, *words)
    assert result.status == 0, result.err
    return result.out.decode()


def add_node(cluster, environment, *flags):
    node = Node(cluster, len(cluster.nodes) + 1, *flags)
    node.environment = environment
    cluster.nodes.append(node)
    return node.start()


def restart(node, *flags):
    node.stop()
    node.flags = flags
    node.start()


def metric(node, name):
    return float(re.search(rf"(?m)^datacake_backup_{name} (\S+)", node.ask("GET", "/metrics").body.decode())[1])


def read_log(node):
    return (node.dir / "log").read_text()


def stored_by(node):
    """Returns the names of the archives that the node has reported."""
    return re.findall(r"stored and verified the backup .*/(\S+)", read_log(node))


def time_of(name):
    return calendar.timegm(time.strptime(name.split("-")[1], "%Y%m%dT%H%M%SZ"))


def with_checksums(*names):
    return {*names, *(name + ".sha256" for name in names)}


def fill(node, mebibytes):
    values = [os.urandom(1 << 20) for _ in range(mebibytes)]
    for number, value in enumerate(values):
        assert node.put("blobs", str(number), value).status == 200
    return values


def restore_in_place(node, environment, source):
    node.stop()
    (node.dir / "data").rename(node.dir / "old")
    output = succeed(environment, "restore", "--new-cluster", "--data-dir", node.dir / "data", source)
    assert not (node.dir / "data/unpacked").exists()
    node.start()
    return output


def test_one_node_makes_each_backup_and_another_takes_over(cluster: Cluster) -> None:
    target = cluster.dir / "backups"
    nodes = cluster.of(3)
    for node in nodes:
        restart(node, f"--backup-to={target}", YEARLY)
        wait_for("the backup", lambda node=node: metric(node, LATEST) > 0)
    for node in nodes[0], nodes[2]:
        restart(node, *node.flags)
        wait_for("the known backup", lambda node=node: metric(node, LATEST) > 0)
    complete = [name for node in nodes for name in stored_by(node) if "partial" not in name]
    assert len(complete) == 1 and {metric(node, LATEST) for node in nodes} == {time_of(complete[0])}

    for node in nodes:
        restart(node, f"--backup-to={target}", "--backup-every=2s", "--backup-keep=2")

    def has_run_alone():
        latest = sorted(name for node in nodes for name in stored_by(node))[-3:]
        return len({time_of(name) // 2 for name in latest if "-node1-" in name}) == 3
    wait_for("three backups in a row by node 1", has_run_alone)
    count = len(stored_by(nodes[1]))
    nodes[0].kill()
    wait_for("a backup by node 2", lambda: len(stored_by(nodes[1])) > count)


def test_the_first_response_after_a_start_shows_the_schedule(cluster: Cluster) -> None:
    """The request waits in the queue of the listening socket while the node starts."""
    node = cluster.add(f"--backup-to={cluster.dir}/backups", YEARLY)

    def read_interval():
        with contextlib.suppress(ConnectionRefusedError):
            return metric(node, "interval_seconds")
    for _ in range(5):
        node.stop()
        node.start(wait=False)
        assert wait_for("the first response", read_interval) == 366 * 24 * 3600


def test_a_node_that_cannot_store_backups_passes_its_turn(cluster: Cluster) -> None:
    with MockS3() as full, MockS3() as working:
        full.fault = "full"
        flags = ["--backup-to=s3://b/p", YEARLY]
        first = add_node(cluster, s3_environment(full.server_port), *flags)
        wait_for("the failure of node 1", lambda: metric(first, "failures_total") > 0)
        wait_finding(first, "backup_failed", "warning", [1], "--backup-to")
        second = add_node(cluster, s3_environment(working.server_port), *flags)
        wait_for("the backup of node 2", lambda: stored_by(second))
        wait_for("the end of the finding", lambda: "backup_failed" not in str(diagnose(first)))
        wait_for("the reason", lambda: "the bucket is full" in read_log(first))
        assert not full.objects


def test_retention_deletes_only_older_backups_of_this_cluster(cluster: Cluster) -> None:
    target = cluster.dir / "backups"
    node = cluster.add(f"--backup-to={target}", YEARLY)
    first = wait_for("the first backup", lambda: stored_by(node))[0]
    assert node.put("books", "a", b"new").status == 200
    node.stop()
    uuid = first.split("-node1-")[1].removesuffix(".tar")

    def name(day, owner=uuid):
        return f"datacake-{day}T000000Z-node2-{owner}.tar"
    for path in with_checksums(first):
        (target / path).unlink()
    foreign = with_checksums(name("20000101", OTHER_UUID), name("20000101", "manual"))
    foreign |= {"notes.txt", name("20000101") + ".copy", name("20001301"), name("20000101", uuid + "-mine")}
    future = with_checksums(name("22000101"))
    kept = with_checksums(name("20000102"), name("20000104", uuid + "-partial"))
    deleted = with_checksums(name("20000101"), name("20000103", uuid + "-partial")) | {name("20000105")}
    for path in foreign | future | kept | deleted:
        (target / path).write_text("x")
    node.flags += ("--backup-keep=2",)
    node.start()
    second = wait_for("the second backup", lambda: stored_by(node)[1:])[0]
    assert set(os.listdir(target)) == foreign | future | kept | with_checksums(second)
    subprocess.run(["sha256sum", "--quiet", "--check", second + ".sha256"], cwd=target, check=True)

    refused(command(NO_SERVER, "backup", "--verify", target), 2, "several clusters", "--list")
    refused(command(NO_SERVER, "backup", "--verify", target / name("20000102")), 5, "damaged or incomplete")
    for path in foreign | future:
        (target / path).unlink()
    (target / name("22000101")).write_text("x")
    states = [line.split()[0] for line in succeed(NO_SERVER, "backup", "--list", target).splitlines()]
    assert states == ["complete", "partial", "complete", "unfinished"]
    assert second in restore_in_place(node, NO_SERVER, target) and node.get("books", "a").body == b"new"


def test_no_backup_is_deleted_before_a_newer_one_is_verified(cluster: Cluster) -> None:
    with MockS3() as s3:
        environment = s3_environment(s3.server_port)
        node = add_node(cluster, environment, "--backup-to=s3://b/p", "--backup-every=1s", "--backup-keep=1")
        unfinished = "p/datacake-20000101T000000Z-node1-" + wait_for("a backup", lambda: stored_by(node))[0][-40:]
        s3.objects[unfinished] = b"x"
        wait_for("the retention", lambda: unfinished not in s3.objects or metric(node, "failures_total") > 0)
        assert metric(node, "failures_total") == 0
        s3.fault = "corrupt"
        wait_for("a failure", lambda: metric(node, "failures_total") > 0)
        wait_for("the reason", lambda: "differs from the data that was sent" in read_log(node))
        latest = stored_by(node)[-1]
        s3.fault = "stall"
        assert s3.is_stalled.wait(PATIENCE_S) and node.put("books", "a", b"1").status == 200
        wait_for("the warning", lambda: "s3://b/p has not responded" in read_log(node))
        assert metric(node, LATEST) == time_of(latest) and set(s3.objects) >= with_checksums("p/" + latest)
        node.stop()


def test_large_transfers_survive_or_report_faults(cluster: Cluster) -> None:
    node = cluster.add()
    fill(node, 9)
    with MockS3() as s3:
        environment = s3_environment(s3.server_port, TMPDIR=str(cluster.dir))
        words = ["backup", "--data-dir", node.dir / "data", "s3://b/p"]
        for s3.fault, text in ("full", "bucket is full"), ("join", "InternalError"), ("no-xml", "valid S3 response"):
            refused(command(environment, *words), 5, text)
            assert not s3.objects and not s3.parts
        s3.fault = "disconnect"
        succeed(environment, *words)
        assert "9 documents" in succeed(environment, "backup", "--verify", "s3://b/p")
        archive = min(s3.objects)
        s3.objects[archive] = s3.objects[archive][:1 << 20] + b"damage" + s3.objects[archive][(1 << 20) + 6:]
        refused(command(environment, "restore", "--data-dir", cluster.dir / "datacake-new", "s3://b/p"), 5, "checksum")
    assert not list(cluster.dir.glob("datacake-*"))


def test_a_transfer_outlasts_throttling_an_outage_expired_credentials_and_a_lost_response(cluster: Cluster) -> None:
    node = cluster.add()
    fill(node, 17)
    with MockS3() as s3:
        credentials = cluster.dir / "credentials"

        def issue(token):
            credentials.write_text(f"[default]\naws_access_key_id=a\naws_secret_access_key=b\naws_session_token={token}")
            s3.token = token

        def on_part():
            issue(f"{len(s3.parts)}+")
            s3.outage = 4 if len(s3.parts) == 1 else 0
        issue("first+")
        s3.throttled, s3.fault, s3.on_part = 4, "lost-completion", on_part
        environment = s3_environment(s3.server_port, TMPDIR=str(cluster.dir), AWS_ACCESS_KEY_ID="",
                                     AWS_SHARED_CREDENTIALS_FILE=str(credentials))
        succeed(environment, "backup", "--data-dir", node.dir / "data", "s3://b/p")
        assert s3.token == "3+" and "17 documents" in succeed(environment, "backup", "--verify", "s3://b/p")
        s3.token = "unknown"
        refused(command(environment, "backup", "--list", "s3://b/p"), 5, "ExpiredToken", "renew the credentials")


def test_a_lower_retention_frees_room_while_backups_fail(cluster: Cluster) -> None:
    with MockS3() as s3:
        node = add_node(cluster, s3_environment(s3.server_port), "--backup-to=s3://b/p", "--backup-every=1s")
        wait_for("two backups", lambda: stored_by(node)[1:])
        s3.fault = "full"
        wait_for("a failure", lambda: metric(node, "failures_total") > 0)
        restart(node, *node.flags, "--backup-keep=1")
        wait_for("the retention", lambda: set(s3.objects.copy()) == with_checksums("p/" + stored_by(node)[-1]))


def test_bad_settings_get_one_line(cluster: Cluster) -> None:
    serve = ["serve", "--check", "--node-id=1", f"--data-dir={cluster.dir}/data"]
    for flags, text in ((["--backup-keep=3"], "require --backup-to"), (["--backup-to=gs://b"], "s3://BUCKET/PREFIX"),
                        (["--backup-to=s3://"], "s3://BUCKET/PREFIX"), (["--backup-to=s3://b/../c"], "must not"),
                        (["--backup-to=d", "--backup-keep=0"], "from 1"), (["--backup-to="], "must have 1 to"),
                        (["--backup-to=d", "--backup-every=daily"], "duration"),
                        (["--backup-to=d", "--storage=memory"], "datacake export")):
        refused(command(NO_SERVER, *serve, *flags), 2, text)
    for name, value in (("AWS_SECRET_ACCESS_KEY", ""), ("AWS_REGION", "a:b"), ("AWS_SESSION_TOKEN", "a\nb"),
                        ("AWS_ENDPOINT_URL", f"http://user:{SECRET}@127.0.0.1"),
                        ("AWS_SHARED_CREDENTIALS_FILE", str(cluster.dir / "missing"))):
        refused(command(NO_SERVER | {name: value}, *serve, "--backup-to=s3://b"), 2, name)
    refused(command(NO_SERVER, "backup", "--list", "s3://b"), 3, "cannot reach s3://b", "AWS_ENDPOINT_URL")
    refused(command(NO_SERVER, "backup", "--list", cluster.dir), 1, "no backups")


if __name__ == "__main__":
    sys.exit(main(globals()))
