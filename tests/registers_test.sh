#!/bin/sh
# Registers, locks and acceptors of `datacake serve`. See registers_test.py. Usage: registers_test.sh BIN_DIR
# ctest: no-tsan: only registers_threads_test.sh is about threads
exec python3 "$(dirname "$0")/registers_test.py" "$@"
