//! Maps token claims to a user, and evaluates the claim and user validation rules.

use kuorum_cel::identity::Program;
use kuorum_schema::Value;
use kuorum_schema::request::user::User;

use super::claims::{string, strings};
use crate::authn::CREDENTIAL_ID;

/// The source of a user attribute: a claim or a CEL expression.
#[derive(Debug)]
pub enum Mapping {
    Claim { name: String, prefix: String },
    Expression(Box<Program>),
}

/// The `claimMappings` of an issuer.
#[derive(Debug)]
pub struct Mappings {
    pub username: Mapping,
    pub groups: Option<Mapping>,
    pub uid: Option<Mapping>,
    /// Each extra key with its expression.
    pub extra: Vec<(String, Program)>,
}

impl Mappings {
    /// Returns the name of the groups claim, unless groups come from an expression.
    pub fn groups_claim(&self) -> Option<&str> {
        match &self.groups {
            Some(Mapping::Claim { name, .. }) => Some(name),
            _ => None,
        }
    }

    pub fn user(&self, claims: &Value) -> Result<User, String> {
        let mut user = User { name: self.name(claims)?, ..User::default() };
        user.groups = match &self.groups {
            None => Vec::new(),
            Some(Mapping::Claim { name, prefix }) => match claims.get(name) {
                None => Vec::new(),
                Some(value) => {
                    let groups = strings(value).ok_or_else(|| format!("parse groups claim {name:?}: not a string"))?;
                    groups.into_iter().map(|g| [prefix, g.as_str()].concat()).collect()
                }
            },
            Some(Mapping::Expression(program)) => {
                let context = "error evaluating group claim expression";
                result_strings(&evaluate(program, claims, context)?).map_err(|e| format!("{context}: {e}"))?
            }
        };

        user.uid = match &self.uid {
            None => String::new(),
            Some(Mapping::Claim { name, .. }) => string_claim(claims, name, "uid claim")?,
            Some(Mapping::Expression(program)) => {
                let context = "error evaluating uid claim expression";
                match evaluate(program, claims, context)? {
                    Value::String(text) => text.into_string(),
                    _ => return Err(format!("{context}: uid claim expression must return a string")),
                }
            }
        };

        if let Some(id) = claims["jti"].as_str().filter(|id| !id.is_empty()) {
            user.extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]);
        }

        for (key, program) in &self.extra {
            let context = "error evaluating extra claim expression";
            let values = result_strings(&evaluate(program, claims, context)?);
            let values = values.map_err(|e| format!("{context}: {}: {e}", program.source()))?;
            if !values.is_empty() {
                user.extra.insert(key.clone(), values);
            }
        }
        Ok(user)
    }

    fn name(&self, claims: &Value) -> Result<String, String> {
        match &self.username {
            Mapping::Claim { name, prefix } => {
                let text = string_claim(claims, name, "username claims")?;
                if name == "email"
                    && let Some(verified) = claims.get("email_verified")
                {
                    match verified {
                        Value::Bool(true) => {}
                        Value::Bool(false) | Value::Null => return Err("email not verified".to_owned()),
                        _ => return Err("parse 'email_verified' claim: not a bool".to_owned()),
                    }
                }
                Ok([prefix.as_str(), &text].concat())
            }
            Mapping::Expression(program) => {
                let context = "error evaluating username claim expression";
                match evaluate(program, claims, context)? {
                    Value::String(text) if text.is_empty() => {
                        Err("empty username via CEL expression is not allowed".to_owned())
                    }
                    Value::String(text) => Ok(text.into_string()),
                    _ => Err(format!("{context}: username claim expression must return a string")),
                }
            }
        }
    }
}

fn evaluate(program: &Program, claims: &Value, context: &str) -> Result<Value, String> {
    program
        .evaluate(claims)
        .map_err(|e| format!("{context}: expression '{}' resulted in error: {e}", program.source()))
}

fn string_claim(claims: &Value, name: &str, context: &str) -> Result<String, String> {
    let failed = |reason| format!("parse {context} {name:?}: {reason}");
    let value = claims.get(name).ok_or_else(|| failed("claim not present"))?;
    string(value).ok_or_else(|| failed("not a string"))
}

/// Converts an expression result to a list of strings, dropping empty strings and null.
fn result_strings(value: &Value) -> Result<Vec<String>, String> {
    match value {
        Value::String(text) if text.is_empty() => Ok(Vec::new()),
        Value::Null | Value::String(_) => Ok(strings(value).unwrap_or_default()),
        Value::Array(items) => {
            let mut texts = Vec::new();
            for item in items {
                let text = item.as_str().ok_or("expression must return a string or a list of strings")?;
                if !text.is_empty() {
                    texts.push(text.to_owned());
                }
            }
            Ok(texts)
        }
        _ => Err("expression must return a string or a list of strings".to_owned()),
    }
}

/// An entry of `claimValidationRules`.
#[derive(Debug)]
pub enum ClaimRule {
    Required { claim: String, value: String },
    Expression { program: Box<Program>, message: String },
}

impl ClaimRule {
    pub fn check(&self, claims: &Value) -> Result<(), String> {
        match self {
            ClaimRule::Required { claim, value } => {
                let got = claims
                    .get(claim)
                    .ok_or_else(|| format!("required claim {claim} not present in ID token"))?;
                let got = string(got).ok_or_else(|| format!("parse claim {claim}: not a string"))?;
                if got != *value {
                    return Err(format!("required claim {claim} value does not match. Got = {got}, want = {value}"));
                }
                Ok(())
            }
            ClaimRule::Expression { program, message } => {
                let context = "error evaluating claim validation expression";
                check(program, message, claims).map_err(|e| format!("{context}: {e}"))
            }
        }
    }
}

/// An entry of `userValidationRules`.
#[derive(Debug)]
pub struct UserRule {
    pub program: Program,
    pub message: String,
}

impl UserRule {
    pub fn check(&self, user: &Value) -> Result<(), String> {
        let context = "error evaluating user info validation rule";
        check(&self.program, &self.message, user).map_err(|e| format!("{context}: {e}"))
    }
}

fn check(program: &Program, message: &str, variable: &Value) -> Result<(), String> {
    let source = program.source();
    match program.evaluate_condition(variable) {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!("validation expression '{source}' failed: {message}")),
        Err(error) => Err(format!("expression '{source}' resulted in error: {error}")),
    }
}
