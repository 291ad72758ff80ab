"""Compares the built-in controllers with kube-controller-manager on generated histories."""
