"""Tests that a backup of any node restores as a new cluster, and that a copied data directory recovers."""
import pathlib
import shutil
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Node, main, refused, run, wait_for
from support.consistent import CONSISTENT, start_together, wait_for_voters
from support.redis_client import Client


def write_data(node):
    assert Client(node)("SET", "order", "paid") == b"OK"
    assert node.ask("PUT", "/registers/ids/next", b"42").status == 200
    assert node.put("docs", "key", b"value").status == 200


def assert_serves_data(node):
    assert Client(node)("GET", "order") == b"paid"
    assert Client(node)("SET", f"lock-{node.id}", 1, "NX") == b"OK"
    assert node.ask("GET", "/registers/ids/next").body == b"42"
    assert node.get("docs", "key", "?consistency=quorum").body == b"value"
    assert node.put("docs", "other", b"value").status == 200


def erase(nodes):
    for node in nodes:
        if node.process:
            node.kill()
        shutil.rmtree(node.dir / "data")


def restore(node, backup):
    return run("restore", "--new-cluster", "--data-dir", node.dir / "data", backup)


def test_a_backup_of_a_node_without_votes_becomes_a_cluster(cluster):
    voters = list(start_together(cluster, *CONSISTENT))
    extra = Node(cluster, 4, *CONSISTENT, "--storage", "lmdb")
    cluster.nodes.append(extra)
    extra.start()
    write_data(voters[0])
    network, local = cluster.dir / "network", cluster.dir / "local"
    result = extra.run("backup", network)
    assert result.status == 0 and "warning" not in result.err, result.err
    assert not list((extra.dir / "data").glob("backup-*"))
    assert run("backup", "--data-dir", extra.dir / "data", local).status == 0
    erase(cluster.nodes)

    refused(restore(extra, local), 5, "lacks the consistent Redis databases")
    assert not list(extra.dir.glob("data*"))
    (extra.dir / "data/store").mkdir(parents=True)  # An interrupted restore leaves these files.
    (extra.dir / "data/store/lane-000.mdb").write_bytes(b"half")
    (extra.dir / "data/unfinished").touch()
    result = restore(extra, network)
    assert result.status == 0 and b"restored node 4 as a new cluster" in result.out, result.err
    assert run("backup", "--verify", network).status == 0

    extra.start(wait=False)
    wait_for("the restored node", extra.is_ready)
    assert_serves_data(extra)
    cluster.nodes.remove(voters.pop())
    for node in voters:
        node.start(wait=False)
    wait_for_voters(cluster.nodes)
    extra.kill()
    wait_for("a new leader", lambda: Client(voters[0])("GET", "order") == b"paid")
    assert_serves_data(voters[0])


def test_the_files_of_a_voter_become_a_cluster(cluster):
    nodes = start_together(cluster, *CONSISTENT)
    nodes[2].stop()  # Every write now needs node 2.
    wait_for("a leader", lambda: Client(nodes[0])("GET", "order") is None)
    write_data(nodes[0])
    nodes[1].stop()
    assert run("backup", "--data-dir", nodes[1].dir / "data", cluster.dir / "backup").status == 0
    erase(nodes)
    assert restore(nodes[1], cluster.dir / "backup").status == 0
    nodes[1].start(wait=False)
    wait_for("the restored node", nodes[1].is_ready)
    assert_serves_data(nodes[1])


def test_a_backup_of_a_drained_node_becomes_a_cluster(cluster):
    first, _, drained = start_together(cluster, *CONSISTENT)
    write_data(first)
    assert first.run("forget", "3", "--drain", "--confirm").status == 0
    assert drained.run("backup", cluster.dir / "backup").status == 0
    erase(cluster.nodes)
    assert restore(drained, cluster.dir / "backup").status == 0
    drained.start(wait=False)
    wait_for("the restored node", drained.is_ready)
    assert_serves_data(drained)


def test_a_backup_of_the_last_survivor_becomes_a_cluster(cluster):
    """Without a leader, the node sends its own log. Version 0.3.0 accepts only database files in that download."""
    first, second, survivor = start_together(cluster, *CONSISTENT)
    write_data(survivor)
    assert Client(survivor)("SET", "large", "x" * 2000000) == b"OK"
    wait_for_voters(cluster.nodes)
    assert survivor.run("backup", cluster.dir / "complete").status == 0  # The node has now caught up.
    first.kill()
    second.kill()
    result = survivor.run("backup", cluster.dir / "backup")
    assert result.status == 0 and "could not catch up with a leader" in result.err, result.err
    assert [path.name for path in (cluster.dir / "backup/wal").iterdir()] == ["lane-000.sqlite"]
    erase(cluster.nodes)
    assert restore(survivor, cluster.dir / "backup").status == 0
    survivor.start(wait=False)
    wait_for("the restored node", survivor.is_ready)
    assert_serves_data(survivor)
    assert Client(survivor)("STRLEN", "large") == 2000000


def test_a_backup_of_a_restored_cluster_starts_without_a_new_cluster(cluster):
    node = cluster.add(*CONSISTENT)
    write_data(node)
    for name, flags in ("first", ["--new-cluster"]), ("second", []):
        wait_for("a ready node", node.is_ready)
        assert node.run("backup", cluster.dir / name).status == 0
        erase([node])
        assert run("restore", *flags, "--data-dir", node.dir / "data", cluster.dir / name).status == 0
        node.start(wait=False)
    wait_for("the HTTP port", lambda: node.ask_ready().get("code") != "no_answer")
    result = node.run("recover", "--confirm")
    assert result.status == 0, result.err
    wait_for("the recovered node", node.is_ready)
    assert_serves_data(node)


def test_a_copied_directory_of_a_single_node_recovers(cluster):
    node = cluster.add(*CONSISTENT)
    write_data(node)
    node.stop()
    (node.dir / "data").rename(node.dir / "original")
    shutil.copytree(node.dir / "original", node.dir / "data")
    node.start(wait=False)
    wait_for("the HTTP port", lambda: node.ask_ready().get("code") != "no_answer")
    assert node.run("recover").status != 0 and not node.is_ready()
    result = node.run("recover", "--confirm")
    assert result.status == 0, result.err
    wait_for("the recovered node", node.is_ready)
    assert_serves_data(node)


if __name__ == "__main__":
    sys.exit(main(globals()))
