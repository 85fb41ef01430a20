#!/bin/sh
# Tests scripts in consistent databases. See consistent_scripts_test.py. Usage: consistent_scripts_test.sh BIN_DIR
exec python3 "$(dirname "$0")/consistent_scripts_test.py" "$@"
