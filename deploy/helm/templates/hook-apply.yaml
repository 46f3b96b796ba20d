{{- if and .Values.topics (not .Values.restore.from) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mortarmq.name" . }}-apply
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
  annotations:
    {{- include "mortarmq.hook" "post-install,post-upgrade" | nindent 4 }}
spec:
  backoffLimit: 1
  template:
    metadata:
      labels:
        {{- include "mortarmq.jobSelector" . | nindent 8 }}
      annotations:
        mortarmq.dev/topics: {{ dict "topics" .Values.topics | toJson | toJson }}
    spec:
      {{- include "mortarmq.pod" . | nindent 6 }}
      restartPolicy: Never
      {{- if not (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "mortarmq.name" .)) }}
      initContainers:
        {{- include "mortarmq.client" (list . "wait" (list "cluster" "status" "--wait")) | nindent 8 }}
      {{- end }}
      containers:
        {{- include "mortarmq.client" (list . "apply" (list "apply" "/values/topics" "--timeout" "1m") (dict "name" "values" "mountPath" "/values")) | nindent 8 }}
      volumes:
        {{- include "mortarmq.clientVolume" . | nindent 8 }}
        - name: values
          downwardAPI:
            items:
              - path: topics
                fieldRef:
                  fieldPath: metadata.annotations['mortarmq.dev/topics']
{{- end }}
