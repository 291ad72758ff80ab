//! Compiles the structural schema of a CRD version into the model that the built-in types use.
//!
//! A custom resource is not decoded into a Go struct. Mistyped values are kept for validation to report, explicit zeros
//! are kept, `null` is kept only in nullable fields, and fields are encoded in name order.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use crate::Value;
use crate::catalog::catalog;
pub use crate::codec::embedded::{MalformedField, coerce};
use crate::codec::embedded::{OBJECT_META, decode_metadata};
use crate::features::Releases;
use crate::model::{
    AnyKind, Field, GroupVersionKind, INT_OR_STRING, List, ListType, Map, MapType, Node, Object, Omit, PatchStrategy,
    ProtoPath, ScalarKind, Schema, Text, TypeRef,
};
use crate::value::Key;

const PRESERVE_UNKNOWN_FIELDS: &str = "x-kubernetes-preserve-unknown-fields";

/// The Go type of the values in a custom resource.
const UNTYPED: &str = "interface {}";

/// The Go type that marks a string with a format other than `byte`, for which server-side apply takes any scalar.
pub(crate) const FORMATTED_STRING: &str = "strfmt.Format";

/// Compiles a custom resource's `openAPIV3Schema` and adds `apiVersion`, `kind` and `metadata`.
///
/// Only the structure is compiled: types, list and map types, defaults and preserved fields. Value validations
/// (patterns, limits, CEL rules) stay in the JSON for the validator.
pub fn compile(group: &str, version: &str, kind: &str, open_api_v3_schema: &Value) -> Arc<Schema> {
    let mut object = compile_object(open_api_v3_schema, ObjectRole::Resource);
    // Only in an embedded resource does a null type or metadata differ from an absent one.
    object
        .fields
        .iter_mut()
        .for_each(|field| field.keeps_null &= !is_object_field(&field.key));
    object.kinds = Box::new([GroupVersionKind {
        group: group.to_owned().into(),
        version: version.to_owned().into(),
        kind: kind.to_owned().into(),
        releases: Releases::ALL,
    }]);

    let go_type = Text::Owned(format!("{version}.{kind}"));
    Arc::new(Schema {
        node: Node::Object(object),
        go_type,
        enum_values: Box::default(),
        keeps_mistyped: false,
    })
}

/// Fills in the defaults of a custom resource of type `schema`. Idempotent.
pub fn apply_defaults(value: &mut Value, schema: &Schema) {
    apply_defaults_within(value, schema, &mut { usize::MAX });
}

/// Like [`apply_defaults`], but takes the JSON that it adds from `bytes_left`, and returns `None` once that is used up.
/// The defaults of a list's items can make a small object arbitrarily large.
pub fn apply_defaults_within(value: &mut Value, schema: &Schema, bytes_left: &mut usize) -> Option<()> {
    match (value, &schema.node) {
        (Value::Object(members), Node::Object(object)) if object.custom => {
            for field in object.fields.iter() {
                let Some(default) = &field.default else { continue };
                let unset = members.get(&field.key).is_none_or(|value| value.is_null() && !field.keeps_null);
                if unset {
                    *bytes_left = bytes_left.checked_sub(least_member_len(&field.key, default))?;
                    members.insert(&field.key, default.clone());
                }
            }

            for (name, value) in members.iter_mut() {
                // A stored value received its defaults when it was written.
                if let Some(field) = object.field(name)
                    && !value.is_stored()
                {
                    apply_defaults_within(value, field.schema(), bytes_left)?;
                }
            }

            if let (Some(schema), Some(metadata)) = (&object.metadata_defaults, members.get_mut("metadata")) {
                let mut defaulted = metadata.clone();
                apply_defaults_within(&mut defaulted, schema, bytes_left)?;
                if let Some(defaulted) = as_metadata(&defaulted) {
                    *metadata = defaulted;
                }
            }
            Some(())
        }
        (Value::Object(members), Node::Map(map)) => members
            .values_mut()
            .try_for_each(|value| apply_element_defaults(value, &map.null_value, map.values.resolve(), bytes_left)),
        (Value::Array(items), Node::List(list)) => items
            .iter_mut()
            .try_for_each(|item| apply_element_defaults(item, &list.null_item, list.items.resolve(), bytes_left)),
        _ => Some(()),
    }
}

/// A default reduced to the fields of `ObjectMeta`; `None` if their types are wrong.
fn as_metadata(value: &Value) -> Option<Value> {
    decode_metadata(value).ok()
}

fn apply_element_defaults(
    value: &mut Value,
    null: &Option<Value>,
    schema: &Schema,
    bytes_left: &mut usize,
) -> Option<()> {
    if let (Value::Null, Some(null)) = (&value, null) {
        *bytes_left = bytes_left.checked_sub(least_len(null))?;
        *value = null.clone();
    }
    apply_defaults_within(value, schema, bytes_left)
}

/// Returns a lower bound for the length of a value as JSON.
fn least_len(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() + 2,
        Value::Array(items) => 2 + items.iter().map(least_len).sum::<usize>(),
        Value::Object(members) => 2 + members.iter().map(|(name, value)| least_member_len(name, value)).sum::<usize>(),
        _ => 1,
    }
}

fn least_member_len(name: &str, value: &Value) -> usize {
    name.len() + 3 + least_len(value)
}

/// Prunes unknown fields and non-nullable nulls from a custom resource.
///
/// # Errors
/// The metadata is not a valid `ObjectMeta`.
pub fn prune(value: &Value, schema: &Schema) -> Result<Value, crate::codec::DecodeError> {
    Ok(decode_again(value, schema)?.value)
}

/// Like [`prune`], but drops malformed metadata. A stored field may hold anything from before its schema made it an
/// embedded resource.
pub fn prune_stored(value: &mut Value, schema: &Schema) {
    let mut decoded = decode_again(value, schema);
    if !decoded.as_ref().is_ok_and(|decoded| decoded.malformed.is_none()) {
        coerce(value, schema, "");
        decoded = decode_again(value, schema);
    }
    if let Ok(decoded) = decoded {
        *value = decoded.value;
    }
}

fn decode_again(value: &Value, schema: &Schema) -> Result<crate::codec::Decoded, crate::codec::DecodeError> {
    // Stored metadata needs no pruning, because its type is the same in every schema.
    let pruned_already = crate::json!({"metadata": value["metadata"]});
    crate::codec::decode_modified(value, schema, &pruned_already)
}

/// Copies the nulls that decoding pruned from `sent` back into `decoded`. Server-side apply keeps them so that
/// validation rejects them. Does nothing for built-in types.
pub fn restore_nulls(sent: &Value, decoded: &mut Value, schema: &Schema) {
    if sent.is_stored() {
        return;
    }

    match (sent, decoded, &schema.node) {
        (Value::Object(sent), Value::Object(decoded), Node::Object(object)) if object.custom => {
            for (name, value) in sent {
                let is_builtin = object.embedded_resource && is_object_field(name);
                if !is_builtin && let Some(field) = object.field(name) {
                    restore_member(name, value, decoded, field.schema());
                }
            }
        }
        (Value::Object(sent), Value::Object(decoded), Node::Map(map)) if map.drops_null => {
            sent.iter()
                .for_each(|(name, value)| restore_member(name, value, decoded, map.values.resolve()));
        }
        (Value::Array(sent), Value::Array(decoded), Node::List(list)) => {
            let items = list.items.resolve();
            sent.iter()
                .zip(decoded)
                .for_each(|(sent, decoded)| restore_nulls(sent, decoded, items));
        }
        _ => {}
    }
}

/// Returns whether the modified parts of a custom resource have a `null`, which [`restore_nulls`] may have put there.
pub fn has_new_null(value: &Value) -> bool {
    match value {
        _ if value.is_stored() => false,
        Value::Object(members) => members.values().any(has_new_null),
        Value::Array(items) => items.iter().any(has_new_null),
        _ => value.is_null(),
    }
}

fn restore_member(name: &str, sent: &Value, decoded: &mut crate::Map, schema: &Schema) {
    match decoded.get_mut(name) {
        Some(decoded) => restore_nulls(sent, decoded, schema),
        None if sent.is_null() => drop(decoded.insert(name.to_owned(), Value::Null)),
        None => {}
    }
}

/// What an object in a schema stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ObjectRole {
    /// The root or an embedded resource, which has `apiVersion`, `kind` and `metadata`.
    Resource,
    Plain,
}

fn compile_object(json: &Value, role: ObjectRole) -> Object {
    let resource = role == ObjectRole::Resource;
    let required: HashSet<&str> = strings(&json["required"]).collect();
    let properties = json["properties"].as_object();
    let mut fields: Vec<Field> = properties
        .into_iter()
        .flatten()
        .filter(|(name, _)| !(resource && is_object_field(name)))
        .map(|(name, schema)| Field {
            required: required.contains(name.as_str()),
            ..compile_field(name, TypeRef::Inline(compile_value(schema)), schema)
        })
        .collect();

    if resource {
        // The types of these fields are fixed. Only their defaults come from the CRD.
        let builtin_field = |name: &str, schema: Arc<Schema>, typed: fn(&Value) -> Option<Value>| Field {
            default: default_of(&json["properties"][name]).as_ref().and_then(typed),
            keeps_null: json["properties"][name].is_null(),
            ..compile_field(name, TypeRef::Inline(schema), &Value::Null)
        };

        let text = |name| builtin_field(name, scalar(ScalarKind::String), |value| value.as_str().map(Value::from));
        fields.extend([text("apiVersion"), text("kind")]);
        fields.extend(
            catalog()
                .definition(OBJECT_META)
                .map(|metadata| builtin_field("metadata", metadata, as_metadata)),
        );
        fields.sort_by(|a, b| a.key.cmp(&b.key));
    }

    let mut object = Object::new(Text::Borrowed(""), fields.into());
    object.custom = true;
    object.map_type = map_type(json);
    object.preserve_unknown_fields = json[PRESERVE_UNKNOWN_FIELDS] == true || json["additionalProperties"] == true;
    object.embedded_resource = resource;
    let metadata = &json["properties"]["metadata"];
    object.metadata_defaults = (resource && has_inner_default(metadata)).then(|| compile_value(metadata));
    object
}

/// Returns whether any nested schema has a default.
fn has_inner_default(json: &Value) -> bool {
    let properties = json["properties"]
        .as_object()
        .into_iter()
        .flat_map(|properties| properties.values());
    let mut inner = properties.chain(json.get("items")).chain(json.get("additionalProperties"));
    inner.any(|schema| default_of(schema).is_some() || has_inner_default(schema))
}

fn is_object_field(name: &str) -> bool {
    matches!(name, "apiVersion" | "kind" | "metadata")
}

fn compile_field(name: &str, schema: TypeRef, json: &Value) -> Field {
    Field {
        key: Key::of_field(name),
        schema,
        omit: Omit::Empty,
        pointer: true,
        keeps_null: is_nullable(json),
        distinguishes_empty: false,
        required: false,
        map_type: None,
        patch_strategy: PatchStrategy::default(),
        patch_merge_key: None,
        default: default_of(json),
        proto_path: ProtoPath::default(),
        versioning: None,
    }
}

/// Compiles a part of an `openAPIV3Schema`.
pub fn compile_value(json: &Value) -> Arc<Schema> {
    if json["x-kubernetes-int-or-string"] == true {
        let go_type = Text::Borrowed(INT_OR_STRING);
        return Arc::new(Schema {
            node: Node::Any(AnyKind::Json),
            go_type,
            enum_values: Box::default(),
            keeps_mistyped: false,
        });
    }

    let node = match json["type"].as_str() {
        Some("object") => match &json["additionalProperties"] {
            Value::Object(_) => Node::Map(Map {
                values: TypeRef::Inline(compile_value(&json["additionalProperties"])),
                map_type: map_type(json),
                pointer_values: true,
                drops_null: !is_nullable(&json["additionalProperties"])
                    && null_replacement(&json["additionalProperties"]).is_none(),
                null_value: null_replacement(&json["additionalProperties"]),
            }),
            Value::Bool(_) if json["properties"].is_null() => Node::Map(Map {
                values: TypeRef::Inline(any()),
                map_type: map_type(json),
                pointer_values: true,
                drops_null: false,
                null_value: None,
            }),
            _ if json["x-kubernetes-embedded-resource"] == true => {
                Node::Object(compile_object(json, ObjectRole::Resource))
            }
            _ => Node::Object(compile_object(json, ObjectRole::Plain)),
        },
        Some("array") => Node::List(List {
            items: TypeRef::Inline(compile_items(json)),
            list_type: json["x-kubernetes-list-type"].as_str().and_then(ListType::from_name),
            map_keys: strings(&json["x-kubernetes-list-map-keys"])
                .map(|key| key.to_owned().into())
                .collect(),
            pointer_items: true,
            null_item: null_replacement(&json["items"]),
        }),
        Some("string") => Node::Scalar(ScalarKind::String),
        Some("boolean") => Node::Scalar(ScalarKind::Bool),
        Some("integer") => Node::Scalar(ScalarKind::Int64),
        Some("number") => Node::Scalar(ScalarKind::Float64),
        // A value without a type is only legal where everything is preserved.
        _ if json["properties"].is_object() => Node::Object(compile_object(json, ObjectRole::Plain)),
        _ => return any(),
    };

    let enum_values = strings(&json["enum"])
        .map(|value| (value.to_owned().into(), Releases::ALL))
        .collect();
    let is_formatted = json["type"] == "string" && json["format"].as_str().is_some_and(|format| format != "byte");
    let go_type = Text::Borrowed(if is_formatted { FORMATTED_STRING } else { UNTYPED });
    let keeps_mistyped = json[PRESERVE_UNKNOWN_FIELDS] == true;
    let schema = Schema { node, go_type, keeps_mistyped, enum_values };
    shared_scalar(&schema).unwrap_or_else(|| Arc::new(schema))
}

/// Returns the one copy of a plain scalar's schema. Most nodes of a CRD are such scalars.
fn shared_scalar(schema: &Schema) -> Option<Arc<Schema>> {
    const KINDS: [ScalarKind; 4] = [ScalarKind::String, ScalarKind::Bool, ScalarKind::Int64, ScalarKind::Float64];
    static SCHEMAS: LazyLock<[Arc<Schema>; 4]> = LazyLock::new(|| KINDS.map(Node::Scalar).map(untyped));

    let Node::Scalar(kind) = &schema.node else { return None };
    let index = KINDS.iter().position(|candidate| candidate == kind)?;
    let is_plain = schema.go_type() == UNTYPED && schema.enum_values.is_empty() && !schema.keeps_mistyped;
    is_plain.then(|| Arc::clone(&SCHEMAS[index]))
}

/// A list that preserves unknown fields preserves those of its items.
fn compile_items(list: &Value) -> Arc<Schema> {
    if list[PRESERVE_UNKNOWN_FIELDS] != true || !list["items"].is_object() {
        return compile_value(&list["items"]);
    }
    let mut items = list["items"].clone();
    items[PRESERVE_UNKNOWN_FIELDS] = true.into();
    compile_value(&items)
}

fn is_nullable(json: &Value) -> bool {
    json["nullable"] == true
}

/// Returns the default that replaces `null` in a list or map with this element schema.
fn null_replacement(json: &Value) -> Option<Value> {
    if is_nullable(json) { None } else { default_of(json) }
}

fn default_of(json: &Value) -> Option<Value> {
    json.get("default").filter(|default| !default.is_null()).cloned()
}

fn scalar(kind: ScalarKind) -> Arc<Schema> {
    Arc::new(Schema {
        node: Node::Scalar(kind),
        go_type: Text::Borrowed("string"),
        enum_values: Box::default(),
        keeps_mistyped: false,
    })
}

fn any() -> Arc<Schema> {
    untyped(Node::Any(AnyKind::Json))
}

fn untyped(node: Node) -> Arc<Schema> {
    Arc::new(Schema {
        node,
        go_type: Text::Borrowed(UNTYPED),
        enum_values: Box::default(),
        keeps_mistyped: false,
    })
}

fn map_type(json: &Value) -> MapType {
    if json["x-kubernetes-map-type"] == "atomic" {
        MapType::Atomic
    } else {
        MapType::Granular
    }
}

fn strings(json: &Value) -> impl Iterator<Item = &str> {
    json.as_array().into_iter().flatten().filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use crate::json;

    use super::*;
    use crate::codec::{decode_json, encode, encode_stored};

    fn widget() -> Arc<Schema> {
        compile(
            "example.com",
            "v1",
            "Widget",
            &json!({"type": "object", "properties": {
                "spec": {"type": "object", "required": ["size"], "properties": {
                    "size": {"type": "integer", "default": 3},
                    "name": {"type": "string", "nullable": true},
                    "port": {"x-kubernetes-int-or-string": true},
                    "set": {"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"},
                    "labels": {"type": "object", "additionalProperties": {"type": "string"}},
                    "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                    "template": {"type": "object", "x-kubernetes-embedded-resource": true,
                                 "x-kubernetes-preserve-unknown-fields": true}}}}}),
        )
    }

    #[test]
    fn compiles_structure() {
        let schema = widget();
        let names: Vec<&str> = schema.as_object().unwrap().fields().iter().map(Field::name).collect();
        assert_eq!(names, ["apiVersion", "kind", "metadata", "spec"]);

        let size = schema.at_path(&["spec"]).unwrap();
        let size = size.field("size").unwrap();
        assert!(size.required() && size.default() == Some(&json!(3)));
        assert_eq!(schema.at_path(&["spec", "set"]).unwrap().as_list().unwrap().list_type(), ListType::Set);
        assert!(
            schema
                .at_path(&["spec", "free"])
                .unwrap()
                .as_object()
                .unwrap()
                .preserve_unknown_fields()
        );
        assert_eq!(schema.at_path(&["metadata", "labels"]).unwrap().go_type(), "map[string]string");
    }

    #[test]
    fn a_mistyped_value_keeps_its_members_if_unknown_fields_are_preserved() {
        for kind in ["string", "array"] {
            for (preserves, expected) in [(true, json!({"a": 1})), (false, json!({}))] {
                let field = json!({"type": kind, "x-kubernetes-preserve-unknown-fields": preserves});
                let schema = compile_value(&json!({"type": "object", "properties": {"x": field}}));
                let decoded = decode_json(br#"{"x":{"a":1}}"#, &schema).unwrap();
                assert_eq!(decoded.value["x"], expected, "{kind}");
            }
        }
    }

    #[test]
    fn mistyped_values_are_kept_and_unknown_fields_pruned() {
        let text = r#"{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"name":"w","uid":"u"},"spec":{"free":{"a":[1.5,{}],"b":null},"labels":{},"name":null,"port":"http","set":[],"size":"big","template":{"data":1,"kind":"X"}}}"#;
        let schema = widget();
        let given = text.replace(r#""set":[]"#, r#""set":[],"junk":{"deep":1}"#);
        let decoded = decode_json(given.as_bytes(), &schema).unwrap();
        assert_eq!(decoded.strict_errors, [r#"unknown field "spec.junk""#]);

        let mut out = Vec::new();
        encode(&decoded.value, &schema, &mut out);
        assert_eq!(String::from_utf8(out).unwrap(), text);

        // Metadata is typed, here as everywhere.
        assert!(decode_json(br#"{"metadata":{"generation":1.0}}"#, &schema).is_ok());

        let error = decode_json(br#"{"metadata":{"labels":{"a":1}}}"#, &schema).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("json: cannot unmarshal number into Go struct field ObjectMeta.")
        );
    }

    #[test]
    fn null_is_replaced_by_the_default() {
        let text = json!({"type": "string", "default": "x"});
        let schema = json!({"type": "object", "properties": {
            "a": text, "list": {"type": "array", "items": text}, "map": {"type": "object", "additionalProperties": text}}});
        let schema = compile("example.com", "v1", "Widget", &schema);
        let mut value = prune(&json!({"a": null, "list": [null, "y"], "map": {"k": null, "l": "y"}}), &schema).unwrap();
        apply_defaults(&mut value, &schema);
        assert_eq!(value, json!({"a": "x", "list": ["x", "y"], "map": {"k": "x", "l": "y"}}));
    }

    #[test]
    fn applied_nulls_are_restored() {
        let sent = json!({"metadata": {"labels": null}, "status": null, "spec": {
            "size": null, "set": null, "labels": {"a": null, "b": "c"}, "free": {"x": null}, "template": {"metadata": null}}});
        let schema = widget();
        let mut decoded = prune(&sent, &schema).unwrap();
        assert_eq!(decoded["spec"], json!({"labels": {"b": "c"}, "free": {"x": null}, "template": {"metadata": {}}}));

        restore_nulls(&sent, &mut decoded, &schema);
        let spec = json!({"size": null, "set": null, "labels": {"a": null, "b": "c"}, "free": {"x": null}, "template": {"metadata": {}}});
        assert_eq!(decoded, json!({"metadata": {}, "spec": spec}));
    }

    #[test]
    fn numbers_are_normalized_on_decode() {
        let spec =
            r#"{"spec":{"free":{"a":18446744073709551615,"b":-0.0,"c":9223372036854775807,"d":-0},"size":-0.0}}"#;
        let mut out = Vec::new();
        encode(&decode_json(spec.as_bytes(), &widget()).unwrap().value, &widget(), &mut out);
        let want = r#"{"spec":{"free":{"a":18446744073709552000,"b":0,"c":9223372036854775807,"d":0},"size":0}}"#;
        assert_eq!(String::from_utf8(out).unwrap(), want);
    }

    #[test]
    fn encode_stored_returns_resource_version_offset() {
        let schema = widget();
        for (metadata, expected) in [
            (r#"{"name":"w","resourceVersion":"7","uid":"u"}"#, r#"{"name":"w","resourceVersion":"7","uid":"u"}"#),
            (r#"{"name":"w","uid":"u"}"#, r#"{"name":"w","resourceVersion":"7","uid":"u"}"#),
            (r#"{"name":"w","resourceVersion":"7"}"#, r#"{"resourceVersion":"7","name":"w"}"#),
            (r#"{"name":"w"}"#, r#"{"resourceVersion":"7","name":"w"}"#),
            ("{}", r#"{"resourceVersion":"7","creationTimestamp":null}"#),
        ] {
            let value = serde_json::from_str(&format!(r#"{{"kind":"Widget","metadata":{metadata}}}"#)).unwrap();
            let mut out = Vec::new();
            let at = encode_stored(&value, &schema, &mut out) as usize;
            let mut spliced = String::from_utf8(out).unwrap();
            spliced.insert_str(at, r#""resourceVersion":"7","#);
            assert_eq!(spliced, format!(r#"{{"kind":"Widget","metadata":{expected}}}"#));
        }
    }

    #[test]
    fn malformed_embedded_metadata_is_rejected_when_sent_and_dropped_when_stored() {
        let mut object = json!({"spec": {"template": {"kind": 1, "metadata": {"labels": 7, "name": "n", "x": 1}}}});
        let error = decode_json(object.to_string().as_bytes(), &widget()).unwrap_err().to_string();
        assert!(error.starts_with(r#"spec.template.metadata: Invalid value: {"labels":7,"#), "{error}");
        assert!(error.ends_with("field ObjectMeta.labels of type map[string]string"), "{error}");
        prune_stored(&mut object, &widget());
        assert_eq!(object["spec"], json!({"template": {"metadata": {"name": "n"}}}));
    }

    #[test]
    fn lists_pass_preservation_on_and_int_or_string_has_none() {
        let schema = compile_value(&json!({"type": "object", "properties": {
            "list": {"type": "array", "items": {"type": "object"}, "x-kubernetes-preserve-unknown-fields": true},
            "port": {"x-kubernetes-int-or-string": true}}}));
        let pruned = prune(&json!({"list": [{"a": 1}], "port": {"a": 1}}), &schema).unwrap();
        assert_eq!(pruned, json!({"list": [{"a": 1}], "port": {}}));
    }

    #[test]
    fn map_keys_are_in_brackets_only_on_the_way_to_embedded_metadata() {
        let resource = json!({"type": "object", "x-kubernetes-embedded-resource": true});
        let map = json!({"type": "object", "additionalProperties": resource});
        let schema = compile("example.com", "v1", "Widget", &json!({"properties": {"m": map}}));
        let decoded = decode_json(br#"{"m":{"k":{"kind":null,"metadata":{"x":1},"y":1}}}"#, &schema).unwrap();
        assert_eq!(decoded.strict_errors, [r#"unknown field "m.k.y""#, r#"unknown field "m[k].metadata.x""#]);
        assert_eq!(decoded.malformed.unwrap(), "m[k].kind: Invalid value: null: must be a string");
    }
}
