#!/bin/sh
# Tests the metrics, the alert rules and the dashboard. See metrics_test.py. Usage: metrics_test.sh BIN_DIR
exec python3 "$(dirname "$0")/metrics_test.py" "$@"
