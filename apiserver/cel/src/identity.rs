//! CEL expressions of configuration files: claim mappings, validation rules, match conditions.
//!
//! Each is about one variable, whose type is known; an expression that does not fit it, or has a value of the wrong type,
//! is refused before the server starts.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::check::{Scope, Type, check_type};
use crate::{Budget, Value as Cel};
use serde_json::Value;

/// Why an expression has no value.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CelError {
    /// The expression is wrong, whatever the variable.
    #[error("{0}")]
    Compile(String),
    /// It has no value for this variable.
    #[error("{0}")]
    Evaluate(String),
}

/// What an expression is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variable {
    /// `claims` of a token: what they are, nobody knows before there is one.
    Claims,
    /// `user`, as claims were mapped to it.
    User,
    /// `request`, the spec of a SubjectAccessReview.
    Request,
}

impl Variable {
    fn name(self) -> &'static str {
        match self {
            Variable::Claims => "claims",
            Variable::User => "user",
            Variable::Request => "request",
        }
    }

    fn kind(self) -> Type {
        let texts = || Type::List(Box::new(Type::Text));
        let extra = || Type::MapOf(Box::new(texts()));
        let all_text = |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), Type::Text)).collect();
        let object = |mut fields: BTreeMap<String, Type>, others: Vec<(&str, Type)>| {
            fields.extend(others.into_iter().map(|(name, kind)| (name.to_owned(), kind)));
            Type::Fields(Arc::new(fields))
        };
        match self {
            Variable::Claims => Type::MapOf(Box::new(Type::Anything)),
            Variable::User => object(all_text(&["username", "uid"]), vec![("groups", texts()), ("extra", extra())]),
            Variable::Request => {
                let requirement = object(all_text(&["key", "operator"]), vec![("values", texts())]);
                let requirements = Type::List(Box::new(requirement));
                let selector = object(all_text(&["rawSelector"]), vec![("requirements", requirements)]);
                let resource = object(
                    all_text(&["namespace", "verb", "group", "version", "resource", "subresource", "name"]),
                    vec![("fieldSelector", selector.clone()), ("labelSelector", selector)],
                );
                let other = object(all_text(&["path", "verb"]), Vec::new());
                object(
                    all_text(&["user", "uid"]),
                    vec![
                        ("groups", texts()),
                        ("extra", extra()),
                        ("resourceAttributes", resource),
                        ("nonResourceAttributes", other),
                    ],
                )
            }
        }
    }
}

/// A compiled expression. May be shared between threads.
#[derive(Debug)]
pub struct Program {
    program: crate::Program,
    variable: Variable,
}

impl Program {
    /// Compiles an expression that has a value of any type.
    pub fn compile(source: &str, variable: Variable) -> Result<Self, CelError> {
        Self::of_type(source, variable, &[])
    }

    /// Compiles an expression that is true or false.
    pub fn condition(source: &str, variable: Variable) -> Result<Self, CelError> {
        Self::of_type(source, variable, &[Type::Bool])
    }

    fn of_type(source: &str, variable: Variable, wanted: &[Type]) -> Result<Self, CelError> {
        let typed = [(variable.name(), variable.kind())];
        check_type(source, &Scope { typed: &typed, ..Scope::default() }, wanted).map_err(CelError::Compile)?;
        let program = crate::Program::parse(source).map_err(CelError::Compile)?;
        Ok(Program { program, variable })
    }

    pub fn source(&self) -> &str {
        self.program.source()
    }

    /// The value for the variable, as JSON.
    pub fn evaluate(&self, variable: &Value) -> Result<Value, CelError> {
        let budget = Budget::new(Budget::PER_CALL);
        let value = self.program.evaluate(&[(self.variable.name(), Cel::dynamic(variable))], &budget);
        let value = value.map_err(|error| CelError::Evaluate(error.to_string()))?;
        value.to_json().map_err(CelError::Evaluate)
    }

    /// The value of a condition.
    pub fn is_true_of(&self, variable: &Value) -> Result<bool, CelError> {
        match self.evaluate(variable)? {
            Value::Bool(value) => Ok(value),
            _ => Err(CelError::Evaluate("must evaluate to bool".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn evaluate(source: &str) -> Result<Value, CelError> {
        let claims = json!({
            "sub": "Alice,Bob", "exp": 2000, "nbf": 1000, "groups": ["a", "b"], "verified": true, "none": null,
            "nested": {"x": {"y": "z"}}, "huge": i64::MAX, "part": 0.5,
        });
        Program::compile(source, Variable::Claims)?.evaluate(&claims)
    }

    #[test]
    fn expressions_of_the_field_are_evaluated() {
        for (source, wanted) in [
            ("claims.sub", json!("Alice,Bob")),
            ("'oidc:' + claims.sub", json!("oidc:Alice,Bob")),
            ("claims.exp - claims.nbf <= 86400", json!(true)),
            ("claims.sub.split(',')", json!(["Alice", "Bob"])),
            ("claims.sub.split(',').map(g, 'x:' + g.lowerAscii())", json!(["x:alice", "x:bob"])),
            ("claims.groups.join('-')", json!("a-b")),
            ("claims.?email.orValue('none')", json!("none")),
            ("claims.?nested.x.y.orValue('none')", json!("z")),
            ("claims.?groups.hasValue()", json!(true)),
            ("has(claims.email) && claims.email == 'x'", json!(false)),
            ("claims.verified == true", json!(true)),
            ("dyn(claims.groups).all(g, !g.startsWith('system:'))", json!(true)),
            ("dyn(claims.?roles.orValue([])).map(r, 'r:' + r)", json!([])),
            ("claims.nested.x.y.matches('^z$')", json!(true)),
            ("claims.sub.replace(',', '.').indexOf('.')", json!(5)),
            ("claims.sub.substring(0, 5) + claims.sub.charAt(6)", json!("AliceB")),
            ("claims.part < 1.0", json!(true)),
            ("claims.nested", json!({"x": {"y": "z"}})),
            ("type(claims.sub) == string ? 'text' : 'other'", json!("text")),
            ("'a' in claims.groups", json!(true)),
        ] {
            assert_eq!(evaluate(source), Ok(wanted), "{source}");
        }
    }

    #[test]
    fn wrong_expressions_say_why() {
        let compile = |source: &str| Program::compile(source, Variable::Claims).unwrap_err().to_string();
        for (source, why) in [
            ("1 +", "compilation failed: ERROR: <input>:1:4: Syntax error"),
            ("user.name == 'x'", "compilation failed: ERROR: <input>:1:1: undeclared reference to 'user'"),
            ("claims.roles.map(r, r)", "expression of type 'any' cannot be range of a comprehension"),
            ("claims.?roles.orValue([]).map(r, r)", "expression of type 'any' cannot be range of a comprehension"),
        ] {
            assert!(compile(source).contains(why), "{source}: {}", compile(source));
        }
        let evaluate = |source: &str| evaluate(source).unwrap_err().to_string();
        assert_eq!(evaluate("claims.nope"), "no such key: nope");
        assert!(evaluate("claims.huge + 1").contains("overflow"));
        assert_eq!(evaluate("claims.exp / 0"), "division by zero");
        assert!(!evaluate("claims.sub - 1").contains("Alice"), "claims must not be printed");
    }

    #[test]
    fn a_condition_is_a_bool() {
        for (source, variable, is_one) in [
            ("claims.?email_verified.orValue(true) == true", Variable::Claims, true),
            ("has(claims.hd)", Variable::Claims, true),
            ("claims.hd", Variable::Claims, false),
            ("claims.?hd.orValue(true)", Variable::Claims, false),
            ("dyn(true)", Variable::Claims, false),
            ("!user.username.startsWith('system:')", Variable::User, true),
            ("user.groups.all(g, !g.startsWith('system:'))", Variable::User, true),
            ("user.name == ''", Variable::User, false),
            ("user.username", Variable::User, false),
            ("has(request.resourceAttributes) && request.resourceAttributes.verb == 'get'", Variable::Request, true),
            ("'system:masters' in request.groups", Variable::Request, true),
            ("request.resourceAttribute.verb == 'get'", Variable::Request, false),
        ] {
            assert_eq!(Program::condition(source, variable).is_ok(), is_one, "{source}");
        }
        assert_eq!(Program::condition("1 == 1", Variable::User).unwrap().is_true_of(&json!({})), Ok(true));
    }
}
