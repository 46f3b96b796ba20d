{{- /*
A restore is a state of the release in which no broker runs. It is not an init container, because that would also put the
old backup on a volume that a running cluster has lost, and the node would then vote as if it had lost nothing.
*/}}
{{- $v := .Values }}
{{- $name := include "mortarmq.name" . }}
{{- if $v.restore.from }}
{{- range $i := until (include "mortarmq.nodes" . | int) }}
{{- $claim := printf "%s-%s-%d" $v.storage.name $name $i }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels:
    {{- include "mortarmq.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "mortarmq.dataClaim" $ | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore-{{ $v.storage.name }}-{{ $i }}
  labels:
    {{- include "mortarmq.labels" $ | nindent 4 }}
spec:
  backoffLimit: 2
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}-restore
    spec:
      {{- include "mortarmq.pod" $ | nindent 6 }}
      # A local volume stays where its Job ran, so the Jobs are placed as the brokers will be.
      {{- include "mortarmq.spread" (list $ (print $name "-restore")) | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: restore
          {{- include "mortarmq.container" $ | nindent 10 }}
          command:
            - mortarmq
            - restore
            - /backup/{{ $v.restore.from }}
            - --data-dir=/var/lib/mortarmq
            - --shards={{ int $v.shards }}
            - --cluster-name={{ $.Release.Namespace }}/{{ $v.storage.name }}-{{ $name }}
            {{- if not $v.standalone }}
            - --node-id={{ $i }}
            {{- end }}
          resources: {{ include "mortarmq.resources" $ }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/mortarmq}
            - {name: backup, mountPath: /backup, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: {{ $claim }}
        - name: backup
          persistentVolumeClaim:
            claimName: {{ include "mortarmq.backupClaim" $ | quote }}
{{- end }}
{{- end }}
