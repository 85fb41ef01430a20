#!/usr/bin/env python3
"""A changed byte in a stored value is never served or backed up, and another replica repairs it."""
# ctest: no-asan: store-values and the tests of the backends run the same code under that sanitizer
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, run, wait_for

VALUE = b"balance=1000000"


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
    assert first.run("verify").status == 0
    assert run("backup", "--data-dir", first.dir / "data", cluster.dir / "backup").status == 0
    assert first.get("bank", "account", "?consistency=none").body == VALUE


def test_sqlite(cluster):
    repair_changed_value(cluster, "sqlite")


def test_lmdb(cluster):
    repair_changed_value(cluster, "lmdb")


if __name__ == "__main__":
    sys.exit(main(globals()))
