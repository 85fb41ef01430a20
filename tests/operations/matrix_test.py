"""Runs every cell of the table in docs/reference/operations.md on one cluster.

Each row has a function, which returns whether the operation covers a kind of data. Before it returns False, it checks
that the error names the data and the remedy."""
# ctest: no-tsan: other tests run the threads of each operation
import binascii
import functools
import http.server
import json
import pathlib
import re
import sys
import tempfile
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from groups.groups_command_test import running_hosts
from operations.restore_part_test import create_sharded, encode, export, succeed
from processes import DATACAKE, Node, main, refused, run, wait_for
from support.cluster import Cluster, wait_for_all
from support.consistent import REDIS
from support.redis_client import Client

PAGE = pathlib.Path(__file__).resolve().parents[2] / "docs" / "reference" / "operations.md"
FLAGS = (*REDIS, "--redis-db=0=consistent", "--redis-db=1=consistent")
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
        refused(result, 5, kind.title.lower(), "--http")
        return False
    if kind.part is None:  # A server has no replica of a program's group, so the program copies its own files.
        return list(back_up_hosts(kind.node).glob("node-4/wal/*")) != []
    return kind.title in read_restored(back_up_directory(kind.node), *kinds)


def back_up_hosts(node):
    directory = make_dir(node)
    succeed(node.run("groups", "--backup", directory, "--node", "4"))
    return directory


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

def can_export_and_import(kind, _):
    exported = kind.node.run("export", kind.name, *kind.flags).out
    before = kind.read()
    kind.delete("key:3")
    succeed(kind.node.run("import", kind.name, "-", *kind.flags, stdin=exported))
    return len(before) >= len(SAVED) and kind.read() == before


def can_download_rdb(kind, _):
    """Only node 3 has databases in keyspaces and registers."""
    client = Client(kind.node if "--db" in kind.part else kind.node.cluster.nodes[2])
    assert client("REPLCONF", "capa", "eof", "rdb-only", 1) == b"OK"
    client.send("SYNC")
    client.file.flush()
    while not (line := client.file.readline().strip()):
        pass
    if line.startswith(b"$EOF:"):
        return client.file.read(5) == b"REDIS"
    assert re.search(rb"database (is sharded|2 has another mode).* datacake export", line), line
    return False


def is_unsharded(node):
    return not node.ask("GET", "/cluster/shards").json()["shards"]


def can_change_mode(kind, _):
    """A database visits the mode of the kind, and returns with all its keys."""
    node, number = kind.node, "0" if kind.title == "Sharded database" else "1"
    if kind.title == "Sharded keyspace":
        refused(node.cluster.nodes[2].run("convert", "3", "--from", "data"), 5, "sharded keyspace orders", "export")
        return False
    if number == "0":
        refused(node.run("convert", "0", "--to", "data"), 5, "database 0 is sharded", "config set db.0 consistent")
        succeed(node.run("config", "set", "db.0", "consistent"))
        wait_for("an unsharded database", lambda: all(map(is_unsharded, node.cluster.nodes)))
    mode = "strong" if kind.flags else "data"
    moves = [succeed(node.run("convert", number, direction, mode)) for direction in ("--to", "--from")]
    return all(f"moved {len(SAVED)} keys" in move for move in moves)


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
    return not kind.read()


OPERATIONS = {"Back up a data directory": can_back_up_directory,
              "Download an RDB file at one point in time": can_download_rdb,
              "Change the mode": can_change_mode,
              "Back up through a node": can_restore_cluster,
              "Restore a cluster": can_restore_cluster,
              "Restore keys": can_restore_keys,
              "Export and import": can_export_and_import,
              "Verify": can_verify,
              "Pause moves": can_pause,
              "Drop": can_drop}
# These operations work only in a cluster without shards.
EARLY = list(OPERATIONS)[:3]


def read_table():
    """Returns the cells that apply, by the titles of their row and their column."""
    rows = [[re.sub(r"\[(.*?)\]\(.*?\)", r"\1", cell).strip() for cell in line.split("|")[1:-1]]
            for line in PAGE.read_text().splitlines() if line.startswith("|")]
    return {(row[0], title): cell for row in rows[2:] for title, cell in zip(rows[0][1:], row[1:], strict=True)
            if not cell.startswith("Not applicable")}


def check_cells(untested, operations, *kinds):
    for operation in operations:
        for kind in kinds:
            if cell := untested.pop((operation, kind.title), None):
                is_covered = cell.startswith(("Yes", "Only that node"))
                assert bool(OPERATIONS[operation](kind, kinds)) == is_covered, (operation, kind.title)


def shard_database(node):
    def is_spread(member):
        layout = member.ask("GET", "/cluster/shards").json()
        return layout["misplaced_buckets"] == 0 and sum(shard["buckets"] > 0 for shard in layout["shards"][1:]) > 1
    succeed(node.run("config", "set", "db.0", "consistent,sharded"))
    wait_for("shards with buckets", lambda: is_spread(node))


def test_the_table_of_operations_is_true(cluster):
    others = ("--redis-db=2=data", "--redis-db=3=consistent,keyspace=orders")
    cluster.nodes = [Node(cluster, 1, *FLAGS), Node(cluster, 2, *FLAGS), Node(cluster, 3, *FLAGS, *others)]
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
    check_cells(untested, EARLY, *unsharded)
    create_sharded(node, "orders")
    keyspace.put(SAVED)
    check_cells(untested, EARLY, keyspace)
    shard_database(node)
    check_cells(untested, EARLY, database)
    with running_hosts(node, "hosts", (4, 5, 6), [groups.name]):
        wait_for("the group", lambda: [group["healthy"] for group in list_groups(node, groups.name)] == [True])
        check_cells(untested, EARLY, groups)
        shard_database(node)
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
