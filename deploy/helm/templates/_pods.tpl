{{- /* The fields that the specs of all pods share. They meet the Pod Security level "restricted". */}}
{{- define "mortarmq.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The fields that all containers share. It ends within securityContext. */}}
{{- define "mortarmq.container" -}}
image: {{ .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: ["ALL"]
{{- end }}

{{- /* Keeps the pods with a name label on different machines and, if possible, zones. Takes (list $ LABEL). */}}
{{- define "mortarmq.spread" -}}
{{- if (first .).Values.antiAffinity -}}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: {{ last . }}
{{ end -}}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        app.kubernetes.io/name: {{ last . }}
{{- end }}

{{- define "mortarmq.resources" -}}
{{- $shards := int .Values.shards }}
{{- $cpu := .Values.standalone | ternary "250m" (mul 2 $shards | toString) }}
{{- $memory := printf "%dGi" (.Values.standalone | ternary 1 3 | mul $shards) }}
{{- .Values.resources | default (dict "requests" (dict "cpu" $cpu "memory" $memory) "limits" (dict "memory" $memory)) | toJson }}
{{- end }}

{{- define "mortarmq.storageSize" -}}
{{ .Values.storage.size | default (.Values.standalone | ternary "10Gi" "100Gi") }}
{{- end }}

{{- /* The values that an upgrade cannot change, as annotations. */}}
{{- define "mortarmq.layout" -}}
mortarmq.dev/shards: {{ int .Values.shards | quote }}
mortarmq.dev/standalone: {{ quote .Values.standalone }}
mortarmq.dev/storage.name: {{ quote .Values.storage.name }}
mortarmq.dev/storage.size: {{ include "mortarmq.storageSize" . | quote }}
mortarmq.dev/storage.className: {{ quote .Values.storage.className }}
{{- end }}

{{- /* The spec of a broker's claim. */}}
{{- define "mortarmq.dataClaim" -}}
accessModes: ["ReadWriteOnce"]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ include "mortarmq.storageSize" . | quote }}
{{- end }}

{{- /* The variables with which mortarmq reaches the brokers as admin, given the volume of "mortarmq.clientVolume". */}}
{{- define "mortarmq.clientEnv" -}}
{{- $hosts := include "mortarmq.hosts" . -}}
{{- $scheme := print (include "mortarmq.scheme" .) "://" -}}
- name: MORTAR_SERVER
  value: {{ $hosts }}
- name: MORTAR_ADMIN
  value: {{ $scheme }}{{ replace "," (print "," $scheme) $hosts }}
- name: MORTAR_TOKEN
  valueFrom:
    secretKeyRef: {{ include "mortarmq.tokenRef" (list . "admin") }}
{{- if .Values.tls.enabled }}
- name: MORTAR_TLS_CA
  value: /etc/mortarmq-client/ca.crt
{{- end }}
{{- end }}

{{- define "mortarmq.clientVolume" -}}
- name: client
{{- if .Values.tls.enabled }}
  secret:
    secretName: {{ include "mortarmq.tlsSecret" . | quote }}
    items: [{key: ca.crt, path: ca.crt}]
{{- else }}
  emptyDir: {}
{{- end }}
{{- end }}

{{- /* A container that runs mortarmq against the brokers. Takes (list $ NAME ARGUMENTS MOUNT...). */}}
{{- define "mortarmq.client" -}}
- name: {{ index . 1 }}
  {{- include "mortarmq.container" (first .) | nindent 2 }}
  command: {{ prepend (index . 2) "mortarmq" | toJson }}
  env:
    {{- include "mortarmq.clientEnv" (first .) | nindent 4 }}
  resources:
    requests: {cpu: 50m, memory: 64Mi}
  volumeMounts:
    - {name: client, mountPath: /etc/mortarmq-client, readOnly: true}
    {{- range slice . 3 }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{- /* The label of the pods that run commands, by which the NetworkPolicy admits them to the admin port. */}}
{{- define "mortarmq.jobSelector" -}}
app.kubernetes.io/name: {{ include "mortarmq.name" . }}-job
{{- end }}

{{- /* The annotations of a hook. Helm prints the log of one that fails. Takes the events. */}}
{{- define "mortarmq.hook" -}}
helm.sh/hook: {{ . }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
helm.sh/hook-output-log-policy: hook-failed
{{- end }}
