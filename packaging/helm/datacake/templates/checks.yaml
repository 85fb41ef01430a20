{{- /* Only `helm install` and `helm upgrade` can look up objects. With `helm template`, the results are empty. */}}
{{- $name := include "datacake.name" . }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}

{{- if and .Values.restoreFrom $live }}
  {{- if not $live.spec.template.spec.initContainers }}
    {{- fail (cat "restoreFrom cannot change a running cluster;"
          "uninstall the release, delete its volume claims, and install it again") }}
  {{- end }}
{{- else if .Values.restoreFrom }}
  {{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
    {{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name }}
      {{- fail (printf "a restore requires new volumes; delete the PersistentVolumeClaim %s, or use another release name"
            .metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* A drain cannot be undone, so it must not begin if Kubernetes will reject the new StatefulSet. */}}
{{- $shrinks := gt (dig "spec" "replicas" 0 $live | int) (int .Values.replicas) }}
{{- if $shrinks }}
  {{- $claim := (first $live.spec.volumeClaimTemplates).spec }}
  {{- $size := $claim.resources.requests.storage }}
  {{- $class := $claim.storageClassName | default "" }}
  {{- if or (ne $size .Values.storage.size) (ne $class (.Values.storage.className | default "")) }}
    {{- fail (cat "Kubernetes cannot change the volumes of a StatefulSet, so no node was drained;"
          (printf "set storage.size=%s and storage.className=%q" $size $class)) }}
  {{- end }}
{{- end }}
{{- if or $shrinks (not $live) }}
# Kubernetes validates this copy without pods before the job drains any node.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-trial
  labels: {{ include "datacake.labels" . }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  replicas: 0
  {{- include "datacake.statefulSet" . }}
{{- end }}
