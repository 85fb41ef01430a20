#!/usr/bin/env python3
"""Generates the tables of four pages in docs/reference/.

  cli.md, configuration.md   from `datacake help` and `datacake help COMMAND`
  metrics.md                 from GET /metrics of a node that this script starts
  redis-commands.md          from the rows of the commands in src/resp, checked against COMMAND LIST of that node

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
from dataclasses import dataclass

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

# A group that is not listed here gets its name as its title.
TITLES = {"BITMAP": "Bitmaps", "CLUSTER": "Connection", "GENERIC": "Keys and TTL", "GEO": "Geospatial",
          "HASH": "Hashes", "HYPERLOGLOG": "HyperLogLog", "LIST": "Lists", "PUBSUB": "Pub/sub",
          "SCRIPTING": "Scripts and functions", "SENTINEL": "Server", "SET": "Sets", "SORTED_SET": "Sorted sets",
          "STREAM": "Streams", "STRING": "Strings"}


@dataclass
class Command:
    """Holds the parts of a row (src/resp/commands/command.h) that the manual shows."""
    name: str
    flags: set[str]  # The names lack the prefix CMD_.
    group: str
    has_keys: bool
    always_fails: bool
    options: dict[str, str]  # These are the optional members, such as role and doc_right.


def read_rows() -> dict[str, list[Command]]:
    """Returns the rows of each array in src/resp, by the name of the array."""
    paths = sorted(path for path in ROOT.glob("src/resp/**/*.c") if "_test" not in path.name)
    source = "".join(path.read_text(encoding="utf-8") for path in paths)
    arrays: dict[str, list[Command]] = {}
    for array, rows in re.findall(r"(?ms)^(?:static )?const cake__command_t (\w+)\[\] = \{(.*?)^\};", source):
        arrays[array] = [
            Command(name, set(re.findall(r"\bCMD_(\w+)", row)), re.findall(r"\bGROUP_(\w+)", row)[0],
                    has_keys=bool(re.search(r"\{KEY", row)), always_fails='"Fails, ' in row,
                    options=dict(re.findall(r'\.(\w+) = "?((?<=")[^"]*|\w+)', row)))
            for name, row in re.findall(r'(?ms)^    \{"([\w-]+)",(.*?)\},$(?!\n     )', rows)]
    return arrays


def required_right(command: Command, subcommand: Command) -> str:
    """Follows cake__has_rights (rights.c)."""
    flags = command.flags
    by_role = {"ROLE_PUBLISH": "write", "ROLE_SUBSCRIBE": "read"}.get(command.options.get("role", ""))
    if right := command.options.get("doc_right", by_role):
        return right
    if "NO_AUTH" in flags:
        return "no login"
    if "ADMIN" in flags | subcommand.flags:
        return "admin"
    if flags & {"ON_LOOP", "NO_DATA", "INDIRECT"}:
        return "any user"
    if "WRITE" in flags:
        return "write" if "BLIND" in flags else "read, write"
    return "read"


def mode_columns(command: Command, subcommand: Command) -> list[str]:
    """Follows cake__strong_route (strong.c) and cake__require_atomic (call.c)."""
    flags = command.flags
    if "DATASET" in flags or (command.group == "CLUSTER" and "ON_LOOP" in flags):
        return ["yes", "no", "no", "no"]
    in_data = "no" if "ATOMIC" in flags else command.options.get("doc_in_data", "yes")
    if subcommand.has_keys:
        in_strong = "STRONG" in flags
    else:
        in_strong = command.has_keys or bool(flags & {"ON_LOOP", "NO_DATA", "INDIRECT"})
    return ["yes", in_data, "yes", "yes" if in_strong else "no"]


def redis_page(served: set[str]) -> list[str]:
    arrays = read_rows()
    commands = [command for array, rows in arrays.items() if array.startswith("cake__") for command in rows]
    supported = {command.name for command in commands if command.group != "UNSUPPORTED"}
    if served != supported:
        sys.exit(f"The rows in src/resp and COMMAND LIST differ in: {sorted(served ^ supported)}")
    groups: dict[str, list[list[str]]] = {}
    unsupported = []
    for command in sorted(commands, key=lambda command: command.name):
        lists_subcommands = "subcommands" in command.options and "OWN_DISPATCH" not in command.flags
        is_about_server = command.group == "GENERIC" and "ON_LOOP" in command.flags  # Redis lists WAIT with the keys.
        title = "Server" if is_about_server else TITLES.get(command.group, command.group.capitalize())
        for subcommand in arrays[command.options["subcommands"]] if lists_subcommands else [command]:
            name = f"`{command.name} {subcommand.name}`" if lists_subcommands else f"`{command.name}`"
            if command.group == "UNSUPPORTED" or subcommand.always_fails:
                unsupported.append(name.upper())
            elif subcommand.name != "help":
                row = [name.upper(), *mode_columns(command, subcommand), required_right(command, subcommand)]
                groups.setdefault(title, []).append(row)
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
