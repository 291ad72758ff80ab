//! The few paths of a type that lead to fields with a gate, or to fields that not every release has.

use crate::features::{Gate, Releases};
use crate::model::{Field, Node, Object, Schema};
use crate::value::Key;

/// What a field needs in order to be written.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Condition {
    Gate(Gate),
    Releases(Releases),
}

/// A set of a plan's conditions, by their position. A test shows that no type has more than fit.
pub(crate) type Conditions = u64;

#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) root: Place,
}

/// A struct, list or map on the way to conditional fields.
#[derive(Debug, Default)]
pub(crate) struct Place {
    /// The conditions of all fields in it, at any depth.
    pub within: Conditions,
    /// The place of each item of a list, or each value of a map.
    pub elements: Option<Box<Place>>,
    fields: Vec<Step>,
}

/// A field that is conditional, or leads to one.
#[derive(Debug)]
pub(crate) struct Step {
    pub key: Key,
    pub pointer: bool,
    pub own: Conditions,
    pub place: Place,
}

impl Plan {
    /// Returns the plan of a built-in struct, which is made on first use, or `None` if no field is conditional.
    pub(crate) fn of(schema: &Schema) -> Option<&Plan> {
        let object = schema.as_object().filter(|object| !object.custom)?;
        let plan = object.plan.get_or_init(|| {
            let mut plan = Plan::default();
            plan.root = plan.place(schema, &mut Vec::new());
            Box::new(plan)
        });
        (!plan.conditions.is_empty()).then_some(&**plan)
    }

    pub(crate) fn select(&self, is_selected: &dyn Fn(Condition) -> bool) -> Conditions {
        self.conditions
            .iter()
            .rev()
            .fold(0, |set, condition| (set << 1) | Conditions::from(is_selected(*condition)))
    }

    /// `ancestors` ends the descent into a recursive type, of which only the outermost level may be conditional.
    fn place<'s>(&mut self, schema: &'s Schema, ancestors: &mut Vec<&'s Object>) -> Place {
        let elements = match schema.node() {
            Node::List(list) => list.items(),
            Node::Map(map) => map.values(),
            Node::Object(object) if !ancestors.iter().any(|ancestor| std::ptr::eq(*ancestor, object)) => {
                ancestors.push(object);
                let fields: Vec<Step> =
                    object.fields().iter().filter_map(|field| self.step(field, ancestors)).collect();
                ancestors.pop();
                let within = fields.iter().fold(0, |set, step| set | step.own | step.place.within);
                return Place { within, elements: None, fields };
            }
            _ => return Place::default(),
        };

        let each = self.place(elements, ancestors);
        Place {
            within: each.within,
            elements: (each.within != 0).then(|| Box::new(each)),
            fields: Vec::new(),
        }
    }

    fn step<'s>(&mut self, field: &'s Field, ancestors: &mut Vec<&'s Object>) -> Option<Step> {
        let releases = (field.releases() != Releases::ALL).then(|| Condition::Releases(field.releases()));
        let conditions = field.gates().iter().copied().map(Condition::Gate).chain(releases);
        let own = conditions.fold(0, |set, condition| set | self.add(condition));
        let place = self.place(field.schema(), ancestors);
        (own | place.within != 0).then(|| Step { key: field.key.clone(), pointer: field.pointer(), own, place })
    }

    fn add(&mut self, condition: Condition) -> Conditions {
        let position = self.conditions.iter().position(|known| *known == condition).unwrap_or_else(|| {
            self.conditions.push(condition);
            self.conditions.len() - 1
        });
        1 << position
    }
}

impl Place {
    /// The fields that matter to any of the `wanted` conditions.
    pub fn steps(&self, wanted: Conditions) -> impl Iterator<Item = &Step> {
        self.fields
            .iter()
            .filter(move |step| (step.own | step.place.within) & wanted != 0)
    }
}
