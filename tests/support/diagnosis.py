"""Reads the findings of GET /diagnosis."""
import json
from typing import Any

from support.cluster import Node
from support.servers import wait_for

MEMORY = ("--storage", "memory", "--drain-s", "0")
REDIS = ("--redis", "127.0.0.1:0")


def diagnose(node: Node) -> Any:
    answer = node.ask("GET", "/diagnosis")
    assert answer.status == 200, answer.body
    return answer.json()


def wait_finding(node: Node, check: str, severity: str, nodes: list[int], *texts: str) -> None:
    def is_found() -> bool:
        return any((finding["check"], finding["severity"], finding["nodes"]) == (check, severity, nodes)
                   and all(text in finding["message"] + finding["action"] for text in texts)
                   for finding in diagnose(node)["findings"])
    try:
        wait_for(check, is_found)
    except AssertionError as error:
        raise AssertionError(json.dumps(diagnose(node), indent=1)) from error
