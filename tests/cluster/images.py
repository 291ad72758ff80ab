"""Makes kuorum's package and every image of the cluster on this machine, so that no registry is needed."""

import shutil
import tempfile
from pathlib import Path
from shlex import quote

from .shell import HERE, TOOLS, expect, run

NODE = "localhost/kuorum-test-node:cluster"
# The same with the programs of the next release.
UPGRADED_NODE = "localhost/kuorum-test-node:upgraded"
# The programs of the nodes and their pods, by the directory into which deploy/scripts/setup puts them.
PROGRAMS = {
    "kubernetes/bin": "kubeadm kubelet kube-apiserver kube-controller-manager kube-scheduler kube-proxy",
    "cluster/bin": "kubectl coredns",
    "debian-cluster/usr/bin": "containerd containerd-shim-runc-v2 ctr etcd etcdctl etcdutl",
}
# The pods of all other images name their commands.
ENTRYPOINTS = {"pause": '["catatonit", "-P"]', "coredns": '["coredns"]', "kubectl": '["kubectl"]'}


def build(replacements: Path | None) -> None:
    """The programs in the directory `replacements` take the place of the packaged ones."""
    run("deploy/docker/make-base-images --for-cluster")
    chart_image = "localhost/kuorum:" + run('"$KUORUM_BIN" --version').split()[1]
    run(f"KUORUM_IMAGE={chart_image} deploy/docker/build --kubeadm")
    run('DPKG_DEB_COMPRESSOR_TYPE=none deploy/package/build "$KUORUM_BIN" "$OUT/artifacts"')

    _build_node(NODE, replacements)
    for program, entrypoint in ENTRYPOINTS.items():
        run(f"DOCKER_BUILDKIT=0 docker build --tag {stand_in(program)} -", f"FROM {NODE}\nENTRYPOINT {entrypoint}")

    names = " ".join([NODE, chart_image, *map(stand_in, ENTRYPOINTS)])
    run(f'docker save --output "$OUT/artifacts/images.tar" {names}')


def build_upgrade(replacements: Path) -> None:
    _build_node(UPGRADED_NODE, replacements)
    run(f'docker save --output "$OUT/artifacts/upgrade.tar" {UPGRADED_NODE}')
    for program in "kubeadm", "kubelet":
        run(f'install {quote(str(replacements / program))} "$OUT/artifacts"')


def stand_in(program: str, node_image: str = NODE) -> str:
    """The image that replaces a program's official one. It gets that name only on the nodes, not in Docker."""
    return f"{NODE}-{program}" if program in ENTRYPOINTS else node_image


def _build_node(tag: str, replacements: Path | None) -> None:
    with tempfile.TemporaryDirectory() as context:
        programs = Path(context, "bin")
        programs.mkdir()
        for directory, names in PROGRAMS.items():
            for name in names.split():
                source = TOOLS / directory / name
                if replacements and (replacements / name).exists():
                    source = replacements / name
                expect(source.exists(), f"{source} is missing: run `deploy/scripts/setup cluster-test`")
                shutil.copy(source, programs)

        shutil.copy(HERE / "node/boot", programs)
        shutil.copy(HERE / "node/Dockerfile", context)
        run(f"DOCKER_BUILDKIT=0 docker build --tag {tag} {quote(context)}")
