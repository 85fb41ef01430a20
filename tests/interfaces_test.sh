#!/bin/sh
# Compares the Redis port, the HTTP API and the C API with one model. See interfaces_test.py.
# Usage: interfaces_test.sh BIN_DIR [SEED [STEPS]]
exec python3 "$(dirname "$0")/interfaces_test.py" "$@"
