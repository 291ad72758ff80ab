//! Whole documents. Each path and definition is written out as it is made, so that no tree of all is in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::definitions::{Definitions, META};
use super::descriptions::Descriptions;
use super::operations::{self, Answer, Operation, Path};
use super::render::path_item;
use super::writer::{Writer, frame};
use super::{Dialect, Encoding, Resource, custom};

pub use super::writer::Piece;

/// Builds the documents of some resources. Holds some megabytes of texts: drop it when they are built.
pub struct Builder<'r> {
    resources: &'r [Resource],
    descriptions: Arc<Descriptions>,
}

/// What the document of version 2 has before its paths, between these and the definitions, and behind them.
pub fn v2_frame(encoding: Encoding) -> [Vec<u8>; 3] {
    frame(Dialect::V2, encoding, false)
}

impl<'r> Builder<'r> {
    pub fn new(resources: &'r [Resource]) -> Self {
        Builder { resources, descriptions: Arc::new(Descriptions::unpack()) }
    }

    /// A builder for other resources, which shares the texts.
    pub fn with<'o>(&self, resources: &'o [Resource]) -> Builder<'o> {
        Builder { resources, descriptions: self.descriptions.clone() }
    }

    /// `/openapi/v2`.
    pub fn v2(&self, encoding: Encoding) -> Vec<u8> {
        self.write(Dialect::V2, encoding, &v3_paths(self.resources)).finish()
    }

    /// What the resources add to `/openapi/v2`, between the parts of [`v2_frame`]. `custom`: they are custom ones, and
    /// the types that these share are defined elsewhere.
    pub fn v2_piece(&self, encoding: Encoding, custom: bool) -> Piece {
        if !custom {
            return self.write(Dialect::V2, encoding, &v3_paths(self.resources)).into_piece();
        }
        let mut definitions = Definitions::new(Dialect::V2, false, &self.descriptions);
        let mut writer = Writer::new(Dialect::V2, encoding, false);
        self.resources.iter().for_each(|resource| describe(resource, Dialect::V2, &mut definitions, &mut writer));
        definitions.own().iter().for_each(|(name, schema)| writer.definition(name, schema));
        writer.into_piece()
    }

    /// `/openapi/v3/<path>`, for one of [`v3_paths`].
    pub fn v3(&self, path: &str, encoding: Encoding) -> Vec<u8> {
        self.write(Dialect::V3, encoding, &BTreeSet::from([path.to_owned()])).finish()
    }

    /// One document of what `parts` describe, each a document of version 3.
    fn write(&self, dialect: Dialect, encoding: Encoding, parts: &BTreeSet<String>) -> Writer {
        let resources = || self.resources.iter().filter(|resource| parts.contains(&resource.document()));
        // Another part of the real server describes custom resources, and says less about them.
        let custom = |part: &str| {
            let mut own = resources().filter(|resource| resource.document() == part).peekable();
            own.peek().is_some() && own.all(Resource::is_custom)
        };
        let only_custom = dialect == Dialect::V3 && parts.iter().all(|part| custom(part));
        let mut definitions = Definitions::new(dialect, only_custom, &self.descriptions);
        let mut writer = Writer::new(dialect, encoding, only_custom);
        for part in parts.iter().filter(|part| !custom(part)) {
            if let Some(path) = discovery(part) {
                writer.path(&path.path, &path_item(&path, &discovery_tag(part), &mut definitions, dialect));
            }
        }
        resources().for_each(|resource| describe(resource, dialect, &mut definitions, &mut writer));
        for (name, schema) in definitions.finish() {
            writer.definition(&name, &schema);
        }
        writer
    }
}

/// Writes the paths of a resource, and notes which definitions these need.
fn describe(resource: &Resource, dialect: Dialect, definitions: &mut Definitions<'_>, writer: &mut Writer) {
    define_custom(resource, definitions);
    let tag = operations::tag(&resource.group, &resource.version);
    for path in operations::paths(resource) {
        writer.path(&path.path, &path_item(&path, &tag, definitions, dialect));
    }
}

/// The documents of version 3: one for each group version (`api/v1`, `apis/apps/v1`), and for the discovery above the
/// built-in ones (`api`, `apis`, `apis/apps`, `version`…).
pub fn v3_paths(resources: &[Resource]) -> BTreeSet<String> {
    let fixed = [".well-known/openid-configuration", "api", "apis", "openid/v1/jwks", "version"];
    let mut paths: BTreeSet<String> = fixed.iter().map(|&path| path.to_owned()).collect();
    for resource in resources {
        paths.insert(resource.document());
        if !resource.group.is_empty() && !resource.is_custom() {
            paths.insert(format!("apis/{}", resource.group));
        }
    }
    paths
}

/// The definitions of a custom resource and its list.
fn define_custom(resource: &Resource, definitions: &mut Definitions<'_>) {
    let Some(schema) = &resource.schema else { return };
    let schema = custom::item(&schema.read(), resource, definitions);
    definitions.define(resource.definition(), schema);
    let list = custom::list(resource, definitions);
    definitions.define(resource.list_definition(), list);
}

fn discovery_tag(document: &str) -> String {
    let parts: Vec<&str> = document.split('/').collect();
    match parts.as_slice() {
        ["api", version] => operations::tag("", version),
        ["apis", group, version] => operations::tag(group, version),
        ["apis", group] => operations::tag(group, ""),
        ["api"] => "core".to_owned(),
        ["apis"] => "apis".to_owned(),
        [".well-known", _] => "WellKnown".to_owned(),
        ["openid", ..] => "openid".to_owned(),
        _ => "version".to_owned(),
    }
}

/// The path that tells what is below it: the lists of groups, versions and resources.
fn discovery(document: &str) -> Option<Path> {
    let parts: Vec<&str> = document.split('/').collect();
    let meta = |name: &str| Answer::Object(format!("{META}{name}"));
    let (path, id, text, answer) = match parts.as_slice() {
        ["api"] => {
            ("/api/".to_owned(), "getCoreAPIVersions".to_owned(), "get available API versions", meta("APIVersions"))
        }
        ["apis"] => {
            ("/apis/".to_owned(), "getAPIVersions".to_owned(), "get available API versions", meta("APIGroupList"))
        }
        ["apis", group] => {
            let id = format!("get{}APIGroup", operations::group_title(group));
            (format!("/apis/{group}/"), id, "get information of a group", meta("APIGroup"))
        }
        ["api", version] => {
            let id = format!("get{}APIResources", operations::title("", version));
            (format!("/api/{version}/"), id, "get available resources", meta("APIResourceList"))
        }
        ["apis", group, version] => {
            let id = format!("get{}APIResources", operations::title(group, version));
            (format!("/apis/{group}/{version}/"), id, "get available resources", meta("APIResourceList"))
        }
        ["version"] => {
            let info = Answer::Object("io.k8s.apimachinery.pkg.version.Info".to_owned());
            ("/version/".to_owned(), "getCodeVersion".to_owned(), "get the version information for this server", info)
        }
        [".well-known", "openid-configuration"] => (
            "/.well-known/openid-configuration/".to_owned(),
            "getServiceAccountIssuerOpenIDConfiguration".to_owned(),
            "get service account issuer OpenID configuration, also known as the 'OIDC discovery doc'",
            Answer::Stream,
        ),
        ["openid", "v1", "jwks"] => (
            "/openid/v1/jwks/".to_owned(),
            "getServiceAccountIssuerOpenIDKeyset".to_owned(),
            "get service account issuer OpenID JSON Web Key Set (contains public token verification keys)",
            Answer::Stream,
        ),
        _ => return None,
    };
    let operation = Operation {
        method: "get",
        action: "",
        id,
        text: text.to_owned(),
        parameters: Vec::new(),
        body: None,
        answer,
        codes: &[],
        kind: Default::default(),
        custom: false,
    };
    Some(Path { path, parameters: Vec::new(), operations: vec![operation] })
}

/// Paths and definitions from elsewhere, to follow other pieces of version 2.
pub fn v2_foreign_piece(
    encoding: Encoding,
    paths: &serde_json::Map<String, Value>,
    definitions: &serde_json::Map<String, Value>,
) -> Piece {
    let mut writer = Writer::new(Dialect::V2, encoding, false);
    paths.iter().for_each(|(path, item)| writer.path(path, item));
    definitions.iter().for_each(|(name, schema)| writer.definition(name, schema));
    writer.into_piece()
}
