//! The semantic version library.

use std::rc::Rc;

use super::FunctionCall;
use crate::error::Error;
use crate::value::semver::Version;
use crate::value::{EvalResult, Value};

pub(super) fn call<'a>(call: &FunctionCall<'_, 'a>) -> Option<EvalResult<'a>> {
    Some(Ok(match (call.target, call.function, call.arguments) {
        (None, "semver", [Value::String(text), rest @ ..]) => match parse(text, rest) {
            Ok(version) => Value::Semver(Rc::new(version)),
            Err(reason) => return Some(Err(Error::new(reason))),
        },
        (None, "isSemver", [Value::String(text), rest @ ..]) => Value::Bool(parse(text, rest).is_ok()),
        (Some(Value::Semver(version)), function, []) => {
            let at = ["major", "minor", "patch"].iter().position(|name| *name == function)?;
            Value::Int(i64::try_from(version.numbers[at]).unwrap_or(i64::MAX))
        }
        (Some(Value::Semver(a)), function, [Value::Semver(b)]) => match function {
            "isLessThan" => Value::Bool(a < b),
            "isGreaterThan" => Value::Bool(a > b),
            "compareTo" => Value::Int(a.cmp(b) as i64),
            _ => return None,
        },
        _ => return None,
    }))
}

/// Parses `text`, leniently if the optional argument in `rest` asks for it.
fn parse(text: &str, rest: &[Value<'_>]) -> Result<Version, String> {
    let is_lenient = rest.first().and_then(Value::as_bool).unwrap_or(false);
    if is_lenient {
        Version::parse_lenient(text)
    } else {
        Version::parse(text)
    }
}
