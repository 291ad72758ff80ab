//! Types of the parts of expressions, and whether one can stand for another.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::Type;
use crate::schema::{Kind, Schema};

#[derive(Clone, Debug)]
pub enum Ty {
    /// Known only when there is a value.
    Dyn,
    /// Likewise, but no loop goes over it.
    Any,
    /// Of what was complained of already, or is not looked into.
    Error,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    Text,
    Bytes,
    Timestamp,
    Duration,
    List(Arc<Ty>),
    Map(Arc<(Ty, Ty)>),
    Optional(Arc<Ty>),
    /// `type(x)`
    Of(Arc<Ty>),
    /// Not known yet; uses will tell.
    Param(usize),
    /// A type of Kubernetes' libraries whose values have no fields.
    Library(&'static str),
    /// An object of a schema. It is of another type than an object at another place, whatever fields they have.
    Object(Arc<Schema>, Arc<str>),
    /// An object whose fields kuorum describes.
    Fields(Arc<BTreeMap<String, Type>>),
    /// An object that an expression makes, with fields that nobody checks here.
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

    /// The type of a variable that others describe.
    pub fn of(declared: &Type) -> Ty {
        match declared {
            Type::Bool => Ty::Bool,
            Type::Int => Ty::Int,
            Type::Uint => Ty::Uint,
            Type::Double => Ty::Double,
            Type::Text => Ty::Text,
            Type::Bytes => Ty::Bytes,
            Type::Null => Ty::Null,
            Type::Timestamp => Ty::Timestamp,
            Type::Duration => Ty::Duration,
            Type::Map => Ty::map(Ty::Text, Ty::Error),
            Type::MapOf(value) => Ty::map(Ty::Text, Ty::of(value)),
            Type::Fields(fields) => Ty::Fields(fields.clone()),
            Type::Object => Ty::Message("Object"),
            Type::Patch => Ty::Message("JSONPatch"),
            Type::List(item) => Ty::list(Ty::of(item)),
            Type::Any => Ty::Dyn,
            Type::Anything => Ty::Any,
            Type::Dynamic => Ty::Error,
        }
    }

    /// The type of values of a schema that is at `place`.
    pub fn of_schema(schema: &Arc<Schema>, place: &dyn Fn() -> String) -> Ty {
        match &schema.kind {
            Kind::Dynamic | Kind::IntOrString => Ty::Dyn,
            Kind::Bool => Ty::Bool,
            Kind::Int => Ty::Int,
            Kind::Double => Ty::Double,
            Kind::Text => Ty::Text,
            Kind::Bytes => Ty::Bytes,
            Kind::Time | Kind::Date => Ty::Timestamp,
            Kind::Duration => Ty::Duration,
            Kind::List(items, _) => Ty::list(Ty::of_schema(items, &|| place() + ".@idx")),
            Kind::Map(values) => Ty::map(Ty::Text, Ty::of_schema(values, &|| place() + ".@elem")),
            Kind::Object(_) => Ty::Object(schema.clone(), place().into()),
        }
    }

    /// As others see the type of a value.
    pub fn known(&self) -> Type {
        match self {
            Ty::Dyn | Ty::Param(_) | Ty::Optional(_) | Ty::Of(_) | Ty::Library(_) | Ty::Object(..) => Type::Any,
            Ty::Any => Type::Anything,
            Ty::Error => Type::Dynamic,
            Ty::Null => Type::Null,
            Ty::Bool => Type::Bool,
            Ty::Int => Type::Int,
            Ty::Uint => Type::Uint,
            Ty::Double => Type::Double,
            Ty::Text => Type::Text,
            Ty::Bytes => Type::Bytes,
            Ty::Timestamp => Type::Timestamp,
            Ty::Duration => Type::Duration,
            Ty::List(item) => Type::List(Box::new(item.known())),
            Ty::Map(types) => match &**types {
                (Ty::Text, value) => Type::MapOf(Box::new(value.known())),
                _ => Type::Map,
            },
            Ty::Fields(fields) => Type::Fields(fields.clone()),
            Ty::Message("Object") => Type::Object,
            Ty::Message("JSONPatch") => Type::Patch,
            Ty::Message(_) => Type::Dynamic,
        }
    }

    /// Whether everything may be done with it.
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
                | Ty::Fields(_)
                | Ty::Message(_)
        )
    }

    /// Whether two types are the same one.
    pub fn is_exactly(&self, other: &Ty) -> bool {
        match (self, other) {
            (Ty::List(a), Ty::List(b)) | (Ty::Optional(a), Ty::Optional(b)) | (Ty::Of(a), Ty::Of(b)) => a.is_exactly(b),
            (Ty::Map(a), Ty::Map(b)) => a.0.is_exactly(&b.0) && a.1.is_exactly(&b.1),
            (Ty::Param(a), Ty::Param(b)) => a == b,
            (Ty::Library(a), Ty::Library(b)) | (Ty::Message(a), Ty::Message(b)) => a == b,
            (Ty::Object(a, _), Ty::Object(b, _)) => Arc::ptr_eq(a, b),
            (Ty::Fields(a), Ty::Fields(b)) => a == b,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other) && !self.has_parts(),
        }
    }

    fn has_parts(&self) -> bool {
        matches!(
            self,
            Ty::List(_)
                | Ty::Map(_)
                | Ty::Optional(_)
                | Ty::Of(_)
                | Ty::Param(_)
                | Ty::Library(_)
                | Ty::Object(..)
                | Ty::Fields(_)
                | Ty::Message(_)
        )
    }

    /// Whether it is the same as another one, or says less.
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
            (Ty::Of(_), Ty::Of(_)) => true,
            _ => self.is_exactly(other),
        }
    }

    /// The type with its parameters replaced.
    fn replace(&self, by: &mut dyn FnMut(usize) -> Ty) -> Ty {
        match self {
            Ty::Param(param) => by(*param),
            Ty::List(item) => Ty::list(item.replace(by)),
            Ty::Optional(value) => Ty::optional(value.replace(by)),
            Ty::Of(kind) => Ty::Of(Arc::new(kind.replace(by))),
            Ty::Map(types) => Ty::map(types.0.replace(by), types.1.replace(by)),
            other => other.clone(),
        }
    }

    pub fn has_params(&self) -> bool {
        match self {
            Ty::Param(_) => true,
            Ty::List(part) | Ty::Optional(part) | Ty::Of(part) => part.has_params(),
            Ty::Map(types) => types.0.has_params() || types.1.has_params(),
            _ => false,
        }
    }

    /// A declared type whose parameters are new ones, from `first` on.
    pub fn instance(&self, first: usize) -> Ty {
        if self.has_params() { self.replace(&mut |param| Ty::Param(first + param)) } else { self.clone() }
    }
}

/// As cel-go prints it in complaints.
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
            Ty::Text => "string",
            Ty::Bytes => "bytes",
            Ty::Timestamp => "timestamp",
            Ty::Duration => "duration",
            Ty::List(item) => return write!(f, "list({item})"),
            Ty::Map(types) => return write!(f, "map({}, {})", types.0, types.1),
            Ty::Optional(value) => return write!(f, "optional_type({value})"),
            Ty::Of(kind) => return write!(f, "type({kind})"),
            Ty::Param(param) => return write!(f, "_var{param}"),
            Ty::Library(name) | Ty::Message(name) => name,
            Ty::Object(_, place) => place,
            Ty::Fields(_) => "object",
        })
    }
}

/// Parts of types that one question may visit, and all questions about an expression. Each `.map(x, {x: x})` doubles a
/// type, and the first limit also bounds the recursion.
const VISITS_MAX: usize = 2048;
const TOTAL_VISITS_MAX: usize = 2_000_000;

/// What is known of types that uses tell.
#[derive(Default)]
pub struct Unifier {
    /// By parameter.
    known: Vec<Option<Ty>>,
    /// What parameters were before, to take back what a failed attempt found out.
    changes: Vec<(usize, Option<Ty>)>,
    visits: Cell<usize>,
    total_visits: Cell<usize>,
}

/// Whether a type fits what is known of a parameter.
enum Fit {
    Yes,
    /// Nothing is known that speaks against it, but it would be within itself.
    Circular,
    No,
}

impl Unifier {
    /// The first of so many new parameters.
    pub fn params(&mut self, count: usize) -> usize {
        self.known.resize(self.known.len() + count, None);
        self.known.len() - count
    }

    pub fn param(&mut self) -> Ty {
        Ty::Param(self.params(1))
    }

    /// Whether values of the second types can be had where the first ones are wanted. Learns from it, if so.
    pub fn accept(&mut self, pairs: &[(&Ty, &Ty)]) -> bool {
        self.changes.clear();
        self.visits.set(0);
        let fits = pairs.iter().all(|(a, b)| self.fits(a, b));
        if !fits {
            while let Some((param, before)) = self.changes.pop() {
                self.known[param] = before;
            }
        }
        fits
    }

    /// Whether a limit was exceeded. From then on, every answer is immediate and meaningless.
    pub fn is_exhausted(&self) -> bool {
        self.total_visits.get() > TOTAL_VISITS_MAX
    }

    /// Counts the visit of a part of a type; false if it is one too many.
    fn visit(&self) -> bool {
        self.visits.update(|visits| visits + 1);
        self.total_visits.update(|total| if self.visits.get() > VISITS_MAX { TOTAL_VISITS_MAX + 1 } else { total + 1 });
        !self.is_exhausted()
    }

    fn learn(&mut self, param: usize, kind: Ty) {
        let before = self.known[param].replace(kind);
        self.changes.push((param, before));
    }

    fn fits(&mut self, a: &Ty, b: &Ty) -> bool {
        if !self.visit() {
            return true;
        }
        if let Ty::Param(param) = b {
            match self.stands_for(a, *param) {
                Fit::Yes => return true,
                Fit::No => return false,
                Fit::Circular => {}
            }
        }
        if let Ty::Param(param) = a {
            return matches!(self.stands_for(b, *param), Fit::Yes);
        }
        if a.is_open() || b.is_open() {
            return true;
        }
        match (a, b) {
            (Ty::Null, other) | (other, Ty::Null) => other.is_nullable(),
            (Ty::Of(_), Ty::Of(_)) => true,
            (Ty::List(a), Ty::List(b)) | (Ty::Optional(a), Ty::Optional(b)) => self.fits(a, b),
            (Ty::Map(a), Ty::Map(b)) => self.fits(&a.0, &b.0) && self.fits(&a.1, &b.1),
            _ => a.is_exactly(b),
        }
    }

    /// Whether a type can be that of a parameter.
    fn stands_for(&mut self, kind: &Ty, param: usize) -> Fit {
        if matches!(kind, Ty::Param(same) if *same == param) {
            return Fit::Yes;
        }
        if let Some(known) = self.known[param].clone() {
            if kind.is_exactly(&known) {
                return Fit::Yes;
            }
            if !self.fits(kind, &known) {
                return Fit::No;
            }
            let general = if kind.is_as_general(&known) { kind.clone() } else { known };
            if !self.refers(&general, param) {
                self.learn(param, general);
            }
            return Fit::Yes;
        }
        if self.refers(kind, param) {
            return Fit::Circular;
        }
        self.learn(param, kind.clone());
        Fit::Yes
    }

    /// Whether a parameter is within a type.
    fn refers(&self, kind: &Ty, param: usize) -> bool {
        match kind {
            _ if !self.visit() => true,
            Ty::Param(same) if *same == param => true,
            Ty::Param(other) => self.known[*other].as_ref().is_some_and(|known| self.refers(known, param)),
            Ty::List(part) | Ty::Optional(part) | Ty::Of(part) => self.refers(part, param),
            Ty::Map(types) => self.refers(&types.0, param) || self.refers(&types.1, param),
            _ => false,
        }
    }

    /// Whether a type is within the limits, with all that is known of its parameters.
    pub fn is_bounded(&self, kind: &Ty) -> bool {
        self.visits.set(0);
        // No parameter has this number, so the search visits every part.
        !self.refers(kind, usize::MAX)
    }

    /// A type with all that is known. `open`: what is not known is any type.
    pub fn resolve(&self, kind: &Ty, open: bool) -> Ty {
        if self.is_bounded(kind) { self.substitute(kind, open) } else { Ty::Error }
    }

    fn substitute(&self, kind: &Ty, open: bool) -> Ty {
        if !kind.has_params() {
            return kind.clone();
        }
        kind.replace(&mut |param| match &self.known[param] {
            Some(known) => self.substitute(known, open),
            None if open => Ty::Dyn,
            None => Ty::Param(param),
        })
    }
}
