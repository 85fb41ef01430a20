apiVersion: v2
name: datacake
description: A durable, replicated Redis server
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.32.0-0" # The node IDs come from the label with the pod's ordinal.
