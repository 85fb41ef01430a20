#!/bin/sh
# Compares the Redis port, the HTTP API and the C API with one model. See interfaces_test.py.
# Usage: interfaces_test.sh BIN_DIR [SEED [STEPS]]. The default seed is CAKE_TEST_SEED, or else 1.
[ $# -ne 1 ] || set -- "$1" "${CAKE_TEST_SEED:-1}"
exec python3 "$(dirname "$0")/interfaces_test.py" "$@"
