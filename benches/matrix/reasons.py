"""Why an operation has no cell, and why a cell may grow. In a pattern, `*` stands for any text."""

from fnmatch import fnmatchcase

# Each reason, with the patterns of the operations that have no cell.
UNMEASURED = {
    "It decides the same for every request, so no other cell could run beside it.": [
        "plugin AlwaysDeny",
        "authorizer AlwaysAllow",
        "authorizer AlwaysDeny",
    ],
    "It acts only in Kubernetes 1.36, where it looks up one object by its name.": [
        "plugin JobValidation",
        "plugin PodGroupWorkloadExists",
    ],
    "It deletes a request after 15 minutes. `create podcertificaterequests` includes setting that timer.": [
        "controller podcertificaterequest-cleaner",
    ],
    "It copies or reads all data by its purpose, or only files.": [
        "ctl backup *",
        "ctl snapshot export",
        "ctl snapshot import",
        "ctl snapshot restore",
        "ctl snapshot status",
    ],
    "It needs a second member, and these clusters have one.": [
        "ctl member promote",
        "ctl member replace",
        "ctl move-leader",
    ],
    "It drops or profiles the whole process's memory, or samples it for a given time.": [
        "page /debug/cache/evict",
        "page /debug/pprof/{*profile}",
    ],
    "It responds with 404.": ["page /openapi/v3/", "page /version/{*rest}"],
}

# Each reason, with the patterns of the cells that may grow, as `BACKGROUND: CELL`. These touch what grows.
INHERENT = {
    "It reads all keys by its purpose.": ["*: ctl hashkv", "*: ctl prefix list", "*: ctl usage"],
    "It must evaluate the Pods of the namespace. PodSecurity stops at 3,000, as upstream.": [
        "objects: controller resourcequota: a new quota in the crowded namespace",
        "objects: plugin PodSecurity: a stricter level for the crowded namespace",
    ],
    "Each of the subject's bindings, or of the namespace's LimitRanges or quotas, may apply and must be checked.": [
        "objects: authorizer RBAC: denied to a subject of many bindings",
        "configuration: plugin LimitRanger: among many LimitRanges",
        "configuration: plugin ResourceQuota: among many quotas for other kinds",
    ],
    "A recovery may concern any kind, so it reads all CRDs.": ["configuration: ctl recover: *"],
}
# The same for growth that an index could remove, at a price that has not been paid.
ACCEPTED = {
    "A selector is tested on each object in its scope, without decoding it. An index of labels and fields would take "
    "memory for every object.": [
        "objects: list *: by label",
        "objects: list pods: by phase",
        "objects: controller clusterrole-aggregation",
    ],
    "A resumed watch passes over an index entry for each change that it has missed, and reads the few that a Bloom "
    "filter of labels cannot rule out. Lists of revisions for each object and label would take far more memory.": [
        "objects: watch pods: resume by *",
        "history: watch pods: resume by *",
        "history: watch configmaps: resume by name",
    ],
    "It searches the change log, which is in the order of revisions. An index by key would add a row to every write.": [
        "*: ctl deleted",
        "objects: ctl history",
        "history: ctl history",
        "history: ctl recover: *",
    ],
    "It decodes every object that may be a dependent, to read its owners: those of an object's namespace, or for a "
    "namespace the cluster-scoped ones. It also searches the change log. The store cannot index owners, because it "
    "does not read values, which may be encrypted.": [
        "objects: ctl recover: *",
    ],
    "It must know the clusters around and within its prefix, and gets them as `ctl prefix list` does, by two scans of "
    "all keys. A table of clusters and their sizes would add work to every write.": [
        "*: ctl prefix drop",
        "*: ctl prefix restore",
    ],
    "When a ServiceCIDR goes, which is rare, each front-end decodes all Services and ServiceCIDRs to warn of addresses "
    "outside of the ranges. Unless another range covers it, the controller also tests the name of each IPAddress, "
    "because names are not in the order of addresses.": [
        "*: delete servicecidrs",
        "*: deletecollection servicecidrs: by name",
        "*: controller service-cidr: an unused range",
        "*: controller service-cidr: a range within another",
    ],
    "A new, changed or deleted spec decodes all FlowSchemas and priority levels, and configures the engine anew, as "
    "upstream. For a level, the FlowSchemas are decoded once more, to find those that refer to it.": [
        f"configuration: {verb} {resource}*"
        for verb in ("create", "delete", "deletecollection")
        for resource in ("flowschemas", "prioritylevelconfigurations")
    ],
    "The first request after a change of a policy or binding joins them all again. It compiles only the changed one.": [
        "configuration: patch *admissionpolic*: the next request",
    ],
}
GROWING = INHERENT | {f"Accepted: {reason}": patterns for reason, patterns in ACCEPTED.items()}


def matches(name: str, patterns: list[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def reason_for(name: str, reasons: dict[str, list[str]]) -> str | None:
    return next((reason for reason, patterns in reasons.items() if matches(name, patterns)), None)
