//! `format`: the rules of names, as values that can judge a text.

use kuorum_schema::{formats, names};

use super::Call;
use crate::eval::Outcome;
use crate::program::Error;
use crate::value::Value;

const FORMATS: [&str; 13] = [
    "dns1123Label",
    "dns1123Subdomain",
    "dns1035Label",
    "dns1123LabelPrefix",
    "dns1123SubdomainPrefix",
    "dns1035LabelPrefix",
    "qualifiedName",
    "labelValue",
    "uri",
    "uuid",
    "byte",
    "date",
    "datetime",
];

/// How long the pattern of a format is, which is what a check costs.
pub(crate) fn pattern_length(format: &str) -> u64 {
    match format {
        "dns1123Subdomain" | "dns1123SubdomainPrefix" | "qualifiedName" => 60,
        "labelValue" => 40,
        "uuid" | "date" | "datetime" => 72,
        "byte" => 84,
        "uri" => 1103,
        _ => 30,
    }
}

pub(super) fn call<'a>(call: &Call<'_, 'a>) -> Option<Outcome<'a>> {
    let known = |name: &str| FORMATS.into_iter().find(|known| *known == name).map(Value::Format);
    match (call.target, call.function, call.arguments) {
        (None, "format.named", [Value::Text(name)]) => Some(Ok(Value::optional(known(name)))),
        (None, function, []) => known(function.strip_prefix("format.")?).map(Ok),
        (Some(Value::Format(format)), "validate", [value]) => Some(validate(format, value)),
        _ => None,
    }
}

/// What is wrong with a text, as an optional list.
fn validate<'a>(format: &str, value: &Value<'a>) -> Outcome<'a> {
    let text = value.as_text().map_err(|_| Error::no_overload())?;
    // A prefix may end in a dash: something follows.
    let masked = match text.strip_suffix('-') {
        Some(start) => format!("{start}a"),
        None => text.to_owned(),
    };
    let of_schema = |format: &str, complaint: &str| match formats::check(format).is_some_and(|check| check(text)) {
        true => Vec::new(),
        false => vec![complaint.to_owned()],
    };
    let complaints = match format {
        "dns1123Label" => names::dns1123_label(text),
        "dns1123Subdomain" => names::dns1123_subdomain(text),
        "dns1035Label" => names::dns1035_label(text),
        "dns1123LabelPrefix" => names::dns1123_label(&masked),
        "dns1123SubdomainPrefix" => names::dns1123_subdomain(&masked),
        "dns1035LabelPrefix" => names::dns1035_label(&masked),
        "qualifiedName" => names::qualified_name(text),
        "labelValue" => names::label_value(text),
        "uri" => kuorum_schema::url::Url::parse(text).err().into_iter().collect(),
        "uuid" => of_schema("uuid", "does not match the UUID format"),
        "byte" => of_schema("byte", "invalid base64"),
        "date" => of_schema("date", "invalid date"),
        _ => of_schema("date-time", "invalid datetime"),
    };
    let complaints = (!complaints.is_empty()).then(|| Value::list(complaints.into_iter().map(Value::text)));
    Ok(Value::optional(complaints))
}
