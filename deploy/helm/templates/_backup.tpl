{{- /* Backups are directories in one store: the bucket of backup.url, or else a volume. */}}

{{- /* The argument by which mortarmq names a directory of the store. Takes (list $ DIRECTORY). */}}
{{- define "mortarmq.backupLocation" -}}
{{ (first .).Values.backup.url | default "/backup" | trimSuffix "/" }}/{{ last . }}
{{- end }}

{{- /* The fields that replace those of "mortarmq.pod" in a pod that uses the store. */}}
{{- define "mortarmq.backupPod" -}}
{{ empty .Values.backup.serviceAccountName | ternary dict (pick .Values.backup "serviceAccountName") | toJson }}
{{- end }}

{{- define "mortarmq.backupVolume" -}}
{{- if not .Values.backup.url -}}
- name: backup
  persistentVolumeClaim:
    claimName: {{ include "mortarmq.backupClaim" . | quote }}
{{- end }}
{{- range .Values.backup.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- /*
The size of the backup's claim: a full broker's data, as much again for what backup.keep holds, and at least 100Gi. Not
every storage class can grow a claim, so one that Helm finds keeps its size.
*/}}
{{- define "mortarmq.backupSize" -}}
{{- $size := include "mortarmq.storageSize" . }}
{{- $unit := regexFind "[A-Za-z]+" $size }}
{{- $twice := trimSuffix $unit $size | mul 2 }}
{{- $mebibytes := get (dict "M" 1 "G" 1024 "T" 1048576) (substr 0 1 $unit) | mul $twice }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "mortarmq.backupClaim" .) }}
{{- $fitting := gt $mebibytes 102400 | ternary (print $twice $unit) "100Gi" }}
{{- .Values.backup.size | default (dig "spec" "resources" "requests" "storage" $fitting $claim) }}
{{- end }}

{{- /* Continues a container's volumeMounts with the store, and adds its credentials. Takes (list $ READ_ONLY). */}}
{{- define "mortarmq.backupAccess" -}}
{{- $backup := (first .).Values.backup }}
{{- if not $backup.url }}
  - {name: backup, mountPath: /backup, readOnly: {{ last . }}}
{{- end }}
{{- range $backup.extraVolumeMounts }}
  - {{ toJson . }}
{{- end }}
{{- with $backup.existingSecret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
{{- end }}

{{- /* The fields of a pod's spec that run "mortarmq backup". Takes (list $ FLAG...). */}}
{{- define "mortarmq.backupSpec" -}}
{{- $ := first . }}
{{- $target := include "mortarmq.backupLocation" (list $ $.Values.backup.directory) }}
{{- $command := concat (list "backup" $target "--timeout" "1m") (rest .) (list "--keep" ($.Values.backup.keep | default "24h")) -}}
{{ include "mortarmq.pod" (list $ (include "mortarmq.backupPod" $ | fromJson)) }}
containers:
  {{- include "mortarmq.client" (list $ "backup" $command) | nindent 2 }}
    {{- include "mortarmq.backupAccess" (list $ false) | indent 4 }}
volumes:
  {{- include "mortarmq.backupVolume" $ | nindent 2 }}
  {{- include "mortarmq.clientVolume" (list $ false) | nindent 2 }}
{{- end }}
