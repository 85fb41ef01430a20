"""Tests that a rescue of the registers never leads to a second, empty consistent database."""
import pathlib
import shutil
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, refused, run, wait_for
from support.consistent import GROUP
from support.redis_client import Client
from support.rescue import find, lose_registers, start_listening, start_replica_and_acceptor, succeed


def test_a_restore_without_the_registers_keeps_one_database(cluster):
    for order in (slice(None), slice(None, None, -1)):
        holder, _ = start_replica_and_acceptor(cluster)
        backup = cluster.dir / "backup"
        assert holder.run("backup", backup).status == 0
        for node in cluster.nodes:
            node.kill()
            shutil.rmtree(node.dir / "data")
        assert run("restore", "--data-dir", holder.dir / "data", backup).status == 0
        for node in cluster.nodes:
            start_listening(node)
        for words in [("acceptors", "--rescue"), ("groups", GROUP, "--rescue", "--confirm")][order]:
            succeed(holder, *words)
        wait_for("both nodes", lambda: all(node.is_ready() for node in cluster.nodes))
        assert [Client(node)("GET", "order") for node in cluster.nodes] == [b"paid", b"paid"]
        assert [Client(node)("SET", "lock", 1, "NX") for node in cluster.nodes] == [b"OK", None]
        for node in cluster.nodes:
            node.kill()
            shutil.rmtree(node.dir / "data")
        shutil.rmtree(backup)


def test_a_member_that_is_down_is_named_until_it_returns(cluster):
    holder, acceptor = start_replica_and_acceptor(cluster)
    lose_registers(acceptor)
    holder.stop()
    succeed(acceptor, "acceptors", "--rescue")
    wait_for("the finding", lambda: "node 1 is down" in (find(acceptor, "group_no_leader") or {}).get("action", ""))
    error = str(Client(acceptor)("SET", "order", "lost"))
    assert error.startswith("NOREPLICAS") and "node 1 is down" in error, error
    holder.start()
    wait_for("the database", acceptor.is_ready)
    assert Client(acceptor)("GET", "order") == b"paid"


def test_a_lost_database_is_created_again_only_on_request(cluster):
    holder, acceptor = start_replica_and_acceptor(cluster)
    holder.kill()
    shutil.rmtree(holder.dir / "data")
    start_listening(holder)
    assert "datacake recover" in wait_for("the finding", lambda: find(acceptor, "group_lost"))["action"]
    assert b"The group is lost" in acceptor.run("groups").out
    refused(acceptor.run("groups", GROUP, "--keep", "7", "--confirm"), 2, "16 hexadecimal digits")
    assert acceptor.run("groups", GROUP, "--delete", "--confirm").status == 0
    wait_for("the new database", lambda: all(Client(node)("GET", "order") is None for node in cluster.nodes))
    wait_for("the end of the finding", lambda: find(acceptor, "group_lost") is None)


if __name__ == "__main__":
    sys.exit(main(globals()))
