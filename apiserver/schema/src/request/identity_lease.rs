//! The label and annotations of a front-end's identity Lease, which `kuorum ctl` reads too.

/// The label on API server identity Leases.
pub const IDENTITY_LABEL: &str = "apiserver.kubernetes.io/identity";
/// The annotations on an identity Lease, for the status page: the front-end's `host:port`, and whether it is `ready`,
/// `not ready` or `stopped`.
pub const ADDRESS_ANNOTATION: &str = "kuorum/address";
pub const READINESS_ANNOTATION: &str = "kuorum/readiness";
/// The annotation on an identity Lease with the front-end's `kuorum_encryption::WriteKeys`, for `ctl reencrypt`.
pub const WRITE_KEYS_ANNOTATION: &str = "kuorum/encryption-write-keys";
/// The annotation on an identity Lease with the front-end's `kuorum_encryption::Keyring`, for `kuorum encryption`.
pub const KEYRING_ANNOTATION: &str = "kuorum/encryption-keys";
