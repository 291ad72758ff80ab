{{- $name := include "kuorum.name" . }}
{{- $service := .Values.apiserver.service -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "kuorum.labels" (list . "apiserver" $service.labels) }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- range $field, $value := omit $service "port" "nodePort" "labels" "annotations" }}
  {{- if $value }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  selector: {{ include "kuorum.selector" (list . "apiserver") }}
  ports:
    - {name: https, port: {{ $service.port }}, targetPort: https{{ with $service.nodePort }}, nodePort: {{ . }}{{ end }}}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-store
  labels: {{ include "kuorum.labels" (list . "store") }}
spec:
  clusterIP: None
  selector: {{ include "kuorum.selector" (list . "store") }}
  ports:
    - {name: https, port: 2379, targetPort: client}
{{- range include "kuorum.members" . | splitList " " }}
---
# A member keeps this address. Its pod's old address would linger in DNS caches while an update stops the next member.
apiVersion: v1
kind: Service
metadata:
  name: {{ . }}
  labels: {{ include "kuorum.labels" (list $ "member") }}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ . }}}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
{{- end }}
