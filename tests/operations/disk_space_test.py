"""Tests that the files of three nodes shrink when three more nodes join.

DISK_SPACE_MIB and DISK_SPACE_VALUE_BYTES select a larger measurement than CI runs."""
import json
import os
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, wait_for
from support.cluster import wait_for_all
from support.keyspaces import create_sharded, is_settled

VALUE_BYTES = int(os.environ.get("DISK_SPACE_VALUE_BYTES", "10000"))
DOCUMENTS = (int(os.environ.get("DISK_SPACE_MIB", "48")) << 20) // VALUE_BYTES
BATCH = min(2000, 1 + 500_000 // VALUE_BYTES)


def file_bytes(node):
    """Returns the length of the database. SQLite's log does not count, because its size does not follow the data."""
    files = (node.dir / "data" / "store").iterdir()
    return sum(path.stat().st_size for path in files if path.suffix in (".sqlite", ".mdb"))


def grow_to_six(cluster, backend):
    old = list(cluster.of(3, "--storage", backend))
    wait_for_all(old, safe_to_stop=True)
    create_sharded(old[0].run, "orders", 16, 3)
    for first in range(0, DOCUMENTS, BATCH):
        lines = "".join(json.dumps({"key": f"key-{i}", "value": "x" * VALUE_BYTES}) + "\n"
                        for i in range(first, first + BATCH))
        wait_for("a bulk write",
                 lambda body=lines: old[0].ask("POST", "/kv/orders?consistency=all", body).status == 200)
    before = [file_bytes(node) for node in old]
    for _ in range(3):
        cluster.add("--storage", backend)
    wait_for("the end of the moves", lambda: is_settled(old[0].ask("GET", "/cluster/shards").json(), range(1, 7)))

    def ratios():
        return [round(file_bytes(node) / size, 3) for node, size in zip(old, before, strict=True)]
    wait_for("smaller files", lambda: max(ratios()) <= 0.65)
    for i in range(0, DOCUMENTS, DOCUMENTS // 50):
        assert old[0].get("orders", f"key-{i}", "?consistency=all").body == b"x" * VALUE_BYTES
    print(f"{backend}: the files of {before} bytes have shrunk to {ratios()} of their size")


def test_sqlite_files_shrink(cluster):
    grow_to_six(cluster, "sqlite")


def test_lmdb_files_shrink(cluster):
    grow_to_six(cluster, "lmdb")


if __name__ == "__main__":
    sys.exit(main(globals()))
