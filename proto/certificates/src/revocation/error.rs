//! The reasons for refusing a file of revocation lists.

/// A file that is damaged, or has something else.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevocationListError {
    #[error("not a revocation list")]
    NoList,
    #[error("a part of the file is damaged, or not a revocation list")]
    Damaged,
    #[error("the file has data outside of its PEM blocks: convert each list to PEM before joining them")]
    MixedEncodings,
}
