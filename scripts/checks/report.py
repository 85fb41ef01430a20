"""Prints the results of the steps, and the time that each section has taken."""
import collections
import re

from .graph import LOGS, Result, Step, read_log

LOG_TAIL_LINES = 60
LAST_LINE = LOGS / "last-line"  # .ci/run repeats this line after the error message of make.


def print_result(step: Step, result: Result) -> None:
    print(f"  {result.status:8}{step.name:44}{result.elapsed_s:7.1f} s{result.cpu_s:7.1f} s of CPU", flush=True)
    output = read_log(step)[0]
    # A step that passes may have skipped a part of its work.
    notes = [line for line in output if re.match(r"(\S+: )?skipped[:,]", line)]
    for line in output[-1:] if result.status == "skipped" else notes:
        print(f"    | {line}", flush=True)


def print_log(step: Step) -> None:
    print(f"  FAILED  {step.name}: {step.log}")
    for line in read_log(step)[0][-LOG_TAIL_LINES:]:
        print(f"    | {line}")


def busy_seconds(results: list[Result]) -> float:
    """Returns the time during which at least one of the steps was running."""
    total_s, covered_until = 0.0, 0.0
    for began, ended in sorted((result.ended_at - result.elapsed_s, result.ended_at) for result in results):
        total_s += max(0, ended - max(began, covered_until))
        covered_until = max(covered_until, ended)
    return total_s


def print_times(results: list[Result]) -> None:
    """Sections overlap, so their elapsed times add up to more than the total. Each build has its own row."""
    rows = collections.defaultdict(list)
    for result in results:
        is_build = result.name.endswith(("/build", "-build"))
        rows[result.name if is_build else result.name.partition("/")[0]].append(result)
    print(f"== {'time by section':22}{'steps':>6}{'elapsed s':>11}{'CPU s':>8}{'reused steps':>15}{'their CPU s':>13}")
    for name, parts in [*sorted(rows.items()), ("total", results)]:
        ran = [part for part in parts if part.status != "reused"]
        reused = [part for part in parts if part.status == "reused"]
        print(f"   {name:22}{len({part.name for part in ran}):6}{busy_seconds(ran):11.0f}"
              f"{sum(part.cpu_s for part in ran):8.0f}{len(reused):15}{sum(part.cpu_s for part in reused):13.0f}")


def print_last_line(passed: int, failed: int) -> None:
    line = f"{passed} passed, {failed} failed"
    LOGS.mkdir(parents=True, exist_ok=True)
    LAST_LINE.write_text(line + "\n")
    print(line)
