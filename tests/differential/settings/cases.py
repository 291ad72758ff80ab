"""Generates a case: a command line with its files, and the reloads that follow the start."""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from ..documents import Json, compact
from . import files

OIDC = "--oidc-issuer-url=$MOCK --oidc-client-id=a --oidc-ca-file=$DIR/others.crt"
PROXY_HEADERS = [
    "--requestheader-username-headers=X-Remote-User",
    "--requestheader-group-headers=X-Remote-Group",
    "--requestheader-extra-headers-prefix=X-Remote-Extra-",
]
OIDC_FLAGS = [
    "--oidc-required-claim=team=a",
    "--oidc-username-claim=email",
    "--oidc-username-prefix=o:",
    "--oidc-groups-claim=groups",
    "--oidc-groups-prefix=o:",
    "--oidc-signing-algs=RS256,ES256",
]
# Each line is valid, whatever the other flags are.
HARMLESS_FLAGS = [
    "--allow-privileged=false",
    "--enable-admission-plugins=AlwaysPullImages",
    "--default-not-ready-toleration-seconds=7",
    "--runtime-config=batch/v1/cronjobs=false,batch/v1beta1=false",
    "--enable-priority-and-fairness=false",
    "--feature-gates=AllowParsingUserUIDFromCertAuth=false",
    "--service-account-issuer=second",
    "--tls-min-version=VersionTLS13",
    "--cors-allowed-origins=^https://a$",
    "--strict-transport-security-directives=max-age=1,preload",
]
# Each line breaks, or comes close to, a rule in kube-apiserver's validation of options.
DOUBTFUL_FLAGS = [
    *OIDC_FLAGS,
    "--oidc-issuer-url=$MOCK",
    "--oidc-client-id=",
    f"{OIDC} --oidc-username-claim=",
    f"{OIDC} --oidc-signing-algs=HS256",
    f"{OIDC} --oidc-ca-file=$DIR/tokens",
    f"{OIDC} --service-account-issuer=$MOCK",
    "--authorization-mode=RBAC,RBAC",
    "--authorization-mode=Node,,RBAC",
    "--authorization-mode=Webhook",
    "--authorization-mode=ABAC",
    "--authorization-webhook-config-file=$DIR/working",
    "--authentication-token-webhook-config-file=$DIR/working --authentication-token-webhook-version=v2",
    "--service-account-issuer=",
    "--service-account-issuer=a --service-account-issuer=a",
    "--service-account-issuer=://a",
    "--service-account-jwks-uri=https://%zz",
    "--service-account-jwks-uri=/keys",
    "--service-account-key-file=$DIR/tokens",
    "--service-account-max-token-expiration=1m",
    "--service-account-signing-endpoint=$DIR/socket",
    "--requestheader-uid-headers=X-Uid",
    "--requestheader-uid-headers=X-Remote-Uid --feature-gates=RemoteRequestHeaderUID=false",
    "--requestheader-allowed-names=a,,b",
    "--requestheader-group-headers=a,",
    "--client-ca-file=$DIR/tokens",
    "--token-auth-file=$DIR/signing.key",
    "--enable-admission-plugins=Unknown",
    "--enable-admission-plugins=AlwaysPullImages,",
    "--enable-admission-plugins=EventRateLimit",
    "--enable-admission-plugins=ImagePolicyWebhook",
    "--enable-admission-plugins=Priority --disable-admission-plugins=Priority",
    "--admission-control=Priority",
    "--runtime-config=batsh/v1=false",
    "--runtime-config=batch/v9=false",
    "--runtime-config=batch=false",
    "--runtime-config=batch/v1/Jobs=false",
    "--runtime-config=api/beta",
    "--runtime-config=api/all=false",
    "--runtime-config=flowcontrol.apiserver.k8s.io/v1=false",
    "--feature-gates=Teleport=true",
    "--feature-gates=CRDValidationRatcheting=false",
    "--endpoint-reconciler-type=lease",
    "--endpoint-reconciler-type=lease --advertise-address=2001:db8::1",
    "--service-cluster-ip-range=10.0.0.0/30",
    "--service-cluster-ip-range=10.0.0.0/16,10.1.0.0/16",
    "--service-node-port-range=2-1",
    "--cors-allowed-origins=^a$,,^b$",
    "--cors-allowed-origins=a",
    "--strict-transport-security-directives=max-age",
    "--strict-transport-security-directives=preload,",
    "--goaway-chance=0.5",
    "--max-requests-inflight=0 --max-mutating-requests-inflight=0",
    "--request-timeout=-1s",
    "--livez-grace-period=-1s",
    "--apiserver-count=0",
    "--storage-media-type=text/plain",
    "--watch-cache-sizes=pods",
    "--tls-min-version=VersionTLS14",
    "--tls-cipher-suites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "--tls-sni-cert-key=$DIR/bob.crt,$DIR/front.key",
    "--kubelet-certificate-authority=$DIR/tokens",
    "--encryption-provider-config-automatic-reload",
    "--audit-log-path=$DIR/audit.log --audit-log-mode=later",
    "--audit-log-path=$DIR/audit.log --audit-log-mode=batch --audit-log-batch-max-size=0",
]
# The files that are not reloaded, and the flags that go with each.
STATIC_FILES: dict[str, tuple[Callable[[Random], Json], list[str]]] = {
    "audit-policy-file": (files.audit_policy, ["--audit-log-path=$DIR/audit.log"]),
    "encryption-provider-config": (files.encryption, []),
    "egress-selector-config-file": (files.egress, []),
    "tracing-config-file": (files.tracing, []),
    "authentication-token-webhook-config-file": (lambda _: files.kubeconfig("working"), []),
}
BUNDLES = ["clients", "clients+others", "others", "proxies", "clients+proxies", "proxies+others", "intermediate"]


@dataclass
class Case:
    """A file is named after its flag. Its content is a document, or the name of a bundle among the fixtures."""

    flags: list[str] = field(default_factory=list)
    files: dict[str, Json] = field(default_factory=lambda: {"client-ca-file": "clients"})
    reloads: list[tuple[str, Json]] = field(default_factory=list)

    def describe(self, step: int) -> str:
        """Step 0 is the start, and the others are the reloads."""
        lines = [" ".join(self.flags), *(f"--{flag}: {compact(content)}" for flag, content in self.files.items())]
        lines += [f"reload of --{flag}: {compact(content)}" for flag, content in self.reloads[:step][-1:]]
        return "\n".join(lines)


def generate(rng: Random) -> Case:
    """A start takes seconds, and a refusal or a reload much less. So a valid case has many settings and reloads."""
    case = Case()
    kinds = [_valid_flags, _valid_files, _doubtful_flags, _overridden_flags, _shared_ca, _mistaken_file]
    rng.choices(kinds, weights=[1, 3, 6, 2, 1, 6])[0](rng, case)
    return case


def _valid_flags(rng: Random, case: Case) -> None:
    _valid_rest(rng, case)
    case.flags += [*OIDC.split(), *files.some(rng, *OIDC_FLAGS, "--anonymous-auth=false")]
    modes = rng.choice(["AlwaysAllow", "Webhook,RBAC", "RBAC,Webhook", "ABAC,RBAC"])
    case.flags.append(f"--authorization-mode={modes}")
    if "Webhook" in modes:
        case.files["authorization-webhook-config-file"] = files.kubeconfig(rng.choice(["working", "broken"]))
    if "ABAC" in modes:
        case.files["authorization-policy-file"] = {"group": rng.choice(["dev", "*"]), "readonly": True}
    _reload_ca(rng, case)


def _valid_files(rng: Random, case: Case) -> None:
    _valid_rest(rng, case)
    anonymous, modes = files.anonymous_setting(rng), ["RBAC", *files.some(rng, "Node")]
    case.files["authentication-config"] = files.authentication(rng, anonymous)
    case.files["authorization-config"] = files.authorization(rng, modes, 0)
    for revision in range(1, 6):
        changed_modes = rng.choice([modes] * 6 + [["Node"], ["RBAC"], ["RBAC", "Node"], [*modes, "AlwaysAllow"]])
        document = files.authorization(rng, changed_modes, revision)
        _add_reload(case, "authorization-config", rng.choice([document, files.with_mistake(rng, document)]))
    for _ in range(4):
        # kube-apiserver takes ten seconds to accept issuers, and no time to reject them.
        document = files.authentication(rng, rng.choice([anonymous, files.anonymous_setting(rng)]))
        choices = [files.with_mistake(rng, document), files.with_mistake(rng, document), document | {"jwt": []}]
        _add_reload(case, "authentication-config", rng.choice(choices))
    _reload_ca(rng, case)
    rng.shuffle(case.reloads)


def _valid_rest(rng: Random, case: Case) -> None:
    case.flags += files.some(rng, *HARMLESS_FLAGS)
    case.flags += PROXY_HEADERS
    case.flags += files.some(rng, "--requestheader-allowed-names=front", "--requestheader-uid-headers=X-Remote-Uid")
    case.files["requestheader-client-ca-file"] = "proxies"
    for flag in files.some(rng, *STATIC_FILES):
        _add_static_file(rng, case, flag)
    _add_admission(case, dict(rng.sample(sorted(files.plugin_settings(rng).items()), 2)))


def _doubtful_flags(rng: Random, case: Case) -> None:
    case.flags += rng.choice(DOUBTFUL_FLAGS).split()


def _overridden_flags(rng: Random, case: Case) -> None:
    if rng.random() < 0.25:
        case.files["authorization-config"] = files.authorization(rng, ["RBAC"], 0)
        case.flags.append("--authorization-" + rng.choice(["mode=RBAC", "webhook-version=v1beta1"]))
    else:
        case.files["authentication-config"] = files.authentication(rng, files.anonymous_setting(rng))
        case.flags.append(rng.choice([*OIDC_FLAGS, *["--anonymous-auth=false", "--anonymous-auth=true"] * 2]))


def _shared_ca(rng: Random, case: Case) -> None:
    case.flags += [*PROXY_HEADERS, *files.some(rng, "--requestheader-allowed-names=front")]
    case.files = {"client-ca-file": rng.choice(BUNDLES), "requestheader-client-ca-file": rng.choice(BUNDLES)}


def _mistaken_file(rng: Random, case: Case) -> None:
    flag = rng.choice([*STATIC_FILES, "authentication-config", "authorization-config", *["admission"] * 2])
    if flag == "admission":
        name, settings = rng.choice(sorted(files.plugin_settings(rng).items()))
        _add_admission(case, {name: files.with_mistake(rng, settings)})
        return
    if flag == "authentication-config":
        case.files[flag] = files.authentication(rng, files.anonymous_setting(rng))
    elif flag == "authorization-config":
        case.files[flag] = files.authorization(rng, ["Node", "RBAC"], 0)
    else:
        _add_static_file(rng, case, flag)
    case.files[flag] = files.with_mistake(rng, case.files[flag])


def _add_static_file(rng: Random, case: Case, flag: str) -> None:
    document, flags = STATIC_FILES[flag]
    case.files[flag] = document(rng)
    case.flags += flags


def _add_admission(case: Case, settings: dict[str, Json]) -> None:
    case.files["admission-control-config-file"] = files.admission(settings)
    case.flags.append(f"--enable-admission-plugins={','.join(settings)}")


def _reload_ca(rng: Random, case: Case) -> None:
    flag = rng.choice(["client-ca-file", "requestheader-client-ca-file"])
    for bundle in rng.sample(BUNDLES, 2):
        _add_reload(case, flag, bundle)


def _add_reload(case: Case, flag: str, content: Json) -> None:
    """Skips content that the file has had before, because a server does not report a reload that changes nothing."""
    if content != case.files[flag] and (flag, content) not in case.reloads:
        case.reloads.append((flag, content))
