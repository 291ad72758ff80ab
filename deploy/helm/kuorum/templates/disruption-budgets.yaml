{{- range list "store" "apiserver" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "kuorum.name" $ }}-{{ . }}
  labels: {{ include "kuorum.labels" (list $ .) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "kuorum.selector" (list $ .) }}
{{- end }}
