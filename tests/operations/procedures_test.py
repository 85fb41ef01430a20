"""Performs each procedure of the manual once, under load. tests/procedures/operate.py performs long random sequences."""
import contextlib
import os
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, main

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "procedures"))

from manual import adapt
from procedures import Operator


def perform(cluster, size, *names):
    operator = Operator(cluster, int(os.environ.get("CAKE_TEST_SEED", "1")))
    try:
        operator.perform(operator.deploy, size)
        for name in names:
            operator.perform(getattr(operator, name))
        operator.finish()
    except Exception as error:
        raise AssertionError(operator.describe_failure()) from error
    finally:
        operator.load.has_ended.set()


def test_a_cluster_grows_to_five_voters_and_shrinks_to_one(cluster: Cluster) -> None:
    perform(cluster, 1, "change_settings", *["add"] * 4, "change_replicas", "remove_dead", *["remove_running"] * 3)


def test_nodes_are_restarted_replaced_and_restored(cluster: Cluster) -> None:
    perform(cluster, 3, "change_settings", "restart", "dispute_setting", "replace_running", "replace_dead",
            "back_up_and_restore")


def test_a_cluster_recovers_from_a_lost_quorum(cluster: Cluster) -> None:
    perform(cluster, 3, "change_settings", "recover", "add", "add")


def test_no_block_reaches_beyond_the_test(cluster: Cluster) -> None:
    """The blocks are only adapted, and never run."""
    url, root = "http://127.0.0.1:18001", pathlib.Path("/var/tmp/machine")
    adapted = adapt("datacake forget 4 --http http://10.0.0.3:8001; ls /var/lib ./a", 7, url, root)
    assert adapted == f"datacake forget 7 --http {url}; ls {root}/var/lib ./a"
    accepted = []
    for text in "--seed 10.0.0.1:7001", "curl localhost:8001", "curl https://node", "ls /etc", "--data-dir=/var/a":
        with contextlib.suppress(AssertionError):
            accepted.append(adapt(text, 1, url, root))
    assert not accepted, accepted


if __name__ == "__main__":
    sys.exit(main(globals()))
