#!/bin/sh
# Tests commands on whole keys in consistent databases. See consistent_keys_test.py. Usage: consistent_keys_test.sh BIN_DIR
exec python3 "$(dirname "$0")/consistent_keys_test.py" "$@"
