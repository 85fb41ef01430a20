"""Tests `datacake redis` with real processes. apps/datacake/redis_server/conf_test.c tests the syntax of redis.conf."""
import base64
import hashlib
import pathlib
import re
import sys
import urllib.request

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main, refused, wait_for
from support.cluster import Tls, run_program
from support.redis_client import Client
from support.servers import Server, free_port

NODE_OFFSET, HTTP_OFFSET = 622, 1622


class Redis(Server):
    def __init__(self, cluster, name):
        super().__init__(name, cluster.dir / name)
        self.program, self.port = cluster.program, free_port(NODE_OFFSET, HTTP_OFFSET)
        self.data = self.dir / "datacake-data"

    def start(self, *words):
        self.starts = self.log().count(" serves http")
        self.spawn(pathlib.Path(self.program).resolve(), "redis", *words, "--drain-s", 0, cwd=self.dir)
        self.wait_log(" serves http", self.starts + 1)
        return self

    def on_port(self, *words):
        return self.start("--port", self.port, *words)

    def log(self):
        return (self.dir / "log").read_text() if (self.dir / "log").exists() else ""

    def wait_log(self, text, count=1):
        wait_for(text, lambda: self.assert_running() or self.log().count(text) >= count)

    def run(self, *words, stdin=b""):
        return run_program(self.program, *words, "--http", str(self.port + HTTP_OFFSET), stdin=stdin)

    def wait_ready(self):
        assert self.run("wait").status == 0

    def status(self, name):
        return re.search(rf"^{name} +(.*)", self.run("status").out.decode(), re.MULTILINE)[1]


def check(cluster, *words, conf=None):
    """With --check, the command listens on no port."""
    path = cluster.dir / "redis.conf"
    path.write_text(conf or "")
    return run_program(cluster.program, "redis", path, "--dir", cluster.dir, "--check", *words)


def test_three_commands_form_a_cluster_that_survives_restarts(cluster: Cluster) -> None:
    with Redis(cluster, "b") as second, Redis(cluster, "a") as first, Redis(cluster, "c") as third:
        nodes = first, second, third
        second.on_port("--join", f"localhost:{first.port}")
        second.kill()
        second.on_port()  # The node has never reached its seed, and must still not create a cluster.
        assert "--bootstrap-expect is 0" in second.status("ready")
        first.on_port()
        third.on_port("--join", f":{first.port}")
        for node in nodes:
            node.wait_ready()
        wait_for("three voters", lambda: first.status("voters").count(",") == 2)
        client = Client(second.port)
        assert client("SELECT", 15) == b"OK" and client("SET", "lock", "a", "NX") == b"OK"
        ids = [node.status("node") for node in nodes]
        for node in nodes:
            node.kill()
        third.port = free_port(NODE_OFFSET, HTTP_OFFSET)
        for node in nodes:
            node.on_port()
        for node in nodes:
            node.wait_ready()
        client = Client(third.port)
        assert client("SELECT", 15) == b"OK" and client("GET", "lock") == b"a"
        assert [node.status("node") for node in nodes] == ids and len(set(ids)) == 3
        for node in nodes:
            node.stop()


def test_a_new_node_changes_an_id_that_is_in_use(cluster: Cluster) -> None:
    with Redis(cluster, "a") as first, Redis(cluster, "b") as second:
        taken = re.search(r"node (\d+) is valid", check(cluster, f"--port={second.port}").out.decode())[1]
        first.on_port("--node-id", taken).wait_ready()
        assert Client(first.port)("SET", "key", "value") == b"OK"
        second.on_port("--join", first.port).wait_log("is ready")
        assert "starts again with another ID" in second.log()
        assert first.status("node") == taken != second.status("node")
        assert f"node-id {second.status('node')}\n" in (second.data / "node").read_text()
        assert Client(second.port)("GET", "key") == b"value"
        second.stop()


def test_the_settings_of_a_file_take_effect(cluster: Cluster) -> None:
    with Redis(cluster, "a") as first, Redis(cluster, "b") as second:
        (first.dir / "home").mkdir(parents=True)
        (first.dir / "home/secret.conf").write_text('requirepass "two words"\n')
        (first.dir / "redis.conf").write_text(
            f"bind 127.0.0.1 -::1\nport {first.port}\ndir home\ninclude *.conf\ndaemonize yes\nsave 900 1\n"
            "maxmemory 1gb\nmaxmemory-policy allkeys-lru\nmaxclients 77\nnotify-keyspace-events Ex\nio-threads 2\n"
            "unixsocket r.sock\nunixsocketperm 700\nclient-output-buffer-limit replica 256mb 64mb 60\n"
            "client-output-buffer-limit pubsub 1mb 1mb 5\n")
        first.start("redis.conf", "--maxmemory", "100mb", "--save", "").wait_log("is ready")
        assert "does not support: daemonize\n" in first.log() and "do not apply to Datacake: save\n" in first.log()
        assert (first.dir / "home/datacake-data/wal").is_dir()
        assert (first.dir / "home/r.sock").stat().st_mode & 0o777 == 0o700
        client = Client(first.dir / "home/r.sock")
        assert "NOAUTH" in str(client("GET", "key")) and "WRONGPASS" in str(client("AUTH", "two"))
        assert client("AUTH", "two words") == client("SET", "key", "value") == b"OK"
        assert "datacake config set requirepass" in str(client("CONFIG", "SET", "requirepass", "new"))
        for name, value in {"maxmemory": b"104857600", "maxmemory-policy": b"allkeys-lru", "maxclients": b"77",
                            "notify-keyspace-events": b"xE",
                            "client-output-buffer-limit": b"pubsub 1048576 1048576 5"}.items():
            assert client("CONFIG", "GET", name)[1].endswith(value), client("CONFIG", "GET", name)

        refused(first.run("status"), 5, "authentication")
        login = {"Authorization": "Basic " + base64.b64encode(b"default:two words").decode()}
        url = f"http://127.0.0.1:{first.port + HTTP_OFFSET}/status"
        assert urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
            urllib.request.Request(url, headers=login)).status == 200

        second.on_port("--join", first.port)
        second.wait_log("no seed has responded")
        assert second.status("alive") == "1"
        second.stop()
        second.on_port("--requirepass", "two words").wait_log("is ready")
        assert b"two words" not in pathlib.Path(f"/proc/{second.process.pid}/cmdline").read_bytes()
        client = Client(second.port)
        assert client("AUTH", "default", "two words") == b"OK" and client("GET", "key") == b"value"
        second.stop()
        first.stop()


def test_new_users_start_with_all_channels_on_request(cluster: Cluster) -> None:
    with Redis(cluster, "a") as first:
        first.on_port("--user", "chat", "on", ">secret", "~*", "+@all", "-acl|save", "--acl-pubsub-default",
                      "allchannels").wait_log("is ready")
        client = Client(first.port)
        assert client("AUTH", "chat", "secret") == b"OK" and client("PUBLISH", "lobby", "hello") == 0
        assert client("ACL", "SETUSER", "open", "(+get)") == b"OK"
        assert client("CONFIG", "SET", "acl-pubsub-default", "resetchannels") == b"OK"
        assert client("ACL", "SETUSER", "closed") == b"OK"
        assert {b"user open off &* -@all (&* -@all +get)", b"user closed off resetchannels -@all"} <= set(
            client("ACL", "LIST"))


def test_tls_port(cluster: Cluster) -> None:
    tls = Tls(cluster.dir)
    with Redis(cluster, "a") as node:
        node.start("--port", 0, "--tls-port", node.port, "--tls-cert-file", tls.cert, "--tls-key-file", tls.key,
                   "--tls-auth-clients", "no")
        assert Client(node.port, tls.context)("ECHO", "hello") == b"hello"


def test_a_file_from_config_rewrite_is_accepted(cluster: Cluster) -> None:
    user = f"user default on #{hashlib.sha256(b'secret').hexdigest()} ~* &* +@all"
    for conf in "user default on nopass sanitize-payload ~* &* alldbs +@all", f"{user} # comment\nrequirepass secret":
        assert check(cluster, conf=conf).status == 0


def test_cluster_enabled_makes_the_port_a_cluster_port(cluster: Cluster) -> None:
    with Redis(cluster, "a") as node:
        node.on_port("--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.2")
        assert Client(node.port)("CLUSTER", "SLOTS")[0][2][:2] == [b"127.0.0.2", node.port]


def test_unsafe_settings_are_refused_and_change_nothing(cluster: Cluster) -> None:
    for conf, advice in {"replicaof 127.0.0.1 1": "--join", 'rename-command FLUSHAL ""': "Unknown command",
                         "user app on secret": "user app: Error", "user app\nuser app": "defined twice",
                         "aclfile users.acl": "cannot read the aclfile", "loadmodule json.so": "no modules",
                         "\nrequirepas secret": "redis.conf:2: unknown directive requirepas",
                         "tls-port 1": "tls-auth-clients no", "port 1\ntls-port 2": "only one Redis port",
                         "port 0": "unixsocket", "port 65000": "set --listen",
                         "join redis://a": "--join must be", "node-id = 1": "--config"}.items():
        result = check(cluster, conf=conf)
        refused(result, 2, advice)
        assert "secret" not in result.err
    for flag in "--redis", "--http", "--listen":
        refused(check(cluster, flag, "0.0.0.0:1", "--public", "127.0.0.1:1"), 2, "anyone who can reach 0.0.0.0:1")
    assert "no authentication" in check(cluster, conf="bind 0.0.0.0\nprotected-mode no").err
    assert "listening on 127.0.0.1 instead of 0.0.0.0" in check(cluster, conf="bind * -::*").err
    assert "whereas Redis without bind" in check(cluster, conf="requirepass secret").err
    assert check(cluster, "--public", "1", conf="bind 0.0.0.0\nrequirepass secret").status == 0
    assert [path.name for path in cluster.dir.iterdir()] == ["redis.conf"]


def test_users_without_a_cluster_key_get_a_warning(cluster: Cluster) -> None:
    users, key = cluster.dir / "users", cluster.dir / "key"
    key.touch(0o600)
    key.write_bytes(run_program(cluster.program, "keygen").out)
    assert run_program(cluster.program, "user", users, "anna", "admin").status == 0
    for flags in (), ("--cluster-key", key), ("--listen", "2"):
        result = check(cluster, "--users", users, *flags)
        assert result.status == 0 and ("--users does not protect" in result.err) == (not flags), flags


def test_the_files_of_redis_are_not_passed_over(cluster: Cluster) -> None:
    (cluster.dir / "appendonlydir").mkdir()
    (cluster.dir / "old.rdb").write_text("REDIS")
    assert check(cluster).status == 0
    refused(check(cluster, conf="dbfilename old.rdb"), 2, f"datacake import {cluster.dir}/old.rdb")
    (cluster.dir / "appendonlydir/appendonly.aof.manifest").touch()
    refused(check(cluster, conf="dbfilename old.rdb"), 2, f"datacake import {cluster.dir}/old.rdb")
    refused(check(cluster, conf="dbfilename old.rdb\nappendonly yes"), 2, f"import {cluster.dir}/appendonlydir")
    refused(check(cluster), 2, f"datacake import {cluster.dir}/appendonlydir")
    with Redis(cluster, "a") as node:
        node.on_port("--dir", cluster.dir, "--data-dir", cluster.dir / "datacake-data").stop()
    result = check(cluster)
    assert result.status == 0 and "import it unless you already have" in result.err


def test_a_second_node_needs_its_own_directory_and_port(cluster: Cluster) -> None:
    with Redis(cluster, "a") as node:
        node.on_port()
        again = cluster.program, "redis", f"--port={node.port}", "--dir"
        refused(run_program(*again, node.dir), 5, "another --dir")
        refused(run_program(*again, cluster.dir / "b"), 5, "another --port")
        assert not (cluster.dir / "b").exists()


def test_a_file_of_serve_keeps_its_databases(cluster: Cluster) -> None:
    (cluster.dir / "serve.conf").write_text("redis-db = 1=data\n")
    with Redis(cluster, "a") as node:
        node.on_port("--config", cluster.dir / "serve.conf")
        assert (node.data / "consistent").read_text().split()[:2] == ["0", "2"]


def test_serve_accepts_short_addresses(cluster: Cluster) -> None:
    for host in "", ":", "localhost:":
        flags = [f"--{flag}={host}{port}" for port, flag in enumerate(("listen", "public", "http", "redis", "seed"), 1)]
        serve = cluster.program, "serve", "--check", "--node-id=1", "--storage=memory", *flags
        assert run_program(*serve).status == 0
        refused(run_program(*serve, "--http=127.0.0.1:4"), 5, "--redis 127.0.0.1:4 use the same port")


if __name__ == "__main__":
    sys.exit(main(globals()))
