"""Checks with schemathesis that a node behaves as its openapi.json says. Usage: check.py BIN_DIR

Schemathesis generates valid and invalid requests for each operation, and compares the responses with the description.
The first run installs schemathesis beside BIN_DIR.
"""
import os
import pathlib
import subprocess
import sys

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))
from processes import Cluster, main, wait_for

TOOLS = pathlib.Path(sys.argv[1]).resolve().with_name("schemathesis")


def test_the_description_matches_the_server(cluster: Cluster) -> None:
    if not TOOLS.exists():
        subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", TOOLS,
                        "--requirement", HERE / "requirements.txt"], check=True)
    # The consistency level `three` requires four nodes.
    node, *_ = cluster.of(4, "--redis", "127.0.0.1:0", "--redis-db", "0=consistent,keyspace=ordered")
    wait_for("the acceptors", lambda: node.ask("GET", "/acceptors").json()["ready"])
    environment = {**os.environ, "PYTHONPATH": str(TOOLS), "SCHEMATHESIS_HOOKS": str(HERE / "hooks.py"),
                   "BACKUP_DIRECTORY": str(cluster.dir / "backup"), "PYTHONDONTWRITEBYTECODE": "1"}
    subprocess.run([sys.executable, TOOLS / "bin/schemathesis", "--config-file", HERE / "schemathesis.toml", "run",
                    "--checks", "all", f"http://127.0.0.1:{node.http}/openapi.json"],
                   cwd=cluster.dir, env=environment, check=True)


sys.exit(main(globals()))
