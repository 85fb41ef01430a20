"""Runs a Kubernetes cluster of one machine inside the namespaces of sandbox.isolate.

The programs come from conda-forge and Debian, and are only unpacked into a directory. Inside the namespaces, the root
file system, /sys, the cgroups and all kernel settings except those of the private network are read-only. Pods therefore
have no resource limits."""
import json
import os
import pathlib
import secrets
import shutil
import subprocess
import tempfile

from sandbox import run, skip
from support.servers import Server, wait_for

CONDA_PACKAGES = ["kubernetes-server=1.34", "kubernetes-client=1.34", "kubernetes-helm", "etcd", "coredns"]
DEBIAN_PACKAGES = ["containerd", "crun", "containernetworking-plugins", "nftables", "libnftables1", "libnftnl11",
                   "libyajl2"]
MACHINE = "10.0.0.1"
REPOSITORY = "localhost/datacake"
VOLUMES = 15
# The kubelet tries to write these settings unless they have these values, so it reads them from ordinary files.
KERNEL_SETTINGS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
                   "kernel/keys/root_maxkeys": 1000000, "kernel/keys/root_maxbytes": 25000000}


def download_programs(tools: pathlib.Path) -> None:
    if not (tools / "conda/bin/kubelet").exists():
        if not shutil.which("micromamba"):
            skip("the test needs micromamba to download Kubernetes")
        run("micromamba", "create", "-y", "-q", "-p", tools / "conda", "-c", "conda-forge", *CONDA_PACKAGES)
    if not (tools / "debian").exists():
        with tempfile.TemporaryDirectory(dir=tools) as download:
            run("sh", "-ec", 'cd "$0"; apt-get -qq download "$@"; for file in *.deb; do dpkg -x "$file" debian; done; '
                "mv debian ..", download, *DEBIAN_PACKAGES)


def kubectl(*words: object) -> str:
    return run("kubectl", *words)


def succeeds(*words: object) -> bool:
    return subprocess.run([str(word) for word in words], capture_output=True, check=False).returncode == 0


def apply(*objects: object) -> None:
    subprocess.run(["kubectl", "apply", "-f", "-"], input="".join(map(json.dumps, objects)), text=True, check=True,
                   stdout=subprocess.DEVNULL)


class Kubernetes:
    """The programs end with the namespaces. The test's own process can reach the pods and the Services."""

    def __init__(self, work: pathlib.Path, tools: pathlib.Path, artifacts: pathlib.Path) -> None:
        self.work, self.debian = work, tools / "debian/usr"
        self.servers: list[Server] = []
        self.kubeconfig = work / "kubeconfig"
        libraries, = (self.debian / "lib").glob("*-linux-gnu")
        os.environ.update(PATH=f"{tools}/conda/bin:{self.debian}/bin:{self.debian}/sbin:{os.environ['PATH']}",
                          LD_LIBRARY_PATH=str(libraries), HOME=str(work), TMPDIR=str(work),
                          KUBECONFIG=str(self.kubeconfig))
        self.protect_machine()
        run("sh", "-ec", f"""hostname machine; ip link add pods address 02:00:00:00:00:01 type bridge
            ip address add {MACHINE}/24 dev pods; ip link set pods up; ip route add default dev pods""")
        try:
            self.start_control_plane()
            self.start_containerd(artifacts)
            self.start_node()
        except BaseException:
            for server in self.servers:
                print(f"---- {server.label}\n{server.log_tail(10)}")
            raise
        self.create_volumes()

    def write(self, name: str, content: object) -> pathlib.Path:
        path = self.work / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return path

    def start(self, program: str, *arguments: object) -> None:
        server = Server(program, self.work / program)
        server.environment = dict(os.environ)
        server.spawn(program, *arguments)
        self.servers.append(server)

    def protect_machine(self) -> None:
        assert os.getpid() == 1, "the cluster must run inside sandbox.isolate"
        if os.path.ismount("/sys/fs/cgroup/unified"):  # crun does not support both versions of cgroups side by side.
            run("umount", "/sys/fs/cgroup/unified")
        for path in (self.work, "/proc/sys", "/proc/sys/net"):
            run("mount", "--bind", path, path)
        for path in run("findmnt", "--list", "--noheadings", "--output", "TARGET").splitlines():
            if path in ("/", "/proc/sys") or path.startswith("/sys"):
                run("mount", "-o", "remount,bind,ro", path)
        for name, value in KERNEL_SETTINGS.items():
            run("mount", "--bind", self.write(f"kernel/{name.replace('/', '.')}", f"{value}\n"), f"/proc/sys/{name}")
        for path in ("/run", "/var/lib", "/var/log"):
            run("mount", "-t", "tmpfs", "tmpfs", path)
        run("mount", "--make-rshared", "/")  # The mounts are private already, so they get no peers outside.

    def start_control_plane(self) -> None:
        token, key, certificate = secrets.token_hex(), self.work / "accounts.key", self.work / "api/apiserver.crt"
        run("openssl", "genrsa", "-out", key)
        self.write("kubeconfig", {
            "apiVersion": "v1", "kind": "Config", "current-context": "local",
            "clusters": [{"name": "local", "cluster": {"server": f"https://{MACHINE}:6443",
                                                       "certificate-authority": str(certificate)}}],
            "users": [{"name": "admin", "user": {"token": token}}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin"}}]}).chmod(0o600)
        self.start("etcd", "--data-dir=/run/etcd")
        self.start("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--advertise-address={MACHINE}",
                   f"--cert-dir={certificate.parent}", "--service-cluster-ip-range=10.1.0.0/24",
                   f"--token-auth-file={self.write('tokens', f'{token},admin,admin,system:masters')}",
                   "--authorization-mode=RBAC", "--kubelet-preferred-address-types=InternalIP",
                   "--service-account-issuer=https://kubernetes.default.svc", f"--service-account-key-file={key}",
                   f"--service-account-signing-key-file={key}")
        wait_for("the API server", lambda: succeeds("kubectl", "get", "--raw", "/readyz"))
        for program in ("kube-controller-manager", "kube-scheduler"):
            self.start(program, f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0")

    def start_containerd(self, artifacts: pathlib.Path) -> None:
        runtime = self.write("runtime", '#!/bin/sh\nexec crun --cgroup-manager=disabled "$@"\n')
        runtime.chmod(0o755)
        self.write("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [{
            "type": "bridge", "bridge": "pods", "isDefaultGateway": True, "hairpinMode": True,
            "ipam": {"type": "host-local", "subnet": f"{MACHINE.removesuffix('1')}0/24"}}]})
        self.start("containerd", "--config", self.write("containerd.toml", f"""version = 2
            root = "{self.work}/containerd/root"
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "{REPOSITORY}:pause"
            disable_cgroup = true
            disable_apparmor = true
            restrict_oom_score_adj = true
            cni = {{bin_dir = "{self.debian}/lib/cni", conf_dir = "{self.work}/cni"}}
            [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
            runtime_type = "io.containerd.runc.v2"
            options = {{BinaryName = "{runtime}"}}
            """))
        layout = self.work / "layout"
        layout.mkdir()
        run("tar", "-C", layout, "-xf", *artifacts.glob("*.oci.tar"))
        run("umoci", "config", "--image", f"{layout}:{run('umoci', 'list', '--layout', layout).strip()}",
            "--tag", "pause", "--config.entrypoint", "sleep", "--config.cmd", "inf")
        run("tar", "-C", layout, "-cf", self.work / "images.tar", ".")
        wait_for("containerd", lambda: succeeds("ctr", "version"))
        run("ctr", "--namespace=k8s.io", "images", "import", f"--base-name={REPOSITORY}", self.work / "images.tar")

    def start_node(self) -> None:
        self.start("kubelet", f"--kubeconfig={self.kubeconfig}", f"--node-ip={MACHINE}",
                   f"--root-dir={self.work}/kubelet/root", "--config", self.write("kubelet.json", {
                       "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
                       "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "failSwapOn": False, "oomScoreAdj": 0,
                       "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
                       "authorization": {"mode": "AlwaysAllow"}, "makeIPTablesUtilChains": False,
                       "clusterDNS": [MACHINE], "clusterDomain": "cluster.local", "resolvConf": "",
                       "volumePluginDir": "/run/volume-plugins", "evictionHard": {"memory.available": "1Mi"},
                       "imageGCHighThresholdPercent": 100}))
        self.start("kube-proxy", f"--kubeconfig={self.kubeconfig}", "--proxy-mode=nftables", "--oom-score-adj=0",
                   "--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0",
                   "--conntrack-tcp-timeout-close-wait=0")
        self.start("coredns", "-conf", self.write(
            "Corefile", f".:53 {{\nkubernetes cluster.local {{\nkubeconfig {self.kubeconfig} local\n}}\n}}\n"))
        wait_for("the node", lambda: succeeds("kubectl", "wait", "--for=condition=Ready", "node/machine"))

    def create_volumes(self) -> None:
        affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [
            {"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}}
        paths = [self.work / f"volume-{number}" for number in range(VOLUMES)]
        for path in paths:
            path.mkdir()
        apply(*({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name},
                 "spec": {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"],
                          "local": {"path": str(path)}, "nodeAffinity": affinity}} for path in paths))
