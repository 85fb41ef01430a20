{{- $timeout := .Values.drainTimeoutSeconds | default 240 | int64 -}}
# A pod cannot tell whether it is being removed or restarted. Helm therefore runs this job before it changes the
# StatefulSet, and changes nothing if the job fails.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "datacake.name" . }}-scale-down
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # The script ends earlier and leaves its log. This limit also ends a job whose pod cannot start.
  activeDeadlineSeconds: {{ add $timeout 45 }}
  template:
    metadata:
      labels: {{ .Values.jobPodLabels | default dict | toJson }}
      annotations: {{ .Values.jobPodAnnotations | default dict | toJson }}
    spec:
      {{- include "datacake.pod" . | nindent 6 }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1 # The shell is process 1, and so ignores SIGTERM.
      containers:
        - name: scale-down
          {{- include "datacake.container" . | nindent 10 }}
          workingDir: / # Only the user 7001 can enter the directory of the image.
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "scripts/scale-down.sh" | trim | nindent 14 }}
            - scale-down
          args:
            - {{ include "datacake.name" . | quote }}
            - {{ quote .Values.replicas }}
            {{- if .Values.allowFewerVoters }}
            - --confirm
            {{- end }}
          env:
            - {name: SCHEME, value: {{ include "datacake.scheme" . }}}
            - {name: DOMAIN, value: {{ include "datacake.domain" . | quote }}}
            - {name: TIMEOUT_S, value: {{ quote $timeout }}}
            {{- include "datacake.login" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: 500m, memory: 128Mi} # A ResourceQuota can reject a pod without limits.
          volumeMounts:
            {{- include "datacake.secretMounts" . | nindent 12 }}
      volumes:
        {{- include "datacake.secrets" . | nindent 8 }}
