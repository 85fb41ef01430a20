"""A full-text search service. Usage: search.py NODE_ID DIRECTORY ADDRESS HTTP_ADDRESS [SEED...] < PHRASES"""
import os
import sqlite3
import sys

from datacake import Delete, IncompleteError, Node, Put, ShardService, ShardState


class Index(ShardState):
    def __init__(self, shard: int, directory: os.PathLike[str]) -> None:
        self.db = sqlite3.connect(os.path.join(directory, "index"), check_same_thread=False)
        self.db.executescript("""PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
            CREATE TABLE IF NOT EXISTS position(id INTEGER PRIMARY KEY, bytes);
            CREATE TABLE IF NOT EXISTS docs(id INTEGER PRIMARY KEY, key UNIQUE, size);
            CREATE VIRTUAL TABLE IF NOT EXISTS texts USING fts5(text)""")

    def position(self) -> bytes | None:
        return self.db.execute("SELECT max(bytes) FROM position").fetchone()[0] or None

    def apply(self, changes: list[Put[bytes] | Delete], position: bytes) -> None:
        with self.db:
            for change in changes:
                key = os.fsencode(change.key)
                self.db.execute("DELETE FROM texts WHERE rowid = (SELECT id FROM docs WHERE key = ?)", [key])
                self.db.execute("DELETE FROM docs WHERE key = ?", [key])
                if isinstance(change, Put):
                    self.db.execute("INSERT INTO docs(key, size) VALUES (?, ?)", [key, len(change.value)])
                    self.db.execute("INSERT INTO texts(rowid, text) VALUES (last_insert_rowid(), ?)", [change.value])
            self.db.execute("REPLACE INTO position VALUES (0, ?)", [position])

    def keys(self, after: str) -> list[str]:
        rows = self.db.execute("SELECT key FROM docs WHERE key > ? ORDER BY key LIMIT 1000", [os.fsencode(after)])
        return [os.fsdecode(key) for key, in rows]

    def query(self, phrase: str) -> list[tuple[int, str]]:
        sql = "SELECT size, key FROM texts(?) CROSS JOIN docs ON id = texts.rowid ORDER BY size, key LIMIT 10"
        return [(size, os.fsdecode(key)) for size, key in self.db.execute(sql, [f'"{phrase.replace('"', ' ')}"'])]

    def close(self) -> None:
        self.db.close()


id, data, listen, http, *seeds = sys.argv[1:]
with Node(int(id), listen, seeds=seeds, data=data, http=http, services=[ShardService("fts", "texts", Index)]) as node:
    node.create_keyspace("texts", shards=16, replicas=3, if_missing=True)
    for line in sys.stdin:
        try:
            print(sorted(hit for hits in node.keyspace("texts").call("fts", line).values() for hit in hits)[:10])
        except IncompleteError as error:
            print(error)
