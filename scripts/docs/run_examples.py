#!/usr/bin/env python3
"""Follows pages of the manual as a reader would. Usage: run_examples.py PAGE...

Each page runs in an empty directory, with network and process namespaces of its own, so the ports that it names are
free and no process outlives it. Datacake must be installed. The code blocks of a page mean the following:

  sh blocks              run in order, in one shell, and every command must succeed
  a text block           is the expected output of the sh block before it in the same section; `...` matches any text
  <!-- not run -->       on the line before an sh block skips that block
  <!-- example: NAME --> on the line before an sh block first copies the project's example of that name
  <!-- file: NAME -->    on the line before a block appends the block to the file NAME; if the project has an example
                         of that name, the two must be equal
"""
import dataclasses
import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
EXAMPLES = (ROOT / "examples", ROOT / "bindings/python/examples")
HEADING_OR_BLOCK = re.compile(r"^#+ |^(?: *<!-- ([^\n]*) -->\n)?( *)```(\w*)\n(.*?)^\2```", re.MULTILINE | re.DOTALL)
UNSHARE = ["unshare", *([] if os.geteuid() == 0 else ["--map-root-user"]), "--net", "--pid", "--fork", "--kill-child"]
SEPARATOR = "-- the next block --"
TIMEOUT_S = 300


@dataclasses.dataclass
class Step:
    commands: str
    expected: str | None = None


def parse(page: pathlib.Path) -> tuple[list[Step], dict[str, str]]:
    """Returns the steps of a page, and the final content of its files by name."""
    steps: list[Step] = []
    files: dict[str, str] = {}
    previous: Step | None = None  # The step whose output the next block may show.
    for match in HEADING_OR_BLOCK.finditer(page.read_text()):
        marker, indent, language, text = match.groups("")
        text = re.sub(f"^{indent}", "", text, flags=re.MULTILINE)
        step, previous = previous, None
        if marker.startswith("file: "):
            name = marker.removeprefix("file: ")
            gap = "\n\n" if text.startswith(("def ", "class ")) else "\n"  # Python definitions follow two blank lines.
            files[name] = files[name] + gap + text if name in files else text
            steps.append(Step(f"cat >{name} <<'END OF FILE'\n{files[name]}END OF FILE\n"))
        elif language == "sh" and marker != "not run":
            if marker.startswith("example: "):
                name = marker.removeprefix("example: ")
                example = next(folder / name for folder in EXAMPLES if (folder / name).exists())
                steps.append(Step(f"cp {shlex.quote(str(example))} .\n"))
            previous = Step(text)
            steps.append(previous)
        elif language == "text" and step is not None:
            step.expected = text
    return steps, files


def matches(expected: str, output: str) -> bool:
    """Ignores the amount of white space, because the widths of columns vary."""
    pattern = ".*".join(re.escape(" ".join(part.split())) for part in expected.split("..."))
    return re.fullmatch(pattern, " ".join(output.split())) is not None


def follow(page: pathlib.Path, directory: pathlib.Path) -> list[str]:
    """Returns what went wrong."""
    steps, files = parse(page)
    if not steps:
        return ["the page has no commands"]
    problems = [f"{name} differs from {folder / name}" for name, text in files.items() for folder in EXAMPLES
                if (folder / name).exists() and (folder / name).read_text() != text]
    script = "ip link set lo up\n" + "".join(f"{step.commands}echo '{SEPARATOR}'\n" for step in steps)
    done = subprocess.run(["timeout", "--signal=KILL", str(TIMEOUT_S), *UNSHARE, "bash", "-ec", script], cwd=directory,
                          stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False)
    *outputs, rest = done.stdout.split(SEPARATOR + "\n")
    for step, output in zip(steps, outputs):
        if step.expected is not None and not matches(step.expected, output):
            problems.append(f"these commands:\n{step.commands}should print:\n{step.expected}but printed:\n{output}")
    if len(outputs) < len(steps):
        problems.append(f"these commands failed with status {done.returncode}:\n{steps[len(outputs)].commands}"
                        f"{rest}{done.stderr}")
    return problems


def main(pages: list[str]) -> int:
    status = 0
    for page in pages:
        with tempfile.TemporaryDirectory() as directory:
            problems = follow(pathlib.Path(page), pathlib.Path(directory))
        print(f"{'FAILED' if problems else 'ok':8}{page}", *problems, sep="\n", flush=True)
        status |= bool(problems)
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
