#!/usr/bin/env python3
"""Today's Python package opens the data of the released package, and both run in one cluster.

    python_node_test.py RELEASED_PYTHON TODAYS_PYTHON

Each argument is an interpreter in which that version of the package is installed."""
import json
import subprocess
import sys
import tempfile

PATIENCE_S = 120


def write(node, mark):
    site = node.keyspace("site", json)
    site[mark] = {"mark": mark}
    site.put(f"expiring {mark}", 1, ttl=86400)
    site.counter("visits").add(1)
    site.map("profile")[mark] = [mark]
    site.set("tags").add(mark)
    site.sorted_set("scores")[mark] = 2.5
    node.register("site", "sequence").add()
    with node.lock("report", timeout=PATIENCE_S):
        node.register("site", mark).put(mark.encode(), if_version=0)


def check(node, marks):
    site = node.keyspace("site", json)
    assert dict(site) == {**{mark: {"mark": mark} for mark in marks}, **{f"expiring {mark}": 1 for mark in marks}}
    assert all(site.entry(f"expiring {mark}").expires is not None for mark in marks)
    assert site.counter("visits").get() == len(marks)
    assert dict(site.map("profile")) == {mark: [mark] for mark in marks}
    assert set(site.set("tags")) == set(marks)
    assert dict(site.sorted_set("scores")) == dict.fromkeys(marks, 2.5)
    assert node.register("site", "sequence").add(0) == len(marks)
    assert all(node.register("site", mark).get() == mark.encode() for mark in marks)


def run_node(step, storage, data, seed=None):
    """Runs in one of the two interpreters."""
    import datacake

    with datacake.Node(2 if seed else 1, data=data, storage=storage, seeds=[seed] if seed else [], timeout=PATIENCE_S) as node:
        node.wait_ready(timeout=PATIENCE_S)
        if step == "create":
            node.choose_acceptors(1)
            write(node, "created")
        elif step == "open":
            check(node, ["created"])
            write(node, "opened")
            print(node.address, flush=True)
            sys.stdin.read()  # The end of the input means that node 2 has finished.
            check(node, ["created", "opened", "joined"])
        else:
            check(node, ["created", "opened"])
            write(node, "joined")


def main(released, today):
    for storage in ("sqlite", "lmdb"):
        with tempfile.TemporaryDirectory() as folder:
            node = ["-B", __file__, "--node"]
            subprocess.run([released, *node, "create", storage, f"{folder}/1"], check=True, timeout=PATIENCE_S)
            with subprocess.Popen([today, *node, "open", storage, f"{folder}/1"], stdin=subprocess.PIPE,
                                  stdout=subprocess.PIPE, text=True) as upgraded:
                address = upgraded.stdout.readline().strip()
                assert address, "today's package did not open the released package's data"
                subprocess.run([released, *node, "join", storage, f"{folder}/2", address], check=True, timeout=PATIENCE_S)
            assert upgraded.returncode == 0
        print(f"ok      {storage}")


if __name__ == "__main__":
    run_node(*sys.argv[2:]) if sys.argv[1] == "--node" else main(*sys.argv[1:])
