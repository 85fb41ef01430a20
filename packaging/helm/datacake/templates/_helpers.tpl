{{/* The longest suffix must still fit into the 63 characters of a DNS label. */}}
{{- define "datacake.name" -}}
{{ .Release.Name | trunc 50 | trimSuffix "-" }}
{{- end }}

{{/* The labels select the nodes. The pod that scales down must not have them. */}}
{{- define "datacake.labels" -}}
{app.kubernetes.io/name: datacake, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{/* The nodes and the job that scales down share the remaining definitions. */}}
{{- define "datacake.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 7001
  runAsGroup: 7001
  fsGroup: 7001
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
{{- end }}

{{- define "datacake.secret" -}}
- name: secret
  secret:
    secretName: {{ .Values.secretName | default (include "datacake.name" .) | quote }}
    defaultMode: 288 # The mode is 0440.
{{- end }}
