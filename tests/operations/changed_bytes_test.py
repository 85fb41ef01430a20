#!/usr/bin/env python3
"""A changed byte in a stored value is never served or backed up, and another replica repairs it.

CAKE_TEST_TRIALS and CAKE_TEST_SEED set the number of random changes for each backend, and their seed."""
# ctest: no-asan: store-values and the tests of the backends run the same code under that sanitizer
import collections
import os
import pathlib
import random
import shutil
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, main, run, wait_for

VALUE = b"balance=1000000"
TRIALS, SEED = int(os.environ.get("CAKE_TEST_TRIALS", "4")), int(os.environ.get("CAKE_TEST_SEED", "1"))
DOCUMENTS = {f"/kv/bank/{'customer:account:' * (n % 3)}{n}": random.Random(n).randbytes(20 + n * n) for n in range(80)}
REGISTERS = {f"/registers/names/{n}": b"owner %d" % n for n in range(10)}


def change_value(node):
    node.stop()
    files = [path for path in (node.dir / "data/store").glob("lane-*") if VALUE in path.read_bytes()]
    assert files
    for path in files:
        path.write_bytes(path.read_bytes().replace(VALUE, b"balance=9000000"))


def has_finding(node):
    return b"with a wrong checksum" in node.run("doctor").out


def repair_changed_value(cluster, storage):
    first, second = cluster.of(2, "--storage", storage)
    assert first.put("bank", "account", VALUE, "all").status == 200
    change_value(first)
    result = run("backup", "--data-dir", first.dir / "data", cluster.dir / "refused")
    assert result.status != 0 and "checksum" in result.err and not (cluster.dir / "refused").exists(), result.err
    second.stop()
    first.start()
    assert first.get("bank", "account", "?consistency=none").code == "storage_damaged"
    assert has_finding(first)
    second.start()
    wait_for("the repair", lambda: not has_finding(first))
    assert first.get("bank", "account", "?consistency=none").body == VALUE

    change_value(first)
    first.start()
    cluster.wait_whole()
    assert "run datacake verify" in first.run("backup", cluster.dir / "failed").err and has_finding(first)
    assert first.run("verify").status == 0
    wait_for("the end of the finding", lambda: not has_finding(first), 20)
    assert run("backup", "--data-dir", first.dir / "data", cluster.dir / "backup").status == 0
    assert first.get("bank", "account", "?consistency=none").body == VALUE


def test_doctor_reports_damage_and_its_loss_after_a_restart(cluster):
    node, = cluster.of(1)
    assert node.put("bank", "account", VALUE).status == 200
    change_value(node)
    node.start()
    assert node.get("bank", "account").code == "storage_damaged"
    wait_for("the log entry", lambda: "no replica has sent an intact copy" in (node.dir / "log").read_text())
    node.stop()
    node.start()
    assert has_finding(node) and node.run("verify").status == 5
    node.stop()
    node.start()
    doctor = node.run("doctor")
    assert doctor.status == 9 and b"removed 1 damaged document from node 1" in doctor.out, doctor.out


def read_or_fail(node, expected):
    """Starts the node, and returns whether it has served all values. A reply must be right or an error."""
    def read(path):
        answer = node.ask("GET", path)
        assert answer.status >= 500 or (answer.status, answer.body) == (200, expected[path]), (path, answer.body)
        return answer.status == 200

    def has_settled():
        try:
            return node.process.poll() is not None or node.ask("GET", "/kv/bank/none").status != 503
        except OSError:
            return False

    node.start(wait=False)
    wait_for("a start or an exit", has_settled)
    if node.process.poll() is not None:
        assert node.process.returncode > 0, "the node has crashed"
        node.process = None
        return False
    results = [read(path) for path in expected]
    node.kill()
    return all(results)


def change_random_byte(files, draw):
    """Most bytes are zeros, so the function chooses among the others and their neighbors."""
    path = draw.choices(list(files), [len(content) - content.count(0) for content in files.values()])[0]
    content = bytearray(files[path])
    at = draw.randrange(len(content))
    while not any(content[max(at - 2, 0):at + 2]):
        at = draw.randrange(len(content))
    content[at] ^= draw.randrange(1, 256)
    path.write_bytes(content)


def change_random_bytes(cluster, storage):
    node, = cluster.of(1, "--storage", storage)
    for path, value in (DOCUMENTS | REGISTERS).items():
        wait_for(path, lambda path=path, value=value: node.ask("PUT", path, value).status == 200)
    node.stop()
    files = {path: path.read_bytes() for path in (node.dir / "data").glob("*/lane-*") if not path.name.endswith("lock")}
    restored = Node(cluster, 1, "--storage", storage)
    restored.dir = cluster.dir / "restored"
    cluster.nodes.append(restored)
    draw, outcomes = random.Random(SEED), collections.Counter()
    for _ in range(TRIALS):
        for path in set((node.dir / "data").glob("*/lane-*")) - set(files):
            path.unlink()
        for path, content in files.items():
            path.write_bytes(content)
        change_random_byte(files, draw)
        shutil.rmtree(restored.dir, ignore_errors=True)
        restored.dir.mkdir()
        if run("backup", "--data-dir", node.dir / "data", restored.dir / "backup").status == 0:
            assert run("restore", "--data-dir", restored.dir / "data", restored.dir / "backup").status == 0
            assert read_or_fail(restored, DOCUMENTS), "a backup lacks a document"
            outcomes["complete backups"] += 1
        outcomes["served" if read_or_fail(node, DOCUMENTS | REGISTERS) else "detected"] += 1
    print(f"{storage}: {dict(outcomes)}")


def test_random_bytes_in_sqlite(cluster):
    change_random_bytes(cluster, "sqlite")


def test_random_bytes_in_lmdb(cluster):
    change_random_bytes(cluster, "lmdb")


def test_sqlite(cluster):
    repair_changed_value(cluster, "sqlite")


def test_lmdb(cluster):
    repair_changed_value(cluster, "lmdb")


if __name__ == "__main__":
    sys.exit(main(globals()))
