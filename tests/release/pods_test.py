"""Runs the rendered commands, probes and hooks of the chart in the image. Usage: pods_test.py ARTIFACTS TOOLS

The test plays the part of Kubernetes. Every pod gets a network namespace and a new address, and a shared /etc/hosts
stands for the DNS records of the headless Service."""
import http.client
import itertools
import pathlib
import re
import socket
import sys

from helm import helm, use_tools
from sandbox import Container, isolate, run, unpack_image, volume
from support.servers import PATIENCE_S, wait_for

PASSWORD = "correct-horse-battery"


def render(*settings):
    import yaml  # The function use_tools installs the package.
    text = helm("template", "cake", "--namespace=default", "--set", ",".join(["shutdownDelaySeconds=0", *settings]))
    return {document["kind"]: document for document in yaml.safe_load_all(text)
            if document["metadata"]["name"] != "cake-trial"}


class Pod(Container):
    def __init__(self, kubernetes, workload, ordinal=0):
        number = next(kubernetes.numbers)
        self.ip, network = f"10.0.0.{number}", f"pod{number}"
        run("sh", "-ec", f"""ip netns add {network}; ip link add {network} type veth peer eth0 netns {network}
            ip link set {network} master pods up; ip -n {network} address add {self.ip}/24 dev eth0
            ip -n {network} link set eth0 up; ip -n {network} link set lo up""")
        self.spec, = workload["spec"]["template"]["spec"]["containers"]
        assert self.spec["securityContext"]["readOnlyRootFilesystem"]
        fields = {"status.podIP": self.ip, "status.hostIP": self.ip,
                  "metadata.labels['apps.kubernetes.io/pod-index']": str(ordinal)}
        variables = {entry["name"]: entry.get("value") or fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
                     for entry in self.spec["env"]}
        self.command = [re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), word)
                        for word in self.spec["command"] + self.spec["args"]]
        volumes = {"data": f"data-{ordinal}", "secret": "secret", "temporary": f"temporary-{number}"}
        mounts = {mount["mountPath"]: volume(kubernetes.work / volumes[mount["name"]])
                  for mount in self.spec["volumeMounts"]}
        for path in mounts:
            pathlib.Path(f"{kubernetes.image}{path}").mkdir(exist_ok=True)
        super().__init__(kubernetes.work / network, kubernetes.image, {**mounts, "/etc/hosts": kubernetes.hosts},
                         {"PATH": "/usr/bin", **variables}, "/var/lib/datacake" if ordinal else "/", f"/run/netns/{network}")

    def port(self, name):
        return next(port["containerPort"] for port in self.spec["ports"] if port["name"] == name)

    def passes(self, probe):
        self.assert_running()
        request = self.spec[probe]["httpGet"]
        connection = http.client.HTTPConnection(self.ip, self.port(request["port"]), timeout=PATIENCE_S)
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status == 200
        except ConnectionError:
            return False
        finally:
            connection.close()

    def redis(self, command, password=PASSWORD):
        """Returns the first line of the reply."""
        with socket.create_connection((self.ip, self.port("redis")), PATIENCE_S) as connection:
            connection.sendall(f"AUTH {password}\r\n{command}\r\n".encode())
            with connection.makefile() as replies:
                replies.readline()
                return replies.readline().strip()

    def status(self, field):
        return re.search(rf"^{field} +(.*)", self.execute(["datacake", "status"]).stdout, re.MULTILINE)[1]

    def voters(self):
        return set(self.status("voters").split(","))


class Kubernetes:
    def __init__(self, work):
        self.work, self.pods, self.numbers = work, {}, itertools.count(2)
        self.image, self.hosts = unpack_image(pathlib.Path(sys.argv[1]), work) / "rootfs", work / "hosts"
        self.hosts.touch()
        run("sh", "-ec", """mount -t tmpfs tmpfs /run
            ip link add pods type bridge; ip address add 10.0.0.1/24 dev pods; ip link set pods up""")
        secret = volume(work / "secret")
        for name, text in (("password", PASSWORD), ("cluster.key", run(self.image / "usr/bin/datacake", "keygen"))):
            (secret / name).write_text(text)
            run("sh", "-ec", 'chown 0:7001 "$0"; chmod 440 "$0"', secret / name)

    def publish(self):
        with self.hosts.open("r+") as file:  # A node must never read an empty file.
            file.write("10.0.0.1 kubernetes.default\n" +
                       "".join(f"{pod.ip} cake-{i}.cake-nodes cake-{i}.cake-nodes.default.svc\n"
                               for i, pod in self.pods.items()).ljust(1000))

    def create(self, chart, *ordinals):
        self.pods.update({i: Pod(self, chart["StatefulSet"], i) for i in ordinals})
        self.publish()
        for i in ordinals:
            self.pods[i].start(self.pods[i].command)

    def delete(self, ordinal):
        """Returns the result of the preStop hook."""
        pod = self.pods[ordinal]
        done = pod.execute(pod.spec["lifecycle"]["preStop"]["exec"]["command"])
        pod.stop()
        del self.pods[ordinal]
        self.publish()
        return done

    def hook(self, chart):
        job = Pod(self, chart["Job"])
        return job.execute(job.command)

    def wait(self):
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            wait_for(probe, lambda probe=probe: all(pod.passes(probe) for pod in self.pods.values()))


def succeeds(done):
    assert done.returncode == 0, done.stdout


def fails(done, text):
    assert done.returncode != 0 and text in done.stdout, done.stdout


def story(kubernetes):
    pods, three, four = kubernetes.pods, render(), render("replicas=4")

    print("An upgrade can repair a cluster that is down, but cannot scale it down.")
    fails(kubernetes.hook(three), "DNS does not respond")
    kubernetes.publish()
    succeeds(kubernetes.hook(three))
    kubernetes.create(three, 3)
    wait_for("liveness", lambda: pods[3].passes("livenessProbe"))
    assert not pods[3].passes("readinessProbe")
    fails(kubernetes.hook(render("replicas=2")), "cannot scale down")

    print("Three pods form a cluster that requires the password.")
    kubernetes.create(three, 1, 2)
    kubernetes.wait()
    assert pods[1].redis("INCR n", password="wrong").startswith("-NOAUTH")
    assert [pods[i].redis("INCR n") for i in (1, 2, 3)] == [":1", ":2", ":3"]
    succeeds(pods[1].execute(["mktemp", "-d", "/var/tmp/XXXXXX"]))  # datacake backup needs that directory.

    print("A restarted pod stays a member, and keeps its data at a new address.")
    witness = kubernetes.work / "data-3/data/witness"
    witness.touch()
    succeeds(kubernetes.hook(three))
    succeeds(kubernetes.delete(3))
    assert pods[1].status("replicas") == "3" and pods[1].voters() == {"1", "2", "3"}
    kubernetes.create(four, 3, 4)
    kubernetes.wait()
    assert witness.exists() and pods[4].redis("INCR n") == ":4"

    print("A scale-down drains nothing if it needs a confirmation, or if a pod is down.")
    wait_for("the fourth replica", lambda: all(pod.status("replicas") == "4" for pod in pods.values()))
    fails(kubernetes.hook(render("replicas=1")), "tolerate fewer failures")
    succeeds(kubernetes.delete(4))
    fails(kubernetes.hook(three), "datacake forget 4")
    assert pods[1].status("replicas") == "4"
    kubernetes.create(four, 4)
    kubernetes.wait()

    print("A scale-down drains the pod before the pod stops.")
    succeeds(kubernetes.hook(three))
    succeeds(kubernetes.delete(4))
    assert pods[1].status("replicas") == "3"

    print("A confirmation allows fewer voters.")
    succeeds(kubernetes.hook(render("replicas=1", "allowFewerVoters=true")))
    succeeds(kubernetes.delete(3))
    succeeds(kubernetes.delete(2))
    kubernetes.wait()
    assert pods[1].redis("INCR n") == ":5"

    print("Drained pods rejoin with their old volumes.")
    kubernetes.create(three, 2, 3)
    kubernetes.wait()
    assert not witness.exists() and pods[3].redis("INCR n") == ":6"
    wait_for("three voters", lambda: pods[1].voters() == {"1", "2", "3"})


def test(work):
    kubernetes = Kubernetes(work)
    try:
        story(kubernetes)
    except BaseException:
        for ordinal, pod in kubernetes.pods.items():
            print(f"---- pod {ordinal}\n{pod.log_tail()}")
        raise


use_tools(pathlib.Path(sys.argv[2]))
isolate(test)
