"""The Celery worker and producer of queues_test.py. Usage: celery_app.py worker|producer"""
import os
import sys

import celery  # type: ignore

PORT = os.environ["REDIS_PORT"]
app = celery.Celery("jobs", broker=f"redis://127.0.0.1:{PORT}/0")
app.conf.update(task_acks_late=True, broker_transport_options={"socket_timeout": 600})


@app.task(name="record")
def record(job: int) -> None:
    with open("done", "a") as done:
        done.write(f"{job}\n")


if sys.argv[1] == "worker":
    app.worker_main(["--quiet", "worker", "--pool=solo", "--without-mingle", f"--hostname=worker-{PORT}"])
else:
    for line in sys.stdin:
        record.delay(int(line))
