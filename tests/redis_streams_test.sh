#!/bin/sh
# Tests streams in a consistent database. Usage: redis_streams_test.sh BIN_DIR
exec python3 "$(dirname "$0")/redis_streams_test.py" "$@"
