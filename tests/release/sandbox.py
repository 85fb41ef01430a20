"""Runs programs as a container engine would: in a read-only root, as a user without privileges, in an own network."""
import os
import pathlib
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from typing import NoReturn

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))
from support.servers import PATIENCE_S, Server

USER = 7001
UNSHARE = ["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]


def skip(reason: str) -> NoReturn:
    print(reason)
    sys.exit(77)


def run(*words: object) -> str:
    return subprocess.run([str(word) for word in words], stdout=subprocess.PIPE, text=True, check=True).stdout


def isolate(test: Callable[[pathlib.Path], None]) -> None:
    """Runs the script again in new namespaces, which end with all of their mounts and processes, and calls the test
    there with an empty directory. The fixed ports of the artifacts therefore cannot meet those of other programs."""
    if work := os.environ.get("DATACAKE_SANDBOX"):
        run("ip", "link", "set", "lo", "up")
        test(pathlib.Path(work))
        return
    if os.geteuid() != 0 or subprocess.run([*UNSHARE, "true"], check=False).returncode != 0:
        skip("only root can run the artifacts, and only where namespaces are available")
    with tempfile.TemporaryDirectory(prefix="datacake-release-") as work:
        done = subprocess.run([*UNSHARE, sys.executable, "-B", "-u", *sys.argv], check=False,
                              env={**os.environ, "DATACAKE_SANDBOX": work})
    sys.exit(done.returncode)


def unpack_image(artifacts: pathlib.Path, work: pathlib.Path) -> pathlib.Path:
    """Returns a runtime bundle, which has the directory rootfs and the file config.json."""
    layout = work / "layout"
    layout.mkdir()
    run("tar", "-C", layout, "-xf", *artifacts.glob("*.oci.tar"))
    run("umoci", "unpack", "--image", f"{layout}:{run('umoci', 'list', '--layout', layout).strip()}", work / "bundle")
    return work / "bundle"


def volume(path: pathlib.Path) -> pathlib.Path:
    path.mkdir(exist_ok=True)
    os.chown(path, USER, USER)
    return path


class Container(Server):
    """The keys of `mounts` are paths in the container. `network` is the file of a network namespace."""

    def __init__(self, directory: pathlib.Path, image: pathlib.Path, mounts: Mapping[str, pathlib.Path],
                 environment: Mapping[str, str], cwd: str, network: str = "/proc/self/ns/net") -> None:
        super().__init__(directory.name, directory)
        root = directory / "root"
        root.mkdir(parents=True)
        run("mount", "--bind", "-o", "ro", image, root)
        run("mount", "-t", "proc", "proc", root / "proc")
        run("mount", "--rbind", "/dev", root / "dev")
        for path, source in mounts.items():
            run("mount", "--bind", source, f"{root}{path}")
        self.prefix = ["nsenter", f"--net={network}", "unshare", f"--root={root}", f"--wd={cwd}", f"--setuid={USER}",
                       f"--setgid={USER}", "/usr/bin/env", "-i", *(f"{key}={text}" for key, text in environment.items())]

    def start(self, words: Sequence[str]) -> None:
        self.spawn(*self.prefix, *words)

    def execute(self, words: Sequence[str]) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.prefix, *words], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, timeout=PATIENCE_S, check=False)
