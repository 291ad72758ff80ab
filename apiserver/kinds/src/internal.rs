//! Renders values as the JSON of upstream's internal Go types, with Go's field names and order, for error messages.
//!
//! The types are described as data in [`types.txt`](self). A field that is unset on the wire renders as Go's zero
//! value, or as `null` if it is a pointer, slice or map.

use std::collections::HashMap;
use std::sync::LazyLock;

use kuorum_schema::Value;
use kuorum_schema::features::{Release, Releases};

use crate::field::{as_json, as_raw_json};
use crate::metadata::object_meta;

/// A Go struct, with its fields in order.
struct GoStruct {
    fields: Vec<GoField>,
}

struct GoField {
    /// The field's name in the output.
    go_name: &'static str,
    /// The JSON name. A `^` prefix reads it from the parent object. For a `?` prefix, see [`select_form`].
    wire: String,
    kind: GoType,
    /// Whether the field is omitted when unset.
    omit_empty: bool,
    releases: Releases,
}

#[derive(Clone)]
enum GoType {
    Text,
    Integer,
    Boolean,
    Quantity,
    /// An int-or-string, which is 0 if unset.
    Any,
    Map,
    /// A `RawExtension`.
    Raw,
    /// The fields of `metav1.ObjectMeta`, inlined into the parent.
    Metadata,
    Pointer(Box<GoType>),
    List(Box<GoType>),
    MapOf(Box<GoType>),
    Struct(&'static str),
}

static TYPES: LazyLock<HashMap<&'static str, GoStruct>> = LazyLock::new(|| parse(include_str!("internal/types.txt")));

/// Renders `object` as `json.Marshal` would render the internal type `name`, or `null` if it is unset. The type is that
/// of [`Release::BASELINE`].
pub fn render(name: &'static str, object: &Value) -> String {
    render_in(Release::BASELINE, name, object)
}

/// Like [`render`], for a type whose fields depend on the release.
pub fn render_in(release: Release, name: &'static str, object: &Value) -> String {
    print(release, name, object, None)
}

/// Like [`render`], for a struct that is not behind a pointer, and so has zero values if it is unset.
pub fn render_struct(name: &'static str, object: &Value) -> String {
    render_struct_in(Release::BASELINE, name, object)
}

/// Like [`render_struct`], for a type whose fields depend on the release.
pub fn render_struct_in(release: Release, name: &'static str, object: &Value) -> String {
    if object.is_null() {
        render_in(release, name, &kuorum_schema::json!({}))
    } else {
        render_in(release, name, object)
    }
}

/// Like [`render`], but indented by one space as with `json.MarshalIndent`.
pub fn render_indented(name: &'static str, object: &Value) -> String {
    render_indented_in(Release::BASELINE, name, object)
}

/// Like [`render_indented`], for a type whose fields depend on the release.
pub fn render_indented_in(release: Release, name: &'static str, object: &Value) -> String {
    print(release, name, object, Some(0))
}

/// Renders a list of the internal type `name`, or `null` if it is unset.
pub fn render_list(name: &'static str, list: &Value) -> String {
    render_list_in(Release::BASELINE, name, list)
}

/// Like [`render_list`], for a type whose fields depend on the release.
pub fn render_list_in(release: Release, name: &'static str, list: &Value) -> String {
    let mut printer = Printer { out: String::new(), depth: None, release };
    printer.write_value(&GoType::List(Box::new(GoType::Struct(name))), list, &Value::Null);
    printer.out
}

fn print(release: Release, name: &'static str, object: &Value, depth: Option<usize>) -> String {
    let mut printer = Printer { out: String::new(), depth, release };
    printer.write_value(&GoType::Pointer(Box::new(GoType::Struct(name))), object, &Value::Null);
    printer.out
}

struct Printer {
    out: String,
    /// The nesting depth, or `None` for compact output.
    depth: Option<usize>,
    release: Release,
}

impl Printer {
    fn open_bracket(&mut self, bracket: char) {
        self.out.push(bracket);
        self.depth = self.depth.map(|depth| depth + 1);
    }

    fn close_bracket(&mut self, bracket: char, any: bool) {
        self.depth = self.depth.map(|depth| depth.saturating_sub(1));
        if any {
            self.write_newline();
        }
        self.out.push(bracket);
    }

    fn write_newline(&mut self) {
        if let Some(depth) = self.depth {
            self.out.push('\n');
            self.out.extend(std::iter::repeat_n(' ', depth));
        }
    }

    fn begin_item(&mut self, first: &mut bool) {
        if !std::mem::take(first) {
            self.out.push(',');
        }
        self.write_newline();
    }

    fn write_key(&mut self, key: &str, first: &mut bool) {
        self.begin_item(first);
        self.write_string(key);
        self.out.push_str(if self.depth.is_some() { ": " } else { ":" });
    }

    /// Writes a string with the HTML escaping of Go's encoder.
    fn write_string(&mut self, text: &str) {
        self.out.push_str(&as_json(&text.into()));
    }

    fn write_value(&mut self, kind: &GoType, value: &Value, parent: &Value) {
        match (kind, value) {
            (GoType::Pointer(_) | GoType::List(_) | GoType::Map | GoType::MapOf(_), Value::Null) => {
                self.out.push_str("null")
            }
            (GoType::Pointer(inner), _) => self.write_value(inner, value, parent),
            (GoType::List(inner), Value::Array(items)) => {
                self.open_bracket('[');
                let mut first = true;
                for item in items {
                    self.begin_item(&mut first);
                    self.write_value(inner, item, parent);
                }
                self.close_bracket(']', !first);
            }
            (GoType::MapOf(inner), Value::Object(map)) => {
                self.open_bracket('{');
                let mut first = true;
                for (key, item) in map {
                    self.write_key(key, &mut first);
                    self.write_value(inner, item, value);
                }
                self.close_bracket('}', !first);
            }
            (GoType::Struct(name), _) => {
                self.open_bracket('{');
                let mut first = true;
                self.write_fields(name, value, parent, &mut first);
                self.close_bracket('}', !first);
            }
            (GoType::Raw, _) => self.out.push_str(&as_raw_json(value)),
            (GoType::Text, Value::Null) => self.out.push_str("\"\""),
            (GoType::Integer | GoType::Any, Value::Null) => self.out.push('0'),
            (GoType::Boolean, Value::Null) => self.out.push_str("false"),
            (GoType::Quantity, Value::Null) => self.out.push_str("\"0\""),
            _ => self.write_json(value),
        }
    }

    fn write_fields(&mut self, name: &str, object: &Value, parent: &Value, first: &mut bool) {
        let Some(go_struct) = TYPES.get(name) else { return };
        let release = self.release;
        for field in go_struct.fields.iter().filter(|field| field.releases.contains(release)) {
            match &field.kind {
                GoType::Metadata => {
                    self.write_fields("ObjectMeta", object_meta(object), object, first);
                    continue;
                }
                GoType::Struct(inner) if field.go_name.is_empty() => {
                    self.write_fields(inner, object, parent, first);
                    continue;
                }
                _ => {}
            }

            let value = match field.wire.split_at_checked(1) {
                Some(("^", key)) => &parent[key],
                Some(("?", form)) => select_form(form, object),
                _ => object.as_sent(&field.wire),
            };
            if field.omit_empty && !object[&field.wire].is_set() {
                continue;
            }

            self.write_key(field.go_name, first);
            self.write_value(&field.kind, value, object);
        }
    }

    fn write_json(&mut self, value: &Value) {
        match value {
            Value::String(text) => self.write_string(text),
            Value::Array(items) => {
                self.open_bracket('[');
                let mut first = true;
                for item in items {
                    self.begin_item(&mut first);
                    self.write_json(item);
                }
                self.close_bracket(']', !first);
            }
            Value::Object(map) => {
                self.open_bracket('{');
                let mut first = true;
                for (key, item) in map {
                    self.write_key(key, &mut first);
                    self.write_json(item);
                }
                self.close_bracket('}', !first);
            }
            other => self.out.push_str(&crate::field::as_json(other)),
        }
    }
}

/// Returns `value` if it has the given form. Used for JSON unions that Go splits into one field per form.
fn select_form<'a>(form: &str, value: &'a Value) -> &'a Value {
    match (form, value) {
        ("object", Value::Object(_)) | ("list", Value::Array(_)) => value,
        ("allows", Value::Object(_) | Value::Bool(true)) => &Value::Bool(true),
        _ => &Value::Null,
    }
}

fn parse(text: &'static str) -> HashMap<&'static str, GoStruct> {
    let mut types: HashMap<&'static str, GoStruct> = HashMap::new();
    let mut current = "";
    for line in text.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty()) {
        let fields = match line.split_once(": ") {
            Some((name, fields)) if !line.starts_with(' ') => {
                current = name;
                fields
            }
            _ => line,
        };
        let go_struct = types.entry(current).or_insert_with(|| GoStruct { fields: Vec::new() });
        go_struct
            .fields
            .extend(fields.split(',').map(str::trim).filter(|f| !f.is_empty()).map(parse_field));
    }
    types
}

fn parse_field(text: &'static str) -> GoField {
    let (text, span) = text.split_once(" in=").unwrap_or((text, ""));
    let releases = Releases::parse(span);
    let embedded = |kind| GoField {
        go_name: "",
        wire: String::new(),
        kind,
        omit_empty: false,
        releases,
    };
    if text == "@metadata" {
        return embedded(GoType::Metadata);
    }

    if let Some(name) = text.strip_prefix("...") {
        return embedded(GoType::Struct(name));
    }

    let (name, kind) = text.split_once(' ').unwrap_or((text, "any"));
    let (go_name, wire) = match name.split_once('=') {
        Some((go_name, wire)) => (go_name, wire.to_owned()),
        None => (name, wire_name(name)),
    };
    let lower = go_name.starts_with(|c: char| c.is_ascii_lowercase());
    let (always, kind) = match kind.strip_prefix('!') {
        Some(kind) => (true, kind),
        None => (false, kind),
    };

    GoField {
        go_name,
        wire,
        kind: parse_type(kind),
        omit_empty: lower && !always,
        releases,
    }
}

fn parse_type(text: &'static str) -> GoType {
    if let Some(inner) = text.strip_prefix('*') {
        return GoType::Pointer(Box::new(parse_type(inner)));
    }
    if let Some(inner) = text.strip_prefix("[]") {
        return GoType::List(Box::new(parse_type(inner)));
    }
    if let Some(inner) = text.strip_prefix("{}") {
        return GoType::MapOf(Box::new(parse_type(inner)));
    }

    match text {
        "string" => GoType::Text,
        "int" => GoType::Integer,
        "bool" => GoType::Boolean,
        "quantity" => GoType::Quantity,
        "any" => GoType::Any,
        "map" => GoType::Map,
        "raw" => GoType::Raw,
        name => GoType::Struct(name),
    }
}

/// Converts a Go name to its JSON name, such as `DNSPolicy` to `dnsPolicy`. The last of several leading capitals starts
/// the next word.
fn wire_name(name: &str) -> String {
    let capitals = name.bytes().take_while(u8::is_ascii_uppercase).count();
    let lowered = if capitals > 1 && capitals < name.len() {
        capitals - 1
    } else {
        capitals
    };
    name.chars()
        .enumerate()
        .map(|(i, c)| if i < lowered { c.to_ascii_lowercase() } else { c })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn unset_fields_render_as_go_zero_values() {
        let spec = json!({"containers": [{"name": "c"}], "hostNetwork": true, "securityContext": {}});
        let rendered = render("PodSpec", &spec);
        assert!(
            rendered.starts_with(
                "{\"Volumes\":null,\"InitContainers\":null,\"Containers\":[{\"Name\":\"c\",\"Image\":\"\""
            )
        );
        assert!(rendered.contains("\"Resources\":{\"Limits\":null,\"Requests\":null,\"Claims\":null}"), "{rendered}");
        assert!(rendered.contains("\"SecurityContext\":{\"HostNetwork\":true,\"HostPID\":false,"), "{rendered}");
        assert_eq!(render("Toleration", &Value::Null), "null");
    }

    #[test]
    fn apimachinery_types_keep_their_wire_names() {
        let term =
            json!({"labelSelector": {"matchExpressions": [{"key": "a", "operator": "Exists"}]}, "topologyKey": "<z>"});
        assert_eq!(
            render("PodAffinityTerm", &term),
            "{\"LabelSelector\":{\"matchExpressions\":[{\"key\":\"a\",\"operator\":\"Exists\"}]},\"Namespaces\":null,\
             \"TopologyKey\":\"\\u003cz\\u003e\",\"NamespaceSelector\":null,\"MatchLabelKeys\":null,\"MismatchLabelKeys\":null}"
        );

        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {}});
        assert!(
            render("PodTemplateSpec", &template).starts_with("{\"labels\":{\"a\":\"b\"},\"Spec\":{\"Volumes\":null")
        );
    }

    #[test]
    fn fields_follow_the_release() {
        for (minor, last) in [(34, "HostnameOverride"), (35, "WorkloadRef"), (36, "SchedulingGroup")] {
            let rendered = render_in(Release::new(minor), "PodSpec", &json!({}));
            assert!(rendered.ends_with(&format!("\"{last}\":null}}")), "{rendered}");
        }
    }

    #[test]
    fn host_namespaces_leave_the_security_context_in_1_37() {
        let spec = json!({"hostPID": true, "securityContext": {}, "serviceAccount": "a"});
        let [old, new] = [36, 37].map(|minor| render_in(Release::new(minor), "PodSpec", &spec));
        assert!(old.contains(r#""NodeName":"","SecurityContext":{"HostNetwork":false,"HostPID":true,"#), "{old}");
        assert!(!old.contains("DeprecatedServiceAccount"), "{old}");
        for part in [
            r#""ServiceAccountName":"","DeprecatedServiceAccount":"a","#,
            r#""NodeName":"","HostNetwork":false,"HostPID":true,"#,
            r#""SecurityContext":{"SELinuxOptions":null,"#,
        ] {
            assert!(new.contains(part), "{part}: {new}");
        }
    }

    #[test]
    fn indentation_matches_go() {
        let port = json!({"containerPort": 80, "name": "http"});
        assert_eq!(
            render_indented("ContainerPort", &port),
            "{\n \"Name\": \"http\",\n \"HostPort\": 0,\n \"ContainerPort\": 80,\n \"Protocol\": \"\",\n \"HostIP\": \"\"\n}"
        );
        assert_eq!(render_indented("Capabilities", &json!({"add": []})), "{\n \"Add\": [],\n \"Drop\": null\n}");
    }

    #[test]
    fn json_unions_are_split_into_go_fields() {
        let schema = json!({
            "items": {"type": "string"}, "enum": [null, 1], "properties": {"a": {"additionalProperties": true}},
        });
        let rendered = render("JSONSchemaProps", &schema);

        for part in [
            "{\"ID\":\"\",\"Schema\":\"\",\"Ref\":null,\"Description\":\"\",",
            "\"Enum\":[null,1],",
            "\"Items\":{\"Schema\":{\"ID\":\"\",",
            "\"JSONSchemas\":null},\"AllOf\":null,",
            "\"Properties\":{\"a\":{\"ID\":\"\",",
            "\"AdditionalProperties\":{\"Allows\":true,\"Schema\":null},",
        ] {
            assert!(rendered.contains(part), "{part}: {rendered}");
        }
    }

    /// Every referenced struct is defined.
    #[test]
    fn all_types_are_known() {
        fn named(kind: &GoType) -> Option<&'static str> {
            match kind {
                GoType::Struct(name) => Some(name),
                GoType::Pointer(inner) | GoType::List(inner) | GoType::MapOf(inner) => named(inner),
                _ => None,
            }
        }

        for (name, go_struct) in TYPES.iter() {
            for field in &go_struct.fields {
                if let Some(inner) = named(&field.kind) {
                    assert!(TYPES.contains_key(inner), "{name}.{} names {inner}", field.go_name);
                }
            }
        }
    }

    /// Every field of the external type is rendered somewhere in the internal type.
    #[test]
    fn no_external_field_is_missing() {
        use kuorum_schema::features::Support;
        use kuorum_schema::{Node, Schema, catalog};

        fn find<'a>(name: &str, wire: &str) -> Option<&'a GoType> {
            TYPES.get(name)?.fields.iter().find_map(|field| match &field.kind {
                GoType::Struct(inner) if field.go_name.is_empty() => find(inner, wire),
                kind => (field.wire == wire).then_some(kind),
            })
        }
        fn struct_of(kind: &GoType) -> Option<&'static str> {
            match kind {
                GoType::Struct(name) => Some(name),
                GoType::Pointer(inner) | GoType::List(inner) => struct_of(inner),
                _ => None,
            }
        }

        fn walk(name: &'static str, schema: &Schema, seen: &mut Vec<&'static str>, missing: &mut Vec<String>) {
            if seen.contains(&name) {
                return;
            }

            seen.push(name);
            let items = schema.as_list().map(|list| list.items().clone());
            let schema = items.as_deref().unwrap_or(schema);

            for field in schema.as_object().into_iter().flat_map(|object| object.fields()) {
                match find(name, field.name()) {
                    Some(kind) => {
                        if let Some(inner) = struct_of(kind)
                            && !matches!(field.schema().node(), Node::Scalar(_))
                        {
                            walk(inner, field.schema(), seen, missing);
                        }
                    }
                    // No write can set it.
                    None if field.gates().iter().any(|gate| gate.support() == Support::Always(false)) => {}
                    None => missing.push(format!("{name}.{}", field.name())),
                }
            }
        }

        let mut missing = Vec::new();
        let mut seen = Vec::new();
        for (name, definition) in [
            ("PodSpec", "io.k8s.api.core.v1.PodSpec"),
            ("PersistentVolumeClaimSpec", "io.k8s.api.core.v1.PersistentVolumeClaimSpec"),
            ("PersistentVolumeSource", "io.k8s.api.core.v1.PersistentVolumeSpec"),
            ("ServicePort", "io.k8s.api.core.v1.ServicePort"),
        ] {
            walk(name, &catalog().definition(definition).expect(definition), &mut seen, &mut missing);
        }

        missing.sort();
        let elsewhere = [
            // Only a volume's source is rendered.
            "PersistentVolumeSource.accessModes",
            "PersistentVolumeSource.capacity",
            "PersistentVolumeSource.claimRef",
            "PersistentVolumeSource.mountOptions",
            "PersistentVolumeSource.nodeAffinity",
            "PersistentVolumeSource.persistentVolumeReclaimPolicy",
            "PersistentVolumeSource.storageClassName",
            "PersistentVolumeSource.volumeAttributesClassName",
            "PersistentVolumeSource.volumeMode",
            // Rendered through `@metadata`.
            "PersistentVolumeClaimTemplate.metadata",
        ];
        missing.retain(|field| !elsewhere.contains(&field.as_str()));
        assert_eq!(missing, Vec::<String>::new());
    }
}
