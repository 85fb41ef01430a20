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
  template:
    spec:
      {{- include "datacake.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: scale-down
          {{- include "datacake.container" . | nindent 10 }}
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
            {{- include "datacake.login" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          volumeMounts:
            - {name: secret, mountPath: /etc/datacake, readOnly: true}
      volumes:
        {{- include "datacake.secret" . | nindent 8 }}
