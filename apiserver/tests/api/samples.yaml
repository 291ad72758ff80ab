# An object for each kind that has no scenario `kind-*` in tests/oracle: where it is created, and what.
- do: POST /api/v1/namespaces/{ns}/serviceaccounts
  body: {apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}, automountServiceAccountToken: false, imagePullSecrets: [{name: pull}]}
- do: POST /api/v1/namespaces/{ns}/limitranges
  body:
    apiVersion: v1
    kind: LimitRange
    metadata: {name: sizes}
    spec:
      limits:
      - {type: Container, default: {cpu: 500m}, defaultRequest: {cpu: 100m}, max: {cpu: '2'}}
      - {type: PersistentVolumeClaim, min: {storage: 1Gi}}
- do: POST /api/v1/persistentvolumes
  body:
    apiVersion: v1
    kind: PersistentVolume
    metadata: {name: disk}
    spec: {capacity: {storage: 5Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /srv}, storageClassName: slow}
- do: POST /apis/apps/v1/namespaces/{ns}/replicasets
  body:
    apiVersion: apps/v1
    kind: ReplicaSet
    metadata: {name: web}
    spec:
      replicas: 2
      selector: {matchLabels: {app: web}}
      template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: 'web:1'}]}}
- do: POST /apis/batch/v1/namespaces/{ns}/cronjobs
  body:
    apiVersion: batch/v1
    kind: CronJob
    metadata: {name: nightly}
    spec:
      schedule: 0 3 * * *
      timeZone: Europe/Berlin
      jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: job, image: 'job:1'}]}}}}
- do: POST /apis/autoscaling/v1/namespaces/{ns}/horizontalpodautoscalers
  body:
    apiVersion: autoscaling/v1
    kind: HorizontalPodAutoscaler
    metadata: {name: web-v1}
    spec: {maxReplicas: 5, targetCPUUtilizationPercentage: 70, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
- do: POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  body:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: viewers}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
    subjects: [{kind: Group, apiGroup: rbac.authorization.k8s.io, name: everyone}]
- do: POST /apis/networking.k8s.io/v1/namespaces/{ns}/ingresses
  body:
    apiVersion: networking.k8s.io/v1
    kind: Ingress
    metadata: {name: web}
    spec:
      rules:
      - host: web.example
        http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
- do: POST /apis/storage.k8s.io/v1/csinodes
  body:
    apiVersion: storage.k8s.io/v1
    kind: CSINode
    metadata: {name: node-a}
    spec: {drivers: [{name: csi.example, nodeID: a, allocatable: {count: 8}, topologyKeys: [zone]}]}
- do: POST /apis/resource.k8s.io/v1/namespaces/{ns}/resourceclaims
  body:
    apiVersion: resource.k8s.io/v1
    kind: ResourceClaim
    metadata: {name: gpu}
    spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.example, count: 2}}]}}
- do: POST /apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingWebhookConfiguration
    metadata: {name: checks}
    webhooks:
    - name: check.example.com
      sideEffects: None
      admissionReviewVersions: [v1]
      failurePolicy: Ignore
      clientConfig: {url: 'https://127.0.0.1:1/check'}
      rules: [{apiGroups: [none.example.com], apiVersions: [v1], resources: [nothings], operations: [CREATE]}]
- do: POST /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicyBinding
    metadata: {name: changes}
    spec: {policyName: changes}
- do: POST /apis/resource.k8s.io/v1/devicetaintrules
  body:
    apiVersion: resource.k8s.io/v1
    kind: DeviceTaintRule
    metadata: {name: repair}
    spec: {deviceSelector: {driver: gpu.example}, taint: {key: repair, effect: NoSchedule}}
- do: POST /apis/resource.k8s.io/v1beta2/devicetaintrules
  body:
    apiVersion: resource.k8s.io/v1beta2
    kind: DeviceTaintRule
    metadata: {name: repair-v1beta2}
    spec: {deviceSelector: {driver: gpu.example}, taint: {key: repair, effect: NoSchedule}}
- do: POST /apis/resource.k8s.io/v1beta2/deviceclasses
  body:
    apiVersion: resource.k8s.io/v1beta2
    kind: DeviceClass
    metadata: {name: gpu-v1beta2}
    spec: {selectors: [{cel: {expression: device.driver == 'gpu.example'}}]}
- do: POST /apis/resource.k8s.io/v1beta2/namespaces/{ns}/resourceclaims
  body:
    apiVersion: resource.k8s.io/v1beta2
    kind: ResourceClaim
    metadata: {name: gpu-v1beta2}
    spec:
      devices:
        requests:
        - {name: gpu, exactly: {deviceClassName: gpu.example}}
        - {name: any, firstAvailable: [{name: big, deviceClassName: gpu.example}]}
- do: POST /apis/resource.k8s.io/v1beta2/namespaces/{ns}/resourceclaimtemplates
  body:
    apiVersion: resource.k8s.io/v1beta2
    kind: ResourceClaimTemplate
    metadata: {name: gpu-v1beta2}
    spec: {spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.example}}]}}}
- do: POST /apis/resource.k8s.io/v1beta2/resourceslices
  body:
    apiVersion: resource.k8s.io/v1beta2
    kind: ResourceSlice
    metadata: {name: gpu-v1beta2}
    spec:
      driver: gpu.example
      nodeName: node-a
      pool: {name: node-a, resourceSliceCount: 1}
      devices: [{name: a, capacity: {memory: {value: 8Gi}}}, {name: b}]
- do: POST /apis/resource.k8s.io/v1beta1/deviceclasses
  body:
    apiVersion: resource.k8s.io/v1beta1
    kind: DeviceClass
    metadata: {name: gpu-v1beta1}
    spec: {selectors: [{cel: {expression: device.driver == 'gpu.example'}}]}
- do: POST /apis/resource.k8s.io/v1beta1/namespaces/{ns}/resourceclaims
  body:
    apiVersion: resource.k8s.io/v1beta1
    kind: ResourceClaim
    metadata: {name: gpu-v1beta1}
    spec:
      devices:
        requests:
        - {name: gpu, deviceClassName: gpu.example}
        - {name: any, firstAvailable: [{name: big, deviceClassName: gpu.example}]}
- do: POST /apis/resource.k8s.io/v1beta1/namespaces/{ns}/resourceclaimtemplates
  body:
    apiVersion: resource.k8s.io/v1beta1
    kind: ResourceClaimTemplate
    metadata: {name: gpu-v1beta1}
    spec: {spec: {devices: {requests: [{name: gpu, deviceClassName: gpu.example}]}}}
- do: POST /apis/resource.k8s.io/v1beta1/resourceslices
  body:
    apiVersion: resource.k8s.io/v1beta1
    kind: ResourceSlice
    metadata: {name: gpu-v1beta1}
    spec:
      driver: gpu.example
      nodeName: node-a
      pool: {name: node-a, resourceSliceCount: 1}
      devices: [{name: a, basic: {capacity: {memory: {value: 8Gi}}}}, {name: b}]
- do: POST /apis/admissionregistration.k8s.io/v1beta1/mutatingadmissionpolicies
  body:
    apiVersion: admissionregistration.k8s.io/v1beta1
    kind: MutatingAdmissionPolicy
    metadata: {name: changes-v1beta1}
    spec:
      failurePolicy: Ignore
      reinvocationPolicy: Never
      matchConstraints: {resourceRules: [{apiGroups: [none.example.com], apiVersions: [v1], resources: [nothings], operations: [CREATE]}]}
      mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: 'Object{}'}}]
- do: POST /apis/admissionregistration.k8s.io/v1beta1/mutatingadmissionpolicybindings
  body:
    apiVersion: admissionregistration.k8s.io/v1beta1
    kind: MutatingAdmissionPolicyBinding
    metadata: {name: changes-v1beta1}
    spec: {policyName: changes-v1beta1}
- do: POST /apis/storagemigration.k8s.io/v1/storageversionmigrations
  body:
    apiVersion: storagemigration.k8s.io/v1
    kind: StorageVersionMigration
    metadata: {name: deployments-v1}
    spec: {resource: {group: apps, resource: deployments}}
- do: POST /apis/storagemigration.k8s.io/v1beta1/storageversionmigrations
  body:
    apiVersion: storagemigration.k8s.io/v1beta1
    kind: StorageVersionMigration
    metadata: {name: deployments-v1beta1}
    spec: {resource: {group: apps, resource: deployments}}
- do: POST /apis/certificates.k8s.io/v1/clustertrustbundles
  body:
    apiVersion: certificates.k8s.io/v1
    kind: ClusterTrustBundle
    metadata: {name: roots-v1}
    spec: &bundle
      trustBundle: |
        -----BEGIN CERTIFICATE-----
        MIHwMIGjoAMCAQICFGJj4+hTslmXxjo99Rn0lCDS6DnLMAUGAytlcDANMQswCQYD
        VQQDDAJjYTAgFw0yNjEyMjYxMzE4MDBaGA8yMTI2MTIwMjEzMTgwMFowDTELMAkG
        A1UEAwwCY2EwKjAFBgMrZXADIQBrHSFN2+NZPkntlVhvFCFI34aZdWbiQK48MSAM
        vpHyCqMTMBEwDwYDVR0TAQH/BAUwAwEB/zAFBgMrZXADQQApGiKWWDL+0QLRfJCO
        fd7XPPp9Rw3vyXVhvUTCziDAhnO3onqGvM+7gR7RwTL3VGt1rpe2klD6y6Fl1VQA
        bwEK
        -----END CERTIFICATE-----
- do: POST /apis/certificates.k8s.io/v1/namespaces/{ns}/podcertificaterequests
  body:
    apiVersion: certificates.k8s.io/v1
    kind: PodCertificateRequest
    metadata: {name: web-v1}
    spec: &pod-request
      signerName: example.com/web
      podName: web
      podUID: pod-uid
      serviceAccountName: default
      serviceAccountUID: account-uid
      nodeName: node-a
      nodeUID: node-uid
      stubPKCS10Request: MH8wMwIBADAAMCowBQYDK2VwAyEAax0hTdvjWT5J7ZVYbxQhSN+GmXVm4kCuPDEgDL6R8gqgADAFBgMrZXADQQCOwDY/G2KC7NjXsDIRnK+Y/754d0wr/roFoJ6Hly2T8DKj/6aIJH9fW9kiCDx5odGfarDDAQCkrsCB3vTviRsF
- do: POST /apis/certificates.k8s.io/v1beta1/clustertrustbundles
  body:
    apiVersion: certificates.k8s.io/v1beta1
    kind: ClusterTrustBundle
    metadata: {name: roots-v1beta1}
    spec: *bundle
- do: POST /apis/certificates.k8s.io/v1beta1/namespaces/{ns}/podcertificaterequests
  body:
    apiVersion: certificates.k8s.io/v1beta1
    kind: PodCertificateRequest
    metadata: {name: web-v1beta1}
    spec: *pod-request
- do: POST /apis/storagemigration.k8s.io/v1alpha1/storageversionmigrations
  body: {apiVersion: storagemigration.k8s.io/v1alpha1, kind: StorageVersionMigration, metadata: {name: alpha}, spec: {resource: {version: v1, resource: secrets}}}
- do: POST /apis/coordination.k8s.io/v1beta1/namespaces/{ns}/leasecandidates
  body:
    apiVersion: coordination.k8s.io/v1beta1
    kind: LeaseCandidate
    metadata: {name: candidate}
    spec: {leaseName: scheduler, binaryVersion: 1.36.0, emulationVersion: 1.36.0, strategy: OldestEmulationVersion}
- do: POST /apis/internal.apiserver.k8s.io/v1alpha1/storageversions
  body: {apiVersion: internal.apiserver.k8s.io/v1alpha1, kind: StorageVersion, metadata: {name: example.com.widgets}}
- do: POST /apis/scheduling.k8s.io/v1beta1/namespaces/{ns}/workloads
  body:
    apiVersion: scheduling.k8s.io/v1beta1
    kind: Workload
    metadata: {name: training}
    spec: {podGroupTemplates: [{name: workers, schedulingPolicy: {gang: {minCount: 2}}}]}
- do: POST /apis/scheduling.k8s.io/v1beta1/namespaces/{ns}/podgroups
  body: {apiVersion: scheduling.k8s.io/v1beta1, kind: PodGroup, metadata: {name: workers}, spec: {schedulingPolicy: {gang: {minCount: 2}}}}
- do: POST /apis/scheduling.k8s.io/v1beta1/namespaces/{ns}/compositepodgroups
  body:
    apiVersion: scheduling.k8s.io/v1beta1
    kind: CompositePodGroup
    metadata: {name: all}
    spec: {workloadRef: {workloadName: training, templateName: all}, schedulingPolicy: {basic: {}}}
- do: POST /apis/resource.k8s.io/v1alpha3/devicetaintrules
  body:
    apiVersion: resource.k8s.io/v1alpha3
    kind: DeviceTaintRule
    metadata: {name: repair-v1alpha3}
    spec: {deviceSelector: {driver: gpu.example}, taint: {key: repair, effect: NoSchedule}}
- do: POST /apis/resource.k8s.io/v1alpha3/resourcepoolstatusrequests
  body:
    apiVersion: resource.k8s.io/v1alpha3
    kind: ResourcePoolStatusRequest
    metadata: {name: gpus}
    spec: {driver: gpu.example, poolName: rack-1}
- do: POST /apis/lifecycle.k8s.io/v1alpha1/namespaces/{ns}/evictionrequests
  body:
    apiVersion: lifecycle.k8s.io/v1alpha1
    kind: EvictionRequest
    metadata: {name: drain}
    spec:
      target: {pod: {name: web, uid: 0b5e2f6c-1d3a-4c7e-9f80-2a4b6c8d0e1f}}
      requester: example.com/drain
      intent: Eviction
- do: POST /apis/lifecycle.k8s.io/v1alpha1/namespaces/{ns}/evictions
  body:
    apiVersion: lifecycle.k8s.io/v1alpha1
    kind: Eviction
    metadata: {name: web}
    spec: {target: {pod: {name: web, uid: 0b5e2f6c-1d3a-4c7e-9f80-2a4b6c8d0e1f}}}
