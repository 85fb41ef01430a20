#!/usr/bin/env python3
"""Generates the tables of four pages in docs/reference/.

  cli.md, configuration.md   from `datacake help` and `datacake help COMMAND`
  metrics.md                 from GET /metrics of a node that this script starts
  redis-commands.md          from the command table in src/resp, checked against COMMAND LIST of that node

Only the text between the lines "<!-- generated: begin -->" and "<!-- generated: end -->" is replaced.
"""
import argparse
import difflib
import http.client
import os
import pathlib
import re
import socket
import subprocess
import sys
import textwrap
import threading
from collections.abc import Iterable
from dataclasses import dataclass, field

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
BEGIN, END = "<!-- generated: begin -->\n", "<!-- generated: end -->\n"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("DATACAKE_")}

# ---- Markdown --------------------------------------------------------------------------------------------------------

# Matches commands, JSON objects, and words that Markdown would misread: flags, URLs and words with markup characters.
CODE = re.compile(r"`[^`]*`|\bdatacake (?:help )?[a-z]+(?: --[\w-]+)*|\{[^{}]*\}|"
                  r"(?=[^\s(]*(?:--\w|://|[\\<>*_|$~\[]))[^\s(]*[^\s,.;:)]")


def markdown(text: str) -> str:
    return CODE.sub(lambda word: f"`{word[0].strip('`')}`", " ".join(text.split()))


def sentence(summary: str) -> str:
    return summary[0].upper() + summary[1:].rstrip(".") + "."


def paragraph(text: str) -> str:
    if re.search(r"(?m)^ ", text):  # Indented lines are examples or columns, which keep their layout.
        return f"```text\n{text}\n```"
    return textwrap.fill(markdown(text), 120, break_long_words=False, break_on_hyphens=False)


def table(header: list[str], rows: Iterable[list[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |" for line in lines)


# ---- cli.md and configuration.md -------------------------------------------------------------------------------------


def run_help(program: str, *command: str) -> str:
    return subprocess.run([program, "help", *command], env=ENVIRONMENT, stdout=subprocess.PIPE, text=True,
                          check=True).stdout


def parse_help(text: str) -> tuple[str, list[str], list[list[str]]]:
    """Returns the usage line, the paragraphs, and one table row per flag."""
    head, _, flags = text.partition("\nFlags:\n")
    usage, *paragraphs = head.strip().split("\n\n")
    rows = re.findall(r"(?m)^  (--\S+(?: \S+)?)\s+(.*(?:\n   .*)*)", flags)
    return usage.split(" ", 1)[1], paragraphs, [[f"`{flag}`", markdown(description)] for flag, description in rows]


def configuration_page(program: str) -> list[str]:
    return [table(["Flag", "Description"], parse_help(run_help(program, "serve"))[2])]


def cli_page(program: str) -> list[str]:
    listed = re.findall(r"(?m)^  ([a-z]+) +(.*(?:\n   .*)*)", run_help(program))
    summaries = {name: summary for name, summary in listed if name != "help"}
    shared = [row for row in parse_help(run_help(program, "status"))[2] if row[0].startswith("`--http")]
    links = ([f"[`{name}`](#datacake-{name})", markdown(sentence(text))] for name, text in summaries.items())
    blocks = ["## Connection flags", table(["Flag", "Description"], shared),
              "## Commands", table(["Command", "Description"], links)]
    for name in summaries:
        usage, (summary, *details), flags = parse_help(run_help(program, name))
        own = [row for row in flags if row not in shared]
        blocks += [f"### datacake {name}", f"```text\n{usage}\n```", *map(paragraph, [sentence(summary), *details])]
        if name == "serve":
            blocks.append("[Server configuration](configuration.md) lists the flags of this command.")
        elif own:
            blocks.append(table(["Flag", "Description"], own))
        if own != flags:
            blocks.append("This command accepts the [connection flags](#connection-flags).")
    return blocks


# ---- metrics.md ------------------------------------------------------------------------------------------------------


def metrics_page(metrics: str) -> list[str]:
    rows = re.findall(r"(?m)^# HELP (\S+) (.*)\n# TYPE \1 (\w+)", metrics)
    header = ["Metric", "Type", "Description"]
    return [table(header, ([f"`{name}`", kind, markdown(text)] for name, text, kind in rows))]


# ---- redis-commands.md -----------------------------------------------------------------------------------------------

# A command belongs to the first group whose pattern matches its whole name.
GROUPS = {
    "Connection": "auth|client|echo|hello|ping|quit|readonly|readwrite|reset|select",
    "Server": "acl|command|config|dbsize|flush.*|info|latency|memory|monitor|role|sentinel|slowlog|time|wait.*",
    "Transactions": "discard|exec|multi|(un)?watch",
    "Scripts and functions": "eval.*|fcall.*|function|script",
    "Pub/sub": ".*subscribe|s?publish|pubsub",
    "Keys and TTL": "copy|del|dump|exists|p?expire.*|keys|move|object|persist|p?ttl|randomkey|rename.*|restore|scan|"
                    "sort.*|swapdb|touch|type|unlink",
    "HyperLogLog": "pf.*",
    "Bitmaps": "bit.*|[gs]etbit",
    "Strings": "append|(de|in)cr.*|delifeq|[mp]?[gs]et.*|lcs|strlen|substr",
    "Geospatial": "geo.*",
    "Hashes": "h.*",
    "Streams": "x.*",
    "Sets": "s.*",
    "Sorted sets": "b?z.*",
    "Lists": "b?[lr].*",
}
# The command table does not contain the following facts, because the functions that run these commands decide them.
PARTLY_IN_DATA = {"set": "without `NX`, `GET`, `IFEQ`", "bitfield": "without `INCRBY`", "zincrby": "integers only",
                  "zadd": "`INCR` by integers only", "eval": "read-only", "evalsha": "read-only", "fcall": "read-only"}
OWN_RIGHTS = {"set": "write (read for some options)", "function": "admin (`LIST`, `STATS`: any user)",
              "georadius": "read (write for `STORE`)", "georadiusbymember": "read (write for `STORE`)",
              "publish": "write", "spublish": "write", "subscribe": "read", "psubscribe": "read", "ssubscribe": "read"}
ONLY_CONSISTENT = "dump|move|restore|swapdb|hp?(expire.*|ttl)|hpersist|h[gs]etex|hgetdel|x.*|waitaof"
WITHOUT_KEY = {"memory purge", "memory stats"}
ALWAYS_FAIL = {"acl deluser", "acl setuser", "config rewrite"}


@dataclass
class Command:
    flags: set[str]  # Names of cake__command_flag_t and cake__server_flag, without CAKE__COMMAND_.
    has_keys: bool
    is_refused: bool
    subcommands: dict[str, bool] = field(default_factory=dict)  # The value says whether the admin right is required.


def read_commands() -> dict[str, Command]:
    """Reads the rows of the command table, the `traits` of table.c and the tables of subcommands."""
    paths = sorted(path for path in ROOT.glob("src/resp/*/*.[ch]") if "_test" not in path.name)
    source = "".join(path.read_text(encoding="utf-8") for path in paths)
    macros = dict(re.findall(r"(?m)^#define (\w+) +(.*CAKE__COMMAND_.*)", source))

    def flags_in(expression: str) -> set[str]:
        return set(re.findall(r"CAKE__COMMAND_(\w+)", re.sub(r"\w+", lambda m: macros.get(m[0], m[0]), expression)))

    commands = {}
    for array, rows in re.findall(r"(?ms)^const cake__command_t (\w+)\[\] = \{(.*?)\};", source):
        for name, flags, first_key in re.findall(r'\{"(\w+)",\s*\w+,\s*-?\d+,([^,]+),\s*(\d+),', rows):
            is_refused = array == "cake__refused_rows" or "UNSUPPORTED" in flags
            commands[name] = Command(flags_in(flags), first_key != "0", is_refused)
    for flags, names in re.findall(r'\{(CAKE__COMMAND_[\w |]+),((?:\s*"[^"]*")+)\}', source):
        for name in re.findall(r"\w+", names):
            commands[name].flags |= flags_in(flags)
    for rows, name in re.findall(r'(?s)subcommand_t rows\[\] = \{(.*?)\};.*?run_subcommand\(call, "(\w+)"', source):
        found = re.findall(r'\{"([\w-]+)",[^}]*(true|false)\}', rows)
        commands[name].subcommands = {subcommand: is_admins == "true" for subcommand, is_admins in found}
    return commands


def command_row(name: str, command: Command, needs_admin: bool) -> list[str]:
    """Follows cake__has_rights (rights.c), cake__strong_route (strong.c) and cake__may_exclude (command.c)."""
    flags = command.flags
    uses_data = not flags & {"STATE", "NO_DATA"}
    if "OPEN" in flags:
        right = "no login"
    elif needs_admin or "ADMIN" in flags:
        right = "admin"
    elif not uses_data or "NO_KEYS" in flags:
        right = "any user"
    elif "WRITES" in flags:
        right = "write" if "BLIND" in flags else "read, write"
    else:
        right = "read"
    if re.fullmatch(ONLY_CONSISTENT, name):
        return [f"`{name.upper()}`", "yes", "no", "no", "no", right]
    in_data = "no" if "EXCLUSIVE" in flags else PARTLY_IN_DATA.get(name, "yes")
    in_strong = not uses_data or name in WITHOUT_KEY or ("STRONG" if command.has_keys else "NO_KEYS") in flags
    return [f"`{name.upper()}`", "yes", in_data, "yes", "yes" if in_strong else "no", OWN_RIGHTS.get(name, right)]


def redis_page(served: set[str]) -> list[str]:
    commands = read_commands()
    supported = {name for name, command in commands.items() if not command.is_refused}
    if served != supported:
        sys.exit(f"The command table in src/resp and COMMAND LIST differ in: {sorted(served ^ supported)}")
    groups: dict[str, list[list[str]]] = {title: [] for title in GROUPS}
    unsupported = []
    for name, command in sorted(commands.items()):
        title = next((title for title, pattern in GROUPS.items() if re.fullmatch(pattern, name)), None)
        for subcommand, needs_admin in (command.subcommands or {"": False}).items():
            full_name = f"{name} {subcommand}".strip()
            if command.is_refused or full_name in ALWAYS_FAIL:
                unsupported.append(f"`{full_name.upper()}`")
            elif title is None:
                sys.exit(f"The command {name} has no group. Add it to GROUPS in {__file__}.")
            else:
                groups[title].append(command_row(full_name, command, needs_admin))
    header = ["Command", "`consistent`", "`data`", "`cache`", "`strong`", "Right"]
    blocks = []
    for title in sorted(groups):
        blocks += [f"## {title}", table(header, groups[title])]
    return [*blocks, "## Unsupported commands", paragraph(", ".join(unsupported) + ".")]


# ---- The node, and the pages -----------------------------------------------------------------------------------------


def read_port(lines: Iterable[str], pattern: str) -> int:
    for line in lines:
        if found := re.search(pattern, line):
            return int(found[1])
    sys.exit(f"datacake serve exited without printing a line that matches: {pattern}")


def ask_node(program: str, host: str) -> tuple[str, set[str]]:
    """Starts a node on free ports, and returns its metrics and the names of its Redis commands."""
    command = [program, "serve", "--node-id=1", "--storage=memory"]
    command += [f"--{port}={host}:0" for port in ("listen", "http", "redis")]
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as node:
        watchdog = threading.Timer(120, node.kill)  # Closes the pipes if an expected line never comes.
        watchdog.start()
        try:
            assert node.stdout is not None and node.stderr is not None
            http_port = read_port(node.stdout, r"is ready: .*:(\d+)$")
            redis_port = read_port(node.stderr, r"Redis .*:(\d+)$")
            web = http.client.HTTPConnection(host, http_port, timeout=60)
            web.request("GET", "/metrics")
            metrics = web.getresponse().read().decode()
            with socket.create_connection((host, redis_port), timeout=60) as redis:
                redis.sendall(b"COMMAND LIST\r\nQUIT\r\n")
                return metrics, set(re.findall(r"(?m)^\w+", redis.makefile().read()))
        finally:
            watchdog.cancel()
            node.kill()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin_dir", help="the directory that contains the program datacake")
    parser.add_argument("--check", action="store_true", help="change nothing; print a diff and exit with 1 if outdated")
    parser.add_argument("--host", default="127.0.0.1", help="the loopback address of the node. Default: %(default)s")
    args = parser.parse_args()
    program = os.path.join(args.bin_dir, "datacake")
    metrics, served = ask_node(program, args.host)
    pages = {"cli.md": cli_page(program), "configuration.md": configuration_page(program),
             "metrics.md": metrics_page(metrics), "redis-commands.md": redis_page(served)}
    status = 0
    for name, blocks in pages.items():
        path = ROOT / "docs/reference" / name
        old = path.read_text(encoding="utf-8")
        new = old[:old.index(BEGIN)] + "\n".join([BEGIN, *(block + "\n" for block in blocks), old[old.index(END):]])
        if new != old and args.check:
            sys.stdout.writelines(difflib.unified_diff(old.splitlines(True), new.splitlines(True), name, "generated"))
            print(f"docs/reference/{name} is out of date. Run: scripts/docs/reference.py {args.bin_dir}")
            status = 1
        elif new != old:
            path.write_text(new, encoding="utf-8")
    return status


if __name__ == "__main__":
    sys.exit(main())
