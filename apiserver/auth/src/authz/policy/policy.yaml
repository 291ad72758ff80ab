# The default roles and bindings of Kubernetes: names, rules and labels. `../policy.rs` builds the objects.
# A cluster role with `subjects` has a binding of its name; a controller's role is bound to the ServiceAccount of its
# name in kube-system. `aggregates` is the label that selects what an aggregated role is made of, `aggregateTo` the
# aggregated roles that a role is a part of. `when` limits a role, with its binding, or a rule: to a `gate` that is on,
# and to the releases from `since` to `until`. The rules of gates that kuorum does not implement are left out.
# From 1.36 on, `system:monitoring` keeps /flagz and /statusz while their gates are off. The paths are then not served.

clusterRoles:
- name: admin
  aggregates: true
- name: cluster-admin
  subjects: [Group/system:masters]
  rules:
  - {verbs: ["*"], groups: ["*"], resources: ["*"]}
  - {verbs: ["*"], urls: ["*"]}
- name: edit
  aggregateTo: [admin]
  aggregates: true
- name: system:aggregate-to-admin
  aggregateTo: [admin]
  rules:
  - {verbs: [create], groups: [authorization.k8s.io], resources: [localsubjectaccessreviews]}
  - {verbs: [create, delete, deletecollection, get, list, patch, update, watch], groups: [rbac.authorization.k8s.io],
     resources: [rolebindings, roles]}
- name: system:aggregate-to-edit
  aggregateTo: [edit]
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [pods/attach, pods/exec, pods/portforward, pods/proxy,
     secrets, services/proxy]}
  - {verbs: [impersonate], groups: [""], resources: [serviceaccounts]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [""], resources: [pods, pods/attach, pods/exec,
     pods/portforward, pods/proxy]}
  - {verbs: [create], groups: [""], resources: [pods/eviction]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [""], resources: [configmaps,
     persistentvolumeclaims, replicationcontrollers, replicationcontrollers/scale, secrets, serviceaccounts, services,
     services/proxy], when: {since: "1.35"}}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [""], resources: [configmaps, events,
     persistentvolumeclaims, replicationcontrollers, replicationcontrollers/scale, secrets, serviceaccounts, services,
     services/proxy], when: {until: "1.34"}}
  - {verbs: [create], groups: [""], resources: [serviceaccounts/token]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: ["", events.k8s.io], resources: [events],
     when: {since: "1.35"}}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [apps], resources: [daemonsets, deployments,
     deployments/rollback, deployments/scale, replicasets, replicasets/scale, statefulsets, statefulsets/scale]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [autoscaling],
     resources: [horizontalpodautoscalers]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [batch], resources: [cronjobs, jobs]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [extensions], resources: [daemonsets,
     deployments, deployments/rollback, deployments/scale, ingresses, networkpolicies, replicasets, replicasets/scale,
     replicationcontrollers/scale]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [policy], resources: [poddisruptionbudgets]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [networking.k8s.io], resources: [ingresses,
     networkpolicies]}
  - {verbs: [create, delete, deletecollection, get, list, patch, update, watch], groups: [coordination.k8s.io],
     resources: [leases]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [resource.k8s.io], resources: [resourceclaims,
     resourceclaimtemplates]}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [scheduling.k8s.io], resources: [podgroups, workloads],
     when: {gate: GenericWorkload, since: "1.36"}}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [scheduling.k8s.io], resources: [compositepodgroups],
     when: {gate: CompositePodGroup}}
  - {verbs: [create, delete, deletecollection, patch, update], groups: [lifecycle.k8s.io], resources: [evictionrequests],
     when: {gate: EvictionRequestAPI}}
- name: system:aggregate-to-view
  aggregateTo: [view]
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [configmaps, endpoints, persistentvolumeclaims,
     persistentvolumeclaims/status, pods, replicationcontrollers, replicationcontrollers/scale, serviceaccounts,
     services, services/status]}
  - {verbs: [get, list, watch], groups: [""], resources: [bindings, limitranges, namespaces/status, pods/log,
     pods/status, replicationcontrollers/status, resourcequotas, resourcequotas/status], when: {since: "1.35"}}
  - {verbs: [get, list, watch], groups: [""], resources: [bindings, events, limitranges, namespaces/status, pods/log,
     pods/status, replicationcontrollers/status, resourcequotas, resourcequotas/status], when: {until: "1.34"}}
  - {verbs: [get, list, watch], groups: [""], resources: [namespaces]}
  - {verbs: [get, list, watch], groups: ["", events.k8s.io], resources: [events], when: {since: "1.35"}}
  - {verbs: [get, list, watch], groups: [discovery.k8s.io], resources: [endpointslices]}
  - {verbs: [get, list, watch], groups: [apps], resources: [controllerrevisions, daemonsets, daemonsets/status,
     deployments, deployments/scale, deployments/status, replicasets, replicasets/scale, replicasets/status,
     statefulsets, statefulsets/scale, statefulsets/status]}
  - {verbs: [get, list, watch], groups: [autoscaling], resources: [horizontalpodautoscalers,
     horizontalpodautoscalers/status]}
  - {verbs: [get, list, watch], groups: [batch], resources: [cronjobs, cronjobs/status, jobs, jobs/status]}
  - {verbs: [get, list, watch], groups: [extensions], resources: [daemonsets, daemonsets/status, deployments,
     deployments/scale, deployments/status, ingresses, ingresses/status, networkpolicies, replicasets,
     replicasets/scale, replicasets/status, replicationcontrollers/scale]}
  - {verbs: [get, list, watch], groups: [policy], resources: [poddisruptionbudgets, poddisruptionbudgets/status]}
  - {verbs: [get, list, watch], groups: [networking.k8s.io], resources: [ingresses, ingresses/status, networkpolicies]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [resourceclaims, resourceclaims/status,
     resourceclaimtemplates]}
  - {verbs: [get, list, watch], groups: [scheduling.k8s.io], resources: [podgroups, podgroups/status, workloads],
     when: {gate: GenericWorkload, since: "1.36"}}
  - {verbs: [get, list, watch], groups: [scheduling.k8s.io], resources: [compositepodgroups, compositepodgroups/status],
     when: {gate: CompositePodGroup}}
  - {verbs: [get, list, watch], groups: [lifecycle.k8s.io], resources: [evictionrequests, evictions],
     when: {gate: EvictionRequestAPI}}
- name: system:auth-delegator
  rules:
  - {verbs: [create], groups: [authentication.k8s.io], resources: [tokenreviews]}
  - {verbs: [create], groups: [authorization.k8s.io], resources: [subjectaccessreviews]}
- name: system:basic-user
  subjects: [Group/system:authenticated]
  rules:
  - {verbs: [create], groups: [authorization.k8s.io], resources: [selfsubjectaccessreviews, selfsubjectrulesreviews]}
  - {verbs: [create], groups: [authentication.k8s.io], resources: [selfsubjectreviews]}
- name: system:certificates.k8s.io:certificatesigningrequests:nodeclient
  rules:
  - {verbs: [create], groups: [certificates.k8s.io], resources: [certificatesigningrequests/nodeclient]}
- name: system:certificates.k8s.io:certificatesigningrequests:selfnodeclient
  rules:
  - {verbs: [create], groups: [certificates.k8s.io], resources: [certificatesigningrequests/selfnodeclient]}
- name: system:certificates.k8s.io:kube-apiserver-client-approver
  rules:
  - {verbs: [approve], groups: [certificates.k8s.io], resources: [signers],
     names: [kubernetes.io/kube-apiserver-client]}
- name: system:certificates.k8s.io:kube-apiserver-client-kubelet-approver
  rules:
  - {verbs: [approve], groups: [certificates.k8s.io], resources: [signers],
     names: [kubernetes.io/kube-apiserver-client-kubelet]}
- name: system:certificates.k8s.io:kubelet-serving-approver
  rules:
  - {verbs: [approve], groups: [certificates.k8s.io], resources: [signers], names: [kubernetes.io/kubelet-serving]}
- name: system:certificates.k8s.io:legacy-unknown-approver
  rules:
  - {verbs: [approve], groups: [certificates.k8s.io], resources: [signers], names: [kubernetes.io/legacy-unknown]}
- name: system:cluster-trust-bundle-discovery
  when: {gate: ClusterTrustBundle}
  subjects: [Group/system:serviceaccounts]
  rules:
  - {verbs: [get, list, watch], groups: [certificates.k8s.io], resources: [clustertrustbundles]}
- name: system:discovery
  subjects: [Group/system:authenticated]
  rules:
  - {verbs: [get], urls: [/api, /api/*, /apis, /apis/*, /healthz, /livez, /openapi, /openapi/*, /readyz, /version,
     /version/]}
- name: system:heapster
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [events, namespaces, nodes, pods]}
  - {verbs: [get, list, watch], groups: [extensions], resources: [deployments]}
- name: system:kube-aggregator
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [endpoints, services]}
- name: system:kube-controller-manager
  subjects: [User/system:kube-controller-manager]
  rules:
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [create], groups: [coordination.k8s.io], resources: [leases]}
  - {verbs: [get, update], groups: [coordination.k8s.io], resources: [leases], names: [kube-controller-manager]}
  - {verbs: [create], groups: [""], resources: [secrets, serviceaccounts]}
  - {verbs: [delete], groups: [""], resources: [secrets]}
  - {verbs: [get], groups: [""], resources: [configmaps, namespaces, secrets, serviceaccounts]}
  - {verbs: [update], groups: [""], resources: [secrets, serviceaccounts]}
  - {verbs: [create], groups: [authentication.k8s.io], resources: [tokenreviews]}
  - {verbs: [create], groups: [authorization.k8s.io], resources: [subjectaccessreviews]}
  - {verbs: [list, watch], groups: ["*"], resources: ["*"]}
  - {verbs: [create], groups: [""], resources: [serviceaccounts/token]}
- name: system:kube-dns
  subjects: [ServiceAccount/kube-system/kube-dns]
  rules:
  - {verbs: [list, watch], groups: [""], resources: [endpoints, services]}
- name: system:kube-scheduler
  subjects: [User/system:kube-scheduler]
  rules:
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [create], groups: [coordination.k8s.io], resources: [leases]}
  - {verbs: [get, list, update, watch], groups: [coordination.k8s.io], resources: [leases], names: [kube-scheduler]}
  - {verbs: [create, delete, deletecollection, get, list, patch, update, watch], groups: [coordination.k8s.io],
     resources: [leasecandidates]}
  - {verbs: [get, list, watch], groups: [""], resources: [nodes]}
  - {verbs: [delete, get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [create], groups: [""], resources: [bindings, pods/binding]}
  - {verbs: [patch, update], groups: [""], resources: [pods/status]}
  - {verbs: [get, list, watch], groups: [""], resources: [replicationcontrollers, services]}
  - {verbs: [get, list, watch], groups: [apps, extensions], resources: [replicasets]}
  - {verbs: [get, list, watch], groups: [apps], resources: [statefulsets]}
  - {verbs: [get, list, watch], groups: [policy], resources: [poddisruptionbudgets]}
  - {verbs: [get, list, watch], groups: [""], resources: [persistentvolumeclaims, persistentvolumes]}
  - {verbs: [create], groups: [authentication.k8s.io], resources: [tokenreviews]}
  - {verbs: [create], groups: [authorization.k8s.io], resources: [subjectaccessreviews]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [csinodes]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [volumeattachments]}
  - {verbs: [get, list, watch], groups: [""], resources: [namespaces]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [csidrivers]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [csistoragecapacities]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [deviceclasses]}
  - {verbs: [get, list, patch, update, watch], groups: [resource.k8s.io], resources: [resourceclaims]}
  - {verbs: [get, list, patch, update, watch], groups: [resource.k8s.io], resources: [resourceclaims/status]}
  - {verbs: [update], groups: [""], resources: [pods/finalizers]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [resourceslices]}
  - {verbs: [create, delete], groups: [resource.k8s.io], resources: [resourceclaims],
     when: {gate: DRAExtendedResource}}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [devicetaintrules],
     when: {gate: DRADeviceTaints, until: "1.34"}}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [devicetaintrules],
     when: {gate: DRADeviceTaintRules}}
  - {verbs: [patch, update], groups: [resource.k8s.io], resources: [resourceclaims/binding],
     when: {gate: DRAResourceClaimGranularStatusAuthorization}}
  - {verbs: [get, list, watch], groups: [scheduling.k8s.io], resources: [workloads],
     when: {gate: GenericWorkload, until: "1.35"}}
  - {verbs: [get, list, watch], groups: [scheduling.k8s.io], resources: [podgroups],
     when: {gate: GenericWorkload, since: "1.36"}}
  - {verbs: [patch, update], groups: [scheduling.k8s.io], resources: [podgroups/status],
     when: {gate: GenericWorkload, since: "1.36"}}
  - {verbs: [get, list, watch], groups: [scheduling.k8s.io], resources: [compositepodgroups],
     when: {gate: CompositePodGroup}}
  - {verbs: [patch, update], groups: [scheduling.k8s.io], resources: [compositepodgroups/status],
     when: {gate: CompositePodGroup}}
- name: system:kubelet-api-admin
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [nodes]}
  - {verbs: [proxy], groups: [""], resources: [nodes]}
  - {verbs: ["*"], groups: [""], resources: [nodes/log, nodes/metrics, nodes/proxy, nodes/stats]}
  - {verbs: ["*"], groups: [""], resources: [nodes/configz, nodes/healthz, nodes/pods]}
- name: system:monitoring
  subjects: [Group/system:monitoring]
  rules:
  - {verbs: [get], urls: [/flagz, /healthz, /healthz/*, /livez, /livez/*, /metrics, /metrics/slis, /readyz, /readyz/*,
     /statusz], when: {since: "1.36"}}
  - {verbs: [get], urls: [/healthz, /healthz/*, /livez, /livez/*, /metrics, /metrics/slis, /readyz, /readyz/*],
     when: {until: "1.35"}}
  - {verbs: [get], groups: [""], resources: [nodes/metrics]}
  - {verbs: [get], urls: [/flagz], when: {gate: ComponentFlagz, until: "1.35"}}
  - {verbs: [get], urls: [/statusz], when: {gate: ComponentStatusz, until: "1.35"}}
- name: system:node
  subjects: []
  rules:
  - {verbs: [create], groups: [authentication.k8s.io], resources: [tokenreviews]}
  - {verbs: [create], groups: [authorization.k8s.io], resources: [localsubjectaccessreviews, subjectaccessreviews]}
  - {verbs: [get, list, watch], groups: [""], resources: [services]}
  - {verbs: [create, get, list, watch], groups: [""], resources: [nodes]}
  - {verbs: [patch, update], groups: [""], resources: [nodes/status]}
  - {verbs: [patch, update], groups: [""], resources: [nodes]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events], when: {since: "1.35"}}
  - {verbs: [create, patch, update], groups: [""], resources: [events], when: {until: "1.34"}}
  - {verbs: [get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [create, delete], groups: [""], resources: [pods]}
  - {verbs: [patch, update], groups: [""], resources: [pods/status]}
  - {verbs: [create], groups: [""], resources: [pods/eviction]}
  - {verbs: [get, list, watch], groups: [""], resources: [configmaps, secrets]}
  - {verbs: [get], groups: [""], resources: [persistentvolumeclaims, persistentvolumes]}
  - {verbs: [get], groups: [""], resources: [endpoints]}
  - {verbs: [create, get, list, watch], groups: [certificates.k8s.io], resources: [certificatesigningrequests]}
  - {verbs: [create, delete, get, patch, update], groups: [coordination.k8s.io], resources: [leases]}
  - {verbs: [get], groups: [storage.k8s.io], resources: [volumeattachments]}
  - {verbs: [create], groups: [""], resources: [serviceaccounts/token]}
  - {verbs: [get, patch, update], groups: [""], resources: [persistentvolumeclaims/status]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [csidrivers]}
  - {verbs: [create, delete, get, patch, update], groups: [storage.k8s.io], resources: [csinodes]}
  - {verbs: [get, patch, update], groups: [storage.k8s.io], resources: [csinodes/status],
     when: {gate: CSIVolumeHealth, since: "1.37"}}
  - {verbs: [get, list, watch], groups: [node.k8s.io], resources: [runtimeclasses]}
  - {verbs: [get], groups: [resource.k8s.io], resources: [resourceclaims]}
  - {verbs: [deletecollection], groups: [resource.k8s.io], resources: [resourceslices]}
  - {verbs: [get, list, watch], groups: [certificates.k8s.io], resources: [clustertrustbundles],
     when: {gate: ClusterTrustBundle}}
  - {verbs: [get], groups: [""], resources: [serviceaccounts],
     when: {gate: KubeletServiceAccountTokenForCredentialProviders}}
  - {verbs: [create, get, list, watch], groups: [certificates.k8s.io], resources: [podcertificaterequests],
     when: {gate: PodCertificateRequest}}
- name: system:node-bootstrapper
  rules:
  - {verbs: [create, get, list, watch], groups: [certificates.k8s.io], resources: [certificatesigningrequests]}
- name: system:node-problem-detector
  rules:
  - {verbs: [get], groups: [""], resources: [nodes]}
  - {verbs: [patch], groups: [""], resources: [nodes/status]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: system:node-proxier
  subjects: [User/system:kube-proxy]
  rules:
  - {verbs: [list, watch], groups: [""], resources: [endpoints, services]}
  - {verbs: [get, list, watch], groups: [""], resources: [nodes]}
  - {verbs: [list, watch], groups: [networking.k8s.io], resources: [servicecidrs], when: {since: "1.38"}}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [list, watch], groups: [networking.k8s.io], resources: [servicecidrs], when: {until: "1.37"}}
  - {verbs: [list, watch], groups: [discovery.k8s.io], resources: [endpointslices]}
- name: system:persistent-volume-provisioner
  rules:
  - {verbs: [create, delete, get, list, watch], groups: [""], resources: [persistentvolumes]}
  - {verbs: [get, list, update, watch], groups: [""], resources: [persistentvolumeclaims]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [storageclasses]}
  - {verbs: [watch], groups: [""], resources: [events]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: system:public-info-viewer
  subjects: [Group/system:authenticated, Group/system:unauthenticated]
  rules:
  - {verbs: [get], urls: [/healthz, /livez, /readyz, /version, /version/]}
- name: system:service-account-issuer-discovery
  subjects: [Group/system:serviceaccounts]
  rules:
  - {verbs: [get], urls: [/.well-known/openid-configuration, /.well-known/openid-configuration/, /openid/v1/jwks,
     /openid/v1/jwks/]}
- name: system:volume-scheduler
  subjects: [User/system:kube-scheduler]
  rules:
  - {verbs: [get, list, patch, update, watch], groups: [""], resources: [persistentvolumes]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [storageclasses]}
  - {verbs: [get, list, patch, update, watch], groups: [""], resources: [persistentvolumeclaims]}
- name: view
  aggregateTo: [edit]
  aggregates: true

controllerRoles:
- name: attachdetach-controller
  rules:
  - {verbs: [list, watch], groups: [""], resources: [persistentvolumeclaims, persistentvolumes]}
  - {verbs: [get, list, watch], groups: [""], resources: [nodes]}
  - {verbs: [patch, update], groups: [""], resources: [nodes/status]}
  - {verbs: [list, watch], groups: [""], resources: [pods]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [create, delete, get, list, watch], groups: [storage.k8s.io], resources: [volumeattachments]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [csidrivers]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [csinodes]}
- name: certificate-controller
  rules:
  - {verbs: [delete, get, list, watch], groups: [certificates.k8s.io], resources: [certificatesigningrequests]}
  - {verbs: [update], groups: [certificates.k8s.io], resources: [certificatesigningrequests/approval,
     certificatesigningrequests/status]}
  - {verbs: [approve], groups: [certificates.k8s.io], resources: [signers],
     names: [kubernetes.io/kube-apiserver-client-kubelet]}
  - {verbs: [sign], groups: [certificates.k8s.io], resources: [signers], names: [kubernetes.io/kube-apiserver-client,
     kubernetes.io/kube-apiserver-client-kubelet, kubernetes.io/kubelet-serving, kubernetes.io/legacy-unknown]}
  - {verbs: [create], groups: [authorization.k8s.io], resources: [subjectaccessreviews]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: clusterrole-aggregation-controller
  rules:
  - {verbs: [escalate, get, list, patch, update, watch], groups: [rbac.authorization.k8s.io], resources: [clusterroles]}
- name: cronjob-controller
  rules:
  - {verbs: [get, list, update, watch], groups: [batch], resources: [cronjobs]}
  - {verbs: [create, delete, get, list, patch, update, watch], groups: [batch], resources: [jobs]}
  - {verbs: [update], groups: [batch], resources: [cronjobs/status]}
  - {verbs: [update], groups: [batch], resources: [cronjobs/finalizers]}
  - {verbs: [delete, list, watch], groups: [""], resources: [pods]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: daemon-set-controller
  rules:
  - {verbs: [get, list, watch], groups: [apps, extensions], resources: [daemonsets]}
  - {verbs: [update], groups: [apps, extensions], resources: [daemonsets/status]}
  - {verbs: [update], groups: [apps, extensions], resources: [daemonsets/finalizers]}
  - {verbs: [list, watch], groups: [""], resources: [nodes]}
  - {verbs: [create, delete, list, patch, watch], groups: [""], resources: [pods]}
  - {verbs: [create], groups: [""], resources: [pods/binding]}
  - {verbs: [create, delete, get, list, patch, update, watch], groups: [apps], resources: [controllerrevisions]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: deployment-controller
  rules:
  - {verbs: [get, list, update, watch], groups: [apps, extensions], resources: [deployments]}
  - {verbs: [update], groups: [apps, extensions], resources: [deployments/status]}
  - {verbs: [update], groups: [apps, extensions], resources: [deployments/finalizers]}
  - {verbs: [create, delete, get, list, patch, update, watch], groups: [apps, extensions], resources: [replicasets]}
  - {verbs: [get, list, update, watch], groups: [""], resources: [pods]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: device-taint-eviction-controller
  when: {gate: DRADeviceTaints}
  rules:
  - {verbs: [delete, get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [patch, update], groups: [""], resources: [pods/status]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [resourceclaims]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [resourceslices]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [deviceclasses]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [devicetaintrules], when: {until: "1.34"}}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [patch, update], groups: [resource.k8s.io], resources: [devicetaintrules/status],
     when: {gate: DRADeviceTaintRules}}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [devicetaintrules],
     when: {gate: DRADeviceTaintRules}}
- name: disruption-controller
  rules:
  - {verbs: [get, list, watch], groups: [apps, extensions], resources: [deployments]}
  - {verbs: [get, list, watch], groups: [apps, extensions], resources: [replicasets]}
  - {verbs: [get, list, watch], groups: [""], resources: [replicationcontrollers]}
  - {verbs: [get, list, watch], groups: [policy], resources: [poddisruptionbudgets]}
  - {verbs: [get, list, watch], groups: [apps], resources: [statefulsets]}
  - {verbs: [update], groups: [policy], resources: [poddisruptionbudgets/status]}
  - {verbs: [patch, update], groups: [""], resources: [pods/status]}
  - {verbs: [get], groups: ["*"], resources: ["*/scale"]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: endpoint-controller
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [pods, services]}
  - {verbs: [create, delete, get, list, update, watch], groups: [""], resources: [endpoints]}
  - {verbs: [create], groups: [""], resources: [endpoints/restricted]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: endpointslice-controller
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [nodes, pods, services]}
  - {verbs: [update], groups: [""], resources: [services/finalizers]}
  - {verbs: [create, delete, get, list, update, watch], groups: [discovery.k8s.io], resources: [endpointslices]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: endpointslicemirroring-controller
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [endpoints, services]}
  - {verbs: [update], groups: [""], resources: [services/finalizers]}
  - {verbs: [update], groups: [""], resources: [endpoints/finalizers]}
  - {verbs: [create, delete, get, list, update, watch], groups: [discovery.k8s.io], resources: [endpointslices]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: ephemeral-volume-controller
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [update], groups: [""], resources: [pods/finalizers]}
  - {verbs: [create, get, list, watch], groups: [""], resources: [persistentvolumeclaims]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: evictionrequest-controller
  when: {gate: EvictionRequestAPI, since: "1.38"}
  rules:
  - {verbs: [create, get, list, patch, update, watch], groups: [lifecycle.k8s.io], resources: [evictions]}
  - {verbs: [patch, update], groups: [lifecycle.k8s.io], resources: [evictions/status]}
  - {verbs: [get, list, watch], groups: [lifecycle.k8s.io], resources: [evictionrequests]}
  - {verbs: [patch, update], groups: [lifecycle.k8s.io], resources: [evictionrequests/status]}
  - {verbs: [get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: expand-controller
  rules:
  - {verbs: [get, list, patch, update, watch], groups: [""], resources: [persistentvolumes]}
  - {verbs: [patch, update], groups: [""], resources: [persistentvolumeclaims/status]}
  - {verbs: [get, list, watch], groups: [""], resources: [persistentvolumeclaims]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [get], groups: [""], resources: [services], when: {until: "1.35"}}
- name: generic-garbage-collector
  rules:
  - {verbs: [delete, get, list, patch, update, watch], groups: ["*"], resources: ["*"]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: horizontal-pod-autoscaler
  rules:
  - {verbs: [get, list, watch], groups: [autoscaling], resources: [horizontalpodautoscalers]}
  - {verbs: [update], groups: [autoscaling], resources: [horizontalpodautoscalers/status]}
  - {verbs: [get, update], groups: ["*"], resources: ["*/scale"]}
  - {verbs: [list, watch], groups: [""], resources: [pods]}
  - {verbs: [list, watch], groups: [metrics.k8s.io], resources: [pods]}
  - {verbs: [get, list, watch], groups: [custom.metrics.k8s.io], resources: ["*"]}
  - {verbs: [get, list, watch], groups: [external.metrics.k8s.io], resources: ["*"]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: imperative-eviction-responder-controller
  when: {gate: EvictionRequestAPI, since: "1.38"}
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [get, list, watch], groups: [lifecycle.k8s.io], resources: [evictions]}
  - {verbs: [patch, update], groups: [lifecycle.k8s.io], resources: [evictions/status]}
  - {verbs: [create], groups: [""], resources: [pods/eviction]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: job-controller
  rules:
  - {verbs: [get, list, patch, update, watch], groups: [batch], resources: [jobs]}
  - {verbs: [update], groups: [batch], resources: [jobs/status]}
  - {verbs: [update], groups: [batch], resources: [jobs/finalizers]}
  - {verbs: [create, delete, list, patch, watch], groups: [""], resources: [pods]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [create, get, list, watch], groups: [scheduling.k8s.io], resources: [podgroups, workloads],
     when: {gate: WorkloadWithJob, until: "1.36"}}
  - {verbs: [create, get, list, patch, update, watch], groups: [scheduling.k8s.io], resources: [podgroups, workloads],
     when: {gate: WorkloadWithJob, since: "1.37", until: "1.37"}}
  - {verbs: [create, get, list, patch, update, watch], groups: [scheduling.k8s.io], resources: [workloads],
     when: {gate: WorkloadWithJob, since: "1.38"}}
  - {verbs: [create, delete, get, list, patch, update, watch], groups: [scheduling.k8s.io], resources: [podgroups],
     when: {gate: WorkloadWithJob, since: "1.38"}}
- name: kube-apiserver-serving-clustertrustbundle-publisher
  when: {gate: ClusterTrustBundle}
  rules:
  - {verbs: [attest], groups: [certificates.k8s.io], resources: [signers],
     names: [kubernetes.io/kube-apiserver-serving]}
  - {verbs: [create, delete, list, update, watch], groups: [certificates.k8s.io], resources: [clustertrustbundles]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: legacy-service-account-token-cleaner
  rules:
  - {verbs: [get], groups: [""], resources: [configmaps], names: [kube-apiserver-legacy-service-account-token-tracking]}
  - {verbs: [delete, patch], groups: [""], resources: [secrets]}
- name: namespace-controller
  rules:
  - {verbs: [delete, get, list, watch], groups: [""], resources: [namespaces]}
  - {verbs: [update], groups: [""], resources: [namespaces/finalize, namespaces/status]}
  - {verbs: [delete, deletecollection, get, list, watch], groups: ["*"], resources: ["*"]}
- name: node-controller
  rules:
  - {verbs: [delete, get, list, patch, update, watch], groups: [""], resources: [nodes]}
  - {verbs: [patch, update], groups: [""], resources: [nodes/status]}
  - {verbs: [patch, update], groups: [""], resources: [pods/status]}
  - {verbs: [delete, get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [get, list, watch], groups: [coordination.k8s.io], resources: [leases], when: {since: "1.37"}}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: persistent-volume-binder
  rules:
  - {verbs: [create, delete, get, list, update, watch], groups: [""], resources: [persistentvolumes]}
  - {verbs: [update], groups: [""], resources: [persistentvolumes/status]}
  - {verbs: [get, list, update, watch], groups: [""], resources: [persistentvolumeclaims]}
  - {verbs: [update], groups: [""], resources: [persistentvolumeclaims/status]}
  - {verbs: [create, delete, get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [storageclasses]}
  - {verbs: [list, watch], groups: [""], resources: [nodes]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [watch], groups: [""], resources: [events]}
  - {verbs: [get], groups: [""], resources: [services], when: {until: "1.35"}}
- name: podgroup-protection-controller
  when: {gate: GenericWorkload, since: "1.36"}
  rules:
  - {verbs: [get, list, update, watch], groups: [scheduling.k8s.io], resources: [podgroups]}
  - {verbs: [get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [get, list, update, watch], groups: [scheduling.k8s.io], resources: [compositepodgroups],
     when: {gate: CompositePodGroup, since: "1.38"}}
- name: pod-garbage-collector
  rules:
  - {verbs: [delete, list, watch], groups: [""], resources: [pods]}
  - {verbs: [get, list, watch], groups: [""], resources: [nodes]}
  - {verbs: [patch], groups: [""], resources: [pods/status]}
- name: podcertificaterequestcleaner
  when: {gate: PodCertificateRequest}
  rules:
  - {verbs: [delete, get, list, watch], groups: [certificates.k8s.io], resources: [podcertificaterequests]}
- name: pv-protection-controller
  rules:
  - {verbs: [get, list, update, watch], groups: [""], resources: [persistentvolumes]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: pvc-protection-controller
  rules:
  - {verbs: [get, list, update, watch], groups: [""], resources: [persistentvolumeclaims]}
  - {verbs: [update], groups: [""], resources: [persistentvolumeclaims/status], when: {since: "1.36"}}
  - {verbs: [get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: replicaset-controller
  rules:
  - {verbs: [get, list, update, watch], groups: [apps, extensions], resources: [replicasets]}
  - {verbs: [update], groups: [apps, extensions], resources: [replicasets/status]}
  - {verbs: [update], groups: [apps, extensions], resources: [replicasets/finalizers]}
  - {verbs: [create, delete, list, patch, watch], groups: [""], resources: [pods]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: replication-controller
  rules:
  - {verbs: [get, list, update, watch], groups: [""], resources: [replicationcontrollers]}
  - {verbs: [update], groups: [""], resources: [replicationcontrollers/status]}
  - {verbs: [update], groups: [""], resources: [replicationcontrollers/finalizers]}
  - {verbs: [create, delete, list, patch, watch], groups: [""], resources: [pods]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: resource-claim-controller
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [update], groups: [""], resources: [pods/finalizers]}
  - {verbs: [create, delete, get, list, watch], groups: [resource.k8s.io], resources: [resourceclaims]}
  - {verbs: [patch, update], groups: [resource.k8s.io], resources: [resourceclaims, resourceclaims/status]}
  - {verbs: [patch, update], groups: [""], resources: [pods/status]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [get, list, watch], groups: [scheduling.k8s.io], resources: [podgroups], when: {gate: DRAWorkloadResourceClaims}}
  - {verbs: [patch, update], groups: [scheduling.k8s.io], resources: [podgroups/status], when: {gate: DRAWorkloadResourceClaims}}
  - {verbs: [patch, update], groups: [resource.k8s.io], resources: [resourceclaims/binding],
     when: {gate: DRAResourceClaimGranularStatusAuthorization}}
- name: resourcepoolstatusrequest-controller
  when: {gate: DRAResourcePoolStatus}
  rules:
  - {verbs: [delete, get, list, watch], groups: [resource.k8s.io], resources: [resourcepoolstatusrequests]}
  - {verbs: [patch, update], groups: [resource.k8s.io], resources: [resourcepoolstatusrequests/status]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [resourceslices]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [resourceclaims]}
  - {verbs: [get, list, watch], groups: [resource.k8s.io], resources: [devicetaintrules], when: {since: "1.37"}}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: resourcequota-controller
  rules:
  - {verbs: [list, watch], groups: ["*"], resources: ["*"]}
  - {verbs: [update], groups: [""], resources: [resourcequotas/status]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: root-ca-cert-publisher
  rules:
  - {verbs: [create, update], groups: [""], resources: [configmaps]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: route-controller
  rules:
  - {verbs: [list, watch], groups: [""], resources: [nodes]}
  - {verbs: [patch], groups: [""], resources: [nodes/status]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: selinux-warning-controller
  rules:
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
  - {verbs: [get, list, watch], groups: [""], resources: [persistentvolumes]}
  - {verbs: [get, list, watch], groups: [""], resources: [persistentvolumeclaims]}
  - {verbs: [get, list, watch], groups: [""], resources: [pods]}
  - {verbs: [get, list, watch], groups: [storage.k8s.io], resources: [csidrivers]}
- name: service-account-controller
  rules:
  - {verbs: [create], groups: [""], resources: [serviceaccounts]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: service-cidrs-controller
  rules:
  - {verbs: [get, list, patch, update, watch], groups: [networking.k8s.io], resources: [servicecidrs]}
  - {verbs: [patch, update], groups: [networking.k8s.io], resources: [servicecidrs/finalizers]}
  - {verbs: [patch, update], groups: [networking.k8s.io], resources: [servicecidrs/status]}
  - {verbs: [get, list, watch], groups: [networking.k8s.io], resources: [ipaddresses]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: service-controller
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [services]}
  - {verbs: [patch, update], groups: [""], resources: [services/status]}
  - {verbs: [list, watch], groups: [""], resources: [nodes]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: statefulset-controller
  rules:
  - {verbs: [list, watch], groups: [""], resources: [pods]}
  - {verbs: [get, list, watch], groups: [apps], resources: [statefulsets]}
  - {verbs: [update], groups: [apps], resources: [statefulsets/status]}
  - {verbs: [update], groups: [apps], resources: [statefulsets/finalizers]}
  - {verbs: [create, delete, get, patch, update], groups: [""], resources: [pods]}
  - {verbs: [create, delete, get, list, patch, update, watch], groups: [apps], resources: [controllerrevisions]}
  - {verbs: [create, get, list, watch], groups: [""], resources: [persistentvolumeclaims]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events], when: {until: "1.34"}}
  - {verbs: [delete, update], groups: [""], resources: [persistentvolumeclaims]}
  - {verbs: [update], groups: [""], resources: [pods/finalizers]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events], when: {since: "1.35"}}
- name: storage-version-garbage-collector
  when: {gate: StorageVersionAPI}
  rules:
  - {verbs: [get, list, watch], groups: [coordination.k8s.io], resources: [leases]}
  - {verbs: [delete, get, list, patch, update, watch], groups: [internal.apiserver.k8s.io], resources: [storageversions]}
  - {verbs: [get, patch, update], groups: [internal.apiserver.k8s.io], resources: [storageversions/status]}
- name: storage-version-migrator-controller
  when: {gate: StorageVersionMigrator}
  rules:
  - {verbs: [create, list, patch, watch], groups: ["*"], resources: ["*"], when: {until: "1.34"}}
  - {verbs: [create, list, patch], groups: ["*"], resources: ["*"], when: {since: "1.35", until: "1.36"}}
  - {verbs: [list, patch], groups: ["*"], resources: ["*"], when: {since: "1.37"}}
  - {verbs: [get], groups: [apiextensions.k8s.io], resources: [customresourcedefinitions],
     when: {since: "1.36"}}
  - {verbs: [patch], groups: [apiextensions.k8s.io], resources: [customresourcedefinitions/status],
     when: {since: "1.36"}}
  - {verbs: [update], groups: [storagemigration.k8s.io], resources: [storageversionmigrations/status]}
- name: ttl-after-finished-controller
  rules:
  - {verbs: [delete, get, list, watch], groups: [batch], resources: [jobs]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: ttl-controller
  rules:
  - {verbs: [list, patch, update, watch], groups: [""], resources: [nodes]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: validatingadmissionpolicy-status-controller
  rules:
  - {verbs: [get, list, watch], groups: [admissionregistration.k8s.io], resources: [validatingadmissionpolicies]}
  - {verbs: [get, patch, update], groups: [admissionregistration.k8s.io],
     resources: [validatingadmissionpolicies/status]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: volumeattributesclass-protection-controller
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [persistentvolumeclaims]}
  - {verbs: [get, list, watch], groups: [""], resources: [persistentvolumes]}
  - {verbs: [get, list, update, watch], groups: [storage.k8s.io], resources: [volumeattributesclasses]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}

roles:
- name: system:controller:bootstrap-signer
  namespace: kube-public
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [configmaps]}
  - {verbs: [update], groups: [""], resources: [configmaps], names: [cluster-info]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}
- name: extension-apiserver-authentication-reader
  namespace: kube-system
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [configmaps], names: [extension-apiserver-authentication]}
- name: system::leader-locking-kube-controller-manager
  namespace: kube-system
  rules:
  - {verbs: [watch], groups: [""], resources: [configmaps], when: {until: "1.34"}}
  - {verbs: [get, update], groups: [""], resources: [configmaps], names: [kube-controller-manager],
     when: {until: "1.34"}}
  - {verbs: [create, get, list, update, watch], groups: [coordination.k8s.io], resources: [leases]}
  - {verbs: [create, get, list, update, watch], groups: [coordination.k8s.io], resources: [leasecandidates]}
- name: system::leader-locking-kube-scheduler
  namespace: kube-system
  rules:
  - {verbs: [watch], groups: [""], resources: [configmaps], when: {until: "1.34"}}
  - {verbs: [get, update], groups: [""], resources: [configmaps], names: [kube-scheduler],
     when: {until: "1.34"}}
  - {verbs: [create, get, list, update, watch], groups: [coordination.k8s.io], resources: [leases]}
  - {verbs: [create, get, list, update, watch], groups: [coordination.k8s.io], resources: [leasecandidates]}
- name: system:controller:bootstrap-signer
  namespace: kube-system
  rules:
  - {verbs: [get, list, watch], groups: [""], resources: [secrets]}
- name: system:controller:cloud-provider
  namespace: kube-system
  rules:
  - {verbs: [create, get, list, watch], groups: [""], resources: [configmaps]}
- name: system:controller:token-cleaner
  namespace: kube-system
  rules:
  - {verbs: [delete, get, list, watch], groups: [""], resources: [secrets]}
  - {verbs: [create, patch, update], groups: ["", events.k8s.io], resources: [events]}

roleBindings:
- name: system:controller:bootstrap-signer
  namespace: kube-public
  role: system:controller:bootstrap-signer
  subjects: [ServiceAccount/kube-system/bootstrap-signer]
- name: system::extension-apiserver-authentication-reader
  namespace: kube-system
  role: extension-apiserver-authentication-reader
  subjects: [User/system:kube-controller-manager, User/system:kube-scheduler]
- name: system::leader-locking-kube-controller-manager
  namespace: kube-system
  role: system::leader-locking-kube-controller-manager
  subjects: [User/system:kube-controller-manager, ServiceAccount/kube-system/kube-controller-manager, ServiceAccount/kube-system/leader-election-controller]
- name: system::leader-locking-kube-scheduler
  namespace: kube-system
  role: system::leader-locking-kube-scheduler
  subjects: [User/system:kube-scheduler, ServiceAccount/kube-system/kube-scheduler]
- name: system:controller:bootstrap-signer
  namespace: kube-system
  role: system:controller:bootstrap-signer
  subjects: [ServiceAccount/kube-system/bootstrap-signer]
- name: system:controller:cloud-provider
  namespace: kube-system
  role: system:controller:cloud-provider
  subjects: [ServiceAccount/kube-system/cloud-provider]
- name: system:controller:token-cleaner
  namespace: kube-system
  role: system:controller:token-cleaner
  subjects: [ServiceAccount/kube-system/token-cleaner]
