#!/usr/bin/env python3
"""Runs a real job queue on a consistent database while the leader is killed, paused and partitioned in turn.

Usage: queues_test.py BIN_DIR [rq|celery|bullmq|sidekiq [JOBS]]. Default: RQ with 90 jobs and three faults.

The cluster has four nodes. Clients use the node without a replica and one node with a replica, and each of these two
nodes has a producer and a worker. Faults never hit these nodes: the leadership is moved away from them first. Workers
append the number of each job to a file, so the result does not depend on the server. Every job must run exactly once.

The programs in queues/ have long socket timeouts. A client that times out and repeats a command can add a job twice,
with any server. The libraries are installed beside BIN_DIR. If that fails, the test is skipped with exit status 77.
Sidekiq is not installed by the test, and requires the Debian package ruby-sidekiq.
"""
# ctest: no-asan no-tsan: most of the time is spent in the queue's library
import collections
import dataclasses
import itertools
import json
import pathlib
import shutil
import signal
import subprocess
import sys
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import DATACAKE, ENVIRONMENT, PATIENCE_S, run_test, wait_for
from support.redis_client import Client
from support.servers import poll

PROGRAMS = pathlib.Path(__file__).resolve().with_name("queues")
PIP = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--retries", "1", "--target", "."]
MAX_JOBS_PER_FAULT = 500
EXIT_SKIPPED = 77


@dataclasses.dataclass
class Queue:
    install: list[str]  # This command installs the library into the current directory.
    program: list[str]  # This command accepts the argument `worker` or `producer`.
    backlog: list[str]  # These Redis commands count the jobs that wait, run or have failed.


QUEUES = {
    "rq": Queue([*PIP, "rq==3.1.0", "redis==8.2.1"], [sys.executable, f"{PROGRAMS}/rq_app.py"],
                ["LLEN rq:queue:jobs", "LLEN rq:queue:jobs:intermediate", "ZCARD rq:wip:jobs", "ZCARD rq:failed:jobs"]),
    "celery": Queue([*PIP, "celery[redis]==5.7.0"], [sys.executable, f"{PROGRAMS}/celery_app.py"],
                    ["LLEN celery", "HLEN unacked"]),
    "bullmq": Queue(["npm", "install", "--ignore-scripts", "--no-audit", "--prefix", ".", "bullmq@6.9.14", "ioredis@6"],
                    ["node", f"{PROGRAMS}/bullmq_app.js"],
                    ["LLEN bull:jobs:wait", "LLEN bull:jobs:active", "ZCARD bull:jobs:failed"]),
    "sidekiq": Queue(["ruby", "-e", "require 'sidekiq'"], ["ruby", f"{PROGRAMS}/sidekiq_app.rb"],
                     ["LLEN queue:default", "ZCARD retry", "ZCARD dead"]),
}


def install(name):
    """Installs the library of a queue unless it is already there. Returns the environment for its programs."""
    directory = pathlib.Path(DATACAKE).parent.with_name("queue-libraries") / name
    environment = dict(ENVIRONMENT, PYTHONPATH=str(directory), NODE_PATH=str(directory / "node_modules"))
    command, stamp = QUEUES[name].install, directory / "installed"
    if not stamp.exists() or stamp.read_text() != str(command):
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        try:
            subprocess.run(command, cwd=directory, env=environment, check=True, timeout=300)
        except (OSError, subprocess.SubprocessError) as error:
            print(f"skipped: {name} cannot be installed: {error}")
            sys.exit(EXIT_SKIPPED)
        stamp.write_text(str(command))
    return environment


class Workload:
    """The producers and workers of a queue. A producer adds one job for each number on its standard input."""

    def __init__(self, cluster):
        self.directory = cluster.dir / "clients"
        self.directory.mkdir()
        (self.directory / "done").touch()
        self.producers, self.workers = [], []
        self.submitted = 0

    def start(self, queue, environment, node):
        environment = dict(environment, REDIS_PORT=str(Client(node).port))
        with open(self.directory / "log", "ab") as log:
            for role, processes in (("producer", self.producers), ("worker", self.workers)):
                processes.append(subprocess.Popen([*queue.program, role], cwd=self.directory, env=environment,
                                                  stdin=subprocess.PIPE, stdout=log, stderr=log, bufsize=0))

    def submit_until(self, total):
        for job in range(self.submitted, total):
            self.producers[job % len(self.producers)].stdin.write(b"%d\n" % job)
        self.submitted = total

    def runs(self):
        return (self.directory / "done").read_text().split("\n")[:-1]

    def wait_for_jobs(self, count):
        """Fails only if the workers stop making progress, however slow the machine is."""
        path = self.directory / "done"

        def is_finished():
            for process in self.producers + self.workers:
                assert process.poll() is None, f"{process.args} has exited with status {process.returncode}"
            return len(set(self.runs())) >= count

        while True:
            size = path.stat().st_size
            if poll(is_finished, PATIENCE_S, 0.02):
                return
            assert path.stat().st_size > size, f"no progress toward {count} finished jobs within {PATIENCE_S} s"

    def stop(self):
        for process in self.producers + self.workers:
            process.kill()
            process.wait()


def healthy_group(node):
    """Returns the status of the Raft group if all three replicas are up, and otherwise None."""
    response = node.ask("GET", "/groups")
    for group in response.json()["groups"] if response.status == 200 else []:
        if group["healthy"] and [member["voter"] for member in group["members"]] == [True] * 3:
            return group
    return None


def make_leader(observer, victim):
    """Makes the victim the preferred leader. Otherwise, the leadership could return to a node with clients."""
    def leads():
        group = healthy_group(observer)
        if group and group["leader"] != victim.id:
            observer.ask("POST", "/groups/transfer", json.dumps({"group": group["name"], "leader": victim.id}))
        return group and group["leader"] == victim.id
    wait_for(f"node {victim.id} as the leader", leads)


def block(node, others):
    (node.dir / "data" / "blocked").write_text("".join(f"127.0.0.1:{other.listen}\n" for other in others))
    node.process.send_signal(signal.SIGHUP)


def partition(victim):
    others = [node for node in victim.cluster.nodes if node is not victim]
    block(victim, others)
    for node in others:
        block(node, [victim])


def heal_partition(victim):
    for node in victim.cluster.nodes:
        block(node, [])


# Each fault has a name, a function that starts it and a function that ends it.
FAULTS = [
    ("kills", lambda node: node.kill(), lambda node: node.start()),
    ("pauses", lambda node: node.pause(), lambda node: node.process.send_signal(signal.SIGCONT)),
    ("partitions", partition, heal_partition),
]


def run_faults(workload, observer, victims, job_count):
    """Runs a third of each round's jobs as the fault starts, a third during the fault, and a third as it ends."""
    rounds = max(len(FAULTS), job_count // MAX_JOBS_PER_FAULT)
    counts = collections.Counter()
    for index, (name, start_fault, end_fault) in zip(range(rounds), itertools.cycle(FAULTS)):
        first, before, during, after = (job_count * (3 * index + third) // (3 * rounds) for third in range(4))
        victim = victims[index % len(victims)]
        make_leader(observer, victim)
        workload.submit_until(before)
        workload.wait_for_jobs(first + 1)
        start_fault(victim)
        workload.submit_until(during)
        workload.wait_for_jobs(during)
        workload.submit_until(after)
        end_fault(victim)
        counts[name] += 1
    return counts


def check_queue(cluster, name, environment, job_count):
    nodes = cluster.of(4, "--demo-faults", "--redis", "127.0.0.1:0", "--redis-db", "*=consistent")
    assert Client(nodes[0])("DBSIZE") == 0
    first_group = wait_for("three replicas", lambda: healthy_group(nodes[0]))
    victims = [nodes[member["id"] - 1] for member in first_group["members"][:2]]
    survivors = [node for node in nodes if node not in victims]

    workload, began = Workload(cluster), time.monotonic()
    try:
        for node in survivors:
            workload.start(QUEUES[name], environment, node)
        faults = run_faults(workload, survivors[0], victims, job_count)
        workload.wait_for_jobs(job_count)
        # A job that remained in the database could run a second time after the end of the test.
        client = Client(survivors[0])
        wait_for("an empty queue", lambda: all(client(*command.split()) == 0 for command in QUEUES[name].backlog))
        last_group = wait_for("three replicas", lambda: healthy_group(survivors[0]))
    finally:
        workload.stop()
        runs = collections.Counter(workload.runs())
        lost = [job for job in range(workload.submitted) if str(job) not in runs]
        repeated = [job for job, count in runs.items() if count > 1]
        print(f"{name}: {workload.submitted} jobs, {len(lost)} not run, {len(repeated)} run more than once")

    elections = last_group["term"] - first_group["term"]
    print(f"{name}: {', '.join(f'{count} {fault}' for fault, count in faults.items())}, {elections} new Raft terms, "
          f"{time.monotonic() - began:.0f} s")
    assert not lost and not repeated, f"not run: {lost[:20]}, run more than once: {repeated[:20]}"


def main():
    name = sys.argv[2] if len(sys.argv) > 2 else "rq"
    job_count = int(sys.argv[3]) if len(sys.argv) > 3 else 90
    if name not in QUEUES:
        sys.exit(__doc__)
    environment = install(name)
    text, passed = run_test(name, lambda cluster: check_queue(cluster, name, environment, job_count))
    print(text)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
