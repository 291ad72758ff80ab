//! The OpenAPI documents of a registry. Each is built lazily and cached until the kinds that it describes change.
//!
//! OpenAPI v3 has one document per group version, and an index with their hashes. OpenAPI v2 is a single document, in
//! which the fragment of each CRD is cached separately.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{Context, SHA512};
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::{Group, Registry};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::features::Features;
use kuorum_schema::json;
use kuorum_schema::openapi::{self, Builder, CustomSchema, Encoding, v2_frame};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::compressed::{CompressedPart, Document, hash_parts};
use crate::{git_version, hex};

/// The documents of one registry. Cheap to clone.
#[derive(Clone)]
pub struct Documents(Arc<Inner>);

struct Inner {
    features: Features,
    /// Documents that belong to no group, such as `api` and `version`.
    general: Arc<BTreeMap<String, Encodings<Document>>>,
    /// The v2 fragment of the built-in kinds.
    built_in: Arc<Encodings<V2Fragment>>,
    /// In the order of the registry.
    groups: Vec<Arc<GroupDocuments>>,
    /// The hash of the v2 document. The document is joined for each response, which costs little more than a copy.
    v2_hash: OnceLock<Arc<str>>,
    /// `/openapi/v3`
    index: OnceLock<Document>,
}

/// The v3 documents of one group, and the v2 fragments of its CRDs.
struct GroupDocuments {
    group: Arc<Group>,
    /// By path: `apis/apps/v1`, `apis/apps`.
    v3: BTreeMap<String, Encodings<Document>>,
    crds: Vec<Arc<CrdFragment>>,
}

/// The v2 fragment of one CRD.
struct CrdFragment {
    /// The served versions.
    kinds: Vec<Arc<Kind>>,
    fragment: Encodings<V2Fragment>,
}

/// Paths and definitions to insert between the parts of [`v2_frame`].
struct V2Fragment {
    paths: CompressedPart,
    definitions: CompressedPart,
}

impl V2Fragment {
    /// Creates a fragment that follows that of the built-in kinds.
    fn appended(fragment: openapi::DocumentFragment, encoding: Encoding) -> Self {
        let [paths, definitions] = [fragment.paths, fragment.definitions].map(|mut members| {
            if encoding == Encoding::Json && !members.is_empty() {
                members.insert(0, b',');
            }
            CompressedPart::new(&members)
        });
        V2Fragment { paths, definitions }
    }
}

fn hash_fragments(fragments: &[&V2Fragment]) -> Arc<str> {
    let parts = fragments.iter().flat_map(|fragment| [&fragment.paths, &fragment.definitions]);
    hash_parts(&parts.collect::<Vec<_>>())
}

/// The paths and definitions that extension API servers add to the v2 document.
#[derive(Default)]
pub struct ExtensionSpecs {
    pub paths: kuorum_schema::Map,
    pub definitions: kuorum_schema::Map,
    fragment: Encodings<V2Fragment>,
}

impl ExtensionSpecs {
    fn fragment(&self, encoding: Encoding) -> &V2Fragment {
        self.fragment.get(encoding, |encoding| {
            V2Fragment::appended(openapi::v2_external_fragment(encoding, &self.paths, &self.definitions), encoding)
        })
    }
}

/// A lazily built value for each encoding.
struct Encodings<T> {
    json: OnceLock<T>,
    protobuf: OnceLock<T>,
}

impl<T> Default for Encodings<T> {
    fn default() -> Self {
        Encodings { json: OnceLock::new(), protobuf: OnceLock::new() }
    }
}

impl<T> Encodings<T> {
    fn get(&self, encoding: Encoding, build: impl FnOnce(Encoding) -> T) -> &T {
        let slot = match encoding {
            Encoding::Json => &self.json,
            Encoding::Protobuf => &self.protobuf,
        };
        slot.get_or_init(|| build(encoding))
    }
}

impl Documents {
    /// Creates the documents for a registry, reusing the unchanged ones of `previous`.
    pub fn new(registry: &Registry, previous: Option<&Documents>) -> Self {
        let features = registry.features();
        let previous = previous
            .map(|previous| &previous.0)
            .filter(|previous| previous.features == features);
        let existing: HashMap<&str, &Arc<GroupDocuments>> = previous
            .iter()
            .flat_map(|previous| &previous.groups)
            .map(|group| (&*group.group.name, group))
            .collect();
        let group_documents = |group: &Arc<Group>| match existing.get(&*group.name) {
            Some(existing) if Arc::ptr_eq(&existing.group, group) => (*existing).clone(),
            existing => Arc::new(GroupDocuments::new(group.clone(), existing.copied())),
        };

        Documents(Arc::new(Inner {
            features,
            groups: registry.groups().iter().map(group_documents).collect(),
            general: previous.map(|previous| previous.general.clone()).unwrap_or_else(|| {
                let paths = openapi::v3_paths(&[]).into_iter();
                Arc::new(paths.map(|path| (path, Encodings::default())).collect())
            }),
            built_in: previous.map(|previous| previous.built_in.clone()).unwrap_or_default(),
            v2_hash: OnceLock::new(),
            index: OnceLock::new(),
        }))
    }

    /// `/openapi/v2`
    pub fn v2(&self, encoding: Encoding) -> Document {
        self.v2_with(encoding, None)
    }

    /// Returns the names of the definitions in [`Documents::v2`].
    pub fn v2_definition_names(&self) -> HashSet<String> {
        #[derive(Default, Deserialize)]
        struct Names {
            definitions: HashMap<String, IgnoredAny>,
        }
        let names: Names = serde_json::from_slice(&self.v2(Encoding::Json).decompress()).or_report_bug();
        names.definitions.into_keys().collect()
    }

    pub fn has_v3(&self, path: &str) -> bool {
        self.0.documents().any(|document| document.path == path)
    }

    /// `/openapi/v2`, including the additions of extension API servers.
    pub fn v2_with(&self, encoding: Encoding, extensions: Option<&ExtensionSpecs>) -> Document {
        let inner = &self.0;
        let mut descriptions = Descriptions::new(self.0.features);
        let mut fragments = inner.fragments(encoding, &mut descriptions);
        let hash = inner.v2_hash.get_or_init(|| match encoding {
            Encoding::Json => hash_fragments(&fragments),
            // Both encodings use the hash of the JSON.
            Encoding::Protobuf => hash_fragments(&inner.fragments(Encoding::Json, &mut descriptions)),
        });
        fragments.extend(extensions.map(|extensions| extensions.fragment(encoding)));

        let hash = extensions.map(|extensions| extensions.fragment(Encoding::Json)).map_or_else(
            || hash.clone(),
            |fragment| hash_parts(&[&CompressedPart::new(hash.as_bytes()), &fragment.paths, &fragment.definitions]),
        );

        let [head, between, tail] = v2_frame(encoding, inner.features.release()).map(|text| CompressedPart::new(&text));
        let mut parts = vec![&head];
        parts.extend(fragments.iter().map(|fragment| &fragment.paths));
        parts.push(&between);
        parts.extend(fragments.iter().map(|fragment| &fragment.definitions));
        parts.push(&tail);
        Document::from_parts(&parts, hash)
    }

    /// `/openapi/v3/<path>`
    pub fn v3(&self, path: &str, encoding: Encoding) -> Option<Document> {
        self.0
            .documents()
            .find(|document| document.path == path)
            .map(|document| document.get(encoding, &mut Descriptions::new(self.0.features)))
    }

    /// `/openapi/v3`: the index of the v3 documents. Each URL contains its document's hash, so clients can cache it
    /// forever.
    pub fn index(&self) -> Document {
        let build = || {
            let mut descriptions = Descriptions::new(self.0.features);
            let index_entry = |document: V3Source<'_>| {
                let path = document.path;
                let hash = document.hash(&mut descriptions);
                (path.to_owned(), json!({ "serverRelativeURL": format!("/openapi/v3/{path}?hash={hash}") }))
            };
            let paths: kuorum_schema::Map = self.0.documents().map(index_entry).collect();
            Document::json(json!({ "paths": paths }).to_string().as_bytes())
        };
        self.0.index.get_or_init(build).clone()
    }
}

impl Inner {
    fn documents(&self) -> impl Iterator<Item = V3Source<'_>> {
        let general = self
            .general
            .iter()
            .map(|(path, document)| V3Source { path, document, group: None });
        general.chain(self.groups.iter().flat_map(|group_documents| {
            let group = Some(&*group_documents.group);
            group_documents
                .v3
                .iter()
                .map(move |(path, document)| V3Source { path, document, group })
        }))
    }

    /// Returns the fragments of the v2 document.
    fn fragments(&self, encoding: Encoding, descriptions: &mut Descriptions) -> Vec<&V2Fragment> {
        let built_in = self.built_in.get(encoding, |encoding| {
            let kinds = self
                .groups
                .iter()
                .flat_map(|group| group.group.kinds())
                .filter(|kind| kind.custom.is_none());
            let resources: Vec<_> = kinds.map(|kind| resource(kind)).collect();
            let fragment = descriptions.builder(&resources).v2_fragment(encoding);
            V2Fragment {
                paths: CompressedPart::new(&fragment.paths),
                definitions: CompressedPart::new(&fragment.definitions),
            }
        });

        let mut fragments = vec![built_in];
        for crd in self.groups.iter().flat_map(|group| &group.crds) {
            fragments.push(crd.fragment.get(encoding, |encoding| crd.fragment(encoding, descriptions)));
        }
        fragments
    }
}

impl GroupDocuments {
    /// `existing` holds the group's previous documents, from which unchanged CRD fragments are reused.
    fn new(group: Arc<Group>, existing: Option<&Arc<GroupDocuments>>) -> Self {
        let mut crds: Vec<CrdFragment> = Vec::new();
        for kind in group.kinds() {
            let Some(version) = &kind.custom else { continue };
            let same = |other: &&mut CrdFragment| other.belongs_to(&version.crd);
            match crds.iter_mut().rev().find(same) {
                Some(crd) => crd.kinds.push(kind.clone()),
                None => crds.push(CrdFragment { kinds: vec![kind.clone()], fragment: Encodings::default() }),
            }
        }

        let unchanged = |crd: CrdFragment| {
            let mut existing = existing.into_iter().flat_map(|existing| &existing.crds);
            let existing =
                existing.find(|existing| existing.kinds.len() == crd.kinds.len() && existing.is_same_crd(&crd));
            existing.cloned().unwrap_or_else(|| Arc::new(crd))
        };
        let crds = crds.into_iter().map(unchanged).collect();
        let mut paths: Vec<String> = group.versions.iter().map(|version| v3_path(&version.api_version)).collect();
        if !group.name.is_empty() && !group.custom {
            paths.push(format!("apis/{}", group.name));
        }

        let v3 = paths.into_iter().map(|path| (path, Encodings::default())).collect();
        GroupDocuments { group, v3, crds }
    }
}

impl CrdFragment {
    fn belongs_to(&self, crd: &Arc<kuorum_kinds::custom::Crd>) -> bool {
        let first_version = self.kinds.first().and_then(|kind| kind.custom.as_ref());
        first_version.is_some_and(|version| Arc::ptr_eq(&version.crd, crd))
    }

    /// Compares by pointer, since a CRD is parsed again whenever its schemas or names change.
    fn is_same_crd(&self, other: &CrdFragment) -> bool {
        let other_version = other.kinds.first().and_then(|kind| kind.custom.as_ref());
        other_version.is_some_and(|version| self.belongs_to(&version.crd))
    }

    fn fragment(&self, encoding: Encoding, descriptions: &mut Descriptions) -> V2Fragment {
        let resources: Vec<_> = self.kinds.iter().map(|kind| resource(kind)).collect();
        V2Fragment::appended(descriptions.builder(&resources).v2_custom_fragment(encoding), encoding)
    }
}

/// A v3 document and its inputs.
struct V3Source<'d> {
    path: &'d str,
    document: &'d Encodings<Document>,
    /// `None` for a document that belongs to no group.
    group: Option<&'d Group>,
}

impl V3Source<'_> {
    fn kinds(&self) -> impl Iterator<Item = &Arc<Kind>> {
        let kinds = self.group.map(Group::kinds).unwrap_or_default().iter();
        kinds.filter(|kind| v3_path(&kind.api_version) == self.path)
    }

    fn get(&self, encoding: Encoding, descriptions: &mut Descriptions) -> Document {
        let hash = self.hash(descriptions);
        self.document
            .get(encoding, |encoding| Document::new(&self.build(encoding, descriptions), hash))
            .clone()
    }

    fn build(&self, encoding: Encoding, descriptions: &mut Descriptions) -> Vec<u8> {
        let resources: Vec<_> = self.kinds().map(|kind| resource(kind)).collect();
        descriptions.builder(&resources).v3(self.path, encoding)
    }

    /// Returns the hash of the JSON. For a document with only custom kinds, of which there may be thousands, it hashes
    /// the inputs instead, so that the index does not require building every document.
    fn hash(&self, descriptions: &mut Descriptions) -> Arc<str> {
        if let Some(json) = self.document.json.get() {
            return json.hash.clone();
        }

        let custom = self.kinds().next().is_some() && self.kinds().all(|kind| kind.custom.is_some());
        if !custom {
            let json = self
                .document
                .get(Encoding::Json, |encoding| Document::json(&self.build(encoding, descriptions)));
            return json.hash.clone();
        }

        let mut digest = Context::new(&SHA512);
        digest.update(git_version(descriptions.features.release()).as_bytes());
        digest.update(option_env!("KUORUM_GIT_COMMIT").unwrap_or_default().as_bytes());
        for kind in self.kinds() {
            digest.update(format!("{:?}", resource(kind)).as_bytes());
            let version = kind.custom.as_ref();
            digest.update(version.map_or(&[][..], |version| version.crd.digest(version.index)));
        }
        hex(digest.finish()).into()
    }
}

/// The descriptions of the built-in types. They take several megabytes and are decompressed on first use.
struct Descriptions {
    features: Features,
    builder: Option<Builder<'static>>,
}

impl Descriptions {
    fn new(features: Features) -> Self {
        Descriptions { features, builder: None }
    }

    fn builder<'r>(&mut self, resources: &'r [openapi::Resource]) -> Builder<'r> {
        self.builder
            .get_or_insert_with(|| Builder::new(&[], self.features))
            .with_resources(resources)
    }
}

/// `v1` is described in `api/v1`, `apps/v1` in `apis/apps/v1`.
fn v3_path(api_version: &str) -> String {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    format!("{root}/{api_version}")
}

fn resource(kind: &Kind) -> openapi::Resource {
    let descriptor = &kind.descriptor;
    openapi::Resource {
        group: descriptor.group.to_owned(),
        version: descriptor.version.to_owned(),
        kind: descriptor.kind.to_owned(),
        list_kind: descriptor.list_kind(),
        plural: descriptor.plural.to_owned(),
        namespaced: descriptor.scope == Scope::Namespaced,
        verbs: descriptor.verbs.to_vec(),
        subresources: descriptor
            .subresources
            .iter()
            .map(|s| {
                let (group, version, body) = s.kind.unwrap_or((descriptor.group, descriptor.version, descriptor.kind));
                openapi::Subresource {
                    name: s.name.to_owned(),
                    group: group.to_owned(),
                    version: version.to_owned(),
                    kind: body.to_owned(),
                    verbs: s.verbs.to_vec(),
                }
            })
            .collect(),
        schema: kind.custom.as_ref().map(|version| {
            let crd = version.crd.clone();
            let index = version.index;
            CustomSchema::new(move || crd.open_api(index))
        }),
        delete_returns_object: kind.descriptor.return_deleted_object,
        selectable_fields: (kind.custom.iter())
            .flat_map(|version| version.fields())
            .map(|field| field.name.clone())
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_kinds::custom;
    use kuorum_schema::Value;

    use super::*;
    use crate::hash;

    fn registry() -> Registry {
        Registry::builtin().unwrap()
    }

    fn parse(document: &Document) -> Value {
        serde_json::from_slice(&document.decompress()).unwrap()
    }

    /// Builds the kinds of a CRD in group `example.com` with one string field.
    fn crd_kinds(plural: &str, kind: &str, field: &str) -> Vec<Arc<Kind>> {
        let properties = json!({"spec": {"type": "object", "properties": {field: {"type": "string"}}}});
        let names = json!({"plural": plural, "singular": kind, "kind": kind, "listKind": format!("{kind}List")});
        let crd = json!({"spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [
            {"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object", "properties": properties}}}]},
            "status": {"acceptedNames": names}});
        custom::build_kinds(&crd, crd.to_string().into(), None)
    }

    fn with_crds(registry: &Registry, kinds: &[&[Arc<Kind>]]) -> Registry {
        registry.with_custom(BTreeMap::from([("example.com", kinds.concat())]))
    }

    #[test]
    fn the_index_has_the_hash_of_each_document() {
        let documents = Documents::new(&registry(), None);
        let index = parse(&documents.index());
        let paths = index["paths"].as_object().unwrap();
        assert!(paths.contains_key("api/v1") && paths.contains_key("apis/apps") && paths.contains_key("version"));

        for (path, entry) in paths {
            let document = documents.v3(path, Encoding::Json).unwrap();
            let hash = hash(&document.decompress());
            assert_eq!(entry["serverRelativeURL"], format!("/openapi/v3/{path}?hash={hash}"));
        }
        assert!(documents.v3("apis/nothing/v1", Encoding::Json).is_none());
    }

    #[test]
    fn unchanged_documents_are_reused() {
        let boats = crd_kinds("boats", "Boat", "sail");
        let cars = crd_kinds("cars", "Car", "wheel");
        let before = with_crds(&registry(), &[&boats, &cars]);
        let before_documents = Documents::new(&before, None);
        let apps = before_documents.v3("apis/apps/v1", Encoding::Protobuf).unwrap();
        let v2 = before_documents.v2(Encoding::Json);
        assert_eq!(
            parse(&v2)["definitions"]["com.example.v1.Boat"]["properties"]["spec"]["properties"]["sail"]["type"],
            "string"
        );
        let index = before_documents.index();

        let after = with_crds(&before, &[&crd_kinds("boats", "Boat", "motor"), &cars]);
        let documents = Documents::new(&after, Some(&before_documents));
        let group_documents = |name: &str| documents.0.groups.iter().find(|group| group.group.name == name).unwrap();
        assert_eq!(group_documents("apps").v3["apis/apps/v1"].protobuf.get().unwrap().gzip, apps.gzip);
        assert!(documents.0.built_in.json.get().is_some());

        let fragments = group_documents("example.com")
            .crds
            .iter()
            .map(|crd| crd.fragment.json.get().is_some());
        assert_eq!(fragments.collect::<Vec<_>>(), [false, true]);

        let updated = documents.v2(Encoding::Json);
        assert_ne!(updated.hash, v2.hash);
        let boat = &parse(&updated)["definitions"]["com.example.v1.Boat"]["properties"]["spec"]["properties"];
        assert!(boat["motor"].is_object() && boat["sail"].is_null());

        let url = |index: &Document, path: &str| parse(index)["paths"][path]["serverRelativeURL"].clone();
        let updated = documents.index();
        assert_ne!(url(&updated, "apis/example.com/v1"), url(&index, "apis/example.com/v1"));
        assert_eq!(url(&updated, "apis/apps/v1"), url(&index, "apis/apps/v1"));

        let custom_document = documents.v3("apis/example.com/v1", Encoding::Json).unwrap();
        assert!(
            url(&updated, "apis/example.com/v1")
                .as_str()
                .unwrap()
                .ends_with(&*custom_document.hash)
        );
        assert!(documents.v2(Encoding::Protobuf).decompress().len() > 1_000_000);

        let without =
            Documents::new(&after.with_custom(BTreeMap::from([("example.com", Vec::new())])), Some(&documents));
        assert!(without.v3("apis/example.com/v1", Encoding::Json).is_none());
        assert!(parse(&without.v2(Encoding::Json))["definitions"]["com.example.v1.Boat"].is_null());
    }
}
