"""The peer of the comparisons: kube-apiserver on three members of etcd, with the settings of `servers.Cluster`.

PEER_APISERVER and PEER_ETCD name the two programs, unless PEER_RELEASE names a release to download.
"""

import os

from peer_release import install_or_exit
from servers import KUORUM, OwnServer, Profile, plain
from testbed import UpstreamStack

if RELEASE := os.environ.get("PEER_RELEASE"):
    APISERVER, ETCD = (str(install_or_exit(RELEASE) / name) for name in ("kube-apiserver", "etcd"))
else:
    APISERVER = os.environ.get("PEER_APISERVER", "kube-apiserver")
    ETCD = os.environ.get("PEER_ETCD", "etcd")


class Peer(OwnServer):
    def __init__(self, front_ends: int = 1, *, profile: Profile = plain) -> None:
        stack = UpstreamStack(KUORUM, front_ends=front_ends)
        stack.etcd = ETCD
        stack.kube_apiserver = APISERVER
        super().__init__(stack, profile)

        # `measure` names a column after the kubeconfig.
        self.kubeconfig = self.directory / "kube-apiserver"
        self.kubeconfig.symlink_to("kubeconfig-1")
