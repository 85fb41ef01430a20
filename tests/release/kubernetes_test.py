"""Operates the chart on a real Kubernetes cluster. Usage: kubernetes_test.py ARTIFACTS TOOLS

`scripts/release binaries BUILD ARTIFACTS` makes the image, and Kubernetes is downloaded into the directory TOOLS. The
test needs root, Debian 12, micromamba and the history of version 0.4.0. It is too slow for CI."""
import http.client
import json
import os
import pathlib
import shlex
import socket
import ssl
import subprocess
import sys

from helm import CHART
from local_kubernetes import REPOSITORY, Kubernetes, apply, download_programs, kubectl, succeeds
from sandbox import isolate, run
from support.redis_client import Client
from support.servers import PATIENCE_S, wait_for

RELEASED = "e2c552ed"
PASSWORD = "correct-horse-battery"
SHARDED_DB, KEYS = 1, [b"key:%d" % number for number in range(8)]
USER = 1000680000  # Helm would print a number of this size with an exponent.
PATIENCE = f"--timeout={PATIENCE_S}s"  # This time is less than the 5 minutes for which a pod can wait before it stops.


def get(*words):
    return json.loads(kubectl("get", *words, "--output=json"))


def pods():
    return {pod["metadata"]["name"]: pod for pod in get("pods", "-l", "app.kubernetes.io/name=datacake")["items"]}


def datacake(ordinal, *words):
    return kubectl("exec", f"cake-{ordinal}", "-c", "datacake", "--", "datacake", *words)


def store(ordinal=1):
    return json.loads(datacake(ordinal, "status", "--json"))["store"]


def wait_for_nodes(count):
    kubectl("rollout", "status", "statefulset/cake", "--timeout=5m")
    wait_for(f"{count} pods", lambda: len(pods()) == count)
    kubectl("wait", "--for=condition=Ready", PATIENCE, *(f"pod/{name}" for name in pods()))
    for ordinal in range(1, count + 1):
        wait_for(f"{count} replicas", lambda ordinal=ordinal: store(ordinal)["replicas"] == count)


def redis(*words, db=0):
    """Sends a command through the Service."""
    def connect():
        try:
            return socket.create_connection((get("service", "cake")["spec"]["clusterIP"], 6379), PATIENCE_S)
        except OSError:
            return None

    with wait_for("the Service", connect) as connection:
        client = Client(connection)
        assert client("AUTH", PASSWORD) == client("SELECT", db) == b"OK"
        return client(*words)


def upgrade(*settings):
    return ["helm", "upgrade", "cake", CHART, "--reuse-values", "--set", ",".join(settings)]


def fails(command, text):
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode != 0 and text in done.stderr, done.stderr


def job_fails(command, text):
    fails(command, "cake-scale-down")
    assert not get("job", "cake-scale-down")["status"].get("active")
    log = kubectl("logs", "job/cake-scale-down")
    assert text in log, log


def common_values():
    tag = run("helm", "show", "chart", CHART).split("appVersion: ")[1].split()[0]
    return (f"image.repository={REPOSITORY},image.tag={tag},spread=preferred,shutdownDelaySeconds=1,"
            "resources.requests.cpu=10m,resources.requests.memory=64Mi")


def install_released_chart(work):
    run("sh", "-ec", f'git -C "$0" archive {RELEASED} packaging/helm | tar -x -C "$1"', CHART.parents[2], work)
    kubectl("create", "secret", "generic", "cake", f"--from-literal=password={PASSWORD}",
            f"--from-literal=cluster.key={os.urandom(32).hex()}")
    run("helm", "install", "cake", work / "packaging/helm/datacake", "--set", common_values())
    wait_for_nodes(3)
    assert redis("INCR", "n") == 1


def turn_on_https_and_change_the_pods(work):
    address, certificate = get("service", "cake")["spec"]["clusterIP"], work / "tls.crt"
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc",
        "-subj", "/CN=cake", "-addext", f"subjectAltName=DNS:*.cake-nodes.default.svc,IP:{address}",
        "-keyout", work / "tls.key", "-out", certificate)
    kubectl("create", "secret", "generic", "https", f"--from-file={certificate}", f"--from-file={work}/tls.key",
            f"--from-file=ca.crt={certificate}")
    apply({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "database"}, "value": 7})
    (work / "backups").mkdir()
    os.chown(work / "backups", USER, USER)
    (work / "values.json").write_text(json.dumps({
        "httpsSecretName": "https", "userId": USER, "podLabels": {"team": "shop"}, "priorityClassName": "database",
        "resources": {"limits": {"memory": "1Gi"}}, "createCluster": False,
        "extraVolumes": [{"name": "backups", "hostPath": {"path": f"{work}/backups"}}],
        "extraVolumeMounts": [{"name": "backups", "mountPath": "/backups"}]}))
    kubectl("create", "quota", "memory", "--hard=limits.memory=100Gi")
    wait_for("the quota", lambda: get("quota", "memory")["status"])
    run(*upgrade("replicas=3"), "--values", work / "values.json")
    wait_for_nodes(3)
    assert redis("INCR", "n") == 2
    connection = http.client.HTTPSConnection(address, 8001, timeout=PATIENCE_S,
                                             context=ssl.create_default_context(cafile=certificate))
    connection.request("GET", "/healthz")
    assert connection.getresponse().status == 200
    connection.close()
    datacake(1, "verify")
    assert kubectl("exec", "cake-1", "--", "id", "-u") == f"{USER}\n"
    assert all(pod["metadata"]["labels"]["team"] == "shop" and pod["spec"]["priority"] == 7 for pod in pods().values())


def ask_for_the_master(_):
    host, port = redis("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    assert host.decode() in (pod["status"]["podIP"] for pod in pods().values()) and port == b"6379"


def drain_nothing_for_a_rejected_change(_):
    run(*upgrade("replicas=5"))
    wait_for_nodes(5)
    fails(upgrade("replicas=3", "storage.size=20Gi"), "storage.size=10Gi")
    fails(upgrade("replicas=3", "podLabels.team=not valid"), "Invalid value")
    job_fails(upgrade("replicas=1"), "allowFewerVoters")
    assert store()["replicas"] == 5
    run("helm", "rollback", "cake", "3")
    wait_for_nodes(5)
    assert redis("INCR", "n") == 3


def scale_down_with_a_dead_pod(work):
    data = work / get("persistentvolumeclaim", "data-cake-4")["spec"]["volumeName"] / "data"
    (data / "node").write_text("damaged")
    kubectl("delete", "pod", "cake-4", PATIENCE)
    job_fails(upgrade("replicas=3"), "kubectl exec cake-1 -- datacake forget 4")
    assert store()["replicas"] == 5
    datacake(1, "forget", 4)
    run(*upgrade("replicas=3"))
    wait_for_nodes(3)
    assert redis("INCR", "n") == 4


def delete_all_pods(_):
    kubectl("delete", "pods", "-l", "app.kubernetes.io/name=datacake", PATIENCE)
    wait_for_nodes(3)
    assert redis("INCR", "n") == 5


def configure(password, *words):
    kubectl("exec", "cake-1", "--", "sh", "-ec", """cd /tmp; umask 077; echo "$0" >login
        datacake config "$@" --http-password login""", password, *words)


def keep_a_needed_pod_until_all_pods_are_deleted(_):
    """The Secret has an outdated password while the pod waits."""
    other = "not-yet-in-the-secret"
    kubectl("exec", "cake-1", "--", "sh", "-c", f"umask 077; echo {other} >/tmp/other")
    configure(PASSWORD, "set", "requirepass", "--password-file=/tmp/other")
    configure(other, "unset", "previous-requirepass")
    kubectl("cordon", "machine")
    kubectl("delete", "pod", "cake-3", PATIENCE)
    assert not succeeds("kubectl", "delete", "pod", "cake-2", "--timeout=25s")
    assert "until its node is safe to stop" in kubectl("logs", "cake-2")
    configure(other, "set", "requirepass", "--password-file=/etc/datacake/password")
    assert redis("INCR", "n") == 6
    kubectl("delete", "pod", "cake-1", PATIENCE)  # Now no pod remains, and none can start.
    kubectl("uncordon", "machine")
    wait_for("the new pods", lambda: not any("deletionTimestamp" in pod["metadata"] for pod in pods().values()))
    wait_for_nodes(3)


def create_sharded_data(_):
    datacake(1, "config", "set", f"db.{SHARDED_DB}", "consistent,sharded")
    for key in KEYS:
        assert redis("SET", key, key, db=SHARDED_DB) == b"OK"
    datacake(1, "keyspace", "create", "orders", "--shards=8")
    datacake(1, "put", "orders", "order", "kept")


def load_sharded_data(notes):
    """Runs the command that the chart has printed."""
    assert "LOADING" in str(redis("GET", KEYS[0], db=SHARDED_DB))
    fails(["kubectl", "exec", "cake-1", "--", "datacake", "get", "orders", "order"], "not loaded yet")
    command, = (line for line in notes.splitlines() if "restore --shards" in line)
    run(*shlex.split(command))
    assert redis("MGET", *KEYS, db=SHARDED_DB) == KEYS
    assert datacake(3, "get", "orders", "order").strip() == "kept"


def lose_all_volumes():
    kubectl("delete", "pvc", "-l", "app.kubernetes.io/name=datacake", "--wait=false")
    kubectl("delete", "pods", "-l", "app.kubernetes.io/name=datacake", "--grace-period=1", PATIENCE)
    wait_for("the new pods", lambda: succeeds("kubectl", "exec", "cake-1", "--", "datacake", "status"))
    assert not succeeds("kubectl", "wait", "--for=condition=Ready", "pod/cake-1", "--timeout=20s")


def restore_a_backup(work):
    datacake(2, "backup", "/backups/monday")
    assert redis("INCR", "n") == 7
    fails(upgrade("restoreFrom=/backups/monday"), "cannot change a running cluster")
    lose_all_volumes()
    datacake(1, "backup", "--verify", "/backups/monday")
    (work / "values.yaml").write_text(run("helm", "get", "values", "cake", "--output", "yaml"))
    run("helm", "uninstall", "cake")
    wait_for("the end of the pods", lambda: not pods())
    install = ["helm", "install", "cake", CHART, "-f", work / "values.yaml", "--set", "restoreFrom=/backups/monday"]
    fails(install, "requires new volumes")
    kubectl("delete", "pvc", "-l", "app.kubernetes.io/name=datacake,app.kubernetes.io/instance=cake", PATIENCE)
    notes = run(*install, "--wait")
    wait_for_nodes(3)
    load_sharded_data(notes)
    assert redis("GET", "n") == b"6" and redis("INCR", "n") == 7
    run(*upgrade("restoreFrom="))
    wait_for_nodes(3)
    assert redis("INCR", "n") == 8
    datacake(1, "wait", "--safe-to-stop")


STORY = [install_released_chart, turn_on_https_and_change_the_pods, ask_for_the_master,
         drain_nothing_for_a_rejected_change, scale_down_with_a_dead_pod, delete_all_pods,
         keep_a_needed_pod_until_all_pods_are_deleted, create_sharded_data, restore_a_backup]


def test(work):
    Kubernetes(work, TOOLS, ARTIFACTS)
    try:
        for step in STORY:
            print(step.__name__)
            step(work)
    except BaseException:
        subprocess.run("kubectl get pods -o wide; kubectl events | tail -30; kubectl logs --prefix --all-containers "
                       "--tail=15 -l app.kubernetes.io/name=datacake", shell=True, check=False)
        raise


if __name__ == "__main__":
    ARTIFACTS, TOOLS = (pathlib.Path(argument).resolve() for argument in sys.argv[1:])
    TOOLS.mkdir(parents=True, exist_ok=True)
    download_programs(TOOLS)
    isolate(test)
