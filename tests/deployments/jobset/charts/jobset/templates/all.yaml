apiVersion: v1
kind: ConfigMap
metadata: {name: jobset-controller-config}
data:
  settings.yaml: |
    kind: Configuration
---
apiVersion: v1
kind: Secret
metadata: {name: jobset-webhook-server-cert}
---
apiVersion: v1
kind: Service
metadata: {name: jobset-webhook-service}
spec:
  type: ClusterIP
  selector: {app: jobset}
  ports: [{name: webhook, port: 443, targetPort: webhook}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: jobset-controller}
rules:
  - {apiGroups: ["", admissionregistration.k8s.io], resources: [secrets, validatingwebhookconfigurations], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: jobset-controller}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: jobset-controller}
subjects: [{kind: ServiceAccount, name: jobset-controller, namespace: "{{ .Release.Namespace }}"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: jobset}
webhooks:
  - name: jobsets.jobset.test
    clientConfig: {service: {namespace: "{{ .Release.Namespace }}", name: jobset-webhook-service}}
    rules: [{apiGroups: [jobset.x-k8s.io], apiVersions: [v1alpha2], operations: [CREATE], resources: [jobsets]}]
    admissionReviewVersions: [v1]
    sideEffects: None
