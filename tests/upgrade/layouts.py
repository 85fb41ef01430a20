#!/usr/bin/env python3
"""Compares the layouts of all public structs with the released ones. Usage: layouts.py OLD_INCLUDE NEW_INCLUDE

A program that was compiled with the released headers has the old layouts in it. So a struct may not change, with two
exceptions: one that begins with `size` or `version` may get members behind its old end, and so may one in `GROWN`,
because the functions that old programs call still know the old one (docs/reference/compatibility.md). Needs clang."""
import pathlib
import re
import subprocess
import sys

# Name of the struct: how programs that know only its old members are kept safe.
GROWN: dict[str, str] = {
    "cake_sim_result": "cake_sim_run, cake_sim_shrink and cake_sim_draw_svg have new names; callbacks get a pointer",
    "cake_change": "callbacks get a pointer to one",
    "cake_damage": "the callback found gets a pointer to one",
    "cake_entry": "the callback apply gets a pointer to one",
    "cake_group_state": "callbacks and reports get a pointer to one",
    "cake_member": "cake_node_members; watchers get a pointer to one",
    "cake_redis_shard_check": "callbacks get a pointer to one",
    "cake_redis_usage": "the library owns the only one, and a callback gets a pointer to it",
    "cake_result": "cake_store_last_failure; callbacks get a pointer to one",
    "cake_shard_host": "the library allocates it, and cake_shards_t has only pointers to it",
    "cake_shard_status": "the library allocates it, and cake_shards_t has only pointers to it",
    "cake_sharded_keyspace": "the library allocates it, and cake_shards_t has only pointers to it",
}

Row = tuple[int, str]  # offset, and type with name; members of members are indented


class Layout:
    def __init__(self, rows: list[Row], size: int) -> None:
        self.rows, self.size = rows, size

    @property
    def says_its_end(self) -> bool:
        return len(self.rows) > 0 and self.rows[0] in [(0, "  size_t size"), (0, "  uint32_t version")]


def name_of(record: str) -> str:
    """Structs that have no name of their own have that of their typedef, which follows their members."""
    place = re.search(r"unnamed at (.*):(\d+):\d+\)", record)
    if place is None:
        return record.removeprefix("struct ").removeprefix("union ")
    lines = pathlib.Path(place[1]).read_text(errors="replace").splitlines()[int(place[2]):]
    end = next((line for line in lines if line.startswith("}")), "")
    return end.strip("} ;")


def read_layouts(include: str) -> dict[str, Layout]:
    source = "".join(f"#include <datacake/{path.name}>\n" for path in sorted(pathlib.Path(include, "datacake").glob("*.h")))
    clang = ["clang", "-x", "c", "-std=c11", "-fsyntax-only", f"-I{include}"]
    dump = subprocess.run([*clang, "-Xclang", "-fdump-record-layouts-complete", "-"], input=source, text=True,
                          capture_output=True, check=True).stdout
    layouts = {}
    for block in dump.split("*** Dumping AST Record Layout")[1:]:
        rows = [(int(at), text) for at, text in re.findall(r"^ *(\d+)(?::\d+-\d+)? \| (.*)$", block, re.MULTILINE)]
        size = re.search(r"\[sizeof=(\d+)", block)
        name = name_of(rows[0][1])
        if name.startswith("cake_") and size is not None:
            layouts[name] = Layout(rows[1:], int(size[1]))
    return layouts


def judge(name: str, old: Layout, new: Layout | None) -> str | None:
    """What is wrong; None: nothing."""
    if new is None:
        return "is gone"
    if new.rows == old.rows:
        return None if new.size == old.size else f"has {new.size} bytes instead of {old.size}"
    for was, now in zip(old.rows, new.rows):
        if was != now:
            return f"has '{now[1].strip()}' at {now[0]} instead of '{was[1].strip()}' at {was[0]}"
    if len(new.rows) < len(old.rows):
        return f"has lost '{old.rows[len(new.rows)][1].strip()}'"
    at, member = new.rows[len(old.rows)]
    if name not in GROWN and not old.says_its_end:
        return f"has grown by '{member.strip()}': older programs have no room for it"
    if at < old.size:
        return f"has '{member.strip()}' in what was padding: it has to begin at {old.size} or later"
    return None


def main() -> int:
    old, new = read_layouts(sys.argv[1]), read_layouts(sys.argv[2])
    assert len(old) > 70, "the released headers have more structs than these"
    wrong = {name: judge(name, layout, new.get(name)) for name, layout in old.items()}
    for name, why in wrong.items():
        if why is not None:
            print(f"{name} {why}")
    print(f"{len(old)} structs, {sum(why is not None for why in wrong.values())} broken")
    return any(why is not None for why in wrong.values())


if __name__ == "__main__":
    sys.exit(main())
