"""Helpers that start a program now, or compose the command of a step."""
import shlex
import subprocess

EXIT_SKIPPED = 77


def output_of(*command: object) -> str:
    """Returns the standard output, and raises an error if the command fails."""
    return subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, text=True, check=True).stdout


def output_or_none(*command: str) -> str | None:
    """Returns None if the command fails or does not exist."""
    done = subprocess.run(["env", *command], capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else None


def succeeds(*command: str) -> bool:
    return output_or_none(*command) is not None


def shell(script: str) -> list[str]:
    return ["bash", "-euo", "pipefail", "-c", script]


def skip(reason: str) -> list[str]:
    return shell(f"echo {shlex.quote(reason)}; exit {EXIT_SKIPPED}")
