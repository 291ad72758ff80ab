//! Server-side apply: the configuration of a request, read once and applied to any number of versions of an object.

use bytes::Bytes;
use kuorum_kinds::value as json;
use kuorum_schema::{cbor, yaml};
use serde_json::{Map, Value};

use crate::call::Call;
use crate::objects::Current;
use crate::objects::ownership::Owners;
use crate::request::options::{FieldValidation, WriteOptions};
use crate::status::ApiError;

/// A configuration to be applied, as it was sent.
pub struct Configuration {
    pub object: Value,
    /// Keys that are there twice: `line 4: key "k" already set in map`.
    duplicates: Vec<String>,
    strict_error: Option<String>,
}

impl Configuration {
    /// Reads YAML, which JSON is, too. 400 where it is neither, or no object.
    pub fn decode(body: &Bytes) -> Result<Self, ApiError> {
        let refused = |why: String| ApiError::bad_request(format!("error decoding YAML: {why}"));
        let document = yaml::to_json(body).map_err(|why| refused(format!("error converting YAML to JSON: {why}")))?;
        let strict_error = document.strict_error();
        let object = object_of(document.value)
            .map_err(|why| refused(format!("error unmarshaling JSON: while decoding JSON: {why}")))?;
        Ok(Configuration { object, duplicates: document.duplicates, strict_error })
    }

    /// Reads CBOR, in which no key is there twice.
    pub fn decode_cbor(body: &Bytes) -> Result<Self, ApiError> {
        // The real server says YAML here, too.
        let refused = |why: String| ApiError::bad_request(format!("error decoding YAML: {why}"));
        let value = cbor::decode(body).map_err(|why| refused(why.to_string()))?;
        Ok(Configuration { object: object_of(value).map_err(refused)?, duplicates: Vec::new(), strict_error: None })
    }

    /// What `fieldValidation` says to duplicate keys. Unknown fields are refused always, by the type.
    fn validate(&self, call: &Call<'_>, validation: FieldValidation) -> Result<(), ApiError> {
        match (validation, &self.strict_error) {
            (FieldValidation::Strict, Some(why)) => {
                Err(ApiError::bad_request(format!("error strict decoding YAML: error converting YAML to JSON: {why}")))
            }
            (FieldValidation::Warn, Some(_)) => {
                self.duplicates.iter().for_each(|duplicate| call.warnings.add(duplicate.clone()));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Merges the configuration into an object (`None`: there is none yet) by the rules of `owners`.
    pub fn apply(
        &self,
        call: &Call<'_>,
        owners: &Owners<'_>,
        live: Option<&Value>,
        options: &WriteOptions,
    ) -> Result<Value, ApiError> {
        let object = owners.apply(live, &self.object, &options.field_manager, options.force == Some(true))?;
        self.validate(call, options.field_validation)?;
        Ok(object)
    }

    /// As [`Configuration::apply`], to an object of the call's kind.
    pub fn produce(
        &self,
        call: &Call<'_>,
        subresource: &str,
        current: Option<&Current>,
        options: &WriteOptions,
    ) -> Result<Value, ApiError> {
        let owners = Owners::of(call, subresource);
        let object = self.apply(call, &owners, current.map(|current| &current.value), options)?;
        let uid = json::text(&object, "metadata.uid");
        if current.is_none() && !uid.is_empty() {
            let row = &call.kind.row;
            let why =
                format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
            return Err(ApiError::conflict(row.group, row.plural, call.info.name(), why));
        }
        Ok(object)
    }
}

/// The document as an object; nothing is an empty one.
fn object_of(document: Value) -> Result<Value, String> {
    let kind = match document {
        Value::Null => return Ok(Value::Object(Map::new())),
        Value::Object(_) => return Ok(document),
        _ => kuorum_schema::patch::gofmt::json_kind(&document),
    };
    Err(format!("json: cannot unmarshal {kind} into Go value of type map[string]interface {{}}"))
}
