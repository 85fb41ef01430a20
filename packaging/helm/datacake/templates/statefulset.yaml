apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "datacake.name" . }}
  labels: {{ include "datacake.labels" . }}
spec:
  replicas: {{ .Values.replicas }}
  {{- include "datacake.statefulSet" . }}

{{- define "datacake.nodeMounts" -}}
- {name: data, mountPath: /var/lib/datacake}
{{ include "datacake.secretMounts" . }}
- {name: temporary, mountPath: /tmp}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "datacake.nodeVariables" -}}
- name: NODE_ID
  valueFrom:
    fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
- {name: READY_SERVICE, value: {{ include "datacake.name" . }}-ready}
{{- end }}

{{- /* The trial in checks.yaml has the same specification. */}}
{{- define "datacake.statefulSet" }}
{{- $name := include "datacake.name" . }}
{{- $seeds := min 3 .Values.replicas | int }}
{{- $scheme := include "datacake.scheme" . | upper }}
{{- $selector := (include "datacake.labels" . | printf "labels: %s" | fromYaml).labels }}
{{- $localName := printf "localhost.%s" (include "datacake.domain" .) }}
  serviceName: {{ $name }}-nodes
  ordinals: {start: 1} # The pod ordinal is the node ID, and node IDs start at 1.
  podManagementPolicy: Parallel # The first pod cannot become ready on its own.
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: 10
  # Otherwise, `kubectl scale` would delete the data of nodes that were never drained.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  selector:
    matchLabels: {{ include "datacake.labels" . }}
  template:
    metadata:
      labels: {{ merge $selector (.Values.podLabels | default dict) | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "datacake.pod" . | nindent 6 }}
      # The period covers the delay, the 5 minutes of scripts/pre-stop.sh, and the shutdown of the node.
      terminationGracePeriodSeconds: {{ add .Values.shutdownDelaySeconds 330 }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.spread "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "datacake.labels" . }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ include "datacake.labels" . }}
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "datacake.labels" . }}
      {{- if .Values.httpsSecretName }}
      # The certificate covers this name, through which commands reach their own node even while DNS is down.
      hostAliases:
        - {ip: 127.0.0.1, hostnames: [{{ $localName }}]}
      {{- end }}
      {{- if .Values.restoreFrom }}
      initContainers: # The startup probe does not limit the time of an init container.
        - name: restore
          {{- include "datacake.container" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "scripts/restore.sh" | trim | nindent 14 }}
            - restore
          args: [{{ quote .Values.restoreFrom }}, {{ quote .Values.replicas }}]
          env:
            {{- include "datacake.nodeVariables" . | nindent 12 }}
          envFrom: {{ toJson .Values.envFrom }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- include "datacake.nodeMounts" . | nindent 12 }}
      {{- end }}
      containers:
        - name: datacake
          {{- include "datacake.container" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "scripts/start.sh" | trim | nindent 14 }}
            - start
          args:
            - redis
            - --node-id=$(NODE_ID)
            - --data-dir=/var/lib/datacake/data
            - --bind=0.0.0.0
            - --public=$(POD_IP):7001
            - --machine=$(MACHINE)
            - --http=0.0.0.0:8001
            {{- if .Values.httpsSecretName }}
            - --http-cert=/etc/datacake-https/tls.crt
            - --http-key=/etc/datacake-https/tls.key
            - --http-name={{ $localName }}
            {{- end }}
            - --requirepass-file=/etc/datacake/password
            - --cluster-key=/etc/datacake/cluster.key
            - --bootstrap-expect={{ if include "datacake.createsCluster" . }}{{ $seeds }}{{ else }}0{{ end }}
            {{- range until $seeds }}
            - --join={{ $name }}-{{ add1 . }}.{{ $name }}-nodes
            {{- end }}
            {{- range .Values.shardedDatabases }}
            - --redis-db={{ . }}=consistent,sharded
            {{- end }}
            {{- if .Values.redisCluster }}
            - --redis-cluster=0.0.0.0:7000
            - --redis-cluster-announce=$(POD_IP):7000
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- include "datacake.nodeVariables" . | nindent 12 }}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - name: MACHINE # The host name of a pod does not say which pods share a machine.
              valueFrom:
                fieldRef: {fieldPath: status.hostIP}
            - {name: SHUTDOWN_DELAY_S, value: {{ quote .Values.shutdownDelaySeconds }}}
            {{- if .Values.httpsSecretName }}
            - {name: DATACAKE_HTTP, value: "https://{{ $localName }}:8001"}
            {{- end }}
            {{- include "datacake.login" . | nindent 12 }}
          envFrom: {{ toJson .Values.envFrom }}
          ports:
            - {name: redis, containerPort: 6379}
            {{- if .Values.redisCluster }}
            - {name: redis-cluster, containerPort: 7000}
            {{- end }}
            - {name: http, containerPort: 8001}
            - {name: rpc, containerPort: 7001, protocol: TCP}
            - {name: gossip, containerPort: 7001, protocol: UDP}
          startupProbe: # A node with much data can take minutes to start.
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            failureThreshold: 2 # A node is briefly not ready while it syncs with a node that joins.
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    {{- .Files.Get "scripts/pre-stop.sh" | trim | nindent 20 }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- include "datacake.nodeMounts" . | nindent 12 }}
      volumes:
        {{- include "datacake.secrets" . | nindent 8 }}
        - {name: temporary, emptyDir: {}}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
{{- end }}
