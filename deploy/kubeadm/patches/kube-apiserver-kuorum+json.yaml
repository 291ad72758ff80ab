# kubeadm has no setting for the image of kube-apiserver alone. Every init, join and upgrade needs this patch.
# The front-end reports the release of the image that it replaces, because kubeadm checks upgrades against that.
- {op: add, path: /spec/containers/0/command/-, value: --reported-version}
- {op: copy, from: /spec/containers/0/image, path: /spec/containers/0/command/-}
- {op: replace, path: /spec/containers/0/image, value: "localhost/kuorum/etcd:0.7.0"}
