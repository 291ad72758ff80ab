//! The flags of etcd 3.4 to 3.6 that have no effect in kuorum.

use crate::drop_in::unsupported::Accepts::{Anything, AtLeast, Only};
use crate::drop_in::unsupported::FlagGroup;

pub const ETCD: &[FlagGroup] = &[
    FlagGroup {
        names: &["wal-dir"],
        accepts: Anything,
        reason: "the Raft log is always stored in --data-dir",
    },
    FlagGroup {
        names: &["max-wals", "max-snapshots"],
        accepts: Anything,
        reason: "one snapshot is kept, and the log from --snapshot-catchup-entries before it",
    },
    FlagGroup {
        names: &[
            "backend-batch-interval",
            "backend-batch-limit",
            "backend-bbolt-freelist-type",
            "experimental-backend-bbolt-freelist-type",
            "bootstrap-defrag-threshold-megabytes",
            "experimental-bootstrap-defrag-threshold-megabytes",
            "memory-mlock",
            "experimental-memory-mlock",
            "experimental-txn-mode-write-with-shared-buffer",
            "experimental-stop-grpc-service-on-defrag",
        ],
        accepts: Anything,
        reason: "the storage engine is RocksDB, not bbolt",
    },
    FlagGroup {
        names: &[
            "compaction-batch-limit",
            "experimental-compaction-batch-limit",
            "compaction-sleep-interval",
            "experimental-compaction-sleep-interval",
        ],
        accepts: Anything,
        reason: "compacted history is deleted in batches of a fixed size",
    },
    FlagGroup {
        names: &["watch-progress-notify-interval", "experimental-watch-progress-notify-interval"],
        accepts: Anything,
        reason: "front-ends request progress notifications on demand",
    },
    FlagGroup {
        names: &["experimental-enable-lease-checkpoint", "experimental-enable-lease-checkpoint-persist"],
        accepts: Anything,
        reason: "TTLs are set per key, without etcd leases",
    },
    FlagGroup {
        names: &[
            "feature-gates",
            "experimental-initial-corrupt-check",
            "experimental-compact-hash-check-enabled",
            "compact-hash-check-time",
            "experimental-compact-hash-check-time",
        ],
        accepts: Anything,
        reason: "etcd's feature gates do not apply; logs are always compared before a member serves, and states every --corrupt-check-time",
    },
    FlagGroup {
        names: &["pre-vote", "initial-election-tick-advance"],
        accepts: Anything,
        reason: "elections are tuned with --election-timeout only",
    },
    FlagGroup {
        names: &["strict-reconfig-check"],
        accepts: Anything,
        reason: "a membership change that would lose the quorum is always rejected",
    },
    FlagGroup {
        names: &["max-learners", "experimental-max-learners"],
        accepts: Anything,
        reason: "learners count toward the limit of 15 members",
    },
    FlagGroup {
        names: &["downgrade-check-time", "experimental-downgrade-check-time", "next-cluster-version-compatible"],
        accepts: Anything,
        reason: "upgrades and downgrades follow the feature level",
    },
    FlagGroup {
        names: &[
            "grpc-keepalive-min-time",
            "grpc-keepalive-interval",
            "grpc-keepalive-timeout",
            "raft-read-timeout",
            "raft-write-timeout",
        ],
        accepts: Anything,
        reason: "the timeouts of connections are fixed",
    },
    FlagGroup {
        names: &["socket-reuse-address", "socket-reuse-port"],
        accepts: Anything,
        reason: "SO_REUSEADDR is always set, and SO_REUSEPORT never",
    },
    FlagGroup {
        names: &[
            "logger",
            "log-outputs",
            "log-output",
            "log-package-levels",
            "debug",
            "enable-log-rotation",
            "log-rotation-config-json",
        ],
        accepts: Anything,
        reason: "logs go to standard error, at --log-level",
    },
    FlagGroup {
        names: &[
            "warning-apply-duration",
            "experimental-warning-apply-duration",
            "warning-unary-request-duration",
            "experimental-warning-unary-request-duration",
        ],
        accepts: Anything,
        reason: "slow applies and syncs are logged at fixed thresholds",
    },
    FlagGroup {
        names: &["metrics"],
        accepts: Anything,
        reason: "the set of metrics is fixed",
    },
    FlagGroup {
        names: &[
            "enable-distributed-tracing",
            "experimental-enable-distributed-tracing",
            "distributed-tracing-address",
            "experimental-distributed-tracing-address",
            "distributed-tracing-service-name",
            "experimental-distributed-tracing-service-name",
            "distributed-tracing-instance-id",
            "experimental-distributed-tracing-instance-id",
            "distributed-tracing-sampling-rate",
            "experimental-distributed-tracing-sampling-rate",
        ],
        accepts: Anything,
        reason: "traces are not exported",
    },
    FlagGroup {
        names: &[
            "enable-v2",
            "experimental-enable-v2v3",
            "v2-deprecation",
            "enable-grpc-gateway",
            "client-cert-file",
            "client-key-file",
        ],
        accepts: Anything,
        reason: "etcd's v2 API and its gRPC gateway are not served",
    },
    FlagGroup {
        names: &["cors"],
        accepts: Anything,
        reason: "no cross-origin request is allowed",
    },
    FlagGroup {
        names: &["auth-token", "auth-token-ttl", "bcrypt-cost"],
        accepts: Anything,
        reason: "clients authenticate with certificates, not with passwords and tokens",
    },
    FlagGroup {
        names: &["client-cert-auth", "peer-client-cert-auth"],
        accepts: Anything,
        reason: "TLS connections always require a client certificate, as in etcd with a trusted CA",
    },
    FlagGroup {
        names: &["max-txn-ops"],
        accepts: AtLeast(128),
        reason: "a transaction may have 512 operations; a limit below etcd's default cannot be enforced",
    },
    FlagGroup {
        names: &["host-whitelist"],
        accepts: Only(&["*"]),
        reason: "the Host header is not checked; use https:// URLs",
    },
    FlagGroup {
        names: &["peer-skip-client-san-verification", "experimental-peer-skip-client-san-verification"],
        accepts: Only(&["true"]),
        reason: "a peer's source address is not compared with its certificate; use --peer-cert-allowed-hostname",
    },
    FlagGroup {
        names: &["auto-tls", "peer-auto-tls"],
        accepts: Only(&["false"]),
        reason: "generate certificates with `kuorum pki init`",
    },
    FlagGroup {
        names: &["self-signed-cert-validity"],
        accepts: Anything,
        reason: "members do not generate certificates",
    },
    FlagGroup {
        names: &["proxy"],
        accepts: Only(&["off"]),
        reason: "a member is never a proxy",
    },
    FlagGroup {
        names: &[
            "proxy-failure-wait",
            "proxy-refresh-interval",
            "proxy-dial-timeout",
            "proxy-write-timeout",
            "proxy-read-timeout",
        ],
        accepts: Anything,
        reason: "a member is never a proxy",
    },
    FlagGroup {
        names: &["discovery", "discovery-srv", "discovery-endpoints"],
        accepts: Only(&[]),
        reason: "list the members in --initial-cluster",
    },
    FlagGroup {
        names: &[
            "discovery-fallback",
            "discovery-proxy",
            "discovery-srv-name",
            "discovery-token",
            "discovery-dial-timeout",
            "discovery-request-timeout",
            "discovery-keepalive-time",
            "discovery-keepalive-timeout",
            "discovery-insecure-transport",
            "discovery-insecure-skip-tls-verify",
            "discovery-cert",
            "discovery-key",
            "discovery-cacert",
            "discovery-user",
            "discovery-password",
        ],
        accepts: Anything,
        reason: "no discovery service is used",
    },
    FlagGroup {
        names: &["force-new-cluster"],
        accepts: Only(&["false"]),
        reason: "save this member's data with `kuorum ctl snapshot save FILE --data-dir DIR`, and create a \
                 new cluster from it with `kuorum ctl snapshot restore`",
    },
    FlagGroup {
        names: &["force-new-cluster-bump-amount"],
        accepts: Anything,
        reason: "it applies only to --force-new-cluster",
    },
];
