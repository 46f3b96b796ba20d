{{- /* A restore stops the brokers, so its directory is checked first. */}}
{{- if .Values.restore.from }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mortarmq.name" . }}-check-backup
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
  annotations:
    {{- include "mortarmq.hook" "pre-upgrade" | nindent 4 }}
    helm.sh/hook-weight: "1"
spec:
  backoffLimit: 0
  template:
    spec:
      {{- include "mortarmq.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "mortarmq.container" . | nindent 10 }}
          command: [mortarmq, backup, verify, --manifest-only, /backup/{{ .Values.restore.from }}]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          volumeMounts:
            - {name: backup, mountPath: /backup, readOnly: true}
      volumes:
        - name: backup
          persistentVolumeClaim:
            claimName: {{ include "mortarmq.backupClaim" . | quote }}
{{- end }}
