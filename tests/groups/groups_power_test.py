"""The power fails on all nodes of a cluster with groups in files, and no acknowledged write may be lost.

Jepsen found such losses in NATS 2.12.1, also when the file of only one node was truncated or had a flipped bit.

The tests with a damaged file assume that the kernel has written back last.position, which is rarely
synced. With DATACAKE_LOSE_COMMIT_COUNTS=1, that file is lost, the damage goes unnoticed, and the tests fail."""
# ctest: no-asan no-tsan: the nodes replace functions that the sanitizers intercept, and test-groups runs the same code
import os
import pathlib
import shutil
import signal
import sys
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import PATIENCE_S, main, wait_for
from soak.power import lose_commit_counts, lose_unsynced_writes
from support.group_nodes import EXIT_DAMAGED, GROUPS, GroupNode, wait_for_voters


def start_cluster(cluster, group_count):
    nodes = [GroupNode(cluster).start() for _ in range(3)]
    wait_for("the acceptors", lambda: nodes[0].ask("PUT", "/acceptors").status == 200)
    for key in range(group_count):
        nodes[0].write(key, b"0")
    wait_for_voters(nodes, group_count)
    return nodes


def cut_power(nodes, kept_share=0):
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
    for node in nodes:
        node.kill()
        assert any(node.dir.rglob("*.unsynced")), "unsynced.h has not seen the system calls of the backends"
        lose_unsynced_writes(node.dir, kept_share)


class Writer(threading.Thread):
    """Writes increasing numbers to one key, until the node's process is gone."""

    def __init__(self, node, key):
        super().__init__(daemon=True)
        self.node, self.key = node, key
        self.first = self.sent = self.acknowledged = int(node.read(key))
        self.start()

    def run(self):
        while self.node.process:
            self.sent += 1
            response = self.node.try_request("PUT", f"/keys/k{self.key}", b"%d" % self.sent)
            if response and response.status == 200:
                self.acknowledged = self.sent


def test_the_power_fails_everywhere_under_load(cluster):
    nodes = start_cluster(cluster, GROUPS)
    for kept_share in (0, 0.5):
        writers = [Writer(nodes[key % 3], key) for key in range(GROUPS)]
        # These writes are enough for a snapshot in every group.
        wait_for("writes", lambda writers=writers: all(writer.acknowledged > writer.first + 100 for writer in writers))
        cut_power(nodes, kept_share)
        for writer in writers:
            writer.join()
        for node in nodes:
            lose_commit_counts(node.dir)
            node.start()
        for writer in writers:
            value = int(nodes[0].read(writer.key))
            assert writer.acknowledged <= value <= writer.sent, (writer.key, writer.acknowledged, value, writer.sent)
    wait_for_voters(nodes, GROUPS)


def survive_damage(cluster, damage, is_rejected):
    """Only two nodes have a write, and one of them loses it. That node must not elect the third node."""
    intact, damaged, lagging = nodes = start_cluster(cluster, 1)
    value = b"only on two nodes"
    cut_power([lagging])
    intact.write(0, value)
    cut_power([intact, damaged])
    paths = [path for path in (damaged.dir / "data/wal").iterdir() if value in path.read_bytes()]
    assert paths, "the acknowledged write is not on the disk"
    for path in paths:
        data = bytearray(path.read_bytes())
        damage(data, data.index(value))
        path.write_bytes(data)

    if os.environ.get("DATACAKE_LOSE_COMMIT_COUNTS"):
        lose_commit_counts(damaged.dir)
    elif is_rejected:  # The node rejects the file, and the operator deletes it.
        assert damaged.start(wait=False).process.wait(PATIENCE_S) == EXIT_DAMAGED
        shutil.rmtree(damaged.dir / "data/wal")
    damaged.start()
    lagging.start()
    response = lagging.try_request("GET", "/keys/k0")
    assert response is None, response.body
    intact.start()
    assert lagging.read(0) == value
    wait_for_voters(nodes, 1)


def test_one_file_is_also_truncated(cluster):
    def truncate(data, offset):
        del data[offset:]
    survive_damage(cluster, truncate, is_rejected=True)


def test_one_file_also_has_a_flipped_bit(cluster):
    def flip_bit(data, offset):
        data[offset] ^= 1
    survive_damage(cluster, flip_bit, is_rejected=False)


if __name__ == "__main__":
    sys.exit(main(globals()))
