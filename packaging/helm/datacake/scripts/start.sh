#!/bin/sh
# Starts the node. A drained node has handed over all of its data, and can rejoin only with an empty directory.
set -eu
if [ -e /var/lib/datacake/drained ]; then
    echo "datacake: a scale-down has drained this node, so it rejoins with an empty data directory" >&2
    rm -rf /var/lib/datacake/data
    sync -f /var/lib/datacake
    rm /var/lib/datacake/drained
    sync -f /var/lib/datacake # After a power failure, the marker must not reappear beside new data.
fi
exec datacake "$@"
