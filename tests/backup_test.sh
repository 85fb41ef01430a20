#!/bin/sh
# Tests network backups and their verification. See backup_test.py. Usage: backup_test.sh BIN_DIR
exec python3 "$(dirname "$0")/backup_test.py" "$@"
