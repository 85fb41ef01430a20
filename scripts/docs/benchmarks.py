#!/usr/bin/env python3
"""Generates the Redis tables and the chart of docs/reference/benchmarks.md. Usage: benchmarks.py RESULTS

RESULTS is the file that `bench/scripts/bench-commands --results RESULTS` writes. Each table replaces the text between
the comments "results: NAME" and "end of results" in the page."""
import json
import math
import pathlib
import re
import sys

PAGE = pathlib.Path(__file__).resolve().parents[2] / "docs/reference/benchmarks.md"
CHART = PAGE.with_name("redis-cpu.svg")
TITLES = {"merging": "Merging", "consistent": "Consistent", "merging-lmdb": "Merging, LMDB",
          "consistent-lmdb": "Consistent, LMDB"}
COLORS = {"merging": "#0072b2", "consistent": "#e69f00"}
LATENCY_COMMANDS = ("GET", "SET", "INCR", "HSET", "LPUSH", "LRANGE")
ITEMS = {"string": "String of 100 bytes", "counter": "Counter", "set member": "Set member",
         "sorted set member": "Sorted set member", "list item": "List item", "hash": "Hash with ten values of 20 bytes"}

Row = dict[str, dict[str, float]]
Commands = dict[tuple[str, str], Row]  # The key is the command and the size of the collections.


def table(header: list[str], rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in [header, ["---"] * len(header), *rows])


def with_keys_of(key_bytes: int, rows: dict[str, Row]) -> Commands:
    parts = ((title.split("/"), row) for title, row in rows.items())
    return {(name, size): row for (name, size, length), row in parts if int(length) == key_bytes}


def label(name: str, size: str) -> str:
    return f"`{name}`, {size}" if size else f"`{name}`"


def cpu_table(commands: Commands) -> str:
    return table(["Command", "Valkey: CPU, µs", *TITLES.values()],
                 [[label(*key), f"{row['valkey']['cpu_us']:,.2f}", *(f"{row[name]['ratio']:.2f}" for name in TITLES)]
                  for key, row in commands.items()])


def latency_table(commands: Commands) -> str:
    return table(["Command", "Valkey", *TITLES.values()],
                 [[label(*key), *(f"{row[system]['p50_us']:,.0f} / {row[system]['p99_us']:,.0f}"
                                  for system in ["valkey", *TITLES])] for key, row in commands.items()
                  if key[0] in LATENCY_COMMANDS and key[1] != "large"])


def bytes_table(items: dict[str, Row]) -> str:
    return table(["Item", "Valkey", "Merging"],
                 [[title, *(f"{items[item][name]['bytes']:,.0f}" for name in ("valkey", "merging"))]
                  for item, title in ITEMS.items()])


def threads_table(commands: dict[str, Row]) -> str:
    rows = []
    for name, row in commands.items():
        for title, result in row.items():
            system, threads = title.split("/")
            rows.append([f"`{name}`", TITLES.get(system, "Valkey"), threads, f"{result['rate']:,.0f}",
                         f"{result['p99_us']:,.0f}", f"{result['cpu_us']:.1f}",
                         f"{result['cpu_us'] * result['loop_share']:.1f} ({result['loop_share']:.0%})"])
    return table(["Command", "System", "I/O threads", "Commands/s", "p99, µs", "CPU, µs", "Event loop, µs"], rows)


def chart(commands: Commands) -> str:
    """Draws bars that start at the ratio 1, on a logarithmic axis from 1/8 to 8."""
    def x_of(ratio: float) -> float:
        return 420 + 90 * max(-3, min(3, math.log2(ratio)))

    def text(x: float, y: float, words: str, anchor: str = "start") -> str:
        return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{words}</text>'

    top, bottom = 70, 70 + 32 * len(commands)
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="740" height="{bottom + 30}">',
             '<style>text { font: 12px sans-serif }</style>', '<rect width="100%" height="100%" fill="white"/>',
             text(10, 20, "CPU time of Valkey divided by that of Datacake (pipelined, in memory, 40-byte keys)"),
             text(410, top - 8, "Valkey is better", "end"), text(430, top - 8, "Datacake is better")]
    for ratio in 0.125, 0.25, 0.5, 1, 2, 4, 8:
        parts += [f'<path d="M{x_of(ratio):.0f} {top}V{bottom}" stroke="{"black" if ratio == 1 else "#ddd"}"/>',
                  text(x_of(ratio), bottom + 16, str(ratio), "middle")]
    for column, (system, color) in enumerate(COLORS.items()):
        parts += [f'<rect x="{10 + 100 * column}" y="32" width="12" height="12" fill="{color}"/>',
                  text(27 + 100 * column, 42, TITLES[system])]
        for line, row in enumerate(commands.values()):
            ratio, y = row[system]["ratio"], top + 32 * line + 13 * column + 3
            left, right = sorted([x_of(1), x_of(ratio)])
            parts += [f'<rect x="{left:.0f}" y="{y}" width="{right - left:.0f}" height="12" fill="{color}"/>',
                      text(right + 4, y + 10, f"{ratio:.2f}") if ratio >= 1 else
                      text(left - 4, y + 10, f"{ratio:.2f}", "end")]
    parts += [text(10, top + 32 * line + 20, label(*key).replace("`", "")) for line, key in enumerate(commands)]
    return "\n".join([*parts, "</svg>", ""])


def main(path: pathlib.Path) -> None:
    results = json.loads(path.read_text(encoding="utf-8"))
    long_keys = with_keys_of(40, results["commands"])
    blocks = {"chart": f"![CPU ratios of Datacake to Valkey for each command]({CHART.name})",
              "cpu": cpu_table(long_keys),
              "latency": latency_table(long_keys), "bytes": bytes_table(results["bytes"]),
              "threads": threads_table(results["threads"])}
    page = re.sub(r"(<!-- results: (\S+) -->\n).*?(<!-- end of results -->)",
                  lambda match: f"{match[1]}\n{blocks[match[2]]}\n\n{match[3]}", PAGE.read_text(encoding="utf-8"),
                  flags=re.DOTALL)
    PAGE.write_text(page, encoding="utf-8")
    CHART.write_text(chart(long_keys), encoding="utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(pathlib.Path(sys.argv[1]))
