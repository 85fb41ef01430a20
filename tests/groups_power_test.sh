#!/bin/sh
# Tests groups on SQLite under power failures. See groups_power_test.py. Usage: groups_power_test.sh BIN_DIR
# ctest: no-asan no-tsan: the nodes replace functions that the sanitizers intercept, and test-groups runs the same code
exec python3 -B "$(dirname "$0")/groups_power_test.py" "$@"
