//! The flags of kube-apiserver since 1.30 that have no effect in kuorum.

use crate::drop_in::compaction;
use crate::drop_in::unsupported::Accepts::{Anything, Checked, Only};
use crate::drop_in::unsupported::FlagGroup;

pub const KUBE_APISERVER: &[FlagGroup] = &[
    FlagGroup {
        names: &["etcd-count-metric-poll-period", "etcd-db-metric-poll-interval"],
        accepts: Anything,
        reason: "storage metrics are not polled",
    },
    FlagGroup {
        names: &["etcd-compaction-interval"],
        accepts: Checked("with any value; `dev` and `standalone` apply it", |values| Ok(compaction::advice(values))),
        reason: "store members compact according to --auto-compaction-retention",
    },
    FlagGroup {
        names: &["etcd-healthcheck-timeout", "etcd-readycheck-timeout"],
        accepts: Anything,
        reason: "health checks never wait for the store",
    },
    FlagGroup {
        names: &["storage-initialization-timeout"],
        accepts: Anything,
        reason: "a front-end is not ready until its caches have synced",
    },
    FlagGroup {
        names: &["livez-grace-period"],
        accepts: Anything,
        reason: "/livez passes as soon as the front-end listens",
    },
    FlagGroup {
        names: &["storage-media-type"],
        accepts: Anything,
        reason: "objects are stored as JSON",
    },
    FlagGroup {
        names: &["storage-compression-config"],
        accepts: Anything,
        reason: "the store compresses its files itself",
    },
    FlagGroup {
        names: &["enable-endpoint-load-metrics"],
        accepts: Anything,
        reason: "it needs the feature gate RequestCostAggregation, which is not built",
    },
    FlagGroup {
        names: &["lease-reuse-duration-seconds"],
        accepts: Anything,
        reason: "TTLs are set per key, without etcd leases",
    },
    FlagGroup {
        names: &["watch-cache", "default-watch-cache-size", "watch-cache-max-events"],
        accepts: Anything,
        reason: "resources are cached if they fit; see --watch-cache-sizes and --memory-limit",
    },
    FlagGroup {
        names: &["apiserver-count"],
        accepts: Anything,
        reason: "front-ends discover each other through leases",
    },
    FlagGroup {
        names: &["permit-address-sharing"],
        accepts: Anything,
        reason: "SO_REUSEADDR is always set",
    },
    FlagGroup {
        names: &["vmodule"],
        accepts: Anything,
        reason: "the level of a module is set with --log-level",
    },
    FlagGroup {
        names: &[
            "logtostderr",
            "alsologtostderr",
            "log-flush-frequency",
            "log-json-info-buffer-size",
            "log-json-split-stream",
            "log-text-info-buffer-size",
            "log-text-split-stream",
        ],
        accepts: Anything,
        reason: "logs go to standard error, unbuffered",
    },
    FlagGroup {
        names: &["show-hidden-metrics-for-version"],
        accepts: Anything,
        reason: "no metric is hidden",
    },
    FlagGroup {
        names: &["contention-profiling", "debug-socket-path"],
        accepts: Anything,
        reason: "only CPU and heap profiles are served, on the secure port",
    },
    FlagGroup {
        names: &["peer-advertise-ip", "peer-advertise-port", "peer-ca-file"],
        accepts: Anything,
        reason: "front-ends never proxy to each other",
    },
    FlagGroup {
        names: &[
            "coordinated-leadership-lease-duration",
            "coordinated-leadership-renew-deadline",
            "coordinated-leadership-retry-period",
        ],
        accepts: Anything,
        reason: "front-ends choose the one that holds the elections with the default timers",
    },
    FlagGroup {
        names: &[
            "cloud-provider",
            "cloud-config",
            "cloud-provider-gce-lb-src-cidrs",
            "cloud-provider-gce-l7lb-src-cidrs",
        ],
        accepts: Anything,
        reason: "Kubernetes no longer has built-in cloud providers",
    },
    FlagGroup {
        names: &["kubelet-https"],
        accepts: Only(&["true"]),
        reason: "kubelets are reached over HTTPS",
    },
    FlagGroup {
        names: &["kubelet-read-only-port"],
        accepts: Anything,
        reason: "kubelets are reached over HTTPS",
    },
    FlagGroup {
        names: &["kubelet-port"],
        accepts: Only(&["10250"]),
        reason: "the kubelet port is read from the Node's status",
    },
    FlagGroup {
        names: &["storage-backend"],
        accepts: Only(&["etcd3"]),
        reason: "the kuorum store is the only storage backend",
    },
    FlagGroup {
        names: &["enable-garbage-collector"],
        accepts: Only(&["true"]),
        reason: "deletions always follow their propagation policy",
    },
    FlagGroup {
        names: &["enable-logs-handler"],
        accepts: Only(&["false"]),
        reason: "/logs is not served",
    },
    FlagGroup {
        names: &["kubernetes-service-node-port"],
        accepts: Only(&["0"]),
        reason: "the kubernetes Service is of type ClusterIP",
    },
    FlagGroup {
        names: &["insecure-port"],
        accepts: Only(&["0"]),
        reason: "the API is served over TLS only",
    },
    FlagGroup {
        names: &["etcd-servers-overrides"],
        accepts: Checked("if it is well-formed", check_overrides),
        reason: "all resources are kept in a single store, which rejects Events while it still has room for other \
                 objects, and whose --prefix-quota-bytes=/registry/GROUP/RESOURCE=BYTES limits any resource",
    },
];

/// Checks the syntax of `--etcd-servers-overrides`, and returns a remark that names the resources.
fn check_overrides(overrides: &[&str]) -> Result<Option<String>, String> {
    let mut resources = Vec::new();
    for text in overrides {
        match text.split('#').collect::<Vec<_>>()[..] {
            [resource, servers]
                if resource.matches('/').count() == 1 && !resource.ends_with('/') && !servers.is_empty() =>
            {
                resources.push(resource);
            }
            _ => return Err(format!("{text:?} is not of the form group/resource#servers")),
        }
    }
    Ok(Some(format!("--etcd-servers also holds {}", resources.join(", "))))
}
