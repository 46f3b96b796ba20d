{{- $name := include "mortarmq.name" . }}
{{- $backup := .Values.backup }}
{{- if and $backup.enabled (not $backup.existingClaim) (not $backup.url) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
  annotations:
    {{- include "mortarmq.keep" . | nindent 4 }}
spec:
  accessModes: [{{ $backup.accessMode }}]
  {{- with $backup.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ include "mortarmq.backupSize" . | quote }}
{{- end }}

{{- if and $backup.enabled (not .Values.restore.from) }}
{{- if $backup.follow }}
{{- $labels := merge (include "mortarmq.jobSelector" . | fromYaml) (dict "app.kubernetes.io/component" "backup-writer") }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
spec:
  # A backup has one writer at a time.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      {{- include "mortarmq.jobMetadata" (list . $labels) | nindent 6 }}
    spec:
      {{- include "mortarmq.backupSpec" (list . "--follow") | nindent 6 }}
{{- end }}

{{- /* The final backup stops writes, so it is never scheduled. It is the template for "kubectl create job --from". */}}
{{- range $final := $backup.follow | default false | ternary (list true) (list false true) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}{{ if $final }}-final{{ end }}-backup
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "mortarmq.labels" $ | nindent 4 }}
spec:
  {{- if $final }}
  # February has no such day.
  {{- end }}
  schedule: {{ $final | ternary "0 0 31 2 *" $backup.schedule | quote }}
  suspend: {{ $final }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          {{- include "mortarmq.jobMetadata" (list $ (include "mortarmq.jobSelector" $ | fromYaml)) | nindent 10 }}
        spec:
          restartPolicy: Never
          {{- include "mortarmq.backupSpec" ($final | ternary (list $ "--final") (list $)) | nindent 10 }}
{{- end }}

{{- /* A claim may stay pending until a pod uses it, and "helm --wait" would wait until the first backup. */}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "mortarmq.backupClaim" .) }}
{{- if not (or $backup.existingClaim $backup.url $backup.follow (dig "spec" "volumeName" "" $claim)) }}
{{- $metadata := include "mortarmq.jobMetadata" (list . dict) }}
{{- $pod := include "mortarmq.pod" (list .) }}
{{- $container := printf "%s\nresources: %s" (include "mortarmq.container" .) (include "mortarmq.jobResources" .) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod cannot change, so another pod needs another name.
  name: {{ $name }}-bind-backup-{{ print $metadata $pod $container | sha256sum | trunc 8 }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
spec:
  template:
    metadata:
      {{- nindent 6 $metadata }}
    spec:
      {{- nindent 6 $pod }}
      restartPolicy: Never
      containers:
        - name: bind
          {{- nindent 10 $container }}
          command: [mortarmq, version]
          volumeMounts:
            - {name: backup, mountPath: /backup}
      volumes:
        - name: backup
          persistentVolumeClaim:
            claimName: {{ $name }}-backup
{{- end }}
{{- end }}
