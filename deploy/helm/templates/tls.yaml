{{- $name := include "mortarmq.name" . }}
{{- $dnsNames := include "mortarmq.dnsNames" . | fromJsonArray }}
{{- if or (not .Values.tls.enabled) .Values.tls.existingSecret }}
{{- else if .Values.tls.issuer }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-tls
  issuerRef: {{ toJson .Values.tls.issuer }}
  dnsNames: {{ toJson $dnsNames }}
  # A node also presents it when it forwards a request to the leader.
  usages: [digital signature, key encipherment, server auth, client auth]
{{- else }}
{{- $ca := dict }}
{{- with lookup "v1" "Secret" .Release.Namespace (print $name "-ca") }}
  {{- $ca = buildCustomCert (get .data "ca.crt") (get .data "ca.key") }}
{{- else }}
  {{- $ca = genCA (print $name " CA") 3650 }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-ca
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  ca.crt: {{ b64enc $ca.Cert | quote }}
  ca.key: {{ b64enc $ca.Key | quote }}
{{- /* The certificate is valid for 825 days. An upgrade replaces it after a year, or if what it was made from has changed. */}}
{{- $inputs := list $dnsNames .Values.tls.generation $ca.Cert | toJson | sha256sum }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (print $name "-tls") }}
{{- $issued := dig "metadata" "annotations" "mortarmq.dev/issued" "0" $old }}
{{- $age := sub (now | unixEpoch) $issued }}
{{- $data := $old.data }}
{{- if or (ne $inputs (dig "metadata" "annotations" "mortarmq.dev/inputs" "" $old)) (gt $age (mul 365 86400)) }}
  {{- $cert := genSignedCert $name (list "127.0.0.1") $dnsNames 825 $ca }}
  {{- $data = dict "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) "ca.crt" (b64enc $ca.Cert) }}
  {{- $issued = now | unixEpoch }}
{{- end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}-tls
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
  annotations:
    mortarmq.dev/inputs: {{ quote $inputs }}
    mortarmq.dev/issued: {{ quote $issued }}
data: {{ toJson $data }}
{{- end }}
