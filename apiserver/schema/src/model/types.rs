//! The type model: the structure of a Kubernetes type and its Go serialization rules.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use super::merge_strategy::{ListType, MapType, PatchStrategy};
use super::plan::Plan;
use super::value::{AsKey, Key, Name, Value};
use crate::features::{Gate, Release, Releases};

/// Text that is borrowed from the catalog for a built-in type and owned for a custom one.
pub type Text = Cow<'static, str>;

/// A node in the type graph, whose edges are struct fields, list items and map values.
///
/// Always handled as `Arc<Schema>`, so cloning is cheap.
#[derive(Debug)]
pub struct Schema {
    pub(crate) node: Node,
    /// The type as Go prints it in decoding errors: `v1.ObjectMeta`, `[]v1.Container`, `map[string]string`, `int32`.
    pub(crate) go_type: Text,
    /// The values allowed by the published schema. Empty if unrestricted.
    pub(crate) enum_values: Box<[(Text, Releases)]>,
    /// A custom resource's `x-kubernetes-preserve-unknown-fields`, which also spares a value of another type from
    /// pruning.
    pub(crate) keeps_mistyped: bool,
}

/// The kind of value that a [`Schema`] describes.
#[derive(Debug)]
pub enum Node {
    /// A struct: named fields, in the order in which Go declares (and prints) them.
    Object(Object),
    /// A list of items of one type.
    List(List),
    /// A map from strings to values of one type.
    Map(Map),
    /// A string, number, boolean or one of the types that are encoded as a string.
    Scalar(ScalarKind),
    /// `intstr.IntOrString`: an `int32` or a string.
    IntOrString,
    /// An untyped value, which is preserved verbatim.
    Any(AnyKind),
    /// One of several JSON types, distinguished by the first character.
    Union(Union),
}

/// The scalar types.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ScalarKind {
    String,
    Bool,
    Int32,
    Int64,
    Float64,
    /// `[]byte`: base64 in JSON.
    Bytes,
    /// `metav1.Time`: RFC 3339, printed in UTC with whole seconds.
    Time,
    /// `metav1.MicroTime`: RFC 3339 with exactly six fraction digits.
    MicroTime,
    /// `resource.Quantity`, printed in canonical form.
    Quantity,
}

/// The Go type that marks `x-kubernetes-int-or-string`. Unlike other untyped values, it preserves no fields.
pub(crate) const INT_OR_STRING: &str = "intstr.IntOrString";

/// The kinds of value without a fixed shape.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AnyKind {
    /// Any JSON value (apiextensions `JSON`, or a custom resource's schemaless value).
    Json,
    /// `runtime.RawExtension`: usually an object.
    RawExtension,
    /// `metav1.FieldsV1`: an object in the field-set notation.
    FieldsV1,
}

/// A struct type.
#[derive(Debug)]
pub struct Object {
    /// The OpenAPI definition: `io.k8s.api.core.v1.Pod`; empty for an inline type of a custom resource.
    pub(crate) name: Text,
    /// Declaration order.
    pub(crate) fields: Box<[Field]>,
    /// The names of `fields` if the catalog has all of them. A lookup then reads one or two cache lines.
    names: Option<Box<[Name]>>,
    /// Indices into `fields`, sorted by field name.
    pub(crate) by_name: Box<[u16]>,
    /// Indices of the fields that exist in protobuf, sorted by field number path.
    pub(crate) by_proto: Box<[u16]>,
    pub(crate) map_type: MapType,
    /// The releases in which an atomic struct is so.
    pub(crate) atomic_in: Releases,
    /// Set for custom resources, which keep mistyped values for validation to report.
    pub(crate) custom: bool,
    pub(crate) preserve_unknown_fields: bool,
    pub(crate) embedded_resource: bool,
    /// The CRD's own schema of an embedded resource's `metadata`, for the defaults within it.
    pub(crate) metadata_defaults: Option<Arc<Schema>>,
    /// Empty unless the type is a top-level kind.
    pub(crate) kinds: Box<[GroupVersionKind]>,
    /// The paths to its conditional fields, once an object of this type has been written.
    pub(crate) plan: OnceLock<Box<Plan>>,
    /// The positions of the fields that Go serializes even when they are unset, once they have been needed.
    pub(crate) always_printed: OnceLock<Box<[u16]>>,
}

/// The name under which a type is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupVersionKind {
    /// `""` for the core group.
    pub group: Text,
    pub version: Text,
    pub kind: Text,
    pub releases: Releases,
}

/// A list type.
#[derive(Debug)]
pub struct List {
    pub(crate) items: TypeRef,
    /// `None` if unspecified, which server-side apply treats as atomic.
    pub(crate) list_type: Option<ListType>,
    pub(crate) map_keys: Box<[Text]>,
    /// The items are pointers in Go: `null` items survive.
    pub(crate) pointer_items: bool,
    /// The default that replaces a `null` item in a custom resource.
    pub(crate) null_item: Option<Value>,
}

/// A map type with string keys.
#[derive(Debug)]
pub struct Map {
    pub(crate) values: TypeRef,
    pub(crate) map_type: MapType,
    /// The values are pointers in Go: `null` values survive.
    pub(crate) pointer_values: bool,
    /// Set for a custom resource's map with non-nullable values, whose `null` entries are pruned.
    pub(crate) drops_null: bool,
    /// The default that replaces a `null` value in a custom resource.
    pub(crate) null_value: Option<Value>,
}

/// The alternatives of a [`Node::Union`] (apiextensions' `JSONSchemaPropsOrBool` and similar types).
#[derive(Debug)]
pub struct Union {
    pub(crate) object: TypeRef,
    /// The list type, if a list is allowed.
    pub(crate) list: Option<TypeRef>,
    /// `true` and `false` are allowed.
    pub(crate) bool: bool,
}

/// When Go leaves a field out of JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Omit {
    /// Never: an unset value is printed as `""`, `0`, `false`, `null` or `{…}`.
    Never,
    /// `omitempty`: `""`, `0`, `false`, `null`, `[]` and `{}` of maps are left out; a struct is not.
    Empty,
    /// `omitzero`: as [`Omit::Empty`], and a struct whose fields are all unset is left out too.
    Zero,
}

/// Field numbers from a message inward, padded with zeros. No Kubernetes type inlines more than twice, and none has a
/// number above 255.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProtoPath([u8; PROTO_PATH_MAX]);

const PROTO_PATH_MAX: usize = 3;

/// A field of an [`Object`].
#[derive(Debug)]
pub struct Field {
    pub(crate) key: Key,
    pub(crate) schema: TypeRef,
    pub(crate) omit: Omit,
    pub(crate) pointer: bool,
    /// A custom resource's `nullable` field: `null` is a value, not the absence of one.
    pub(crate) keeps_null: bool,
    /// Defaulting or validation distinguishes an empty list from nil, so decoding keeps it although Go omits it.
    pub(crate) distinguishes_empty: bool,
    pub(crate) required: bool,
    /// `None` if the field does not override the map type of its schema.
    pub(crate) map_type: Option<MapType>,
    pub(crate) patch_strategy: PatchStrategy,
    pub(crate) patch_merge_key: Option<Text>,
    pub(crate) default: Option<Value>,
    pub(crate) proto_path: ProtoPath,
    /// `None` for a field without a gate that is the same in every release.
    pub(crate) versioning: Option<Box<Versioning>>,
}

/// How a built-in field depends on the release and its gates.
#[derive(Debug)]
pub(crate) struct Versioning {
    pub(crate) releases: Releases,
    pub(crate) gates: Box<[Gate]>,
    /// When those releases leave it out. The field itself omits its zero value for the sake of the others.
    pub(crate) omit: Omit,
    /// Its declarations in earlier releases, where they differ. Each has its own `releases`.
    pub(crate) earlier: Vec<Field>,
}

/// A reference to a type, either direct or by catalog number. Numbers allow recursive types and lazy construction.
#[derive(Debug, Clone)]
pub(crate) enum TypeRef {
    Inline(Arc<Schema>),
    Catalog(u16),
}

impl TypeRef {
    pub(crate) fn resolve(&self) -> &Arc<Schema> {
        match self {
            TypeRef::Inline(schema) => schema,
            TypeRef::Catalog(number) => super::catalog::catalog().by_number(*number),
        }
    }
}

impl Schema {
    /// The kind of node.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The type's name in Go's error messages.
    pub fn go_type(&self) -> &str {
        &self.go_type
    }

    /// The values that the published schema of a release allows; none if it does not limit them.
    pub fn enum_values(&self, release: Release) -> impl Iterator<Item = &str> {
        self.enum_values
            .iter()
            .filter(move |(_, releases)| releases.contains(release))
            .map(|(value, _)| &**value)
    }

    /// Returns the struct type, if this is a struct.
    pub fn as_object(&self) -> Option<&Object> {
        match &self.node {
            Node::Object(object) => Some(object),
            _ => None,
        }
    }

    /// Returns the list type, if this is a list.
    pub fn as_list(&self) -> Option<&List> {
        match &self.node {
            Node::List(list) => Some(list),
            _ => None,
        }
    }

    /// The field `name` of a struct.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.as_object()?.field(name)
    }

    /// Returns the schema at a path of field names. `*` selects the items of a list, and any segment the values of a
    /// map.
    pub fn at_path(self: &Arc<Self>, path: &[&str]) -> Option<Arc<Schema>> {
        let mut schema = self;
        for step in path {
            schema = match schema.node() {
                Node::Object(object) => object.field(step)?.schema(),
                Node::List(list) if *step == "*" => list.items(),
                Node::Map(map) => map.values(),
                _ => return None,
            };
        }
        Some(schema.clone())
    }
}

impl Object {
    pub(crate) fn new(name: Text, fields: Box<[Field]>) -> Self {
        let mut by_name: Box<[u16]> = (0..fields.len() as u16).collect();
        by_name.sort_by(|&a, &b| fields[usize::from(a)].key.cmp(&fields[usize::from(b)].key));
        let mut by_proto: Vec<u16> = by_name.to_vec();
        by_proto.retain(|&at| !fields[usize::from(at)].proto_path().is_empty());
        by_proto.sort_by_key(|&at| fields[usize::from(at)].proto_path);
        Object {
            name,
            names: fields.iter().map(|field| field.key.name()).collect(),
            fields,
            by_name,
            by_proto: by_proto.into(),
            map_type: MapType::default(),
            atomic_in: Releases::ALL,
            custom: false,
            preserve_unknown_fields: false,
            embedded_resource: false,
            metadata_defaults: None,
            kinds: Box::default(),
            plan: OnceLock::new(),
            always_printed: OnceLock::new(),
        }
    }

    /// The name of the OpenAPI definition; empty for an inline type.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The fields in the order of the Go type.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Indices into [`Object::fields`] of the fields that exist in protobuf, sorted by [`Field::proto_path`].
    pub fn by_proto(&self) -> &[u16] {
        &self.by_proto
    }

    /// Returns the field with this [`Field::proto_path`].
    pub(crate) fn field_by_proto_path(&self, path: &[u8]) -> Option<&Field> {
        let field = |at: u16| &self.fields[usize::from(at)];
        let mut wanted = ProtoPath::default();
        wanted.0.get_mut(..path.len())?.copy_from_slice(path);
        let found = self.by_proto.binary_search_by_key(&wanted, |&at| field(at).proto_path);
        found.ok().map(|at| field(self.by_proto[at]))
    }

    /// The field `name`.
    pub fn field(&self, name: impl AsKey) -> Option<&Field> {
        self.position(name).map(|at| &self.fields[at])
    }

    /// Returns the index of the field `name` in [`Object::fields`].
    pub(crate) fn position(&self, name: impl AsKey) -> Option<usize> {
        // Most names differ in length, so a short scan beats a binary search.
        const SCAN_FIELDS_MAX: usize = 64;

        if let (Some(names), Some(name)) = (&self.names, name.name()) {
            return names.iter().position(|candidate| *candidate == name);
        }
        if self.fields.len() <= SCAN_FIELDS_MAX {
            return self.fields.iter().position(|field| field.key.matches(&name));
        }

        let found = self
            .by_name
            .binary_search_by(|&at| self.fields[at as usize].name().cmp(name.text()));
        found.ok().map(|at| self.by_name[at] as usize)
    }

    /// Like [`Object::position`], for a field that probably follows closely after `start`, as in JSON that Go wrote.
    #[inline]
    pub(crate) fn position_from(&self, start: usize, name: &str) -> Option<usize> {
        let following = self.fields.iter().skip(start).take(8).position(|field| field.name() == name);
        following.map(|distance| start + distance).or_else(|| self.position(name))
    }

    /// Whether server-side apply merges the struct field by field.
    pub fn map_type(&self) -> MapType {
        self.map_type
    }

    /// A custom resource's `x-kubernetes-preserve-unknown-fields`: unknown fields are kept, not pruned.
    pub fn preserve_unknown_fields(&self) -> bool {
        self.preserve_unknown_fields
    }

    /// A custom resource's `x-kubernetes-embedded-resource`: has `apiVersion`, `kind` and `metadata`.
    pub fn embedded_resource(&self) -> bool {
        self.embedded_resource
    }

    /// The group, version and kind under which the type is served. Types such as `DeleteOptions` have several.
    pub fn kinds(&self) -> &[GroupVersionKind] {
        &self.kinds
    }
}

impl List {
    /// The type of the items.
    pub fn items(&self) -> &Arc<Schema> {
        self.items.resolve()
    }

    /// How server-side apply merges the list. Defaults to atomic.
    pub fn list_type(&self) -> ListType {
        self.list_type.unwrap_or_default()
    }

    /// The fields that identify an item of a [`ListType::Map`] list.
    pub fn map_keys(&self) -> &[Text] {
        &self.map_keys
    }
}

impl Union {
    /// The schema of the object alternative.
    pub fn object(&self) -> &Arc<Schema> {
        self.object.resolve()
    }

    /// The schema of the list alternative.
    pub fn list(&self) -> Option<&Arc<Schema>> {
        self.list.as_ref().map(TypeRef::resolve)
    }

    /// Whether a boolean is allowed.
    pub fn allows_bool(&self) -> bool {
        self.bool
    }
}

impl Map {
    /// The type of the values.
    pub fn values(&self) -> &Arc<Schema> {
        self.values.resolve()
    }

    /// Whether server-side apply merges the map key by key.
    pub fn map_type(&self) -> MapType {
        self.map_type
    }
}

impl Field {
    /// The name in JSON.
    #[inline]
    pub fn name(&self) -> &str {
        &self.key
    }

    /// Returns whether `value` is an explicit empty list that is kept only for defaulting and validation, and never
    /// encoded.
    pub(crate) fn is_omitted_empty_list(&self, value: &Value) -> bool {
        self.distinguishes_empty && matches!(value, Value::Array(items) if items.is_empty())
    }

    /// The releases in which its struct has the field.
    pub fn releases(&self) -> Releases {
        self.versioning.as_ref().map_or(Releases::ALL, |versioning| versioning.releases)
    }

    /// The feature gates that must all be on for the field to be written.
    pub fn gates(&self) -> &[Gate] {
        match &self.versioning {
            Some(versioning) => &versioning.gates,
            None => &[],
        }
    }

    /// Returns the field as `release` publishes it, or `None` if that release lacks it. Decoding and merging follow
    /// the latest declaration, so that stored objects mean the same to every front-end.
    pub fn in_release(&self, release: Release) -> Option<&Field> {
        let earlier = self.versioning.iter().flat_map(|versioning| &versioning.earlier);
        earlier.chain([self]).find(|field| field.releases().contains(release))
    }

    /// The type of the field.
    #[inline]
    pub fn schema(&self) -> &Arc<Schema> {
        self.schema.resolve()
    }

    /// When Go leaves the field out.
    pub fn omit(&self) -> Omit {
        self.omit
    }

    /// Like [`Field::omit`], without regard for the releases that lack the field.
    pub(crate) fn declared_omit(&self) -> Omit {
        self.versioning.as_ref().map_or(self.omit, |versioning| versioning.omit)
    }

    /// Whether the field is a pointer in Go, so that an explicit `""`, `0`, `false` or `{}` differs from unset.
    pub fn pointer(&self) -> bool {
        self.pointer
    }

    /// Listed as required in the published schema.
    pub fn required(&self) -> bool {
        self.required
    }

    /// `x-kubernetes-map-type` of the field, or of its type.
    pub fn map_type(&self) -> MapType {
        match (self.map_type, self.schema().node()) {
            (Some(of_field), _) => of_field,
            (_, Node::Object(object)) => object.map_type,
            (_, Node::Map(map)) => map.map_type,
            _ => MapType::Granular,
        }
    }

    /// The Go tag `patchStrategy`.
    pub fn patch_strategy(&self) -> PatchStrategy {
        self.patch_strategy
    }

    /// The Go tag `patchMergeKey`.
    pub fn patch_merge_key(&self) -> Option<&str> {
        self.patch_merge_key.as_deref()
    }

    /// The default in the published schema.
    pub fn default(&self) -> Option<&Value> {
        self.default.as_ref()
    }

    /// The field's numbers in protobuf, from the message inward: more than one where JSON inlines a struct that
    /// protobuf nests; empty when the message does not hold the field (TypeMeta).
    #[inline]
    pub fn proto_path(&self) -> &[u8] {
        self.proto_path.as_slice()
    }
}

impl ProtoPath {
    /// Parses a path such as `2.1`. Invalid input yields the empty path.
    pub(crate) fn parse(text: &str) -> Self {
        let mut path = [0; PROTO_PATH_MAX];
        for (at, number) in text.split('.').enumerate() {
            match (path.get_mut(at), number.parse()) {
                (Some(slot), Ok(number)) => *slot = number,
                _ => return ProtoPath::default(),
            }
        }
        ProtoPath(path)
    }

    fn as_slice(&self) -> &[u8] {
        let len = self.0.iter().position(|number| *number == 0).unwrap_or(PROTO_PATH_MAX);
        &self.0[..len]
    }
}
