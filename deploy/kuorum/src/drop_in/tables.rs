//! The flags of kube-apiserver and etcd that change nothing in kuorum. `docs/compatibility.md` has the same rows.

use super::foreign::Flags;
use super::foreign::Takes::{Anything, Only};

pub const KUBE_APISERVER: &[Flags] = &[
    Flags {
        names: &["etcd-count-metric-poll-period", "etcd-db-metric-poll-interval"],
        takes: Anything,
        why: "nothing is polled",
    },
    Flags {
        names: &["etcd-compaction-interval"],
        takes: Anything,
        why: "members compact by their --auto-compaction-retention",
    },
    Flags {
        names: &["etcd-healthcheck-timeout", "etcd-readycheck-timeout"],
        takes: Anything,
        why: "health checks never wait for the store",
    },
    Flags {
        names: &["storage-initialization-timeout"],
        takes: Anything,
        why: "a front-end is not ready until it has loaded everything",
    },
    Flags { names: &["livez-grace-period"], takes: Anything, why: "/livez passes as soon as the front-end listens" },
    Flags { names: &["storage-media-type"], takes: Anything, why: "objects are stored as JSON" },
    Flags { names: &["lease-reuse-duration-seconds"], takes: Anything, why: "each key has its own time to live" },
    Flags {
        names: &["watch-cache", "watch-cache-sizes", "default-watch-cache-size"],
        takes: Anything,
        why: "everything is cached",
    },
    Flags { names: &["delete-collection-workers"], takes: Anything, why: "the number is fixed" },
    Flags { names: &["apiserver-count"], takes: Anything, why: "front-ends find each other by leases" },
    Flags { names: &["permit-address-sharing"], takes: Anything, why: "SO_REUSEADDR is always set" },
    Flags {
        names: &["shutdown-watch-termination-grace-period"],
        takes: Anything,
        why: "watches end together, after --shutdown-delay-duration",
    },
    Flags { names: &["v", "vmodule"], takes: Anything, why: "--log-level says what is logged" },
    Flags {
        names: &[
            "log-flush-frequency",
            "log-json-info-buffer-size",
            "log-json-split-stream",
            "log-text-info-buffer-size",
            "log-text-split-stream",
        ],
        takes: Anything,
        why: "logs go to standard error, unbuffered",
    },
    Flags { names: &["show-hidden-metrics-for-version"], takes: Anything, why: "no metric is hidden" },
    Flags {
        names: &["profiling", "contention-profiling", "debug-socket-path"],
        takes: Anything,
        why: "there are no Go profiles; use perf",
    },
    Flags {
        names: &["peer-advertise-ip", "peer-advertise-port", "peer-ca-file"],
        takes: Anything,
        why: "front-ends never proxy to each other",
    },
    Flags {
        names: &[
            "coordinated-leadership-lease-duration",
            "coordinated-leadership-renew-deadline",
            "coordinated-leadership-retry-period",
        ],
        takes: Anything,
        why: "coordinated leader election is off",
    },
    Flags {
        names: &[
            "emulation-forward-compatible",
            "runtime-config-emulation-forward-compatible",
            "min-compatibility-version",
        ],
        takes: Anything,
        why: "no older version is emulated",
    },
    Flags { names: &["kubelet-read-only-port"], takes: Anything, why: "kubelets are reached over HTTPS" },
    Flags { names: &["kubelet-port"], takes: Only(&["10250"]), why: "the port is the one in the Node's status" },
    Flags { names: &["etcd-prefix"], takes: Only(&["/registry"]), why: "a store holds one cluster" },
    Flags { names: &["storage-backend"], takes: Only(&["etcd3"]), why: "there is one kind of store" },
    Flags {
        names: &["enable-garbage-collector"],
        takes: Only(&["true"]),
        why: "deletions always follow their propagation policy",
    },
    Flags { names: &["disable-http2-serving"], takes: Only(&["false"]), why: "HTTP/2 is always offered" },
    Flags { names: &["permit-port-sharing"], takes: Only(&["false"]), why: "each front-end has a port of its own" },
    Flags { names: &["enable-logs-handler"], takes: Only(&["false"]), why: "/logs is not served" },
    Flags {
        names: &["kubernetes-service-node-port"],
        takes: Only(&["0"]),
        why: "the kubernetes Service is of type ClusterIP",
    },
    Flags { names: &["insecure-port"], takes: Only(&["0"]), why: "the API is served over TLS only" },
    Flags { names: &["emulated-version"], takes: Only(&["1.36", "kube=1.36"]), why: "no older version is emulated" },
    Flags {
        names: &["runtime-config"],
        takes: Only(&["api/ga=true", "api/beta=false", "api/alpha=false"]),
        why: "exactly the default APIs of 1.36 are served",
    },
    Flags { names: &["etcd-servers-overrides"], takes: Only(&[]), why: "all resources are in one store" },
    Flags { names: &["tls-curve-preferences"], takes: Only(&[]), why: "the curves are X25519, P-256 and P-384" },
    Flags {
        names: &["allow-metric-labels", "allow-metric-labels-manifest", "disabled-metrics"],
        takes: Only(&[]),
        why: "drop metrics and labels in the scraper",
    },
    Flags { names: &["tracing-config-file"], takes: Only(&[]), why: "traces are not exported" },
];

pub const ETCD: &[Flags] = &[
    Flags { names: &["wal-dir"], takes: Anything, why: "the raft log is in --data-dir" },
    Flags {
        names: &["max-wals", "max-snapshots"],
        takes: Anything,
        why: "one snapshot is kept, and the log behind it",
    },
    Flags {
        names: &["watch-progress-notify-interval", "experimental-watch-progress-notify-interval"],
        takes: Anything,
        why: "front-ends ask for progress when they need it",
    },
    Flags {
        names: &["feature-gates", "experimental-initial-corrupt-check"],
        takes: Anything,
        why: "etcd's gates do not apply; members are compared every --corrupt-check-time",
    },
    Flags {
        names: &["logger", "metrics", "enable-pprof"],
        takes: Anything,
        why: "there is one logger and one set of metrics, and there are no Go profiles",
    },
    Flags {
        names: &["client-cert-auth", "peer-client-cert-auth"],
        takes: Only(&["true"]),
        why: "TLS always needs a client certificate",
    },
    Flags { names: &["auto-compaction-mode"], takes: Only(&["periodic"]), why: "history is kept by time" },
    Flags { names: &["log-outputs"], takes: Only(&["default", "stderr"]), why: "logs go to standard error" },
    Flags {
        names: &["auto-tls", "peer-auto-tls"],
        takes: Only(&["false"]),
        why: "`kuorum pki init` makes certificates",
    },
    Flags {
        names: &["force-new-cluster"],
        takes: Only(&["false"]),
        why: "`kuorum ctl snapshot restore` makes a new cluster",
    },
    Flags { names: &["config-file"], takes: Only(&[]), why: "--config takes a YAML file with flag names as keys" },
];
