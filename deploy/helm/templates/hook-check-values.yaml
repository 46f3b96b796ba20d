{{- /*
The image's own programs judge the settings, users and topics before anything changes. No ConfigMap has them yet, so they
travel as the pod's annotations. The users travel in a Secret, with the digest of no token in place of a generated one.
*/}}
{{- $name := print (include "mortarmq.name" .) "-check-values" }}
{{- $users := list }}
{{- range $user := include "mortarmq.users" . | fromJson }}
  {{- if include "mortarmq.needsToken" $user }}
    {{- $_ := set $user "token_digests" (list (sha256sum (randAlphaNum 48))) }}
  {{- end }}
  {{- $users = append $users $user }}
{{- end }}
{{- $commands := dict "config" (list "mortard" "--config" "/values/config" "--check-config") }}
{{- if .Values.topics }}
  {{- $_ := set $commands "topics" (list "mortarmq" "apply" "--check" "/values/topics") }}
{{- end }}
{{- if .Values.users }}
  {{- $_ := set $commands "users" (list "mortarmq" "auth" "check" "/values/users") }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  annotations:
    {{- include "mortarmq.hook" "pre-install,pre-upgrade" | nindent 4 }}
    helm.sh/hook-weight: "-1"
data:
  users: {{ dict "users" $users | toJson | b64enc | quote }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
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
        mortarmq.dev/topics: {{ dict "topics" .Values.topics | toJson | toJson }}
    spec:
      {{- include "mortarmq.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        {{- range $part, $command := $commands }}
        - name: {{ $part }}
          {{- include "mortarmq.container" $ | nindent 10 }}
          command: {{ toJson $command }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          volumeMounts:
            - {name: values, mountPath: /values, readOnly: true}
        {{- end }}
      volumes:
        - name: values
          projected:
            sources:
              - downwardAPI:
                  items:
                    {{- range list "config" "topics" }}
                    - path: {{ . }}
                      fieldRef:
                        fieldPath: metadata.annotations['mortarmq.dev/{{ . }}']
                    {{- end }}
              {{- if .Values.users }}
              - secret:
                  name: {{ $name }}
              {{- end }}
