"""Tests `datacake config`, which changes the settings of a running cluster."""
import concurrent.futures
import contextlib
import json
import pathlib
import re
import shutil
import sys
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main, refused, wait_for
from redis_command_test import Redis
from support.cluster import run_program, wait_for_all
from support.diagnosis import REDIS, diagnose, wait_finding
from support.redis_client import Client

MANUAL = pathlib.Path(__file__).resolve().parents[2] / "docs/reference/configuration.md"


def change(node, *words):
    result = node.run("config", *words)
    assert result.status == 0, result.err
    return result.out.decode()


def settings_of(node, *words):
    return {setting.pop("name"): setting for setting in json.loads(change(node, "--json", *words))["settings"]}


def checks_of(node):
    return {finding["check"] for finding in diagnose(node)["findings"]}


@contextlib.contextmanager
def load(clients):
    """Each client increments its own counters until the block ends. Every reply must be the next number."""
    is_over = threading.Event()

    def increment(number, client):
        rounds = 0
        while rounds == 0 or not is_over.is_set():
            rounds += 1
            replies = [client("INCR", f"counter:{number}:{key}") for key in range(20)]
            assert replies == [rounds] * 20, replies

    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        futures = [pool.submit(increment, number, client) for number, client in enumerate(clients)]
        try:
            yield
        finally:
            is_over.set()
        for future in futures:
            future.result()


def log_in(node, password):
    client = Client(node.port)
    reply = client("AUTH", password)
    return client if reply == b"OK" else None


def test_an_operator_changes_a_cluster_under_load(cluster: Cluster) -> None:
    old, new, backups = cluster.dir / "old", cluster.dir / "new", cluster.dir / "backups"
    old.write_text("the old password\n")
    new.write_text("the new password\n")
    admin = "--http-user", "default", "--http-password", old
    with contextlib.ExitStack() as stack:
        first, second, third, fourth = nodes = [stack.enter_context(Redis(cluster, name)) for name in "abcd"]
        first.on_port("--requirepass-file", old, "--maxmemory", "100mb")
        second.on_port("--requirepass-file", old, "--join", first.port, "--rename-command", "KEYS", "")
        third.on_port("--requirepass-file", old, "--join", first.port)
        assert all(node.run("wait", *admin).status == 0 for node in nodes[:3])
        with load([log_in(node, "the old password") for node in (first, third)]):
            change(second, "set", "db.0", "consistent,sharded", *admin)
            assert b"Database 0 is sharded." in second.run("shards", *admin).out
            change(third, "set", "maxmemory", "200mb", *admin)
            change(first, "set", "backup-to", backups, *admin)
            assert "Both passwords" in change(first, "set", "requirepass", "--password-file", new, *admin)
            assert all(log_in(node, f"the {age} password") for node in nodes[:3] for age in ("old", "new"))
            fourth.on_port("--requirepass-file", new, "--join", third.port).wait_log("is ready")
            assert b"previous password is still valid" in fourth.run("doctor", *admin).out
            change(third, "unset", "previous-requirepass", *admin)
        admin = *admin[:-1], new
        assert not any(log_in(node, "the old password") for node in nodes)
        refused(first.run("config", *admin[:-1], old), 5, "password")
        wait_for("a backup", lambda: any("stored and verified the backup" in node.log() for node in nodes))
        first.wait_log('maxmemory is "209715200" in the cluster, although this node was started with "104857600"')
        change(fourth, "unset", "maxmemory", *admin)
        wait_for("the default", lambda: settings_of(fourth, *admin)["maxmemory"]["source"] == "default")

        for node in nodes:
            node.kill()
        for node in nodes:
            node.on_port("--requirepass-file", old)  # The stored password overrides an outdated configuration.
        assert all(node.run("wait", *admin).status == 0 for node in nodes)
        assert int(log_in(third, "the new password")("GET", "counter:0:0")) > 0
        assert settings_of(fourth, *admin)["db.0"] == {"value": "consistent,sharded", "source": "cluster"}
        assert b"stored requirepass, which overrides" in first.run("doctor", *admin).out
        for node in nodes:
            node.kill()
        files = [path for path in cluster.dir.rglob("*") if path.is_file() and path not in (old, new)]
        assert not any(b"the new password" in path.read_bytes() for path in files)


def test_config_reads_and_changes_the_cluster_settings(cluster: Cluster) -> None:
    with Redis(cluster, "a") as first, Redis(cluster, "b") as second:
        first.on_port()
        second.on_port("--join", first.port)
        assert all(node.run("wait").status == 0 for node in (first, second))
        client, other = Client(first.port), Client(second.port)
        assert client("CONFIG", "SET", "proto-max-bulk-len", 16 << 20) == b"OK"
        assert settings_of(first)["max-value-mib"]["source"] == "default"
        assert client("CONFIG", "SET", "Replace-After", 30) == b"OK"
        assert client("CONFIG", "SET", "proto-max-bulk-len", "1mb") == b"OK"
        assert other("CONFIG", "GET", "replace-*", "backup-*", "db.*") == [b"replace-after", b"30"]
        assert other("CONFIG", "GET", "proto-max-bulk-len") == [b"proto-max-bulk-len", b"1048576"]
        assert settings_of(second)["max-value-mib"] == {"value": "1", "source": "cluster"}
        for words, reason in [(("replace-after", 0), "from 1 to 31536000"), (("replace-after", "1\0"), "one line"),
                              (("backup-to", cluster.dir), "datacake config"), (("db.1", "data"), "datacake config"),
                              (("proto-max-bulk-len", "x"), "memory value"),
                              (("replace-after", 1, "maxmemory", 1), "a command of its own")]:
            assert reason in str(client("CONFIG", "SET", *words))
        assert [client("MULTI"), client("CONFIG", "SET", "replace-after", 2)] == [b"OK", b"QUEUED"]
        assert "outside a transaction" in str(client("EXEC"))
        assert change(second, "get", "replace-after") == "30\n" and change(second, "get", "maxmemory") == "0\n"
        first.wait_log("the Redis user default has set the setting replace-after")

        assert client("CONFIG", "REWRITE") == b"OK"


def test_config_rewrite_fails_only_while_a_restart_would_lose_a_value(cluster: Cluster) -> None:
    with Redis(cluster, "a") as node:
        node.on_port("--redis-db", "1=data", "--slowlog-max-len", "7").wait_ready()
        client, other = Client(node.port), Client(node.port)
        assert client("SELECT", 1) == b"OK"
        changes = {"slowlog-max-len": 5, "notify-keyspace-events": "KEA", "maxmemory-clients": "77mb",
                   "client-output-buffer-limit": "pubsub 1mb 1mb 1", "lua-time-limit": 900}
        configured = {name: client("CONFIG", "GET", name)[1] for name in changes}
        for name, value in changes.items():
            assert client("CONFIG", "SET", name, value, "timeout", 1000) == b"OK"
            assert client("CONFIG", "SET", "timeout", 0) == b"OK"
            assert f"{name} lasts only until" in str(other("CONFIG", "REWRITE"))
            assert client("CONFIG", "SET", name, configured[name]) == b"OK"
            assert other("CONFIG", "REWRITE") == b"OK"
        assert client("CONFIG", "SET", "busy-reply-threshold", 900) == b"OK"
        change(node, "set", "redis-script-timeout-ms", "800")  # The stored value replaces the local change.
        assert client("CONFIG", "REWRITE") == b"OK"


def test_a_node_starts_with_a_value_that_it_could_not_refuse(cluster: Cluster) -> None:
    with Redis(cluster, "a") as node:
        node.on_port().wait_log("is ready")
        change(node, "set", "max-value-mib", "40")
        node.kill()
        node.on_port("--max-body-mib", "20").wait_log("using --max-body-mib 40")


def test_a_rotation_ends_only_when_all_nodes_are_up(cluster: Cluster) -> None:
    files = [cluster.dir / name for name in ("one", "two", "three")]
    for path in files:
        path.write_text(f"password {path.name}")
    admin = "--http-user", "default", "--http-password", files[0]
    with contextlib.ExitStack() as stack:
        first, second, third = nodes = [stack.enter_context(Redis(cluster, name)) for name in "abc"]
        for node in nodes:
            node.on_port("--requirepass-file", files[0], *(() if node is first else ("--join", first.port)))
        wait_for("three voters", lambda: all(node.run("wait", "--safe-to-stop", *admin).status == 0 for node in nodes))
        third.stop()
        refused(first.run("config", "set", "requirepass", "password two", *admin), 2, "--password-file")
        refused(first.run("config", "unset", "requirepass", *admin), 2, "unset previous-requirepass")
        change(first, "set", "requirepass", "--password-file", files[1], *admin)
        refused(second.run("config", "set", "requirepass", "--password-file", files[2], *admin), 5, "end that rotation")
        refused(first.run("config", "unset", "previous-requirepass", *admin), 4, "would be locked out")
        third.on_port("--requirepass-file", files[1])
        assert log_in(third, "password one") and log_in(third, "password two")
        assert all(node.run("wait", *admin).status == 0 for node in nodes)
        change(second, "set", "requirepass", "--password-file", files[0], *admin)  # The operator turns back.
        change(second, "unset", "previous-requirepass", *admin)
        assert all(log_in(node, "password one") and not log_in(node, "password two") for node in nodes)


def test_no_start_evades_the_stored_password(cluster: Cluster) -> None:
    old, new, key = (cluster.dir / name for name in ("old", "new", "key"))
    old.write_text("old password")
    new.write_text("new password")
    key.write_bytes(run_program(cluster.program, "keygen").out)
    admin = "--http-user", "default", "--http-password", old

    def start(server, *words):
        server.dir.mkdir(exist_ok=True)
        return run_program(cluster.program, "redis", "--dir", server.dir, "--port", str(server.port), *words)

    with Redis(cluster, "a") as node:
        node.on_port("--requirepass-file", old, "--cluster-key", key).wait_log("is ready")
        change(node, "set", "requirepass", "--password-file", new, *admin)
        change(node, "unset", "previous-requirepass", *admin)
        refused(start(Redis(cluster, "b"), "--join", str(node.port), "--requirepass-file", old, "--cluster-key", key),
                2, "not the password")
        node.stop()
        refused(start(node), 2, "needs requirepass")

        file = node.data / "settings"  # The manual replaces a lost password in this way.
        file.write_text(re.sub(',"key":"[^"]*"', "", file.read_text()))
        node.on_port("--requirepass-file", old).wait_log("is ready: listen", 4)
        change(node, "set", "requirepass", "--password-file", old, *admin)
        assert log_in(node, "old password") and not log_in(node, "new password")


def test_a_password_of_an_acl_rule_does_not_rotate(cluster: Cluster) -> None:
    password = cluster.dir / "password"
    password.write_text("secret")
    with Redis(cluster, "a") as node:
        node.on_port("--requirepass", "secret", "--user", "default", "on", ">secret", "~*", "&*", "+@all")
        refused(node.run("config", "set", "requirepass", "--password-file", password, "--http-user", "default",
                         "--http-password", password), 2, "replace that password with nopass")


def test_a_restored_copy_makes_no_backups_until_it_is_told_to(cluster: Cluster) -> None:
    backups, other = cluster.dir / "backups", cluster.dir / "other"
    with Redis(cluster, "a") as original, Redis(cluster, "b") as copy:
        original.on_port().wait_ready()
        change(original, "set", "max-value-mib", "20")
        change(original, "set", "backup-to", backups)
        original.wait_log("stored and verified the backup")
        original.stop()
        copy.dir.mkdir()
        assert run_program(cluster.program, "restore", "--new-cluster", "--data-dir", copy.data, backups).status == 0
        before = sorted(backups.iterdir())
        copy.on_port().wait_log("this cluster may be a copy")
        assert settings_of(copy)["max-value-mib"] == {"value": "20", "source": "cluster"}
        change(copy, "set", "backup-to", other)
        copy.wait_log(f"stored and verified the backup {other}")
        assert sorted(backups.iterdir()) == before


def test_only_an_administrator_sees_the_location_of_backups(cluster: Cluster) -> None:
    users, password = cluster.dir / "users", cluster.dir / "password"
    password.write_bytes(run_program(cluster.program, "user", users, "anna", "read").out)
    node = cluster.add("--users", users, "--backup-to", cluster.dir / "backups")
    reader = "--http-user", "anna", "--http-password", password
    assert settings_of(node, *reader)["backup-to"] == {"value": "(hidden)", "source": "flag"}
    refused(node.run("config", "set", "backup-keep", "1", *reader), 5, "admin right")


def test_bad_changes_change_nothing(cluster: Cluster) -> None:
    first, second, third = nodes = cluster.of(3, *REDIS, "--redis-db", "0=consistent", "--backup-keep", "3",
                                              "--backup-to", cluster.dir / "backups", "--drain-s", "0")
    wait_for_all(nodes, safe_to_stop=True)
    before = settings_of(first)
    assert all(f"`{name}`" in MANUAL.read_text() for name in before if not name.startswith("db."))
    for name, value, status, text in [
        ("colour", "red", 1, "no setting colour"), ("maxmemory", "much", 2, "memory value"),
        ("backup-keep", "0", 2, "backup-keep must be"), ("backup-to", "backups", 2, "absolute path"),
        ("backup-to", cluster.dir / "no/such", 2, "cannot write to"), ("db.0", "fast", 2, "must be N=data"),
        ("db.1", "data,sharded", 2, "only a consistent database"), ("acceptors", "a\nb", 2, "one line"),
        ("max-value-mib", "513", 2, "max-value-mib must be"),
    ]:
        refused(second.run("config", "set", name, value), status, text)
    refused(first.run("config", "unset", "previous-requirepass"), 5, "without requirepass")
    assert all(settings_of(node) == before for node in nodes)

    def put(node, name):
        return node.ask("PUT", f"/cluster/settings/{name}", str(node.id + 3))

    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        names = "backup-keep", "replace-after", "max-tombstones"
        assert [answer.status for answer in pool.map(put, nodes, names)] == [200] * 3
        assert [settings_of(third)[name]["value"] for name in names] == ["4", "5", "6"]
        answers = list(pool.map(put, nodes, ["backup-every"] * 3))
    winners = {str(node.id + 3) for node, answer in zip(nodes, answers, strict=True) if answer.status == 200}
    assert all(answer.status == 200 or b"has just changed" in answer.body for answer in answers)
    assert len(values := {change(node, "get", "backup-every").strip() for node in nodes}) == 1 and values <= winners
    wait_finding(first, "setting_overridden", "advice", [1, 2, 3], "config unset backup-keep")

    second.stop()
    third.stop()
    assert re.search("nothing has changed|it has not run", first.run("config", "set", "backup-keep", "9").err)
    first.kill()
    first.start(wait=False)
    wait_for("the stored value", lambda: first.run("config", "get", "backup-keep").out == b"4\n")
    first.kill()


def test_limits_change_without_a_restart(cluster: Cluster) -> None:
    spin = "local t = redis.call('TIME')[1] while redis.call('TIME')[1] - t < 1e9 do end"
    large, huge = b"x" * (2 << 20), b"x" * (47 << 20)
    with Redis(cluster, "a") as node:
        node.on_port("--max-value-mib", "1", "--redis-db", "1=data", "--lua-time-limit", "600000")
        assert node.run("wait").status == 0
        consistent, available = Client(node.port), Client(node.port)
        assert available("SELECT", 1) == b"OK"

        def stores(value):
            over_http = node.run("put", "books", "a", stdin=value).status == 0
            return [client("SET", "a", value) == b"OK" for client in (consistent, available)] + [over_http]

        assert stores(large) == [False] * 3
        change(node, "set", "max-value-mib", "48")
        assert stores(large) == [True] * 3 and consistent("SETRANGE", "b", len(huge), "x") == len(huge) + 1
        change(node, "unset", "max-value-mib")
        assert stores(large) == [False] * 3 and isinstance(consistent("SETRANGE", "c", len(huge), "x"), RuntimeError)

        change(node, "set", "redis-script-timeout-ms", "70")
        assert settings_of(node)["redis-script-timeout-ms"]["configured"] == "600000"
        node.wait_log('the cluster has stored redis-script-timeout-ms as "70"')
        assert "70 ms" in str(consistent("EVAL", spin, 0))
        assert consistent("CONFIG", "SET", "lua-time-limit", 900) == b"OK"
        change(node, "set", "backup-keep", "3")
        assert consistent("CONFIG", "GET", "lua-time-limit")[1] == b"900"
        change(node, "unset", "redis-script-timeout-ms")
        assert consistent("CONFIG", "GET", "lua-time-limit")[1] == b"600000"


def test_a_single_node_starts_and_ends_sharding(cluster: Cluster) -> None:
    with Redis(cluster, "a") as node:
        node.on_port().wait_ready()
        change(node, "set", "db.0", "consistent,sharded", "--timeout", "40")
        assert b"Database 0 is sharded." in node.run("shards").out
        change(node, "unset", "db.0", "--timeout", "40")
        assert b"Database 0 is sharded." not in node.run("shards").out


def test_a_stored_mode_lets_the_cluster_choose_its_voters(cluster: Cluster) -> None:
    first, *_ = (cluster.add("--acceptors", "manual", "--drain-s", "0") for _ in range(3))
    wait_for("one voter", lambda: first.run("acceptors", "--set", "1").status == 0)
    change(first, "set", "acceptors", "auto")
    wait_for("three voters", lambda: len(first.ask("GET", "/acceptors").json()["acceptors"]) == 3)


def test_a_stored_value_ends_a_difference_of_flags(cluster: Cluster) -> None:
    first, _ = (cluster.add(*REDIS, "--redis-db", "0=consistent", "--redis-maxmemory", size, "--drain-s", "0")
                for size in ("100", "200"))
    wait_for_all(cluster.nodes)
    wait_finding(first, "flags_differ", "warning", [2], "--redis-maxmemory")
    change(first, "set", "maxmemory", "300mb")
    wait_for("the end of the finding", lambda: "flags_differ" not in checks_of(first))


def test_nodes_start_with_the_stored_settings(cluster: Cluster) -> None:
    first = cluster.add(*REDIS, "--drain-s", "0")
    wait_for("a voter", lambda: first.ask("PUT", "/registers/names/key", "1").status == 200)
    change(first, "set", "db.1", "cache")
    change(first, "set", "redis-strong", "lock: job:")
    first.stop()
    first.start()
    second = cluster.add(*REDIS, "--drain-s", "0")
    wait_for_all(cluster.nodes)
    for node in first, second:
        client = Client(node)
        assert client("SET", f"job:{node.id}", 1, "NX") == b"OK"
        assert isinstance(client("SET", "other", 1, "NX"), RuntimeError)
        assert client("SELECT", 1) == b"OK"
    assert "flags_differ" not in checks_of(first)
    change(second, "unset", "db.1")
    assert settings_of(first)["db.1"] == {"value": "", "source": "default"}

    second.stop()
    for count, damaged in enumerate(['"revision": 7', '"revision": 7, "values": {"replace-after": 400}}'], 1):
        (second.dir / "data/settings").write_text('{"format": 1, ' + damaged)
        second.start(wait=False).process.wait()
        assert (second.dir / "log").read_text().count("move the file away") == count
        second.process = None
    (second.dir / "data/settings").unlink()
    second.start(wait=False)
    wait_for("a copy", lambda: second.run("config", "get", "redis-strong").out == b"lock: job:\n")


def test_a_node_with_data_but_without_settings_asks_its_seeds(cluster: Cluster) -> None:
    first, second, _ = nodes = cluster.of(3, *REDIS, "--redis-db", "1=data", "--drain-s", "0")
    wait_for_all(nodes, safe_to_stop=True)
    change(first, "set", "db.1", "consistent")
    data, backup = second.dir / "data", cluster.dir / "backup"

    def set_key(node):
        client = Client(node)
        return client("SELECT", 1) == client("SET", "key", 1) == b"OK"

    def restore():
        assert run_program(cluster.program, "backup", "--data-dir", data, backup).status == 0
        shutil.rmtree(data)
        assert run_program(cluster.program, "restore", "--data-dir", data, backup).status == 0

    for lose_settings in (data / "settings").unlink, restore:
        wait_for("database 1", lambda: all(map(set_key, nodes)))
        wait_for_all(nodes, safe_to_stop=True)
        second.stop()
        lose_settings()
        second.start()  # The node would refuse its flags, which give a consistent database another mode.
    wait_for("database 1", lambda: set_key(second))


def test_a_node_with_data_ignores_the_settings_of_another_cluster(cluster: Cluster) -> None:
    node = cluster.add("--drain-s", "0")
    wait_for("a voter", lambda: node.ask("PUT", "/registers/names/key", "1").status == 200)
    node.stop()
    stranger = cluster.add("--drain-s", "0")
    wait_for("a voter", lambda: stranger.ask("PUT", "/registers/names/key", "1").status == 200)
    change(stranger, "set", "backup-keep", "3")
    node.start(wait=False)
    assert wait_for("the value", lambda: node.run("config", "get", "backup-keep").out) == b"7\n"


def test_a_wrong_mode_of_the_voters_points_to_the_help(cluster: Cluster) -> None:
    refused(run_program(cluster.program, "serve", "--node-id", "1", "--storage", "memory", "--check", "--acceptors",
                        "some"), 2, 'must be auto or manual, not "some"; see: datacake help acceptors')


def test_a_stored_value_is_reported_if_it_overrides_a_flag_with_the_default(cluster: Cluster) -> None:
    node = cluster.add(*REDIS, "--redis-db", "0=consistent", "--redis-maxmemory-policy", "noeviction")
    change(node, "set", "maxmemory-policy", "allkeys-lru")
    wait_finding(node, "setting_overridden", "advice", [1], "config unset maxmemory-policy")


def test_a_node_warns_about_the_parts_of_its_flags_that_it_ignores(cluster: Cluster) -> None:
    for values in ["0=data,level=all,level=none"], ["*=consistent", "*=consistent,sharded"]:
        node = cluster.add(*REDIS, *(f"--redis-db={value}" for value in values), "--timeout-ms=9", "--timeout-ms=900")
        assert f"ignoring a part of --redis-db {values[0]}," in (node.dir / "log").read_text()
        assert "ignoring a value of --timeout-ms" in (node.dir / "log").read_text()
        node.stop()
        cluster.nodes.remove(node)
        shutil.rmtree(node.dir)


if __name__ == "__main__":
    sys.exit(main(globals()))
