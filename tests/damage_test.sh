#!/bin/sh
# Damaged files on one node of three. See damage_test.py. Usage: damage_test.sh BIN_DIR
# ctest: no-tsan no-asan: sqlite-damage runs the same code under the sanitizers
exec python3 "$(dirname "$0")/damage_test.py" "$@"
