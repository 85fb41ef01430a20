"""A replicated work queue. Run `work_queue.py ID LISTEN [SEED ...]` with the IDs 1, 2 and 3, and type commands:
`put JOB`, `take`, `done JOB`, `list` or `leader`. The queue keeps working while any two of the nodes are up."""
import json
import sys
from typing import Any

import datacake


class WorkQueue:
    codec = json

    def __init__(self) -> None:
        self.waiting: list[str] = []
        self.taken: dict[str, int] = {}  # This maps each job to the ID of the node that works on it.

    def apply(self, command: list[Any], entry: datacake.LogEntry) -> str | None:
        match command:
            case [_, "put", job] if job not in self.waiting and job not in self.taken:
                self.waiting.append(job)
            case [worker, "take"] if self.waiting:
                self.taken[job := self.waiting.pop(0)] = worker
            case [_, "take"]:
                return None
            case [worker, "done", job] if self.taken.get(job) == worker:
                del self.taken[job]
            case _:
                raise datacake.RejectedError(f"invalid command: {command[1:]}")
        return job

    def query(self, query: None) -> dict[str, Any]:
        return vars(self)

    def save(self) -> bytes:
        return json.dumps([self.waiting, self.taken]).encode()

    def load(self, snapshot: bytes) -> None:
        self.waiting, self.taken = json.loads(snapshot)


node_id, listen, seeds = int(sys.argv[1]), sys.argv[2], sys.argv[3:]
with datacake.Node(node_id, listen, seeds=seeds, data=f"queue-{node_id}", timeout=20, machines=[WorkQueue]) as node:
    print(node.address, flush=True)
    queue, reply = node.group("jobs", WorkQueue, min_replicas=3), None
    for line in sys.stdin:
        try:
            match line.split():
                case ["list"]:
                    reply = queue.query(None)
                case ["leader"]:
                    reply = (state := queue.state()) and state.leader
                case words:
                    reply = queue.submit([node_id, *words])
        except datacake.Error as error:
            reply = {type(error).__name__: str(error)}
        print(json.dumps(reply), flush=True)
