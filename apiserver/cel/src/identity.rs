//! CEL expressions in the authentication and authorization configuration: claim mappings, validation rules and match
//! conditions.
//!
//! Each expression has one variable of a known type. An expression that fails type checking or has the wrong result
//! type is rejected before the server starts.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::ast::{Expr, Literal};
use crate::check::{Scope, Type, check_type};
use crate::schema::escape;
use crate::{Budget, Dialect, Value as Cel};
use kuorum_schema::Value;

/// A compilation or evaluation error.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CelError {
    /// The expression does not compile.
    #[error("{0}")]
    Compile(String),
    /// Evaluation failed for this input.
    #[error("{0}")]
    Evaluate(String),
}

/// The variable that an expression receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variable {
    /// `claims`: the claims of a token, whose types are unknown until runtime.
    Claims,
    /// `user`: the user info that the claims were mapped to.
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

    fn declared_type(self) -> Type {
        let strings = || Type::List(Box::new(Type::String));
        let extra = || Type::MapOf(Box::new(strings()));
        let string_fields = |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), Type::String)).collect();
        let object = |type_name: &'static str, mut fields: BTreeMap<String, Type>, others: Vec<(&str, Type)>| {
            fields.extend(others.into_iter().map(|(name, kind)| (name.to_owned(), kind)));
            Type::Fields(type_name, Arc::new(fields))
        };

        match self {
            Variable::Claims => Type::MapOf(Box::new(Type::ProtobufAny)),
            Variable::User => object(
                "kubernetes.UserInfo",
                string_fields(&["username", "uid"]),
                vec![("groups", strings()), ("extra", extra())],
            ),
            Variable::Request => {
                let requirement = object(
                    "kubernetes.SelectorRequirement",
                    string_fields(&["key", "operator"]),
                    vec![("values", strings())],
                );

                let requirements = Type::List(Box::new(requirement));
                let selector = object(
                    "kubernetes.SelectorAttributes",
                    string_fields(&["rawSelector"]),
                    vec![("requirements", requirements)],
                );
                let resource = object(
                    "kubernetes.ResourceAttributes",
                    string_fields(&["namespace", "verb", "group", "version", "resource", "subresource", "name"]),
                    vec![("fieldSelector", selector.clone()), ("labelSelector", selector)],
                );

                let other = object("kubernetes.NonResourceAttributes", string_fields(&["path", "verb"]), Vec::new());
                object(
                    "kubernetes.SubjectAccessReviewSpec",
                    string_fields(&["user", "uid"]),
                    vec![
                        ("groups", strings()),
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
    /// The names in the expression that may be escaped, such as `a__dot__b`.
    escaped_names: Vec<String>,
}

impl Program {
    /// Compiles an expression that has a value of any type.
    pub fn compile(source: &str, variable: Variable) -> Result<Self, CelError> {
        Self::compile_with_types(source, variable, &[])
    }

    /// Compiles a boolean expression.
    pub fn condition(source: &str, variable: Variable) -> Result<Self, CelError> {
        Self::compile_with_types(source, variable, &[Type::Bool])
    }

    fn compile_with_types(source: &str, variable: Variable, expected: &[Type]) -> Result<Self, CelError> {
        let typed = [(variable.name(), variable.declared_type())];
        check_type(source, &Scope { typed: &typed, ..Scope::default() }, expected).map_err(CelError::Compile)?;
        let program = crate::Program::parse(source).map_err(CelError::Compile)?;
        let escaped_names = match variable {
            Variable::Claims | Variable::User => escaped_names(&program),
            Variable::Request => Vec::new(),
        };
        Ok(Program { program, variable, escaped_names })
    }

    pub fn source(&self) -> &str {
        self.program.source()
    }

    /// Returns whether the expression selects this field of its variable.
    pub fn selects(&self, field: &str) -> bool {
        self.program.selects(self.variable.name(), field)
    }

    /// Evaluates the expression and returns its result as JSON.
    pub fn evaluate(&self, variable: &Value) -> Result<Value, CelError> {
        let mut variable = Cow::Borrowed(variable);
        if !self.escaped_names.is_empty() {
            add_escaped_keys(variable.to_mut(), &self.escaped_names);
        }

        // The configuration is in force before the cluster's release is known. The older dialect has fewer errors, so
        // it locks nobody out whom any release admits.
        let budget = Budget::new(Budget::PER_CALL);
        let value = self
            .program
            .evaluate(&[(self.variable.name(), Cel::dynamic(&variable))], &budget, Dialect::V0_26);
        let value = value.map_err(|error| CelError::Evaluate(error.to_string()))?;
        value.to_json().map_err(CelError::Evaluate)
    }

    /// Evaluates a condition.
    pub fn evaluate_condition(&self, variable: &Value) -> Result<bool, CelError> {
        match self.evaluate(variable)? {
            Value::Bool(value) => Ok(value),
            _ => Err(CelError::Evaluate("must evaluate to bool".to_owned())),
        }
    }
}

fn escaped_names(program: &crate::Program) -> Vec<String> {
    let mut names = Vec::new();
    program.plan.root.visit(&mut |node| match &node.expr {
        Expr::Select(select) => names.push(&select.field),
        Expr::Literal(Literal::String(text)) => names.push(text),
        _ => {}
    });
    names.into_iter().filter(|name| name.contains("__")).cloned().collect()
}

/// Makes members reachable by their escaped name too, if that is among `names`. Upstream: `unescapeMapper`.
fn add_escaped_keys(value: &mut Value, names: &[String]) {
    if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(|item| add_escaped_keys(item, names));
    } else if let Some(members) = value.as_object_mut() {
        members.values_mut().for_each(|member| add_escaped_keys(member, names));
        let aliases: Vec<(String, Value)> = members
            .iter()
            .filter_map(|(key, member)| Some((escape(key).filter(|alias| names.contains(alias))?, member.clone())))
            .collect();
        for (alias, member) in aliases {
            members.insert(alias, member);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn evaluate(source: &str) -> Result<Value, CelError> {
        let claims = json!({
            "sub": "Alice,Bob", "exp": 2000, "nbf": 1000, "groups": ["a", "b"], "verified": true, "none": null,
            "nested": {"x": {"y": "z"}}, "huge": i64::MAX, "part": 0.5,
        });
        Program::compile(source, Variable::Claims)?.evaluate(&claims)
    }

    #[test]
    fn typical_expressions_evaluate() {
        for (source, expected) in [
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
            assert_eq!(evaluate(source), Ok(expected), "{source}");
        }
    }

    #[test]
    fn errors_describe_the_problem() {
        let compile = |source: &str| Program::compile(source, Variable::Claims).unwrap_err().to_string();
        for (source, reason) in [
            ("1 +", "compilation failed: ERROR: <input>:1:4: Syntax error"),
            ("user.name == 'x'", "compilation failed: ERROR: <input>:1:1: undeclared reference to 'user'"),
            ("claims.roles.map(r, r)", "expression of type 'any' cannot be range of a comprehension"),
            ("claims.?roles.orValue([]).map(r, r)", "expression of type 'any' cannot be range of a comprehension"),
        ] {
            assert!(compile(source).contains(reason), "{source}: {}", compile(source));
        }

        let evaluate = |source: &str| evaluate(source).unwrap_err().to_string();
        assert_eq!(evaluate("claims.nope"), "no such key: nope");
        assert!(evaluate("claims.huge + 1").contains("overflow"));
        assert_eq!(evaluate("claims.exp / 0"), "division by zero");
        assert!(!evaluate("claims.sub - 1").contains("Alice"), "claims must not be printed");
    }

    #[test]
    fn a_condition_is_a_bool() {
        for (source, variable, is_valid) in [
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
            assert_eq!(Program::condition(source, variable).is_ok(), is_valid, "{source}");
        }

        assert_eq!(
            Program::condition("1 == 1", Variable::User)
                .unwrap()
                .evaluate_condition(&json!({})),
            Ok(true)
        );
    }
}
