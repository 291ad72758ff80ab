//! Converts what kube-apiserver has stored in etcd to the records of kuorum's store.

mod allocations;
mod release;

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_encryption::{ENCRYPTED_PREFIX, ReencryptError};
use kuorum_kinds::metadata::object_meta;
use kuorum_proto::Record;
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::CustomResourceDefinition;

use crate::conversion::{Converted, Error, OnUnreadable, Options, Outcome, Output, Sink, Source, unreadable};
use crate::keys::{self, ObjectKey, Resource, ResourceName};
use crate::object::Decoder;
use crate::parallel::convert_in_order;
use crate::report::{Reason, Report};
use allocations::Allocations;
use release::Evidence;

/// The paths of kube-apiserver's own state. Front-ends keep theirs in other keys.
const SERVER_STATE: [(&str, Reason); 5] = [
    ("masterleases/", Reason::ServerLease),
    ("peerserverleases/", Reason::ServerLease),
    ("ranges/serviceips", Reason::Bitmap),
    ("ranges/secondaryserviceips", Reason::Bitmap),
    ("ranges/servicenodeports", Reason::Bitmap),
];
/// This key is outside the prefix.
const COMPACTION_KEY: &str = "compact_rev_key";

/// The etcds of one cluster.
pub struct Import<'a> {
    pub source: &'a dyn Source,
    pub overrides: Vec<Override<'a>>,
}

/// A further etcd, and the resources that `--etcd-servers-overrides` has put there.
pub struct Override<'a> {
    pub resources: Vec<ResourceName>,
    pub source: &'a dyn Source,
}

impl Import<'_> {
    /// Converts all sources. It blocks, and uses all cores.
    pub fn run(&self, mut options: Options, sink: &mut dyn Sink) -> Result<Report, Error> {
        let mut decoder = Decoder::new();
        let custom_resources = self.prepare_decoder(&options, &mut decoder)?;
        for resource in Resource::built_in().chain(custom_resources) {
            self.adopt_dek_source(&mut options, &resource)?;
        }

        let sources = || std::iter::once(self.source).chain(self.overrides.iter().map(|other| other.source));
        let revision = sources().map(Source::revision).max().unwrap_or_default();
        let mut output = Output {
            options: &options,
            sink,
            report: Report::new(&options.prefix, revision),
        };

        let mut allocations = Allocations::default();
        for (index, source) in sources().enumerate() {
            let converter = Converter {
                options: &options,
                decoder: &decoder,
                homes: self.homes(),
                index,
            };

            let consume = |(outcome, service): (Outcome, Option<Value>)| {
                match &outcome {
                    Outcome::Converted(converted) => allocations.observe(converted, service),
                    Outcome::Kept { key, .. } => output.report.add_other_cluster(keys::etcd_cluster_identified_by(key)),
                    Outcome::LeftOut { .. } | Outcome::Undecoded { .. } | Outcome::Failed { .. } => {}
                }
                output.accept(outcome)
            };
            convert_in_order(source.records(b""), |record| converter.convert(record), consume)?;
        }

        allocations.write(&decoder, &mut output)?;
        self.release_evidence(&options, &mut decoder)?.write(&mut output)?;
        output.finish()
    }

    fn release_evidence(&self, options: &Options, decoder: &mut Decoder) -> Result<Evidence, Error> {
        let mut evidence = Evidence::default();
        let roles = ("rbac.authorization.k8s.io", "clusterroles");
        self.read_ahead(options, decoder, roles, "system:", |_, role| evidence.observe_role(role))?;
        self.read_ahead(options, decoder, ("", "configmaps"), "kube-system/kubeadm-config", |_, config_map| {
            if object_meta(config_map).name() == "kubeadm-config" {
                evidence.observe_kubeadm_config(config_map);
            }
        })?;
        Ok(evidence)
    }

    /// Returns the number of each overridden resource's source. The main source is 0.
    fn homes(&self) -> BTreeMap<String, usize> {
        let numbered = self.overrides.iter().zip(1..);
        numbered
            .flat_map(|(other, index)| other.resources.iter().map(move |name| (name.0.name.clone(), index)))
            .collect()
    }

    fn source_of(&self, resource: &Resource) -> &dyn Source {
        let home = self
            .overrides
            .iter()
            .find(|other| other.resources.iter().any(|name| *name.0 == *resource));
        home.map_or(self.source, |other| other.source)
    }

    /// Gives the decoder the objects that others depend on, and returns the custom resources.
    fn prepare_decoder(&self, options: &Options, decoder: &mut Decoder) -> Result<Vec<Arc<Resource>>, Error> {
        let mut custom_resources = Vec::new();
        self.read_ahead(
            options,
            decoder,
            ("apiextensions.k8s.io", "customresourcedefinitions"),
            "",
            |decoder, crd| {
                custom_resources.extend(Resource::named(
                    CustomResourceDefinition::of(crd).spec().group(),
                    CustomResourceDefinition::of(crd).spec().names().plural(),
                ));
                decoder.add_crd(crd);
            },
        )?;

        self.read_ahead(options, decoder, ("", "services"), "default/kubernetes", |decoder, service| {
            if object_meta(service).name() == "kubernetes" {
                decoder.set_primary_ip_family(service);
            }
        })?;
        Ok(custom_resources)
    }

    /// Visits the objects whose names start with `name`. Unreadable ones are reported when they are converted.
    fn read_ahead(
        &self,
        options: &Options,
        decoder: &mut Decoder,
        (group, plural): (&str, &str),
        name: &str,
        mut visit: impl FnMut(&mut Decoder, &Value),
    ) -> Result<(), Error> {
        let Some(resource) = Resource::named(group, plural) else {
            return Ok(());
        };

        for record in self.source_of(&resource).records(&resource.etcd_key(&options.prefix, name)) {
            let Record { key, value, .. } = record?;
            let plaintext = match options.encryption.decrypt(&resource.store_prefix, &key, &value) {
                Ok(plaintext) => plaintext,
                Err(ReencryptError::Value(_)) => continue,
                Err(cause) => return Err(Error::at(&key, cause)),
            };
            if let Ok(decoded) = decoder.decode(group, plural, &plaintext) {
                visit(decoder, &decoded.object);
            }
        }
        Ok(())
    }

    /// If a KMS provider encrypts the resource, finds the first DEK source that it can reuse.
    fn adopt_dek_source(&self, options: &mut Options, resource: &Resource) -> Result<(), Error> {
        if !options.encryption.needs_dek_source(&resource.store_prefix) {
            return Ok(());
        }

        for record in self.source_of(resource).records(&resource.etcd_key(&options.prefix, "")) {
            let Record { key, value, .. } = record?;
            options
                .encryption
                .adopt_dek_source(&resource.store_prefix, &value)
                .map_err(|cause| Error::at(&key, cause))?;
            if !options.encryption.needs_dek_source(&resource.store_prefix) {
                break;
            }
        }
        Ok(())
    }
}

/// Converts the records of one source.
struct Converter<'a> {
    options: &'a Options,
    decoder: &'a Decoder,
    /// See [`Import::homes`].
    homes: BTreeMap<String, usize>,
    /// The number of this source.
    index: usize,
}

impl Converter<'_> {
    /// Also returns the object if it is a Service.
    fn convert(&self, record: Record) -> (Outcome, Option<Value>) {
        let key = record.key.clone();
        let path = keys::path(&self.options.prefix, &key);
        let object_key = path.and_then(ObjectKey::from_etcd);
        if let Some(reason) = self.reason_to_leave_out(&key, path, object_key.as_ref()) {
            return (Outcome::LeftOut { key, reason }, None);
        }
        let Some(object_key) = object_key else {
            return (self.keep(record), None);
        };

        let resource = &object_key.resource;
        match self.convert_object(&object_key, &record) {
            Ok((converted, object)) => (Outcome::Converted(converted), resource.is("", "services").then_some(object)),
            Err(ReencryptError::Value(_)) if self.is_foreign(resource, &record) => (self.keep(record), None),
            Err(ReencryptError::Value(cause)) if self.options.on_unreadable == OnUnreadable::Keep => {
                let record = Record {
                    key: keys::store_key(&self.options.prefix, &object_key.registry_key()),
                    ..record
                };
                (Outcome::Undecoded { key, record, cause }, None)
            }
            Err(cause) => (Outcome::Failed { key, cause }, None),
        }
    }

    /// Returns whether a value that failed to convert is not an object at all. Without a CRD, it may belong to an
    /// extension API server that shares the etcd. Of a value that cannot be decrypted, nobody can tell.
    fn is_foreign(&self, resource: &Resource, Record { key, value, .. }: &Record) -> bool {
        let is_decryptable = || self.options.encryption.decrypt(&resource.store_prefix, key, value).is_ok();
        !self.decoder.has_resource(&resource.group, &resource.plural)
            && (!value.starts_with(ENCRYPTED_PREFIX) || is_decryptable())
    }

    fn reason_to_leave_out(&self, key: &[u8], path: Option<&[u8]>, object: Option<&ObjectKey<'_>>) -> Option<Reason> {
        let home = object
            .and_then(|object| self.homes.get(&object.resource.name))
            .copied()
            .unwrap_or(0);

        let server_state = || {
            SERVER_STATE
                .iter()
                .find(|(start, _)| path.is_some_and(|path| path.starts_with(start.as_bytes())))
        };
        match server_state() {
            Some((_, reason)) => Some(*reason),
            None if key == COMPACTION_KEY.as_bytes() => Some(Reason::Compaction),
            None if home == self.index => None,
            None if self.index == 0 => Some(Reason::Overridden),
            None => Some(Reason::NotOverridden),
        }
    }

    fn convert_object(&self, key: &ObjectKey<'_>, record: &Record) -> Result<(Converted, Value), ReencryptError> {
        let resource = &key.resource;
        let encryption = &self.options.encryption;
        let registry_key = key.registry_key();
        let plaintext = encryption.decrypt(&resource.store_prefix, &record.key, &record.value)?;
        let decoded = self
            .decoder
            .decode(&resource.group, &resource.plural, &plaintext)
            .map_err(unreadable)?;

        let value =
            encryption.encrypt(&resource.store_prefix, registry_key.as_bytes(), decoded.value, &record.value)?;
        let converted = Converted {
            source_version: Some(decoded.source_version),
            dropped_fields: decoded.dropped_fields,
            crd_missing: !self.decoder.has_resource(&resource.group, &resource.plural),
            ..Converted::new(record, resource.clone(), keys::store_key(&self.options.prefix, &registry_key), value)
        };
        Ok((converted, decoded.object))
    }

    /// Copies a key that is not an object. It moves only if a front-end would otherwise read it.
    fn keep(&self, mut record: Record) -> Outcome {
        let key = record.key.clone();
        let reason = match keys::path(&self.options.prefix, &key) {
            None => Reason::Foreign,
            Some(path) if keys::is_reserved(path) => {
                record.key = self.options.prefix.key([keys::FOREIGN.as_bytes(), path].concat());
                Reason::Reserved
            }
            Some(_) => Reason::UnknownResource,
        };
        Outcome::Kept { key, record, reason }
    }
}
