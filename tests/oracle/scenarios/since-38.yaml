# Behaviour that 1.38 has changed, and that no other scenario shows.
setup:
- do: POST /api/v1/namespaces/{ns}/configmaps
  body: {metadata: {name: a}}
- do: POST /api/v1/namespaces/{ns}/pods
  body: {metadata: {name: p}, spec: {containers: [{name: c, image: i}]}}
- do: POST /api/v1/nodes
  body: {metadata: {name: o-since-38}, spec: {podCIDRs: [10.1.0.0/24]}}
steps:
# The hash of the namespace is in one of the halves.
- do: GET /api/v1/namespaces/{ns}/configmaps?shardSelector=shardRange(object.metadata.namespace,'0x0000000000000000','0x8000000000000000')
- do: GET /api/v1/namespaces/{ns}/configmaps?shardSelector=shardRange(object.metadata.namespace,'0x8000000000000000','0x10000000000000000')
- do: GET /api/v1/namespaces/{ns}/configmaps?shardSelector=shardRange(object.metadata.uid,'0x0000000000000000','0x10000000000000000')
  headers: {Accept: application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io}
- do: GET /api/v1/namespaces/{ns}/configmaps?shardSelector=shardRange(object.metadata.name,'0x0000000000000000','0x8000000000000000')
  status_only: true
- do: GET /api/v1/namespaces/{ns}/configmaps?watch=1&shardSelector=all
  status_only: true
- do: GET /apis/resource.k8s.io/v1beta1/deviceclasses
- do: POST /apis/resource.k8s.io/v1/resourceslices?dryRun=All
  body: {metadata: {name: s}, spec: {driver: d.example.com, nodeName: n1, pool: {name: p, resourceSliceCount: 1},
      devices: [{name: a, attributes: {example.com/pci/root: {int: 1}}}]}}
- do: POST /apis/resource.k8s.io/v1/resourceslices?dryRun=All
  body: {metadata: {name: s}, spec: {driver: d.example.com, nodeName: n1, pool: {name: p, resourceSliceCount: 1},
      devices: [{name: a, attributes: {v: {version: 1234567890123456789.0.0}}}]}}
- do: POST /api/v1/namespaces/{ns}/pods?dryRun=All
  body: {metadata: {name: q}, spec: {containers: [{name: c, image: i, resources: {limits: {swap: 1Gi}}}]}}
- do: POST /api/v1/namespaces/{ns}/pods?dryRun=All
  body: {metadata: {name: q}, spec: {runtimeClassName: '', containers: [{name: c, image: i}]}}
- do: POST /api/v1/namespaces/{ns}/persistentvolumeclaims?dryRun=All
  body: {metadata: {name: c}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: -1Gi}}}}
- do: PATCH /api/v1/nodes/o-since-38
  headers: {Content-Type: application/merge-patch+json}
  body: {spec: {podCIDR: 10.2.0.0/24, podCIDRs: [10.2.0.0/24]}}
- do: PATCH /api/v1/nodes/o-since-38
  headers: {Content-Type: application/merge-patch+json}
  body: {spec: {podCIDR: null, podCIDRs: null}}
- do: DELETE /api/v1/nodes/o-since-38
- do: POST /api/v1/namespaces/{ns}/pods/p/binding
  body: {metadata: {name: p}, target: {name: n1}}
- do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies?dryRun=All
  body: {metadata: {name: hints}, spec: {matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], resources: [pods],
      operations: [CREATE]}]}, validations: [{expression: objct.spec.paused}, {expression: "'a'.startWith('a')"},
      {expression: optional.off(1).hasValue()}, {expression: '[1].all(item, itme > 0)'}, {expression: 'mat(1) > old'}]}}
