"""Tests what the import clock of the consistent databases must not affect."""
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from processes import Cluster, free_port, main, wait_for
from support.redis_client import Client

DAY_MS = 86_400_000


def test_streams_keep_real_times_while_the_clock_is_held(cluster: Cluster) -> None:
    """An append-only file restores a pending entry with XCLAIM, while the import holds the clock in 1970."""
    client = Client(cluster.add("--storage=memory", f"--redis=127.0.0.1:{free_port()}", "--redis-db=0=consistent"))
    wait_for("the database", lambda: client("XADD", "jobs", "1-1", "f", "v") == b"1-1")
    yesterday_ms = int(client("TIME")[0]) * 1000 - DAY_MS
    assert client("CONFIG", "SET", "import-clock-ms", 1) == client("XGROUP", "CREATE", "jobs", "team", 0) == b"OK"
    assert client("XCLAIM", "jobs", "team", "ada", 0, "1-1", "TIME", yesterday_ms, "FORCE", "JUSTID") == [b"1-1"]
    assert client("CONFIG", "SET", "import-clock-ms", 0) == b"OK"
    assert client("XPENDING", "jobs", "team", "-", "+", 1)[0][2] // DAY_MS == 1
    consumer, = client("XINFO", "CONSUMERS", "jobs", "team")
    assert consumer[consumer.index(b"idle") + 1] < DAY_MS


if __name__ == "__main__":
    sys.exit(main(globals()))
