"""Reads the files and the history of the clone. In a tarball, which has no history, all files count as changed."""
import fnmatch
import functools
import os
import pathlib
from collections.abc import Iterable

from .commands import output_or_none

VERIFIED = pathlib.Path(".ci/verified")  # The gate has passed on this commit.
VERIFIED_LONG = pathlib.Path(".ci/verified-long")  # `make check-long` has passed on this commit.
RECORDS = {str(VERIFIED), str(VERIFIED_LONG)}


def git(*arguments: str) -> str | None:
    return output_or_none("git", *arguments) if os.path.exists(".git") else None


def commit_in(record: pathlib.Path) -> str | None:
    """Returns None if the record does not exist, or if the history lacks its commit."""
    commit = record.read_text().strip() if record.exists() else ""
    return commit if commit and git("cat-file", "-e", f"{commit}^{{commit}}") is not None else None


def matching(names: Iterable[str], patterns: Iterable[str]) -> set[str]:
    """In the patterns, an asterisk also matches slashes."""
    names = list(names)
    return {name for pattern in patterns for name in fnmatch.filter(names, pattern)}


@functools.cache
def files() -> frozenset[str]:
    """Returns all source files, including those that git does not track yet."""
    listed = git("ls-files", "-z", "--cached", "--others", "--exclude-standard")
    paths = listed.split("\0") if listed is not None else [
        str(path) for top in pathlib.Path().iterdir() if top.name != "build" for path in (top, *top.rglob("*"))]
    return frozenset(filter(os.path.isfile, paths)) - RECORDS


def changed_since(commit: str | None) -> frozenset[str]:
    """Returns the files that were edited, added or deleted since the commit, whether they are committed or not."""
    edited = git("diff", "-z", "--name-only", "--no-renames", commit) if commit else None
    if edited is None:
        return files()
    untracked = git("ls-files", "-z", "--others", "--exclude-standard") or ""
    return frozenset((edited + untracked).split("\0")) - {"", *RECORDS}


@functools.cache
def changed() -> frozenset[str]:
    return changed_since(commit_in(VERIFIED))


@functools.cache
def turn() -> int:
    """Counts the commits that have advanced .ci/verified. Other commits cannot change what the gate selects by turn."""
    return int(git("rev-list", "--count", "HEAD", "--", str(VERIFIED)) or 0)


def commits_since(record: pathlib.Path) -> int | None:
    commit = commit_in(record)
    return int(git("rev-list", "--count", f"{commit}..HEAD") or 0) if commit else None
