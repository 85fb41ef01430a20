"""Tests `datacake groups` and its routes on a server whose cluster has three programs that embed the library."""
import os
import pathlib
import signal
import subprocess
import sys

from http_test import fits
from processes import DATACAKE, PATIENCE_S, main, refused, wait_for

HOST = pathlib.Path(DATACAKE).with_name("groups-host")
NAMES = ["accounts", 'jobs/"é" +1']


def start_host(server, node_id, names):
    cluster = server.cluster
    command = [HOST, str(node_id), cluster.id, f"127.0.0.1:{server.listen}", cluster.dir / "host", *names]
    return subprocess.Popen(command, stdin=subprocess.PIPE)


def list_rows(server, *words):
    result = server.run("groups", *words)
    assert result.status == 0, result.err
    return [line.split(maxsplit=6) for line in result.out.decode().splitlines()[1:]]


def get_listing(server):
    listing, description = server.ask("GET", "/groups").json(), server.ask("GET", "/openapi.json").json()
    assert fits({"$ref": "#/components/schemas/Groups"}, listing, description), listing
    return listing


def check_without_groups(server):
    assert get_listing(server) == {"nodes": [], "groups": []}
    refused(server.run("groups", "accounts", "--transfer", "2"), 1, "no live node has a replica")
    refused(server.run("groups", "--transfer", "2"), 2, "name of a group")
    refused(server.run("groups", "accounts", "--transfer", "65536"), 2, "node ID")
    for query in ("prefix=%00", "prefix=%ff", "prefix=" + "x" * 128, "unhealthy=yes"):
        assert server.ask("GET", "/groups?" + query).status == 400, query
    for body in ("", '{"group":"a"}', '{"group":"","leader":2}', '{"group":"a","leader":65538}'):
        assert server.ask("POST", "/groups/transfer", body).status == 400, body


def check_listing_and_transfer(server):
    wait_for("the metrics", lambda: [node.get("replicas") for node in get_listing(server)["nodes"]] == [2, 2, 2])
    wait_for("healthy groups", lambda: [(row[2:4], sorted(row[4].split(",")), row[5:]) for row in list_rows(server)] ==
             [(["0", "yes"], ["2", "3", "4"], ["tally", name]) for name in NAMES])
    wait_for("no unhealthy group", lambda: not list_rows(server, "--unhealthy"))
    for leader in ("2", "3"):
        wait_for("the transfer", lambda to=leader: server.run("groups", NAMES[1], "--transfer", to).status == 0)
        wait_for("the new leader", lambda to=leader: [row[0] for row in list_rows(server, "jobs/")] == [to])
    wait_for("a refusal", lambda: "not a healthy voter" in server.run("groups", "accounts", "--transfer", "1").err)
    wait_for("an unknown name", lambda: server.run("groups", "account", "--transfer", "2").status == 1)
    wait_for("balancing", lambda: b"automatically" in server.run("groups", NAMES[1], "--transfer", "auto").out)


def check_silent_node(server, host):
    host.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, host.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    listing = get_listing(server)
    assert all("error" in node for node in listing["nodes"] if node["id"] == 4), listing
    assert [(group["name"], group["healthy"]) for group in listing["groups"]] == [(name, False) for name in NAMES]
    host.send_signal(signal.SIGCONT)


def test_a_server_operates_the_groups_of_other_nodes(cluster):
    server = cluster.add("--storage", "memory")
    check_without_groups(server)
    wait_for("the acceptor", lambda: server.ask("PUT", "/acceptors", '{"ids":[1]}').status == 200)
    hosts = [start_host(server, node_id, NAMES) for node_id in (2, 3, 4)]
    try:
        check_listing_and_transfer(server)
        check_silent_node(server, hosts[-1])
        for host in hosts:
            host.stdin.close()
        assert [host.wait(PATIENCE_S) for host in hosts] == [0, 0, 0]
    finally:
        for host in hosts:
            host.kill()
            host.wait()


if __name__ == "__main__":
    sys.exit(main(globals()))
