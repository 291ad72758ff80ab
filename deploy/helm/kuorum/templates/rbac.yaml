{{- $name := include "kuorum.name" . }}
{{- $labels := include "kuorum.labels" (list . "jobs") -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-jobs
  labels: {{ $labels }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-jobs
  labels: {{ $labels }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch]
    resourceNames: [{{ $name }}-store]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, patch]
    resourceNames: [{{ $name }}-store]
  {{- if .Values.certificates.generate }}
  # Server-side apply names the object that it creates, so `create` can be limited to these names too.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch]
    resourceNames:
      {{- range list "pki" "admin" "service-account" "serving" "front-proxy" "apiserver-metrics" }}
      - {{ $name }}-{{ . }}
      {{- end }}
      {{- range concat (list "front-end" "backup" "operator" "metrics") (until (int .Values.store.replicas)) }}
      - {{ $name }}-store-{{ . }}
      {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-jobs
  labels: {{ $labels }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-jobs}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-jobs, namespace: {{ quote .Release.Namespace }}}
