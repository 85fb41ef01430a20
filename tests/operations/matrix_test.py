"""Runs every cell of the table in docs/reference/operations.md on one cluster.

Each row has a function, which returns whether the operation covers a kind of data. The tests of the Python package
cover the row Python."""
# ctest: no-tsan: other tests run the threads of each operation
import binascii
import functools
import http.server
import json
import pathlib
import re
import select
import subprocess
import sys
import tempfile
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from groups.groups_command_test import running_hosts
from operations.migration_test import SERVER, Redis
from operations.restore_part_test import create_sharded, encode, export, succeed
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Node, main, refused, run, wait_for
from support.cluster import Cluster, wait_for_all
from support.consistent import REDIS
from support.redis_client import Client

PAGE = pathlib.Path(__file__).resolve().parents[2] / "docs" / "reference" / "operations.md"
FLAGS = (*REDIS, "--redis-db=0=consistent", "--redis-db=1=consistent", "--redis-events=K$")
# The Redis database with this number and mode has the data of each column.
DATABASES = {"Sharded database": (0, "consistent,sharded"), "Consistent database": (1, "consistent"),
             "Keyspace": (2, "data,keyspace=books"), "Sharded keyspace": (3, "data,keyspace=orders"),
             "Registers": (4, "strong,keyspace=names")}
SAVED = {f"key:{number}": "old" for number in range(12)}


class Kind:
    """The data of the column `title` is in the keyspace `name`, and `part` selects it in a restore."""

    def __init__(self, title, node, name, part, *flags):
        self.title, self.node, self.name, self.part, self.flags = title, node, name, part, flags

    def put(self, values):
        lines = encode({"key": key, "value": value} for key, value in values.items())
        succeed(self.node.run("import", self.name, "-", *self.flags, stdin=lines))

    def read(self, node=None):
        lines = export(node or self.node, self.name, *self.flags)
        return {line["key"]: line["value"] for line in map(json.loads, lines)}

    def delete(self, key):
        succeed(self.node.run(*(["register"] if self.flags else []), "del", self.name, key))


def make_dir(node):
    return pathlib.Path(tempfile.mkdtemp(dir=node.cluster.dir))


def list_groups(node, prefix):
    return node.ask("GET", f"/groups?prefix={prefix}").json()["groups"]


# ---- Backups --------------------------------------------------------------------------------------------------------

@functools.cache
def back_up(node):
    backup = make_dir(node) / "backup"
    succeed(node.run("backup", backup))
    return backup


@functools.cache
def read_restored(backup, *kinds):
    """Restores a new cluster, and returns the titles of the kinds whose data it has."""
    with Cluster(DATACAKE) as cluster:
        cluster.id = kinds[0].node.cluster.id
        node = Node(cluster, 1, *FLAGS)
        cluster.nodes.append(node)
        succeed(run("restore", "--new-cluster", "--defer-shards", "--data-dir", node.dir / "data", backup))
        node.start()
        if node.ask("GET", "/cluster/shards").json()["store"]["keyspaces"]:
            succeed(node.run("restore", "--shards", backup))
        return {kind.title for kind in kinds
                if (kind.read(node) == SAVED if kind.part else list_groups(node, kind.name))}


def can_restore_cluster(kind, kinds):
    return kind.title in read_restored(back_up(kind.node), *kinds)


@functools.cache
def back_up_directory(node):
    """A write need not have reached this node yet, but a verification waits for that."""
    backup = make_dir(node) / "backup"
    wait_for("equal replicas", lambda: node.run("verify").status == 0)
    succeed(run("backup", "--data-dir", node.dir / "data", backup))
    return backup


def can_back_up_directory(kind, kinds):
    if kind.title.startswith("Sharded"):
        result = run("backup", "--data-dir", kind.node.dir / "data", make_dir(kind.node) / "backup")
        refused(result, 5, "sharded", "--http")
        return False
    return kind.title in read_restored(back_up_directory(kind.node), *kinds)


def can_restore_keys(kind, _):
    backup = back_up(kind.node)
    kind.delete("key:1")
    kind.delete("key:2")
    kind.put({"key:10": "newer", "new": "newer"})
    expected = kind.read()
    restore = ("restore", backup, *kind.part, "--match", "key:1*")
    plan = succeed(kind.node.run(*restore, "--dry-run"))
    assert re.fullmatch(r"create key:1\n.*: 1 key to create, 2 existing keys to keep\n", plan), plan
    assert kind.read() == expected
    assert "restored 1 key, and kept 2" in succeed(kind.node.run(*restore))
    assert kind.read() == expected | {"key:1": "old"}
    slot = binascii.crc_hqx(b"key:2", 0) % 16384
    assert "restored 1 key\n" in succeed(kind.node.run("restore", backup, *kind.part, "--lost", f"0, {slot}-{slot}"))
    assert "replace key:10\n" in succeed(kind.node.run("restore", backup, *kind.part, "--replace"))
    return kind.read() == SAVED | {"new": "newer"}


# ---- The other rows -------------------------------------------------------------------------------------------------

@functools.cache
def can_export_and_import(kind, _):
    exported = kind.node.run("export", kind.name, *kind.flags).out
    before = kind.read()
    kind.delete("key:3")
    succeed(kind.node.run("import", kind.name, "-", *kind.flags, stdin=exported))
    return len(before) >= len(SAVED) and kind.read() == before


def can_download_rdb(node):
    client = Client(node)
    assert client("REPLCONF", "capa", "eof", "rdb-only", 1) == b"OK"
    client.send("SYNC")
    client.file.flush()
    while not (line := client.file.readline().strip()):
        pass
    if line.startswith(b"$EOF:"):
        return client.file.read(5) == b"REDIS"
    assert re.search(rb"database (is sharded|2 has another mode).* datacake export", line), line
    return False


@functools.cache
def migrate(node, *kinds):
    """One migration replaces the keys of all kinds, after each has lost a key and has gained another."""
    with Redis(node.cluster, "source") as source:
        for kind in kinds:
            kind.delete("key:4")
            kind.put({"stale": "stale"})
            assert source("SELECT", DATABASES[kind.title][0]) == b"OK"
            assert source("MSET", *(word for pair in SAVED.items() for word in pair)) == b"OK"
        wait_for("equal replicas", lambda: node.run("verify").status == 0)
        succeed(node.run("migrate", source.url, "--replace", "--finish-when-idle=1"))
    wait_for("equal replicas", lambda: node.run("verify").status == 0)


def can_migrate(kind, kinds):
    migrate(kind.node, *kinds)
    return kind.read() == SAVED


def can_convert(kind, _):
    """A database leaves the mode of the kind, and returns with all its keys."""
    number, mode = DATABASES[kind.title]
    other = "data" if mode.startswith("consistent") else "consistent"
    moves = [succeed(kind.node.run("config", "set", f"db.{number}", value)) for value in (other, mode)]
    return all(f"new mode: {len(SAVED)}." in move for move in moves) and kind.read() == SAVED


def can_watch(kind, _):
    node = kind.node
    if kind.part is None:
        return "watch" in succeed(run("help", "groups"))
    if "--db" in kind.part:
        client, channel = Client(node), f"__keyspace@{kind.part[1]}__:key:5".encode()
        assert client("SUBSCRIBE", channel) == [b"subscribe", channel, 1]
        kind.put({"key:5": "old"})
        return client.read() == [b"message", channel, b"set"]
    words = ("register", "watch", kind.name, "key:5") if kind.flags else ("watch", kind.name, "--after=", "--values")
    with subprocess.Popen([DATACAKE, *words, f"--http=127.0.0.1:{node.http}"], stdout=subprocess.PIPE, bufsize=0,
                          env=ENVIRONMENT) as watch:
        try:
            return wait_for("a change", lambda: select.select([watch.stdout], [], [], PATIENCE_S)[0]
                            and b'"old"' in watch.stdout.readline())
        finally:
            watch.kill()


@functools.cache
def add_node(cluster):
    cluster.nodes.append(Node(cluster, 7, *FLAGS))
    cluster.nodes[-1].start(wait=False)
    wait_for_all(cluster.nodes)
    return cluster.nodes[-1]


def can_resize(kind, _):
    """A new node serves the data. The tests of each kind check how its replicas move."""
    added = add_node(kind.node.cluster)
    if kind.part is None:
        return wait_for("the group", lambda: list_groups(added, kind.name))
    if "--keyspace" in kind.part:
        assert kind.node.run("keyspace", "create", kind.name, "--shards=6", "--replicas=2").status != 0
    return kind.read(added) == kind.read() != {}


def is_in_web_ui(kind, _):
    """The web UI builds its lists from these responses. Other tests run its scripts."""
    assert b"<html" in kind.node.ask("GET", "/").body
    if kind.part is None:
        return list_groups(kind.node, kind.name)
    if kind.flags:
        return b'"key:5"' in kind.node.ask("GET", f"/registers/{kind.name}").body
    return f'"{kind.name}"'.encode() in kind.node.ask("GET", "/session" if "--db" in kind.part else "/kv").body


@functools.cache
def verify(node):
    """The fingerprints differ until the latest writes have reached all nodes."""
    return wait_for("equal replicas", lambda: (result := node.run("verify")).status == 0 and result.out.decode())


def can_verify(kind, _):
    if kind.title == "Sharded keyspace":
        reports = succeed(kind.node.run("verify", "--json")).splitlines()
        return [json.loads(report)["shards"] for report in reports] == [3, 3, 3]
    line = {"Consistent database": "consistent databases: equal checksums in 1 of 1 group",
            "Sharded database": r"sharded databases: equal checksums in (\d) of \1 shards",
            "Keyspace": "node 3 .*  equal",
            "Registers": r"registers: (equal on|\d+ differed between) nodes \d, \d, \d.*",
            "Groups of programs": "groups of programs: equal results in 1 of 1 group"}[kind.title]
    return re.search(f"(?m)^{line}$", verify(kind.node)) is not None


def can_pause(kind, _):
    """The simulator's tests and shards_test.py check which moves stop."""
    paused = json.loads(succeed(kind.node.run("shards", "--pause", "--json")))
    assert "The moves are paused. " in succeed(kind.node.cluster.nodes[1].run("shards"))
    succeed(kind.node.run("shards", "--resume"))
    return paused["all_data"] and "paused" not in succeed(kind.node.run("shards"))


def can_drop(kind, kinds):
    node = kind.node
    if kind.part is None:
        succeed(node.run("groups", kind.name, "--delete", "--confirm"))
        return wait_for("the deletion", lambda: not list_groups(node, kind.name))
    if "--db" in kind.part:
        refused(node.run("drop", kind.name), 2, "consistent Redis database", "drop --db")
    if kind.flags:
        assert "add --registers" in node.run("drop", kind.name).err
    assert kind.read(), "an earlier drop has deleted other data"
    succeed(node.run("drop", *(kind.part if "--db" in kind.part else (kind.name, *kind.flags))))
    assert not kind.read()
    sharded = node.ask("GET", "/cluster/shards").json()["store"]["keyspaces"]
    return kind.name not in [keyspace["name"] for keyspace in sharded]


OPERATIONS = {"Convert": can_convert,
              "Migrate": can_migrate,
              "Backup": can_restore_cluster,
              "Restore": can_restore_cluster,
              "Restore of one key": can_restore_keys,
              "Export": can_export_and_import,
              "Import": can_export_and_import,
              "Verify": can_verify,
              "Watch": can_watch,
              "Pause moves": can_pause,
              "Web UI": is_in_web_ui,
              "Resize": can_resize,
              "Delete as a whole": can_drop}


def read_table():
    """Returns the cells that apply, by the titles of their row and their column."""
    rows = [[re.sub(r"\[(.*?)\]\(.*?\)", r"\1", cell).strip() for cell in line.split("|")[1:-1]]
            for line in PAGE.read_text().splitlines() if line.startswith("|")]
    return {(row[0], title): cell for row in rows[2:] for title, cell in zip(rows[0][1:], row[1:], strict=True)
            if row[0] != "Python" and cell != "Not applicable"}


def check_cells(untested, operations, *kinds):
    for operation in operations:
        for kind in kinds:
            if cell := untested.pop((operation, kind.title), None):
                assert re.fullmatch(r"Yes|Limited: .+|No(: .+)?", cell), cell
                if operation != "Migrate" or SERVER is not None:
                    assert bool(OPERATIONS[operation](kind, kinds)) != cell.startswith("No"), (operation, kind.title)


def test_the_table_of_operations_is_true(cluster):
    cluster.nodes = [Node(cluster, node_id, *FLAGS) for node_id in (1, 2, 3)]
    for member in cluster.nodes:
        member.start(wait=False)
    wait_for_all(cluster.nodes)
    node, untested = cluster.nodes[0], read_table()
    unsharded = (Kind("Consistent database", node, "redis-1", ("--db", "1")),
                 Kind("Keyspace", node, "books", ("--keyspace", "books")),
                 Kind("Registers", node, "names", ("--registers", "names"), "--registers"))
    database = Kind("Sharded database", node, "redis-0", ("--db", "0"))
    keyspace = Kind("Sharded keyspace", node, "orders", ("--keyspace", "orders"))
    groups = Kind("Groups of programs", node, "accounts", None)
    for kind in *unsharded, database:
        kind.put(SAVED)
    refused(node.run("export", "names"), 1, "has only registers", "--registers")
    assert can_download_rdb(node) and all(can_back_up_directory(kind, unsharded) for kind in unsharded)
    create_sharded(node, "orders")
    keyspace.put(SAVED)
    assert not can_back_up_directory(keyspace, ())
    for kind in *unsharded, keyspace:
        number, mode = DATABASES[kind.title]
        succeed(node.run("config", "set", f"db.{number}", mode))
    assert not can_download_rdb(node)
    check_cells(untested, ["Convert"], *unsharded, keyspace)  # A conversion requires that all nodes are servers.
    succeed(node.run("config", "set", "db.0", "consistent,sharded"))
    assert not can_back_up_directory(database, ())
    check_cells(untested, ["Convert", "Migrate"], *unsharded, database, keyspace)
    for name in "db.2", "db.3":  # The remaining rows use plain keyspaces.
        succeed(node.run("config", "unset", name))
    with running_hosts(node, "hosts", (4, 5, 6), [groups.name]):
        wait_for("the group", lambda: [group["healthy"] for group in list_groups(node, groups.name)] == [True])
        refused(node.run("groups", "--backup", make_dir(node), "--node", "1"), 5, "use datacake backup")
        check_cells(untested, OPERATIONS, *unsharded, database, keyspace, groups)
    assert not untested, untested


# ---- Errors ---------------------------------------------------------------------------------------------------------

def test_a_drop_of_registers_covers_all_pages_and_nothing_else(cluster):
    node = cluster.add(*REDIS, "--storage=memory", "--redis-db=1=strong")
    registers, documents = Kind("", node, "names", None, "--registers"), Kind("", node, "names", None)
    neighbor = Kind("", node, "names2", None, "--registers")
    registers.put({f"a/{number}": "" for number in range(1001)})
    for kind in documents, neighbor:
        kind.put(SAVED)
    for words, status, text in (((), 2, "either a KEYSPACE or --db"), (("names", "--db=0"), 2, "not both"),
                                (("--db=0", "--registers"), 2, "cannot be used together"),
                                (("names", "--registers", "--map=a"), 2, "cannot be used together"),
                                (("datacake.locks", "--registers"), 2, "cannot be copied or dropped"),
                                (("--db=16",), 2, "--db"), (("--db=9",), 1, "no Redis database 9"),
                                (("--db=1",), 5, "FLUSHDB on database 1 has failed")):
        refused(node.run("drop", *words), status, text)
    assert succeed(node.run("drop", "--registers", "names")) == "deleted 1001 registers\n"
    assert json.loads(succeed(node.run("drop", "--registers", "names", "--json"))) == {"deleted": 0}
    assert documents.read() == neighbor.read() == SAVED


class ScriptedNode(http.server.BaseHTTPRequestHandler):
    """Responds like a node of version 0.4.0. In each listing, node 2 has the next replica of server.replicas."""

    def respond(self):
        status, body = 200, {"members": [{"id": 1, "self": True, "status": "alive"}]}
        if self.path == "/groups":
            others = self.server.replicas.pop(0)
            body = {"groups": [{"name": "datacake.redis", "leader": 1,
                                "members": [{"id": 1, "reachable": True}, {"id": 2, "reachable": bool(others)}],
                                "replicas": [{"id": 1, "commit_index": 5, "applied_index": 5}, *others]}]}
        elif self.path == "/cluster/verify-registers":
            status = 404
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    do_GET = do_POST = respond

    def log_message(self, *_):
        pass


def test_verify_names_the_replicas_that_differ_or_are_down(_):
    lagging, equal = {"id": 2, "applied_index": 4}, {"id": 2, "applied_index": 5}
    differing = {**equal, "error": "CAKE_ECONFLICT", "why": "The state differs."}
    with http.server.HTTPServer(("127.0.0.1", 0), ScriptedNode) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()

        def verify_with(replicas, *flags):
            server.replicas = replicas
            return run("verify", "--http", f"127.0.0.1:{server.server_port}", *flags)
        assert succeed(verify_with([[lagging], [equal]])).splitlines()[1:] == [
            "consistent databases: equal checksums in 1 of 1 group",
            "registers: not compared, because the node's version is too old"]
        result = verify_with([[lagging], [differing]])
        refused(result, 5, "the replicas of a group differ")
        assert b"datacake.redis differs on node 2. The state differs.\n" in result.out, result.out
        result = verify_with([[]], "--json")
        finding = json.loads(result.out)["other_data"][0]
        assert result.status == 5 and finding["result"] == "not_compared" and "on node 2" in finding["message"], finding
        server.shutdown()


if __name__ == "__main__":
    sys.exit(main(globals()))
