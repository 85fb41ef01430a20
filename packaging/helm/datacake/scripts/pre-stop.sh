#!/bin/sh
# Runs before SIGTERM, and never removes the node from the cluster.

# Kubernetes discards the output of a hook, so the messages go to the log of the node.
log() {
    echo "datacake: $1" >/proc/1/fd/2
}

if datacake wait --timeout 1ms 2>&1 | grep -q "Node $NODE_ID has been removed from the cluster"; then
    exec touch /var/lib/datacake/drained
fi
sleep "$SHUTDOWN_DELAY_S"

# Waiting protects no client if this node is hung, or if no ready pod remains, as when all pods are deleted. The name of
# the Kubernetes API distinguishes the second case from a failure of DNS. A node that rejects the login is not hung,
# because the pod's copy of the Secret can still have the previous password.
is_needed() {
    timeout 5 datacake status 2>&1 | grep -qE '^node |authentication failed' &&
        { getent hosts "$READY_SERVICE" || ! getent hosts kubernetes.default; }
}

# A parallel StatefulSet can update a pod while another pod is not ready. With fewer than three nodes, the command
# fails immediately, and the pod stops.
log "this pod waits up to 5 minutes until its node is safe to stop"
datacake wait --safe-to-stop --timeout 5m &
waiting=$!
(
    misses=0
    while [ "$misses" -lt 5 ]; do # The other pods can be unready for a moment while a node joins.
        sleep 2
        if is_needed; then misses=0; else misses=$((misses + 1)); fi
    done
    log "the node does not respond or no pod is ready, so this pod stops without waiting until that is safe"
    kill "$waiting"
) >/dev/null 2>&1 &
watching=$!
wait "$waiting"
status=$?
kill "$watching" 2>/dev/null || exit 0 # The loop has ended the wait.
[ "$status" = 0 ] || log "this pod stops although its node may not be safe to stop (exit status $status)"
exit "$status"
