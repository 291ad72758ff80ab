//! Static types: those that the checker infers, and their unification.

mod names;
mod public;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub(crate) use self::names::{TYPES, is_type, type_named};
pub(crate) use self::public::AUTHORIZER;
pub use self::public::Type;
use crate::schema::{Kind, Schema};

#[derive(Clone, Debug)]
pub enum Ty {
    /// Known only at runtime.
    Dyn,
    /// Like `Dyn`, but not a valid comprehension range.
    Any,
    /// The type of an unchecked node, or of one whose error was already reported.
    Error,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Timestamp,
    Duration,
    List(Arc<Ty>),
    Map(Arc<(Ty, Ty)>),
    Optional(Arc<Ty>),
    /// `type(x)`
    TypeOf(Arc<Ty>),
    /// A type parameter, which unification resolves.
    Param(usize),
    /// An opaque type from the Kubernetes CEL libraries.
    Library(&'static str),
    /// An object type from a schema, with its name. Objects at different schema paths are distinct types, even with
    /// equal fields.
    Object(Arc<Schema>, Arc<str>),
    /// An object with explicitly declared fields.
    Fields(&'static str, Arc<BTreeMap<String, Type>>),
    /// A message that the expression constructs. Its fields are not checked here.
    Message(&'static str),
}

impl Ty {
    pub fn list(item: Ty) -> Ty {
        Ty::List(Arc::new(item))
    }

    pub fn map(key: Ty, value: Ty) -> Ty {
        Ty::Map(Arc::new((key, value)))
    }

    pub fn optional(value: Ty) -> Ty {
        Ty::Optional(Arc::new(value))
    }

    /// Converts a declared type.
    pub fn from_declared(declared: &Type) -> Ty {
        match declared {
            Type::Bool => Ty::Bool,
            Type::Int => Ty::Int,
            Type::Uint => Ty::Uint,
            Type::Double => Ty::Double,
            Type::String => Ty::String,
            Type::Bytes => Ty::Bytes,
            Type::Null => Ty::Null,
            Type::Timestamp => Ty::Timestamp,
            Type::Duration => Ty::Duration,
            Type::Quantity => Ty::Library("kubernetes.Quantity"),
            Type::Authorizer => Ty::Library(AUTHORIZER),
            Type::Map => Ty::map(Ty::String, Ty::Error),
            Type::MapOf(value) => Ty::map(Ty::String, Ty::from_declared(value)),
            Type::Fields(name, fields) => Ty::Fields(name, fields.clone()),
            Type::Object => Ty::Message("Object"),
            Type::Patch => Ty::Message("JSONPatch"),
            Type::List(item) => Ty::list(Ty::from_declared(item)),
            Type::Dyn => Ty::Dyn,
            Type::ProtobufAny => Ty::Any,
            Type::Unchecked => Ty::Error,
        }
    }

    /// Converts a schema to a type. `type_name` returns the name for an object type.
    pub fn from_schema(schema: &Arc<Schema>, type_name: &dyn Fn() -> String) -> Ty {
        match &schema.kind {
            Kind::Dynamic | Kind::IntOrString => Ty::Dyn,
            Kind::Bool => Ty::Bool,
            Kind::Int => Ty::Int,
            Kind::Double => Ty::Double,
            Kind::String => Ty::String,
            Kind::Bytes => Ty::Bytes,
            Kind::Time | Kind::Date => Ty::Timestamp,
            Kind::Duration => Ty::Duration,
            Kind::List(items, _) => Ty::list(Ty::from_schema(items, &|| type_name() + ".@idx")),
            Kind::Map(values) => Ty::map(Ty::String, Ty::from_schema(values, &|| type_name() + ".@elem")),
            Kind::Object(_) => Ty::Object(schema.clone(), type_name().into()),
        }
    }

    /// Converts to the public [`Type`].
    pub fn to_public(&self) -> Type {
        match self {
            Ty::Dyn | Ty::Param(_) | Ty::Optional(_) | Ty::TypeOf(_) | Ty::Library(_) | Ty::Object(..) => Type::Dyn,
            Ty::Any => Type::ProtobufAny,
            Ty::Error => Type::Unchecked,
            Ty::Null => Type::Null,
            Ty::Bool => Type::Bool,
            Ty::Int => Type::Int,
            Ty::Uint => Type::Uint,
            Ty::Double => Type::Double,
            Ty::String => Type::String,
            Ty::Bytes => Type::Bytes,
            Ty::Timestamp => Type::Timestamp,
            Ty::Duration => Type::Duration,
            Ty::List(item) => Type::List(Box::new(item.to_public())),
            Ty::Map(types) => match &**types {
                (Ty::String, value) => Type::MapOf(Box::new(value.to_public())),
                _ => Type::Map,
            },
            Ty::Fields(name, fields) => Type::Fields(name, fields.clone()),
            Ty::Message("Object") => Type::Object,
            Ty::Message("JSONPatch") => Type::Patch,
            Ty::Message(_) => Type::Unchecked,
        }
    }

    /// Returns whether every operation is allowed on this type.
    pub fn is_open(&self) -> bool {
        matches!(self, Ty::Dyn | Ty::Any | Ty::Error)
    }

    fn is_dynamic(&self) -> bool {
        matches!(self, Ty::Dyn | Ty::Any)
    }

    fn is_nullable(&self) -> bool {
        matches!(
            self,
            Ty::Null
                | Ty::Duration
                | Ty::Timestamp
                | Ty::Optional(_)
                | Ty::Library(_)
                | Ty::Object(..)
                | Ty::Fields(..)
                | Ty::Message(_)
        )
    }

    /// Returns whether two types are identical.
    pub fn is_exactly(&self, other: &Ty) -> bool {
        match (self, other) {
            (Ty::List(a), Ty::List(b)) | (Ty::Optional(a), Ty::Optional(b)) | (Ty::TypeOf(a), Ty::TypeOf(b)) => {
                a.is_exactly(b)
            }
            (Ty::Map(a), Ty::Map(b)) => a.0.is_exactly(&b.0) && a.1.is_exactly(&b.1),
            (Ty::Param(a), Ty::Param(b)) => a == b,
            (Ty::Library(a), Ty::Library(b)) | (Ty::Message(a), Ty::Message(b)) => a == b,
            (Ty::Object(a, _), Ty::Object(b, _)) => Arc::ptr_eq(a, b),
            (Ty::Fields(a, _), Ty::Fields(b, _)) => a == b,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other) && !self.has_payload(),
        }
    }

    fn has_payload(&self) -> bool {
        matches!(
            self,
            Ty::List(_)
                | Ty::Map(_)
                | Ty::Optional(_)
                | Ty::TypeOf(_)
                | Ty::Param(_)
                | Ty::Library(_)
                | Ty::Object(..)
                | Ty::Fields(..)
                | Ty::Message(_)
        )
    }

    /// Returns whether this type is equal to or less specific than `other`.
    pub fn is_as_general(&self, other: &Ty) -> bool {
        if self.is_dynamic() || matches!(self, Ty::Param(_)) {
            return true;
        }
        if other.is_dynamic() || matches!(other, Ty::Param(_)) {
            return false;
        }

        match (self, other) {
            (Ty::List(a), Ty::List(b)) | (Ty::Optional(a), Ty::Optional(b)) => a.is_as_general(b),
            (Ty::Map(a), Ty::Map(b)) => a.0.is_as_general(&b.0) && a.1.is_as_general(&b.1),
            (Ty::TypeOf(_), Ty::TypeOf(_)) => true,
            _ => self.is_exactly(other),
        }
    }

    /// The type with its parameters replaced.
    fn replace(&self, by: &mut dyn FnMut(usize) -> Ty) -> Ty {
        match self {
            Ty::Param(param) => by(*param),
            Ty::List(item) => Ty::list(item.replace(by)),
            Ty::Optional(value) => Ty::optional(value.replace(by)),
            Ty::TypeOf(ty) => Ty::TypeOf(Arc::new(ty.replace(by))),
            Ty::Map(types) => Ty::map(types.0.replace(by), types.1.replace(by)),
            other => other.clone(),
        }
    }

    pub fn has_params(&self) -> bool {
        match self {
            Ty::Param(_) => true,
            Ty::List(part) | Ty::Optional(part) | Ty::TypeOf(part) => part.has_params(),
            Ty::Map(types) => types.0.has_params() || types.1.has_params(),
            _ => false,
        }
    }

    /// Instantiates a declared type with fresh parameters, numbered from `first`.
    pub fn instantiate(&self, first: usize) -> Ty {
        if self.has_params() {
            self.replace(&mut |param| Ty::Param(first + param))
        } else {
            self.clone()
        }
    }
}

/// Formats the type as in cel-go's error messages.
impl fmt::Display for Ty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Ty::Dyn => "dyn",
            Ty::Any => "any",
            Ty::Error => "!error!",
            Ty::Null => "null",
            Ty::Bool => "bool",
            Ty::Int => "int",
            Ty::Uint => "uint",
            Ty::Double => "double",
            Ty::String => "string",
            Ty::Bytes => "bytes",
            Ty::Timestamp => "timestamp",
            Ty::Duration => "duration",
            Ty::List(item) => return write!(f, "list({item})"),
            Ty::Map(types) => return write!(f, "map({}, {})", types.0, types.1),
            Ty::Optional(value) => return write!(f, "optional_type({value})"),
            Ty::TypeOf(ty) => return write!(f, "type({ty})"),
            Ty::Param(param) => return write!(f, "_var{param}"),
            Ty::Library(name) | Ty::Message(name) | Ty::Fields(name, _) => name,
            Ty::Object(_, type_name) => type_name,
        })
    }
}

/// Limits on the type nodes that one query, and all queries for one expression, may visit. Each `.map(x, {x: x})`
/// doubles the size of a type. The first limit also bounds the recursion.
const VISITS_MAX: usize = 2048;
const TOTAL_VISITS_MAX: usize = 2_000_000;

/// What becomes of a type parameter that has no substitution.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unbound {
    Keep,
    AsDyn,
}

/// The substitutions for type parameters that unification has found.
#[derive(Default)]
pub struct Unifier {
    /// Indexed by parameter.
    substitutions: Vec<Option<Ty>>,
    /// An undo log for rolling back a failed unification.
    undo_log: Vec<(usize, Option<Ty>)>,
    visits: Cell<usize>,
    total_visits: Cell<usize>,
}

/// The result of unifying a type with a parameter.
enum Unification {
    Yes,
    /// The parameter is unbound, but the type contains it.
    Circular,
    No,
}

impl Unifier {
    /// Allocates `count` fresh parameters and returns the first.
    pub fn params(&mut self, count: usize) -> usize {
        self.substitutions.resize(self.substitutions.len() + count, None);
        self.substitutions.len() - count
    }

    pub fn param(&mut self) -> Ty {
        Ty::Param(self.params(1))
    }

    /// Unifies each pair of types. Keeps the new substitutions only if all pairs unify.
    pub fn unify(&mut self, pairs: &[(&Ty, &Ty)]) -> bool {
        self.undo_log.clear();
        self.visits.set(0);
        let fits = pairs.iter().all(|(a, b)| self.unify_pair(a, b));
        if !fits {
            while let Some((param, before)) = self.undo_log.pop() {
                self.substitutions[param] = before;
            }
        }
        fits
    }

    /// Returns whether a limit was exceeded. After that, all queries return immediately with meaningless results.
    pub fn is_exhausted(&self) -> bool {
        self.total_visits.get() > TOTAL_VISITS_MAX
    }

    /// Counts a visit of a type node. Returns false if a limit is exceeded.
    fn visit(&self) -> bool {
        self.visits.update(|visits| visits + 1);
        self.total_visits.update(|total| {
            if self.visits.get() > VISITS_MAX {
                TOTAL_VISITS_MAX + 1
            } else {
                total + 1
            }
        });
        !self.is_exhausted()
    }

    fn bind(&mut self, param: usize, ty: Ty) {
        let before = self.substitutions[param].replace(ty);
        self.undo_log.push((param, before));
    }

    fn unify_pair(&mut self, a: &Ty, b: &Ty) -> bool {
        if !self.visit() {
            return true;
        }

        if let Ty::Param(param) = b {
            match self.unify_param(a, *param) {
                Unification::Yes => return true,
                Unification::No => return false,
                Unification::Circular => {}
            }
        }

        if let Ty::Param(param) = a {
            return matches!(self.unify_param(b, *param), Unification::Yes);
        }
        if a.is_open() || b.is_open() {
            return true;
        }

        match (a, b) {
            (Ty::Null, other) | (other, Ty::Null) => other.is_nullable(),
            (Ty::TypeOf(_), Ty::TypeOf(_)) => true,
            (Ty::List(a), Ty::List(b)) | (Ty::Optional(a), Ty::Optional(b)) => self.unify_pair(a, b),
            (Ty::Map(a), Ty::Map(b)) => self.unify_pair(&a.0, &b.0) && self.unify_pair(&a.1, &b.1),
            _ => a.is_exactly(b),
        }
    }

    /// Unifies a type with a parameter.
    fn unify_param(&mut self, ty: &Ty, param: usize) -> Unification {
        if matches!(ty, Ty::Param(same) if *same == param) {
            return Unification::Yes;
        }

        if let Some(bound) = self.substitutions[param].clone() {
            if ty.is_exactly(&bound) {
                return Unification::Yes;
            }
            if !self.unify_pair(ty, &bound) {
                return Unification::No;
            }

            let general = if ty.is_as_general(&bound) { ty.clone() } else { bound };
            if !self.occurs(&general, param) {
                self.bind(param, general);
            }
            return Unification::Yes;
        }

        if self.occurs(ty, param) {
            return Unification::Circular;
        }
        self.bind(param, ty.clone());
        Unification::Yes
    }

    /// The occurs check: returns whether `ty` contains `param`.
    fn occurs(&self, ty: &Ty, param: usize) -> bool {
        match ty {
            _ if !self.visit() => true,
            Ty::Param(same) if *same == param => true,
            Ty::Param(other) => self.substitutions[*other]
                .as_ref()
                .is_some_and(|bound| self.occurs(bound, param)),
            Ty::List(part) | Ty::Optional(part) | Ty::TypeOf(part) => self.occurs(part, param),
            Ty::Map(types) => self.occurs(&types.0, param) || self.occurs(&types.1, param),
            _ => false,
        }
    }

    /// Returns whether a type is within the limits after substitution.
    pub fn is_bounded(&self, ty: &Ty) -> bool {
        self.visits.set(0);
        // No parameter has this number, so the search visits every node.
        !self.occurs(ty, usize::MAX)
    }

    /// Applies all substitutions.
    pub fn resolve(&self, ty: &Ty, unbound: Unbound) -> Ty {
        if self.is_bounded(ty) {
            self.substitute(ty, unbound)
        } else {
            Ty::Error
        }
    }

    fn substitute(&self, ty: &Ty, unbound: Unbound) -> Ty {
        if !ty.has_params() {
            return ty.clone();
        }

        ty.replace(&mut |param| match &self.substitutions[param] {
            Some(bound) => self.substitute(bound, unbound),
            None if unbound == Unbound::AsDyn => Ty::Dyn,
            None => Ty::Param(param),
        })
    }
}
