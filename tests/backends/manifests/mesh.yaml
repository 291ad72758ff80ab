# A service mesh: pods in labelled namespaces get a sidecar, unless they say no.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: mesh}
webhooks:
- name: sidecar.mesh.test
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {caBundle: $CA, service: {namespace: mesh, name: mesh, path: /inject}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  namespaceSelector: {matchLabels: {mesh: enabled}}
  objectSelector:
    matchExpressions: [{key: sidecar, operator: NotIn, values: ["false"]}]
