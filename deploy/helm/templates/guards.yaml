{{- /* Refuses values that the schema cannot judge: those that contradict each other, or what is installed. */}}
{{- $v := .Values }}
{{- $name := include "mortarmq.name" . }}
{{- $nodes := include "mortarmq.nodes" . | int }}

{{- if not (regexMatch "^[a-z][-a-z0-9]{0,38}$" $name) }}
  {{- fail (printf "the release's name gives %q: use up to 30 lowercase letters, digits and dashes, beginning with a letter" $name) }}
{{- end }}
{{- if and $v.externalKafka.hosts (not (and $v.listeners.kafka $v.tls.enabled)) }}
  {{- fail "externalKafka.hosts needs listeners.kafka and tls.enabled" }}
{{- end }}
{{- if and $v.tls.existingSecret $v.tls.issuer }}
  {{- fail "tls.existingSecret and tls.issuer exclude each other" }}
{{- end }}
{{- if and $v.auth.existingSecret $v.users }}
  {{- fail "users and auth.existingSecret exclude each other: put the users into that Secret's users.json" }}
{{- end }}
{{- if and $v.restore.from (not $v.backup.enabled) }}
  {{- fail "restore.from needs backup.enabled, which provides the volume" }}
{{- end }}
{{- if eq $v.restore.from $v.backup.directory }}
  {{- fail "backup.directory is the same as restore.from: name a new directory for the restored cluster's backups" }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $storage := (first .spec.volumeClaimTemplates).metadata.name }}
  {{- if $v.restore.from }}
    {{- if eq $storage $v.storage.name }}
      {{- fail (printf "storage.name is %q, which has the brokers' data: a restore needs a new name" $storage) }}
    {{- end }}
  {{- else }}
    {{- $installed := .metadata.annotations | default dict }}
    {{- range $key, $value := dict "shards" (int $v.shards) "standalone" $v.standalone "storage.name" $v.storage.name }}
      {{- $was := get $installed (print "mortarmq.dev/" $key) }}
      {{- if and $was (ne $was (toString $value)) }}
        {{- fail (printf "%s is %v, but was %s: only a restore changes it; see docs/reference/helm.md#restore" $key $value $was) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Brokers on the empty volumes of a failed restore would form an empty cluster. */}}
{{- if not $v.restore.from }}
  {{- range $i := until $nodes }}
    {{- with lookup "batch/v1" "Job" $.Release.Namespace (printf "%s-restore-%s-%d" $name $v.storage.name $i) }}
      {{- if not .status.succeeded }}
        {{- fail (printf "restore.from is empty, but the Job %s has not succeeded: wait for it, or return to the old storage.name" .metadata.name) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
