# The workload: a customer who creates an Order every second, and a webhook that approves each.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: orders.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Order, plural: orders}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            approved: {type: boolean, default: false}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: approval}
webhooks:
  - name: approval.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    rules: [{apiGroups: [example.com], apiVersions: [v1], resources: [orders], operations: [CREATE]}]
    clientConfig:
      service: {namespace: shop, name: webhook}
      caBundle: $ca_bundle
---
apiVersion: v1
kind: Service
metadata: {name: webhook}
spec:
  type: NodePort
  selector: {app: shop}
  ports: [{port: 443, targetPort: 8443}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: customer}
rules: [{apiGroups: [example.com], resources: [orders], verbs: [create]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: customer}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: customer}
subjects: [{kind: ServiceAccount, name: default, namespace: shop}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      containers:
        - name: customer
          image: $image
          command: [python3, /programs/customer.py]
          volumeMounts: [{name: programs, mountPath: /programs}]
        - name: webhook
          image: $image
          command: [python3, /programs/webhook.py]
          volumeMounts: [{name: programs, mountPath: /programs}, {name: tls, mountPath: /tls}]
        - name: files
          image: $image
          command: [python3, -m, http.server, --directory, /tmp, "8080"]
      volumes:
        - {name: programs, configMap: {name: programs}}
        - {name: tls, secret: {secretName: webhook}}
