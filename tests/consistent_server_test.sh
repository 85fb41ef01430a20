#!/bin/sh
# Tests servers with consistent Redis databases. See consistent_server_test.py. Usage: consistent_server_test.sh BIN_DIR
exec python3 "$(dirname "$0")/consistent_server_test.py" "$@"
