//! Moves fields between an alpha version and its storage version. Those that the storage version lacks are stashed in
//! an annotation, so that the alpha version reads back what it wrote.

use kuorum_schema::value::Name;
use kuorum_schema::{Map, Value, codec};

use crate::metadata::{object_meta, object_meta_mut, remove_annotation};

pub const ANNOTATION: &str = "kuorum/alpha-fields";

/// The way from the root of an object to a field.
pub type FieldPath = &'static [Name];

fn key(path: FieldPath) -> String {
    path.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(".")
}

fn existing<'v>(object: &'v mut Value, path: &[Name]) -> Option<&'v mut Value> {
    path.iter()
        .try_fold(object, |parent, name| parent.as_object_mut()?.get_mut(*name))
}

/// Returns the items of a list, if it is there.
pub fn items<'v>(object: &'v mut Value, path: &[Name]) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    existing(object, path).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Removes a field, and returns it.
pub fn take(object: &mut Value, path: &[Name]) -> Option<Value> {
    let (last, parents) = path.split_last()?;
    existing(object, parents)?
        .as_object_mut()?
        .remove(*last)
        .filter(|value| !value.is_null())
}

/// Moves a field, if it is set.
pub fn rename(object: &mut Value, from: &[Name], to: &[Name]) {
    if let Some(value) = take(object, from) {
        put(object, to, value);
    }
}

/// Sets a field, and creates the structs on the way to it.
pub fn put(object: &mut Value, path: &[Name], value: Value) {
    *path.iter().fold(object, |parent, name| &mut parent[*name]) = value;
}

/// Moves the fields into the annotation. A client's own value of it is discarded, since nothing has validated that.
pub fn hide(object: &mut Value, paths: &[FieldPath]) {
    let fields: Map = paths.iter().filter_map(|path| Some((key(path), take(object, path)?))).collect();
    match fields.is_empty() {
        true => remove_annotation(object_meta_mut(object), ANNOTATION),
        false => object_meta_mut(object)
            .annotations_mut()
            .insert(ANNOTATION, Value::from(fields).to_string().as_str()),
    }
}

/// Moves the fields back.
pub fn restore(object: &mut Value, paths: &[FieldPath]) {
    let Some(fields) = object_meta(object)
        .annotations()
        .get(ANNOTATION)
        .map(|text| codec::parse(text.as_bytes()))
    else {
        return;
    };

    remove_annotation(object_meta_mut(object), ANNOTATION);
    for path in paths {
        if let Some(value) = fields.as_ref().ok().and_then(|fields| fields.get(key(path).as_str())) {
            put(object, path, value.clone());
        }
    }
}
