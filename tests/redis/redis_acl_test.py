"""Tests that replicated users survive restarts and restores, and that their passwords stay out of sight."""
import hashlib
import json
import pathlib
import shutil
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import main, run, wait_for
from support.consistent import CONSISTENT, start_together
from support.redis_client import Client

OLD, NEW = "the-old-password", "the-new-password"


def assert_requires_new_password(node):
    client = Client(node)
    assert "NOAUTH" in str(client("PING")) and "WRONGPASS" in str(client("AUTH", OLD))
    assert client("AUTH", NEW) == b"OK"
    return client


def test_users_survive_a_restart_without_a_majority_and_a_restore(cluster):
    nodes = start_together(cluster, *CONSISTENT)
    admin, last = Client(nodes[0]), nodes[2]
    assert admin("ACL", "SETUSER", "default", f">{OLD}", f">{NEW}") == b"OK"
    assert Client(last)("AUTH", OLD) == b"OK"
    assert admin("ACL", "SETUSER", "default", f"<{OLD}") == b"OK"
    result = last.run("backup", cluster.dir / "backup")
    assert result.status == 0 and "warning" not in result.err, result.err
    for node in nodes:
        node.kill()
    last.start(wait=False)
    assert_requires_new_password(last)

    last.kill()
    shutil.rmtree(last.dir / "data")
    assert run("restore", "--new-cluster", "--data-dir", last.dir / "data", cluster.dir / "backup").status == 0
    last.start(wait=False)
    client = assert_requires_new_password(last)
    wait_for("the restored node", last.is_ready)
    assert client("ACL", "SETUSER", "shop", "on") == b"OK"
    log = cluster.logs()
    assert not any(secret in log for word in (OLD, NEW) for secret in (word, hashlib.sha256(word.encode()).hexdigest()))


def test_http_resets_a_lost_password_but_cannot_read_the_register(cluster):
    node = cluster.add(*CONSISTENT)
    wait_for("a ready node", node.is_ready)
    assert Client(node)("CONFIG", "SET", "requirepass", OLD) == b"OK"
    for path in ("/registers/%02redis/users", "/registers/%02redis"):
        assert node.ask("GET", path).status == 400
    body = json.dumps({"commands": [["CONFIG", "SET", "requirepass", NEW]]})
    assert node.ask("POST", "/redis/0", body).status == 200
    assert_requires_new_password(node)


if __name__ == "__main__":
    sys.exit(main(globals()))
