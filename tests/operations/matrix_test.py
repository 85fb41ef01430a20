"""Tries every cell of the table in docs/reference/operations.md, and fails if the page differs from the results.

Usage: matrix_test.py BIN [--update] [--python] [CASE...]

  --update  writes the results into the page
  --python  tries only the row Python, and must run in an environment that has the package (scripts/python-env)

Each row has a function, which tries the operation on one kind of data, and returns the text of the cell. A row whose
programs are missing keeps its text. An attempt cannot show that no other command does the job, so each denial also
checks the names of all interfaces with assert_no_interface."""
# ctest: no-tsan peer: other tests run the threads of each operation; Redis or Valkey is the source of a migration
import ast
import binascii
import contextlib
import difflib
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
from operations.migration_test import LATER_MS, SERVER, Redis
from operations.restore_part_test import encode, export, succeed
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, Node, main, refused, run, wait_for
from support.browser import CHROMIUM, Chromium, Tab
from support.cluster import Cluster, wait_for_all
from support.consistent import REDIS
from support.redis_client import Client

ROOT = pathlib.Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs" / "reference" / "operations.md"
BEGIN, END = "<!-- generated: begin -->\n\n", "\n<!-- generated: end -->\n"
UPDATES, TRIES_PYTHON = "--update" in sys.argv, "--python" in sys.argv
COLUMNS = ("Consistent database", "Sharded database", "Keyspace", "Sharded keyspace", "Registers", "Groups of programs")
YES, NO, NOT_APPLICABLE = "Yes", "No", "Not applicable"
FLAGS = (*REDIS, "--redis-db=0=consistent", "--redis-db=1=consistent", "--redis-events=K$")
# The Redis database with this number and mode has the data of each column.
DATABASES = {"Sharded database": (0, "consistent,sharded"), "Consistent database": (1, "consistent"),
             "Keyspace": (2, "data,keyspace=books"), "Sharded keyspace": (3, "data,keyspace=orders"),
             "Registers": (4, "strong,keyspace=names")}
SAVED = {f"key:{number}": "old" for number in range(12)}
SHARD_COUNT = 4  # A fourth server receives a shard of the keyspace.
NEW_SERVER, NEW_HOST, DRAINED = 7, 8, (3, 6)
WATCHING = "watch|subscribe|follow|changes"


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


def cell(*limits):
    """Returns the text for an operation that has worked. A limit that the attempt has not found is false."""
    found = [limit for limit in limits if limit]
    return f"Limited: {'; '.join(found)}" if found else YES


# ---- The names of all interfaces ------------------------------------------------------------------------------------

def list_commands():
    for command in re.findall(r"(?m)^  ([a-z]+)  ", succeed(run("help"))):
        text = succeed(run("help", command))
        verbs = re.findall(r"\b[a-z]+\b", text.splitlines()[0].removesuffix("[flags]"))[3:]
        yield f"datacake {command}"
        yield from (f"datacake {command} {word}" for word in verbs + re.findall(r"(?m)^  (--[\w-]+)", text))


def list_routes():
    for path, methods in json.loads((ROOT / "apps/datacake/server/openapi.json").read_text())["paths"].items():
        yield path
        for method in methods.values():
            for parameter in method if isinstance(method, list) else method.get("parameters", []):
                yield f"{path}?{parameter.get('name') or parameter['$ref'].rpartition('/')[2]}"


def list_functions():
    for header in ROOT.glob("include/datacake/*.h"):
        yield from re.findall(r"\b(cake_\w+)\(", header.read_text())
    for module in ROOT.glob("bindings/python/datacake/**/*.py"):
        for owner in ast.parse(module.read_text()).body:
            if isinstance(owner, ast.ClassDef) and owner.name[0] != "_":
                yield from (f"{owner.name}.{method.name}" for method in owner.body
                            if isinstance(method, ast.FunctionDef | ast.AsyncFunctionDef) and method.name[0] != "_")


@functools.cache
def list_interfaces():
    return {*list_commands(), *list_routes(), *list_functions()}


def find_interfaces(*patterns):
    return {name for name in list_interfaces() if all(re.search(pattern, name, re.IGNORECASE) for pattern in patterns)}


def assert_no_interface(*patterns, besides=()):
    """Fails if the name of a new command, flag, HTTP route, C function or Python method matches all patterns."""
    found = find_interfaces(*patterns) - set(besides)
    assert not found, f"the table denies an operation that {sorted(found)} may provide; try it in its row"


def test_the_search_for_interfaces_finds_each_kind(_):
    found = find_interfaces("keyspace|group", "delete|copy")
    assert found >= {"datacake keyspace delete", "datacake groups --delete", "/cluster/keyspaces/delete",
                     "cake_keyspace_copy", "Node.copy_keyspace"}, found


# ---- Backups --------------------------------------------------------------------------------------------------------

@functools.cache
def back_up(node):
    """A node that is still catching up with new members would make a partial backup."""
    backup = make_dir(node) / "backup"
    wait_for("a complete backup", lambda: node.run("backup", backup, "--consistency=quorum").status == 0)
    return backup


@functools.cache
def read_restored(backup, *kinds):
    """Restores a new cluster. Returns the number of commands after which it had the data, by the title of each kind."""
    def has_data(kind):
        if kind.part is None:
            return bool(list_groups(node, kind.name))
        return node.run("export", kind.name, *kind.flags).status == 0 and kind.read(node) == SAVED

    with Cluster(DATACAKE) as cluster:
        cluster.id = kinds[0].node.cluster.id
        node = Node(cluster, 1, *FLAGS)
        cluster.nodes.append(node)
        succeed(run("restore", "--new-cluster", "--data-dir", node.dir / "data", backup))
        node.start()
        if list_shards(node)["paused"]:
            succeed(node.run("shards", "--resume"))
        commands = {kind.title: 1 for kind in kinds if has_data(kind)}
        if len(commands) < len(kinds):
            succeed(node.run("restore", "--shards", backup))
        return {kind.title: 2 for kind in kinds if has_data(kind)} | commands


def try_backup(kind, kinds):
    assert kind.title in read_restored(back_up(kind.node), *kinds)
    return YES


def try_restore(kind, kinds):
    return cell(read_restored(back_up(kind.node), *kinds)[kind.title] == 2 and "a second command")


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


def try_restore_of_keys(kind, _):
    backup = back_up(kind.node)
    if kind.part is None:
        refused(kind.node.run("restore", backup, "--keyspace", kind.name), 1, kind.name)
        assert_no_interface("group", "restore")
        return NOT_APPLICABLE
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
    assert kind.read() == SAVED | {"new": "newer"}
    return YES


# ---- The other rows -------------------------------------------------------------------------------------------------

@functools.cache
def try_export_and_import(kind, _):
    if kind.part is None:
        refused(kind.node.run("export", kind.name), 1, "does not exist")
        commands = count_commands(kind.host, kind.name)
        kind.put({"first": "before"})
        assert count_commands(kind.host, kind.name) == commands
        assert_no_interface("group", "export|import|dump")
        return NOT_APPLICABLE
    exported = kind.node.run("export", kind.name, *kind.flags).out
    before = kind.read()
    kind.delete("key:3")
    succeed(kind.node.run("import", kind.name, "-", *kind.flags, stdin=exported))
    assert len(before) >= len(SAVED) and kind.read() == before
    return YES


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


SAMPLES = {"collections": [("HSET", "collections", "field", "value")],
           "streams": [("XADD", "streams", "1-1", "field", "value")],
           "field TTLs": [("HSET", "field TTLs", "field", "value"),
                          ("HPEXPIREAT", "field TTLs", LATER_MS, "FIELDS", 1, "field")]}


def write_sample(client, key):
    """Returns whether the server has accepted the sample, and leaves no part of a rejected sample."""
    if any(isinstance(client(*command), RuntimeError) for command in SAMPLES[key]):
        client("DEL", key)
        return False
    return True


def select_database(client, kind):
    assert client("SELECT", DATABASES[kind.title][0]) == b"OK"
    return client


@functools.cache
def migrate(node, *kinds):
    """One migration replaces the keys of all kinds, after each has lost a key and has gained another.

    The source also has each sample, until the migration refuses that sample. Returns the missing samples by kind."""
    kinds, client = [kind for kind in kinds if kind.part], Client(node)
    with Redis(node.cluster, "source") as source:
        for kind in kinds:
            kind.delete("key:4")
            kind.put({"stale": "stale"})
            assert select_database(source, kind)("MSET", *(word for pair in SAVED.items() for word in pair)) == b"OK"
            offered = [key for key in SAMPLES if write_sample(source, key)]
        wait_for("equal replicas", lambda: node.run("verify").status == 0)
        while (result := node.run("migrate", source.url, "--replace", "--finish-when-idle=1")).status != 0:
            unfit = re.search(r'"([^"]+)" in database (\d+)', result.err)
            assert result.status == 5 and unfit and unfit[1] in SAMPLES, result.err
            assert source("SELECT", unfit[2]) == b"OK" and source("DEL", unfit[1]) == 1
    missing = {}
    for kind in kinds:
        select_database(client, kind)
        for key in SAMPLES.keys() - offered:  # Redis 7.0 has no field TTLs, so the database gets them directly.
            write_sample(client, key)
        missing[kind] = [key for key in SAMPLES if client("DEL", key) != 1]
    wait_for("equal replicas", lambda: node.run("verify").status == 0)
    return missing


def try_migration(kind, kinds):
    if kind.part is None:
        refused(kind.node.run("migrate", f"redis://127.0.0.1:{Client(kind.node).port}", "--group", kind.name), 2,
                "unknown flag --group")
        assert_no_interface("group", "migrat")
        return NOT_APPLICABLE
    missing = migrate(kind.node, *kinds)[kind]
    assert kind.read() == SAVED
    return cell(missing and "no " + " or ".join(", ".join(missing).rsplit(", ", 1)))


def try_conversion(kind, _):
    """A database leaves the mode of the kind, and returns with all its keys."""
    if kind.part is None:
        refused(kind.node.run("config", "set", "db.5", "group"), 2, "N=data, N=cache, N=strong or N=consistent[,")
        assert_no_interface("group", "convert")
        return NOT_APPLICABLE
    number, mode = DATABASES[kind.title]
    other = "data" if mode.startswith("consistent") else "consistent"
    moves = [succeed(kind.node.run("config", "set", f"db.{number}", value)) for value in (other, mode)]
    assert all(f"new mode: {len(SAVED)}." in move for move in moves) and kind.read() == SAVED, moves
    return YES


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


def try_watch_of_group(kind):
    """A watch of the group's name reports two documents with that name, but no command between the two."""
    node = kind.node
    refused(node.run("groups", kind.name, "--watch"), 2, "--watch")
    succeed(node.run("put", kind.name, "first", "before"))
    with watching(node, "watch", kind.name, "--after=", "--values") as read_line:
        wait_for("the first document", lambda: b'"before"' in read_line())
        assert count_commands(kind.host, kind.name, submit=1) > 0
        succeed(node.run("put", kind.name, "second", "after"))
        assert b'"after"' in wait_for("a change", lambda: b'"key"' in (line := read_line()) and line)
    assert_no_interface("group", WATCHING)
    return NO


def try_watch_of_database(kind):
    refused(kind.node.run("watch", kind.name, "--after="), 2, "use a Redis client")
    assert_no_interface("redis|consistent|database", WATCHING)
    client, prefix = Client(kind.node), f"__keyspace@{kind.part[1]}__:key:".encode()
    assert client("PSUBSCRIBE", prefix + b"*")[0] == b"psubscribe"
    kind.put({"key:5": "old"})
    assert client.read()[2:] == [prefix + b"5", b"set"]
    return cell("notifications cannot resume")


def try_watch(kind, _):
    node = kind.node
    if kind.part is None:
        return try_watch_of_group(kind)
    if "--db" in kind.part:
        return try_watch_of_database(kind)
    words = ("register", "watch", kind.name, "key:5") if kind.flags else ("watch", kind.name, "--after=", "--values")
    with watching(node, *words) as read_line:
        wait_for("the current value", lambda: b'"old"' in read_line())
        kind.put({"key:5": "watched"})
        wait_for("the change", lambda: b'"watched"' in read_line())
    kind.put({"key:5": "old"})
    if not kind.flags:
        return YES
    refused(node.run("register", "watch", kind.name), 2, "too few arguments")
    assert_no_interface("register", WATCHING + "|wait|--prefix",
                        besides=("datacake register watch", "/registers/{keyspace}/{key}?Wait", "cake_register_wait",
                                 "Register.wait"))
    return cell("one key")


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


def try_web_ui(kind, kinds):
    assert kind in list_web_ui_kinds(kind.node, *kinds)
    return YES


@functools.cache
def verify(node):
    """The fingerprints differ until the latest writes have reached all nodes."""
    return wait_for("equal replicas", lambda: (result := node.run("verify")).status == 0 and result.out.decode())


def try_verification_of_documents(kind):
    def read_reports():
        output = wait_for("equal replicas",
                          lambda: (result := kind.node.run("verify", "--json")).status == 0 and result.out)
        return [json.loads(report) for report in output.splitlines()]

    before = read_reports()
    kind.put({"key:6": "old"})
    after = read_reports()
    assert [report["shards"] for report in after] == [SHARD_COUNT] * len(kind.node.cluster.nodes)
    return cell(before[0]["fingerprint"] == after[0]["fingerprint"] and "no fingerprint")


def try_verification(kind, _):
    if kind.part and "--keyspace" in kind.part:
        return try_verification_of_documents(kind)
    line = {"Consistent database": r"consistent databases: equal \w+ in 1 of 1 group",
            "Sharded database": r"sharded databases: equal \w+ in (\d) of \1 shards",
            "Registers": r"registers: (equal on|\d+ differed between) nodes \d, \d, \d.*",
            "Groups of programs": r"groups of programs: equal \w+ in 1 of 1 group"}[kind.title]
    found = re.search(f"(?m)^{line}$", verify(kind.node))
    assert found, verify(kind.node)
    return cell("equal results" in found[0] and "only results of commands")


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


def try_pause(kind, kinds):
    """The new server gets its shards only after the pause.

    A group moves for balance only out of a shared machine or data center, which these hosts cannot arrange. This cell
    therefore checks only that the pause is stored for all data. src/cluster/domains_test.c checks the move itself."""
    holders = resume(kind.node, *kinds)[kind]
    if kind.part is not None:
        shards = list_shards(kind.node)
        names = [f"redis-{database['number']}" for database in shards["databases"]]
        if kind.name not in names + [keyspace["name"] for keyspace in shards["store"]["keyspaces"]]:
            return NOT_APPLICABLE  # The kind has no shards that could move.
        wait_for("a move after the pause", lambda: NEW_SERVER in find_holders(kind))
    assert NEW_SERVER not in holders
    return YES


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


def try_other_numbers(kind):
    """Tries to give a keyspace other numbers of shards and replicas, and returns the limit."""
    node, target = kind.node, kind.name + "2"
    refused(node.run("keyspace", "alter", kind.name, "--shards=6"), 2, "the number of shards cannot change")
    is_sharded = kind.title.startswith("Sharded")
    refused(node.run("keyspace", "create", kind.name, "--shards=6", "--replicas=2"), 5,
            "exists with other numbers" if is_sharded else "keyspace copy")
    assert_no_interface("shard|keyspace", "reshard|resize|split|merge|grow")
    succeed(node.run("keyspace", "copy", kind.name, target, "--shards=2", "--replicas=1"))
    assert Kind("", node, target, None).read() == kind.read()
    succeed(node.run("keyspace", "delete", target))
    if not is_sharded:
        return "sharding requires a copy"
    succeed(node.run("keyspace", "alter", kind.name, "--replicas=2", "--confirm"))
    wait_for("two replicas", lambda: [len(shard["replicas"]) for keyspace in list_shards(node)["store"]["keyspaces"]
                                      for shard in keyspace["shards"]] == [2] * SHARD_COUNT)
    return "another number of shards requires a copy"


def try_resizing(kind, kinds):
    """The new nodes take over the data of the drained nodes. The registers may choose a host as a voter instead."""
    node = kind.node
    state = drain(node, *kinds)[kind]
    wait_for(f"three nodes with the data of {kind.title}",
             lambda: len(holders := find_holders(kind)) == 3 and holders.isdisjoint(DRAINED))
    limit = kind.part and "--keyspace" in kind.part and try_other_numbers(kind)
    assert state and read_state(kind, node.cluster.nodes[-1]) == state
    return cell(limit)


def try_deletion(kind, _):
    node = kind.node
    if kind.part is None:
        succeed(node.run("groups", kind.name, "--delete", "--confirm"))
        wait_for("the deletion", lambda: not list_groups(node, kind.name))
        return YES
    if "--db" in kind.part:
        refused(node.run("drop", kind.name), 2, "consistent Redis database", "drop --db")
    if kind.flags:
        assert "add --registers" in node.run("drop", kind.name).err
    assert kind.read(), "an earlier drop has deleted other data"
    succeed(node.run("drop", *(kind.part if "--db" in kind.part else (kind.name, *kind.flags))))
    assert not kind.read()
    if kind.title == "Sharded keyspace":
        kind.put(SAVED)
        succeed(node.run("keyspace", "delete", kind.name))
        assert not node.run("export", kind.name).out
    assert kind.name not in [keyspace["name"] for keyspace in list_shards(node)["store"]["keyspaces"]]
    return YES


# ---- The table ------------------------------------------------------------------------------------------------------

# The rows run in this order, because later rows change the cluster. The table has the order of LINKS.
OPERATIONS = {"Convert": try_conversion,
              "Migrate": try_migration,
              "Backup": try_backup,
              "Restore": try_restore,
              "Restore of one key": try_restore_of_keys,
              "Export": try_export_and_import,
              "Import": try_export_and_import,
              "Verify": try_verification,
              "Watch": try_watch,
              "Web UI": try_web_ui,
              "Pause moves": try_pause,
              "Resize": try_resizing,
              "Delete as a whole": try_deletion}
LINKS = {"Backup": "../operations/backup.md#create-a-backup",
         "Restore": "../operations/backup.md#restore-a-whole-cluster",
         "Restore of one key": "../operations/backup.md#recover-deleted-data-from-a-backup",
         "Export": "../operations/import-export.md#export-a-keyspace",
         "Import": "../operations/import-export.md",
         "Migrate": "migration.md",
         "Convert": "../operations/change-mode.md",
         "Verify": "../operations/verify.md",
         "Watch": "../concepts/watches.md",
         "Delete as a whole": "cli.md#datacake-drop",
         "Resize": "../operations/nodes.md",
         "Pause moves": "../concepts/sharding.md#pause-moves",
         "Python": "../library/python.md",
         "Web UI": "../operations/web-ui.md"}
SKIPPED = {operation: name for operation, name, path in (("Migrate", "Redis or Valkey", SERVER),
                                                         ("Web UI", "Chromium", CHROMIUM)) if not path}


def try_cells(results, operations, *kinds):
    for operation in operations:
        for kind in kinds:
            if operation not in SKIPPED and (operation, kind.title) not in results:
                try:
                    results[operation, kind.title] = OPERATIONS[operation](kind, kinds)
                except Exception as error:
                    raise AssertionError(f"the cell {operation} for {kind.title} has failed") from error


def check_page(results, operations):
    """The page must have the results for these rows. The other rows keep their cells."""
    old = PAGE.read_text()
    before, _, rest = old.partition(BEGIN)
    table, _, after = rest.partition(END)
    kept = {title: cells.split(" | ") for title, cells in re.findall(r"(?m)^\| \[(.+?)\]\S+ \| (.+) \|$", table)}
    rows = [["Operation", *COLUMNS], ["---"] * (1 + len(COLUMNS))]
    for title, link in LINKS.items():
        cells = [results[title, column] for column in COLUMNS] if title in operations else kept[title]
        rows.append([f"[{title}]({link})", *cells])
    new = before + BEGIN + "".join(f"| {' | '.join(row)} |\n" for row in rows) + END + after
    if UPDATES:
        PAGE.write_text(new)
    else:
        assert new == old, "the page is out of date; repeat this test with --update\n" + "".join(
            difflib.unified_diff(old.splitlines(True), new.splitlines(True), PAGE.name, "results", n=0))


def test_the_table_of_operations_is_true(cluster):
    cluster.nodes = [Node(cluster, node_id, *FLAGS) for node_id in (1, 2, 3)]
    for member in cluster.nodes:
        member.start(wait=False)
    wait_for_all(cluster.nodes)
    node, results = cluster.nodes[0], {}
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
    try_cells(results, ["Convert"], *unsharded, keyspace)  # A conversion requires that all nodes are servers.
    succeed(node.run("config", "set", "db.0", "consistent,sharded"))
    assert not can_back_up_directory(database, ())
    try_cells(results, ["Convert", "Migrate"], *unsharded, database, keyspace, groups)
    for name in "db.2", "db.3":  # The remaining rows use plain keyspaces.
        succeed(node.run("config", "unset", name))
    add_node_during_pause(node)
    with running_hosts(node, "hosts", (4, 5, 6), [groups.name]) as hosts:
        wait_for("the group", lambda: [group["healthy"] for group in list_groups(node, groups.name)] == [True])
        groups.host = hosts[0]
        refused(node.run("groups", "--backup", make_dir(node), "--node", "1"), 5, "use datacake backup")
        with running_hosts(node, "hosts", [NEW_HOST]):
            try_cells(results, OPERATIONS, *unsharded, database, keyspace, groups)
    for operation, program in SKIPPED.items():
        print(f"skipped: the row {operation}, because {program} is not installed")
    check_page(results, OPERATIONS.keys() - SKIPPED.keys())


class Latest:
    """The state of this machine is its latest command."""
    value = b""

    def apply(self, command, entry):
        self.value = command
        return command

    def query(self, query):
        return self.value

    def save(self):
        return self.value

    def load(self, snapshot):
        self.value = snapshot


def try_python(node):
    """Writes and reads each kind of data. A sharded keyspace is also created, copied, changed and deleted."""
    def holds_keys(data):
        data.put("key", b"value")
        return data.get("key") == b"value"

    wait_for("the sharded database", lambda: node.database_shards().databases == (0,))
    node.create_keyspace("orders", shards=2, replicas=1)
    register, group = node.register("names", "key"), node.group("accounts", Latest, replicas=1)
    register.put(b"value")
    group.submit(b"value")
    works = {"Consistent database": holds_keys(node.database(1)), "Sharded database": holds_keys(node.database(0)),
             "Keyspace": holds_keys(node.keyspace("books")), "Sharded keyspace": holds_keys(node.keyspace("orders")),
             "Registers": register.get() == b"value", "Groups of programs": group.query(b"") == b"value"}
    node.copy_keyspace("orders", "copy", shards=3, replicas=1)
    node.delete_keyspace("orders")
    node.alter_keyspace("copy", replicas=2, confirm=True)
    keyspaces = node.shards().keyspaces
    assert list(keyspaces) == ["copy"] and keyspaces["copy"].replicas == 2, keyspaces
    assert node.keyspace("copy")["key"] == b"value" and all(works.values()), works
    return {("Python", title): YES for title in works}


def check_the_row_python(_):
    import datacake  # The other rows do not need the package.
    settings = {"redis": "127.0.0.1:0", "sharded": [0], "machines": [Latest], "timeout": PATIENCE_S}
    with datacake.Node(1, **settings) as node, datacake.Node(2, seeds=[node.address], **settings):
        node.wait_ready(2, timeout=PATIENCE_S)
        check_page(try_python(node), ["Python"])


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
    sys.argv = [word for word in sys.argv if word not in ("--update", "--python")]
    sys.exit(main({"test_the_row_python_is_true": check_the_row_python} if TRIES_PYTHON else globals()))
