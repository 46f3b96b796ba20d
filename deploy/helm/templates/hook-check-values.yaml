{{- /*
The image's own programs judge the settings, users and topics before anything changes. No ConfigMap has them yet, so they
travel as the pod's annotations. The users have digests of no token.
*/}}
{{- $users := list }}
{{- range $name, $user := include "mortarmq.users" . | fromJson }}
  {{- $users = append $users (set (omit $user "scram") "token_digests" (list (sha256sum (randAlphaNum 48)))) }}
{{- end }}
{{- $commands := dict "config" (list "mortard" "--config" "/values/config" "--check-config")
  "users" (list "mortarmq" "auth" "check" "/values/users") }}
{{- if .Values.topics }}
  {{- $_ := set $commands "topics" (list "mortarmq" "apply" "--check" "/values/topics") }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mortarmq.name" . }}-check-values
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
  annotations:
    {{- include "mortarmq.hook" "pre-install,pre-upgrade" | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      annotations:
        mortarmq.dev/config: {{ include "mortarmq.configToCheck" . | toJson }}
        mortarmq.dev/users: {{ dict "users" $users | toJson | toJson }}
        mortarmq.dev/topics: {{ dict "topics" .Values.topics | toJson | toJson }}
    spec:
      {{- include "mortarmq.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        {{- range $name, $command := $commands }}
        - name: {{ $name }}
          {{- include "mortarmq.container" $ | nindent 10 }}
          command: {{ toJson $command }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          volumeMounts:
            - {name: values, mountPath: /values, readOnly: true}
        {{- end }}
      volumes:
        - name: values
          downwardAPI:
            items:
              {{- range $name, $_ := $commands }}
              - path: {{ $name }}
                fieldRef:
                  fieldPath: metadata.annotations['mortarmq.dev/{{ $name }}']
              {{- end }}
