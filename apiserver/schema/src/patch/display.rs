//! Prints a patched document for error messages as upstream's library does.
//!
//! That library parses only the objects on a patch's paths, and prints those with sorted keys. Everything else keeps
//! the text that it has in the object or in the patch. The patch is therefore applied once more, to values that
//! remember their text.

use super::{JsonPatch, MergePatch};
use crate::codec::raw::compact;
use crate::model::{Schema, lazy};
use crate::{Value, codec};

impl JsonPatch {
    /// Returns the JSON of `object` after this patch, which was decoded from `text`.
    pub fn format_patched(&self, text: &[u8], object: &Value, schema: &Schema) -> Option<Vec<u8>> {
        let patch = self.with_values_of(&verbatim(&compact(text))?);
        Some(self.print(&patch.apply(encoded(object, schema)?).ok()?))
    }
}

impl MergePatch {
    /// Returns the JSON of `object` after this patch.
    pub fn format_patched(&self, object: &Value, schema: &Schema) -> Option<Vec<u8>> {
        Some(self.print(&self.apply(encoded(object, schema)?).ok()?))
    }
}

fn encoded(object: &Value, schema: &Schema) -> Option<Value> {
    let mut json = Vec::new();
    codec::encode(object, schema, &mut json);
    verbatim(&json)
}

fn verbatim(json: &[u8]) -> Option<Value> {
    lazy::read_verbatim(&codec::to_utf8(json)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;

    #[test]
    fn only_the_objects_on_a_path_are_sorted() {
        let schema = crate::catalog().kind("", "v1", "Endpoints").unwrap();
        let object = json!({"metadata": {"name": "a", "generation": 1}, "subsets": [{"addresses": [{"ip": "i", "hostname": "h"}]}]});
        let text = br#"[{"op": "add", "path": "/subsets/0/addresses/0", "value": {"z": "< \" ", "a": 1.0}}]"#;
        let printed = JsonPatch::decode(text).unwrap().format_patched(text, &object, &schema).unwrap();
        assert_eq!(
            String::from_utf8(printed).unwrap(),
            r#"{"metadata":{"name":"a","generation":1},"subsets":[{"addresses":[{"z":"\u003c \" ","a":1.0},{"ip":"i","hostname":"h"}]}]}"#
        );

        let patch = MergePatch::decode(br#"{"metadata": {"uid": null}, "x": {"z": 1, "a": 2}}"#).unwrap();
        assert_eq!(
            String::from_utf8(patch.format_patched(&object, &schema).unwrap()).unwrap(),
            r#"{"metadata":{"generation":1,"name":"a"},"subsets":[{"addresses":[{"ip":"i","hostname":"h"}]}],"x":{"a":2,"z":1}}"#
        );
    }
}
