"""Checks the chart with Helm and against the schemas of Kubernetes. Usage: chart_test.py TOOLS"""
import json
import pathlib
import re
import subprocess
import sys
import tempfile

from helm import CHART, KUBERNETES, helm, use_tools
from sandbox import run

OTHER_VALUES = {
    "image": {"tag": "1", "pullSecrets": [{"name": "registry"}]}, "replicas": 1, "allowFewerVoters": True,
    "secretName": "other", "spread": "preferred", "storage": {"size": "1Gi", "className": "fast"},
    "shardedDatabases": [0, 2], "redisCluster": True,
    "extraArgs": ["--maxmemory=1gb"], "envFrom": [{"secretRef": {"name": "s3"}}],
    "extraVolumes": [{"name": "tls", "secret": {"secretName": "tls"}}],
    "extraVolumeMounts": [{"name": "tls", "mountPath": "/tls"}], "podAnnotations": {"a": "b"},
    "nodeSelector": {"disk": "ssd"}, "tolerations": [{"key": "database", "operator": "Exists"}],
}
# An upgrade from version 0.4.0 with --reuse-values has none of these values.
NEWER_VALUES = {"drainTimeoutSeconds": 1800, "httpsSecretName": "https", "restoreFrom": "s3://acme/production",
                "userId": 1000680000, "podLabels": {"team": "shop"}, "priorityClassName": "database",
                "jobPodLabels": {"team": "shop"}, "jobPodAnnotations": {"linkerd.io/inject": "disabled"},
                "createCluster": False}


def is_refused(setting):
    try:
        helm("template", "cake", "--set", setting)
    except subprocess.CalledProcessError:
        return True
    return False


header = (CHART.parents[2] / "include/datacake/base.h").read_text()
version = ".".join(re.findall(r"^#define CAKE_VERSION_[A-Z]+ (\d+)$", header, re.MULTILINE))
assert f"version: {version}\nappVersion: {version}\n" in (CHART / "Chart.yaml").read_text(), "update Chart.yaml"

use_tools(pathlib.Path(sys.argv[1]))
helm("lint", "--strict")
with tempfile.TemporaryDirectory() as work:
    values, manifest = pathlib.Path(work, "values.json"), pathlib.Path(work, "manifest.yaml")
    values.write_text(json.dumps(OTHER_VALUES | NEWER_VALUES))
    default = helm("template", "cake")
    manifest.write_text(default + helm("template", "other", "--values", values))
    print(run("kubernetes-validate", "--strict", "-k", KUBERNETES, manifest))
assert helm("template", "cake", "--set", ",".join(f"{name}=null" for name in NEWER_VALUES)) == default
for mistake in ("replicas=0", "replicaCount=5", "spread=no", "userId=0"):
    assert is_refused(mistake), mistake
