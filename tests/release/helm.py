"""Renders the chart, and installs the tools for that into a directory."""
import os
import pathlib
import shutil
import subprocess
import sys

from sandbox import run, skip

CHART = pathlib.Path(__file__).resolve().parents[2] / "packaging/helm/datacake"
KUBERNETES = "1.32"  # Chart.yaml requires this version.


def use_tools(directory: pathlib.Path) -> None:
    """Makes Helm, the schema validator and its YAML parser available, or skips the test."""
    python = directory.resolve() / "python"
    os.environ["PATH"] += f":{directory.resolve()}/helm/bin:{python}/bin"
    os.environ["PYTHONPATH"] = str(python)
    if not shutil.which("helm") and shutil.which("micromamba"):
        subprocess.run(["micromamba", "create", "-y", "-q", "-p", directory.resolve() / "helm", "-c", "conda-forge",
                        "kubernetes-helm"], check=False)
    if not shutil.which("helm"):
        skip("the test needs helm, or micromamba to install it")
    pip = [sys.executable, "-m", "pip", "install", "-q", "--no-compile", "--target", str(python)]
    # The package contains the schemas of Kubernetes.
    if not python.exists() and subprocess.run([*pip, "kubernetes-validate==1.37.0"], check=False).returncode != 0:
        skip("pip cannot install kubernetes-validate")
    sys.path.append(str(python))


def helm(*words: object) -> str:
    return run("helm", *words, CHART, "--kube-version", KUBERNETES, "--set", "image.repository=example/datacake")
