"""Three `datacake redis` commands of an artifact give a cluster.

Usage: cluster_test.py image ARTIFACTS, or cluster_test.py tarball ARTIFACTS ROOT, where ROOT is an installed system."""
import json
import pathlib
import sys
import time

from sandbox import USER, Container, isolate, run, unpack_image, volume
from support.redis_client import Client
from support.servers import wait_for

ARTIFACTS = pathlib.Path(sys.argv[2])
PORTS = [6379, 6380, 6381]


def from_image(work):
    bundle = unpack_image(ARTIFACTS, work)
    process = json.loads((bundle / "config.json").read_text())["process"]
    assert process["args"] == ["datacake", "redis"] and process["user"]["uid"] == USER, process
    home = bundle / "rootfs" / process["cwd"].lstrip("/")
    assert home.stat().st_uid == USER  # A new volume gets the owner of this directory.
    environment = dict(entry.split("=", 1) for entry in process["env"])
    return [Container(work / f"node-{port}", bundle / "rootfs", {process["cwd"]: volume(work / f"data-{port}")},
                      environment, process["cwd"]) for port in PORTS]


def from_tarball(work):
    run("tar", "-C", volume(work / "opt"), "--strip-components=1", "-xf", *ARTIFACTS.glob("*-linux-*.tar.gz"))
    nodes = [Container(work / f"node-{port}", pathlib.Path(sys.argv[3]),
                       {"/opt": work / "opt", "/tmp": volume(work / f"data-{port}")},
                       {"PATH": "/opt/bin:/usr/bin:/bin"}, "/tmp") for port in PORTS]
    print(nodes[0].execute(["grep", "PRETTY_NAME", "/etc/os-release"]).stdout, end="")
    return nodes


def test(work):
    nodes = from_image(work) if sys.argv[1] == "image" else from_tarball(work)
    began = time.monotonic()
    nodes[0].start(["datacake", "redis"])
    for node, port in zip(nodes[1:], PORTS[1:]):
        node.start(["datacake", "redis", "--port", str(port), "--join", "6379"])
    try:
        for node in nodes:
            wait_for("the ready line", lambda node=node: node.assert_running() or "is ready" in node.log_tail(1000))
        clients = [Client(port) for port in PORTS]
        for count, client in enumerate(clients, 1):
            assert client("RPUSH", "jobs", count) == count
        print(f"all three nodes serve after {time.monotonic() - began:.1f} s")
        wait_for("three voters", lambda: nodes[0].execute(["datacake", "wait", "--safe-to-stop"]).returncode == 0)
        nodes[0].stop()
        wait_for("a read", lambda: clients[2]("LRANGE", "jobs", 0, -1) == [b"1", b"2", b"3"])
    except BaseException:
        for node in nodes:
            print(f"---- {node.label}\n{node.log_tail()}")
        raise


isolate(test)
