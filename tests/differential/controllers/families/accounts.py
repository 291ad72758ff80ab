"""The controllers of token Secrets, and of the ServiceAccount and the root CA that every namespace has."""

import base64
from random import Random

from ....support.testbed import Request
from ..history import History, Object

TOKEN_KEYS = ["token", "ca.crt", "namespace"]
OWN_VALUE = base64.b64encode(b"own").decode()


def tokens(history: History, random: Random) -> None:
    account = history.new("ServiceAccount", held=random.random() < 0.2)
    secrets = [history.new("Secret", held=random.random() < 0.2) for _ in range(random.randint(1, 3))]
    history.step(account.create(secrets=[{"name": each.name} for each in secrets if random.random() < 0.5]))
    history.step(*(_create_token(random, each, account) for each in secrets))

    secret = random.choice(secrets)
    changes = [
        [secret.delete()],
        [secret.patch(data={random.choice(TOKEN_KEYS): random.choice([None, OWN_VALUE])})],
        [account.delete()],
        [account.delete(), account.create()],
    ]
    for change in random.sample(changes, 2):
        history.step(*change)
    history.release_all()


def defaults(history: History, random: Random) -> None:
    namespace = history.new("Namespace")
    history.step(namespace.create())

    account = Object("ServiceAccount", "default", namespace.name)
    root_ca = Object("ConfigMap", "kube-root-ca.crt", namespace.name)
    changes = [
        account.delete(),
        account.patch(secrets=[{"name": "own"}]),
        root_ca.delete(),
        root_ca.patch(data={"ca.crt": random.choice([None, "own"])}),
        root_ca.patch(data={"extra": "own"}),
        root_ca.patch(metadata={"annotations": {"kubernetes.io/description": random.choice([None, "own"])}}),
        root_ca.patch(metadata={"annotations": {"extra": "own"}}),
    ]
    for change in random.sample(changes, 3):
        history.step(change)


def _create_token(random: Random, secret: Object, account: Object) -> Request:
    annotations = {"kubernetes.io/service-account.name": account.name if random.random() < 0.85 else "missing"}
    if random.random() < 0.4:
        annotations["kubernetes.io/service-account.uid"] = random.choice([account.uid, "wrong"])
    return secret.create(
        type="kubernetes.io/service-account-token" if random.random() < 0.85 else "Opaque",
        metadata={"annotations": annotations},
        data={key: OWN_VALUE for key in [*TOKEN_KEYS, "extra"] if random.random() < 0.25},
    )
