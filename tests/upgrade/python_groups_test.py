#!/usr/bin/env python3
"""Today's Python package opens the groups of the released package, and nodes of both call each other's services.

    python_groups_test.py RELEASED_PYTHON TODAYS_PYTHON

Each argument is an interpreter in which that version of the package is installed."""
import json
import subprocess
import sys
import tempfile
import time

PATIENCE_S = 120
ENTRIES = 50


class Journal:
    codec = json

    def __init__(self):
        self.entries = []

    def apply(self, command, entry):
        if command is None:
            raise datacake.RejectedError("the entry is empty")
        self.entries.append(command)
        return len(self.entries)

    def query(self, query):
        return self.entries

    def save(self):
        return json.dumps(self.entries).encode()

    def load(self, snapshot):
        self.entries = json.loads(snapshot)


def make_service(node_id):
    service = datacake.Service("math", json)

    @service.method
    def double(number):
        if number is None:
            raise datacake.InvalidError("the number is missing")
        return [node_id, 2 * number]

    @service.stream
    def squares(numbers):
        yield from (number * number for number in numbers)

    return service


def expect_error(kind, text, function, *arguments):
    try:
        function(*arguments)
    except kind as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"{kind.__name__} was not raised")


def call_service(node, other):
    math = node.client("math", json, timeout=PATIENCE_S)
    assert math.call_many([node.id, other], "double", 21) == {node.id: [node.id, 42], other: [other, 42]}
    assert list(math.stream(other, "squares", range(100))) == [number * number for number in range(100)]
    expect_error(datacake.InvalidError, "the number is missing", math.call, other, "double", None)
    expect_error(datacake.UnavailableError, "", math.call, other, "absent", 1)


def extend(journal, count):
    """Checks that the journal has `count` entries, and adds more."""
    assert journal.query(None) == list(range(count))
    for number in range(count, count + ENTRIES):
        assert journal.submit(number) == number + 1
    expect_error(datacake.RejectedError, "the entry is empty", journal.submit, None)


def wait_for_state(journal, condition):
    deadline = time.monotonic() + PATIENCE_S
    while not ((state := journal.state()) and condition(state)):
        assert time.monotonic() < deadline, state
        time.sleep(0.02)
    assert state.error is None, state


def run_node(step, data, seed=None):
    """Runs in one of the two interpreters."""
    with datacake.Node(2 if seed else 1, data=data, seeds=[seed] if seed else [], timeout=PATIENCE_S,
                       machines=[Journal], snapshot_after_bytes=512) as node:
        node.add_service(make_service(node.id))
        node.wait_ready(timeout=PATIENCE_S)
        journal = node.group("journal", Journal, replicas=1)
        if step == "create":
            node.choose_acceptors(1)
            extend(journal, 0)
            wait_for_state(journal, lambda state: state.snapshot_index > 0)
        elif step == "open":
            extend(journal, ENTRIES)
            print(node.address, flush=True)
            sys.stdin.readline()  # Node 2 has finished.
            call_service(node, 2)
            extend(journal, 3 * ENTRIES)
            print("finished", flush=True)
        else:
            node.wait_for_members(2, timeout=PATIENCE_S)
            call_service(node, 1)
            extend(journal, 2 * ENTRIES)
            print("finished", flush=True)
        sys.stdin.read()


def main(released, today):
    def start(python, *arguments):
        return subprocess.Popen([python, "-B", __file__, "--node", *arguments], stdin=subprocess.PIPE,
                                stdout=subprocess.PIPE, text=True)

    with tempfile.TemporaryDirectory() as folder:
        with start(released, "create", f"{folder}/1") as creator:
            pass
        assert creator.returncode == 0
        with start(today, "open", f"{folder}/1") as upgraded:
            address = upgraded.stdout.readline().strip()
            assert address, "today's package did not open the released package's group"
            with start(released, "join", f"{folder}/2", address) as joined:
                assert joined.stdout.readline(), "the released package did not use today's node"
                print(file=upgraded.stdin, flush=True)
                assert upgraded.stdout.readline(), "today's package did not use the released node"
        assert upgraded.returncode == joined.returncode == 0
    print("ok      services and groups")


if __name__ == "__main__":
    if sys.argv[1] == "--node":
        import datacake

        run_node(*sys.argv[2:])
    else:
        main(*sys.argv[1:])
