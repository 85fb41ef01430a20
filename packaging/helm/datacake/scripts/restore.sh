#!/bin/sh
# Restores a backup as a new cluster. Arguments: FROM REPLICAS
# A backup keeps the ID of its node. Every pod reads the backup, and only the pod with that ID keeps the result.
# The sharded data is left out, because `datacake restore --shards` later streams it into all pods.
set -eu
cd /var/lib/datacake
rm -rf restoring
if [ ! -e data ] && ! getent hosts kubernetes.default >/dev/null; then
    echo "DNS does not respond, so this pod cannot tell whether the cluster exists, and tries again later" >&2
    exit 1
fi
if [ -e data ] || getent hosts "$READY_SERVICE" >/dev/null; then
    echo "the cluster exists already, so this pod restores nothing"
    exit 0
fi
datacake restore --new-cluster --defer-shards --data-dir restoring "$1"
id=$(awk '$1 == "node-id" { print $2 }' restoring/node)
if [ "$id" -gt "$2" ]; then
    echo "the backup is of node $id, but there are only $2 pods; install with replicas=$id, and then scale down" >&2
    exit 1
elif [ "$id" = "$NODE_ID" ]; then
    mv restoring data
    sync -f .
else
    echo "node $id keeps the restored data, and this node joins it"
    rm -rf restoring
fi
