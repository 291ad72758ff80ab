# Behaviour that 1.37 has changed, and that no other scenario shows.
setup:
- do: POST /api/v1/namespaces/{ns}/pods
  body: {metadata: {name: claims}, spec: {resourceClaims: [{name: a, resourceClaimTemplateName: t}], containers: [{name: c, image: i}]}}
- do: POST /api/v1/namespaces/{ns}/pods
  body: {metadata: {name: sized}, spec: {resources: {limits: {cpu: '2', memory: 1Gi}}, containers: [{name: c, image: i}]}}
- do: POST /apis/batch/v1/namespaces/{ns}/jobs
  body: {metadata: {name: j}, spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}
- do: POST /api/v1/namespaces/{ns}/services
  body: {metadata: {name: s}, spec: {ports: [{port: 80}]}}
- do: POST /api/v1/namespaces/{ns}/endpoints
  body: {metadata: {name: s}}
steps:
# A client cannot choose these fields.
- do: POST /api/v1/namespaces/{ns}/pods?dryRun=All
  body: {metadata: {name: qos}, spec: {containers: [{name: c, image: i}]}, status: {qosClass: Guaranteed}}
- do: PUT /apis/coordination.k8s.io/v1/namespaces/{ns}/leases/born
  body: {metadata: {name: born, deletionTimestamp: '2020-01-01T00:00:00Z', finalizers: [example.com/f]}}
# A status that omits its claims keeps them.
- do: PATCH /api/v1/namespaces/{ns}/pods/claims/status
  headers: {Content-Type: application/merge-patch+json}
  body: {status: {resourceClaimStatuses: [{name: a, resourceClaimName: made}]}}
- do: PATCH /api/v1/namespaces/{ns}/pods/claims/status
  headers: {Content-Type: application/merge-patch+json}
  body: {status: {resourceClaimStatuses: null, message: m}}
- do: PATCH /api/v1/namespaces/{ns}/pods/claims/status
  headers: {Content-Type: application/merge-patch+json}
  body: {status: {containerStatuses: [{name: c, user: {linux: {uid: 4294967295, gid: 0}}}]}}
- do: PATCH /api/v1/namespaces/{ns}/pods/sized/resize
  headers: {Content-Type: application/merge-patch+json}
  body: {spec: {resources: null}}
- do: POST /api/v1/namespaces/{ns}/pods/sized/binding
  body: {metadata: {name: sized}, target: {name: Not_A_Node}}
- do: PATCH /apis/batch/v1/namespaces/{ns}/jobs/j
  headers: {Content-Type: application/merge-patch+json}
  body: {spec: {template: {metadata: {labels: {job-name: null}}}}}
- do: POST /api/v1/namespaces/{ns}/podtemplates?dryRun=All
  body: {metadata: {name: t}, template: {spec: {volumes: [{name: v, image: {}}], containers: [{name: c, image: i}]}}}
# Endpoints outlast their Service.
- do: DELETE /api/v1/namespaces/{ns}/services/s
  status_only: true
- do: GET /api/v1/namespaces/{ns}/endpoints/s
- do: POST /apis/resource.k8s.io/v1/devicetaintrules
  body: {metadata: {name: o-since-37}, spec: {taint: {key: k, effect: NoSchedule}}}
- do: DELETE /apis/resource.k8s.io/v1/devicetaintrules/o-since-37
- do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions?dryRun=All
  body: {metadata: {name: sets.o-since-37.io}, spec: {group: o-since-37.io, scope: Cluster, names: {plural: sets, kind: Set},
      versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {spec: {
          type: array, x-kubernetes-list-type: set, items: {type: object, x-kubernetes-map-type: atomic}}}}}}]}}
  headers_only: true
