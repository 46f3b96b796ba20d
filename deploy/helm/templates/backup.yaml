{{- $name := include "mortarmq.name" . }}
{{- $backup := .Values.backup }}
{{- if and $backup.enabled (not $backup.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [{{ $backup.accessMode }}]
  {{- with $backup.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ quote $backup.size }}
{{- end }}

{{- if and $backup.enabled (not .Values.restore.from) }}
{{- $command := list "backup" (print "/backup/" $backup.directory) "--timeout" "1m" }}
{{- $mount := dict "name" "backup" "mountPath" "/backup" }}
{{- /* The final backup stops writes, so it is never scheduled. It is the template for "kubectl create job --from". */}}
{{- range $final := list false true }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}{{ if $final }}-final{{ end }}-backup
  labels:
    {{- include "mortarmq.labels" $ | nindent 4 }}
spec:
  # February has no such day.
  schedule: {{ $final | ternary "0 0 31 2 *" $backup.schedule | quote }}
  suspend: {{ $final }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels:
            {{- include "mortarmq.jobSelector" $ | nindent 12 }}
        spec:
          {{- include "mortarmq.pod" $ | nindent 10 }}
          restartPolicy: Never
          containers:
            {{- include "mortarmq.client" (list $ "backup" ($final | ternary (append $command "--final") $command) $mount) | nindent 12 }}
          volumes:
            {{- include "mortarmq.clientVolume" $ | nindent 12 }}
            - name: backup
              persistentVolumeClaim:
                claimName: {{ include "mortarmq.backupClaim" $ | quote }}
{{- end }}

{{- /* A claim may stay pending until a pod uses it, and "helm --wait" would wait until the first backup. */}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "mortarmq.backupClaim" .) }}
{{- if not (or $backup.existingClaim (dig "spec" "volumeName" "" $claim)) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-bind-backup-{{ .Release.Revision }}
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
spec:
  template:
    spec:
      {{- include "mortarmq.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: bind
          {{- include "mortarmq.container" . | nindent 10 }}
          command: [mortarmq, version]
          resources:
            requests: {cpu: 50m, memory: 64Mi}
          volumeMounts:
            - {{ toJson $mount }}
      volumes:
        - name: backup
          persistentVolumeClaim:
            claimName: {{ $name }}-backup
{{- end }}
{{- end }}
