#!/bin/sh
# Tests datacake doctor and serve --check. See doctor_test.py. Usage: doctor_test.sh BIN_DIR
exec python3 "$(dirname "$0")/doctor_test.py" "$@"
