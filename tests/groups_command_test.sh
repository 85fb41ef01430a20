#!/bin/sh
# Tests `datacake groups` and its routes. See groups_command_test.py. Usage: groups_command_test.sh BIN_DIR
exec python3 "$(dirname "$0")/groups_command_test.py" "$@"
