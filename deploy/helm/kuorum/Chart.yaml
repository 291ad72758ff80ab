apiVersion: v2
name: kuorum
description: A highly available Kubernetes API server with its own Raft store
type: application
version: 0.7.0
appVersion: 0.7.0
# The members have a native sidecar container.
kubeVersion: ">=1.29.0-0"
