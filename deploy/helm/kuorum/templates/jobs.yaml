{{- $name := include "kuorum.name" . }}
{{- $labels := include "kuorum.labels" (list . "jobs") }}
{{- $specs := dict "setup" (include "kuorum.setupSpec" .) }}
{{- if .Values.certificates.generate }}
{{- $_ := set $specs "certs" (include "kuorum.certsSpec" (list . "issue")) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-certs
  labels: {{ $labels }}
spec:
  schedule: "@daily"
  concurrencyPolicy: Replace
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      template:
        {{- include "kuorum.pod" (list . "jobs" (include "kuorum.certsSpec" (list . "renew"))) | nindent 8 }}
{{- end }}
{{- range $job, $spec := $specs }}
{{- $pod := include "kuorum.pod" (list $ "jobs" $spec) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's template is immutable, so a new one needs a new name.
  name: {{ $name }}-{{ $job }}-{{ sha256sum $pod | trunc 8 }}
  labels: {{ $labels }}
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end }}
