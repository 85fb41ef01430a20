"""A full-text search service. Usage: search.py NODE_ID DIRECTORY ADDRESS HTTP_ADDRESS [SEED...] < QUERIES"""
import sqlite3
import sys

import datacake

SCHEMA = """PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
CREATE TABLE IF NOT EXISTS position(id INTEGER PRIMARY KEY, bytes);
CREATE TABLE IF NOT EXISTS docs(id INTEGER PRIMARY KEY, key UNIQUE, size);
CREATE VIRTUAL TABLE IF NOT EXISTS texts USING fts5(text)"""


class Index(datacake.ShardState):
    def __init__(self, shard, directory):
        self.db = sqlite3.connect(directory / "index", check_same_thread=False)
        self.db.executescript(SCHEMA)

    def position(self):
        return self.db.execute("SELECT max(bytes) FROM position").fetchone()[0]

    def apply(self, changes, position):
        with self.db:
            for change in changes:
                self.db.execute("DELETE FROM texts WHERE rowid = (SELECT id FROM docs WHERE key = ?)", [change.key])
                self.db.execute("DELETE FROM docs WHERE key = ?", [change.key])
                if isinstance(change, datacake.Put):
                    self.db.execute("INSERT INTO docs(key, size) VALUES (?, ?)", [change.key, len(change.value)])
                    self.db.execute("INSERT INTO texts(rowid, text) VALUES (last_insert_rowid(), ?)", [change.value])
            self.db.execute("REPLACE INTO position VALUES (0, ?)", [position])

    def keys(self, after):
        return [key for key, in self.db.execute("SELECT key FROM docs WHERE key > ? ORDER BY key LIMIT 1000", [after])]

    def query(self, words):
        phrases = " ".join('"' + word.replace('"', '""') + '"' for word in words)
        return self.db.execute("SELECT size, key FROM texts(?) CROSS JOIN docs ON id = texts.rowid "
                               "ORDER BY size, key LIMIT 10", [phrases or '""']).fetchall()

    def close(self):
        self.db.close()


node_id, data, listen, http, *seeds = sys.argv[1:]
search = datacake.ShardService("search", "texts", Index)
with datacake.Node(int(node_id), listen, seeds=seeds, data=data, http=http, services=[search]) as node:
    node.create_keyspace("texts", shards=16, replicas=3, if_missing=True)
    for line in sys.stdin:
        answers = node.keyspace("texts").call("search", line.split())
        print([key for _, key in sorted(hit for hits in answers.values() for hit in hits)[:10]], flush=True)
