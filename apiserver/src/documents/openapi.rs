//! The OpenAPI documents of a registry, each made when somebody asks for it, then kept until what it describes changes.
//!
//! Version 3 has a document for each group version, and an index with their hashes. Version 2 is one document of all:
//! what each CustomResourceDefinition adds to it is kept by itself.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::{Group, Registry};
use kuorum_kinds::row::Scope;
use kuorum_schema::openapi::{self, Builder, CustomSchema, Encoding, v2_frame};
use serde_json::{Value, json};
use sha2::{Digest, Sha512};

use super::compressed::{Document, Part, hash_of};
use crate::documents::{VERSION, hex};

/// The documents of one registry. Cheap to clone.
#[derive(Clone)]
pub struct Documents(Arc<Inner>);

struct Inner {
    /// What does not belong to a group: `api`, `version`…
    general: Arc<BTreeMap<String, Encodings<Document>>>,
    /// What built-in kinds add to version 2.
    built_in: Arc<Encodings<Piece>>,
    /// In the order of the registry.
    groups: Vec<Arc<OfGroup>>,
    /// Of version 2; the document is joined for each answer, which costs little more than copying it.
    v2_hash: OnceLock<Arc<str>>,
    /// `/openapi/v3`
    index: OnceLock<Document>,
}

/// The documents of version 3 of one group, and what its definitions add to version 2.
struct OfGroup {
    group: Arc<Group>,
    /// By path: `apis/apps/v1`, `apis/apps`.
    v3: BTreeMap<String, Encodings<Document>>,
    definitions: Vec<Arc<OfDefinition>>,
}

/// What a CustomResourceDefinition adds to version 2.
struct OfDefinition {
    /// Those that are served.
    kinds: Vec<Arc<Kind>>,
    piece: Encodings<Piece>,
}

/// Between the parts of [`v2_frame`].
struct Piece {
    paths: Part,
    definitions: Part,
}

impl Piece {
    /// One that stands behind that of the built-in kinds.
    fn following(piece: openapi::Piece, encoding: Encoding) -> Self {
        let [paths, definitions] = [piece.paths, piece.definitions].map(|mut members| {
            if encoding == Encoding::Json && !members.is_empty() {
                members.insert(0, b',');
            }
            Part::new(&members)
        });
        Piece { paths, definitions }
    }
}

/// What extension servers add to version 2.
#[derive(Default)]
pub struct Foreign {
    pub paths: serde_json::Map<String, Value>,
    pub definitions: serde_json::Map<String, Value>,
    piece: Encodings<Piece>,
}

impl Foreign {
    fn piece(&self, encoding: Encoding) -> &Piece {
        self.piece.get(encoding, |encoding| {
            Piece::following(openapi::v2_foreign_piece(encoding, &self.paths, &self.definitions), encoding)
        })
    }
}

/// Something in both encodings.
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
    fn get(&self, encoding: Encoding, make: impl FnOnce(Encoding) -> T) -> &T {
        let slot = match encoding {
            Encoding::Json => &self.json,
            Encoding::Protobuf => &self.protobuf,
        };
        slot.get_or_init(|| make(encoding))
    }
}

impl Documents {
    /// The documents of a registry. What is still true of `previous` is taken over.
    pub fn of(registry: &Registry, previous: Option<&Documents>) -> Self {
        let previous = previous.map(|previous| &previous.0);
        let known: HashMap<&str, &Arc<OfGroup>> =
            previous.iter().flat_map(|previous| &previous.groups).map(|group| (&*group.group.name, group)).collect();
        let of_group = |group: &Arc<Group>| match known.get(&*group.name) {
            Some(known) if Arc::ptr_eq(&known.group, group) => (*known).clone(),
            known => Arc::new(OfGroup::new(group.clone(), known.copied())),
        };
        Documents(Arc::new(Inner {
            groups: registry.groups().iter().map(of_group).collect(),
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

    pub fn has_v3(&self, path: &str) -> bool {
        self.0.documents().any(|document| document.path == path)
    }

    /// `/openapi/v2`, with what extension servers add.
    pub fn v2_with(&self, encoding: Encoding, foreign: Option<&Foreign>) -> Document {
        let inner = &self.0;
        let mut texts = Texts::default();
        let mut pieces = inner.pieces(encoding, &mut texts);
        let hash = inner.v2_hash.get_or_init(|| match encoding {
            Encoding::Json => {
                hash_of(&pieces.iter().flat_map(|piece| [&piece.paths, &piece.definitions]).collect::<Vec<_>>())
            }
            // That of the JSON, which tells the same.
            Encoding::Protobuf => {
                let pieces = inner.pieces(Encoding::Json, &mut texts);
                hash_of(&pieces.iter().flat_map(|piece| [&piece.paths, &piece.definitions]).collect::<Vec<_>>())
            }
        });
        pieces.extend(foreign.map(|foreign| foreign.piece(encoding)));
        let hash = foreign.map(|foreign| foreign.piece(Encoding::Json)).map_or_else(
            || hash.clone(),
            |piece| hash_of(&[&Part::new(hash.as_bytes()), &piece.paths, &piece.definitions]),
        );
        let [head, between, tail] = v2_frame(encoding).map(|text| Part::new(&text));
        let mut parts = vec![&head];
        parts.extend(pieces.iter().map(|piece| &piece.paths));
        parts.push(&between);
        parts.extend(pieces.iter().map(|piece| &piece.definitions));
        parts.push(&tail);
        Document::of_parts(&parts, hash)
    }

    /// `/openapi/v3/<path>`
    pub fn v3(&self, path: &str, encoding: Encoding) -> Option<Document> {
        self.0
            .documents()
            .find(|document| document.path == path)
            .map(|document| document.get(encoding, &mut Texts::default()))
    }

    /// `/openapi/v3`: where the documents of version 3 are. Each address carries the hash of its document, so that clients
    /// can keep it for ever.
    pub fn index(&self) -> Document {
        let build = || {
            let mut texts = Texts::default();
            let address = |document: OfPath<'_>| {
                let path = document.path;
                let hash = document.hash(&mut texts);
                (path.to_owned(), json!({ "serverRelativeURL": format!("/openapi/v3/{path}?hash={hash}") }))
            };
            let paths: serde_json::Map<_, _> = self.0.documents().map(address).collect();
            Document::json(json!({ "paths": paths }).to_string().as_bytes())
        };
        self.0.index.get_or_init(build).clone()
    }
}

impl Inner {
    fn documents(&self) -> impl Iterator<Item = OfPath<'_>> {
        let general = self.general.iter().map(|(path, document)| OfPath { path, document, group: None });
        general.chain(self.groups.iter().flat_map(|of_group| {
            let group = Some(&*of_group.group);
            of_group.v3.iter().map(move |(path, document)| OfPath { path, document, group })
        }))
    }

    /// What there is between the parts of the frame of version 2.
    fn pieces(&self, encoding: Encoding, texts: &mut Texts) -> Vec<&Piece> {
        let built_in = self.built_in.get(encoding, |encoding| {
            let kinds = self.groups.iter().flat_map(|group| group.group.kinds()).filter(|kind| kind.custom.is_none());
            let resources: Vec<_> = kinds.map(|kind| resource(kind)).collect();
            let piece = texts.builder(&resources).v2_piece(encoding, false);
            Piece { paths: Part::new(&piece.paths), definitions: Part::new(&piece.definitions) }
        });
        let mut pieces = vec![built_in];
        for definition in self.groups.iter().flat_map(|group| &group.definitions) {
            pieces.push(definition.piece.get(encoding, |encoding| definition.piece(encoding, texts)));
        }
        pieces
    }
}

impl OfGroup {
    /// `known`: the documents of the group as it was.
    fn new(group: Arc<Group>, known: Option<&Arc<OfGroup>>) -> Self {
        let mut definitions: Vec<OfDefinition> = Vec::new();
        for kind in group.kinds() {
            let Some(version) = &kind.custom else { continue };
            let same = |other: &&mut OfDefinition| other.is_of(&version.definition);
            match definitions.iter_mut().rev().find(same) {
                Some(definition) => definition.kinds.push(kind.clone()),
                None => definitions.push(OfDefinition { kinds: vec![kind.clone()], piece: Encodings::default() }),
            }
        }
        let unchanged = |definition: OfDefinition| {
            let mut known = known.into_iter().flat_map(|known| &known.definitions);
            let known = known.find(|known| known.kinds.len() == definition.kinds.len() && known.is_as(&definition));
            known.cloned().unwrap_or_else(|| Arc::new(definition))
        };
        let definitions = definitions.into_iter().map(unchanged).collect();
        let mut paths: Vec<String> = group.versions.iter().map(|version| path_of(&version.api_version)).collect();
        if !group.name.is_empty() && !group.custom {
            paths.push(format!("apis/{}", group.name));
        }
        let v3 = paths.into_iter().map(|path| (path, Encodings::default())).collect();
        OfGroup { group, v3, definitions }
    }
}

impl OfDefinition {
    fn is_of(&self, definition: &Arc<kuorum_kinds::custom::Definition>) -> bool {
        let own = self.kinds.first().and_then(|kind| kind.custom.as_ref());
        own.is_some_and(|version| Arc::ptr_eq(&version.definition, definition))
    }

    /// A definition is made anew when its schemas or names change.
    fn is_as(&self, other: &OfDefinition) -> bool {
        let definition = other.kinds.first().and_then(|kind| kind.custom.as_ref());
        definition.is_some_and(|version| self.is_of(&version.definition))
    }

    fn piece(&self, encoding: Encoding, texts: &mut Texts) -> Piece {
        let resources: Vec<_> = self.kinds.iter().map(|kind| resource(kind)).collect();
        Piece::following(texts.builder(&resources).v2_piece(encoding, true), encoding)
    }
}

/// A document of version 3 and what it is made from.
struct OfPath<'d> {
    path: &'d str,
    document: &'d Encodings<Document>,
    /// `None`: it is about no group.
    group: Option<&'d Group>,
}

impl OfPath<'_> {
    fn kinds(&self) -> impl Iterator<Item = &Arc<Kind>> {
        let kinds = self.group.map(Group::kinds).unwrap_or_default().iter();
        kinds.filter(|kind| path_of(&kind.api_version) == self.path)
    }

    fn get(&self, encoding: Encoding, texts: &mut Texts) -> Document {
        let hash = self.hash(texts);
        self.document.get(encoding, |encoding| Document::new(&self.build(encoding, texts), hash)).clone()
    }

    fn build(&self, encoding: Encoding, texts: &mut Texts) -> Vec<u8> {
        let resources: Vec<_> = self.kinds().map(|kind| resource(kind)).collect();
        texts.builder(&resources).v3(self.path, encoding)
    }

    /// That of the JSON. Where there are only custom kinds, which may be thousands, it is one of what the document is made
    /// from, so that the index can be had without making them all.
    fn hash(&self, texts: &mut Texts) -> Arc<str> {
        if let Some(json) = self.document.json.get() {
            return json.hash.clone();
        }
        let custom = self.kinds().next().is_some() && self.kinds().all(|kind| kind.custom.is_some());
        if !custom {
            let json = self.document.get(Encoding::Json, |encoding| Document::json(&self.build(encoding, texts)));
            return json.hash.clone();
        }
        let mut digest = Sha512::new();
        digest.update(VERSION);
        digest.update(option_env!("KUORUM_GIT_COMMIT").unwrap_or_default());
        for kind in self.kinds() {
            digest.update(format!("{:?}", resource(kind)));
            let version = kind.custom.as_ref();
            digest.update(version.map_or(&[][..], |version| version.definition.digest(version.at)));
        }
        hex(&digest.finalize()).into()
    }
}

/// The texts of the built-in types: some megabytes, unpacked when the first document needs them.
#[derive(Default)]
struct Texts(Option<Builder<'static>>);

impl Texts {
    fn builder<'r>(&mut self, resources: &'r [openapi::Resource]) -> Builder<'r> {
        self.0.get_or_insert_with(|| Builder::new(&[])).with(resources)
    }
}

/// `v1` is described in `api/v1`, `apps/v1` in `apis/apps/v1`.
fn path_of(api_version: &str) -> String {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    format!("{root}/{api_version}")
}

fn resource(kind: &Kind) -> openapi::Resource {
    let row = &kind.row;
    openapi::Resource {
        group: row.group.to_owned(),
        version: row.version.to_owned(),
        kind: row.kind.to_owned(),
        list_kind: row.list_kind(),
        plural: row.plural.to_owned(),
        namespaced: row.scope == Scope::Namespaced,
        verbs: row.verbs.to_vec(),
        subresources: row
            .subresources
            .iter()
            .map(|s| {
                let (group, version, body) = s.kind.unwrap_or((row.group, row.version, row.kind));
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
            let (definition, at) = (version.definition.clone(), version.at);
            CustomSchema::new(move || definition.open_api(at))
        }),
        answers_delete_whole: kind.row.answers_delete_whole,
        selectable_fields: (kind.custom.iter())
            .flat_map(|version| version.fields())
            .map(|field| field.name.clone())
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_kinds::custom;
    use serde_json::Value;

    use super::*;
    use crate::documents::hash;

    fn registry() -> Registry {
        Registry::builtin().unwrap()
    }

    fn parse(document: &Document) -> Value {
        serde_json::from_slice(&document.plain()).unwrap()
    }

    /// A definition in group `example.com` with one text field.
    fn define(plural: &str, kind: &str, field: &str) -> Vec<Arc<Kind>> {
        let properties = json!({"spec": {"type": "object", "properties": {field: {"type": "string"}}}});
        let names = json!({"plural": plural, "singular": kind, "kind": kind, "listKind": format!("{kind}List")});
        let crd = json!({"spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [
            {"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object", "properties": properties}}}]},
            "status": {"acceptedNames": names}});
        custom::kinds(&crd, crd.to_string().into(), None)
    }

    fn with(registry: &Registry, kinds: &[&[Arc<Kind>]]) -> Registry {
        registry.with_custom(BTreeMap::from([("example.com", kinds.concat())]))
    }

    #[test]
    fn the_index_has_the_hash_of_each_document() {
        let documents = Documents::of(&registry(), None);
        let index = parse(&documents.index());
        let paths = index["paths"].as_object().unwrap();
        assert!(paths.contains_key("api/v1") && paths.contains_key("apis/apps") && paths.contains_key("version"));
        for (path, entry) in paths {
            let document = documents.v3(path, Encoding::Json).unwrap();
            let hash = hash(&document.plain());
            assert_eq!(entry["serverRelativeURL"], format!("/openapi/v3/{path}?hash={hash}"));
        }
        assert!(documents.v3("apis/nothing/v1", Encoding::Json).is_none());
    }

    #[test]
    fn what_stays_the_same_is_not_made_again() {
        let (boats, cars) = (define("boats", "Boat", "sail"), define("cars", "Car", "wheel"));
        let before = with(&registry(), &[&boats, &cars]);
        let before_documents = Documents::of(&before, None);
        let apps = before_documents.v3("apis/apps/v1", Encoding::Protobuf).unwrap();
        let v2 = before_documents.v2(Encoding::Json);
        assert_eq!(
            parse(&v2)["definitions"]["com.example.v1.Boat"]["properties"]["spec"]["properties"]["sail"]["type"],
            "string"
        );
        let index = before_documents.index();

        let after = with(&before, &[&define("boats", "Boat", "motor"), &cars]);
        let documents = Documents::of(&after, Some(&before_documents));
        let of_group = |name: &str| documents.0.groups.iter().find(|group| group.group.name == name).unwrap();
        assert_eq!(of_group("apps").v3["apis/apps/v1"].protobuf.get().unwrap().gzip, apps.gzip);
        assert!(documents.0.built_in.json.get().is_some());
        let pieces = of_group("example.com").definitions.iter().map(|definition| definition.piece.json.get().is_some());
        assert_eq!(pieces.collect::<Vec<_>>(), [false, true]);

        let now = documents.v2(Encoding::Json);
        assert_ne!(now.hash, v2.hash);
        let boat = &parse(&now)["definitions"]["com.example.v1.Boat"]["properties"]["spec"]["properties"];
        assert!(boat["motor"].is_object() && boat["sail"].is_null());
        let address = |index: &Document, path: &str| parse(index)["paths"][path]["serverRelativeURL"].clone();
        let now = documents.index();
        assert_ne!(address(&now, "apis/example.com/v1"), address(&index, "apis/example.com/v1"));
        assert_eq!(address(&now, "apis/apps/v1"), address(&index, "apis/apps/v1"));
        let own = documents.v3("apis/example.com/v1", Encoding::Json).unwrap();
        assert!(address(&now, "apis/example.com/v1").as_str().unwrap().ends_with(&*own.hash));
        assert!(documents.v2(Encoding::Protobuf).plain().len() > 1_000_000);

        let without =
            Documents::of(&after.with_custom(BTreeMap::from([("example.com", Vec::new())])), Some(&documents));
        assert!(without.v3("apis/example.com/v1", Encoding::Json).is_none());
        assert!(parse(&without.v2(Encoding::Json))["definitions"]["com.example.v1.Boat"].is_null());
    }
}
