#!/bin/sh
# Runs before SIGTERM, and never removes the node from the cluster.
if datacake wait --timeout 1ms 2>&1 | grep -q "Node $NODE_ID has been removed from the cluster"; then
    exec touch /var/lib/datacake/drained
fi
sleep "$SHUTDOWN_DELAY_S"

# Waiting protects no client if this node is hung, or if no ready pod remains, as when all pods are deleted. The name of
# the Kubernetes API distinguishes the second case from a failure of DNS.
is_needed() {
    timeout 5 datacake status && { getent hosts "$READY_SERVICE" || ! getent hosts kubernetes.default; }
}

# A parallel StatefulSet can update a pod while another pod is not ready. With fewer than three nodes, the command
# fails immediately, and the pod stops.
datacake wait --safe-to-stop --timeout 5m &
waiting=$!
(
    misses=0
    while [ "$misses" -lt 5 ]; do # The other pods can be unready for a moment while a node joins.
        sleep 2
        if is_needed; then misses=0; else misses=$((misses + 1)); fi
    done
    kill "$waiting"
) >/dev/null 2>&1 &
watching=$!
wait "$waiting"
status=$?
kill "$watching" 2>/dev/null || exit 0 # The loop has ended the wait.
exit "$status"
