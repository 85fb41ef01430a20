#!/bin/sh
# Drains the nodes whose IDs exceed the new number of replicas. Arguments: NAME REPLICAS [--confirm]
set -eu
name=$1 replicas=$2
shift 2
for id in $(seq "$replicas"); do
    export DATACAKE_HTTP="http://$name-$id.$name-nodes:8001"
    status=$(datacake status) || continue
    echo "$status" | grep -q '^joined  *yes' || continue # A node that has not joined does not know the other replicas.
    for peer in $(echo "$status" | awk -v last="$replicas" '$1 == "peer" && $2 > last + 0 && !/no replica/ { print $2 }' | sort -rn); do
        datacake forget "$peer" --drain "$@"
    done
    exit 0
done
# An upgrade that removes no pod must be able to repair a cluster that is down.
if getent hosts "$name-$((replicas + 1)).$name-nodes" >/dev/null; then
    echo "cannot scale down, because none of the remaining nodes responds; repair the cluster first" >&2
    exit 1
fi
