#!/bin/sh
# Drains the nodes whose IDs exceed the new number of replicas. Arguments: NAME REPLICAS [--confirm]
set -eu
name=$1 replicas=$2
shift 2
deadline=$(($(date +%s) + TIMEOUT_S))

fail() {
    echo "cannot scale down, because $1" >&2
    exit 1
}

status_of() {
    timeout 10 datacake status --http "$SCHEME://$name-$1.$DOMAIN:8001"
}

# A drain cannot be undone, so the checks come before the first drain. Arguments: ID STATUS [--confirm]
drain_through() {
    id=$1 status=$2
    shift 2
    peers=$(echo "$status" | awk '$1 == "peer" && !/no replica/ { print $2 }' | sort -rn)
    leaving=$(echo "$peers" | awk -v last="$replicas" '$1 > last + 0')
    [ -n "$leaving" ] || return 0
    for peer in $peers; do
        status_of "$peer" >/dev/null || fail "node $peer does not respond; repair its pod, or give up its data with:
kubectl exec $name-$id -- datacake forget $peer"
    done
    voters=$(echo "$status" | awk '$1 == "voters" { print split($2, ids, ",") }')
    if [ $# = 0 ] && [ "${voters:-0}" -gt "$replicas" ]; then
        fail "$replicas voters tolerate fewer failures than $voters; to accept that, set allowFewerVoters=true"
    fi
    for peer in $leaving; do
        seconds=$((deadline - $(date +%s)))
        [ "$seconds" -gt 0 ] || fail "the drains need more than $TIMEOUT_S s; repeat the upgrade to continue"
        datacake forget "$peer" --drain --timeout "$seconds" --http "$SCHEME://$name-$id.$DOMAIN:8001" "$@"
    done
}

for id in $(seq "$replicas"); do
    status=$(status_of "$id") || continue
    echo "$status" | grep -q '^joined  *yes' || continue # A node that has not joined does not know the other replicas.
    drain_through "$id" "$status" "$@"
    exit 0
done
# An upgrade that removes no pod must be able to repair a cluster that is down, and to turn HTTPS on or off.
getent hosts kubernetes.default >/dev/null ||
    fail "DNS does not respond, so the job cannot tell which pods exist; repair DNS, or allow it for jobPodLabels"
if getent hosts "$name-$((replicas + 1)).$DOMAIN" >/dev/null; then
    fail "none of the remaining nodes responds over $SCHEME; repair the cluster or change HTTPS first"
fi
