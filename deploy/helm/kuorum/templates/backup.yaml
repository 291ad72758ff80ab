{{- if .Values.backup.enabled }}
{{- $name := include "kuorum.name" . }}
{{- $component := list . "backup" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  labels: {{ include "kuorum.labels" $component }}
spec:
  replicas: 1
  # A location has one writer. The next one resumes where the files end.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ include "kuorum.selector" $component }}
  template:
    {{- include "kuorum.pod" (list . "backup" (include "kuorum.backupSpec" .)) | nindent 4 }}
{{- if not .Values.backup.s3.url }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  labels: {{ include "kuorum.labels" $component }}
  annotations: {{ include "kuorum.keep" . }}
spec:
  {{- include "kuorum.claim" .Values.backup.volume | nindent 2 }}
{{- end }}
{{- end }}

{{- define "kuorum.backupSpec" }}
{{- $name := include "kuorum.name" . }}
{{- $s3 := .Values.backup.s3 }}
containers:
  - name: backup
    {{- include "kuorum.image" . | nindent 4 }}
    command: [kuorum, ctl, backup, run]
    args:
      - $(LOCATION)
      {{- /* The boolean flags of this command take no value. */}}
      {{- include "kuorum.flags" (omit .Values.backup.flags "new-base") | trim | nindent 6 }}
      {{- if get .Values.backup.flags "new-base" }}
      - --new-base
      {{- end }}
    env:
      - {name: LOCATION, value: {{ $s3.url | default "/kuorum/backup/files" | quote }}}
      - {name: KUORUM_ENDPOINTS, value: {{ include "kuorum.clientURLs" . | quote }}}
      - {name: KUORUM_CACERT, value: /kuorum/tls/ca.crt}
      - {name: KUORUM_CERT, value: /kuorum/tls/tls.crt}
      - {name: KUORUM_KEY, value: /kuorum/tls/tls.key}
    {{- if $s3.url }}
    envFrom:
      - secretRef: {name: {{ quote $s3.secretName }}}
    {{- end }}
    volumeMounts:
      - {name: tls, mountPath: /kuorum/tls, readOnly: true}
      - {name: tmp, mountPath: /tmp}
      {{- if not $s3.url }}
      - {name: backup, mountPath: /kuorum/backup}
      {{- end }}
volumes:
  - name: tls
    secret: {secretName: {{ $name }}-store-backup, defaultMode: 0440}
  - name: tmp
    emptyDir: {}
  {{- if not $s3.url }}
  - name: backup
    persistentVolumeClaim: {claimName: {{ $name }}-backup}
  {{- end }}
{{- end }}
