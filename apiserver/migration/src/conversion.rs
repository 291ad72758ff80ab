//! What imports and exports share: their input, output and options, and the handling of each key's outcome.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_encryption::{ENCRYPTED_PREFIX, ReencryptError, Reencryptor};
use kuorum_proto::Record;
use kuorum_proto::prefix::Prefix;

use crate::keys::Resource;
use crate::report::{Reason, Report, printable};

/// The records of a source. After its end, the iterator keeps returning `None`.
pub type Records<'a> = Box<dyn Iterator<Item = io::Result<Record>> + 'a>;

/// A store at one revision.
pub trait Source {
    fn revision(&self) -> u64;

    /// Returns the keys with this prefix, in the same order on every call.
    fn records(&self, prefix: &[u8]) -> Records<'_>;
}

/// Receives the result.
pub trait Sink {
    /// Returns the reason if the target cannot hold a record, which then counts as unreadable.
    fn check(&self, _record: &Record) -> Result<(), String> {
        Ok(())
    }

    /// Stores a record. Keys come in any order.
    fn put(&mut self, record: &Record) -> io::Result<()>;

    /// Is called for each key of the sources, whatever becomes of it.
    fn advance(&mut self) {}
}

/// The settings of an import or export.
pub struct Options {
    /// The cluster's prefix, in the source and in the result.
    pub prefix: Prefix,
    pub encryption: Reencryptor,
    pub on_unreadable: OnUnreadable,
}

/// What becomes of a value that cannot be decrypted or decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnUnreadable {
    Stop,
    /// It is reported and left out.
    Skip,
    /// It is reported, and an import copies it to its object's key, where reading it fails.
    Keep,
}

/// Why an import or export stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot convert {key}: {cause}")]
    Unreadable { key: String, cause: String },
    #[error("cannot convert {key}: {cause}")]
    Encryption { key: String, cause: ReencryptError },
    #[error("the source has no Kubernetes objects below {prefix}. {hint}")]
    NoObjects { prefix: Prefix, hint: String },
    #[error("the snapshot was saved while the cluster {0} was being restored or dropped, and has only a part of it")]
    Incomplete(Prefix),
}

/// What becomes of one key of a source.
pub(crate) enum Outcome {
    Converted(Converted),
    /// The value is copied. `record` may have another key than the source's `key`.
    Kept {
        key: Bytes,
        record: Record,
        reason: Reason,
    },
    LeftOut {
        key: Bytes,
        reason: Reason,
    },
    /// `record` has the source's value under the object's new key.
    Undecoded {
        key: Bytes,
        record: Record,
        cause: String,
    },
    Failed {
        key: Bytes,
        cause: ReencryptError,
    },
}

/// An object in the other store's format.
pub(crate) struct Converted {
    pub source_key: Bytes,
    pub was_encrypted: bool,
    pub resource: Arc<Resource>,
    pub record: Record,
    /// The API version in which the source has it, if the value was decoded.
    pub source_version: Option<String>,
    pub dropped_fields: Vec<String>,
    pub crd_missing: bool,
}

impl Converted {
    /// The result keeps the revisions and the TTL of `source`.
    pub fn new(source: &Record, resource: Arc<Resource>, key: Bytes, value: Bytes) -> Self {
        Converted {
            source_key: source.key.clone(),
            was_encrypted: source.value.starts_with(ENCRYPTED_PREFIX),
            resource,
            record: Record { key, value, ..source.clone() },
            source_version: None,
            dropped_fields: Vec::new(),
            crd_missing: false,
        }
    }
}

/// Wraps the reason why one value cannot be converted.
pub(crate) fn unreadable(cause: impl ToString) -> ReencryptError {
    ReencryptError::Value(cause.to_string())
}

/// Writes outcomes to the sink, and counts them in the report.
pub(crate) struct Output<'a> {
    pub options: &'a Options,
    pub sink: &'a mut dyn Sink,
    pub report: Report,
}

impl Output<'_> {
    pub fn accept(&mut self, outcome: Outcome) -> Result<(), Error> {
        self.sink.advance();
        match self.check(outcome) {
            Outcome::Converted(converted) => {
                self.sink.put(&converted.record)?;
                self.count(converted);
            }
            Outcome::Kept { key, record, reason } => {
                self.sink.put(&record)?;
                self.report.kept.add(reason, &self.options.prefix, &key);
            }
            Outcome::LeftOut { key, reason } => self.report.left_out.add(reason, &self.options.prefix, &key),
            Outcome::Undecoded { key, record, cause } => {
                self.sink.put(&record)?;
                self.report.add_unreadable(&key, cause);
            }
            Outcome::Failed { key, cause: ReencryptError::Value(cause) }
                if self.options.on_unreadable != OnUnreadable::Stop =>
            {
                self.report.add_unreadable(&key, cause);
            }
            Outcome::Failed { key, cause } => return Err(Error::at(&key, cause)),
        }
        Ok(())
    }

    fn count(&mut self, converted: Converted) {
        let is_encrypted = converted.record.value.starts_with(ENCRYPTED_PREFIX);
        let counts = self.report.resources.entry(converted.resource.name.clone()).or_default();
        counts.objects += 1;
        counts.bytes += converted.record.size_bytes();
        counts.crd_missing = converted.crd_missing;
        counts.encrypted += u64::from(is_encrypted);
        counts.decrypted += u64::from(converted.was_encrypted && !is_encrypted);
        if let Some(version) = converted.source_version {
            *counts.versions.entry(version).or_default() += 1;
        }

        converted
            .dropped_fields
            .into_iter()
            .for_each(|field| counts.add_dropped_field(field));
    }

    /// Turns a record that the sink cannot hold into a failure.
    fn check(&self, outcome: Outcome) -> Outcome {
        match &outcome {
            Outcome::Converted(Converted { source_key: key, record, .. })
            | Outcome::Kept { key, record, .. }
            | Outcome::Undecoded { key, record, .. } => match self.sink.check(record) {
                Ok(()) => outcome,
                Err(cause) => Outcome::Failed { key: key.clone(), cause: unreadable(cause) },
            },
            _ => outcome,
        }
    }

    /// Returns the report, unless the prefix seems to be wrong.
    pub fn finish(self) -> Result<Report, Error> {
        if !self.report.resources.is_empty() || !self.report.unreadable.is_empty() {
            return Ok(self.report);
        }

        let Report { other_clusters, kept, .. } = self.report;
        let directories: Vec<&str> = kept.iter().map(|group| group.directory.as_str()).take(20).collect();
        let hint = match (Vec::from_iter(other_clusters).join(", "), directories.join(", ")) {
            (clusters, _) if !clusters.is_empty() => format!("Set --etcd-prefix to one that it has: {clusters}"),
            (_, directories) if !directories.is_empty() => {
                format!("Check --etcd-prefix. It has keys below {directories}")
            }
            _ => "It is empty".to_owned(),
        };
        Err(Error::NoObjects { prefix: self.options.prefix.clone(), hint })
    }
}

impl Error {
    pub(crate) fn at(key: &[u8], cause: ReencryptError) -> Self {
        match cause {
            ReencryptError::Value(cause) => Error::Unreadable { key: printable(key), cause },
            cause => Error::Encryption { key: printable(key), cause },
        }
    }
}
