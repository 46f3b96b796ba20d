{{- /* Refuses values that the schema cannot judge, because they contradict each other. */}}
{{- $v := .Values }}
{{- $name := include "mortarmq.name" . }}

{{- if not (regexMatch "^[a-z][-a-z0-9]{0,38}$" $name) }}
  {{- fail (printf "the release's name gives %q: use up to 30 lowercase letters, digits and dashes, beginning with a letter, or set fullnameOverride" $name) }}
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
  {{- fail "restore.from needs backup.enabled, which provides the volume or the bucket" }}
{{- end }}
{{- if and (kindIs "invalid" $v.backup.enabled) (or $v.backup.follow $v.backup.url $v.backup.existingClaim) }}
  {{- fail "backup.follow, backup.url and backup.existingClaim make no backup by themselves: set backup.enabled to true, or to false for none" }}
{{- end }}
{{- if and $v.backup.url $v.backup.existingClaim }}
  {{- fail "backup.url and backup.existingClaim exclude each other" }}
{{- end }}
{{- /* With --reuse-values, they would otherwise apply to a later restore. */}}
{{- if and (or $v.restore.mode $v.restore.at) (not $v.restore.from) }}
  {{- fail "restore.mode and restore.at need restore.from: to start the brokers, make all three empty" }}
{{- end }}
{{- if and $v.restore.at (eq ($v.restore.mode | default "") "follow") }}
  {{- fail "restore.at and restore.mode=follow exclude each other: name the time when you take over" }}
{{- end }}
{{- if and $v.restore.from $v.backup.follow (not (or $v.standalone $v.restore.mode $v.restore.at)) }}
  {{- fail "with backup.follow, the nodes could restore different times: set restore.at, or restore.mode=take-over" }}
{{- end }}
{{- if eq $v.restore.from $v.backup.directory }}
  {{- fail "backup.directory is the same as restore.from: name a new directory for the restored cluster's backups" }}
{{- end }}

{{- if and $v.ioUring.enabled (ne (dig "io_backend" "uring" ($v.config | default dict)) "uring") }}
  {{- fail "ioUring.enabled and config.io_backend exclude each other" }}
{{- end }}
{{- if and (not (dig "create" true ($v.rbac | default dict))) (ne (include "mortarmq.hookAccount" .) (include "mortarmq.account" .)) }}
  {{- fail "rbac.create=false needs the serviceAccount.name of an existing account, which has the hooks' rights" }}
{{- end }}
