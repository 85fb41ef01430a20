"""An operator who knows only the manual. Each procedure runs the blocks of its section, and follows the text."""
import collections
import concurrent.futures
import random
import re
import shutil
import signal
import time
from collections.abc import Callable

from load import Load, request
from machines import Machine, Outcome
from manual import block, blocks
from processes import DATACAKE, Cluster, refused, wait_for

TOUR = 1, 3, 5, 3, 1
NEEDS_CONFIRM = 2
# These values do not disturb the other procedures. The consistent database stores maxmemory.
SETTINGS = {"replace-after": range(300, 600), "max-value-mib": range(16, 40), "maxmemory": range(2**27, 2**30, 2**20)}
LOST_RACE = "has just changed"


class Operator:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.random, self.load = cluster, random.Random(seed), Load(seed)
        self.machines: list[Machine] = []  # The first three members are the seeds.
        self.replicas = 3
        self.settings: dict[str, str | None] = {}  # None stands for a setting that was unset.
        self.has_promise = False  # The last procedure has ended with a signal that permits the next failure.
        self.done: collections.Counter[str] = collections.Counter()
        self.interruptions = 0
        self.journal = cluster.dir / "journal"

    # ---- Steps ------------------------------------------------------------------------------------------------------

    def note(self, text: str) -> None:
        with self.journal.open("a") as file:
            file.write(f"{time.strftime('%T')} {text.rstrip()}\n")

    def describe_failure(self) -> str:
        return "\n".join(self.journal.read_text().splitlines()[-30:] + self.load.problems)

    def attempt(self, machine: Machine, text: str, through: Machine | None = None,
                kill_after_s: float | None = None) -> Outcome:
        self.note(f"on node {machine.id}, through node {(through or machine).id}:\n{text}")
        outcome = machine.shell(text, through or machine, kill_after_s)
        self.note(f"status {outcome.status}\n{outcome.output}")
        return outcome

    def run(self, machine: Machine, text: str, through: Machine | None = None) -> str:
        return succeeded(self.attempt(machine, text, through))

    def attempt_with_interruption(self, machine: Machine, text: str, through: list[Machine]) -> Outcome:
        """Sometimes kills the command, and repeats it through any node."""
        first, second = self.random.choices(through, k=2)
        outcome = self.attempt(machine, text, first, self.random.choice([None, None, 0.02, 0.1, 0.5]))
        if outcome.status != -signal.SIGKILL:
            return outcome
        self.interruptions += 1
        return self.attempt(machine, text, second)

    def new_machine(self, node_id: int, program: str = DATACAKE) -> Machine:
        machine = Machine(self.cluster, node_id, program, lambda: self.machines[:3])
        machine.before_stop = lambda: self.distrust(machine)
        return machine

    def trust(self, machine: Machine) -> None:
        self.load.members = [other for other in self.load.members if other is not machine] + [machine]
        self.load.others = [other for other in self.load.others if other is not machine]

    def distrust(self, machine: Machine) -> None:
        self.withdraw(machine)
        self.load.others = [*self.load.others, machine]

    def withdraw(self, machine: Machine) -> None:
        self.load.members = [other for other in self.load.members if other is not machine]
        self.load.others = [other for other in self.load.others if other is not machine]

    def except_for(self, machine: Machine) -> list[Machine]:
        return [other for other in self.machines if other is not machine]

    def crash(self, machine: Machine) -> None:
        """Loses a machine at a moment at which the cluster has promised to survive the loss."""
        if not self.has_promise:
            self.run(machine, "datacake wait --safe-to-stop")
        self.note(f"node {machine.id} is lost")
        self.withdraw(machine)
        machine.kill()
        if self.random.random() < 0.7:
            self.load.prove_service()

    def wait_until_down(self, lost: Machine) -> None:
        def is_alive(machine: Machine) -> bool:
            members = request(machine, "GET", "/members").json()["members"]
            return any(member["id"] == lost.id and member["status"] == "alive" for member in members)

        wait_for(f"node {lost.id} down", lambda: not any(is_alive(machine) for machine in self.machines))

    def run_with_safe_stop(self, machine: Machine, text: str) -> None:
        """Usually keeps the node down until the others have proved that the stop was safe."""
        if self.random.random() < 0.7:
            machine.after_stop = self.load.prove_service
        self.run(machine, text)
        machine.after_stop = lambda: None

    # ---- Procedures -------------------------------------------------------------------------------------------------

    def deploy(self, count: int, program: str = DATACAKE) -> None:
        """Starts all nodes in any order and probes their readiness, as a parallel StatefulSet does."""
        self.machines = [self.new_machine(node_id, program) for node_id in range(1, count + 1)]
        for machine in self.random.sample(self.machines, count):
            self.run(machine, block("deploy", "The systemd service", "systemctl"))
        for machine in self.machines:
            wait_for(f"node {machine.id} ready", machine.is_ready)
            self.trust(machine)
        self.load.start()

    def upgrade(self) -> None:
        safe_stop, install, wait = block("upgrade", "Upgrade a cluster", "apt").strip().splitlines()
        self.load.audit()
        for machine in self.random.sample(self.machines, len(self.machines)):
            if machine.status()["node"]["version"] == "0.3.0":
                self.wait_for_old_safe_stop(machine)
            else:
                self.run(machine, safe_stop)
            self.run_with_safe_stop(machine, install)
            self.run(machine, wait)
            self.trust(machine)
            if any(other.status()["node"]["version"] in ("0.3.0", "0.4.0") for other in self.machines):
                refused(machine.run("config", "set", "replace-after", "400"), 5, "upgrade that node")

    def wait_for_old_safe_stop(self, machine: Machine) -> None:
        """Version 0.3.0 lacks the signal, which today's command must not mistake for a permission."""
        refused(machine.run("wait", "--safe-to-stop"), 5, "before 0.4.0")
        wait_for("all members", lambda: self.run(machine, "datacake members").count(" alive ") == len(self.machines))
        wait_for("all voters", lambda: "voter" not in self.attempt(machine, "datacake doctor").output)

    def add(self) -> None:
        used = {machine.id for machine in self.machines}
        machine = self.new_machine(self.random.choice([n for n in range(1, 8) if n not in used]))
        self.distrust(machine)
        self.run(machine, block("nodes", "Add a node", "systemctl"))
        self.machines.append(machine)
        self.trust(machine)

    def restart(self) -> None:
        machine = self.random.choice(self.machines)
        text, = blocks("nodes", "Restart a node")
        if len(self.machines) >= 3:
            self.run_with_safe_stop(machine, text)
        else:
            with self.load.outage():
                self.run(machine, text.split("\n", 1)[1])
        self.trust(machine)

    def replace_running(self) -> None:
        machine = self.random.choice(self.machines)
        self.run_with_safe_stop(machine, blocks("nodes", "Replace a node")[0])
        self.start_replacement(machine)

    def replace_dead(self) -> None:
        machine = self.random.choice(self.machines)
        self.crash(machine)
        self.start_replacement(machine)

    def start_replacement(self, old: Machine) -> None:
        _, move, start = blocks("nodes", "Replace a node")
        self.withdraw(old)
        if self.random.random() < 0.5:
            machine = old
            self.run(machine, move)
            machine.delete_old_data()
        else:
            machine = self.machines[self.machines.index(old)] = self.new_machine(old.id)
        self.distrust(machine)
        self.run(machine, start)
        self.trust(machine)

    def remove_running(self) -> None:
        machine = self.random.choice(self.machines)
        plain, confirmed = blocks("nodes", "Remove (decommission) a node")
        documents = self.load.documents
        self.withdraw(machine)
        with documents.lock:  # The drain must deliver a write that may still be queued.
            number = documents.attempted = documents.attempted + 1
            request(machine, "PUT", f"/kv/load/{number}?consistency=none", b"")
            documents.present.add(number)
        machine.before_stop = lambda: None
        outcome = self.attempt_with_interruption(machine, plain, self.except_for(machine))
        if outcome.status == NEEDS_CONFIRM and len(self.machines) <= self.replicas:
            assert "--confirm" in outcome.output, outcome.output
            outcome = self.attempt_with_interruption(machine, confirmed, self.except_for(machine))
        succeeded(outcome)
        machine.stop_service()
        self.machines.remove(machine)

    def remove_dead(self, confirms: bool = True) -> None:
        machine = self.random.choice(self.machines)
        text, = blocks("nodes", "Remove a node that is down")
        self.crash(machine)
        self.machines.remove(machine)
        self.wait_until_down(machine)
        if "--confirm" not in succeeded(self.attempt_with_interruption(machine, text, self.machines)):
            return
        assert len(self.machines) < self.replicas, "another node could have taken the votes"
        if confirms:
            succeeded(self.attempt_with_interruption(machine, text.rstrip() + " --confirm", self.machines))

    def remove_dead_and_add(self) -> None:
        """The removed node may keep its votes until the new node takes them."""
        self.remove_dead(confirms=False)
        self.add()

    def change_replicas(self) -> None:
        self.replicas = 5 if len(self.machines) >= 5 and self.replicas == 3 else 3
        text, = blocks("nodes", "Change the number of voters")
        text = re.sub(r"\d+", str(self.replicas), text)
        succeeded(self.attempt_with_interruption(self.machines[0], text, self.machines))
        wait_for("the new voters", lambda: len(self.voters()) == self.replicas)

    def change_settings(self) -> None:
        """Sets or unsets each setting."""
        for name, values in SETTINGS.items():
            value = None if self.settings.get(name) and self.random.random() < 0.3 else str(self.random.choice(values))
            text = f"datacake config set {name} {value}" if value else f"datacake config unset {name}"
            succeeded(self.attempt_with_interruption(self.machines[0], text, self.machines))
            self.settings[name] = value

    def dispute_setting(self) -> None:
        """Two operators change one setting concurrently. All nodes must then have the value of a successful command."""
        name, machines = "replace-after", self.random.sample(self.machines, 2)
        values = [str(value) for value in self.random.sample(SETTINGS[name], 2)]
        texts = [f"datacake config set {name} {value}" for value in values]
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            outcomes = list(pool.map(self.attempt, machines, texts))
        assert all(outcome.status == 0 or LOST_RACE in outcome.output for outcome in outcomes), outcomes
        self.settings[name] = self.run(machines[0], f"datacake config get {name}").strip()
        assert (self.settings[name], 0) in [(value, outcome.status) for value, outcome in zip(values, outcomes)]

    def has_settings(self, machine: Machine) -> bool:
        listed = request(machine, "GET", "/cluster/settings").json()["settings"]
        stored = {setting["name"]: setting["value"] for setting in listed if setting["source"] == "cluster"}
        return all(stored.get(name) == value for name, value in self.settings.items())

    def voters(self) -> list[Machine]:
        ids = re.findall(r"\d+", self.run(self.machines[0], "datacake status | grep ^voters"))
        return [machine for machine in self.machines if str(machine.id) in ids]

    def recover(self) -> None:
        """Loses at least half of the voters. The replacements are added by later procedures."""
        self.run(self.machines[0], "datacake wait --safe-to-stop")
        stored = self.load.documents.acknowledged
        self.load.audit()
        voters = self.voters()
        lost = self.random.sample(voters, self.random.randint((len(voters) + 1) // 2, len(voters) - 1))
        lost += [machine for machine in self.machines if machine not in voters and self.random.random() < 0.3]
        with self.load.outage():
            for machine in lost:
                self.note(f"node {machine.id} is lost")
                self.withdraw(machine)
                machine.kill()
                self.machines.remove(machine)
            with self.load.paused():
                for client in self.load.clients:
                    client.roll_back(stored if client is self.load.documents else 0, client.attempted)
            self.settings.pop("maxmemory", None)  # The surviving replica of the database may lack the last change.
            self.confirm_recovery()
        if self.random.random() < 0.5:
            self.bring_back(self.random.choice(lost))

    def confirm_recovery(self) -> None:
        """An interrupted recovery may have changed the losses, and the command then prints another listing."""
        text, = blocks("nodes", "Recover from a lost quorum")
        outcome = self.attempt(self.machines[0], "datacake recover")
        assert outcome.status == 2, outcome
        for _ in range(2):
            if outcome.status == 2:
                token, = re.findall(r"The token of this listing is (\w+)", outcome.output)
                outcome = self.attempt_with_interruption(self.machines[0], text.replace("TOKEN", token), self.machines)
        succeeded(outcome)

    def bring_back(self, lost: Machine) -> None:
        """A node that returns after a recovery must say why it does not serve, and must not disturb the cluster."""
        self.note(f"node {lost.id} returns")
        lost.start_service()
        self.distrust(lost)
        wait_for("the refusal", lambda: "reports that" in lost.ask_ready().get("message", ""))
        self.load.prove_service()
        lost.stop_service()
        self.withdraw(lost)

    def back_up(self, source: Machine) -> None:
        backup = source.dir / "var/backups/datacake/monday"
        shutil.rmtree(backup, ignore_errors=True)
        text = block("backup", "Create a backup", "--http")
        outcome = self.attempt(source, text, source, self.random.choice([None, 0.05, 0.3]))

        def repeat() -> Outcome | None:
            """The node needs a moment to notice that the killed client has gone."""
            outcome = self.attempt(source, text)
            return None if "try again later" in outcome.output else outcome

        if outcome.status == -signal.SIGKILL and not backup.exists():
            self.interruptions += 1
            outcome = wait_for("the end of the interrupted backup", repeat)
        assert backup.exists() and "warning:" not in outcome.output, outcome.output
        self.run(source, block("backup", "List and verify backups", "--verify"))

    def restore_one_node(self) -> None:
        machine = self.random.choice(self.machines)
        clear, restore, _, start, *_ = blocks("backup", "Restore a whole cluster")
        self.back_up(machine)
        self.load.prove_service()  # The node must fetch these writes again.
        self.run_with_safe_stop(machine, "datacake wait --safe-to-stop\n" + clear)
        machine.delete_old_data()
        self.run(machine, restore.replace(" --new-cluster", ""))
        self.run(machine, start)
        self.trust(machine)

    def back_up_and_restore(self) -> None:
        source = self.random.choice(self.machines)
        before = [client.acknowledged for client in self.load.clients]
        self.back_up(source)
        with self.load.paused():
            after = [client.attempted for client in self.load.clients]
        self.load.prove_service()  # The restore must undo these writes.
        clear, restore, _, start, *_ = blocks("backup", "Restore a whole cluster")
        with self.load.outage():
            for machine in self.machines:
                self.run(machine, clear)
                machine.delete_old_data()
            with self.load.paused():
                for client, least, most in zip(self.load.clients, before, after):
                    client.roll_back(least, most)
            succeeded(self.attempt_with_interruption(source, restore, [source]))
            self.run(source, start)
            self.trust(source)
        for machine in self.except_for(source):
            self.run(machine, start)
            self.trust(machine)

    # ---- Sequences --------------------------------------------------------------------------------------------------

    def perform(self, procedure: Callable[..., None], *arguments: object) -> None:
        name = procedure.__name__
        self.note(f"==== {name} with the nodes {[machine.id for machine in self.machines]}")
        procedure(*arguments)
        self.has_promise = name.startswith("replace")
        if name.startswith("remove") or self.random.random() < 0.3:  # A pause would hide a signal that comes too early.
            self.load.audit()
        self.check()
        self.done[name] += 1

    def check(self) -> None:
        assert not self.load.problems, self.load.problems
        for machine in self.machines:
            assert machine.process.poll() is None, f"node {machine.id} has exited"
        if self.settings:
            wait_for(f"the settings {self.settings}", lambda: all(map(self.has_settings, self.machines)))

    def choose_detour(self) -> Callable[[], None]:
        choices = [self.restart, self.restart, self.back_up_and_restore, self.change_settings]
        if len(self.machines) >= 3:
            choices += [self.restart, self.recover, self.restore_one_node, self.remove_dead_and_add]
            choices += [self.change_settings, self.dispute_setting]
            choices += [self.replace_running, self.replace_dead] * 3
        if len(self.machines) >= 5:
            choices += [self.change_replicas] * 5
        return self.random.choice(choices)

    def resize(self, size: int) -> None:
        if len(self.machines) < size:
            self.perform(self.add)
        elif len(self.machines) >= 3 and self.random.random() < 0.3:
            self.perform(self.remove_dead)
        else:
            self.perform(self.remove_running)

    def tour(self, detours: int) -> None:
        """Grows and shrinks the cluster, with up to `detours` random procedures at each size."""
        for size in TOUR:
            while len(self.machines) != size:
                self.resize(size)
                if detours > 0 and self.random.random() < 0.2:
                    self.perform(self.choose_detour())
            for _ in range(self.random.randint(0, detours if size > 1 else min(detours, 1))):
                self.perform(self.choose_detour())

    def finish(self) -> None:
        self.load.audit()
        self.load.stop()
        self.check()
        self.cluster.end()


def succeeded(outcome: Outcome) -> str:
    assert outcome.status == 0, f"a step of the manual has failed with status {outcome.status}:\n{outcome.output}"
    return outcome.output
