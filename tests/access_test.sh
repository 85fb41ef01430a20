#!/bin/sh
# Tries every Redis command and HTTP route as every kind of user. Usage: access_test.sh BIN_DIR
exec python3 "$(dirname "$0")/access_test.py" "$@"
