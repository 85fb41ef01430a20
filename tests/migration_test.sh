#!/bin/sh
# Tests RDB import and export, and live migration from Redis. See migration_test.py. Usage: migration_test.sh BIN_DIR
exec python3 "$(dirname "$0")/migration_test.py" "$@"
