"""The RQ worker and producer of queues_test.py. Usage: rq_app.py worker|producer"""
import os
import sys

import redis  # type: ignore
import rq  # type: ignore


def record(job: int) -> None:
    with open("done", "a") as done:
        done.write(f"{job}\n")


if __name__ == "__main__":
    sys.dont_write_bytecode = True  # The worker imports this file, which is in the source tree.
    connection = redis.Redis("127.0.0.1", int(os.environ["REDIS_PORT"]), socket_timeout=600)
    queue = rq.Queue("jobs", connection=connection)
    if sys.argv[1] == "worker":
        rq.SimpleWorker([queue], connection=connection).work(logging_level="WARNING")
    else:
        for line in sys.stdin:
            queue.enqueue("rq_app.record", int(line))
