//! Converts the records of kuorum's store to what kube-apiserver reads from etcd.

mod versions;

use std::collections::BTreeSet;

use bytes::Bytes;
use kuorum_cache::kubernetes_version::ClusterVersion;
use kuorum_cache::value;
use kuorum_encryption::ReencryptError;
use kuorum_proto::Record;
use kuorum_proto::kubernetes_version::VERSION_KEY;
use kuorum_proto::prefix::{INCOMPLETE_KEY, Prefix};
use kuorum_schema::codec;
use kuorum_schema::features::Release;

use crate::conversion::{Converted, Error, Options, Outcome, Output, Sink, Source, unreadable};
use crate::keys::{self, ObjectKey, Resource};
use crate::object;
use crate::parallel::convert_in_order;
use crate::report::{Reason, Report};
use versions::EarlierVersions;

/// Converts one cluster of a store. It blocks, and uses all cores.
pub fn export(source: &dyn Source, options: Options, sink: &mut dyn Sink) -> Result<Report, Error> {
    if source
        .records(&options.prefix.key(INCOMPLETE_KEY))
        .next()
        .transpose()?
        .is_some()
    {
        return Err(Error::Incomplete(options.prefix));
    }

    let clusters = find_clusters(source, &options.prefix)?;
    let superseded = find_superseded(source, &options.prefix)?;
    let versions = EarlierVersions::new(find_release(source, &options.prefix)?);
    let converter = Converter { options: &options, clusters, superseded, versions };
    let mut report = Report::new(&options.prefix, source.revision());
    let others = converter.clusters.iter().filter(|prefix| **prefix != options.prefix);
    report.other_clusters = others.map(Prefix::to_string).collect();

    let mut output = Output { options: &options, sink, report };
    convert_in_order(source.records(b""), |record| converter.convert(record), |outcome| output.accept(outcome))?;
    output.finish()
}

/// Returns the release that the cluster serves. One that this kuorum does not know is later than all others.
fn find_release(source: &dyn Source, prefix: &Prefix) -> Result<Release, Error> {
    let record = source.records(&prefix.key(VERSION_KEY)).next().transpose()?;
    let object = record.and_then(|record| codec::parse(value::unpack(&record.value).ok()?.1).ok());
    Ok(ClusterVersion::parse(object.as_ref()).map_or(Release::LATEST, |version| version.release))
}

/// Returns `own` and the other clusters in kuorum's format, whose keys would otherwise pass for foreign ones.
fn find_clusters(source: &dyn Source, own: &Prefix) -> Result<BTreeSet<Prefix>, Error> {
    let mut clusters = BTreeSet::from([own.clone()]);
    let foreign = own.key(keys::FOREIGN);
    for record in source.records(b"") {
        let key = record?.key;
        if !key.starts_with(&foreign) {
            clusters.extend(Prefix::identified_by(&key));
        }
    }
    Ok(clusters)
}

/// Returns the keys in kube-apiserver's layout that an object of the store also maps to. An import keeps the keys of a
/// kind that its kuorum does not serve, and a later one may serve the kind.
fn find_superseded(source: &dyn Source, prefix: &Prefix) -> Result<BTreeSet<Bytes>, Error> {
    let mut superseded = BTreeSet::new();
    for resource in Resource::built_in().filter(|resource| !keys::is_reserved(resource.etcd_directory.as_bytes())) {
        for record in source.records(&resource.etcd_key(prefix, "")) {
            let key = record?.key;
            let Some(object) = keys::path(prefix, &key).and_then(ObjectKey::from_etcd) else {
                continue;
            };

            let own = keys::store_key(prefix, &object.registry_key());
            if source.records(&own).next().transpose()?.is_some_and(|record| record.key == own) {
                superseded.insert(key);
            }
        }
    }
    Ok(superseded)
}

struct Converter<'a> {
    options: &'a Options,
    clusters: BTreeSet<Prefix>,
    superseded: BTreeSet<Bytes>,
    versions: EarlierVersions,
}

impl Converter<'_> {
    fn convert(&self, mut record: Record) -> Outcome {
        let key = record.key.clone();
        let prefix = &self.options.prefix;
        if Prefix::owner(&self.clusters, &key).is_some_and(|owner| owner != prefix) {
            return Outcome::LeftOut { key, reason: Reason::OtherCluster };
        }
        let Some(path) = keys::path(prefix, &key) else {
            return Outcome::Kept { key, record, reason: Reason::Foreign };
        };

        if let Some(original) = path.strip_prefix(keys::FOREIGN.as_bytes()) {
            record.key = prefix.key(original);
            return Outcome::Kept {
                key: record.key.clone(),
                record,
                reason: Reason::UnknownResource,
            };
        }

        if path.starts_with(keys::INTERNAL.as_bytes()) {
            return Outcome::LeftOut { key, reason: Reason::Internal };
        }
        if self.superseded.contains(&key) {
            return Outcome::LeftOut { key, reason: Reason::Superseded };
        }
        if !keys::is_reserved(path) {
            return Outcome::Kept { key, record, reason: Reason::UnknownResource };
        }

        self.convert_object(path, &record)
            .map_or_else(|cause| Outcome::Failed { key: key.clone(), cause }, Outcome::Converted)
    }

    fn convert_object(&self, path: &[u8], record: &Record) -> Result<Converted, ReencryptError> {
        let key = ObjectKey::from_store(path).ok_or_else(|| unreadable("this release does not know its resource"))?;
        let store_prefix = &key.resource.store_prefix;
        let encryption = &self.options.encryption;
        let plaintext = encryption.decrypt(store_prefix, key.registry_key().as_bytes(), &record.value)?;
        let json = plaintext.slice_ref(object::to_etcd(&plaintext).map_err(unreadable)?);
        let json = self.versions.convert(store_prefix, json).map_err(unreadable)?;
        let etcd_key = key.etcd_key(&self.options.prefix);
        let value = encryption.encrypt(store_prefix, &etcd_key, json, &record.value)?;
        Ok(Converted::new(record, key.resource.clone(), etcd_key, value))
    }
}
