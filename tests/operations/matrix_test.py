"""Runs every cell of the table in docs/reference/operations.md on one cluster.

Each row has a function, which returns whether the operation covers a kind of data. The tests of the Python package
cover the row Python."""
# ctest: no-tsan peer: other tests run the threads of each operation; Redis or Valkey is the source of a migration
import binascii
import contextlib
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
from groups.groups_command_test import count_commands, running_hosts
from operations.migration_test import SERVER, Redis
from operations.restore_part_test import encode, export, succeed
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Node, main, refused, run, wait_for
from support.browser import CHROMIUM, Chromium, Tab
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
SHARD_COUNT = 4  # A fourth server receives a shard of the keyspace.
NEW_SERVER, NEW_HOST, DRAINED = 7, 8, (3, 6)


class Kind:
    """The data of the column `title` is in the keyspace `name`, and `part` selects it in a restore."""

    def __init__(self, title, node, name, part, *flags):
        self.title, self.node, self.name, self.part, self.flags = title, node, name, part, flags
        self.host = None  # This process submits the commands of a group.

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


def list_shards(node):
    return node.ask("GET", "/cluster/shards").json()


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
        if list_shards(node)["paused"]:
            succeed(node.run("shards", "--resume"))
        if list_shards(node)["store"]["keyspaces"]:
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
    assert re.search(rb"database 2 has another mode.* datacake export", line), line
    return False


@functools.cache
def migrate(node, *kinds):
    """One migration replaces the keys of all kinds, after each has lost a key and has gained another.

    The modes other than `consistent` first refuse a source that has a stream."""
    with Redis(node.cluster, "source") as source:
        command = ("migrate", source.url, "--replace", "--finish-when-idle=1")
        for kind in kinds:
            kind.delete("key:4")
            kind.put({"stale": "stale"})
            number, mode = DATABASES[kind.title]
            assert source("SELECT", number) == b"OK"
            if not mode.startswith("consistent"):
                assert source("XADD", "events", "1-1", "field", "value") == b"1-1"
                result = node.run(*command)
                assert result.status == 5 and "events" in result.err, (kind.title, result.err)
                assert source("DEL", "events") == 1
            assert source("MSET", *(word for pair in SAVED.items() for word in pair)) == b"OK"
        wait_for("equal replicas", lambda: node.run("verify").status == 0)
        succeed(node.run(*command))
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


@contextlib.contextmanager
def watching(node, *words):
    """Yields a function that returns the next line of the command."""
    with subprocess.Popen([DATACAKE, *words, f"--http=127.0.0.1:{node.http}"], stdout=subprocess.PIPE, bufsize=0,
                          env=ENVIRONMENT) as watch:
        def read_line():
            assert select.select([watch.stdout], [], [], PATIENCE_S)[0], f"{words} has reported no change"
            line = watch.stdout.readline()
            assert line, f"{words} has exited"
            return line
        try:
            yield read_line
        finally:
            watch.kill()


def can_watch_group(kind):
    """A watch of the group's name reports two documents with that name, but no command between the two."""
    node = kind.node
    refused(node.run("groups", kind.name, "--watch"), 2, "--watch")
    succeed(node.run("put", kind.name, "first", "before"))
    with watching(node, "watch", kind.name, "--after=", "--values") as read_line:
        wait_for("the first document", lambda: b'"before"' in read_line())
        assert count_commands(kind.host, kind.name, submit=1) > 0
        succeed(node.run("put", kind.name, "second", "after"))
        return b'"after"' not in wait_for("a change", lambda: b'"key"' in (line := read_line()) and line)


def can_watch(kind, _):
    node = kind.node
    if kind.part is None:
        return can_watch_group(kind)
    if "--db" in kind.part:
        client, channel = Client(node), f"__keyspace@{kind.part[1]}__:key:5".encode()
        assert client("SUBSCRIBE", channel) == [b"subscribe", channel, 1]
        kind.put({"key:5": "old"})
        return client.read() == [b"message", channel, b"set"]
    words = ("register", "watch", kind.name, "key:5") if kind.flags else ("watch", kind.name, "--after=", "--values")
    with watching(node, *words) as read_line:
        wait_for("the current value", lambda: b'"old"' in read_line())
        kind.put({"key:5": "watched"})
        has_change = wait_for("the change", lambda: b'"watched"' in read_line())
    kind.put({"key:5": "old"})
    return has_change


@functools.cache
def list_web_ui_kinds(node, *kinds):
    """Opens the list of the groups and the value of one key of each kind, and returns the kinds that have appeared."""
    shown = []
    with Chromium() as chromium, Tab(chromium) as browser:
        for kind in kinds:
            if kind.part is None:
                browser.open(node.http, "groups")
                browser.see(kind.name, "td strong")
            else:
                source = f"keyspace:{kind.name}" if "--keyspace" in kind.part else f"db:{DATABASES[kind.title][0]}"
                browser.open(node.http, f"keys?source={source}")
                browser.wait(f"all('[name=source]')[0].value === '{source}'")
                browser.click("key:7")
                browser.see("old", ".value")
            shown.append(kind)
    return shown


def is_in_web_ui(kind, kinds):
    return kind in list_web_ui_kinds(kind.node, *kinds)


@functools.cache
def verify(node):
    """The fingerprints differ until the latest writes have reached all nodes."""
    return wait_for("equal replicas", lambda: (result := node.run("verify")).status == 0 and result.out.decode())


def can_verify(kind, _):
    if kind.title == "Sharded keyspace":
        reports = succeed(kind.node.run("verify", "--json")).splitlines()
        return [json.loads(report)["shards"] for report in reports] == [SHARD_COUNT] * len(kind.node.cluster.nodes)
    line = {"Consistent database": "consistent databases: equal checksums in 1 of 1 group",
            "Sharded database": r"sharded databases: equal checksums in (\d) of \1 shards",
            "Keyspace": "node 3 .*  equal",
            "Registers": r"registers: (equal on|\d+ differed between) nodes \d, \d, \d.*",
            "Groups of programs": "groups of programs: equal results in 1 of 1 group"}[kind.title]
    return re.search(f"(?m)^{line}$", verify(kind.node)) is not None


def find_holders(kind):
    """Returns the nodes that lead the shards with keys, that have the replicas, or that vote."""
    node = kind.node
    if kind.title == "Sharded database":
        return {shard["leader"] for shard in list_shards(node)["shards"] if shard["buckets"]}
    if kind.title == "Sharded keyspace":
        (keyspace,) = list_shards(node)["store"]["keyspaces"]
        return {holder for shard in keyspace["shards"] for holder in shard["replicas"]}
    if kind.title == "Registers":
        return {voter["id"] for voter in node.status()["registers"]["acceptors"] if not voter.get("joining")}
    if kind.title == "Keyspace":
        return {server.id for server in node.cluster.nodes
                if server.process and server.get(kind.name, "key:0").body == b"old"}
    name = kind.name if kind.part is None else "datacake.redis"
    return {member["id"] for group in list_groups(node, name) if group["name"] == name
            for member in group["members"] if member["voter"]}


def add_node_during_pause(node):
    """The other rows run during the pause, which leaves time for any move that ignores it."""
    assert json.loads(succeed(node.run("shards", "--pause", "--json")))["all_data"]
    nodes = node.cluster.nodes
    nodes.append(Node(node.cluster, NEW_SERVER, *FLAGS))
    nodes[-1].start(wait=False)
    wait_for_all(nodes)


@functools.cache
def resume(node, *kinds):
    """Returns the holders of each kind at the end of the pause."""
    wait_for("buckets that should move", lambda: list_shards(node)["misplaced_buckets"])
    assert "The moves are paused. " in succeed(node.cluster.nodes[1].run("shards"))
    holders = {kind: find_holders(kind) for kind in kinds}
    succeed(node.run("shards", "--resume"))
    assert "paused" not in succeed(node.run("shards"))
    return holders


def can_pause(kind, kinds):
    """The new server gets its shards only after the pause.

    A group moves for balance only out of a shared machine or data center, which these hosts cannot arrange. This cell
    therefore checks only that the pause is stored for all data. src/cluster/domains_test.c checks the move itself."""
    holders = resume(kind.node, *kinds)[kind]
    if kind.part is not None:
        wait_for("a move after the pause", lambda: NEW_SERVER in find_holders(kind))
    return NEW_SERVER not in holders


def read_state(kind, node):
    return kind.read(node) if kind.part else count_commands(kind.host, kind.name)


@functools.cache
def drain(node, *kinds):
    """Removes a server and a host, and returns the previous state of each kind."""
    states = {kind: read_state(kind, node) for kind in kinds}
    for node_id in DRAINED:
        succeed(node.run("forget", str(node_id), "--drain"))
    node.cluster.nodes[2].kill()
    return states


def can_resize(kind, kinds):
    """The new nodes take over the data of the drained nodes. The registers may choose a host as a voter instead."""
    node = kind.node
    state = drain(node, *kinds)[kind]
    wait_for(f"three nodes with the data of {kind.title}",
             lambda: len(holders := find_holders(kind)) == 3 and holders.isdisjoint(DRAINED))
    if reason := {"Keyspace": "keyspace copy", "Sharded keyspace": "exists with other numbers"}.get(kind.title):
        refused(node.run("keyspace", "create", kind.name, "--shards=6", "--replicas=2"), 5, reason)
    return state and read_state(kind, node.cluster.nodes[-1]) == state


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
    sharded = list_shards(node)["store"]["keyspaces"]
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
              "Web UI": is_in_web_ui,
              "Pause moves": can_pause,
              "Resize": can_resize,
              "Delete as a whole": can_drop}
SKIPPED = {operation: name for operation, name, path in (("Migrate", "redis-server", SERVER),
                                                         ("Web UI", "Chromium", CHROMIUM)) if not path}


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
                if operation in SKIPPED:
                    print(f"skipped: {operation} for {kind.title}, because {SKIPPED[operation]} is not installed")
                else:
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
    create = ("keyspace", "create", "orders", f"--shards={SHARD_COUNT}", "--replicas=1")
    wait_for("the keyspace", lambda: node.run(*create).status == 0)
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
    add_node_during_pause(node)
    with running_hosts(node, "hosts", (4, 5, 6), [groups.name]) as hosts:
        wait_for("the group", lambda: [group["healthy"] for group in list_groups(node, groups.name)] == [True])
        groups.host = hosts[0]
        refused(node.run("groups", "--backup", make_dir(node), "--node", "1"), 5, "use datacake backup")
        with running_hosts(node, "hosts", [NEW_HOST]):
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
