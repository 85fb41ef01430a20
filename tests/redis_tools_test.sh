#!/bin/sh
# Tests the Redis commands that tools use. See redis_tools_test.py. Usage: redis_tools_test.sh BIN_DIR
exec python3 "$(dirname "$0")/redis_tools_test.py" "$@"
