#!/bin/sh
# What the workers of the HTTP side and the loop do with registers at once. Usage: registers_threads_test.sh BIN_DIR
exec python3 "$(dirname "$0")/registers_test.py" "$1" threads
