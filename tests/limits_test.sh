#!/bin/sh
# Sends input just past the documented limits. See limits_test.py. Usage: limits_test.sh BIN_DIR
# ctest: no-asan no-tsan: the sanitizers need more memory than the cap allows
exec python3 "$(dirname "$0")/limits_test.py" "$@"
