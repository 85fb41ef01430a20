"""All places for watchers are taken by clients that then vanish, as by a power cut: they send no FIN and no RST. Their places have to be
free again soon. This runs in a network namespace of its own, where the clients' address is taken away."""
import os
import pathlib
import socket
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, Node, main, wait_for

CLIENTS, WATCHERS_MAX = "10.77.0.1", 64
IN_NAMESPACE = "DATACAKE_TEST_IN_NAMESPACE"


def ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True)


def watch(node: Node, source: str) -> socket.socket | None:
    """A connection that watches, or None: there is no place."""
    connection = socket.create_connection(("127.0.0.1", node.http), timeout=60, source_address=(source, 0))
    connection.sendall(b"GET /watch/k HTTP/1.1\r\nHost: localhost\r\n\r\n")
    if connection.recv(4096).startswith(b"HTTP/1.1 200"):
        return connection
    connection.close()
    return None


def test_places_of_clients_that_vanished_are_free_again(cluster: Cluster) -> None:
    node = cluster.add("--idle-s", "1")
    clients = [watch(node, CLIENTS) for _ in range(WATCHERS_MAX)]
    assert all(clients)
    assert watch(node, "127.0.0.1") is None
    ip("address", "delete", f"{CLIENTS}/32", "dev", "lo")
    wait_for("a place for another watcher", lambda: watch(node, "127.0.0.1"))


def enter_namespace() -> None:
    """Starts this script again in a new network namespace."""
    unshare = ["unshare", *([] if os.geteuid() == 0 else ["--user", "--map-root-user"]), "--net"]
    if subprocess.run(["env", *unshare, "true"], capture_output=True, check=False).returncode != 0:
        print("vanished_test: no network namespaces here")
        sys.exit(0)
    os.execvpe("unshare", [*unshare, sys.executable, "-B", *sys.argv], os.environ | {IN_NAMESPACE: "1"})


if IN_NAMESPACE not in os.environ:
    enter_namespace()
ip("link", "set", "lo", "up")
ip("address", "add", f"{CLIENTS}/32", "dev", "lo")
sys.exit(main(globals()))
