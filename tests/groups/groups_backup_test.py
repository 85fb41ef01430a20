"""Tests that the backup of a server contains the groups of programs, and that its restore returns them."""
# ctest: no-tsan: groups_command_test.py and the other tests of backups run the same threads
import pathlib
import shutil
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from groups_command_test import NAMES, count_commands, running_hosts, set_acceptors, wait_for_members
from processes import main, run


def test_a_server_restores_the_groups_of_programs(cluster):
    server, backup = cluster.add("--acceptors", "manual"), cluster.dir / "backup"
    set_acceptors(server, "1")
    with running_hosts(server, "hosts", [2, 3, 4]) as hosts:
        assert [count_commands(hosts[0], name, submit=3) for name in NAMES] == [3, 3]
        result = server.run("backup", backup)
        assert result.status == 0 and result.out.endswith(b" 2 groups of programs, checked\n"), (result.out, result.err)
    for result in (server.run("backup", cluster.dir / "partial"),
                   run("backup", "--data-dir", server.dir / "data", cluster.dir / "local")):
        assert result.status == 0 and result.out.endswith(b"checked, but partial\n"), (result.out, result.err)
        assert all(f'"{name}"' in result.err for name in NAMES), result.err

    server.stop()
    shutil.rmtree(server.dir / "data")
    result = run("restore", "--new-cluster", "--data-dir", server.dir / "data", backup)
    assert result.status == 0, result.err
    server.start()
    with running_hosts(server, "restored", [2, 3, 4]) as hosts:
        wait_for_members(server, [2, 3, 4])
        assert [count_commands(hosts[0], name, submit=1) for name in NAMES] == [4, 4]


if __name__ == "__main__":
    sys.exit(main(globals()))
