"""Simulates a power failure on the files of a killed soak-group-node. unsynced.h describes the records."""
import pathlib
import struct

HEADER = struct.Struct("=qqq")


def read_records(path: pathlib.Path) -> list[tuple[int, int, bytes]]:
    """Returns the file size, offset and old bytes of each change. An incomplete record has no change to undo."""
    data, position, records = path.read_bytes(), 0, []
    while position + HEADER.size <= len(data):
        file_size, offset, length = HEADER.unpack_from(data, position)
        position += HEADER.size + length
        if position <= len(data):
            records.append((file_size, offset, data[position - length:position]))
    return records


def lose_unsynced_writes(directory: pathlib.Path, kept_share: float = 0) -> int:
    """Undoes the unsynced changes of each file, except for the oldest kept_share. Returns how many were undone."""
    lost = 0
    for path in list(directory.rglob("*.unsynced")):
        records = read_records(path)
        for file_size, offset, old_bytes in reversed(records[int(kept_share * len(records)):]):
            with path.with_suffix("").open("r+b") as file:
                file.seek(offset)
                file.write(old_bytes)
                file.truncate(file_size)
            lost += 1
        path.unlink()
    for path in list(directory.rglob("*.sqlite-shm")):
        path.unlink()
    return lost


def lose_commit_counts(directory: pathlib.Path) -> None:
    """The backends do not sync their counts with each commit. A missing or empty file acts like the oldest count."""
    for path in directory.rglob("last.position"):
        path.write_bytes(b"")
    for path in list(directory.rglob("*.sqlite-commits")):
        path.unlink()
