# A cluster on kube-apiserver and etcd, with a load balancer and encrypted Secrets.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $kubernetes_version
controlPlaneEndpoint: $endpoint
networking:
  podSubnet: $pod_subnet
etcd:
  local:
    # kubeadm chooses etcd's flags by this tag.
    imageTag: $etcd_version
apiServer:
  extraArgs:
    - {name: encryption-provider-config, value: /etc/kubernetes/pki/encryption.yaml}
# All nodes share one machine, which may be too busy for the default leases.
controllerManager:
  extraArgs: &leases
    - {name: leader-elect-lease-duration, value: 40s}
    - {name: leader-elect-renew-deadline, value: 30s}
scheduler:
  extraArgs: *leases
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# The nodes have no systemd, and their cgroups, swap, disk and resolver are the machine's.
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
evictionHard: {nodefs.available: 0%, imagefs.available: 0%}
imageGCHighThresholdPercent: 100
resolvConf: ""
# Tests wait for changes of mounted Secrets.
syncFrequency: 20s
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
# The nodes have no nft.
mode: iptables
# A container cannot resize the table.
conntrack: {maxPerCore: 0}
