#!/usr/bin/env python3
"""Checks that each public function that the last release lacks has a user in a guide or an example.

Usage: new_functions.py RELEASED_INCLUDE"""
import pathlib
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
GUIDES = ("docs/start", "docs/concepts", "docs/library", "docs/operations", "examples")


def functions_in(include: pathlib.Path) -> set[str]:
    text = "".join(path.read_text() for path in include.rglob("*.h"))
    return set(re.findall(r"^CAKE_API [^;(]*?\b(cake_\w+)\(", text, re.MULTILINE))


def main() -> int:
    released = functions_in(pathlib.Path(sys.argv[1]))
    assert len(released) > 400, "the last release has more functions than these"
    new = functions_in(ROOT / "include") - released
    guides = [path for folder in GUIDES for path in (ROOT / folder).rglob("*") if path.suffix in (".md", ".c", ".cpp")]
    unused = new - {name for path in guides for name in re.findall(r"\bcake_\w+", path.read_text())}
    for name in sorted(unused):
        print(f"No guide or example uses {name}. Add a user, or see 'Adding a function' in CONTRIBUTING.md.")
    print(f"{len(new)} new functions, {len(unused)} without a user")
    return bool(unused)


if __name__ == "__main__":
    sys.exit(main())
