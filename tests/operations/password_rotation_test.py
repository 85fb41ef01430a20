"""Tests a node that returns after it has missed a whole rotation of the password."""
import contextlib
import pathlib
import re
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main, wait_for
from redis_command_test import Redis
from settings_test import change, log_in, settings_of


def test_a_removed_node_returns_only_with_the_current_password(cluster: Cluster) -> None:
    files = {name: cluster.dir / name for name in ("oldest", "old", "new")}
    for name, path in files.items():
        path.write_text(name)

    def admin(name):
        return "--http-user", "default", "--http-password", files[name]

    def rotate(node, previous, current):
        change(node, "set", "requirepass", "--password-file", files[current], *admin(previous))
        change(node, "unset", "previous-requirepass", *admin(current))

    with contextlib.ExitStack() as stack:
        first, second, absent = nodes = [stack.enter_context(Redis(cluster, name)) for name in "abc"]
        for node in nodes:
            node.on_port("--requirepass-file", files["oldest"], *(() if node is first else ("--join", first.port)))
        assert all(node.run("wait", "--safe-to-stop", *admin("oldest")).status == 0 for node in nodes)
        rotate(first, "oldest", "old")  # The absent node then has a stored password, which overrides its flags.
        absent_id = re.findall(r"node (\d+) serves http", absent.log())[-1]
        absent.stop()
        wait_for("the removal", lambda: first.run("forget", absent_id, "--confirm", *admin("old")).status == 0)
        rotate(second, "old", "new")
        change(first, "set", "replace-after", "400", *admin("new"))
        assert log_in(first, "new")("SET", "key", "after the rotation") == b"OK"

        absent.on_port("--requirepass-file", files["old"])
        first.wait_log("the peer has another cluster key")
        assert absent.run("wait", "--timeout", "100ms", *admin("old")).status == 5
        assert not log_in(absent, "new") and not log_in(first, "old")
        absent.stop()

        absent.on_port("--requirepass-file", files["new"])
        assert not log_in(absent, "old")
        assert absent.run("wait", *admin("new")).status == 0
        assert log_in(absent, "new")("GET", "key") == b"after the rotation"
        assert settings_of(absent, *admin("new"))["replace-after"]["value"] == "400"
        assert not any(log_in(node, "old") for node in nodes)


if __name__ == "__main__":
    sys.exit(main(globals()))
