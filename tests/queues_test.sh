#!/bin/sh
# Runs a job queue while the Redis leader fails. See queues_test.py. Usage: queues_test.sh BIN_DIR [QUEUE [JOBS]]
# ctest: no-asan no-tsan: most of the time is spent in the queue's library
exec python3 -B "$(dirname "$0")/queues_test.py" "$@"
