#!/bin/sh
# Runs the manual's procedures on one cluster of real nodes: see procedures/operate.py. Usage: procedures_test.sh BIN_DIR
exec python3 -B "$(dirname "$0")/procedures/operate.py" "$1" --detours 1
