"""Tests that the users, addresses, log file and service of a Redis deployment work with `datacake redis`."""
import os
import pathlib
import re
import signal
import socket
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main, refused, wait_for
from redis_command_test import HTTP_OFFSET, Redis, check
from support.cluster import run_program
from support.redis_client import Client
from support.servers import PATIENCE_S


def start(node, conf, *words, acl=None):
    node.dir.mkdir(exist_ok=True)
    (node.dir / "redis.conf").write_text(f"port {node.port}\n{conf}\n")
    if acl is not None:
        (node.dir / "users.acl").write_text(acl)
    node.start("redis.conf", *words).wait_log("is ready")


def log_in(node, *words):
    client = Client(node.port)
    assert client("AUTH", *words) == b"OK"
    return client


def reload(node, acl, text, count=1):
    (node.dir / "users.acl").write_text(acl)
    node.process.send_signal(signal.SIGHUP)
    node.wait_log(text, count)


def test_the_users_of_an_acl_file_apply_and_are_reloaded(cluster: Cluster) -> None:
    admin = "user default off\nuser anna on >a ~* &* +@all\n"
    with Redis(cluster, "a") as node:
        start(node, 'aclfile users.acl\nuser cron on ">two words" ~* +ping',
              acl=f"# users\r\n\n{admin}user shop on >s ~cart:* +@all (~price +get)\nuser gone on >g +ping")
        assert "NOAUTH" in str(Client(node.port)("GET", "key"))
        anna, shop, gone = log_in(node, "anna", "a"), log_in(node, "shop", "s"), log_in(node, "gone", "g")
        assert log_in(node, "cron", "two words")("PING") == b"PONG"
        assert shop("SET", "cart:1", "x") == b"OK" and shop("GET", "price") is None
        assert "NOPERM" in str(shop("SET", "price", "0"))
        assert "NOPERM" in str(shop("EVAL", "return redis.call('set', 'price', 0)", 0))
        assert "defined in the aclfile" in str(anna("ACL", "SETUSER", "shop", "allkeys"))
        assert anna("ACL", "SETUSER", "new", "on", ">n", "+ping") == b"OK" and log_in(node, "new", "n")
        assert sorted(anna("ACL", "USERS")) == [b"anna", b"cron", b"default", b"gone", b"new", b"shop"]

        reload(node, "user shop on hunter2", "user shop: Error")
        reload(node, "user shop on >s", "the default user would need no password")
        assert gone("PING") == b"PONG" and "hunter2" not in node.log()
        reload(node, f"{admin}user shop on >s ~* +@all", "reloaded the aclfile")
        assert gone.file.read() == b"" and shop("SET", "price", "0") == b"OK"
        reload(node, f"{admin}user shop on >other ~* +@all", "reloaded the aclfile", 2)
        assert shop.file.read() == b"" and anna("GET", "price") == b"0"

        (node.dir / "users.acl").write_text("user shop on hunter2")
        assert "user shop: Error" in str(anna("ACL", "LOAD"))
        (node.dir / "users.acl").write_text(f"{admin}user late on >l ~* +@all")
        assert anna("ACL", "LOAD") == b"OK" and b"late" in anna("ACL", "USERS")
        late = log_in(node, "late", "l")
        (node.dir / "users.acl").write_text(admin)
        assert late("ACL", "LOAD") == b"OK" and late.file.read() == b""
        assert "NOPERM" in str(log_in(node, "new", "n")("ACL", "LOAD")) and anna("CLIENT", "CAPA", "redirect") == b"OK"
        node.stop()


def list_generated_secrets(cluster, conf, *words):
    """Returns the flags that would get a generated secret, and fails if the node refuses the configuration."""
    result = check(cluster, *words, conf=conf)
    assert result.status == 0 and b"is valid" in result.out, result.err
    return re.findall(r"requires the secret in \S+ \(--(\S+)\)", result.err)


def test_users_and_private_sockets_protect_the_other_ports(cluster: Cluster) -> None:
    users = "user default on >secret ~* &* +@all"
    shared = f"{users}\nrequirepass secret\nrename-command KEYS ''"
    assert list_generated_secrets(cluster, shared) == []
    assert "the cluster key comes from requirepass" in check(cluster, conf=shared).err
    for conf in (users, "port 0\nunixsocket r.sock", "user default on nopass ~a +get", f"{users}\nrequirepass other",
                 f"{users} -set\nrequirepass secret", "user default off\nrequirepass secret"):
        assert list_generated_secrets(cluster, conf) == ["cluster-key", "http-token"]
        assert list_generated_secrets(cluster, conf, "--http", "1") == ["cluster-key"]
        assert list_generated_secrets(cluster, conf, "--listen", "2") == ["http-token"]
        assert list_generated_secrets(cluster, conf, "--http", "1", "--listen", "2") == []
        refused(check(cluster, "--join", "1", conf=conf), 2, "needs the key of its cluster")
    assert [path.name for path in cluster.dir.iterdir()] == ["redis.conf"]
    with Redis(cluster, "a") as first, Redis(cluster, "b") as second:
        start(first, users)
        token, key = first.dir / "datacake-http-token", first.dir / "datacake-cluster-key"
        assert token.read_text() != key.read_text() and (token.stat().st_mode | key.stat().st_mode) & 0o077 == 0
        refused(first.run("status"), 5, "--http-token")
        assert first.run("status", "--http-token", token).status == 0
        assert log_in(first, "secret")("SET", "key", "value") == b"OK"
        start(second, users, "--join", first.port, "--cluster-key", key)
        assert log_in(second, "secret")("GET", "key") == b"value"


def test_a_renamed_command_is_forbidden(cluster: Cluster) -> None:
    renames = 'rename-command FLUSHALL ""\nrename-command KEYS hidden\nuser default ON NOPASS ~* &* +@all\n'
    with Redis(cluster, "a") as node:
        start(node, renames + "requirepass secret\nuser app on >a (~* +@all)")
        assert "NOAUTH" in str(Client(node.port)("PING"))
        for client in log_in(node, "secret"), log_in(node, "app", "a"):
            for words in ("SET", "key", "value"), ("FLUSHALL",), ("EVAL", "redis.call('flushall')", 0), ("KEYS", "*"):
                client.send(*words)
            client.file.flush()
            assert ["NOPERM" in str(client.read()) for _ in range(4)] == [False, True, True, True]
            assert client("GET", "key") == b"value"
    with Redis(cluster, "b") as node:
        start(node, renames)
        assert "NOPERM" in str(Client(node.port)("FLUSHALL"))
        client = Client(node.port)
        assert client("ACL", "SETUSER", "default", "+flushall", "-set") == b"OK"
        assert "NOPERM" in str(client("FLUSHALL")) and "NOPERM" in str(client("SET", "key", "value"))
        assert "last administrator" in str(Client(node.port)("ACL", "SETUSER", "default", "off"))
        assert Client(node.port)("CONFIG", "SET", "requirepass", "stored") == b"OK"
        node.stop()
        start(node, renames)
        assert "NOAUTH" in str(Client(node.port)("PING")) and "NOPERM" in str(log_in(node, "stored")("FLUSHALL"))
        assert "NOPERM" in str(log_in(node, "stored")("SET", "key", "value"))
        assert log_in(node, "stored")("ACL", "USERS") == [b"default"]


def test_requirepass_does_not_lift_the_limits_of_the_default_user(cluster: Cluster) -> None:
    with Redis(cluster, "a") as node:
        start(node, "aclfile users.acl\nrequirepass secret", acl="")
        assert "NOAUTH" in str(Client(node.port)("PING")) and log_in(node, "secret")("GET", "key") is None
        reload(node, "user default on nopass ~public +get", "do not protect the HTTP port")
        client = log_in(node, "secret")
        assert client("GET", "public") is None and "NOPERM" in str(client("GET", "key"))
        reload(node, "user default nopass off", "do not protect the HTTP port", 2)
        assert client.file.read() == b"" and "WRONGPASS" in str(Client(node.port)("AUTH", "secret"))


def test_shutdown_ends_a_script_and_does_not_pretend_to_save(cluster: Cluster) -> None:
    with Redis(cluster, "a") as node:
        start(node, "", "--storage", "memory", "--redis-script-timeout-ms", 600000)
        busy, client = Client(node.port), Client(node.port)
        assert "cannot save" in str(client("SHUTDOWN", "SAVE"))
        assert client("CONFIG", "SET", "lua-time-limit", 50) == b"OK"
        busy.send("EVAL", "while true do end", 0)
        busy.file.flush()
        wait_for("the script", lambda: "BUSY" in str(client("PING")))
        client.send("SHUTDOWN", "NOSAVE")
        client.file.flush()
        assert node.process.wait(PATIENCE_S) == 0


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def ping(host, port):
    return Client(socket.create_connection((host, port), PATIENCE_S))("PING")


def test_the_port_listens_on_every_address_of_bind(cluster: Cluster) -> None:
    with Redis(cluster, "a") as node:
        start(node, "bind 127.0.0.1 -192.0.2.1 127.0.0.2 127.0.0.1 -::1\nreplica-announce-ip db.example")
        hosts = ["127.0.0.1", "127.0.0.2"] + ["::1"] * has_ipv6()
        assert {ping(host, node.port) for host in hosts} == {b"PONG"} and "not listening" not in node.log()
        assert Client(node.port)("CONFIG", "GET", "bind")[1].decode().split() == hosts
        master = wait_for("a master", lambda: Client(node.port)("SENTINEL", "get-master-addr-by-name", "mymaster"))
        assert master == [b"db.example", b"%d" % node.port]
    with Redis(cluster, "b") as node:
        start(node, "bind * -::*\nrequirepass secret", "--listen", "127.0.0.1:0")
        assert all("NOAUTH" in str(ping(host, node.port)) for host in hosts)
        client = log_in(node, "secret")
        assert wait_for("a master", lambda: client("SENTINEL", "get-master-addr-by-name", "any"))[0] == b"127.0.0.1"


def test_the_values_of_config_set_can_be_in_the_file(cluster: Cluster) -> None:
    values = {"lua-time-limit": "60000", "slowlog-max-len": "7", "slowlog-log-slower-than": "-1",
              "stream-node-max-entries": "5", "maxmemory-clients": "50000000", "maxmemory": "104857600"}
    conf = "".join(f"{name} {value}\n" for name, value in values.items())
    with Redis(cluster, "a") as node:
        start(node, conf + "tracking-table-max-keys 0")
        client = Client(node.port)
        assert {name: client("CONFIG", "GET", name)[1].decode() for name in values} == values
        assert "using tracking-table-max-keys" in node.log() and "config unset" not in node.log()
        assert client("CONFIG", "SET", "maxmemory", "200000000") == b"OK"
        node.stop()
        start(node, "maxmemory 500mb\ntimeout 1\nlua-time-limit 9\nmaxmemory-clients many",
              "--redis-script-timeout-ms", 7000)
        node.wait_log('maxmemory is "200000000" in the cluster')
        wait_for("the finding", lambda: b"config unset maxmemory" in node.run("doctor").out)
        assert "ignoring maxmemory-clients" in node.log() and Client(node.port).file.read() == b""
        assert Client(node.port)("CONFIG", "GET", "lua-time-limit")[1] == b"7000"


def test_a_service_reports_readiness_follows_its_log_and_obeys_shutdown(cluster: Cluster) -> None:
    with Redis(cluster, "a") as node, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0datacake-test-{os.getpid()}-{node.port}")
        manager.settimeout(PATIENCE_S)
        node.environment = node.environment | {"NOTIFY_SOCKET": "@" + manager.getsockname()[1:].decode()}
        words = pathlib.Path(node.program).resolve(), "redis", f"--port={node.port}", "--logfile", "redis.log"
        node.spawn(*words, "--supervised", "systemd", "--daemonize", "no", "--requirepass", "secret", "--drain-s", 0,
                   "--user", "app", "on", ">a", "+@all", "-@dangerous", cwd=node.dir)
        assert manager.recv(1024).startswith(b"EXTEND_TIMEOUT_USEC=")
        while not manager.recv(1024).startswith(b"READY=1\n"):
            continue
        assert log_in(node, "secret")("SET", "key", "value") == b"OK"
        assert b">a" not in pathlib.Path(f"/proc/{node.process.pid}/cmdline").read_bytes()

        log = node.dir / "redis.log"
        wait_for("the log", lambda: " serves http" in log.read_text())
        log.rename(node.dir / "redis.log.1")
        wait_for("a new log file", log.exists)
        assert "NOPERM" in str(log_in(node, "app", "a")("SHUTDOWN"))
        client = log_in(node, "secret")
        assert "syntax" in str(client("SHUTDOWN", "LATER")) and "No shutdown" in str(client("SHUTDOWN", "ABORT"))
        client.send("SHUTDOWN", "NOSAVE")
        client.file.flush()
        assert client.file.read() == b"" and node.process.wait(PATIENCE_S) == 0
        while manager.recv(1024) != b"STOPPING=1":
            continue
        assert "default has sent SHUTDOWN" in log.read_text() and " serves http" not in node.log()

        with socket.create_server(("127.0.0.1", node.port + HTTP_OFFSET)):
            refused(run_program(*words, "--dir", node.dir), 5, f"see {log}")
        assert "in use" in log.read_text()


def test_a_node_with_other_strong_keys_serves_none(cluster: Cluster) -> None:
    flags = "--storage", "memory", "--redis", "127.0.0.1:0", "--redis-db", "0=cache", "--redis-db", "1=strong"
    first = cluster.add(*flags, "--redis-strong", "lock:", "--redis-strong", "a")
    second = cluster.add(*flags, "--redis-strong", "a", "--redis-strong", "lock:", "--redis-strong", "ab")
    assert "MISCONF" not in str(Client(second)("GET", "key"))
    second.stop()
    second.flags = flags
    client = Client(second.start(wait=False))
    wait_for("the conflict", lambda: "other strong keys on this node (node 2)" in str(client("SET", "lock:a", 1, "NX")))
    assert not second.is_ready() and Client(first)("SET", "key", "value") == b"OK"
    assert client("SELECT", 1) == b"OK" and "MISCONF" not in str(client("GET", "key"))


if __name__ == "__main__":
    sys.exit(main(globals()))
