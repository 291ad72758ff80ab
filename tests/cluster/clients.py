"""The steps that use the cluster: kubectl's streams, and the test of the Helm chart."""

import os
import re
import subprocess

from ..support.testbed import fetch
from . import images, workload
from .machines import NODES
from .shell import ENVIRONMENT, OUT, WAIT_SECONDS, Failure, expect, render, run

# More than the buffers between kubectl and a container hold.
FILE_BYTES = 16 << 20
# Nothing provisions or recycles volumes, and the chart's test discards several.
VOLUMES_PER_NODE = 8


def streams() -> None:
    """Runs logs, exec, cp and port-forward, over WebSockets and over SPDY."""
    pod = run(f"{workload.KUBECTL} get pods --output name").removeprefix("pod/")
    for websockets in "true", "false":
        protocol = f"KUBECTL_REMOTE_COMMAND_WEBSOCKETS={websockets} KUBECTL_PORT_FORWARD_WEBSOCKETS={websockets}"
        kubectl = f"env {protocol} {workload.KUBECTL}"
        run(f"grep --max-count 1 ^created <({kubectl} logs {pod} -c customer --follow --tail 0)")

        output = run(f"{kubectl} exec --stdin {pod} -c files -- sh -c 'cat; exit 7' || echo $?", "exit code ")
        expect(output == "exit code 7", f"exec has printed {output!r}")

        content = os.urandom(FILE_BYTES)
        (OUT / "sent").write_bytes(content)
        run(f'{kubectl} cp -c files "$OUT/sent" {pod}:/tmp/file')
        run(f'{kubectl} cp -c files {pod}:/tmp/file "$OUT/received"')
        expect((OUT / "received").read_bytes() == content, "cp has changed the file")
        expect(_download(f"{kubectl} port-forward {pod} :8080") == content, "port-forward has changed the file")


def chart() -> None:
    for node in NODES:
        paths = node.run(f"for _ in $(seq {VOLUMES_PER_NODE}); do mktemp -d /var/local/volume-XXXXXX; done").split()
        volumes = [render("manifests/volume.yaml", node=node.name, path=path) for path in paths]
        run("kubectl create -f -", "".join(volumes))

    values = f"--set kubectlImage={images.stand_in('kubectl')}"
    run(f'python3 -B tests/deployments/helm_on_cluster.py "$KUBECONFIG" {values} | tee "$OUT/chart.log"')


def _download(port_forward: str) -> bytes:
    with subprocess.Popen(port_forward.split(), env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout
            address = re.match(r"Forwarding from (\S+)", process.stdout.readline())
            if not address:
                raise Failure(f"`{port_forward}` does not listen")
            response = fetch(f"http://{address[1]}/file", timeout=WAIT_SECONDS)
            expect(response.ok, f"`{port_forward}` gives {response}")
            return response.body
        finally:
            process.terminate()
