//! Decodes the objects of a built-in resource, in whichever version they were stored.

use std::sync::Arc;

use crate::untyped::set;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::Schema;

use super::document::Document;
use super::old_versions::{self, Conversion, OLD_VERSIONS};
use super::read_hooks::{self, IpFamily};
use super::{DecodeError, Decoded};

pub struct BuiltInResource {
    stored: Arc<Kind>,
    versions: Vec<SourceVersion>,
}

/// A version in which kube-apiserver may have stored the resource.
struct SourceVersion {
    api_version: String,
    schema: Arc<Schema>,
    conversion: Conversion,
    /// The kind that `conversion` results in.
    served: Arc<Kind>,
}

impl BuiltInResource {
    /// `stored` is the kind of kuorum's storage version.
    pub fn new(registry: &Registry, stored: &Arc<Kind>) -> Self {
        let name = stored.descriptor.kind;
        let served = || registry.iter().filter(|kind| Arc::ptr_eq(registry.storage_of(kind), stored));
        let old = OLD_VERSIONS.iter().filter_map(|version| {
            let (_, conversion) = version.kinds.iter().find(|(kind, _)| *kind == name)?;
            let served = served().find(|kind| kind.api_version == version.successor)?.clone();
            let schema = old_versions::layout(version.api_version, name).unwrap_or_else(|| Arc::clone(&served.schema));
            Some(SourceVersion {
                api_version: version.api_version.to_owned(),
                schema,
                conversion: *conversion,
                served,
            })
        });

        let current = served().map(|kind| SourceVersion {
            api_version: kind.api_version.clone(),
            schema: Arc::clone(&kind.schema),
            conversion: Conversion::Same,
            served: kind.clone(),
        });
        // The first match counts, so that a version that is still served can have a conversion of its own.
        BuiltInResource {
            stored: stored.clone(),
            versions: old.chain(current).collect(),
        }
    }

    pub fn decode(&self, document: &Document, primary_ip_family: IpFamily) -> Result<Decoded, DecodeError> {
        let source = self.source_version(document)?;
        let (mut object, dropped_fields) = document.decode(&source.schema)?;
        source.conversion.apply(&mut object, &source.served);
        set(&mut object, "apiVersion", self.stored.api_version.as_str());
        set(&mut object, "kind", self.stored.descriptor.kind);
        read_hooks::apply(&mut object, &self.stored, primary_ip_family);
        Ok(Decoded::new(object, &self.stored.schema, source.api_version.clone(), dropped_fields))
    }

    fn source_version(&self, document: &Document) -> Result<&SourceVersion, DecodeError> {
        let type_meta = document.type_meta()?;
        let kind = self.stored.descriptor.kind;
        let version = self
            .versions
            .iter()
            .find(|version| version.api_version == type_meta.api_version);
        match version {
            Some(version) if type_meta.kind == kind => Ok(version),
            _ => Err(DecodeError::UnknownVersion {
                api_version: type_meta.api_version.clone(),
                kind: type_meta.kind.clone(),
                expected: format!("{} {kind}", self.stored.api_version),
            }),
        }
    }
}
