//! Builds complete OpenAPI documents. Each path and definition is serialized as soon as it is generated, so the whole
//! tree is never in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::definitions::{Definitions, META};
use super::descriptions::Descriptions;
use super::media_types::{Handler, JSON};
use super::operations::{self, Operation, Path, ResponseBody};
use super::render::path_item;
use super::writer::{Writer, frame};
use super::{Encoding, OpenApiVersion, Publisher, Resource, custom};
use crate::changes::Change;
use crate::features::{Features, Release};

pub use super::writer::DocumentFragment;

/// Builds the documents for a set of resources. It holds several megabytes of descriptions, so drop it afterwards.
pub struct Builder<'r> {
    resources: &'r [Resource],
    features: Features,
    descriptions: Arc<Descriptions>,
}

/// Returns the fixed parts of the v2 document: before the paths, between paths and definitions, and after the
/// definitions.
pub fn v2_frame(encoding: Encoding, release: Release) -> [Vec<u8>; 3] {
    frame(OpenApiVersion::V2, encoding, Publisher::ApiServer, release)
}

impl<'r> Builder<'r> {
    /// The built-in types are described as the release has them. As upstream, that includes fields whose gate is off.
    pub fn new(resources: &'r [Resource], features: Features) -> Self {
        Builder {
            resources,
            features,
            descriptions: Arc::new(Descriptions::decompress(features.release())),
        }
    }

    /// Returns a builder for other resources that shares the descriptions.
    pub fn with_resources<'o>(&self, resources: &'o [Resource]) -> Builder<'o> {
        Builder {
            resources,
            features: self.features,
            descriptions: self.descriptions.clone(),
        }
    }

    /// Builds the `/openapi/v2` document.
    pub fn v2(&self, encoding: Encoding) -> Vec<u8> {
        self.write(OpenApiVersion::V2, encoding, &v3_paths(self.resources))
            .finish(self.features.release())
    }

    /// Builds the resources' fragment of `/openapi/v2`, to be placed between the parts of [`v2_frame`].
    pub fn v2_fragment(&self, encoding: Encoding) -> DocumentFragment {
        self.write(OpenApiVersion::V2, encoding, &v3_paths(self.resources))
            .into_fragment()
    }

    /// Like [`Self::v2_fragment`], for custom resources. The shared built-in definitions are omitted.
    pub fn v2_custom_fragment(&self, encoding: Encoding) -> DocumentFragment {
        let mut definitions =
            Definitions::new(OpenApiVersion::V2, Publisher::ApiServer, self.features, &self.descriptions);
        let mut writer = Writer::new(OpenApiVersion::V2, encoding, Publisher::ApiServer);
        self.resources
            .iter()
            .for_each(|resource| write_resource(resource, OpenApiVersion::V2, &mut definitions, &mut writer));
        definitions
            .into_custom()
            .iter()
            .for_each(|(name, schema)| writer.write_definition(name, schema));
        writer.into_fragment()
    }

    /// Builds the `/openapi/v3/<path>` document for one of [`v3_paths`].
    pub fn v3(&self, path: &str, encoding: Encoding) -> Vec<u8> {
        self.write(OpenApiVersion::V3, encoding, &BTreeSet::from([path.to_owned()]))
            .finish(self.features.release())
    }

    /// Writes one document that covers the v3 document paths in `parts`.
    fn write(&self, dialect: OpenApiVersion, encoding: Encoding, parts: &BTreeSet<String>) -> Writer {
        let resources = || {
            self.resources
                .iter()
                .filter(|resource| parts.contains(&resource.document_path()))
        };

        // Upstream's apiextensions-apiserver publishes custom resources, with less detail.
        let custom = |part: &str| {
            let mut members = resources().filter(|resource| resource.document_path() == part).peekable();
            members.peek().is_some() && members.all(Resource::is_custom)
        };
        let only_custom = dialect == OpenApiVersion::V3 && parts.iter().all(|part| custom(part));
        let publisher = if only_custom {
            Publisher::ApiExtensions
        } else {
            Publisher::ApiServer
        };

        let mut definitions = Definitions::new(dialect, publisher, self.features, &self.descriptions);
        if dialect == OpenApiVersion::V3 && !only_custom && self.features.has(Change::SCOPED_OPENAPI_KINDS) {
            definitions.scope = resources().next().map(|resource| (&*resource.group, &*resource.version));
        }

        let mut writer = Writer::new(dialect, encoding, publisher);
        for part in parts.iter().filter(|part| !custom(part)) {
            if let Some(path) = discovery_path(part) {
                writer.write_path(&path.path, &path_item(&path, &discovery_tag(part), &mut definitions, dialect));
            }
        }

        resources().for_each(|resource| write_resource(resource, dialect, &mut definitions, &mut writer));
        for (name, schema) in definitions.finish() {
            writer.write_definition(&name, &schema);
        }
        writer
    }
}

/// Writes the paths of a resource and records the definitions that they reference.
fn write_resource(
    resource: &Resource,
    dialect: OpenApiVersion,
    definitions: &mut Definitions<'_>,
    writer: &mut Writer,
) {
    define_custom(resource, definitions);
    let tag = operations::tag(&resource.group, &resource.version);
    for path in operations::paths(resource, definitions.features.release()) {
        writer.write_path(&path.path, &path_item(&path, &tag, definitions, dialect));
    }
}

/// Returns the v3 document paths: one per group version (`api/v1`, `apis/apps/v1`), and one per built-in discovery
/// endpoint (`api`, `apis`, `apis/apps`, `version`…).
pub fn v3_paths(resources: &[Resource]) -> BTreeSet<String> {
    let fixed = [".well-known/openid-configuration", "api", "apis", "openid/v1/jwks", "version"];
    let mut paths: BTreeSet<String> = fixed.iter().map(|&path| path.to_owned()).collect();
    for resource in resources {
        paths.insert(resource.document_path());
        if !resource.group.is_empty() && !resource.is_custom() {
            paths.insert(format!("apis/{}", resource.group));
        }
    }
    paths
}

/// Adds the definitions of a custom resource and its list.
fn define_custom(resource: &Resource, definitions: &mut Definitions<'_>) {
    let Some(schema) = &resource.schema else { return };
    let schema = custom::item_schema(&schema.read(), resource, definitions);
    definitions.define(resource.definition(), schema);
    let list = custom::list_schema(resource, definitions);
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

/// Returns the discovery path of a document, which lists groups, versions or resources.
fn discovery_path(document: &str) -> Option<Path> {
    let parts: Vec<&str> = document.split('/').collect();
    let meta = |name: &str| ResponseBody::Object(format!("{META}{name}"));
    let (path, id, text, response) = match parts.as_slice() {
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
            let info = ResponseBody::Object("io.k8s.apimachinery.pkg.version.Info".to_owned());
            ("/version/".to_owned(), "getCodeVersion".to_owned(), "get the version information for this server", info)
        }
        [".well-known", "openid-configuration"] => (
            "/.well-known/openid-configuration/".to_owned(),
            "getServiceAccountIssuerOpenIDConfiguration".to_owned(),
            "get service account issuer OpenID configuration, also known as the 'OIDC discovery doc'",
            ResponseBody::Stream,
        ),
        ["openid", "v1", "jwks"] => (
            "/openid/v1/jwks/".to_owned(),
            "getServiceAccountIssuerOpenIDKeyset".to_owned(),
            "get service account issuer OpenID JSON Web Key Set (contains public token verification keys)",
            ResponseBody::Stream,
        ),
        _ => return None,
    };

    let handler = match parts.as_slice() {
        ["api", _] | ["apis", _, _] => Handler::Resources,
        ["api" | "apis", ..] => Handler::Groups,
        ["openid", ..] => Handler::Fixed("application/jwk-set+json"),
        _ => Handler::Fixed(JSON),
    };

    let operation = Operation {
        method: "get",
        action: "",
        id,
        description: text.to_owned(),
        parameters: Vec::new(),
        body: None,
        response,
        codes: &[],
        kind: Default::default(),
        handler,
    };
    Some(Path { path, parameters: Vec::new(), operations: vec![operation] })
}

/// Builds a v2 fragment from external paths and definitions.
pub fn v2_external_fragment(encoding: Encoding, paths: &crate::Map, definitions: &crate::Map) -> DocumentFragment {
    let mut writer = Writer::new(OpenApiVersion::V2, encoding, Publisher::ApiServer);
    paths.iter().for_each(|(path, item)| writer.write_path(path, item));
    definitions
        .iter()
        .for_each(|(name, schema)| writer.write_definition(name, schema));
    writer.into_fragment()
}
