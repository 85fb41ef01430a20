"""A storage backend on Python's sqlite3 module. Running this file tests the backend with the conformance suite."""
import errno
import pathlib
import sqlite3
from collections.abc import Iterable, Sequence

import datacake
from datacake import Row

SCHEMA = """
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    CREATE TABLE IF NOT EXISTS rows (keyspace TEXT, id BLOB, key BLOB, value BLOB, stamp BLOB, UNIQUE (keyspace, id));
    CREATE INDEX IF NOT EXISTS rows_by_key ON rows (keyspace, key);
"""


class SqliteBackend(datacake.StorageBackend):
    def __init__(self, directory: pathlib.Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        # The node calls the backend from several threads, but never concurrently.
        self.db = sqlite3.connect(directory / "rows.sqlite", check_same_thread=False)
        self.db.executescript(SCHEMA)

    def write(self, rows: Sequence[Row], erased: Sequence[tuple[str, bytes]]) -> None:
        try:
            with self.db:  # The block is one transaction, which an exception rolls back.
                self.db.executemany("INSERT OR REPLACE INTO rows VALUES (?, ?, ?, ?, ?)",
                                    [(row.keyspace, row.id, row.key, row.value, row.stamp) for row in rows])
                self.db.executemany("DELETE FROM rows WHERE keyspace = ? AND id = ?", erased)
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode == sqlite3.SQLITE_FULL:
                raise OSError(errno.ENOSPC, str(error)) from error
            raise

    def fetch(self, keyspace: str, id: bytes) -> Row | None:
        found = self.db.execute("SELECT * FROM rows WHERE keyspace = ? AND id = ?", (keyspace, id)).fetchone()
        return Row(*found) if found else None

    def scan(self, keyspace: str, start: bytes, limit: int) -> Iterable[Row]:
        query = "SELECT * FROM rows WHERE keyspace = ? AND key >= ? ORDER BY key LIMIT ?"
        return (Row(*found) for found in self.db.execute(query, (keyspace, start, limit)))

    def keyspaces(self) -> Iterable[str]:
        return [name for (name,) in self.db.execute("SELECT DISTINCT keyspace FROM rows")]

    def close(self) -> None:
        self.db.close()


if __name__ == "__main__":
    print(datacake.check_backend(SqliteBackend))
