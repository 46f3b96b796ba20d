{{- $v := .Values }}
{{- $name := include "mortarmq.name" . }}
{{- if and $v.upgrade.check (not $v.standalone) (not $v.restore.from) (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check-cluster
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
  annotations:
    {{- include "mortarmq.hook" "pre-upgrade" | nindent 4 }}
    helm.sh/hook-weight: "1"
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "mortarmq.jobSelector" . | nindent 8 }}
    spec:
      {{- include "mortarmq.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        {{- include "mortarmq.client" (list . "check" (list "cluster" "status" "--wait" "--timeout" (printf "%ds" (int $v.upgrade.waitSeconds)))) | nindent 8 }}
      volumes:
        {{- include "mortarmq.clientVolume" . | nindent 8 }}
{{- end }}
