#!/usr/bin/env python3
"""Checks that every relative link in the manual leads to a file and a heading that exist. Usage: check_links.py ROOT

ROOT is the source tree, or the documentation directory of the unpacked Debian package."""
import pathlib
import re
import sys
from collections.abc import Iterator

CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)


def prose_of(page: pathlib.Path) -> str:
    return CODE_BLOCK.sub("", page.read_text())


def anchors_of(page: pathlib.Path) -> set[str]:
    """Returns the anchors that GitHub and MyST derive from the headings."""
    headings = re.findall(r"^#+ (.*)$", prose_of(page), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links_of(page: pathlib.Path) -> list[str]:
    return re.findall(r"\]\(([^)\s]+)\)", re.sub(r"`[^`\n]*`", "", prose_of(page)))


def dead_links(page: pathlib.Path) -> Iterator[str]:
    for link in links_of(page):
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        if not target.is_file():
            yield f"{page}: the link {link} leads to no file"
        elif anchor and anchor not in anchors_of(target):
            yield f"{page}: the link {link} leads to no heading"


def main(root: pathlib.Path) -> int:
    pages = [root / "README.md", *sorted({*root.glob("*.md"), *root.glob("docs/**/*.md")} - {root / "README.md"})]
    findings = [finding for page in pages for finding in dead_links(page)]
    print(*findings, f"{len(pages)} pages, {sum(len(links_of(page)) for page in pages)} links, {len(findings)} dead", sep="\n")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main(pathlib.Path(sys.argv[1])))
