//! Type inference for expressions, with cel-go's error messages. Mirrors cel-go's `checker`.

use std::sync::Arc;

use super::{ERRORS_MAX, suggestions};
use crate::ast::{Call, Comprehension, Expr, Literal, Node, Select, operators};
use crate::declarations::{self, Extensions, Overload};
use crate::dialect::Dialect;
use crate::libraries::Libraries;
use crate::parse::MACRO_NAMES;
use crate::schema::{Kind, field_by_cel_name};
use crate::types::{AUTHORIZER, Ty, Unbound, Unifier, type_named};

/// The results of type checking, indexed by node ID.
#[derive(Debug)]
pub struct CheckedTypes {
    pub types: Vec<Ty>,
    /// The matching overloads of each call. There are several if the choice depends on runtime values.
    pub calls: Vec<Vec<&'static Overload>>,
}

/// A byte offset in the source and an error message.
pub type CheckError = (usize, String);

pub struct Checker<'a> {
    extensions: Extensions,
    libraries: Libraries,
    /// Variables, the innermost last.
    scope: Vec<(&'a str, Ty)>,
    /// How many of them the environment declares.
    globals: usize,
    unifier: Unifier,
    checked: CheckedTypes,
    errors: Vec<CheckError>,
    /// Whether undeclared variables are treated as `dyn`.
    lenient: bool,
}

/// How a field is selected: with `a.b` or with `a.?b`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selection {
    Plain,
    Optional,
}

impl<'a> Checker<'a> {
    pub fn new(node_count: usize, variables: Vec<(&'a str, Ty)>, extensions: Extensions, libraries: Libraries) -> Self {
        let checked = CheckedTypes {
            types: vec![Ty::Error; node_count],
            calls: vec![Vec::new(); node_count],
        };

        Checker {
            extensions,
            libraries,
            globals: variables.len(),
            scope: variables,
            unifier: Unifier::default(),
            checked,
            errors: Vec::new(),
            lenient: false,
        }
    }

    /// Returns a checker for a stored expression, which was already checked with all its declarations.
    pub fn lenient(node_count: usize, variables: Vec<(&'a str, Ty)>, extensions: Extensions) -> Self {
        Checker {
            lenient: true,
            ..Checker::new(node_count, variables, extensions, Libraries::ALL)
        }
    }

    /// Checks the expression and returns the inferred types and all errors.
    pub fn run(mut self, root: &'a Node) -> (CheckedTypes, Vec<CheckError>) {
        self.check_node(root);
        for ty in &mut self.checked.types {
            *ty = self.unifier.resolve(ty, Unbound::AsDyn);
        }
        if self.unifier.is_exhausted() {
            self.errors = vec![(root.offset, "the types of the expression are too complex to check".to_owned())];
        }
        (self.checked, self.errors)
    }

    fn report(&mut self, offset: usize, message: String) -> Ty {
        self.errors.push((offset, message));
        Ty::Error
    }

    fn undeclared(&mut self, offset: usize, name: &str) -> Ty {
        let detail = if self.libraries.dialect < Dialect::V0_33 {
            " (in container '')"
        } else {
            &self.hint(name).unwrap_or_default()
        };
        self.report(offset, format!("undeclared reference to '{name}'{detail}"))
    }

    /// Only the errors that are shown get a hint.
    fn hint(&self, name: &str) -> Option<String> {
        if self.lenient || self.errors.len() >= ERRORS_MAX {
            return None;
        }

        let variables = self.scope[..self.globals].iter().map(|(variable, _)| *variable);
        let functions =
            declarations::names(self.extensions).filter(|name| self.libraries.allows(name, self.extensions));
        // The other types share their names with functions or macros.
        let others = MACRO_NAMES.into_iter().chain(["list", "null_type", "optional_type"]);
        suggestions::hint(name, variables.chain(functions.chain(others).map(|name| name as &str)))
    }

    /// Returns the name of a call such as `optional.off(…)`, if it is a misspelled function of a namespace.
    fn misspelled_namespaced(&self, call: &Call) -> Option<String> {
        let Expr::Ident(prefix) = &call.target.as_ref()?.expr else {
            return None;
        };
        let is_declared = self.scope.iter().any(|(variable, _)| variable == prefix) || type_named(prefix).is_some();
        let name = (!is_declared && self.libraries.dialect >= Dialect::V0_33)
            .then(|| format!("{prefix}.{}", call.function))?;
        self.hint(&name).map(|_| name)
    }

    fn mismatch(&mut self, offset: usize, expected: &Ty, actual: &Ty) -> Ty {
        self.report(offset, format!("expected type '{expected}' but found '{actual}'"))
    }

    /// Infers and records the type of a node.
    fn check_node(&mut self, node: &'a Node) -> Ty {
        let ty = match &node.expr {
            Expr::Literal(literal) => literal_type(literal),
            Expr::Ident(name) => self.check_ident(node, name),
            Expr::Select(select) => self.check_select(node, select),
            Expr::Call(call) => self.check_call(node, call),
            Expr::List(items) => {
                let mut item = None;
                for element in items {
                    let mut ty = self.check_node(&element.value);
                    if element.optional {
                        ty = self.unwrap_optional(&element.value, ty);
                    }
                    item = Some(self.join(item, ty));
                }
                Ty::list(item.unwrap_or_else(|| self.unifier.param()))
            }
            Expr::Map(entries) => {
                let mut key = None;
                let mut value = None;
                for entry in entries {
                    let ty = self.check_node(&entry.key);
                    key = Some(self.join(key, ty));
                    let mut ty = self.check_node(&entry.value);
                    if entry.optional {
                        ty = self.unwrap_optional(&entry.value, ty);
                    }
                    value = Some(self.join(value, ty));
                }

                let key = key.unwrap_or_else(|| self.unifier.param());
                Ty::map(key, value.unwrap_or_else(|| self.unifier.param()))
            }
            Expr::Struct(message) => {
                for field in &message.fields {
                    self.check_node(field);
                }

                match message.name.as_str() {
                    _ if self.extensions != Extensions::Mutations => self.undeclared(node.offset, &message.name),
                    "Object" => Ty::Message("Object"),
                    "JSONPatch" => Ty::Message("JSONPatch"),
                    name if name.starts_with("Object.") => Ty::Message("Object."),
                    name => self.undeclared(node.offset, name),
                }
            }
            Expr::Comprehension(comprehension) => self.check_comprehension(comprehension),
        };

        let ty = if self.unifier.is_bounded(&ty) { ty } else { Ty::Error };
        self.checked.types[node.id] = ty.clone();
        ty
    }

    fn check_ident(&mut self, node: &Node, name: &str) -> Ty {
        if let Some((_, ty)) = self.scope.iter().rev().find(|(variable, _)| *variable == name) {
            return ty.clone();
        }

        match type_named(name) {
            Some(ty) => Ty::TypeOf(Arc::new(ty)),
            None if self.lenient => Ty::Dyn,
            None => self.undeclared(node.offset, name),
        }
    }

    /// Returns the value type of an optional that is marked with `?`.
    fn unwrap_optional(&mut self, node: &Node, ty: Ty) -> Ty {
        match ty {
            Ty::Optional(value) => (*value).clone(),
            Ty::Dyn | Ty::Any => ty,
            other => {
                self.mismatch(node.offset, &Ty::optional(other.clone()), &other);
                other
            }
        }
    }

    /// Returns the common type of the preceding elements and the next one.
    fn join(&mut self, before: Option<Ty>, ty: Ty) -> Ty {
        let Some(before) = before else { return ty };
        if self.unifier.unify(&[(&before, &ty)]) {
            return if before.is_as_general(&ty) { before } else { ty };
        }
        // Literal validation rejects mixed types later, except in the arguments of `format`.
        Ty::Dyn
    }

    fn check_select(&mut self, node: &Node, select: &'a Select) -> Ty {
        let field_type = self.check_field(node.offset, &select.operand, &select.field, Selection::Plain);
        if select.test {
            Ty::Bool
        } else {
            self.unifier.resolve(&field_type, Unbound::Keep)
        }
    }

    fn check_field(&mut self, offset: usize, operand: &'a Node, field: &str, selection: Selection) -> Ty {
        let operand = self.check_node(operand);
        let operand = self.unifier.resolve(&operand, Unbound::Keep);
        let (operand, was_optional) = match operand {
            Ty::Optional(value) => ((*value).clone(), true),
            other => (other, false),
        };

        let undefined = |this: &mut Self| this.report(offset, format!("undefined field '{field}'"));
        let field_type = match &operand {
            Ty::Map(types) => types.1.clone(),
            Ty::Object(schema, type_name) => {
                let declared = match &schema.kind {
                    Kind::Object(fields) => field_by_cel_name(fields, field),
                    _ => None,
                };
                match declared {
                    Some(declared) => Ty::from_schema(&declared.schema, &|| format!("{type_name}.{field}")),
                    None => undefined(self),
                }
            }
            Ty::Fields(_, fields) => match fields.get(field) {
                Some(ty) => Ty::from_declared(ty),
                None => undefined(self),
            },
            Ty::Param(_) => {
                self.unifier.unify(&[(&Ty::Dyn, &operand)]);
                Ty::Dyn
            }
            Ty::Dyn | Ty::Any | Ty::Message(_) => Ty::Dyn,
            Ty::Error if self.errors.is_empty() => Ty::Error,
            Ty::Error => Ty::Dyn,
            Ty::Library(AUTHORIZER) if field == "requestResource" => {
                Ty::Library("kubernetes.authorization.ResourceCheck")
            }
            // cel-go treats these as message types without a descriptor.
            Ty::Library(name) if !name.starts_with("net.") => {
                self.report(offset, format!("unexpected failed resolution of '{name}'"))
            }
            other => {
                self.report(offset, format!("type '{other}' does not support field selection"));
                Ty::Dyn
            }
        };

        if selection == Selection::Optional || was_optional {
            Ty::optional(field_type)
        } else {
            field_type
        }
    }

    fn check_call(&mut self, node: &Node, call: &'a Call) -> Ty {
        if call.function == operators::OPTIONAL_SELECT
            && let [operand, field] = call.args.as_slice()
            && let Expr::Literal(Literal::String(name)) = &field.expr
        {
            let field_type = self.check_field(node.offset, operand, name, Selection::Optional);
            self.checked.calls[node.id] = declarations::overloads(&call.function, self.extensions).iter().collect();
            return self.unifier.resolve(&field_type, Unbound::Keep);
        }

        let mut arg_types = Vec::with_capacity(call.args.len() + 1);
        for arg in &call.args {
            arg_types.push(self.check_node(arg));
        }
        if let Some(name) = self.misspelled_namespaced(call) {
            return self.undeclared(node.offset, &name);
        }
        if let Some(target) = &call.target {
            let target = self.check_node(target);
            arg_types.insert(0, target);
        }

        let overloads = declarations::overloads(&call.function, self.extensions);
        if overloads.is_empty() || !self.libraries.allows(&call.function, self.extensions) {
            return self.undeclared(node.offset, &call.function);
        }

        if matches!(call.function.as_str(), operators::AND | operators::OR) {
            let mut fits = true;
            for (arg, ty) in call.args.iter().zip(&arg_types) {
                if !self.unifier.unify(&[(ty, &Ty::Bool)]) {
                    self.mismatch(arg.offset, &Ty::Bool, ty);
                    fits = false;
                }
            }

            self.checked.calls[node.id] = overloads.iter().collect();
            return if fits { Ty::Bool } else { Ty::Error };
        }
        self.resolve_overloads(node, call, overloads, &arg_types)
    }

    /// Resolves the overloads that match the argument types.
    fn resolve_overloads(&mut self, node: &Node, call: &Call, overloads: &'static [Overload], arg_types: &[Ty]) -> Ty {
        let mut result: Option<Ty> = None;
        for overload in overloads {
            let has_shape = overload.method == call.target.is_some() && overload.args.len() == arg_types.len();
            if !has_shape || !overload.is_declared(&call.function, self.libraries.dialect) {
                continue;
            }

            let first = self.unifier.params(overload.params);
            let expected: Vec<Ty> = overload.args.iter().map(|arg| arg.instantiate(first)).collect();
            let pairs: Vec<(&Ty, &Ty)> = arg_types.iter().zip(&expected).collect();
            if !self.unifier.unify(&pairs) {
                continue;
            }

            self.checked.calls[node.id].push(overload);
            let result_type = self.unifier.resolve(&overload.result.instantiate(first), Unbound::Keep);
            result = Some(match result {
                None => result_type,
                Some(previous) if matches!(previous, Ty::Dyn | Ty::Any) || result_type.is_exactly(&previous) => {
                    previous
                }
                Some(_) => Ty::Dyn,
            });
        }

        result.unwrap_or_else(|| {
            let formatted: Vec<String> = arg_types
                .iter()
                .map(|ty| self.unifier.resolve(ty, Unbound::AsDyn).to_string())
                .collect();
            let signature = match formatted.split_first() {
                Some((target, args)) if call.target.is_some() => format!("{target}.({})", args.join(", ")),
                _ => format!("({})", formatted.join(", ")),
            };
            let message = format!("found no matching overload for '{}' applied to '{signature}'", call.function);
            self.report(node.offset, message)
        })
    }

    fn check_comprehension(&mut self, comprehension: &'a Comprehension) -> Ty {
        let range = self.check_node(&comprehension.range);
        let start = self.check_node(&comprehension.init);
        let range = self.unifier.resolve(&range, Unbound::Keep);
        let (first, second) = match &range {
            Ty::List(item) if comprehension.second_variable.is_some() => (Ty::Int, (**item).clone()),
            Ty::List(item) => ((**item).clone(), Ty::Dyn),
            Ty::Map(types) => (types.0.clone(), types.1.clone()),
            Ty::Dyn | Ty::Error | Ty::Param(_) => {
                self.unifier.unify(&[(&Ty::Dyn, &range)]);
                (Ty::Dyn, Ty::Dyn)
            }
            other => {
                let reason = "cannot be range of a comprehension (must be list, map, or dynamic)";
                self.report(comprehension.range.offset, format!("expression of type '{other}' {reason}"));
                (Ty::Error, Ty::Error)
            }
        };

        let depth = self.scope.len();
        self.scope.push((&comprehension.accumulator, start.clone()));
        self.scope.push((&comprehension.variable, first));
        if let Some(name) = &comprehension.second_variable {
            self.scope.push((name, second));
        }

        for (node, expected) in [(&comprehension.condition, &Ty::Bool), (&comprehension.step, &start)] {
            let actual = self.check_node(node);
            if !self.unifier.unify(&[(expected, &actual)]) {
                self.mismatch(node.offset, expected, &actual);
            }
        }

        self.scope.truncate(depth + 1);
        let result = self.check_node(&comprehension.result);
        self.scope.truncate(depth);
        self.unifier.resolve(&result, Unbound::Keep)
    }
}

fn literal_type(literal: &Literal) -> Ty {
    match literal {
        Literal::Null => Ty::Null,
        Literal::Bool(_) => Ty::Bool,
        Literal::Int(_) => Ty::Int,
        Literal::Uint(_) => Ty::Uint,
        Literal::Double(_) => Ty::Double,
        Literal::String(_) => Ty::String,
        Literal::Bytes(_) => Ty::Bytes,
    }
}
