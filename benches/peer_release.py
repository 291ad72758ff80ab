"""Downloads the official programs of a Kubernetes release, and the etcd that its kubeadm installs.

    python3 benches/peer_release.py 1.37.4

Each file is checked against its published SHA-256. KUBERNETES_DOWNLOADS and ETCD_DOWNLOADS name mirrors.
"""

import hashlib
import io
import os
import platform
import re
import sys
import tarfile
import tempfile
from http.client import HTTPException
from pathlib import Path
from urllib.request import urlopen

KUBERNETES_PROGRAMS = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"]
ETCD_PROGRAMS = ["etcd", "etcdctl", "etcdutl"]
# kubeadm's `DefaultEtcdVersion`.
ETCD_VERSIONS = {"1.34": "3.6.5", "1.35": "3.6.6", "1.36": "3.6.8", "1.37": "3.7.0", "1.38": "3.7.3"}
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


class DownloadError(Exception):
    pass


def read(url: str) -> bytes:
    try:
        with urlopen(url, timeout=60) as response:
            return bytes(response.read())
    except (OSError, HTTPException) as error:
        raise DownloadError(f"cannot download {url}: {error}") from error


def read_verified(url: str, checksums_url: str) -> bytes:
    """`checksums_url` has a checksum alone, or lines as `sha256sum` prints them."""
    name = url.rpartition("/")[2]
    lines = [line.split() for line in read(checksums_url).decode(errors="replace").splitlines()]
    published = [line[0] for line in lines if line and line[1:] in ([], [name])]
    content = read(url)
    if published != [hashlib.sha256(content).hexdigest()]:
        raise DownloadError(f"{url} does not have the checksum in {checksums_url}")
    return content


def download(version: str, etcd_version: str, architecture: str) -> dict[str, bytes]:
    """Returns the programs by their names."""
    base = os.environ.get("KUBERNETES_DOWNLOADS", "https://dl.k8s.io/release")
    urls = {name: f"{base}/v{version}/bin/linux/{architecture}/{name}" for name in KUBERNETES_PROGRAMS}
    programs = {name: read_verified(url, f"{url}.sha256") for name, url in urls.items()}

    base = os.environ.get("ETCD_DOWNLOADS", "https://github.com/etcd-io/etcd/releases/download") + f"/v{etcd_version}"
    stem = f"etcd-v{etcd_version}-linux-{architecture}"
    with tarfile.open(fileobj=io.BytesIO(read_verified(f"{base}/{stem}.tar.gz", f"{base}/SHA256SUMS"))) as archive:
        for name in ETCD_PROGRAMS:
            member = f"{stem}/{name}" in archive.getnames() and archive.extractfile(f"{stem}/{name}")
            if not member:
                raise DownloadError(f"{stem}.tar.gz has no program {name}")
            programs[name] = member.read()
    return programs


def install(version: str) -> Path:
    """Returns the directory of the release's programs. It exists only once all of them have been verified."""
    if not re.fullmatch(r"1\.\d+\.\d+", version):
        raise DownloadError(f"{version!r} is not the number of a release, such as 1.37.4")
    target = os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/kuorum-target")
    directory = Path(os.environ.get("KUORUM_TOOLS", f"{target}/tools")) / f"peer-{version}"
    if directory.is_dir():
        return directory

    etcd_version = ETCD_VERSIONS.get(version.rpartition(".")[0])
    if not etcd_version:
        raise DownloadError(f"the etcd of {version} is unknown; add it to ETCD_VERSIONS in {__file__}")
    architecture = ARCHITECTURES.get(platform.machine()) if sys.platform == "linux" else None
    if not architecture:
        raise DownloadError("the peer is downloaded only for Linux on amd64 and arm64")

    print(f"setup: Kubernetes {version} and etcd {etcd_version} into {directory}", file=sys.stderr)
    programs = download(version, etcd_version, architecture)
    directory.parent.mkdir(parents=True, exist_ok=True)
    unfinished = Path(tempfile.mkdtemp(dir=directory.parent))
    for name, content in programs.items():
        (unfinished / name).write_bytes(content)
        (unfinished / name).chmod(0o755)
    return unfinished.rename(directory)


def install_or_exit(version: str) -> Path:
    try:
        return install(version)
    except DownloadError as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    print(install_or_exit(sys.argv[1]) if len(sys.argv) == 2 else sys.exit(__doc__))
