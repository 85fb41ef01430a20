# Clients use this Service, which routes only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "datacake.name" . }}
  labels: {{ include "datacake.labels" . }}
spec:
  selector: {{ include "datacake.labels" . }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    {{- if .Values.redisCluster }}
    - {name: redis-cluster, port: 7000, targetPort: redis-cluster}
    {{- end }}
    - {name: http, port: 8001, targetPort: http}
---
# The headless Service gives each pod a DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "datacake.name" . }}-nodes
  labels: {{ include "datacake.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # Nodes must find each other before any of them can become ready.
  selector: {{ include "datacake.labels" . }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    - {name: http, port: 8001, targetPort: http}
    - {name: rpc, port: 7001, protocol: TCP}
    - {name: gossip, port: 7001, protocol: UDP}
---
# This name resolves only while a pod is ready and is not being deleted. The scripts of the pods look it up.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "datacake.name" . }}-ready
  labels: {{ include "datacake.labels" . }}
spec:
  clusterIP: None
  selector: {{ include "datacake.labels" . }}
  ports:
    - {name: rpc, port: 7001} # Monitoring that selects the port `http` must not find the pods once more.
