apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "datacake.name" . }}
  labels: {{ include "datacake.labels" . }}
spec:
  maxUnavailable: 1 # A cluster of any size may have only three voters, and needs two of them.
  selector:
    matchLabels: {{ include "datacake.labels" . }}
