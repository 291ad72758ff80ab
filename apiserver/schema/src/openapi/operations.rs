//! Generates the OpenAPI paths and operations of a resource.

use std::fmt::Write;

use super::definitions::META;
use super::media_types::{ANY, Handler};
use super::{Resource, Subresource};
use crate::Verb;
use crate::catalog::catalog;
use crate::features::Release;

/// A parameter of a path or an operation.
#[derive(Clone, Copy)]
pub(super) struct Parameter {
    pub name: &'static str,
    /// `query` or `path`.
    pub location: &'static str,
    /// `string`, `integer` or `boolean`.
    pub kind: &'static str,
    pub description: &'static str,
}

const fn query(name: &'static str, kind: &'static str, description: &'static str) -> Parameter {
    Parameter { name, location: "query", kind, description }
}

const fn in_path(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, location: "path", kind: "string", description }
}

const NAMESPACE: Parameter = in_path("namespace", "object name and auth scope, such as for teams and projects");
const NAME: Parameter = in_path("name", "name of the object");
const SUBPATH: Parameter = in_path("path", "path of the URL that is requested");
const PRETTY: Parameter = query("pretty", "string", "If 'true', the output is pretty printed.");
const DRY_RUN: Parameter =
    query("dryRun", "string", "'All': go through every stage of the request, but persist nothing.");
const FIELD_MANAGER: Parameter =
    query("fieldManager", "string", "The name of the actor that makes the change; at most 128 printable characters.");
const FIELD_VALIDATION: Parameter = query(
    "fieldValidation",
    "string",
    "What to do with unknown and duplicate fields: 'Ignore', 'Warn' (the default) or 'Strict', which rejects them.",
);
const FORCE: Parameter =
    query("force", "boolean", "Take over fields that others own. Only for apply patches; must be unset for others.");
const RESOURCE_VERSION: Parameter = query(
    "resourceVersion",
    "string",
    "Constrains the resource versions that a request may be served from. Defaults to the most recent.",
);

/// Sorted by name, as in upstream's documents.
const LIST: [Parameter; 11] = [
    query("allowWatchBookmarks", "boolean", "Request watch events of type BOOKMARK."),
    query("continue", "string", "The continue token from the previous response, to retrieve the next page."),
    query("fieldSelector", "string", "Restrict the objects by their fields. Defaults to everything."),
    query("labelSelector", "string", "Restrict the objects by their labels. Defaults to everything."),
    query("limit", "integer", "The maximum number of objects to return in one page."),
    RESOURCE_VERSION,
    query("resourceVersionMatch", "string", "How resourceVersion is applied to a list: 'Exact' or 'NotOlderThan'."),
    query("sendInitialEvents", "boolean", "Start a watch with synthetic events for the objects that exist."),
    query("shardSelector", "string", "Restrict the objects to a shard of the key space."),
    query("timeoutSeconds", "integer", "End the list or watch after this many seconds."),
    query("watch", "boolean", "Stream the changes of the objects instead of listing them."),
];

const WRITE: [Parameter; 3] = [DRY_RUN, FIELD_MANAGER, FIELD_VALIDATION];
const PATCH: [Parameter; 4] = [DRY_RUN, FIELD_MANAGER, FIELD_VALIDATION, FORCE];
const DELETE: [Parameter; 5] = [
    DRY_RUN,
    query("gracePeriodSeconds", "integer", "Seconds before the object is deleted; 0 deletes at once."),
    query(
        "ignoreStoreReadErrorWithClusterBreakingPotential",
        "boolean",
        "Delete an object that cannot be read from the store, without its finalizers and preconditions.",
    ),
    query("orphanDependents", "boolean", "Deprecated: use propagationPolicy."),
    query(
        "propagationPolicy",
        "string",
        "How dependents are garbage collected: 'Orphan', 'Background' or 'Foreground'.",
    ),
];

const CONTAINER: Parameter = query("container", "string", "The container. May be omitted if the pod has only one.");
const COMMAND: Parameter = query("command", "string", "The program, and when repeated its arguments. No shell runs.");
const PORTS: Parameter = query("ports", "integer", "The ports to forward. A WebSocket request must name them.");
const PROXY_PATH: Parameter = query("path", "string", "The path to request from the target.");
const ATTACH: [Parameter; 5] = [
    CONTAINER,
    query("stderr", "boolean", "Stream the standard error."),
    query("stdin", "boolean", "Stream the standard input."),
    query("stdout", "boolean", "Stream the standard output."),
    query("tty", "boolean", "Allocate a terminal."),
];
const LOG: [Parameter; 10] = [
    CONTAINER,
    query("follow", "boolean", "Keep streaming as the log grows."),
    query("insecureSkipTLSVerifyBackend", "boolean", "Do not verify the kubelet's serving certificate."),
    query("limitBytes", "integer", "Stop after about this many bytes."),
    PRETTY,
    query("previous", "boolean", "Read the log of the container's previous run."),
    query("sinceSeconds", "integer", "Start this many seconds ago."),
    query("stream", "string", "The output to read: 'All' (the default), 'Stdout' or 'Stderr'."),
    query("tailLines", "integer", "Start this many lines before the end."),
    query("timestamps", "boolean", "Start each line with its time."),
];

/// Returns the query parameters that all operations of a subresource share.
fn subresource_options(name: &str) -> Vec<Parameter> {
    match name {
        "attach" => ATTACH.to_vec(),
        "exec" => ATTACH.into_iter().chain([COMMAND]).collect(),
        "log" => LOG.to_vec(),
        "portforward" => vec![PORTS],
        "proxy" => vec![PROXY_PATH],
        _ => vec![PRETTY],
    }
}

/// Returns the methods of a subresource that is proxied to a node or a pod, and none for any other.
fn connect_methods(name: &str) -> &'static [&'static str] {
    match name {
        "attach" | "exec" | "portforward" => &["get", "post"],
        "proxy" => &["get", "put", "post", "delete", "options", "head", "patch"],
        _ => &[],
    }
}

/// The body of a request.
pub(super) enum Body {
    Object { definition: String, required: bool },
    Patch,
}

/// The body of a successful response.
pub(super) enum ResponseBody {
    Object(String),
    /// A list, or a stream of events.
    Collection(String),
    /// Bytes or text that no schema describes.
    Stream,
}

#[derive(Default)]
pub(super) struct GroupVersionKind {
    pub group: String,
    pub version: String,
    pub kind: String,
}

pub(super) struct Operation {
    pub method: &'static str,
    /// `x-kubernetes-action`.
    pub action: &'static str,
    pub id: String,
    pub description: String,
    pub parameters: Vec<Parameter>,
    pub body: Option<Body>,
    pub response: ResponseBody,
    /// Success codes besides 200.
    pub codes: &'static [u16],
    /// `x-kubernetes-group-version-kind`.
    pub kind: GroupVersionKind,
    pub handler: Handler,
}

pub(super) struct Path {
    pub path: String,
    pub parameters: Vec<Parameter>,
    pub operations: Vec<Operation>,
}

/// Formats a group version for operation IDs: `AppsV1`, `RbacAuthorizationV1`, `OCrdOpenapiIoV1`.
pub(super) fn title(group: &str, version: &str) -> String {
    let mut out = group_title(group);
    capitalize(version, &mut out);
    out
}

/// Formats a group for operation IDs: `Core`, `RbacAuthorization`.
pub(super) fn group_title(group: &str) -> String {
    if group.is_empty() {
        return "Core".to_owned();
    }
    let mut out = String::new();
    let short = group.trim_suffix(".k8s.io");
    short.split(['.', '-']).for_each(|part| capitalize(part, &mut out));
    out
}

/// `apps_v1`: the tag of a group version's operations.
pub(super) fn tag(group: &str, version: &str) -> String {
    let title = group_title(group);
    let mut characters = title.chars();
    let first = characters.next().map(|first| first.to_ascii_lowercase());
    let mut tag: String = first.into_iter().chain(characters).collect();
    if !version.is_empty() {
        // Writing to a String cannot fail.
        let _ = write!(tag, "_{version}");
    }
    tag
}

pub(super) fn capitalize(part: &str, out: &mut String) {
    let mut characters = part.chars();
    out.extend(characters.next().map(|first| first.to_ascii_uppercase()));
    out.push_str(characters.as_str());
}

/// Returns the URL prefix of a group version: `/api/v1`, `/apis/apps/v1`.
pub(super) fn base_path(group: &str, version: &str) -> String {
    if group.is_empty() {
        format!("/api/{version}")
    } else {
        format!("/apis/{group}/{version}")
    }
}

/// Returns the paths of a resource, without the list options that `release` lacks.
pub(super) fn paths(resource: &Resource, release: Release) -> Vec<Path> {
    let options = catalog().definition(&format!("{META}ListOptions"));
    let exists = |parameter: &Parameter| {
        let field = options.as_ref().and_then(|options| options.field(parameter.name));
        field.is_none_or(|field| field.releases().contains(release))
    };

    let mut paths = latest_paths(resource);
    for path in &mut paths {
        path.parameters.retain(exists);
        path.operations
            .iter_mut()
            .for_each(|operation| operation.parameters.retain(exists));
    }
    paths
}

fn latest_paths(resource: &Resource) -> Vec<Path> {
    let builder = Builder { resource, title: title(&resource.group, &resource.version) };
    let base = base_path(&resource.group, &resource.version);
    let plural = &resource.plural;
    let scope = if resource.namespaced { "/namespaces/{namespace}" } else { "" };
    let mut out = vec![builder.collection(format!("{base}{scope}/{plural}"))];
    if resource.namespaced && resource.has_verb(Verb::List) {
        out.push(builder.all_namespaces(format!("{base}/{plural}")));
    }

    out.push(builder.object(format!("{base}{scope}/{plural}/{{name}}")));
    for subresource in &resource.subresources {
        let path = format!("{base}{scope}/{plural}/{{name}}/{}", subresource.name);
        out.push(builder.subresource(path.clone(), subresource, ""));
        if subresource.name == "proxy" {
            out.push(builder.subresource(path + "/{path}", subresource, "WithPath"));
        }
    }

    // The deprecated `/watch/` paths are not published for custom resources.
    if resource.has_verb(Verb::Watch) && !resource.is_custom() {
        let watch = base + "/watch";
        if resource.namespaced {
            out.push(builder.watch(format!("{watch}/{plural}"), WatchScope::AllNamespaces));
        }
        out.push(builder.watch(format!("{watch}{scope}/{plural}"), WatchScope::Collection));
        out.push(builder.watch(format!("{watch}{scope}/{plural}/{{name}}"), WatchScope::Object));
    }

    out.retain(|path| !path.operations.is_empty());
    out
}

#[derive(PartialEq)]
enum WatchScope {
    AllNamespaces,
    Collection,
    Object,
}

struct Builder<'r> {
    resource: &'r Resource,
    title: String,
}

/// What a path addresses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PathTarget {
    Collection,
    Object,
}

impl Builder<'_> {
    /// `{verb}AppsV1NamespacedDeployment{suffix}`.
    fn id(&self, verb: &str, suffix: &str) -> String {
        let scope = if self.resource.namespaced { "Namespaced" } else { "" };
        format!("{verb}{}{scope}{}{suffix}", self.title, self.resource.kind)
    }

    fn operation(&self, method: &'static str, action: &'static str, id: String, description: String) -> Operation {
        let resource = self.resource;
        Operation {
            method,
            action,
            id,
            description,
            parameters: Vec::new(),
            body: None,
            response: ResponseBody::Object(resource.definition()),
            codes: &[],
            kind: GroupVersionKind {
                group: resource.group.clone(),
                version: resource.version.clone(),
                kind: resource.kind.clone(),
            },
            handler: if resource.is_custom() { Handler::Custom } else { Handler::BuiltIn },
        }
    }

    fn list_description(&self) -> String {
        let watchable = self.resource.has_verb(Verb::Watch) && !self.resource.is_custom();
        format!("list {}objects of kind {}", if watchable { "or watch " } else { "" }, self.resource.kind)
    }

    fn path_parameters(&self, target: PathTarget) -> Vec<Parameter> {
        let mut parameters = Vec::new();
        parameters.extend((target == PathTarget::Object).then_some(NAME));
        parameters.extend(self.resource.namespaced.then_some(NAMESPACE));
        parameters.push(PRETTY);
        parameters
    }

    fn collection(&self, path: String) -> Path {
        let resource = self.resource;
        let kind = &resource.kind;
        let mut operations = Vec::new();
        if resource.has_verb(Verb::List) {
            let mut list = self.operation("get", "list", self.id("list", ""), self.list_description());
            list.parameters = LIST.to_vec();
            list.response = ResponseBody::Collection(resource.list_definition());
            operations.push(list);
        }

        if resource.has_verb(Verb::Create) {
            let mut create = self.operation("post", "post", self.id("create", ""), format!("create a {kind}"));
            create.parameters = WRITE.to_vec();
            create.body = Some(Body::Object { definition: resource.definition(), required: true });
            create.codes = &[201, 202];
            operations.push(create);
        }

        if resource.has_verb(Verb::DeleteCollection) {
            let id = format!("delete{}Collection{}", self.title, self.id("", "").replacen(&self.title, "", 1));
            let text = format!("delete collection of {kind}");
            let mut delete = self.operation("delete", "deletecollection", id, text);
            delete.parameters = LIST.to_vec();

            if !resource.is_custom() {
                delete
                    .parameters
                    .retain(|parameter| !matches!(parameter.name, "allowWatchBookmarks" | "watch"));
                delete.parameters.extend(DELETE);
                delete.parameters.sort_by_key(|parameter| parameter.name);
                delete.body = Some(Body::Object { definition: format!("{META}DeleteOptions"), required: false });
            }

            delete.response = ResponseBody::Object(format!("{META}Status"));
            operations.push(delete);
        }
        Path {
            path,
            parameters: self.path_parameters(PathTarget::Collection),
            operations,
        }
    }

    fn all_namespaces(&self, path: String) -> Path {
        let resource = self.resource;
        let id = format!("list{}{}ForAllNamespaces", self.title, resource.kind);
        let mut list = self.operation("get", "list", id, self.list_description());
        list.response = ResponseBody::Collection(resource.list_definition());
        Path { path, parameters: list_parameters(), operations: vec![list] }
    }

    fn object(&self, path: String) -> Path {
        let resource = self.resource;
        let kind = &resource.kind;
        let mut operations = Vec::new();
        if resource.has_verb(Verb::Get) {
            let mut get = self.operation("get", "get", self.id("read", ""), format!("read the specified {kind}"));
            get.parameters = self.get_parameters();
            operations.push(get);
        }

        if resource.has_verb(Verb::Update) {
            let text = format!("replace the specified {kind}");
            operations.push(self.put(self.id("replace", ""), text, resource.definition()));
        }

        if resource.has_verb(Verb::Delete) {
            let mut delete = self.operation("delete", "delete", self.id("delete", ""), format!("delete a {kind}"));
            delete.parameters = DELETE.to_vec();
            delete.body = Some(Body::Object { definition: format!("{META}DeleteOptions"), required: false });
            delete.response = ResponseBody::Object(match resource.delete_returns_object {
                true => resource.definition(),
                false => format!("{META}Status"),
            });
            delete.codes = &[202];
            operations.push(delete);
        }

        if resource.has_verb(Verb::Patch) {
            operations.push(self.patch(self.id("patch", ""), format!("partially update the specified {kind}")));
        }
        Path {
            path,
            parameters: self.path_parameters(PathTarget::Object),
            operations,
        }
    }

    fn get_parameters(&self) -> Vec<Parameter> {
        if self.resource.is_custom() {
            vec![RESOURCE_VERSION]
        } else {
            Vec::new()
        }
    }

    fn put(&self, id: String, text: String, definition: String) -> Operation {
        let mut put = self.operation("put", "put", id, text);
        put.parameters = WRITE.to_vec();
        put.body = Some(Body::Object { definition, required: true });
        put.codes = &[201];
        put
    }

    fn patch(&self, id: String, text: String) -> Operation {
        let mut patch = self.operation("patch", "patch", id, text);
        patch.parameters = PATCH.to_vec();
        patch.body = Some(Body::Patch);
        patch.codes = if self.resource.is_custom() { &[] } else { &[201] };
        patch
    }

    fn subresource(&self, path: String, subresource: &Subresource, suffix: &str) -> Path {
        let name = &subresource.name;
        let mut title = String::new();
        capitalize(name, &mut title);
        title.push_str(suffix);

        let mut operations: Vec<Operation> = match connect_methods(name) {
            [] => subresource
                .verbs
                .iter()
                .filter_map(|verb| self.subresource_verb(*verb, subresource, &title))
                .collect(),
            methods => methods.iter().map(|method| self.connect(method, name, &title)).collect(),
        };
        for operation in &mut operations {
            operation.kind = GroupVersionKind {
                group: subresource.group.clone(),
                version: subresource.version.clone(),
                kind: subresource.kind.clone(),
            };
        }

        let mut parameters = vec![NAME];
        parameters.extend(self.resource.namespaced.then_some(NAMESPACE));
        parameters.extend((!suffix.is_empty()).then_some(SUBPATH));
        parameters.extend(subresource_options(name));
        parameters.sort_by_key(|parameter| parameter.name);
        Path { path, parameters, operations }
    }

    fn subresource_verb(&self, verb: Verb, subresource: &Subresource, title: &str) -> Option<Operation> {
        let kind = &self.resource.kind;
        let name = &subresource.name;
        let definition = super::definition_of(&subresource.group, &subresource.version, &subresource.kind)
            .unwrap_or_else(|| self.resource.definition());
        let text = |action| format!("{action} {name} of the specified {kind}");
        let operation = match verb {
            Verb::Get => Operation {
                parameters: self.get_parameters(),
                ..self.operation("get", "get", self.id("read", title), text("read"))
            },
            Verb::Create => Operation {
                parameters: WRITE.to_vec(),
                body: Some(Body::Object { definition: definition.clone(), required: true }),
                codes: &[201, 202],
                ..self.operation("post", "post", self.id("create", title), format!("create {name} of a {kind}"))
            },
            Verb::Update => self.put(self.id("replace", title), text("replace"), definition.clone()),
            Verb::Patch => self.patch(self.id("patch", title), text("partially update")),
            _ => return None,
        };

        Some(match name.as_str() {
            "log" => Operation {
                response: ResponseBody::Stream,
                handler: Handler::Log,
                ..operation
            },
            _ => Operation { response: ResponseBody::Object(definition), ..operation },
        })
    }

    fn connect(&self, method: &'static str, name: &str, title: &str) -> Operation {
        let mut with_method = self.title.clone();
        capitalize(method, &mut with_method);
        let id = self.id("connect", title).replacen(&self.title, &with_method, 1);
        let text = format!("connect {} requests to {name} of {}", method.to_ascii_uppercase(), self.resource.kind);
        let operation = self.operation(method, "connect", id, text);
        Operation {
            response: ResponseBody::Stream,
            handler: Handler::Fixed(ANY),
            ..operation
        }
    }

    /// Describes a deprecated `/watch/` path.
    fn watch(&self, path: String, watch_scope: WatchScope) -> Path {
        let kind = &self.resource.kind;
        let (action, id, text) = match watch_scope {
            WatchScope::AllNamespaces => {
                ("watchlist", format!("watch{}{kind}ListForAllNamespaces", self.title), "a list of")
            }
            WatchScope::Collection => ("watchlist", self.id("watch", "List"), "a list of"),
            WatchScope::Object => ("watch", self.id("watch", ""), "an object of kind"),
        };
        let text = format!("watch changes to {text} {kind}. deprecated: use the 'watch' parameter with a list");
        let mut operation = self.operation("get", action, id, text);
        operation.response = ResponseBody::Collection(format!("{META}WatchEvent"));

        let mut parameters = list_parameters();
        parameters.extend((watch_scope == WatchScope::Object).then_some(NAME));
        parameters.extend((self.resource.namespaced && watch_scope != WatchScope::AllNamespaces).then_some(NAMESPACE));
        parameters.sort_by_key(|parameter| parameter.name);
        Path { path, parameters, operations: vec![operation] }
    }
}

fn list_parameters() -> Vec<Parameter> {
    let mut parameters: Vec<Parameter> = LIST.iter().chain([&PRETTY]).copied().collect();
    parameters.sort_by_key(|parameter| parameter.name);
    parameters
}
