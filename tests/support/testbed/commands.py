"""The base command lines of single servers, to which a test or a benchmark adds its own settings.

A change here changes what the benchmarks measure.
"""

from pathlib import Path

ISSUER = "https://kubernetes.default.svc.cluster.local"


def dev_command(kuorum: str | Path, data: Path, port: int | None = None) -> list[str]:
    command = [str(kuorum), "dev", f"--data-dir={data}"]
    if port:
        command.append(f"--secure-port={port}")
    return command


def apiserver_flags(
    signing_key: Path, *, public_key: Path | None = None, address: str = "127.0.0.1", issuer: str = ISSUER
) -> list[str]:
    """Returns what kube-apiserver needs besides a port, a store and a serving certificate."""
    return [
        f"--bind-address={address}",
        f"--advertise-address={address}",
        # A loopback address is no valid endpoint of the `kubernetes` Service.
        "--endpoint-reconciler-type=none",
        f"--service-account-issuer={issuer}",
        f"--service-account-key-file={public_key or signing_key}",
        f"--service-account-signing-key-file={signing_key}",
    ]


def component_command(program: str | Path, kubeconfig: Path) -> list[str]:
    """Returns the command of a kube-controller-manager or kube-scheduler that opens no port."""
    # With leader election, a component that loses its Lease during a stall would exit.
    return [str(program), f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0"]
