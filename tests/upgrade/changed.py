#!/usr/bin/env python3
"""Updates the tests of a released version for the changes that were made on purpose since. Usage: changed.py RELEASE TREE

TREE is a copy of the released source, which this script edits. Behavior that programs may rely on never changes. A
test may change only where it expects a wrong result, a limit that has been raised, or a text that is meant for
people, or where it replaces a private function, decodes a storage file, or depends on a version of Python. The reworded
texts are listed in reworded.tsv, as a file name, the text in the released test, and its replacement."""
import pathlib
import sys
from typing import NamedTuple


class Change(NamedTuple):
    file: str
    was: str
    now: str
    why: str


ALLOW = Change("server_test.py", '"GET, HEAD, PUT, POST, DELETE"', '"GET, HEAD, PUT, POST, DELETE, PATCH"',
               "the Allow header omitted PATCH")
MAX_VALUE = Change("server_test.py", '"--max-value-mib", "47"), 2, "46"', '"--max-value-mib", "513"), 2, "512"',
                   "--max-value-mib accepts up to 512")
DAMAGED_INDEX = Change("storage_test.py", '"lane-000.sqlite")\n    node.start()\n    verified',
                       '"lane-000.sqlite")\n    node.flags = ("--no-checksums",)\n    node.start()\n    verified',
                       "a node served a file whose damaged index hid half of its documents")
LMDB_RECORDS = Change("storage_test_files.py", "record[26:42] if record[1] & 1 else None, actor, seq, record[0] != 0",
                      "record[26 + 2 * (record[1] & 4):][:16] if record[1] & 1 else None, actor, seq, record[0] & 0x7f != 0",
                      "the records of LMDB format 4 have checksums")


def announce_redis_port(file: str) -> Change:
    return Change(file, "(alone.listen, listener.port)", "(client.port, listener.port)",
                  "+switch-master had the cluster port of the failed node instead of its Redis port")


def allow_binary_keys(files_test: str) -> list[Change]:
    why = "counters and collections now work beside documents whose keys begin with byte FF"
    return [
        Change("http_test.py", '"begin with byte FF" in node.ask("POST", "/counters/old/x").json()["error"]["message"]',
               'node.ask("POST", "/counters/old/x").status == 200', why),
        Change(files_test, ' and node.run("ls", "own", "--kind", "maps").out == b""', "", why),
        Change(files_test, 'result.status == 5 and "byte FF" in result.err', "result.status == 0", why),
    ]


CHANGED_SINCE_0_1_0: list[Change] = [
    DAMAGED_INDEX,
    LMDB_RECORDS,
    ALLOW,
    MAX_VALUE,
    Change(
        "storage_test.py",
        """        disk.fill()
        node.start()
        check_all(node, stored)
""",
        """        disk.fill()
        node.start(wait=False)
        wait_for("an answer", lambda: node.run("get", "docs", next(iter(stored))).status == 0)
        check_all(node, stored)
""",
        "/readyz says 503 while the disk is full",
    ),
    Change(
        "storage_test.py",
        """        leave()
        node.start()
        check_all(node, stored)
        delete_some(node, stored)
""",
        """        leave()
        node.start(wait=False)
        wait_for("an answer", lambda: node.run("get", "docs", next(iter(stored))).status == 0)
        check_all(node, stored)
        delete_some(node, stored)
""",
        "/readyz says 503 while the disk is full",
    ),
    Change(
        "storage_test.py",
        """    check_all(node, stored)
    assert node.is_ready()
""",
        """    check_all(node, stored)
""",
        "/readyz says 503 while the disk is full",
    ),
    Change(
        "storage_test.py",
        """bytes(1 << 20)).status == 507""",
        """bytes(12 << 20)).status == 507""",
        "a node that starts on a full disk gives the room of its log back, which takes more than 1 MiB",
    ),
    Change(
        "security_test.py",
        """    says(node, "--http-cert is read at the next start")
""",
        """    says(node, "read again: the certificate of the HTTP side")
""",
        "SIGHUP reads this certificate, too",
    ),
    Change(
        "server_test.py",
        """    for node in nodes:
        node.start()
    assert all(node.status()["store"]["live"] == 19999 for node in nodes)
""",
        """    for node in nodes:
        node.start(wait=False)
    for node in nodes:
        wait_for("all ready", node.is_ready)
    assert all(node.status()["store"]["live"] == 19999 for node in nodes)
""",
        "/readyz says 200 only while writes at quorum are taken: the first of three is not ready alone",
    ),
]


CHANGED_SINCE_0_2_0: list[Change] = [
    DAMAGED_INDEX,
    LMDB_RECORDS,
    *allow_binary_keys("files_test.py"),
    ALLOW,
    MAX_VALUE,
    Change(
        "security_test.py",
        '"/acceptors/rescue")',
        '"/acceptors/rescue") or pattern.startswith(("/groups/", "/cluster/"))',
        "the new routes below /groups/ and /cluster/ require the admin right",
    ),
    Change(
        "security_test.py",
        """            told = [may(who, method, own) for who in (admin, reader, writer, shop)]
""",
        """            if (method, pattern) == ("POST", "/consistent/{keyspace}"):
                continue
            if pattern in ("/backup", "/session", "/redis/{database}"):
                continue
            told = [may(who, method, own) for who in (admin, reader, writer, shop)]
""",
        "the new routes for transactions, backups, sessions and Redis commands have rules of their own",
    ),
    Change(
        "redis_test.py",
        """"of 4 keys" in done.err and len(done.out.splitlines()) == 1""",
        """"of 3 keys" in done.err and len(done.out.splitlines()) == 3""",
        "an export no longer omits lists",
    ),
    Change(
        "storage_test.py",
        "sorted(at.name for at in target.iterdir())",
        'sorted({at.name for at in target.iterdir()} - {"SHA256SUMS", "backup.json"})',
        "a backup also contains checksums and a manifest",
    ),
    Change("redis_test.py", "of 1102 keys", "of 2 keys", "an export no longer omits lists"),
]


CHANGED_SINCE_0_3_0: list[Change] = [
    DAMAGED_INDEX,
    LMDB_RECORDS,
    announce_redis_port("consistent_server_test.py"),
    *allow_binary_keys("files_test.py"),
    MAX_VALUE,
    Change(
        "security_test.py",
        'pattern.startswith("/groups/")',
        'pattern.startswith(("/groups/", "/cluster/"))',
        "the new routes below /cluster/ require the admin right",
    ),
    Change(
        "backup_test.py",
        """    wait_for("the advice to rescue", lambda: rescues == [
        line.strip().removeprefix("datacake ") for line in follower.run("doctor").out.decode().splitlines()
        if "--rescue" in line])
""",
        """    wait_for("the advice to recover", lambda: b"datacake recover" in follower.run("doctor").out)
""",
        "doctor recommends one command instead of two rescues",
    ),
    Change(
        "backup_test.py",
        """    for result in back_up(other, cluster.dir / "backup"), verify""",
        """    first.kill()
    for result in back_up(other, cluster.dir / "backup"), verify""",
        "a backup lacks the registers only if the node cannot fetch them from the voters",
    ),
    Change(
        "access_test.py",
        """for name in admin("ACL", "CAT", "admin")}""",
        """for command in admin("COMMAND")
                  for name, _, flags, *_ in (command, *command[9]) if b"admin" in flags}""",
        "the category admin differed from that of Redis; the flag admin marks the commands that need the admin right",
    ),
    Change("access_test.py", "if listed != documented:", "if not listed >= documented:", "there are new commands"),
]

NEW_COMMANDS = Change("http/access_test.py", "if listed != documented:", "if not listed >= documented:",
                      "there are new commands")
ACROSS_SLOTS = "a sharded database now runs commands and scripts across slots"

CHANGED_SINCE_0_4_0: list[Change] = [
    DAMAGED_INDEX,
    LMDB_RECORDS,
    announce_redis_port("redis/consistent_server_test.py"),
    Change(
        "redis/sharded_keyspace_test.py",
        """    node = cluster.add("--redis", "127.0.0.1:0", "--redis-db", "0=consistent,keyspace=spread")
    assert node.run("keyspace", "create", "spread", "--shards", "2", "--replicas", "1").status == 0
""",
        """    node = cluster.add()
    assert node.run("keyspace", "create", "spread", "--shards", "2", "--replicas", "1").status == 0
    node.stop()
    node.flags = ("--redis", "127.0.0.1:0", "--redis-db", "0=consistent,keyspace=spread")
    node.start()
""",
        "keyspace create refuses the keyspace of a consistent database",
    ),
    Change("redis/sharded_keyspace_test.py",
           'refused(node.run("convert", "0", "--from", "data"), 5, "sharded keyspace spread")',
           'assert node.run("convert", "0", "--from", "data").status == 0',
           "a conversion now covers sharded keyspaces"),
    Change("operations/migration_test.py",
           'refused(node.run("import", directory, "--replace", "--progress=none"), 5, "SMOVE", "import dump.rdb")',
           'assert node.run("import", directory, "--replace").status == 0',
           "an append-only file may now have commands across the slots of a sharded database"),
    Change("operations/migration_test.py", """read_text()) == ["SUNIONSTORE"]""", "read_text()) == []", ACROSS_SLOTS),
    Change("redis/sharding_test.py", """"CROSSSLOT" in str(client("SUNION",""", """"WRONGTYPE" in str(client("SUNION",""",
           ACROSS_SLOTS),
    Change("redis/sharding_test.py", """"SWAPDB" in str(client("SWAPDB", 0, 1))""", """client("SWAPDB", 0, 0) == b"OK\"""",
           ACROSS_SLOTS),
    Change("redis/sharding_test.py", """"EXECABORT" in str(pipeline""", """"k0" in str(pipeline""", ACROSS_SLOTS),
    Change("redis/sharding_test.py",
           """"CROSSSLOT" in str(client("EVAL", crossing, 1, "{a}3", "{b}")) and client("EXISTS", "{a}3") == 0""",
           """client("EVAL", crossing, 1, "{a}3", "{b}") == b"OK" and client("EXISTS", "{a}3") == 1""", ACROSS_SLOTS),
    Change("operations/shards_test.py",
           """        assert result["rejections"][0]["command"] == "sunion" and not result["missing_nodes"], result
        assert {(row["example"], row["in_multi"], row["count"]) for row in result["rejections"]} == {
            ("SUNION x y", False, 2), ("EVAL return 1 x y", False, 1), ("SORT x", False, 1), ("RENAME c d", True, 1),
            (f"EVAL {GET_ARGUMENT} b calls GET c", True, 1), ("BLPOP queue:a queue:b", False, 1)}, result
""", """        assert not result["rejections"] and not result["missing_nodes"], result
""", ACROSS_SLOTS),
    Change("operations/shards_test.py", "outcome.status == 9 and", "outcome.status == 0 and", ACROSS_SLOTS),
    Change("operations/shards_test.py", "would reject 1 of 1", "Up to 1 of 1", ACROSS_SLOTS),
    Change("../bindings/python/tests/database_test.py", 'not ask_redis(node, "SUNION a b").startswith(b"-CROSSSLOT")',
           "node.database_shards().databases != (0,)", ACROSS_SLOTS),
    Change("operations/shards_backup_test.py", """ and "is sharded" in str(replica("SYNC"))""", "",
           "an RDB download now includes sharded databases"),
    *allow_binary_keys("operations/files_test.py"),
    NEW_COMMANDS,
    Change("operations/redis_command_test.py",
           """        refused(check(cluster, conf=conf), 2, "another password")\n""",
           """        assert check(cluster, conf=conf).status == 0\n""", "redis.conf may define users"),
    Change("operations/redis_command_test.py",
           """        refused(check(cluster, conf=f"requirepass secret\\n{conf}"), 2, "ACL SETUSER")\n""",
           """        assert check(cluster, conf=f"requirepass secret\\n{conf}").status == 0\n""",
           "redis.conf may define users"),
    Change("operations/redis_command_test.py",
           """'rename-command FLUSHALL ""': "ACL", "user app on >secret": "ACL SETUSER",
                         "aclfile users.acl": "ACL SETUSER", """, "", "redis.conf may define users and rename commands"),
    Change("operations/redis_command_test.py", ' "bind * -::*": "--requirepass",', "",
           "a node in protected mode listens on loopback instead of a wildcard"),
    Change("../bindings/python/tests/operations_test.py", "_backup._create_cluster = lambda *_: os._exit(9)",
           "_progress.Reporter.report = lambda _, step: 'new cluster' in step and os._exit(9)",
           "the test caused a crash by replacing a private function, whose work the library now does"),
    *(Change("../bindings/python/tests/operations_test.py", f"_backup._Job.begin_step{end}",
             f"_progress.Reporter.report{end}", "the test replaces a private function that has moved") for end in ',"'),
]

LATE_LOG_LINE = Change("operations/restore_shards_test.py", "assert event in read_log(cluster.nodes[-1]), event",
                       "wait_for(event, lambda event=event: event in read_log(cluster.nodes[-1]))",
                       "a thread writes the log, so the reply can overtake a line")

MANY_CALLS = Change("redis/cross_shard_test.py", "1000000 do redis.call('SET', 'k' .. i, 0) end",
                    "1000 do redis.call('SET', 'k' .. i, 0) end string.rep('x', 1e9)",
                    "a script may make more than 100,000 calls to other shards")

CUSTOM_BACKUP = Change("../bindings/python/tests/storage_test.py",
                       'self.assertRaisesRegex(datacake.InvalidError, "custom storage", first.backup, ', "first.backup(",
                       "a node with a custom backend can make a backup")

CHANGED_SINCE_0_5_0: list[Change] = [DAMAGED_INDEX, LMDB_RECORDS, NEW_COMMANDS, LATE_LOG_LINE, MANY_CALLS, CUSTOM_BACKUP,
                                     announce_redis_port("redis/consistent_server_test.py")]

CHANGES = {"0.1.0": CHANGED_SINCE_0_1_0, "0.2.0": CHANGED_SINCE_0_2_0, "0.3.0": CHANGED_SINCE_0_3_0,
           "0.4.0": CHANGED_SINCE_0_4_0, "0.5.0": CHANGED_SINCE_0_5_0}


def apply_changes(tests: pathlib.Path, changes: list[Change]) -> None:
    for change in changes:
        path = tests / change.file
        text = path.read_text()
        if text.count(change.was) != 1:
            sys.exit(f"{change.file} must contain this text exactly once: {change.was}")
        path.write_text(text.replace(change.was, change.now))
        print(f"changed on purpose in {change.file}: {change.why}")


def apply_rewordings(tree: pathlib.Path) -> None:
    for line in pathlib.Path(__file__).with_name("reworded.tsv").read_text().splitlines():
        name, was, now = line.split("\t")
        if (path := tree / name).exists():
            path.write_text(path.read_text().replace(was, now))


def main(release: str, tree: pathlib.Path) -> None:
    apply_changes(tree / "tests", CHANGES[release])
    apply_rewordings(tree)


if __name__ == "__main__":
    main(sys.argv[1], pathlib.Path(sys.argv[2]))
