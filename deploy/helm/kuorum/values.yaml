# docs/helm.md describes the chart, and docs/reference/flags.md the flags.

image:
  repository: localhost/kuorum
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
# The Jobs write their results with this image, whose entrypoint must be kubectl.
kubectlImage: registry.k8s.io/kubectl:v1.34.3
imagePullSecrets: []
# Labels for all objects and pods, except the members' claims. Labels that selectors use are rejected.
commonLabels: {}

store:
  # 1, 3 or 5. It is fixed after the installation, as is the volume.
  replicas: 3
  volume:
    size: 20Gi
    # Defaults to the cluster's default class.
    storageClass: ""
  # Flags of `kuorum storage`, such as {election-timeout: 2000}.
  flags: {}
  # Whether separate nodes are `required` or `preferred`.
  antiAffinity: required
  # The one revision of the release that may be rolled out while a member is not ready, at the risk of an outage.
  upgradeWhileDegraded: 0
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  # `apiserver`, `backup` and `jobs` also take the following values, in the format of a pod's spec.
  podLabels: {}
  extraContainers: []
  # These start before the chart's own. One with `restartPolicy: Always` is a sidecar, which lets a Job complete.
  extraInitContainers: []
  extraVolumes: []
  # These apply to the chart's own containers. `sidecar` takes them separately.
  extraEnv: []
  extraEnvFrom: []
  extraVolumeMounts: []

apiserver:
  replicas: 2
  # Flags of `kuorum apiserver`. A list repeats the flag, and null removes it.
  flags:
    # Most network and storage plugins run privileged containers.
    allow-privileged: true
    controllers: "*"
    service-cluster-ip-range: 10.0.0.0/24
    # The time that the Service has to stop sending new connections.
    shutdown-delay-duration: 10s
  # For the files that flags name, such as an encryption configuration.
  extraVolumes: []
  extraVolumeMounts: []
  service:
    type: ClusterIP
    port: 443
    annotations: {}
    labels: {}
    # For the types NodePort and LoadBalancer. With 0, Kubernetes chooses the port.
    nodePort: 0
    externalTrafficPolicy: ""
    # For the type LoadBalancer.
    loadBalancerClass: ""
    loadBalancerIP: ""
    loadBalancerSourceRanges: []
  antiAffinity: preferred
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

backup:
  enabled: true
  # The backup goes to this volume, unless s3.url is set.
  volume:
    size: 20Gi
    storageClass: ""
  s3:
    # s3://BUCKET/PREFIX
    url: ""
    # A Secret whose keys are the AWS_* variables.
    secretName: ""
  # Flags of `kuorum ctl backup run`, such as {retention: 14d}.
  flags: {}
  resources:
    requests: {cpu: 10m, memory: 64Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

certificates:
  # With false, you provide the Secrets.
  generate: true
  # Host names and IP addresses of the front-ends, besides loopback and the Service's names.
  extraSANs: []
  days: 365
  renewBeforeDays: 60
  # The arguments of `kuorum pki replace`, such as {signers: [store-ca], phase: trust}.
  replace: {}
  # Serial numbers or SHA-256 fingerprints of certificates that the servers reject, as quoted hexadecimal strings.
  revoke: []

# The Jobs for setup and renewal.
jobs:
  resources:
    requests: {cpu: 10m, memory: 32Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

# The members' sidecar, which also runs restores.
sidecar:
  resources:
    requests: {cpu: 1m, memory: 8Mi}

serviceMonitor:
  # Needs the CRDs of the Prometheus Operator.
  enabled: false
  interval: 30s
  labels: {}

# These apply to all pods.
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
