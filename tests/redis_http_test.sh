#!/bin/sh
# Tests POST /redis/{database}, GET /session and the listing of registers. Usage: redis_http_test.sh BIN_DIR
exec python3 "$(dirname "$0")/redis_http_test.py" "$@"
