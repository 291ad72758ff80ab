{{- if .Values.serviceMonitor.enabled }}
{{- range list "store" "apiserver" }}
{{- $name := printf "%s-%s" (include "kuorum.name" $) . }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ include "kuorum.labels" (list $ . $.Values.serviceMonitor.labels) }}
spec:
  selector:
    matchLabels: {{ include "kuorum.selector" (list $ .) }}
  endpoints:
    - port: https
      scheme: https
      interval: {{ $.Values.serviceMonitor.interval }}
      tlsConfig:
        serverName: localhost
        ca: {secret: {name: {{ $name }}-metrics, key: ca.crt}}
        cert: {secret: {name: {{ $name }}-metrics, key: tls.crt}}
        keySecret: {name: {{ $name }}-metrics, key: tls.key}
{{- end }}
{{- end }}
