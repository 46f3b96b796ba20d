{{- /* Generated secrets are read back at each upgrade, and outlive the release as its volumes do. */}}
{{- $name := include "mortarmq.name" . }}

{{- if not (or .Values.standalone .Values.auth.existingPeerSecret) }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (print $name "-peers") }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-peers
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  secret: {{ dig "data" "secret" (randAlphaNum 48 | b64enc) $old | quote }}
{{- end }}

{{- if not .Values.auth.existingSecret }}
{{- $entries := list }}
{{- range $userName, $user := include "mortarmq.users" . | fromJson }}
{{- if include "mortarmq.needsToken" $user }}
{{- $old := lookup "v1" "Secret" $.Release.Namespace (print $name "-user-" $userName) }}
{{- $token := dig "data" "token" (randAlphaNum 48 | b64enc) $old | b64dec }}
{{- $_ := set $user "token_digests" (list (sha256sum $token)) }}
{{- $kafka := list (print "bootstrap.servers=" (include "mortarmq.service" $) ":9092")
  ($.Values.tls.enabled | ternary "security.protocol=SASL_SSL\nssl.ca.location=/etc/mortarmq/ca.crt" "security.protocol=SASL_PLAINTEXT")
  "sasl.mechanism=PLAIN" (print "sasl.username=" $userName) (print "sasl.password=" $token) "" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-user-{{ $userName }}
  labels:
    {{- include "mortarmq.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  token: {{ b64enc $token | quote }}
  librdkafka.conf: {{ join "\n" $kafka | b64enc | quote }}
{{- end }}
{{- $entries = append $entries $user }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-auth
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
data:
  users.json: {{ dict "users" $entries | toPrettyJson | b64enc | quote }}
{{- end }}
