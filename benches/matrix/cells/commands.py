"""The commands of `kuorum ctl`, whose own CPU time counts too."""

from collections.abc import Callable, Iterator
from functools import partial

from matrix.fixtures import EARLY_SNAPSHOT
from matrix.flags import ENCRYPTION_FILE, QUIET
from matrix.objects import SHARED, SINGLES
from matrix.subject import Cell, Subject

WITHOUT_ARGUMENTS = [
    "alarm disarm",
    "alarm list",
    "deleted",
    "feature-level raise",
    "feature-level show",
    "hashkv",
    "health",
    "kubernetes-version show",
    "member list",
    "prefix list",
    "status",
    "top",
    "usage",
]
TENANT = "/tenant"


def command(line: str, subject: Subject) -> None:
    with subject.measured():
        subject.ctl(*line.split())


def save_snapshot(subject: Subject) -> None:
    file = subject.cluster.directory / "whole.snapshot"
    with subject.measured():
        subject.ctl("snapshot", "save", file)
        subject.result_bytes += file.stat().st_size
    file.unlink()


def raise_version(subject: Subject) -> None:
    """Names the version that the cluster has, because a new cluster has the latest."""
    command("kubernetes-version raise {major}.{minor}".format(**subject.send("GET", "/version")), subject)


def one_step(steps: list[str], measured: int, subject: Subject) -> None:
    """Runs commands that undo each other, and measures one of them."""
    values = {"backend": subject.backend.url, "snapshot": subject.cluster.directory / EARLY_SNAPSHOT}
    for number, step in enumerate(steps):
        if number == measured:
            command(step.format(**values), subject)
        else:
            subject.ctl(*step.format(**values).split())


def recover_object(subject: Subject) -> None:
    word = subject.new_word()
    with subject.temporary("configmaps", word=word) as path:
        subject.remove(path)
        command(f"recover configmap/{word} --namespace {SHARED} --yes", subject)


def recover_namespace(subject: Subject) -> None:
    word = subject.new_word()
    with subject.temporary("namespaces", word=word) as path:
        subject.create("configmaps", namespace=word)
        subject.remove(path)
        command(f"recover --namespace {word} --yes", subject)


def reencrypt(subject: Subject) -> None:
    resource = "{resource}.{group}".format(**SINGLES)
    command(f"reencrypt {resource} --encryption-provider-config {subject.cluster.directory / ENCRYPTION_FILE}", subject)


def compact(subject: Subject) -> None:
    """Discards one change. The run before the samples has discarded the rest of the history."""
    changed = subject.send("PATCH", subject.path("configmaps"), {"data": {"change": subject.new_word()}})
    command(f"compact {changed['metadata']['resourceVersion']}", subject)


def cells() -> Iterator[Cell]:
    # The learner's address is the backend's, which is no member, so nothing is replicated to it.
    learner = [
        "member add extra --learner --peer-urls {backend}",
        "member update extra --peer-urls {backend}",
        "member remove extra",
    ]
    tenant = [
        f"prefix restore {{snapshot}} --from-prefix /registry --etcd-prefix {TENANT} --yes",
        f"prefix drop {TENANT} --yes",
    ]

    runs: dict[str, Callable[[Subject], None]] = {
        **{name: partial(command, name) for name in WITHOUT_ARGUMENTS},
        "forget-front-ends": partial(command, "forget-front-ends --except 127.0.0.1 --yes"),
        "history": partial(command, f"history pod/{QUIET} --namespace {SHARED}"),
        "kubernetes-version raise": raise_version,
        "member add": partial(one_step, learner, 0),
        "member update": partial(one_step, learner, 1),
        "member remove": partial(one_step, learner, 2),
        "prefix restore": partial(one_step, tenant, 0),
        "prefix drop": partial(one_step, tenant, 1),
        "recover: a namespace": recover_namespace,
        "recover: an object": recover_object,
        "reencrypt": reencrypt,
        "snapshot save": save_snapshot,
        "verbosity": partial(command, "verbosity 0"),
        # This must be the last of all cells, because others read the history.
        "compact": compact,
    }
    return (Cell(f"ctl {name}", run) for name, run in runs.items())
