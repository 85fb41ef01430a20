#!/bin/sh
# Exchanges DUMP payloads with Redis or Valkey. See redis_dump_test.py. Usage: redis_dump_test.sh BIN_DIR
exec python3 "$(dirname "$0")/redis_dump_test.py" "$@"
