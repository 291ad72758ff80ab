# For a short run of benches/crds. As in Crossplane's CRDs, a rule requires a field that the schema leaves optional.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: buckets.storage.example.com
spec:
  group: storage.example.com
  scope: Cluster
  names: {plural: buckets, kind: Bucket}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            properties:
              location: {type: string}
            x-kubernetes-validations:
            - {rule: has(self.location), message: spec.location is a required parameter}
