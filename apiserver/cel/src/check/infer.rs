//! The types of all parts of an expression, and all complaints about them, in the words of cel-go.

use std::sync::Arc;

use super::types::{Ty, Unifier};
use crate::ast::{Call, Expr, Literal, Loop, Node, Select, operators};
use crate::declarations::{self, Overload};
use crate::functions;
use crate::parse::Extras;
use crate::schema::{Kind, spelled};

/// What is known of an expression, by the numbers of its parts.
#[derive(Debug)]
pub struct Checked {
    pub types: Vec<Ty>,
    /// The ways in which each call can be meant: several, where it depends on the values.
    pub calls: Vec<Vec<&'static Overload>>,
}

/// A complaint, and the byte of the source that it is about.
pub type Complaint = (usize, String);

pub struct Checker<'a> {
    extras: Extras,
    /// Variables, the innermost last.
    scope: Vec<(&'a str, Ty)>,
    unifier: Unifier,
    checked: Checked,
    complaints: Vec<Complaint>,
    /// Variables that are not known may be anything.
    lenient: bool,
}

impl<'a> Checker<'a> {
    pub fn new(parts: usize, variables: Vec<(&'a str, Ty)>, extras: Extras) -> Self {
        let checked = Checked { types: vec![Ty::Error; parts], calls: vec![Vec::new(); parts] };
        let (unifier, complaints) = (Unifier::default(), Vec::new());
        Checker { extras, scope: variables, unifier, checked, complaints, lenient: false }
    }

    /// Of an expression that was checked before, when more was known.
    pub fn lenient(parts: usize, variables: Vec<(&'a str, Ty)>, extras: Extras) -> Self {
        Checker { lenient: true, ..Checker::new(parts, variables, extras) }
    }

    /// What was found out, and what there is to complain of.
    pub fn run(mut self, root: &'a Node) -> (Checked, Vec<Complaint>) {
        self.part(root);
        for kind in &mut self.checked.types {
            *kind = self.unifier.resolve(kind, true);
        }
        if self.unifier.is_exhausted() {
            self.complaints = vec![(root.at, "the types of the expression are too complex to check".to_owned())];
        }
        (self.checked, self.complaints)
    }

    fn complain(&mut self, at: usize, message: String) -> Ty {
        self.complaints.push((at, message));
        Ty::Error
    }

    fn undeclared(&mut self, at: usize, name: &str) -> Ty {
        self.complain(at, format!("undeclared reference to '{name}' (in container '')"))
    }

    fn mismatch(&mut self, at: usize, wanted: &Ty, found: &Ty) -> Ty {
        self.complain(at, format!("expected type '{wanted}' but found '{found}'"))
    }

    /// The type of a part, which is remembered.
    fn part(&mut self, node: &'a Node) -> Ty {
        let kind = match &node.expr {
            Expr::Literal(literal) => of_literal(literal),
            Expr::Ident(name) => self.name(node, name),
            Expr::Select(select) => self.select(node, select),
            Expr::Call(call) => self.call(node, call),
            Expr::List(items) => {
                let mut item = None;
                for part in items {
                    let mut kind = self.part(&part.value);
                    if part.optional {
                        kind = self.unwrap(&part.value, kind);
                    }
                    item = Some(self.join(item, kind));
                }
                Ty::list(item.unwrap_or_else(|| self.unifier.param()))
            }
            Expr::Map(entries) => {
                let (mut key, mut value) = (None, None);
                for entry in entries {
                    let kind = self.part(&entry.key);
                    key = Some(self.join(key, kind));
                    let mut kind = self.part(&entry.value);
                    if entry.optional {
                        kind = self.unwrap(&entry.value, kind);
                    }
                    value = Some(self.join(value, kind));
                }
                let key = key.unwrap_or_else(|| self.unifier.param());
                Ty::map(key, value.unwrap_or_else(|| self.unifier.param()))
            }
            Expr::Struct(message) => {
                for field in &message.fields {
                    self.part(field);
                }
                match message.name.as_str() {
                    _ if self.extras != Extras::Mutations => self.undeclared(node.at, &message.name),
                    "Object" => Ty::Message("Object"),
                    "JSONPatch" => Ty::Message("JSONPatch"),
                    name if name.starts_with("Object.") => Ty::Message("Object."),
                    name => self.undeclared(node.at, name),
                }
            }
            Expr::Loop(each) => self.each(each),
        };
        let kind = if self.unifier.is_bounded(&kind) { kind } else { Ty::Error };
        self.checked.types[node.id] = kind.clone();
        kind
    }

    fn name(&mut self, node: &Node, name: &str) -> Ty {
        if let Some((_, kind)) = self.scope.iter().rev().find(|(known, _)| *known == name) {
            return kind.clone();
        }
        match functions::type_named(name) {
            Some(kind) => Ty::Of(Arc::new(kind)),
            None if self.lenient => Ty::Dyn,
            None => self.undeclared(node.at, name),
        }
    }

    /// What an optional that is marked with `?` has in it.
    fn unwrap(&mut self, node: &Node, kind: Ty) -> Ty {
        match kind {
            Ty::Optional(value) => (*value).clone(),
            Ty::Dyn | Ty::Any => kind,
            other => {
                self.mismatch(node.at, &Ty::optional(other.clone()), &other);
                other
            }
        }
    }

    /// The type of items of which some are of one type and the next one is of another.
    fn join(&mut self, before: Option<Ty>, kind: Ty) -> Ty {
        let Some(before) = before else { return kind };
        if self.unifier.accept(&[(&before, &kind)]) {
            return if before.is_as_general(&kind) { before } else { kind };
        }
        // Refused with the other literals, unless it is for `format`.
        Ty::Dyn
    }

    fn select(&mut self, node: &Node, select: &'a Select) -> Ty {
        let found = self.field(node.at, &select.operand, &select.field, false);
        if select.test { Ty::Bool } else { self.unifier.resolve(&found, false) }
    }

    fn field(&mut self, at: usize, operand: &'a Node, field: &str, optional: bool) -> Ty {
        let operand = self.part(operand);
        let operand = self.unifier.resolve(&operand, false);
        let (operand, was_optional) = match operand {
            Ty::Optional(value) => ((*value).clone(), true),
            other => (other, false),
        };
        let undefined = |this: &mut Self| this.complain(at, format!("undefined field '{field}'"));
        let found = match &operand {
            Ty::Map(types) => types.1.clone(),
            Ty::Object(schema, place) => {
                let known = match &schema.kind {
                    Kind::Object(fields) => spelled(fields, field),
                    _ => None,
                };
                match known {
                    Some(known) => Ty::of_schema(&known.schema, &|| format!("{place}.{field}")),
                    None => undefined(self),
                }
            }
            Ty::Fields(fields) => match fields.get(field) {
                Some(kind) => Ty::of(kind),
                None => undefined(self),
            },
            Ty::Param(_) => {
                self.unifier.accept(&[(&Ty::Dyn, &operand)]);
                Ty::Dyn
            }
            Ty::Dyn | Ty::Any | Ty::Message(_) => Ty::Dyn,
            Ty::Error => Ty::Error,
            // These are messages to cel-go, but ones that it finds no description of.
            Ty::Library(name) if !name.starts_with("net.") => {
                self.complain(at, format!("unexpected failed resolution of '{name}'"))
            }
            other => {
                self.complain(at, format!("type '{other}' does not support field selection"));
                Ty::Dyn
            }
        };
        if optional || was_optional { Ty::optional(found) } else { found }
    }

    fn call(&mut self, node: &Node, call: &'a Call) -> Ty {
        if call.function == operators::OPTIONAL_SELECT
            && let [operand, field] = call.args.as_slice()
            && let Expr::Literal(Literal::Text(name)) = &field.expr
        {
            let found = self.field(node.at, operand, name, true);
            self.checked.calls[node.id] = declarations::overloads(&call.function, self.extras).iter().collect();
            return self.unifier.resolve(&found, false);
        }
        let mut kinds = Vec::with_capacity(call.args.len() + 1);
        for arg in &call.args {
            kinds.push(self.part(arg));
        }
        if let Some(target) = &call.target {
            let target = self.part(target);
            kinds.insert(0, target);
        }
        let overloads = declarations::overloads(&call.function, self.extras);
        if overloads.is_empty() {
            return self.undeclared(node.at, &call.function);
        }
        if matches!(call.function.as_str(), operators::AND | operators::OR) {
            let mut fits = true;
            for (arg, kind) in call.args.iter().zip(&kinds) {
                if !self.unifier.accept(&[(kind, &Ty::Bool)]) {
                    self.mismatch(arg.at, &Ty::Bool, kind);
                    fits = false;
                }
            }
            self.checked.calls[node.id] = overloads.iter().collect();
            return if fits { Ty::Bool } else { Ty::Error };
        }
        self.resolve(node, call, overloads, &kinds)
    }

    /// Finds the overloads that fit the types of the arguments.
    fn resolve(&mut self, node: &Node, call: &Call, overloads: &'static [Overload], kinds: &[Ty]) -> Ty {
        let mut result: Option<Ty> = None;
        for overload in overloads {
            if overload.method != call.target.is_some() || overload.args.len() != kinds.len() {
                continue;
            }
            let first = self.unifier.params(overload.params);
            let wanted: Vec<Ty> = overload.args.iter().map(|arg| arg.instance(first)).collect();
            let pairs: Vec<(&Ty, &Ty)> = kinds.iter().zip(&wanted).collect();
            if !self.unifier.accept(&pairs) {
                continue;
            }
            self.checked.calls[node.id].push(overload);
            let found = self.unifier.resolve(&overload.result.instance(first), false);
            result = Some(match result {
                None => found,
                Some(known) if matches!(known, Ty::Dyn | Ty::Any) || found.is_exactly(&known) => known,
                Some(_) => Ty::Dyn,
            });
        }
        result.unwrap_or_else(|| {
            let shown: Vec<String> = kinds.iter().map(|kind| self.unifier.resolve(kind, true).to_string()).collect();
            let signature = match shown.split_first() {
                Some((target, args)) if call.target.is_some() => format!("{target}.({})", args.join(", ")),
                _ => format!("({})", shown.join(", ")),
            };
            let message = format!("found no matching overload for '{}' applied to '{signature}'", call.function);
            self.complain(node.at, message)
        })
    }

    fn each(&mut self, each: &'a Loop) -> Ty {
        let range = self.part(&each.range);
        let start = self.part(&each.start);
        let range = self.unifier.resolve(&range, false);
        let (first, second) = match &range {
            Ty::List(item) if each.second.is_some() => (Ty::Int, (**item).clone()),
            Ty::List(item) => ((**item).clone(), Ty::Dyn),
            Ty::Map(types) => (types.0.clone(), types.1.clone()),
            Ty::Dyn | Ty::Error | Ty::Param(_) => {
                self.unifier.accept(&[(&Ty::Dyn, &range)]);
                (Ty::Dyn, Ty::Dyn)
            }
            other => {
                let why = "cannot be range of a comprehension (must be list, map, or dynamic)";
                self.complain(each.range.at, format!("expression of type '{other}' {why}"));
                (Ty::Error, Ty::Error)
            }
        };
        let depth = self.scope.len();
        self.scope.push((&each.accumulator, start.clone()));
        self.scope.push((&each.variable, first));
        if let Some(name) = &each.second {
            self.scope.push((name, second));
        }
        for (part, wanted) in [(&each.condition, &Ty::Bool), (&each.step, &start)] {
            let found = self.part(part);
            if !self.unifier.accept(&[(wanted, &found)]) {
                self.mismatch(part.at, wanted, &found);
            }
        }
        self.scope.truncate(depth + 1);
        let result = self.part(&each.result);
        self.scope.truncate(depth);
        self.unifier.resolve(&result, false)
    }
}

fn of_literal(literal: &Literal) -> Ty {
    match literal {
        Literal::Null => Ty::Null,
        Literal::Bool(_) => Ty::Bool,
        Literal::Int(_) => Ty::Int,
        Literal::Uint(_) => Ty::Uint,
        Literal::Double(_) => Ty::Double,
        Literal::Text(_) => Ty::Text,
        Literal::Bytes(_) => Ty::Bytes,
    }
}
