#!/usr/bin/env python3
"""Files and words as people bring them: each gives the right result, or one line that names the cause.
Usage: files_test.py BIN_DIR [NAME...]"""
import gzip
import json
import pathlib
import signal
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, ENVIRONMENT, main, refused, run, wait_for
from support.redis_client import Client

MUG = '{"key":"mug-001","value":"Blue mug"}\n'
PLATE = '{"key":"plate-002","value":"Dinner plate"}\n'
BOTH = {"mug-001": "Blue mug", "plate-002": "Dinner plate"}
KVS = ('{"key":"bXVnLTAwMQ==","create_revision":2,"mod_revision":2,"version":1,"value":"Qmx1ZSBtdWc="},'
       '{"key":"cGxhdGUtMDAy","create_revision":3,"mod_revision":3,"version":1,"value":"RGlubmVyIHBsYXRl"}')

# What is right for all of these is BOTH.
FILES = {
    "plain.ndjson": (MUG + PLATE).encode(),
    "marked.ndjson": (MUG + PLATE).encode("utf-8-sig"),
    "windows.ndjson": (MUG + PLATE).replace("\n", "\r\n").encode("utf-16"),
    "packed.ndjson.gz": gzip.compress((MUG + PLATE).encode()),
    "array.json": f"[\n{MUG},\n{PLATE}]".encode(),
    "pretty.json": (json.dumps(json.loads(MUG), indent=2) + "\n" + json.dumps(json.loads(PLATE), indent=2)).encode(),
    "CAPITALS.TSV": b"mug-001\tBlue mug\nplate-002\tDinner plate\n",
    "excel.txt": "mug-001\tBlue mug\r\nplate-002\tDinner plate\r\n".encode("utf-16"),
    "shop.csv": b"Products\n\nkey;value\nmug-001;Blue mug\nplate-002;\"Dinner plate\"\n",
    "etcd.json": f'{{"header":{{"revision":5}},"kvs":[{KVS}],"count":2}}\n'.encode(),
    "consul.json": b'[{"key":"mug-001","flags":0,"value":"Qmx1ZSBtdWc="},'
                   b'{"key":"plate-002","flags":0,"value":"RGlubmVyIHBsYXRl"}]',
    "redis.json": b'{"db":0,"key":"mug-001","ttl":-1,"type":"string","value":"Blue mug","size":8}\n'
                  b'{"db":0,"key":"plate-002","ttl":-1,"type":"string","value":"Dinner plate","size":12}\n',
}


def documents(node, keyspace):
    lines = node.run("export", keyspace).out.splitlines()
    return {line["key"]: line["value"] for line in map(json.loads, lines)}


def test_files_of_all_kinds_are_imported(cluster):
    node = cluster.add("--storage", "memory")
    for name, content in FILES.items():
        path = cluster.dir / name
        path.write_bytes(content)
        result = node.run("import", name, str(path))
        assert result.status == 0 and documents(node, name) == BOTH, (name, result.err)
        if not name.endswith((".TSV", ".csv", ".txt")):  # JSON can be sent as it is, too
            answer = node.ask("POST", f"/kv/http-{name}", content)
            assert answer.status == 200 and answer.json()["put"] == 2, (name, answer.body)
            assert documents(node, f"http-{name}") == BOTH, name


def test_files_that_can_not_be_meant_are_refused_whole(cluster):
    node = cluster.add("--storage", "memory")
    lines = "".join(json.dumps({"key": str(i), "value": "x" * 50}) + "\n" for i in range(5000)).encode()
    for name, content, cause in (("cut.json", b"[" + lines.replace(b"\n", b",\n"), "probably truncated"),
                                 ("cut.ndjson.gz", gzip.compress(lines)[:-100], "probably truncated"),
                                 ("book.xlsx", b"PK\3\4" + lines, "save the table as CSV"),
                                 ("dump.rdb", b"REDIS0011" + lines, "RDB file"),
                                 ("shop.csv", b"sku,name\n1,Mug\n", ":1: the key column was not found; name it with --key-field"),
                                 ("german.csv", "key,value\nmug,Blau\nbowl,Grün\n".encode("windows-1252"), ":3: the text is not valid UTF-8"),
                                 ("words.txt", b"just some words\n", "--format")):
        path = cluster.dir / name
        path.write_bytes(content)
        refused(node.run("import", "shop", str(path)), 5, name, cause, "nothing was stored")
    assert node.run("keyspaces").out == b""
    answer = node.ask("POST", "/kv/shop", gzip.compress(lines)[:-100])
    assert answer.status == 400 and "probably truncated" in answer.json()["error"]["message"], answer.body
    result = node.run("import", "piped", "-", stdin=gzip.compress(lines)[:-100])  # read once: what precedes the fault stays
    stored = len(documents(node, "piped"))
    assert result.status == 5 and stored > 4000 and f"--skip {stored}," in result.err, (stored, result.err)


def test_a_bad_line_leaves_the_others_alone(cluster):
    """Also where a part begins with it that is sent by itself."""
    node = cluster.add("--storage", "memory")
    lines = [b'{"key":"%05d","value":"QQ==","flags":0}\n' % i for i in range(2500)]
    lines[1000] = b'{"key":"cut","value":\n'
    result = node.run("import", "many", "-", "--json", stdin=b"".join(lines))
    assert result.status == 5 and json.loads(result.out)["failed"] == 1 and "-:1001: " in result.err, result.err
    assert len(documents(node, "many")) == 2499 and set(documents(node, "many").values()) == {"QQ=="}
    answer = node.ask("POST", "/kv/some", b"".join(lines[1000:1100])).json()  # as older versions of the command send it
    assert (answer["put"], [error["line"] for error in answer["errors"]]) == (99, [1]), answer


def contents(node, keyspace):
    """All that an export has of it, but when it was written. Times to live count from the import: a minute is not looked at."""
    lines = map(json.loads, node.run("export", keyspace).out.splitlines())
    return [{name: value[:15] if name == "expires" else value for name, value in line.items() if name != "timestamp"} for line in lines]


def test_what_redis_had_is_taken(cluster):
    node = cluster.add("--storage", "memory")
    path = cluster.dir / "redis.json"
    path.write_text('{"db":0,"key":"old","ttl":790,"type":"string","value":"x","size":1}\n'
                    '{"db":0,"key":"jobs","ttl":-1,"type":"list","value":["a","b"],"size":2}\n'
                    '{"db":0,"key":"h","ttl":790,"type":"hash","value":{"a":"b","c":""},"size":3}\n'
                    '{"db":0,"key":"s","ttl":-1,"type":"set","value":["a","b"],"size":2}\n'
                    '{"db":0,"key":"z","ttl":-1,"type":"zset","value":[["a",1.5],["b",-2]],"size":6}\n')
    result = node.run("import", "shop", str(path), "--json")
    assert result.status == 5 and f'{path}:2: "jobs" is a list' in result.err and json.loads(result.out)["put"] == 8, result.err
    answer = node.ask("POST", "/kv/http", path.read_bytes()).json()
    assert (answer["put"], [error["line"] for error in answer["errors"]]) == (8, [2]), answer
    for keyspace in ("shop", "http"):
        kept = [{name: value for name, value in line.items() if name != "expires"} for line in contents(node, keyspace)]
        assert kept == [{"key": "old", "value": "x"}, {"map": "h", "field": "a", "value": "b"}, {"map": "h", "field": "c", "value": ""},
                        {"map": "h"}, {"set": "s", "member": "a"}, {"set": "s", "member": "b"}, {"sorted": "z", "member": "a", "score": 1.5},
                        {"sorted": "z", "member": "b", "score": -2}], (keyspace, kept)
        assert 600 < int(node.get(keyspace, "old").headers["X-Datacake-TTL"]) <= 790


def start_redis(cluster, *flags):
    node = cluster.add("--storage", "memory", "--redis", "127.0.0.1:0", *flags)
    return node, Client(node)


def dumped(key, value, kind=b"string", db=0, ttl=-1):
    """Returns a line of redis-dump. The value is JSON text."""
    return b'{"db":%d,"key":"%s","ttl":%d,"type":"%s","value":%s,"size":1}\n' % (db, key, ttl, kind, value)


def test_redis_databases_are_not_merged(cluster):
    node = cluster.add("--storage", "memory")
    first, second, path = dumped(b"a", b'"0"'), dumped(b"a", b'"1"', db=1), cluster.dir / "dump.json"
    path.write_bytes(first * 2000 + second)  # The second database begins after the first block.
    refused(node.run("import", "a", str(path)), 5, ":2001: ", "databases 0 and 1", "--db N", "nothing was stored")
    refused(node.run("import", "a", "-", stdin=first + b" " + second), 5, "databases 0 and 1", "nothing was stored")
    refused(node.run("import", "a", str(path), "--db", "2"), 5, "no keys")
    assert node.run("keyspaces").out == b""
    assert node.run("import", "a", "-", stdin=path.read_bytes()).status == 5 and documents(node, "a") == {"a": "0"}
    for db in "10":
        assert node.run("import", "a", str(path), "--db", db).status == 0 and documents(node, "a") == {"a": db}
    answer = node.ask("POST", "/kv/b", first + second + dumped(b"expired", b'"x"', ttl=-2)).json()
    assert answer["failed"] == 1 and documents(node, "b") == {"a": "0"}, answer


def test_binary_redis_data_is_imported_byte_for_byte(cluster):
    node, client = start_redis(cluster)
    data = bytes(range(256)) + rb"%41\u0000"
    text = b"".join(b"\\u%04X" % byte if byte < 32 else b"\\%c" % byte if byte in b'"\\' else b"%c" % byte
                    for byte in data)
    dump = (dumped(text, b'"%s"' % text, ttl=6000) + dumped(b"\xffh", b'{"%s":"%s"}' % (text, text), b"hash") +
            dumped(b"s", b'["%s"]' % text, b"set") + dumped(b"z", b'[["%s",2]]' % text, b"zset") +
            dumped(b"escapes", rb'"\u00fc\u002541\ud83d\ude00"'))
    assert node.run("import", "redis-0", "-", stdin=dump).status == 0
    assert client("GET", data) == client("HGET", b"\xffh", data) == data and client("TTL", data) > 0
    assert client("SMEMBERS", "s") == client("ZRANGE", "z", 0, -1) == [data]
    assert client("GET", "escapes").decode() == "ü%41\U0001f600"


def test_keys_that_clients_could_not_read_are_rejected(cluster):
    node, client = start_redis(cluster, "--redis-db", "1=strong,keyspace=locks", "--redis-strong", "lock:")
    for keyspace, dump, cause in (("locks", dumped(b"a", b'"1"'), "strong"),
                                  ("locks", dumped(b"a", b'["1"]', b"set"), "strong"),
                                  ("redis-0", dumped(b"lock:a", b'"1"'), "strong"),
                                  ("redis-0", dumped(b"", b'"1"'), "1 to 511 bytes"),
                                  ("redis-0", dumped(b"h", b'{"":"1"}', b"hash"), "must not be empty"),
                                  ("redis-0", dumped(b"\xffa", b'"1"'), "byte FF"),
                                  ("sets", dumped(b"s", b'["1"]', b"set") + dumped(b"\xffa", b'"1"'), "byte FF")):
        result = node.run("import", keyspace, "-", stdin=dump)
        assert result.status == 5 and cause in result.err, (dump, result.err)
    assert client("DBSIZE") == 0 and contents(node, "sets") == [{"set": "s", "member": "1"}]


def test_an_imported_string_replaces_a_redis_value(cluster):
    node, client = start_redis(cluster)
    assert client("INCR", "n") == client("INCR", "gone") == client("INCR", "kept") == client("HSET", "h", "f", "v") == 1
    dump = b"".join(dumped(key, b'"10"', ttl=6000)
                    for key in (b"n", b"h", b"k" * 511, *(b"%d" % i for i in range(1100))))
    assert node.run("import", "redis-0", "-", stdin=dump + dumped(b"s", b'["1"]', b"set")).status == 0
    assert node.run("del", "redis-0", "--from", "-", stdin=b"gone\n").status == 0
    assert client("MGET", "n", "h", "gone", "kept") == [b"10", b"10", None, b"1"]
    assert client("TTL", "n") > 0 and client("SCARD", "s") == 1


def test_a_type_conflict_names_the_key(cluster):
    node, client = start_redis(cluster)
    assert client("SET", "taken", "1") == b"OK"
    dump = b"".join(dumped(key, b'["1","2"]', b"set") for key in (b"a", b"taken", b"z")) + dumped(b"last", b'"1"')
    result = node.run("import", "redis-0", "-", stdin=dump)
    assert result.status == 2 and '"taken": the key holds' in result.err and "--skip 2," in result.err, result.err
    assert client("DEL", "taken") == 1 and node.run("import", "redis-0", "-", "--skip", "2", stdin=dump).status == 0
    assert [client("SCARD", key) for key in ("a", "taken", "z")] == [2, 2, 2]


def test_a_line_can_have_a_ttl(cluster):
    node = cluster.add("--storage", "memory")
    body = b'{"key":"a","value":1,"ttl":6000}\n{"key":"b","value":1,"ttl":-1}\n{"set":"s","member":7,"ttl":"6000"}\n'
    assert node.ask("POST", "/kv/a", body).json()["put"] == 3
    assert ["expires" in line for line in contents(node, "a")] == [True, False, True]
    assert 5000 < int(node.get("a", "a").headers["X-Datacake-TTL"]) <= 6000


def test_ambiguous_input_is_read_as_meant_or_causes_a_warning(cluster):
    node, path = cluster.add("--storage", "memory"), cluster.dir / "input"
    windows, consul = "a\tC:\\temp\n", '{"key":"a","flags":0,"value":"ODA4MA=="}\n'
    for number, (text, flags, stored, warning) in enumerate((
            (windows * 2, (), {"a": "C:\temp"}, "escapes"),
            (windows, ("--tsv-cells", "escaped"), {"a": "C:\temp"}, None),
            (windows, ("--tsv-cells", "literal"), {"a": "C:\\temp"}, None),
            ("id\tname\n1\tAda\n", (), {"id": "name", "1": "Ada"}, "header"),
            ("id\tname\n1\tAda\n", ("--skip", "1"), {"1": "Ada"}, None),
            ('a\t"x, y"\n', (), {"a": '"x, y"'}, "quotes"),
            ('a\t"x\ny"\n', ("--tsv-cells", "quoted"), {"a": "x\ny"}, None),
            ('a\t"x, y"\n' + "\n" * 70000 + 'b\t"27"" z"\n', (), {"a": "x, y", "b": '27" z'}, None),
            ("Report\t\na\tb\n", (), {"Report": "", "a": "b"}, "header"),
            ('"a\tb"\tc\n', (), {'"a': 'b"\tc'}, "quotes"),
            (consul, (), {"a": "ODA4MA=="}, "Consul"),
            (consul, ("--format", "consul"), {"a": "8080"}, None),
            ('{"key":17,"value":1.10}', (), {"17": "1.10"}, None),
            ('{"key":"a","value":"1","expires":1798107630}', (), {"a": "1"}, '"expires" is ignored'),
            ('{"key":"a","value":"1","name":"Mug"}', (), {"a": "1"}, '"name" is ignored'),
            ('{"key":"a","value":"1","name":"Mug"}', ("--value-field", "name"), {"a": "Mug"}, None))):
        path.write_text(text)
        result = node.run("import", str(number), str(path), *flags)
        assert result.status == 0 and documents(node, str(number)) == stored, (number, result.err)
        assert result.err.count(": warning: ") == bool(warning) and (warning or "") in result.err, (number, result.err)


def test_mistakes_in_settings_are_explained_without_secrets(cluster):
    config = cluster.dir / "node.conf"
    for text, cause in (("data-dir = ~/data", "begins with ~"), ("data-dir = $HOME/data", "begins with $"),
                        ("lanes = 1\nseed = a:1\nseed = b:1\nlanes = 2", ":4: lanes is already set on line 1"),
                        ("node_id = 1", "did you mean node-id?"), ("--node-id = 1", "did you mean node-id?"),
                        ("sead = a:1", "unknown setting sead; did you mean seed?"),
                        ("password = hunter", "unknown setting password"), ("http-token: hunter", "http-token = value"),
                        ("requirepass hunter", "name = value"), ("hunter==", "name = value"),
                        ("http-token = hunter", "not the secret itself"),
                        ("cluster-key = hunter", "not the secret itself")):
        config.write_text(text)
        result = run("serve", "--config", str(config))
        assert result.status == 2 and cause in result.err and "hunter" not in result.err, (text, result.err)
    for words, cause in ((("serve", "--data-dir=~/data"), "begins with ~"), (("serve", "--token=hunter"), "--token"),
                         (("status", "--http", "127.0.0.1:0", "--http-token", "hunter"), "not the secret itself"),
                         (("status", "--http", "http://ada:hunter@127.0.0.1:0"), "--http-user")):
        result = run(*words)
        assert result.status == 2 and cause in result.err and "hunter" not in result.err, (words, result.err)


def test_an_export_is_taken_back_whole(cluster):
    node = cluster.add("--storage", "memory")
    members = [f"{i:04}" for i in range(1500)]
    lines = [{"key": "a", "value": "b"}, {"map": {"base64": "/wA="}, "field": "x", "value": {"base64": "/w=="}},
             {"map": "a", "field": "x", "value": "1", "expires": "2099-12-24T10:20:30.123Z"}, {"map": "a", "field": "y", "value": ""},
             *({"set": "many", "member": member} for member in members), {"sorted": "best", "member": "ada", "score": 0.1},
             {"sorted": "best", "member": "bob", "score": "inf"}, {"sorted": "best", "expires": "2099-12-24T10:20:30.123Z"},
             {"counter": "down", "value": -9223372036854775807},
             {"counter": "visits", "value": 7}, {"counter": "visits", "expires": "2099-12-24T10:20:30.123Z"}]
    sent = "".join(json.dumps(line) + "\n" for line in lines).encode()
    lines[1:4] = [*lines[2:4], lines[1]]  # in order
    lines = [line | {"expires": line["expires"][:15]} if "expires" in line else line for line in lines]
    assert node.run("import", "site", "-", stdin=sent).status == 0
    assert node.ask("DELETE", "/maps/site/gone").status == 200 and contents(node, "site") == lines
    for _ in range(2):  # what is there is set, not added to
        assert node.run("count", "copy", "visits", "--add", "5").status == 0
        assert node.run("import", "copy", "-", stdin=node.run("export", "site").out).status == 0
        assert contents(node, "copy") == lines
    exported = node.run("export", "site").out
    assert node.run("drop", "site").status == 0 and contents(node, "site") == []
    assert node.run("import", "site", "-", stdin=exported).status == 0 and contents(node, "site") == lines
    assert node.run("ls", "site").out == b"a\n"  # others have listings of their own
    assert node.run("ls", "site", "--kind", "maps", "--limit", "1").out == b"a\n"
    assert node.run("ls", "site", "--kind", "maps", "--after", "a").out == b"\\xff\\x00\n"
    assert node.run("ls", "site", "--kind", "counters").out == b"down\nvisits\n"
    assert [line["member"] for line in contents(node, "site") if "set" in line] == members
    result = node.run("del", "site", "--from", "-", "--json", stdin=sent)
    assert result.status == 5 and json.loads(result.out)["deleted"] == 1 and "only documents" in result.err, result.err


def test_keys_of_a_program_that_look_like_records_stay_documents(cluster):
    """A keyspace may have had keys that begin with FF before there were types."""
    node = cluster.add("--storage", "memory")
    keys = [b"a", b"\xff", b"\xfffa\0\0b"]
    for key in keys:
        assert node.put("own", key, b"1").status == 200
    assert len(node.run("ls", "own").out.splitlines()) == len(contents(node, "own")) == len(keys)
    assert node.run("import", "copy", "-", stdin=node.run("export", "own").out).status == 0
    assert contents(node, "copy") == contents(node, "own")
    assert node.run("import", "own", "-", stdin=b'{"set":"a","member":"b"}\n').status == 0


def test_what_stands_around_json_is_named(cluster):
    node = cluster.add("--storage", "memory")
    for name in ("plain.ndjson", "pretty.json", "etcd.json"):
        path, stray = cluster.dir / name, b"```\nthat is all\n"
        path.write_bytes(FILES[name].rstrip() + b"\n" + stray)
        result = node.run("import", name, str(path))
        assert result.status == 5 and documents(node, name) == BOTH, (name, result.err)
        answer = node.ask("POST", f"/kv/http-{name}", stray + FILES[name]).json()
        said = [error["message"] for error in answer["errors"]]
        assert answer["put"] == 2 and said == ['the text is not JSON: "```"', 'the text is not JSON: "that is all"'], (name, answer)
        assert all(message in result.err for message in said), (name, result.err)


def test_fields_and_columns_can_be_keys(cluster):
    node = cluster.add("--storage", "memory")
    rows = cluster.dir / "rows.csv"
    rows.write_text('SKU,Name,Price\nm1,"Mug, blue",3.50\n')
    assert node.run("import", "rows", str(rows), "--key-field", "sku").status == 0
    assert json.loads(documents(node, "rows")["m1"]) == {"SKU": "m1", "Name": "Mug, blue", "Price": "3.50"}
    assert node.run("import", "names", str(rows), "--key-field", "sku", "--value-field", "name").status == 0
    assert documents(node, "names") == {"m1": "Mug, blue"}
    objects = cluster.dir / "objects.json"
    objects.write_text('[{"id": 7, "price": 3.50}]')
    assert node.run("import", "objects", str(objects), "--key-field", "id").status == 0
    assert documents(node, "objects") == {"7": '{"id": 7, "price": 3.50}'}


def test_columns_taken_as_a_value_are_told(cluster):
    node = cluster.add("--storage", "memory")
    result = node.run("import", "shop", "-", stdin=b"sku\tname\tprice\nmug\tBlue\t3\n")
    assert result.status == 0 and "--key-field" in result.err and documents(node, "shop")["mug"] == "Blue\t3", result.err
    result = node.run("import", "shop", "-", stdin=b"mug\tBlue\n")
    assert (result.status, result.err) == (0, ""), result.err


def test_an_import_goes_on_where_it_was_stopped(cluster):
    node = cluster.add("--storage", "memory")
    process = subprocess.Popen([DATACAKE, "import", "many", "-", "--http", f"http://127.0.0.1:{node.http}"],
                               stdin=subprocess.PIPE, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, env=ENVIRONMENT)
    lines = [b'{"key":"%05d","value":"x"}\n' % i for i in range(5000)]
    process.stdin.write(b"".join(lines[:2500]))
    process.stdin.flush()
    wait_for("the first documents", lambda: node.status()["store"]["live"] >= 1000)
    process.send_signal(signal.SIGINT)
    said = process.stderr.read().decode()
    assert process.wait() == -signal.SIGINT and "resume with --skip " in said, said
    skip = int(said.split("--skip ")[1].split(",")[0])
    assert 1000 <= skip <= node.status()["store"]["live"], said
    result = node.run("import", "many", "-", "--skip", str(skip), "--json", stdin=b"".join(lines))
    assert json.loads(result.out)["put"] == 5000 - skip and node.status()["store"]["live"] == 5000, result.out


def test_lists_of_keys_are_taken_as_people_have_them(cluster):
    node = cluster.add("--storage", "memory")
    for name, content in (("utf16.txt", "mug-001\r\nplate-002\r\n".encode("utf-16")), ("spaces.txt", b"mug-001 \n plate-002\n"),
                          ("export.ndjson", (MUG + PLATE).encode()), ("array.json", FILES["array.json"]),
                          ("pretty.json", FILES["pretty.json"]), ("ls.txt", None)):
        assert node.run("import", "shop", "-", stdin=(MUG + PLATE).encode()).status == 0
        path = cluster.dir / name
        path.write_bytes(content or node.run("ls", "shop").out)
        for deleted, unknown in ((2, 0), (0, 2)):
            result = node.run("del", "shop", "--from", str(path), "--json")
            counts = json.loads(result.out)
            assert (result.status, counts["deleted"], counts["unknown"]) == (0, deleted, unknown), (name, result.out)
        assert documents(node, "shop") == {}, name
    for key in (" mug ", "\t", "{", '["a",1]', "\ufeffx"):  # what ls prints, del takes back
        assert node.put("odd", key, b"1").status == 200
    assert node.run("del", "odd", "--from", "-", stdin=node.run("ls", "odd").out).status == 0
    assert documents(node, "odd") == {}


def test_secrets_and_settings_are_read_as_they_are_meant(cluster):
    token, config = cluster.dir / "token", cluster.dir / "node.conf"
    token.write_bytes("#\xa0of the shop\r\ns3cret-Token-42\xa0\r\n".encode("utf-16"))
    config.write_bytes(f'\ufeffdata-center = "the \'harbour\'" # by the sea\r\nhttp-token = {token}\r\nlog-level = WARN\r\n'
                       'max-value-mib = 10M'.encode())
    node = cluster.add("--storage", "Memory", "--config", str(config))
    assert node.ask("GET", "/kv").status == 401
    answer = node.ask("GET", "/status", headers={"Authorization": "Bearer s3cret-Token-42"})
    assert answer.status == 200 and answer.json()["node"]["data_center"] == "the 'harbour'", answer.body
    assert node.run("put", "a", "b", "c", "--http-token", str(token), "--consistency", "QUORUM").status == 0
    shown = subprocess.run([DATACAKE, "keyspaces"], capture_output=True, check=False,
                           env=ENVIRONMENT | {"DATACAKE_HTTP_TOKEN": "s3cret"})
    assert shown.returncode == 2 and b"s3cret" not in shown.stderr and b"DATACAKE_HTTP_TOKEN" in shown.stderr
    config.write_text("data-center = 'harbour\n")
    refused(run("serve", "--node-id", "1", "--config", str(config)), 2, "node.conf:1", "quotes")


def test_a_mistyped_keyspace_is_not_exported(cluster):
    node = cluster.add("--storage", "memory")
    assert node.run("import", "shop", "-", stdin=MUG.encode()).status == 0
    refused(node.run("export", "shpo"), 1, "shpo")
    assert node.run("del", "shop", "mug-001").status == node.run("export", "shop").status == 0


def test_a_ledger_that_was_edited_is_taken(cluster):
    ledger = cluster.dir / "ledger"
    ledger.write_text("2026-12-23T19:16:03Z 0.1.0 1 1 0")
    result = run("sim", "--seeds", "1", "--ledger", str(ledger), "--progress", "none")
    assert result.status == 0 and b"2 seeds in 2 runs" in result.out and b", 0 failed" in result.out, result.out


sys.exit(main(globals()))
