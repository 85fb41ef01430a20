#!/bin/sh
# The commands register, acceptors and lock. See locks_test.py. Usage: locks_test.sh BIN_DIR
# ctest: no-tsan: these commands have one thread, and leases are short
exec python3 "$(dirname "$0")/locks_test.py" "$@"
