#!/bin/sh
# Compares the Redis port with Valkey or Redis. Usage: redis_differential_test.sh BIN_DIR
exec python3 "$(dirname "$0")/redis_differential_test.py" "$@"
