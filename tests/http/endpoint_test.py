"""Operates programs that embed a node with the operator's endpoint (program.c), as an operator would operate servers."""
import json
import pathlib
import re
import shutil
import signal
import socket
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, Cluster, Node, Tls, main, refused, run, run_program, wait_for
from support.cluster import wait_for_all
from support.diagnosis import diagnose
from support.keyspaces import create_sharded

PROGRAM = pathlib.Path(DATACAKE).with_name("http-program")
MONITORING = pathlib.Path(__file__).resolve().parents[2] / "packaging/monitoring"


def new_program(cluster: Cluster, *flags: object) -> Node:
    node = Node(cluster, len(cluster.nodes) + 1, *flags)
    node.program = PROGRAM
    cluster.nodes.append(node)
    return node


def wait_for_line(node: Node, pattern: str) -> re.Match[str]:
    return wait_for(pattern, lambda: node.assert_running() or re.search(pattern, node.log_tail(1000)))


def add_program(cluster: Cluster, *flags: object) -> Node:
    node = new_program(cluster, *flags).start()
    wait_for_line(node, "the address is")  # The program then waits for its signals.
    return node


def three_programs(cluster: Cluster, *flags: object) -> list[Node]:
    nodes = [add_program(cluster, *flags) for _ in range(3)]
    cluster.wait_whole()
    wait_for_all(nodes, safe_to_stop=True)
    return nodes


def succeed(node: Node, *words: object) -> str:
    result = node.run(*words)
    assert result.status == 0, (words, result.out, result.err)
    return result.out.decode()


def reports(node: Node) -> list[str]:
    return [entry["report"] for entry in diagnose(node)["nodes"]]


def test_doctor_config_forget_and_recover(cluster: Cluster) -> None:
    first, second, third = three_programs(cluster)
    wait_for("a healthy cluster", lambda: b"Checked 3 of 3 nodes. Findings: 0 critical" in first.run("doctor").out)
    succeed(second, "wait", "--safe-to-stop")
    succeed(first, "status")
    assert [member["http"] for member in first.status()["members"]][2] == f"127.0.0.1:{third.http}"
    assert first.ask("GET", "/status?node=3").json()["node"]["id"] == 3
    assert b"<html" in first.ask("GET", "/").body and first.ask("GET", "/ui/main.js").status == 200

    succeed(first, "config", "set", "max-value-mib", "1")
    assert re.search(r"max-value-mib +1 +cluster\n", succeed(second, "config"))
    assert re.search(r"max-tombstones +\d+ +program\n", succeed(second, "config"))
    assert second.put("docs", "large", bytes(2 << 20)).status == 413
    refused(first.run("config", "set", "max-value-mib", "many"), 2, "max-value-mib must be")
    assert first.ask("POST", "/cluster/convert?db=0&from=data").status == 501

    succeed(first, "forget", "3", "--drain", "--confirm")
    third.stop()
    wait_for("two nodes", lambda: reports(first) == ["received"] * 2)
    assert first.put("docs", "key", "value", "all").status == 200
    second.kill()
    wait_for("a lost node", lambda: reports(first) == ["received", "down"])
    succeed(first, "recover", "--confirm")
    succeed(first, "wait")
    assert first.put("docs", "other", "value").status == 200 and first.get("docs", "key").body == b"value"
    lines = (first.dir / "log").read_text().splitlines()
    assert [line for line in lines if not line.startswith("program: ")] == [], "a line has bypassed the node's log"
    assert any(line.startswith("program: node 2 at") for line in lines)


def test_a_backup_without_a_majority_names_the_cause(cluster: Cluster) -> None:
    first, second, third = three_programs(cluster)
    second.stop()
    third.stop()
    wait_for("the failures", lambda: first.ask("GET", "/maps/plain?consistency=quorum").status == 503)
    result = first.run("backup", cluster.dir / "backup")
    assert result.status != 0 and "cannot take a snapshot" in result.err and "majority" in result.err, result.err


def test_a_backup_restores_a_cluster(cluster: Cluster) -> None:
    first, second, third = nodes = three_programs(cluster, "--storage", "lmdb")
    create_sharded(first.run, "orders", 4, 1)
    for number in range(20):
        assert first.put("orders", str(number), f"order {number}").status == 200
    assert second.put("docs", "key", "document").status == 200
    assert third.ask("PUT", "/registers/jobs/key", "register").status == 200
    backup = cluster.dir / "backup"
    assert "1 sharded keyspace with 20 records, checked\n" in succeed(first, "backup", backup)
    wait_for("no staging directory", lambda: not list((first.dir / "data").glob("backup-*")))
    for node in nodes:
        node.kill()
    del cluster.nodes[1:]
    shutil.rmtree(first.dir)
    restored = run("restore", backup, "--new-cluster", "--data-dir", first.dir / "data")
    assert restored.status == 0, restored.err
    first.start(wait=False)
    wait_for_line(first, "the address is")
    succeed(first, "wait", "--serving")
    succeed(first, "restore", "--shards", backup)
    assert [first.get("orders", str(number)).body for number in range(20)] == [b"order %d" % n for n in range(20)]
    assert (first.get("docs", "key").body, first.ask("GET", "/registers/jobs/key").body) == (b"document", b"register")


def test_servers_and_programs_report_to_each_other(cluster: Cluster) -> None:
    server, program = cluster.add("--redis", "127.0.0.1:0"), add_program(cluster)
    hidden = new_program(cluster, "--no-port").start(wait=False)
    wait_for_line(hidden, "the address is none")
    wait_for("three reports", lambda: reports(server) == reports(program) == ["received"] * 3)
    wait_for("a ready node", lambda: server.ask("GET", "/status?node=3").json()["ready"])
    wait_for_all([server, program])
    succeed(server, "config", "set", "max-value-mib", "20")
    succeed(program, "config", "set", "backup-keep", "3")  # Only a server knows this setting.
    assert re.search(r"backup-keep +3 +cluster\n", succeed(server, "config"))
    result = server.run("config", "set", "db.0", "strong")
    assert result.status != 0 and "embeds the library" in result.err, result.err
    assert "flags_differ" not in [finding["check"] for finding in diagnose(program)["findings"]]


def test_a_program_has_the_metrics_of_a_server(cluster: Cluster) -> None:
    def names(node: Node, pattern: str) -> set[str]:
        return set(re.findall(pattern, node.ask("GET", "/metrics").body.decode(), re.MULTILINE))
    server, program = cluster.add(), add_program(cluster)
    cluster.wait_whole()
    families = r"^# TYPE (\w+)"
    assert names(program, families) == names(server, families)
    text = (MONITORING / "alerts.yml").read_text() + json.dumps(json.loads((MONITORING / "dashboard.json").read_text()))
    used = set(re.findall(r"\b(?:datacake|process)_\w+", text))
    wait_for("the same samples", lambda: len(sampled := used & names(server, r"^\w+")) > 30 and
             sampled <= names(program, r"^\w+"))


def test_bad_options_are_refused(cluster: Cluster) -> None:
    (empty := cluster.dir / "empty").write_text("# no token\n")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        for flags, message in [
            (["--http=0.0.0.0:0"], "invalid: the HTTP address 0.0.0.0:0 is outside the loopback"),
            (["--http=127.0.0.1"], 'invalid: "127.0.0.1" is not a valid HTTP address'),
            (["--http=127.0.0.1:65536"], 'invalid: "127.0.0.1:65536" is not a valid HTTP address'),
            ([f"--http=127.0.0.1:{taken.getsockname()[1]}"], "is in use; stop the process"),
            (["--token="], "invalid: the HTTP token is invalid: a token must not be empty"),
            (["--token=two words"], "must not contain spaces"),
            (["--token=" + "x" * 513], "longer than 512 characters"),
            (["--token=secret", f"--http-token={empty}"], "either the HTTP option token or token_file"),
            ([f"--http-token={empty}"], f"invalid: cannot use the HTTP token file {empty}: the file contains no token"),
            ([f"--http-token={cluster.dir}/missing"], "cannot use the HTTP token file"),
            ([f"--http-cert={empty}"], "requires both of the options cert_file and key_file"),
            ([f"--http-cert={empty}", f"--http-key={empty}"], "both files must be in PEM format"),
        ]:
            refused(run_program(PROGRAM, "--node-id=1", "--listen=127.0.0.1:0", "--timeout-ms=0", "--http=127.0.0.1:0",
                                *flags), 1, message)


def test_port_0_and_a_token(cluster: Cluster) -> None:
    node = new_program(cluster, "--http=localhost:0", "--token=secret").start(wait=False)
    address = wait_for_line(node, r"the address is (\S+)\n?")[1]
    (token := cluster.dir / "token").write_text("secret\n")
    assert run("wait", "--http", address, "--http-token", token).status == 0
    assert run("status", "--http", address, "--http-token", token).status == 0
    refused(run("status", "--http", address), 5, "token")


def test_https_and_reloading(cluster: Cluster) -> None:
    def ask(token: str, path: str = "/metrics") -> object:
        return node.ask("GET", path, headers={"Authorization": f"Bearer {token}"})
    cluster.tls = Tls(cluster.dir)
    (tokens := cluster.dir / "tokens").write_text("old\n")
    node = add_program(cluster, "--http-token", tokens, "--node-tls")
    assert (ask("old").status, ask("new").status) == (200, 401)
    assert len(re.findall(rb"(?m)^datacake_certificate_expiry\w*\{", ask("old").body)) == 3
    tokens.write_text("")
    node.process.send_signal(signal.SIGHUP)
    wait_for_line(node, "the file contains no token")
    assert ask("old").status == 200
    tokens.write_text("new\n")
    cluster.tls.renew()
    node.process.send_signal(signal.SIGHUP)
    wait_for_line(node, "reloaded")
    assert (ask("old").status, ask("new").status) == (401, 200)


def test_the_endpoint_leaves_signals_to_the_program(cluster: Cluster) -> None:
    def masks(thread: pathlib.Path, field: str) -> int:
        return int(re.search(rf"{field}:\s+(\w+)", (thread / "status").read_text())[1], 16)
    node = add_program(cluster)
    process = pathlib.Path(f"/proc/{node.process.pid}")
    watcher = node.client()
    watcher.request("GET", "/watch/docs")
    assert watcher.getresponse().status == 200  # The stream is still open when the node closes.
    for number in signal.SIGPIPE, signal.SIGINT, signal.SIGTERM:
        bit = 1 << number - 1
        assert not masks(process, "SigCgt") & bit, number
        assert all(masks(thread, "SigBlk") & bit for thread in (process / "task").iterdir()
                   if thread.name != process.name), number
    node.stop()


if __name__ == "__main__":
    sys.exit(main(globals()))
