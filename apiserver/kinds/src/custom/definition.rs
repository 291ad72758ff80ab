//! What the kinds of one CustomResourceDefinition share: its text, and what is made of its schemas.
//!
//! There may be thousands of definitions, and few are used at a time. So each is read when it changes, for its names and
//! the like; a schema is compiled when the first object needs it.

use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use kuorum_schema::{Schema, codec, custom};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::columns::{self, Column};
use super::expressions::Expressions;
use super::names::intern;
use super::rules::Node;
use crate::value::{get, items, text};

/// A definition as its kinds know it.
pub struct Definition {
    /// The JSON of the object: the very bytes that the front-end's cache holds.
    text: Mutex<Bytes>,
    group: &'static str,
    /// The accepted name.
    kind: &'static str,
    /// In the order of `spec.versions`.
    versions: Vec<Version>,
}

struct Version {
    name: &'static str,
    /// Of the schema.
    digest: [u8; 32],
    compiled: OnceLock<Compiled>,
}

/// What is made of a version's schema.
pub(super) struct Compiled {
    pub schema: Arc<Schema>,
    pub rules: Node,
    pub expressions: Option<Expressions>,
    pub columns: Vec<Column>,
}

impl Definition {
    /// `crd`: what `text` says.
    pub(super) fn new(crd: &Value, text: Bytes) -> Arc<Self> {
        let version = |version: &Value| Version {
            name: intern(self::text(version, "name")),
            digest: Sha256::digest(schema_of(version).to_string()).into(),
            compiled: OnceLock::new(),
        };
        Arc::new(Definition {
            text: Mutex::new(text),
            group: intern(self::text(crd, "spec.group")),
            kind: intern(self::text(crd, "status.acceptedNames.kind")),
            versions: items(crd, "spec.versions").iter().map(version).collect(),
        })
    }

    /// Takes the text of a later revision with the same schemas, so that the memory of the earlier one can go.
    pub(super) fn renew(&self, text: Bytes) {
        *self.text.lock().unwrap_or_else(PoisonError::into_inner) = text;
    }

    /// The `openAPIV3Schema` of a version, by its place among them.
    pub fn open_api(&self, at: usize) -> Value {
        schema_of(&self.version(at)).clone()
    }

    /// Differs where the schemas of two versions do.
    pub fn digest(&self, at: usize) -> &[u8] {
        self.versions.get(at).map_or(&[], |version| &version.digest)
    }

    /// The type of objects in a version; `None`: there is no such version.
    pub(super) fn schema(&self, version: &str) -> Option<&Arc<Schema>> {
        let at = self.versions.iter().position(|known| known.name == version)?;
        Some(&self.compiled(at).schema)
    }

    pub(super) fn is_compiled(&self, at: usize) -> bool {
        self.versions[at].compiled.get().is_some()
    }

    pub(super) fn compiled(&self, at: usize) -> &Compiled {
        self.versions[at].compiled.get_or_init(|| {
            let version = self.version(at);
            let schema = schema_of(&version);
            Compiled {
                schema: custom::compile(self.group, self.versions[at].name, self.kind, schema),
                rules: Node::compile(schema),
                expressions: Expressions::compile(schema),
                columns: columns::compile(&version),
            }
        })
    }

    fn version(&self, at: usize) -> Value {
        let text = self.text.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // It was JSON when the kinds were made.
        let crd = codec::parse(&text).unwrap_or_default();
        items(&crd, "spec.versions").get(at).cloned().unwrap_or_default()
    }
}

fn schema_of(version: &Value) -> &Value {
    get(version, "schema.openAPIV3Schema")
}

/// The type of a kind's objects. That of a custom kind is compiled when it is first looked at.
pub enum Type {
    BuiltIn(Arc<Schema>),
    /// Of a version, by its place in the definition.
    Custom(Arc<Definition>, usize),
}

impl Deref for Type {
    type Target = Arc<Schema>;

    fn deref(&self) -> &Arc<Schema> {
        match self {
            Type::BuiltIn(schema) => schema,
            Type::Custom(definition, at) => &definition.compiled(*at).schema,
        }
    }
}
