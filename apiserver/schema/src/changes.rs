//! The behavior that Kubernetes changed without a feature gate.
//!
//! kube-apiserver applies such a change whatever its `--emulated-version` is. Here it follows the emulated release, so
//! that upgrading kuorum changes no response, and front-ends that serve one release agree.

use crate::features::{Features, Release};

/// A change in behavior, as the first release that has it.
#[derive(Clone, Copy, Debug)]
pub struct Change(Release);

impl Features {
    /// Whether the release that is served has the change.
    pub fn has(&self, change: Change) -> bool {
        self.release() >= change.0
    }
}

impl Change {
    /// The error of a CRD's rule shows the value, and no longer its type.
    pub const VALUE_IN_RULE_ERRORS: Self = Self(Release::new(35));
    /// The gates of a claim's `tolerations` and `distinctAttribute` drop them, and none drops `allocationTimestamp`.
    pub const CLAIM_FIELD_GATES: Self = Self(Release::new(35));
    /// A device taint may have the effect `None`.
    pub const TAINT_EFFECT_NONE: Self = Self(Release::new(35));
    /// The table of Pods shows the reason of a failed container in place of `Completed`.
    pub const FAILED_CONTAINER_IN_POD_STATUS: Self = Self(Release::new(35));
    /// The formats `k8s-short-name` and `k8s-long-name` are in force in custom resources.
    pub const CRD_NAME_FORMATS: Self = Self(Release::new(35));
    /// The table of ServiceAccounts no longer counts their Secrets.
    pub const NO_SECRETS_COLUMN: Self = Self(Release::new(35));
    /// The updates of several kinds no longer run the validation of a create twice, which repeated its errors.
    pub const SINGLE_UPDATE_VALIDATION: Self = Self(Release::new(35));
    /// Of a ReplicationController or DeviceClass, only the generated name is validated, and not `generateName`.
    pub const UNCHECKED_GENERATE_NAME: Self = Self(Release::new(35));
    /// Restart rules of an init container need a restart policy, and decide whether it may start again.
    pub const INIT_CONTAINER_RESTART_RULES: Self = Self(Release::new(35));
    /// A resize checks pod-level resources after the rest of the Pod, and keeps the errors that it has found.
    pub const RESIZE_CHECK_ORDER: Self = Self(Release::new(35));
    /// An empty driver name, an ambiguous device request and an oversized list in a device API each get only one error.
    pub const SHORT_CIRCUIT_VALIDATION: Self = Self(Release::new(35));
    /// The shared counters of a pool are in other ResourceSlices than its devices.
    pub const SEPARATE_COUNTER_SLICES: Self = Self(Release::new(35));
    /// One extended resource of a container may map to several device requests.
    pub const SEVERAL_EXTENDED_RESOURCE_REQUESTS: Self = Self(Release::new(35));
    /// A write to a custom resource's status leaves the spec to managers of other versions too.
    pub const STATUS_RESETS_ALL_VERSIONS: Self = Self(Release::new(35));
    /// An eviction that a disruption budget forbids quotes the budget's condition.
    pub const DETAILED_BUDGET_CAUSE: Self = Self(Release::new(35));
    /// OpenAPI lists the values of a rule's scope and a reinvocation policy, and drops the list type of three fields.
    pub const OPENAPI_MARKERS: Self = Self(Release::new(35));
    /// An init container that is not a sidecar may not have the resize policy `RestartContainer`.
    pub const INIT_CONTAINER_RESIZE_POLICY: Self = Self(Release::new(36));
    /// The table of IngressClasses marks the default one.
    pub const DEFAULT_INGRESS_CLASS_MARK: Self = Self(Release::new(36));
    /// The table of Nodes shows the architecture after the kernel version.
    pub const NODE_ARCHITECTURE_COLUMN: Self = Self(Release::new(36));
    /// An object metric with an average value gets no zero `value` when it is written through `autoscaling/v1`.
    pub const OPTIONAL_OBJECT_METRIC_VALUE: Self = Self(Release::new(36));
    /// The names of a VolumeAttachment's attacher and volume are validated with its spec, so on updates too.
    pub const ATTACHER_CHECKED_ON_UPDATE: Self = Self(Release::new(36));
    /// An invalid key of a device's map is reported at the map, and a device's attribute values are counted.
    pub const DEVICE_MAP_VALIDATION: Self = Self(Release::new(36));
    /// A write to the status of a custom resource or ServiceCIDR owns no metadata, and one to that of a CRD may.
    pub const STATUS_RESETS_METADATA: Self = Self(Release::new(36));
    /// Like [`Self::SINGLE_UPDATE_VALIDATION`], for CSINodes and NetworkPolicies.
    pub const MORE_SINGLE_UPDATE_VALIDATION: Self = Self(Release::new(36));
    /// Numbers in custom resources must fit their type and format, and a CRD's formats are checked on all types.
    pub const CRD_NUMERIC_FORMATS: Self = Self(Release::new(36));
    /// The admission plugin PodResizeValidator exists.
    pub const POD_RESIZE_VALIDATOR: Self = Self(Release::new(36));
    /// A new effect of a DeviceTaintRule resets the time at which its taint was added.
    pub const TAINT_EFFECT_RESETS_TIME: Self = Self(Release::new(36));
    /// An update of a StorageClass without parameters may send an empty map.
    pub const EMPTY_STORAGE_CLASS_PARAMETERS: Self = Self(Release::new(36));
    /// The gates for suspended Jobs also apply to one that has never started, before it has the condition `Suspended`.
    pub const MUTABLE_UNSTARTED_JOBS: Self = Self(Release::new(36));
    /// In OpenAPI v3, DeleteOptions and WatchEvent name only the document's group and the core group.
    pub const SCOPED_OPENAPI_KINDS: Self = Self(Release::new(36));
    /// A CSIDriver has `preventPodSchedulingIfMissing`. Its gate, VolumeLimitScaling, is older.
    pub const CSI_DRIVER_PREVENTS_SCHEDULING: Self = Self(Release::new(36));
    /// A PodCertificateRequest may have a PKCS #10 request instead of a key and the proof of its possession.
    pub const POD_CERTIFICATE_STUB: Self = Self(Release::new(36));
    /// If no authorizer has an opinion, the reason of each begins with its name.
    pub const NAMED_AUTHORIZER_REASONS: Self = Self(Release::new(37));
    /// The proxy of a Service follows its EndpointSlices instead of its Endpoints.
    pub const SERVICE_PROXY_USES_SLICES: Self = Self(Release::new(37));
    /// The deletion of a Service leaves its Endpoints to the controller manager.
    pub const ENDPOINTS_OUTLIVE_SERVICE: Self = Self(Release::new(37));
    /// An update of a Pod's status that omits the statuses of its claims keeps them.
    pub const KEPT_CLAIM_STATUSES: Self = Self(Release::new(37));
    /// A container's status may report the health of the devices behind an extended resource.
    pub const EXTENDED_RESOURCE_HEALTH: Self = Self(Release::new(37));
    /// Errors about a Pod's host namespaces have the path and the order of spec fields, not of the security context.
    pub const HOST_NAMESPACES_IN_SPEC: Self = Self(Release::new(37));
    /// During a resize, quotas charge the largest of a Pod's sums, and not the sum of each container's largest value.
    pub const RESIZE_CHARGED_BY_POD: Self = Self(Release::new(37));
    /// An update of a Job is not validated like a create too, so its generated labels may change.
    pub const SINGLE_JOB_VALIDATION: Self = Self(Release::new(37));
    /// A TokenRequest may name a webhook configuration, with attestations. Without its gate, it gets an error for that.
    pub const WEBHOOK_TOKEN_REQUESTS: Self = Self(Release::new(37));
    /// A write to the status of a PodCertificateRequest owns no metadata, and one to a PodGroup no status.
    pub const MORE_RESET_FIELDS: Self = Self(Release::new(37));
    /// An empty `type` in a priority level is reported as required, and no longer as unsupported.
    pub const REQUIRED_PRIORITY_LEVEL_TYPES: Self = Self(Release::new(37));
    /// NamespaceLifecycle admits updates in a namespace that no longer exists.
    pub const UPDATES_NEED_NO_NAMESPACE: Self = Self(Release::new(37));
    /// The syntax of a patch is checked first, with other messages.
    pub const PATCH_SYNTAX_MESSAGES: Self = Self(Release::new(37));
    /// Unsafe deletion supports dry runs, and reports a readable object as a conflict and a missing one as not found.
    pub const UNSAFE_DELETION_DRY_RUN: Self = Self(Release::new(37));
    /// The audit annotation of validating policies lists all failures, not only the first.
    pub const ALL_POLICY_FAILURES_AUDITED: Self = Self(Release::new(37));
    /// A policy's named parameter counts as missing only if the store lacks it too, even if it is optional.
    pub const FRESH_POLICY_PARAMS: Self = Self(Release::new(37));
    /// Errors in an owner reference name its index. Empty fields of owner references, `managedFields` entries and
    /// conditions are reported as required.
    pub const REQUIRED_META_FIELDS: Self = Self(Release::new(37));
    /// If an update does not fit the schema of a manager's version, the managers stay as they were, and are not dropped.
    pub const MANAGERS_KEPT_ON_MISMATCH: Self = Self(Release::new(37));
    /// The table of CRDs shows their scope, versions and names.
    pub const CRD_COLUMNS: Self = Self(Release::new(37));
    /// A CRD gets a warning for a list of type `set` whose items are not scalars.
    pub const NON_SCALAR_SET_WARNING: Self = Self(Release::new(37));
    /// The cost estimate of a CRD's rule uses the maximum length of `metadata.name` and `metadata.generateName`.
    pub const BOUNDED_NAMES_IN_CEL_COST: Self = Self(Release::new(37));
    /// CEL has the syntax, results and costs of cel-go 0.29 instead of 0.26.
    pub const CEL_GO_0_29: Self = Self(Release::new(37));
    /// Policies and match conditions read built-in objects as Go values, and no longer as their JSON.
    pub const GO_VALUES_IN_POLICIES: Self = Self(Release::new(37));
    /// The error for a failed precondition in the deletion of a CRD starts in lower case.
    pub const LOWER_CASE_CRD_PRECONDITION: Self = Self(Release::new(37));
    /// The values of a capacity range with a step must be between 0 and 2^63 - 1. A default outside its range is
    /// reported at `default`.
    pub const BOUNDED_CAPACITY_RANGES: Self = Self(Release::new(37));
    /// The tolerations in a claim's allocation results are validated.
    pub const ALLOCATED_TOLERATIONS_VALIDATION: Self = Self(Release::new(37));
    /// A device's unchanged capacity is accepted even if the device no longer allows multiple allocations.
    pub const UNCHANGED_CAPACITY_RATCHET: Self = Self(Release::new(37));
    /// The tags of declarative validation are enforced on the built-in kinds, and their errors no longer repeat.
    pub const DECLARATIVE_VALIDATION: Self = Self(Release::new(37));
    /// A changed `roleRef` or `providerID`, and an access review without exactly one kind of attributes, are reported
    /// like the errors of the alpha tags that will replace those rules.
    pub const ERRORS_WORDED_AS_TAGS: Self = Self(Release::new(37));
    /// The error for a NetworkPolicy's `endPort` shows that port, and the one for the length of a VolumeAttachment's
    /// error message names its real limit.
    pub const CORRECT_VALUES_IN_ERRORS: Self = Self(Release::new(37));
    /// Of the metadata of a Scale, only the managed fields are validated.
    pub const UNCHECKED_SCALE_METADATA: Self = Self(Release::new(37));
    /// A node may request a pod certificate only from a signer that the pod mounts, unless it is authorized.
    pub const POD_CERTIFICATE_SIGNER_RESTRICTION: Self = Self(Release::new(37));
    /// The error for a token audience that a node may not request no longer mentions the pod.
    pub const SHORT_AUDIENCE_ERROR: Self = Self(Release::new(37));
    /// A pod or template that already adds `CAP_SYS_ADMIN` may be updated to forbid privilege escalation.
    pub const SYS_ADMIN_RATCHET: Self = Self(Release::new(37));
    /// An eviction that is forbidden because too many are pending has a cause.
    pub const EVICTION_CAUSE: Self = Self(Release::new(37));
    /// An image volume needs a reference in a pod template too, not only in a Pod.
    pub const IMAGE_REFERENCE_IN_TEMPLATES: Self = Self(Release::new(37));
    /// Each immutable field that an update of a StatefulSet changes has an error of its own.
    pub const STATEFUL_SET_IMMUTABLE_FIELDS: Self = Self(Release::new(37));
    /// The UID in a container's status may be any unsigned 32-bit number.
    pub const UNSIGNED_STATUS_UID: Self = Self(Release::new(37));
    /// A resize compares the claims of a container instead of ignoring the new ones, so one that has claims can be
    /// resized. This follows a fix that was proposed upstream after 1.36.
    pub const RESIZE_WITH_CLAIMS: Self = Self(Release::new(37));
    /// Admission no longer checks the Workload of a PodGroup, or the parallelism of a Job with one. It resolves the
    /// priority of a PodGroup without a gate.
    pub const POD_GROUP_ADMISSION: Self = Self(Release::new(37));
    /// A node-allocatable claim has `mapping` and `overhead` instead of `resources`, and its pod can be resized.
    pub const ITEMIZED_NODE_ALLOCATABLE_CLAIMS: Self = Self(Release::new(37));
    /// With its gate, CBOR is offered for the discovery of groups too, not only for that of resources.
    pub const CBOR_GROUP_DISCOVERY: Self = Self(Release::new(37));
    /// A CSINode has a status. Its gate, CSIVolumeHealth, is older.
    pub const CSI_NODE_STATUS: Self = Self(Release::new(37));
    /// The target of a Binding must be a valid node name.
    pub const BINDING_NODE_NAME: Self = Self(Release::new(37));
    /// The name of a device's attribute or capacity has at most one slash, and so has a request for one.
    pub const SINGLE_SLASH_IN_DEVICE_NAMES: Self = Self(Release::new(38));
    /// The resources `swap` and `pids` have errors of their own, although their gates are off.
    pub const LIMIT_ONLY_RESOURCES: Self = Self(Release::new(38));
    /// A new ephemeral container may not have the name of a container that still has a status.
    pub const UNREUSED_CONTAINER_NAMES: Self = Self(Release::new(38));
    /// A resize needs no report from the node, may add or remove the size limit of a memory-backed volume, and reports
    /// errors in sizes before any others.
    pub const RESIZE_CHECKS_SIZES_FIRST: Self = Self(Release::new(38));
    /// A change of a Node's pod CIDRs has one error, and their removal another.
    pub const SINGLE_POD_CIDR_ERROR: Self = Self(Release::new(38));
    /// An update of a ResourceQuota may keep an invalid quantity.
    pub const QUOTA_VALUE_RATCHET: Self = Self(Release::new(38));
    /// The error for a negative size of a volume or claim shows the quantity, and no longer its bytes.
    pub const NEGATIVE_SIZE_AS_WRITTEN: Self = Self(Release::new(38));
    /// The annotations by which a workload joins a Workload come in pairs, are immutable, and exclude `scheduling`, as
    /// does a pod template's `schedulingGroup`.
    pub const DELEGATION_ANNOTATIONS: Self = Self(Release::new(38));
    /// A driver's storage may be reported as healthy or unknown.
    pub const MORE_STORAGE_HEALTH_STATUSES: Self = Self(Release::new(38));
    /// A PodCertificateRequest may be for an ML-DSA key, whatever the gate for the pod's volume says.
    pub const ML_DSA_POD_CERTIFICATES: Self = Self(Release::new(38));
    /// The path in an error about a PodCertificateRequest's condition has no dot before its index.
    pub const POD_CERTIFICATE_CONDITION_PATHS: Self = Self(Release::new(38));
    /// An update of a CertificateSigningRequest's metadata no longer validates its status again.
    pub const UNCHECKED_CSR_ON_UPDATE: Self = Self(Release::new(38));
    /// A ResourceSlice's devices and counter sets are validated as a whole, and only if their list changes. A device's
    /// node selector has one term.
    pub const SLICE_LIST_RATCHET: Self = Self(Release::new(38));
    /// The numbers in a device's version attribute have at most 18 digits.
    pub const SHORT_VERSION_NUMBERS: Self = Self(Release::new(38));
    /// A device may stand for a node's ephemeral storage.
    pub const NODE_ALLOCATABLE_STORAGE: Self = Self(Release::new(38));
    /// The amount that a device consumes of a counter must be stated, and no longer defaults to zero.
    pub const COUNTER_REQUIREMENTS: Self = Self(Release::new(38));
    /// The status of a ResourcePoolStatusRequest may say that it waits for pools, and may change while it does.
    pub const WAITING_FOR_POOLS: Self = Self(Release::new(38));
    /// Pod groups and their templates have a `preemptionPolicy` without a gate or a default. Admission sets it.
    pub const UNGATED_PREEMPTION_POLICY: Self = Self(Release::new(38));
    /// Only a gang may be disrupted as a whole, the templates below a gang are gangs, and all templates of a Workload
    /// have one preemption policy.
    pub const CONSISTENT_POD_GROUPS: Self = Self(Release::new(38));
    /// LimitRanger checks only the resources that an update changes, and leaves its
    /// annotation as it was.
    pub const LIMIT_RANGE_RATCHET: Self = Self(Release::new(38));
    /// Quotas charge a pod's own size during a resize, and what its claims take of the node. They charge no limit that
    /// a container lacks, and a pod's own size excuses the containers only for that resource.
    pub const QUOTA_FOLLOWS_POD_LEVEL: Self = Self(Release::new(38));
    /// A new CompositePodGroup gets a finalizer.
    pub const COMPOSITE_GROUP_PROTECTION: Self = Self(Release::new(38));
    /// A resized pod must fit its node only if its requests change.
    pub const RESIZE_FITS_NEW_REQUESTS: Self = Self(Release::new(38));
    /// The RuntimeClass plugin takes an empty class name or overhead for none.
    pub const EMPTY_RUNTIME_SETTINGS: Self = Self(Release::new(38));
    /// An account that enforces its mountable secrets does so for every reference, also in projected and CSI volumes.
    pub const ALL_SECRETS_MOUNTABLE: Self = Self(Release::new(38));
    /// An error about an access review's `nonResourceAttributes` shows them with the names that the client sent.
    pub const VERSIONED_ACCESS_REVIEWS: Self = Self(Release::new(38));
    /// An ImageReview lists the images of init containers first.
    pub const INIT_IMAGES_REVIEWED_FIRST: Self = Self(Release::new(38));
    /// A node that is authorized for a token's audience gets it even if a claim or driver of the pod cannot be found.
    pub const AUDIENCE_DESPITE_LOOKUP: Self = Self(Release::new(38));
    /// The response to a deletion, eviction or binding has the resourceVersion of its write, and so has that to an
    /// update which removes the last finalizer.
    pub const REVISION_OF_DELETION: Self = Self(Release::new(38));
    /// The 404 for an unknown path is a `Status`, and no longer plain text.
    pub const STATUS_FOR_UNKNOWN_PATHS: Self = Self(Release::new(38));
    /// A get with a malformed resourceVersion is invalid, and no longer an internal error.
    pub const INVALID_VERSION_IN_GET: Self = Self(Release::new(38));
    /// A string, list or map of a custom resource that is below its minimum size has the reason "too short" or "too
    /// few".
    pub const CRD_MINIMUM_REASONS: Self = Self(Release::new(38));
    /// A node declares its support for node-allocatable devices under another name.
    pub const EXTRA_ALLOCATABLE_FEATURE: Self = Self(Release::new(38));
    /// CEL is that of cel-go 0.33, and estimates that a part of a URL is no longer than the URL.
    pub const CEL_GO_0_33: Self = Self(Release::new(38));
    /// The warning for a deprecated alpha version no longer announces its removal.
    pub const LASTING_ALPHA_VERSIONS: Self = Self(Release::new(38));
}
