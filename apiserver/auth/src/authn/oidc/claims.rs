//! Reads the claims of an ID token by the rules of Go's `encoding/json`, which decide what kube-apiserver accepts.
//!
//! A null counts as an empty string, and the names of the claims that go-oidc knows match in any case.

use std::collections::HashMap;

use kuorum_schema::{Map, Value, json};

/// Go cannot represent a later Unix time.
const TIME_MAX: i64 = i64::MAX - 62_135_596_800;

/// The claims that are checked in every token. Upstream: go-oidc's `idToken`.
#[derive(Default)]
pub struct Registered {
    pub issuer: String,
    pub audiences: Vec<String>,
    pub expires: i64,
    pub not_before: Option<i64>,
    /// The name of each distributed claim's source.
    source_names: HashMap<String, String>,
    sources: HashMap<String, Source>,
}

/// Where a distributed claim can be fetched. An aggregated claim embeds its token, and has no endpoint.
#[derive(Default)]
pub struct Source {
    pub endpoint: String,
    pub access_token: String,
}

impl Registered {
    /// Fails if one of these claims has the wrong type, even if nothing uses it.
    pub fn read(claims: &Map) -> Result<Self, String> {
        let mut registered = Self::default();
        for (name, value) in claims {
            let read = registered.read_claim(&name.to_ascii_lowercase(), value);
            read.ok_or_else(|| format!("oidc: failed to unmarshal claims: {name} has the wrong type"))?;
        }

        for source in registered.source_names.values() {
            if source.is_empty() {
                return Err("oidc: failed to obtain source from claim name".to_owned());
            }
            if !registered.sources.contains_key(source) {
                return Err("oidc: source does not exist".to_owned());
            }
        }
        Ok(registered)
    }

    fn read_claim(&mut self, name: &str, value: &Value) -> Option<()> {
        match name {
            "iss" if !value.is_null() => self.issuer = value.as_str()?.to_owned(),
            "aud" => self.audiences = strings(value)?,
            "exp" => self.expires = time(value).filter(|at| *at <= TIME_MAX)?,
            "nbf" if value.is_null() => self.not_before = None,
            "nbf" => self.not_before = Some(time(value)?),
            "iat" => _ = time(value)?,
            "sub" | "nonce" | "at_hash" => _ = string(value)?,
            "_claim_names" => self.source_names = map(value, string)?,
            "_claim_sources" => self.sources = map(value, Source::read)?,
            _ => {}
        }
        Some(())
    }

    /// Returns the source of `claim`, if it is distributed.
    pub fn source_of(&self, claim: &str) -> Option<&Source> {
        let source = self.sources.get(self.source_names.get(claim)?);
        source.filter(|source| !source.endpoint.is_empty())
    }
}

impl Source {
    fn read(value: &Value) -> Option<Self> {
        let mut source = Self::default();
        for (name, value) in map(value, Some)? {
            match name.to_ascii_lowercase().as_str() {
                "endpoint" => source.endpoint = string(value)?,
                "access_token" => source.access_token = string(value)?,
                "jwt" => _ = string(value)?,
                _ => {}
            }
        }
        Some(source)
    }
}

pub fn string(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        value => value.as_str().map(str::to_owned),
    }
}

/// Reads a string or a list of strings. Upstream: `stringOrArray`.
pub fn strings(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::Array(items) => items.iter().map(string).collect(),
        value => Some(vec![string(value)?]),
    }
}

fn map<'a, T>(value: &'a Value, read: impl Fn(&'a Value) -> Option<T>) -> Option<HashMap<String, T>> {
    if value.is_null() {
        return Some(HashMap::new());
    }
    let members = value.as_object()?.iter();
    members.map(|(name, value)| Some((name.to_string(), read(value)?))).collect()
}

/// Reads a NumericDate, which may be quoted. Upstream: go-oidc's `jsonTime`.
fn time(value: &Value) -> Option<i64> {
    let seconds: f64 = match value.as_str() {
        Some(text) if text.trim() == text => serde_json::from_str(text).ok()?,
        _ => value.as_f64()?,
    };
    Some(seconds as i64)
}

/// Turns all numbers into doubles, which is how CEL expressions receive them.
pub fn convert_numbers(value: &mut Value) {
    if let Some(number) = value.as_f64() {
        *value = json!(number);
    } else if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(convert_numbers);
    } else if let Some(members) = value.as_object_mut() {
        members.values_mut().for_each(convert_numbers);
    }
}
