"""Sends the same generated requests to kube-apiserver and kuorum, and reports where they disagree."""
