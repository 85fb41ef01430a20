#!/bin/sh
# Tests consistent databases over HTTP. See consistent_http_test.py. Usage: consistent_http_test.sh BIN_DIR
exec python3 "$(dirname "$0")/consistent_http_test.py" "$@"
