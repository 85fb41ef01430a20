{{/* The longest suffix must still fit into the 63 characters of a DNS label. */}}
{{- define "datacake.name" -}}
{{ .Release.Name | trunc 50 | trimSuffix "-" }}
{{- end }}

{{/* The labels select the nodes. The pod that scales down must not have them. */}}
{{- define "datacake.labels" -}}
{app.kubernetes.io/name: datacake, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{/* The name of a pod is its host name, followed by this domain. */}}
{{- define "datacake.domain" -}}
{{ include "datacake.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "datacake.scheme" -}}
{{ if .Values.httpsSecretName }}https{{ else }}http{{ end }}
{{- end }}

{{/* The result is empty if the pods must not create a cluster. A missing value counts as true. */}}
{{- define "datacake.createsCluster" -}}
{{ if not (or .Values.restoreFrom (eq (toString .Values.createCluster) "false")) }}true{{ end }}
{{- end }}

{{/* The nodes and the job that scales down share the remaining definitions. With --reuse-values, Helm omits the values
that the installed chart lacks, so the templates repeat the defaults of values that are newer than version 0.4.0. */}}
{{- define "datacake.pod" -}}
{{- $user := .Values.userId | default 7001 | int64 -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: {{ $user }}
  runAsGroup: {{ $user }}
  fsGroup: {{ $user }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "datacake.container" -}}
{{- $repository := required "set image.repository to the repository of your Datacake image" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "datacake.login" -}}
- {name: DATACAKE_HTTP_USER, value: default}
- {name: DATACAKE_HTTP_PASSWORD, value: /etc/datacake/password}
{{- if .Values.httpsSecretName }}
- {name: DATACAKE_HTTP_CA, value: /etc/datacake-https/ca.crt}
{{- end }}
{{- end }}

{{- define "datacake.secretMounts" -}}
- {name: secret, mountPath: /etc/datacake, readOnly: true}
{{- if .Values.httpsSecretName }}
- {name: https-secret, mountPath: /etc/datacake-https, readOnly: true}
{{- end }}
{{- end }}

{{- define "datacake.secrets" -}}
- name: secret
  secret:
    secretName: {{ .Values.secretName | default (include "datacake.name" .) | quote }}
    defaultMode: 288 # The mode is 0440.
{{- with .Values.httpsSecretName }}
- name: https-secret
  secret: {secretName: {{ quote . }}, defaultMode: 288}
{{- end }}
{{- end }}
