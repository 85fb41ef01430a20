"""Tests `datacake groups` and its routes on a server whose cluster has three programs that embed the library."""
import contextlib
import os
import pathlib
import re
import select
import signal
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from http_test import fits
from processes import DATACAKE, PATIENCE_S, main, refused, wait_for

HOST = pathlib.Path(DATACAKE).with_name("groups-host")
NAMES = ["accounts", 'jobs/"é" +1']


@contextlib.contextmanager
def running_hosts(server, directory, node_ids, names=()):
    command = [server.cluster.id, f"127.0.0.1:{server.listen}", server.cluster.dir / directory, *names]
    hosts = [subprocess.Popen([HOST, str(node_id), *command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
             for node_id in node_ids]
    try:
        yield hosts
        for host in hosts:
            host.stdin.close()
        assert [host.wait(PATIENCE_S) for host in hosts] == [0] * len(hosts)
    finally:
        for host in hosts:
            host.kill()
            host.wait()


def count_commands(host, name, submit=0):
    """Submits commands through the host, and returns the group's number of commands."""
    host.stdin.write((f"+{name}\n" * submit + f"?{name}\n").encode())
    assert select.select([host.stdout], [], [], PATIENCE_S)[0], f"no count of {name}"
    return int(host.stdout.readline())


def operate(server, *words):
    result = server.run("groups", *words)
    assert result.status == 0, result.err
    return result.out.decode()


def get_metric(server, name):
    """Returns the values by node ID."""
    samples = re.findall(rf'(?m)^datacake_groups_{name}{{node="(\d+)"}} (\d+)$', server.ask("GET", "/metrics").body.decode())
    return {int(node): int(value) for node, value in samples}


def wait_for_members(server, node_ids):
    wait_for(f"healthy groups on {node_ids}", lambda: [(row[2:4], sorted(row[4].split(",")), row[5:]) for row in list_rows(server)] ==
             [(["0", "yes"], [str(node_id) for node_id in node_ids], ["tally", name]) for name in NAMES])


def list_rows(server, *words):
    return [line.split(maxsplit=6) for line in operate(server, *words).splitlines()[1:]]


def get_listing(server):
    listing, description = server.ask("GET", "/groups").json(), server.ask("GET", "/openapi.json").json()
    assert fits({"$ref": "#/components/schemas/Groups"}, listing, description), listing
    return listing


def check_without_groups(server):
    assert get_listing(server) == {"nodes": [], "groups": []}
    assert get_metric(server, "up") == {}
    for words, status, text in [
        ("accounts --transfer 2", 1, "no live node has a replica"),
        ("--transfer 2", 2, "name of a group"),
        ("accounts --transfer 65536", 2, "node ID"),
        ("--drain 1", 1, "node 1 is not a live node that hosts groups"),
        ("--undrain 9", 1, "node 9 is not a live node that hosts groups"),
        ("accounts --drain 2", 2, "all groups of a node"),
        ("--drain 2 --undrain 2", 2, "cannot be used together"),
        (f"--backup {server.dir}", 1, "no live node hosts groups"),
        ("--backup relative --node 2", 2, "absolute path"),
        ("accounts --snapshot", 1, "no live node has a replica"),
        ("--snapshot", 2, "name of a group"),
        ("--node 2", 2, "requires --backup"),
        ("accounts --rescue", 2, "add --confirm"),
        ("accounts --rescue", 2, "If the registers are unavailable"),
        ("accounts --delete", 2, "add --confirm"),
        ("accounts --delete --confirm", 1, "no live node has a replica"),
        ("accounts --rescue --confirm", 1, "no live node has a replica"),
    ]:
        refused(server.run("groups", *words.split()), status, text)
    for query in ("prefix=%00", "prefix=%ff", "prefix=" + "x" * 128, "unhealthy=yes"):
        assert server.ask("GET", "/groups?" + query).status == 400, query
    for body in ("", '{"group":"a"}', '{"group":"","leader":2}', '{"group":"a","leader":65538}'):
        assert server.ask("POST", "/groups/transfer", body).status == 400, body
    for route, body in [("drain", '{"node":2}'), ("drain", '{"node":0,"draining":true}'), ("rescue", '{"group":"\\n"}'),
                        ("backup", '{"node":2,"directory":"/%s"}' % ("x" * 900)), ("rescue", '{"group":"a","node":2}')]:
        assert server.ask("POST", "/groups/" + route, body).status == 400, body


def check_listing_and_transfer(server):
    wait_for("the metrics", lambda: [node.get("replicas") for node in get_listing(server)["nodes"]] == [2, 2, 2])
    wait_for_members(server, [2, 3, 4])
    wait_for("no unhealthy group", lambda: not list_rows(server, "--unhealthy"))
    for leader in ("2", "3"):
        wait_for("the transfer", lambda to=leader: server.run("groups", NAMES[1], "--transfer", to).status == 0)
        wait_for("the new leader", lambda to=leader: [row[0] for row in list_rows(server, "jobs/")] == [to])
    wait_for("a refusal", lambda: "not a healthy voter" in server.run("groups", "accounts", "--transfer", "1").err)
    wait_for("an unknown name", lambda: server.run("groups", "account", "--transfer", "2").status == 1)
    wait_for("balancing", lambda: b"automatically" in server.run("groups", NAMES[1], "--transfer", "auto").out)


def check_snapshot(server):
    wait_for("the snapshots", lambda: b"every replica" in server.run("groups", NAMES[0], "--snapshot").out)
    replicas = get_listing(server)["groups"][0]["replicas"]
    assert [(replica["snapshot_index"] > 0, replica["version"]) for replica in replicas] == [(True, 1)] * 3, replicas


def check_silent_node(server, host):
    host.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, host.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    listing = get_listing(server)
    assert all("error" in node for node in listing["nodes"] if node["id"] == 4), listing
    assert [(group["name"], group["healthy"]) for group in listing["groups"]] == [(name, False) for name in NAMES]
    wait_for("no metrics of the silent node", lambda: get_metric(server, "replicas") == {2: 2, 3: 2})
    assert not get_metric(server, "up").get(4)
    host.send_signal(signal.SIGCONT)


def check_metrics(server):
    wait_for("the metrics", lambda: (get_metric(server, "replicas"), get_metric(server, "up")) ==
             ({2: 2, 3: 2, 4: 2}, {2: 1, 3: 1, 4: 1}))
    assert min(get_metric(server, "wal_writes_total").values()) > 0


def check_draining(server):
    operate(server, "--drain", "2")
    wait_for("the draining node", lambda: "node 2 is draining; replicas left: 2" in server.run("groups").err)
    operate(server, "--undrain", "2")
    assert "draining" not in server.run("groups").err
    operate(server, "--drain", "4")
    wait_for("the draining metric", lambda: get_metric(server, "draining") == {2: 0, 3: 0, 4: 1})
    with running_hosts(server, "hosts", [5]):
        wait_for_members(server, [2, 3, 5])
        wait_for("an empty node", lambda: "node 4 is draining; replicas left: 0" in server.run("groups").err)


def set_acceptors(server, ids):
    wait_for("the acceptors", lambda: server.run("acceptors", "--set", ids).status == 0)


def test_a_server_operates_the_groups_of_other_nodes(cluster):
    server = cluster.add("--storage", "memory")
    check_without_groups(server)
    set_acceptors(server, "1")
    with running_hosts(server, "hosts", [2, 3, 4], NAMES) as hosts:
        check_listing_and_transfer(server)
        check_metrics(server)
        check_snapshot(server)
        check_silent_node(server, hosts[-1])
        wait_for_members(server, [2, 3, 4])
        check_draining(server)


def create_backups(server, hosts):
    """Only the backups of nodes 3 and 4 have the last commands, so a rescue must not continue from node 2."""
    backup = str(server.cluster.dir / "backup")
    for name in NAMES:
        assert count_commands(hosts[0], name, submit=10) == 10
    wait_for_members(server, [2, 3, 4])
    refused(server.run("groups", NAMES[0], "--rescue", "--confirm"), 5, "needs no rescue")
    assert operate(server, "--backup", backup, "--node", "2") == f"backed up node 2 to {backup}/node-2\n"
    assert count_commands(hosts[0], NAMES[0], submit=2) == 12
    wait_for_members(server, [2, 3, 4])
    others = server.run("groups", "--backup", backup)
    refused(others, 5, "already contains node-2")
    assert others.out.count(b"backed up") == 2, others.out
    (server.dir / "file").touch()
    refused(server.run("groups", "--backup", str(server.dir / "file"), "--node", "2"), 5, "may be incomplete")
    assert count_commands(hosts[0], NAMES[0], submit=1) == 13


def check_deletion(server, host):
    refused(server.run("groups", "jobs/", "--delete", "--confirm"), 1, "no live node has a replica")
    assert operate(server, NAMES[0], "--delete", "--confirm") == "deleted accounts\n"
    wait_for("erased replicas", lambda: [row[6] for row in list_rows(server)] == NAMES[1:])
    assert [count_commands(host, name) for name in NAMES] == [0, 10]


@contextlib.contextmanager
def restored_cluster(cluster):
    """The hosts are the only acceptors, so their backups must also restore the registers."""
    server = cluster.add("--storage", "memory")
    with running_hosts(server, "hosts", [2, 3, 4]) as hosts:
        set_acceptors(server, "2,3,4")
        assert server.ask("PUT", "/registers/app/owner", b"ada").status == 200
        create_backups(server, hosts)
    server.stop()
    server.start()  # The empty server creates a cluster, and leaves it for the restored hosts.
    with running_hosts(server, "backup", [2, 3, 4]) as hosts:
        wait_for("the restored replicas", lambda: [len(group["replicas"]) for group in get_listing(server)["groups"]] == [3, 3])
        yield server, hosts


def test_a_whole_cluster_is_restored_and_recovered(cluster):
    with restored_cluster(cluster) as (server, hosts):
        result = server.run("recover", "--confirm")
        assert result.status == 0, result.err
        wait_for("the restored register", lambda: server.ask("GET", "/registers/app/owner").body == b"ada")
        wait_for_members(server, [2, 3, 4])
        assert [count_commands(hosts[0], name) for name in NAMES] == [12, 10]


def test_a_whole_cluster_is_restored_and_rescued(cluster):
    with restored_cluster(cluster) as (server, hosts):
        assert re.match("accounts continues from the replica on node [34];", operate(server, NAMES[0], "--rescue", "--confirm"))
        operate(server, NAMES[1], "--rescue", "--confirm")
        wait_for("the rescue of the registers", lambda: server.run("acceptors", "--rescue").status == 0)
        wait_for("the restored register", lambda: server.ask("GET", "/registers/app/owner").body == b"ada")
        wait_for_members(server, [2, 3, 4])
        assert [count_commands(hosts[0], name) for name in NAMES] == [12, 10]
        header, row, _ = operate(server).splitlines()
        assert header.index("kind") == row.index("tally"), (header, row)
        check_deletion(server, hosts[0])


if __name__ == "__main__":
    sys.exit(main(globals()))
