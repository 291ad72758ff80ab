# A policy engine: asked about everything outside its own namespace, and fails closed.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: validation.policy.test
  admissionReviewVersions: [v1beta1]
  sideEffects: None
  failurePolicy: Fail
  clientConfig: {caBundle: $CA, service: {namespace: policy, name: policy}}
  rules: [{apiGroups: ["*"], apiVersions: ["*"], operations: ["*"], resources: ["*/*"]}]
  namespaceSelector:
    matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [policy]}]
