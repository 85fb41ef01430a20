#!/bin/sh
# Runs before SIGTERM, and never removes the node from the cluster.
if datacake wait --timeout 1ms 2>&1 | grep -q "Node $NODE_ID has been removed from the cluster"; then
    exec touch /var/lib/datacake/drained
fi
sleep "$SHUTDOWN_DELAY_S"
# A parallel StatefulSet can update a pod while another pod is not ready. With fewer than three nodes, the command
# fails immediately, and the pod stops.
exec datacake wait --safe-to-stop --timeout 5m
