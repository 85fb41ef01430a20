#!/bin/sh
# Runs the manual's procedures on real nodes: see procedures/operate.py. Usage: procedures_test.sh BIN_DIR
procedures="$(dirname "$0")/procedures"
python3 -B "$procedures/manual_test.py" || exit 1
exec python3 -B "$procedures/operate.py" "$1" --detours 1
