"""Moves a kubeadm cluster in containers to kuorum and back, with the manual's commands. See README.md."""
