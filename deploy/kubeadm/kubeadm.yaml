# For `kubeadm init --config`; see docs/clusters.md.
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
patches:
  directory: /etc/kubernetes/patches
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
etcd:
  local:
    # kubeadm appends /etcd. No node can pull a stranger's image from localhost.
    imageRepository: localhost/kuorum
    imageTag: 0.7.0
# More than one control-plane node needs a load balancer.
# controlPlaneEndpoint: api.example.com:6443
