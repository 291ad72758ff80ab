# A certificate manager: its webhook is installed without a CA bundle, which its injector writes later.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: issuers.certificates.test}
spec:
  group: certificates.test
  scope: Namespaced
  names: {plural: issuers, kind: Issuer}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: certificates}
webhooks:
- name: webhook.certificates.test
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: certificates, name: certificates, path: /validate}}
  rules: [{apiGroups: [certificates.test], apiVersions: [v1], operations: [CREATE, UPDATE], resources: ["*/*"]}]
