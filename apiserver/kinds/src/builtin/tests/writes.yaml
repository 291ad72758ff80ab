# Writes at the edges of validation and strategies, and what kube-apiserver makes of them. `writes.rs` has the format.

# Nodes, namespaces, quotas and configuration

a swap capacity must be positive:
  kind: v1 Node
  write: {status: {nodeInfo: {swap: {capacity: 0}}}}
  errors: ['metadata.nodeSwapStatus.capacity: Invalid value: 0: must be greater than zero']
a mapped pod CIDR counts as IPv4:
  kind: v1 Node
  write: {spec: {podCIDRs: [10.1.0.0/16, '::ffff:10.2.0.0/112']}}
  errors: [IPv4-mapped, one CIDR for each IP family]
the owners of a node's preemption policy are label keys:
  kind: v1 Node
  release: 37
  enabled: InPlacePodVerticalScalingSchedulerPreemption
  stored: &preempting {spec: {podPreemptionPolicy: {disableResizePreemption: [a]}}}
  write: {spec: {podPreemptionPolicy: {disableResizePreemption: [b, 'b c']}}}
  errors: ['disableResizePreemption[1]: Invalid value']
a node keeps its preemption policy without the gate:
  kind: v1 Node
  release: 37
  stored: *preempting
a node's preemption policy changes only with the gate:
  kind: v1 Node
  release: 37
  stored: *preempting
  write: {spec: {podPreemptionPolicy: {disableResizePreemption: [b]}}}
  errors: ['spec.podPreemptionPolicy: Forbidden']
a quota may count up to the largest integer:
  kind: v1 ResourceQuota
  write: {spec: {hard: {pods: '9223372036854775807', secrets: 10E}}}
a new quota warns of more requests than limits:
  kind: v1 ResourceQuota
  write: {spec: {hard: {cpu: '3', limits.cpu: '2', memory: 3Gi, requests.memory: 1Gi, limits.memory: 2Gi}}}
  warnings: [ResourceQuota cpu (3) should be less than limits.cpu (2)]
an empty scope is a change of a quota's scopes:
  kind: v1 ResourceQuota
  stored: {}
  write: {spec: {scopes: ['']}}
  errors: [unsupported scope, field is immutable]
the ratio of huge limits is computed in whole units:
  kind: v1 LimitRange
  write: {spec: {limits: [{type: Pod, min: {memory: 1E}, max: {memory: 4E}, maxLimitRequestRatio: {memory: '5'}}]}}
  errors: [greater than max/min = 4.000000]
an immutable ConfigMap may gain empty data but no empty binary data:
  kind: v1 ConfigMap
  stored: {immutable: true}
  write: {data: {}, binaryData: {}}
  errors: ['binaryData: Forbidden']
an immutable Secret may not gain empty data:
  kind: v1 Secret
  stored: {immutable: true}
  write: {data: {}}
  errors: ['data: Forbidden']
the removed fields of an Event show as zero values:
  kind: events.k8s.io/v1 Event
  stored: {eventTime: '2024-05-06T07:08:09.000000Z', type: Normal, action: a, reason: r, note: text, regarding: {name: p},
           reportingController: c, reportingInstance: i}
  write: {note: null, regarding: null}
  errors: ['involvedObject: Invalid value: {"Kind":"",', 'message: Invalid value: "":']
the overhead of a RuntimeClass is not rounded:
  kind: node.k8s.io/v1 RuntimeClass
  write: {handler: h, overhead: {podFixed: {cpu: 5u}}}
  result: {overhead: {podFixed: {cpu: 5u}}}

# Storage

a claim with a data source cannot move it to another namespace:
  kind: v1 PersistentVolumeClaim
  stored: &cloned
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 1Gi}}
      dataSource: {apiGroup: example.com, kind: Backup, name: b}
      dataSourceRef: {apiGroup: example.com, kind: Backup, name: b}
  write: {spec: {dataSourceRef: {namespace: other}}}
  errors: [may not be specified when dataSourceRef.namespace, spec is immutable]
the group of a data source is not checked once a claim has one:
  release: 34
  kind: v1 PersistentVolumeClaim
  stored: *cloned
  write: {spec: {dataSource: {apiGroup: _}, dataSourceRef: {apiGroup: _, namespace: ''}}}
  errors: [spec is immutable]
a claim may gain an empty class annotation:
  kind: v1 PersistentVolumeClaim
  stored: *cloned
  write: {metadata: {annotations: {volume.beta.kubernetes.io/storage-class: ''}}}
  warnings: [deprecated since v1.8]
a volume keeps an invalid value in its node affinity:
  kind: v1 PersistentVolume
  stored:
    spec:
      accessModes: [ReadWriteOnce]
      capacity: {storage: 1Gi}
      local: {path: /disk}
      nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: k, operator: In, values: [a b]}]}]}}
an empty topology term is a duplicate once for each term:
  kind: storage.k8s.io/v1 StorageClass
  write: {provisioner: A B, allowedTopologies: [{}, {matchLabelExpressions: [{key: k, values: [v]}]}]}
  errors: ['provisioner: Invalid value: "a b"', '[0].matchLabelExpressions: Duplicate', '[0].matchLabelExpressions: Duplicate']
a CSIDriver keeps the client's generation:
  kind: storage.k8s.io/v1 CSIDriver
  write: {metadata: {generation: 7}}
  result: {metadata: {generation: 7}}
every entry of a CSINode's driver is compared with the stored one:
  kind: storage.k8s.io/v1 CSINode
  stored: {spec: {drivers: [{name: d, nodeID: a}]}}
  write: {spec: {drivers: [{name: d, nodeID: a}, {name: d, nodeID: b}]}}
  errors: [Duplicate value, field is immutable]
the allocatable volumes of a CSINode are immutable in 1.34:
  kind: storage.k8s.io/v1 CSINode
  release: 34
  stored: {spec: {drivers: [{name: d, nodeID: a}]}}
  write: {spec: {drivers: [{name: d, nodeID: a, allocatable: {count: 1}}]}}
  errors: [field is immutable]
an inline volume has a mode but any attributes class:
  kind: storage.k8s.io/v1 VolumeAttachment
  write:
    spec:
      attacher: d
      nodeName: node
      source:
        inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: d, volumeHandle: h}, volumeMode: '', volumeAttributesClassName: ''}
  errors: ['volumeMode: Forbidden']
1.34 checks an attachment twice in an update but not the name of its attacher:
  kind: storage.k8s.io/v1 VolumeAttachment
  release: 34
  stored: {spec: {attacher: d, nodeName: node, source: {persistentVolumeName: v}}}
  write: {spec: {attacher: _, nodeName: _}}
  errors: [spec.nodeName, spec.nodeName, field is immutable]

# Networking

an ExternalName Service may not have even an empty family policy:
  kind: v1 Service
  write: {spec: {type: ExternalName, externalName: a.example, ipFamilyPolicy: ''}}
  errors: ['spec.ipFamilyPolicy: Forbidden']
unchanged Endpoints may have ambiguous addresses:
  kind: v1 Endpoints
  stored:
    metadata: {labels: {endpoints.kubernetes.io/managed-by: endpoint-controller}}
    subsets: [{addresses: [{ip: 192.0.2.01}]}]
  warnings: [Endpoints is deprecated]
a dropped topology bumps the generation of an EndpointSlice:
  kind: discovery.k8s.io/v1 EndpointSlice
  stored: {addressType: IPv4, endpoints: [{addresses: [192.0.2.1]}]}
  write: {endpoints: [{addresses: [192.0.2.1], deprecatedTopology: {kubernetes.io/hostname: node}}]}
  result: {metadata: {generation: 2}, endpoints: [{deprecatedTopology: null, nodeName: null}]}
a stored topology's node becomes the node name:
  kind: discovery.k8s.io/v1 EndpointSlice
  stored: {addressType: IPv4, endpoints: [{addresses: [192.0.2.1], deprecatedTopology: {kubernetes.io/hostname: node}}]}
  write: {endpoints: [{addresses: [192.0.2.2], deprecatedTopology: {kubernetes.io/hostname: node}}]}
  result: {endpoints: [{deprecatedTopology: null, nodeName: node}]}
an Ingress keeps an invalid secret name and invalid paths of a wildcard host:
  kind: networking.k8s.io/v1 Ingress
  stored: {spec: {tls: [{secretName: _}], rules: [{host: '*.example.com', http: {}}]}}
an Ingress cannot gain them:
  kind: networking.k8s.io/v1 Ingress
  stored: {spec: {rules: [{host: '*.example.com'}]}}
  write: {spec: {tls: [{secretName: _}], rules: [{host: '*.example.com', http: {}}]}}
  errors: ['http.paths: Required', 'secretName: Invalid']
an empty list bumps the generation of a NetworkPolicy:
  kind: networking.k8s.io/v1 NetworkPolicy
  stored: {}
  write: {spec: {ingress: []}}
  result: {metadata: {generation: 2}}
a NetworkPolicy keeps an invalid value in its selector:
  kind: networking.k8s.io/v1 NetworkPolicy
  stored: {spec: {podSelector: {matchExpressions: [{key: k, operator: In, values: [a b]}]}}}
the removed parent of an IPAddress shows as null:
  kind: networking.k8s.io/v1 IPAddress
  stored: {metadata: {name: 192.0.2.9}, spec: {parentRef: {resource: r, name: p}}}
  write: {spec: null}
  errors: [Required value, 'Invalid value: null: field is immutable']
an update of a ServiceCIDR writes its status in 1.34:
  kind: networking.k8s.io/v1 ServiceCIDR
  release: 34
  stored: {spec: {cidrs: [192.0.2.0/24]}}
  write: {status: {conditions: [{type: Seen}]}}
  result: {status: {conditions: [{type: Seen}]}}

# Access control, admission and aggregation

a plain string is quoted and a struct is JSON:
  kind: rbac.authorization.k8s.io/v1 RoleBinding
  stored: {roleRef: {kind: Role, name: r}}
  write: {roleRef: {apiGroup: <, name: null}}
  errors: ['Unsupported value: "<"', Required value, '{"APIGroup":"\u003c","Kind":"Role","Name":""}']
1.34 reports the errors of a Role twice in an update:
  kind: rbac.authorization.k8s.io/v1 Role
  release: 34
  stored: {}
  write: {rules: [{apiGroups: [''], resources: [pods]}]}
  errors: [verbs, verbs]
a missing certificate request shows as null:
  kind: certificates.k8s.io/v1 CertificateSigningRequest
  write: {spec: {signerName: example.com/s, usages: [any]}}
  errors: ['spec.request: Invalid value: null']
a stored request for the legacy signer can be denied:
  kind: certificates.k8s.io/v1 CertificateSigningRequest
  subresource: approval
  stored: {spec: {signerName: kubernetes.io/legacy-unknown, usages: [any, any]}}
  write: {status: {conditions: [{type: Denied, status: 'True'}]}}
a write to the status of a FlowSchema ignores all metadata:
  kind: flowcontrol.apiserver.k8s.io/v1 FlowSchema
  subresource: status
  stored: {spec: {priorityLevelConfiguration: {name: p}}}
  write: {metadata: {generateName: /}, status: {conditions: [{}, {}]}}
  errors: [Required value, 'Duplicate value: ""', Required value]
a policy's type warning needs a JSONPath:
  kind: admissionregistration.k8s.io/v1 ValidatingAdmissionPolicy
  subresource: status
  stored: &policy
    spec:
      matchConstraints: {resourceRules: [{apiGroups: [g], apiVersions: [v1], operations: [CREATE], resources: [r]}]}
      validations: [{expression: 'true'}]
  write: {status: {typeChecking: {expressionWarnings: [{fieldRef: 'a[', warning: w}, {fieldRef: ' ', warning: w}, {fieldRef: 'a.b[0]', warning: w}]}}}
  errors: ['invalid JSONPath: unterminated array', '[1].fieldRef: Required']
an empty failure policy is unsupported and variables must be declared:
  kind: admissionregistration.k8s.io/v1 ValidatingAdmissionPolicy
  stored: *policy
  write: {spec: {failurePolicy: '', auditAnnotations: [{key: k, valueExpression: 'variables.a '}]}}
  errors: ['Unsupported value: ""', '"variables.a ": compilation failed: ERROR: <input>:1:1: undeclared reference']
the URL of a webhook is parsed even without a scheme:
  kind: admissionregistration.k8s.io/v1 ValidatingWebhookConfiguration
  write:
    webhooks:
    - {name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: '1:2'}}
    - {name: b.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: '5%'}}
  errors: [first path segment in URL cannot contain colon, 'parse "5%": invalid URL escape "%"']
an empty CA bundle bumps the generation of a webhook configuration:
  kind: admissionregistration.k8s.io/v1 ValidatingWebhookConfiguration
  stored: {webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: 'https://a.example'}}]}
  write: {webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: 'https://a.example', caBundle: ''}}]}
  result: {metadata: {generation: 2}}
the name prefix of an APIService must be its name too:
  kind: apiregistration.k8s.io/v1 APIService
  write: {metadata: {name: v1.g, generateName: p}, spec: {group: g, version: v1, groupPriorityMinimum: 1, versionPriority: 1}}
  errors: [metadata.generateName]

# Devices

the name prefix of a DeviceClass is not checked:
  kind: resource.k8s.io/v1 DeviceClass
  write: {metadata: {generateName: _}}
a dropped attribute bumps the generation of a ResourceSlice:
  kind: resource.k8s.io/v1 ResourceSlice
  stored: &slice
    spec: {driver: d, pool: {name: p, resourceSliceCount: 1}, allNodes: true, devices: [{name: a, attributes: {k: {int: 1}}}]}
  write: {spec: {devices: [{name: a, attributes: {k: {int: 1, ints: [1]}}}]}}
  result: {metadata: {generation: 2}, spec: {devices: [{attributes: {k: {ints: null}}}]}}
devices exclude even an empty list of counters and may not share an empty name:
  kind: resource.k8s.io/v1 ResourceSlice
  stored: *slice
  write: {spec: {driver: null, sharedCounters: [], devices: [{}, {}]}}
  errors: [Required value, 'Invalid value: "": field is immutable', only one of, '[0].name', '[1].name', 'Duplicate value: ""']
a default outside a capacity range is reported at the bound:
  kind: resource.k8s.io/v1 ResourceSlice
  stored: *slice
  write: &ranged
    spec:
      devices:
      - name: a
        allowMultipleAllocations: true
        capacity: {a/b/c: {value: '9', requestPolicy: {default: '1', validRange: {min: '2', step: '-1'}}}}
  errors: [validRange.min]
1.37 is stricter about capacities:
  kind: resource.k8s.io/v1 ResourceSlice
  release: 37
  stored: *slice
  write: *ranged
  errors: [validRange.default, must be greater than zero]
1.34 reports an invalid attribute name at its entry:
  kind: resource.k8s.io/v1 ResourceSlice
  release: 34
  stored: *slice
  write: {spec: {devices: [{name: a, attributes: {'-': {int: 1}}}]}}
  errors: ['attributes[-]: Invalid']
an allocation's toleration gets the default operator:
  kind: resource.k8s.io/v1 ResourceClaim
  subresource: status
  stored: &claim {spec: {devices: {requests: [{name: r, exactly: {deviceClassName: c}}]}}}
  write: {status: {allocation: {devices: {results: [{request: r, driver: d, pool: p, device: a, tolerations: [{effect: Any}]}]}}}}
  result: {status: {allocation: {devices: {results: [{tolerations: [{operator: Equal}]}]}}}}
the errors of a device's status name the device and the fault in its share ID:
  kind: resource.k8s.io/v1 ResourceClaim
  subresource: status
  stored: *claim
  write:
    status:
      devices:
      - {driver: d, pool: p, device: a, shareID: abc}
      - {driver: d, pool: p, device: a, shareID: 0123456789abcdef0123456789abcdef}
  errors: ['invalid UUID length: 3', '{"Driver":"d","Pool":"p","Device":"a","ShareID":"abc"}', normalized form, must be an allocated]
the removed spec of a claim shows as zero values:
  kind: resource.k8s.io/v1 ResourceClaim
  stored: *claim
  write: {spec: null}
  errors: ['Invalid value: {"Devices":{"Requests":null']
1.34 also validates both halves of an ambiguous request:
  kind: resource.k8s.io/v1 ResourceClaim
  release: 34
  write: {spec: {devices: {requests: [{name: r, exactly: {}, firstAvailable: [{name: s}]}]}}}
  errors: ['firstAvailable[0].deviceClassName', exactly.deviceClassName, multiple fields are set]
a claim template may have no UID:
  kind: resource.k8s.io/v1 ResourceClaimTemplate
  write: {spec: {metadata: {uid: u}}}
  errors: ['spec.metadata.uID: Forbidden']

# Objects from other releases

a policy keeps match conditions that do not compile:
  kind: admissionregistration.k8s.io/v1 ValidatingAdmissionPolicy
  stored: {spec: {matchConditions: [{name: m, expression: later()}]}}
  write: *policy
a webhook keeps match conditions that do not compile and an invalid value in a selector:
  kind: admissionregistration.k8s.io/v1 MutatingWebhookConfiguration
  stored:
    webhooks:
    - name: a.example.com
      sideEffects: None
      admissionReviewVersions: [v1]
      clientConfig: {url: 'https://a.example'}
      matchConditions: [{name: m, expression: later()}]
      objectSelector: &invalid {matchExpressions: [{key: k, operator: In, values: [a b]}]}
a storage capacity keeps an invalid value in its topology:
  kind: storage.k8s.io/v1 CSIStorageCapacity
  stored: {storageClassName: s, nodeTopology: *invalid}
the strategy of a coordinated Lease stays valid:
  kind: coordination.k8s.io/v1 Lease
  stored: {spec: {strategy: example.com/s, preferredHolder: h}}
  write: {spec: {strategy: ''}}
  errors: ['spec.strategy.strategy: Unsupported', 'spec.preferredHolder: Forbidden']
the dynamic configuration of a Node stays valid:
  kind: v1 Node
  stored: {spec: {configSource: {configMap: {namespace: a, name: b, kubeletConfigKey: c}}}, status: {config: {active: {}}}}
  write: {spec: {configSource: {configMap: {uid: u, name: null}}}}
  errors: [uid must not be set in spec, 'name: Required', 'status.config.active: Invalid value: {"ConfigMap":null}']
a kubelet declares its features in the status even while their gate is off:
  kind: v1 Node
  release: 35
  subresource: status
  stored: {}
  write: &declared {status: {declaredFeatures: [Feature]}}
  result: *declared
a request that is both approved and denied can still fail:
  kind: certificates.k8s.io/v1 CertificateSigningRequest
  subresource: status
  stored: {status: {conditions: [&approved {type: Approved, status: 'True'}, &denied {type: Denied, status: 'True'}]}}
  write: {status: {conditions: [*approved, *denied, {type: Failed, status: 'True'}]}}
the legacy taints annotation is parsed with Go's messages:
  kind: v1 Node
  write: {metadata: {annotations: {scheduler.alpha.kubernetes.io/taints: '1'}}}
  errors: ['json: cannot unmarshal number into Go value of type []core.Taint']

# Declarative validation of 1.37

a beta tag's error replaces the hand-written one and follows the others:
  kind: storage.k8s.io/v1 StorageClass
  release: 37
  stored: &class37 {provisioner: a}
  write: {provisioner: 'a b', allowedTopologies: [{}]}
  errors: ['provisioner: Invalid value: "a b": name part', 'allowedTopologies[0]', 'provisioner: Invalid value: null: field is immutable']
a resource that a claim maps to the node's has a quantity:
  kind: v1 Pod
  subresource: status
  release: 37
  enabled: DRANodeAllocatableResources
  stored: {spec: {containers: [{name: c, image: i}], resourceClaims: [{name: c, resourceClaimName: claim}]}}
  write: {status: {nodeAllocatableResourceClaimStatuses: [{resourceClaimName: claim, containers: [c], mapping: [{name: cpu}]}]}}
  errors: ['mapping[0].quantity: Required value']
the health of a Pod's volume has a known status:
  kind: v1 Pod
  subresource: status
  release: 37
  enabled: CSIVolumeHealth
  stored: {spec: {containers: [{name: c, image: i}], volumes: [{name: v, emptyDir: {}}]}}
  write: {status: {volumeHealth: [{name: v, healthConditions: [{status: Fine, reason: R}]}]}}
  errors: ['status: Unsupported value']
a StatefulSet's changed claim templates are shown as Go's structs:
  kind: apps/v1 StatefulSet
  release: 37
  stored:
    spec:
      serviceName: a
      selector: {matchLabels: {a: b}}
      template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}
  write: {spec: {serviceName: '', volumeClaimTemplates: [{metadata: {name: d}}]}}
  errors: ['[{"name":"d","Spec":{"AccessModes":null,', 'spec.serviceName: Invalid value: "": field is immutable']
a priority level has a type:
  kind: flowcontrol.apiserver.k8s.io/v1 PriorityLevelConfiguration
  release: 37
  errors: ['spec.type: Required value']
a priority level of 1.36 has a supported type:
  kind: flowcontrol.apiserver.k8s.io/v1 PriorityLevelConfiguration
  errors: ['spec.type: Unsupported value: ""']
without the gate for beta tags the hand-written error stays:
  kind: storage.k8s.io/v1 StorageClass
  release: 37
  disabled: DeclarativeValidationBeta
  stored: *class37
  write: {provisioner: b}
  errors: ['provisioner: Invalid value: "b": field is immutable']
a tag does not cover an error about two fields:
  kind: autoscaling/v2 HorizontalPodAutoscaler
  release: 37
  write: {spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}, maxReplicas: -1}}
  errors: ['or equal to `minReplicas`', 'spec.maxReplicas: Invalid value: -1: must be greater than or equal to 1']
a hand-written error stays for a value that an update keeps:
  kind: rbac.authorization.k8s.io/v1 ClusterRole
  release: 37
  stored: {rules: [{nonResourceURLs: [/]}]}
  errors: ['rules[0].verbs: Required value: verbs must contain at least one value']
an alpha tag ends the validation of its field:
  kind: rbac.authorization.k8s.io/v1 ClusterRoleBinding
  release: 37
  stored: {roleRef: {kind: ClusterRole, name: a}}
  write: {roleRef: {name: ''}}
  errors: ['roleRef.name: Required value', '"Name":""}: field is immutable']
a tag may concern the name:
  kind: resource.k8s.io/v1 DeviceClass
  release: 37
  write: {metadata: {name: A, labels: {'-': ''}}, spec: {extendedResourceName: requests.a}}
  errors: [metadata.labels, metadata.name, must be a domain-prefixed path, 'must not have "requests." prefix']
the type of a priority level decides which of its fields are set:
  kind: flowcontrol.apiserver.k8s.io/v1 PriorityLevelConfiguration
  release: 37
  write: {spec: {type: Other, limited: {limitResponse: {type: Queue}}, exempt: {}}}
  errors: ['spec.type: Unsupported', 'spec.exempt: Forbidden', 'spec.limited: Forbidden', 'limitResponse.queuing: Required value']
a distinct attribute is validated beside a matched one:
  kind: resource.k8s.io/v1 ResourceClaim
  release: 37
  write: {spec: {devices: {constraints: [{matchAttribute: a.io/b/c, distinctAttribute: b}]}}}
  errors: ['distinctAttribute: Invalid value: "b": a fully qualified name']
the tolerations of a request are not counted:
  kind: resource.k8s.io/v1 ResourceClaim
  release: 37
  write:
    spec:
      devices:
        requests:
        - name: r
          exactly: {deviceClassName: c, tolerations: [{}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}]}
a tag of v1beta1 covers the error that names the field of v1:
  kind: resource.k8s.io/v1beta1 ResourceClaim
  release: 37
  write: {spec: {devices: {requests: [{name: r, deviceClassName: c, allocationMode: Some}]}}}
  errors: ['spec.devices.requests[0].allocationMode: Unsupported value']
a change of a slice's devices reveals a stored taint's unknown effect:
  kind: resource.k8s.io/v1 ResourceSlice
  release: 37
  stored:
    spec: {driver: d.io, allNodes: true, pool: {name: p, resourceSliceCount: 1}, devices: [&tainted {name: a, taints: [{key: k, effect: Future}]}]}
  write: {spec: {devices: [*tainted, {name: b}]}}
  errors: ['spec.devices[0].taints[0].effect: Unsupported value']
a device may stop allowing multiple allocations beside an unchanged capacity:
  kind: resource.k8s.io/v1 ResourceSlice
  release: 37
  stored:
    spec:
      driver: d.io
      allNodes: true
      pool: {name: p, resourceSliceCount: 1}
      devices: [{name: a, allowMultipleAllocations: true, capacity: &shared {c: {value: '2', requestPolicy: {default: '1'}}}}]
  write: {spec: {devices: [{name: a, capacity: *shared}]}}
the names of counters are reported at their map:
  kind: resource.k8s.io/v1 ResourceSlice
  release: 37
  write: {spec: {driver: d.io, allNodes: true, pool: {name: p, resourceSliceCount: 0}, sharedCounters: [{name: s, counters: {A: {value: '1'}}}]}}
  errors: [resourceSliceCount, 'spec.sharedCounters[0].counters: Invalid value: "A"']
a provider ID cannot be cleared:
  kind: v1 Node
  release: 37
  stored: {spec: {providerID: a}}
  write: {spec: {providerID: ''}}
  errors: ['spec.providerID: Invalid value: null: field cannot be cleared once set']
an end port below the port is shown:
  kind: networking.k8s.io/v1 NetworkPolicy
  release: 37
  write: {spec: {ingress: [{ports: [{port: 80, endPort: 79}]}]}}
  errors: ['endPort: Invalid value: 79']
an update that is validated twice has each error once:
  kind: v1 Namespace
  release: 37
  stored: {}
  write: &bad-label {metadata: {labels: {a: '-'}}}
  errors: [metadata.labels]
the errors of an APIService still repeat:
  kind: apiregistration.k8s.io/v1 APIService
  release: 37
  stored: {metadata: {name: v1.a.io}, spec: {group: a.io, version: v1, groupPriorityMinimum: 1, versionPriority: 1}}
  write: *bad-label
  errors: [metadata.labels, metadata.labels, metadata.labels, metadata.labels]

# Changes of 1.38

a Pod cannot be isolated without the gate:
  kind: v1 Pod
  release: 38
  write: {spec: {containers: &plain [{name: c, image: i}], podNetwork: Isolated}}
  errors: ['spec.podNetwork: Forbidden']
the default network of a Pod is dropped:
  kind: v1 Pod
  release: 38
  write: {spec: {containers: *plain, podNetwork: Default}}
  result: {spec: {podNetwork: null}}
an imported Pod keeps its isolation when an older client updates it:
  kind: v1 Pod
  release: 38
  stored: {spec: {containers: *plain, podNetwork: Isolated}}
  write: {spec: {podNetwork: null}}
  result: {spec: {podNetwork: Isolated}}
a limit of processes needs its gate:
  kind: v1 Pod
  release: 38
  write: {spec: {containers: *plain, resources: {limits: {pids: '200'}}}}
  errors: ['spec.resources.limits[pids]: Forbidden: requires the PerPodPIDLimit']
an imported Pod may keep its limits of swap and processes:
  kind: v1 Pod
  release: 38
  stored: {spec: {containers: [{name: c, image: i, resources: {limits: {swap: 1Gi}}}], resources: {limits: {pids: '200'}}}}
a LimitRange cannot bound swap:
  kind: v1 LimitRange
  release: 38
  write: {spec: {limits: [{type: Pod, max: {swap: 1Gi}}]}}
  errors: ['spec.limits[0].max[swap]: Forbidden']
an init container's limit fits into its Pod's:
  kind: v1 Pod
  release: 38
  enabled: PodLevelResourcesFixInitContainerLimits
  write: &greedy_init
    spec:
      containers: *plain
      initContainers: [{name: i, image: i, resources: {requests: {cpu: '1'}, limits: {cpu: '3'}}}]
      resources: {requests: {cpu: '1'}, limits: {cpu: '2'}}
  errors: ['spec.initContainers[0].resources.limits[cpu]: Invalid value: "3"']
a stored Pod may keep an init container with a higher limit:
  kind: v1 Pod
  release: 38
  enabled: PodLevelResourcesFixInitContainerLimits
  stored: *greedy_init
a Pod's certificate has an ML-DSA key only with the gate:
  kind: v1 Pod
  release: 38
  write: &lattice
    spec:
      containers: *plain
      volumes: [{name: v, projected: {sources: [{podCertificate: {signerName: a.io/b, keyType: MLDSA65, credentialBundlePath: b}}]}}]
  errors: ['keyType: Unsupported value: "MLDSA65"']
a Pod's certificate may have an ML-DSA key:
  kind: v1 Pod
  release: 38
  enabled: PodCertificateMLDSA
  write: *lattice
an ephemeral container cannot take the name of a leftover status:
  kind: v1 Pod
  subresource: ephemeralcontainers
  release: 38
  stored: {spec: {containers: *plain}, status: {containerStatuses: [{name: gone}]}}
  write: {spec: {ephemeralContainers: [{name: gone, image: i}]}}
  errors: ['spec.ephemeralContainers[0].name: Forbidden: a status for container "gone"']
the extra resources of containers add up to at most the Pod's:
  kind: v1 Pod
  subresource: status
  release: 38
  enabled: DRANodeAllocatableResources
  stored: {spec: {containers: *plain}}
  write:
    status:
      extraNodeAllocatableResources:
      - {requests: {cpu: '1'}, limits: {cpu: '4'}}
      - {containerName: c, requests: {cpu: '2'}, limits: {cpu: '2'}}
  errors: ['extraNodeAllocatableResources[0].requests[cpu]: Invalid value: "1": must be greater than or equal to the aggregate']
a node's pod CIDRs cannot be cleared:
  kind: v1 Node
  release: 38
  stored: {spec: {podCIDRs: [10.1.0.0/24]}}
  write: {spec: {podCIDR: null, podCIDRs: null}}
  errors: ['spec.podCIDRs: Invalid value: null: field cannot be cleared once set']
a rule that has become a stable tag skips an unchanged field:
  kind: discovery.k8s.io/v1 EndpointSlice
  release: 38
  stored: {addressType: Other}
a quota may keep an invalid quantity, and not gain one:
  kind: v1 ResourceQuota
  release: 38
  stored: {spec: {hard: {pods: 1500m}}}
  write: {spec: {hard: {secrets: 1500m}}}
  errors: ['spec.hard[secrets]: Invalid value: "1500m"']
a negative size is reported as it was written:
  kind: v1 PersistentVolumeClaim
  subresource: status
  release: 38
  stored: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
  write: {status: {capacity: {storage: -1Gi}}}
  errors: ['status.capacity[storage]: Invalid value: "-1Gi"']
the annotations that delegate scheduling come as a pair:
  kind: batch/v1 Job
  release: 38
  write:
    metadata: {uid: u, annotations: {scheduling.k8s.io/workload-name: w}}
    spec: {template: {spec: {containers: *plain, restartPolicy: Never}}}
  errors: ['metadata.annotations[scheduling.k8s.io/group-template-name]: Required value']
a Deployment cannot gain the annotations that delegate scheduling:
  kind: apps/v1 Deployment
  release: 38
  stored: {spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: *plain}}}}
  write: {metadata: {annotations: {scheduling.k8s.io/workload-name: w}}}
  errors: ['metadata.annotations[scheduling.k8s.io/workload-name]: Invalid value: "w": field is immutable']
an attribute's name has at most one slash:
  kind: resource.k8s.io/v1 ResourceSlice
  release: 38
  stored: *slice
  write: {spec: {devices: [{name: a, attributes: {a.io/b/c: {int: 1}}}]}}
  errors: [must not contain more than one slash]
a slice may keep its invalid devices while their list is unchanged:
  kind: resource.k8s.io/v1 ResourceSlice
  release: 38
  stored: {spec: {driver: d.io, allNodes: true, pool: {name: p, resourceSliceCount: 1}, devices: [{name: a, attributes: {a.io/b/c: {int: 1}}}]}}
  write: {spec: {pool: {generation: 2}}}
the numbers of a version have at most 18 digits:
  kind: resource.k8s.io/v1 ResourceSlice
  release: 38
  stored: *slice
  write: {spec: {devices: [{name: a, attributes: {v: {version: 1.2.1234567890123456789}}}]}}
  errors: [with at most 18 digits]
a taint rule warns of an empty selector:
  kind: resource.k8s.io/v1 DeviceTaintRule
  release: 38
  write: {spec: {deviceSelector: {}, taint: {key: k, effect: NoSchedule}}}
  warnings: [an empty selector matches every device]
only a gang is disrupted as a whole:
  kind: scheduling.k8s.io/v1beta1 PodGroup
  release: 38
  enabled: GenericWorkload
  write: {spec: {schedulingPolicy: {basic: {}}, disruptionMode: {all: {}}}}
  errors: ['spec.disruptionMode: Invalid value']
a node's storage may be reported as healthy:
  kind: storage.k8s.io/v1 CSINode
  subresource: status
  release: 38
  enabled: CSIVolumeHealth
  stored: {spec: {drivers: [{name: d.io, nodeID: id}]}}
  write: {status: {storageHealth: [{name: d.io, healthConditions: [{status: StorageHealthy, reason: Fine}]}]}}
