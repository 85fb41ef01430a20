"""Starts clusters of `datacake serve` processes on loopback, and sends them HTTP requests and commands."""
import http.client
import itertools
import json
import os
import pathlib
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import urllib.parse
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Self

from support.servers import ENVIRONMENT, PATIENCE_S, Server, free_port, wait_for

CLUSTERS = itertools.count()

Word = str | pathlib.Path
Limit = Callable[[], object] | None  # The child calls the function before its program starts, as to set an rlimit.


def new_cluster_id() -> str:
    """A unique ID keeps out the nodes of another test, whose former peer may have had the port of one of our nodes."""
    return f"test-{os.getpid()}-{next(CLUSTERS)}"


def quote(part: str | bytes) -> str:
    return urllib.parse.quote(part, safe="")


def serve_command(program: Word, node_id: int, listen: str, http_address: str, data: pathlib.Path | None,
                  seeds: Iterable[str]) -> list[Word]:
    return [program, "serve", "--node-id", str(node_id), "--listen", listen, "--http", http_address,
            *(["--data-dir", str(data)] if data else []), *(f"--seed={seed}" for seed in seeds)]


class Result:
    """The exit status and the output of a command that has ended."""

    def __init__(self, done: subprocess.CompletedProcess[bytes]) -> None:
        self.status, self.out, self.err = done.returncode, done.stdout, done.stderr.decode(errors="replace")


def run_program(*words: Word, stdin: bytes = b"", limit: Limit = None) -> Result:
    return Result(subprocess.run(words, input=stdin, capture_output=True, timeout=PATIENCE_S, env=ENVIRONMENT,
                                 preexec_fn=limit, check=False))


class Answer:
    """A complete HTTP response."""

    def __init__(self, response: http.client.HTTPResponse) -> None:
        self.status = response.status
        self.headers = dict(response.getheaders())
        self.stamp = response.getheader("X-Datacake-Timestamp")
        self.body = response.read()

    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def code(self) -> str:
        return str(self.json()["error"]["code"])


class Tls:
    """A self-signed certificate for HTTPS, and a client context that trusts the certificate."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.cert, self.key = directory / "http.pem", directory / "http.key"
        self.flags = ["--http-cert", str(self.cert), "--http-key", str(self.key)]
        self.renew()

    def renew(self, names: str = "IP:127.0.0.1") -> None:
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                        "-days", "2", "-subj", "/CN=datacake", "-addext", f"subjectAltName={names}",
                        "-keyout", self.key, "-out", self.cert], check=True, capture_output=True)
        self.context = ssl.create_default_context(cafile=self.cert)


class Node(Server):
    """A node keeps its ports and its directory across restarts. Changes to `program` and `flags` apply to the next
    start."""

    def __init__(self, cluster: Cluster, node_id: int, *flags: Word) -> None:
        super().__init__(f"node {node_id}", cluster.dir / f"node-{node_id}")
        self.cluster, self.id, self.flags = cluster, node_id, flags
        self.listen, self.http = free_port(), free_port()
        self.program = cluster.program

    def start(self, wait: bool = True, limit: Limit = None) -> Self:
        """The seeds are all other nodes of the cluster that are running."""
        cluster = self.cluster
        seeds = [f"127.0.0.1:{node.listen}" for node in cluster.nodes if node is not self and node.process]
        command = serve_command(self.program, self.id, f"127.0.0.1:{self.listen}", f"127.0.0.1:{self.http}",
                                self.dir / "data" if cluster.has_data else None, seeds)
        self.spawn(*command, *cluster.flags, *cluster.id_flags(self.flags), *(cluster.tls.flags if cluster.tls else []),
                   *self.flags, preexec_fn=limit)
        if wait:
            wait_for(f"node {self.id} ready", lambda: self.is_ready() or self.misses_others())
        return self

    def misses_others(self) -> bool:
        """Returns whether the node cannot become ready yet, because at most half of the nodes are running."""
        running = [node for node in self.cluster.nodes if node.process]
        return 2 * len(running) <= len(self.cluster.nodes) and self.ask_ready().get("code") == "not_enough_nodes"

    def ask_ready(self) -> dict[str, Any]:
        """Returns an empty dictionary if the node is ready, and otherwise the error of /readyz."""
        self.assert_running()
        try:
            answer = self.ask("GET", "/readyz")
            return {} if answer.status == 200 else answer.json()["error"]
        except (OSError, http.client.HTTPException) as error:
            return {"code": "no_answer", "message": str(error)}

    def is_ready(self) -> bool:
        return not self.ask_ready()

    def pause(self) -> None:
        """Stops the process until SIGCONT. Threads run for a moment after the signal, so the method waits for them."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def connect(self) -> socket.socket:
        """Connects to the HTTP port. Like http.client, the connection sends each write immediately."""
        connection = socket.create_connection(("127.0.0.1", self.http), timeout=PATIENCE_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        tls = self.cluster.tls
        return tls.context.wrap_socket(connection, server_hostname="127.0.0.1") if tls else connection

    def client(self) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection("127.0.0.1", self.http)
        connection.sock = self.connect()
        return connection

    def ask(self, method: str, path: str, body: Any = None, headers: Mapping[str, str] = {}) -> Answer:
        connection = self.client()
        try:
            connection.request(method, path, body=body, headers=headers, encode_chunked="Transfer-Encoding" in headers)
            return Answer(connection.getresponse())
        finally:
            connection.close()

    def put(self, keyspace: str, key: str | bytes, value: Any, level: str = "quorum", **headers: str) -> Answer:
        return self.ask("PUT", f"/kv/{quote(keyspace)}/{quote(key)}?consistency={level}", value, headers)

    def get(self, keyspace: str, key: str | bytes, query: str = "") -> Answer:
        return self.ask("GET", f"/kv/{quote(keyspace)}/{quote(key)}{query}")

    def delete(self, keyspace: str, key: str | bytes, level: str = "quorum") -> Answer:
        return self.ask("DELETE", f"/kv/{quote(keyspace)}/{quote(key)}?consistency={level}")

    def status(self) -> Any:
        return self.ask("GET", "/status").json()

    def run(self, *words: Word, stdin: bytes = b"") -> Result:
        """Runs a command of the cluster's program against this node."""
        tls = self.cluster.tls
        address = [f"https://127.0.0.1:{self.http}", "--http-ca", str(tls.cert)] if tls else [
            f"http://127.0.0.1:{self.http}"]
        return run_program(self.cluster.program, *words, "--http", *address, stdin=stdin)


def wait_for_all(nodes: Sequence[Node], *, safe_to_stop: bool = False) -> None:
    """Waits until all nodes are ready in one round, as `datacake wait` would on each of them.

    With safe_to_stop, the function also waits until each node can stop without costing the cluster a majority."""
    def has_signal(node: Node) -> bool:
        return node.is_ready() and (not safe_to_stop or node.ask("GET", "/readyz?safe-to-stop").status == 200)
    wait_for("all nodes safe to stop" if safe_to_stop else "all nodes ready", lambda: all(map(has_signal, nodes)))


class Cluster:
    """A cluster keeps its nodes in a temporary directory, which is in `parent` if that is given.

    Every node gets the flags of the cluster before its own. Unless has_data is false, it also gets a data directory.
    The end of a `with` block kills the nodes and removes the directory."""

    def __init__(self, program: Word, *flags: Word, parent: Word | None = None, has_data: bool = True) -> None:
        self.program, self.flags, self.has_data = program, flags, has_data
        self.id = new_cluster_id()
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="datacake-server-", dir=parent))
        self.tls: Tls | None = None
        self.nodes: list[Node] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.abandon()
        shutil.rmtree(self.dir, ignore_errors=True)

    def id_flags(self, flags: Sequence[Word]) -> list[str]:
        return [] if "--cluster-id" in flags else ["--cluster-id", self.id]

    def add(self, *flags: Word) -> Node:
        node = Node(self, len(self.nodes) + 1, *flags)
        self.nodes.append(node)
        return node.start()

    def of(self, count: int, *flags: Word) -> list[Node]:
        for _ in range(count):
            self.add(*flags)
        self.wait_whole()
        return self.nodes

    def wait_whole(self) -> None:
        def is_whole(node: Node) -> bool:
            status = node.status()
            return bool(status["cluster"]["alive"] == status["store"]["replicas"] == len(self.nodes))
        wait_for("a whole cluster", lambda: all(is_whole(node) for node in self.nodes))

    def wait_equal(self) -> None:
        def are_equal() -> bool:
            stores = [node.status()["store"] for node in self.nodes]
            contents = {(store["live"], store["fingerprint"]) for store in stores}
            return len(contents) == 1 and not any(store["tombstones"] for store in stores)
        wait_for("equal nodes without tombstones", are_equal)

    def end(self) -> None:
        """Stops all nodes gracefully, and checks their exit status."""
        for node in self.nodes:
            if node.process:
                node.stop()

    def abandon(self) -> None:
        for node in self.nodes:
            if node.process:
                node.process.kill()
                node.process.wait()

    def logs(self) -> str:
        """Returns the end of each log, after the nodes that have exited on their own. A negative status is a signal."""
        exited = [f"---- node {node.id} ended with {node.process.returncode}\n" for node in self.nodes
                  if node.process and node.process.poll() is not None]
        logs = [f"---- {log}\n{log.read_text(errors='replace')[-6000:]}\n" for log in sorted(self.dir.rglob("log"))]
        return "".join(exited + logs)
