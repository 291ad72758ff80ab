//! Decodes and validates the objects in manifest files. Upstream: `LoadManifests` and `LoadPolicyManifests`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use kuorum_kinds::builtin::admissionregistration_v1::reserved_names::SUFFIX;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::hooks::Context;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::admissionregistration_v1::{
    MutatingWebhookConfiguration, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::messages::aggregate;
use kuorum_schema::{Value, codec};

use super::files::{Files, documents};

const API_VERSION: &str = "admissionregistration.k8s.io/v1";
const LIST_FIELDS: [&str; 4] = ["apiVersion", "kind", "metadata", "items"];

/// Returns the objects in `files`, sorted by name. Fails unless all are valid and have one of `kinds`.
pub fn decode(files: &Files, kinds: &[Arc<Kind>], features: Features) -> anyhow::Result<Vec<Value>> {
    // With the gate on, validation would reject the suffix that manifests must have.
    let features = features.with(Gate::ManifestBasedAdmissionControlConfig, false);
    let mut loader = Loader { kinds, features, objects: BTreeMap::new() };
    for (path, contents) in &files.0 {
        let added = documents(contents).and_then(|all| all.iter().try_for_each(|document| loader.add(document, path)));
        added.with_context(|| format!("error loading {}", path.display()))?;
    }

    loader.check_bindings()?;
    Ok(loader.objects.into_values().map(|(object, _)| object).collect())
}

struct Loader<'a> {
    kinds: &'a [Arc<Kind>],
    features: Features,
    /// The objects and their files, by name and kind.
    objects: BTreeMap<(String, &'static str), (Value, &'a Path)>,
}

impl<'a> Loader<'a> {
    /// Adds an object, or the items of a `List` or of a kind's own list type.
    fn add(&mut self, document: &Value, path: &'a Path) -> anyhow::Result<()> {
        let header = PartialObjectMetadata::of(document);
        let kinds = self.kinds;
        let version = header.api_version();
        let name = header.kind();
        let find = |name: &str| kinds.iter().find(|kind| version == API_VERSION && kind.descriptor.kind == name);

        if name == "List" {
            list_items(document)?.iter().try_for_each(|item| self.add(item, path))
        } else if let Some(kind) = name.strip_suffix("List").and_then(find) {
            list_items(document)?
                .iter()
                .try_for_each(|item| self.add_object(item, kind, path))
        } else if let Some(kind) = find(name) {
            self.add_object(document, kind, path)
        } else {
            let supported: Vec<_> = kinds.iter().map(|kind| kind.descriptor.kind).collect();
            let supported = supported.join(" and ");
            bail!("unsupported resource type \"{version} {name}\": this plugin loads {supported} of {API_VERSION}")
        }
    }

    fn add_object(&mut self, document: &Value, kind: &Kind, path: &'a Path) -> anyhow::Result<()> {
        let kind_name = kind.descriptor.kind;
        let name = object_meta(document).name();
        let object = self
            .decode_object(document, kind)
            .with_context(|| format!("{kind_name} {name:?}"))?;
        match self.objects.insert((name.to_owned(), kind_name), (object, path)) {
            Some((_, earlier)) => bail!("duplicate name {name:?} (previously seen in {})", earlier.display()),
            None => Ok(()),
        }
    }

    fn decode_object(&self, document: &Value, kind: &Kind) -> anyhow::Result<Value> {
        let decoded = codec::decode_value(document, &kind.schema)?;
        if !decoded.strict_errors.is_empty() {
            bail!("strict decoding error: {}", decoded.strict_errors.join(", "));
        }

        let mut object = decoded.value;
        if !object_meta(&object).name().ends_with(SUFFIX) {
            bail!("must have a name ending with {SUFFIX:?}");
        }

        kind.set_type_meta(&mut object);
        kind.default(&mut object);
        check_self_contained(&object)?;

        let errors = kind.validate_create(&object, &Context { features: self.features, ..Context::default() });
        let messages: Vec<String> = errors.iter().map(FieldError::full_message).collect();
        if messages.is_empty() {
            Ok(object)
        } else {
            bail!(aggregate(&messages))
        }
    }

    fn check_bindings(&self) -> anyhow::Result<()> {
        for ((name, kind), (object, _)) in &self.objects {
            let Some(policy_kind) = kind.strip_suffix("Binding") else {
                continue;
            };
            let policy = ValidatingAdmissionPolicyBinding::of(object).spec().policy_name();
            if !self.objects.keys().any(|(name, kind)| name == policy && *kind == policy_kind) {
                bail!("binding {name:?} references policy {policy:?} which does not exist in the manifest directory");
            }
        }
        Ok(())
    }
}

/// Returns the items of a list. A misspelled `items` must not pass for an empty list.
fn list_items(list: &Value) -> anyhow::Result<&[Value]> {
    let mut names = list.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    if let Some(name) = names.find(|name| !LIST_FIELDS.contains(name)) {
        bail!("strict decoding error: unknown field {name:?}");
    }

    match &list["items"] {
        Value::Null => Ok(&[]),
        items => items.as_array().map(|items| &items[..]).context("items must be a list"),
    }
}

/// Rejects references to objects in the API, through which a client could change what the manifest does. The mutating
/// and the validating kinds have these fields in common.
fn check_self_contained(object: &Value) -> anyhow::Result<()> {
    let mut webhooks = MutatingWebhookConfiguration::of(object).webhooks().iter();
    let field = if ValidatingAdmissionPolicy::of(object).spec().param_kind().present().is_some() {
        "spec.paramKind"
    } else if ValidatingAdmissionPolicyBinding::of(object)
        .spec()
        .param_ref()
        .present()
        .is_some()
    {
        "spec.paramRef"
    } else if webhooks.any(|webhook| webhook.client_config().service().present().is_some()) {
        "clientConfig.service"
    } else {
        return Ok(());
    };
    bail!("{field} is not supported for static manifests")
}
