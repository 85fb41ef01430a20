"""These hooks teach schemathesis the rules of openapi.json that JSON Schema cannot express."""
import os
import re
import time

import schemathesis  # type: ignore
from hypothesis import strategies  # type: ignore
from schemathesis import Case, HookContext

MAX_WAIT_S = 0.01
UUID = re.compile("[0-9a-fA-F]{8}-[0-9a-fA-F]{4}-.*")
TIMESTAMP = "2026-11-22T10:20:30.123Z+0042"

# Clients copy these values from earlier responses, and cannot make them up.
FORMATS = {"timestamp": [TIMESTAMP], "etag": ["*", f'"{TIMESTAMP}"'], "version": ["*", '"0"', '"7"'],
           "list-position": ["A12345678"]}
for name, values in FORMATS.items():
    schemathesis.openapi.format(name, strategies.sampled_from(values))


def is_valid_wait(value: object) -> bool:
    try:
        return 0 <= float(str(value)) <= 3600
    except ValueError:
        return False


def resolve_conflicts(case: Case) -> None:
    """Some parameters require or exclude each other."""
    headers = case.headers
    if "If-Match" in headers:
        headers.pop("If-None-Match", None)
    if "wait" in case.query and case.method.upper() == "GET":
        headers["If-None-Match"] = '"0"'
    if "wait" in case.query:
        headers.pop("Idempotency-Key", None)
    if "serving" in case.query:
        case.query.pop("safe-to-stop", None)


@schemathesis.hook
def before_call(context: HookContext, case: Case, kwargs: dict[str, object]) -> None:
    if case.meta is not None and case.meta.generation.mode.is_positive:
        resolve_conflicts(case)
    if UUID.fullmatch(str(case.headers.get("Idempotency-Key"))):  # A version 7 UUID begins with the current time.
        now = f"{time.time_ns() // 1_000_000:012x}"
        case.headers["Idempotency-Key"] = f"{now[:8]}-{now[8:]}-7{case.headers['Idempotency-Key'][15:]}"
    if is_valid_wait(case.query.get("wait")):
        case.query["wait"] = MAX_WAIT_S
    # The node writes a backup to the given path, which must stay inside the directory of the test.
    if isinstance(case.body, dict) and str(case.body.get("directory")).startswith("/"):
        case.body["directory"] = os.environ["BACKUP_DIRECTORY"]
