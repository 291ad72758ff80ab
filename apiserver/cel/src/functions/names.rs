//! The `format` library: named formats that validate a string. Upstream: `library.Format`.

use kuorum_schema::{formats, names};

use super::FunctionCall;
use crate::error::Error;
use crate::value::{EvalResult, Value};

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

/// Returns the length of a format's regular expression, which determines the cost of validation.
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

pub(super) fn call<'a>(call: &FunctionCall<'_, 'a>) -> Option<EvalResult<'a>> {
    let known = |name: &str| FORMATS.into_iter().find(|known| *known == name).map(Value::Format);
    match (call.target, call.function, call.arguments) {
        (None, "format.named", [Value::String(name)]) => Some(Ok(Value::optional(known(name)))),
        (None, function, []) => known(function.strip_prefix("format.")?).map(Ok),
        (Some(Value::Format(format)), "validate", [value]) => Some(validate(format, value)),
        _ => None,
    }
}

/// Returns the validation errors as an optional list.
fn validate<'a>(format: &str, value: &Value<'a>) -> EvalResult<'a> {
    let text = value.as_text().map_err(|_| Error::no_overload())?;
    // A prefix may end in a dash, because a suffix will be appended.
    let masked = match text.strip_suffix('-') {
        Some(start) => format!("{start}a"),
        None => text.to_owned(),
    };

    let openapi_format = |format: &str, message: &str| match formats::validator(format).is_some_and(|check| check(text))
    {
        true => Vec::new(),
        false => vec![message.to_owned()],
    };

    let errors = match format {
        "dns1123Label" => names::validate_dns1123_label(text),
        "dns1123Subdomain" => names::validate_dns1123_subdomain(text),
        "dns1035Label" => names::validate_dns1035_label(text),
        "dns1123LabelPrefix" => names::validate_dns1123_label(&masked),
        "dns1123SubdomainPrefix" => names::validate_dns1123_subdomain(&masked),
        "dns1035LabelPrefix" => names::validate_dns1035_label(&masked),
        "qualifiedName" => names::validate_qualified_name(text),
        "labelValue" => names::validate_label_value(text),
        "uri" => kuorum_schema::url::Url::parse(text).err().into_iter().collect(),
        "uuid" => openapi_format("uuid", "does not match the UUID format"),
        "byte" => openapi_format("byte", "invalid base64"),
        "date" => openapi_format("date", "invalid date"),
        _ => openapi_format("date-time", "invalid datetime"),
    };
    let errors = (!errors.is_empty()).then(|| Value::list(errors.into_iter().map(Value::text)));
    Ok(Value::optional(errors))
}
